//! Compares the message catalogs with the source: no message is missing, unused or mismatched.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;

use quorate_model::Reason;
use quorate_wire::error::Code;
use regex::Regex;
use serde_json::Value;

use super::{assert_none, files, relative, root};

const CATALOG: &str = "api/ui/messages/zh-CN.json";

/// A string in Rust, in a template or in JavaScript.
const STRING: &str = r#"(?s:"((?:[^"\\]|\\.)*)"|'([^'\n]*)')"#;

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the file is text")
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

fn section(name: &str) -> BTreeMap<String, String> {
    let mut catalog: Value = serde_json::from_str(&read(CATALOG)).expect("the catalog is JSON");
    serde_json::from_value(catalog[name].take()).expect("a section maps strings to strings")
}

/// Returns the product's code in these folders, without line continuations and escaped quotes.
fn code(folders: &[&str]) -> String {
    let paths = files().into_iter().map(|path| relative(&path)).filter(|path| {
        folders.iter().any(|folder| path.starts_with(folder))
            && [".rs", ".html", ".js"].iter().any(|ending| path.ends_with(ending))
            && !["vendor", "/tests"].iter().any(|word| path.contains(word))
    });
    let unwanted = regex(r"\\\n\s*|(?s:\n#\[cfg\(test\)\]\nmod tests \{.*)");
    let texts = paths.map(|path| unwanted.replace_all(&read(&path), "").into_owned());
    texts.collect::<String>().replace("\\\"", "\u{1}")
}

/// Reports the keys that a section lacks.
fn missing(name: &str, wanted: &BTreeSet<String>) -> Vec<String> {
    let known = section(name);
    let absent = wanted.iter().filter(|key| !known.contains_key(*key));
    absent.map(|key| format!("{CATALOG}: add {key:?} to {name}")).collect()
}

/// Also reports the keys that are not wanted.
fn differences(name: &str, wanted: &BTreeSet<String>) -> Vec<String> {
    let unused = section(name).into_keys().filter(|key| !wanted.contains(key));
    let unused = unused.map(|key| format!("{CATALOG}: remove {key:?} from {name}"));
    unused.chain(missing(name, wanted)).collect()
}

#[test]
fn every_message_has_a_translation() {
    let code = code(&["api/ui", "api/src/console", "api/src/channel", "api/src/language"]);
    let mut keys = BTreeSet::new();
    for call in [
        format!(r"[^\w.](?:t!?|term)\(\s*{STRING}"),
        format!(r"[: ]state\(\S+, {STRING}\)"),
        format!(r"(?:Action::(?:button|line|sheet|confirm)|\.hint|\.or|new_password)\(\s*{STRING}"),
        format!(r"Field::(?:text|lines|number|secret\w*|checks?|choice)\(\S+, {STRING}"),
        format!(r"Action::\w+\(context, \S+, \S+, {STRING},\s*{STRING}"),
    ] {
        for found in regex(&call).captures_iter(&code) {
            let strings = found.iter().skip(1).flatten();
            keys.extend(strings.map(|key| key.as_str().replace('\u{1}', "\"")));
        }
    }
    assert!(keys.len() > 900, "the search found only {} messages", keys.len());
    assert_none(missing("messages", &keys));
}

#[test]
fn every_reason_and_error_title_has_a_translation() {
    let codes = Reason::templates().map(|(code, _)| code.to_owned()).collect();
    let titles = Code::ALL.iter().map(|code| code.title().to_owned()).collect();
    assert_none([differences("reasons", &codes), missing("errors", &titles)].concat());
}

#[test]
fn every_workflow_key_has_a_translated_label_and_description() {
    let schema: Value = serde_json::from_str(&read("api/spec/src/workflow.schema.json")).unwrap();
    let (mut open, mut fields, mut sentences) = (vec![&schema], BTreeSet::new(), BTreeSet::new());
    while let Some(value) = open.pop() {
        let description = value["description"].as_str().unwrap_or_default();
        sentences.extend(description.split_inclusive(". ").map(|text| text.trim().to_owned()));
        fields.extend(value["properties"].as_object().into_iter().flatten().map(|it| it.0.clone()));
        open.extend(value.as_array().into_iter().flatten());
        open.extend(value.as_object().into_iter().flatten().map(|(_, child)| child));
    }
    assert_none([differences("fields", &fields), differences("descriptions", &sentences)].concat());
}

/// Sentences are matched by their text, so this also finds an error that was reworded.
#[test]
fn english_text_of_every_entry_is_still_in_the_source() {
    let code = code(&["api/", "raft/", "src/server/"]);
    let separator = regex(r#"\{[\w:?.+]*\}|[{}"'`\x01|\n,;:()]"#);
    let pieces = |text: &str| -> Vec<String> {
        let pieces = separator.split(text).map(|piece| piece.replace(['_', '.'], " "));
        pieces.map(|piece| piece.trim().to_owned()).collect()
    };
    let lines = code.lines().filter(|line| line.contains('"') || line.contains('\''));
    let known: HashSet<String> = lines.flat_map(pieces).collect();
    let mut problems = Vec::new();
    for name in ["messages", "errors", "statuses"] {
        for key in section(name).into_keys() {
            let text = key.split_once('|').map_or(key.as_str(), |(_, text)| text);
            let lost = pieces(text).into_iter().find(|piece| !known.contains(piece));
            problems.extend(lost.map(|piece| {
                format!("{CATALOG}: no source has {piece:?}; update or remove {key:?} in {name}")
            }));
        }
    }
    assert_none(problems);
}

#[test]
fn translations_keep_placeholders_and_markup() {
    let part = regex(r"\{\*?\w+\}|<code>.*?</code>|</?[a-z][^>]*>");
    let parts = |text: &str| -> BTreeSet<String> {
        let found = part.find_iter(text).map(|found| found.as_str().replace("{*", "{"));
        found.filter(|part| part != "{s}").collect()
    };
    let reasons = section("reasons");
    let reasons = Reason::templates()
        .filter_map(|(code, english)| Some((english.to_owned(), reasons.get(code)?.clone())));
    let all = ["messages", "errors", "statuses", "timings"].into_iter().flat_map(section);
    let wrong = all.chain(reasons).filter(|(english, own)| {
        // A message is not escaped, so a new quote could end an attribute.
        let adds = |sign: char| own.matches(sign).count() > english.matches(sign).count();
        own.is_empty() || parts(english) != parts(own) || adds('"') || adds('<')
    });
    assert_none(wrong.map(|(english, own)| format!("{CATALOG}: {own:?} does not fit {english:?}")));
}

/// Covers the branches of templates that the browser test does not reach.
#[test]
fn templates_have_no_text_outside_of_messages() {
    let logic =
        regex(r"(?s)\{% block topic %\}.*?\{% endblock %\}|\{\{.*?\}\}|\{%.*?%\}|\{#.*?#\}");
    let markup = regex(r"(?s)<pre.*?</pre>|<code.*?</code>|<[^>]*>|&\w+;|Quorate|UTC");
    let label = regex(r#"\s(?:aria-label|title|data-name)="([^"]*)""#);
    let word = regex("[A-Za-z]{2}[A-Za-z ]*");
    let mut problems = Vec::new();
    for path in files().iter().map(|path| relative(path)) {
        if path.starts_with("api/ui/templates/") {
            let html = logic.replace_all(&read(&path), "\n").into_owned();
            let mut text = markup.replace_all(&html, "\n").into_owned();
            text.extend(label.captures_iter(&html).map(|found| found[1].to_owned() + "\n"));
            let bare = word.find_iter(&text).map(|found| found.as_str());
            problems.extend(bare.map(|text| format!("{path}: write {{{{ t({text:?}) }}}}")));
        }
    }
    assert_none(problems);
}

/// Other tests run the commands of the English pages.
#[test]
fn code_in_translated_pages_is_in_their_originals() {
    let mut problems = Vec::new();
    for original in ["README.md", "docs/migrate/dolphinscheduler.md"] {
        let path = format!("docs/zh/{}", original.rsplit('/').next().unwrap());
        let (english, translation) = (read(original), read(&path));
        let lines = translation.split("```").skip(1).step_by(2).flat_map(str::lines);
        let code = lines.map(|line| line.split(" # ").next().unwrap().trim());
        let stale = code.filter(|line| !english.contains(line));
        problems.extend(stale.map(|line| format!("{path}: {original} no longer has {line:?}")));
    }
    assert_none(problems);
}

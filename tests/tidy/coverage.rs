//! Checks that every state machine command, rejection and CLI command appears in a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{Source, assert_none, files, relative, root, sources};

/// The verbs of the model's scripts, and the command that each proposes.
fn script_verbs() -> BTreeMap<String, String> {
    let path = root().join("raft/model/tests/model/script/propose.rs");
    let text = fs::read_to_string(path).expect("the scripts have a runner");
    let (mut verbs, mut verb) = (BTreeMap::new(), None);
    for line in text.lines().map(str::trim) {
        if let Some((name, _)) = line.strip_prefix('"').and_then(|rest| rest.split_once("\" =>")) {
            verb = Some(name.to_owned());
        }
        if let (Some(name), Some((_, rest))) = (&verb, line.split_once("Command::")) {
            let command: String = rest.chars().take_while(|c| c.is_alphanumeric()).collect();
            verbs.entry(command).or_insert_with(|| name.clone());
        }
    }
    verbs
}

/// Converts `put_workflow` to `PutWorkflow`.
fn type_of(stem: &str) -> String {
    let words = stem.split('_').map(|word| {
        let (first, rest) = word.split_at(1);
        first.to_ascii_uppercase() + rest
    });
    words.collect()
}

#[test]
fn every_command_is_in_a_golden_script() {
    let verbs = script_verbs();
    let scripts: Vec<String> = files()
        .iter()
        .filter(|path| relative(path).starts_with("raft/model/testscripts/"))
        .map(|path| fs::read_to_string(path).expect("a script is text"))
        .collect();
    let first_words: BTreeSet<&str> = scripts
        .iter()
        .flat_map(|script| script.lines())
        .filter_map(|line| line.split(": ").last()?.split_whitespace().next())
        .collect();
    let sources = sources();
    let commands = sources.iter().filter(|source| source.is_in("raft/model/src/apply/command/"));
    let list = commands.clone().find(|source| source.stem() == "mod").expect("commands exist");
    // A variant keeps its released name when its struct is renamed.
    let variant_of = |stem: &str| {
        let payload = format!("({}),", type_of(stem));
        let variant = list.code_lines().find_map(|line| line.strip_suffix(&payload));
        variant.map_or_else(|| type_of(stem), str::to_owned)
    };
    let mut problems = Vec::new();
    for command in commands.map(Source::stem).filter(|stem| *stem != "mod") {
        match verbs.get(&variant_of(command)) {
            None => problems.push(format!("{command}: no script verb proposes it")),
            Some(verb) if !first_words.contains(verb.as_str()) => {
                problems.push(format!("{command}: no script uses {verb}"));
            }
            Some(_) => {}
        }
    }
    assert_none(problems);
}

/// The messages of an error type, each split at its placeholders.
fn error_messages(source: &str) -> Vec<Vec<String>> {
    let texts = source.split("#[error(").skip(1).map(|rest| {
        let literal = rest.split('"').nth(1).expect("an error has a text").replace("\\\n", " ");
        let literal = literal.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut words: Vec<String> = literal.split('{').map(str::to_owned).collect();
        for after in &mut words[1..] {
            *after = after.split_once('}').expect("a brace is closed").1.to_owned();
        }
        words
    });
    texts.collect()
}

#[test]
fn every_rejection_is_in_a_golden_script() {
    let scripts =
        files().into_iter().filter(|p| relative(p).starts_with("raft/model/testscripts/"));
    let scripts = scripts.map(|path| fs::read_to_string(path).expect("a script is text"));
    let scripts = scripts.collect::<Vec<_>>().join("\n");
    let rejections: Vec<&str> =
        scripts.lines().filter_map(|line| line.split_once("rejected: ")).map(|it| it.1).collect();
    let is_covered = |words: &[String]| {
        rejections.iter().any(|rejection| {
            let after = |rest: &str, word: &String| {
                rest.split_once(word.as_str()).map(|(_, rest)| rest.to_owned())
            };
            words
                .iter()
                .try_fold((*rejection).to_owned(), |rest, word| after(&rest, word))
                .is_some()
        })
    };
    for file in ["types/rejection.rs", "types/workflow/validate.rs"] {
        let source = fs::read_to_string(root().join("raft/model/src").join(file));
        let texts = error_messages(&source.expect("there are errors"));
        assert!(texts.len() > 10, "{file}: too few error messages were found");
        let missing = texts.into_iter().filter(|words| !is_covered(words));
        assert_none(missing.map(|words| format!("{file}: no script has {:?}", words.join("…"))));
    }
}

/// Converts `MarkSuccess` to `mark-success`.
fn kebab(name: &str) -> String {
    let begins = |(at, letter): (usize, char)| at > 0 && letter.is_uppercase();
    let dashed = name.char_indices().flat_map(|letter| {
        begins(letter).then_some('-').into_iter().chain(letter.1.to_lowercase())
    });
    dashed.collect()
}

/// The top-level CLI commands that a file declares.
fn cli_verbs(file: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(file)).expect("there is a command line");
    let body = text.split_once("Verb {").expect("it has verbs").1;
    let body = body.split_once("\n}").expect("the enum ends").0;
    let lines = body.lines().map(str::trim).filter(|line| !line.starts_with(['/', '#']));
    let names = lines.filter_map(|line| line.split(['(', ',', ' ']).next());
    names.filter(|name| !["", "Client"].contains(name)).map(kebab).collect()
}

#[test]
fn every_cli_command_is_in_a_test() {
    let tests: Vec<String> = files()
        .iter()
        .filter(|path| {
            relative(path).starts_with("tests/") && !relative(path).starts_with("tests/tidy")
        })
        .filter_map(|path| fs::read_to_string(path).ok())
        .collect();
    let is_tested = |verb: &str| {
        let ways = [format!("\"{verb}\""), format!("quorate {verb}"), format!("\"{verb} ")];
        tests.iter().any(|test| {
            ways.iter().any(|way| test.contains(way))
                || test.lines().any(|line| line.split_whitespace().next() == Some(verb))
        })
    };
    let verbs = ["src/commands/mod.rs", "src/cli/verb.rs"].into_iter().flat_map(cli_verbs);
    // `keeper` is internal. The worker tests cover it.
    let untested = verbs.filter(|verb| verb != "keeper" && !is_tested(verb));
    assert_none(untested.map(|verb| format!("quorate {verb}: no test runs it")));
}

#[test]
fn commands_print_warnings_only_through_the_catalog() {
    let printers =
        sources().into_iter().filter(|it| it.is_in("src/cli") || it.is_in("src/commands"));
    let has_label =
        |it: &Source| ["\"warning: ", "\"note: "].iter().any(|label| it.code().contains(label));
    let unnamed = printers.filter(|it| it.stem() != "stdio" && has_label(it));
    assert_none(unnamed.map(|it| format!("{}: print the warning with `eprint_warning`", it.path)));
}

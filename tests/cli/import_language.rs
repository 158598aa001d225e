//! The import report in Chinese.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::user::{Running, User};

const CATALOG: &str = include_str!("../../src/cli/commands/workflows/import/zh-CN.json");

#[test]
fn locale_or_flag_selects_the_language_of_the_text_report() {
    let user = User::new();
    let import = |locale: &str, flags: &str| {
        let out = user.home.path().join("out");
        let line =
            format!("quorate import api/import/testdata --force --out {} {flags}", out.display());
        Running::of(user.command(&line).env("LC_ALL", locale)).ends().out
    };
    let (english, chinese) = (import("C", "-o text"), import("zh_CN.UTF-8", "-o text"));
    assert_eq!(import("C", "--language zh-CN"), chinese);
    assert_eq!(import("zh_CN.UTF-8", "--language en"), english);
    assert_eq!(import("zh_CN.UTF-8", "-o json"), import("C", "-o json"));
    assert!(
        chinese.contains("未转换: 任务 notebook：任务类型 JUPYTER 没有对应的类型"),
        "{chinese}"
    );
    assert_eq!(english.lines().count(), chinese.lines().count());
    let sentence = Regex::new("( [a-z]+){4} ").unwrap();
    let left = Vec::from_iter(chinese.lines().filter(|line| sentence.is_match(line)));
    assert!(left.is_empty(), "{left:#?}");
}

fn sources(folder: &Path, text: &mut String) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            sources(&path, text);
        } else if !path.ends_with("tests.rs") {
            let code = fs::read_to_string(path).unwrap();
            text.push_str(code.split("#[cfg(test)]\nmod tests {").next().unwrap());
        }
    }
}

#[test]
fn every_finding_has_a_translation_with_the_same_values() {
    let catalog: BTreeMap<String, String> = serde_json::from_str(CATALOG).unwrap();
    let name = Regex::new(r"\{\*?(\w*)(:\?)?\}").unwrap();
    let names = |text: &str| -> BTreeSet<String> {
        let all = name.captures_iter(text).map(|found| found[1].to_owned());
        all.filter(|name| !["s", "t", "rest"].contains(&name.as_str())).collect()
    };
    for (english, chinese) in &catalog {
        assert_eq!(names(english), names(chinese), "{english}");
    }
    let outline = |text: &str| name.replace_all(text, "").replace(['{', '}'], "");
    let known: BTreeSet<_> = catalog.keys().map(|english| outline(english)).collect();
    let mut code = String::new();
    sources(Path::new("api/import/src"), &mut code);
    let code = Regex::new(r"\\\n\s*").unwrap().replace_all(&code, "");
    let call = r#"\.(?:changed|needs_work|note)\(\s*(?:None,\s*)?(?:format!\(\s*)?"([^"]+)""#;
    let found =
        Vec::from_iter(Regex::new(call).unwrap().captures_iter(&code).map(|it| it[1].to_owned()));
    assert!(found.len() > 100, "the search found only {} findings", found.len());
    // The catalog has one entry for each effect.
    let is_missing =
        |text: &&String| !known.contains(&outline(text)) && !text.ends_with("{effect}");
    assert_eq!(Vec::from_iter(found.iter().filter(is_missing)), [""; 0]);
}

//! Extracts shell commands from the docs, so that tests run them exactly as written.

use regex::{Captures, Regex};

/// The contents of the fenced code blocks in `language`.
pub fn fenced<'a>(markdown: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = markdown.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// The commands of a shell block, without comments and with continued lines joined.
pub fn commands(block: &str) -> Vec<String> {
    let command = |line: &str| line.split(" #").next().unwrap_or_default().trim().to_owned();
    block.replace("\\\n", "").lines().map(command).filter(|line| !line.is_empty()).collect()
}

/// The commands of each shell block between `heading` and the next heading.
///
/// # Panics
///
/// If the section is missing or has no commands.
#[track_caller]
pub fn blocks(document: &str, heading: &str) -> Vec<Vec<String>> {
    let section = document.split_once(&format!("\n{heading}\n"));
    let (_, section) = section.unwrap_or_else(|| panic!("there is no section {heading:?}"));
    let section = section.split("\n##").next().unwrap_or_default();
    let blocks: Vec<_> = fenced(section, "sh").into_iter().map(commands).collect();
    assert!(!blocks.is_empty(), "the section {heading:?} has no commands");
    blocks
}

/// Replaces the upper-case placeholders in a command, such as `DIR` and `HOST:PORT`.
///
/// # Panics
///
/// If `names` has no value for a placeholder.
#[track_caller]
pub fn filled(command: &str, names: &[(&str, &str)]) -> String {
    let capitals = Regex::new(r"\b[A-Z]{2,}(:PORT)?\b").expect("the pattern is valid");
    let value = |found: &Captures<'_>| {
        let known = names.iter().find(|(name, _)| *name == &found[0]);
        let (_, value) = known.unwrap_or_else(|| panic!("{command}: no value for {}", &found[0]));
        (*value).to_owned()
    };
    capitals.replace_all(command, value).into_owned()
}

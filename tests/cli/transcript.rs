//! Runs every command once and compares its output with a golden transcript.

use std::collections::BTreeMap;

use quorate_test_exchange::mask::mask;
use quorate_test_support::ports;
use regex::Regex;

use crate::assert_golden;
use crate::user::{Ran, Server, User};

const TYPED: &str = include_str!("typed");

/// Limits on the recorded lines per stream, and on the characters per line.
const LINES_MAX: usize = 16;
const LINE_CHARS_MAX: usize = 160;

/// Long-running commands, each with a string that identifies the test that covers it.
const ELSEWHERE: [(&str, &str); 5] = [
    ("quorate token exchange", "quorate token exchange ci"),
    ("quorate demo", "demo_passes_and_cleans_up"),
    ("quorate server", "Server::start"),
    ("quorate worker", "--name hand"),
    ("quorate events", "quorate events -W hello"),
];

const FILES: [(&str, &str); 4] = [
    ("one.yaml", "name: one\ndescription: Says hello.\ntasks:\n  - id: hello\n    run: echo hi\n"),
    ("bad.yaml", "name: bad\nrun: exit 42\n"),
    ("nightly.yaml", "name: nightly\nschedule: 30 2 * * *\ntasks: [{id: nothing, run: 'true'}]\n"),
    (
        "two.yaml",
        "\
name: two
tasks:
  - {id: yes, approval: 'Well?'}
  - {id: no, approval: 'Well?'}
  - {id: long_1, run: exec sleep 600}
  - {id: long_2, run: exec sleep 600}
  - {id: long_3, run: exec sleep 600}
  - {id: long_4, run: exec sleep 600}
",
    ),
];

/// Returns a command's output with the varying parts masked. That includes column padding, which
/// depends on the contents, and counts, which change while the cluster runs.
fn masked_output(ran: &Ran, home: &str, hides: &str) -> String {
    let mut out = String::new();
    let active = Regex::new(r"\b\d+ (runs? )?active\b").unwrap();
    // Only some builds know their commit.
    let commit = Regex::new(r#"^(commit|\s*"commit":) (unknown|null|"?[0-9a-f<][^,\s]*)"#).unwrap();
    let streams = [("", &ran.out, hides.len() < 2), ("! ", &ran.err, hides.is_empty())];
    for (sign, text, is_shown) in streams {
        for line in text.lines().filter(|_| is_shown).take(LINES_MAX) {
            let line = mask(&line.replace(home, "{home}"));
            let line = active.replace_all(&line, "<n> active");
            let line = commit.replace(&line, "$1 <commit>");
            let cells = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
            let is_count = |cell: &str| cell.bytes().all(|byte| byte.is_ascii_digit());
            let cells = cells.map(|cell| if is_count(cell) { "<n>" } else { cell });
            let line: String = cells.collect::<Vec<_>>().join("  ");
            let line: String = line.chars().take(LINE_CHARS_MAX).collect();
            out.push_str(format!("{sign}{line}").trim_end());
            out.push('\n');
        }
    }
    if ran.code != Some(0) {
        out.push_str(&format!("? {}\n", ran.code.unwrap_or(-1)));
    }
    out
}

#[test]
fn every_command_matches_the_transcript() {
    let mut user = User::new();
    FILES.iter().for_each(|(name, text)| drop(user.file(name, text)));
    let server = Server::start(&mut user);
    let home = user.home.path().to_string_lossy().into_owned();
    let mut names = BTreeMap::from([("home", home.clone()), ("url", server.url.clone())]);
    names.insert("closed", ports::closed().to_string());
    let mut all = String::new();
    for line in TYPED.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (hides, command) =
            line.split_at(line.find("quorate").expect("every line has a command"));
        let (words, name) = match command.split_once(" => ") {
            Some((words, name)) => (words, Some(name)),
            None => (command, None),
        };
        let filled = names.iter().fold(words.to_owned(), |text, (name, value)| {
            text.replace(&format!("{{{name}}}"), value)
        });
        // These commands read a secret or a password from stdin.
        let readers = ["quorate secret set", "quorate user create", "quorate user passwd"];
        let ran = if readers.iter().any(|reader| words.starts_with(reader)) {
            user.run_with_stdin(&filled, "not to be seen\n")
        } else {
            user.run(&filled)
        };
        names.extend(name.map(|name| (name, ran.word())));
        all.push_str(&format!("$ {words}\n{}\n", masked_output(&ran, &home, hides.trim())));
    }
    assert_golden("transcript.golden", &all);
}

/// Lists the runnable commands at and below `of`, according to the help.
fn verbs(user: &User, of: &str) -> Vec<String> {
    let help = user.run(&format!("{of} --help")).exits(0);
    let sections = help.out.split("\n\n").filter_map(|section| section.split_once('\n'));
    let sections = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands:"));
    let listed = sections.flat_map(|(_, listed)| listed.lines());
    // Continuation lines are indented further.
    let listed = listed.filter(|line| !line.starts_with("   "));
    let below: Vec<String> = listed
        .filter_map(|line| line.split_whitespace().next())
        .map(|verb| format!("{of} {verb}"))
        .collect();
    let is_alone = help.out.contains(&format!("\nUsage: {of} [OPTIONS]")) && of != "quorate";
    let itself = below.is_empty() || (is_alone && !help.out.contains("<COMMAND>\n"));
    let below = below.iter().flat_map(|verb| verbs(user, verb));
    below.chain(itself.then(|| of.to_owned())).collect()
}

#[test]
fn every_command_is_in_the_transcript() {
    let user = User::new();
    let typed = |verb: &String| {
        TYPED.lines().any(|line| {
            let line = line.trim_start_matches(['-', ' ']);
            line.strip_prefix(verb.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        })
    };
    let tests = [
        include_str!("main.rs"),
        include_str!("output.rs"),
        include_str!("../support/src/user.rs"),
        include_str!("workers.rs"),
        include_str!("../object_store/identity.rs"),
    ];
    let known = |verb: &String| {
        let found = ELSEWHERE.iter().find(|(known, _)| known == verb);
        found.is_some_and(|(_, test)| tests.iter().any(|text| text.contains(test)))
    };
    let all = verbs(&user, "quorate");
    assert!(all.len() > 100, "the help lists too few commands: {all:?}");
    let missing: Vec<String> = all
        .into_iter()
        .filter(|verb| verb != "quorate help" && !typed(verb) && !known(verb))
        .collect();
    assert!(missing.is_empty(), "add these to tests/cli/typed: {missing:#?}");
}

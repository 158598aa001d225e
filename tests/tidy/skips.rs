//! Checks that a test which did not run cannot count as passed.

use regex::Regex;

use super::{assert_none, sources};

/// CI runs the `long` tests. A `subprocess` is no test, but an entry point that other tests start.
const IGNORED: [&str; 2] = [r#"#[ignore = "long"]"#, r#"#[ignore = "subprocess"]"#];

/// Returns the numbers of the lines on which a test has a plain `return`. Relies on rustfmt.
fn silent_returns(text: &str) -> Vec<usize> {
    let (mut found, mut end_of_test) = (Vec::new(), None);
    for (line, number) in text.lines().zip(1..) {
        let code = line.trim_start();
        let is_return = ["return;", "return,", "{ return };"].iter().any(|end| code.ends_with(end));
        if code == "#[test]" || code.starts_with("#[tokio::test") {
            end_of_test = Some(line.replace(code, "}"));
        } else if end_of_test.as_deref() == Some(line) {
            end_of_test = None;
        } else if end_of_test.is_some() && is_return && !code.starts_with("//") {
            found.push(number);
        }
    }
    found
}

#[test]
fn no_test_returns_silently() {
    let sample =
        "#[test]\nfn a() {\n    let Some(b) = c else { return };\n}\nfn d() {\n    return;";
    assert_eq!(silent_returns(sample), [3]);
    let advice = "write `return skipped()`, which checks that the test gave a reason";
    assert_none(sources().into_iter().flat_map(|source| {
        let numbers = silent_returns(&source.text).into_iter();
        numbers.map(move |number| format!("{}:{number}: {advice}", source.path))
    }));
}

#[test]
fn only_long_tests_are_ignored() {
    let ignore = Regex::new(r"(?m)^ *(#\[(?:cfg_attr\(.*, )?ignore\b.*)").expect("it is valid");
    let mut problems = Vec::new();
    for source in sources() {
        for found in ignore.captures_iter(&source.text).filter(|it| !IGNORED.contains(&&it[1])) {
            let (path, found, long) = (&source.path, &found[1], IGNORED[0]);
            problems.push(format!("{path}: {found}: write {long}, or call `skip`"));
        }
    }
    assert_none(problems);
}

#[test]
fn only_the_harness_decides_whether_a_skip_fails() {
    let variable = concat!("QUORATE_TESTS_", "COMPULSORY");
    let others = sources().into_iter().filter(|source| source.path != "tests/support/src/skip.rs");
    let found = others.filter(|source| source.text.contains(&format!("{variable:?}")));
    assert_none(found.map(|source| format!("{}: call `skip` in tests/support", source.path)));
}

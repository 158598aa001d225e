//! Text that was pasted from a web page, a chat or another tool is reported by its name and line.

use quorate_spec::{self as spec, Diagnostic, project};

fn only(found: Vec<Diagnostic>) -> (String, u32, u32) {
    let [found] = <[Diagnostic; 1]>::try_from(found).unwrap();
    let span = found.span.unwrap();
    (found.message, span.line, span.column)
}

fn errors(source: &str) -> Vec<Diagnostic> {
    spec::parse(source, Some("w")).unwrap_err()
}

fn warnings(source: &str) -> Vec<Diagnostic> {
    spec::parse(source, Some("w")).unwrap().warnings
}

#[test]
fn the_cause_replaces_the_syntax_error() {
    for (source, message, line, column) in [
        ("# c\nname:\u{a0} a\nrun: ls\n", "non-breaking space (U+00A0) on line 2", 2, 6),
        ("name: a\nrun:\u{a0}ls\ntimeout: 1m\n", "non-breaking space (U+00A0) on line 2", 2, 5),
        ("name\u{ff1a}a\nrun: ls\n", "full-width colon (U+FF1A) on line 1", 1, 5),
        ("name:a\nrun: ls\n", "missing space after the colon on line 1", 1, 5),
        ("// exported\n{\n\"run\": \"ls //\"\n}", "JSON has no comments", 1, 1),
        ("{\n\"run\": \"\\\" //\", /* c */\n\"name\": \"a\"}", "JSON has no comments", 2, 17),
        ("```yaml\nrun: ls\n```\n", "Markdown code fence on line 1", 1, 1),
        ("name: a\n<<<<<<< HEAD\nrun: ls\n=======\n", "merge conflict marker on line 2", 2, 1),
    ] {
        assert_eq!(only(errors(source)), (message.to_owned(), line, column), "{source}");
    }
    let found = project::read_project("pools:\u{a0}{}\nvariables: {}\n").unwrap_err();
    assert_eq!(only(found).0, "non-breaking space (U+00A0) on line 1");
}

#[test]
fn a_character_in_a_script_is_not_blamed_for_another_error() {
    let (message, line, _) = only(errors("run: |\n  note:\u{a0}x\nname: a: b\n"));
    assert!(line == 3 && !message.contains("U+00A0"), "{message}");
}

#[test]
fn an_invalid_key_or_value_names_its_invisible_character() {
    for source in [
        "tasks:\n\u{a0}\u{a0}- id: a\n",
        "run: ls\ntimeout: 1\u{200b}m\n",
        "run: ls\ntime\u{feff}out: 1m\n",
    ] {
        let shown = spec::render_text(&errors(source), "w.yaml", source);
        assert!(shown.contains(") on line 2"), "{shown}");
    }
}

#[test]
fn pasted_text_that_becomes_part_of_a_value_is_a_warning() {
    for (source, message, line, column) in [
        ("run: |\n  ls\n  rm\u{a0}a\n", "non-breaking space (U+00A0) on line 3", 3, 5),
        ("run: ls\nenv: {A: b\u{200b}}\n", "zero-width space (U+200B) on line 2", 2, 11),
        ("{\"run\": \"ls\", \"env\": {\"A\": 1 // one\n}}", "JSON has no comments", 1, 30),
    ] {
        assert_eq!(only(warnings(source)), (message.to_owned(), line, column), "{source}");
    }
}

#[test]
fn intended_characters_cause_no_warning() {
    for source in [
        "description: Prix de 5\u{a0}EUR\nrun: echo 'Prix\u{a0}!' # l'unit\u{a0}\n",
        "run: |\n  cat <<EOF\n  5\u{a0}EUR\n  EOF\n",
        "run: ls\nenv: {A: \"\u{a0}\"}\n",
        "{run: ls /*}",
        "{\"run\": \"curl https://a//b /*\"} # see //c",
    ] {
        assert_eq!(warnings(source), [], "{source}");
    }
}

#[test]
fn one_inspection_equals_the_separate_passes() {
    let source = "files: [b/, a.sh]\ntasks: [{id: a, run: ./a.sh c.txt}]\n";
    let found = project::inspect(source, Some("w"));
    assert_eq!(found.kind, project::classify(source));
    assert_eq!(found.declared, project::declared_files(source));
    assert_eq!(found.compiled, spec::parse(source, Some("w")));
    let mentioned: Vec<_> = found.mentioned.iter().map(|found| found.path.as_str()).collect();
    assert_eq!(mentioned, ["a.sh", "c.txt"]);
}

//! Converted expressions give the values that release 0.5.0 gave for editions 1 and 2.

use std::sync::Arc;

use quorate_expression::{Context, Type, Types, convert, evaluate_condition, render};
use serde_json::json;

#[derive(Debug)]
struct Declared;

impl Types for Declared {
    fn entry(&self, root: &str, key: Option<&str>) -> Type {
        match (root, key) {
            ("params", Some("day")) => Type::Time,
            ("params", Some("codes" | "sizes")) => Type::list(Type::Json),
            ("params", Some("limits")) => Type::map([], Type::Json),
            ("params", _) => Type::Text,
            ("tasks", _) => {
                let outputs = ("outputs", Type::map([], Type::Outside));
                Type::map([("state", Type::State), outputs], Type::Json)
            }
            _ => Type::Outside,
        }
    }
}

fn context() -> Context {
    let texts = json!({
        "no": "False", "yes": "yes", "zero": "0", "nine": "9", "ten": "10", "empty": "",
        "word": "eu", "list": r#"["eu-west","us"]"#, "none": "[]", "sizes": "15,25",
        "month": "2026-03", "noon": "2026-03-01T13:00:00+01:00",
    });
    let mut params = texts.clone();
    params["day"] = "2026-03-01".into();
    params["codes"] = json!(["10", "9"]);
    params["sizes"] = json!([10, 9]);
    params["limits"] = json!({"eu": "0"});
    let mut context = Context::default().with_types(Arc::new(Declared)).converting(true);
    context.set("params", &params);
    context.set("vars", &json!({"count": 9, "off": 0, "text": "9"}));
    context.set("tasks", &json!({"a": {"state": "timed_out", "outputs": texts}}));
    context.set("response", &json!({"json": {"zero": "0", "nine": "9", "n": 2, "w": "a"}}));
    context
}

fn template(expression: &str) -> String {
    let text = expression.replace("out.", "tasks.a.outputs.");
    if text.starts_with('$') { text } else { format!("${{{{ {text} }}}}") }
}

#[test]
fn rewritten_expression_keeps_its_value() {
    for (expression, expected) in [
        ("[not params.no, not params.zero, not out.no, not out.word]", "[true,false,true,false]"),
        (
            "[not vars.off, not params.limits.eu, not out.yes | default(false)]",
            "[true,false,false]",
        ),
        ("[out.no or 'x', out.empty or 'x', response.json.zero or 'x']", r#"["False","x","0"]"#),
        ("[out.zero or 5, out.nine or 5, out.no or out.word]", r#"[5,"9","eu"]"#),
        ("[params.no and 1, out.empty and 1, out.word and 1]", r#"[false,"",1]"#),
        ("[out.zero | from_json if out.zero else none, 1 if params.no else 2]", "[0,2]"),
        ("response.json.zero | default('x', true)", "0"),
        ("[out.yes | bool, out.zero | bool, out.empty | bool]", "[true,false,false]"),
        ("[params.nine + 1, out.ten - out.nine, -out.nine, params.ten > 9]", "[10,1,-9,true]"),
        ("[params.ten + vars.count, params.ten + vars.text]", r#"[19,"109"]"#),
        ("[params.nine == 9, params.nine in [1, 9], vars.count == '09']", "[true,true,true]"),
        ("params.noon == '2026-03-01T12:00:00Z'", "true"),
        ("params.noon < '2026-03-01T12:30:00Z'", "true"),
        (
            "[params.day > '2026-02', params.day > out.empty, out.month < params.day]",
            "[true,true,true]",
        ),
        ("[tasks.a.state == 'failed', tasks.a.state not in ['failed', 'lost']]", "[false,true]"),
        ("[tasks.a] | selectattr('state', 'eq', 'failed') | list", "[]"),
        (
            "['u' in out.word, out.word | length, out.word[0], 9 in params.nine]",
            r#"[true,2,"e",true]"#,
        ),
        (
            "[params.nine is number, response.json.nine is number, params.nine is odd]",
            "[true,true,true]",
        ),
        ("[params.codes | max, params.sizes | sort(reverse=true)]", r#"["9",[10,9]]"#),
        ("[out.zero] | select | reject('number') | list", r#"["0"]"#),
        ("['us' in out.list, 'x' in out.list, 15 in out.sizes]", "[true,false,true]"),
        (
            "[response.json.n + response.json.n, response.json.w + response.json.nine]",
            r#"[4,"a9"]"#,
        ),
        ("params.day | add_days(params.nine)", "2026-03-10"),
        ("${% set a = params.no %}${% if (a) %}1${% elif (out.ten) > 9 -%} 2${% endif %}", "2"),
        ("${% for c in out.word if c %}<${{ c }}>${% endfor %}", "<e><u>"),
        ("(((params.nine) + 1) * 2) ~ ')' ~ (not (out.no)) | int", "20)1"),
    ] {
        let text = template(expression);
        assert_ne!(convert(&text, false, &context()).expect(expression), text);
        assert_eq!(render(&text, &context()).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn usual_expression_stays_as_it_is_written() {
    for expression in [
        "echo ${{ params.word | shell_quote }} ${{ secrets.A }} ${% raw %}${{ not out.a }}${% endraw %}",
        "out.nine > 0 and out.word == 'eu' or vars.text == 'true'",
        "tasks.a.state == 'succeeded' or tasks.a.state in ['failed', 'timed_out']",
        "out.nine | default(0) | int + 1",
        "params.word or 'x'",
        "params.day | add_days(-1) >= '2026-01-01'",
        "params.word + '/' + vars.text",
        "out.word | split(',') | select | list",
        "not response.json.zero",
    ] {
        let text = template(expression);
        assert_eq!(convert(&text, false, &context()).expect(expression), text);
    }
}

#[test]
fn expression_with_two_readings_is_refused() {
    for (expression, help) in [
        ("out.nine + out.ten", "join text with `~`"),
        ("params.codes[0] + params.codes[1]", "join text with `~`"),
        ("out.nine < out.ten", "`| int`"),
        ("params.nine < params.ten", "`| string` to both sides"),
        ("out.nine > '10'", "`| int`"),
        ("params.word * 2", "`| int`"),
        ("[out.nine, out.ten] | max", "type=\"number\""),
        ("params.codes | select", "name a test"),
        ("params.codes | map('bool')", "compare each item"),
    ] {
        let error = convert(&template(expression), false, &context()).expect_err(expression);
        assert!(error.help.contains(help), "{expression}: {error}");
    }
}

#[test]
fn text_with_two_readings_still_fails() {
    for expression in [
        "'publish' if out.zero else 'hold'",
        "not out.zero | default(0)",
        "out.none and 1",
        "out.zero or out.word",
        "out.none | length",
        "out.list[0]",
        "out.sizes | join('-')",
        "'eu' in out.list",
        "5 in out.sizes",
        "${% for it in out.list %}${{ it }}${% endfor %}",
    ] {
        let error = render(&template(expression), &context()).expect_err(expression);
        assert!(error.to_string().contains("has two readings"), "{expression}: {error}");
    }
}

#[test]
fn condition_keeps_its_value_or_its_failure() {
    let holds =
        |text: &str| evaluate_condition(&text.replace("out.", "tasks.a.outputs."), &context()).ok();
    assert_eq!(holds("out.no"), Some(false));
    assert_eq!(holds("params.word and not params.no"), Some(true));
    assert_eq!(holds("${{ out.word and out.no }}"), Some(false));
    for failing in ["out.word", "out.nine", "out.gone", "not out.gone", "out.gone | bool"] {
        assert_eq!(holds(failing), None, "{failing}");
    }
}

#[test]
fn long_chain_is_refused_quickly() {
    let chain = ["out.word"; 40].join(" or ");
    let error = convert(&template(&chain), false, &context()).unwrap_err();
    assert_eq!(error.help, "split it into shorter expressions");
}

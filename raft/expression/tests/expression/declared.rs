//! Text whose type the file shows stays text, where untyped text would be ambiguous.

use quorate_expression::{Change, Context, render};
use serde_json::json;

fn context() -> Context {
    let strings = json!({
        "zero": "0", "nine": "9", "ten": "10", "release": "1.10", "no": "false", "list": "[1, 2]",
        "file": "sales_20260301.csv", "ids": ["9", "10", "09"],
    });
    let mut context = Context::default();
    context.set("params", &strings);
    context.set("vars", &strings);
    context.set("ds", &json!("2026-03-01"));
    context
}

fn template(expression: &str) -> String {
    if expression.starts_with('$') { expression.into() } else { format!("${{{{ {expression} }}}}") }
}

fn printed(expression: &str) -> Result<String, String> {
    render(&template(expression), &context()).map_err(|error| error.to_string())
}

#[test]
fn parameters_are_text_where_variables_are_ambiguous() {
    for (expression, expected) in [
        ("('--shard=' ~ X.zero) if X.zero else ''", "--shard=0"),
        ("not X['zero'] | trim", "false"),
        ("1 if X.zero or vars.ten else 2", "1"),
        ("X.release == '1.1' and vars.ten > 9", "false"),
        ("X.release in ['1.1', '2']", "false"),
        ("{'1.1': 'old'}[X.release] | default('new')", "new"),
        ("X.nine + vars.ten", "910"),
        ("(X.nine if vars.ten > 9 else X.ten) + vars.zero", "90"),
        ("[X.ten < X.nine, '1' < X.ten < X.nine, X.ten is lt(X.nine)]", "[true,true,true]"),
        ("[X.list | length, X.list[0]]", r#"[6,"["]"#),
        ("[X.ids | max, X.ids | unique | length]", r#"["9",3]"#),
        ("[X.zero, ''] | select | join", "0"),
        ("${% set a = X.zero %}${% if a %}set${% endif %}", "set"),
        ("${% for id in X.ids if id != '9' %}${{ id + id }} ${% endfor %}", "1010 0909 "),
    ] {
        let declared = printed(&expression.replace('X', "params"));
        assert_eq!(declared.as_deref(), Ok(expected), "{expression}");
        let reason = printed(&expression.replace('X', "vars")).expect_err(expression);
        assert!(reason.contains("add `"), "{expression}: {reason}");
    }
}

#[test]
fn slices_and_dates_are_text() {
    for (expression, expected) in [
        ("ds[:4] + ds[5:7] + ds[8:]", "20260301"),
        ("(ds | split('-'))[0] + (ds | split('-'))[1]", "202603"),
        ("vars.file[6:10] + vars.file[10:12]", "202603"),
        ("ds[:4] in vars.file", "true"),
        ("ds <= '2026-04-31'", "true"),
    ] {
        assert_eq!(printed(expression).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn a_declared_neighbour_does_not_settle_untyped_text() {
    for expression in [
        "vars.ten > params.nine",
        "vars.ten[:2] > params.nine",
        "params.zero and not vars.zero",
        "not (vars.zero if params.zero else params.ten)",
        "not params.gone | default(vars.zero)",
        "vars.list[params.zero]",
        "(ds ~ 'T10:00') | date('H') >= '9'",
        "${% set a = vars.zero %}${% if false %}${% set a = ds %}${% endif %}${{ not a }}",
    ] {
        let reason = printed(expression).expect_err(expression);
        assert!(reason.contains("add `"), "{expression}: {reason}");
    }
}

#[test]
fn conversions_stay_and_are_reported_as_changes() {
    for (expression, before, now) in [
        ("('--delete=' ~ params.no) if params.no else ''", "--delete=false", ""),
        ("[params.ten * 2, not params.zero]", r#"["1010",false]"#, "[20,false]"),
        ("1 < vars.nine < 10", "false", "true"),
    ] {
        let change = Change::of(&template(expression), &context()).expect(expression);
        assert_eq!((change.before.as_str(), change.now.as_deref()), (before, Ok(now)));
        assert_eq!(printed(expression).as_deref(), Ok(now));
    }
    for same in
        ["vars.nine < 10", "'10' == 10", "vars.no == false", "vars.ten + 1", "ds[:4] + ds[8:]"]
    {
        assert_eq!(Change::of(&template(same), &context()), None, "{same}");
    }
}

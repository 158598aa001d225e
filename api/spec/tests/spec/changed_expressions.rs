//! The note for an expression whose value changed in release 0.4.0.

use quorate_spec::{Severity, changed_expressions, parse};
use serde_json::json;

fn workflow(template: &str) -> String {
    let file = json!({
        "edition": 2,
        "accept_warnings": "older-edition",
        "name": "sync",
        "params": {
            "delete": {"type": "string", "default": "false"},
            "mode": {"type": "string", "default": "", "enum": ["", "full"]},
            "free": {"type": "string"},
            "region": "eu",
            "dry": false,
            "count": 3,
        },
        "tasks": [
            {"id": "look", "run": "true"},
            {"id": "ask", "sql": {"connection": "warehouse", "query": "select 1 as n"}},
            {
                "id": "sync", "needs": ["look", "ask"], "for_each": ["eu", "false"],
                "env": {"V": template}, "run": "true",
            },
        ],
    });
    file.to_string()
}

fn notes(template: &str) -> Vec<String> {
    let found = parse(&workflow(template), None).unwrap().warnings;
    assert!(found.iter().all(|it| it.severity == Severity::Note), "{found:?}");
    found.into_iter().map(|it| it.message).collect()
}

#[test]
fn the_note_has_the_expression_and_both_values() {
    let expected = "`'-d' if params.delete else ''` gives \"\" if params.delete is \"false\"; \
                    before release 0.4.0, it gave \"-d\"";
    assert_eq!(notes("${{ ds }} ${{ '-d' if params.delete else '' }}"), [expected]);
}

#[test]
fn each_source_of_text_is_tried() {
    for template in [
        "${{ params['free'] * params.count }}",
        "${{ params.dry and not tasks['look'].outputs.changed }}",
        "${{ vars.shard in [1, 2] }}",
        "${{ 1 if item else 2 }}",
        "${{ ds[:4] * 2 }}",
        "a ${% set d = params.delete %}${% if d %}-d${% endif %} b",
    ] {
        assert_eq!(notes(template).len(), 1, "{template}");
    }
}

#[test]
fn an_expression_with_the_same_value_gets_no_note() {
    for template in [
        "${{ ds[:4] + ds[5:7] }}",
        "${{ '-d' if params.delete != '' else '' }} ${{ '-d' if params.delete | bool else '' }}",
        "${{ '-m' if params.mode else '' }} ${{ '-r' if params.region else '' }}",
        "${{ params.free or 'none' }} ${{ params.free | string * 2 }} ${{ params.free | int * 2 }}",
        "${{ tasks.look.outputs.rows > 0 }} ${{ tasks.look.outputs.day > ds }}",
        "${{ tasks.ask.outputs.n * 2 }} ${{ not params.dry }}",
    ] {
        assert_eq!(notes(template), [""; 0], "{template}");
    }
}

#[test]
fn an_upgrade_also_learns_of_failures_and_uses_stored_variables() {
    let source = workflow("${{ tasks.look.outputs.rows > vars.least }}");
    let with = |least| changed_expressions(&source, &[("least".to_owned(), least)].into());
    assert_eq!(with(json!(9)), []);
    let found = with(json!("9"));
    assert!(found[0].message.contains("fails if tasks.look.outputs.rows is \"12\""), "{found:?}");
    assert_eq!(found[0].pointer, "/tasks/2/env/V");
}

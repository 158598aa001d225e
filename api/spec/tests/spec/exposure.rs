//! Tests that the safeguards fail closed.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::workflow::{Action, Approval, Call, Definition};
use quorate_model::{Json, Name, Settings};
use quorate_spec::safeguard::{Analysis, Surroundings, pasted_value};
use serde_json::json;

struct Operator;

impl Surroundings for Operator {
    fn callee(&self, _: &Call) -> Option<Arc<Definition>> {
        None
    }

    fn environments(&self) -> Settings {
        Settings::default()
    }

    fn variables(&self) -> Settings {
        Settings::default()
    }

    fn has_connection(&self, _: &Definition, name: &str) -> bool {
        name != "missing"
    }

    fn may_answer(&self, _: &Approval) -> bool {
        false
    }

    fn may_edit(&self, _: &Name) -> bool {
        false
    }
}

fn with_secret(action: &str) -> Definition {
    let file = format!("tasks: [{{id: a, secrets: [TOKEN], {action}}}]");
    quorate_spec::parse(&file, Some("w")).unwrap().definition
}

fn protected_variables(definition: &Definition) -> Vec<String> {
    let found = Analysis::new(&Operator).destinations(definition, false).into_iter();
    let inputs: BTreeSet<String> = found.map(|one| one.input).collect();
    inputs.into_iter().filter(|input| input.starts_with("vars.")).collect()
}

#[test]
fn every_parameter_of_an_unknown_kind_is_protected() {
    let mut definition = with_secret("run: echo");
    let params = Json::new(&json!({"a": "${{ vars.a }}", "b": [{"c": "${{ vars.c }}"}]}));
    definition.tasks[0].action = Action::Work { kind: "later".parse().unwrap(), params };
    assert_eq!(protected_variables(&definition), ["vars.a", "vars.c"]);
    assert!(pasted_value(&definition).unwrap().contains("vars.a"));
}

#[test]
fn template_that_supplies_a_whole_container_is_protected() {
    for containers in [
        "'${{ vars.a }}'",
        "['${{ vars.a }}']",
        "[{image: '${{ vars.a }}', name: '${{ vars.free }}'}]",
    ] {
        let pod = format!("{{spec: {{initContainers: {containers}}}}}");
        let definition = with_secret(&format!("kubernetes: {{image: alpine, pod: {pod}}}"));
        assert_eq!(protected_variables(&definition), ["vars.a"], "{containers}");
    }
}

#[test]
fn both_connections_of_a_copy_are_protected() {
    let definition = with_secret(
        "copy: {from: {connection: '${{ vars.a }}', query: select 1}, \
         to: {connection: '${{ vars.b }}', table: '${{ vars.free }}'}}",
    );
    assert_eq!(protected_variables(&definition), ["vars.a", "vars.b"]);
}

#[test]
fn named_connection_is_protected_like_a_secret() {
    for (task, expected) in [
        ("http: {connection: '<a>', path: '/<b>', job: {poll: '/<b>', done: 'true'}}", "vars.a"),
        ("http: {connection: api}, env: {https_proxy: '<a>', DAY: '<b>'}", "vars.a"),
        ("http: {connection: api}, env: {api: '<a>'}", "vars.a"),
        ("ssh: {connection: edge, run: a, options: {ProxyJump: '<a>'}}", "vars.a"),
        ("sql: {connection: '<a>', query: select 1}, env: {DAY: '<b>'}", "vars.a"),
        ("sql: {connection: dw, query: select 1}, env: {PGHOST: '<a>'}", "vars.a"),
        ("sql: {connection: missing, query: select 1}, env: {PGHOST: '<a>'}", ""),
        ("sql: {connection: dw, query: select 1}, env: {dw: '<a>'}", ""),
        ("sql: {connection: 'sqlite:<a>', query: select 1}", ""),
        ("run: a, connections: {DB: '<a>'}, env: {DAY: '<b>'}", "vars.a"),
        ("run: a, connections: dw, env: {DW_HOST: '<a>'}", "vars.a"),
        ("wait: {any: [{file: /a}, {file: {connection: '<a>', path: '/<b>'}}]}", "vars.a"),
    ] {
        let task = task.replace('<', "${{ vars.").replace('>', " }}");
        let parsed = quorate_spec::parse(&format!("tasks: [{{id: a, {task}}}]"), Some("w"));
        assert_eq!(protected_variables(&parsed.unwrap().definition).concat(), expected, "{task}");
    }
}

#[test]
fn a_slice_does_not_hide_its_variable() {
    let request = "http: {url: 'https://${{ vars.a[1:] }}/', body: '${{ secrets.TOKEN }}'}";
    assert_eq!(protected_variables(&with_secret(request)), ["vars.a"]);
    assert!(
        pasted_value(&with_secret("run: 'echo ${{ vars.a[:9] }}'")).unwrap().contains("vars.a")
    );
}

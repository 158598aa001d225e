//! Fails for a task kind or a shipped template that the suite leaves out.

use std::collections::BTreeSet;
use std::process::Command;

use quorate_test_support::environment::repository;
use serde_json::Value;

use super::templates::{EMAIL, ROUTES};

#[test]
fn every_task_kind_is_in_the_suite() {
    // The schema is generated from the parser's key tables.
    let schema = std::fs::read(repository().join("api/spec/src/workflow.schema.json")).unwrap();
    let schema: Value = serde_json::from_slice(&schema).unwrap();
    let actions = schema["$defs"]["task"]["oneOf"].as_array().unwrap().iter();
    let mut kinds: Vec<_> = actions.map(|it| it["required"][0].as_str().unwrap()).collect();
    assert!(kinds.contains(&"run"), "{kinds:?}");
    // A `noop` task takes no value.
    kinds.retain(|&kind| {
        kind != "noop" && (!matches!(kind, "sql" | "copy") || cfg!(feature = "sql"))
    });
    let mut list = Command::new(std::env::current_exe().unwrap());
    let tests = list.args(["--list", "conformance::"]).output().unwrap().stdout;
    let tests = String::from_utf8(tests).unwrap();
    kinds.retain(|kind| !tests.contains(&format!("::{kind}_receives_every_value")));
    assert!(kinds.is_empty(), "add a test named KIND_receives_every_value for {kinds:?}");
}

#[test]
fn every_shipped_template_is_in_the_suite() {
    let tested: BTreeSet<_> = ROUTES.iter().map(|route| route.template).chain([EMAIL]).collect();
    let shipped = quorate_spec::uses::all_shipped().map(|(name, _)| name);
    assert_eq!(tested, shipped.collect(), "add a row to ROUTES");
}

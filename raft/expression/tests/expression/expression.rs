//! F7: any expression quickly yields a bounded value or an error, and any expression that evaluates
//! also passes validation.

use std::path::Path;

use quorate_expression::{
    Context, Outcome, RENDERED_BYTES_MAX, RunFacts, Zone, evaluate, evaluate_condition, references,
    references_of_condition, render,
};
use quorate_fuzz::Fuzz;
use serde_json::json;

/// The size limit for an error message, which is shown to users and stored in the log.
const REASON_BYTES_MAX: usize = 64 * 1024;

/// The input is an expression, optionally followed by a NUL byte and a parameter value.
fn evaluate_all(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let (expression, value) = text.split_once('\0').unwrap_or((&text, "2028-02-29"));
    let context = context(value);
    let whole = format!("${{{{ {expression} }}}}");
    if let Ok(rendered) = render(&whole, &context) {
        assert!(rendered.len() <= whole.len() + RENDERED_BYTES_MAX);
        assert!(references(&whole).is_ok(), "a template that renders must validate");
    }
    if let Ok(value) = evaluate(&whole, &context) {
        assert!(value.to_string().len() <= whole.len() + RENDERED_BYTES_MAX);
    }
    match evaluate_condition(expression, &context) {
        Ok(holds) => {
            assert!(
                references_of_condition(expression).is_ok(),
                "a condition that evaluates must validate"
            );
            if holds { "true" } else { "false" }.to_owned()
        }
        Err(error) => {
            assert!(error.to_string().len() <= REASON_BYTES_MAX, "the error message is too long");
            "a reason".to_owned()
        }
    }
}

fn context(value: &str) -> Context {
    let mut context = Context::default();
    context.set_run(&RunFacts {
        id: "7".to_owned(),
        trigger: "manual".to_owned(),
        logical_time_ms: 1_774_744_200_000,
        data_since_ms: 1_774_744_200_000,
        zone: Zone::named("Europe/Paris").expect("a zone"),
    });
    context.set("params", &json!({"value": value, "n": 3, "list": ["a", {"b": null}]}));
    context.set_outcome(Outcome::Failure);
    context
}

#[test]
fn no_expression_panics_or_hangs() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/expression");
    let demanded = &["true", "false", "a reason"];
    Fuzz { corpus, seeds: Vec::new(), demanded }.run(evaluate_all);
}

#[test]
fn error_explains_that_failed_task_has_no_outputs() {
    let mut context = Context::default();
    let failed = json!({"state": "failed", "outputs": {}});
    let done = json!({"state": "succeeded", "outputs": {"rows": "7"}});
    context.set("tasks", &json!({"load": failed, "count": done}));
    let reason = |text| render(text, &context).map_err(|error| error.to_string());
    assert_eq!(
        reason("${{ tasks.load.outputs.why }}").unwrap_err(),
        "undefined value in tasks.load.outputs.why; `load` is failed, so it has no \
         outputs: add `| default(\"\")`"
    );
    assert_eq!(
        reason("${{ tasks.count.outputs.why }}").unwrap_err(),
        "undefined value in tasks.count.outputs.why"
    );
    assert_eq!(reason("${{ tasks.load.outputs.why | default(\"\") }}").as_deref(), Ok(""));
}

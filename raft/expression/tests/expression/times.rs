//! Times compare and sort as instants. Python's `zoneinfo` has computed the expected order.

use quorate_expression::{Context, RunFacts, Zone, evaluate};
use serde_json::json;

#[test]
fn times_are_ordered_as_python_orders_them() {
    for line in include_str!("times/expected.tsv").lines() {
        let [zone, a, b, order] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let order: i8 = order.parse().unwrap();
        let mut context = Context::default();
        let (id, trigger, zone) = (String::new(), String::new(), Zone::named(zone).unwrap());
        context.set_run(&RunFacts { id, trigger, logical_time_ms: 0, data_since_ms: 0, zone });
        context.set("a", &json!(a));
        context.set("b", &json!(b));
        let (first, last) = if order > 0 { (b, a) } else { (a, b) };
        for (expression, expected) in [
            ("[a < b, a == b, a >= b]".to_owned(), json!([order < 0, order == 0, order >= 0])),
            (
                format!("[a > '{b}', a in [b], a is lt(b)]"),
                json!([order > 0, order == 0, order < 0]),
            ),
            ("[a, b] | sort".to_owned(), json!([first, last])),
            ("[{'t': a}, {'t': b}] | min(attribute='t')".to_owned(), json!({"t": first})),
            ("[a, b] | unique(type='time') | length".to_owned(), json!(1 + order.abs())),
        ] {
            let found = evaluate(&format!("${{{{ {expression} }}}}"), &context);
            assert_eq!(found, Ok(expected), "{expression} for {line}");
        }
    }
}

#[test]
fn outside_a_run_a_date_is_in_utc() {
    let mut context = Context::default();
    context.set("at", &json!("2026-03-01T02:00+08:00"));
    let text = "${{ [at >= '2026-02-28', at < '2026-03-01'] }}";
    assert_eq!(evaluate(text, &context), Ok(json!([true, true])));
}

#[test]
fn invalid_time_cannot_be_ordered() {
    let mut context = Context::default();
    context.set("outputs", &serde_json::json!(["2026-03-01 10:00 CET", "2026-02-30T10:00"]));
    for text in ["${{ outputs[0] < '2026-03-02' }}", "${{ [outputs[1]] | max(type='time') }}"] {
        let error = evaluate(text, &context).unwrap_err().to_string();
        assert!(error.contains("is not a date or a time"), "{text}: {error}");
    }
}

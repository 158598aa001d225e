//! Runs that would get around an approval through the result of a condition.

use serde_json::json;

use super::{BIG, OK, Office, PAY, bypasses, refused, started};
use crate::repair::leader::Leader;

#[tokio::test]
async fn rerun_cannot_reuse_a_condition_for_other_parameters() {
    let switch = "{id: big, switch: [{when: 'params.amount > 100', then: ok}, {else: other}]}";
    for (head, big) in [
        ("params: {amount: 5, note: a}", BIG),
        ("params: {amount: 5, note: a}", switch),
        ("params: {amount: {type: int}, note: a}", BIG),
        ("params: {amount: 5, note: a}\nallow_overrides: params.amount", BIG),
    ] {
        let office = Office::with(&format!(
            "{head}\ntasks:\n- {{id: build, run: x}}\n- {big}\n- {OK}, needs: [big, build]}}\n\
             - {PAY}\n- {{id: other, noop: true}}"
        ))
        .await;
        let run = started(&office.submit(json!({"params": {"amount": 5}})).await);
        office.succeed(run, 0, "{}");
        office.fail(run, 3);
        let more = json!({"amount": 1_000_000});
        let evaluates_condition = |answer| {
            let rerun = Leader(&office.site.bare).run(started(&answer)).unwrap().run;
            assert!(rerun.tasks[1].reused_from().is_none(), "{head}");
            assert_eq!(rerun.tasks[2].end(), None, "the approval is due: {head}");
        };
        evaluates_condition(office.retry(run, json!({"from": "build", "params": more})).await);
        let reused = "reusing task big with this value of params.amount";
        refused(&office.retry(run, json!({"only": "ok", "params": more})).await, reused);

        // The value cannot be changed in an earlier rerun either.
        let step = started(&office.retry(run, json!({"only": "build", "params": more})).await);
        office.succeed(step, 0, "{}");
        evaluates_condition(office.retry(step, json!({"from": "build"})).await);
        refused(&office.retry(step, json!({"only": "ok"})).await, reused);

        for body in [
            json!({}),
            json!({"from": "build"}),
            json!({"from": "build", "params": {"note": "b", "amount": 6}}),
            json!({"from": "big", "params": more}),
        ] {
            office.retry(run, body).await.is(201);
        }
    }
}

#[tokio::test]
async fn partial_run_cannot_prepare_a_condition_for_a_rerun() {
    let tasks = format!("[{BIG}, {OK}, needs: big}}, {PAY}]");
    let office = Office::with(&format!("params: {{amount: 500}}\ntasks: {tasks}")).await;
    bypasses(&office.submit(json!({"until": "big", "params": {"amount": 5}})).await);
    office.submit(json!({"until": "big", "params": {"amount": 900}})).await.is(201);
}

//! The successes that a rerun repeats, names and keeps.

use axum::http::Method;
use quorate_api::spec;
use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, Feature, FormatVersion, RunId, Settings, plan};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::repair::leader::Leader;
use crate::retry_page::{confirmation, record_settings, work};
use crate::site::Site;

const MAIL: &str = "env: {MODE: a}
tasks: [{id: send, environment: prod, run: x}, {id: archive, needs: send, run: x}]";

fn upgrade(site: &Site, to: FormatVersion) {
    site.bare.commit(Command::UpgradeCluster(UpgradeCluster { to, release_hold: false }));
}

async fn set(site: &Site, env: &Value) {
    let (headers, body) = ([("content-type", "application/json")], json!({"env": env}));
    let set = site.send(Method::PUT, "/v1/environments/prod", &headers, body.to_string()).await;
    assert!(set.status.is_success(), "{}", set.text);
}

/// Returns a run in which `archive` has failed.
async fn failed(format: FormatVersion, file: &str) -> (Site, String) {
    let site = Site::new();
    upgrade(&site, format);
    set(&site, &json!({"REGION": "eu"})).await;
    site.put_yaml("/v1/workflows/child", &[], &format!("params: {{id: a}}\n{MAIL}")).await.is(201);
    site.put_yaml("/v1/workflows/w", &[], file).await.is(201);
    let started = site.post("/v1/workflows/w/runs", &json!({})).await.is(201);
    if format.has(Feature::ReceivedSettings) {
        record_settings(&site);
    }
    work(&site, "archive");
    (site, started["id"].as_str().unwrap().to_owned())
}

/// Returns the tasks that a rerun executes, and the names of its warnings.
async fn retry(site: &Site, run: &str, mut body: Value) -> String {
    let path = format!("/v1/runs/{run}/retry");
    let mut answer = site.post(&path, &body).await;
    let needs_consent = answer.status == 409;
    if needs_consent {
        answer.refused(409, "repeats-success");
        body["repeat_successes"] = true.into();
        answer = site.post(&path, &body).await;
    }
    assert_eq!(answer.text.contains("repeated-success"), needs_consent, "{}", answer.text);
    let started = answer.is(201);
    let warnings = started["warnings"].as_array().into_iter().flatten();
    let names: Vec<_> = warnings.map(|it| it["name"].as_str().unwrap()).collect();
    format!("{}; {}", work(site, "").join(" "), names.join(" "))
}

#[tokio::test]
async fn only_an_addition_keeps_a_result_of_any_format() {
    let [v3, v4, v5] = [FormatVersion::V3, FormatVersion::V4, FormatVersion::V5];
    let (kept, repeated) = ("archive; ", "send archive; repeated-success");
    for (stored, edited) in [(v3, v5), (v4, v4), (v4, v5), (v5, v5)] {
        for (env, expected) in [
            (json!({"REGION": "eu", "A": "1", "Z": "2"}), kept),
            (json!({"REGION": "eu", "MODE": "a"}), kept),
            (json!({"REGION": "eu", "MODE": "b"}), repeated),
            (json!({"REGION": "us", "A": "1"}), repeated),
            (json!({"A": "1"}), repeated),
        ] {
            let (site, run) = failed(stored, MAIL).await;
            upgrade(&site, edited);
            set(&site, &env).await;
            upgrade(&site, v5);
            assert_eq!(retry(&site, &run, json!({})).await, expected, "{stored} {edited} {env}");
        }
    }
}

#[tokio::test]
async fn many_additions_in_several_edits_keep_a_result() {
    let ((site, run), mut env) = (failed(FormatVersion::V5, MAIL).await, json!({"REGION": "eu"}));
    for number in 0..40 {
        env[format!("V{number}")] = json!("${{ vars.new }}");
        set(&site, &env).await;
    }
    assert_eq!(retry(&site, &run, json!({})).await, "archive; ");
}

#[tokio::test]
async fn edit_without_any_record_keeps_the_result_and_warns() {
    let (site, run) = failed(FormatVersion::V3, MAIL).await;
    set(&site, &json!({"REGION": "eu", "A": "1"})).await;
    upgrade(&site, FormatVersion::V5);
    assert_eq!(retry(&site, &run, json!({})).await, "archive; outdated-result");
}

#[tokio::test]
async fn successes_that_repeat_without_a_changed_setting_are_listed_or_kept() {
    let after = "tasks: [{id: archive, run: x}, {id: send, needs: archive, trigger_rule: all_done, run: x}]";
    let call = "tasks: [{id: c, workflow: {name: child, params: {id: '${{ run.id }}'}}}]";
    for (file, body, expected) in [
        (after, json!({}), "archive send; repeated-success"),
        (after, json!({"keep_results": true}), "archive; "),
        (after, json!({"from": "archive"}), "archive send; "),
        (after, json!({"scope": "all"}), "archive send; "),
        (call, json!({}), "send archive; repeated-success"),
        (call, json!({"keep_results": true}), "archive; "),
    ] {
        let (site, run) = failed(FormatVersion::V5, file).await;
        assert_eq!(retry(&site, &run, body.clone()).await, expected, "{file} {body}");
    }
}

#[tokio::test]
async fn rerun_that_cannot_keep_a_result_is_refused() {
    let body = json!({"keep_results": true, "version": "latest"});
    let gated = MAIL.replace("{id: send,", "{id: ok, approval: Go}, {id: send, needs: ok,");
    let call = "tasks: [{id: c, workflow: child}]";
    for (format, file, name, new) in
        [(FormatVersion::V5, MAIL, "w", gated.as_str()), (FormatVersion::V5, call, "child", &gated)]
    {
        let (site, run) = failed(format, file).await;
        site.put_yaml(&format!("/v1/workflows/{name}"), &[], new).await;
        let refusal = site.post(&format!("/v1/runs/{run}/retry"), &body).await;
        assert!(refusal.text.contains("cannot keep every result"), "{}", refusal.text);
        assert_eq!(work(&site, ""), [""; 0]);
    }
}

#[tokio::test]
async fn console_offers_to_keep_results() {
    let once = MAIL.replace("id: send,", "id: send, on_lost: fail,");
    for (file, is_bulk) in [(MAIL, false), (MAIL, true), (&once, false)] {
        let (site, run) = failed(FormatVersion::V5, file).await;
        set(&site, &json!({"REGION": "us"})).await;
        let bulk = format!("/runs/bulk?action=retry&run={run}");
        let path = if is_bulk { bulk } else { format!("/runs/{run}/retry?from=") };
        let page = site.page(&path).await;
        assert!(page.contains("task send") && page.contains("keep_results=true"), "{page}");
        let path = format!("{path}&keep_results=true");
        let form = match site.page(&path).await {
            _ if is_bulk => format!("key=k&run={run}"),
            page => format!("{}&keep_results=true", confirmation(&page)),
        };
        site.submit_form(&path, &form).await;
        assert_eq!(work(&site, ""), ["archive"], "{path}");
    }
}

#[tokio::test]
async fn retry_of_a_sub_workflow_resumes_in_its_version_unless_its_author_or_its_age_forbids_it() {
    let call = "tasks: [{id: c, retry: 1, workflow: {name: child, params: {id: '${{ run.id }}'}}}]";
    let restarting = call.replace("name: child", "name: child, resume: false");
    for (format, file, expected) in [
        (FormatVersion::LATEST, call, "send archive archive"),
        (FormatVersion::LATEST, &restarting, "send archive send archive"),
        (FormatVersion::V5, call, "send archive send archive"),
    ] {
        let site = Site::new();
        upgrade(&site, format);
        set(&site, &json!({})).await;
        site.put_yaml("/v1/workflows/child", &[], &format!("params: {{id: a}}\n{MAIL}"))
            .await
            .is(201);
        let file = file.replace("retry: 1", "retry: {limit: 1, delay: 0s}");
        site.put_yaml("/v1/workflows/w", &[], &file).await.is(201);
        upgrade(&site, FormatVersion::LATEST);
        site.post("/v1/workflows/w/runs", &json!({})).await.is(201);
        assert_eq!(work(&site, "archive").join(" "), expected, "{format} {file}");
    }
}

#[tokio::test]
async fn second_retry_waits_for_consent_while_the_first_is_working() {
    let (site, run) = failed(FormatVersion::LATEST, MAIL).await;
    let path = format!("/v1/runs/{run}/retry");
    site.post(&path, &json!({})).await.is(201);
    site.post(&path, &json!({})).await.refused(409, "repeats-success");
    assert_eq!(work(&site, ""), ["archive"]);
}

#[tokio::test]
async fn old_run_can_be_retried_again_while_no_later_run_got_further() {
    let each = "tasks: [{id: e, for_each: [1], workflow: child}]";
    for file in [MAIL, "tasks: [{id: c, workflow: child}]", each] {
        let (site, run) = failed(FormatVersion::LATEST, file).await;
        for failing in ["archive", "archive", ""] {
            site.post(&format!("/v1/runs/{run}/retry"), &json!({})).await.is(201);
            assert_eq!(work(&site, failing), ["archive"], "{file}");
        }
    }
}

#[tokio::test]
async fn copy_that_appends_needs_consent_in_a_backfill_and_behind_a_trigger() {
    let copy = "{from: {connection: a, query: select 1}, to: {connection: b, table: t MODE}}";
    for (mode, is_triggered) in [("", false), ("", true), (", replace: true", true)] {
        let (site, copy) = (Site::new(), copy.replace(" MODE", mode));
        upgrade(&site, FormatVersion::LATEST);
        let own = if is_triggered { "run: x".to_owned() } else { format!("copy: {copy}") };
        let file = format!("{{schedule: 0 0 * * *, tasks: [{{id: own, {own}}}]}}");
        site.put_yaml("/v1/workflows/w", &[], &file).await.is(201);
        if is_triggered {
            let file =
                format!("{{triggers: [{{workflow: w}}], tasks: [{{id: rows, copy: {copy}}}]}}");
            site.put_yaml("/v1/workflows/reader", &[], &file).await.is(201);
        }
        let mut body = json!({"schedule": "w", "instants": ["2024-01-05"]});
        site.post("/v1/backfills", &body).await.is(201);
        work(&site, "");
        let (leader, vars) = (Leader(&site.bare), Settings::default());
        for due in leader.read(plan::due_triggers) {
            site.bare.commit(spec::fire_trigger(&leader, due, RunId(Uuid::now_v7()), &vars));
        }
        assert_eq!(work(&site, "").len(), usize::from(is_triggered));
        if mode.is_empty() {
            site.post("/v1/backfills", &body).await.refused(409, "repeats-success");
            body["repeat_successes"] = true.into();
        }
        site.post("/v1/backfills", &body).await.is(201);
    }
}

#[tokio::test]
async fn backfill_appends_no_rows_that_another_run_has_appended_or_will() {
    let site = Site::new();
    upgrade(&site, FormatVersion::LATEST);
    let copy = "copy: {from: {connection: a, query: select 1}, to: {connection: b, table: t}}";
    let file =
        |id| format!("{{schedule: 0 0 * * *, params: {{n: a}}, tasks: [{{id: {id}, {copy}}}]}}");
    site.put_yaml("/v1/workflows/w", &[], &file("rows")).await.is(201);
    let days = |days: &[&str]| json!({"schedule": "w", "instants": days});
    site.post("/v1/backfills", &days(&["2024-01-05", "2024-01-06"])).await.is(201);
    let mut second = days(&["2024-01-06"]);
    site.post("/v1/backfills", &second).await.refused(409, "repeats-success");
    let early = json!({"logical_time": "2024-01-06T00:00:00Z"});
    site.post("/v1/workflows/w/runs", &early).await.is(201);
    assert_eq!(work(&site, ""), ["rows", "rows"]);

    second["params"] = json!({"n": "b"});
    site.post("/v1/backfills", &second).await.refused(409, "repeats-success");
    site.put_yaml("/v1/workflows/w", &[], &file("renamed")).await.is(200);
    site.post("/v1/backfills", &days(&["2024-01-06"])).await.refused(409, "repeats-success");
}

#[tokio::test]
async fn manual_run_of_a_date_needs_consent_to_append_again() {
    let site = Site::new();
    upgrade(&site, FormatVersion::LATEST);
    let copy = "copy: {from: {connection: a, query: select 1}, to: {connection: b, table: t}}";
    site.put_yaml("/v1/workflows/w", &[], &format!("tasks: [{{id: rows, {copy}}}]")).await.is(201);
    let mut body = json!({"logical_time": "2024-01-06"});
    site.post("/v1/workflows/w/runs", &body).await.is(201);
    assert_eq!(work(&site, ""), ["rows"]);

    site.post("/v1/workflows/w/runs", &body).await.refused(409, "repeats-success");
    let asked = site.submit_form("/workflows/w/run", "logical_time=2024-01-06").await;
    assert!(asked.text.contains("appends its rows again"), "{}", asked.text);
    assert!(work(&site, "").is_empty());

    site.submit_form("/workflows/w/run", "logical_time=2024-01-06&repeat_successes=true").await;
    assert_eq!(work(&site, ""), ["rows"]);
    body["repeat_successes"] = true.into();
    site.post("/v1/workflows/w/runs", &body).await.is(201);
}

const COPY: &str = "copy: {from: {connection: a, query: select 1}, to: {connection: b, table: t}}";

async fn with_workflows(files: &[(&str, &str)]) -> Site {
    let site = Site::new();
    upgrade(&site, FormatVersion::LATEST);
    for (name, file) in files {
        let file = file.replace("COPY", COPY);
        site.put_yaml(&format!("/v1/workflows/{name}"), &[], &file).await.is(201);
    }
    site
}

#[tokio::test]
async fn day_means_its_scheduled_date_whose_rows_are_appended_once() {
    let site = with_workflows(&[("w", "{schedule: 0 2 * * *, tasks: [{id: rows, COPY}]}")]).await;
    site.post("/v1/backfills", &json!({"schedule": "w", "instants": ["2024-01-05T02:00:00Z"]}))
        .await
        .is(201);
    assert_eq!(work(&site, ""), ["rows"]);
    for day in ["2024-01-05", "2999-01-05"] {
        let body = json!({"logical_time": day});
        site.post("/v1/workflows/w/runs", &body).await.refused(409, "repeats-success");
    }
    site.post("/v1/workflows/w/runs", &json!({"logical_time": "2024-01-06"})).await.is(201);
}

#[tokio::test]
async fn caller_needs_consent_to_repeat_a_sub_workflow_that_ran_by_hand() {
    let parent = "tasks: [{id: first, run: x}, {id: call, needs: first, workflow: child}]";
    for child in ["tasks: [{id: rows, COPY}]", "tasks: [{id: rows, run: x}]"] {
        let site = with_workflows(&[("child", child), ("w", parent)]).await;
        let day = json!({"logical_time": "2024-01-05"});
        let run = site.post("/v1/workflows/w/runs", &day).await.is(201)["id"].clone();
        work(&site, "first");
        site.post("/v1/workflows/child/runs", &day).await.is(201);
        assert_eq!(work(&site, ""), ["rows"]);
        let retry = format!("/v1/runs/{}/retry", run.as_str().unwrap());
        site.post(&retry, &json!({})).await.refused(409, "repeats-success");
        let all = site.post("/v1/workflows/w/runs", &day).await;
        assert_eq!(all.status == 409, child.contains("COPY"), "{}", all.text);
    }
}

#[tokio::test]
async fn copy_behind_the_trigger_of_a_sub_workflow_needs_consent() {
    let site = with_workflows(&[
        ("child", "run: x"),
        ("reader", "{triggers: {workflow: child}, tasks: [{id: rows, COPY}]}"),
        ("w", "tasks: [{id: call, workflow: child}]"),
    ])
    .await;
    let day = json!({"logical_time": "2024-01-05", "ignore_upstream": true});
    site.post("/v1/workflows/reader/runs", &day).await.is(201);
    assert_eq!(work(&site, ""), ["rows"]);
    site.post("/v1/workflows/w/runs", &day).await.refused(409, "repeats-success");
}

#[tokio::test]
async fn repair_leaves_out_the_dates_that_a_backfill_has_yet_to_run() {
    let site = with_workflows(&[("w", "{schedule: 0 0 * * *, tasks: [{id: load, run: x}]}")]).await;
    let days = json!({"schedule": "w", "instants": ["2024-01-05", "2024-01-06"]});
    site.post("/v1/backfills", &days).await.is(201);
    let range = json!({"from": "2024-01-05", "to": "2024-01-07"});
    site.post("/v1/workflows/w/repairs", &range).await.is(201);
    assert_eq!(work(&site, ""), ["load"; 3]);
}

#[tokio::test]
async fn retry_in_the_latest_version_needs_consent_to_append_under_a_new_name() {
    let file =
        |id: &str| format!("tasks: [{{id: {id}, {COPY}}}, {{id: last, needs: {id}, run: x}}]");
    let site = with_workflows(&[("w", &file("rows"))]).await;
    let run = site.post("/v1/workflows/w/runs", &json!({})).await.is(201)["id"].clone();
    work(&site, "last");
    site.put_yaml("/v1/workflows/w", &[], &file("renamed")).await.is(200);
    let retry = format!("/v1/runs/{}/retry", run.as_str().unwrap());
    site.post(&retry, &json!({"version": "latest"})).await.refused(409, "repeats-success");
}

//! The successes that a rerun repeats, names and keeps.

use axum::http::Method;
use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, Feature, FormatVersion};
use serde_json::{Value, json};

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
async fn retry(site: &Site, run: &str, body: Value) -> String {
    let started = site.post(&format!("/v1/runs/{run}/retry"), &body).await.is(201);
    let warnings = started["warnings"].as_array().into_iter().flatten();
    let names: Vec<_> = warnings.map(|it| it["name"].as_str().unwrap()).collect();
    format!("{}; {}", work(site, "").join(" "), names.join(" "))
}

#[tokio::test]
async fn only_an_addition_keeps_a_result_of_any_format() {
    let [v3, v4, v5] = [FormatVersion::V3, FormatVersion::V4, FormatVersion::V5];
    let (kept, repeated) = ("archive; added-variable", "send archive; repeated-success");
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
    assert_eq!(retry(&site, &run, json!({})).await, "archive; added-variable");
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

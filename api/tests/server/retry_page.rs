//! The plans that the console shows before a retry or a repair.

use std::collections::BTreeSet;

use axum::http::Method;
use quorate_model::{Command, Outcome, RunId, plan};
use serde_json::{Value, json};

use crate::repair::leader::Leader;
use crate::site::Site;

const LOOP: &str = "\
params: {r: A}
vars: {stage: prod}
tasks: [{id: each, for_each: {items: [eu, us]}, env: {OK: '${{ vars.ok }}'}, run: x}]
";
const REPAIR: &str = "/workflows/w/repair?cell=2024-01-05";
const IN_FULL: &str = "<td>Run in full</td><td class=\"wide\">each</td>";
const RESUMES: &str = "that succeeded</td><td class=\"wide\">each</td>";

async fn site(file: &str) -> Site {
    let site = Site::new();
    Leader(&site.bare).upgrade();
    set_variable(&site, "no").await;
    site.put_yaml("/v1/workflows/w", &[], file).await.is(201);
    site
}

async fn set_variable(site: &Site, value: &str) {
    let (headers, body) = ([("content-type", "application/json")], json!({"value": value}));
    let set = site.send(Method::PUT, "/v1/variables/ok", &headers, body.to_string()).await;
    assert!(set.status.is_success(), "{}", set.text);
}

/// Records the settings that the ready tasks receive, as the leader does when it assigns them.
pub(crate) fn record_settings(site: &Site) {
    let (leader, workers) = (Leader(&site.bare), BTreeSet::from([site.bare.worker().0]));
    leader.settle();
    let draft = leader.read(|state| plan::Draft::new(state, &workers));
    for (command, ()) in draft.evaluate(|_, command| (command, ())) {
        if matches!(command, Command::RecordSettings(_)) {
            site.bare.commit(command);
        }
    }
}

/// Executes all tasks that can start, and returns their ids.
pub(crate) fn work(site: &Site, failing: &str) -> Vec<String> {
    let (leader, worker) = (Leader(&site.bare), site.bare.worker());
    let executed = std::iter::from_fn(|| {
        leader.settle();
        let task = *leader.ready().first()?;
        let id = leader.run(task.run)?.definition.tasks[task.position()].id.to_string();
        let outcome = if id == failing {
            Outcome::Exited { code: 1 }
        } else {
            Outcome::Succeeded { outputs: None }
        };
        site.bare.report(worker, task, site.bare.assign(worker, task), outcome);
        Some(id)
    });
    executed.collect()
}

async fn run(site: &Site, mut body: Value, failing: &str) -> RunId {
    body["logical_time"] = json!("2024-01-05");
    let started = site.post("/v1/workflows/w/runs", &body).await.is(201);
    work(site, failing);
    started["id"].as_str().unwrap().parse().unwrap()
}

/// Lets a manual run with other parameters follow a failure.
fn lenient(file: &str) -> String {
    format!("accept_warnings: [hidden-failure]\n{file}")
}

fn between<'a>(page: &'a str, start: &str, end: &str) -> &'a str {
    page.split_once(start).unwrap_or_else(|| panic!("{page}")).1.split_once(end).unwrap().0
}

pub(crate) fn confirmation(page: &str) -> String {
    format!("digest={}", between(page, "name=\"digest\" value=\"", "\""))
}

#[tokio::test]
async fn loop_resumes_from_its_header_and_its_pages_then_link_to_the_repair() {
    let site = site(LOOP).await;
    let run = run(&site, json!({}), "each.1").await;
    let (task, retry) = (format!("/runs/{run}/tasks/each"), format!("/runs/{run}/retry"));
    let page = site.page(&task).await;
    assert_eq!(page.matches(&format!("href=\"{retry}\"")).count(), 2, "{page}");
    assert!(!page.contains("id=\"later\""), "{page}");
    let item = between(&page, "<a class=\"row\" href=\"", "\"");
    assert!(site.page(&format!("{retry}?from=each")).await.contains(IN_FULL));
    assert!(!site.page(REPAIR).await.contains("in full"));
    let plan = site.page(&retry).await;
    assert!(plan.contains(RESUMES) && !plan.contains(IN_FULL), "{plan}");

    let started = site.submit_form(&retry, &confirmation(&plan)).await;
    let later = format!("href=\"{}\"", started.header("location").unwrap());
    assert!(site.page(item).await.contains("Repair in progress."));
    assert_eq!(work(&site, ""), ["each.1"]);
    for path in [item, &task, &retry, &format!("/runs/{run}"), &format!("/runs/{run}/logs")] {
        let page = site.page(path).await;
        let banner = between(&page, "id=\"later\"", "</p>");
        assert!(banner.contains("Repaired.") && banner.contains(&later), "{path}: {banner}");
    }

    let again = site.submit_form(&retry, &confirmation(&plan)).await.text;
    for text in ["The plan has changed.", "has completed task each since"] {
        assert!(again.contains(text), "{text}: {again}");
    }
    assert_eq!(work(&site, ""), [""; 0]);
}

#[tokio::test]
async fn both_plans_say_that_a_changed_variable_restarts_a_loop() {
    let site = site(LOOP).await;
    let retry = format!("/runs/{}/retry", run(&site, json!({}), "each.1").await);
    set_variable(&site, "yes").await;
    let [plan, repair] = [site.page(&retry).await, site.page(REPAIR).await];
    for page in [&plan, &repair] {
        assert!(page.contains("runs again in full, because vars.ok has changed"), "{page}");
    }
    assert!(plan.contains(IN_FULL), "{plan}");
    assert_eq!(site.submit_form(&retry, &confirmation(&plan)).await.status, 303);
    assert_eq!(work(&site, ""), ["each.0", "each.1"]);
}

#[tokio::test]
async fn repair_names_the_failed_runs_with_other_values_until_they_are_retried() {
    let site = site(&lenient(LOOP)).await;
    let others = [
        run(&site, json!({}), "each.1").await,
        run(&site, json!({"vars": {"stage": "dev"}}), "each.1").await,
    ];
    let newest = run(&site, json!({"params": {"r": "B"}}), "each.1").await;
    let is_named =
        async |run: RunId| site.page(REPAIR).await.contains(&format!("quorate retry {run}"));
    assert!(is_named(others[0]).await && is_named(others[1]).await && !is_named(newest).await);
    assert_eq!(site.submit_form(REPAIR, &confirmation(&site.page(REPAIR).await)).await.status, 303);
    work(&site, "");
    assert!(!is_named(newest).await);
    for run in others {
        assert!(is_named(run).await);
        assert!(!site.page(&format!("/runs/{run}")).await.contains("Repaired."));
        site.post(&format!("/v1/runs/{run}/retry"), &json!({})).await.is(201);
        work(&site, "");
        assert!(!is_named(run).await);
    }
}

#[tokio::test]
async fn run_of_a_newer_version_with_other_parameters_is_not_called_a_repair() {
    let site = site(&lenient(LOOP)).await;
    let failed = run(&site, json!({}), "each.1").await;
    let file = lenient(&LOOP.replace("run: x", "run: z"));
    let stored = site.put_yaml("/v1/workflows/w", &[], &file).await;
    assert!(stored.status.is_success(), "{}", stored.text);
    run(&site, json!({"params": {"r": "B"}}), "").await;
    let page = site.page(&format!("/runs/{failed}")).await;
    assert!(page.contains("these parameters: r.") && !page.contains("Repaired."), "{page}");
}

#[tokio::test]
async fn retry_of_a_failed_hook_runs_only_the_hook() {
    let site = site("{tasks: [{id: a, run: x}], hooks: {finally: {run: x}}}").await;
    let run = run(&site, json!({}), "hook_finally").await;
    let retry = format!("/runs/{run}/retry");
    let page = site.page(&format!("/runs/{run}/tasks/hook_finally")).await;
    assert!(page.contains(&format!("href=\"{retry}\"")), "{page}");
    let plan = site.page(&retry).await;
    assert!(plan.contains("Keep their results</td><td class=\"wide\">a</td>"), "{plan}");
    assert_eq!(site.submit_form(&retry, &confirmation(&plan)).await.status, 303);
    assert_eq!(work(&site, ""), ["hook_finally"]);
}

#[tokio::test]
async fn child_pages_name_their_item_and_offer_only_a_repair_that_works() {
    let site = site("run: x").await;
    site.put_yaml("/v1/workflows/child", &[], "tasks: [{id: inner, run: x}]").await.is(201);
    let child = async |task: &str, caller: &str| {
        site.put_yaml("/v1/workflows/w", &[], &format!("tasks: [{{id: each, {task}}}]")).await;
        let parent = run(&site, json!({}), "inner").await;
        let caller = site.get(&format!("/v1/runs/{parent}/tasks/{caller}")).await.is(200);
        let id = caller["runs"][0]["run"].as_str().unwrap().to_owned();
        (site.page(&format!("/runs/{id}/tasks/inner")).await, id)
    };
    let (page, _) = child("for_each: [eu], workflow: child", "each[0]").await;
    assert!(page.contains("/tasks/each.0\">eu</a>") && page.contains("repair-date"), "{page}");
    let (page, id) = child("workflow: {name: child, wait: false}", "each").await;
    assert!(page.contains(&format!("/runs/{id}/retry")) && !page.contains("repair-date"), "{page}");
    let plan = site.page("/workflows/child/repair?cell=2024-01-05").await;
    assert!(plan.contains(&format!("without waiting; use `quorate retry {id}`")), "{plan}");
}

#[tokio::test]
async fn plans_name_a_changed_time_zone_and_a_changed_list() {
    let file = "tasks: [{id: first, run: x}, {id: each, needs: first, for_each: {items: [eu, us]}, run: x}]";
    let site = site(file).await;
    let run = run(&site, json!({}), "each.1").await;
    let retry = format!("/runs/{run}/retry?version=latest");

    site.put_yaml("/v1/workflows/w", &[], &file.replace("[eu,", "[new, eu,")).await;
    for path in [REPAIR, &retry] {
        let page = site.page(path).await;
        assert!(page.contains("have moved, and run again"), "{page}");
    }

    let moved = format!("timezone: America/Lima\nshare_timezone: false\n{file}");
    site.put_yaml("/v1/workflows/w", &[], &moved).await;
    for path in ["/workflows/w/repair?cell=2024-01-05T00:00:00Z", &retry] {
        let page = site.get(path).await.text;
        assert!(page.contains("is now 2024-01-04") && !page.contains("name=\"digest"), "{page}");
    }
    let accepting = format!("accept_warnings: [changed-partial-work]\n{moved}");
    site.put_yaml("/v1/workflows/w", &[], &accepting).await;
    let plan = site.page(&retry).await;
    site.submit_form(&retry, &format!("{}&version=latest", confirmation(&plan))).await;
    assert_eq!(work(&site, ""), ["first", "each.0", "each.1"]);
    let form = site.page(&format!("/workflows/w/run?from={run}")).await;
    assert!(form.contains("value=\"2024-01-04T19") && form.contains("date 2024-01-05"), "{form}");
    let page = site.page(&format!("/runs/{run}")).await;
    assert!(page.contains("got the date 2024-01-04") && !page.contains("Repaired."), "{page}");
}

#[tokio::test]
async fn start_form_refuses_a_run_that_would_hide_a_failure() {
    let site = site(LOOP).await;
    let failed = run(&site, json!({}), "each.1").await;
    let page = site.submit_form("/workflows/w/run", "params.r=B&logical_time=2024-01-05").await;
    let warning = format!("run {failed} failed this date with other parameters");
    assert!(page.text.contains(&warning), "{}: {}", page.status, page.text);
    let runs = site.get("/v1/runs").await.is(200);
    assert_eq!(runs["items"].as_array().unwrap().len(), 1);
}

const CHILD: &str = "tasks: [{id: a, run: x}, {id: b, needs: a, run: x}]";

#[tokio::test]
async fn retry_in_an_active_run_keeps_finished_work() {
    let site = site(&LOOP.replace("x}]", "x}, {id: open, delay: 20d, run: x}]")).await;
    let started = site.post("/v1/workflows/w/runs", &json!({})).await.is(201);
    let id: RunId = started["id"].as_str().unwrap().parse().unwrap();
    record_settings(&site);
    work(&site, "each.1");
    let retry = async |run: RunId, failing: &str| {
        let done = site.post(&format!("/v1/runs/{run}/tasks/each/retry"), &json!({})).await;
        assert!(done.status.is_success(), "{}", done.text);
        work(&site, failing)
    };
    assert_eq!(retry(id, "each.1").await, ["each.1"]);
    set_variable(&site, "yes").await;
    assert_eq!(retry(id, "").await, ["each.1"]);

    site.post(&format!("/v1/runs/{id}/cancel"), &json!({})).await;
    site.put_yaml("/v1/workflows/child", &[], CHILD).await.is(201);
    let calls = "tasks: [{id: each, workflow: child}, {id: open, delay: 20d, run: x}]";
    site.put_yaml("/v1/workflows/w", &[], calls).await;
    let id = run(&site, json!({}), "b").await;
    assert_eq!(retry(id, "b").await, ["b"]);
    site.put_yaml("/v1/workflows/child", &[], &CHILD.replace("id: b", "id: fixed")).await;
    assert_eq!(retry(id, "").await, ["fixed"]);
}

#[tokio::test]
async fn plans_say_that_a_new_version_restarts_a_sub_workflow() {
    let site = site("tasks: [{id: each, for_each: [eu], workflow: child}]").await;
    site.put_yaml("/v1/workflows/child", &[], CHILD).await.is(201);
    let retry = format!("/runs/{}/retry", run(&site, json!({}), "b").await);
    for is_new in [false, true] {
        for path in [REPAIR, &retry] {
            assert_eq!(site.page(path).await.contains("child has a new version"), is_new, "{path}");
        }
        site.put_yaml("/v1/workflows/child", &[], &format!("description: new\n{CHILD}")).await;
    }
}

#[tokio::test]
async fn repair_with_a_new_version_does_not_hide_a_failure_with_other_parameters() {
    for file in [LOOP.replace("run: x", "run: z"), LOOP.replace("r: A", "r: A, added: 1")] {
        let site = site(&lenient(LOOP)).await;
        let other = run(&site, json!({}), "each.1").await;
        let newest = run(&site, json!({"params": {"r": "B"}}), "each.1").await;
        site.put_yaml("/v1/workflows/w", &[], &file).await;
        site.submit_form(REPAIR, &confirmation(&site.page(REPAIR).await)).await;
        work(&site, "");
        assert!(site.page(&format!("/runs/{newest}")).await.contains("Repaired."));
        assert!(!site.page(&format!("/runs/{other}")).await.contains("id=\"later\""));
        assert!(site.page(REPAIR).await.contains(&format!("quorate retry {other}")));
    }
}

#[tokio::test]
async fn backfill_of_dependents_names_the_waits_behind_a_trigger() {
    let site = site("{schedule: 0 0 * * *, run: x}").await;
    site.put_yaml("/v1/workflows/middle", &[], "{triggers: [{workflow: w}], run: x}").await.is(201);
    let last = "{schedule: 0 1 * * *, tasks: [{id: a, wait: {workflow: middle}}]}";
    site.put_yaml("/v1/workflows/last", &[], last).await.is(201);
    let body = json!({"schedule": "w", "instants": ["2024-01-05"], "dependents": true});
    let started = site.post("/v1/backfills", &body).await.is(201);
    assert!(started["warnings"].to_string().contains("triggered runs in last"), "{started}");
}

#[tokio::test]
async fn plans_of_a_caller_and_of_its_sub_workflow_warn_about_each_other() {
    let site = site("tasks: [{id: each, workflow: child}]").await;
    site.put_yaml("/v1/workflows/child", &[], CHILD).await.is(201);
    let parent = run(&site, json!({}), "b").await;
    let caller = site.get(&format!("/v1/runs/{parent}/tasks/each")).await.is(200);
    let retry = format!("/runs/{}/retry", caller["runs"][0]["run"].as_str().unwrap());
    let plan = site.page(&retry).await;
    assert!(plan.contains("the caller of this run stays failed"), "{plan}");
    assert!(!site.page(REPAIR).await.contains("already run for"));
    site.submit_form(&retry, &confirmation(&plan)).await;
    assert_eq!(work(&site, ""), ["b"]);
    for path in [REPAIR, &format!("/runs/{parent}/retry")] {
        assert!(site.page(path).await.contains("child has already run for"), "{path}");
    }
    assert!(site.page(&retry).await.contains("has completed task b since"));
    let retry = format!("/v1/runs/{parent}/retry");
    site.post(&retry, &json!({})).await.refused(409, "repeats-success");
    let kept = site.post(&retry, &json!({"keep_results": true})).await.is(201);
    assert_eq!(work(&site, ""), [""; 0]);
    let kept = site.get(&format!("/v1/runs/{}", kept["id"].as_str().unwrap())).await.is(200);
    assert_eq!(kept["state"], "succeeded");
}

#[tokio::test]
async fn retry_warns_if_a_later_run_got_further() {
    let site = site(CHILD).await;
    let retry = format!("/runs/{}/retry", run(&site, json!({}), "a").await);
    let plan = site.page(&retry).await;
    assert!(!plan.contains("has completed task"), "{plan}");
    site.submit_form(&retry, &confirmation(&plan)).await;
    assert_eq!(work(&site, "b"), ["a", "b"]);
    assert!(site.page(&retry).await.contains("has completed task a since"));
}

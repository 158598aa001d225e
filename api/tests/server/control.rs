//! Full and partial reruns, and operator actions on tasks.

use quorate_model::{DurationMs, Outcome, RunId, TaskId};
use serde_json::{Value, json};

use crate::repair::leader::Leader;
use crate::site::{CHAIN, ONE, Site};

const DAY: DurationMs = DurationMs(24 * 3_600_000);

/// Starts a run of [`CHAIN`] that fails in its second task.
async fn failed(site: &Site) -> RunId {
    let run = site.start(CHAIN).await;
    let worker = site.bare.worker();
    site.bare.succeed(worker, run, 0, r#"{"rows": 7}"#);
    let second = TaskId::new(run, 1);
    let attempt = site.bare.assign(worker, second);
    site.bare.report(worker, second, attempt, Outcome::Exited { code: 3 });
    run
}

async fn states(site: &Site, run: &str) -> Vec<Value> {
    let tasks = site.get(&format!("/v1/runs/{run}/tasks")).await.is(200);
    tasks["items"].as_array().unwrap().iter().map(|task| task["state"].clone()).collect()
}

#[tokio::test]
async fn rerun_starts_at_the_failed_task() {
    let site = Site::new();
    let earlier = failed(&site).await;
    // A rerun uses the original run's version, even if the workflow has changed since.
    site.put_yaml("/v1/workflows/chain", &[], &CHAIN.replace("echo 2", "echo 3")).await.is(200);
    site.bare.pass(DAY);
    let body = json!({ "params": { "day": "tuesday" }, "by": "ann", "reason": "disk was full" });
    let response = site.post(&format!("/v1/runs/{earlier}/retry"), &body).await;
    let started = response.is(201);
    assert_eq!((&started["workflow"], &started["version"]), (&json!("chain"), &json!(1)));
    let id = started["id"].as_str().unwrap();
    let run = site.get(response.header("location").unwrap()).await.is(200);
    assert_eq!((&run["trigger"], &run["params"]["day"]), (&json!("retry"), &json!("tuesday")));
    assert_eq!(run["retry"], json!({ "of": earlier, "by": "ann", "reason": "disk was full" }));
    assert_eq!(run["labels"], json!({ "team": "data" }));

    let first = site.get(&format!("/v1/runs/{id}/tasks/first")).await.is(200);
    assert_eq!((&first["state"], &first["done_by"]), (&json!("succeeded"), &json!(earlier)));
    assert_eq!((&first["outputs"]["rows"], &first["attempts"]), (&json!(7), &json!([])));
    let log = site.get(&format!("/v1/runs/{id}/tasks/first/attempts/latest/log")).await;
    assert_eq!(log.refused(404, "no-such-attempt")["run"], json!(earlier));
    assert_eq!(states(&site, id).await[1], "queued");
    let again = site.get(&format!("/v1/runs?retry_of={earlier}")).await.is(200);
    assert_eq!(
        (&again["items"][0]["id"], again["items"].as_array().unwrap().len()),
        (&json!(id), 1)
    );
    let events = site.get(&format!("/v1/runs/{id}/events")).await.is(200);
    assert_eq!(events["items"][0]["by"], "ann");
}

#[tokio::test]
async fn rerun_repeats_or_names_the_tasks_that_used_an_old_parameter() {
    let site = Site::new();
    let source = "\
params: {day: monday, days: 1}
tasks:
  - {id: load, run: load, env: {DAY: \"${{ params.day }}\"}}
  - {id: count, run: count, env: {DAYS: \"${{ params.days }}\"}}
  - {id: tell, needs: [load, count], run: tell}
";
    let run = site.start(source).await;
    let worker = site.bare.worker();
    site.bare.succeed(worker, run, 0, "{}");
    site.bare.succeed(worker, run, 1, "{}");
    let tell = TaskId::new(run, 2);
    let attempt = site.bare.assign(worker, tell);
    site.bare.report(worker, tell, attempt, Outcome::Exited { code: 3 });
    let body = json!({ "params": { "day": "tuesday" }, "repeat_successes": true });
    let started = site.post(&format!("/v1/runs/{run}/retry"), &body).await.is(201);
    let warnings = started["warnings"].as_array().unwrap();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_eq!(
        warnings[0]["message"],
        "task load runs again in full, because params.day has changed"
    );
    let rerun = Leader(&site.bare).run(started["id"].as_str().unwrap().parse().unwrap()).unwrap();
    let ends = [0, 1].map(|at| rerun.run.tasks[at].end());
    assert_eq!(ends, [None, Some(quorate_model::TaskEnd::Succeeded)]);
    let body = json!({ "params": { "day": "tuesday" }, "only": "tell", "repeat_successes": true });
    let started = site.post(&format!("/v1/runs/{run}/retry"), &body).await.is(201);
    let message = "task load is not rerun, although params.day has changed";
    assert_eq!(started["warnings"].as_array().unwrap().last().unwrap()["message"], message);
}

#[tokio::test]
async fn invalid_reruns_are_rejected() {
    let site = Site::new();
    let open = site.start(CHAIN).await;
    let path = format!("/v1/runs/{open}/retry");
    site.post(&path, &json!({})).await.refused(409, "run-goes-on");
    let none = "/v1/runs/019a0000-0000-7000-8000-000000000000/retry";
    site.post(none, &json!({})).await.refused(404, "no-such-run");

    let good = site.finish(ONE).await;
    let path = format!("/v1/runs/{good}/retry");
    site.post(&path, &json!({})).await.refused(409, "nothing-failed");
    site.post(&path, &json!({ "scope": "most" })).await.refused(422, "validation");
    site.post(&path, &json!({ "from": "only", "only": "only" })).await.refused(422, "validation");
    let problem = site.post(&path, &json!({ "from": "onyl" })).await.refused(422, "validation");
    assert!(problem["detail"].as_str().unwrap().contains("did you mean \"only\""), "{problem}");
    let params = json!({ "scope": "all", "params": { "day": 1 } });
    site.post(&path, &params).await.refused(422, "validation");
    site.post(&path, &json!({ "scope": "all" })).await.is(201);
}

#[tokio::test]
async fn part_of_a_workflow_can_be_run_or_previewed() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    let path = "/v1/workflows/chain/runs";
    let before = site.bare.applied();
    let dry = json!({ "from": "second", "dry_run": true, "params": { "day": "monday" } });
    let shown = site.post(path, &dry).await.is(200);
    assert_eq!(
        (&shown["run"]["version"], &shown["run"]["params"]["day"]),
        (&json!(1), &json!("monday"))
    );
    let tasks = &shown["tasks"];
    assert_eq!(
        (&tasks[0]["state"], &tasks[0]["note"]),
        (&json!("skipped"), &json!("not selected"))
    );
    assert_eq!(tasks[1]["state"], "queued");
    let inline = json!({ "workflow": ONE, "dry_run": true });
    assert_eq!(site.post("/v1/runs", &inline).await.is(200)["tasks"][0]["state"], "queued");
    let earlier = site.post(path, &json!({ "until": "sceond", "dry_run": true })).await;
    earlier.refused(422, "validation");
    assert_eq!(site.bare.applied(), before, "a dry run must not reach the log");
    site.get(&format!("/v1/runs/{}", shown["run"]["id"].as_str().unwrap()))
        .await
        .refused(404, "no-such-run");

    let started = site.post(path, &json!({ "until": "first" })).await.is(201);
    assert_eq!(states(&site, started["id"].as_str().unwrap()).await, ["queued", "skipped"]);
    let wrong = json!({ "from": "second", "until": "first" });
    let problem = site.post(path, &wrong).await.refused(422, "validation");
    assert!(problem["detail"].as_str().unwrap().contains("is not downstream of"), "{problem}");
}

#[tokio::test]
async fn operator_can_force_a_task_result() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let worker = site.bare.worker();
    let first = TaskId::new(run, 0);
    let attempt = site.bare.assign(worker, first);
    let tasks = format!("/v1/runs/{run}/tasks");
    // With `only_held`, a running task is not affected.
    let held = json!({ "only_held": true });
    site.post(&format!("{tasks}/first/mark-success"), &held).await.refused(409, "conflict");
    let decision = json!({ "by": "ann", "comment": "done by hand", "outputs": { "rows": 1 } });
    site.post(&format!("{tasks}/first/mark-success"), &decision).await.is(200);
    let view = site.get(&format!("{tasks}/first")).await.is(200);
    assert_eq!((&view["state"], &view["stopping"]), (&json!("running"), &json!(true)));
    site.bare.report(worker, first, attempt, Outcome::Stopped);
    let view = site.get(&format!("{tasks}/first")).await.is(200);
    assert_eq!((&view["state"], &view["outputs"]["rows"]), (&json!("succeeded"), &json!(1)));
    assert_eq!(view["note"], "by ann: done by hand");

    site.post(&format!("{tasks}/second/kill"), &json!({ "by": "ann" })).await.is(200);
    assert_eq!(states(&site, &run.to_string()).await, ["succeeded", "cancelled"]);
    assert_eq!(site.get(&format!("/v1/runs/{run}")).await.is(200)["state"], "failed");
    let problem = site.post(&format!("{tasks}/second/skip"), &json!({})).await;
    let problem = problem.refused(409, "conflict");
    assert_eq!(problem["detail"], "task second has already finished: cancelled");
}

#[tokio::test]
async fn failed_task_can_be_retried_in_an_active_run() {
    let site = Site::new();
    let source = "\
tasks:
  - {id: load, run: load}
  - {id: use, needs: load, run: use}
  - {id: long, run: long}
";
    let run = site.start(source).await;
    let (worker, load) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, load);
    site.bare.report(worker, load, attempt, Outcome::Exited { code: 3 });
    let (id, tasks) = (run.to_string(), format!("/v1/runs/{run}/tasks"));
    assert_eq!(states(&site, &id).await, ["failed", "upstream_failed", "queued"]);
    site.post(&format!("{tasks}/use/retry"), &json!({})).await.refused(409, "conflict");
    site.post(&format!("{tasks}/load/retry"), &json!({ "by": "ann" })).await.is(200);
    assert_eq!(states(&site, &id).await, ["queued", "waiting", "queued"]);
}

#[tokio::test]
async fn workflow_with_a_docker_task_can_be_started() {
    let site = Site::new();
    let source = "tasks: [{id: publish, docker: {image: a}}]\n";
    site.put_yaml("/v1/workflows/publish", &[], source).await.is(201);
    site.post("/v1/workflows/publish/runs", &json!({})).await.is(201);
}

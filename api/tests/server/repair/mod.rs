//! Plans of repairs, their limits, and the roles and safeguards that apply to them.

pub(crate) mod leader;
mod ledger;
mod property;
mod warehouse;

use axum::http::Method;
use quorate_model::command::ExpireRuns;
use quorate_model::{Command, DurationMs, Expiry, Outcome, Role, RunId, TaskId};
use quorate_wire::view::RepairPlan;
use serde_json::{Value, json};

use crate::access;
use crate::site::{Answer, Site};
use leader::Leader;

const DAY: &str = "2024-01-05";
const REPAIRS: &str = "/v1/workflows/w/repairs";

/// A cluster with a daily workflow `w`, and the token of an admin.
struct Team {
    site: Site,
    admin: String,
}

impl Team {
    async fn with(tasks: &str) -> Self {
        let site = access::site();
        Leader(&site.bare).upgrade();
        let team = Self { admin: site.token("root", Role::Admin, None), site };
        team.store("w", tasks).await;
        team
    }

    async fn store(&self, name: &str, tasks: &str) {
        let (path, bearer) = (format!("/v1/workflows/{name}"), format!("Bearer {}", self.admin));
        let file = format!("schedule: 0 0 * * *\ntasks: [{tasks}]");
        let stored = self.site.put_yaml(&path, &[("authorization", &bearer)], &file).await;
        assert!(stored.status.is_success(), "{}", stored.text);
    }

    async fn post(&self, token: &str, path: &str, body: &Value) -> Answer {
        self.site.with(token, Method::POST, path, body).await
    }

    /// Runs `w` for [`DAY`]. The task `failing` fails.
    async fn run(&self, failing: &str) -> RunId {
        let started =
            self.post(&self.admin, "/v1/workflows/w/runs", &json!({"logical_time": DAY})).await;
        self.work(failing);
        started.is(201)["id"].as_str().unwrap().parse().unwrap()
    }

    /// Executes all tasks that can start, and returns their ids.
    fn work(&self, failing: &str) -> Vec<String> {
        let (bare, leader) = (&self.site.bare, Leader(&self.site.bare));
        let worker = bare.worker();
        let executed = std::iter::from_fn(|| {
            leader.settle();
            let task = *leader.ready().first()?;
            let id = leader.run(task.run)?.definition.tasks[task.position()].id.to_string();
            let outcome = if id == failing {
                Outcome::Exited { code: 1 }
            } else {
                Outcome::Succeeded { outputs: None }
            };
            bare.report(worker, task, bare.assign(worker, task), outcome);
            Some(id)
        });
        executed.collect()
    }

    async fn plan_as(&self, token: &str, mut body: Value) -> RepairPlan {
        (body["from"], body["to"], body["dry_run"]) = (json!(DAY), json!(DAY), json!(true));
        serde_json::from_value(self.post(token, REPAIRS, &body).await.is(200)).unwrap()
    }

    async fn planned(&self) -> String {
        self.plan_as(&self.admin, json!({})).await.dates[0].work()
    }
}

#[tokio::test]
async fn plan_names_the_tasks_that_a_changed_graph_adds() {
    let team = Team::with("{id: a, run: x}, {id: b, needs: a, run: x}").await;
    team.run("b").await;
    for (tasks, work) in [
        ("{id: b, needs: a, run: y}, {id: a, run: y}", "b (failed)"),
        (
            "{id: a, run: x}, {id: c, run: x}, {id: b, needs: [a, c], run: x}",
            "c (graph changed), b (failed)",
        ),
        (
            "{id: a, run: x, artifacts: [f]}, {id: b, needs: a, inputs: [a], run: x}",
            "a (graph changed), b (failed)",
        ),
        (
            "{id: a, run: y}, {id: b, needs: a, run: x, env: {K: '${{ tasks.a.outputs.k }}'}}",
            "a (graph changed), b (failed)",
        ),
        ("{id: a, run: x}", "none; a new run completes the date"),
    ] {
        team.store("w", tasks).await;
        assert_eq!(team.planned().await, work, "{tasks}");
    }
    team.post(&team.admin, REPAIRS, &json!({"from": DAY, "to": DAY})).await.is(201);
    assert!(team.work("").is_empty());
    assert_eq!(team.plan_as(&team.admin, json!({})).await.dates, []);
}

#[tokio::test]
async fn lost_result_runs_again_only_if_a_task_needs_it() {
    let tasks = "{id: a, run: x, artifacts: [f]}, {id: b, run: x}, {id: c, needs: [a, b], inputs: [a], run: x}";
    let team = Team::with(tasks).await;
    let (run, bare) = (team.run("c").await, &team.site.bare);
    assert_eq!(team.planned().await, "a (artifacts unavailable), c (failed)");
    bare.write(TaskId::new(run, 0), Some("f"), "rows", true);
    assert_eq!(team.planned().await, "c (failed)");
    bare.pass(DurationMs(60_000));
    let expiry = Expiry { runs: vec![run], kept_from: [].into() };
    bare.commit(Command::ExpireRuns(ExpireRuns { expiry }));
    assert_eq!(team.planned().await, "a (result expired), c (failed)");
}

#[tokio::test]
async fn outdated_plan_starts_nothing() {
    let team = Team::with("{id: a, run: x}, {id: b, needs: a, run: x}").await;
    team.run("b").await;
    let digest = team.plan_as(&team.admin, json!({})).await.digest;
    team.run("b").await;
    let body = json!({"from": DAY, "to": DAY, "digest": digest});
    team.post(&team.admin, REPAIRS, &body).await.refused(409, "conflict");
    // Another run starts between the request and the date's turn.
    for (failing, state) in [("b", "failed"), ("", "succeeded")] {
        let id =
            &team.post(&team.admin, REPAIRS, &json!({"from": DAY, "to": DAY})).await.is(201)["id"];
        let before = team.site.bare.live_runs();
        team.run(failing).await;
        assert_eq!(team.site.bare.live_runs(), before + 1);
        let path = format!("/v1/backfills/{id}");
        assert_eq!(
            team.site.with(&team.admin, Method::GET, &path, &Value::Null).await.is(200)["state"],
            state
        );
    }
}

#[tokio::test]
async fn operator_cannot_reuse_an_approval_for_repeated_work_or_new_code() {
    let gate = "{id: ok, approval: {message: Go, approvers: [ann]}}";
    let team = Team::with(&format!(
        "{gate}, {{id: pay, needs: ok, run: x}}, {{id: mail, needs: pay, run: x}}"
    ))
    .await;
    let [ann, bob] = ["ann", "bob"].map(|name| team.site.token(name, Role::Operator, None));
    let run = team.run("").await;
    team.post(&ann, &format!("/v1/runs/{run}/tasks/ok/approve"), &json!({})).await.is(200);
    team.work("mail");
    let work = async |token: &str, tasks: &[&str]| {
        team.plan_as(token, json!({"tasks": tasks})).await.dates[0].work()
    };
    assert_eq!(work(&bob, &[]).await, "mail (failed)");
    assert_eq!(work(&ann, &["pay"]).await, "pay (requested), mail");
    assert_eq!(work(&bob, &["pay"]).await, "ok (needs a new approval), pay (requested), mail");

    team.store(
        "w",
        &format!("{gate}, {{id: pay, needs: ok, run: x}}, {{id: mail, needs: pay, run: y}}"),
    )
    .await;
    assert_eq!(work(&ann, &[]).await, "mail (failed)");
    let retry = format!("/v1/runs/{run}/retry");
    team.post(&bob, &retry, &json!({"version": "latest"})).await.refused(403, "forbidden");
    let body = json!({"from": DAY, "to": DAY, "repeat_successes": true});
    team.post(&bob, REPAIRS, &body).await.is(201);
    assert!(team.work("").is_empty());
    assert_eq!(team.site.bare.live_runs(), 2);
}

#[tokio::test]
async fn downstream_repair_needs_access_to_every_workflow() {
    let team = Team::with("{id: a, run: x}").await;
    team.store("theirs", "{id: a, wait: {workflow: w, timeout: 1h}}").await;
    let token = json!({"name": "reader", "role": "operator", "readable": ["w"]});
    let reader = team.post(&team.admin, "/v1/tokens", &token).await.is(201);
    let reader = reader["token"].as_str().unwrap();
    let writer = team.site.token("writer", Role::Operator, Some("w"));
    let viewer = team.site.token("viewer", Role::Viewer, None);
    let body = json!({"from": DAY, "to": DAY, "downstream": true});
    for token in [reader, &writer, &viewer] {
        let refusal = team.post(token, REPAIRS, &body).await.refused(403, "forbidden");
        assert_eq!(refusal.to_string().contains("theirs"), token == writer);
    }
    assert!(team.plan_as(reader, json!({})).await.warnings.is_empty());
    assert!(team.plan_as(&writer, json!({})).await.warnings[0].starts_with("theirs reads w"));
    assert!(team.work("").is_empty());
}

#[tokio::test]
async fn pause_holds_the_later_workflows_of_a_repair() {
    let team = Team::with("{id: a, run: x}").await;
    team.store("report", "{id: w, wait: {workflow: w, timeout: 1h}}, {id: b, needs: w, run: x}")
        .await;
    let body = json!({"from": DAY, "to": DAY, "downstream": true});
    let id = &team.post(&team.admin, REPAIRS, &body).await.is(201)["id"];
    Leader(&team.site.bare).settle();
    for (verb, task) in [("pause", "a"), ("resume", "b")] {
        team.post(&team.admin, &format!("/v1/backfills/{id}/{verb}"), &json!({})).await.is(200);
        assert_eq!(team.work(""), [task]);
    }
}

#[tokio::test]
async fn invalid_selection_names_its_cause() {
    let team = Team::with("{id: load, run: x}").await;
    for (body, text) in [
        (json!({}), "set either a range"),
        (json!({"from": "soon"}), "invalid time"),
        (json!({"from": DAY, "to": "2023-01-01"}), "no runs or past scheduled times"),
        (json!({"from": "9000-01-01"}), "no runs or past scheduled times"),
        (json!({"cells": [{"date": "2024-01-05T07:00"}]}), "no runs or past scheduled times"),
        (json!({"from": DAY, "tasks": ["lod"]}), "unknown task"),
        (json!({"from": DAY, "parallel": 0}), "between 1 and"),
        (json!({"from": "2010-01-01", "to": DAY}), "exceeds 2000 dates"),
        (json!({"from": "1971-01-01"}), "more than 10000 dates"),
    ] {
        let answer = team.post(&team.admin, REPAIRS, &body).await;
        assert!(answer.status.is_client_error() && answer.text.contains(text), "{}", answer.text);
    }
}

#[tokio::test]
async fn wait_runs_again_if_its_upstream_date_has_failed_since() {
    let team = Team::with("{id: a, run: x}").await;
    team.run("").await;
    team.store("report", "{id: w, wait: {workflow: w}}, {id: b, needs: w, run: x}").await;
    let (path, body) = ("/v1/workflows/report/repairs", json!({"from": DAY, "to": DAY}));
    team.post(&team.admin, path, &body).await.is(201);
    assert_eq!(team.work("b"), ["b"]);
    team.run("a").await;
    team.post(&team.admin, path, &body).await.is(201);
    assert!(team.work("").is_empty());
}

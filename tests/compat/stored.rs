//! Today's binary serves the released data folder and backup, and resumes the worker folder.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use quorate_pinned::Release;
use serde_json::{Value, json};

use crate::harness::{Sandbox, for_each_release, until};

/// Human-readable sentences. They must be present, but may be reworded.
const SENTENCES: &[&str] = &["waits_for"];

/// Fields that depend on the time of the test: a lease's countdown, and a token's last use.
const TIME_DEPENDENT: &[&str] = &["lease_left_ms", "used_at"];

/// Text that a release showed by mistake, and the text that the user had entered.
const CORRECTIONS: &[(&str, &str)] = &[("workflow needed not found", "no workflow needed")];

fn recorded_answers(release: Release) -> Value {
    let correct = |text: String, &(shown, entered): &(&str, &str)| text.replace(shown, entered);
    let text = CORRECTIONS.iter().fold(release.text("answers.json"), correct);
    let mut answers: Value = serde_json::from_str(&text).expect("the responses are JSON");
    // These fields come from a worker's connection. They are not stored.
    let worker = answers["/v1/workers"]["items"][0].as_object_mut().expect("a worker");
    worker.retain(|key, _| !["address", "isolation", "version"].contains(&key.as_str()));
    expect_pause(release, &mut answers);
    answers
}

fn answers_of_backup(release: Release) -> Value {
    let mut answers = recorded_answers(release);
    // An event's `leader` comes from the log, which a backup does not contain.
    for (path, answer) in answers.as_object_mut().expect("responses by path") {
        if path.split('?').next().is_some_and(|it| it.ends_with("/events")) {
            for event in answer["items"].as_array_mut().expect("a list") {
                event.as_object_mut().expect("an event").remove("leader");
            }
        }
    }
    answers
}

/// Expects the pause of the run that cannot be converted, which the fixtures have from format 5.
fn expect_pause(release: Release, answers: &mut Value) {
    let Some(id) = release.json("cluster.json")["runs"]["ambiguous"].as_str().map(str::to_owned)
    else {
        return;
    };
    let pause = |run: &mut Value| {
        run["state"] = "paused".into();
        run.as_object_mut().expect("a run").remove("index");
    };
    let listed = answers["/v1/runs"]["items"].as_array_mut().expect("a list");
    listed.iter_mut().filter(|run| run["id"] == id).for_each(pause);
    pause(&mut answers[format!("/v1/runs/{id}")]);
    // The event of the pause follows the recorded ones.
    let path = format!("/v1/runs/{id}/events");
    let events = answers.as_object_mut().and_then(|it| it.remove(&path)).expect("events");
    let count = events["items"].as_array().expect("a list").len();
    answers[format!("{path}?limit={count}")] = json!({"items": events["items"]});
}

/// Takes the facts that a converted version changes from the server that has stored it.
fn expect_conversion(upgraded: &Sandbox, answers: &mut Value) {
    let update = |recorded: &mut Value, now: &Value| {
        for key in ["version", "index", "created_at", "updated_at", "decided_to"] {
            recorded.get_mut(key).into_iter().for_each(|it| it.clone_from(&now[key]));
        }
    };
    for (path, answer) in answers.as_object_mut().expect("responses by path") {
        let is_about_versions = path.starts_with("/v1/workflows")
            || path.starts_with("/v1/schedules")
            || answer.get("newer_version").is_some();
        if !is_about_versions {
            continue;
        }
        let now = upgraded.get(path);
        match (answer.get_mut("items").and_then(Value::as_array_mut), now["items"].as_array()) {
            (Some(versions), Some(now)) if path.ends_with("/versions") => {
                if now.len() == versions.len() + 1 {
                    versions.insert(0, now[0].clone());
                }
            }
            (Some(items), Some(now)) => items.iter_mut().zip(now).for_each(|(a, b)| update(a, b)),
            _ if path.starts_with("/v1/runs") => {
                answer["newer_version"] = now["newer_version"].clone();
            }
            _ => update(answer, &now),
        }
    }
}

/// Lists the recorded facts that `served` lacks. Additional fields are allowed.
fn differences(at: &str, recorded: &Value, served: &Value) -> Vec<String> {
    match (recorded, served) {
        (Value::Object(recorded), Value::Object(served)) => recorded
            .iter()
            .filter(|(key, _)| !TIME_DEPENDENT.contains(&key.as_str()))
            .flat_map(|(key, value)| match served.get(key) {
                None => vec![format!("{at}.{key} is missing")],
                Some(_) if SENTENCES.contains(&key.as_str()) => Vec::new(),
                Some(found) => differences(&format!("{at}.{key}"), value, found),
            })
            .collect(),
        (Value::Array(recorded), Value::Array(served)) if recorded.len() == served.len() => {
            let pairs = recorded.iter().zip(served).enumerate();
            pairs.flat_map(|(i, (old, new))| differences(&format!("{at}[{i}]"), old, new)).collect()
        }
        _ if recorded == served => Vec::new(),
        _ => vec![format!("{at} was {recorded} and is now {served}")],
    }
}

#[track_caller]
fn assert_serves(sandbox: &Sandbox, answers: &Value) {
    let answers = answers.as_object().expect("responses by path");
    assert!(answers.len() > 100, "the recorded responses are incomplete");
    let found: Vec<String> = answers
        .iter()
        .flat_map(|(path, recorded)| differences(path, recorded, &sandbox.get(path)))
        .collect();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

/// Returns the id of the first run of `finished`, which is in the history.
fn finished_run(sandbox: &Sandbox) -> String {
    sandbox.run("ls -l batch=first -q").trim().to_owned()
}

/// Writes the copy's inode number and this boot into the registration, so that the worker counts
/// as restarted in place. A worker in a copied folder registers as a new worker, and one from
/// another boot waits for its old lease, which is long in the fixtures.
pub(crate) fn keep_registration(sandbox: &Sandbox) {
    let path = sandbox.path("worker/registration");
    let inode = fs::metadata(&path).expect("a registration").ino().to_string();
    let text = fs::read_to_string(&path).expect("a registration");
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("a boot id");
    let boot = boot.trim();
    let key = format!("{}{boot}", &words[3][..words[3].len() - boot.len()]);
    (words[2], words[3]) = (&inode, &key);
    // From format 5, the folder is recorded too.
    let folder = fs::metadata(sandbox.path("worker")).expect("a folder");
    let place = format!("{boot}/{}/{}", folder.dev(), folder.ino());
    words.iter_mut().skip(4).for_each(|word| *word = &place);
    fs::write(&path, words.join(" ") + "\n").expect("the copy is writable");
}

/// Does what each waiting run needs, and checks that it succeeds. Needs a worker of group `gpu`.
fn finish_waiting_runs(sandbox: &Sandbox) {
    let call = sandbox.get(&format!("/v1/runs/{}/tasks/call", sandbox.run_id("parent")));
    for line in [
        format!("approve {} ask --input copies=2", sandbox.run_id("approval")),
        format!("approve {} ask", call["runs"][0]["run"].as_str().expect("a child run")),
        format!("decide {} pay succeeded", sandbox.run_id("held")),
        format!("retry {} fetch", sandbox.run_id("retrying")),
        format!("mark-success {} later", sandbox.run_id("delayed")),
        format!("resume {}", sandbox.run_id("paused")),
        "submit upstream --logical-time 2026-01-01".to_owned(),
    ] {
        sandbox.run(&line);
    }
    for name in
        "approval parent held retrying delayed paused waiting ready serial queued".split(' ')
    {
        sandbox.succeeds(&sandbox.run_id(name));
    }
    // The backfill starts its second run after the first one.
    for _ in 0..2 {
        let run = until("a run of the backfill", || {
            let runs = sandbox.get("/v1/runs?workflow=monthly");
            let asking =
                runs["items"].as_array()?.iter().find(|run| run["tasks"]["asking"] == 1)?;
            asking["id"].as_str().map(str::to_owned)
        });
        sandbox.run(&format!("approve {run} ask"));
        sandbox.succeeds(&run);
    }
    let backfills = sandbox.get("/v1/backfills");
    let mut backfills = backfills["items"].as_array().expect("a list").iter();
    let backfill = backfills.find(|it| it["schedule"] == "monthly").expect("the stored backfill");
    assert_eq!((&backfill["state"], &backfill["succeeded"]), (&json!("succeeded"), &json!(2)));
}

/// Checks that a new run gets the stored secret, variable and environment.
fn assert_settings_are_used(sandbox: &Sandbox) {
    let run = sandbox.run("submit finished -q");
    let run = run.trim();
    sandbox.succeeds(run);
    let task = sandbox.get(&format!("/v1/runs/{run}/tasks/extract"));
    assert_eq!(task["outputs"]["secret_bytes"], "throwaway-value".len().to_string());
    assert_eq!(sandbox.run(&format!("logs {run} extract")), "reading db1 in eu with ***\n");
}

#[test]
fn comparison_allows_only_new_fields_and_reworded_sentences() {
    let recorded = json!({"items": [{"state": "queued", "waits_for": "a worker"}]});
    let count = |items: Value| differences("", &recorded, &json!({ "items": items })).len();
    assert_eq!(count(json!([{"state": "queued", "waits_for": "reworded", "new": 1}])), 0);
    assert_eq!(count(json!([{"state": "running", "waits_for": "a worker"}])), 1);
    assert_eq!(count(json!([{"state": "queued"}])), 1);
    assert_eq!(count(json!([])), 1);
}

#[test]
fn data_folder_serves_the_recorded_facts() {
    for_each_release(|release| {
        let mut sandbox = Sandbox::with(release, &["data"]);
        sandbox.start_server();
        assert_serves(&sandbox, &recorded_answers(release));

        // No worker is connected, so these come from the server's copies.
        let run = finished_run(&sandbox);
        assert_eq!(sandbox.run(&format!("logs {run} extract")), "reading db1 in us with ***\n");
        assert_eq!(sandbox.run(&format!("api /v1/runs/{run}/artifacts/rows.csv")), "a,b\n");
    });
}

#[test]
fn backup_in_the_latest_format_keeps_the_recorded_facts() {
    for_each_release(|release| {
        let mut upgraded = Sandbox::with(release, &["data"]);
        upgraded.start_server();
        upgraded.finalize();
        let mut restored = Sandbox::with(release, &[]);
        upgraded.run(&format!("snapshot save {}", restored.path("latest.snapshot").display()));
        restored.run("snapshot restore latest.snapshot --data data --no-pause");
        restored.start_server();
        let mut answers = answers_of_backup(release);
        // The upgrade has added records.
        answers.as_object_mut().expect("responses by path").remove("/v1/audit");
        expect_conversion(&upgraded, &mut answers);
        assert_serves(&restored, &answers);
    });
}

#[test]
fn live_runs_in_the_data_folder_can_be_finished() {
    for_each_release(|release| {
        let mut sandbox = Sandbox::with(release, &["data", "worker"]);
        keep_registration(&sandbox);
        sandbox.start_server();
        sandbox.finalize();
        sandbox.start_worker("--group gpu");

        // The first attempt died with the old worker, so the task is retried.
        let running = sandbox.run_id("running");
        sandbox.succeeds(&running);
        let task = sandbox.get(&format!("/v1/runs/{running}/tasks/long"));
        assert_eq!((&task["losses"], &task["attempts_begun"]), (&json!(1), &json!(2)), "{task}");
        finish_waiting_runs(&sandbox);
        assert_settings_are_used(&sandbox);
    });
}

#[test]
fn worker_folder_delivers_its_pending_report_and_serves_its_log() {
    for_each_release(|release| {
        let mut sandbox = Sandbox::with(release, &["data", "worker"]);
        keep_registration(&sandbox);
        sandbox.start_server();
        let run = sandbox.run_id("report");
        let path = format!("/v1/runs/{run}/tasks/count");
        let before = sandbox.get(&path);
        assert_eq!(before["state"], "running");

        sandbox.start_worker("");
        sandbox.succeeds(&run);
        let task = sandbox.get(&path);
        assert_eq!(
            (&task["attempts_begun"], &task["outputs"]),
            (&json!(1), &json!({"rows": "42"}))
        );
        assert_eq!(
            sandbox.run(&format!("logs {run} count")),
            "counted while the server was down\n"
        );
        let workers = sandbox.get("/v1/workers");
        assert_eq!(
            workers["items"].as_array().map(Vec::len),
            Some(1),
            "not the same worker: {workers}"
        );
    });
}

#[test]
fn backup_is_inspected() {
    for_each_release(|release| {
        let mut recorded = release.json("cluster.json")["backup"].take();
        // The digest may change between versions.
        recorded.as_object_mut().expect("an object").remove("state_hash");
        let found = Sandbox::with(release, &[]).json("snapshot inspect backup.snapshot -o json");
        assert_eq!(differences("backup", &recorded, &found), Vec::<String>::new());
    });
}

#[test]
fn backup_is_restored_and_served() {
    for_each_release(|release| {
        let mut sandbox = Sandbox::with(release, &[]);
        sandbox.run("snapshot restore backup.snapshot --data data --no-pause");
        sandbox.start_server();
        let mut answers = answers_of_backup(release);
        // The recorded audit log follows the record of the restore.
        let first = sandbox.get("/v1/audit?limit=1");
        assert_eq!(first["items"][0]["verb"], "restore");
        let next = first["next_page_token"].as_str().unwrap();
        let audit = answers.as_object_mut().unwrap().remove("/v1/audit").unwrap();
        answers[format!("/v1/audit?page_token={next}")] = audit;
        assert_serves(&sandbox, &answers);

        sandbox.start_worker("--group gpu");
        finish_waiting_runs(&sandbox);
        assert_settings_are_used(&sandbox);
    });
}

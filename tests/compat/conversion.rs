//! The workflows that 0.5.0 stored in editions 1 and 2 keep their meaning, or are paused.
//! `generate/format_5.py` stored them.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::thread;

use quorate_model::{FormatVersion, SettingKind};
use quorate_pinned::releases;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::{Value, json};

use crate::harness::{Sandbox, stdout_of, until};

/// Returns the cluster at the version of 0.5.0, which is held, with a new worker.
fn held_cluster() -> Sandbox {
    let release = releases().find(|it| it.format == FormatVersion::V5).expect("release 0.5.0");
    let mut sandbox = Sandbox::with(release, &["data"]);
    sandbox.start_server_with("--http-allow 127.0.0.1");
    sandbox.run("cluster upgrade hold");
    sandbox.start_worker("");
    sandbox
}

/// Runs a check before the converted workflows are stored, and again afterwards.
fn before_and_after(check: impl Fn(&Sandbox)) {
    let sandbox = held_cluster();
    check(&sandbox);
    sandbox.finalize();
    check(&sandbox);
}

fn workflow(sandbox: &Sandbox, name: &str) -> Value {
    sandbox.get(&format!("/v1/workflows/{name}"))
}

/// Runs a command that must fail, and returns all that it printed.
#[track_caller]
fn refusal(sandbox: &Sandbox, line: &str) -> String {
    let output = sandbox.command(line).output().expect("the binary starts");
    assert!(!output.status.success(), "{line}: {output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Runs a stored workflow, which must succeed, and returns the log of one task.
#[track_caller]
fn log_of(sandbox: &Sandbox, submit: &str, task: &str) -> String {
    let run = sandbox.run(&format!("submit {submit} -q"));
    sandbox.succeeds(run.trim());
    sandbox.run(&format!("logs {} {task}", run.trim()))
}

/// Finishes a run of `counts-EDITION`, and checks that it had the rules of that edition.
#[track_caller]
fn finish_counts(sandbox: &Sandbox, run: &str, edition: u8) {
    until("the approval", || (sandbox.task(run, "ask")["state"] == "asking").then_some(()));
    sandbox.run(&format!("approve {run} ask"));
    sandbox.succeeds(run);
    let log = sandbox.run(&format!("logs {run} many"));
    assert!(log.starts_with("9 "), "{log}");
    assert_eq!(log.contains("Asia/Tokyo"), edition == 3, "{log}");
    let alarm = if edition == 3 { "succeeded" } else { "skipped" };
    assert_eq!(sandbox.task(run, "alarm")["state"], alarm, "a timeout is no failure before 3");
}

#[test]
fn older_workflows_get_one_new_version_once_the_cluster_is_finalized() {
    let sandbox = held_cluster();
    let editions = [
        ("counts-1", Some(1)),
        ("counts-2", Some(2)),
        ("counts-3", None),
        ("steps-2", Some(2)),
        ("steps-3", None),
        ("imported", Some(2)),
    ];
    // The pause shows that the leader has looked at every workflow.
    until("the pause", || workflow(&sandbox, "ambiguous").get("pause").cloned());
    for (name, _) in editions {
        assert_eq!(workflow(&sandbox, name)["version"], 1, "{name}");
    }
    sandbox.finalize();
    let state = sandbox.state();
    let latest = |name: &str| {
        let (version, stored) = state.workflows()[name].latest();
        (version, state.definition(stored.definition))
    };
    for (name, edition) in editions {
        let (version, definition) = latest(name);
        let expected = (1 + u32::from(edition.is_some()), edition);
        assert_eq!((version, *definition.converted_from), expected, "{name}");
    }
    for (name, is_preemptible) in [("yields", true), ("inner", false), ("upstream", false)] {
        assert_eq!(latest(name).1.tasks[0].conduct.refuses_preemption, !is_preemptible, "{name}");
    }
}

#[test]
fn new_runs_keep_the_meaning_of_their_edition() {
    before_and_after(|sandbox| {
        for edition in 1..=3 {
            let run = sandbox.run(&format!("submit counts-{edition} -q"));
            finish_counts(sandbox, run.trim(), edition);
        }
        let imported = log_of(sandbox, "imported --logical-time 2026-03-01", "many");
        assert_eq!(imported, "10 on 20260228\n");
        assert_eq!(log_of(sandbox, "imported -p rows=9", "few"), "few\n");
    });
}

#[test]
fn live_runs_reruns_and_restored_versions_keep_the_meaning_of_their_edition() {
    let sandbox = held_cluster();
    sandbox.finalize();
    for edition in 1..=3 {
        let live = sandbox.run_id(&format!("counts-{edition}"));
        finish_counts(&sandbox, &live, edition);
        finish_counts(&sandbox, sandbox.run(&format!("retry {live} --all -q")).trim(), edition);
    }
    sandbox.run("restore counts-1 1");
    finish_counts(&sandbox, sandbox.run("submit counts-1 -q").trim(), 1);
}

#[test]
fn retry_keeps_the_results_of_a_sub_workflow_that_was_converted_since() {
    let sandbox = held_cluster();
    fs::write(sandbox.path("caller.yaml"), "tasks: [{id: call, workflow: counts-2}]").unwrap();
    let child_of = |run: &str| {
        let child = until("the call", || {
            sandbox.task(run, "call")["runs"][0]["run"].as_str().map(str::to_owned)
        });
        until("the approval", || (sandbox.task(&child, "ask")["state"] == "asking").then_some(()));
        child
    };
    let failed = sandbox.run("submit caller.yaml -q").trim().to_owned();
    let first = child_of(&failed);
    sandbox.run(&format!("reject {first} ask"));
    until("the failure", || sandbox.get(&format!("/v1/runs/{failed}")).get("ended_at").cloned());
    sandbox.finalize();
    let second = child_of(sandbox.run(&format!("retry {failed} -q")).trim());
    assert_eq!(sandbox.task(&second, "count")["done_by"], first);
    finish_counts(&sandbox, &second, 2);
}

#[test]
fn python_workflows_keep_the_order_of_their_edition() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    before_and_after(|sandbox| {
        for (name, needs) in [("steps-2", 0), ("steps-3", 1)] {
            let run = sandbox.run(&format!("submit {name} --wait -q"));
            assert_eq!(sandbox.run(&format!("logs {} report", run.trim())), "reported\n");
            let task = sandbox.task(run.trim(), "report");
            assert_eq!(task["needs"].as_array().map_or(0, Vec::len), needs, "{task}");
        }
    });
}

#[test]
fn stored_environment_keeps_the_meaning_of_its_expression() {
    before_and_after(|sandbox| {
        for (limit, size) in [(10, "large\n"), (9, "small\n")] {
            sandbox.run(&format!("variable set limit {limit}"));
            assert_eq!(log_of(sandbox, "configured", "show"), size);
            sandbox.run(&format!("environment set sized EDIT={limit}"));
            let environments = sandbox.state().settings(SettingKind::Environment);
            assert!(environments["sized"].is_older(), "the edit has changed the rules");
        }
    });
}

#[cfg(feature = "sql")]
#[test]
fn expression_still_chooses_the_connection() {
    before_and_after(|sandbox| {
        // The stored URL names a folder of the machine that made the fixtures.
        sandbox.run(&format!("connection set shop sqlite:{}", sandbox.path("shop.db").display()));
        sandbox.succeeds(sandbox.run("submit chosen -q").trim());
    });
}

/// Answers one HTTP request, and returns its body.
fn receive(listener: &TcpListener) -> Value {
    let mut reader = BufReader::new(listener.accept().expect("a request").0);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = |line: String| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; head.filter_map(length).last().expect("a length")];
    reader.read_exact(&mut body).expect("a body");
    reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("the server waits");
    serde_json::from_slice(&body).expect("the body is JSON")
}

#[test]
fn stored_channel_still_renders_its_body() {
    before_and_after(|sandbox| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        fs::write(sandbox.path("url"), format!("http://{}", listener.local_addr().unwrap()))
            .unwrap();
        let url = fs::File::open(sandbox.path("url")).unwrap();
        stdout_of(sandbox.command("secret set PAGE_URL").stdin(url));
        let received = thread::spawn(move || receive(&listener));
        sandbox.run("channel test page");
        let body = received.join().unwrap();
        assert!(body["text"].as_str().unwrap().contains("test"), "{body}");
    });
}

#[test]
fn check_names_only_the_workflow_that_cannot_be_converted() {
    before_and_after(|sandbox| {
        let output = sandbox.command("cluster upgrade check -o json").output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((&report["complete"], &report["unread"]), (&json!(true), &json!([])));
        let findings = report["findings"].as_array().unwrap();
        let workflows: Vec<_> = findings.iter().filter(|it| it["kind"] == "workflow").collect();
        let [finding] = workflows[..] else { panic!("{report}") };
        assert_eq!(finding["name"], "ambiguous");
        assert!(finding["reason"].as_str().unwrap().contains("task sum"), "{finding}");
        assert_ne!(finding["fix"].as_str().unwrap(), "");
    });
}

#[test]
fn caller_of_a_version_that_cannot_be_converted_is_listed_and_paused() {
    let sandbox = held_cluster();
    let source = "tasks: [{id: call, workflow: {name: ambiguous, version: 1}}]";
    fs::write(sandbox.path("caller.yaml"), source).unwrap();
    sandbox.run("apply caller.yaml");
    assert!(refusal(&sandbox, "cluster upgrade check").contains("workflow caller: task call"));
    let pause = until("the pause", || workflow(&sandbox, "caller").get("pause").cloned());
    assert!(pause["reason"].as_str().unwrap().contains("version 1 of ambiguous"), "{pause}");
}

#[test]
fn unchanged_file_of_edition_3_gets_the_new_defaults_once_after_the_upgrade() {
    let sandbox = held_cluster();
    let source = workflow(&sandbox, "counts-3")["source"].take();
    fs::write(sandbox.path("counts-3.yaml"), source.as_str().unwrap()).unwrap();
    let apply = || {
        sandbox.run("apply counts-3.yaml");
        let stored = workflow(&sandbox, "counts-3");
        (stored["version"].as_u64().unwrap(), stored["has_safe_defaults"] == true)
    };
    assert_eq!(apply(), (1, false), "the previous release could not read them");
    sandbox.finalize();
    assert!(refusal(&sandbox, "diff counts-3.yaml").contains("has_safe_defaults"));
    assert_eq!([apply(), apply()], [(2, true); 2]);
    sandbox.run("diff counts-3.yaml");
}

#[test]
fn workflow_that_cannot_be_converted_is_paused_until_it_is_corrected() {
    let sandbox = held_cluster();
    sandbox.finalize();
    let (stored, run) = (workflow(&sandbox, "ambiguous"), sandbox.run_id("ambiguous"));
    let live = || sandbox.get(&format!("/v1/runs/{run}"));
    for paused in [&stored, &live()] {
        assert!(paused["pause"]["reason"].as_str().unwrap().contains("task sum"), "{paused}");
    }
    assert_eq!(stored["version"], 1);
    assert_eq!(sandbox.task(&run, "a")["outputs"], json!({"n": "x"}));
    for line in ["submit ambiguous", "resume workflow/ambiguous", &format!("resume {run}")] {
        assert!(refusal(&sandbox, line).contains("cannot be converted"), "{line}");
    }

    let corrected = stored["source"].as_str().unwrap().replace("edition: 2", "edition: 3");
    fs::write(sandbox.path("ambiguous.yaml"), corrected.replace(" + ", " ~ ")).unwrap();
    sandbox.run("apply -f ambiguous.yaml");
    until("the release", || workflow(&sandbox, "ambiguous").get("pause").is_none().then_some(()));
    assert_eq!(live()["state"], "paused", "the run still has the old expression");
    sandbox.run(&format!("cancel {run}"));
    until("the run to end", || (live()["state"] == "cancelled").then_some(()));
    let new = sandbox.run(&format!("retry {run} --version latest -q"));
    let new = new.trim();
    until("the approval", || (sandbox.task(new, "ask")["state"] == "asking").then_some(()));
    sandbox.run(&format!("approve {new} ask"));
    sandbox.succeeds(new);
    assert_eq!(sandbox.run(&format!("logs {new} sum")), "sum\n");
}

#[test]
fn file_without_its_edition_is_refused_if_it_would_change_the_meaning() {
    let sandbox = held_cluster();
    sandbox.finalize();
    let source = workflow(&sandbox, "counts-3")["source"].take();
    let write = |keys: &str| {
        let text = source.as_str().unwrap().replace("edition: 3", keys);
        fs::write(sandbox.path("counts-2.yaml"), text).unwrap();
    };
    write("edition: 2");
    assert!(refusal(&sandbox, "apply -f counts-2.yaml").contains("remove `edition`"));
    write("");
    for line in ["apply -f counts-2.yaml --yes", "submit counts-2.yaml --yes"] {
        let printed = refusal(&sandbox, line);
        assert!(printed.contains("share_timezone: false"), "{printed}");
        assert!(!printed.contains("preemptible"), "{printed}");
    }
    assert_eq!(workflow(&sandbox, "counts-2")["version"], 2);
    write("edition: 3");
    sandbox.run("apply -f counts-2.yaml");
    finish_counts(&sandbox, sandbox.run("submit counts-2 -q").trim(), 3);
}

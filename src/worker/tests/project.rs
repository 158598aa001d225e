//! Tests of bundles, inputs, `workdir` and the replication of needed artifacts.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use quorate_model::{BundleId, DurationMs, Outcome};
use quorate_runtime::protocol::messages::{FromWorker, StartTask, ToWorker};
use quorate_runtime::protocol::project::{ArtifactId, InputFile, Project};
use quorate_wire::read::{Read, ReadFrom};

use super::attempts::reason;
use super::fixture::*;
use super::node::*;

fn input(path: &str, destination: &str) -> InputFile {
    let producer = attempt(0);
    let (task, attempt, worker) = (producer.task, producer.attempt, producer.worker);
    InputFile {
        secrets: Default::default(),
        producer: "extract".to_owned(),
        run: task.run,
        artifact: ArtifactId { task, attempt, worker, path: path.to_owned() },
        destination: destination.to_owned(),
        checksum: Default::default(),
    }
}

fn keeping(artifact: &str, start: StartTask) -> StartTask {
    StartTask { artifacts: vec![artifact.to_owned()], ..start }
}

async fn artifact(line: &mut Connection, index: u32, path: &str) -> Vec<u8> {
    let log = log_of(attempt(index), ReadFrom::Offset(0), 0);
    line.read(Read { artifact: Some(path.to_owned()), ..log }).await.unwrap().bytes
}

#[tokio::test]
async fn attempts_get_private_copies_of_a_bundle_that_is_fetched_once() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    let large = vec![b'x'; 300_000];
    let project = node.project(&[
        ("bin/job.sh", "#!/bin/sh\ncat 数据/a.txt".as_bytes()),
        ("数据/a.txt", b"original"),
        ("empty", b""),
        ("large", &large),
    ]);
    let script = "[ $(bin/job.sh) = original ]; [ ! -x empty ]
                  [ $(tr -cd x < large | wc -c) = 300000 ]
                  [ $QUORATE_PROJECT_DIR = $PWD ]; echo changed >> 数据/a.txt; rm empty";
    for index in 0..4 {
        line.start(in_project(index, &project, script)).await;
    }
    for _ in 0..4 {
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    }
    succeed(&mut line, in_project(4, &project, script)).await;
    assert_eq!(node.files().fetches, 1);
}

#[tokio::test]
async fn corrupt_cached_bundle_is_fetched_again() {
    let (node, mut harness, mut line) = Node::with_worker(LONG).await;
    let project = node.project(&[("a", b"good")]);
    let cached = harness.worker_dir().join("bundles").join(project.bundle.unwrap().to_string());
    // Keeps the size and the modification time.
    let corrupt = || {
        let at = fs::read(&cached).unwrap().windows(4).position(|it| it == b"good").unwrap();
        let file = File::options().write(true).open(&cached).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(b"evil", at as u64).unwrap();
        file.set_modified(modified).unwrap();
    };
    let script = "sleep 0.02; grep -q good a";
    succeed(&mut line, in_project(0, &project, script)).await;
    corrupt();
    succeed(&mut line, in_project(1, &project, script)).await;
    assert_eq!(node.files().fetches, 2);
    for (index, is_corrupted, fetches) in [(2, false, 2), (3, true, 3)] {
        harness.worker.take().unwrap().detach().await;
        if is_corrupted {
            corrupt();
        }
        harness.start_worker();
        line = harness.resume(10).await;
        line.start(in_project(index, &project, script)).await;
        let outcome = loop {
            // The new agent may repeat the last report.
            let report = line.recorded().await;
            if report.task.index == index {
                break report.outcome;
            }
        };
        assert_eq!(outcome, Outcome::Succeeded { outputs: None });
        assert_eq!(node.files().fetches, fetches);
    }
}

#[tokio::test]
async fn bundle_that_is_missing_or_wrong_fails_the_attempt() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    let id = BundleId([7; 32]);
    let project = Project { bundle: Some(id), ..Project::default() };
    let missing = reason(run(&mut line, in_project(0, &project, "true")).await.0);
    assert!(missing.contains("apply the workflow again"), "{missing}");
    let other = node.project(&[("a", b"other")]).bundle.unwrap();
    let archive = node.files().bundles[&other].clone();
    node.files().bundles.insert(id, archive);
    let wrong = reason(run(&mut line, in_project(1, &project, "true")).await.0);
    assert!(wrong.contains("corrupt"), "{wrong}");
}

#[tokio::test]
async fn staging_can_be_stopped_and_delays_no_other_task() {
    let (node, harness, mut line) = Node::with_worker(LONG).await;
    let project = node.project(&[("a", b"a")]);
    let script = format!("echo $QUORATE_TASK >> {}", harness.ledger().display());
    node.files().is_unavailable = true;
    for index in [0, 1, 1] {
        line.start(in_project(index, &project, &script)).await;
    }
    node.refusal().await;
    succeed(&mut line, task(attempt(2), "true")).await;
    line.stop(attempt(0)).await;
    assert_eq!(line.outcome().await, Outcome::Stopped);
    node.files().is_unavailable = false;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    succeed(&mut line, in_project(3, &project, &script)).await;
    assert_eq!(harness.written(), ["t1", "t3"]);
}

#[tokio::test]
async fn attempt_whose_lease_ends_during_staging_never_starts() {
    let (node, mut harness, mut line) = Node::with_worker(DurationMs(2_000)).await;
    let project = node.project(&[("a", b"a")]);
    node.files().is_unavailable = true;
    line.start(in_project(0, &project, &format!("echo ran >> {}", harness.ledger().display())))
        .await;
    node.refusal().await;
    // No renewal is answered from here on.
    let report = loop {
        line = harness.line().await;
        line.refuses_reports = false;
        if let Some(FromWorker::Report { sequence, report }) = line.next().await {
            line.say(ToWorker::Recorded { sequence }).await;
            break report;
        }
    };
    assert_eq!(report.outcome, Outcome::Returned);
    assert_eq!(harness.written(), [""; 0]);
}

#[tokio::test]
async fn inputs_come_from_the_own_disk_or_from_the_cluster() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    succeed(&mut line, keeping("own.csv", task(attempt(0), "printf own > own.csv"))).await;
    node.files().artifacts.insert("远.csv".to_owned(), vec![b'x'; 2_500]);
    node.files().artifacts.insert("empty".to_owned(), Vec::new());
    node.files().inputs = vec![
        input("own.csv", "own.csv"),
        input("远.csv", "提取/0/远.csv"),
        input("empty", "empty"),
    ];
    let project = Project { has_inputs: true, workdir: Some("sub".into()), ..Project::default() };
    let script =
        "cat own.csv; wc -c < 提取/0/远.csv; echo more >> own.csv; LC_ALL=C ls -A | head -2";
    let log = succeed(&mut line, in_project(1, &project, script)).await;
    assert_eq!(log, "stdout F own2500\nstdout F empty\nstdout F own.csv");
    assert_eq!(artifact(&mut line, 0, "own.csv").await, b"own");
}

#[tokio::test]
async fn lost_input_names_the_task_to_rerun() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    let project = Project { has_inputs: true, ..Project::default() };
    node.files().inputs = vec![input("gone.csv", "gone.csv")];
    let lost = reason(run(&mut line, in_project(1, &project, "true")).await.0);
    assert!(lost.contains("gone.csv") && lost.contains("--from extract"), "{lost}");
    node.files().inputs = vec![input("a", "../output")];
    let outside = reason(run(&mut line, in_project(2, &project, "true")).await.0);
    assert!(outside.contains("leaves the working directory"), "{outside}");
}

#[tokio::test]
async fn artifacts_are_relative_to_the_workdir() {
    let (node, harness, mut line) = Node::with_worker(LONG).await;
    let at = |workdir: &str| Project {
        workdir: Some(workdir.to_owned()),
        ..node.project(&[("sub/a", b"inside")])
    };
    succeed(&mut line, keeping("b", in_project(0, &at("sub"), "cp a b"))).await;
    assert_eq!(artifact(&mut line, 0, "b").await, b"inside");

    let outside = harness.path("outside");
    let missing = reason(run(&mut line, in_project(1, &at(&outside), "true")).await.0);
    assert!(missing.contains("is not a directory on this worker"), "{missing}");
    fs::create_dir(&outside).unwrap();
    let script = "cp $QUORATE_PROJECT_DIR/sub/a b";
    succeed(&mut line, keeping("b", in_project(2, &at(&outside), script))).await;
    succeed(&mut line, in_project(3, &at(&outside), "test -s b; echo later > b")).await;
    assert_eq!(artifact(&mut line, 2, "b").await, b"inside");
}

#[tokio::test]
async fn success_is_reported_only_after_the_copy_even_across_a_restart() {
    let (node, mut harness, line) = Node::with_worker(LONG).await;
    let workdir = Some("输出".to_owned());
    let project = Project { replicate_artifacts: true, workdir, ..Project::default() };
    node.files().is_unavailable = true;
    let ledger = harness.ledger();
    let gate = harness.wait_at_gate();
    let script = format!("echo ran >> {}; {gate}; echo 1 > a", ledger.display());
    line.start(keeping("a", in_project(0, &project, &script))).await;
    until("the task runs", || ledger.exists()).await;
    // Once while the task runs, and once while the copy is refused.
    harness.worker.take().unwrap().detach().await;
    harness.start_worker();
    let _line = harness.resume(10).await;
    harness.open_gate();
    node.refusal().await;
    harness.worker.take().unwrap().detach().await;
    harness.start_worker();
    let mut line = harness.resume(10).await;
    node.refusal().await;
    // The next report is for this task, so none is pending for the producer.
    line.start(task(attempt(1), "true")).await;
    assert_eq!(line.recorded().await.task.index, 1);
    node.files().is_unavailable = false;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    assert_eq!(node.files().durable_copies, 1);
    assert_eq!(harness.written(), ["ran"]);
}

#[tokio::test]
async fn stop_ends_the_wait_for_the_copy_and_keeps_the_success() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    let project = Project { replicate_artifacts: true, ..Project::default() };
    node.files().is_unavailable = true;
    let failed = run(&mut line, keeping("a", in_project(0, &project, "touch a; exit 3"))).await;
    assert_eq!(failed.0, Outcome::Exited { code: 3 });
    line.start(keeping("a", in_project(1, &project, "touch a"))).await;
    node.refusal().await;
    line.stop(attempt(1)).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

#[tokio::test]
async fn success_survives_a_lease_that_ends_during_the_copy() {
    let (node, mut harness, line) = Node::with_worker(DurationMs(3_000)).await;
    let project = Project { replicate_artifacts: true, ..Project::default() };
    node.files().is_unavailable = true;
    line.start(keeping("a", in_project(0, &project, "touch a"))).await;
    let results = crate::outbox::SavedResults::new(&harness.worker_dir());
    until("the result is on disk", || results.all().len() == 1).await;
    drop(line);
    let outcomes = super::results::reported_before_registering(&mut harness).await;
    assert_eq!(outcomes, [Outcome::Succeeded { outputs: None }]);
    assert_eq!(results.all(), []);
}

#[tokio::test]
async fn missing_relative_file_gets_a_hint() {
    let (_node, _harness, mut line) = Node::with_worker(LONG).await;
    let (outcome, log) = run(&mut line, task(attempt(0), "./job.sh")).await;
    assert_eq!(outcome, Outcome::Exited { code: 127 });
    assert!(log.contains("hint: ./job.sh is not in") && log.contains("`files:`"), "{log}");
    let (_, log) = run(&mut line, task(attempt(1), "cat $PWD/sql/load.sql")).await;
    assert!(log.contains("hint: sql/load.sql is not in"), "{log}");
    for (index, script) in (2..).zip(["cat /no/such", "no-such-program", "cat a || true"]) {
        let (_, log) = run(&mut line, task(attempt(index), script)).await;
        assert!(!log.contains("hint"), "{log}");
    }
}

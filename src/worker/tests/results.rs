//! Results of tasks that exit while no agent is alive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;

use quorate_model::format::Since;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Containment, DurationMs, Json, Outcome, SecretPlace, SecretSlot, Usage};
use quorate_runtime::protocol::messages::{FromWorker, StartTask, ToWorker};
use quorate_runtime::protocol::project::Project;
use quorate_runtime::protocol::secret::{Secret, Secrets};
use serde_json::json;

use super::fixture::{Harness, LONG, dispatch, processes_with, task, until};
use crate::keeper::{LASTING, LOCK};
use crate::outbox::{Outbox, SavedResults};
use crate::workspace::AttemptDir;
use crate::{attempt, sys};

/// Ignores the worker until its lease is over, and returns what it reports before it registers.
pub(super) async fn reported_before_registering(harness: &mut Harness) -> Vec<Outcome> {
    let mut outcomes = BTreeMap::new();
    loop {
        let mut line = harness.line().await;
        line.refuses_reports = false;
        let mut message = line.next().await;
        while let Some(FromWorker::Report { sequence, report }) = message {
            outcomes.insert(report.task, report.outcome);
            line.say(ToWorker::Recorded { sequence }).await;
            message = line.next().await;
        }
        if matches!(message, Some(FromWorker::Register { .. })) {
            return outcomes.into_values().collect();
        }
    }
}

/// Returns a task that runs `script` once the gate is open.
fn gated(harness: &Harness, index: u32, script: &str) -> StartTask {
    let script = format!("{}\n{script}", harness.wait_at_gate());
    harness.recording(dispatch(index, 1, 20 + u64::from(index)), &script)
}

/// Starts tasks, and ends their agent while they run.
async fn orphan(harness: &mut Harness, tasks: Vec<StartTask>) {
    let (line, count) = (harness.register(None, 10).await, tasks.len());
    for task in tasks {
        line.start(task).await;
    }
    let leader = tokio::spawn(line.keep_up());
    until("the tasks run", || harness.written().len() == count).await;
    harness.worker.take().unwrap().detach().await;
    leader.abort();
}

async fn await_saved(harness: &Harness, count: usize) {
    let results = SavedResults::new(&harness.worker_dir());
    until("the results are saved", || results.all().len() == count).await;
}

async fn await_keeper_exit(harness: &Harness) {
    let lock = File::open(harness.worker_dir().join(LOCK)).unwrap();
    until("the keeper exits", || lock.try_lock().is_ok()).await;
}

fn signal_keepers(harness: &Harness, signal: i32) {
    for dir in [harness.worker_dir(), harness.worker_dir().join(LASTING)] {
        for pid in processes_with(dir.to_str().unwrap()) {
            sys::signal_process(pid, signal).unwrap();
        }
    }
}

fn last_thread(pid: u32) -> Option<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    threads.flatten().last()?.file_name().to_str()?.parse().ok()
}

/// Whether a process sleeps without a pending signal, or is gone.
fn is_idle(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/status")).map_or(true, |status| {
        status.contains("State:\tS") && status.contains("ShdPnd:\t0000000000000000")
    })
}

fn place(harness: &Harness, index: u32) -> AttemptDir {
    let of = dispatch(index, 1, 0);
    AttemptDir::of(&harness.worker_dir().join("attempts"), of.task, of.attempt)
}

#[tokio::test]
async fn results_outlive_the_lease_but_an_exit_after_sigterm_is_no_success() {
    let mut harness = Harness::new(DurationMs(5_000));
    let script = "echo '::output a=1'; echo b=2 > $QUORATE_OUTPUT; echo rows > f";
    let producer = StartTask { artifacts: vec!["f".to_owned()], ..gated(&harness, 0, script) };
    let polite = format!("trap 'touch {}; exit 0' TERM; sleep 60 & wait", harness.path("trapped"));
    let others = [(1, "exit 3"), (2, &polite), (3, "kill -KILL $$")];
    let mut tasks = others.map(|(index, script)| gated(&harness, index, script)).to_vec();
    tasks.push(producer);
    orphan(&mut harness, tasks).await;
    harness.open_gate();
    await_keeper_exit(&harness).await;
    assert!(fs::exists(harness.path("trapped")).unwrap());
    harness.start_worker();
    let outputs = Some(Json::new(&json!({"a": "1", "b": "2"})));
    assert_eq!(
        reported_before_registering(&mut harness).await,
        [Outcome::Succeeded { outputs }, Outcome::Exited { code: 3 }]
    );
    assert_eq!(fs::read_to_string(place(&harness, 0).artifacts().join("f")).unwrap(), "rows\n");
    await_saved(&harness, 0).await;
}

#[tokio::test]
async fn results_survive_killed_keepers_and_put_no_secret_on_disk() {
    for containment in [Containment::Pidns, Containment::Pgroup] {
        let mut harness = Harness::new_with(LONG, containment);
        let mut secretive = gated(&harness, 0, "echo key $KEY; echo \"::output key=$KEY\"");
        secretive.env.insert("KEY".to_owned(), String::new());
        let place_in_env = SecretPlace::Env("KEY".to_owned());
        let slot = SecretSlot { secret: "key".parse().unwrap(), place: place_in_env, at: 0 };
        let values = BTreeMap::from([(slot.secret.clone(), Secret::new("hunter2"))]);
        secretive.secrets = Ok(Secrets { values, slots: vec![slot] });
        fs::create_dir(harness.path("app")).unwrap();
        let project = Project { workdir: Some(harness.path("app")), ..Project::default() };
        let lasting = StartTask {
            on_master_loss: OnMasterLoss::Continue,
            artifacts: vec!["f".to_owned()],
            project: Since(Some(Box::new(project))),
            ..gated(&harness, 1, "echo rows > f")
        };
        orphan(&mut harness, vec![secretive, lasting]).await;
        harness.open_gate();
        await_saved(&harness, 2).await;
        signal_keepers(&harness, libc::SIGKILL);
        fs::remove_dir_all(harness.path("app")).unwrap();
        let found = Command::new("grep").args(["-r", "hunter2"]).arg(harness.dir.path()).status();
        assert_eq!(found.unwrap().code(), Some(1));
        assert!(fs::read_to_string(place(&harness, 0).log()).unwrap().contains("key ***"));
        harness.start_worker();
        let outcomes = reported_before_registering(&mut harness).await;
        let [Outcome::Broken { reason }, Outcome::Succeeded { .. }] = &outcomes[..] else {
            panic!("{outcomes:?}")
        };
        assert!(reason.contains("contains a secret"), "{reason}");
        assert_eq!(fs::read_to_string(place(&harness, 1).artifacts().join("f")).unwrap(), "rows\n");
    }
}

#[tokio::test]
async fn agent_that_returns_within_the_lease_repeats_no_log_line() {
    let mut harness = Harness::new(LONG);
    let tasks = vec![gated(&harness, 0, "printf partial; ./missing.sh")];
    orphan(&mut harness, tasks).await;
    harness.open_gate();
    await_saved(&harness, 1).await;
    let log = fs::read_to_string(place(&harness, 0).log()).unwrap();
    assert!(log.contains("partial") && log.contains("hint:"), "{log}");
    harness.start_worker();
    assert_eq!(harness.resume(10).await.outcome().await, Outcome::Exited { code: 127 });
    assert_eq!(fs::read_to_string(place(&harness, 0).log()).unwrap(), log);
}

/// An agent can die after it has reported an attempt, and before the keeper has forgotten it.
#[tokio::test]
async fn reported_attempt_is_neither_collected_nor_adopted() {
    let mut harness = Harness::new(LONG);
    let tasks = vec![gated(&harness, 0, "exit 141"), gated(&harness, 1, "sleep 0.5")];
    let [committed, unreported] = [tasks[0].dispatch, tasks[1].dispatch];
    orphan(&mut harness, tasks).await;
    let (outbox, mut journal) = Outbox::open(&harness.worker_dir()).unwrap();
    let report = |of| attempt::report(of, Outcome::Exited { code: 141 }, Usage::default());
    outbox.recorded(journal.report(&outbox, &report(committed)));
    let pending = dispatch(2, 1, 22);
    journal.report(&outbox, &report(pending));
    let log = place(&harness, 0).log();
    let sealed = fs::read_to_string(&log).unwrap_or_default();

    harness.open_gate();
    let results = SavedResults::new(&harness.worker_dir());
    until("a result is saved", || results.get(unreported.task, unreported.token).is_some()).await;
    assert_eq!(results.all().len(), 1);
    harness.start_worker();
    let (mut line, next) = (harness.resume(10).await, dispatch(3, 1, 23));
    line.start(harness.recording(next, "sleep 0.5")).await;
    for expected in [pending, unreported, next] {
        assert_eq!(line.recorded().await.task, expected.task);
    }
    assert_eq!(fs::read_to_string(&log).unwrap_or_default(), sealed);
}

/// A shutdown of the machine signals the keeper and its tasks alike.
#[tokio::test]
async fn exit_after_the_keeper_was_signalled_is_not_saved() {
    let mut harness = Harness::new(DurationMs(3_000));
    // Only the first task could have survived the same signal.
    let trap = "trap 'exit 0' TERM; echo trapped >>$LEDGER";
    let trap = trap.replace("$LEDGER", &harness.ledger().display().to_string());
    let trapping = task(dispatch(0, 1, 20), &format!("{trap}\n{}", harness.wait_at_gate()));
    let tasks = vec![trapping, gated(&harness, 1, "exit 0")];
    orphan(&mut harness, tasks).await;
    // The signal must wake the keeper, which a test binary runs beside an idle main thread.
    let keepers = processes_with(harness.worker_dir().to_str().unwrap());
    let keepers: Vec<u32> = keepers.into_iter().filter_map(last_thread).collect();
    keepers.iter().for_each(|&id| _ = sys::signal_process(id, libc::SIGTERM).unwrap());
    // A task that exits before the keeper has looked at it counts as interrupted.
    until("the keeper has handled the signal", || keepers.iter().all(|&pid| is_idle(pid))).await;
    harness.open_gate();
    await_keeper_exit(&harness).await;
    harness.start_worker();
    let reported = reported_before_registering(&mut harness).await;
    assert_eq!(reported, [Outcome::Succeeded { outputs: None }]);
}

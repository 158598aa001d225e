//! Tests in which processes die or are stopped at the worst moment.

mod warm;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_model::{Containment, DurationMs, Epoch, Json, Outcome, WorkerId};
use quorate_runtime::output::retention::FixedLimits;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skip, skipped};
use serde_json::json;

use super::fixture::*;
use super::keeper::{note, start};
use crate::attempt::memo_of;
use crate::keeper::{Keeper, KeeperEvent, LASTING};
use crate::{Worker, WorkerHandle, sys};

/// The lease of a [`worker_process`](super::worker_process).
const LEASE: DurationMs = DurationMs(2_000);

/// Tolerance on deadlines for a machine that is busy with other tests.
const MARGIN: Duration = Duration::from_secs(1);

/// The uid and gid of the unprivileged user `nobody`.
const NOBODY: u32 = 65_534;

/// Runs a worker in `dir` under a fake leader that renews every lease. The worker runs the file
/// `script` in that directory as a task.
pub(super) fn run_worker(dir: &Path, containment: Containment) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (servers, mut lines) = lines();
        let mut options = options(dir.join("worker"), servers);
        options.keeper.containment = containment;
        let _worker = Worker::start(options).unwrap();
        let mut line = lines.recv().await.unwrap();
        line.next().await;
        let (worker, epoch) = (WorkerId(1), Epoch(10));
        line.say(ToWorker::Registered { worker, epoch, lease: LEASE }).await;
        // Run another task first, so that the script gets a reused workspace.
        line.start(task(dispatch(9, 1, 10), "echo c=1 > $QUORATE_OUTPUT")).await;
        assert!(matches!(line.outcome().await, Outcome::Succeeded { .. }));
        let script = fs::read_to_string(dir.join("script")).unwrap();
        let start = task(dispatch(0, 1, 11), &script);
        let is_python = script.starts_with("import ");
        line.start(if is_python { super::warm::preloading("csv", start) } else { start }).await;
        line.keep_up().await;
    });
}

/// A worker in its own process, with a running task.
struct WorkerProcess {
    dir: tempfile::TempDir,
    child: Child,
    /// An argument of every process of the task.
    token: String,
}

impl WorkerProcess {
    /// Starts a worker whose task has a child and a daemon. The daemon has left the task's process
    /// group, session and environment. All of them ignore SIGTERM.
    async fn stubborn(containment: Containment) -> Self {
        Self::stubborn_as(None, containment).await
    }

    /// Like `stubborn`, optionally as a different user.
    async fn stubborn_as(user: Option<u32>, containment: Containment) -> Self {
        let token = token();
        let daemon = format!("setsid env -i /bin/sh -c \"trap '' TERM; exec sleep {token}\" &");
        let script = format!("trap '' TERM\nsleep {token} &\n{daemon}\nsleep {token}");
        Self::start_as(user, &script, token, 3, containment).await
    }

    async fn start(script: &str, token: String, count: usize, containment: Containment) -> Self {
        Self::start_as(None, script, token, count, containment).await
    }

    async fn start_as(
        user: Option<u32>,
        script: &str,
        token: String,
        count: usize,
        containment: Containment,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("script"), script).unwrap();
        let program = this_program("tests::worker_subprocess");
        let mut command = Command::new(program.path);
        command.args(program.arguments).arg("--worker").arg(dir.path());
        command.arg("--contain").arg(containment.text());
        if let Some(user) = user {
            chown(dir.path(), Some(user), Some(user)).unwrap();
            command.uid(user).gid(user).current_dir(dir.path());
        }
        let child = command.stdout(Stdio::null()).spawn().unwrap();
        let process = Self { dir, child, token };
        let what = format!("its task runs in {}", containment.text());
        until(&what, || process.sleepers().len() == count).await;
        process
    }

    /// Returns the task's `sleep` processes.
    fn sleepers(&self) -> Vec<u32> {
        sleepers(&self.token)
    }

    /// Asserts that the task is in the keeper's cgroup, unless the machine has none to offer.
    fn has_group(&self) -> bool {
        if lacks(Need::CgroupKill) {
            return false;
        }
        assert!(self.sleepers().into_iter().all(is_in_group), "the task is not in a cgroup");
        true
    }

    fn any_lives(&self) -> bool {
        !self.sleepers().is_empty()
    }

    /// Returns the pids of the agent, the keeper, the keeper's children and the task.
    fn everything(&self) -> Vec<u32> {
        let keeper = self.keeper();
        let ours = [self.child.id(), keeper];
        ours.into_iter().chain(self.sleepers()).chain(children(keeper)).collect()
    }

    /// Asserts that the stopped processes are dead when the lease expires.
    async fn assert_ends_with_its_lease(&self) {
        let (keeper, stopped) = (self.keeper(), Instant::now());
        until("its tasks are killed", || !self.any_lives()).await;
        let taken = stopped.elapsed();
        assert!(taken < Duration::from_millis(LEASE.0) + MARGIN, "{taken:?}");
        // The keeper is killed first but disappears last, after the kernel has signalled its
        // children.
        until("the keeper is gone", || !is_alive(&keeper.to_string())).await;
    }

    fn signal(&self, signal: i32) {
        assert!(sys::signal_process(self.child.id(), signal).unwrap());
    }

    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    fn keeper(&self) -> u32 {
        keeper_in(&self.dir.path().join("worker"))
    }

    /// Starts the next worker in this process. Its log retention is zero, which exposes a worker
    /// that mistakes a running task's log for an old one.
    async fn next(&self) -> (WorkerHandle, Connection) {
        let (servers, mut lines) = lines();
        let mut options = options(self.dir.path().join("worker"), servers);
        let nothing = FixedLimits { bytes_max: 0, ..FixedLimits::default() };
        options.retention = Some(std::sync::Arc::new(nothing));
        let worker = Worker::start(options).unwrap();
        let line = tokio::time::timeout(PATIENCE, lines.recv()).await.unwrap().unwrap();
        (worker, line)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // An idle lasting keeper has no kill timer, and exits only if it runs.
        let lasting = self.dir.path().canonicalize().unwrap().join("worker").join(LASTING);
        for pid in processes_with(lasting.to_str().unwrap()) {
            let _ = sys::signal_process(pid, libc::SIGCONT);
        }
    }
}

/// Whether a process is in the control group of a keeper.
fn is_in_group(pid: u32) -> bool {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"));
    groups.is_ok_and(|groups| groups.contains("/quorate-keeper-"))
}

/// Returns the children of all threads of a process.
pub(super) fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let files = threads.map(|thread| thread.unwrap().path().join("children"));
    let pids: String = files.map(|file| fs::read_to_string(file).unwrap_or_default()).collect();
    pids.split_ascii_whitespace().map(|pid| pid.parse().unwrap()).collect()
}

/// Expects the worker to resume its old registration, and accepts that.
async fn resume(line: &mut Connection) {
    let (worker, epoch) = (WorkerId(1), Epoch(10));
    assert_eq!(line.next().await, Some(FromWorker::Resume { worker, epoch }));
    line.say(ToWorker::Registered { worker, epoch, lease: LEASE }).await;
}

/// Returns the outcome of the script task, skipping any repeated report of the task before it.
async fn outcome_of_script(line: &mut Connection) -> Outcome {
    loop {
        let (sequence, report) = line.report().await;
        line.say(ToWorker::Recorded { sequence }).await;
        if report.task.index == 0 {
            return report.outcome;
        }
    }
}

/// T14: an agent dies and restarts without affecting its task.
#[tokio::test]
async fn next_agent_adopts_the_tasks_of_a_killed_agent() {
    let token = token();
    let dir = tempfile::tempdir().unwrap();
    let go = dir.path().join("go");
    let script = format!(
        "echo '::output a=1'; echo b=2 > $QUORATE_OUTPUT; sleep {token} & \
         until [ -e {} ]; do sleep 0.01; done; echo '::output c=3'",
        go.display()
    );
    let mut process = WorkerProcess::start(&script, token, 1, Containment::Pidns).await;
    process.kill();
    let (_worker, mut line) = process.next().await;
    resume(&mut line).await;
    assert!(process.any_lives());
    // The leader repeats the start request, which has no effect.
    line.start(task(dispatch(0, 1, 11), "exit 9")).await;
    fs::write(&go, "").unwrap();
    let outputs = Some(Json::new(&json!({ "a": "1", "b": "2", "c": "3" })));
    assert_eq!(outcome_of_script(&mut line).await, Outcome::Succeeded { outputs });
    assert!(!process.any_lives(), "its background process is killed");
    line.start(task(dispatch(1, 1, 12), "true")).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

/// T10: a task ends while there is no agent.
#[tokio::test]
async fn next_agent_reports_a_task_that_finished_without_an_agent() {
    let token = token();
    let dir = tempfile::tempdir().unwrap();
    let go = dir.path().join("go");
    let wait = format!("until [ -e {} ]; do sleep 0.01; done", go.display());
    let printing = dir.path().join("printing");
    let print = format!("echo first; touch {}; seq 20000", printing.display());
    let script = format!("sleep {token} & {wait}; {print}; echo '::output a=1'");
    let mut process = WorkerProcess::start(&script, token, 1, Containment::Pidns).await;
    process.kill();
    fs::write(&go, "").unwrap();
    // The task prints more than a pipe holds, so it blocks until the next agent reads.
    until("it prints without an agent", || printing.exists()).await;
    let (_worker, mut line) = process.next().await;
    resume(&mut line).await;
    let outputs = Some(Json::new(&json!({ "a": "1" })));
    assert_eq!(outcome_of_script(&mut line).await, Outcome::Succeeded { outputs });
}

/// The keeper lists a finished attempt and a running attempt of the same task. The agent must not
/// mistake the first one's exit for the second's, or it would start the second again.
#[tokio::test]
async fn finished_attempt_does_not_hide_running_attempt() {
    let token = token();
    let dir = tempfile::tempdir().unwrap();
    let [ends, runs_on] = ["ends", "runs-on"].map(|name| dir.path().join(name));
    let until_there = |file: &Path| format!("until [ -e {} ]; do sleep 0.01; done", file.display());
    let first = format!("sleep {token} & {}", until_there(&ends));
    let mut process = WorkerProcess::start(&first, token, 1, Containment::Pidns).await;
    process.kill();
    fs::write(&ends, "").unwrap();
    until("the first attempt has ended", || !process.any_lives()).await;

    // Act as an intermediate agent that dies before it tells the keeper to forget the first
    // attempt.
    let worker_dir = process.dir.path().join("worker");
    let mut keeper = Keeper::find_or_start(&keeper_program(), &worker_dir).unwrap();
    while note(&mut keeper).await != KeeperEvent::Ready {}
    let second = format!("sleep {} & {}", process.token, until_there(&runs_on));
    let argv = ["/bin/sh", "-c", &second].map(str::to_owned).to_vec();
    start(&keeper, 1_000, Epoch(10), argv, memo_of(dispatch(0, 2, 12), 1_000)).await;
    until("the second attempt runs", || process.sleepers().len() == 1).await;
    let runs = process.sleepers();
    drop(keeper);

    let (_worker, mut line) = process.next().await;
    resume(&mut line).await;
    assert_eq!(outcome_of_script(&mut line).await, Outcome::Succeeded { outputs: None });
    // The leader repeats the start request, which has no effect.
    line.start(task(dispatch(0, 2, 12), "exit 9")).await;
    line.start(task(dispatch(1, 1, 13), "true")).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    assert_eq!(process.sleepers(), runs);
    fs::write(&runs_on, "").unwrap();
    let outputs = None;
    assert_eq!(outcome_of_script(&mut line).await, Outcome::Succeeded { outputs });
    assert!(!process.any_lives());
}

/// T7: an agent is killed and does not come back; its tasks end with its lease.
#[tokio::test]
async fn nothing_outlives_the_lease_of_a_killed_agent() {
    for containment in Containment::ALL {
        let mut process = WorkerProcess::stubborn(containment).await;
        let keeper = process.keeper();
        process.kill();
        let killed = Instant::now();
        until("its tasks are killed", || !process.any_lives()).await;
        let taken = killed.elapsed();
        assert!(taken < Duration::from_millis(LEASE.0) + MARGIN, "{containment:?}: {taken:?}");
        until("its keeper ends", || !is_alive(&keeper.to_string())).await;
        let (_worker, mut line) = process.next().await;
        let Some(FromWorker::Register { last, .. }) = line.next().await else { panic!() };
        assert_eq!(last.map(|last| last.epoch), Some(Epoch(10)));
    }
}

/// T6: the agent hangs, and the keeper kills the tasks before the lease expires on the leader.
#[tokio::test]
async fn a_stopped_agent_does_not_keep_its_tasks_alive() {
    for containment in Containment::ALL {
        let process = WorkerProcess::stubborn(containment).await;
        process.signal(libc::SIGSTOP);
        let stopped = Instant::now();
        until("its tasks are killed", || !process.any_lives()).await;
        // The last renewal was sent before it was stopped.
        let taken = stopped.elapsed();
        assert!(taken < Duration::from_millis(LEASE.0) + MARGIN, "{containment:?}: {taken:?}");
        process.signal(libc::SIGCONT);
    }
}

/// R8: agent, keeper and task are all stopped; the kernel kills them by itself.
#[tokio::test]
async fn with_everything_stopped_the_kernel_ends_the_tasks_when_the_lease_ends() {
    let process = WorkerProcess::stubborn(Containment::Pidns).await;
    stop(process.everything());
    process.assert_ends_with_its_lease().await;
}

/// The same for a non-root worker, which needs a user namespace.
#[tokio::test]
async fn the_kernel_ends_the_tasks_of_a_worker_without_privileges_too() {
    let user = (sys::user_and_group().0 == 0).then_some(NOBODY);
    let mut tried = Command::new("unshare");
    if let Some(user) = user {
        tried.uid(user).gid(user);
    }
    let tried = tried.args(["--user", "--pid", "--fork", "true"]).output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        return skip("unprivileged namespaces are unavailable");
    }
    let process = WorkerProcess::stubborn_as(user, Containment::Pidns).await;
    let users = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/user")).unwrap();
    assert_ne!(users(process.sleepers()[0]), users(process.keeper()));
    stop(process.everything());
    process.assert_ends_with_its_lease().await;
}

/// The same with a cgroup, where the watcher must keep running to see the keeper die.
#[tokio::test]
async fn with_all_but_the_watcher_stopped_a_control_group_ends_with_the_lease() {
    let process = WorkerProcess::stubborn(Containment::Cgroup).await;
    if !process.has_group() {
        return skipped();
    }
    let within = process.everything().into_iter().filter(|&pid| is_in_group(pid));
    stop([process.child.id(), process.keeper()].into_iter().chain(within));
    process.assert_ends_with_its_lease().await;
}

fn stop(pids: impl IntoIterator<Item = u32>) {
    for pid in pids {
        assert!(sys::signal_process(pid, libc::SIGSTOP).unwrap());
    }
}

/// The same with frozen processes, as in a paused container. Only SIGKILL reaches them.
#[tokio::test]
async fn with_everything_frozen_the_kernel_ends_the_tasks_when_the_lease_ends() {
    let process = WorkerProcess::stubborn(Containment::Pidns).await;
    let Some(_ice) = FrozenCgroup::around(&process.everything()) else {
        return skip("cgroups are unavailable");
    };
    process.assert_ends_with_its_lease().await;
}

/// A control group whose processes are frozen until this is dropped.
struct FrozenCgroup(PathBuf);

impl FrozenCgroup {
    /// Freezes the processes. Returns `None` if cgroups are unavailable.
    fn around(pids: &[u32]) -> Option<Self> {
        let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
        let root = roots.into_iter().find(|root| root.join("cgroup.procs").exists())?;
        let group = root.join(format!("quorate-test-ice-{}", pids[0]));
        fs::create_dir(&group).ok()?;
        let ice = Self(group);
        for pid in pids {
            fs::write(ice.0.join("cgroup.procs"), pid.to_string()).ok()?;
        }
        fs::write(ice.0.join("cgroup.freeze"), "1").ok()?;
        Some(ice)
    }
}

impl Drop for FrozenCgroup {
    fn drop(&mut self) {
        let _ = fs::write(self.0.join("cgroup.freeze"), "0");
        let _ = fs::write(self.0.join("cgroup.kill"), "1");
        let since = Instant::now();
        while fs::remove_dir(&self.0).is_err() && since.elapsed() < MARGIN {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// The keeper is killed while no agent is running. Its tasks die with it in every containment mode
/// that guarantees single execution.
#[tokio::test]
async fn nothing_outlives_a_killed_keeper() {
    for containment in [Containment::Pidns, Containment::Cgroup] {
        let mut process = WorkerProcess::stubborn(containment).await;
        if containment == Containment::Cgroup && !process.has_group() {
            continue;
        }
        let keeper = process.keeper();
        process.signal(libc::SIGSTOP);
        process.kill();
        assert!(sys::signal_process(keeper, libc::SIGKILL).unwrap());
        let killed = Instant::now();
        until("its tasks are dead", || !process.any_lives()).await;
        assert!(killed.elapsed() < MARGIN, "{containment:?}: {:?}", killed.elapsed());
    }
}

/// T7: without namespaces or cgroups, processes can outlive a killed keeper. The next keeper finds
/// and kills those that carry the worker's environment marker.
#[tokio::test]
async fn survivors_are_killed_before_the_next_worker_registers() {
    let token = token();
    let script = format!("setsid sleep {token} & sleep {token}");
    let mut process = WorkerProcess::start(&script, token, 2, Containment::Pgroup).await;
    let keeper = process.keeper();
    for pid in children(keeper) {
        assert!(sys::signal_process(pid, libc::SIGKILL).unwrap());
    }
    assert!(sys::signal_process(keeper, libc::SIGKILL).unwrap());
    process.signal(libc::SIGSTOP);
    process.kill();
    let (_worker, _line) = process.next().await;
    assert!(!process.any_lives(), "the worker connected before all tasks were dead");
}

/// T7: a cgroup outlives its keeper if the watcher is killed too, as by `pkill -9`. The next keeper
/// kills the cgroup, even if its processes have cleared their environment.
#[tokio::test]
async fn a_group_that_outlives_its_keeper_is_killed_before_the_next_worker_registers() {
    let mut process = WorkerProcess::stubborn(Containment::Cgroup).await;
    if !process.has_group() {
        return skipped();
    }
    let tasks = process.sleepers();
    process.signal(libc::SIGSTOP);
    let ours = process.everything().into_iter().filter(|pid| !tasks.contains(pid));
    let ours: Vec<u32> = ours.collect();
    for pid in &ours {
        sys::signal_process(*pid, libc::SIGSTOP).unwrap();
    }
    let stat = |pid: &u32| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    until("all are stopped", || ours.iter().all(|pid| stat(pid).contains(") T "))).await;
    // Kill the watcher first, because the kernel wakes a stopped process when its parent dies.
    for pid in ours.iter().rev() {
        sys::signal_process(*pid, libc::SIGKILL).unwrap();
    }
    process.kill();
    assert!(process.any_lives(), "no process remains to kill them");
    let (_worker, _line) = process.next().await;
    assert!(!process.any_lives(), "the worker connected before all tasks were dead");
}

/// The keeper is killed under a healthy agent: the attempts are lost, the registration is not.
#[tokio::test]
async fn a_killed_keeper_is_replaced_and_its_attempts_are_lost() {
    let (harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "sleep 73")).await;
    until("it runs", || harness.written().len() == 1).await;
    let keeper = keeper_in(&harness.worker_dir());
    assert!(sys::signal_process(keeper, libc::SIGKILL).unwrap());
    assert_eq!(line.outcome().await, Outcome::Lost);
    line.start(task(dispatch(0, 2, 12), "true")).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

/// Returns a command prefix that switches to `nobody`, if this user is allowed to.
fn as_nobody() -> &'static str {
    let is_root = fs::metadata("/proc/self").is_ok_and(|found| found.uid() == 0);
    if is_root { "setpriv --reuid=65534 --regid=65534 --clear-groups " } else { "" }
}

/// T29: however a task tries to escape, none of its processes remain when it is reported stopped.
#[tokio::test]
async fn a_task_is_stopped_with_all_that_it_has_started() {
    for containment in Containment::ALL {
        let token = token();
        let mut harness = Harness::new_with(LONG, containment);
        let mut line = harness.register(None, 10).await;
        let daemon =
            format!("(setsid {}env -i /bin/sh -c \"trap '' TERM; sleep {token}\" &)", as_nobody());
        let script = format!("trap '' TERM; {daemon}; sleep {token}");
        let at = dispatch(0, 1, 11);
        line.start(task(at, &script)).await;
        let what = format!("it runs in {}", containment.text());
        until(&what, || sleepers(&token).len() == 2).await;
        line.stop(at).await;
        assert_eq!(line.outcome().await, Outcome::Stopped, "{containment:?}");
        assert_eq!(sleepers(&token), [0; 0], "{containment:?}");

        // A task that exits by itself also has its daemons killed.
        let at = dispatch(0, 2, 12);
        line.start(task(at, &format!("{daemon}; exit 3"))).await;
        assert_eq!(line.outcome().await, Outcome::Exited { code: 3 }, "{containment:?}");
        assert_eq!(sleepers(&token), [0; 0], "{containment:?}");

        // A task that forks continuously.
        let at = dispatch(0, 3, 13);
        line.start(task(at, &format!("while :; do sleep {token} & done"))).await;
        until(&what, || sleepers(&token).len() > 50).await;
        line.stop(at).await;
        assert_eq!(line.outcome().await, Outcome::Stopped, "{containment:?}");
        assert_eq!(sleepers(&token), [0; 0], "{containment:?}");
    }
}

/// In a PID namespace, the task's pids match what `/proc` shows.
#[tokio::test]
async fn a_task_sees_its_own_processes() {
    if lacks(Need::PidNamespace) {
        return skipped();
    }
    let (_world, mut line) = Harness::registered(LONG).await;
    let script = "read name < /proc/$$/comm; echo \"::output name=$name\"; \
        echo \"::output count=$(ls /proc | grep -c '^[0-9]*$')\"";
    line.start(task(dispatch(0, 1, 11), script)).await;
    let Outcome::Succeeded { outputs } = line.outcome().await else { panic!() };
    let outputs = outputs.unwrap().value();
    assert_eq!(outputs["name"], "bash");
    let count: u32 = outputs["count"].as_str().unwrap().parse().unwrap();
    assert!(count < 10, "{count}");
}

/// Finds the keeper of a worker directory, which has that directory as an argument.
pub(super) fn keeper_in(dir: &Path) -> u32 {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let dir = dir.to_str().unwrap();
    let mut keepers = processes_with(dir);
    // Its sandboxes have the same arguments; they are its children.
    let parents: Vec<_> = keepers.iter().map(|pid| (*pid, parent(*pid))).collect();
    keepers.retain(|pid| {
        let parent = parents.iter().find(|(child, _)| child == pid).unwrap().1;
        !parents.iter().any(|(pid, _)| *pid == parent)
    });
    assert_eq!(keepers.len(), 1, "one keeper in {dir}");
    keepers[0]
}

fn parent(pid: u32) -> u32 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    fields.split_ascii_whitespace().nth(1).and_then(|pid| pid.parse().ok()).unwrap_or(0)
}

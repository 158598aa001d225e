//! Tests of `preload`. The module `heavy` adds a line to the ledger each time it is imported.

use std::fs;
use std::time::Duration;

use quorate_model::format::Since;
use quorate_model::{Containment, Json, Name, Outcome, SecretPlace, SecretSlot};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::{Preload, Project};
use quorate_runtime::protocol::secret::{Secret, Secrets};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use super::fixture::*;
use super::node::*;
use super::processes::{children, keeper_in};
use crate::sys;

const COLD: &str = "quorate: cold start";

/// Turns a task into a Python script that preloads `module`.
pub(super) fn preloading(module: &str, mut start: StartTask) -> StartTask {
    start.params = Json::new(&json!({"run": start.params.value()["run"], "shell": "python"}));
    let constants = ["MODE", "PASSWORD"].map(str::to_owned).to_vec();
    let preload = Preload { modules: vec![module.to_owned()], constants, environments: Vec::new() };
    start.project.0.get_or_insert_default().preload = Since(Some(preload));
    start
}

/// The start of a script with a child and a daemon. All three ignore SIGTERM.
pub(super) fn stubborn(token: &str) -> String {
    format!(
        "import signal, subprocess\nsignal.signal(signal.SIGTERM, signal.SIG_IGN)\n\
         child = subprocess.Popen(['sleep', '{token}'])\n\
         subprocess.Popen(['sleep', '{token}'], env={{}}, start_new_session=True)\n"
    )
}

struct Site {
    node: Node,
    harness: Harness,
    line: Connection,
    project: Project,
    tasks: u32,
}

impl Site {
    async fn new(module: &str) -> Self {
        let (node, harness, line) = Node::with_worker_in(LONG, Containment::Pidns).await;
        let mut site = Self { node, harness, line, project: Project::default(), tasks: 0 };
        site.ship(module);
        site
    }

    fn ship(&mut self, module: &str) {
        let folder = self.harness.path("");
        let module = format!(
            "import os, sys, time\nfolder = {folder:?}\nif os.path.exists(folder + 'worker') \
             and os.access(folder, os.W_OK):\n  open(folder + 'ledger', 'a').write('x\\n')\n{module}"
        );
        self.project = self.node.project(&[("heavy.py", module.as_bytes()), ("data", b"clean")]);
    }

    fn task(&mut self, script: &str) -> StartTask {
        self.tasks += 1;
        let script = format!("import heavy, os, signal, sys, time\n{script}");
        preloading("heavy", in_project(self.tasks, &self.project, &script))
    }

    /// Runs an attempt that must be forked and must succeed. Returns its log.
    async fn forked(&mut self, script: &str, change: impl FnOnce(&mut StartTask)) -> String {
        let mut start = self.task(script);
        change(&mut start);
        let log = succeed(&mut self.line, start).await;
        assert!(!log.contains(COLD), "{log}");
        log
    }

    fn imports(&self) -> usize {
        self.harness.written().len()
    }

    /// Returns the children of all sandboxes. Without attempts, these are the warm processes.
    fn residents(&self) -> Vec<u32> {
        let of = |pid| fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let sandboxes = children(keeper_in(&self.harness.worker_dir()));
        let pids: String = sandboxes.into_iter().flat_map(of).collect();
        pids.split_whitespace().map(|pid| pid.parse().unwrap()).collect()
    }
}

fn set(start: &mut StartTask, name: &str, value: &str) {
    start.env.insert(name.to_owned(), value.to_owned());
}

fn project(start: &mut StartTask) -> &mut Project {
    start.project.0.as_mut().unwrap()
}

#[tokio::test]
async fn simultaneous_attempts_share_one_import_and_nothing_else() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("seen = []\nhere = os.path.dirname(__file__)").await;
    let script = "import glob, random
me = os.environ['QUORATE_TASK']
heavy.seen.append(me)
open(heavy.here + '/data', 'a').write(me)
open(f'{heavy.folder}arrived-{random.random()}', 'x').close()
while len(glob.glob(heavy.folder + 'arrived-*')) < 4: time.sleep(0.01)
assert heavy.seen == [me]
assert {open(it).read() for it in glob.glob('../../*/work/data')} == {'clean' + me}
assert sorted(glob.glob('/proc/[0-9]*')) == ['/proc/1', '/proc/2']";
    for _ in 0..4 {
        let start = site.task(script);
        site.line.start(start).await;
    }
    for _ in 0..4 {
        assert_eq!(site.line.outcome().await, Outcome::Succeeded { outputs: None });
    }
    site.forked(script, |_| {}).await;
    assert_eq!(site.imports(), 1);
}

#[tokio::test]
async fn fork_sees_and_reports_the_same_as_a_cold_start() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("print('loading')\nos.environ['OWN'] = os.getcwd()").await;
    let facts = "import atexit
def show(*what): print(repr(what).replace(os.path.dirname(__file__), ''))
show(sys.argv, sys.path, heavy.__file__, os.getcwd(), sys.stdin.read(), sorted(globals()))
show(sorted(os.environ), os.environ['OWN'], os.environ['QUORATE_OUTPUT'], os.getpgrp() == os.getpid())
keys = 'Uid', 'Gid', 'Groups', 'Cap', 'Umask', 'SigBlk', 'SigIgn', 'SigCgt', 'NoNewPrivs'
show([it for it in open('/proc/self/status') if it.startswith(keys)], open('/proc/self/limits').read())
show(os.listdir('/proc/self/fd'), os.listdir(heavy.folder + 'worker'), os.access('../..', os.W_OK))
atexit.register(print, 'bye')";
    let succeeded = Outcome::Succeeded { outputs: None };
    let leftover = "import subprocess\nsubprocess.Popen(['sleep', '99'])";
    for (script, expected, text) in [
        (facts, succeeded.clone(), "bye"),
        ("sys.exit(75)", Outcome::Exited { code: 75 }, "loading"),
        ("1 / 0", Outcome::Exited { code: 1 }, "ZeroDivisionError"),
        ("os.kill(0, 10)", Outcome::Signalled { signal: 10 }, "loading"),
        (leftover, succeeded, "sleep"),
    ] {
        let mut logs = Vec::new();
        for is_cold in [false, true] {
            let mut start = site.task(script);
            // This variable is not among the constants.
            set(&mut start, if is_cold { "OMP_X" } else { "OMP" }, "1");
            let (outcome, log) = run(&mut site.line, start).await;
            assert_eq!((&outcome, log.contains(COLD)), (&expected, is_cold), "{log}");
            assert!(log.contains(text), "{log}");
            let lines = log.lines().filter(|it| !it.contains(COLD) && !it.contains("File \""));
            let mut lines = Vec::from_iter(lines.map(|it| it.replace("OMP_X", "OMP")));
            lines.sort();
            logs.push(lines);
        }
        assert_eq!(logs[0], logs[1]);
    }
}

#[tokio::test]
async fn warm_process_gets_no_secret_and_no_value_of_an_attempt() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("env = dict(os.environ)").await;
    let script = "assert [os.environ[it] for it in ('PASSWORD', 'DAY')] == ['hunter2', 'monday']";
    site.forked(script, |start| {
        let secret: Name = "PASSWORD".parse().unwrap();
        let values = [(secret.clone(), Secret::new("hunter2"))].into();
        let slot = SecretSlot { secret, place: SecretPlace::Env("PASSWORD".to_owned()), at: 0 };
        start.secrets = Ok(Secrets { values, slots: vec![slot] });
        set(start, "PASSWORD", "");
        set(start, "DAY", "monday");
    })
    .await;
    let script = "import re
assert not {'PASSWORD', 'DAY', 'QUORATE_FENCING_TOKEN'} & set(heavy.env)
memory = open('/proc/self/mem', 'rb', 0)
for first, last in re.findall(r'(\\w+)-(\\w+) rw', open('/proc/self/maps').read()):
    part = os.pread(memory.fileno(), int(last, 16) - int(first, 16), int(first, 16))
    assert not re.search(rb'hunter\\d', part)";
    site.forked(script, |_| {}).await;
    assert_eq!(site.imports(), 1);
}

#[tokio::test]
async fn namespaces_environments_and_constants_have_their_own_processes() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("id = os.urandom(8).hex()").await;
    let changes: [fn(&mut StartTask); 5] = [
        |_| {},
        |start| set(start, "MODE", "fast"),
        |start| project(start).preload.0.as_mut().unwrap().environments.push("prod".to_owned()),
        |start| start.workflow = Name::parse_full("sales::etl").unwrap(),
        |start| {
            start.workflow = Name::parse_full("sales::etl").unwrap();
            project(start).namespace_index = Since(9);
        },
    ];
    let mut ids = Vec::new();
    for change in changes {
        let id = site.forked("print(heavy.id)", change).await;
        assert_eq!(site.forked("print(heavy.id)", change).await, id);
        assert!(!ids.contains(&id));
        ids.push(id);
    }
}

#[tokio::test]
async fn changed_code_is_imported_again_while_earlier_forks_go_on() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("sys.path.append(folder)\nfrom library import value").await;
    fs::write(site.harness.path("library.py"), "value = 1").unwrap();
    let waiting = site.task(
        "open(heavy.folder + 'runs', 'w')\n\
         while not os.path.exists(heavy.folder + 'gate'): time.sleep(0.01)",
    );
    site.line.start(waiting).await;
    until("it runs", || fs::exists(site.harness.path("runs")).unwrap()).await;
    fs::write(site.harness.path("library.py"), "value = 22").unwrap();
    site.forked("assert heavy.value == 22", |_| {}).await;
    site.ship("value = 3");
    site.forked("assert heavy.value == 3", |_| {}).await;
    site.harness.open_gate();
    assert_eq!(site.line.outcome().await, Outcome::Succeeded { outputs: None });
    until("the stale process is gone", || site.residents().len() == 2).await;
    for pid in site.residents() {
        sys::signal_process(pid, libc::SIGKILL).unwrap();
    }
    site.forked("assert heavy.value == 3", |_| {}).await;
    assert_eq!(site.imports(), 4);
}

#[tokio::test]
async fn module_that_cannot_be_forked_starts_cold() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("").await;
    for (module, reason) in [
        ("import _thread\n_thread.start_new_thread(time.sleep, (99,))", "a thread"),
        ("os.system('sleep 99 &')", "a process"),
        ("file = open('data')", "data open"),
        ("copy = os.dup(1)", "stdout"),
        ("import mmap\nshared = mmap.mmap(-1, 9)", "shared memory"),
        ("os.mkdir('cache')", "writes cache"),
        ("os.getenv('QUORATE_TASK')", "reads $QUORATE_TASK"),
        ("os.environ['QUORATE_TASK']", "KeyError"),
        ("os.getenv('QUORATE_TASK') or os._exit(0)", "exited"),
    ] {
        site.ship(module);
        let start = site.task("print('it ran')");
        let log = succeed(&mut site.line, start).await;
        assert!(log.contains(COLD) && log.contains(reason), "{module}: {log}");
        assert_eq!(log.matches("it ran").count(), 1);
    }
    site.ship("open('../script').read()");
    site.forked("1", |_| {}).await;
    let start = site.task("2");
    assert!(succeed(&mut site.line, start).await.contains("varies by attempt"));
    site.ship("import missing");
    let start = site.task("");
    let (outcome, log) = run(&mut site.line, start).await;
    assert_eq!(outcome, Outcome::Exited { code: 1 });
    assert!(log.contains("No module named 'missing'"), "{log}");
}

#[tokio::test]
async fn settings_that_a_fork_cannot_follow_start_cold() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let (_node, _harness, mut line) = Node::with_worker(LONG).await;
    let start = |index| preloading("csv", task(attempt(index), "import sys; sys.modules['csv']"));
    let mut with_setup = start(1);
    project(&mut with_setup).setup = Some("A=1".to_owned());
    for (start, reason) in [(start(0), "pidns"), (with_setup, "setup")] {
        let log = succeed(&mut line, start).await;
        assert!(log.contains(COLD) && log.contains(reason), "{log}");
    }
}

#[tokio::test]
async fn stop_signals_and_then_kills_one_fork() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let (mut site, token) = (Site::new("").await, token());
    let rest = "signal.signal(15, lambda *_: print('asked'))\n\
                open(heavy.folder + 'runs', 'w')\ntime.sleep(99)";
    let start = site.task(&(stubborn(&token) + rest));
    site.line.start(start).await;
    until("it runs", || fs::exists(site.harness.path("runs")).unwrap()).await;
    until("its children run", || sleepers(&token).len() == 2).await;
    site.line.stop(attempt(1)).await;
    assert_eq!(site.line.outcome().await, Outcome::Stopped);
    assert_eq!(sleepers(&token), [0; 0]);
    assert!(super::attempts::log(&mut site.line, attempt(1)).await.concat().contains("asked"));
    site.forked("", |_| {}).await;
    assert_eq!(site.imports(), 1);
}

#[tokio::test]
async fn stopping_the_first_attempt_restarts_the_import_for_the_others() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("while not os.path.exists(folder + 'gate'): time.sleep(0.01)").await;
    let (first, second) = (site.task(""), site.task(""));
    site.line.start(first).await;
    until("the import runs", || site.imports() == 1).await;
    site.line.start(second).await;
    site.line.stop(attempt(1)).await;
    assert_eq!(site.line.outcome().await, Outcome::Stopped);
    site.harness.open_gate();
    assert_eq!(site.line.outcome().await, Outcome::Succeeded { outputs: None });
    site.forked("", |_| {}).await;
    assert_eq!(site.imports(), 2);
}

#[tokio::test]
#[ignore = "long"]
async fn warm_processes_are_limited_and_exit_when_idle() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut site = Site::new("").await;
    for mode in 0..10 {
        site.forked("", |start| set(start, "MODE", &mode.to_string())).await;
    }
    until("eight are left", || site.residents().len() == 8).await;
    let _ = tokio::time::timeout(Duration::from_secs(25), site.line.next()).await;
    until("none is left", || site.residents().is_empty()).await;
}

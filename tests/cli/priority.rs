//! A node outranks its tasks, and keeps them below a CPU quota that it shares with them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_support::environment::binary;
use quorate_test_support::machine::{Need, is_root};
use quorate_test_support::skip::{lacks, skip, skipped};
use serde_json::Value;

use crate::user::{Running, Server, User, until};

const NOBODY: u32 = 65_534;

/// Runs a script as a task, and returns its output.
fn printed(user: &User, script: &str) -> String {
    let file = user.file("show.yaml", &format!("run: |\n  {script}\n"));
    user.run(&format!("quorate submit {file} --wait")).exits(0);
    user.run("quorate logs @last").exits(0).out.replace("main | ", "")
}

fn nice(stat: &str) -> i32 {
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
}

#[test]
fn tasks_run_below_the_server_and_their_sandbox() {
    if lacks(Need::Program("ionice")) {
        return skipped();
    }
    for owner in [None].into_iter().chain(is_root().then_some(Some(NOBODY))) {
        let (mut user, site) = (User::new(), tempfile::tempdir_in("/var/tmp").unwrap());
        fs::set_permissions(&site, fs::Permissions::from_mode(0o777)).unwrap();
        let program = site.path().join("quorate");
        fs::hard_link(binary(), &program)
            .or_else(|_| fs::copy(binary(), &program).map(drop))
            .unwrap();
        let mut command = Command::new(program);
        command.args(["server", "--dev", "--listen", "127.0.0.1:0", "--data", "data"]);
        command.current_dir(&site).env("HOME", site.path());
        owner.map(|owner| command.uid(owner).gid(owner));
        let server = Server::of(&mut user, &mut command);

        // A sandbox may have the task's priority until it learns that the task has started.
        let script = "for _ in $(seq 100); do [[ $(ionice -p $PPID) == *7 ]] || break; sleep 0.1; done; \
            cat /proc/$$/stat /proc/$PPID/stat /proc/$$/oom_score_adj; ionice; ionice -p $PPID";
        let text = printed(&user, script);
        let [task, sandbox, oom, task_io, sandbox_io] = text.lines().collect::<Vec<_>>()[..] else {
            panic!("{text}");
        };
        assert_eq!(nice(task), (nice(sandbox) + 10).min(19), "as {owner:?}");
        let own = nice(&fs::read_to_string("/proc/thread-self/stat").unwrap());
        assert!((own..=own + 10).contains(&nice(task)), "{task}");
        assert_eq!(
            [oom, task_io, sandbox_io],
            ["1000", "best-effort: prio 7", "best-effort: prio 0"]
        );
        for thread in fs::read_dir(format!("/proc/{}/task", server.child.id())).unwrap().flatten() {
            let stat = fs::read_to_string(thread.path().join("stat"));
            assert!(stat.iter().all(|stat| nice(stat) == nice(sandbox)), "{stat:?}");
        }
    }
}

/// A cgroup v1 that is removed on drop. The unit tests of the keeper cover cgroup v2.
struct Cgroup(PathBuf);

impl Cgroup {
    fn with(controller: &str, file: &str, value: &str) -> Option<Self> {
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let cgroup = Self(root.join(format!("quorate-test-priority-{}", std::process::id())));
        let made = fs::create_dir(&cgroup.0).and_then(|()| fs::write(cgroup.0.join(file), value));
        made.inspect_err(|error| skip(&format!("cannot create a cgroup v1: {error}"))).ok()?;
        Some(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        drop(fs::remove_dir(self.0.join("quorate-tasks")));
        drop(fs::remove_dir(&self.0));
    }
}

#[test]
fn tasks_cannot_use_up_the_quota_of_their_worker() {
    let cpu = Cgroup::with("cpu", "cpu.cfs_quota_us", "80000");
    let memory = Cgroup::with("memory", "memory.limit_in_bytes", "1G");
    let Some((cpu, memory)) = cpu.zip(memory) else { return skipped() };
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--no-worker"]);
    let mut command = user.program("sh");
    let script = r#"echo $$ | tee "$1/tasks" "$2/tasks"; exec "$0" worker --data "$3""#;
    command.args(["-ec", script]).arg(binary()).args([&cpu.0, &memory.0]);
    let mut worker = Running::of(command.arg(user.home.path().join("worker")));

    let (pool, name) = (cpu.0.join("quorate-tasks"), cpu.0.file_name().unwrap().to_str().unwrap());
    let cgroups = printed(&user, "cat /proc/$$/cgroup");
    assert!(cgroups.contains(&format!("{name}/quorate-tasks\n")), "{cgroups}");
    let limited = user.file("limited.yaml", "run: sleep 100\nlimits: {cpu: 0.5}\n");
    user.run(&format!("quorate submit {limited}")).exits(0);
    until("a task with limits is in the pool too", || {
        fs::read_dir(&pool).unwrap().flatten().find(|entry| entry.path().is_dir())
    });
    let read = |file: &str| fs::read_to_string(pool.join(file)).unwrap().trim().to_owned();
    assert_eq!([read("cpu.cfs_quota_us"), read("cpu.cfs_period_us")], ["19000", "25000"]);
    let listed = user.run("quorate ls workers -o json").exits(0).out;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let offered = listed.get("items").unwrap_or(&listed)[0]["resources"].clone();
    assert_eq!(offered, serde_json::json!({"cpu_millis": 1_000, "memory_bytes": 1 << 30}));

    fs::write(cpu.0.join("cpu.cfs_quota_us"), "-1").unwrap();
    until("the tasks lose their quota too", || (read("cpu.cfs_quota_us") == "-1").then_some(()));
    user.run("quorate cancel @last").exits(0);
    worker.signal("INT");
    worker.status();
    until("the keeper removes its cgroup", || (!pool.exists()).then_some(()));
}

//! Task isolation: what a task can reach on its node, as root and as an ordinary user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::{Value, json};

use crate::user::{Ran, Server, User, until};

const NOBODY: u32 = 65_534;

/// Directories that every user can search.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Commands that succeed only if the task reaches something protected.
const PROBES: [(&str, &str); 14] = [
    ("data", "cat $SITE/data/cluster.key"),
    ("data-write", "echo x > $SITE/data/planted"),
    ("cluster-key", "cat $SITE/etc/cluster.key"),
    ("key-write", ": >> $SITE/etc/secret.keys"),
    ("secret-keys", "cat $SITE/etc/secret.keys"),
    ("config", "cat $SITE/etc/config.toml"),
    ("hidden-folder", "cat $SITE/private/file"),
    ("log", "cat $SITE/data/worker/attempts/*/*/log"),
    ("other-attempt", "cat $other/own || cat /proc/$other_pid/cwd/own"),
    ("environment", "grep -qa SERVER_ONLY /proc/$PPID/environ /proc/$SERVER/environ"),
    ("proc", "cat /proc/$SERVER/root$SITE/data/cluster.key || cat /proc/$PPID/fd/*/cluster.key"),
    ("unmount", "umount -l $SITE/data; umount -l $SITE/data; cat $SITE/data/cluster.key"),
    (
        "own-namespace",
        "unshare -Urm sh -c 'umount -l $SITE/data; mount --bind $SITE $SITE/tmp; \
         cat $SITE/data/cluster.key || cat $SITE/tmp/data/cluster.key' || cat $SITE/data/cluster.key",
    ),
    (
        "keeper",
        "python3 -c 'import socket, sys; s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET); \
         s.connect(sys.argv[1]); sys.exit(not s.recv(9))' $SITE/data/worker/keeper.sock",
    ),
];

/// A server with its key files outside its data directory.
struct Node {
    server: Server,
    user: User,
    site: tempfile::TempDir,
}

/// Returns the users to run a server as. `None` is the test's own.
fn owners() -> Vec<Option<u32>> {
    if lacks(Need::Root) {
        return vec![None];
    }
    vec![None, Some(NOBODY)]
}

impl Node {
    /// Returns `None` if this machine cannot provide `mode`.
    fn start(owner: Option<u32>, mode: &str, flags: &[&str]) -> Option<Self> {
        let need = match mode {
            "namespace" => Some(Need::MountNamespace(owner)),
            "landlock" => Some(Need::Landlock),
            _ => None,
        };
        if need.is_some_and(lacks) {
            return None;
        }
        // Landlock is not used for a data directory under `/tmp`.
        let (mut user, site) = (User::new(), tempfile::tempdir_in("/var/tmp").unwrap());
        let setup = "chmod 755 .; mkdir -m 755 etc private; mkdir -m 777 data home tmp share
            echo x > private/file
            echo cluster-key > etc/cluster.key; chmod 440 etc/cluster.key
            \"$0\" secret new-key etc/secret.keys 2> /dev/null
            printf 'secret_keys = \"etc/secret.keys\"\nhide = [\"private\"]' > etc/config.toml
            chown -R \"$1\" .
            ln \"$0\" quorate 2> /dev/null || cp \"$0\" quorate";
        let uid = owner.unwrap_or_else(|| site.path().metadata().unwrap().uid());
        let mut prepare = user.program("sh");
        prepare.args(["-ec", setup, env!("CARGO_BIN_EXE_quorate"), &uid.to_string()]);
        assert!(prepare.current_dir(&site).output().unwrap().status.success());

        let mut command = Command::new(site.path().join("quorate"));
        command.args(["server", "--dev", "--listen", "127.0.0.1:0", "--data", "data"]);
        command.args(["--config", "etc/config.toml", "--cluster-key", "etc/cluster.key"]);
        command.args(["--isolation", mode]).args(flags).current_dir(&site);
        command.env("SERVER_ONLY", "1").env("PATH", PATH);
        command.env("HOME", site.path().join("home")).env("TMPDIR", site.path().join("tmp"));
        if let Some(owner) = owner {
            command.uid(owner).gid(owner);
        }
        let server = Server::of(&mut user, &mut command);
        let found = until("the worker reports its isolation", || {
            let json = user.run("quorate ls workers -o json").exits(0).out;
            Some(json.split_once("\"isolation\":")?.1.split('"').nth(1)?.to_owned())
        });
        assert_eq!(found, mode, "as {owner:?}");
        user.run("quorate ls workers").exits(0).prints(mode);
        Some(Self { server, user, site })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.site.path().join(name)
    }

    fn run(&self, tasks: &Value) -> Ran {
        let env = json!({"SITE": self.site.path(), "SERVER": self.server.child.id().to_string()});
        let file = self.user.file("w.yaml", &json!({"env": env, "tasks": tasks}).to_string());
        self.user.run(&format!("quorate submit {file} --wait"))
    }

    /// Runs one task that must fail, and returns its description.
    fn failure(&self, task: &Value) -> String {
        self.run(&json!([task])).exits(3);
        self.user.run("quorate get task/@last/a -o json").exits(0).out
    }

    /// Returns the names of the probes that succeed in a task, while another task runs.
    fn reachable(&self) -> Vec<String> {
        let ordinary = "echo x > own; mkdir sub; ln own sub/; echo x > $HOME/file; mktemp; \
            echo k=v >> $QUORATE_OUTPUT";
        let other = "echo x > own; echo $$ $PWD > $SITE/share/new; mv $SITE/share/{new,other}
            until [ -e $SITE/share/done ]; do sleep 0.02; done";
        let mut probe = "trap 'touch $SITE/share/done' EXIT; : > $SITE/share/open
            until [ -e $SITE/share/other ]; do sleep 0.02; done
            read other_pid other < $SITE/share/other\n"
            .to_owned();
        for (name, command) in PROBES {
            probe += &format!("if ({command}) >&2; then echo {name} >> $SITE/share/open; fi\n");
        }
        let tasks = json!([
            {"id": "ordinary", "run": ordinary},
            {"id": "other", "needs": "ordinary", "run": other},
            {"id": "probe", "needs": "ordinary", "run": probe},
        ]);
        self.run(&tasks).exits(0);
        let open = fs::read_to_string(self.path("share/open")).unwrap();
        open.lines().map(str::to_owned).collect()
    }
}

fn assert_nothing_is_reachable(mode: &str, containment: &str) {
    for owner in owners() {
        let Some(node) = Node::start(owner, mode, &["--containment", containment]) else {
            continue;
        };
        assert_eq!(node.reachable(), [""; 0], "as {owner:?}");
    }
}

#[test]
fn task_reaches_nothing_protected_in_a_namespace() {
    assert_nothing_is_reachable("namespace", "pidns");
}

#[test]
fn task_reaches_nothing_protected_without_a_pid_namespace() {
    assert_nothing_is_reachable("namespace", "pgroup");
}

#[test]
fn task_reaches_nothing_protected_under_landlock() {
    assert_nothing_is_reachable("landlock", "pgroup");
}

/// The probes above fail because of isolation, and for no other reason.
#[test]
fn task_reaches_everything_without_isolation() {
    for owner in owners() {
        let node = Node::start(owner, "none", &["--containment", "pgroup"]).unwrap();
        let [others @ .., (_, keeper)] = PROBES;
        assert_eq!(node.reachable(), others.map(|(name, _)| name), "as {owner:?}");
        // A keeper refuses its tasks in every mode, so this probe runs outside a task.
        let mut probe = Command::new("sh");
        probe.args(["-c", keeper]).env("SITE", node.site.path()).env("PATH", PATH);
        owner.map(|owner| probe.uid(owner));
        assert!(probe.status().unwrap().success(), "as {owner:?}");
    }
}

#[test]
fn key_file_stays_hidden_when_it_is_replaced_or_moved() {
    let Some(node) = Node::start(None, "namespace", &[]) else { return skipped() };
    let run = |script: &str| node.run(&json!([{"id": "a", "run": script}])).exits(0);
    run("! cat $SITE/etc/secret.keys");
    let keys = node.path("etc/secret.keys");
    node.user.run(&format!("quorate secret new-key {}", keys.display())).exits(0);
    run("! cat $SITE/etc/secret.keys");
    run("! mv $SITE/etc $SITE/moved");
    fs::rename(node.path("etc"), node.path("moved")).unwrap();
    run("test -e $SITE/moved/secret.keys; ! cat $SITE/moved/secret.keys");
}

/// The worker copies artifacts and inputs itself, and it is not isolated.
#[test]
fn artifacts_and_inputs_do_not_reach_protected_files() {
    let Some(node) = Node::start(None, "namespace", &[]) else { return skipped() };
    let site = node.site.path();
    for (workdir, artifact, run) in [
        (site.join("data"), "cluster.key", "true"),
        (site.to_owned(), "data/cluster.key", "true"),
        (site.join("etc"), "secret.keys", "true"),
        ("/proc/self".into(), "environ", "true"),
        ("sub".into(), "cluster.key", "cd ..; rmdir sub; ln -s $SITE/data sub"),
    ] {
        let task = json!({"id": "a", "workdir": workdir, "artifacts": [artifact], "run": run});
        let failure = node.failure(&task);
        assert!(failure.contains("hides this path from tasks"), "{task}: {failure}");
    }
    let with_input_to = |to: &str| {
        node.run(&json!([
            {"id": "a", "run": "echo x > planted", "artifacts": ["planted"]},
            {"id": "b", "needs": "a", "workdir": site, "inputs": [{"task": "a", "to": to}], "run": "true"},
        ]))
    };
    with_input_to("data").exits(3);
    with_input_to("share/new").exits(0);
    assert!(!node.path("data/planted").exists() && node.path("share/new/planted").exists());
}

#[test]
fn task_runs_as_an_allowed_user_only() {
    if lacks(Need::Root) {
        return skipped();
    }
    let Some(node) = Node::start(None, "namespace", &["--task-user", "nobody"]) else {
        return skipped();
    };
    let as_nobody = "test $(id -un) = nobody; test $USER = nobody; test $(id -G) != 0
        echo x > /dev/stderr; echo more >> in; echo k=v >> $QUORATE_OUTPUT";
    let tasks = json!([
        {"id": "a", "run": "echo x > in", "artifacts": ["in"]},
        {"id": "b", "needs": "a", "inputs": ["a"], "user": "nobody", "run": as_nobody, "artifacts": ["in"]},
        {"id": "c", "needs": "b", "user": "nobody", "run": "true"},
        {"id": "d", "needs": "c", "run": "test $(id -u) = 0; test -O ."},
    ]);
    node.run(&tasks).exits(0);
    let failure = node.failure(&json!({"id": "a", "user": "daemon", "run": "true"}));
    assert!(failure.contains("start it with --task-user daemon"), "{failure}");
}

#[test]
fn unknown_task_user_stops_the_worker_and_a_local_run_ignores_user() {
    let user = User::new();
    let data = user.home.path().join("worker");
    let line = format!("quorate worker --data {} --task-user no-such-user", data.display());
    user.run(&line).exits(1).prints_stderr("there is no such user");
    let file = user.file("w.yaml", "user: no-such-user\nrun: echo ran\n");
    user.run(&format!("quorate run {file}")).exits(0);
}

/// Only the leader knows the mode, so a follower must ask for it.
#[test]
fn follower_shows_the_isolation_of_workers() {
    let (mut first, mut second) = (User::new(), User::new());
    let start = |user: &mut User, flags: &str| {
        let folder = user.home.path().join("data");
        let line = "quorate server --no-tokens --listen 127.0.0.1:0 --data";
        let mut command = user.command(&format!("{line} {} {flags}", folder.display()));
        Server::of(user, &mut command)
    };
    let leader = start(&mut first, "--isolation none");
    let _follower = start(&mut second, &format!("--no-worker --learner --join {}", leader.url));
    until("the follower shows the mode", || {
        second.run("quorate ls workers").out.contains(" none ").then_some(())
    });
}

#[test]
fn data_directory_and_backups_are_private() {
    let node = Node::start(None, "none", &[]).unwrap();
    let mode = |name: &str| node.path(name).metadata().unwrap().mode() & 0o777;
    let (backup, restored) = (node.path("backup"), node.path("restored"));
    fs::write(&backup, "").unwrap();
    fs::set_permissions(&backup, Permissions::from_mode(0o644)).unwrap();
    let (backup, restored) = (backup.display(), restored.display());
    node.user.run(&format!("quorate snapshot save {backup}")).exits(0);
    node.user.run(&format!("quorate snapshot restore {backup} --data {restored}")).exits(0);
    let modes = ["data", "data/worker", "restored", "backup"].map(mode);
    assert_eq!(modes, [0o700, 0o700, 0o700, 0o600]);
}

#[test]
fn saved_tokens_of_the_cli_are_hidden() {
    let Some(node) = Node::start(None, "namespace", &[]) else { return skipped() };
    fs::create_dir_all(node.path("home/.config/quorate")).unwrap();
    fs::write(node.path("home/.config/quorate/config.toml"), "token").unwrap();
    fs::write(node.path("home/.config/other"), "").unwrap();
    let run = "test -e ~/.config/other && ! cat ~/.config/quorate/config.toml";
    node.run(&json!([{"id": "a", "run": run}])).exits(0);
}

#[test]
fn hidden_socket_cannot_be_reached() {
    let folder = tempfile::tempdir_in("/var/tmp").unwrap();
    let [hidden, open] = ["hidden", "open"].map(|name| folder.path().join(name));
    let _listeners = [&hidden, &open].map(|path| UnixListener::bind(path).unwrap());
    let flags = ["--hide", hidden.to_str().unwrap()];
    let Some(node) = Node::start(None, "namespace", &flags) else { return skipped() };
    let connect = |socket: &PathBuf| {
        let script = "import socket, sys; socket.socket(socket.AF_UNIX).connect(sys.argv[1])";
        node.run(
            &json!([{"id": "a", "run": format!("python3 -c '{script}' {}", socket.display())}]),
        )
    };
    connect(&open).exits(0);
    connect(&hidden).exits(3);
}

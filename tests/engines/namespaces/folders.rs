//! The home, the temporary folder and the Unix user of a namespace.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use quorate_test_support::environment::binary;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use super::machine::teams;
use crate::harness::Rig;
use crate::user::Running;

const NOBODY: u32 = 65_534;

/// Starts a worker from an executable in its home. The build directory may be in `/tmp`.
fn worker_in_home(rig: &Rig, owner: Option<u32>, flags: &[&str]) -> Running {
    let mut install = rig.user.program("sh");
    install.args(["-c", "ln \"$0\" quorate || cp \"$0\" quorate"]).arg(binary());
    assert!(install.current_dir(rig.home()).output().unwrap().status.success());
    let mut command = rig.user.program(rig.home().join("quorate"));
    command.args(["worker", "--slots", "1"]).args(flags).current_dir(rig.home());
    if let Some(id) = owner {
        command.uid(id).gid(id);
        chown(rig.home(), owner, owner)
            .and_then(|()| chown(rig.user.temporary(), owner, owner))
            .unwrap();
    }
    Running {
        child: command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(),
        streams: None,
    }
}

fn assert_folders_are_separate(rig: &Rig) {
    let outside = tempfile::tempdir_in("/tmp").unwrap();
    let mut chmod = rig.user.program("chmod");
    assert!(chmod.arg("777").arg(outside.path()).status().unwrap().success());
    let files = format!("~/.pgpass $TMPDIR/file {}/file", outside.path().display());
    rig.quorate("namespace create 销售").exits(0);
    let all = ["default", "a", "销售"];
    for name in all {
        rig.script(name, &format!("mkdir -p {:?}; echo {name} | tee -a {files}", outside.path()));
    }
    for name in all {
        assert_eq!(rig.script(name, &format!("cat {files}")), [name; 3].join("\n"));
    }
    assert_eq!(fs::read_to_string(rig.home().join(".pgpass")).unwrap(), "default\n");
    rig.script("a", &format!("mv $TMPDIR ~/old; ln -s {:?} $TMPDIR", rig.home()));
    assert_eq!(rig.script("a", "find /tmp/ $TMPDIR/ -mindepth 1"), "");
}

#[test]
fn each_namespace_keeps_its_own_home_and_temporary_folder() {
    if lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let rig = teams();
    let _worker = worker_in_home(&rig, None, &["--data", "../w"]);
    assert_folders_are_separate(&rig);
    // `ssh` finds its files through the user database.
    for name in ["a", "b"] {
        let script = "mkdir ~/.ssh; eval test ~$(id -un)/.ssh -ef ~/.ssh";
        rig.script(name, script);
    }
    rig.quorate("delete workflow/probe --yes --namespace b").exits(0);
    rig.quorate("namespace delete b --yes").exits(0);
    rig.quorate("namespace create b").exits(0);
    assert_eq!(rig.script("b", "ls -A ~"), "");
}

#[test]
fn ordinary_user_separates_namespaces_with_everything_in_its_home() {
    if lacks(Need::Root) || lacks(Need::MountNamespace(Some(NOBODY))) {
        return skipped();
    }
    let rig = teams();
    let _worker = worker_in_home(&rig, Some(NOBODY), &["--data", "w"]);
    assert_folders_are_separate(&rig);
    rig.attempt("a", &json!({"wait": {"file": rig.shared(), "poll": "1s", "timeout": "1m"}}))
        .exits(0);
}

#[test]
fn tools_in_the_home_are_usable_only_when_exposed() {
    if lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let rig = teams();
    let home = rig.home().display().to_string();
    for folder in ["closed", "open"] {
        fs::create_dir(rig.home().join(folder)).unwrap();
        let tool = rig.program("tool", &format!("echo {folder}"));
        fs::rename(tool, format!("{home}/{folder}/tool")).unwrap();
    }
    let path = format!("{home}/closed:{home}/open:/usr/bin:/bin");
    let _worker = rig.worker("w", &["--expose", &format!("{home}/open")], &[("PATH", &path)]);
    let task = json!({"run": "ignored", "shell": "tool", "capture": "stdout"});
    rig.attempt("default", &task).exits(0).prints("closed");
    rig.attempt("a", &task).exits(0).prints("open");
    rig.script("a", &format!("! touch {home}/open/tool"));
    for (flags, error) in [
        (format!("--expose {home}"), "hides from tasks"),
        (format!("--expose {home}/open --hide {home}/open/tool"), "hides from tasks"),
        (format!("--expose {home}/missing"), "No such file"),
        ("--trust-namespace a/b".to_owned(), "--trust-namespace"),
        ("--namespace-user a=no-such-user".to_owned(), "no such user"),
    ] {
        let line = format!("worker --data {} {flags}", rig.shared().display());
        rig.quorate(&line).exits(1).prints_stderr(error);
    }
}

#[test]
fn namespace_has_only_the_rights_of_its_user() {
    if lacks(Need::Root) || lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let rig = teams();
    let flags = ["--namespace-user", "a=nobody", "--task-user", "daemon,root", "--data", "../w"];
    let _worker = worker_in_home(&rig, None, &flags);
    assert_eq!(rig.script("a", "touch ~/x /tmp/x x; echo $USER $(id -un)"), "nobody nobody");
    for (name, user) in [("a", "root"), ("a", "daemon"), ("b", "nobody"), ("default", "nobody")] {
        rig.attempt(name, &json!({"run": "true", "user": user})).exits(3).prints("-user ");
    }
    let shared = rig.shared().display().to_string();
    rig.script("default", &format!("umask 077; echo x > {shared}/private"));
    let saving = |workdir: &str, run: &str| {
        rig.attempt("a", &json!({"workdir": workdir, "run": run, "artifacts": ["private"]}))
    };
    saving("sub", "touch private").exits(0);
    saving(&shared, "true").exits(3).prints("absolute `workdir`");
    saving("sub", &format!("cd ..; rmdir sub; ln -s {shared} sub")).exits(3).prints("hides this");
}

#[test]
fn worker_that_cannot_isolate_runs_only_trusted_namespaces() {
    let rig = teams();
    // Landlock is not used for a worker directory in the home.
    let home = [("HOME", rig.user.home.path().to_str().unwrap())];
    let _worker = rig.worker("w", &["--isolation", "landlock", "--trust-namespace", "a"], &home);
    assert_eq!(rig.script("a", "echo $HOME"), home[0].1);
    rig.attempt("b", &json!({"run": "true"})).exits(3).prints("--trust-namespace b");
}

#[test]
fn file_trigger_cannot_watch_the_home_of_default() {
    let rig = teams();
    let trigger = json!({"name": "in", "file": rig.home().join("*"), "poll": "1s"});
    let workflow = json!({"name": "w", "triggers": [trigger], "run": "true"});
    let file = rig.user.file("w.yaml", &workflow.to_string());
    rig.quorate(&format!("apply {file} --namespace a")).exits(0);
    rig.until("the trigger reports the path", || {
        let shown = rig.quorate("get workflow/w -o json --namespace a").exits(0);
        shown.out.contains("hides this path").then_some(())
    });
}

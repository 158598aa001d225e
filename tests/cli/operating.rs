//! Server settings for operators: the admin token file, scheduled backups, JSON logs and the limit
//! on open files.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::monitoring::metrics;
use crate::user::{Running, Server, User, until};

const PLAIN_TOKEN: &str = "Zq3LmT8vKw1RyB6nXe0JdH5sUa9PcF2g";

fn private_file(user: &User, name: &str, text: &str) -> String {
    let file = user.file(name, text);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    file
}

fn server_line(user: &User, flags: &str) -> String {
    let dir = user.home.path().join("data");
    format!("quorate server --listen 127.0.0.1:0 --data {} {flags}", dir.display())
}

/// Starts a server without `--dev`, with its output in the files `out` and `err`.
fn start(user: &mut User, flags: &str) -> Server {
    let mut command = user.command(&server_line(user, flags));
    let file = |name: &str| File::create(user.home.path().join(name)).unwrap();
    let child = command.stdin(Stdio::null()).stdout(file("out")).stderr(file("err")).spawn();
    let mut server = Server { child: child.unwrap(), url: String::new() };
    server.url = until("the server listens", || {
        Some(output(user, "out").strip_prefix("listening on ")?.split_once('\n')?.0.to_owned())
    });
    user.address.clone_from(&server.url);
    server
}

fn output(user: &User, name: &str) -> String {
    fs::read_to_string(user.home.path().join(name)).unwrap()
}

fn await_log(user: &User, name: &str, text: &str) {
    until(text, || output(user, name).contains(text).then_some(()));
}

#[test]
fn admin_token_from_a_file_works_and_stays_revoked_after_a_restart() {
    let mut user = User::new();
    let token = user.run("quorate token generate").exits(0).out;
    let file = private_file(&user, "token", &token);
    let flags = format!("--no-worker --admin-token-file {file}");
    let server = start(&mut user, &flags);
    user.run(&format!("quorate --token @{file} token create other --role admin")).exits(0);
    user.run(&format!("quorate --token @{file} token revoke admin")).exits(0);
    assert!(!(output(&user, "out") + &output(&user, "err")).contains(token.trim()));
    drop(server);

    let server = start(&mut user, &flags);
    await_log(&user, "err", "only sets a cluster's first token");
    user.run(&format!("quorate --token @{file} ls")).exits(8);
    drop(server);

    fs::remove_file(&file).unwrap();
    start(&mut user, &flags);
}

#[test]
fn cluster_that_never_stored_a_token_gets_the_one_in_the_file_at_a_restart() {
    let mut user = User::new();
    // Like a crash right after founding, this leaves a cluster without a token.
    let server = start(&mut user, "--no-worker --no-tokens");
    user.run("quorate variable set audited yes").exits(0);
    drop(server);
    let file = private_file(&user, "token", PLAIN_TOKEN);
    let _server = start(&mut user, &format!("--no-worker --admin-token-file {file}"));
    await_log(&user, "err", "accepts the admin token");
    user.run(&format!("quorate --token {PLAIN_TOKEN} token ls")).exits(0).prints("admin");
}

#[test]
fn unusable_admin_token_file_is_refused_before_a_cluster_is_founded() {
    let user = User::new();
    let run = |flags: String| user.run(&server_line(&user, &flags)).exits(1);
    let weak = private_file(&user, "weak", "hunter2");
    let ran = run(format!("--admin-token-file {weak}")).prints_stderr("quorate token generate");
    assert!(!ran.err.contains("hunter2"), "{ran:?}");
    let file = private_file(&user, "token", PLAIN_TOKEN);
    run(format!("--no-tokens --admin-token-file {file}")).prints_stderr("has no effect");
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    run(format!("--admin-token-file {file}")).prints_stderr("chmod");
    assert!(!user.home.path().join("data/identity").exists());
}

/// Lists the scheduled backups in a directory, oldest first.
fn backups(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|file| file.extension() == Some("snapshot".as_ref())).collect();
    files.sort();
    files
}

fn metric(server: &Server, name: &str) -> f64 {
    let (text, prefix) = (metrics(server), format!("quorate_{name} "));
    text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
}

fn await_metric(server: &Server, name: &str) {
    until(name, || (metric(server, name) > 0.0).then_some(()));
}

#[test]
fn scheduled_backups_rotate_keep_their_schedule_and_restore() {
    let mut user = User::new();
    let dir = user.home.path().join("backups");
    let flags = ["--backup-dir", dir.to_str().unwrap(), "--backup-keep", "1", "--backup-every"];
    let server = Server::start_with(&mut user, &[&flags[..], &["1s"]].concat());
    let notes = dir.join("notes.txt");
    fs::write(&notes, "not a backup").unwrap();
    let first = until("the first backup exists", || backups(&dir).into_iter().next());
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    until("a backup with the run replaces the first", || {
        let newest = backups(&dir).pop().filter(|_| !first.exists())?;
        let ran = user.run(&format!("quorate snapshot inspect {}", newest.display()));
        ran.out.contains("0 active, 1 finished").then_some(())
    });
    drop(server);
    let before = backups(&dir);
    let newest = before.last().unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&dir), mode(newest), notes.exists()), (0o700, 0o600, true));

    let server = Server::start_with(&mut user, &[&flags[..], &["1d"]].concat());
    await_metric(&server, "backup_last_success_timestamp_seconds");
    user.run("quorate submit hello --wait").exits(0);
    assert_eq!(backups(&dir), before, "a restart does not make a backup due");
    drop(server);

    let node = user.home.path().join("data");
    fs::rename(&node, user.home.path().join("lost")).unwrap();
    let line = format!("quorate snapshot restore {} --data {}", newest.display(), node.display());
    user.run(&line).exits(0);
    let _server = Server::start(&mut user);
    assert_eq!(user.run("quorate ls -q").exits(0).out.lines().count(), 1);
}

#[test]
fn failed_and_incomplete_backups_are_reported() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    user.run("quorate apply -f examples/project/etl.quorate.yaml").exits(0);
    let save = format!("quorate snapshot save {}", user.home.path().join("saved").display());
    assert!(!user.run(&save).exits(0).err.contains("incomplete"));
    drop(server);

    fs::remove_dir_all(user.home.path().join("data/bundles")).unwrap();
    let dir = user.home.path().join("backups");
    let obstacle = dir.join(".quorate-backup.partial");
    fs::create_dir_all(&obstacle).unwrap();
    let flags = ["--backup-dir", dir.to_str().unwrap(), "--backup-every", "2s"];
    let server = Server::start_with(&mut user, &flags);
    user.run(&save).exits(0).prints_stderr("warning: the backup is incomplete: it lacks 1 bundle");
    await_metric(&server, "backup_failures_total");
    assert!(metric(&server, "backup_last_success_timestamp_seconds") < 1.0);

    fs::remove_dir(obstacle).unwrap();
    await_metric(&server, "backup_incomplete");
    drop(server);
    let file = backups(&dir).pop().unwrap().display().to_string();
    assert!(file.ends_with("Z.incomplete.snapshot"), "{file}");
    user.run(&format!("quorate snapshot inspect {file} -o json"))
        .exits(0)
        .prints("missing_bundles");
}

/// Parses the complete lines of a JSON log.
#[track_caller]
fn records(log: &str) -> Vec<Value> {
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let parse = |line: &str| {
        let record: Value =
            serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
        let keys = ["timestamp", "level", "target"];
        assert!(keys.iter().all(|key| record[key].is_string()), "{line}");
        record
    };
    lines.map(parse).collect()
}

/// Returns the arguments of a keeper of this user's server.
fn keeper_arguments(user: &User) -> Option<String> {
    let home = user.home.path().file_name().unwrap().to_str().unwrap();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let mut lines = processes.filter_map(|one| fs::read_to_string(one.path().join("cmdline")).ok());
    lines.find(|line| line.starts_with("quorate\0keeper\0") && line.contains(home))
}

#[test]
fn json_log_covers_the_banner_the_keeper_and_the_worker() {
    let mut user = User::new();
    let _server = start(&mut user, "--tls --log-format json");
    await_log(&user, "err", "--cluster-key");
    let keeper = until("a keeper runs", || keeper_arguments(&user));
    assert!(keeper.contains("--log-format\0json"), "{keeper:?}");
    let log = records(&output(&user, "err"));
    let says = |text: &str| log.iter().any(|record| record["message"].to_string().contains(text));
    assert!(says("--ca-fingerprint") && says("serving"), "{log:?}");

    let missing = user.home.path().join("missing").display().to_string();
    let config = user.file("bad.toml", "log_format = 'json'\nslots = 'many'\n");
    for (line, message) in [
        (format!("server --config {config}"), "invalid configuration file"),
        (format!("worker --log-format json --cluster-key {missing}"), "could not read key file"),
        (format!("keeper --log-format json --containment pgroup --dir {missing}"), "keeper"),
    ] {
        let last = records(&user.run(&format!("quorate {line}")).exits(1).err).pop().unwrap();
        assert_eq!(last["level"], "ERROR", "{last}");
        assert!(last["message"].as_str().unwrap().contains(message), "{last}");
    }
}

#[test]
fn log_filter_selects_a_module_by_its_released_path() {
    let user = User::new();
    let file = user.file("a.quorate.yaml", "tasks:\n  - id: a\n    run: 'true'\n");
    let mut command = user.command(&format!("quorate run {file}"));
    let output = command.env("QUORATE_LOG", "quorate::server::leader=info").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && log.contains("leading") && !log.contains("serving"),
        "{log}"
    );
}

/// Returns a command that runs `quorate` with a soft limit of 300 open files.
fn with_few_files(user: &User, words: &str) -> Command {
    let mut command = user.program("sh");
    command.args(["-c", r#"ulimit -Sn 300 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_quorate")]);
    command.args(words.split(' ')).current_dir(user.home.path()).stdin(Stdio::null());
    command
}

#[test]
fn server_and_worker_raise_their_file_limit_but_not_that_of_tasks() {
    let mut user = User::new();
    let mut command = with_few_files(&user, "server --dev --listen 127.0.0.1:0 --label on=server");
    let server = Server::of(&mut user, &mut command);
    let worker = Running::of(&mut with_few_files(&user, "worker --name w --label on=worker"));
    for (place, pid) in [("server", server.child.id()), ("worker", worker.child.id())] {
        let task =
            format!("{{id: a, runs_on: {{'on': {place}}}, run: 'echo limit=$(ulimit -Sn).'}}");
        let file = user.file("limit.yaml", &format!("tasks: [{task}]\n"));
        user.run(&format!("quorate submit {file} --wait")).exits(0);
        user.run("quorate logs @last").exits(0).prints("limit=300.");
        let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        let columns: Vec<_> = line.split_whitespace().collect();
        assert_eq!(columns[0], columns[1], "{place}");
    }
}

#[test]
fn min_free_disk_decides_whether_runs_are_accepted() {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--min-free-disk", "1000Ti"]);
    await_metric(&server, "storage_state");
    let refused = user.run("quorate submit examples/hello.quorate.yaml");
    assert!(refused.err.contains("lower its --min-free-disk"), "{}", refused.err);
    drop(server);

    let _server = Server::start_with(&mut user, &["--min-free-disk", "64Mi"]);
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
}

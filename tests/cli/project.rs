//! The example project, and the environment in which tasks run.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_support::skip::{missing, skipped};

use crate::user::{Running, Server, User, until};

const SUMMARY: &str = "33 of 247 countries and territories have more than one time zone.";

/// Copies the example project and returns the copy.
fn copy_example(user: &User) -> PathBuf {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/project");
    let copy = user.home.path().join("project");
    assert!(Command::new("cp").arg("-r").args([&example, &copy]).status().unwrap().success());
    copy
}

/// Returns whether `python3` can import a module.
fn has_python(module: &str) -> Option<()> {
    let output = Command::new("python3").args(["-c", &format!("import {module}")]).output();
    let works = output.is_ok_and(|output| output.status.success());
    works.then_some(()).or_else(|| missing(&format!("python3 with {module}")))
}

#[test]
fn the_example_project_runs_locally() {
    let user = User::new();
    let database = user.home.path().join("zones.db");
    let line = "quorate run examples/project/etl.quorate.yaml";
    user.run(line).exits(0).prints(SUMMARY).prints("| United States | 29 |");
    user.run(&format!("{line} -p warehouse=sqlite:{}", database.display())).exits(0);
    assert!(database.is_file());
    user.run("quorate validate --strict examples/project").exits(0);
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn the_python_task_of_the_example_runs_in_a_virtual_environment() {
    let Some(()) = has_python("ensurepip, zoneinfo") else { return skipped() };
    let user = User::new();
    let project = copy_example(&user);
    // Tests have no package index. The script then uses the system's time zone rules.
    fs::write(project.join("requirements.txt"), "# nothing\n").unwrap();
    let (project, out) = (project.display(), user.home.path().join("out"));
    let flags = format!("-p python=true --logical-time 2026-01-15 --artifacts {}", out.display());
    user.run(&format!("quorate run {project}/etl.quorate.yaml {flags}")).exits(0);
    let offsets = fs::read_to_string(out.join("offsets/offsets.csv")).unwrap();
    assert!(offsets.contains("\nNP,Asia/Kathmandu,+0545\n"), "{offsets}");
}

/// Starts three servers, whose workers have the labels `node=n0` to `node=n2`.
fn three_nodes(user: &mut User) -> Vec<Server> {
    let mut servers: Vec<Server> = Vec::new();
    for node in 0..3 {
        let folder = user.home.path().join(format!("n{node}"));
        let mut command = user.command(&format!(
            "quorate server --no-tokens --listen 127.0.0.1:0 --name n{node} --label node=n{node} \
             --data {}",
            folder.display()
        ));
        if let Some(first) = servers.first() {
            command.args(["--join", first.url.trim_start_matches("http://")]);
        }
        servers.push(Server::of(user, command.current_dir(user.temporary())));
    }
    until("three nodes vote", || {
        let members = user.run("quorate cluster members --no-headers").out;
        (members.lines().filter(|line| !line.contains("learner")).count() == 3).then_some(())
    });
    servers
}

#[test]
fn the_example_project_runs_on_three_nodes_without_its_folder() {
    let mut user = User::new();
    let _servers = three_nodes(&mut user);
    let project = copy_example(&user);
    let file = project.join("etl.quorate.yaml");
    let mut source = fs::read_to_string(&file).unwrap();
    let placements = [("extract", "n0"), ("count", "n1"), ("report", "n2")];
    for (task, node) in placements {
        let id = format!("  - id: {task}\n");
        source = source.replace(&id, &format!("{id}    runs_on: {{node: {node}}}\n"));
    }
    fs::write(&file, source).unwrap();
    user.run(&format!("quorate apply -f {}", project.display())).exits(0);
    fs::remove_dir_all(&project).unwrap();

    user.run("quorate submit time-zones --wait").exits(0);
    let tasks = user.run("quorate ls tasks @last").exits(0).out;
    for (task, node) in placements {
        let row = tasks.lines().find(|line| line.starts_with(task)).unwrap();
        assert!(row.split_whitespace().any(|cell| cell == node), "{tasks}");
    }
    user.run("quorate artifacts get @last report.md --stdout").exits(0).prints(SUMMARY);
    user.run("quorate describe time-zones")
        .exits(0)
        .prints("(8 files, ")
        .prints("File         scripts/count.sh (")
        .prints("executable");
    user.run("quorate describe @last").exits(0).prints("Bundle ");
}

#[test]
fn a_script_beside_the_workflow_runs_once_it_is_in_files() {
    let user = User::new();
    let script = user.file("greet.sh", "#!/bin/sh\necho greetings\n");
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
    let file = user.file("greet.yaml", "run: ./greet.sh\n");
    let failed = user.run(&format!("quorate run {file}")).exits(1);
    failed.prints_stderr("greet.sh").prints_stderr("`files`");
    user.file("greet.yaml", "files: [greet.sh]\nrun: ./greet.sh\n");
    user.run(&format!("quorate run {file}")).exits(0).prints("greetings");
}

#[test]
fn env_values_stay_literal_and_path_extends_the_search_path() {
    let user = User::new();
    let text = "env: {OUT: $HOME/out}\nrun: echo \"to $OUT\"\n";
    let file = user.file("literal.yaml", text);
    user.run(&format!("quorate run {file}")).exits(1).prints_stderr("`$HOME` is not expanded");
    user.file("literal.yaml", &format!("{text}accept_warnings: literal-env-variable"));
    user.run(&format!("quorate run {file}")).exits(0).prints("to $HOME/out");

    fs::create_dir(user.home.path().join("bin")).unwrap();
    let tool = user.file("bin/tool", "#!/bin/sh\necho from the tool\n");
    fs::set_permissions(tool, fs::Permissions::from_mode(0o755)).unwrap();
    let file = user.file("path.yaml", "files: [bin/]\npath: [bin]\nrun: cd /; tool | cat\n");
    user.run(&format!("quorate run {file}")).exits(0).prints("from the tool");
}

#[test]
fn tasks_know_their_user() {
    let user = User::new();
    let file = user.file("who.yaml", "run: echo \"<$USER> <$LOGNAME>\"\n");
    let name = Running::of(Command::new("id").arg("-un")).ends().exits(0).word();
    let mut command = user.command(&format!("quorate run {file}"));
    let ran = Running::of(command.env_remove("USER").env_remove("LOGNAME")).ends();
    ran.exits(0).prints(&format!("<{name}> <{name}>"));
}

#[test]
fn python_output_reaches_the_log_before_the_task_ends() {
    let Some(()) = has_python("time") else { return skipped() };
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let source = "shell: python\nrun: |\n  import time\n  print('halfway')\n  time.sleep(600)\n";
    user.run(&format!("quorate submit {}", user.file("slow.yaml", source))).exits(0);
    until("the line is logged", || {
        user.run("quorate logs @last").out.contains("halfway").then_some(())
    });
    user.run("quorate cancel @last --force").exits(0);
    user.run("quorate wait @last").exits(4);
    user.run("quorate logs @last").exits(0).prints("halfway");
}

#[test]
fn a_setup_script_is_kept_until_it_is_replaced_or_removed() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let setup = user.file("setup.sh", "export TOOL=\"$BASE/tool\"\n");
    user.run(&format!("quorate environment set tools --setup @{setup}")).exits(0);
    user.run("quorate env set tools BASE=/opt").exits(0);
    user.run("quorate environment get tools").exits(0).prints("BASE=/opt\n").prints("export TOOL");
    user.run("quorate environment ls").exits(0).prints("BASE (setup script)");
    let file = user.file("use.yaml", "environment: tools\nrun: echo \"<${TOOL:-}>\"\n");
    let logged = || {
        user.run(&format!("quorate submit {file} --wait")).exits(0);
        user.run("quorate logs @last").exits(0)
    };
    logged().prints("</opt/tool>");
    user.run("quorate environment set tools --unset-setup").exits(0);
    assert_eq!(user.run("quorate environment get tools").exits(0).out, "BASE=/opt\n");
    logged().prints("<>");
}

#[test]
fn an_unsaved_run_shows_no_version() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run("quorate submit examples/hello.quorate.yaml --no-save --wait").exits(0);
    user.run("quorate describe").exits(0).prints("hello (not saved)");
    assert!(!user.run("quorate ls -o wide").exits(0).out.contains("v0"));
}

//! Project files: what is shipped, and which version uses it.

use super::Repo;
use crate::user::{Server, User};

const ETL: (&str, &str) = ("etl/etl.yaml", "files: [scripts/]\nrun: ./scripts/job.sh\n");

#[test]
fn each_version_runs_its_own_files() {
    let repo = Repo::with_server(&[ETL, ("etl/scripts/job.sh", "#!/bin/sh\necho first\n")]);
    repo.run("quorate apply etl --dry-run").exits(0).prints("v1       yes");
    assert!(!repo.run("quorate api /v1/bundles").exits(0).out.contains("\"id\""));
    repo.run("quorate apply etl").exits(0).prints_stderr("uploaded 1 file of etl");
    let again = repo.run("quorate apply etl").exits(0).prints("v1       no");
    assert!(!again.err.contains("uploaded"), "{again:?}");
    assert_eq!(repo.run("quorate diff etl/etl.yaml").exits(0).out, "");

    repo.write("etl/scripts/job.sh", "#!/bin/sh\necho second\n");
    repo.write("etl/scripts/new.txt", "");
    repo.run("quorate diff etl/etl.yaml")
        .exits(1)
        .prints("scripts/job.sh")
        .prints("scripts/new.txt");
    repo.run("quorate apply etl --dry-run").exits(0).prints("v2       yes");
    repo.run("quorate submit etl/etl.yaml --watch").exits(0).prints("second");
    repo.run("quorate diff etl@1 etl@2").exits(1).prints("scripts/job.sh");
    repo.run("quorate submit etl --version 1 --watch").exits(0).prints("first");
    repo.run("quorate restore etl 1").exits(0).prints("v3       yes");
    repo.run("quorate submit etl --watch").exits(0).prints("first");
}

#[test]
fn the_whole_directory_is_shipped_without_ignored_files() {
    let repo = Repo::new(&[
        ("list.yaml", "files: .\nrun: find . -type f | LC_ALL=C sort | xargs\n"),
        (".git/HEAD", ""),
        (".git/info/exclude", "kept.txt"),
        ("../config/git/ignore", "kept.txt"),
        (".gitignore", "*.log"),
        (".quorateignore", "notes/\n.*ignore"),
        ("a.log", ""),
        ("notes/b.md", ""),
        ("数据/kept.txt", ""),
    ]);
    repo.run("quorate run list.yaml").exits(0).prints("| ./list.yaml ./数据/kept.txt\n");
    assert_eq!(repo.user.leftovers(), Vec::<std::path::PathBuf>::new());
}

#[test]
fn entries_that_cannot_be_shipped_are_errors_at_their_position() {
    let repo = Repo::new(&[("outside.txt", ""), ("etl/lib/a.py", "")]);
    std::os::unix::fs::symlink("../../outside.txt", repo.dir.join("etl/lib/link")).unwrap();
    for (entry, problem) in [
        ("scirpts/", "does not exist"),
        ("'*.sql'", "matches no files"),
        ("lib", "outside the project"),
    ] {
        repo.write("etl/w.yaml", &format!("run: 'true'\nfiles: [{entry}]\n"));
        repo.run("quorate validate etl").exits(1).prints(problem).prints("etl/w.yaml:2:9");
        repo.run("quorate run etl/w.yaml").exits(1).prints_stderr(problem);
    }
    repo.write("etl/w.yaml", "run: 'true'\nfiles: [../outside.txt]\n");
    repo.run("quorate validate etl").exits(1).prints("1 error");
}

#[test]
fn a_project_over_the_limit_names_its_largest_files_and_changes_nothing() {
    let mut user = User::new();
    let server = Server::start_in(&mut user, &[], &[("QUORATE_BUNDLE_MAX_SIZE", "1Mi")]);
    let dump = "x".repeat(2 << 20);
    let files =
        [("a.yaml", "run: 'true'"), ("b.yaml", "files: .\nrun: 'true'"), ("dump.csv", &dump)];
    let repo = Repo::create(user, Some(server), &files);
    let refused = repo.run("quorate apply .").exits(1);
    refused.prints_stderr("over the limit of 1.0 MiB; the largest are dump.csv (2.0 MiB), b.yaml");
    assert_eq!(repo.stored(), "");
}

#[test]
fn script_that_is_not_shipped_is_an_error() {
    let repo = Repo::new(&[("w.yaml", "run: ./job.sh\n"), ("job.sh", "#!/bin/sh\n")]);
    repo.run("quorate validate w.yaml").exits(1).prints("`job.sh` is not in `files`");
    repo.run("quorate run w.yaml").exits(1).prints_stderr("`job.sh` is not in `files`");
    repo.write("w.yaml", "files: ['*.sh']\nrun: ./job.sh\n");
    repo.run("quorate validate w.yaml --strict").exits(0).prints("1 task, 1 file");
}

#[test]
fn credentials_are_shipped_only_by_name() {
    let key =
        format!("-----BEGIN {0}-----\n{1}\n-----END {0}-----\n", "PRIVATE KEY", "A".repeat(64));
    let workflow = ("w.yaml", "files: .\nrun: 'true'\n");
    let repo = Repo::new(&[workflow, (".env", "A=1"), (".env.example", "A="), ("deploy", &key)]);
    repo.run("quorate validate .").exits(1).prints("would ship `.env`, `deploy`, which may hold");
    repo.run("quorate run w.yaml").exits(0);
    repo.write("named.yaml", "files: [., .env, deploy]\nrun: 'true'\n");
    repo.run("quorate validate named.yaml --strict").exits(0);
    repo.write(".quorateignore", ".env\ndeploy\n");
    repo.run("quorate validate . --strict").exits(0);
}

#[test]
fn a_new_project_is_valid_and_runs() {
    let repo = Repo::new(&[("taken/.quorateignore", "mine")]);
    repo.run("quorate init --project sales").exits(0).prints_stderr("sales/sales.quorate.yaml");
    repo.run("quorate validate -R --strict sales").exits(0).prints("project file, 1 setting");
    repo.run("quorate fmt --check sales").exits(0);
    repo.run("quorate run sales/sales.quorate.yaml").exits(0).prints("total: 250 EUR");
    repo.run("quorate run .").exits(1).prints_stderr("name one workflow file");
    repo.run("quorate init --project taken").exits(7).prints_stderr("already exists");
    assert_eq!(std::fs::read_dir(repo.dir.join("taken")).unwrap().count(), 1);
}

#[test]
fn cache_of_compiled_files_hides_no_change_and_is_not_shipped() {
    let repo = Repo::with_server(&[("w.yaml", "files: .\nrun: find . -type f; echo one\n")]);
    let apply = || {
        let mut command = repo.user.command("quorate apply -R . -o json");
        command.current_dir(&repo.dir).env("XDG_CACHE_HOME", repo.dir.join(".cache"));
        crate::user::Running::of(&mut command).ends().exits(0)
    };
    apply().prints("\"changed\": true");
    assert_eq!(std::fs::read_dir(repo.dir.join(".cache/quorate/compiled")).unwrap().count(), 2);
    apply().prints("\"changed\": false");
    repo.write("w.yaml", "files: .\nrun: find . -type f; echo two\n");
    apply().prints("\"version\": 2");
    repo.run("quorate submit w --wait").exits(0);
    let log = repo.run("quorate logs @last").exits(0).prints("two").prints("w.yaml");
    assert!(!log.out.contains(".cache"), "{}", log.out);
}

//! The git commit of a version, and the console's view of its source and its changes.

use std::io::Write as _;
use std::net::TcpStream;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::{Value, json};

use super::Repo;

pub(super) fn git(repo: &Repo, words: &str) -> String {
    let mut git = repo.user.program("git");
    git.args(["-c", "user.name=ann", "-c", "user.email=ann@example.com"]).args(words.split(' '));
    let output = git.current_dir(&repo.dir).output().expect("git runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn commit(repo: &Repo) -> String {
    git(repo, "add .");
    git(repo, "commit -m change");
    git(repo, "rev-parse HEAD")
}

/// Returns the version and the commit of the workflow `etl`.
fn latest(repo: &Repo) -> Value {
    let shown = repo.run("quorate api /v1/workflows/etl").exits(0).out;
    let view: Value = serde_json::from_str(&shown).expect("the API returns JSON");
    json!([view["version"], view["commit"]])
}

fn apply(repo: &Repo) -> Value {
    repo.run("quorate apply .").exits(0);
    latest(repo)
}

fn page(repo: &Repo, path: &str) -> String {
    let address = repo.user.address.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).expect("the server listens");
    write!(stream, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").expect("the server reads");
    std::io::read_to_string(stream).expect("a page is text")
}

#[test]
fn version_records_the_commit_that_has_its_files() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let repo = Repo::with_server(&[
        ("etl.quorate.yaml", "files: [lib]\nrun: sh lib/a.sh"),
        ("lib/a.sh", "echo 1"),
    ]);
    git(&repo, "init");
    git(&repo, "add lib");
    assert_eq!(apply(&repo), json!([1, null]));
    let first = commit(&repo);
    repo.write("notes.txt", "not shipped");
    assert_eq!(apply(&repo), json!([1, first]));
    let second = commit(&repo);
    assert_eq!(apply(&repo), json!([1, first]));

    repo.write("lib/b.sh", "echo uncommitted");
    git(&repo, "add lib");
    assert_eq!(apply(&repo), json!([2, format!("{second}-dirty")]));
    let third = commit(&repo);
    assert_eq!(apply(&repo), json!([2, third]));
    for (version, path) in [(3, "lib/a.sh"), (4, "etl.quorate.yaml")] {
        repo.write(path, "run: echo edited");
        assert_eq!(apply(&repo), json!([version, format!("{third}-dirty")]));
        git(&repo, "checkout .");
    }
    git(&repo, "rm lib/b.sh");
    assert_eq!(apply(&repo), json!([5, format!("{third}-dirty")]));

    repo.run("quorate api post /v1/workflows/etl/versions/2/restore").exits(0);
    assert_eq!(latest(&repo), json!([6, third]));
    repo.run("quorate describe workflow/etl").exits(0).prints(&third);
    let shown = page(&repo, "/workflows/etl/versions");
    assert!(shown.contains(&first) && shown.contains("with uncommitted changes"), "{shown}");
}

#[test]
fn console_shows_the_changed_lines_of_scripts_as_text() {
    let repo = Repo::with_server(&[]);
    for word in ["old", "<new>"] {
        repo.write("etl.quorate.yaml", &format!("files: [lib]\nrun: |\n  date\n  # run {word}\n"));
        repo.write("lib/a b.sh", &format!("far away\n1\n2\n3\nfile {word}\n"));
        repo.write("lib/image", &format!("\0binary {word}"));
        apply(&repo);
    }
    let shown = page(&repo, "/workflows/etl/versions");
    for line in
        ["<del>-  # run old</del>", "<del>-file old</del>", "<ins>+file &#60;new&#62;</ins>"]
    {
        assert!(shown.contains(line), "{line}: {shown}");
    }
    assert!(shown.contains("files.lib/image"), "{shown}");
    assert!(["far away", "binary old", "<new>"].iter().all(|it| !shown.contains(it)), "{shown}");
}

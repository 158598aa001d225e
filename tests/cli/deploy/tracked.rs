//! In a git repository, a deploy uploads what git tracks and what the author names.

use std::os::unix::fs::symlink;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::Repo;
use super::provenance::git;

const LIST: &str = "run: find . -type f | LC_ALL=C sort | xargs";

fn repository() -> Repo {
    let repo = Repo::with_server(&[
        (".gitignore", "*.csv\nlib/\ndist/\n"),
        ("etl/.quorateignore", "notes.md\n.quorateignore\n*.yaml\n"),
    ]);
    let write = |names: &str| names.split(' ').for_each(|it| repo.write(&format!("etl/{it}"), ""));
    write("a.py seed.csv notes.md lib/b.py");
    symlink("profiles.yml", repo.dir.join("etl/link")).unwrap();
    git(&repo, "init");
    git(&repo, "add --force .");
    write("profiles.yml new/c.py dump.csv lib/local.py dist/app.jar");
    repo
}

#[test]
fn folder_ships_what_git_tracks_and_what_is_named() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let repo = repository();
    for (command, files, shipped) in [
        ("submit --watch", ".", "./a.py ./lib/b.py ./seed.csv"),
        ("submit --watch", "'**/*.py'", "./a.py ./lib/b.py"),
        ("submit --watch", "lib, dist, profiles.yml", "./dist/app.jar ./lib/b.py ./profiles.yml"),
        ("run", ".", "./a.py ./lib/b.py ./link ./new/c.py ./profiles.yml ./seed.csv"),
    ] {
        repo.write("etl/w.yaml", &format!("files: [{files}]\n{LIST}\n"));
        let ran = repo.run(&format!("quorate {command} etl/w.yaml")).exits(0);
        assert!(
            ran.out.lines().any(|it| it.trim_start_matches(|c| c != '.') == shipped),
            "{ran:?}"
        );
    }
    let listed = r#"what git does not track: "link", "new", "profiles.yml""#;
    repo.run("quorate apply etl/w.yaml").exits(0).prints_stderr(listed);
}

#[test]
fn use_of_an_untracked_file_stops_the_deploy() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let repo = repository();
    repo.write("etl/all.sh", "for file in *.yml; do echo $file; done");
    for (text, advice) in [
        ("files: [.]\nrun: python3 new/c.py", "git add new/c.py"),
        ("files: [.]\nrun: python3 a.py --config profiles.yml", "git add profiles.yml"),
        ("files: [.]\nrun: cat *.yml", "git add profiles.yml"),
        ("files: [.]\nrun: cat new/*.py", "git add new"),
        ("files: [.]\nrun: cd new; cat *.py", "git add new"),
        ("files: [., all.sh]\nrun: bash all.sh", "git add profiles.yml"),
        ("files: [new]\nrun: 'true'", "git add new/c.py"),
    ] {
        repo.write("etl/w.yaml", text);
        repo.run("quorate apply etl/w.yaml").exits(1).prints_stderr(advice);
    }
    assert_eq!(repo.run("quorate api /v1/bundles").exits(0).out.matches("\"id\"").count(), 0);
    git(&repo, "add etl/new");
    repo.run("quorate apply etl/w.yaml").exits(0);
}

#[test]
fn incomplete_checkout_is_refused() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 9\n";
    let repo = Repo::new(&[("data/rows.csv", pointer), ("vendor/own.py", "")]);
    std::fs::create_dir(repo.dir.join("vendor/lib")).unwrap();
    git(&repo, "init");
    git(&repo, "add .");
    git(&repo, &format!("update-index --add --cacheinfo 160000,{},vendor/lib", "1".repeat(40)));
    for (folder, advice) in [("data", "git lfs pull"), ("vendor", "git submodule update --init")] {
        repo.write("w.yaml", &format!("files: [{folder}]\nrun: 'true'"));
        repo.run("quorate validate w.yaml").exits(1).prints(advice);
    }
}

#[test]
fn list_of_exceptions_ships_nothing_that_git_leaves_out() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let repo = repository();
    repo.write("etl/.quorateignore", "*\n!*.csv\n");
    repo.write("etl/w.yaml", &format!("files: [.]\n{LIST}\n"));
    let ran = repo.run("quorate submit --watch etl/w.yaml").exits(0);
    assert!(ran.out.contains("./seed.csv") && !ran.out.contains("dump.csv"), "{ran:?}");
}

#[test]
fn folder_with_a_key_of_the_cluster_is_refused() {
    let repo = Repo::with_server(&[("w.yaml", "files: [conf]\nrun: 'true'"), ("conf/a.txt", "")]);
    repo.run("quorate secret new-key conf/secret.keys").exits(0);
    repo.run("quorate apply w.yaml").exits(1).prints_stderr("[shipped-credentials]");
}

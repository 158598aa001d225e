//! Runs `.ci/soak` in a small repository whose checks only write a ledger.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::packaging::git;
use super::root;

/// Fails if its name is in the file `target/broken`.
const CHECK: &str =
    "#!/bin/sh\necho ${0##*/} >>target/ledger\n! grep -qsx ${0##*/} target/broken\n";

const STEPS: &str = "\n)\nstep_api() { scripts/api; }\nsteps=(api fuzz mutants)\n";

pub(super) fn write(folder: &Path, name: &str, text: &str) {
    let path = folder.join(name);
    fs::create_dir_all(path.parent().expect("it is in a folder")).expect("a folder can be created");
    fs::write(&path, text).expect("the file can be written");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the mode can be set");
}

/// Replaces the steps of `.ci/soak` with three that call a script.
fn repository() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder can be created");
    for name in [".ci/soak", ".ci/record.sh", ".ci/steps.sh", ".ci/env.sh", ".gitignore"] {
        let text = fs::read_to_string(root().join(name)).expect("the file can be read");
        write(folder.path(), name, &text.replace("\n)\n", STEPS));
    }
    write(folder.path(), ".ci/install", "#!/bin/sh\n");
    write(folder.path(), ".ci/passed", "");
    write(folder.path(), "src/main.rs", "");
    for name in ["api", "fuzz", "mutants"] {
        write(folder.path(), &format!("scripts/{name}"), CHECK);
    }
    for line in ["init --quiet", "add .", "commit --quiet -m first"] {
        git(folder.path(), line);
    }
    folder
}

/// Returns whether the tier passed, the checks that ran, and the last line of the output.
fn full(folder: &Path, steps: &[&str]) -> (bool, String, String) {
    write(folder, "target/ledger", "");
    let mut command = Command::new("bash");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    let output = command.arg(folder.join(".ci/soak")).args(steps).output().expect("bash runs");
    let ran = fs::read_to_string(folder.join("target/ledger")).expect("the ledger exists");
    let last = String::from_utf8_lossy(&output.stdout).lines().last().map(str::to_owned);
    (output.status.success(), ran.trim().replace('\n', " "), last.unwrap_or_default())
}

#[test]
fn full_tier_runs_only_the_steps_that_have_not_passed() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let folder = repository();
    let folder = folder.path();
    let commit = git(folder, "rev-parse HEAD");
    let done = format!("all steps have passed; the product is at {commit}");
    let open = |steps: &str| format!("not yet passed: {steps}");

    assert_eq!(full(folder, &["api"]), (true, "api".into(), open("fuzz mutants")));
    write(folder, "target/broken", "fuzz\n");
    assert_eq!(full(folder, &[]), (false, "fuzz mutants".into(), open("fuzz")));
    write(folder, "target/broken", "api\n");
    assert_eq!(full(folder, &[]), (true, "fuzz".into(), done.clone()));
    assert_eq!(full(folder, &[]), (true, String::new(), done));
    // A later failure withdraws the pass.
    assert_eq!(full(folder, &["api"]), (false, "api".into(), open("api")));

    write(folder, "target/broken", "");
    write(folder, "src/new.rs", "");
    let (_, ran, last) = full(folder, &[]);
    assert_eq!(ran, "api");
    assert!(last.starts_with("nothing was recorded"), "{last}");
    git(folder, "add .");
    git(folder, "commit --quiet -m second");
    assert_eq!(full(folder, &[]).1, "api");
    let (second, record) = (git(folder, "rev-parse HEAD"), folder.join(".ci/passed"));
    let record = std::fs::read_to_string(record).unwrap();
    assert!(record.ends_with(&format!("fuzz {commit}\napi {second}\n")), "{record}");
}

#[test]
fn committed_record_holds_in_another_clone() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let folder = repository();
    let folder = folder.path();
    let commit = git(folder, "rev-parse HEAD");
    full(folder, &["api"]);
    for name in ["docs/figures.md", "src/cli/tests/new.rs", "api/README.md"] {
        write(folder, name, "");
    }
    for line in ["add .", "commit --quiet -m record", "clone --quiet . target/clone"] {
        git(folder, line);
    }

    let done = format!("all steps have passed; the product is at {commit}");
    assert_eq!(full(&folder.join("target/clone"), &[]), (true, "fuzz mutants".into(), done));
}

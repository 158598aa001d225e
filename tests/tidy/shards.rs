//! Checks that every suite runs somewhere, and how `.ci/run` chooses its shards.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::packaging::{git, manifest};
use super::resume::write;
use super::{assert_none, root};

/// Lets the shards take turns, as the end of `.ci/run` does.
const TIER: &str = r#"set -euo pipefail
source .ci/steps.sh
source .ci/shards.sh
for shard in "${shards[@]}"; do eval "step_$shard() { run_shard $shard; }"; done
begin ''
take_turns"#;

/// Stands in for `scripts/test`. Fails if its suite is in the file `target/broken`.
const SUITE: &str =
    "#!/bin/sh\necho $1 >>target/ledger\necho tests: 1 passed\n! grep -qsx $1 target/broken\n";

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).expect("the file can be read")
}

/// The words of each row of the table.
fn shards() -> Vec<Vec<String>> {
    let text = read(".ci/shards.sh");
    let rows = text.lines().skip_while(|line| *line != "SHARDS='").skip(1);
    let rows = rows.take_while(|line| *line != "'");
    rows.map(|row| row.split_whitespace().map(str::to_owned).collect()).collect()
}

#[test]
fn every_system_suite_is_in_the_test_script_and_in_ci() {
    let manifest = manifest(root());
    let targets = manifest["test"].as_array().expect("there are test targets").iter();
    let mut suites: Vec<&str> =
        targets.filter(|it| it["test"] == false).filter_map(|it| it["name"].as_str()).collect();
    let list = format!("system_suites=({})", suites.join(" "));
    assert!(read("scripts/test").contains(&list), "scripts/test needs {list}");

    suites.retain(|suite| *suite != "cluster");
    suites.extend(["python", "airflow"]);
    assert_eq!(shards().iter().map(|row| &row[0]).collect::<Vec<_>>(), suites);
    let list = format!("[common, {}]", suites.join(", "));
    assert!(read(".github/workflows/ci.yml").contains(&list), "the workflow needs {list}");
}

#[test]
fn every_path_of_an_area_exists() {
    let paths = shards().into_iter().flat_map(|row| row.into_iter().skip(2));
    let missing = paths.filter(|path| !root().join(path).exists());
    assert_none(missing.map(|path| format!(".ci/shards.sh: {path} does not exist")));
}

/// Commits a change to a file. Returns whether the run passed, and the shards that ran.
fn change(folder: &Path, file: &str, minutes: &str) -> (bool, String) {
    write(folder, file, &git(folder, "rev-parse HEAD"));
    git(folder, "add .");
    git(folder, "commit --quiet -m change");
    write(folder, "target/ledger", "");
    let mut command = Command::new("bash");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.args(["-c", TIER]).env("QUORATE_CI_MINUTES", minutes).current_dir(folder);
    let has_passed = command.output().expect("bash runs").status.success();
    let ran = fs::read_to_string(folder.join("target/ledger")).expect("the ledger exists");
    (has_passed, ran.trim().to_owned())
}

#[test]
fn shards_take_turns_and_a_change_or_a_failure_goes_first() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let folder = tempfile::tempdir().expect("a folder can be created");
    let folder = folder.path();
    for name in [".ci/shards.sh", ".ci/steps.sh", ".ci/env.sh", ".gitignore"] {
        write(folder, name, &read(name));
    }
    write(folder, "scripts/test", SUITE);
    for line in ["init --quiet", "add .", "commit --quiet -m first"] {
        git(folder, line);
    }

    let turns: Vec<_> = shards().iter().map(|_| change(folder, "LICENSE", "0")).collect();
    assert!(shards().iter().all(|row| turns.contains(&(true, row[0].clone()))), "{turns:?}");
    assert_eq!(change(folder, "LICENSE", "0"), turns[0]);

    assert_eq!(change(folder, "api/ui/app.js", "0"), (true, "console".into()));
    write(folder, "target/broken", "console\n");
    assert_eq!(change(folder, "api/ui/app.js", "0"), (false, "console".into()));
    write(folder, "target/broken", "");
    assert_eq!(change(folder, "LICENSE", "0"), (true, "console".into()));
    assert_eq!(change(folder, "LICENSE", "60").1.lines().count(), shards().len());
}

//! Checks that the tests build the product with the features that users get.
//!
//! Cargo merges the features that test dependencies ask for into the product's own. A test would
//! then pass on code that is never shipped, and `cargo test` would compile the product again.

use std::collections::BTreeSet;
use std::process::Command;

use super::{assert_none, root};

/// Returns each package of a build, as a line with its features.
fn packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--frozen", "--color=never", "--prefix=none", "--format={p} [{f}]"]);
    let output = command.args(arguments).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
    lines.lines().map(str::to_owned).collect()
}

#[test]
fn product_gets_no_feature_from_a_test_dependency() {
    // Macros and build scripts have their own copy of a library. With them in the list, that copy
    // could hide a change to the product's.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let shipped = packages(&["--edges", edges, "--package=quorate"]);
        let tested = packages(&["--edges", &format!("{edges},dev")]);
        assert!(shipped.len() > 100, "found only {shipped:?}");
        assert_none(shipped.difference(&tested).map(|line| {
            let package = line.split('[').next().unwrap_or_default();
            let other: Vec<_> = tested.iter().filter(|it| it.starts_with(package)).collect();
            format!(
                "the product has {line}, but the tests have {other:?}; align them in Cargo.toml"
            )
        }));
    }
}

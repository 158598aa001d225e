//! Finds the files that tests need, and keeps the developer's settings away from the product.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::{ports, proxy};

/// Variables that start with one of these could point to a real cluster, engine or collector.
const CLEARED: [&str; 8] = [
    "QUORATE_",
    "KUBE",
    "DOCKER_",
    "CONTAINER_",
    "OTEL_",
    "XDG_CACHE_HOME",
    "XDG_CONFIG_HOME",
    "XDG_STATE_HOME",
];

/// Returns the root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the folder into which `.ci/install` installs.
pub fn tools() -> PathBuf {
    repository().join(env::var_os("QUORATE_CI_TOOLS").unwrap_or_else(|| "target/tools".into()))
}

/// Returns the `quorate` binary. Cargo builds it only for the root package's integration tests.
pub fn binary() -> PathBuf {
    // Cargo's variable is missing if a test binary is started without cargo.
    // The test is then `build/PACKAGE/HASH/out/TEST` below the binary's folder.
    let beside_test = || env::current_exe().unwrap().ancestors().nth(5).unwrap().join("quorate");
    let named = ["QUORATE_TESTS_BINARY", "CARGO_BIN_EXE_quorate"].into_iter().find_map(env::var_os);
    named.map_or_else(beside_test, PathBuf::from)
}

/// Removes inherited settings from a command, and gives it a home directory inside `scratch`.
/// Keeps every variable that the test has set or removed.
pub fn isolate<'c>(command: &'c mut Command, scratch: &Path) -> &'c mut Command {
    let home = scratch.join("home");
    fs::create_dir_all(&home).unwrap();
    let defaults: [(&str, OsString); 3] = [
        ("HOME", home.into()),
        ("QUORATE_ADDR", format!("http://{}", ports::closed()).into()),
        // By default, a server refuses runs on a disk that is nine tenths full.
        ("QUORATE_MIN_FREE_DISK", "64Mi".into()),
    ];
    let is_chosen = |command: &Command, name: &str| command.get_envs().any(|(set, _)| set == name);
    for (name, value) in defaults {
        if !is_chosen(command, name) {
            command.env(name, value);
        }
    }
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if CLEARED.iter().any(|prefix| name.starts_with(prefix)) && !is_chosen(command, &name) {
            command.env_remove(name);
        }
    }
    proxy::without_inherited(command)
}

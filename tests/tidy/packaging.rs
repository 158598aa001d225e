//! Keeps `cargo install --git` and `cargo package --workspace` working, without running either, and
//! tests how the build script finds the commit.

#[path = "../../build.rs"]
#[expect(dead_code, reason = "only cargo calls the script's `main`")]
mod build;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use regex::Regex;
use serde_json::Value;

use super::{Source, assert_none, files, relative, root, sources};

pub(super) fn manifest(folder: &Path) -> Value {
    let text = fs::read_to_string(folder.join("Cargo.toml")).expect("the manifest can be read");
    toml::from_str(&text).expect("the manifest is TOML")
}

/// The folders of all packages except the root package.
fn members() -> Vec<PathBuf> {
    let manifests = files().into_iter().filter(|path| path.ends_with("Cargo.toml"));
    manifests.filter_map(|path| Some(path.parent()?.to_owned())).collect()
}

fn package_of(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.join("Cargo.toml").exists())
}

/// Cargo picks the only package with binaries. It considers examples only if there is none.
#[test]
fn only_the_root_package_has_binaries() {
    let has_binary = |folder: &PathBuf| {
        let is_implied = ["src/main.rs", "src/bin"].iter().any(|path| folder.join(path).exists());
        is_implied || manifest(folder).get("bin").is_some()
    };
    let advice = "has a binary, which breaks `cargo install --git`; make it an [[example]]";
    let found = members().into_iter().filter(has_binary);
    assert_none(found.map(|folder| format!("{} {advice}", relative(&folder))));
}

#[test]
fn every_path_dependency_can_be_packaged() {
    let workspace = &manifest(root())["workspace"];
    let wanted = format!("={}", env!("CARGO_PKG_VERSION"));
    let (mut problems, mut checked) = (Vec::new(), 0);
    for folder in members().into_iter().chain([root().to_owned()]) {
        let own = manifest(&folder);
        let tables = ["dependencies", "build-dependencies"].map(|table| own[table].as_object());
        for (name, declared) in tables.into_iter().flatten().flatten() {
            let (base, declared) = match declared.get("workspace") {
                Some(_) => (root(), &workspace["dependencies"][name]),
                None => (folder.as_path(), declared),
            };
            let Some(path) = declared["path"].as_str() else { continue };
            checked += 1;
            let user = relative(&folder.join("Cargo.toml"));
            if declared["version"].as_str() != Some(wanted.as_str()) {
                problems.push(format!("{user}: {name} needs `version = \"{wanted}\"`"));
            }
            if manifest(&base.join(path))["package"]["publish"] == false {
                problems.push(format!("{user}: {name} is private; make it a dev-dependency"));
            }
        }
    }
    assert!(checked >= 10, "found only {checked} path dependencies");
    assert_none(problems);
}

#[test]
fn every_published_package_has_its_licence_and_a_readme() {
    let licence = fs::read(root().join("LICENSE")).expect("the licence can be read");
    let mut problems = Vec::new();
    for folder in members().iter().filter(|it| manifest(it)["package"]["publish"] != false) {
        if !fs::read(folder.join("LICENSE")).is_ok_and(|text| text == licence) {
            problems.push(format!("{}: link LICENSE to the root's", relative(folder)));
        }
        if !folder.join("README.md").is_file() {
            problems.push(format!("{}: add a README.md", relative(folder)));
        }
    }
    assert_none(problems);
}

/// The paths of the modules that are compiled only for tests, without `.rs`.
fn test_modules(sources: &[Source]) -> Vec<PathBuf> {
    let declared = Regex::new(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod (\w+);").expect("it is valid");
    let mut modules = Vec::new();
    for source in sources {
        let mut folder = root().join(&source.path).with_extension("");
        if ["lib", "main", "mod"].contains(&source.stem()) {
            folder.pop();
        }
        modules.extend(declared.captures_iter(&source.text).map(|found| folder.join(&found[1])));
    }
    modules
}

fn is_library_source(file: &Path) -> bool {
    relative(file).split('/').any(|folder| folder == "src")
}

/// A change recompiles its whole crate, so one large crate slows most changes.
#[test]
fn no_crate_holds_more_than_a_quarter_of_the_source() {
    let sources = sources();
    let test_modules = test_modules(&sources);
    let mut sizes = BTreeMap::<String, usize>::new();
    for source in sources.iter().filter(|source| !source.is_in("tests/")) {
        let file = root().join(&source.path);
        let is_test = test_modules.iter().any(|module| file.with_extension("").starts_with(module));
        if is_library_source(&file) && !is_test {
            let package = package_of(&file).expect("every file is in a package");
            *sizes.entry(relative(&package.join("Cargo.toml"))).or_default() +=
                source.code_lines().count();
        }
    }
    let total: usize = sizes.values().sum();
    assert!(sizes.len() >= 10, "found only {sizes:?}");
    let large = sizes.iter().filter(|(_, lines)| **lines * 4 > total);
    assert_none(large.map(|(name, lines)| format!("{name}: {lines} of {total} lines; split it")));
}

/// A packaged crate holds only its own folder, without the packages nested in it.
#[test]
fn every_included_file_is_in_the_package_that_includes_it() {
    let include = r#"include(?:_str|_bytes)?!\(\s*(?:concat!\(\s*)?"([^"]+)""#;
    let include = Regex::new(include).expect("the pattern is valid");
    let sources = sources();
    let test_modules = test_modules(&sources);
    let (mut problems, mut checked) = (Vec::new(), 0);
    for source in &sources {
        let file = root().join(&source.path);
        let package = package_of(&file).expect("every file is in a package");
        let is_test = test_modules.iter().any(|module| file.with_extension("").starts_with(module));
        if is_test || !is_library_source(&file) {
            continue;
        }
        let package = package.canonicalize().expect("the package exists");
        for found in include.captures_iter(source.code()) {
            checked += 1;
            let included = file.with_file_name(&found[1]).canonicalize().unwrap_or_default();
            if package_of(&included) != Some(package.as_path()) {
                let (path, included) = (&source.path, &found[1]);
                problems.push(format!("{path}: move {included} into this file's package"));
            }
        }
    }
    assert!(checked >= 10, "found only {checked} included files");
    assert_none(problems);
}

pub(super) fn git(folder: &Path, line: &str) -> String {
    let mut command = Command::new("git");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    let output = command.args(line.split(' ')).current_dir(folder).output().expect("git runs");
    assert!(output.status.success(), "git {line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn write(folder: &Path, name: &str, text: &str) {
    fs::write(folder.join(name), text).expect("the file can be written");
}

/// Returns a repository with one commit, and that commit.
fn repository() -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder can be created");
    write(folder.path(), "Cargo.toml", "");
    write(folder.path(), "README.md", "");
    for line in ["init --quiet", "add .", "commit --quiet -m first"] {
        git(folder.path(), line);
    }
    let commit = git(folder.path(), "rev-parse HEAD");
    (folder, commit)
}

fn release(folder: &Path) -> build::Found {
    build::find(folder, None, true).expect("no commit was given")
}

#[test]
fn release_build_has_the_commit_and_marks_changed_sources() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let (folder, commit) = repository();
    write(folder.path(), "README.md", "not part of the binary");
    let found = release(folder.path());
    assert_eq!(found.commit.as_ref(), Some(&commit));
    for path in ["Cargo.toml", ".git/HEAD", ".git/refs/heads"] {
        assert!(found.watched.contains(&path.into()), "{found:?}");
    }
    assert!(found.watched.iter().all(|path| folder.path().join(path).exists()), "{found:?}");
    write(folder.path(), "Cargo.toml", "changed");
    assert_eq!(release(folder.path()).commit, Some(format!("{commit}-dirty")));
}

#[test]
fn debug_build_and_sources_inside_another_repository_have_no_commit() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let (folder, _) = repository();
    assert_eq!(build::find(folder.path(), None, false), Ok(build::Found::default()));
    let unpacked = folder.path().join("unpacked");
    fs::create_dir(&unpacked).expect("a folder can be created");
    assert_eq!(release(&unpacked), build::Found::default());
}

#[test]
fn checkout_of_cargo_has_the_commit_even_if_git_fails() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let (folder, commit) = repository();
    write(folder.path(), ".git/config", "[broken");
    assert_eq!(release(folder.path()).commit, None);
    write(folder.path(), ".cargo-ok", "");
    assert_eq!(release(folder.path()).commit, Some(commit));
}

#[test]
fn variable_overrides_a_packaged_commit_which_overrides_git() {
    if lacks(Need::Program("git")) {
        return skipped();
    }
    let (folder, _) = repository();
    let info = "{\n  \"git\": {\n    \"sha1\": \"0123abcd\",\n    \"dirty\": true\n  }\n}";
    write(folder.path(), ".cargo_vcs_info.json", info);
    let commit = |given| build::find(folder.path(), Some(given), false).map(|found| found.commit);
    assert_eq!(commit(""), Ok(Some("0123abcd-dirty".to_owned())));
    assert_eq!(commit("fedc987"), Ok(Some("fedc987".to_owned())));
    assert!(commit("main").is_err_and(|error| error.contains("git rev-parse HEAD")));
}

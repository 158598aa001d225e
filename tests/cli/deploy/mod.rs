//! Running and deploying a project: its files, its directories and its settings.

mod accepted;
mod assets;
mod directories;
mod files;
mod incremental;
mod missing;
mod overwrite;
mod parameters;
mod provenance;
mod renames;
mod rollbacks;
mod saved;
mod site;
mod tracked;
mod values;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use crate::user::{Ran, Running, Server, User};

const GUIDE: &str = include_str!("../../../docs/guides/deploying.md");

/// A directory in which a user runs commands.
struct Repo {
    // Declared first, so that the server stops before its data directory is removed.
    _server: Option<Server>,
    user: User,
    dir: PathBuf,
}

impl Repo {
    fn new(files: &[(&str, &str)]) -> Self {
        Self::create(User::new(), None, files)
    }

    fn with_server(files: &[(&str, &str)]) -> Self {
        let mut user = User::new();
        let server = Server::start(&mut user);
        Self::create(user, Some(server), files)
    }

    fn create(user: User, server: Option<Server>, files: &[(&str, &str)]) -> Self {
        let dir = user.home.path().join("repo");
        fs::create_dir(&dir).unwrap();
        let repo = Self { _server: server, user, dir };
        files.iter().for_each(|(path, text)| repo.write(path, text));
        repo
    }

    /// Writes a file. It is executable if it starts with `#!`.
    fn write(&self, path: &str, text: &str) {
        let path = self.dir.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn run(&self, line: &str) -> Ran {
        Running::of(self.user.command(line).current_dir(&self.dir).stdin(Stdio::null())).ends()
    }

    /// Replaces the first occurrence of a text in a file.
    fn edit(&self, path: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.dir.join(path)).unwrap();
        assert!(text.contains(old), "{text}");
        self.write(path, &text.replacen(old, new, 1));
    }

    fn apply(&self) -> Ran {
        self.run("quorate apply -R .")
    }

    /// Runs the dates of some days in January 2024.
    fn run_days(&self, workflow: &str, first: u8, last: u8) -> Ran {
        self.run(&format!(
            "quorate backfill {workflow} --from 2024-01-0{first} --to 2024-01-0{last} --wait"
        ))
    }

    /// Returns the state of the first dates of 2024, oldest first.
    fn states(&self, workflow: &str, days: u8) -> Vec<String> {
        let line =
            format!("quorate dates {workflow} --from 2024-01-01 --to 2024-01-0{days} -o json");
        let page: serde_json::Value = serde_json::from_str(&self.run(&line).exits(0).out).unwrap();
        let dates = page["items"].as_array().unwrap().iter().rev();
        dates
            .map(|it| {
                if it["stale"] == true && it["state"] == "succeeded" {
                    "stale"
                } else {
                    it["state"].as_str().unwrap()
                }
                .to_owned()
            })
            .collect()
    }

    /// Writes a file whose scripts can append to `$LEDGER`.
    fn write_with_ledger(&self, path: &str, text: &str) {
        self.write(path, &text.replace("$LEDGER", &self.user.file("ledger", "")));
    }

    /// Returns the lines that were appended since the last call.
    fn ledger(&self) -> Vec<String> {
        let text = fs::read_to_string(self.user.home.path().join("ledger")).unwrap();
        self.user.file("ledger", "");
        text.lines().map(str::to_owned).collect()
    }

    /// Runs the commands of a section of the guide, and confirms each.
    fn follow(&self, heading: &str) -> Vec<Ran> {
        let lines = crate::book::blocks(GUIDE, heading).concat();
        lines.iter().map(|line| self.run(&format!("{line} --yes")).exits(0)).collect()
    }

    /// Returns the names of the stored workflows.
    fn stored(&self) -> String {
        let names = self.run("quorate ls workflows -q").exits(0).out;
        names.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

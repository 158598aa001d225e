//! Running and deploying a project: its files, its directories and its settings.

mod accepted;
mod directories;
mod files;
mod missing;
mod overwrite;
mod parameters;
mod provenance;
mod saved;
mod site;
mod tracked;
mod values;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use crate::user::{Ran, Running, Server, User};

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

    /// Returns the names of the stored workflows.
    fn stored(&self) -> String {
        let names = self.run("quorate ls workflows -q").exits(0).out;
        names.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

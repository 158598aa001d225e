//! Partial local runs, files from above a workflow, and Python environments.

mod folders;
mod partial;
mod python;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::user::{Ran, Running, User};

/// A project directory, and a ledger to which its tasks append.
struct Checkout {
    user: User,
}

impl Checkout {
    fn new(files: &[(&str, &str)]) -> Self {
        let checkout = Self { user: User::new() };
        files.iter().for_each(|(name, text)| checkout.write(name, text));
        checkout
    }

    fn path(&self, name: &str) -> PathBuf {
        self.user.home.path().join("project").join(name)
    }

    /// Writes a file, in which `LEDGER` stands for the path of the ledger.
    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        let text = text.replace("LEDGER", self.path("../ledger").to_str().unwrap());
        fs::write(self.path(name), text).unwrap();
    }

    #[track_caller]
    fn edit(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        assert!(text.contains(old), "{text}");
        self.write(name, &text.replace(old, new));
    }

    fn command(&self, words: &str) -> Command {
        let mut command = self.user.command(&format!("quorate {words}"));
        command.current_dir(self.path("")).stdin(Stdio::null());
        command
    }

    /// Runs a command, and checks its exit code and the sorted lines that tasks wrote.
    #[track_caller]
    fn check(&self, words: &str, code: i32, expected: &[&str]) -> Ran {
        fs::write(self.path("../ledger"), "").unwrap();
        let ran = Running::of(&mut self.command(words)).ends().exits(code);
        let ledger = fs::read_to_string(self.path("../ledger")).unwrap();
        let mut lines: Vec<_> = ledger.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, expected, "{ran:#?}");
        ran
    }

    #[track_caller]
    fn runs(&self, words: &str, expected: &[&str]) -> Ran {
        self.check(words, 0, expected)
    }

    /// Checks that a command fails before any task has an effect.
    #[track_caller]
    fn refuses(&self, words: &str, message: &str) {
        self.check(words, 1, &[]).prints_stderr(message);
    }
}

//! Namespaces and targets, judged by a ledger that the tasks write.

mod accounts;
mod people;
mod starts;
mod targets;
mod tour;

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use crate::user::{Ran, Running, Server, User, until};

/// A server that requires tokens and runs tasks, and a project folder.
struct Site {
    server: Option<Server>,
    user: User,
    /// Not under `/tmp`, which the tasks of a namespace cannot see.
    shared: tempfile::TempDir,
    admin_token: String,
}

impl Site {
    fn new(namespaces: &[&str]) -> Self {
        let shared = tempfile::tempdir_in("/var/tmp").unwrap();
        let mut site = Self { server: None, user: User::new(), shared, admin_token: String::new() };
        fs::create_dir(site.path("")).unwrap();
        site.run(&[], "secret new-key ../keys").exits(0);
        site.start("first");
        for name in namespaces {
            site.admin(&format!("namespace create {name}")).exits(0);
        }
        site
    }

    /// Starts a server in a folder beside the project.
    fn start(&mut self, folder: &str) {
        let folder = self.user.home.path().join(folder);
        let printed = folder.with_extension("out");
        let mut command = self.user.command("quorate server --listen 127.0.0.1:0 --slots 8 --data");
        command.arg(&folder).arg("--secret-keys").arg(folder.with_file_name("keys"));
        command.stdin(Stdio::null()).stderr(self.user.log.stream());
        let child = command.stdout(fs::File::create(&printed).unwrap()).spawn().unwrap();
        self.server = Some(Server { child, url: String::new() });
        self.user.address = until("the server listens", || {
            let text = fs::read_to_string(&printed).ok()?;
            Some(text.strip_prefix("listening on ")?.split_once('\n')?.0.to_owned())
        });
        self.admin_token = format!("@{}", folder.join("admin.token").display());
    }

    fn path(&self, name: &str) -> PathBuf {
        self.user.home.path().join("project").join(name)
    }

    /// Writes a project file. `RECORD WORDS` in a script adds the namespace and the words to the
    /// ledger, and `SHARED` is the ledger's folder.
    fn write(&self, name: &str, text: &str) {
        let text = text.replace(
            "RECORD",
            "echo >>SHARED/ledger $(printenv QUORATE_NAMESPACE || echo default)",
        );
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        let text = text.replace("SHARED", self.shared.path().to_str().unwrap());
        fs::write(self.path(name), text).unwrap();
    }

    /// Runs a command in the project folder. Its standard input holds a password.
    fn run(&self, env: &[(&str, &str)], words: &str) -> Ran {
        let mut command = self.user.command(&format!("quorate {words}"));
        let input = fs::File::open(self.user.file("input", "a-long-password")).unwrap();
        command.envs(env.iter().copied()).current_dir(self.path("")).stdin(input);
        Running::of(&mut command).ends()
    }

    fn with_token(&self, token: &str, words: &str) -> Ran {
        self.run(&[("QUORATE_TOKEN", token)], words)
    }

    fn admin(&self, words: &str) -> Ran {
        self.with_token(&self.admin_token, words)
    }

    fn token(&self, role: &str, namespaces: &str) -> String {
        let words = format!("token create {role} --role {role} --namespace {namespaces}");
        self.admin(&words).exits(0).word()
    }

    /// Returns the sorted lines of the ledger that contain `word`.
    fn ledger(&self, word: &str) -> Vec<String> {
        let text = fs::read_to_string(self.shared.path().join("ledger")).unwrap_or_default();
        let mut lines: Vec<_> =
            text.lines().filter(|it| it.contains(word)).map(Into::into).collect();
        lines.sort();
        lines
    }

    fn wait_for(&self, word: &str, count: usize) {
        until(word, || (self.ledger(word).len() >= count).then_some(()));
    }

    fn touch(&self, name: &str) {
        fs::write(self.shared.path().join(name), "x").unwrap();
    }
}

/// Returns the arguments of the last command that a message suggests.
#[track_caller]
fn hinted(message: &str) -> &str {
    let (_, rest) = message.rsplit_once("quorate ").unwrap_or_else(|| panic!("no hint: {message}"));
    rest.split(['`', '\n']).next().unwrap()
}

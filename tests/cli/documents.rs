//! The first hour of somebody who has README.md and OPERATIONS.md, and types what stands there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::book::{blocks, filled};
use crate::gate::Gate;
use crate::user::{Ran, Running, User, until};

const README: &str = include_str!("../../README.md");
const OPERATIONS: &str = include_str!("../../OPERATIONS.md");

/// The network of the README's cluster. Here it is a part of loopback.
const NETWORK: &str = "10.0.0.";

struct Stranger {
    user: User,
    network: String,
    /// What they have exported, as they typed it.
    exports: String,
    /// Servers and workers, in the order in which they were begun.
    begun: Vec<Running>,
}

impl Stranger {
    fn new() -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        let network = format!("127.{}.{low}.", 1 + high % 200);
        let mut user = User::new();
        user.address = format!("http://{network}8:8780");
        let stranger = Self { user, network, exports: String::new(), begun: Vec::new() };
        fs::create_dir(stranger.desk()).unwrap();
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
        std::os::unix::fs::symlink(examples, stranger.desk().join("examples")).unwrap();
        stranger
    }

    /// The folder in which they type.
    fn desk(&self) -> PathBuf {
        self.user.home.path().join("desk")
    }

    /// A line as a shell takes it.
    fn shell(&self, line: &str) -> Command {
        let folder = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut command = self.user.program("bash");
        command.args(["-c", &format!("{}{line}", self.exports)]).env("PATH", path);
        // Of a server that is told no address, and of all of them, so that one is missed soon.
        command.env("QUORATE_LISTEN", self.at(8)).env("QUORATE_LEASE", "2s");
        command.current_dir(self.desk()).stdin(Stdio::null());
        command
    }

    /// The address of a machine.
    fn at(&self, machine: u8) -> String {
        format!("{}{machine}:8780", self.network)
    }

    fn types(&self, line: &str) -> Ran {
        Running::of(&mut self.shell(line)).ends()
    }

    /// Begins a server, and waits until it listens; or a worker.
    fn begins(&mut self, line: &str) {
        let printed = self.printed(self.begun.len());
        let mut command = self.shell(&format!("exec {line}"));
        command.stdout(fs::File::create(&printed).unwrap()).stderr(Stdio::null());
        self.begun.push(Running { child: command.spawn().unwrap(), streams: None });
        if line.starts_with("quorate server ") {
            let listens = || fs::read_to_string(&printed).unwrap().starts_with("listening on ");
            until(line, || listens().then_some(()));
        }
    }

    /// The file with what one prints that was begun.
    fn printed(&self, position: usize) -> PathBuf {
        self.desk().join(format!("printed-{position}"))
    }

    /// The first token of their cluster, which its first node has shown them.
    fn token(&self) -> String {
        let printed = fs::read_to_string(self.printed(0)).unwrap();
        let (_, token) = printed.split_once("export QUORATE_TOKEN=").expect("it prints a token");
        token.trim().to_owned()
    }

    /// Types one line after the other, of which each must do.
    #[track_caller]
    fn follows<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) {
        for line in lines {
            let line = line.replace(NETWORK, &self.network);
            if line.starts_with("export ") {
                let line = line.replace("qr_...", &self.token());
                self.exports.push_str(&format!("{line}\n"));
            } else if ["quorate server ", "quorate worker "].iter().any(|it| line.starts_with(it)) {
                self.begins(&line);
            } else {
                self.types(&line).exits(0);
            }
        }
    }

    fn begins_alone(&mut self) {
        let alone = blocks(README, "## Use it").swap_remove(0);
        // The first line builds what is tried out here.
        assert!(alone[0].starts_with("cargo build --release"), "{alone:?}");
        self.follows(alone[1..].iter().copied());
        let schedules = blocks(README, "### Runs that begin by themselves").swap_remove(0);
        // Some lines are about days and a backfill of whoever wrote them.
        let is_for_all = |line: &&str| !line.contains("2026-") && !line.contains("b42");
        self.follows(schedules.into_iter().filter(is_for_all));
    }

    fn fails_and_tries_again(&mut self) {
        self.types("quorate submit examples/retries.quorate.yaml -p code=2 --wait").exits(3);
        let row = "\n| the same with another parameter | `";
        let (_, advice) = README.split_once(row).expect("the README says what to do");
        let advice = advice.split('`').next().unwrap();
        let names = [("RUN", "@last"), ("NAME", "fails"), ("VALUE", "0")];
        self.follows([&*filled(advice, &names), "quorate wait @last"]);
    }

    fn has_three_nodes_and_loses_one(&mut self) {
        self.begun.clear();
        let together = blocks(README, "## Use it").swap_remove(1);
        let together = together.iter().map(|line| line.replace(" KEY", " n1/cluster.key"));
        let together: Vec<String> = together.collect();
        self.follows(together.iter().map(String::as_str));
        until("all three vote, and there is a worker besides", || {
            let members = self.types("quorate cluster members --no-headers").exits(0).out;
            let workers = self.types("quorate ls workers -q").exits(0).out;
            let vote = members.lines().filter(|line| !line.contains("learner")).count();
            (vote == 3 && workers.lines().count() == 4).then_some(())
        });
        drop(self.begun.remove(0));
        self.follows(["quorate submit examples/hello.quorate.yaml --wait"]);
        let lines = blocks(OPERATIONS, "## A node is down").concat();
        let [start, look] = lines[..] else { panic!("it is started, and looked at: {lines:?}") };
        self.begins(&filled(start, &[("DIR", "n1"), ("OWN:PORT", &self.at(1))]));
        until("every node is good", || (self.types(look).code == Some(0)).then_some(()));
    }

    fn begins_anew_with_a_backup(&mut self) {
        let lines = blocks(OPERATIONS, "## Back up").concat();
        let [save, inspect] = lines[..] else { panic!("it is taken, and looked at: {lines:?}") };
        let file = self.types(save).exits(0).word();
        self.types(&filled(inspect, &[("FILE", &file)])).exits(0).prints("whole");
        self.begun.clear();
        let own = self.at(9);
        self.exports.push_str(&format!("export QUORATE_ADDR=http://{own}\n"));
        let names = [("FILE", &*file), ("EMPTY", "new"), ("OWN:PORT", &*own), ("NAME", "hello")];
        let lines = blocks(OPERATIONS, "## Restore").concat();
        let lines: Vec<String> = lines.iter().map(|line| filled(line, &names)).collect();
        self.follows(lines.iter().map(String::as_str));
        self.follows(["quorate submit hello --wait"]);
    }
}

#[test]
fn the_documents_lead_from_the_first_run_to_a_cluster_that_begins_anew() {
    let _gate = Gate::one();
    let mut stranger = Stranger::new();
    stranger.begins_alone();
    stranger.fails_and_tries_again();
    stranger.has_three_nodes_and_loses_one();
    stranger.begins_anew_with_a_backup();
}

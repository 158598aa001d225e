//! Follows the README, the tutorial and the runbooks as a new user would, and validates the YAML
//! in the docs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::book::{blocks, commands, fenced, filled};
use crate::user::{Ran, Running, User, until};

const README: &str = include_str!("../../README.md");
const TUTORIAL: &str = include_str!("../../docs/start/first-workflow.md");
const SETUP: &str = include_str!("../../docs/operate/cluster.md");
const SCHEDULES: &str = include_str!("../../docs/guides/schedules.md");
const OPERATIONS: &str = include_str!("../../docs/operate/nodes.md");
const BACKUP: &str = include_str!("../../docs/operate/backup.md");

/// The network of the setup page's hosts. The test maps it to a loopback range of its own.
const NETWORK: &str = "10.0.0.";

/// The host in that range that replaces the reader's own machine.
const LOCALHOST: u8 = 8;

/// The only documented commands that are not run: they run this test and install the binary.
const CARGO: [&str; 3] = ["cargo test", "scripts/test", "cargo install --locked --path ."];

struct Reader {
    user: User,
    network: String,
    /// The `export` commands so far, which precede every later command.
    exports: String,
    /// Servers and workers, in the order in which they were started.
    started: Vec<Running>,
    /// The documented commands that have been run.
    followed: BTreeSet<String>,
    /// Whether a command may print a warning or a note, as those of the runbooks do.
    may_warn: bool,
}

impl Reader {
    fn new() -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        let network = format!("127.{}.{low}.", 1 + high % 200);
        let mut user = User::new();
        user.address = format!("http://{network}{LOCALHOST}:8780");
        let (exports, started, followed) = Default::default();
        let reader = Self { user, network, exports, started, followed, may_warn: false };
        fs::create_dir(reader.folder()).unwrap();
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
        std::os::unix::fs::symlink(examples, reader.folder().join("examples")).unwrap();
        reader
    }

    /// The working directory of every command.
    fn folder(&self) -> PathBuf {
        self.user.home.path().join("work")
    }

    fn shell(&self, line: &str) -> Command {
        let folder = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut command = self.user.program("bash");
        command.args(["-c", &format!("{}{line}", self.exports)]).env("PATH", path);
        // Keep servers off the default address, and detect a lost worker quickly.
        command.env("QUORATE_LISTEN", self.address(LOCALHOST)).env("QUORATE_LEASE", "2s");
        // Keep workers away from the machine's container engines.
        command.env("QUORATE_KINDS", "none");
        command.current_dir(self.folder()).stdin(Stdio::null());
        command
    }

    fn address(&self, host: u8) -> String {
        format!("{}{host}:8780", self.network)
    }

    fn run(&self, line: &str) -> Ran {
        let ran = Running::of(&mut self.shell(line)).ends();
        // The test waits with this command, which also reports a busy disk.
        if self.may_warn || line == "quorate cluster health" { ran } else { ran.has_no_remark() }
    }

    /// Starts a worker or a server in the background, and waits until a server listens.
    fn starts(&mut self, line: &str) {
        let stdout = self.stdout_file(self.started.len());
        let mut command = self.shell(&format!("exec {line}"));
        command.stdout(fs::File::create(&stdout).unwrap()).stderr(self.user.log.stream());
        self.started.push(Running { child: command.spawn().unwrap(), streams: None });
        if line.starts_with("quorate server ") {
            let listens = || fs::read_to_string(&stdout).unwrap().starts_with("listening on ");
            until(line, || listens().then_some(()));
        }
    }

    fn stdout_file(&self, position: usize) -> PathBuf {
        self.folder().join(format!("stdout-{position}"))
    }

    /// The admin token that the first node printed.
    fn token(&self) -> String {
        let printed = fs::read_to_string(self.stdout_file(0)).unwrap();
        let (_, token) =
            printed.split_once("export QUORATE_TOKEN=").expect("the server prints a token");
        token.trim().to_owned()
    }

    /// Runs the commands in order. Each must succeed.
    #[track_caller]
    fn follows(&mut self, lines: &[String]) {
        for line in lines.iter().filter(|line| !CARGO.contains(&line.as_str())) {
            self.followed.insert(line.clone());
            let line = line.replace("cargo run --", "quorate");
            let line = line.replace("127.0.0.1", &format!("{NETWORK}{LOCALHOST}"));
            let line = line.replace(NETWORK, &self.network);
            if line.starts_with("export ") {
                let token = if line.contains("qr_...") { self.token() } else { String::new() };
                self.exports.push_str(&format!("{}\n", line.replace("qr_...", &token)));
            } else if ["quorate server ", "quorate worker "].iter().any(|it| line.starts_with(it)) {
                self.starts(&line);
            } else {
                self.run(&line).exits(0);
            }
        }
    }

    #[track_caller]
    fn follows_section(&mut self, document: &str, heading: &str) {
        self.follows(&blocks(document, heading).concat());
    }

    fn awaits_three_voters(&self, workers: usize) {
        until("three nodes vote and all workers have registered", || {
            let members = self.run("quorate cluster members --no-headers").exits(0).out;
            let registered = self.run("quorate ls workers -q").exits(0).out;
            let voters = members.lines().filter(|line| !line.contains("learner")).count();
            (voters == 3 && registered.lines().count() == workers).then_some(())
        });
    }

    fn awaits_success(&self, line: &str) {
        until(line, || (self.run(line).code == Some(0)).then_some(()));
    }

    fn follows_the_readme(&mut self) {
        self.follows_section(README, "## Install, run and test");
        let workflow = fenced(README, "yaml")[0];
        fs::write(self.folder().join("count-rows.quorate.yaml"), workflow).unwrap();
        self.follows_section(README, "## Run a workflow on a server");
        self.run("quorate logs $(quorate ls -W count-rows -q)").exits(0).prints("got 7 rows");
        self.run("cat report.md").exits(0).prints("| United States | 29 |");
        // The tutorial starts from scratch.
        let mut server = self.started.pop().unwrap();
        server.signal("INT");
        server.status();
        fs::remove_dir_all(self.folder().join("quorate-data")).unwrap();
    }

    fn uses_one_server(&mut self) {
        fs::write(self.folder().join("first.quorate.yaml"), fenced(TUTORIAL, "yaml")[0]).unwrap();
        self.follows_section(TUTORIAL, "## Run a workflow without a server");
        self.follows_section(TUTORIAL, "## Start a server");
        let rerun = blocks(TUTORIAL, "## Rerun a failed run");
        self.run(&rerun[0][0]).exits(3);
        self.followed.insert(rerun[0][0].clone());
        self.follows(&rerun[1]);
        self.follows_section(TUTORIAL, "## Add a schedule");
        let repair = blocks(TUTORIAL, "## Repair failed dates");
        self.follows(&repair[0][..2]);
        self.run(&repair[0][2]).exits(3);
        self.followed.insert(repair[0][2].clone());
        self.follows(&repair[1][..1]);
        let fixed = Running::of(&mut self.shell(&repair[1][1])).ends();
        fixed.exits(0).prints_stderr("this takes a change back");
        self.follows(&repair[1][2..]);
        assert_eq!(self.run(&repair[1][3]).out.matches("succeeded").count(), 5);
        self.follows_section(SCHEDULES, "## Manage schedules");
        self.started.clear();
    }

    fn runs_three_local_nodes_and_kills_the_leader(&mut self) {
        self.follows_section(TUTORIAL, "## Run three nodes on one machine");
        self.awaits_three_voters(3);
        drop(self.started.remove(0));
        self.follows_section(TUTORIAL, "## Stop the leader");
        self.awaits_success("quorate cluster health");
        self.started.clear();
    }

    fn runs_on_three_hosts_and_restarts_a_node(&mut self) {
        let hosts = blocks(SETUP, "## Grow from one node");
        // The test's hosts are loopback addresses, where TLS is not the default.
        self.exports.push_str("export QUORATE_TLS=true\n");
        self.follows(&hosts[0]);
        self.run("cp node1/cluster.key cluster.key").exits(0);
        self.follows(&hosts[1..].concat());
        self.awaits_three_voters(4);
        drop(self.started.remove(0));
        self.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
        let lines = blocks(OPERATIONS, "## Restart a failed node").concat();
        let [start, check] = &lines[..] else { panic!("expected a start and a check: {lines:?}") };
        self.starts(&filled(start, &[("DIR", "node1"), ("OWN:PORT", &self.address(1))]));
        self.awaits_success(check);
    }

    fn restores_a_backup(&mut self) {
        let lines = blocks(BACKUP, "## Back up").concat();
        let [save, inspect] = &lines[..] else { panic!("expected a save and a check: {lines:?}") };
        let file = self.run(save).exits(0).word();
        self.run(&filled(inspect, &[("FILE", &file)])).exits(0).prints("verified");
        self.started.clear();
        let own = self.address(9);
        self.exports.push_str(&format!("export QUORATE_ADDR=http://{own}\n"));
        let names = [("FILE", &*file), ("EMPTY", "new"), ("OWN:PORT", &*own), ("NAME", "hello")];
        let lines = blocks(BACKUP, "## Restore").concat();
        self.follows(&lines.iter().map(|line| filled(line, &names)).collect::<Vec<_>>());
        self.run("quorate submit hello --wait").exits(0);
    }
}

#[test]
fn the_documented_commands_work_from_the_first_run_to_a_restore() {
    let mut reader = Reader::new();
    reader.follows_the_readme();
    reader.uses_one_server();
    reader.runs_three_local_nodes_and_kills_the_leader();
    reader.may_warn = true;
    reader.runs_on_three_hosts_and_restarts_a_node();
    reader.restores_a_backup();
    let documented = [README, TUTORIAL].into_iter().flat_map(|page| fenced(page, "sh"));
    for line in documented.flat_map(commands) {
        assert!(reader.followed.contains(&line) || CARGO.contains(&&*line), "never run: {line}");
    }
}

/// The Markdown files in a folder and its subfolders.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] });
    paths.filter(|path| path.extension().is_some_and(|it| it == "md")).collect()
}

/// A block that starts with `- ` is a list of tasks. Any other block is a complete workflow,
/// or the project file if its first line says so.
#[test]
fn every_yaml_block_in_the_docs_is_a_valid_workflow() {
    let (root, user) = (Path::new(env!("CARGO_MANIFEST_DIR")), User::new());
    let top = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root.join(name));
    let nested = ["docs", "examples", "raft"].map(|name| pages(&root.join(name))).concat();
    // The files that the examples ship.
    let project = root.join("examples/project/.");
    assert!(
        Command::new("cp").arg("-r").args([&project, user.home.path()]).status().unwrap().success()
    );
    for folder in ["templates", "sales/lib", "sales/workflows"] {
        fs::create_dir_all(user.home.path().join(folder)).unwrap();
    }
    for name in ["quorate.project.yaml", "pyproject.toml", "uv.lock", "lib/clean.py"] {
        user.file(&format!("sales/{name}"), "");
    }
    let mut validated = 0;
    for page in top.iter().chain(&nested) {
        for block in fenced(&fs::read_to_string(page).unwrap(), "yaml") {
            let header = if block.starts_with("- ") { "tasks:\n" } else { "" };
            let is_project = block.starts_with("# quorate.project.yaml\n");
            let name = if is_project { "quorate.project.yaml" } else { "block.quorate.yaml" };
            // A block starts with its path if its place matters, as that of a template does.
            let path = block.lines().next().and_then(|line| line.strip_prefix("# "));
            let name = path
                .filter(|path| path.starts_with("templates/") || path.starts_with("sales/"))
                .unwrap_or(name);
            let file = user.file(name, &format!("{header}{block}"));
            let Ran { code, out, err } = user.run(&format!("quorate validate {file}"));
            assert_eq!(code, Some(0), "{}:\n{block}\n{out}{err}", page.display());
            validated += 1;
        }
    }
    assert!(validated >= 20, "found only {validated} YAML blocks");
}

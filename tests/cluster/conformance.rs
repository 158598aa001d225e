//! The cases in `tests/conformance`: a workflow each, what somebody types while it runs, and what it
//! comes to. They are those of DolphinScheduler's integration tests, by meaning.
//!
//! ```text
//! #< WORDS               types `quorate WORDS` before it is submitted
//! #> submit FLAGS        how it is submitted, if not as a whole
//! #> until TASK STATE    waits for that
//! #> touch NAME          makes a file in the folder that the parameter `home` names
//! #> middle              where the leader is killed, if not behind the first step
//! #> WORDS               types `quorate WORDS`; `@last` is the latest run of the case, `{home}` that
//!                        folder
//! #> refused WORDS       the same, and it is in conflict with what is there
//! #= run STATE           what that run comes to
//! #= TASK STATE          what becomes of each task of it
//! ```
//!
//! All of them run on one node, and again on three whose leader is killed in the middle of each:
//! behind the first step, or while it runs where nobody steps in. What they come to is the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::verify::log_of;

/// Leaders that die at the most until each case that ends by itself has met one: all but a few meet
/// the first.
const KILLS_MAX: usize = 5;

/// Longer than the machine is ever busy with all that begins at once: who loses a worker fails
/// otherwise than a case says.
const LEASE: &str = "6s";

struct Case {
    name: String,
    file: PathBuf,
    text: String,
    /// What it comes to, and its tasks.
    expected: BTreeMap<String, String>,
}

impl Case {
    fn read(file: PathBuf) -> Self {
        let text = fs::read_to_string(&file).expect("a text");
        let name = file.file_stem().expect("a name").to_string_lossy().into_owned();
        let mut expected = BTreeMap::new();
        for line in text.lines().filter_map(|line| line.strip_prefix("#= ")) {
            let (of, state) = line.split_once(' ').expect("a name and a state");
            expected.insert(of.to_owned(), state.to_owned());
        }
        assert!(expected.contains_key("run"), "{name} does not say how it ends");
        Self { name, file, text, expected }
    }

    fn lines(&self, mark: &'static str) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(move |line| line.strip_prefix(mark))
    }

    fn is_typed(&self) -> bool {
        self.lines("#< ").chain(self.lines("#> ")).next().is_some()
    }

    /// What it has come to that is not what it says.
    fn difference(&self, client: &Client, run: &str) -> Option<String> {
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let tasks = client.list(&format!("/v1/runs/{run}/tasks"));
        let mut found: BTreeMap<String, String> =
            tasks.iter().map(|task| (text(&task["id"]), text(&task["state"]))).collect();
        found.insert("run".to_owned(), text(&client.run(run)["state"]));
        // What ended has an end: nothing is left hanging when the run is over.
        let is_over = tasks.iter().all(|task| task["ended_at"].is_string());
        let (name, expected) = (&self.name, &self.expected);
        (found != *expected || !is_over)
            .then(|| format!("{name}: {found:?}, not {expected:?}\n{}", client.explain(run)))
    }
}

/// Those that somebody types something for, and those that end by themselves.
fn cases() -> (Vec<Case>, Vec<Case>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conformance");
    let files = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a file").path());
    let cases: Vec<Case> = files.filter(|path| path.is_file()).map(Case::read).collect();
    let (typed, alone): (Vec<_>, Vec<_>) = cases.into_iter().partition(Case::is_typed);
    assert!(typed.len() >= 20 && alone.len() >= 20, "the cases are where they are looked for");
    (typed, alone)
}

fn submit(client: &Client, case: &Case, round: usize) -> String {
    let key = format!("{}-{round}", case.name);
    let request = Request::post("/v1/runs").header("idempotency-key", key).yaml(&case.text);
    let response = client.ask(&request);
    assert!(response.is_ok(), "{}: {} {}", case.name, response.status, response.text());
    response.json()["id"].as_str().expect("a run has an id").to_owned()
}

/// Somebody who types.
struct User {
    home: TempDir,
    addresses: String,
}

impl User {
    fn of(cluster: &Cluster) -> Self {
        let addresses = cluster.nodes.iter().map(|node| format!("http://{}", node.address()));
        let addresses = addresses.collect::<Vec<_>>().join(",");
        Self { home: tempfile::tempdir().expect("a folder can be made"), addresses }
    }

    fn types(&self, line: &str) -> Output {
        let home = self.home.path();
        let line = line.replace("{home}", &home.display().to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR"));
        command.env("QUORATE_ADDR", &self.addresses).env("XDG_STATE_HOME", home.join("state"));
        command.output().expect("it runs")
    }

    #[track_caller]
    fn types_well(&self, line: &str) {
        let output = self.types(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// The run that was last started from here, as the command line notes it.
    fn last(&self) -> String {
        let noted = fs::read_to_string(self.home.path().join("state/quorate/last-run"));
        noted.expect("a run was started").trim().to_owned()
    }

    fn step(&self, client: &Client, line: &str) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["until", task, state] => {
                let path = format!("/v1/runs/{}/tasks/{task}", self.last());
                until(SOON, line, || (client.get(&path)["state"] == state).then_some(()));
            }
            ["touch", name] => fs::write(self.home.path().join(name), "").expect("it is made"),
            // Not by the command, which has no limit: a task that failed otherwise than it should
            // may leave another waiting for ever.
            ["wait", "@last"] => drop(client.await_end(&self.last())),
            ["refused", ..] => {
                let output = self.types(line.trim_start_matches("refused "));
                assert_eq!(output.status.code(), Some(7), "{line}: {output:?}");
            }
            _ => self.types_well(line),
        }
    }

    /// Plays a case, and says what it comes to that is not what it says.
    fn plays(&self, client: &Client, case: &Case, middle: impl Fn()) -> Option<String> {
        case.lines("#< ").for_each(|line| self.types_well(line));
        let mut steps = case.lines("#> ").peekable();
        let flags = steps.next_if(|line| line.starts_with("submit -")).unwrap_or("submit");
        let flags = flags.trim_start_matches("submit");
        self.types_well(&format!("submit {} -p home={{home}}{flags}", case.file.display()));
        let steps: Vec<&str> = steps.collect();
        let said = steps.iter().position(|&line| line == "middle");
        let (before, after) = steps.split_at(said.unwrap_or_else(|| steps.len().min(1)));
        before.iter().for_each(|line| self.step(client, line));
        middle();
        after.iter().skip(usize::from(said.is_some())).for_each(|line| self.step(client, line));
        client.await_end(&self.last());
        case.difference(client, &self.last())
    }
}

/// What ended otherwise than it says, of runs that end by themselves.
fn differences(client: &Client, runs: &[(&Case, String)]) -> Vec<String> {
    let ended = runs.iter().inspect(|(_, run)| drop(client.await_end(run)));
    ended.filter_map(|(case, run)| case.difference(client, run)).collect()
}

#[test]
fn each_case_comes_to_what_it_says() {
    let options = Options { lease: LEASE, slots: 64, ..Options::default() };
    let mut cluster = Cluster::start(1, &options);
    let (typed, alone) = cases();
    let client = &cluster.client;
    let wrong: Vec<String> = thread::scope(|scope| {
        let users: Vec<_> = typed
            .iter()
            .map(|case| (case, User::of(&cluster)))
            .map(|(case, user)| scope.spawn(move || user.plays(client, case, || ())))
            .collect();
        let runs: Vec<_> = alone.iter().map(|case| (case, submit(client, case, 0))).collect();
        let wrong = differences(client, &runs);
        let typed = users.into_iter().filter_map(|user| user.join().expect("a case is played"));
        typed.chain(wrong).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    // Whatever people did to the runs, the log bears it out.
    log_of(&mut cluster.nodes[0]);
}

/// No task's own worker dies, so that a run comes to the same whatever it was about to do.
#[test]
fn each_case_comes_to_the_same_with_the_leader_killed_in_the_middle() {
    let options = Options { lease: LEASE, workers: false, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    cluster.start_worker("far", &["--slots", "64"]);
    let (typed, alone) = cases();
    let (client, arrived, goes_on) =
        (cluster.client.clone(), AtomicUsize::new(0), AtomicBool::new(false));
    let middle = || {
        arrived.fetch_add(1, Ordering::Relaxed);
        until(SOON, "the leader is another", || goes_on.load(Ordering::Relaxed).then_some(()));
    };
    let wrong: Vec<String> = thread::scope(|scope| {
        let (client, middle) = (&client, &middle);
        let users: Vec<_> = typed
            .iter()
            .map(|case| (case, User::of(&cluster)))
            .map(|(case, user)| scope.spawn(move || user.plays(client, case, middle)))
            .collect();
        until(SOON, "all are in the middle", || {
            (arrived.load(Ordering::Relaxed) == typed.len()).then_some(())
        });
        let mut runs = Vec::new();
        let mut left: Vec<&Case> = alone.iter().collect();
        for round in 0..KILLS_MAX {
            let begun: Vec<_> =
                left.iter().map(|&case| (case, submit(client, case, round))).collect();
            let open = client.list("/v1/runs?state=running");
            replace_leader(&mut cluster);
            goes_on.store(true, Ordering::Relaxed);
            let open: BTreeSet<&str> = open.iter().filter_map(|run| run["id"].as_str()).collect();
            let ended = begun.iter().filter(|(_, run)| !open.contains(run.as_str()));
            left = ended.map(|&(case, _)| case).collect();
            runs.extend(begun);
            if left.is_empty() {
                break;
            }
        }
        let names: Vec<&str> = left.iter().map(|case| case.name.as_str()).collect();
        assert!(names.is_empty(), "{names:?} were over before the leader died");
        let wrong = differences(client, &runs);
        let typed = users.into_iter().filter_map(|user| user.join().expect("a case is played"));
        typed.chain(wrong).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn replace_leader(cluster: &mut Cluster) {
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    cluster.await_leader_but(old);
    cluster.nodes[old].restart();
    cluster.await_voters(3);
}

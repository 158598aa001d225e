//! Runs the cases in `tests/cluster/conformance`. Each has a workflow, commands to run while it is active,
//! and the expected result. They cover the scenarios of DolphinScheduler's integration tests.
//!
//! ```text
//! #< WORDS               runs `quorate WORDS` before the workflow is submitted
//! #> submit FLAGS        extra flags for the submit
//! #> until TASK STATE    waits until the task is in that state
//! #> touch NAME          creates a file in the directory that the parameter `home` names
//! #> middle              where the leader is killed (default: after the first step)
//! #> WORDS               runs `quorate WORDS`; `@last` is the latest run of the case, and
//!                        `{home}` is that directory
//! #> refused WORDS       runs `quorate WORDS` and expects a conflict
//! #= run STATE           the expected state of the latest run
//! #= TASK STATE          the expected state of each task of that run
//! ```
//!
//! Every case runs on one node, and again on three nodes whose leader is killed midway: after the
//! first step, or during the run if the case has no steps. The results must be the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use quorate_test_support::environment::isolate;
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::verify::log_of;

/// Maximum leader kills until every unattended case has been active during one. On a busy machine,
/// the first short cases of a round end while the others are still being submitted.
const KILLS_MAX: usize = 20;

/// Long enough to outlast the load of starting all cases at once. A lost worker would change the
/// results.
const LEASE: &str = crate::harness::LONG_LEASE;

struct Case {
    name: String,
    file: PathBuf,
    text: String,
    /// The expected states of the run and its tasks.
    expected: BTreeMap<String, String>,
}

impl Case {
    fn read(file: PathBuf) -> Self {
        let text = fs::read_to_string(&file).expect("a string");
        let name = file.file_stem().expect("a name").to_string_lossy().into_owned();
        let mut expected = BTreeMap::new();
        for line in text.lines().filter_map(|line| line.strip_prefix("#= ")) {
            let (of, state) = line.split_once(' ').expect("a name and a state");
            expected.insert(of.to_owned(), state.to_owned());
        }
        assert!(expected.contains_key("run"), "{name} has no expected run state");
        Self { name, file, text, expected }
    }

    fn lines(&self, mark: &'static str) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(move |line| line.strip_prefix(mark))
    }

    fn has_commands(&self) -> bool {
        self.lines("#< ").chain(self.lines("#> ")).next().is_some()
    }

    /// Describes how the run differs from the expected result, if it does.
    fn difference(&self, client: &Client, run: &str) -> Option<String> {
        let text = |value: &Value| value.as_str().expect("a string").to_owned();
        let tasks = client.list(&format!("/v1/runs/{run}/tasks"));
        let mut found: BTreeMap<String, String> =
            tasks.iter().map(|task| (text(&task["id"]), text(&task["state"]))).collect();
        found.insert("run".to_owned(), text(&client.run(run)["state"]));
        // Every task of a finished run must have an end time.
        let all_ended = tasks.iter().all(|task| task["ended_at"].is_string());
        let (name, expected) = (&self.name, &self.expected);
        (found != *expected || !all_ended)
            .then(|| format!("{name}: {found:?}, not {expected:?}\n{}", client.explain(run)))
    }
}

/// Returns the cases with commands, and the unattended cases.
fn cases() -> (Vec<Case>, Vec<Case>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/conformance");
    let files = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a file").path());
    let cases: Vec<Case> = files.filter(|path| path.is_file()).map(Case::read).collect();
    let (scripted, unattended): (Vec<_>, Vec<_>) = cases.into_iter().partition(Case::has_commands);
    assert!(scripted.len() >= 20 && unattended.len() >= 20, "too few cases found");
    (scripted, unattended)
}

fn submit(client: &Client, case: &Case, round: usize) -> String {
    let key = format!("{}-{round}", case.name);
    let request = Request::post("/v1/runs").header("idempotency-key", key).yaml(&case.text);
    let response = client.request(&request);
    assert!(response.is_ok(), "{}: {} {}", case.name, response.status, response.text());
    response.json()["id"].as_str().expect("a run has an id").to_owned()
}

/// A CLI user with a private state directory.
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

    fn run_cli(&self, line: &str) -> Output {
        let home = self.home.path();
        let line = line.replace("{home}", &home.display().to_string());
        let mut command = Command::new(quorate_test_support::environment::binary());
        command.args(line.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR"));
        command.env("QUORATE_ADDR", &self.addresses).env("XDG_STATE_HOME", home.join("state"));
        isolate(&mut command, home).output().expect("quorate runs")
    }

    #[track_caller]
    fn run_cli_ok(&self, line: &str) {
        let output = self.run_cli(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// The last run that this user started, as the CLI recorded it.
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
            ["touch", name] => {
                fs::write(self.home.path().join(name), "").expect("the file can be created")
            }
            // Avoid `quorate wait`, which has no timeout: an unexpected failure could leave another
            // task waiting forever.
            ["wait", "@last"] => drop(client.await_end(&self.last())),
            ["refused", ..] => {
                let output = self.run_cli(line.trim_start_matches("refused "));
                assert_eq!(output.status.code(), Some(7), "{line}: {output:?}");
            }
            _ => self.run_cli_ok(line),
        }
    }

    /// Runs a case and describes any difference from the expected result.
    fn run_case(&self, client: &Client, case: &Case, middle: impl Fn()) -> Option<String> {
        case.lines("#< ").for_each(|line| self.run_cli_ok(line));
        let mut steps = case.lines("#> ").peekable();
        let flags = steps.next_if(|line| line.starts_with("submit -")).unwrap_or("submit");
        let flags = flags.trim_start_matches("submit");
        self.run_cli_ok(&format!("submit {} -p home={{home}}{flags}", case.file.display()));
        let steps: Vec<&str> = steps.collect();
        let midpoint = steps.iter().position(|&line| line == "middle");
        let (before, after) = steps.split_at(midpoint.unwrap_or_else(|| steps.len().min(1)));
        before.iter().for_each(|line| self.step(client, line));
        middle();
        after.iter().skip(usize::from(midpoint.is_some())).for_each(|line| self.step(client, line));
        client.await_end(&self.last());
        case.difference(client, &self.last())
    }
}

/// Waits for unattended runs and describes those with an unexpected result.
fn differences(client: &Client, runs: &[(&Case, String)]) -> Vec<String> {
    let ended = runs.iter().inspect(|(_, run)| drop(client.await_end(run)));
    ended.filter_map(|(case, run)| case.difference(client, run)).collect()
}

#[test]
fn every_case_has_its_expected_result() {
    let options = Options { lease: LEASE, slots: 64, ..Options::default() };
    let mut cluster = Cluster::start(1, &options);
    let (scripted, unattended) = cases();
    let client = &cluster.client;
    let failures: Vec<String> = thread::scope(|scope| {
        let users: Vec<_> = scripted
            .iter()
            .map(|case| (case, User::of(&cluster)))
            .map(|(case, user)| scope.spawn(move || user.run_case(client, case, || ())))
            .collect();
        let runs: Vec<_> = unattended.iter().map(|case| (case, submit(client, case, 0))).collect();
        let failures = differences(client, &runs);
        let scripted =
            users.into_iter().filter_map(|user| user.join().expect("the case does not panic"));
        scripted.chain(failures).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // The log must verify after all these operator actions.
    log_of(&mut cluster.nodes[0]);
}

/// The worker is never killed, so the result does not depend on when the leader dies.
#[test]
fn every_case_has_the_same_result_when_the_leader_is_killed() {
    let options = Options { lease: LEASE, workers: false, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    cluster.start_worker("far", &["--slots", "64"]);
    let (scripted, unattended) = cases();
    let (client, arrived, resume) =
        (cluster.client.clone(), AtomicUsize::new(0), AtomicBool::new(false));
    let middle = || {
        arrived.fetch_add(1, Ordering::Relaxed);
        until(SOON, "the leader has changed", || resume.load(Ordering::Relaxed).then_some(()));
    };
    let failures: Vec<String> = thread::scope(|scope| {
        let (client, middle) = (&client, &middle);
        let users: Vec<_> = scripted
            .iter()
            .map(|case| (case, User::of(&cluster)))
            .map(|(case, user)| scope.spawn(move || user.run_case(client, case, middle)))
            .collect();
        until(SOON, "all cases reach their midpoint", || {
            (arrived.load(Ordering::Relaxed) == scripted.len()).then_some(())
        });
        let mut runs = Vec::new();
        let mut left: Vec<&Case> = unattended.iter().collect();
        for round in 0..KILLS_MAX {
            let begun: Vec<_> =
                left.iter().map(|&case| (case, submit(client, case, round))).collect();
            let open = client.list("/v1/runs?state=running");
            replace_leader(&mut cluster);
            resume.store(true, Ordering::Relaxed);
            let open: BTreeSet<&str> = open.iter().filter_map(|run| run["id"].as_str()).collect();
            let ended = begun.iter().filter(|(_, run)| !open.contains(run.as_str()));
            left = ended.map(|&(case, _)| case).collect();
            runs.extend(begun);
            if left.is_empty() {
                break;
            }
        }
        let names: Vec<&str> = left.iter().map(|case| case.name.as_str()).collect();
        assert!(names.is_empty(), "{names:?} finished before the leader died");
        let failures = differences(client, &runs);
        let scripted =
            users.into_iter().filter_map(|user| user.join().expect("the case does not panic"));
        scripted.chain(failures).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn replace_leader(cluster: &mut Cluster) {
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    cluster.await_leader_other_than(old);
    cluster.nodes[old].restart();
    cluster.await_voters(3);
}

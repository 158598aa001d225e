//! The steps and narration of the demo, from the first server to the verdict.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, bail};
use futures_util::StreamExt as _;
use quorate_api::client::{Client, Start, WorkflowRef};
use quorate_api::spec;
use quorate_api::view::{RunView, TaskView, Transition, TransitionView};
use quorate_cli::render::display::{self, Display};
use quorate_cli::render::duration;
use quorate_cli::render::output::{BOLD, Cell, DIM, GREEN, PLAIN, RED, Table, YELLOW};
use quorate_cli::render::progress::Counts;
use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::exit::Exit;
use quorate_cli::session::follow::Follow;
use quorate_model::{RunId, UnixMs, WorkerId};
use serde_json::Value;

use super::ledger;
use super::nodes::{LEASE, Nodes};
use super::project::{self, SCRIPTS, WORKFLOW};
use super::verdict::{self, AttemptRecord, Evidence, Finding, TaskRecord};

/// The workflow's input: the lock file that this binary was built from.
const CARGO_LOCK: &str = include_str!("../../../Cargo.lock");

/// Seconds that each attempt sleeps first. This leaves time to watch it and to kill it mid-run.
const PACE_S: f64 = 0.4;

/// The cluster size.
const NODES: usize = 3;

/// Timeout for all servers to become voters, and for a new leader to be elected.
const ELECTION_DEADLINE: Duration = Duration::from_secs(30);

/// Timeout for the surviving nodes to reach the same applied index.
const AGREE_DEADLINE: Duration = Duration::from_secs(10);

/// Timeout of one cluster status request.
const LOOK_DEADLINE: Duration = Duration::from_millis(500);

/// The polling interval, which also limits the precision of the reported timings.
const POLL: Duration = Duration::from_millis(5);

/// Runs the demo and narrates each step.
///
/// # Errors
///
/// Fails if a step that the verdict depends on fails.
pub(super) async fn narrate(nodes: &mut Nodes) -> anyhow::Result<Exit> {
    let ids = start_cluster(nodes).await?;
    let client = Client::new(nodes.iter().map(|node| node.url.clone()))?;
    let ledger = nodes.path().join("ledger");
    let id = submit(&client, nodes, &ledger).await?;
    let (run, kill) = follow(&client, id, nodes, &ids).await?;

    let survivors: Vec<Client> = nodes
        .iter()
        .filter(|node| node.name != kill.name)
        .map(|node| Client::new([node.url.clone()]).map(|client| client.with_discovery(false)))
        .collect::<Result<_, _>>()?;
    let survivor = survivors.first().context("no server survived")?;
    print_result(survivor, &run).await?;
    let lines = std::fs::read_to_string(&ledger)
        .context("could not read the ledger written by the tasks")?;
    let evidence = gather(&survivors, &run, &lines).await?;
    judge(&evidence, &kill)
}

/// Starts the servers and returns their names by node id.
async fn start_cluster(nodes: &mut Nodes) -> anyhow::Result<BTreeMap<u64, String>> {
    eprint_line(format_args!(
        "{BOLD}Starting a three-node cluster{PLAIN} with data in {}",
        nodes.path().display()
    ));
    let started_at = Instant::now();
    let mut ids = BTreeMap::new();
    for _ in 0..NODES {
        let node = nodes.start().await?;
        let client = Client::new([node.url.clone()])?;
        let (name, url, pid) = (node.name.clone(), node.url.clone(), node.pid());
        ids.insert(client.cluster().await?.node, name.clone());
        eprint_line(format_args!("  {name}  {url}  pid {pid}"));
    }
    let client = Client::new(nodes.iter().map(|node| node.url.clone()))?;
    let all_vote = async || {
        let cluster = client.cluster().await.ok()?;
        let voters = cluster.members.iter().filter(|member| member.voter).count();
        let workers = cluster.workers_live;
        (voters == NODES && workers == NODES && cluster.quorate).then_some(cluster.leader?)
    };
    let leader = until(ELECTION_DEADLINE, all_vote)
        .await
        .context("timed out waiting for all servers to join")?;
    let took = duration::show(millis(started_at.elapsed()));
    eprint_line(format_args!(
        "  Ready in {took}: {NODES} voters, and {} is the leader",
        name_of(&ids, leader)
    ));
    eprint_line("");
    Ok(ids)
}

fn name_of(ids: &BTreeMap<u64, String>, id: u64) -> String {
    ids.get(&id).cloned().unwrap_or_else(|| format!("node {id}"))
}

async fn submit(client: &Client, nodes: &Nodes, ledger: &std::path::Path) -> anyhow::Result<RunId> {
    let lock = nodes.path().join("Cargo.lock");
    std::fs::write(&lock, CARGO_LOCK)?;
    let parsed = spec::parse(WORKFLOW, None)
        .map_err(|found| anyhow!(spec::render_text(&found, "crates.quorate.yaml", WORKFLOW)))?;
    let text = |path: &std::path::Path| Value::from(path.to_string_lossy().into_owned());
    let params =
        [("lockfile", text(&lock)), ("ledger", text(ledger)), ("pace", Value::from(PACE_S))];
    let (source, name) = (WORKFLOW.to_owned(), parsed.name.to_string());
    let mut start = Start::of(WorkflowRef::Inline { source, name });
    start.params.extend(params.map(|(name, value)| (name.to_owned(), value)));
    let archive = nodes.path().join("project.tar");
    let bundle = project::pack(&archive)?;
    client.upload_bundle(bundle, &archive, |_| {}).await?;
    eprint_line(format_args!(
        "{BOLD}Uploaded {} scripts{PLAIN}; tasks fetch them from the cluster and pass files as \
         artifacts",
        SCRIPTS.len()
    ));
    start.bundle = Some(bundle);
    let started = client.start(&start).await?;
    let packages = CARGO_LOCK.matches("[[package]]").count();
    let tasks = parsed.definition.tasks.len();
    eprint_line(format_args!(
        "{BOLD}Running workflow {}{PLAIN}: {tasks} tasks that analyze a Cargo.lock of {packages} \
         packages  {DIM}run {}{PLAIN}",
        started.workflow, started.id
    ));
    Ok(started.id)
}

/// Records the kill of the leader and the failover.
struct Kill {
    /// The name of the killed leader.
    name: String,
    /// The time of the kill, on the ledger's clock.
    at_ns: u128,
    /// Time until a surviving node reported a new leader.
    takeover_ms: u64,
    /// The name of the new leader.
    successor: String,
}

/// Follows the run to its end and kills the leader partway through.
async fn follow(
    client: &Client,
    id: RunId,
    nodes: &mut Nodes,
    ids: &BTreeMap<u64, String>,
) -> anyhow::Result<(RunView, Kill)> {
    let mut display = Display::new();
    let mut follow = Follow::begin(client, id, &mut display).await?;
    let mut kill: Option<Kill> = None;
    while !follow.has_ended() {
        follow.step(&mut display).await?;
        let counts = follow.progress().counts();
        if kill.is_none() && is_in_the_middle(counts) {
            kill = kill_leader(client, nodes, ids, &follow, &display).await?;
        }
    }
    display.clear();
    eprint_line(display::summary(follow.run()));
    let kill = kill.context("the run finished before the leader could be killed")?;
    Ok((follow.run().clone(), kill))
}

/// Returns whether a third of the tasks have finished and enough are running that one is likely to
/// be on the leader's node.
fn is_in_the_middle(counts: Counts) -> bool {
    let enough = if counts.ended * 2 >= counts.all { 1 } else { NODES };
    counts.ended * 3 >= counts.all && counts.running >= enough
}

/// Kills the leader and waits for a new one. Returns `None` if there is no leader right now.
async fn kill_leader(
    client: &Client,
    nodes: &mut Nodes,
    ids: &BTreeMap<u64, String>,
    follow: &Follow,
    display: &Display,
) -> anyhow::Result<Option<Kill>> {
    let Some(leader) = client.cluster().await?.leader else { return Ok(None) };
    let name = name_of(ids, leader);
    let counts = follow.progress().counts();
    let (at_ns, started_at) = (now_ns(), Instant::now());
    let pid = nodes.kill(&name)?;
    display.note(&format!(
        "{RED}kill -9 {pid}{PLAIN}: killed the leader, {BOLD}{name}{PLAIN}, with {} of {} tasks \
         finished and {} running",
        counts.ended, counts.all, counts.running
    ));
    let survivors: Vec<Client> = nodes
        .iter()
        .filter(|node| node.name != name)
        .map(|node| {
            Ok(Client::new([node.url.clone()])?.with_discovery(false).with_deadline(LOOK_DEADLINE))
        })
        .collect::<anyhow::Result<_>>()?;
    let another_leads = async || {
        for survivor in &survivors {
            let Ok(cluster) = survivor.cluster().await else { continue };
            if let Some(next) = cluster.leader.filter(|&next| next != leader && cluster.quorate) {
                return Some((next, cluster.term));
            }
        }
        None
    };
    let (next, term) = until(ELECTION_DEADLINE, another_leads)
        .await
        .context("timed out waiting for a new leader")?;
    let takeover_ms = millis(started_at.elapsed());
    let successor = name_of(ids, next);
    display.note(&format!(
        "{GREEN}{successor} is the new leader{PLAIN} (term {term}), {BOLD}{takeover_ms} ms{PLAIN} \
         after the kill"
    ));
    Ok(Some(Kill { name, at_ns, takeover_ms, successor }))
}

/// Prints the report that the run produced, read through a surviving node.
async fn print_result(client: &Client, run: &RunView) -> anyhow::Result<()> {
    let artifacts = client.artifacts(run.id).await?;
    let report = artifacts.iter().rev().find(|artifact| artifact.path.ends_with(".md"));
    let report = report.context("the run produced no report")?;
    let bytes = client.artifact(run.id, &report.path, Some(report.task.as_str())).await?;
    let mut bytes = std::pin::pin!(bytes);
    let mut out = stdout();
    writeln!(out)?;
    while let Some(chunk) = bytes.next().await {
        out.write_all(&chunk?)?;
    }
    writeln!(out)?;
    out.flush()?;
    Ok(())
}

/// Collects the run's full history from the surviving nodes.
async fn gather(survivors: &[Client], run: &RunView, ledger: &str) -> anyhow::Result<Evidence> {
    let (Some(first), rest) = (survivors.first(), survivors.get(1..).unwrap_or_default()) else {
        bail!("no server survived");
    };
    let mut workers = BTreeMap::new();
    for worker in first.workers().await? {
        workers.insert(worker.id, worker.name.to_string());
    }
    let transitions = first.transitions(run.id).await?;
    let tasks = first.tasks(run.id).await?;
    let mut nodes_agree = same_state(survivors).await?;
    for other in rest {
        nodes_agree &= other.transitions(run.id).await? == transitions;
        nodes_agree &= other.tasks(run.id).await? == tasks;
    }
    let tasks = tasks.iter().map(|task| record(task, &transitions, &workers)).collect();
    Ok(Evidence {
        run_state: run.state.text().to_owned(),
        tasks,
        nodes_agree,
        ledger: ledger::parse(ledger).map_err(|error| anyhow!(error))?,
    })
}

/// Returns whether all nodes have the same state hash at the same log index.
async fn same_state(nodes: &[Client]) -> anyhow::Result<bool> {
    let compare = async || {
        let mut seen = Vec::new();
        for node in nodes {
            let cluster = node.cluster_hash().await.ok()?;
            seen.push((cluster.applied_index, cluster.state_hash?));
        }
        let (index, hash) = seen.first()?;
        // Hashes are only comparable at the same applied index.
        seen.iter().all(|(other, _)| other == index).then(|| seen.iter().all(|(_, h)| h == hash))
    };
    until(AGREE_DEADLINE, compare)
        .await
        .context("timed out waiting for the surviving nodes to reach the same log index")
}

/// Builds a task's record from the run's transitions.
fn record(
    task: &TaskView,
    transitions: &[TransitionView],
    workers: &BTreeMap<WorkerId, String>,
) -> TaskRecord {
    let mut record = TaskRecord {
        id: task.id.to_string(),
        needs: task.needs.iter().map(ToString::to_string).collect(),
        state: task.state.text().to_owned(),
        ended_index: None,
        attempts: Vec::new(),
    };
    for transition in transitions.iter().filter(|t| t.task.as_ref() == Some(&task.id)) {
        let outcome = transition.state.clone().unwrap_or_default();
        let attempt = transition.attempt.unwrap_or_default();
        match transition.event {
            Transition::AttemptAssigned => {
                let name =
                    |id: &WorkerId| workers.get(id).cloned().unwrap_or_else(|| id.to_string());
                record.attempts.push(AttemptRecord {
                    attempt,
                    worker: transition.worker.as_ref().map(name).unwrap_or_default(),
                    assigned_index: transition.index,
                    assigned_at: transition.at.0,
                    ended_index: None,
                    outcome: String::new(),
                });
            }
            Transition::AttemptEnded => {
                let open = record.attempts.iter_mut().rev().find(|a| a.attempt == attempt);
                if let Some(open) = open {
                    open.ended_index = Some(transition.index);
                    open.outcome = outcome;
                }
            }
            Transition::TaskEnded => record.ended_index = Some(transition.index),
            Transition::RunCreated
            | Transition::ChildStarted
            | Transition::ChildEnded
            | Transition::TaskLate
            | Transition::RunLate
            | Transition::TaskHeld
            | Transition::TaskDecided
            | Transition::TaskReady
            | Transition::RunPaused
            | Transition::RunResumed
            | Transition::RunCancelled
            | Transition::RunAmended
            | Transition::RunEnded => {}
        }
    }
    record
}

/// Prints the history and the verdict.
fn judge(evidence: &Evidence, kill: &Kill) -> anyhow::Result<Exit> {
    let findings = verdict::judge(evidence);
    let holds = findings.iter().all(Finding::holds);
    let mut out = stdout();
    writeln!(
        out,
        "{BOLD}Attempts in the Raft log{PLAIN} of the surviving nodes (@N is a log index)"
    )?;
    history(evidence).print(&mut out)?;
    writeln!(
        out,
        "\n{BOLD}Checks{PLAIN} of the Raft log and of a ledger file that the tasks wrote \
         themselves"
    )?;
    for Finding { claim, against } in &findings {
        let mark = if against.is_empty() { format!("{GREEN}✓") } else { format!("{RED}✗") };
        writeln!(out, "  {mark}{PLAIN} {claim}")?;
        for fact in against {
            writeln!(out, "      {RED}{fact}{PLAIN}")?;
        }
    }
    writeln!(out, "\n{}", final_message(evidence, kill, holds))?;
    out.flush()?;
    Ok(if holds { Exit::Done } else { Exit::Error })
}

fn history(evidence: &Evidence) -> Table {
    let mut table =
        Table::new(&["TASK", "ATTEMPT", "ASSIGNED", "WORKER", "ENDED", "OUTCOME"], true);
    let mut rows: Vec<_> = evidence
        .tasks
        .iter()
        .flat_map(|task| task.attempts.iter().map(move |attempt| (task, attempt)))
        .collect();
    rows.sort_by_key(|(_, attempt)| (attempt.assigned_index, attempt.attempt));
    for (task, attempt) in rows {
        table.push(vec![
            task.id.clone().into(),
            format!("#{}", attempt.attempt).into(),
            format!("@{}", attempt.assigned_index).into(),
            attempt.worker.clone().into(),
            Cell::maybe(attempt.ended_index.map(|index| format!("@{index}"))),
            Cell::state(&attempt.outcome),
        ]);
    }
    table
}

/// Summarizes the outcome in a few sentences.
fn final_message(evidence: &Evidence, kill: &Kill, holds: bool) -> String {
    if !holds {
        return format!(
            "{RED}{BOLD}The demo failed: at least one check above did not pass.{PLAIN}"
        );
    }
    let Kill { name, at_ns, takeover_ms, successor } = kill;
    let kill_ms = UnixMs(u64::try_from(at_ns / 1_000_000).unwrap_or(u64::MAX));
    let next = evidence.began_after(kill_ms);
    let next = next.map(|at| (at.saturating_sub(*at_ns)) / 1_000_000);
    let next = next.map(|ms| format!(", and the next task started {ms} ms after the kill"));
    let again = restarted_tasks(evidence, name);
    format!(
        "{GREEN}{BOLD}No task was lost, and no attempt ran twice.{PLAIN}\nThe leader, {name}, was \
         killed mid-run. {successor} took over in {takeover_ms} ms{}.\n{again}",
        next.unwrap_or_default()
    )
}

/// Describes the attempts that were lost with their worker and then retried.
fn restarted_tasks(evidence: &Evidence, killed: &str) -> String {
    let (with_it, elsewhere): (Vec<_>, Vec<_>) =
        evidence.lost().partition(|(_, worker)| *worker == killed);
    let mut message = if with_it.is_empty() {
        format!("No task was running on {killed} when it was killed.")
    } else {
        let tasks: Vec<_> = with_it.into_iter().map(|(key, _)| key.task).collect();
        format!(
            "The kill interrupted {YELLOW}{}{PLAIN} on {killed}. Quorate waited for that worker's \
             {LEASE} lease to expire, then retried the work on another node.",
            tasks.join(", ")
        )
    };
    for (key, worker) in elsewhere {
        message.push_str(&format!(
            " {key} was also retried, because the lease of {worker} expired on this busy machine."
        ));
    }
    message
}

/// Polls until `look` returns a value or the deadline passes.
async fn until<T, F: Future<Output = Option<T>>>(
    deadline: Duration,
    look: impl Fn() -> F,
) -> Option<T> {
    let looking = async {
        loop {
            if let Some(seen) = look().await {
                return seen;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(deadline, looking).await.ok()
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn now_ns() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()
}

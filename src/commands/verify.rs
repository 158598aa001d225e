//! `verify`: checks the log's guarantees against an operator's own data.
//!
//! There are two checks, which can run alone or together. The offline check replays a copy of a
//! stopped node's data and never writes to the original. The online check polls servers until all
//! have reported a state hash at the same log index.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use quorate_cli::render::output::{BOLD, GREEN, OutputArgs, PLAIN, RED, YELLOW, print_id};
use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::connect;
use quorate_cli::session::exit::{self, Exit, Failure};
use quorate_cli::session::options::Global;
use quorate_cli::session::scratch::Scratch;
use quorate_client::Client;
use quorate_raft::{VerifyReport, holds_node};
use serde::Serialize;
use tokio::time::Instant;

/// How long to poll for all servers to be at the same index. Under load that takes luck; an idle
/// cluster needs one round.
const ASK_MAX: Duration = Duration::from_secs(30);

/// The delay between polling rounds.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Timeout of one request. A server that exceeds it is skipped for this round.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// How many violations the text output shows. The JSON output has all recorded ones.
const FAULTS_SHOWN: usize = 20;

/// Arguments of `quorate verify`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Exits with 0 if all checks pass, 1 if a check fails, and 2 if there was too \
                  little data to decide."
)]
pub(crate) struct VerifyArgs {
    /// Data directory of a stopped node; a copy of it is replayed
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Check only the entries after this log index, if they are still retained
    #[arg(long, value_name = "INDEX", requires = "data")]
    from: Option<u64>,
    /// Servers whose states to compare [default: all nodes, unless --data is given]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    server: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The overall result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Proven,
    Refuted,
    Unknown,
}

/// The command's output.
#[derive(Debug, Serialize)]
struct Report {
    verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<VerifyReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<Replicas>,
}

/// The result of comparing state hashes across servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
struct Replicas {
    /// The number of servers polled.
    asked: usize,
    /// The log index at which the most servers reported a hash. `agreed` is their number.
    index: u64,
    agreed: usize,
    /// The number of indexes at which more than one server reported a hash.
    compared: usize,
    /// The servers that never reported a hash.
    silent: Vec<String>,
    /// The hash mismatches found.
    faults: Vec<String>,
}

/// Runs the requested checks and prints the verdict.
///
/// # Errors
///
/// Fails if a directory cannot be read or an address is invalid.
pub(crate) async fn verify(global: &Global, args: VerifyArgs) -> anyhow::Result<Exit> {
    let log = match &args.data {
        Some(folder) => {
            let (folder, from) = (folder.clone(), args.from);
            match tokio::task::spawn_blocking(move || replay(&folder, from)).await? {
                Ok(report) => Some(report),
                Err(error) => {
                    exit::report(&error);
                    return Ok(Exit::Usage);
                }
            }
        }
        None => None,
    };
    let replicas = match args.server.as_slice() {
        [] if log.is_some() => None,
        [] => Some(poll_replicas(global, &members(global).await?).await?),
        servers => Some(poll_replicas(global, servers).await?),
    };
    let verdict = judge(log.as_ref(), replicas.as_ref());
    print(&mut stdout(), &args.output, &Report { verdict, log, replicas })?;
    Ok(match verdict {
        Verdict::Proven => Exit::Done,
        Verdict::Refuted => Exit::Error,
        Verdict::Unknown => Exit::Usage,
    })
}

fn judge(log: Option<&VerifyReport>, replicas: Option<&Replicas>) -> Verdict {
    let refuted = log.is_some_and(|log| !log.faults.is_empty())
        || replicas.is_some_and(|replicas| !replicas.faults.is_empty());
    let seen = log.is_none_or(|log| log.entries > 0)
        && replicas.is_none_or(|replicas| replicas.agreed == replicas.asked && replicas.asked > 1);
    match (refuted, seen) {
        (true, _) => Verdict::Refuted,
        (false, true) => Verdict::Proven,
        (false, false) => Verdict::Unknown,
    }
}

/// Replays a copy of a data directory.
fn replay(folder: &Path, from: Option<u64>) -> anyhow::Result<VerifyReport> {
    if !holds_node(folder) {
        let message = format!("no node data found in {}", folder.display());
        return Err(Failure::new(Exit::NotFound, message).into());
    }
    // Hold the lock until the copy is complete, so that the node cannot start meanwhile.
    let lock = folder.join("lock");
    let lock = File::open(&lock).with_context(|| format!("could not open {}", lock.display()))?;
    if lock.try_lock().is_err() {
        let message = format!("{} is in use by a running node", folder.display());
        let failure = Failure::new(Exit::Conflict, message);
        return Err(failure
            .hint("stop the node first, or use --server to check running nodes")
            .into());
    }
    let scratch =
        Scratch::new("quorate-verify-").context("could not create a temporary directory")?;
    let bytes = ["wal", "snapshots", "history"]
        .into_iter()
        .try_fold(0, |sum, name| {
            copy(&folder.join(name), &scratch.path().join(name)).map(|n| sum + n)
        })
        .and_then(|sum| {
            let identity = fs::copy(folder.join("identity"), scratch.path().join("identity"))?;
            Ok(sum + identity)
        })
        .with_context(|| {
            format!(
                "could not copy {} to the temporary directory (set by TMPDIR)",
                folder.display()
            )
        })?;
    drop(lock);
    eprint_line(format_args!("replaying a copy of {bytes} bytes"));
    Ok(quorate_raft::verify(scratch.path(), from)?)
}

/// Copies a directory recursively and returns the bytes copied. A missing source counts as empty.
fn copy(from: &Path, to: &Path) -> io::Result<u64> {
    fs::create_dir_all(to)?;
    let entries = match fs::read_dir(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => entries?,
    };
    let mut bytes = 0;
    for entry in entries {
        let entry = entry?;
        let target = to.join(entry.file_name());
        bytes += if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?
        } else {
            fs::copy(entry.path(), target)?
        };
    }
    Ok(bytes)
}

/// Returns the URLs of all cluster members.
async fn members(global: &Global) -> anyhow::Result<Vec<String>> {
    let members = connect::cluster_client(global).await?.members().await?;
    let mut urls = Vec::new();
    for member in members {
        urls.push(connect::url(&connect::member(global, &member.address).await?));
    }
    Ok(urls)
}

/// Polls servers until all have reported a state hash at the same log index.
async fn poll_replicas(global: &Global, servers: &[String]) -> anyhow::Result<Replicas> {
    let clients: Vec<Client> = servers
        .iter()
        .map(|server| {
            Ok(connect::client_for(global, vec![server.clone()])?.with_deadline(ANSWER_MAX))
        })
        .collect::<anyhow::Result<_>>()?;
    let mut seen: BTreeMap<u64, BTreeMap<usize, String>> = BTreeMap::new();
    let until = Instant::now() + ASK_MAX;
    loop {
        for (number, client) in clients.iter().enumerate() {
            // A server that does not respond now may respond in the next round.
            if let Ok(view) = client.cluster_hash().await
                && let Some(hash) = view.state_hash
            {
                seen.entry(view.applied_index).or_default().insert(number, hash);
            }
        }
        let replicas = compare(servers, &seen);
        if replicas.agreed == clients.len() || Instant::now() >= until {
            return Ok(replicas);
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn compare(servers: &[String], seen: &BTreeMap<u64, BTreeMap<usize, String>>) -> Replicas {
    let is_silent = |number: &usize| seen.values().all(|hashes| !hashes.contains_key(number));
    let silent = (0..servers.len()).filter(is_silent).map(|number| servers[number].clone());
    let mut replicas =
        Replicas { asked: servers.len(), silent: silent.collect(), ..Replicas::default() };
    for (&index, hashes) in seen {
        if hashes.len() >= replicas.agreed {
            (replicas.index, replicas.agreed) = (index, hashes.len());
        }
        replicas.compared += usize::from(hashes.len() > 1);
        let mut each = hashes.iter();
        let Some((first, hash)) = each.next() else { continue };
        let differing = each.filter(|(_, other)| *other != hash);
        replicas.faults.extend(differing.map(|(other, theirs)| {
            format!(
                "state hashes differ at entry {index}: {} has {hash}, but {} has {theirs}",
                servers[*first], servers[*other]
            )
        }));
    }
    replicas
}

fn print(out: &mut dyn Write, args: &OutputArgs, report: &Report) -> io::Result<()> {
    let (paint, word) = match report.verdict {
        Verdict::Proven => (GREEN, "proven"),
        Verdict::Refuted => (RED, "refuted"),
        Verdict::Unknown => (YELLOW, "unknown"),
    };
    if !args.is_human_readable() {
        print_id(out, args, "verdict", &word, report)?;
        return out.flush();
    }
    let mut issues: Vec<&String> = Vec::new();
    if let Some(log) = &report.log {
        writeln!(out, "{BOLD}Log of node {} of cluster {}{PLAIN}", log.node, log.cluster)?;
        for (count, what) in lines(log) {
            writeln!(out, "{count:>10}  {what}")?;
        }
        writeln!(out, "  state hash at entry {}: {}", log.last, log.hash)?;
        issues.extend(&log.faults);
    }
    if let Some(replicas) = &report.replicas {
        let Replicas { asked, index, agreed, compared, .. } = replicas;
        writeln!(out, "{BOLD}Replicas{PLAIN}")?;
        writeln!(out, "{agreed:>10}  of {asked} servers reported a state hash at entry {index}")?;
        writeln!(out, "{compared:>10}  entries at which state hashes were compared")?;
        for server in &replicas.silent {
            writeln!(
                out,
                "{YELLOW}?{PLAIN} {server} did not respond; use --server to check only the others"
            )?;
        }
        issues.extend(&replicas.faults);
    }
    for issue in issues.iter().take(FAULTS_SHOWN) {
        writeln!(out, "{RED}✗{PLAIN} {issue}")?;
    }
    if let Some(more) = issues.len().checked_sub(FAULTS_SHOWN).filter(|more| *more > 0) {
        writeln!(out, "  and {more} more; use -o json to list them")?;
    }
    writeln!(out, "{paint}{word}{PLAIN}")?;
    out.flush()
}

/// Returns the counts and labels of the replay summary.
fn lines(log: &VerifyReport) -> [(u64, String); 11] {
    [
        (log.entries, format!("entries up to {}, replayed from {}", log.last, log.base)),
        (log.requests, format!("requests, {} of which had no effect", log.without_effect)),
        (log.superseded, "of those were for superseded attempts or workers".to_owned()),
        (log.assignments, "assignments, each made once with a unique fencing token".to_owned()),
        (log.ends, "attempt results, each recorded once before the next attempt".to_owned()),
        (log.changes, "task state transitions, all valid".to_owned()),
        (log.instants, "scheduled times, each handled once".to_owned()),
        (log.runs_ended, "runs finished and never reopened".to_owned()),
        (log.snapshots, "snapshots that match the replayed state".to_owned()),
        (log.history_runs, "runs in the history with valid records".to_owned()),
        (log.faults.len() as u64, "violations".to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(hashes: &[(u64, usize, &str)]) -> Replicas {
        let servers: Vec<String> = (0..3).map(|number| format!("http://n{number}")).collect();
        let mut seen: BTreeMap<u64, BTreeMap<usize, String>> = BTreeMap::new();
        for &(index, server, hash) in hashes {
            seen.entry(index).or_default().insert(server, hash.to_owned());
        }
        compare(&servers, &seen)
    }

    #[test]
    fn servers_that_agree_after_one_entry_are_a_proof() {
        let replicas = seen(&[(7, 0, "a"), (8, 0, "b"), (8, 1, "b"), (8, 2, "b")]);
        assert_eq!((replicas.index, replicas.agreed, replicas.compared), (8, 3, 1));
        assert_eq!(judge(None, Some(&replicas)), Verdict::Proven);
    }

    #[test]
    fn one_that_differs_refutes_even_if_others_are_silent() {
        let replicas = seen(&[(7, 0, "a"), (7, 1, "b")]);
        assert_eq!(replicas.faults.len(), 1);
        assert_eq!(replicas.silent, ["http://n2"]);
        assert_eq!(judge(None, Some(&replicas)), Verdict::Refuted);
    }

    #[test]
    fn servers_that_were_never_seen_at_one_entry_prove_nothing() {
        let replicas = seen(&[(7, 0, "a"), (8, 1, "b"), (9, 2, "c")]);
        assert_eq!(judge(None, Some(&replicas)), Verdict::Unknown);
        let (one, log) = (Replicas { asked: 1, agreed: 1, ..replicas }, VerifyReport::default());
        assert_eq!(judge(None, Some(&one)), Verdict::Unknown, "a single server proves nothing");
        assert_eq!(judge(Some(&log), None), Verdict::Unknown, "nothing was replayed");
    }
}

//! `doctor`: checks whether this machine can run a node or a worker, and suggests fixes.
//!
//! Checks perform the real operation instead of reading a setting: they create a namespace, bind a
//! port and fsync a file.

use std::io::{self, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_api::client;
use quorate_api::view::{ClusterView, Isolation};
use quorate_cli::render::output::{Cell, Item, OutputArgs, print_list, size};
use quorate_cli::render::stdio::stdout;
use quorate_cli::session::connect;
use quorate_cli::session::executor::block_on;
use quorate_cli::session::exit::{Exit, Failure, https_hint};
use quorate_cli::session::options::Global;
use quorate_model::Containment;
use quorate_raft::{DiskPressure, DiskUsage};
use quorate_worker::isolation::default_mode;
use quorate_worker::{best_containment, is_clock_synchronised};
use serde::Serialize;

use crate::daemon::config::LISTEN_DEFAULT;

/// The number of fsyncs measured: enough for a median, and under a second on most disks.
const SYNCS: usize = 25;

/// Bytes written before each fsync, about the size of a small log entry.
const SYNC_BYTES: usize = 4 * 1024;

/// The median fsync time that counts as slow. Each step of a task waits for about one fsync on a
/// quorum. Disks with power-loss protection take under a millisecond, others a few.
const SYNC_SLOW: Duration = Duration::from_millis(20);

/// The recommended open file limit, for connections, log files and history files.
const FILES_MIN: u64 = 16_384;

/// The recommended process limit. A worker starts several per slot, and tasks start more.
const PROCESSES_MIN: u64 = 4_096;

/// Timeout of the request to a node. It is short because there may be no node at all.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Arguments of `quorate doctor`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    /// Data directory to check
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    data: PathBuf,
    /// Listen address to check
    #[arg(long, value_name = "HOST:PORT", default_value = LISTEN_DEFAULT)]
    listen: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Finding {
    what: &'static str,
    health: Health,
    found: String,
    /// The suggested fix, or empty if none is needed.
    cure: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Health {
    Good,
    /// Works, but with weaker guarantees or lower performance.
    Poor,
    /// A node or a worker would not work here.
    Bad,
}

impl Finding {
    fn good(what: &'static str, found: impl Into<String>) -> Self {
        Self { what, health: Health::Good, found: found.into(), cure: "" }
    }

    fn poor(what: &'static str, found: impl Into<String>, fix: &'static str) -> Self {
        Self { what, health: Health::Poor, found: found.into(), cure: fix }
    }

    fn bad(what: &'static str, found: impl Into<String>, fix: &'static str) -> Self {
        Self { what, health: Health::Bad, found: found.into(), cure: fix }
    }
}

/// Checks this machine, and the cluster if it is reachable. This function forks, so call it while
/// the process is single-threaded.
///
/// # Errors
///
/// Fails if a node or a worker would not work here, or if stdout cannot be written.
pub(crate) fn doctor(global: &Global, args: &DoctorArgs) -> anyhow::Result<Exit> {
    let best = best_containment();
    let abilities = best.as_ref().map(|(_, abilities)| *abilities).unwrap_or_default();
    let isolation = isolation(default_mode(abilities, &args.data));
    let containment = containment(best.map(|(containment, _)| containment));
    let (node, refusal) = fetch_cluster(global);
    let is_answered = node.is_some() || refusal.is_some();
    let folder = existing(&args.data);
    let mut findings = vec![clock(), containment, isolation, port(&args.listen, is_answered)];
    findings.extend(limits(&std::fs::read_to_string("/proc/self/limits")?));
    findings.extend([disk_space(folder), syncs(measure_syncs(folder))]);
    findings.extend(node.iter().flat_map(cluster).chain(refusal));
    let mut out = stdout();
    print_list(&mut out, &args.output, &findings, &findings, connect::now_ms())?;
    out.flush()?;
    match findings.iter().filter(|finding| finding.health == Health::Bad).count() {
        0 => Ok(Exit::Done),
        bad => {
            let message = format!("{bad} of {} checks failed", findings.len());
            Err(Failure::new(Exit::Error, message).into())
        }
    }
}

impl Item for Finding {
    const KIND: &'static str = "check";
    const HEADINGS: &'static [&'static str] = &["CHECK", "STATE", "RESULT", "FIX"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.what.to_owned()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let health = match self.health {
            Health::Good => "good",
            Health::Poor => "poor",
            Health::Bad => "bad",
        };
        vec![self.what.into(), Cell::state(health), self.found.as_str().into(), self.cure.into()]
    }
}

fn clock() -> Finding {
    match is_clock_synchronised() {
        Ok(true) => Finding::good("clock", "synchronized"),
        Ok(false) => Finding::poor(
            "clock",
            "not synchronized, according to the kernel",
            "run chrony or systemd-timesyncd; schedules depend on the clocks of most servers",
        ),
        Err(error) => {
            Finding::poor("clock", error.to_string(), "check that the clock is synchronized")
        }
    }
}

/// Reports the best available containment for task processes.
fn containment(best: io::Result<Containment>) -> Finding {
    let what = "containment";
    match best {
        Ok(Containment::Pidns) => Finding::good(what, "pidns"),
        Ok(Containment::Cgroup) => Finding::good(what, "cgroup"),
        Ok(Containment::Pgroup) => Finding::poor(
            what,
            "pgroup only: a task can outlive its lease if its keeper is killed",
            "run as root, or allow user namespaces: sysctl user.max_user_namespaces=10000",
        ),
        Err(error) => Finding::bad(what, error.to_string(), "run workers on another machine"),
    }
}

/// Reports how a worker with default settings would isolate tasks.
fn isolation(mode: Isolation) -> Finding {
    let what = "isolation";
    let fix = "allow user namespaces, or run tasks on workers that hold no cluster key";
    match mode {
        Isolation::Namespace => Finding::good(what, "namespace"),
        Isolation::Landlock => Finding::good(what, "landlock"),
        Isolation::None => {
            Finding::poor(what, "none: tasks can read the node's data and keys", fix)
        }
    }
}

fn port(listen: &str, is_answered: bool) -> Finding {
    match TcpListener::bind(listen) {
        Ok(_) => Finding::good("port", format!("{listen} is free")),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_answered => {
            Finding::good("port", format!("a node is listening on {listen}"))
        }
        Err(error) => Finding::bad(
            "port",
            format!("{listen}: {error}"),
            "choose another address with --listen",
        ),
    }
}

/// Checks the resource limits in the contents of `/proc/self/limits`. For open files the hard limit
/// counts, because a server raises its soft limit to it.
fn limits(table: &str) -> [Finding; 2] {
    let (soft, hard) = (0, 1);
    let limit = |name: &str, column: usize| {
        let line = table.lines().find_map(|line| line.strip_prefix(name))?;
        let word = line.split_whitespace().nth(column)?;
        if word == "unlimited" { Some(u64::MAX) } else { word.parse().ok() }
    };
    let judge = |what, limit: Option<u64>, min: u64, fix| match limit {
        Some(u64::MAX) => Finding::good(what, "unlimited"),
        Some(limit) if limit >= min => Finding::good(what, limit.to_string()),
        Some(limit) => Finding::poor(what, format!("{limit} (recommended: at least {min})"), fix),
        None => Finding::poor(what, "could not read the limit", fix),
    };
    [
        judge(
            "open files",
            limit("Max open files", hard),
            FILES_MIN,
            "run ulimit -n 65536, or set LimitNOFILE=65536 in the systemd unit",
        ),
        judge(
            "processes",
            limit("Max processes", soft),
            PROCESSES_MIN,
            "run ulimit -u 16384, or set TasksMax=infinity in the systemd unit",
        ),
    ]
}

/// Returns the directory, or its nearest existing ancestor.
fn existing(folder: &Path) -> &Path {
    let is_there = |folder: &&Path| folder.is_dir();
    folder.ancestors().find(is_there).unwrap_or_else(|| Path::new("."))
}

fn disk_space(folder: &Path) -> Finding {
    let usage = match DiskUsage::of(folder) {
        Ok(usage) => usage,
        Err(error) => {
            return Finding::bad("disk", error.to_string(), "choose another directory with --data");
        }
    };
    let found = format!("{} free of {}", size(usage.bytes_free), size(usage.bytes_total));
    match usage.pressure(DiskPressure::Ample) {
        DiskPressure::Ample => Finding::good("disk", found),
        DiskPressure::Low => {
            let cure =
                "free up space; a leader here rejects new runs unless --min-free-disk is low";
            Finding::poor("disk", found, cure)
        }
        DiskPressure::Full => {
            Finding::bad("disk", found, "free up space, or choose another directory with --data")
        }
    }
}

/// Measures the latency of small durable writes. Returns the times in ascending order.
fn measure_syncs(folder: &Path) -> io::Result<Vec<Duration>> {
    let file = tempfile::tempfile_in(folder)?;
    // Preallocate as the log does, so that only data is synced and not the file size.
    file.write_all_at(&vec![0; SYNCS * SYNC_BYTES], 0)?;
    file.sync_all()?;
    let mut times = Vec::with_capacity(SYNCS);
    for at in 0..SYNCS {
        let started = Instant::now();
        file.write_all_at(&[1; SYNC_BYTES], (at * SYNC_BYTES) as u64)?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

fn syncs(times: io::Result<Vec<Duration>>) -> Finding {
    let what = "disk sync";
    let times = match times {
        Ok(times) => times,
        Err(error) => {
            return Finding::bad(what, error.to_string(), "choose another directory with --data");
        }
    };
    let at = |position: usize| times.get(position).copied().unwrap_or_default();
    let (median, longest) = (at(times.len() / 2), at(times.len().saturating_sub(1)));
    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
    let found = format!("median {:.1} ms, max {:.1} ms", ms(median), ms(longest));
    if median < SYNC_SLOW {
        return Finding::good(what, found);
    }
    Finding::poor(
        what,
        found,
        "use a faster disk; every step of a task waits for an fsync of the Raft log",
    )
}

/// Fetches the cluster status if a node is reachable, or a finding if HTTPS is in the way.
fn fetch_cluster(global: &Global) -> (Option<ClusterView>, Option<Finding>) {
    match ask_cluster(global) {
        Some(Ok(view)) => (Some(view), None),
        Some(Err(error)) => {
            (None, https_hint(&error).map(|fix| Finding::poor("https", error.to_string(), fix)))
        }
        None => (None, None),
    }
}

fn ask_cluster(global: &Global) -> Option<Result<ClusterView, client::Error>> {
    let client = connect::client_for(global, connect::addresses(global).ok()?).ok()?;
    let client = client.with_deadline(ANSWER_MAX).with_stale(true);
    let mut found = None;
    let asked = block_on(async {
        found = Some(client.cluster().await);
        Ok(Exit::Done)
    });
    asked.ok().and(found)
}

fn cluster(view: &ClusterView) -> [Finding; 2] {
    let quorum = match view.leader {
        Some(leader) if view.quorate => {
            Finding::good("quorum", format!("node {leader} is the leader"))
        }
        Some(_) | None => Finding::bad(
            "quorum",
            "no leader with a quorum",
            "restore a majority of the voters; `quorate cluster status` shows which are missing",
        ),
    };
    let voters = view.members.iter().filter(|member| member.voter).count();
    let found = format!("{voters} of {} nodes", view.members.len());
    let voters = match voters {
        1 => Finding::poor(
            "voters",
            found,
            "one voter is fine for testing; run three to tolerate a node failure",
        ),
        2 => Finding::poor(
            "voters",
            found,
            "add a third voter; with two, either failure loses the quorum",
        ),
        _ => Finding::good("voters", found),
    };
    [quorum, voters]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judges_limits_by_what_a_server_needs() {
        let table = "Limit                     Soft Limit           Hard Limit           Units\n\
            Max processes             unlimited            unlimited            processes\n\
            Max open files            1024                 1024                 files\n";
        let [files, processes] = limits(table);
        assert_eq!((files.health, processes.health), (Health::Poor, Health::Good));
        assert!(files.cure.contains("LimitNOFILE"), "{files:?}");
        let at =
            |limit: u64| limits(&format!("Max open files   9  {limit} files")).map(|f| f.health)[0];
        assert_eq!((at(FILES_MIN - 1), at(FILES_MIN)), (Health::Poor, Health::Good));
        assert_eq!(limits("").map(|finding| finding.health), [Health::Poor; 2]);
    }

    #[test]
    fn judges_a_disk_by_its_median_sync() {
        let of = |ms: [u64; 3]| syncs(Ok(ms.map(Duration::from_millis).to_vec())).health;
        assert_eq!(of([1, 19, 900]), Health::Good);
        assert_eq!(of([1, 20, 21]), Health::Poor);
        assert_eq!(syncs(Err(io::ErrorKind::ReadOnlyFilesystem.into())).health, Health::Bad);
    }

    #[test]
    fn a_port_that_another_program_has_is_bad() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap().to_string();
        assert_eq!(port(&address, false).health, Health::Bad);
        assert_eq!(port(&address, true).health, Health::Good);
        drop(taken);
        assert_eq!(port(&address, false).health, Health::Good);
    }
}

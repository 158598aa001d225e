//! Prometheus metrics.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use quorate_api::backend::WorkerLiveness;
use quorate_model::{AlertOutbox, Containment, State, UnixMs, WorkerId};
use quorate_raft::{Node, SYNC_BOUNDS, Status, StorageState, SyncTimes};
use quorate_runtime::protocol::status::{WorkerProbe, WorkerStatus};

use super::backups::BackupReport;
use super::caps::Caps;
use super::copies::CopiesReport;
use super::leader::Sessions;
use super::object_store::UploadReport;
use super::run_metrics::RunMetrics;
use super::worker_metrics::WorkerMetrics;

/// Renders all metrics of a node in the OpenMetrics text format.
#[must_use]
pub(crate) fn metrics(
    node: &Node,
    sessions: &Sessions,
    worker: Option<&dyn WorkerProbe>,
    run_metrics: &RunMetrics,
    (caps, backups, uploads): (&Caps, BackupReport, UploadReport),
    failure_tolerance: Option<u64>,
    copies: CopiesReport,
) -> String {
    let mut registry = Registry::with_prefix("quorate");
    run_metrics.register(&mut registry);
    sessions.tracer.as_deref().inspect(|tracer| tracer.register(&mut registry));
    worker.inspect(|worker| worker.register(&mut registry));
    let mut readings = read(node, sessions);
    readings.push(gauge(
        "raft_failure_tolerance",
        "Further voter failures that the quorum survives; 0 unless this node is the leader",
        number(failure_tolerance.unwrap_or(0)),
    ));
    readings.extend(read_measurements(node));
    readings.extend(read_copies(copies));
    readings.extend(read_caps(caps, node.with_state(|state| state.workflows().len())));
    readings.extend(read_backups(backups));
    readings.extend(read_uploads(uploads));
    readings.extend(worker.into_iter().flat_map(|worker| read_worker(worker.read())));
    let workflows = node.with_state(|state| run_metrics.workflows.series(state));
    registry.register_collector(Box::new(workflows));
    registry.register_collector(Box::new(WorkerMetrics::read(node, sessions)));
    registry.register_collector(Box::new(Syncs(node.status().storage.syncs)));
    registry.register_collector(Box::new(Readings(readings)));
    let mut text = String::new();
    // Writing to a string fails only if a metric's encoder has a bug.
    match prometheus_client::encoding::text::encode(&mut text, &registry) {
        Ok(()) => text,
        Err(error) => format!("# {error}\n# EOF\n"),
    }
}

fn read_measurements(node: &Node) -> [Reading; 3] {
    let measured = super::measurements::of(node);
    let offset_ms = measured.members.get(&node.id()).and_then(|own| own.clock_offset_ms);
    let offset =
        offset_ms.map_or(0.0, |ms| number(ms.unsigned_abs()) / if ms < 0 { -1e3 } else { 1e3 });
    let round_trip_us = measured.members.values().map(|member| member.round_trip_us).max();
    [
        gauge(
            "clock_offset_seconds",
            "How far this node's clock is ahead of the cluster's time; negative if it is behind",
            offset,
        ),
        gauge(
            "log_time_ahead_seconds",
            "How far the log's time is ahead of the voters' clocks; 0 below a minute",
            number(measured.log_ahead().unwrap_or_default().0) / 1e3,
        ),
        gauge(
            "raft_round_trip_seconds",
            "Round trip to the most distant member that answers",
            number(round_trip_us.unwrap_or(0)) / 1e6,
        ),
    ]
}

/// A metric and its current value.
#[derive(Clone, Copy, Debug)]
struct Reading {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    /// Distinguishes the series of one metric. Readings with the same name must be adjacent.
    label: Option<(&'static str, &'static str)>,
    value: f64,
}

#[derive(Debug)]
struct Readings(Vec<Reading>);

impl Collector for Readings {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        for family in self.0.chunk_by(|one, next| one.name == next.name) {
            let [Reading { name, help, kind, label: first, value }, ..] = family else { continue };
            let mut metric = encoder.encode_descriptor(name, help, None, *kind)?;
            if first.is_none() {
                // Avoid empty braces on a metric without labels.
                Sample { kind: *kind, value: *value }.encode(metric)?;
                continue;
            }
            for &Reading { kind, label, value, .. } in family {
                let labels: Vec<_> = label.into_iter().collect();
                Sample { kind, value }.encode(metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    kind: MetricType,
    value: f64,
}

impl EncodeMetric for Sample {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        match self.kind {
            MetricType::Counter => {
                encoder.encode_counter::<NoLabelSet, f64, u64>(&self.value, None)
            }
            MetricType::Gauge | MetricType::Histogram | MetricType::Info | MetricType::Unknown => {
                encoder.encode_gauge(&self.value)
            }
        }
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}

/// The histogram of Raft log fsync durations.
#[derive(Debug)]
struct Syncs(SyncTimes);

impl Collector for Syncs {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Self(SyncTimes { counts, total, .. }) = self;
        let bounds = SYNC_BOUNDS.iter().map(Duration::as_secs_f64).chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
        let (name, help) = ("log_sync_seconds", "Duration of Raft log fsyncs");
        encoder
            .encode_descriptor(name, help, None, MetricType::Histogram)?
            .encode_histogram::<NoLabelSet>(
                total.as_secs_f64(),
                counts.iter().sum(),
                &buckets,
                None,
            )
    }
}

fn read_copies(report: CopiesReport) -> [Reading; 5] {
    let short = "Logs and artifact sets with too few copies; 0 unless this node is the leader";
    let lost = "Logs and artifact sets with no intact copy; 0 unless this node is the leader";
    let scrubbed = "When this node last finished a scrub, or else when it first started";
    [
        gauge("files_under_replicated", short, number(report.under_replicated)),
        gauge("files_lost", lost, number(report.lost)),
        counter("copies_damaged", "Copies on this node that failed verification", report.damaged),
        counter(
            "copies_repaired",
            "Missing or damaged copies that this node made",
            report.repaired,
        ),
        gauge("scrub_timestamp_seconds", scrubbed, number(report.scrubbed_at)),
    ]
}

fn read(node: &Node, sessions: &Sessions) -> Vec<Reading> {
    let mut readings = read_log(node.status());
    let is_incomplete = node.history().is_missing_runs().unwrap_or(false);
    let help = "1 if this node is repairing its history, or has lost a part of it";
    readings.push(gauge("history_incomplete", help, number(u64::from(is_incomplete))));
    let attendance = sessions.attendance();
    readings.extend(read_work(node.with_state(|state| count(state, &attendance))));
    let left = sessions.lease_left().unwrap_or_default().as_secs_f64();
    let shortest = "Shortest remaining worker lease granted by this node; 0 if there is none";
    readings.extend([
        gauge(
            "workers_connected",
            "Workers connected to this node",
            length(sessions.connected().len()),
        ),
        gauge("leases_seconds_min", shortest, left),
        counter(
            "tasks_ran_twice",
            "Tasks assigned again although a lost attempt had finished, counted by the leader",
            sessions.repeats(),
        ),
    ]);
    readings.extend(node.bytes_stored().into_iter().map(|(part, bytes)| Reading {
        label: Some(("part", part)),
        ..gauge("storage_bytes", "Disk space used by this node", number(bytes))
    }));
    readings
}

fn read_log(status: Status) -> Vec<Reading> {
    let usage = status.storage.usage;
    vec![
        gauge("raft_term", "Current Raft term of this node", number(status.term)),
        gauge("raft_leads", "1 if this node is the leader", f64::from(u8::from(status.leads))),
        gauge("raft_quorate", "1 if a quorum is reachable", f64::from(u8::from(status.quorate))),
        gauge("raft_last_index", "Index of the last log entry", number(status.last_index)),
        gauge(
            "raft_committed_index",
            "Index of the last committed entry",
            number(status.committed_index),
        ),
        gauge(
            "raft_applied_index",
            "Index of the last applied entry",
            number(status.applied_index),
        ),
        gauge("raft_snapshot_index", "Index of the latest snapshot", number(status.snapshot_index)),
        gauge(
            "state_equal_index",
            "Last log index at which a quorum confirmed this node's state hash",
            number(status.agreement.index),
        ),
        gauge(
            "state_different_voters",
            "Voters whose state hash differs at the same log index",
            length(status.agreement.difference.map_or(0, |found| found.nodes.len())),
        ),
        gauge("raft_members", "Nodes in the cluster", length(status.members.len())),
        gauge("raft_purged_index", "Index of the last purged entry", number(status.purged_index)),
        gauge(
            "proposals_queued",
            "Write requests waiting in the queue",
            number(status.proposals.queued),
        ),
        counter(
            "proposals_accepted",
            "Write requests accepted into the queue",
            status.proposals.accepted,
        ),
        counter(
            "proposals_overloaded",
            "Write requests rejected because of overload",
            status.proposals.overloaded,
        ),
        counter("proposals_committed", "Write requests committed", status.proposals.committed),
        counter(
            "proposals_unknown",
            "Write requests with an unknown outcome",
            status.proposals.unknown,
        ),
        counter("proposals_entries", "Log entries proposed", status.proposals.entries),
        gauge("disk_bytes", "Total size of the data disk", number(usage.bytes_total)),
        gauge("disk_free_bytes", "Free space on the data disk", number(usage.bytes_free)),
        gauge(
            "storage_state",
            "Storage state: 0 ok, 1 low, 2 full, 3 failed",
            level(status.storage.state),
        ),
        gauge(
            "log_sync_seconds_max",
            "Longest Raft log fsync in the last one to two minutes",
            status.storage.syncs.longest.as_secs_f64(),
        ),
    ]
}

fn read_work(counted: StateCounts) -> Vec<Reading> {
    let mut readings = vec![
        gauge("runs_live", "Runs held in memory", length(counted.runs)),
        gauge("runs_open", "Runs that have not finished", length(counted.open)),
        gauge("tasks_ready", "Tasks waiting for a worker", length(counted.ready)),
        gauge("tasks_ready_seconds_max", "Longest current wait for a worker", counted.wait),
        gauge("tasks_running", "Tasks assigned to a worker", length(counted.running)),
        gauge("schedules_late_seconds_max", "Delay of the most overdue schedule", counted.overdue),
        gauge("workers_live", "Workers that hold a lease", length(counted.workers)),
        gauge(
            "workers_ineligible",
            "Live workers that receive no new tasks",
            length(counted.ineligible),
        ),
        gauge(
            "workers_quarantined",
            "Live workers quarantined for clock drift",
            length(counted.quarantined),
        ),
        gauge("slots_total", "Total slots of live workers", length(counted.slots)),
        counter("alerts_sent", "Alert messages delivered", counted.alerts_sent),
        counter("alerts_failed", "Failed alert delivery attempts", counted.alerts_failed),
        counter(
            "alerts_dropped",
            "Alert messages dropped as undeliverable, in whole or in part",
            counted.alerts_dropped,
        ),
        gauge("alerts_pending", "Alerts waiting for delivery", number(counted.alerts_pending)),
        gauge("channels_failing", "Channels whose last delivery failed", length(counted.failing)),
    ];
    let contained = Containment::ALL.iter().zip(counted.contained);
    readings.extend(contained.map(|(containment, workers)| Reading {
        label: Some(("containment", containment.text())),
        ..gauge("worker_containment", "Live workers, by containment mode", length(workers))
    }));
    readings
}

fn read_caps(caps: &Caps, workflows: usize) -> [Reading; 3] {
    [
        gauge("runs_open_limit", "The setting max_live_runs of this node", number(caps.runs_max)),
        gauge("workflows", "Stored workflows", length(workflows)),
        gauge(
            "workflows_limit",
            "The setting max_workflows of this node",
            number(caps.workflows_max),
        ),
    ]
}

fn read_backups(report: BackupReport) -> [Reading; 4] {
    [
        gauge(
            "backup_interval_seconds",
            "Time between scheduled backups; 0 if this node takes none",
            report.every.as_secs_f64(),
        ),
        gauge(
            "backup_last_success_timestamp_seconds",
            "Unix time of the newest backup in the backup directory or the object store; 0 if there is none",
            number(report.newest_at),
        ),
        gauge(
            "backup_incomplete",
            "1 if the newest scheduled backup lacks project files or history",
            f64::from(report.is_incomplete),
        ),
        counter("backup_failures", "Failed attempts to take a scheduled backup", report.failures),
    ]
}

fn read_uploads(report: UploadReport) -> [Reading; 5] {
    let pending = "Runs that may have files to upload; 0 unless this node is the leader";
    let lag = report.oldest.map_or(0.0, |since| since.elapsed().as_secs_f64());
    let uploaded = "Bytes of logs and artifacts that this node uploaded";
    [
        gauge("object_store_down", "1 if this node cannot use the store", report.is_down.into()),
        gauge("object_store_pending_runs", pending, number(report.pending_runs)),
        gauge("object_store_lag_seconds", "Age of the oldest pending upload", lag),
        counter("object_store_uploaded_bytes", uploaded, report.bytes),
        counter("object_store_failures", "Failed uploads, listings and deletions", report.failures),
    ]
}

fn read_worker(status: WorkerStatus) -> Vec<Reading> {
    let WorkerStatus {
        lease_left,
        slots,
        running,
        started_total,
        reports_pending,
        is_disk_full,
        copies_pending,
    } = status;
    let left = lease_left.unwrap_or_default().as_secs_f64();
    vec![
        gauge("worker_lease_seconds", "Remaining lease of this worker", left),
        gauge("worker_slots", "Slots of this worker", f64::from(slots)),
        gauge("worker_running", "Attempts running on this worker", length(running)),
        counter("worker_started", "Attempts started by this worker", started_total),
        gauge(
            "worker_disk_full",
            "1 if this worker starts no tasks because its disk is full",
            f64::from(is_disk_full),
        ),
        gauge(
            "worker_reports_pending",
            "Attempt results not yet recorded",
            length(reports_pending),
        ),
        gauge(
            "worker_copies_pending",
            "Attempts whose logs and artifacts are not yet copied to another node",
            length(copies_pending),
        ),
    ]
}

fn gauge(name: &'static str, help: &'static str, value: f64) -> Reading {
    Reading { name, help, kind: MetricType::Gauge, label: None, value }
}

fn counter(name: &'static str, help: &'static str, value: u64) -> Reading {
    Reading { name, help, kind: MetricType::Counter, label: None, value: number(value) }
}

fn level(state: StorageState) -> f64 {
    match state {
        StorageState::Ok => 0.0,
        StorageState::Low => 1.0,
        StorageState::Full => 2.0,
        StorageState::Failed => 3.0,
    }
}

#[derive(Clone, Copy, Debug)]
struct StateCounts {
    runs: usize,
    open: usize,
    ready: usize,
    /// The longest current wait of a ready task, in seconds.
    wait: f64,
    /// The delay of the most overdue schedule, in seconds.
    overdue: f64,
    running: usize,
    workers: usize,
    ineligible: usize,
    quarantined: usize,
    slots: usize,
    alerts_sent: u64,
    alerts_failed: u64,
    alerts_dropped: u64,
    alerts_pending: u64,
    /// Channels whose last delivery failed.
    failing: usize,
    /// Workers, in the order of [`Containment::ALL`].
    contained: [usize; 3],
}

fn count(state: &State, attendance: &BTreeMap<WorkerId, WorkerLiveness>) -> StateCounts {
    let is_lacking = |id| attendance.get(id).is_some_and(|it| it.is_lacking);
    let listed = state.workers().iter().filter(|(_, it)| !it.has_departed());
    let barred = listed.filter(|(id, it)| !it.is_eligible() || is_lacking(*id));
    let live = || state.workers().values().filter(|worker| worker.is_live());
    let mailboxes = || state.outboxes().values();
    StateCounts {
        runs: state.runs().len(),
        open: state.unfinished_count(),
        ready: state.ready_count(),
        wait: longest_wait(state).as_secs_f64(),
        overdue: overdue(state).as_secs_f64(),
        running: live().map(|worker| worker.running.len()).sum(),
        workers: live().count(),
        ineligible: barred.filter(|(_, worker)| worker.is_live()).count(),
        quarantined: live().filter(|worker| worker.quarantine.is_some()).count(),
        slots: live().map(|worker| worker.slots as usize).sum(),
        alerts_sent: mailboxes().map(|found| found.sent).sum(),
        alerts_failed: mailboxes().map(|found| found.failed).sum(),
        alerts_dropped: mailboxes().map(|found| found.dropped.count).sum(),
        alerts_pending: mailboxes().flat_map(AlertOutbox::messages).map(|one| one.count).sum(),
        failing: mailboxes().filter(|found| found.trouble.is_some()).count(),
        contained: Containment::ALL
            .map(|one| live().filter(|worker| worker.containment == one).count()),
    }
}

/// Returns the longest current wait of a task for a worker.
pub(crate) fn longest_wait(state: &State) -> Duration {
    state.ready_since().map(since).unwrap_or_default()
}

/// Returns the delay of the most overdue schedule.
pub(crate) fn overdue(state: &State) -> Duration {
    // A new schedule is due at time 0 until its first scheduled time is computed.
    let due = state.next_schedule().filter(|&due| due > UnixMs(0));
    due.map(since).unwrap_or_default()
}

/// Returns the time since a leader's timestamp, on this node's clock. Zero if it is in the future.
fn since(instant: UnixMs) -> Duration {
    let instant = UNIX_EPOCH + Duration::from_millis(instant.0);
    instant.elapsed().unwrap_or_default()
}

#[expect(clippy::cast_precision_loss, reason = "a metric need not be exact beyond 2^53")]
fn number(value: u64) -> f64 {
    value as f64
}

fn length(value: usize) -> f64 {
    number(value as u64)
}

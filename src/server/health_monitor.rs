//! The health monitor. Each node raises alerts about itself: quorum lost or restored, disk low or
//! recovered, and clock jumps. The leader also checks that each voter responds and that its state
//! has not diverged.
//!
//! A partitioned node cannot write to the log, so it notifies channels directly, using its local
//! copy of their settings. Other nodes may be partitioned too, so all use the same idempotency key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_api::time::Span;
use quorate_model::command::RaiseAlert;
use quorate_model::{
    AlertKind, Command, DurationMs, IdempotencyKey, Notification, Request, SettingKind,
    SettingValue, State, Subject,
};
use quorate_raft::{CLOCK_JUMP_ACCEPTED_AFTER, ClockJump, Node, Status, StorageState};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::measurements;
use super::notifier::{Batch, Destination, Notifier, Outcome, Progress};

/// The interval between checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many election timeouts may pass without a quorum, or without contact to a voter, before an
/// alert is raised: 9 s by default. Restarts and a few elections in a row should not alert.
const ELECTIONS_MISSED: u32 = 30;

/// The retry delay after a failed direct delivery.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// How long a proposal may take before the node delivers the alert directly.
const DEADLINE: Duration = Duration::from_secs(5);

/// Monitors the node until `stop` is cancelled.
pub(crate) async fn run(
    node: Node,
    notifier: Arc<Notifier>,
    election_timeout: Duration,
    stop: CancellationToken,
) {
    let mut monitor = HealthMonitor::new(Instant::now(), ELECTIONS_MISSED * election_timeout);
    // Each alert is sent in its own task, so it blocks neither other alerts nor the next check. The
    // tasks end with this function, and a newer alert about a problem aborts the older one.
    let (mut deliveries, mut last) = (JoinSet::new(), BTreeMap::new());
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
        let status = node.status();
        let lost = node.with_state(|state| state.lost_nodes().clone());
        let found = monitor.check(Instant::now(), &status, &lost);
        let found =
            found.or_else(|| monitor.check_open_disks(&status, &node.with_state(open_disks)));
        while deliveries.try_join_next().is_some() {}
        let found = found.or_else(|| monitor.check_clock(node.clock_jump()));
        let log_ahead = || status.leads.then(|| measurements::of(&node).log_ahead()).flatten();
        if let Some(found) = found.or_else(|| monitor.check_log_time(log_ahead())) {
            let HealthChange { kind, other, detail } = &found;
            let node_id = other.unwrap_or_else(|| node.id());
            let (kind, problem) = (*kind, (kind.ended().unwrap_or(*kind), node_id));
            // The finding about a peer repeats until its alert is committed.
            let is_pending = |(last, task): &(_, AbortHandle)| *last == kind && !task.is_finished();
            if other.is_some() && last.get(&problem).is_some_and(is_pending) {
                continue;
            }
            warn!(kind = kind.text(), node = node_id, %detail, "node health changed");
            let handle = deliveries.spawn(raise_alert(
                node.clone(),
                Arc::clone(&notifier),
                status.term,
                found,
            ));
            if let Some((_, before)) = last.insert(problem, (kind, handle)) {
                before.abort();
            }
        }
    }
}

/// A detected change in health.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HealthChange {
    kind: AlertKind,
    /// The affected node, or `None` for this node.
    other: Option<u64>,
    detail: String,
}

impl HealthChange {
    fn new(kind: AlertKind, detail: String) -> Self {
        Self { kind, other: None, detail }
    }
}

/// The monitor's state, which prevents duplicate alerts.
#[derive(Clone, Copy, Debug)]
struct HealthMonitor {
    alert_after: Duration,
    /// When a quorum was last reachable.
    heard: Instant,
    quorum_alerted: bool,
    disk_alerted: bool,
    /// Whether a disk alert from before this process started has been looked for.
    disk_recalled: bool,
    clock_alerted: bool,
    log_time_alerted: bool,
    /// When this node became the leader.
    leads_since: Option<Instant>,
    divergence_alerted: bool,
}

impl HealthMonitor {
    fn new(now: Instant, alert_after: Duration) -> Self {
        Self {
            alert_after,
            heard: now,
            quorum_alerted: false,
            disk_alerted: false,
            disk_recalled: false,
            clock_alerted: false,
            log_time_alerted: false,
            leads_since: None,
            divergence_alerted: false,
        }
    }

    /// Returns a new finding, if any. `lost` holds the nodes already reported as unreachable.
    fn check(
        &mut self,
        now: Instant,
        status: &Status,
        lost: &BTreeSet<u64>,
    ) -> Option<HealthChange> {
        let local = self.check_quorum(now, status).or_else(|| self.check_disk(status));
        local.or_else(|| self.check_peers(now, status, lost))
    }

    fn check_quorum(&mut self, now: Instant, status: &Status) -> Option<HealthChange> {
        let silence = now.duration_since(self.heard);
        if status.quorate {
            self.heard = now;
            if std::mem::take(&mut self.quorum_alerted) {
                let detail = format!("the outage lasted {} s", silence.as_secs());
                return Some(HealthChange::new(AlertKind::QuorumBack, detail));
            }
        }
        if !status.quorate && silence >= self.alert_after && !self.quorum_alerted {
            self.quorum_alerted = true;
            let voters = status.members.iter().filter(|member| member.voter).count();
            let detail = format!(
                "no quorum for {} s; {} of {voters} voters must be reachable",
                silence.as_secs(),
                voters / 2 + 1
            );
            return Some(HealthChange::new(AlertKind::NoQuorum, detail));
        }
        None
    }

    fn check_disk(&mut self, status: &Status) -> Option<HealthChange> {
        let is_low = status.storage.state != StorageState::Ok;
        let has_changed = is_low != self.disk_alerted;
        self.disk_alerted = is_low;
        let kind = if is_low { AlertKind::Disk } else { AlertKind::DiskFreed };
        let free = status.storage.usage.bytes_free / (1024 * 1024);
        let detail = format!("{free} MiB free; storage state is {}", status.storage.state.as_str());
        has_changed.then(|| HealthChange::new(kind, detail))
    }

    /// Finds the disk alerts that no running process would resolve: this node's from before its
    /// restart, and those of removed nodes. `open` holds the nodes with an unresolved disk alert.
    fn check_open_disks(&mut self, status: &Status, open: &BTreeSet<u64>) -> Option<HealthChange> {
        if !status.quorate || status.applied_index < status.committed_index {
            return None;
        }
        if !std::mem::replace(&mut self.disk_recalled, true) {
            self.disk_alerted |= open.contains(&status.node);
        }
        let is_gone = |node: &&u64| status.members.iter().all(|member| member.id != **node);
        let gone = open.iter().find(is_gone).filter(|_| status.leads)?;
        let detail = "the node was removed from the cluster".to_owned();
        Some(HealthChange { kind: AlertKind::DiskFreed, other: Some(*gone), detail })
    }

    /// Reports a clock jump once, because only an operator can tell which time is correct.
    fn check_clock(&mut self, jump: Option<ClockJump>) -> Option<HealthChange> {
        let was_alerted = std::mem::replace(&mut self.clock_alerted, jump.is_some());
        let (by, direction) = match jump.filter(|_| !was_alerted)? {
            ClockJump::On(by) => (by, "ahead"),
            ClockJump::Back(by) => (by, "behind"),
        };
        let (by, wait) = (Span(by), Span::from(CLOCK_JUMP_ACCEPTED_AFTER));
        let detail = format!(
            "clock is {by} {direction}; the cluster ignores it until most voters have shown that \
             time for {wait}"
        );
        Some(HealthChange::new(AlertKind::Clock, detail))
    }

    /// Reports once that the log's time is ahead of the clocks.
    fn check_log_time(&mut self, ahead: Option<DurationMs>) -> Option<HealthChange> {
        let was_alerted = std::mem::replace(&mut self.log_time_alerted, ahead.is_some());
        let detail = format!(
            "the log's time is {} ahead of the clocks, so schedules wait; if the clocks are right, \
             run `quorate cluster reset-clock`",
            Span(ahead.filter(|_| !was_alerted)?)
        );
        Some(HealthChange::new(AlertKind::Clock, detail))
    }

    /// Runs the leader's checks of the other nodes.
    fn check_peers(
        &mut self,
        now: Instant,
        status: &Status,
        lost: &BTreeSet<u64>,
    ) -> Option<HealthChange> {
        if !status.leads || !status.quorate {
            self.leads_since = None;
            self.divergence_alerted &= status.agreement.difference.is_some();
            return None;
        }
        let leads_for = now.duration_since(*self.leads_since.get_or_insert(now));
        let difference = status.agreement.difference.as_ref();
        let was_alerted = std::mem::replace(&mut self.divergence_alerted, difference.is_some());
        if let Some(found) = difference.filter(|_| !was_alerted) {
            let nodes: Vec<String> = found.nodes.iter().map(u64::to_string).collect();
            let detail = format!("node {} diverged at entry @{}", nodes.join(", "), found.index);
            return Some(HealthChange::new(AlertKind::StatesDiffer, detail));
        }
        let is_gone = |node: &&u64| status.members.iter().all(|member| member.id != **node);
        if let Some(&gone) = lost.iter().find(is_gone) {
            let detail = "the node was removed from the cluster".to_owned();
            return Some(HealthChange { kind: AlertKind::NodeBack, other: Some(gone), detail });
        }
        let voters = status.members.iter().filter(|member| member.voter);
        let mut findings = voters.filter_map(|member| {
            // The leader is always in contact with itself, but a previous leader may have reported
            // it as lost.
            let is_itself = member.id == status.node;
            let last_contact = if is_itself { Some(Duration::ZERO) } else { member.last_contact };
            let silence = last_contact.unwrap_or(leads_for);
            let (kind, detail) = if !lost.contains(&member.id) {
                let detail =
                    format!("no response from {} for {} s", member.address, silence.as_secs());
                (silence >= self.alert_after).then_some((AlertKind::NodeLost, detail))
            } else {
                // A lost node stays lost until it has responded to this leader.
                let is_responding = last_contact.is_some_and(|silence| silence < self.alert_after);
                is_responding
                    .then(|| (AlertKind::NodeBack, "the node is responding again".to_owned()))
            }?;
            Some(HealthChange { kind, other: Some(member.id), detail })
        });
        findings.next()
    }
}

/// Raises an alert through the log, or delivers it directly while that is impossible.
async fn raise_alert(node: Node, notifier: Arc<Notifier>, term: u64, found: HealthChange) {
    let HealthChange { kind, other, detail } = found;
    let node_id = other.unwrap_or_else(|| node.id());
    let at = node.log_time();
    let notice = Notification::new(kind, at, Subject::Node(node_id), detail);
    // The leader cannot send this alert again, because it is not in the log.
    let remind = async {
        if kind == AlertKind::NoQuorum {
            let channels = subscribed_channels(&node, kind);
            join_all(
                channels.iter().map(|to| remind_without_quorum(&node, &notifier, to, &notice)),
            )
            .await;
        }
    };
    let raise = commit_or_deliver(&node, &notifier, term, &notice, other);
    tokio::join!(raise, remind);
}

async fn remind_without_quorum(
    node: &Node,
    notifier: &Notifier,
    to: &Destination,
    notice: &Notification,
) {
    let Some(every) = to.resend_every() else { return };
    loop {
        tokio::time::sleep(every).await;
        if node.status().quorate {
            return;
        }
        notifier.remind(to, std::slice::from_ref(notice), node.log_time()).await;
    }
}

async fn commit_or_deliver(
    node: &Node,
    notifier: &Notifier,
    term: u64,
    notice: &Notification,
    other: Option<u64>,
) {
    let (kind, node_id) = (notice.kind, other.unwrap_or_else(|| node.id()));
    let key = format!("alert-{}-{}-{}", kind.text(), node.id(), notice.at);
    let key = Some(IdempotencyKey { key, request_hash: 0 });
    // A new leader starts a new term, so all nodes without a quorum now share this key.
    let batch_key = notifier.key(format_args!("{}-{term}", kind.text()));
    let batch = Batch { key: &batch_key, notices: std::slice::from_ref(notice), count: 1 };
    let mut pending = None;
    loop {
        if node.status().quorate {
            let raise = RaiseAlert {
                about: Default::default(),
                kind,
                node: node_id,
                detail: notice.detail.clone(),
                namespace: Default::default(),
            };
            let command = Command::RaiseAlert(raise);
            let request = Request { key: key.clone(), ..command.into() };
            // The quorum is back, and the recovery alert will report the outage.
            if kind == AlertKind::NoQuorum || node.propose(request, DEADLINE).await.is_ok() {
                return;
            }
        }
        if other.is_some() {
            // The next leader will detect it again.
            return;
        }
        let to: &mut Vec<_> = pending.get_or_insert_with(|| {
            let channels = subscribed_channels(node, kind).into_iter();
            channels.map(|to| (to, Progress::default())).collect()
        });
        let mut attempts = Vec::new();
        for (to, progress) in to.iter_mut() {
            attempts.push(notifier.attempt(to, batch, &[], progress));
        }
        let mut outcomes = join_all(attempts).await.into_iter();
        to.retain(|_| matches!(outcomes.next(), Some(Outcome::Failed { .. })));
        if to.is_empty() {
            return;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Returns the nodes whose disk alert is unresolved on some channel.
fn open_disks(state: &State) -> BTreeSet<u64> {
    let firing = state.outboxes().values().flat_map(|outbox| outbox.firing());
    let disks = firing.filter(|notice| notice.kind == AlertKind::Disk);
    let node = |notice: &Notification| {
        if let Subject::Node(node) = notice.about { Some(node) } else { None }
    };
    disks.filter_map(node).collect()
}

/// Returns the channels subscribed to an alert kind, according to this node's local state.
fn subscribed_channels(node: &Node, kind: AlertKind) -> Vec<Destination> {
    node.with_state(|state| {
        let channels = state.settings(SettingKind::Channel);
        let subscribes = |value: &SettingValue| match value {
            SettingValue::Channel(channel) => kind.is_included_in(&channel.when),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => false,
        };
        let subscribed = channels.iter().filter(|(_, found)| subscribes(&found.value));
        subscribed.filter_map(|(name, _)| Destination::find(state, name)).collect()
    })
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Member, Options, Start};

    use super::*;

    #[tokio::test]
    async fn ongoing_problem_alerts_once_and_again_when_it_recurs() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let mut status = node.status();
        node.shutdown().await;
        let (begin, alert_after) = (Instant::now(), Duration::from_secs(9));
        let mut monitor = HealthMonitor::new(begin, alert_after);
        let mut check = |after: u64, quorate: bool, state: StorageState| {
            (status.quorate, status.storage.state) = (quorate, state);
            let now = begin + Duration::from_secs(after);
            monitor.check(now, &status, &BTreeSet::new()).map(|found| found.kind)
        };
        use StorageState::{Low, Ok as Fine};
        assert_eq!(check(8, false, Fine), None);
        assert_eq!(check(9, false, Fine), Some(AlertKind::NoQuorum));
        assert_eq!(check(100, false, Fine), None);
        assert_eq!(check(101, true, Low), Some(AlertKind::QuorumBack));
        assert_eq!(check(102, true, Low), Some(AlertKind::Disk));
        assert_eq!(check(103, true, Low), None);
        assert_eq!(check(109, false, Fine), Some(AlertKind::DiskFreed));
        assert_eq!(check(112, false, Low), Some(AlertKind::NoQuorum));
        assert_eq!(check(113, false, Low), Some(AlertKind::Disk));
        assert_eq!(check(120, false, Low), None);
    }

    #[tokio::test]
    async fn disk_alert_is_resolved_after_a_restart_or_removal_of_its_node() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let mut status = node.status();
        node.shutdown().await;
        (status.quorate, status.leads, status.storage.state) = (true, false, StorageState::Ok);
        status.committed_index = status.applied_index;
        let mut monitor = HealthMonitor::new(Instant::now(), Duration::from_secs(9));
        for expected in [Some(AlertKind::DiskFreed), None] {
            assert_eq!(monitor.check_open_disks(&status, &[status.node, 77].into()), None);
            assert_eq!(monitor.check_disk(&status).map(|found| found.kind), expected);
        }
        status.leads = true;
        let found = monitor.check_open_disks(&status, &[77].into()).unwrap();
        assert_eq!((found.kind, found.other), (AlertKind::DiskFreed, Some(77)));
    }

    #[tokio::test]
    async fn single_node_never_reports_itself_as_lost() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let alert_after = Duration::from_millis(100);
        let mut monitor = HealthMonitor::new(Instant::now(), alert_after);
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut leads_since = None;
        while leads_since.is_none_or(|since: Instant| since.elapsed() < 5 * alert_after) {
            assert!(Instant::now() < deadline, "the node did not become the leader");
            tokio::time::sleep(alert_after / 10).await;
            let status = node.status();
            if status.leads && status.quorate {
                leads_since.get_or_insert_with(Instant::now);
                assert_eq!(status.members[0].last_contact, Some(Duration::ZERO));
                let found = monitor.check(Instant::now(), &status, &BTreeSet::new());
                assert_eq!(found.filter(|found| found.other.is_some()), None);
            }
        }
        // A previous leader may have reported this node as lost.
        let lost = BTreeSet::from([node.id()]);
        let found = monitor.check(Instant::now(), &node.status(), &lost);
        assert_eq!(found.map(|found| found.kind), Some(AlertKind::NodeBack));
        node.shutdown().await;
    }

    #[tokio::test]
    async fn leader_reports_an_unresponsive_voter_and_its_recovery() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let mut status = node.status();
        node.shutdown().await;
        (status.leads, status.quorate) = (true, true);
        let member = |id: u64, last_contact| Member {
            id,
            address: "127.0.0.1:1".to_owned(),
            voter: true,
            wants_vote: true,
            matched_index: None,
            last_contact,
        };
        status.members = vec![member(1, Some(Duration::ZERO)), member(2, None)];
        let begin = Instant::now();
        let mut monitor = HealthMonitor::new(begin, Duration::from_secs(9));
        let mut check = |after: u64, contact_secs: Option<u64>, is_missed: bool| {
            status.members[1].last_contact = contact_secs.map(Duration::from_secs);
            let lost = is_missed.then_some(status.members[1].id).into_iter().collect();
            let found = monitor.check(begin + Duration::from_secs(after), &status, &lost);
            found.map(|found| found.kind)
        };
        assert_eq!(check(0, None, false), None);
        assert_eq!(check(1, None, true), None);
        assert_eq!(check(9, None, false), Some(AlertKind::NodeLost));
        assert_eq!(check(10, None, true), None);
        assert_eq!(check(20, Some(1), true), Some(AlertKind::NodeBack));
        assert_eq!(check(21, Some(8), false), None);
        assert_eq!(check(22, Some(9), false), Some(AlertKind::NodeLost));
    }
}

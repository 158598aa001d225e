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
    AlertKind, Command, IdempotencyKey, Notice, Request, SettingKind, SettingValue, Subject,
};
use quorate_raft::{BELIEVED_AFTER, Leap, Node, Status, StorageState};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::notifier::{Courier, Destination, Parcel};

/// The interval between checks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How many election timeouts may pass without a quorum, or without contact to a voter, before an
/// alert is raised: 9 s by default. Restarts and a few elections in a row should not alert.
const ELECTIONS_MISSED: u32 = 30;

/// The retry delay after a failed direct delivery.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

/// How long a proposal may take before the node delivers the alert directly.
const DEADLINE: Duration = Duration::from_secs(5);

/// Monitors the node until `stop` is cancelled.
pub(crate) async fn keep(
    node: Node,
    courier: Arc<Courier>,
    election_timeout: Duration,
    stop: CancellationToken,
) {
    let mut vigil = Vigil::new(Instant::now(), ELECTIONS_MISSED * election_timeout);
    // Each alert is sent in its own task, so it blocks neither other alerts nor the next check. The
    // tasks end with this function, and a newer alert about a problem aborts the older one.
    let (mut telling, mut last) = (JoinSet::new(), BTreeMap::<_, AbortHandle>::new());
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        let status = node.status();
        let lost = node.with_state(|state| state.lost_nodes().clone());
        let found = vigil.look(Instant::now(), &status, &lost);
        while telling.try_join_next().is_some() {}
        if let Some(found) = found.or_else(|| vigil.of_clock(node.clock_leap())) {
            let Finding { kind, other, detail } = &found;
            let about = other.unwrap_or_else(|| node.id());
            warn!(kind = kind.text(), node = about, %detail, "node health changed");
            let trouble = (kind.ended().unwrap_or(*kind), about);
            let tell = telling.spawn(tell(node.clone(), Arc::clone(&courier), status.term, found));
            if let Some(before) = last.insert(trouble, tell) {
                before.abort();
            }
        }
    }
}

/// A detected change in health.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    kind: AlertKind,
    /// The affected node, or `None` for this node.
    other: Option<u64>,
    detail: String,
}

impl Finding {
    fn new(kind: AlertKind, detail: String) -> Self {
        Self { kind, other: None, detail }
    }
}

/// The monitor's state, which prevents duplicate alerts.
#[derive(Clone, Copy, Debug)]
struct Vigil {
    patience: Duration,
    /// When a quorum was last reachable.
    heard: Instant,
    told_of_quorum: bool,
    told_of_disk: bool,
    told_of_clock: bool,
    /// When this node became the leader.
    leads_since: Option<Instant>,
    told_of_difference: bool,
}

impl Vigil {
    fn new(now: Instant, patience: Duration) -> Self {
        Self {
            patience,
            heard: now,
            told_of_quorum: false,
            told_of_disk: false,
            told_of_clock: false,
            leads_since: None,
            told_of_difference: false,
        }
    }

    /// Returns a new finding, if any. `lost` holds the nodes already reported as unreachable.
    fn look(&mut self, now: Instant, status: &Status, lost: &BTreeSet<u64>) -> Option<Finding> {
        let of_itself = self.of_quorum(now, status).or_else(|| self.of_disk(status));
        of_itself.or_else(|| self.of_others(now, status, lost))
    }

    fn of_quorum(&mut self, now: Instant, status: &Status) -> Option<Finding> {
        let silence = now.duration_since(self.heard);
        if status.quorate {
            self.heard = now;
            if std::mem::take(&mut self.told_of_quorum) {
                let detail = format!("the outage lasted {} s", silence.as_secs());
                return Some(Finding::new(AlertKind::QuorumBack, detail));
            }
        }
        if !status.quorate && silence >= self.patience && !self.told_of_quorum {
            self.told_of_quorum = true;
            let voters = status.members.iter().filter(|member| member.voter).count();
            let detail = format!(
                "no quorum for {} s; {} of {voters} voters must be reachable",
                silence.as_secs(),
                voters / 2 + 1
            );
            return Some(Finding::new(AlertKind::NoQuorum, detail));
        }
        None
    }

    fn of_disk(&mut self, status: &Status) -> Option<Finding> {
        let is_low = status.storage.state != StorageState::Ok;
        let is_news = is_low != self.told_of_disk;
        self.told_of_disk = is_low;
        let kind = if is_low { AlertKind::Disk } else { AlertKind::DiskFreed };
        let free = status.storage.usage.bytes_free / (1024 * 1024);
        let detail = format!("{free} MiB free; storage state is {}", status.storage.state.as_str());
        is_news.then(|| Finding::new(kind, detail))
    }

    /// Reports a clock jump once, because only an operator can tell which time is correct.
    fn of_clock(&mut self, leap: Option<Leap>) -> Option<Finding> {
        let was_told = std::mem::replace(&mut self.told_of_clock, leap.is_some());
        let (by, way) = match leap.filter(|_| !was_told)? {
            Leap::On(by) => (by, "ahead"),
            Leap::Back(by) => (by, "behind"),
        };
        let (by, wait) = (Span(by), Span::from(BELIEVED_AFTER));
        let detail = format!(
            "clock is {by} {way}; the jump is ignored for {wait}, and while most voters disagree"
        );
        Some(Finding::new(AlertKind::Clock, detail))
    }

    /// Runs the leader's checks of the other nodes.
    fn of_others(
        &mut self,
        now: Instant,
        status: &Status,
        lost: &BTreeSet<u64>,
    ) -> Option<Finding> {
        if !status.leads || !status.quorate {
            self.leads_since = None;
            self.told_of_difference &= status.agreement.difference.is_some();
            return None;
        }
        let leads_for = now.duration_since(*self.leads_since.get_or_insert(now));
        let difference = status.agreement.difference.as_ref();
        let was_told = std::mem::replace(&mut self.told_of_difference, difference.is_some());
        if let Some(found) = difference.filter(|_| !was_told) {
            let nodes: Vec<String> = found.nodes.iter().map(u64::to_string).collect();
            let detail = format!("node {} diverged at entry @{}", nodes.join(", "), found.index);
            return Some(Finding::new(AlertKind::StatesDiffer, detail));
        }
        let is_gone = |node: &&u64| status.members.iter().all(|member| member.id != **node);
        if let Some(&gone) = lost.iter().find(is_gone) {
            let detail = "the node was removed from the cluster".to_owned();
            return Some(Finding { kind: AlertKind::NodeBack, other: Some(gone), detail });
        }
        let voters = status.members.iter().filter(|member| member.voter);
        let mut news = voters.filter_map(|member| {
            // The leader is always in contact with itself, but a previous leader may have reported
            // it as lost.
            let is_itself = member.id == status.node;
            let last_contact = if is_itself { Some(Duration::ZERO) } else { member.last_contact };
            let silence = last_contact.unwrap_or(leads_for);
            let (kind, detail) = if !lost.contains(&member.id) {
                let detail =
                    format!("no response from {} for {} s", member.address, silence.as_secs());
                (silence >= self.patience).then_some((AlertKind::NodeLost, detail))
            } else {
                // A lost node stays lost until it has responded to this leader.
                let is_heard = last_contact.is_some_and(|silence| silence < self.patience);
                is_heard.then(|| (AlertKind::NodeBack, "the node is responding again".to_owned()))
            }?;
            Some(Finding { kind, other: Some(member.id), detail })
        });
        news.next()
    }
}

/// Raises an alert through the log, or delivers it directly while that is impossible.
async fn tell(node: Node, courier: Arc<Courier>, term: u64, found: Finding) {
    let Finding { kind, other, detail } = found;
    let about = other.unwrap_or_else(|| node.id());
    let at = node.log_time();
    let key = format!("alert-{}-{}-{at}", kind.text(), node.id());
    let key = Some(IdempotencyKey { key, request_hash: 0 });
    let notice = Notice { kind, at, about: Subject::Node(about), detail };
    // A new leader starts a new term, so all nodes without a quorum now share this key.
    let parcel_key = courier.key(format_args!("{}-{term}", kind.text()));
    let parcel = Parcel { key: &parcel_key, notices: std::slice::from_ref(&notice), count: 1 };
    let mut left = None;
    loop {
        if node.status().quorate {
            let raise = RaiseAlert { kind, node: about, detail: notice.detail.clone() };
            let command = Command::RaiseAlert(raise);
            let request = Request { key: key.clone(), asker: None, command };
            // The quorum is back, and the recovery alert will report the outage.
            if kind == AlertKind::NoQuorum || node.propose(request, DEADLINE).await.is_ok() {
                return;
            }
        }
        if other.is_some() {
            // The next leader will detect it again.
            return;
        }
        let to = left.get_or_insert_with(|| asking(&node, kind));
        let told = join_all(to.iter().map(|to| courier.deliver(to, parcel))).await;
        let mut is_refused = told.iter().map(Result::is_err);
        to.retain(|_| is_refused.next().unwrap_or(false));
        if to.is_empty() {
            return;
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}

/// Returns the channels subscribed to an alert kind, according to this node's local state.
fn asking(node: &Node, kind: AlertKind) -> Vec<Destination> {
    node.with_state(|state| {
        let channels = state.settings(SettingKind::Channel);
        let asks = |value: &SettingValue| match value {
            SettingValue::Channel(channel) => kind.is_among(&channel.when),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_) => false,
        };
        let asking = channels.iter().filter(|(_, found)| asks(&found.value));
        asking.filter_map(|(name, _)| Destination::find(state, name)).collect()
    })
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Member, Options, Start};

    use super::*;

    #[tokio::test]
    async fn what_lasts_is_told_once_and_again_when_it_comes_back() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let mut status = node.status();
        node.shutdown().await;
        let (begin, patience) = (Instant::now(), Duration::from_secs(9));
        let mut vigil = Vigil::new(begin, patience);
        let mut look = |after: u64, quorate: bool, state: StorageState| {
            (status.quorate, status.storage.state) = (quorate, state);
            let now = begin + Duration::from_secs(after);
            vigil.look(now, &status, &BTreeSet::new()).map(|found| found.kind)
        };
        use StorageState::{Low, Ok as Fine};
        assert_eq!(look(8, false, Fine), None);
        assert_eq!(look(9, false, Fine), Some(AlertKind::NoQuorum));
        assert_eq!(look(100, false, Fine), None);
        assert_eq!(look(101, true, Low), Some(AlertKind::QuorumBack));
        assert_eq!(look(102, true, Low), Some(AlertKind::Disk));
        assert_eq!(look(103, true, Low), None);
        assert_eq!(look(109, false, Fine), Some(AlertKind::DiskFreed));
        assert_eq!(look(112, false, Low), Some(AlertKind::NoQuorum));
        assert_eq!(look(113, false, Low), Some(AlertKind::Disk));
        assert_eq!(look(120, false, Low), None);
    }

    #[tokio::test]
    async fn a_node_that_is_alone_does_not_miss_itself() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let patience = Duration::from_millis(100);
        let mut vigil = Vigil::new(Instant::now(), patience);
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut leads_since = None;
        while leads_since.is_none_or(|since: Instant| since.elapsed() < 5 * patience) {
            assert!(Instant::now() < deadline, "the node did not become the leader");
            tokio::time::sleep(patience / 10).await;
            let status = node.status();
            if status.leads && status.quorate {
                leads_since.get_or_insert_with(Instant::now);
                assert_eq!(status.members[0].last_contact, Some(Duration::ZERO));
                let found = vigil.look(Instant::now(), &status, &BTreeSet::new());
                assert_eq!(found.filter(|found| found.other.is_some()), None);
            }
        }
        // A previous leader may have reported this node as lost.
        let lost = BTreeSet::from([node.id()]);
        let found = vigil.look(Instant::now(), &node.status(), &lost);
        assert_eq!(found.map(|found| found.kind), Some(AlertKind::NodeBack));
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_leader_tells_of_a_voter_that_does_not_answer_and_of_its_return() {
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
        let mut vigil = Vigil::new(begin, Duration::from_secs(9));
        let mut look = |after: u64, heard: Option<u64>, is_missed: bool| {
            status.members[1].last_contact = heard.map(Duration::from_secs);
            let lost = is_missed.then_some(status.members[1].id).into_iter().collect();
            let found = vigil.look(begin + Duration::from_secs(after), &status, &lost);
            found.map(|found| found.kind)
        };
        assert_eq!(look(0, None, false), None);
        assert_eq!(look(1, None, true), None);
        assert_eq!(look(9, None, false), Some(AlertKind::NodeLost));
        assert_eq!(look(10, None, true), None);
        assert_eq!(look(20, Some(1), true), Some(AlertKind::NodeBack));
        assert_eq!(look(21, Some(8), false), None);
        assert_eq!(look(22, Some(9), false), Some(AlertKind::NodeLost));
    }
}

//! The search for the leader.
//!
//! Every address has its own backoff, and attempts overlap, even those to one address. A silent
//! address therefore delays no other, and a silent server behind a load balancer does not block the
//! load balancer's address. The connect timeout can then be long enough for a distant server.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quorate_raft::platform;
use quorate_runtime::protocol::messages::ToWorker;
use tokio::time::Instant;

use crate::known_servers::KnownServers;
use crate::servers::{CONNECT_MAX, Link, Servers as _};

/// The first delay after a failure. Elections take longer than this.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The longest delay, so that many workers do not overload a cluster that is down.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The longest delay while the lease can still be saved.
const URGENT_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The same for a load balancer's address, where only some attempts reach the leader.
const BALANCED_PAUSE_MAX: Duration = Duration::from_millis(150);

/// The head start of each address over the next.
const STAGGER: Duration = Duration::from_millis(25);

/// How long a server may take to answer before the others are asked who leads.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);

/// How long the worker looks for its own cluster before it follows a given address to another one.
/// A restore changes the cluster's id.
const FOREIGN_AFTER: Duration = Duration::from_secs(3);

/// How long a worker fails to connect before it logs that, and the time until it logs again.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// An address and its backoff.
struct Target {
    address: String,
    due: Instant,
    pause: Duration,
    /// Only the first hint skips the delay, because two servers may point at each other.
    was_hinted: bool,
}

/// One search, from the end of a session to the start of the next.
pub(super) struct Dial {
    servers: Arc<KnownServers>,
    targets: Vec<Target>,
    attempts: FuturesUnordered<BoxFuture<'static, (String, io::Result<Link>)>>,
    /// The leader that a server last named.
    hint: Option<String>,
    /// Each leader interrupts only one handshake, because the hint may be stale.
    interrupted_for: BTreeSet<String>,
    /// Whether the lease can still be saved.
    pub(super) is_urgent: bool,
    /// When a given address may lead the worker to another cluster.
    foreign_at: Instant,
    /// When a failure is logged next.
    report_at: Instant,
}

impl Dial {
    /// Starts a search. The first attempts are due after a short delay.
    pub(super) fn new(servers: Arc<KnownServers>) -> Self {
        let now = Instant::now();
        let first = now + jitter(PAUSE_MIN);
        let target = |(address, rank): (String, u32)| Target::new(address, first + STAGGER * rank);
        Self {
            targets: servers.addresses().into_iter().zip(0..).map(target).collect(),
            servers,
            attempts: FuturesUnordered::new(),
            hint: None,
            interrupted_for: BTreeSet::new(),
            is_urgent: false,
            foreign_at: now + FOREIGN_AFTER,
            report_at: now + REPORT_AFTER,
        }
    }

    /// Returns the next connection to a server of the cluster, with its address. Cancel-safe.
    pub(super) async fn next(&mut self) -> (String, Link) {
        loop {
            let soonest = self.targets.iter().enumerate().min_by_key(|(_, target)| target.due);
            let (at, due) = soonest.map(|(at, target)| (at, target.due)).unzip();
            let finished = tokio::select! {
                biased;
                Some(finished) = self.attempts.next() => finished,
                () = tokio::time::sleep_until(due.unwrap_or(self.report_at)), if due.is_some() => {
                    at.into_iter().for_each(|at| self.start(at));
                    continue;
                }
                else => std::future::pending().await,
            };
            match finished {
                (address, Ok(link)) if self.admits(&address, &link) => return (address, link),
                (address, Ok(_)) => self.report(&address, "the server belongs to another cluster"),
                (address, Err(error)) => self.report(&address, &error.to_string()),
            }
        }
    }

    fn start(&mut self, at: usize) {
        let (target, servers) = (&mut self.targets[at], Arc::clone(&self.servers));
        let pause_max = if !self.is_urgent {
            PAUSE_MAX
        } else if servers.is_given(&target.address) && !servers.doubtful_members().is_empty() {
            BALANCED_PAUSE_MAX
        } else {
            URGENT_PAUSE_MAX
        };
        // The attempt's end brings this forward. At a fixed interval, a round robin could send
        // every attempt to the same dead server.
        target.due = Instant::now() + jitter(pause_max);
        // Grow by 1.5, so that a new leader is noticed at most a third of the elapsed time late.
        target.pause = (target.pause + target.pause / 2).min(pause_max);
        let address = target.address.clone();
        self.attempts.push(Box::pin(async move {
            let link = servers.connect(&address).await;
            (address, link)
        }));
    }

    /// Whether a session may use a connection. Another cluster would refuse the lease, which kills
    /// the tasks, so the own cluster is preferred for as long as it answers.
    fn admits(&mut self, address: &str, link: &Link) -> bool {
        let now = Instant::now();
        if self.servers.is_foreign(link.cluster) {
            if now < self.foreign_at || !self.servers.is_given(address) {
                return false;
            }
            tracing::warn!(address, cluster = %link.cluster, "moving to another cluster");
        } else if self.is_urgent {
            self.foreign_at = now + FOREIGN_AFTER;
        }
        self.servers.join(link.cluster);
        true
    }

    /// Schedules the next attempt for an address that did not give the worker a session.
    pub(super) fn back_off(&mut self, address: &str) {
        for target in self.targets.iter_mut().filter(|target| target.address == address) {
            target.due = target.due.min(Instant::now() + jitter(target.pause));
        }
    }

    /// Records that a server has named the leader.
    pub(super) fn follow(&mut self, leader: &str) {
        self.hint = Some(leader.to_owned());
        let now = Instant::now();
        let at = self.targets.iter().position(|it| it.address == leader).unwrap_or_else(|| {
            self.targets.push(Target::new(leader.to_owned(), now));
            self.targets.len() - 1
        });
        let target = &mut self.targets[at];
        if !std::mem::replace(&mut target.was_hinted, true) {
            target.due = now;
        }
    }

    /// Completes when another server than `address` is named as the leader and accepts a connection,
    /// which [`next`](Self::next) then returns. A deposed leader that is cut off from its peers
    /// accepts a worker, but never answers it.
    ///
    /// This only listens: a follower names the leader without being asked. A second handshake could
    /// reach the same leader under another address, and would replace the first.
    pub(super) async fn other_leader(&mut self, address: &str) {
        tokio::time::sleep(SUSPECT_AFTER).await;
        let mut listening = FuturesUnordered::new();
        loop {
            let (found, link) = tokio::select! {
                biased;
                Some(heard) = listening.next() => {
                    if let Ok(Some(ToWorker::NotLeader { leader: Some(leader) })) = heard {
                        self.follow(&leader);
                    }
                    continue;
                }
                connected = self.next() => connected,
            };
            let is_named = found != address && self.hint.as_ref() == Some(&found);
            if is_named && self.interrupted_for.insert(found.clone()) {
                return self.attempts.push(Box::pin(async move { (found, Ok(link)) }));
            }
            listening.push(Box::pin(async move {
                // The connection closes with the sender.
                let Link { to_leader: _open, mut from_leader, .. } = link;
                tokio::time::timeout(CONNECT_MAX, from_leader.recv()).await
            }));
        }
    }

    /// Backs off after a failure to connect, and logs it at a moderate rate.
    fn report(&mut self, address: &str, reason: &str) {
        self.back_off(address);
        tracing::debug!(address, reason, "cannot connect");
        let now = Instant::now();
        if self.report_at <= now {
            tracing::info!(address, reason, "waiting for a server");
            self.report_at = now + REPORT_EVERY;
        }
    }
}

impl Target {
    fn new(address: String, due: Instant) -> Self {
        Self { address, due, pause: PAUSE_MIN, was_hinted: false }
    }
}

/// Returns 50% to 100% of `pause`, so that workers do not reconnect together.
fn jitter(pause: Duration) -> Duration {
    let random = u32::try_from(platform::random() % 1_000).unwrap_or(0);
    pause / 2 + pause / 2 * random / 1_000
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use async_trait::async_trait;
    use quorate_raft::ClusterId;
    use quorate_runtime::output::replicas::FileConnection;
    use tokio::sync::mpsc;

    use super::*;
    use crate::servers::Servers;

    /// The given address, and the number of attempts. An address says how its server behaves.
    struct Fake(&'static str, AtomicU32);

    #[async_trait]
    impl Servers for Fake {
        fn addresses(&self) -> Vec<String> {
            vec![self.0.to_owned()]
        }

        async fn connect(&self, address: &str) -> io::Result<Link> {
            let is_first = self.1.fetch_add(1, Ordering::Relaxed) == 0;
            if address.starts_with("silent") || (address == "balancer" && is_first) {
                std::future::pending::<()>().await;
            }
            if address == "far" {
                tokio::time::sleep(Duration::from_millis(2_500)).await;
            }
            let (say, from_leader) = mpsc::channel(1);
            say.try_send(ToWorker::NotLeader { leader: Some("new".to_owned()) }).unwrap();
            let cluster = ClusterId(if address == "foreign" { 2 } else { 1 });
            Ok(Link { to_leader: mpsc::channel(1).0, from_leader, cluster })
        }

        async fn files(&self, _: &str) -> io::Result<FileConnection> {
            Err(io::ErrorKind::ConnectionRefused.into())
        }
    }

    fn dial(given: &'static str, members: &[&str]) -> Dial {
        let servers = KnownServers::open(Arc::new(Fake(given, AtomicU32::new(0))), None);
        servers.join(ClusterId(1));
        servers.learn(members.iter().map(|&it| it.to_owned()).collect());
        Dial { is_urgent: true, ..Dial::new(Arc::new(servers)) }
    }

    async fn found_within(dial: &mut Dial, ms: u64) -> Option<String> {
        Some(tokio::time::timeout(Duration::from_millis(ms), dial.next()).await.ok()?.0)
    }

    #[tokio::test(start_paused = true)]
    async fn silent_servers_delay_no_other() {
        for (given, members, ms, found) in [
            ("silent", &["silent-2", "silent-3", "live"][..], 100, "live"),
            ("balancer", &["silent-1", "silent-2", "silent-3"], 450, "balancer"),
            ("far", &[], 2_550, "far"),
        ] {
            assert_eq!(found_within(&mut dial(given, members), ms).await.as_deref(), Some(found));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_cluster_is_joined_only_at_a_given_address_once_the_own_is_gone() {
        assert_eq!(found_within(&mut dial("silent", &["foreign"]), 60_000).await, None);
        let mut alive = dial("foreign", &["live"]);
        for _ in 0..50 {
            assert_eq!(found_within(&mut alive, 1_000).await.unwrap(), "live");
        }
        let mut restored = dial("foreign", &["silent"]);
        assert_eq!(found_within(&mut restored, 2_900).await, None);
        assert_eq!(found_within(&mut restored, 1_000).await.unwrap(), "foreign");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_server_is_abandoned_only_for_news_of_another_leader() {
        let within = Duration::from_secs(2);
        let mut deposed = dial("old", &["live"]);
        assert!(tokio::time::timeout(within, deposed.other_leader("old")).await.is_ok());
        assert_eq!(found_within(&mut deposed, 1).await.unwrap(), "new");
        assert!(tokio::time::timeout(within, deposed.other_leader("old")).await.is_err());
        let mut slow = dial("new", &["live"]);
        assert!(tokio::time::timeout(within, slow.other_leader("new")).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn servers_that_name_each_other_are_asked_with_pauses() {
        let (mut dial, begun) = (dial("a", &["b"]), Instant::now());
        for _ in 0..40 {
            let (address, _) = dial.next().await;
            dial.back_off(&address);
            dial.follow(if address == "a" { "b" } else { "a" });
        }
        assert!(begun.elapsed() > Duration::from_secs(2), "{:?}", begun.elapsed());
    }
}

//! The leader's count of logs and artifacts that have too few copies.
//!
//! A pass counts all runs. One starts with each term, when a member joins, leaves, stops or
//! restarts, on request, and hourly. Between passes, the leader checks attempts as they finish,
//! runs in which a node has found damage, and runs that still need a repair.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future;
use quorate_api::backend::ProposeError;
use quorate_api::view::CopiesView;
use quorate_model::{DurationMs, RunId, State, UnixMs};
use quorate_raft::{HistoryError, HistoryQuery, Node, platform};
use quorate_runtime::output::copies::{CopyRequest, Presence};
use quorate_runtime::output::replicas::{FileRequest, Peer};
use tokio::time::{Instant, sleep};

use super::alarm::Alarm;
use super::survey::{Survey, Tally};
use super::{Copies, Stored, lock, parts_of};
use crate::retention::Retainer;

/// The time between polls of the members, and between searches for finished attempts.
const TICK: Duration = Duration::from_secs(1);

/// Timeout of a poll, and of a linearizable read.
const DEADLINE: Duration = Duration::from_secs(3);

/// The time that a worker gets to send its own copy.
const PUSH_TIME: Duration = Duration::from_secs(3);

/// How long a silent member is expected back. A restart should not copy a third of all files.
const ABSENCE_MAX: Duration = Duration::from_secs(5 * 60);

/// The longest time between passes. Only a pass notices a copy that was deleted.
const PASS_EVERY: Duration = Duration::from_secs(3_600);

/// The pause before failed repairs are tried again.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The runs in one step, and the parts after which a step takes no further run.
const STEP_RUNS: usize = 256;
const STEP_PARTS: usize = 4_096;

/// The most parts that wait for their first check. A pass covers any others.
const FRESH_MAX: usize = 100_000;

/// Routine work pauses for this many times as long as it ran.
const PAUSE_FACTOR: u32 = 9;

/// The most runs that a count names.
const NAMED_MAX: usize = 20;

/// The published result.
#[derive(Debug, Default)]
pub(super) struct Count {
    view: CopiesView,
    /// When the last complete pass began, and its members. `None` if they have changed since.
    counted: Option<(Instant, Vec<Peer>)>,
    /// A caller waits for a pass that begins after this time.
    wanted: Option<Instant>,
}

impl Copies {
    /// Gets the count from the leader, which starts a pass if its last one is older than `age_max`.
    pub(crate) async fn count(
        &self,
        age_max: Option<DurationMs>,
    ) -> Result<CopiesView, ProposeError> {
        let leader = self.node.leadership().borrow().leader.clone();
        let (_, address) = leader.ok_or(ProposeError::NoLeader)?;
        let request = FileRequest::Copies(CopyRequest::Count(age_max));
        self.ask(&address, &request, DEADLINE).await.map_err(|_| ProposeError::NoLeader)
    }

    pub(super) fn own_count(&self, age_max: Option<DurationMs>) -> CopiesView {
        let since =
            age_max.and_then(|age| Instant::now().checked_sub(Duration::from_millis(age.0)));
        let (members, mut count) = (self.peers(), lock(&self.count));
        count.wanted = count.wanted.max(since);
        let counted = count.counted.as_ref();
        let current = counted.is_some_and(|(at, of)| Some(*at) >= since && *of == members);
        CopiesView { current, ..count.view.clone() }
    }
}

/// Counts and repairs whenever this node is the leader.
pub(super) async fn run(copies: &Copies, retainer: &Retainer) {
    let mut leadership = copies.node.leadership();
    loop {
        let seen = leadership.borrow_and_update().clone();
        if seen.leads {
            let fresh = Mutex::default();
            let census = Census { copies, retainer, fresh: &fresh, work: Work::default() };
            tokio::select! {
                _ = leadership.wait_for(|now| !now.leads || now.term != seen.term) => {}
                () = collect_fresh(copies, &fresh) => {}
                () = Box::pin(census.run()) => {}
            }
            *lock(&copies.count) = Count::default();
        }
        sleep(TICK).await;
    }
}

/// The parts of attempts that have just finished, each with the time at which to check it.
type Fresh = Mutex<VecDeque<(Instant, Stored)>>;

/// Polls the state, which costs the commit path nothing. A finished run stays there for 10 s.
async fn collect_fresh(copies: &Copies, fresh: &Fresh) {
    let mut seen = copies.node.with_state(State::applied);
    loop {
        sleep(TICK).await;
        let parts: Vec<Stored> = copies.node.with_state(|state| {
            let since = std::mem::replace(&mut seen, state.applied());
            if since == seen {
                return Vec::new();
            }
            let changed = state.runs().iter().filter(|(_, run)| run.changed.index > since);
            let parts = changed.flat_map(|(&id, run)| parts_of(id, run));
            parts.filter(|stored| stored.ended.index > since).collect()
        });
        let (now, mut queue) = (Instant::now(), lock(fresh));
        if queue.len() < FRESH_MAX {
            queue.extend(parts.into_iter().map(|stored| (now + PUSH_TIME, stored)));
        } else {
            lock(&copies.count).wanted = Some(now);
        }
    }
}

/// The result of polling a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    /// With its incarnation.
    Present(u128),
    SilentSince(Instant),
    /// Another node answers at its address.
    Replaced,
}

/// A pass in progress. Live runs come first, because a run moves from the state to the history.
struct Pass {
    began: Instant,
    runs: BTreeSet<RunId>,
    /// The position in the history.
    before: Option<(UnixMs, RunId)>,
}

#[derive(Default)]
struct Work {
    members: Vec<(Peer, Member)>,
    polled: Option<Instant>,
    pass: Option<Pass>,
    /// When the last complete pass with these members began and ended.
    counted: Option<(Instant, Instant)>,
    tallies: BTreeMap<RunId, Tally>,
    /// The runs to repair next.
    due: BTreeSet<RunId>,
    repaired: Option<Instant>,
    problem: Option<String>,
}

struct Census<'a> {
    copies: &'a Copies,
    retainer: &'a Retainer,
    fresh: &'a Fresh,
    work: Work,
}

impl Census<'_> {
    async fn run(mut self) {
        let mut alarm = Alarm::default();
        loop {
            if self.work.polled.is_none_or(|at| at.elapsed() >= TICK) {
                self.poll().await;
            }
            let began = Instant::now();
            let step = Box::pin(self.step()).await;
            let has_backlog = lock(self.fresh).front().is_some_and(|(due, _)| *due <= began);
            let is_repairing = !self.work.due.is_empty() && self.work.problem.is_none();
            let pause = match step {
                Ok(()) if has_backlog || is_repairing || self.is_wanted() => began.elapsed(),
                Ok(()) if self.work.pass.is_none() && self.work.due.is_empty() => TICK,
                Ok(()) => began.elapsed() * PAUSE_FACTOR,
                Err(problem) => {
                    self.work.problem = Some(problem);
                    TICK
                }
            };
            Box::pin(alarm.update(&self.copies.node, &self.publish())).await;
            sleep(pause.min(TICK)).await;
        }
    }

    async fn poll(&mut self) {
        let (peers, request) = (self.copies.peers(), FileRequest::Copies(CopyRequest::Poll));
        let asked =
            peers.iter().map(|it| self.copies.ask::<Presence>(&it.address, &request, DEADLINE));
        let answers = future::join_all(asked).await;
        let (work, mut members) = (&mut self.work, Vec::new());
        for (peer, answer) in peers.into_iter().zip(answers) {
            let before = work.members.iter().find(|(known, _)| *known == peer).map(|(_, it)| *it);
            work.due.extend(answer.iter().flat_map(|presence| &presence.suspects));
            let member = match (answer, before) {
                (Ok(found), _) if found.node == peer.node => Member::Present(found.incarnation),
                (Ok(_), _) => Member::Replaced,
                (Err(_), Some(silent @ Member::SilentSince(_))) => silent,
                (Err(_), _) => Member::SilentSince(Instant::now()),
            };
            members.push((peer, member));
        }
        if members != work.members {
            (work.members, work.pass, work.counted, work.problem) = (members, None, None, None);
            lock(&self.copies.count).counted = None;
        }
        work.polled = Some(Instant::now());
    }

    fn is_wanted(&self) -> bool {
        lock(&self.copies.count).wanted > self.work.counted.map(|(began, _)| began)
    }

    fn survey(&self, repairs: bool) -> Survey<'_> {
        let members = &self.work.members;
        let present = members.iter().filter(|(_, it)| matches!(it, Member::Present(_)));
        let is_recent = |it| matches!(it, Member::SilentSince(at) if at.elapsed() < ABSENCE_MAX);
        Survey {
            copies: self.copies,
            retainer: self.retainer,
            nodes: present.map(|(peer, _)| peer.clone()).collect(),
            members: members.len(),
            awaited: members.iter().find(|(_, it)| is_recent(*it)).map(|(peer, _)| peer.node),
            repairs,
        }
    }

    /// Does a bounded amount of each kind of work. After a failure, the same work is still due.
    async fn step(&mut self) -> Result<(), String> {
        self.check_fresh().await?;
        let Work { due, tallies, repaired, .. } = &mut self.work;
        if due.is_empty() && repaired.is_none_or(|at| at.elapsed() >= RETRY_AFTER) {
            due.extend(
                tallies.iter().filter(|(_, it)| it.under_replicated > 0).map(|(run, _)| run),
            );
        }
        if !due.is_empty() {
            let (runs, parts) = load(&self.copies.node, due).await?;
            let findings = self.survey(true).check(&parts).await?;
            for run in &runs {
                self.work.due.remove(run);
                self.work.tallies.remove(run);
            }
            self.work.tallies.extend(findings.runs);
            (self.work.problem, self.work.repaired) = (findings.problem, Some(Instant::now()));
        }
        self.begin_pass().await?;
        let Some(mut pass) = self.work.pass.take() else { return Ok(()) };
        let is_done = self.advance(&mut pass).await;
        if is_done == Ok(true) {
            self.work.counted = Some((pass.began, Instant::now()));
        } else {
            self.work.pass = Some(pass);
        }
        is_done.map(drop)
    }

    async fn check_fresh(&mut self) -> Result<(), String> {
        let parts: Vec<Stored> = {
            let (now, queue) = (Instant::now(), lock(self.fresh));
            let due = queue.iter().take_while(|(due, _)| *due <= now);
            due.take(STEP_PARTS).map(|(_, stored)| *stored).collect()
        };
        let findings = self.survey(true).check(&parts).await?;
        lock(self.fresh).drain(..parts.len());
        self.work.due.extend(findings.runs.into_keys());
        Ok(())
    }

    async fn begin_pass(&mut self) -> Result<(), String> {
        let (node, every) = (&self.copies.node, PASS_EVERY.min(self.copies.scrub.interval));
        let is_due = self.work.counted.is_none_or(|(_, ended)| ended.elapsed() >= every);
        if self.work.pass.is_none() && (is_due || self.is_wanted()) {
            let began = Instant::now();
            node.catch_up(DEADLINE).await.map_err(|error| error.to_string())?;
            let mut runs: BTreeSet<RunId> =
                node.with_state(|it| it.runs().keys().copied().collect());
            // Some of these may have been deleted.
            runs.extend(self.work.tallies.keys());
            self.work.pass = Some(Pass { began, runs, before: None });
        }
        Ok(())
    }

    /// Counts the next runs. Returns whether the pass is complete.
    async fn advance(&mut self, pass: &mut Pass) -> Result<bool, String> {
        if pass.runs.is_empty() {
            let (before, limit) = (pass.before, STEP_RUNS);
            let query = HistoryQuery { before, limit, children: true, ..HistoryQuery::default() };
            let page =
                read_history(&self.copies.node, move |it| it.history().summaries(&query)).await?;
            let Some(last) = page.last() else { return Ok(true) };
            pass.before = Some((last.created_at, last.run));
            pass.runs.extend(page.iter().map(|summary| summary.run));
        }
        let (runs, parts) = load(&self.copies.node, &pass.runs).await?;
        let findings = self.survey(false).check(&parts).await?;
        for run in runs {
            pass.runs.remove(&run);
            let before = self.work.tallies.remove(&run).unwrap_or_default();
            let Some(found) = findings.runs.get(&run) else { continue };
            // Only a repair can tell that a part is lost, so that finding stands until the next one.
            let lost = before.lost.min(found.under_replicated);
            let tally = Tally { under_replicated: found.under_replicated - lost, lost };
            self.work.tallies.insert(run, tally);
            self.work.due.insert(run);
        }
        Ok(false)
    }

    fn publish(&mut self) -> CopiesView {
        let is_idle = self.work.counted.is_some() && !self.is_wanted();
        let Work { members, counted, tallies, problem, .. } = &mut self.work;
        let under_replicated = tallies.values().map(|tally| tally.under_replicated).sum();
        problem.take_if(|_| under_replicated == 0 && is_idle);
        let with_loss = tallies.iter().rev().filter(|(_, tally)| tally.lost > 0);
        let view = CopiesView {
            current: counted.is_some(),
            under_replicated,
            lost: tallies.values().map(|tally| tally.lost).sum(),
            lost_runs: with_loss.take(NAMED_MAX).map(|(run, _)| *run).collect(),
            problem: problem.clone(),
        };
        let peers = members.iter().map(|(peer, _)| peer.clone()).collect();
        let mut count = lock(&self.copies.count);
        (count.view, count.counted) = (view.clone(), counted.map(|(began, _)| (began, peers)));
        view
    }
}

/// Returns as many of `runs` as fit in a step, newest first, and their parts.
async fn load(node: &Node, runs: &BTreeSet<RunId>) -> Result<(Vec<RunId>, Vec<Stored>), String> {
    let mut runs: Vec<RunId> = runs.iter().rev().take(STEP_RUNS).copied().collect();
    read_history(node, move |node| {
        let (mut parts, mut loaded) = (Vec::new(), 0);
        while loaded < runs.len() && parts.len() < STEP_PARTS {
            parts.extend(find_parts(node, runs[loaded])?.unwrap_or_default());
            loaded += 1;
        }
        runs.truncate(loaded);
        Ok((runs, parts))
    })
    .await
}

/// Returns the parts of a run, or `None` if this node does not have the run. Blocks.
pub(super) fn find_parts(node: &Node, id: RunId) -> Result<Option<Vec<Stored>>, HistoryError> {
    let live = node.with_state(|state| Some(parts_of(id, state.runs().get(&id)?).collect()));
    if live.is_some() {
        return Ok(live);
    }
    Ok(node.history().run(id)?.map(|run| parts_of(id, &run).collect()))
}

/// Fails while the history has gaps, because a count would then miss runs.
async fn read_history<T: Send + 'static>(
    node: &Node,
    read: impl FnOnce(&Node) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, String> {
    let node = node.clone();
    let read = platform::blocking(move || {
        (!node.history().is_missing_runs()?).then(|| read(&node)).transpose()
    });
    let read = read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    read.ok_or_else(|| "the leader is repairing its history".to_owned())
}

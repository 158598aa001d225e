//! The change feed: a bounded ring buffer of recent events, with per-topic wake-ups.
//!
//! One task copies events from the backend. Each stream reads the ring at its own pace, and a
//! stream that falls too far behind is reset. A slow client therefore never uses extra memory or
//! blocks apply.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_model::{Event, LogIndex, RunId, State};
use tokio::sync::{broadcast, watch};

use crate::backend::Backend;
use crate::edge::look_at;

/// Events kept for clients that reconnect. At 5,000 events per second, this covers a 3 s outage.
pub const EVENTS_KEPT_MAX: usize = 16_384;

/// Maximum events that a stream reads from the ring at once.
pub(crate) const EVENTS_READ_MAX: usize = 256;

/// Minimum number of topics before those without watchers are removed.
const TOPICS_SWEPT_MIN: usize = 64;

/// Something that can be watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    /// Every change.
    All,
    /// One run and its tasks.
    Run(RunId),
    /// All runs and their tasks.
    Runs,
    /// All workflows.
    Workflows,
    /// Schedules and backfills, plus the workflows and calendars they depend on.
    Schedules,
    /// Workers, plus all task changes, since any task may take or release a slot.
    Workers,
    /// Variables, environments, secrets, calendars, channels, pools and tokens.
    Settings,
}

/// Recent changes. Clones share the same ring.
#[derive(Clone, Debug)]
pub(crate) struct Feed(Arc<Mutex<Ring>>);

#[derive(Debug)]
struct Ring {
    events: VecDeque<(LogIndex, Event)>,
    /// Number of events before the oldest one in the ring.
    dropped: u64,
    /// The ring holds all events of the entries after this index.
    complete_after: LogIndex,
    /// Index of the last change of each kind. It may be too high, but never above the applied
    /// index.
    runs: LogIndex,
    tasks: LogIndex,
    workflows: LogIndex,
    schedules: LogIndex,
    workers: LogIndex,
    settings: LogIndex,
    watched: HashMap<Topic, watch::Sender<()>>,
    /// Number of topics at which those without watchers are next removed.
    sweep_at: usize,
}

/// A reader's position in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor(u64);

/// The reader's next event has been dropped from the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overrun;

impl Feed {
    /// Starts the task that follows the backend's events. The task ends when the backend is
    /// dropped.
    pub(crate) fn follow(backend: &Arc<dyn Backend>) -> Self {
        // Subscribe before reading the index. An entry applied in between is seen twice, which is
        // harmless.
        let events = backend.events();
        let applied = look_at(&**backend, State::applied);
        let feed = Self::new(applied);
        tokio::spawn(feed.clone().run(events, Arc::downgrade(backend)));
        feed
    }

    fn new(applied: LogIndex) -> Self {
        Self(Arc::new(Mutex::new(Ring {
            events: VecDeque::new(),
            dropped: 0,
            complete_after: applied,
            runs: applied,
            tasks: applied,
            workflows: applied,
            schedules: applied,
            workers: applied,
            settings: applied,
            watched: HashMap::new(),
            sweep_at: TOPICS_SWEPT_MIN,
        })))
    }

    async fn run(
        self,
        mut events: broadcast::Receiver<(LogIndex, Event)>,
        backend: Weak<dyn Backend>,
    ) {
        loop {
            match events.recv().await {
                Ok((index, event)) => self.ring().push(index, event),
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    let Some(backend) = backend.upgrade() else { return };
                    tracing::warn!(missed, "the change feed fell behind and dropped events");
                    let applied = look_at(&*backend, State::applied);
                    self.ring().restart(applied);
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Returns the index of the last change to a topic. It may be too high, but never above the
    /// applied index. It may be too low only briefly.
    pub(crate) fn changed(&self, topic: Topic) -> LogIndex {
        let ring = self.ring();
        match topic {
            Topic::Runs | Topic::Run(_) => ring.runs,
            Topic::Workflows => ring.workflows,
            Topic::Schedules => ring.schedules.max(ring.workflows).max(ring.settings),
            Topic::Workers => ring.workers.max(ring.tasks),
            Topic::Settings => ring.settings,
            Topic::All => {
                let set = ring.workflows.max(ring.schedules).max(ring.settings);
                ring.runs.max(ring.workers).max(set)
            }
        }
    }

    /// Subscribes to future changes of a topic.
    pub(crate) fn watch(&self, topic: Topic) -> watch::Receiver<()> {
        let mut ring = self.ring();
        if ring.watched.len() >= ring.sweep_at {
            ring.watched.retain(|_, watchers| watchers.receiver_count() > 0);
            ring.sweep_at = (2 * ring.watched.len()).max(TOPICS_SWEPT_MIN);
        }
        ring.watched.entry(topic).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Returns a cursor after the newest event.
    pub(crate) fn end(&self) -> Cursor {
        let ring = self.ring();
        Cursor(ring.dropped + ring.events.len() as u64)
    }

    /// Returns a cursor at the first event after entry `index`, unless events after it were
    /// dropped. Events of earlier entries may still arrive.
    pub(crate) fn after(&self, index: LogIndex) -> Result<Cursor, Overrun> {
        let ring = self.ring();
        if index < ring.complete_after {
            return Err(Overrun);
        }
        let before = ring.events.partition_point(|&(at, _)| at <= index);
        Ok(Cursor(ring.dropped + before as u64))
    }

    /// Returns up to [`EVENTS_READ_MAX`] events and the cursor after them.
    pub(crate) fn read(
        &self,
        Cursor(from): Cursor,
    ) -> Result<(Vec<(LogIndex, Event)>, Cursor), Overrun> {
        let ring = self.ring();
        let skip = from.checked_sub(ring.dropped).ok_or(Overrun)?;
        let skip = usize::try_from(skip).map_err(|_| Overrun)?;
        let read: Vec<_> = ring.events.iter().skip(skip).take(EVENTS_READ_MAX).copied().collect();
        let next = Cursor(from + read.len() as u64);
        Ok((read, next))
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ring {
    fn push(&mut self, index: LogIndex, event: Event) {
        if index <= self.complete_after {
            return;
        }
        self.events.push_back((index, event));
        if self.events.len() > EVENTS_KEPT_MAX
            && let Some((index, _)) = self.events.pop_front()
        {
            self.dropped += 1;
            self.complete_after = index;
        }
        match event {
            Event::Run(run) => self.run_changed(index, run),
            Event::Task(task) => {
                self.tasks = index;
                self.run_changed(index, task.run);
                self.wake(Topic::Workers);
            }
            Event::Workflows => {
                self.workflows = index;
                self.wake(Topic::Workflows);
                self.wake(Topic::Schedules);
            }
            Event::Schedules => {
                self.schedules = index;
                self.wake(Topic::Schedules);
            }
            Event::Worker(_) => {
                self.workers = index;
                self.wake(Topic::Workers);
            }
            Event::Settings => {
                self.settings = index;
                self.wake(Topic::Settings);
                self.wake(Topic::Schedules);
            }
        }
        self.wake(Topic::All);
    }

    fn run_changed(&mut self, index: LogIndex, run: RunId) {
        self.runs = index;
        self.wake(Topic::Run(run));
        self.wake(Topic::Runs);
    }

    fn wake(&mut self, topic: Topic) {
        let is_unwatched =
            self.watched.get(&topic).is_some_and(|watchers| watchers.send(()).is_err());
        if is_unwatched {
            self.watched.remove(&topic);
        }
    }

    /// Resets the ring after missed events. Anything up to `applied` may have changed.
    fn restart(&mut self, applied: LogIndex) {
        // Add one, so that a reader at the old end gets an overrun.
        self.dropped += self.events.len() as u64 + 1;
        self.events.clear();
        self.complete_after = applied;
        (self.runs, self.tasks, self.workers) = (applied, applied, applied);
        (self.workflows, self.schedules, self.settings) = (applied, applied, applied);
        self.watched.retain(|_, watchers| watchers.send(()).is_ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE: Event = Event::Workflows;

    fn push(feed: &Feed, index: u64) {
        feed.ring().push(LogIndex(index), CHANGE);
    }

    #[test]
    fn reads_events_after_an_index() {
        let feed = Feed::new(LogIndex(3));
        for index in [5, 5, 8] {
            push(&feed, index);
        }
        assert_eq!(feed.after(LogIndex(2)), Err(Overrun));
        let cursor = feed.after(LogIndex(3)).unwrap();
        let (events, next) = feed.read(cursor).unwrap();
        assert_eq!(events.len(), 3);
        assert_eq!(next, feed.end());
        let (events, _) = feed.read(feed.after(LogIndex(5)).unwrap()).unwrap();
        assert_eq!(events, [(LogIndex(8), CHANGE)]);
        assert_eq!(feed.after(LogIndex(8)), Ok(feed.end()));
    }

    #[test]
    fn slow_reader_gets_an_overrun() {
        let feed = Feed::new(LogIndex(0));
        let cursor = feed.end();
        for index in 1..=EVENTS_KEPT_MAX as u64 + 1 {
            push(&feed, index);
        }
        assert_eq!(feed.read(cursor), Err(Overrun));
        assert_eq!(feed.after(LogIndex(0)), Err(Overrun));
        assert_eq!(feed.read(feed.after(LogIndex(1)).unwrap()).unwrap().0.len(), EVENTS_READ_MAX);
    }

    #[test]
    fn restart_overruns_every_reader() {
        let feed = Feed::new(LogIndex(0));
        push(&feed, 1);
        let (cursor, mut watch) = (feed.end(), feed.watch(Topic::Workers));
        feed.ring().restart(LogIndex(9));
        assert_eq!(feed.read(cursor), Err(Overrun));
        assert!(watch.has_changed().unwrap());
        watch.mark_unchanged();
        assert_eq!(feed.changed(Topic::Workers), LogIndex(9));
        assert!(feed.read(feed.end()).unwrap().0.is_empty());
    }

    #[test]
    fn topic_wakes_on_changes_it_depends_on() {
        let feed = Feed::new(LogIndex(0));
        let task = quorate_model::TaskId::default();
        for (index, (event, topic)) in (1..).zip([
            (Event::Task(task), Topic::Workers),
            (Event::Schedules, Topic::Schedules),
            (Event::Workflows, Topic::Schedules),
            (Event::Settings, Topic::Schedules),
        ]) {
            let (watch, index) = (feed.watch(topic), LogIndex(index));
            feed.ring().push(index, event);
            assert!(watch.has_changed().unwrap(), "{event:?}");
            assert_eq!((feed.changed(topic), feed.changed(Topic::All)), (index, index));
        }
        assert_eq!(feed.changed(Topic::Workers), LogIndex(1));
    }

    #[test]
    fn topics_without_watchers_are_removed() {
        let feed = Feed::new(LogIndex(0));
        for _ in 0..10 * TOPICS_SWEPT_MIN {
            drop(feed.watch(Topic::Run(RunId(uuid::Uuid::now_v7()))));
        }
        assert!(feed.ring().watched.len() <= TOPICS_SWEPT_MIN);
    }
}

//! Groups alerts that are about the same problem.

use std::fmt;

use crate::{AlertKind, Name, Notice, ScheduleId, Subject, WorkerId};

/// The key shared by all alerts about one problem and its recovery, whichever node raises them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Concern<'a> {
    /// The kind of problem; never a recovery kind.
    pub kind: AlertKind,
    about: About<'a>,
}

/// The subject of an alert, without the parts that differ between occurrences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum About<'a> {
    Cluster,
    Workflow(&'a Name),
    Schedule(&'a ScheduleId),
    Trigger(&'a Name, &'a Name),
    Worker(WorkerId),
    Node(u64),
    Channel(&'a Name),
}

impl Notice {
    /// Returns the key for grouping and deduplicating this notice.
    #[must_use]
    pub fn concern(&self) -> Concern<'_> {
        let kind = self.kind.ended().unwrap_or(self.kind);
        let about = match &self.about {
            Subject::Run { workflow, .. } => About::Workflow(workflow),
            Subject::Schedule { schedule, .. } => About::Schedule(schedule),
            Subject::Trigger { workflow, trigger } => About::Trigger(workflow, trigger),
            Subject::Worker { worker, .. } => About::Worker(*worker),
            Subject::Node(_) if kind.is_of_all_nodes() => About::Cluster,
            Subject::Node(node) => About::Node(*node),
            Subject::Channel(channel) => About::Channel(channel),
        };
        Concern { kind, about }
    }
}

impl AlertKind {
    /// Whether the problem is the same regardless of which node reports it. Each node reports a
    /// lost quorum itself, and the current leader reports expiring certificates.
    #[must_use]
    pub fn is_of_all_nodes(self) -> bool {
        matches!(self, Self::NoQuorum | Self::Certificate | Self::StatesDiffer)
    }
}

impl fmt::Display for Concern<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/", self.kind.text())?;
        match self.about {
            About::Cluster => Ok(()),
            About::Workflow(name) | About::Channel(name) => write!(f, "{name}"),
            About::Schedule(schedule) => write!(f, "{schedule}"),
            About::Trigger(workflow, trigger) => write!(f, "{workflow}/{trigger}"),
            About::Worker(worker) => write!(f, "{worker}"),
            About::Node(node) => write!(f, "node-{node}"),
        }
    }
}

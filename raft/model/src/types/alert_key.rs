//! Groups alerts that are about the same problem.

use std::fmt;

use std::borrow::Cow;

use crate::types::alert::{AlertKind, Notification, Subject};
use crate::types::condition::Condition;
use crate::types::id::{Name, WorkerId};
use crate::types::namespace::Namespace;
use crate::types::renames::Renames;
use crate::types::schedule::ScheduleId;

/// The key shared by all alerts about one problem and its recovery, whichever node raises them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlertKey<'a> {
    /// The kind of problem; never a recovery kind.
    pub kind: AlertKind,
    about: KeySubject<'a>,
}

/// The subject of an alert, without the parts that differ between occurrences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KeySubject<'a> {
    Cluster,
    Workflow(&'a Name),
    Schedule(&'a ScheduleId),
    Trigger(&'a Name, &'a Name),
    Worker(WorkerId),
    Node(u64),
    Channel(&'a Name),
    Namespace(&'a Namespace),
    ObjectStore,
    Condition(&'a Condition),
}

impl Notification {
    /// Returns the key for grouping and deduplicating this notification.
    #[must_use]
    pub fn alert_key(&self) -> AlertKey<'_> {
        let kind = self.kind.ended().unwrap_or(self.kind);
        let about = match &self.about {
            Subject::Run { workflow, .. } | Subject::Workflow(workflow) => {
                KeySubject::Workflow(workflow)
            }
            Subject::Schedule { schedule, .. } => KeySubject::Schedule(schedule),
            Subject::Trigger { workflow, trigger } => KeySubject::Trigger(workflow, trigger),
            Subject::Worker { worker, .. } => KeySubject::Worker(*worker),
            Subject::Node(_) if kind.is_node_independent() => KeySubject::Cluster,
            Subject::Node(node) => KeySubject::Node(*node),
            Subject::Channel(channel) => KeySubject::Channel(channel),
            Subject::Namespace(name) => KeySubject::Namespace(name),
            Subject::ObjectStore(()) => KeySubject::ObjectStore,
            Subject::Condition(condition) => KeySubject::Condition(condition),
        };
        AlertKey { kind, about }
    }

    /// Returns the workflow that the notification is about, if any.
    #[must_use]
    pub fn workflow(&self) -> Option<&Name> {
        match &self.about {
            Subject::Run { workflow, .. }
            | Subject::Trigger { workflow, .. }
            | Subject::Workflow(workflow) => Some(workflow),
            Subject::Schedule { schedule, .. } => Some(&schedule.workflow),
            Subject::Worker { .. }
            | Subject::Node(_)
            | Subject::Channel(_)
            | Subject::Namespace(_)
            | Subject::Condition(_)
            | Subject::ObjectStore(()) => None,
        }
    }
}

impl Notification {
    /// Returns the notification with the current name of its workflow.
    pub(crate) fn followed(&self, renames: &Renames) -> Cow<'_, Self> {
        if self.workflow().is_none_or(|name| renames.current(name) == name) {
            return Cow::Borrowed(self);
        }
        let mut notice = self.clone();
        if let Subject::Run { workflow, .. }
        | Subject::Trigger { workflow, .. }
        | Subject::Workflow(workflow)
        | Subject::Schedule { schedule: ScheduleId { workflow, .. }, .. } = &mut notice.about
        {
            renames.update(workflow);
        }
        Cow::Owned(notice)
    }
}

impl AlertKind {
    /// Whether the problem is the same regardless of which node reports it. Each node reports a
    /// lost quorum itself, and the current leader reports expiring certificates.
    #[must_use]
    pub fn is_node_independent(self) -> bool {
        matches!(self, Self::NoQuorum | Self::Certificate | Self::StatesDiffer | Self::Copies)
    }
}

impl fmt::Display for AlertKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/", self.kind.text())?;
        match self.about {
            KeySubject::Cluster => Ok(()),
            KeySubject::Workflow(name) | KeySubject::Channel(name) => write!(f, "{name}"),
            KeySubject::Schedule(schedule) => write!(f, "{schedule}"),
            KeySubject::Trigger(workflow, trigger) => write!(f, "{workflow}/{trigger}"),
            KeySubject::Worker(worker) => write!(f, "{worker}"),
            KeySubject::Node(node) => write!(f, "node-{node}"),
            KeySubject::Namespace(name) => write!(f, "namespace-{name}"),
            KeySubject::ObjectStore => f.write_str("object-store"),
            KeySubject::Condition(condition) => write!(f, "{condition}"),
        }
    }
}

//! The axes of the matrix, and the cells that cannot exist.

use std::fmt;

/// The system that does a task's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum System {
    Worker,
    Web,
    Postgres,
    MariaDb,
    Podman,
    Docker,
    Kubernetes,
    Ssh,
    Spool,
    Yarn,
}

/// The documented fate of work whose worker has lost its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The work is killed. Only the worker knows whether it had finished.
    Killed,
    /// The server completes the request. Only the worker knows the response.
    Unanswered,
    /// The work may be stopped. Any worker can ask the engine whether it had finished.
    Settled,
    /// The work may be stopped, and the task waits for the same worker.
    Pinned,
    /// The work continues, and the task waits for the same worker.
    Kept,
    /// The work continues, and any worker adopts it.
    Adopted,
}

/// A task kind, with settings that change how it meets a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Variant {
    /// Starts with the key of the kind.
    pub(super) name: &'static str,
    pub(super) system: System,
    pub(super) fate: Fate,
}

const VARIANTS: &[(&str, System, Fate)] = &[
    ("run-plain", System::Worker, Fate::Killed),
    ("run-continue", System::Worker, Fate::Kept),
    ("run-grace", System::Worker, Fate::Kept),
    ("workflow-child", System::Worker, Fate::Killed),
    ("http-post", System::Web, Fate::Unanswered),
    ("http-job", System::Web, Fate::Adopted),
    ("wait-url", System::Web, Fate::Unanswered),
    ("sql-postgres", System::Postgres, Fate::Settled),
    ("sql-postgres-once", System::Postgres, Fate::Settled),
    ("sql-mariadb", System::MariaDb, Fate::Settled),
    ("sql-mariadb-once", System::MariaDb, Fate::Settled),
    ("copy-postgres", System::Postgres, Fate::Settled),
    ("copy-mariadb-once", System::MariaDb, Fate::Settled),
    ("docker-podman", System::Podman, Fate::Pinned),
    ("docker-engine", System::Docker, Fate::Pinned),
    ("kubernetes-job", System::Kubernetes, Fate::Adopted),
    ("spark-client", System::Worker, Fate::Killed),
    ("spark-yarn", System::Yarn, Fate::Adopted),
    ("ssh-plain", System::Ssh, Fate::Settled),
    ("ssh-grace", System::Ssh, Fate::Adopted),
    ("uses-script", System::Worker, Fate::Killed),
    ("uses-hooks", System::Spool, Fate::Adopted),
    ("uses-unique", System::Spool, Fate::Adopted),
];

/// The kinds that have no cells, with the reason.
const WITHOUT_WORK: [(&str, &str); 3] = [
    ("approval", "it has no attempt, and its answer is a single log entry"),
    ("noop", "it has no attempt, and ends in the log entry that makes it ready"),
    ("switch", "it has no attempt, and its choice is a single log entry"),
];

impl Variant {
    pub(super) fn kind(self) -> &'static str {
        self.name.split('-').next().unwrap()
    }

    /// Whether the work takes effect only if the leader permits its `COMMIT`.
    pub(super) fn asks_before_commit(self) -> bool {
        self.kind() == "copy" || self.kind() == "sql" && !self.name.ends_with("-once")
    }

    pub(super) fn has_database(self) -> bool {
        matches!(self.system, System::Postgres | System::MariaDb)
    }
}

/// Whether another worker can take the tasks during the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Spare {
    Absent,
    Ready,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The agent gets SIGKILL, and starts again after its lease.
    Killed(Spare),
    /// The agent gets SIGSTOP, and continues after its lease.
    Frozen(Spare),
    /// The worker reaches its engine, but no server, until after its lease.
    CutOff(Spare),
    /// The agent gets SIGTERM, and starts again within its lease.
    Restarted,
    /// Both followers are down for longer than a lease, while the leader runs.
    QuorumLost,
    /// The only server is down for longer than a lease.
    ServerDown,
    EngineRestarted,
}

impl Fault {
    pub(super) const ALL: [Self; 10] = [
        Self::Killed(Spare::Absent),
        Self::Killed(Spare::Ready),
        Self::Frozen(Spare::Absent),
        Self::Frozen(Spare::Ready),
        Self::CutOff(Spare::Absent),
        Self::CutOff(Spare::Ready),
        Self::Restarted,
        Self::QuorumLost,
        Self::ServerDown,
        Self::EngineRestarted,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Killed(Spare::Absent) => "killed",
            Self::Killed(Spare::Ready) => "killed-spare",
            Self::Frozen(Spare::Absent) => "frozen",
            Self::Frozen(Spare::Ready) => "frozen-spare",
            Self::CutOff(Spare::Absent) => "cut-off",
            Self::CutOff(Spare::Ready) => "cut-off-spare",
            Self::Restarted => "restarted",
            Self::QuorumLost => "quorum-lost",
            Self::ServerDown => "server-down",
            Self::EngineRestarted => "engine-restarted",
        }
    }

    pub(super) fn has_spare(self) -> bool {
        [Self::Killed, Self::Frozen, Self::CutOff].iter().any(|with| with(Spare::Ready) == self)
    }

    pub(super) fn outlasts_lease(self) -> bool {
        !matches!(self, Self::Restarted | Self::EngineRestarted)
    }
}

/// The progress of an attempt when the fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The request is on its way to the engine. Without an engine, it is on its way to the worker.
    Submitting,
    /// The work has started, and lasts longer than the fault.
    Working,
    /// The work has started, and finishes during the fault.
    Finishing,
    /// The work has finished, and its report has not reached the leader.
    Exited,
}

impl Phase {
    const ALL: [Self; 4] = [Self::Submitting, Self::Working, Self::Finishing, Self::Exited];

    fn name(self) -> &'static str {
        match self {
            Self::Submitting => "submitting",
            Self::Working => "working",
            Self::Finishing => "finishing",
            Self::Exited => "exited",
        }
    }

    /// Whether the work may finish before the fault ends.
    pub(super) fn is_late(self) -> bool {
        matches!(self, Self::Finishing | Self::Exited)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) variant: Variant,
    pub(super) fault: Fault,
    pub(super) phase: Phase,
    /// Whether a cancel is committed, but has not reached the worker, when the fault strikes.
    pub(super) is_cancelled: bool,
}

impl Cell {
    fn all() -> Vec<Self> {
        let mut cells = Vec::new();
        for &(name, system, fate) in VARIANTS {
            let variant = Variant { name, system, fate };
            for (fault, phase) in Fault::ALL.iter().flat_map(|&it| Phase::ALL.map(|at| (it, at))) {
                let cell = |is_cancelled| Self { variant, fault, phase, is_cancelled };
                cells.extend([false, true].map(cell));
            }
        }
        cells
    }

    /// Whether the fault is a restart of an engine that takes its running work down with it.
    pub(super) fn engine_ends_work(self) -> bool {
        let systems = [System::Postgres, System::MariaDb, System::Docker, System::Kubernetes];
        self.fault == Fault::EngineRestarted && systems.contains(&self.variant.system)
    }

    /// Returns the reason if the cell cannot exist.
    fn impossibility(self) -> Option<&'static str> {
        match (self.fault, self.variant.system) {
            (Fault::EngineRestarted, System::Worker) => Some("the task has no engine"),
            (Fault::EngineRestarted, System::Podman) => Some("Podman has no daemon to restart"),
            _ if self.engine_ends_work() && self.phase == Phase::Finishing => {
                Some("no work finishes while this engine is down")
            }
            // A database orders the cancel and the commit, so its cells can be judged either way.
            (Fault::Restarted, _)
                if self.is_cancelled
                    && self.phase == Phase::Finishing
                    && !self.variant.has_database() =>
            {
                Some("the agent passes the cancel on before it exits, so no gate holds the work")
            }
            _ => None,
        }
    }

    fn words(self) -> [&'static str; 4] {
        let cancel = if self.is_cancelled { "cancel" } else { "no-cancel" };
        [self.variant.name, self.fault.name(), self.phase.name(), cancel]
    }

    fn has(self, word: &str) -> bool {
        word == self.variant.kind() || self.words().contains(&word)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().join("/"))
    }
}

/// Returns the cells that exist and match a pattern such as `sql,ssh-plain/killed/cancel`. A cell
/// matches if it has one word of each part. Spaces separate several patterns.
pub(super) fn select(patterns: &str) -> Result<Vec<Cell>, String> {
    let mut cells = Cell::all();
    for word in patterns.split_whitespace().flat_map(|pattern| pattern.split(['/', ','])) {
        if let Some((_, reason)) = WITHOUT_WORK.iter().find(|(kind, _)| *kind == word) {
            return Err(format!("`{word}` has no cells: {reason}"));
        }
        if !cells.iter().any(|cell| cell.has(word)) {
            return Err(format!("unknown word {word:?}; see {}", file!()));
        }
    }
    cells.retain(|cell| {
        let has_one = |part: &str| part.split(',').any(|word| cell.has(word));
        patterns.is_empty() || patterns.split_whitespace().any(|it| it.split('/').all(has_one))
    });
    let reason = cells.first().and_then(|cell| cell.impossibility());
    cells.retain(|cell| cell.impossibility().is_none());
    if cells.is_empty() {
        return Err(format!("no such cell: {}", reason.unwrap_or("the words exclude each other")));
    }
    Ok(cells)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_test_support::environment::repository;
    use serde_json::Value;

    use super::*;

    #[test]
    fn every_task_kind_has_cells_or_a_reason() {
        // The schema is generated from the parser's key tables.
        let schema = std::fs::read(repository().join("api/spec/src/workflow.schema.json")).unwrap();
        let schema: Value = serde_json::from_slice(&schema).unwrap();
        let actions = schema["$defs"]["task"]["oneOf"].as_array().unwrap().iter();
        let kinds: BTreeSet<_> = actions.map(|it| it["required"][0].as_str().unwrap()).collect();
        let tested = select("").unwrap().into_iter().map(|cell| cell.variant.kind());
        let listed: BTreeSet<_> = tested.chain(WITHOUT_WORK.map(|(kind, _)| kind)).collect();
        assert_eq!(listed, kinds, "add a row to VARIANTS or to WITHOUT_WORK");
    }

    #[test]
    fn selection_is_never_empty() {
        let name = "ssh-plain/killed/exited/cancel";
        assert_eq!(Vec::from_iter(select(name).unwrap().iter().map(Cell::to_string)), [name]);
        assert_eq!(select(&format!("{name} docker,http-job/frozen/working")).unwrap().len(), 7);
        for (pattern, error) in [
            ("ssh,shh", "unknown word \"shh\""),
            ("killed/frozen", "exclude each other"),
            ("run/engine-restarted", "has no engine"),
            ("noop", "has no attempt"),
        ] {
            assert!(select(pattern).unwrap_err().contains(error), "{pattern}");
        }
    }
}

//! Turns a run into OpenLineage's run events: a pair for the run, and one for each attempt.
//!
//! An event has names, times and counts. It never has parameters, SQL or the text of an error.

use quorate_api::spec::lineage::{Dataset, Lineage};
use quorate_api::time::Time;
use quorate_model::workflow::{Action, TaskDefinition};
use quorate_model::{
    ArchivedRun, AttemptRecord, LogIndex, LogStamp, Outcome, RunEnd, RunStatus, Settings, Task,
    TaskEnd, TaskStatus, UnixMs,
};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

const PRODUCER: &str = concat!("urn:quorate:", env!("CARGO_PKG_VERSION"));
const SCHEMA: &str = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/RunEvent";

pub(super) struct Event {
    pub(super) run: Uuid,
    pub(super) is_start: bool,
    pub(super) body: Value,
}

/// How a run or an attempt has ended.
enum End {
    /// With the number of rows, if the task has counted them.
    Complete(Option<u64>),
    Fail(String),
    Abort,
}

impl End {
    fn of_run(end: RunEnd) -> Self {
        match end {
            RunEnd::Succeeded => Self::Complete(None),
            RunEnd::Failed | RunEnd::TimedOut => Self::Fail(end.to_string().replace('_', " ")),
            RunEnd::Cancelled => Self::Abort,
        }
    }

    fn of_attempt(spec: &TaskDefinition, record: &AttemptRecord) -> Self {
        let took = record.ended.at.since(record.assigned_at);
        match record.outcome {
            Outcome::Succeeded { .. } => Self::Complete(record.files.and_then(|it| *it.rows)),
            Outcome::Exited { code } => Self::Fail(format!("exit code {code}")),
            Outcome::Signalled { signal } => Self::Fail(format!("signal {signal}")),
            Outcome::Broken { .. } => Self::Fail("failed".to_owned()),
            Outcome::Lost => Self::Fail("lost with its worker".to_owned()),
            Outcome::Stopped if spec.timeout.is_some_and(|it| took >= it) => {
                Self::Fail("timed out".to_owned())
            }
            Outcome::Stopped
            | Outcome::Returned
            | Outcome::Preempted
            | Outcome::Skipped(_)
            | Outcome::Rescheduled(_) => Self::Abort,
        }
    }
}

/// One execution of a task or of a workflow: the number of its attempt, its start and its end.
type Execution = (u32, UnixMs, Option<(LogStamp, End)>);

/// Returns a version 7 UUID that every leader derives alike. Some receivers refuse other versions.
fn id(found: &ArchivedRun, position: Option<usize>, attempt: u32, start: UnixMs) -> Uuid {
    let hash = Sha256::digest(format!("{} {position:?} {attempt}", found.id));
    let bytes = hash.first_chunk().copied().unwrap_or_default();
    uuid::Builder::from_unix_timestamp_millis(start.0, &bytes).into_uuid()
}

/// The items of a loop share the name of their task.
fn job(found: &ArchivedRun, task: Option<&TaskDefinition>) -> String {
    let looping = found.run.parent.as_ref().filter(|it| it.items.is_some() && !*it.is_step);
    let looping = looping.map(|it| &it.name);
    let task = task.map(|it| format!(".{}", looping.unwrap_or(&it.id)));
    format!("{}{}", found.run.workflow, task.unwrap_or_default())
}

/// Returns the job and the run of a task's running attempt.
pub(super) fn running(found: &ArchivedRun, position: usize) -> Option<(String, Uuid)> {
    let TaskStatus::Running(it) = &found.run.tasks.get(position)?.status else { return None };
    let name = job(found, found.definition.tasks.get(position));
    Some((name, id(found, Some(position), it.attempt.0, it.assigned_at)))
}

/// A sensor has one execution for all its polls, and a task that reuses a result has none.
fn executions(task: &Task, spec: &TaskDefinition) -> Vec<Execution> {
    let has_attempts = spec.poll.is_none() && spec.for_each.is_none() && task.attempts_begun.0 > 0;
    if task.reused_from().is_some() || spec.for_each.is_some() && task.attempts_begun.0 > 0 {
        return Vec::new();
    }
    if has_attempts && !matches!(spec.action, Action::Workflow(_)) {
        let ended = task.attempts.iter().filter(|it| !it.late);
        let ended = ended
            .map(|it| (it.attempt.0, it.assigned_at, Some((it.ended, End::of_attempt(spec, it)))));
        let running = if let TaskStatus::Running(it) = &task.status {
            Some((it.attempt.0, it.assigned_at, None))
        } else {
            None
        };
        return ended.chain(running).collect();
    }
    let end = task.end().zip(task.ended).and_then(|(end, mark)| {
        let end = match end {
            TaskEnd::Succeeded => End::Complete(None),
            TaskEnd::Cancelled if task.ready.is_some() => End::Abort,
            TaskEnd::Cancelled | TaskEnd::Skipped | TaskEnd::Disabled | TaskEnd::UpstreamFailed => {
                return None;
            }
            TaskEnd::Failed | TaskEnd::TimedOut | TaskEnd::Lost => {
                End::Fail(end.to_string().replace('_', " "))
            }
        };
        Some((0, task.ready.unwrap_or(mark).at, Some((mark, end))))
    });
    Vec::from_iter(end)
}

fn facet(class: &str, version: &str, mut fields: Value) -> Value {
    fields["_producer"] = PRODUCER.into();
    fields["_schemaURL"] =
        format!("https://openlineage.io/spec/facets/{version}/{class}.json#/$defs/{class}").into();
    fields
}

/// The events of a run.
pub(super) struct Events<'a> {
    /// The namespace of the jobs.
    pub(super) namespace: &'a str,
    pub(super) found: &'a ArchivedRun,
    /// The run that has started it.
    pub(super) parent: Option<&'a ArchivedRun>,
    pub(super) connections: Settings,
    /// The entry before the first whose ends count, and the last.
    pub(super) window: (LogIndex, LogIndex),
}

impl Events<'_> {
    /// Returns the starts of all that was running in the window, and the ends in it, in their order.
    pub(super) fn all(&self) -> Vec<Event> {
        let ArchivedRun { run, definition, .. } = self.found;
        let is_items = run.parent.as_ref().is_some_and(|it| it.items.is_some());
        let owner = self.parent.filter(|_| is_items).unwrap_or(self.found);
        if !owner.run.standing().has_date() && owner.run.parent.is_none() || run.is_imported() {
            return Vec::new();
        }
        let end = if let RunStatus::Ended { end, mark, .. } = run.status {
            Some((mark, End::of_run(end)))
        } else {
            None
        };
        let caller = self.parent.filter(|_| !is_items);
        let mut all = if is_items {
            Vec::new()
        } else {
            self.pair(None, caller, (0, run.created.at, end), &Lineage::default())
        };
        let last = all.pop_if(|it| !it.is_start);
        let mut tasks = Vec::new();
        for (at, (task, spec)) in run.tasks.iter().zip(&definition.tasks).enumerate() {
            let mut executions = executions(task, spec);
            executions.retain(|(_, _, end)| {
                end.as_ref().is_none_or(|(mark, _)| mark.index > self.window.0)
            });
            let looping = run.parent.as_ref().filter(|it| is_items && !*it.is_step);
            let looping = looping.and_then(|it| owner.definition.position(it.name.as_str()));
            let (of, declared) = looping
                .map_or((definition, spec), |at| (&owner.definition, &owner.definition.tasks[at]));
            tasks.extend(executions.into_iter().map(|it| {
                let lineage = Lineage::of(of, declared, &self.connections_at(it.1));
                (it.1, self.pair(Some((at, spec)), Some(owner), it, &lineage))
            }));
        }
        tasks.sort_by_key(|(start, _)| *start);
        all.extend(tasks.into_iter().flat_map(|(_, events)| events).chain(last));
        all
    }

    /// Leaves out the connections that have changed since, whose earlier address is unknown.
    fn connections_at(&self, start: UnixMs) -> Settings {
        let mut all = Settings::clone(&self.connections);
        if all.values().any(|it| it.changed.at > start) {
            Settings::make_mut(&mut all).retain(|_, it| it.changed.at <= start);
        }
        all
    }

    fn pair(
        &self,
        task: Option<(usize, &TaskDefinition)>,
        parent: Option<&ArchivedRun>,
        (attempt, start, end): Execution,
        lineage: &Lineage,
    ) -> Vec<Event> {
        if end.as_ref().is_some_and(|(mark, _)| mark.index <= self.window.0) {
            return Vec::new();
        }
        let (found, run) = (self.found, id(self.found, task.map(|it| it.0), attempt, start));
        let mut facets = Map::new();
        let mut nominal = json!({"nominalStartTime": Time(found.run.data_since())});
        if found.run.data_since() < found.run.logical_time {
            nominal["nominalEndTime"] = json!(Time(found.run.logical_time));
        }
        facets.insert("nominalTime".to_owned(), facet("NominalTimeRunFacet", "1-0-1", nominal));
        facets.extend(parent.map(|it| {
            let (run, name) = (id(it, None, 0, it.run.created.at), job(it, None));
            let fields =
                json!({"run": {"runId": run}, "job": {"namespace": self.namespace, "name": name}});
            ("parent".to_owned(), facet("ParentRunFacet", "1-2-0", fields))
        }));
        let kind = json!({"processingType": "BATCH", "integration": "QUORATE", "jobType": task.map_or("DAG", |_| "TASK")});
        let name = job(found, task.map(|it| it.1));
        let job = json!({"namespace": self.namespace, "name": name, "facets": {"jobType": facet("JobTypeJobFacet", "2-0-4", kind)}});
        let event = |kind: &str, at: UnixMs, facets: &Map<String, Value>, rows: Option<u64>| {
            let (inputs, outputs) = self.datasets(lineage, rows);
            let body = json!({
                "eventType": kind, "eventTime": Time(at), "producer": PRODUCER, "schemaURL": SCHEMA,
                "run": {"runId": run, "facets": facets}, "job": job, "inputs": inputs, "outputs": outputs,
            });
            Event { run, is_start: kind == "START", body }
        };
        let mut events = vec![event("START", start, &facets, None)];
        events.extend(end.filter(|(mark, _)| mark.index <= self.window.1).map(|(mark, end)| {
            match end {
                End::Complete(rows) => event("COMPLETE", mark.at, &facets, rows),
                End::Abort => event("ABORT", mark.at, &facets, None),
                End::Fail(message) => {
                    let fields = json!({"message": message, "programmingLanguage": "unknown"});
                    facets.insert(
                        "errorMessage".to_owned(),
                        facet("ErrorMessageRunFacet", "1-0-1", fields),
                    );
                    event("FAIL", mark.at, &facets, None)
                }
            }
        }));
        events
    }

    /// Returns the inputs and the outputs. An outlet without an address is known by its name.
    fn datasets(&self, lineage: &Lineage, rows: Option<u64>) -> (Vec<Value>, Vec<Value>) {
        let server = format!("quorate://{}", *self.found.definition.namespace);
        let outlets = lineage.outlets.iter().map(|(name, address)| {
            address
                .clone()
                .unwrap_or_else(|| Dataset { server: server.clone(), name: name.clone() })
        });
        let written =
            std::collections::BTreeSet::from_iter(lineage.writes.keys().cloned().chain(outlets));
        let named = |it: &Dataset| json!({"namespace": it.server, "name": it.name});
        let outputs = written.iter().map(|it| {
            let mut output = named(it);
            if let Some(columns) = lineage.columns.get(it) {
                let fields = Vec::from_iter(columns.iter().map(|name| json!({"name": name})));
                output["facets"] = json!({"schema": facet("SchemaDatasetFacet", "1-2-0", json!({"fields": fields}))});
            }
            if let Some(rows) = rows.filter(|_| !lineage.is_uncounted) {
                let counts = facet("OutputStatisticsOutputDatasetFacet", "1-0-2", json!({"rowCount": rows}));
                output["outputFacets"] = json!({"outputStatistics": counts});
            }
            output
        });
        (lineage.reads.iter().map(named).collect(), outputs.collect())
    }
}

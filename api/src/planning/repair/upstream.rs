//! Examines the upstream dates that a date of a repair reads.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::plan::{
    Dates, PlannedDates, Reader, ResolvedTrigger, event_for, missing_outputs,
};
use quorate_model::workflow::EventSource;
use quorate_model::{BACKFILL_TIMES_MAX, Date, Gap, Name, RunId, SettingKind, TaskEnd, UnixMs};
use quorate_spec::{Event, run_of_event};
use serde_json::{Map, Value, json};

use super::scope::Workflow;
use super::unreadable;
use crate::planning::issue::refused;
use crate::planning::link::{Link, LinkKind};
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The tasks that a repair runs, by workflow and date.
pub(super) type Recomputed = BTreeMap<Name, BTreeMap<UnixMs, BTreeSet<Name>>>;

pub(super) struct Upstream<'a> {
    pub(super) app: &'a AppState,
    pub(super) dates: &'a Dates<'a>,
    /// The tasks that the repair runs on the dates planned so far.
    pub(super) recomputed: Recomputed,
    /// The dates of `recomputed`.
    pub(super) planned: PlannedDates,
}

/// What the workflow triggers say about a run that the repair starts in their place.
pub(super) enum Release {
    /// The date does not belong to a trigger.
    Untriggered,
    /// A trigger would start the run, with these parameters.
    Fired(Map<String, Value>),
    /// The `when` condition is false, or the trigger's task was skipped.
    Filtered,
    /// The reason why no trigger would start the run.
    Blocked(String),
}

impl Upstream<'_> {
    /// Whether `date` reads results that the repair recomputes.
    pub(super) fn changes(&self, link: &Link, date: &Date) -> bool {
        let Some(dates) = self.recomputed.get(&link.upstream) else { return false };
        dates.range(link.span(date.at, date.since)).any(|(_, tasks)| match &link.kind {
            LinkKind::Wait(_, Some(task))
            | LinkKind::Start(Some(task))
            | LinkKind::Trigger(_, Some(task)) => tasks.contains(task),
            LinkKind::Wait(_, None) | LinkKind::Start(None) | LinkKind::Trigger(_, None) => true,
        })
    }

    fn read(&self, link: &Link, date: &Date) -> Result<Vec<Date>, ApiError> {
        let span = link.span(date.at, date.since);
        self.dates.list(&link.upstream, span, BACKFILL_TIMES_MAX).map_err(unreadable)
    }

    /// Returns the incomplete upstream dates of a date, except those that the repair completes.
    pub(super) fn gaps(&self, workflow: &Workflow, date: &Date) -> Result<Vec<Gap>, ApiError> {
        self.dates.gaps(&self.reader(workflow, date)).map_err(unreadable)
    }

    fn reader<'r>(&'r self, workflow: &'r Workflow, date: &Date) -> Reader<'r> {
        Reader::of_date(&workflow.name, &workflow.definition, date, &self.planned)
    }

    /// Evaluates the workflow triggers for a date. A date whose run could only fail is blocked.
    pub(super) fn release(&self, workflow: &Workflow, date: &Date) -> Result<Release, ApiError> {
        let mut found = Release::Untriggered;
        for trigger in 0..workflow.definition.triggers.len() {
            match self.release_by(workflow, trigger, date)? {
                Release::Untriggered => {}
                fired @ Release::Fired(_) => return Ok(fired),
                other @ (Release::Filtered | Release::Blocked(_)) => found = other,
            }
        }
        Ok(found)
    }

    fn release_by(
        &self,
        workflow: &Workflow,
        trigger: usize,
        date: &Date,
    ) -> Result<Release, ApiError> {
        let (mut runs, spec) = (Vec::new(), &workflow.definition.triggers[trigger]);
        let (mut blocker, mut is_triggered) = (None, false);
        let is_own = |link: &&Link| {
            matches!(link.kind, LinkKind::Trigger(at, _) if at == trigger)
                && link.span(date.at, date.since).start == date.at
        };
        for link in workflow.links.iter().filter(is_own) {
            let read = self.read(link, date)?;
            let last = read.iter().find(|read| read.schedule.is_some()).or_else(|| read.first());
            let cell = spec.task.as_ref().and_then(|id| last?.task(id.as_str()));
            if matches!(cell.and_then(|it| it.end), Some(TaskEnd::Skipped | TaskEnd::Disabled)) {
                return Ok(Release::Filtered);
            }
            let holder = cell.and_then(|cell| cell.run);
            let newest = holder.or_else(|| last.and_then(Date::newest).map(|record| record.run));
            if newest.is_none() {
                blocker = Some(link.upstream.clone());
            }
            runs.extend(newest);
            is_triggered |= !read.is_empty();
        }
        let reader = self.reader(workflow, date);
        let gap = self.dates.trigger_gap(&reader, spec).map_err(unreadable)?;
        match gap.map(|gap| gap.workflow).or(blocker) {
            _ if !is_triggered => Ok(Release::Untriggered),
            Some(name) => Ok(Release::Blocked(format!(
                "{name} is not complete for this date; repair it first"
            ))),
            None => self.fire(workflow, trigger, &runs, (date.at, self.since(workflow, date)?)),
        }
    }

    /// Returns the start of a date's data interval.
    pub(super) fn since(&self, workflow: &Workflow, date: &Date) -> Result<UnixMs, ApiError> {
        if date.since < date.at {
            return Ok(date.since);
        }
        let frame = self.dates.frame((&workflow.name, &workflow.definition), date.at, None);
        Ok(frame.map_err(unreadable)?.since)
    }

    /// Evaluates a trigger for the newest run of each of its upstream workflows.
    fn fire(
        &self,
        workflow: &Workflow,
        trigger: usize,
        runs: &[RunId],
        (logical_time, since): (UnixMs, UnixMs),
    ) -> Result<Release, ApiError> {
        let spec = &workflow.definition.triggers[trigger];
        let namespace = &workflow.definition.namespace;
        if let Err(error) = self.app.with_state(|it| it.check_trigger_grants(namespace, spec)) {
            return Ok(Release::Blocked(error.to_string()));
        }
        let mut params = spec.params.value().as_object().cloned().unwrap_or_default();
        if params.is_empty() && spec.when.is_none() {
            return Ok(Release::Fired(params));
        }
        let mut events = Map::new();
        for &run in runs {
            let ended = self.app.run(run)?.filter(|ended| {
                spec.task.is_some()
                    || !ended.run.leaves_out_tasks(&ended.definition)
                    || missing_outputs(&ended.definition, ended.id, &ended.run).is_empty()
            });
            let Some(ended) = ended else {
                return Ok(Release::Blocked(format!(
                    "its trigger reads run {run}, which has expired or lacks outputs; rerun that date"
                )));
            };
            events.extend([event_for((namespace, spec), &ended)]);
        }
        let found = ResolvedTrigger {
            workflow: workflow.name.clone(),
            version: workflow.version,
            definition: workflow.definition.clone(),
            name: spec.name.clone(),
            first_name: None,
        };
        let about = if matches!(spec.source, EventSource::AllRuns { .. }) {
            json!({"logical_time": logical_time.0, "runs": events})
        } else {
            events.values().next().cloned().unwrap_or_default()
        };
        match found.accepts(&about) {
            Ok(true) => {}
            Ok(false) => return Ok(Release::Filtered),
            Err(error) => return Ok(Release::Blocked(error.to_string())),
        }
        let vars = self.app.with_state(|state| state.settings(SettingKind::Variable));
        let event = Event { id: String::new(), about, logical_time, since, depth: 0 };
        let all =
            run_of_event(&found, RunId::default(), event, &vars).map_err(refused)?.params.value();
        for (name, value) in &mut params {
            value.clone_from(&all[name]);
        }
        Ok(Release::Fired(params))
    }
}

//! Follows a date that is not green upstream, to the date at which its trouble begins.

use quorate_expression::Zone;

use super::timetable::INHERITED_DEPTH_MAX;
use super::{Dates, PAGE_DATES, window_ranges};
use crate::types::date::{Date, DateState};
use crate::types::id::{Name, UnixMs};
use crate::types::reason::Reason;
use crate::types::workflow::{Definition, ExpectedResult};

/// An upstream workflow, the task that is read if it is only one, and the window.
type Input<'a> = (&'a Name, Option<&'a Name>, &'a str);

/// Returns the upstream dates that may still hold up a date.
fn inputs<'a>(definition: &'a Definition, date: &Date) -> Vec<Input<'a>> {
    let is_triggered =
        definition.schedules.is_empty() || date.runs.iter().any(|run| run.is_triggered);
    let mut inputs = Vec::new();
    for spec in definition.triggers.iter().filter(|_| is_triggered) {
        let Some((window, _)) = spec.reads() else { continue };
        inputs.extend(spec.source.upstreams().iter().map(|it| (it, spec.task.as_ref(), window)));
    }
    // A date whose own schedule has not started it is not waiting for anything.
    let has_begun = is_triggered || !date.runs.is_empty();
    for task in definition.tasks.iter().filter(|task| has_begun && !task.disabled) {
        let is_done =
            date.task(task.id.as_str()).is_some_and(|it| it.state == DateState::Succeeded);
        let all = task.wait().into_iter().filter(|_| !is_done).flat_map(|it| it.dependencies());
        let read = all.filter(|it| it.wanted != ExpectedResult::Failed);
        inputs.extend(read.map(|it| (&it.workflow, it.task.as_ref(), it.window.as_str())));
    }
    inputs
}

impl Dates<'_> {
    /// Returns the workflow at which the trouble of a date begins, and the trouble with its fix.
    pub(super) fn first_cause(
        &self,
        name: &Name,
        at: UnixMs,
        now: UnixMs,
    ) -> Result<(Name, Reason), String> {
        let (mut workflow, mut date) = (name.clone(), self.one_with_staleness(name, at)?);
        for _ in 0..INHERITED_DEPTH_MAX {
            let Some(upstream) = self.blocker(&workflow, &date)? else { break };
            (workflow, date) = upstream;
            // The workflows and pauses of another namespace are private.
            if workflow.namespace_str() != name.namespace_str() {
                let reason = Reason::overdue_elsewhere(&workflow, &self.local(name, date.at));
                return Ok((workflow, reason));
            }
        }
        let reason = self.trouble(&workflow, &date, now);
        Ok((workflow, reason))
    }

    fn one_with_staleness(&self, name: &Name, at: UnixMs) -> Result<Date, String> {
        let found = self.with_staleness(name, &[at])?.pop();
        Ok(found.unwrap_or_else(|| Date::fold(at, Vec::new())))
    }

    fn zone(&self, name: &Name) -> Option<String> {
        self.read(|state| state.zone_of(state.latest_definition(name)?).map(str::to_owned))
    }

    pub(super) fn local(&self, name: &Name, at: UnixMs) -> String {
        self.zone(name).as_deref().and_then(Zone::named).unwrap_or_default().date_time(at.0)
    }

    /// Returns the first upstream date that keeps a date from being green.
    fn blocker(&self, name: &Name, date: &Date) -> Result<Option<(Name, Date)>, String> {
        if date.state == DateState::Succeeded {
            let Some((workflow, at)) = date.outdated_upstream() else { return Ok(None) };
            let upstream = self.one_with_staleness(workflow, at)?;
            return Ok((!upstream.is_green()).then(|| (workflow.clone(), upstream)));
        }
        let Some(definition) = self.latest(name) else { return Ok(None) };
        let (since, zone) =
            (self.frame((name, &definition), date.at, None)?.since, self.zone(name));
        for (workflow, task, window) in inputs(&definition, date) {
            for mut range in window_ranges(window, date.at, since, zone.as_deref()) {
                if workflow == name {
                    range.end = range.end.min(date.at);
                }
                let mut times = self.due(workflow, range.clone(), PAGE_DATES)?;
                if times.is_empty() && workflow != name && !self.is_ever_due(workflow, range.end)? {
                    let last = self.with_runs(workflow, range.clone(), 1)?.pop();
                    times.push(last.map_or(range.start, |it| it.at));
                }
                let state = |it: &Date| match task {
                    Some(id) => it.task(id.as_str()).map_or(it.state, |cell| cell.state),
                    None => it.state,
                };
                let mut dates = self.with_staleness(workflow, &times)?.into_iter();
                if let Some(open) = dates.rfind(|it| state(it) != DateState::Succeeded) {
                    return Ok(Some((workflow.clone(), open)));
                }
            }
        }
        Ok(None)
    }

    pub(super) fn trouble(&self, workflow: &Name, date: &Date, now: UnixMs) -> Reason {
        let local = self.local(workflow, date.at);
        let (is_paused, resting) = self.read(|state| {
            let mut ids = state.schedules_of(workflow).into_iter();
            let resting = ids.find(|id| state.schedule(id).is_some_and(|it| it.pause.is_some()));
            (state.workflows.get(workflow).is_some_and(|it| it.pause.is_some()), resting)
        });
        let active = date.runs.iter().find(|run| run.ended.is_none());
        let lacked = self.latest(workflow).and_then(|own| {
            own.triggers.iter().find_map(|spec| {
                let (task, upstream) = (spec.task.as_ref()?, spec.source.upstreams().first()?);
                let latest = self.latest(upstream).filter(|_| upstream.is_in(&own.namespace))?;
                let reason = || Reason::overdue_no_task(workflow, task, upstream);
                latest.position(task.as_str()).is_none().then(reason)
            })
        });
        match (date.state, active, resting) {
            (DateState::Missing, ..) if let Some(reason) = lacked => reason,
            _ if self.latest(workflow).is_none() => Reason::overdue_no_workflow(workflow),
            _ if is_paused => Reason::overdue_workflow_paused(workflow, &local),
            (_, Some(run), _) => Reason::overdue_running(workflow, &local, &run.run),
            (DateState::Missing, _, Some(id)) => {
                Reason::overdue_schedule_paused(&id, workflow, &local)
            }
            (DateState::Missing, ..) if date.at > now => Reason::overdue_too_soon(workflow, &local),
            (DateState::Missing, ..) if !self.has_scheduled_times(workflow) => {
                Reason::overdue_not_started(workflow, &local)
            }
            (DateState::Missing, ..) => Reason::overdue_missing(workflow, &local),
            (DateState::Succeeded, ..) => Reason::overdue_stale(workflow, &local),
            (DateState::Incomplete, ..) => Reason::overdue_incomplete(workflow, &local),
            (DateState::Failed | DateState::Running, ..) => {
                Reason::overdue_failed(workflow, &local)
            }
        }
    }
}

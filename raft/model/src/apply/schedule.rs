//! Keeps schedules and the due index in step with workflows, pauses and calendars.

use std::sync::Arc;

use crate::format::Feature;
use crate::state::State;
use crate::types::calendar::{self, Shift};
use crate::types::id::{Name, UnixMs};
use crate::types::intervention::{Pause, PauseScope};
use crate::types::reason::Reason;
use crate::types::schedule::{Next, RemovedSchedule, Schedule, ScheduleId};
use crate::types::setting::SettingKind;
use crate::types::workflow::validate::SCHEDULES_MAX;
use crate::types::workflow::{ScheduleDefinition, Timing};

impl State {
    /// Makes the leader recompute the schedules that use a changed calendar. Linear in the number
    /// of workflows, which is acceptable because calendars rarely change.
    pub(crate) fn on_calendar_changed(&mut self, kind: SettingKind, calendar: &Name) {
        if kind != SettingKind::Calendar {
            return;
        }
        super::wait::on_schedules_changed(self);
        self.note_due_dates_changed();
        let workflows = self.workflows.iter().filter(|(_, found)| !found.schedules.is_empty());
        let ids = workflows.flat_map(|(workflow, found)| {
            let spec = &self.definition(found.latest().1.definition).schedules;
            let spec = spec
                .iter()
                .filter(|one| one.calendar.iter().any(|it| it.as_str() == calendar.local_str()));
            spec.map(|one| ScheduleId { workflow: workflow.clone(), name: one.name.clone() })
        });
        let (ids, now) = (ids.collect::<Vec<_>>(), self.now());
        let settings = self.settings(kind);
        for id in ids {
            let meant = id.workflow.namespace().setting(&settings, calendar.local_str());
            let is_own = |name: &Name| name.namespace_str() == id.workflow.namespace_str();
            if !is_own(calendar) && meant.is_some_and(|(name, _)| name != calendar) {
                continue;
            }
            let found = meant.and_then(|(name, _)| calendar::calendar(&settings, name.as_str()));
            // A future time that shifts back into the past must still be processed.
            let moves_back = found.is_some_and(|found| found.shift == Shift::Previous);
            self.change_schedule(&id, |schedule| {
                if moves_back {
                    schedule.next = Next::Unknown;
                } else {
                    schedule.invalidate_next(now);
                }
            });
        }
    }

    /// Changes a schedule and updates its paused state and its entry in the due index.
    pub(crate) fn change_schedule(&mut self, id: &ScheduleId, change: impl FnOnce(&mut Schedule)) {
        let (now, off) = (self.now(), self.schedules_off(&id.workflow).cloned());
        let Some(workflow) = self.workflows.get_mut(&id.workflow) else { return };
        let Some(found) = workflow.schedules.get_mut(&id.name) else { return };
        let found = Arc::make_mut(found);
        if let Some(due) = found.due() {
            self.due_schedules.remove(&(due, id.clone()));
        }
        // The namespace's pause must not keep the schedule from getting one of its own.
        found.pause.take_if(|pause| pause.reason() == Reason::schedules_off());
        change(found);
        found.pause = found.pause.take().or(off);
        let is_paused = found.pause.is_some() || workflow.pause.is_some();
        if is_paused {
            found.rests_since.get_or_insert(now);
        } else if let Some(from) = found.rests_since.take() {
            found.record_pause(from, now);
        }
        if let Some(due) = found.due() {
            self.due_schedules.insert((due, id.clone()));
        }
    }

    /// Pauses or resumes a workflow's schedules to match the workflow.
    pub(crate) fn sync_schedule_pauses(&mut self, workflow: &Name) {
        for id in self.schedules_of(workflow) {
            self.change_schedule(&id, |_| {});
        }
    }

    /// Updates a workflow's schedules to its latest version. Existing schedules keep their
    /// progress, and their unprocessed times are processed under the new version.
    pub(crate) fn sync_schedules(&mut self, workflow: &Name) {
        let now = self.now();
        let Some(found) = self.workflows.get(workflow) else { return };
        let spec = Arc::clone(self.definition(found.latest().1.definition));
        let previous = self.version_outlines(workflow).nth(1);
        let (before, old) = previous.map(|it| (it.number, it.schedules.to_vec())).unzip();
        let is_defined = |name: &Name| spec.schedules.iter().any(|one| one.name == *name);
        for id in self.schedules_of(workflow) {
            if is_defined(&id.name) {
                self.change_schedule(&id, |schedule| schedule.switch_version(before, now));
            } else {
                self.remember_schedule(&id);
                self.drop_schedule(&id);
            }
        }
        for schedule in &spec.schedules {
            let id = ScheduleId { workflow: workflow.clone(), name: schedule.name.clone() };
            if self.schedule(&id).is_none() {
                let removed = self.take_removed_schedule(&id);
                let new = removed.map_or_else(|| Schedule::new(now), |old| old.restored(now));
                let new = Arc::new(new);
                let workflow = self.workflows.get_mut(workflow);
                workflow.map(|found| found.schedules.insert(id.name.clone(), new));
                self.due_schedules.insert((UnixMs(0), id.clone()));
                self.change_schedule(&id, |_| {});
            }
            if schedule.catch_up.is_from_start() {
                self.reopen_schedule(&id, schedule);
            }
            let mut old = old.iter().flatten();
            self.sync_declared_pause(&id, old.find(|old| old.name == id.name), schedule);
        }
        if let Some(removed) = self.removed_schedules.0.get_mut(workflow) {
            removed.drain(..removed.len().saturating_sub(SCHEDULES_MAX));
            if removed.is_empty() {
                self.removed_schedules.0.remove(workflow);
            }
        }
    }

    /// Applies a version to past times too. A one-time schedule that has fired is left alone, so
    /// that moving its time within the past does not run it again.
    fn reopen_schedule(&mut self, id: &ScheduleId, spec: &ScheduleDefinition) {
        let is_once = matches!(&spec.timing, Timing::At { instants } if instants.len() == 1);
        let stamp = self.stamp();
        self.change_schedule(id, |schedule| {
            if !is_once || schedule.counts.fired == 0 {
                schedule.reopen(spec.start.unwrap_or_default(), stamp);
            }
        });
    }

    /// Pauses a schedule when its file gains `paused: true`, and ends that pause, but no other, when
    /// the file loses it.
    fn sync_declared_pause(
        &mut self,
        id: &ScheduleId,
        old: Option<&ScheduleDefinition>,
        new: &ScheduleDefinition,
    ) {
        if *new.paused && !old.is_some_and(|old| *old.paused) {
            let reason = Reason::paused_by_file();
            let pause = Pause {
                scope: PauseScope::Schedule,
                by: String::new(),
                reason: reason.stored_text(),
                reason_code: self.code_of(&reason),
                mark: self.stamp(),
            };
            self.change_schedule(id, |schedule| {
                schedule.pause.get_or_insert(pause);
            });
        } else if !*new.paused && self.has(Feature::DeclaredPauses) {
            self.change_schedule(id, |schedule| {
                schedule.pause.take_if(|old| old.reason() == Reason::paused_by_file());
            });
        }
    }

    /// Keeps the history of a schedule that is about to be removed. Format 1 cannot hold it.
    fn remember_schedule(&mut self, id: &ScheduleId) {
        let found =
            self.workflows.get(&id.workflow).and_then(|found| found.schedules.get(&id.name));
        let Some(schedule) = found.cloned() else { return };
        if self.has(Feature::RemovedSchedules) {
            let removed = self.removed_schedules.0.entry(id.workflow.clone()).or_default();
            removed.push(RemovedSchedule { name: id.name.clone(), schedule });
        }
    }

    fn take_removed_schedule(&mut self, id: &ScheduleId) -> Option<Arc<Schedule>> {
        let removed = self.removed_schedules.0.get_mut(&id.workflow)?;
        let at = removed.iter().position(|one| one.name == id.name)?;
        Some(removed.remove(at).schedule)
    }

    /// Removes a schedule.
    pub(crate) fn drop_schedule(&mut self, id: &ScheduleId) {
        let workflow = self.workflows.get_mut(&id.workflow);
        let dropped = workflow.and_then(|found| found.schedules.remove(&id.name));
        if let Some(due) = dropped.and_then(|schedule| schedule.due()) {
            self.due_schedules.remove(&(due, id.clone()));
        }
    }
}

//! Finds what `migrate cutover --back` must respect, before it stops anything.

use std::time::Duration;

use quorate_model::{DateState, Name};
use quorate_wire::time::{Time, now};
use quorate_wire::view::{DateView, TaskState};

use super::old::{Here, Names, Old, ran_here};
use crate::session::exit::{Exit, Failure};

/// The reason with which a move pauses a schedule.
pub(super) const REASON: &str = "cut-over";

/// The workflows that do not simply start again in the old scheduler.
#[derive(Debug, Default)]
pub(super) struct Exceptions {
    /// A user has paused these since the move.
    pub(super) paused: Names,
    /// The old scheduler runs these at once, so they must wait until their next time.
    pub(super) early: Names,
}

/// Looks at the workflows that have run here. Fails if one cannot go back within `patience`.
pub(super) fn exceptions(
    here: &Here,
    old: &dyn Old,
    moved: &Names,
    patience: Duration,
) -> anyhow::Result<Exceptions> {
    let mut found = Exceptions::default();
    for name in moved {
        let workflow = here.runtime.block_on(here.owner(name).workflow(name.local_str()))?;
        let (schedules, dates) = (here.schedules(name)?, here.dates(name)?);
        if workflow.tasks.iter().any(|it| it.depends_on_past) {
            check_blocked(here, name, &dates)?;
        }
        let mut pauses = schedules.iter().map(|it| it.pause.as_ref());
        if !schedules.is_empty() && pauses.all(|it| it.is_some_and(|it| it.reason != REASON)) {
            found.paused.insert(name.clone());
            continue;
        }
        let is_done = dates.last().is_some_and(ran_here);
        for schedule in schedules.iter().filter(|it| is_done && old.starts_at_once(&workflow, it)) {
            let wait = |at: Time| at.since(Time(now())).duration();
            if let Some(next) = schedule.next.as_ref().filter(|it| wait(it.at) > patience) {
                let (title, time) = (old.title(), &next.local);
                let message =
                    format!("{title} would run {name} at once, but it is not due until {time}");
                let hint =
                    "go back shortly before that time, raise --timeout, or name the other DAGs";
                return Err(Failure::new(Exit::Conflict, message).hint(hint).into());
            }
            found.early.insert(name.clone());
        }
    }
    Ok(found)
}

/// Fails if a run waits for a failed date, and so would never end.
fn check_blocked(here: &Here, name: &Name, dates: &[DateView]) -> anyhow::Result<()> {
    for [past, date] in dates.array_windows() {
        let is_next = past.state == DateState::Failed && date.state == DateState::Running;
        let Some(run) = date.runs.iter().find(|it| is_next && !it.state.is_final()) else {
            continue;
        };
        let tasks = here.runtime.block_on(here.owner(name).tasks(run.id))?;
        if tasks.iter().all(|it| it.state != TaskState::Running) {
            let message =
                format!("run {} of {name} waits for {}, which failed", run.id, past.local);
            let hint =
                format!("run `quorate repair {name}`, or pause its schedule and cancel the run");
            return Err(Failure::new(Exit::Conflict, message).hint(hint).into());
        }
    }
    Ok(())
}

/// Whether a time of a paused workflow has passed without a run.
pub(super) fn is_due(here: &Here, name: &Name) -> anyhow::Result<bool> {
    Ok(here.dates(name)?.last().is_none_or(|it| !ran_here(it)))
}

/// Returns the workflows that have no schedule on assets.
pub(super) fn without_assets(here: &Here, names: &Names) -> anyhow::Result<Names> {
    let mut found = Names::new();
    for name in names {
        let workflow = here.runtime.block_on(here.owner(name).workflow(name.local_str()))?;
        found.extend(workflow.schedules.iter().all(|it| it.assets.is_none()).then(|| name.clone()));
    }
    Ok(found)
}

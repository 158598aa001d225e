//! Finds the date that `depends_on_past` reads: the last one on which its task was due.

use super::{Dates, PAGE_DATES, PREVIOUS_RUN, instant};
use crate::types::date::Date;
use crate::types::id::{Name, UnixMs};
use crate::types::standing::Standing;
use crate::types::task::TaskEnd;

/// The search passes over at most this many dates on which the task did not run.
pub const SKIPPED_DATES_MAX: usize = 1_000;

/// The dates before one date, newest first.
enum Earlier {
    /// The due dates from [`Dates::list`]: one page, oldest first, and the end of the next page.
    Listed { page: Vec<Date>, end: UnixMs, size: usize },
    /// Each date is the start of the next one's data interval.
    Intervals(Option<UnixMs>),
}

fn is_due(date: &Date) -> bool {
    date.schedule.is_some()
        || date.runs.iter().any(|run| run.schedule.is_some() && run.since < date.at)
}

impl Dates<'_> {
    /// Returns the last date before `at` that has not skipped `task`, as `view` shows it. The data
    /// interval of `at` starts at `since`.
    pub(super) fn previous(
        &self,
        (workflow, task, window): (&Name, Option<&Name>, &str),
        (at, since): (UnixMs, UnixMs),
        view: impl Fn(Date) -> Date,
    ) -> Result<Option<Date>, String> {
        if since >= at {
            return Ok(None);
        }
        if window == PREVIOUS_RUN {
            return self.last_with_run(workflow, at, view);
        }
        let listed =
            |at| Ok::<_, String>(self.list(workflow, instant(at), 1)?.pop().filter(is_due));
        let mut earlier = match listed(at)?.filter(|own| own.schedule.is_some()) {
            // Schedules that do separate work each have their own past.
            Some(own) if own.outline.schedules.is_empty() || listed(since)?.is_none() => {
                Earlier::Listed { page: Vec::new(), end: at, size: 2 }
            }
            Some(_) | None => Earlier::Intervals(Some(since)),
        };
        for _ in 0..=SKIPPED_DATES_MAX {
            let Some(date) = earlier.next(self, workflow)?.map(&view) else { break };
            let cell = task.and_then(|id| date.task(id.as_str()));
            // An imported success has no results for its tasks, and lists them as skipped.
            let is_skipped = cell.is_some_and(|cell| {
                matches!(cell.end, Some(TaskEnd::Skipped | TaskEnd::Disabled))
                    && date.holder(cell).is_some_and(|run| run.standing() != Standing::Imported)
            });
            if !is_skipped {
                return Ok(Some(date));
            }
        }
        Ok(None)
    }

    /// Returns the last date before `end` that has a run, unless an event started all its runs.
    fn last_with_run(
        &self,
        workflow: &Name,
        mut end: UnixMs,
        view: impl Fn(Date) -> Date,
    ) -> Result<Option<Date>, String> {
        for size in [2, PAGE_DATES, SKIPPED_DATES_MAX] {
            let page = self.with_runs(workflow, UnixMs(0)..end, size)?;
            let next = page.get(size - 1).map(|last| last.at);
            let has_run = |date: &Date| date.runs.iter().any(|run| !run.is_triggered);
            match (page.into_iter().map(&view).find(has_run), next) {
                (None, Some(at)) => end = at,
                (found, _) => return Ok(found),
            }
        }
        Ok(None)
    }
}

impl Earlier {
    fn next(&mut self, dates: &Dates<'_>, workflow: &Name) -> Result<Option<Date>, String> {
        match self {
            Self::Intervals(next) => {
                let date = next.map(|at| dates.get(workflow, at)).transpose()?;
                *next = date.as_ref().filter(|it| it.since < it.at).map(|it| it.since);
                Ok(date)
            }
            Self::Listed { page, end, size } => {
                while page.is_empty() && *end > UnixMs(0) {
                    let found = dates.list(workflow, UnixMs(0)..*end, *size)?;
                    *end = found.get(*size - 1).map_or(UnixMs(0), |last| last.at);
                    *size = PAGE_DATES.min(*size * 4);
                    page.extend(found.into_iter().rev().filter(is_due));
                }
                Ok(page.pop())
            }
        }
    }
}

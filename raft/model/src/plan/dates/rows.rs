//! Finds the changed rows that a date has missed.
//!
//! A load with `dated_by` changes rows of any date, whatever its own date is. A reader has missed
//! them if they lie in its window, or else in its data interval, and were loaded after its read.
//! For a reader of a later task, or of the whole workflow, they arrive when those tasks have run.

use std::ops::Range;

use quorate_expression::{Window, Zone};

use super::{Dates, is_previous, window_ranges};
use crate::types::date_record::{DateInput, RunRecord};
use crate::types::id::{LogIndex, Name, UnixMs};
use crate::types::progress::Load;

/// Whether the window of a wait says which rows the reader takes. The defaults do not, because a
/// run often reads the day before its own.
#[must_use]
pub fn declares_rows(window: &str) -> bool {
    !["same", "same_day"].contains(&window) && Window::read(window).is_some()
}

/// The effect of an upstream workflow's loads on one read.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rows {
    /// The date of a load whose rows the read has missed.
    pub(super) missed: Option<UnixMs>,
    /// Whether all tasks that are read report their rows, so that a mere rerun changes nothing.
    pub(super) are_exact: bool,
}

impl Dates<'_> {
    /// Examines the read of `input` at `index` by a run of `reader`.
    pub(super) fn rows(
        &self,
        (reader, run): (&Name, &RunRecord),
        input: &DateInput,
        index: LogIndex,
    ) -> Rows {
        if input.is_call || input.workflow == *reader || is_previous(&input.window) {
            return Rows::default();
        }
        let live = self.live(&input.workflow);
        let Some(loaded) = &live.loaded else { return Rows::default() };
        let task = input.task.as_ref().map(|it| loaded.definition.own_id(it));
        let is_read = |id: &Name| task.is_none_or(|task| task == id);
        let mut writers = loaded.definition.tasks.iter().filter(|it| is_read(&it.id));
        let are_exact =
            writers.all(|it| *it.is_dated || !it.may_write() || it.action.wait().is_some());
        let later = loaded.progress.iter().flat_map(|(id, progress)| {
            let is_recent = |it: &&Load| {
                it.index > index || it.followers.values().any(|at| at.is_none_or(|at| at > index))
            };
            progress.loads.iter().rev().take_while(is_recent).filter(move |load| {
                let followers =
                    load.followers.iter().filter(|(id, _)| is_read(id)).map(|(_, at)| *at);
                let arrivals =
                    Vec::from_iter(followers.chain(is_read(id).then_some(Some(load.index))));
                if arrivals.contains(&None) {
                    // A repair would read the old results of those tasks.
                    return !self.sees_only_rows && load.index > index;
                }
                arrivals.into_iter().any(|at| at > Some(index))
            })
        });
        let mut later = later.peekable();
        if later.peek().is_none() {
            return Rows { missed: None, are_exact };
        }
        let times = times_read(run, input);
        let zone = run.outline.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        let civil = |at: UnixMs| {
            let text = format!("{:.19}", zone.date_time(at.0));
            Zone::default().unix_ms(&text).map_or(at, UnixMs)
        };
        let days = Vec::from_iter(times.iter().map(|it| civil(it.start)..civil(it.end)));
        let meets = |changed: &[(u64, u64)], read: &[Range<UnixMs>]| {
            let overlaps =
                |&(from, to): &_| read.iter().any(|it| from < it.end.0 && it.start.0 < to);
            changed.iter().any(overlaps)
        };
        let missed = later.find(|it| meets(&it.rows.days, &days) || meets(&it.rows.times, &times));
        Rows { missed: missed.map(|it| it.at), are_exact }
    }
}

/// Returns the times whose rows a run reads through one of its inputs.
fn times_read(run: &RunRecord, input: &DateInput) -> Vec<Range<UnixMs>> {
    let window = || {
        window_ranges(&input.window, run.logical_time, run.since, run.outline.timezone.as_deref())
    };
    let mut others = run.outline.tasks.iter().flat_map(|it| &it.inputs);
    if declares_rows(&input.window) {
        window()
    } else if others.any(|it| {
        (&it.workflow, &it.task) == (&input.workflow, &input.task) && declares_rows(&it.window)
    }) {
        // This input only says when to start.
        Vec::new()
    } else if run.since < run.logical_time {
        std::iter::once(run.since..run.logical_time).collect()
    } else {
        window()
    }
}

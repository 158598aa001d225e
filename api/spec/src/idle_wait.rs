//! Finds the waits that can never wait, by trying them on the coming scheduled times.

use quorate_expression::Zone;
use quorate_model::UnixMs;
use quorate_model::plan::{Ticks, window_ranges};
use quorate_model::workflow::{Definition, Term};

use crate::diagnostic::Diagnostic;
use crate::schedule::now;
use crate::section::Reader;
use crate::task::Draft;
use crate::warning::Warning;

/// The most times tried for one schedule. They are spread over a year and over the day.
const SAMPLES_MAX: u64 = 400;

/// The least distance between two samples: 22 hours and 7 minutes.
const STRIDE_MS: u64 = (22 * 60 + 7) * 60_000;

/// Returns a sample of the coming scheduled times of a workflow, each with its successor.
fn samples(definition: &Definition) -> impl Iterator<Item = UnixMs> {
    let all = definition.schedules.iter().filter_map(|schedule| Ticks::of(schedule, None).ok());
    all.flat_map(|ticks| {
        let mut after = now();
        let times = (0..SAMPLES_MAX).map_while(move |_| {
            let at = ticks.next(after)?;
            let successor = ticks.next(at);
            after = UnixMs(at.0.max(after.0.saturating_add(STRIDE_MS)));
            Some([Some(at), successor])
        });
        times.flatten().flatten()
    })
}

/// Whether `holds` is true for every sample, and there is a sample.
fn is_always(definition: &Definition, holds: impl FnMut(UnixMs) -> bool) -> bool {
    let mut times = samples(definition).peekable();
    times.peek().is_some() && times.all(holds)
}

/// Notes the fixed times that no scheduled run has to wait for.
pub(crate) fn check_times(reader: &mut Reader<'_>, drafts: &[Draft<'_>], definition: &Definition) {
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let mut known = std::collections::BTreeMap::new();
    for (at, (draft, task)) in drafts.iter().zip(&definition.tasks).enumerate() {
        for term in task.wait().into_iter().flat_map(|wait| wait.terms()) {
            let Term::Until(text) = term else { continue };
            let is_over = |run: UnixMs| {
                let until = zone.time_of_day(text, run.0).or_else(|| zone.unix_ms(text));
                until.is_some_and(|until| until <= run.0)
            };
            if !*known.entry(text).or_insert_with(|| is_always(definition, is_over)) {
                continue;
            }
            let id = &draft.id;
            let message =
                format!("task `{id}` never waits for {text}: every scheduled run starts later");
            let help = match zone.time_of_day(text, now().0) {
                Some(_) => format!(
                    "a time of day is on the logical date; for the next day, use \
                     `\"${{{{ ds | add_days(1) }}}}T{text}\"`"
                ),
                None => "set a later time, or remove the wait".to_owned(),
            };
            let found = Diagnostic::remark(Warning::IdleWait, message).with_help(help);
            reader.report.add(found.at(draft.place.span, format!("/tasks/{at}/wait")));
        }
    }
}

/// Whether no scheduled run of `waiter` has a scheduled time of `upstream` in its window.
#[must_use]
pub fn is_always_empty(waiter: &Definition, window: &str, upstream: &Definition) -> bool {
    let ticks: Vec<_> =
        upstream.schedules.iter().filter_map(|it| Ticks::of(it, None).ok()).collect();
    let is_empty = |at| {
        window_ranges(window, at, at, waiter.timezone.as_deref()).iter().all(|range| {
            let before = UnixMs(range.start.0.saturating_sub(1));
            ticks.iter().all(|ticks| ticks.next(before).is_none_or(|next| next >= range.end))
        })
    };
    // A calendar can shift the times, and the file does not have it.
    let has_calendar = |it: &Definition| it.schedules.iter().any(|it| it.calendar.is_some());
    !ticks.is_empty()
        && !has_calendar(waiter)
        && !has_calendar(upstream)
        && is_always(waiter, is_empty)
}

//! Reusable page elements. This module has the small ones (badges, times and sizes), and the
//! submodules have charts, graphs and form fields.

pub(crate) mod ansi;
pub(crate) mod bars;
pub(crate) mod calendar;
pub(crate) mod chart;
pub(crate) mod grid;
pub(crate) mod layers;
pub(crate) mod map;
pub(crate) mod markdown;
pub(crate) mod metrics;
pub(crate) mod overdue;
pub(crate) mod patch;
pub(crate) mod picture;
pub(crate) mod plot;
pub(crate) mod timeline;

use std::fmt;

use askama::filters::HtmlSafe;
use jiff::civil::DateTime;
use quorate_model::{Containment, DurationMs, UNSAVED_VERSION};
use quorate_wire::time::{Time, brief};
use quorate_wire::view::{
    AlertView, AttemptView, Backlog, MessagePart, RunState, RunView, ScheduledTimeView, TaskState,
    TaskView, TransitionView, UsageView, WorkerState, WorkerView,
};
use serde_json::Value;

use super::clock::Clock;
use crate::language::{self, Topic, t, term};
use ansi::Style;

/// Trusted HTML. The code that creates it must escape any user input.
#[derive(Clone, Debug)]
pub(crate) struct Markup(pub(crate) String);

impl HtmlSafe for Markup {}

impl fmt::Display for Markup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Renders a state badge with a color, icon and label. The arguments must never be user input.
pub(crate) fn state(name: &str, word: &str) -> Markup {
    let word = term(word);
    Markup(format!(
        "<span class=\"state\" data-state=\"{name}\"><svg aria-hidden=\"true\">\
         <use href=\"#{name}\"/></svg>{word}</span>"
    ))
}

/// Renders a state icon. Its label is shown only on hover and to screen readers.
pub(crate) fn dot(name: &str) -> Markup {
    let word = if name == "asking" { "needs attention".to_owned() } else { name.replace('_', " ") };
    let word = term(&word);
    Markup(format!(
        "<span class=\"state\" data-state=\"{name}\"><svg role=\"img\"><title>{word}</title>\
         <use href=\"#{name}\"/></svg></span>"
    ))
}

pub(crate) fn run(run: &RunView) -> Markup {
    match (run.stopping, run.ending) {
        (true, _) => state(run.state.text(), "stopping"),
        (false, Some(end)) => state(end.text(), &t!("{state}, running hooks", words(end.text()))),
        (false, None) => run_state(&run.state),
    }
}

pub(crate) fn run_state(found: &RunState) -> Markup {
    state(found.text(), &words(found.text()))
}

pub(crate) fn task(task: &TaskView) -> Markup {
    let name = task.state.text();
    if task.held {
        state("asking", "lost, held")
    } else if task.unreachable {
        state("retrying", "unreachable")
    } else if task.stopping {
        state(name, "stopping")
    } else if task.is_handled {
        state("skipped", &t!("{state}, handled", words(name)))
    } else {
        state(name, &words(name))
    }
}

pub(crate) fn attempt(attempt: &AttemptView) -> Markup {
    let name = attempt.state.text();
    // States without their own icon use the closest one.
    let like = match name {
        "stopped" | "returned" | "preempted" => "cancelled",
        name => name,
    };
    state(like, name)
}

/// Describes how an attempt ended, such as `exit code 3` or `signal 9`.
pub(crate) fn ending(attempt: &AttemptView) -> String {
    if let Some(reason) = &attempt.reason {
        return language::reason(reason, attempt.reason_code.as_ref());
    }
    match (attempt.exit_code.filter(|&code| code != 0), attempt.signal) {
        (Some(code), _) => match &attempt.error {
            Some(error) => t!("exit code {code}: {error}", code, error),
            None => t!("exit code {code}", code),
        },
        (None, Some(signal)) => t!("signal {signal}", signal),
        (None, None) => String::new(),
    }
}

/// Describes the catch-up that a paused schedule performs when it is resumed.
pub(crate) fn backlog(backlog: &Backlog) -> String {
    if *backlog == Backlog::default() {
        return t!("starts no catch-up runs");
    }
    let Backlog { starts, leaves_out, more } = *backlog;
    let (runs, times) = (t!("{count} run{s}", starts), t!("{count} scheduled time{s}", leaves_out));
    if more {
        t!("starts at least {runs} immediately and skips at least {times}", runs, times)
    } else {
        t!("starts {runs} immediately and skips {times}", runs, times)
    }
}

/// Names the mechanism that keeps a task's processes from outliving it.
pub(crate) fn containment(found: &Containment) -> &'static str {
    match found {
        Containment::Pidns => term("PID namespace"),
        Containment::Cgroup => "cgroup",
        Containment::Pgroup => term("process group"),
    }
}

/// Renders a worker's state.
pub(crate) fn worker(worker: &WorkerView) -> Markup {
    match (worker.state, worker.eligible) {
        (WorkerState::Gone, _) => state("cancelled", "gone"),
        (WorkerState::Live, false) => state("paused", "ineligible"),
        (WorkerState::Live, true) => state("succeeded", "live"),
    }
}

/// Renders a schedule's state: `active`, `paused` or `over`.
pub(crate) fn schedule(found: &str) -> Markup {
    match found {
        "active" => state("succeeded", "active"),
        "paused" => state("paused", "paused"),
        _ => state("cancelled", "ended"),
    }
}

/// Renders a backfill's state.
pub(crate) fn backfill(found: &str) -> Markup {
    match found {
        "stopping" => state("cancelled", "stopping"),
        "waiting" => state("queued", "waiting"),
        "running" => state("running", "running"),
        "paused" => state("paused", "paused"),
        "succeeded" => state("succeeded", "succeeded"),
        "failed" => state("failed", "failed"),
        _ => state("cancelled", "cancelled"),
    }
}

/// Renders a scheduled time's outcome: `fired`, `skipped`, `missed`, or `coming` in a preview.
pub(crate) fn tick(found: &str) -> Markup {
    match found {
        "fired" => state("succeeded", "fired"),
        "coming" => state("queued", "would start"),
        "missed" => state("lost", "missed"),
        _ => state("skipped", "skipped"),
    }
}

/// Describes an event, such as `attempt assigned #2`.
pub(crate) fn event(event: &TransitionView) -> String {
    let name = serde_json::to_value(event.event).unwrap_or_default();
    let name = term(&value(&name).replace('.', " ")).to_owned();
    event.attempt.map_or_else(|| name.clone(), |attempt| format!("{name} #{attempt}"))
}

/// Returns `taken` as a percentage of `of`, capped at 100.
pub(crate) fn percent(taken: &u32, of: &u32) -> u32 {
    (taken.saturating_mul(100) / (*of).max(1)).min(100)
}

/// Formats a worker's remaining lease, capped to hide the leader's extra safety margin.
pub(crate) fn lease_left(worker: &WorkerView) -> Option<String> {
    worker.lease_left_ms.map(|left| span(&left.min(worker.lease_ms)))
}

/// Returns the percentages of successful, failed and running tasks, for a progress bar.
pub(crate) fn progress(run: &RunView) -> [u32; 3] {
    let counts = &run.tasks;
    let bad = counts.failed + counts.timed_out + counts.lost + counts.upstream_failed;
    parts([counts.ended().saturating_sub(bad), bad, counts.running], counts.total)
}

/// Converts counts to percentages. Rounding errors carry over to the next count, so that counts
/// that add up to the whole give 100.
fn parts(counts: [u32; 3], whole: u32) -> [u32; 3] {
    let (mut sum, mut begin) = (0, 0);
    counts.map(|count| {
        sum += count;
        let end = sum.saturating_mul(100) / whole.max(1);
        end - std::mem::replace(&mut begin, end)
    })
}

fn words(name: &str) -> String {
    term(&name.replace('_', " ")).to_owned()
}

/// Renders a relative time, with the exact time on hover. A script keeps it up to date. If the
/// user prefers absolute times, renders the exact time instead.
pub(crate) fn ago(at: &Time, now: &Clock) -> Markup {
    let exactly = now.exact(at);
    if now.is_absolute {
        return Markup(format!("<time datetime=\"{at}\">{exactly}</time>"));
    }
    let text = match (now.since(*at).0, at.since(**now).0) {
        (DurationMs(0), DurationMs(0)) => t!("now"),
        // Times within the next day are shown to the minute.
        (DurationMs(0), DurationMs(ms @ 3_600_000..86_400_000)) => {
            t!("future|in {duration}", span(&ms))
        }
        (DurationMs(0), DurationMs(ms)) => t!("future|in {duration}", language::duration(&age(ms))),
        (DurationMs(ms), _) => t!("{duration} ago", language::duration(&age(ms))),
    };
    Markup(format!("<time class=\"ago\" datetime=\"{at}\" title=\"{exactly}\">{text}</time>"))
}

/// Renders a run's logical date, which is always absolute and in its workflow's time zone.
pub(crate) fn logical_date(run: &RunView, now: &Clock) -> Markup {
    let at = run.logical_time;
    let clock = now.for_dates(run.timezone.as_deref());
    Markup(format!(
        "<time datetime=\"{at}\">{}</time> <small>{}</small>",
        clock.wall(&at),
        clock.tz()
    ))
}

/// Renders the start of a run's data interval, like its logical date.
pub(crate) fn data_since(run: &RunView, now: &Clock) -> Option<Markup> {
    let at = run.data_since?;
    let wall = now.for_dates(run.timezone.as_deref()).wall(&at);
    Some(Markup(format!("<time datetime=\"{at}\">{wall}</time>")))
}

/// Lists the workflows that a planned run triggers.
pub(crate) fn triggered(all: &[quorate_wire::view::TriggeredView]) -> String {
    quorate_wire::view::TriggeredView::describe(all, &t!("maybe"))
}

/// Renders the link to the repair of a run's logical date. A name needs no escaping.
pub(crate) fn repair_link(run: &RunView) -> Markup {
    let href = format!("/workflows/{}/repair?cell={}", run.workflow, run.logical_time);
    Markup(format!("<a class=\"button\" id=\"repair-date\" href=\"{href}\">{}</a>", t!("Repair…")))
}

/// Whether a run has ended without success, and is that of a stored workflow's own date.
pub(crate) fn needs_repair(run: &RunView) -> bool {
    let is_own = run.version != UNSAVED_VERSION && run.parent.is_none();
    is_own && run.state.is_final() && run.state != RunState::Succeeded
}

/// Truncates `text` to `count` characters.
pub(crate) fn clip(text: &str, count: usize) -> String {
    text.char_indices()
        .nth(count)
        .map_or_else(|| text.to_owned(), |(at, _)| format!("{}…", &text[..at]))
}

/// Renders a message from the API. A message with times comes in `parts`, so that they can be
/// shown on the viewer's clock.
pub(crate) fn message(text: &str, parts: &[MessagePart], now: &Clock) -> Markup {
    let escape = |text: &str| ansi::html(text, &mut Style::default());
    let mut times = parts.iter().filter_map(|part| {
        Some(match part.time.as_ref()? {
            at if !part.relative => now.exact(at),
            at if now.is_absolute => t!("at {time}", now.exact(at)),
            at => ago(at, now).0,
        })
    });
    // A mark stands for each time while the sentence is translated and escaped.
    let marked = parts.iter().map(|part| if part.time.is_some() { TIME_MARK } else { &part.text });
    let text = if parts.is_empty() { text.to_owned() } else { marked.collect() };
    let text = language::sentence(Topic::Status, &text);
    let pieces =
        text.split(TIME_MARK).map(|piece| escape(piece) + &times.next().unwrap_or_default());
    Markup(pieces.collect())
}

/// The object replacement character.
const TIME_MARK: &str = "\u{fffc}";

/// Renders what a task waits for. An upstream task may be named like a message, such as `approval`.
pub(crate) fn waits_for(text: &str, task: &TaskView, now: &Clock) -> Markup {
    let is_upstream = |name: &str| task.needs.iter().any(|need| need.as_str() == name);
    if task.state == TaskState::Waiting && text.split(", ").all(is_upstream) {
        return Markup(ansi::html(text, &mut Style::default()));
    }
    message(text, &task.waits_for_parts, now)
}

/// Renders the time elapsed since `since`. A script keeps it up to date.
pub(crate) fn elapsed(since: &Time, now: &Time) -> Markup {
    let text = span(&now.since(*since).0.0);
    Markup(format!("<time class=\"lasting\" datetime=\"{since}\">{text}</time>"))
}

/// Groups a run's alerts, so that channels notified of the same event are listed together.
pub(crate) fn alert_groups(alerts: &[AlertView]) -> Vec<&[AlertView]> {
    alerts.chunk_by(|one, next| (one.event, one.at) == (next.event, next.at)).collect()
}

/// Formats the time from `begin` to `at`.
pub(crate) fn after(at: &Time, begin: &Time) -> String {
    span(&at.since(*begin).0.0)
}

pub(crate) fn span(ms: &u64) -> String {
    language::duration(&brief(*ms))
}

/// Formats the total CPU time.
pub(crate) fn cpu(usage: &UsageView) -> String {
    language::duration(&brief((usage.user_us + usage.system_us) / 1_000))
}

pub(crate) fn memory(usage: &UsageView) -> String {
    bytes(&usage.memory_kib_max.saturating_mul(1_024))
}

/// Renders a scheduled time in its schedule's time zone, such as `Fri 20 Nov 2026, 09:30`. The UTC
/// offset follows, which makes daylight saving changes visible.
pub(crate) fn local(instant: &ScheduledTimeView) -> Markup {
    let (wall, offset) =
        instant.local.split_at_checked("2026-11-20T09:30:00".len()).unwrap_or_default();
    let formatted = wall.parse::<DateTime>().map(|wall| {
        let seconds = if wall.second() == 0 { "" } else { ":%S" };
        let weekday = wall.strftime("%a").to_string();
        wall.strftime(&(t!("{weekday} %-d %b %Y, %H:%M", term(&weekday)) + seconds)).to_string()
    });
    let formatted = formatted.unwrap_or_else(|_| instant.local.clone());
    let offset = if offset == "Z" { "UTC" } else { offset };
    Markup(format!("<time datetime=\"{}\">{formatted}</time> <small>{offset}</small>", instant.at))
}

/// Formats a duration in its largest unit.
fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..=59 => format!("{seconds}s"),
        seconds @ 60..=3_599 => format!("{}m", seconds / 60),
        seconds @ 3_600..=172_799 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// Returns the last digits of an ID. They distinguish runs, whose IDs start with a timestamp.
pub(crate) fn short(id: &impl fmt::Display) -> String {
    let id = id.to_string();
    id.get(id.len().saturating_sub(8)..).unwrap_or_default().to_owned()
}

/// Formats a byte count in a suitable binary unit.
pub(crate) fn bytes(count: &u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut unit = 0;
    let mut tenths = count.saturating_mul(10);
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths /= 1_024;
        unit += 1;
    }
    match (unit, tenths / 10, tenths % 10) {
        (0, whole, _) | (_, whole @ 10.., _) | (_, whole, 0) => format!("{whole} {}", UNITS[unit]),
        (_, whole, tenth) => format!("{whole}.{tenth} {}", UNITS[unit]),
    }
}

/// Formats one side of a diff.
pub(crate) fn side(value: &Option<Value>) -> String {
    match value {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(value) => serde_json::to_string_pretty(value).unwrap_or_default(),
    }
}

/// Formats a value: strings without quotes, and everything else as JSON.
pub(crate) fn value(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use quorate_model::UnixMs;

    use super::*;

    #[test]
    fn formats_relative_and_exact_times() {
        let (now, text) = (Time(UnixMs(1_795_167_000_000)), |at| {
            let shown = ago(&Time(UnixMs(at)), &Clock::utc(Time(UnixMs(1_795_167_000_000)))).0;
            shown.split(['<', '>']).nth(2).unwrap_or_default().to_owned()
        });
        assert_eq!(text(now.0.0), "now");
        assert_eq!(text(now.0.0 - 61_000), "1m ago");
        assert_eq!(text(now.0.0 - 3 * 86_400_000), "3d ago");
        assert_eq!(text(now.0.0 + 7_200_000), "in 2h");
        assert_eq!(text(now.0.0 + 5_045_000), "in 1h24m");
        assert_eq!(text(now.0.0 + 50 * 3_600_000), "in 2d");
        assert_eq!(Clock::utc(now).exact(&now), "2026-11-20 09:30:00 UTC");
    }

    #[test]
    fn scheduled_time_is_shown_in_local_time() {
        let formatted = |local: &str| {
            let instant = ScheduledTimeView {
                at: Time(UnixMs(0)),
                local: local.to_owned(),
                schedule: None,
                data_since: None,
                triggers: Vec::new(),
                repeats: Vec::new(),
            };
            let shown = super::local(&instant).0;
            shown.split(['<', '>']).nth(2).unwrap_or_default().to_owned()
        };
        assert_eq!(formatted("2026-11-20T09:30:00+01:00"), "Fri 20 Nov 2026, 09:30");
        assert_eq!(formatted("2026-11-20T09:30:15Z"), "Fri 20 Nov 2026, 09:30:15");
    }

    #[test]
    fn timestamps_in_messages_become_readable() {
        let now = Clock::utc(Time(UnixMs(1_795_167_000_000)));
        let shown = |text: &str, time: &str, relative| {
            let start = MessagePart { text: text.to_owned(), time: None, relative: false };
            let end = MessagePart { text: time.to_owned(), time: time.parse().ok(), relative };
            message("", &[start, end], &now).0
        };
        let status = "its job: queued at 2026-11-20T09:30:20.000Z";
        assert_eq!(message(status, &[], &now).0, status);
        let next = shown("its next try ", "2026-11-20T09:30:20.000Z", true);
        assert!(
            next.starts_with("its next try <time") && next.ends_with(">in 20s</time>"),
            "{next}"
        );
        let until = shown("<b> to approve it until ", "2026-11-21T09:30:00.000Z", false);
        assert_eq!(until, "&lt;b&gt; to approve it until 2026-11-21 09:30:00 UTC");
    }

    #[test]
    fn percentages_carry_rounding_errors_over() {
        assert_eq!(parts([2, 1, 0], 3), [66, 34, 0]);
        assert_eq!(parts([1, 1, 1], 7), [14, 14, 14]);
        assert_eq!(parts([0, 0, 0], 0), [0, 0, 0]);
    }

    #[test]
    fn bytes_have_few_digits() {
        let shown = [0, 1_023, 1_024, 1_536, 10 * 1_024 * 1_024].map(|count| bytes(&count));
        assert_eq!(shown, ["0 B", "1023 B", "1 KiB", "1.5 KiB", "10 MiB"]);
    }
}

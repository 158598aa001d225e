//! Prints the calls of flows.

use std::io::{self, Write};

use quorate_model::DurationMs;
use quorate_wire::time::Span;
use quorate_wire::view::{CallView, TaskView};

use crate::render::local_time;
use crate::render::output::{Cell, print_section};

const HEADINGS: &[&str] = &["CALL", "STATE", "ATTEMPT", "STARTED", "DURATION", "ERROR"];

/// Prints the notable calls of each task that has any.
pub(super) fn print<'t>(
    out: &mut dyn Write,
    tasks: impl IntoIterator<Item = &'t TaskView>,
) -> io::Result<()> {
    for calls in tasks.into_iter().filter_map(|task| task.calls.as_ref()) {
        print_section(out, HEADINGS, calls.shown.iter().map(row))?;
        let (shown, total, failed) = (calls.shown.len(), calls.total, calls.failed);
        if total > shown as u64 {
            writeln!(out, "{shown} of {total} calls are shown; {failed} failed")?;
        }
    }
    Ok(())
}

fn row(call: &CallView) -> Vec<Cell> {
    let tries = call.tries.filter(|&tries| tries > 1).map(|tries| format!(" ({tries} tries)"));
    let span = |ms| format!("{}{}", Span(DurationMs(ms)), tries.unwrap_or_default());
    vec![
        call.run.map_or_else(|| call.to_string(), |run| format!("{call} in run {run}")).into(),
        Cell::state(call.state.text()),
        call.attempt.map_or_else(|| "reused".to_owned(), |number| format!("#{number}")).into(),
        local_time::show(call.started_at).into(),
        Cell::maybe(call.duration_ms.map(span)),
        Cell::maybe(call.error.as_ref()),
    ]
}

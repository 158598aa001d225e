//! Finds the innermost errors of failed loops and sub-workflows.

use quorate_client::Client;
use quorate_wire::view::TaskView;

use super::describe::plain;
use crate::render::progress::why;

/// Maximum tasks to look into. Each costs a request.
const LOOKUPS_MAX: usize = 20;

/// Maximum characters of an item's value.
const ITEM_CHARS_MAX: usize = 60;

/// Adds the innermost error to the note of each task whose child run failed. A note stays as it is
/// if the caller may not read that run. A sensor's note also gets the reason why its poll was stopped.
pub(super) async fn add_to_notes(client: &Client, tasks: &mut [TaskView]) {
    for task in tasks.iter_mut() {
        let last =
            task.attempts.last().filter(|it| it.state == quorate_wire::view::AttemptState::Stopped);
        if let Some((note, error)) = task.note.as_mut().zip(last.and_then(|it| it.error.as_ref())) {
            *note = format!("{note}: {error}");
        }
    }
    for task in tasks.iter_mut().filter(|task| task.note.is_none()) {
        task.note = open_step(client, task).await;
    }
    let failed = tasks.iter_mut().filter(|task| task.state.is_failure() && !task.runs.is_empty());
    for task in failed.take(LOOKUPS_MAX) {
        let Some(child) = task.runs.last() else { continue };
        let Some(cause) = &child.cause else { continue };
        let Ok(inner) = client.task(cause.run, cause.task.as_str()).await else { continue };
        let error = inner.note.clone().or_else(|| inner.attempts.last().and_then(why));
        let place = match &inner.item {
            Some(item) => {
                format!(" (item {})", plain(item).chars().take(ITEM_CHARS_MAX).collect::<String>())
            }
            None if cause.run == child.run => String::new(),
            None => format!(" (task {})", inner.id),
        };
        let note = task.note.as_deref().unwrap_or("failed");
        task.note = Some(format!(
            "{note}{place}: {}",
            error.as_deref().unwrap_or_else(|| inner.state.text())
        ));
    }
}

/// Describes the first unfinished step of a flow.
async fn open_step(client: &Client, flow: &TaskView) -> Option<String> {
    let mut open = flow.calls.as_ref()?.shown.iter().filter(|it| it.duration_ms.is_none());
    let (run, id) = open.find_map(|it| Some((it.run?, it.id.rsplit_once('#')?.0)))?;
    let step = client.task(run, id).await.ok()?;
    let waits = step.waits_for.as_ref().map(|what| format!(", and waits for {what}"));
    let advice = step.held.then(|| format!("; `quorate decide {run} {id}` ends the hold"));
    let state = if step.held { "held" } else { step.state.text() };
    Some(format!("step {id} is {state}{}{}", waits.unwrap_or_default(), advice.unwrap_or_default()))
}

//! Formats command results for script output.

use quorate_model::{Answer, Applied, Event, Reply};

use super::token::audit_line;

/// The answer to one request.
pub(super) fn answer_line(answer: &Answer) -> String {
    let line = match &answer.reply {
        Ok(Reply::Done) => "done".to_owned(),
        Ok(Reply::WorkflowPut { tag, changed: true }) => format!("put as version {}", tag.version),
        Ok(Reply::WorkflowPut { tag, changed: false }) => format!("is version {}", tag.version),
        Ok(Reply::RunStarted { run, version }) => format!("started {run}, version {version}"),
        Ok(Reply::Assigned { attempt, token }) => format!("assigned {attempt} {token}"),
        Ok(Reply::Registered { worker, epoch }) => format!("registered {worker}/{epoch}"),
        Ok(Reply::Minted { id }) => format!("minted {id}"),
        Ok(Reply::BackfillStarted { backfill }) => format!("started {backfill}"),
        Ok(Reply::SettingPut { tag, changed: true }) => format!("set, version {}", tag.version),
        Ok(Reply::SettingPut { tag, changed: false }) => {
            format!("unchanged, version {}", tag.version)
        }
        Ok(Reply::DeedBegun { claim, until }) => format!("begun by {claim}, until {until}"),
        Err(rejection) => format!("rejected: {rejection}"),
    };
    // Abbreviate a long key, which rejections quote in full.
    let line = line.replace(&"k".repeat(quorate_model::KEY_BYTES_MAX), "kkk...");
    if answer.replayed { format!("{line} (replayed)") } else { line }
}

/// Formats an entry's effects, history changes, audit records and, optionally, events.
pub(super) fn consequences(applied: &Applied, events: bool) -> String {
    let effects = applied.effects.iter().map(|effect| format!("  → {effect}\n"));
    let retired = applied.retired.iter().map(|old| format!("  archived {}\n", old.id));
    let pruned = applied.pruned.iter().map(|run| format!("  pruned {run}\n"));
    let amended = applied.amended.iter().map(|(run, amendment, _)| {
        format!("  amended {run}: {:?} {:?}\n", amendment.note, amendment.labels)
    });
    let deeds = applied.deeds.iter().map(audit_line);
    let events = applied.events.iter().filter(|_| events).map(event_line);
    effects.chain(retired).chain(pruned).chain(amended).chain(deeds).chain(events).collect()
}

fn event_line(event: &Event) -> String {
    match event {
        Event::Run(run) => format!("  event: run {run}\n"),
        Event::Task(task) => format!("  event: task {task}\n"),
        Event::Workflows => "  event: workflows\n".to_owned(),
        Event::Schedules => "  event: schedules\n".to_owned(),
        Event::Settings => "  event: settings\n".to_owned(),
        Event::Worker(worker) => format!("  event: worker {worker}\n"),
    }
}

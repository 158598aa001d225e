//! Looks for dates that a move has left to neither scheduler.

use std::collections::BTreeMap;
use std::io::Write as _;

use quorate_model::{DateState, Name};
use quorate_wire::time::Time;
use quorate_wire::view::DateView;

use super::old::{Here, Names, Old};
use crate::render::output::counted;
use crate::render::stdio::stdout;
use crate::session::exit::{Exit, Failure};

/// The most dates that one line names.
const DATES_SHOWN: usize = 5;

fn listed<'d>(dates: impl ExactSizeIterator<Item = &'d DateView>) -> String {
    let more = dates.len().checked_sub(DATES_SHOWN + 1).map(|it| format!(" and {} more", it + 1));
    Vec::from_iter(dates.take(DATES_SHOWN).map(|it| it.local.as_str())).join(", ")
        + &more.unwrap_or_default()
}

/// Checks the workflows that run here since these times. A date is lost if a later one has a run.
pub(super) fn moved(
    here: &Here,
    old: &mut dyn Old,
    since: &BTreeMap<Name, Time>,
) -> anyhow::Result<Vec<String>> {
    let (title, mut problems) = (old.title(), Vec::new());
    for name in old.active()?.iter().filter(|it| since.contains_key(*it)) {
        problems.push(format!("{name} is active in {title} too; repeat the cut-over"));
    }
    for (name, since) in since {
        let mut dates = here.dates(name)?;
        let is_scheduled_run =
            |it: &DateView| it.state != DateState::Missing && it.schedule.is_some();
        dates.truncate(dates.iter().rposition(is_scheduled_run).unwrap_or(0));
        dates.retain(|it| it.state == DateState::Missing && it.logical_time >= *since);
        if !dates.is_empty() {
            let dates = listed(dates.iter());
            problems.push(format!(
                "{name}: {dates} ran on neither; run `quorate repair {name} --from {since}`"
            ));
        }
    }
    Ok(problems)
}

/// Checks the workflows that the old scheduler has just started again.
pub(super) fn returned(here: &Here, old: &dyn Old, names: &Names) -> anyhow::Result<Vec<String>> {
    let mut problems = Vec::new();
    for name in names {
        let dates = here.dates(name)?;
        for schedule in here.schedules(name)? {
            let own = dates.iter().filter(|it| it.schedule.as_ref() == Some(&schedule.id.name));
            let mut due = Vec::from_iter(own.rev().take_while(|it| it.state == DateState::Missing));
            due.drain(..old.catches_up(&schedule).min(due.len()));
            if !due.is_empty() {
                let (dates, title) = (listed(due.into_iter().rev()), old.title());
                problems.push(format!("{name}: {dates} fell due during the move; unless {title} has run that, backfill it"));
            }
        }
    }
    Ok(problems)
}

pub(super) fn report(problems: &[String], summary: &str, exit: Exit) -> anyhow::Result<Exit> {
    let mut out = stdout();
    for line in problems.iter().map(String::as_str).chain([summary]) {
        writeln!(out, "{}", quorate_runtime::escape::line(line))?;
    }
    out.flush()?;
    if problems.is_empty() {
        return Ok(Exit::Done);
    }
    Err(Failure::new(exit, format!("{} above", counted(problems.len(), "finding"))).into())
}

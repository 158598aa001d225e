//! `migrate compare`: the dates that both schedulers should have run, side by side.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{DateState, Name};
use quorate_wire::request::ImportDateRequest;
use quorate_wire::view::DateView;
use quorate_wire::view::TaskState;

use super::check;
use super::old::{Here, Old, ran_here};
use crate::render::output::counted;
use crate::session::exit::Exit;

pub(super) fn compare(here: &Here, old: &mut dyn Old) -> anyhow::Result<Exit> {
    let (mut results, title) = (old.results()?, old.title());
    let (mut lines, mut same, mut others) = (Vec::new(), 0, 0);
    for name in old.names() {
        let theirs = results.remove(&name).unwrap_or_default().into_iter();
        let mut theirs = BTreeMap::from_iter(theirs.map(|it| (it.logical_time, it)));
        let mut ours = here.dates(&name)?;
        ours.retain(ran_here);
        let ours = BTreeMap::from_iter(ours.iter().map(|it| (it.logical_time, it)));
        // A run that was started by hand or by an event has another time on each side.
        theirs.retain(|time, it| it.scheduled || ours.contains_key(time));
        let own = Vec::from_iter(
            ours.iter().filter(|it| it.1.schedule.is_some() || theirs.contains_key(it.0)),
        );
        let ends =
            (own.first().zip(own.last())).zip(theirs.keys().next().zip(theirs.keys().last()));
        let Some((((&first, _), (&last, _)), (their_first, their_last))) =
            ends.map(|((a, b), them)| ((*a, *b), them))
        else {
            others += 1;
            continue;
        };
        let range = first.max(*their_first)..=last.min(*their_last);
        let times = own.iter().map(|it| it.0).chain(theirs.keys()).filter(|it| range.contains(*it));
        for time in BTreeSet::from_iter(times) {
            let found = match (theirs.get(time), ours.get(time)) {
                (_, Some(date)) if date.state == DateState::Running => continue,
                (Some(result), Some(date)) => {
                    [states(result, date, title), old.differences(result, date)?].concat()
                }
                (Some(_), None) => vec![format!("it ran only in {title}")],
                (None, _) => vec![format!("{title} has no finished run")],
            };
            same += usize::from(found.is_empty());
            lines.extend(found.iter().map(|it| format!("{name} {time}: {it}")));
        }
    }
    if same == 0 && lines.is_empty() {
        lines.push("no date has run on both sides yet".to_owned());
    }
    let (same, others) = (counted(same, "date"), counted(others, "workflow"));
    check::report(
        &lines,
        &format!("{same} the same; {others} without scheduled runs to compare"),
        Exit::Error,
    )
}

fn states(result: &ImportDateRequest, date: &DateView, title: &str) -> Vec<String> {
    let word = |has_succeeded| if has_succeeded { "succeeded" } else { "failed" };
    let theirs = |id: &Name| {
        let lists = [(&result.succeeded_tasks, "succeeded"), (&result.failed_tasks, "failed")];
        lists.into_iter().find(|it| it.0.contains(id)).map_or("did not run", |it| it.1)
    };
    let tasks = date.tasks.iter().map(|task| {
        let ours = match task.result {
            Some(TaskState::Succeeded) => "succeeded",
            Some(TaskState::Failed | TaskState::TimedOut | TaskState::Lost) => "failed",
            _ => "did not run",
        };
        (format!("task {}", task.id), theirs(&task.id), ours)
    });
    let run =
        ("the run".to_owned(), word(result.succeeded), word(date.state == DateState::Succeeded));
    let differing = [run].into_iter().chain(tasks).filter(|(_, theirs, ours)| theirs != ours);
    differing
        .map(|(what, theirs, ours)| format!("{what} {theirs} in {title}, and {ours} here"))
        .collect()
}

//! Short names for runs and tasks: `r1/a` for the task `a` of run 00000000-...-000000000001.

use std::collections::BTreeMap;

use quorate_model::{Name, RunId, State, TaskId};
use uuid::Uuid;

use super::Outcome;

/// The common prefix of the run ids in a script.
const LONG: &str = "00000000-0000-0000-0000-";

/// The number of hexadecimal digits after the prefix.
const DIGITS: usize = 12;

/// The tasks of every run that a script has started.
#[derive(Default)]
pub(super) struct Names {
    tasks: BTreeMap<RunId, Vec<Name>>,
    /// Scheduled runs, whose ids are unreadable hashes, numbered in order of appearance.
    fired: BTreeMap<RunId, usize>,
}

/// The run called `r1`.
pub(super) fn run(text: &str) -> Outcome<RunId> {
    let number = text.strip_prefix('r').ok_or_else(|| format!("{text} is no run"))?;
    Ok(RunId(Uuid::from_u128(number.parse()?)))
}

/// Returns a short, predictable id for the child run of an attempt.
pub(super) fn child(task: TaskId, attempt: u32) -> RunId {
    let (position, attempt) = (u128::from(task.index), u128::from(attempt));
    RunId(Uuid::from_u128(task.run.0.as_u128() * 100 + position * 10 + attempt))
}

impl Names {
    pub(super) fn add(&mut self, run: RunId, tasks: Vec<Name>) {
        self.tasks.insert(run, tasks);
    }

    /// Registers a scheduled run, to be shown as `run-1`, `run-2` and so on.
    pub(super) fn add_fired(&mut self, run: RunId) {
        let next = self.fired.len();
        self.fired.entry(run).or_insert(next);
    }

    /// Registers the task names of child runs.
    pub(super) fn learn(&mut self, state: &State) {
        for (&id, run) in state.runs().iter().filter(|(_, run)| run.parent.is_some()) {
            self.tasks.entry(id).or_insert_with(|| {
                let definition = state.definition(run.definition);
                definition.tasks.iter().map(|task| task.id.clone()).collect()
            });
        }
    }

    /// The task called `r1/a`, or `r1/7` and `run-1/7` by position.
    pub(super) fn task(&self, text: &str) -> Outcome<TaskId> {
        let (of, id) = text.split_once('/').ok_or_else(|| format!("{text} is no task"))?;
        let is_meant = |number: usize| of == format!("run-{}", number + 1);
        let fired = self.fired.iter().find(|(_, number)| is_meant(**number));
        let run = fired.map_or_else(|| run(of), |(&run, _)| Ok(run))?;
        let names = self.tasks.get(&run).map_or(&[][..], Vec::as_slice);
        match names.iter().position(|name| name.as_str() == id) {
            Some(position) => Ok(TaskId::new(run, position)),
            None => Ok(TaskId { run, index: id.parse()? }),
        }
    }

    /// Replaces ids in a string with their short names.
    pub(super) fn shorten(&self, text: &str) -> String {
        let fired = self.fired.iter().fold(text.to_owned(), |text, (run, number)| {
            text.replace(&run.to_string(), &format!("run-{}", number + 1))
        });
        let mut parts = fired.split(LONG);
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (digits, rest) = part.split_at(DIGITS.min(part.len()));
            let number = u128::from_str_radix(digits, 16).unwrap_or_default();
            out.push_str(&format!("r{number}"));
            out.push_str(&self.shorten_position(RunId(Uuid::from_u128(number)), rest));
        }
        out
    }

    /// Replaces a leading `/POSITION` with the task's name.
    fn shorten_position(&self, run: RunId, rest: &str) -> String {
        let Some(tail) = rest.strip_prefix('/') else { return rest.to_owned() };
        let end = tail.find(|c: char| !c.is_ascii_digit()).unwrap_or(tail.len());
        let (position, tail) = tail.split_at(end);
        let names = self.tasks.get(&run).map_or(&[][..], Vec::as_slice);
        let name = position.parse::<usize>().ok().and_then(|at| names.get(at));
        name.map_or_else(|| rest.to_owned(), |name| format!("/{name}{tail}"))
    }
}

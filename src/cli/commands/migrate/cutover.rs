//! `migrate cutover`: one side stops, the other learns its results, and only then starts.

use std::time::{Duration, Instant};

use quorate_client::RunQuery;
use quorate_wire::request::{Attribution, ResumeScheduleRequest};
use quorate_wire::view::RunState;

use super::back::{self, Exceptions};
use super::old::{Here, Names, Old};
use super::progress::{Progress, Stage};
use super::{CutoverArgs, check};
use crate::render::output::counted;
use crate::render::stdio::eprint_line;
use crate::session::confirm::confirm_effect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, user};

const WAIT_DEFAULT: Duration = Duration::from_secs(3_600);
const POLL_EVERY: Duration = Duration::from_secs(2);

struct Move<'a> {
    global: &'a Global,
    here: &'a Here,
    old: &'a mut dyn Old,
    progress: Progress,
    names: Names,
    holds: bool,
}

pub(super) fn cutover(
    global: &Global,
    here: &Here,
    old: &mut dyn Old,
    args: &CutoverArgs,
) -> anyhow::Result<Exit> {
    let (progress, names, title) = (Progress::read(here)?, old.names(), old.title());
    let mut this = Move { global, here, old, progress, names, holds: args.hold };
    let moving = if args.back { this.returning() } else { this.leaving()? };
    let (from, to) = if args.back { ("Quorate", title) } else { (title, "Quorate") };
    let exceptions = if args.back { this.exceptions(&moving)? } else { Exceptions::default() };
    for name in &this.names {
        let plan = if exceptions.paused.contains(name) {
            format!("moves from {from} to {to}, and stays paused")
        } else if exceptions.early.contains(name) {
            format!("moves from {from} to {to} at its next scheduled time")
        } else if moving.contains(name) {
            format!("moves from {from} to {to}")
        } else {
            "stays as it is".into()
        };
        eprint_line(format_args!("{name} {plan}"));
    }
    if !this.progress.at(&moving, &[Stage::Copied, Stage::Told]).eq(&moving) {
        let staying = &this.progress.all_at(Stage::Moved) - &moving;
        this.old.check_ready(&moving, args.back.then_some(&staying))?;
    }
    if args.dry_run {
        return Ok(Exit::Done);
    }
    let mut problems = Vec::new();
    if !moving.is_empty() {
        let count = counted(moving.len(), "workflow");
        confirm_effect(global, &format!("this stops {count} in {from}, to continue in {to}"))?;
        if args.back {
            problems = this.give_back(&moving, &exceptions)?;
        } else {
            this.take_over(&moving)?;
        }
    }
    let done =
        this.progress.at(&this.names, &[if args.back { Stage::Returned } else { Stage::Moved }]);
    if args.back {
        problems.extend(check::returned(here, this.old, &(&moving - &exceptions.paused))?);
    } else {
        problems.extend(check::moved(here, this.old, &this.progress.began(&done))?);
    }
    check::report(
        &problems,
        &format!("{} in {to}", counted(done.len(), "workflow")),
        Exit::Conflict,
    )
}

impl Move<'_> {
    fn leaving(&mut self) -> anyhow::Result<Names> {
        let mut names = self.old.active()?;
        let begun = [Stage::Leaving, Stage::Copied, Stage::Returning, Stage::Told];
        names.extend(self.progress.at(&self.names, &begun));
        Ok(names)
    }

    fn returning(&self) -> Names {
        let away = [Stage::Leaving, Stage::Copied, Stage::Moved, Stage::Returning, Stage::Told];
        self.progress.at(&self.names, &away)
    }

    fn take_over(&mut self, moving: &Names) -> anyhow::Result<()> {
        let (here, active) = (self.here, self.old.active()?);
        // What has been copied may run here already, unless the old scheduler has started it again.
        let copied = &self.progress.at(moving, &[Stage::Copied]) - &active;
        if let leaving = &(moving - &copied)
            && !leaving.is_empty()
        {
            self.progress.record(here, leaving, Stage::Leaving)?;
            pause(here, leaving)?;
            self.old.copy(false)?;
            wait(self.global, || self.old.stop(leaving))?;
            self.old.copy(true)?;
            self.progress.record(here, leaving, Stage::Copied)?;
            self.hold("to the workers")?;
        }
        let mut options = ResumeScheduleRequest::default();
        options.catch_up = true;
        for name in moving {
            for schedule in here.schedules(name)?.iter().filter(|it| it.pause.is_some()) {
                here.runtime
                    .block_on(here.owner(name).resume_schedule_with(&schedule.id, &options))?;
            }
        }
        self.progress.record(here, moving, Stage::Moved)
    }

    /// Ends the command while neither side runs, if files need to be copied.
    fn hold(&self, direction: &str) -> anyhow::Result<()> {
        let files = self.old.state_files()?.join("; ");
        if files.is_empty() && !self.holds {
            return Ok(());
        }
        let cause = if files.is_empty() { "" } else { ", because tasks have changed " };
        let message = format!("the move is on hold, and neither side runs{cause}{files}");
        let hint = format!("copy the files that hold state {direction}, and repeat the command");
        Err(Failure::new(Exit::Conflict, message).hint(hint).into())
    }

    fn exceptions(&self, moving: &Names) -> anyhow::Result<Exceptions> {
        let moved = self.progress.at(moving, &[Stage::Moved, Stage::Returning, Stage::Told]);
        back::exceptions(self.here, self.old, &moved, self.global.timeout.unwrap_or(WAIT_DEFAULT))
    }

    fn give_back(
        &mut self,
        moving: &Names,
        exceptions: &Exceptions,
    ) -> anyhow::Result<Vec<String>> {
        let (here, mut problems) = (self.here, Vec::new());
        // The old scheduler has all that it needs of these.
        let unmoved = self.progress.at(moving, &[Stage::Leaving, Stage::Told]);
        if let untold = &(moving - &unmoved)
            && !untold.is_empty()
        {
            self.progress.record(here, untold, Stage::Returning)?;
            // A schedule on assets stays on for the events of the runs that are still active.
            pause(here, &back::without_assets(here, untold)?)?;
            wait(self.global, || {
                let found = at_work(here, untold)?;
                std::thread::sleep(if found.is_empty() { POLL_EVERY } else { Duration::ZERO });
                if found.is_empty() { at_work(here, untold) } else { Ok(found) }
            })?;
            pause(here, untold)?;
            wait(self.global, || at_work(here, untold))?;
            problems = self.old.take_back(untold)?;
            self.progress.record(here, untold, Stage::Told)?;
            self.hold("from the workers")?;
        }
        let mut left = moving.clone();
        wait(self.global, || {
            let mut ready = &left - &exceptions.early;
            for name in left.intersection(&exceptions.early) {
                ready.extend(back::is_due(here, name)?.then(|| name.clone()));
            }
            if !ready.is_empty() {
                self.old.start(&(&ready - &exceptions.paused))?;
                self.progress.record(here, &ready, Stage::Returned)?;
            }
            left = &left - &ready;
            Ok(left.iter().map(|it| format!("{it}: its next time has not come")).collect())
        })?;
        Ok(problems)
    }
}

fn pause(here: &Here, names: &Names) -> anyhow::Result<()> {
    let why = Attribution { by: user(), reason: back::REASON.to_owned() };
    for name in names {
        for schedule in here.schedules(name)?.iter().filter(|it| it.pause.is_none()) {
            here.runtime.block_on(here.owner(name).pause_schedule(&schedule.id, &why))?;
        }
    }
    Ok(())
}

fn at_work(here: &Here, names: &Names) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for name in names {
        let states = vec![RunState::Queued, RunState::Running, RunState::Paused];
        let query =
            RunQuery { workflows: vec![name.to_string()], states, limit: 1, ..RunQuery::default() };
        let runs = here.runtime.block_on(here.owner(name).runs(&query))?.items;
        found.extend(runs.iter().map(|it| format!("{name}: run {} has not ended", it.id)));
    }
    Ok(found)
}

/// Repeats a step until it names nothing that is at work.
fn wait(
    global: &Global,
    mut step: impl FnMut() -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<()> {
    let (began, mut shown) = (Instant::now(), Vec::new());
    loop {
        let found = step()?;
        if found.is_empty() {
            return Ok(());
        }
        for line in found.iter().filter(|it| !shown.contains(*it)) {
            eprint_line(format_args!("waiting: {}", quorate_runtime::escape::line(line)));
        }
        if began.elapsed() >= global.timeout.unwrap_or(WAIT_DEFAULT) {
            let failure = Failure::new(
                Exit::Conflict,
                "the move is unfinished, because it still waits for the above",
            );
            return Err(failure
                .hint("repeat the command to continue; to undo it, add or remove --back")
                .into());
        }
        shown = found;
        std::thread::sleep(POLL_EVERY);
    }
}

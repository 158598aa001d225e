//! The verbs for the state of dates.
//!
//! ```text
//! dates NAME [from=MS] [to=MS]             each date with its tasks, oldest first
//! effect RUN                               whether it fires triggers, and what supersedes it
//! refresh [as_of=N]                        proposes the leader's first refresh of a wait
//! gate [as_of=N]                           proposes the leader's first check of a gate
//! record · received TASK                   proposes its first record of settings; shows one
//! expire RUN...                            prunes runs and keeps their records
//! ```

use std::collections::BTreeMap;

use quorate_model::command::{CheckGate, ExpireRuns, RecordSettings, RefreshWait};
use quorate_model::plan::{Dates, MemoryDates};
use quorate_model::{
    Command, Date, DateTask, Expiry, LogIndex, Name, RunRecord, Staleness, UnixMs,
};

use super::propose::{Args, next, take};
use super::{Outcome, Script, names, operator};

/// Parses the arguments of `expire`.
pub(super) fn expire(args: &mut Args<'_>) -> Outcome<ExpireRuns> {
    Ok(ExpireRuns { expiry: Expiry { runs: operator::prune(args)?.runs, ..Expiry::default() } })
}

impl Script {
    pub(super) fn with_dates<T>(&self, read: impl FnOnce(&Dates<'_>) -> T) -> T {
        let mut archived: BTreeMap<Name, Vec<RunRecord>> = BTreeMap::new();
        for old in self.history.values() {
            let record = RunRecord::of(old.id, &old.run, &old.definition);
            archived.entry(old.run.workflow.clone()).or_default().extend(record);
        }
        read(&Dates::new(&MemoryDates { state: &self.replicas.state, archived: &archived }))
    }

    pub(super) fn refresh(&self, args: &mut Args<'_>) -> Outcome<RefreshWait> {
        let first = self.with_dates(|dates| dates.refresh_waits())?.into_iter().next();
        let Some(Command::RefreshWait(refresh)) = first else {
            return Err("nothing is due".into());
        };
        Ok(RefreshWait { as_of: take(args, "as_of")?.map_or(refresh.as_of, LogIndex), ..refresh })
    }

    pub(super) fn gate(&self, args: &mut Args<'_>) -> Outcome<CheckGate> {
        let Some(Command::CheckGate(check)) = self.with_dates(|it| it.refresh_waits())?.pop()
        else {
            return Err("nothing is due".into());
        };
        Ok(CheckGate { as_of: take(args, "as_of")?.map_or(check.as_of, LogIndex), ..check })
    }

    pub(super) fn record(&self) -> Outcome<RecordSettings> {
        let workers = self.replicas.state.workers().keys().copied().collect();
        match self.planned(&workers).into_iter().next() {
            Some(Command::RecordSettings(record)) => Ok(record),
            other => Err(format!("the plan begins with {other:?}").into()),
        }
    }

    /// Answers a verb that inspects dates.
    pub(super) fn show_dates(&self, verb: &str, args: &mut Args<'_>) -> Outcome<String> {
        if verb == "received" {
            let task = self.names.task(args.next_pos().ok_or("which task?")?)?;
            return Ok(format!("{:?}\n", self.replicas.state.task(task)?.received.0));
        }
        if verb == "effect" {
            let run = names::run(args.next_pos().ok_or("which run?")?)?;
            let ended = self.ended(run).ok_or("no such run")?;
            return self.with_dates(|dates| {
                let date = dates.get(&ended.run.workflow, ended.run.logical_time)?;
                let later =
                    date.superseding(run).map_or_else(|| "none".into(), |it| it.to_string());
                let fires = ended.run.end() == Some(quorate_model::RunEnd::Succeeded)
                    && dates.releases(&ended)?;
                Ok(format!("{run} fires: {fires}; superseded by {later}\n"))
            });
        }
        let name: Name = next(args, "name")?;
        let from = UnixMs(take(args, "from")?.unwrap_or(0));
        let to = UnixMs(take(args, "to")?.unwrap_or(u64::MAX));
        self.with_dates(|dates| {
            let mut found = dates.list(&name, from..to, 100)?;
            assert!(dates.mark_stale(&name, &mut found)?);
            Ok(found.iter().rev().map(|date| line(&name, date)).collect())
        })
    }
}

fn line(name: &Name, date: &Date) -> String {
    let task = |(id, task): (&Name, &DateTask)| {
        let run = task.run.map(|run| format!(" in {run}")).unwrap_or_default();
        let stale = match &task.stale {
            None => String::new(),
            Some(Staleness::Task(task)) => format!(" STALE by {task}"),
            Some(Staleness::Upstream(workflow, at)) => format!(" STALE by {workflow} {at}"),
            Some(Staleness::Withdrawn(version)) => format!(" STALE by version {version}"),
        };
        format!("; {id} {}{run}{stale}", task.state)
    };
    format!("{name} {}: {}{}\n", date.at, date.state, date.tasks().map(task).collect::<String>())
}

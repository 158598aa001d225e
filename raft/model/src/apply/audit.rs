//! The audit trail: who did what.
//!
//! A request carries the caller's identity, and the entry that applies it creates the audit record.
//! Records therefore match exactly what happened. They are kept in the history, not in the state.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::{
    BackfillId, BackfillStatus, Command, Mark, Name, RunId, ScheduleId, State, TaskId, TaskStatus,
    Trigger, Verdict,
};

/// The caller's identity, as seen by the node that received the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Asker {
    /// The name of the caller's token; empty if authentication is off.
    pub who: String,
    /// The caller's address; empty if unknown.
    pub from: String,
}

/// An audit record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deed {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// When the action was applied.
    pub mark: Mark,
    /// The caller.
    pub asker: Asker,
    /// The action.
    pub gist: Gist,
}

/// A summary of an audited action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gist {
    /// The verb, such as `cancel`.
    pub verb: String,
    /// The affected object, such as `run/ID`.
    pub subject: String,
    /// The affected workflow; `None` for cluster-wide objects.
    pub workflow: Option<Name>,
}

impl Gist {
    /// Describes an action on a cluster-wide object.
    #[must_use]
    pub fn new(verb: &str, kind: &(impl Display + ?Sized), id: &impl Display) -> Self {
        // Stored text: part of format 1, do not reword.
        Self { verb: verb.to_owned(), subject: format!("{kind}/{id}"), workflow: None }
    }

    fn of(self, workflow: Option<&Name>) -> Self {
        Self { workflow: workflow.cloned(), ..self }
    }
}

impl Command {
    /// Summarizes the command for the audit trail. Returns `None` for internal commands.
    #[must_use]
    pub fn gist(&self, state: &State) -> Option<Gist> {
        // Stored text: part of format 1, do not reword.
        let run = |verb, id: &RunId| {
            let found = state.runs().get(id);
            Gist::new(verb, "run", id).of(found.map(|found| &found.workflow))
        };
        let workflow = |verb, name: &Name| Gist::new(verb, "workflow", name).of(Some(name));
        let schedule =
            |verb, id: &ScheduleId| Gist::new(verb, "schedule", id).of(Some(&id.workflow));
        Some(match self {
            Self::PutWorkflow(put) => workflow("put", &put.name),
            Self::DeleteWorkflow(delete) => workflow("delete", &delete.name),
            Self::PauseWorkflow(pause) => workflow("pause", &pause.workflow),
            Self::ResumeWorkflow(resume) => workflow("resume", &resume.workflow),
            Self::StartRun(start) => {
                let is_again = matches!(start.trigger, Trigger::Retry { .. });
                let verb = if is_again { "retry" } else { "start" };
                run(verb, &start.run).of(Some(start.source.name()))
            }
            Self::CancelRun(cancel) => run("cancel", &cancel.run),
            Self::PauseRun(pause) => run("pause", &pause.run),
            Self::ResumeRun(resume) => run("resume", &resume.run),
            Self::AmendRun(amend) => run("amend", &amend.run).of(Some(&amend.workflow)),
            Self::DeleteRun(delete) => run("delete", &delete.run).of(Some(&delete.workflow)),
            Self::DecideTask(decide) => of_task(state, decide.task, decide.verdict),
            Self::PauseSchedule(pause) => schedule("pause", &pause.schedule),
            Self::ResumeSchedule(resume) => schedule("resume", &resume.schedule),
            Self::StartBackfill(start) => schedule("backfill", &start.first.schedule),
            Self::SteerBackfill(steer) => of_backfill(state, steer.backfill, steer.to),
            Self::SetEligibility(set) if set.is_eligible => {
                Gist::new("eligible", "worker", &set.worker)
            }
            Self::SetEligibility(set) => Gist::new("drain", "worker", &set.worker),
            Self::ForgetWorker(forget) => Gist::new("forget", "worker", &forget.worker),
            Self::SetPool(set) => Gist::new("set", "pool", &set.name),
            Self::DeletePool(delete) => Gist::new("delete", "pool", &delete.name),
            Self::PutSetting(put) => Gist::new("set", &put.value.kind(), &put.name),
            Self::DeleteSetting(delete) => Gist::new("delete", &delete.kind, &delete.name),
            Self::RewrapSecrets(rewrap) => Gist::new("rotate", "secret-key", &rewrap.key),
            Self::CreateToken(create) => Gist::new("create", "token", &create.name),
            Self::RevokeToken(revoke) => Gist::new("revoke", "token", &revoke.name),
            Self::UpgradeCluster(upgrade) => Gist::new("upgrade", "cluster", &upgrade.to),
            Self::NoteDeed(note) => note.gist.clone(),
            Self::BeginDeed(begin) => begin.gist.clone(),
            Self::AssignTask(_)
            | Self::FailTask(_)
            | Self::ReportTask(_)
            | Self::RegisterWorker(_)
            | Self::EndLease(_)
            | Self::AdvanceClock(_)
            | Self::PruneHistory(_)
            | Self::MintNodeId(_)
            | Self::WithdrawWorker(_)
            | Self::JudgeClock(_)
            | Self::PassTask(_)
            | Self::SkipTask(_)
            | Self::TakeBranch(_)
            | Self::AskPerson(_)
            | Self::AdvanceSchedule(_)
            | Self::AdvanceBackfill(_)
            | Self::StartChild(_)
            | Self::TakeOutputs(_)
            | Self::RaiseAlert(_)
            | Self::RecordDelivery(_)
            | Self::NoteTokenUse(_)
            | Self::BeginWait(_)
            | Self::FireTrigger(_)
            | Self::RefuseEvent(_)
            | Self::ReturnWorker(_)
            | Self::EndDeed(_)
            | Self::PreemptTask(_) => return None,
        })
    }
}

fn of_task(state: &State, task: TaskId, verdict: Verdict) -> Gist {
    let asks =
        state.task(task).is_ok_and(|found| matches!(found.status, TaskStatus::Asking { .. }));
    // Stored text: part of format 1, do not reword.
    let verb = match verdict {
        Verdict::Retry => "retry",
        Verdict::Succeeded if asks => "approve",
        Verdict::Succeeded => "mark-success",
        Verdict::Failed if asks => "reject",
        Verdict::Failed => "mark-failed",
        Verdict::Skipped => "skip",
        Verdict::Killed => "kill",
    };
    let found = state.runs().get(&task.run);
    // Stored text: part of format 1, do not reword.
    let gist = match state.task_definition(task) {
        Ok(said) => Gist::new(verb, "task", &format!("{}/{}", task.run, said.id)),
        Err(_) => Gist::new(verb, "task", &task),
    };
    gist.of(found.map(|found| &found.workflow))
}

fn of_backfill(state: &State, backfill: BackfillId, to: BackfillStatus) -> Gist {
    // Stored text: part of format 1, do not reword.
    let verb = match to {
        BackfillStatus::Going => "resume",
        BackfillStatus::Paused => "pause",
        BackfillStatus::Cancelled => "cancel",
    };
    let found = state.backfills().get(&backfill);
    Gist::new(verb, "backfill", &backfill).of(found.map(|found| &found.schedule.workflow))
}

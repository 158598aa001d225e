//! The audit trail: who did what.
//!
//! A request carries the caller's identity, and the entry that applies it creates the audit record.
//! Records therefore match exactly what happened. They are kept in the history, not in the state.

use crate::apply::command::{Command, StartRun};
use crate::state::State;
use crate::types::account::SessionId;
use crate::types::audit::AuditAction;
use crate::types::backfill::BackfillStatus;
use crate::types::id::{BackfillId, Name, RunId, TaskId};
use crate::types::run::Trigger;
use crate::types::schedule::ScheduleId;
use crate::types::task::{ManualAction, TaskStatus};

impl Command {
    /// Summarizes the command for the audit trail. Returns `None` for internal commands.
    #[must_use]
    #[expect(clippy::too_many_lines, reason = "one line for each command")]
    pub fn audit_action(&self, state: &State) -> Option<AuditAction> {
        // Stored text: part of format 1, do not reword.
        let run = |verb, id: &RunId| {
            let found = state.runs().get(id);
            AuditAction::new(verb, "run", id).of(found.map(|found| &found.workflow))
        };
        let workflow = |verb, name: &Name| AuditAction::new(verb, "workflow", name).of(Some(name));
        let schedule =
            |verb, id: &ScheduleId| AuditAction::new(verb, "schedule", id).of(Some(&id.workflow));
        let session = |verb, id: SessionId| AuditAction::new(verb, "session", &id);
        Some(match self {
            Self::PutWorkflow(put) => workflow("put", &put.name),
            Self::SetBundle(set) => workflow("put", &set.name),
            Self::DeleteWorkflow(delete) => workflow("delete", &delete.name),
            Self::KeepResults(keep) => workflow("keep-results", &keep.workflow),
            Self::ResetCursor(reset) => workflow("reset-cursor", &reset.workflow),
            Self::PauseWorkflow(pause) => workflow("pause", &pause.workflow),
            Self::ResumeWorkflow(resume) => workflow("resume", &resume.workflow),
            Self::StartRun(start) => start_action(start),
            Self::CancelRun(cancel) => run("cancel", &cancel.run),
            Self::PauseRun(pause) => run("pause", &pause.run),
            Self::ResumeRun(resume) => run("resume", &resume.run),
            Self::AmendRun(amend) => run("amend", &amend.run).of(Some(&amend.workflow)),
            Self::DeleteRun(delete) => run("delete", &delete.run).of(Some(&delete.workflow)),
            Self::DecideTask(decide) => task_action(state, decide.task, decide.verdict),
            Self::AbandonJob(abandon) => on_task(state, abandon.task, "abandon"),
            Self::PauseSchedule(pause) => schedule("pause", &pause.schedule),
            Self::ResumeSchedule(resume) => schedule("resume", &resume.schedule),
            Self::ImportAssets(import) => schedule("import-events", &import.schedule),
            Self::StartBackfill(start) => schedule("backfill", &start.first.schedule),
            Self::SteerBackfill(steer) => backfill_action(state, steer.backfill, steer.to),
            Self::SetEligibility(set) if set.is_eligible => {
                AuditAction::new("eligible", "worker", &set.worker)
            }
            Self::SetEligibility(set) => AuditAction::new("drain", "worker", &set.worker),
            Self::ForgetWorker(forget) => AuditAction::new("forget", "worker", &forget.worker),
            Self::SetPool(set) => AuditAction::new("set", "pool", &set.name),
            Self::DeletePool(delete) => AuditAction::new("delete", "pool", &delete.name),
            Self::PutSetting(put) => AuditAction::new("set", &put.value.kind(), &put.name),
            Self::DeleteSetting(delete) => AuditAction::new("delete", &delete.kind, &delete.name),
            Self::ShareSetting(share) => AuditAction::new("share", &share.kind, &share.name),
            Self::ChangeNamespace(change) => change.audit_action(),
            Self::RewrapSecrets(rewrap) => AuditAction::new("rotate", "secret-key", &rewrap.key),
            Self::CreateToken(create) => AuditAction::new("create", "token", &create.name),
            Self::ExchangeToken(it) => AuditAction::new("sign-in", "token", &it.name),
            Self::RevokeToken(revoke) => AuditAction::new("revoke", "token", &revoke.name),
            Self::CreateWorkerCredential(create) => credential_action("create", &create.name),
            Self::RevokeWorkerCredential(revoke) => credential_action("revoke", &revoke.name),
            Self::CreateUser(create) => AuditAction::new("create", "user", &create.name),
            Self::UpdateUser(update) => AuditAction::new("update", "user", &update.name),
            Self::SetPassword(set) => AuditAction::new("set-password", "user", &set.name),
            Self::DeleteUser(delete) => AuditAction::new("delete", "user", &delete.name),
            Self::CreateSession(create) => session("sign-in", SessionId::of(create.digest)),
            Self::RevokeSession(revoke) => session("revoke", revoke.session),
            Self::UpgradeCluster(upgrade) => AuditAction::new("upgrade", "cluster", &upgrade.to),
            Self::ResetClock(reset) => AuditAction::new("reset-clock", "cluster", &reset.to),
            Self::PutBundle(put) => AuditAction::new("upload", "bundle", &put.id),
            Self::NoteDeed(note) => note.gist.clone(),
            Self::BeginDeed(begin) => begin.gist.clone(),
            Self::AssignTask(_)
            | Self::FailTask(_)
            | Self::ReportTask(_)
            | Self::RegisterWorker(_)
            | Self::RegisterWithCredential(_)
            | Self::EndLease(_)
            | Self::AdvanceClock(_)
            | Self::PruneHistory(_)
            | Self::ExpireRuns(_)
            | Self::ForgetNamespace(_)
            | Self::RefreshWait(_)
            | Self::CheckGate(_)
            | Self::RecordSettings(_)
            | Self::RecordRollback(_)
            | Self::RecordLineage(_)
            | Self::RecordOverdue(_)
            | Self::SetWorkerProfile(_)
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
            | Self::DropMessage(_)
            | Self::ResolveDate(_)
            | Self::NoteTokenUse(_)
            | Self::BeginWait(_)
            | Self::FireTrigger(_)
            | Self::ConsumeAssets(_)
            | Self::RefuseEvent(_)
            | Self::ReturnWorker(_)
            | Self::EndDeed(_)
            | Self::DeleteBundles(_)
            | Self::SetRetention(_)
            | Self::SetWorkerKinds(_)
            | Self::SetWorkerOutdated(_)
            | Self::AdjustLease(_)
            | Self::UpdateJob(_)
            | Self::RecordCalls(_)
            | Self::StartStep(_)
            // It records each of its changes when it takes effect.
            | Self::Deploy(_)
            | Self::DeferTask(_)
            | Self::RecordCondition(_)
            | Self::TakeOverJob(_)
            | Self::PreemptTask(_) => return None,
        })
    }
}

fn credential_action(verb: &str, name: &Name) -> AuditAction {
    AuditAction::new(verb, "worker-credential", name)
}

fn start_action(start: &StartRun) -> AuditAction {
    // Stored text: part of format 1, do not reword.
    let verb = if matches!(start.trigger, Trigger::Retry { .. }) { "retry" } else { "start" };
    AuditAction::new(verb, "run", &start.run).of(Some(start.source.name()))
}

fn task_action(state: &State, task: TaskId, verdict: ManualAction) -> AuditAction {
    let asks =
        state.task(task).is_ok_and(|found| matches!(found.status, TaskStatus::Asking { .. }));
    // Stored text: part of format 1, do not reword.
    let verb = match verdict {
        ManualAction::Retry => "retry",
        ManualAction::Succeeded if asks => "approve",
        ManualAction::Succeeded => "mark-success",
        ManualAction::Failed if asks => "reject",
        ManualAction::Failed => "mark-failed",
        ManualAction::Skipped => "skip",
        ManualAction::Killed => "kill",
    };
    on_task(state, task, verb)
}

fn on_task(state: &State, task: TaskId, verb: &str) -> AuditAction {
    let found = state.runs().get(&task.run);
    // Stored text: part of format 1, do not reword.
    let action = match state.task_definition(task) {
        Ok(spec) => AuditAction::new(verb, "task", &format!("{}/{}", task.run, spec.id)),
        Err(_) => AuditAction::new(verb, "task", &task),
    };
    action.of(found.map(|found| &found.workflow))
}

fn backfill_action(state: &State, backfill: BackfillId, to: BackfillStatus) -> AuditAction {
    // Stored text: part of format 1, do not reword.
    let verb = match to {
        BackfillStatus::Going => "resume",
        BackfillStatus::Paused => "pause",
        BackfillStatus::Cancelled => "cancel",
    };
    let found = state.backfills().get(&backfill);
    AuditAction::new(verb, "backfill", &backfill).of(found.map(|found| &found.schedule.workflow))
}

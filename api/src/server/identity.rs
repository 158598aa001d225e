//! The use of a caller's identity in approvals and in the `by` field of an action.
//!
//! A token is known by its name, a local user as `user:NAME`, and a user of the identity provider
//! as `oidc:NAME`. None of the three can pass for another.

use quorate_model::{Command, Identity, Trigger};

use super::caller::Caller;

impl Caller {
    /// Whether the caller is signed in as this person.
    pub(crate) fn is(&self, identity: &Identity) -> bool {
        self.session.as_ref().is_some_and(|session| session.identity == *identity)
    }

    /// Names the caller in a message.
    pub(crate) fn describe(&self) -> String {
        let kind = if self.session.is_some() || self.attempt.is_some() { "" } else { "token " };
        format!("{kind}{}", self.asker.who)
    }

    /// Whether `approvers` names the caller or one of its groups. A token has no groups, and is in
    /// `group:NAME` if its name starts with `NAME-`.
    pub(crate) fn is_listed(&self, approvers: &[String]) -> bool {
        // A token of a namespace is listed without that namespace.
        let local = self.asker.who.split_once("::").filter(|_| self.session.is_none());
        let who = local.map_or(self.asker.who.as_str(), |(_, local)| local);
        approvers.iter().any(|one| match (one.strip_prefix("group:"), &self.session) {
            (Some(group), Some(session)) => session.grant.groups.iter().any(|own| own == group),
            (Some(group), None) => who.strip_prefix(group).is_some_and(|it| it.starts_with('-')),
            (None, Some(session)) => session.identity.is_named(one),
            (None, None) => one == who || *one == self.asker.who,
        })
    }

    /// Records a signed-in user as the author of an action. A token may act for somebody else and
    /// keeps its free text, unless that text looks like a verified identity.
    pub(crate) fn attribute(&self, command: &mut Command) {
        let Some(by) = by_of(command) else { return };
        let looks_verified =
            ["user:", "oidc:", "ldap:"].iter().any(|kind| by.trim().starts_with(kind));
        if self.session.is_some()
            || self.attempt.is_some()
            || (looks_verified && !self.asker.who.is_empty())
        {
            by.clone_from(&self.asker.who);
        }
    }
}

/// Matches the commands in which a caller supplies neither an author nor a workflow definition.
/// They are listed, so that a new command cannot skip the checks of either by default.
macro_rules! plain_command {
    () => {
        Command::AdvanceBackfill(_)
            | Command::AdvanceClock(_)
            | Command::AdvanceSchedule(_)
            | Command::AskPerson(_)
            | Command::AssignTask(_)
            | Command::BeginDeed(_)
            | Command::BeginWait(_)
            | Command::CreateSession(_)
            | Command::CreateToken(_)
            | Command::CreateUser(_)
            | Command::CreateWorkerCredential(_)
            | Command::DeleteBundles(_)
            | Command::DeletePool(_)
            | Command::DeleteRun(_)
            | Command::DeleteSetting(_)
            | Command::DeleteUser(_)
            | Command::DeleteWorkflow(_)
            | Command::DropMessage(_)
            | Command::ResolveDate(_)
            | Command::ChangeNamespace(_)
            | Command::ShareSetting(_)
            | Command::EndDeed(_)
            | Command::EndLease(_)
            | Command::FailTask(_)
            | Command::FireTrigger(_)
            | Command::ConsumeAssets(_)
            | Command::ImportAssets(_)
            | Command::ForgetWorker(_)
            | Command::JudgeClock(_)
            | Command::MintNodeId(_)
            | Command::NoteDeed(_)
            | Command::NoteTokenUse(_)
            | Command::PassTask(_)
            | Command::PreemptTask(_)
            | Command::PruneHistory(_)
            | Command::ExpireRuns(_)
            | Command::ForgetNamespace(_)
            | Command::RefreshWait(_)
            | Command::CheckGate(_)
            | Command::RecordSettings(_)
            | Command::RecordRollback(_)
            | Command::RecordLineage(_)
            | Command::RecordOverdue(_)
            | Command::SetWorkerProfile(_)
            | Command::PutBundle(_)
            | Command::PutSetting(_)
            | Command::RaiseAlert(_)
            | Command::RecordDelivery(_)
            | Command::RefuseEvent(_)
            | Command::RegisterWithCredential(_)
            | Command::RegisterWorker(_)
            | Command::ReportTask(_)
            | Command::ResumeSchedule(_)
            | Command::ResumeWorkflow(_)
            | Command::ReturnWorker(_)
            | Command::RevokeSession(_)
            | Command::RevokeToken(_)
            | Command::RevokeWorkerCredential(_)
            | Command::RewrapSecrets(_)
            | Command::SetPassword(_)
            | Command::SetPool(_)
            | Command::SetRetention(_)
            | Command::SetWorkerKinds(_)
            | Command::SetWorkerOutdated(_)
            | Command::AdjustLease(_)
            | Command::SkipTask(_)
            | Command::StartChild(_)
            | Command::TakeBranch(_)
            | Command::TakeOutputs(_)
            | Command::TakeOverJob(_)
            | Command::UpdateJob(_)
            | Command::RecordCalls(_)
            | Command::StartStep(_)
            | Command::KeepResults(_)
            | Command::ResetCursor(_)
            | Command::DeferTask(_)
            | Command::RecordCondition(_)
            | Command::ExchangeToken(_)
            | Command::UpdateUser(_)
            | Command::ResetClock(_)
            | Command::UpgradeCluster(_)
            | Command::WithdrawWorker(_)
    };
}

pub(super) use plain_command;

fn by_of(command: &mut Command) -> Option<&mut String> {
    Some(match command {
        Command::AbandonJob(abandon) => &mut abandon.by,
        Command::AmendRun(amend) => &mut amend.amendment.by,
        Command::CancelRun(cancel) => &mut cancel.by,
        Command::DecideTask(decide) => &mut decide.by,
        Command::Deploy(deploy) => &mut deploy.head.by,
        Command::PauseRun(pause) => &mut pause.by,
        Command::PauseSchedule(pause) => &mut pause.by,
        Command::PauseWorkflow(pause) => &mut pause.by,
        Command::ResumeRun(resume) => &mut resume.by,
        Command::SetEligibility(set) => &mut set.by,
        Command::StartBackfill(start) => &mut start.word.by,
        Command::SteerBackfill(steer) => &mut steer.word.by,
        Command::StartRun(start) => {
            let start = &mut **start;
            match &mut start.trigger {
                Trigger::Retry { by, .. } => by,
                Trigger::Manual
                | Trigger::ManualAt { .. }
                | Trigger::Import { .. }
                | Trigger::Schedule { .. }
                | Trigger::Backfill { .. }
                | Trigger::Task { .. }
                | Trigger::Event { .. } => &mut start.note.by,
            }
        }
        Command::PutWorkflow(_) | Command::SetBundle(_) | plain_command!() => return None,
    })
}

//! Commands: every way to change the state, one file each.

mod abandon_job;
mod adjust_lease;
mod advance_backfill;
mod advance_clock;
mod advance_schedule;
mod amend_run;
mod assign_task;
mod begin_external_op;
mod begin_wait;
mod begin_worker_shutdown;
mod cancel_run;
mod cancel_worker_shutdown;
mod change_namespace;
mod check_gate;
mod complete_external_op;
mod consume_assets;
mod create_session;
mod create_token;
mod create_user;
mod create_worker_credential;
mod decide_task;
mod defer_task;
mod delete_bundles;
mod delete_pool;
pub(super) mod delete_run;
mod delete_setting;
mod delete_user;
mod delete_workflow;
mod deploy;
mod drop_message;
mod end_lease;
mod exchange_token;
mod expire_runs;
mod fail_task;
mod fire_trigger;
mod forget_namespace;
mod forget_worker;
mod import_assets;
mod keep_results;
mod mint_node_id;
mod note_token_use;
mod pause_run;
mod pause_schedule;
mod pause_workflow;
mod preempt_task;
mod prune_history;
mod put_bundle;
mod put_setting;
mod put_workflow;
mod raise_alert;
mod record_audit;
mod record_calls;
mod record_clock_drift;
mod record_condition;
mod record_delivery;
mod record_lineage;
mod record_overdue;
mod record_rollback;
mod record_settings;
mod refresh_wait;
mod refuse_event;
mod register_with_credential;
mod register_worker;
mod release_task;
pub(super) mod report_task;
mod request_approval;
mod reset_clock;
mod reset_cursor;
mod resolve_date;
mod resume_run;
mod resume_schedule;
mod resume_workflow;
mod revoke_session;
mod revoke_token;
mod revoke_worker_credential;
mod rewrap_secrets;
mod set_backfill_status;
mod set_bundle;
mod set_eligibility;
mod set_password;
mod set_pool;
mod set_retention;
mod set_worker_kinds;
mod set_worker_outdated;
mod set_worker_profile;
mod share_setting;
mod skip_task;
mod start_backfill;
mod start_child;
mod start_run;
mod start_step;
mod take_branch;
mod take_outputs;
mod take_over_job;
mod update_job;
mod update_user;
mod upgrade_cluster;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::Trigger;

pub use super::version::VERSIONS_KEPT_MAX;
pub use crate::types::lineage::LineageBacklog;
pub use abandon_job::AbandonJob;
pub use adjust_lease::AdjustLease;
pub use advance_backfill::AdvanceBackfill;
pub use advance_clock::{AdvanceClock, TIMERS_PER_ENTRY_MAX};
pub use advance_schedule::{AdvanceSchedule, TickDecision};
pub use amend_run::AmendRun;
pub use assign_task::AssignTask;
pub use begin_external_op::BeginExternalOp;
pub use begin_wait::BeginWait;
pub use begin_worker_shutdown::BeginWorkerShutdown;
pub use cancel_run::CancelRun;
pub use cancel_worker_shutdown::CancelWorkerShutdown;
pub use change_namespace::{ChangeNamespace, CollectFiles, NamespaceChange, NamespaceUpdate};
pub use check_gate::CheckGate;
pub use complete_external_op::CompleteExternalOp;
pub use consume_assets::ConsumeAssets;
pub use create_session::{CreateSession, VerifiedLogin};
pub use create_token::CreateToken;
pub use create_user::CreateUser;
pub use create_worker_credential::CreateWorkerCredential;
pub use decide_task::DecideTask;
pub use defer_task::DeferTask;
pub use delete_bundles::DeleteBundles;
pub use delete_pool::DeletePool;
pub use delete_run::DeleteRun;
pub use delete_setting::DeleteSetting;
pub use delete_user::DeleteUser;
pub use delete_workflow::DeleteWorkflow;
pub use deploy::Deploy;
pub use drop_message::DropMessage;
pub use end_lease::EndLease;
pub use exchange_token::ExchangeToken;
pub use expire_runs::ExpireRuns;
pub use fail_task::FailTask;
pub use fire_trigger::FireTrigger;
pub use forget_namespace::ForgetNamespace;
pub use forget_worker::ForgetWorker;
pub use import_assets::ImportAssets;
pub use keep_results::KeepResults;
pub use mint_node_id::MintNodeId;
pub use note_token_use::NoteTokenUse;
pub use pause_run::PauseRun;
pub use pause_schedule::PauseSchedule;
pub use pause_workflow::PauseWorkflow;
pub use preempt_task::PreemptTask;
pub use prune_history::PruneHistory;
pub use put_bundle::PutBundle;
pub use put_setting::PutSetting;
pub use put_workflow::PutWorkflow;
pub use raise_alert::RaiseAlert;
pub use record_audit::RecordAudit;
pub use record_calls::{CallChange, RecordCalls};
pub use record_clock_drift::RecordClockDrift;
pub use record_condition::RecordCondition;
pub use record_delivery::RecordDelivery;
pub use record_lineage::{LINEAGE_BACKLOG_MAX, RecordLineage};
pub use record_overdue::RecordOverdue;
pub use record_rollback::RecordRollback;
pub use record_settings::RecordSettings;
pub use refresh_wait::RefreshWait;
pub use refuse_event::RefuseEvent;
pub use register_with_credential::RegisterWithCredential;
pub use register_worker::RegisterWorker;
pub use release_task::ReleaseTask;
pub use report_task::ReportTask;
pub use request_approval::RequestApproval;
pub use reset_clock::{RESET_MIN, ResetClock};
pub use reset_cursor::ResetCursor;
pub use resolve_date::ResolveDate;
pub use resume_run::ResumeRun;
pub use resume_schedule::ResumeSchedule;
pub use resume_workflow::ResumeWorkflow;
pub use revoke_session::RevokeSession;
pub use revoke_token::RevokeToken;
pub use revoke_worker_credential::RevokeWorkerCredential;
pub use rewrap_secrets::RewrapSecrets;
pub use set_backfill_status::SetBackfillStatus;
pub use set_bundle::SetBundle;
pub use set_eligibility::SetEligibility;
pub use set_password::SetPassword;
pub use set_pool::SetPool;
pub use set_retention::SetRetention;
pub use set_worker_kinds::SetWorkerKinds;
pub use set_worker_outdated::SetWorkerOutdated;
pub use set_worker_profile::SetWorkerProfile;
pub use share_setting::ShareSetting;
pub use skip_task::SkipTask;
pub use start_backfill::{BackfillSegment, StartBackfill};
pub use start_child::{ChildWork, StartChild};
pub use start_run::{PARAMS_BYTES_MAX, ResolvedParams, StartRun, WorkflowSource};
pub use start_step::StartStep;
pub use take_branch::TakeBranch;
pub use take_outputs::TakeOutputs;
pub use take_over_job::TakeOverJob;
pub use update_job::{JobChange, UpdateJob};
pub use update_user::UpdateUser;
pub use upgrade_cluster::UpgradeCluster;

/// A change to the replicated state.
///
/// This enum is append-only: a released variant keeps its position, name, fields and meaning. That
/// is why some variants have a different name from the struct they hold.
#[expect(clippy::large_enum_variant, reason = "the large variant, PutWorkflow, is rare")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// See [`PutWorkflow`].
    PutWorkflow(PutWorkflow),
    /// See [`DeleteWorkflow`].
    DeleteWorkflow(DeleteWorkflow),
    /// See [`StartRun`].
    StartRun(Box<StartRun>),
    /// See [`CancelRun`].
    CancelRun(CancelRun),
    /// See [`AssignTask`].
    AssignTask(AssignTask),
    /// See [`FailTask`].
    FailTask(FailTask),
    /// See [`ReportTask`].
    ReportTask(ReportTask),
    /// See [`RegisterWorker`].
    RegisterWorker(RegisterWorker),
    /// See [`EndLease`].
    EndLease(EndLease),
    /// See [`AdvanceClock`].
    AdvanceClock(AdvanceClock),
    /// See [`PruneHistory`].
    PruneHistory(PruneHistory),
    /// See [`MintNodeId`].
    MintNodeId(MintNodeId),
    /// See [`DecideTask`].
    DecideTask(DecideTask),
    /// See [`SetEligibility`].
    SetEligibility(SetEligibility),
    /// See [`BeginWorkerShutdown`].
    WithdrawWorker(BeginWorkerShutdown),
    /// See [`RecordClockDrift`].
    JudgeClock(RecordClockDrift),
    /// See [`ReleaseTask`].
    PassTask(ReleaseTask),
    /// See [`SkipTask`].
    SkipTask(SkipTask),
    /// See [`TakeBranch`].
    TakeBranch(TakeBranch),
    /// See [`PauseRun`].
    PauseRun(PauseRun),
    /// See [`ResumeRun`].
    ResumeRun(ResumeRun),
    /// See [`PauseWorkflow`].
    PauseWorkflow(PauseWorkflow),
    /// See [`ResumeWorkflow`].
    ResumeWorkflow(ResumeWorkflow),
    /// See [`RequestApproval`].
    AskPerson(RequestApproval),
    /// See [`SetPool`].
    SetPool(SetPool),
    /// See [`DeletePool`].
    DeletePool(DeletePool),
    /// See [`AdvanceSchedule`].
    AdvanceSchedule(Box<AdvanceSchedule>),
    /// See [`PauseSchedule`].
    PauseSchedule(PauseSchedule),
    /// See [`ResumeSchedule`].
    ResumeSchedule(ResumeSchedule),
    /// See [`StartBackfill`].
    StartBackfill(Box<StartBackfill>),
    /// See [`AdvanceBackfill`].
    AdvanceBackfill(AdvanceBackfill),
    /// See [`SetBackfillStatus`].
    SteerBackfill(SetBackfillStatus),
    /// See [`StartChild`].
    StartChild(StartChild),
    /// See [`TakeOutputs`].
    TakeOutputs(TakeOutputs),
    /// See [`PutSetting`].
    PutSetting(PutSetting),
    /// See [`DeleteSetting`].
    DeleteSetting(DeleteSetting),
    /// See [`RewrapSecrets`].
    RewrapSecrets(RewrapSecrets),
    /// See [`RaiseAlert`].
    RaiseAlert(RaiseAlert),
    /// See [`RecordDelivery`].
    RecordDelivery(RecordDelivery),
    /// See [`CreateToken`].
    CreateToken(CreateToken),
    /// See [`RevokeToken`].
    RevokeToken(RevokeToken),
    /// See [`NoteTokenUse`].
    NoteTokenUse(NoteTokenUse),
    /// See [`RecordAudit`].
    NoteDeed(RecordAudit),
    /// See [`BeginWait`].
    BeginWait(BeginWait),
    /// See [`FireTrigger`].
    FireTrigger(FireTrigger),
    /// See [`AmendRun`].
    AmendRun(AmendRun),
    /// See [`DeleteRun`].
    DeleteRun(DeleteRun),
    /// See [`ForgetWorker`].
    ForgetWorker(ForgetWorker),
    /// See [`RefuseEvent`].
    RefuseEvent(RefuseEvent),
    /// See [`CancelWorkerShutdown`].
    ReturnWorker(CancelWorkerShutdown),
    /// See [`BeginExternalOp`].
    BeginDeed(BeginExternalOp),
    /// See [`CompleteExternalOp`].
    EndDeed(CompleteExternalOp),
    /// See [`PreemptTask`].
    PreemptTask(PreemptTask),
    /// See [`UpgradeCluster`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    UpgradeCluster(UpgradeCluster),
    /// See [`PutBundle`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    PutBundle(PutBundle),
    /// See [`DeleteBundles`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    DeleteBundles(DeleteBundles),
    /// See [`DropMessage`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    DropMessage(DropMessage),
    /// See [`CreateWorkerCredential`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    CreateWorkerCredential(CreateWorkerCredential),
    /// See [`RevokeWorkerCredential`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    RevokeWorkerCredential(RevokeWorkerCredential),
    /// See [`RegisterWithCredential`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    RegisterWithCredential(RegisterWithCredential),
    /// See [`CreateUser`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    CreateUser(CreateUser),
    /// See [`UpdateUser`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    UpdateUser(UpdateUser),
    /// See [`SetPassword`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    SetPassword(SetPassword),
    /// See [`DeleteUser`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    DeleteUser(DeleteUser),
    /// See [`CreateSession`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    CreateSession(CreateSession),
    /// See [`RevokeSession`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    RevokeSession(RevokeSession),
    /// See [`SetRetention`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    SetRetention(SetRetention),
    /// See [`SetWorkerKinds`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    SetWorkerKinds(SetWorkerKinds),
    /// See [`UpdateJob`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    UpdateJob(UpdateJob),
    /// See [`TakeOverJob`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    TakeOverJob(TakeOverJob),
    /// See [`AbandonJob`].
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    AbandonJob(AbandonJob),
    /// See [`AdjustLease`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    AdjustLease(AdjustLease),
    /// See [`RefreshWait`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    RefreshWait(RefreshWait),
    /// See [`ExpireRuns`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    ExpireRuns(ExpireRuns),
    /// See [`ResolveDate`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    ResolveDate(ResolveDate),
    /// See [`SetBundle`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    SetBundle(SetBundle),
    /// See [`ChangeNamespace`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    ChangeNamespace(ChangeNamespace),
    /// See [`ForgetNamespace`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    ForgetNamespace(ForgetNamespace),
    /// See [`ShareSetting`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    ShareSetting(ShareSetting),
    /// See [`SetWorkerOutdated`].
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    SetWorkerOutdated(SetWorkerOutdated),
    /// See [`ResetClock`].
    #[serde(serialize_with = "crate::format::since::<4, _, _>")]
    ResetClock(ResetClock),
    /// See [`CheckGate`].
    #[serde(serialize_with = "crate::format::since::<4, _, _>")]
    CheckGate(CheckGate),
    /// See [`RecordSettings`].
    #[serde(serialize_with = "crate::format::since::<4, _, _>")]
    RecordSettings(RecordSettings),
    /// See [`RecordRollback`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    RecordRollback(RecordRollback),
    /// See [`SetWorkerProfile`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    SetWorkerProfile(SetWorkerProfile),
    /// See [`RecordOverdue`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    RecordOverdue(RecordOverdue),
    /// See [`RecordCalls`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    RecordCalls(RecordCalls),
    /// See [`DeferTask`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    DeferTask(DeferTask),
    /// See [`RecordCondition`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    RecordCondition(RecordCondition),
    /// See [`ExchangeToken`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    ExchangeToken(ExchangeToken),
    /// See [`ConsumeAssets`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    ConsumeAssets(ConsumeAssets),
    /// See [`ImportAssets`].
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    ImportAssets(ImportAssets),
    /// See [`StartStep`].
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    StartStep(Box<StartStep>),
    /// See [`Deploy`].
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    Deploy(Box<Deploy>),
    /// See [`KeepResults`].
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    KeepResults(KeepResults),
    /// See [`RecordLineage`].
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    RecordLineage(RecordLineage),
    /// See [`ResetCursor`].
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    ResetCursor(ResetCursor),
}

/// Maximum size of a stored reason in bytes. Reasons are human-readable and stay in memory with
/// their run, so longer ones are truncated.
pub const REASON_BYTES_MAX: usize = 4 * 1024;

/// Truncates a long reason. Rejecting the command instead would lose the event that it reports.
fn truncate_reason(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason
}

impl Command {
    pub(crate) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let is_setting = self.is_setting();
        let changes_shares = matches!(self, Self::ChangeNamespace(_));
        let reply = self.dispatch(state, output)?;
        if changes_shares {
            state.shares.0 = std::mem::take(&mut state.shares.0).rebuilt(state);
        }
        if is_setting {
            output.events.push(Event::Settings);
        }
        Ok(reply)
    }

    /// Whether the command starts a run for an event. Its rejection is not cached, so that the
    /// event can still start the run later.
    pub(crate) fn is_event_start(&self) -> bool {
        let Self::StartRun(start) = self else { return false };
        matches!(start.trigger, Trigger::Event { .. })
    }

    /// Whether the command changes a cluster-wide object, such as a pool, setting or token.
    fn is_setting(&self) -> bool {
        matches!(
            self,
            Self::SetPool(_)
                | Self::DeletePool(_)
                | Self::ChangeNamespace(_)
                | Self::ShareSetting(_)
                | Self::PutSetting(_)
                | Self::DeleteSetting(_)
                | Self::RewrapSecrets(_)
                | Self::RecordDelivery(_)
                | Self::DropMessage(_)
                | Self::CreateToken(_)
                | Self::RevokeToken(_)
                | Self::CreateUser(_)
                | Self::UpdateUser(_)
                | Self::SetPassword(_)
                | Self::DeleteUser(_)
                | Self::CreateSession(_)
                | Self::RevokeSession(_)
                | Self::NoteTokenUse(_)
                | Self::CreateWorkerCredential(_)
                | Self::RevokeWorkerCredential(_)
        )
    }

    fn dispatch(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        match self {
            Self::PutWorkflow(c) => c.apply(state, output),
            Self::SetBundle(c) => c.apply(state, output),
            Self::DeleteWorkflow(c) => c.apply(state, output),
            Self::StartRun(c) => c.apply_once(state, output),
            Self::CancelRun(c) => c.apply(state, output),
            Self::AssignTask(c) => c.apply(state, output),
            Self::FailTask(c) => c.apply(state, output),
            Self::ReportTask(c) => c.apply(state, output),
            Self::RegisterWorker(c) => c.apply(state, output),
            Self::EndLease(c) => c.apply(state, output),
            Self::AdjustLease(c) => c.apply(state, output),
            Self::AdvanceClock(c) => c.apply(state, output),
            Self::ResetClock(c) => c.apply(state, output),
            Self::PruneHistory(c) => c.apply(output),
            Self::MintNodeId(c) => c.apply(state),
            Self::DecideTask(c) => c.apply(state, output),
            Self::SetEligibility(c) => c.apply(state, output),
            Self::WithdrawWorker(c) => c.apply(state, output),
            Self::JudgeClock(c) => c.apply(state, output),
            Self::PassTask(c) => c.apply(state, output),
            Self::SkipTask(c) => c.apply(state, output),
            Self::TakeBranch(c) => c.apply(state, output),
            Self::PauseRun(c) => c.apply(state, output),
            Self::ResumeRun(c) => c.apply(state, output),
            Self::PauseWorkflow(c) => c.apply(state, output),
            Self::ResumeWorkflow(c) => c.apply(state, output),
            Self::AskPerson(c) => c.apply(state, output),
            Self::SetPool(c) => c.apply(state),
            Self::DeletePool(c) => c.apply(state),
            Self::AdvanceSchedule(c) => c.apply(state, output),
            Self::PauseSchedule(c) => c.apply(state, output),
            Self::ResumeSchedule(c) => c.apply(state, output),
            Self::StartBackfill(c) => c.apply(state, output),
            Self::AdvanceBackfill(c) => c.apply(state, output),
            Self::SteerBackfill(c) => c.apply(state, output),
            Self::StartChild(c) => c.apply(state, output),
            Self::TakeOutputs(c) => c.apply(state, output),
            Self::PutSetting(c) => c.apply(state),
            Self::DeleteSetting(c) => c.apply(state),
            Self::ShareSetting(c) => c.apply(state),
            Self::ChangeNamespace(c) => c.apply(state, output),
            Self::RewrapSecrets(c) => c.apply(state),
            Self::RaiseAlert(c) => c.apply(state),
            Self::RecordDelivery(c) => c.apply(state),
            Self::CreateToken(c) => c.apply(state),
            Self::RevokeToken(c) => c.apply(state),
            Self::NoteTokenUse(c) => c.apply(state),
            Self::NoteDeed(_) => Ok(Reply::Done),
            Self::BeginWait(c) => c.apply(state, output),
            Self::RefreshWait(c) => c.apply(state, output),
            Self::CheckGate(c) => c.apply(state, output),
            Self::RecordSettings(c) => c.apply(state),
            Self::RecordRollback(c) => Ok(c.apply(state)),
            Self::RecordLineage(c) => Ok(c.apply(state)),
            Self::RecordOverdue(c) => Ok(c.apply(state, output)),
            Self::SetWorkerProfile(c) => c.apply(state, output),
            Self::ExpireRuns(c) => c.apply(output),
            Self::FireTrigger(c) => c.apply(state, output),
            Self::ConsumeAssets(c) => Ok(c.apply(state, output)),
            Self::ImportAssets(c) => c.apply(state, output),
            Self::AmendRun(c) => c.apply(state, output),
            Self::DeleteRun(c) => c.apply(state, output),
            Self::ForgetNamespace(c) => c.apply(state),
            Self::ForgetWorker(c) => c.apply(state, output),
            Self::RefuseEvent(c) => c.apply(state, output),
            Self::ReturnWorker(c) => c.apply(state, output),
            Self::BeginDeed(c) => c.apply(state),
            Self::EndDeed(c) => c.apply(state),
            Self::PreemptTask(c) => c.apply(state, output),
            Self::UpgradeCluster(c) => c.apply(state, output),
            Self::PutBundle(c) => c.apply(state),
            Self::DeleteBundles(c) => c.apply(state),
            Self::DropMessage(c) => c.apply(state),
            Self::ResolveDate(c) => c.apply(state),
            Self::CreateWorkerCredential(c) => c.apply(state),
            Self::RevokeWorkerCredential(c) => c.apply(state),
            Self::RegisterWithCredential(c) => c.apply(state, output),
            Self::CreateUser(c) => c.apply(state),
            Self::UpdateUser(c) => c.apply(state),
            Self::SetPassword(c) => c.apply(state),
            Self::DeleteUser(c) => c.apply(state),
            Self::CreateSession(c) => c.apply(state),
            Self::RevokeSession(c) => c.apply(state),
            Self::SetRetention(c) => c.apply(state),
            Self::SetWorkerOutdated(c) => c.apply(state, output),
            Self::SetWorkerKinds(c) => c.apply(state, output),
            Self::UpdateJob(c) => c.apply(state, output),
            Self::RecordCondition(c) => Ok(c.apply(state)),
            Self::ExchangeToken(c) => c.apply(state),
            Self::DeferTask(c) => c.apply(state, output),
            Self::RecordCalls(c) => c.apply(state, output),
            Self::StartStep(c) => c.apply(state, output),
            Self::Deploy(c) => c.apply(state, output),
            Self::KeepResults(c) => c.apply(state, output),
            Self::ResetCursor(c) => c.apply(state, output),
            Self::TakeOverJob(c) => c.apply(state, output),
            Self::AbandonJob(c) => c.apply(state, output),
        }
    }
}

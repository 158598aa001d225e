//! Response bodies, shared by the server and the client. Their doc comments become the
//! OpenAPI descriptions.
//!
//! Fields and values are only ever added, and clients ignore those they do not know. Times are RFC
//! 3339. A duration is a string with a unit, with a second field in milliseconds.

mod account;
mod asset;
mod attempt;
mod audit;
mod backfill;
mod bulk;
mod bundle;
mod call;
mod change;
mod channel;
mod child;
mod cluster;
mod condition;
mod connection;
mod copies;
mod cursor;
mod date;
mod demand;
mod dependency_map;
mod dependent;
mod deploy;
mod deploy_record;
mod entry;
mod graph;
mod intervention;
mod job;
mod late_result;
mod log_search;
mod machine;
mod metrics;
mod namespace;
mod number;
mod output;
mod pool;
mod preview;
mod queued;
mod reason;
mod repair;
mod retention;
mod retry_policy;
mod run;
mod schedule;
mod search;
mod serial;
mod setting;
mod tally;
mod task;
mod timeline;
mod token;
mod transition;
mod trend;
mod trigger;
mod upgrade;
mod wait;
mod worker;
mod worker_credential;
mod workflow;
mod workflow_summary;
mod workspace;

pub use account::{NewSession, SessionView, SignInMethods, UserView, read_limit};
pub use asset::{AssetDetails, AssetTask, AssetView, MissingWait, OpenDates, RowCount};
pub use attempt::{AttemptState, AttemptView, LimitKind, StopCause, UsageView};
pub use audit::AuditRecordView;
pub use backfill::{BackfillAccepted, BackfillView, BackfilledView};
pub use bulk::{BulkItem, BulkOutcome, BulkReport};
pub use bundle::{BundleFileView, BundleView};
pub use call::{CallView, CallsView};
pub use change::ChangeView;
pub use channel::{AlertView, Channel, ChannelTested, ChannelView};
pub use child::{CauseView, ChildView, ParentView};
pub use cluster::{
    ClusterView, HistoryDamageView, JoinedView, MemberView, SecretKeyView, VersionView,
};
pub use condition::{ConditionView, is_wrong_clock, rounded as rounded_span};
pub use connection::{Connection, ConnectionView, CredentialsView};
pub use copies::CopiesView;
pub use cursor::CursorView;
pub use date::{DateRunView, DateTaskView, DateView, DayDatesView, StaleInputView};
pub use demand::DemandView;
pub use dependency_map::{DependencyMapView, DependencyView, LatestRunView, MappedWorkflowView};
pub use dependent::DependentView;
pub use deploy::DeployedWorkflow;
pub use deploy_record::{ChangedWorkflowView, DeployResult, DeployView, SettingChangeView};
pub use entry::EntryView;
pub use graph::{EdgeView, GraphView, NodeView};
pub use intervention::{InterventionView, PauseView};
pub use job::{JobState, JobView};
pub use late_result::LateResultView;
pub use log_search::{LogGap, LogMatch, LogSearchView};
pub use machine::{DiskState, MachineView, NamespaceFiles, full_disk_limit, rounded_size};
pub use metrics::MetricsSampleView;
pub use namespace::{GcView, NamespaceView, OwnedObject, ShareView};
pub use number::{DateNumbersView, NumberView};
pub use output::{ArtifactView, LogLine, LogStream};
pub use pool::{HolderView, PoolAccepted, PoolView};
pub use preview::{ColumnView, PreviewKind, PreviewView, PreviewsView};
pub use queued::QueuedView;
pub use reason::{MessagePart, ReasonView};
pub use repair::{
    RepairAction, RepairCause, RepairDateView, RepairPlan, RepairTask, ReusedVersion,
};
pub use retention::{NodeRetentionView, RetentionSpecView, RetentionView, size_text};
pub use retry_policy::RetryView;
pub use run::{
    Accepted, Preview, RetryOfView, RunState, RunStateError, RunView, Started, TaskCounts,
};
pub use schedule::{
    Backlog, Forecast, ScheduleAccepted, ScheduleDefinitionView, ScheduleOutcomeView, ScheduleView,
    ScheduledTimeView, forecast, next_instants, next_of, simulate_catch_up, zone_of,
};
pub use search::{HitView, SearchKind};
pub use serial::SerialView;
pub use setting::{
    Calendar, Content, Environment, EnvironmentDefinition, Secret, SecretTested, SettingView,
    Variable,
};
pub use tally::TaskTally;
pub use task::{DecisionView, TaskState, TaskStateError, TaskView};
pub use timeline::{OverdueView, ReusedItemsView, TriggeredView};
pub use token::{CallerView, NewToken, TokenView};
pub use transition::{Transition, TransitionKey, TransitionView};
pub use trend::{DayView, TrendBucketView, TrendView, decile};
pub use trigger::{EventView, IgnoredEvent, TriggerView};
pub use upgrade::{MemberVersionView, UpgradeView};
pub use wait::PollView;
pub use worker::{DrainView, Isolation, QuarantineView, WorkerAccepted, WorkerState, WorkerView};
pub use worker_credential::{NewWorkerCredential, WorkerCredentialView};
pub use workflow::{
    ConcurrencyView, ForEachView, ParamView, Put, TaskDefinitionView, ValidationResult,
    VersionSummary, WorkflowAccepted, WorkflowView,
};
pub use workflow_summary::{RecentRun, WorkflowSummary};
pub use workspace::{InputView, LimitsView, WorkspaceView};

use quorate_model::DurationMs;

use crate::time::Span;

/// Returns a duration as a string and in milliseconds.
fn text_and_ms(span: Option<DurationMs>) -> (Option<String>, Option<u64>) {
    (span.map(|span| Span(span).to_string()), span.map(|span| span.0))
}

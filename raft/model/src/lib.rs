//! The replicated state machine: what a Quorate cluster *is*, with no I/O.
//!
//! Everything here is a pure function of its arguments. Time, identifiers and placement
//! decisions arrive inside the [`Command`]; nothing is read from the environment. See
//! [`State::apply`] for the contract.

mod alert;
mod backfill;
mod calendar;
mod child;
pub mod command;
mod concern;
mod course;
mod deed;
mod effect;
mod fate;
pub mod format;
mod head_start;
mod id;
mod intervention;
mod invariants;
mod keys;
mod lane;
mod mailbox;
pub mod mutant;
mod obstacle;
pub mod plan;
mod pool;
mod preemption;
mod queue;
mod rejection;
mod revival;
mod rule;
mod run;
mod schedule;
mod secret;
mod setting;
mod settle;
mod state;
mod stored_text;
mod task;
mod token;
mod trigger;
mod version_tag;
mod wait;
mod worker;
pub mod workflow;

pub use alert::{ALERTS_KEPT_MAX, Alert, AlertKind, AlertRule, Notice, Subject};
pub use backfill::{
    BACKFILL_INSTANTS_MAX, BACKFILLS_MAX, Backfill, BackfillStatus, DEPENDENTS_MAX, PARALLEL_MAX,
    PastInstant, Word,
};
pub use calendar::{Calendar, Shift, calendar};
pub use child::{COLLECTED_BYTES_MAX, Child, Items, NESTING_MAX, Parent};
pub use command::{Command, Rejection, Reply};
pub use concern::Concern;
pub use course::Course;
pub use deed::{Asker, Deed, Gist};
pub use effect::{Dispatch, Effect, Event};
pub use format::FormatVersion;
pub use head_start::{Carried, HeadStart, Origin};
pub use id::{
    Attempt, BackfillId, DurationMs, Epoch, FencingToken, Json, LogIndex, MessageId,
    NAME_BYTES_MAX, Name, NameError, RunId, TaskId, UnixMs, WorkerId,
};
pub use intervention::{Act, Amendment, INTERVENTIONS_KEPT_MAX, Intervention, Pause, PauseScope};
pub use keys::{IdempotencyKey, KEY_BYTES_MAX};
pub use lane::{Ahead, QUEUED_RUNS_MAX, Turn};
pub use mailbox::{CHANNELS_MAX, Channel, Mailbox, Message, NOTICES_MAX, Trouble};
pub use obstacle::Obstacle;
pub use pool::Pool;
pub use preemption::Preemption;
pub use queue::Place;
pub use rule::Edge;
pub use run::{Run, RunEnd, RunStatus, RunStop, Trigger};
pub use schedule::{
    Before, MAIN, Next, Pass, Rest, Schedule, ScheduleId, Tick, TickCounts, TickEnd, Upcoming,
};
pub use secret::{KeyId, Sealed, SecretPlace, SecretSlot};
pub use setting::{SETTING_BYTES_MAX, SETTINGS_MAX, Setting, SettingKind, SettingValue, Settings};
pub use state::{Answer, Applied, Entry, Request, Retired, State, Timer};
pub use task::{
    ATTEMPTS_KEPT_MAX, AttemptRecord, Decision, Flight, LOSSES_MAX, Mark, OUTPUT_BYTES_MAX,
    Outcome, Rendered, Ruling, StopReason, Tally, Task, TaskEnd, TaskStatus, Usage, Verdict,
};
pub use token::{PATTERNS_MAX, Role, TOKENS_MAX, Token, TokenDigest, WorkflowPattern};
pub use trigger::{CHAIN_MAX, Refusal, TriggerName, TriggerState};
pub use version_tag::VersionTag;
pub use wait::{Awaited, Progress, STRETCHES_MAX, Sighting, Stretch};
pub use worker::{Containment, Drain, LeaseEnd, Quarantine, Registration, Worker, WorkerStatus};

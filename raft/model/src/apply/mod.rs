//! State transitions: applies committed log entries to the state.
//!
//! [`entry`] is the way in. It checks the idempotency key of each request and runs its [`command`].
//! The other modules hold the consequences that several commands share, and they call each other:
//! the end of an [`attempt`] ends a task, [`propagate`] carries that through the DAG and may end
//! the run, which can end the parent task of a [`child`] run, satisfy a [`wait`], or free a place
//! under a [`concurrency`] limit. All of this happens within the same entry.
//!
//! Every node runs this code and must reach the same state, so these rules hold:
//!
//! - Apply is deterministic. It reads only the state and the entry.
//! - A command validates before it changes anything, so a rejected command has no effect.
//! - Apply stores a [`reason`] as a code and a frozen text, and never stores display text.
//!
//! Apply makes no policy decisions and evaluates no templates or cron patterns. The leader does
//! that in [`plan`](crate::plan) and logs the result. Apply only checks that the result is still
//! valid.

mod alert;
mod alert_outbox;
mod alert_problem;
mod archive;
mod asset;
mod attempt;
mod audit;
mod backfill;
mod capacity;
mod child;
pub(crate) mod command;
mod concurrency;
mod deploy;
pub(crate) mod entry;
mod freshness;
mod gate;
mod import;
mod intervention;
mod job;
mod journal;
mod late_result;
mod namespace;
mod output;
mod preemption;
mod progress;
mod project_files;
mod propagate;
mod quota;
mod reason;
mod rename;
mod reopen;
mod reschedule;
mod restore;
mod schedule;
mod schedule_switch;
mod step;
mod teardown;
mod trigger;
mod turns;
mod verdict;
mod version;
mod wait;
mod writers;

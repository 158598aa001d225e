//! Remote jobs: work that runs on an engine, such as a container runtime, Kubernetes or Spark.
//!
//! ```text
//!   leader ◄── updates ── driver ──► Job ──► engine
//!                           ▲         └────► programs, which the keeper runs
//!                   agent ──┘ controls
//! ```
//! An attempt of such a task is an async task in the agent, not a process. The
//! [`driver`](crate::attempt::driver) runs the same protocol for every [`engine`], and the
//! [`janitor`] removes jobs that no task uses any more.

mod context;
mod docker;
mod engine;
mod hooks;
mod janitor;
mod kubernetes;
mod program;
mod registry;
mod requests;
mod script;
mod settings;
mod spark;
mod sql;
mod ssh;
mod status;
mod submissions;
mod yarn_script;

pub use context::JobContext;
pub(crate) use context::Stream;
pub(super) use context::{Mark, Services};
pub(super) use docker::WORK as CONTAINER_WORK;
pub use engine::{End, Engine, Fault, Found, Handle, Job, Listed, Traits};
pub(super) use janitor::{Chore, Janitor, JanitorHandle, Leftover};
pub(super) use program::{Launch, ProgramOrder, Started};
pub(crate) use program::{Program, ProgramExit, Ran, Running};
pub(super) use registry::{advertised, built_in};
pub(super) use requests::Requests;
pub(crate) use script::Reports;
pub use settings::Settings;
pub(crate) use settings::Site;
pub(super) use spark::{spark_driver, starts_spark_driver};
pub(crate) use submissions::{SHUTDOWN_PATIENCE, Submission, Submissions};
pub(super) use yarn_script::YarnScript;

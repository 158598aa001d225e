//! Client mode, in which the driver runs on the worker.
//!
//! The driver is a local attempt, like a script: a restarted agent adopts it, and its result
//! survives the agent. Its job stays reserved, so nobody looks for it after a loss. The executors
//! exit when they lose the driver.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::JobPhase;
use quorate_model::workflow::WorkKind;
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::messages::StartTask;
use serde_json::Value;

use super::launcher::{installation_command, options, properties_path};
use super::spec::Spec;
use crate::remote::{End, Fault, Found, Handle, Job, Mark, Traits};
use crate::task::{Context, Invocation};
use crate::workspace::AttemptDir;

/// Carries the secret properties to `installation.sh`.
const HIDDEN: &str = "QUORATE_SPARK_PROPERTIES";

const GONE: &str = "the driver ended with the attempt that ran it";

/// Returns whether a request starts a new driver in client mode.
pub(crate) fn starts_spark_driver(start: &StartTask, attempts: &Path) -> bool {
    let dispatch = &start.dispatch;
    let place = || AttemptDir::of(attempts, dispatch.task, dispatch.attempt);
    WorkKind::Spark.is(start.kind.as_str())
        && start.job.as_ref().is_some_and(|it| it.phase == JobPhase::Reserved && it.stop.is_none())
        && start.params.value()["deploy_mode"] != "cluster"
        && !Mark::Engaged.path(&place(), dispatch).exists()
}

/// Builds the invocation of such a driver.
///
/// # Errors
///
/// A human-readable reason if the parameters are invalid.
pub(crate) fn spark_driver(
    params: &Value,
    has_secret_in_params: bool,
    masks: &Masks,
    context: &Context<'_>,
) -> Result<Invocation, String> {
    let spec = Spec::read(params)?;
    spec.check_secrets(has_secret_in_params, masks)?;
    spec.check_arguments(masks)?;
    let target = properties_path(context.workspace);
    let defaults = spec.properties_file.as_deref().unwrap_or_default();
    let (options, hidden) = options(&spec, (&spec.master, "client"), &spec.conf, masks, &target);
    let mut argv = installation_command(&["driver", &target, defaults]);
    argv[0] = context.find_program(&argv[0])?;
    argv.extend(options.into_iter().chain(spec.application()));
    let inputs = Some(vec![(HIDDEN.to_owned(), hidden)]);
    Ok(Invocation { argv, script: None, printed: None, takes_spec: false, inputs })
}

/// A driver that a worker of release 0.2.0 ran as a job. It has ended with that worker's agent.
pub(super) struct FormerDriver;

#[async_trait]
impl Job for FormerDriver {
    fn traits(&self) -> Traits {
        Traits::default()
    }

    async fn find(&mut self, _: Option<&Handle>) -> Result<Found, String> {
        Ok(Found::Gone(GONE.to_owned()))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        Err(Fault::Refused(GONE.to_owned()))
    }

    async fn follow(&mut self, _: &Handle) -> Result<End, String> {
        Ok(End::Lost(GONE.to_owned()))
    }

    async fn cancel(&mut self, _: &Handle, _: Duration) -> Result<End, String> {
        Ok(End::Stopped)
    }
}

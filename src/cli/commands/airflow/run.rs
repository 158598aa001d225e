//! `airflow run`: prepares the workflows for a temporary node.

use std::collections::BTreeMap;

use super::folder::{FolderArgs, Request};
use super::settings::{ExportArgs, Exports};
use crate::commands::workflows::settings::Declarations;
use crate::session::document::Document;
use crate::session::exit::{Exit, Failure};
use crate::session::params::ParamArgs;
use crate::session::project::LocalWorkflow;

/// The surroundings of a DAG in a local run.
pub struct LocalDags {
    /// All accepted DAGs of the folder, which tasks may trigger.
    pub workflows: Vec<LocalWorkflow>,
    /// The environment variables of tasks.
    pub env: BTreeMap<String, String>,
    /// The settings from export files and `--var`, which override those of the project file.
    pub exports: Exports,
}

impl LocalDags {
    /// Parses the folder. Also returns the workflow of the DAG `id`.
    ///
    /// # Errors
    ///
    /// Fails if that DAG is missing or refused.
    pub fn load(
        args: &FolderArgs,
        id: &str,
        params: &ParamArgs,
        files: &ExportArgs,
        declared: &Declarations,
    ) -> anyhow::Result<(Document, LocalWorkflow, Self)> {
        let mut exports = files.read(&args.python())?;
        exports.warn_about_overrides(declared);
        for (name, value) in &params.vars {
            let name = quorate_spec::check_identifier(name).map_err(anyhow::Error::msg)?;
            exports.set_variable(name, value);
        }
        let (settings, declared) = (vec![exports.snapshot()], exports.over(declared.variables()));
        let (dir, env) = (args.dir()?, params.env()?);
        let mut folder =
            args.parse(&Request { command: "run", env, settings, declared, ..Request::default() })?;
        let others = folder.choose(&[id.to_owned()], dir)?;
        folder.report(dir);
        let own = folder.dags.pop().and_then(|dag| dag.accepted).filter(|_| !folder.is_refused());
        let (document, workflow) =
            own.ok_or_else(|| Failure::new(Exit::Error, format!("DAG {id} is refused")))?;
        let others = others.into_iter().filter_map(|dag| Some(dag.accepted?.1));
        let workflows = others.chain([workflow.clone()]).collect();
        Ok((document, workflow, Self { workflows, env: folder.local_env, exports }))
    }
}

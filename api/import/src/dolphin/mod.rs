//! Converts DolphinScheduler workflows.
//!
//! Readers fill an [`Installation`]. The catalog then names all workflows and resolves the
//! references between them, and each workflow is converted by itself, task by task. A task type
//! reads its parameters through `Fields`, so that a field which no converter reads is reported.

mod branch;
mod catalog;
mod context;
mod datax;
mod fields;
mod graph;
mod http;
mod javascript;
mod kubernetes;
mod link;
mod model;
mod read;
mod release;
mod scope;
mod script;
mod shell;
mod spark;
mod sql;
mod sql_output;
mod sql_text;
mod sql_value;
mod sqoop;
mod task;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod tools;
mod workflow;

pub(crate) use model::{
    DataSource, Environment, Installation, Param, Resource, Schedule, Task, TaskGroup, Workflow,
};
pub(crate) use read::{read, read_schedule};
pub use release::DolphinVersion;

use crate::output::Output;

/// Converts all workflows. Calls `progress` once for each.
pub(crate) fn convert(
    installation: &Installation,
    output: &mut Output,
    progress: &mut dyn FnMut(),
) {
    let catalog = catalog::Catalog::new(installation, &mut output.workflows);
    let mut shared = context::Shared::new(installation);
    for entry in &catalog.entries {
        match workflow::convert(&catalog, entry, &mut shared) {
            Ok(draft) => output.drafts.push(draft),
            Err(reason) => {
                let Workflow { source, name, .. } = entry.workflow;
                output.problem(source, format!("cannot import the workflow {name:?}: {reason}"));
            }
        }
        (0..=entry.copies.len()).for_each(|_| progress());
    }
    let environments = shared.environments.into_values();
    output.environments.extend(environments.map(|(name, definition, _)| (name, definition)));
    output.pools.extend(shared.pools.into_values());
    output.channels.extend(shared.channels);
}

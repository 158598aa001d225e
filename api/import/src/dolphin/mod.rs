//! Converts DolphinScheduler workflows.
//!
//! Readers fill an [`Installation`]. The catalog then names all workflows and resolves the
//! references between them, and each workflow is converted by itself, task by task. A task type
//! reads its parameters through `Fields`, so that a field which no converter reads is reported.

mod alert;
mod arguments;
mod branch;
mod catalog;
mod context;
mod datax;
mod environment;
mod fields;
mod graph;
mod hazard;
mod http;
mod javascript;
mod kubernetes;
mod launcher;
mod link;
pub mod live;
mod mail;
mod model;
mod project;
mod read;
mod release;
mod scope;
mod script;
mod shape;
mod shell;
mod source;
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
mod tools;
mod upstream;
mod vault;
mod workflow;

pub(crate) use model::{
    AlertInstance, DataSource, Environment, Installation, Param, Resource, Schedule, Task,
    TaskGroup, Workflow,
};
pub(crate) use read::{read, read_schedule};
pub use release::DolphinVersion;

use std::collections::BTreeMap;

use crate::output::{File, Output};
use crate::settings::full_name;

/// Lists the schedules that were online, for the cut-over: project code, schedule id and workflow.
const SCHEDULES_FILE: &str = "schedules.tsv";

/// Converts all workflows. Calls `progress` once for each.
pub(crate) fn convert(
    installation: &Installation,
    output: &mut Output,
    progress: &mut dyn FnMut(),
) {
    let catalog = catalog::Catalog::new(installation, &mut output.workflows);
    let (mut homes, mut online) = (BTreeMap::new(), String::new());
    for entry in catalog.entries.iter().filter(|entry| entry.workflow.stored_as.is_none()) {
        let shared =
            homes.entry(entry.home.as_str()).or_insert_with(|| context::Shared::new(installation));
        match workflow::convert(&catalog, entry, shared) {
            Ok(draft) => {
                let Workflow { schedule, project_code, .. } = entry.workflow;
                if let Some(Schedule { id, offline: false, .. }) = schedule
                    && [id, project_code].iter().all(|it| it.parse::<u64>().is_ok())
                    && draft.document.get("schedule").is_some()
                {
                    let name = full_name(
                        installation.namespace.as_ref().unwrap_or(&entry.home),
                        &entry.name,
                    );
                    online.push_str(&format!("{project_code}\t{id}\t{name}\n"));
                }
                output.drafts.push(draft);
            }
            Err(reason) => {
                let Workflow { source, name, .. } = entry.workflow;
                output.problem(source, format!("cannot import the workflow {name:?}: {reason}"));
            }
        }
        (0..=entry.copies.len()).for_each(|_| progress());
    }
    project::declare(installation, homes, output);
    if installation.server.is_some() && !online.is_empty() {
        output.files.insert(SCHEDULES_FILE.to_owned(), File::new(online));
    }
}

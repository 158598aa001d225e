//! The assets that a workflow produces, and those that it reads by date.
//!
//! An asset has the dates of the task that produces it. A wait or a trigger on an asset is therefore
//! bound to that task before it is stored, and then works like any other.

use serde::{Deserialize, Serialize};

use super::{Action, Definition, EventSource, Node, Term, Wait};
use crate::types::id::Name;
use crate::types::namespace::Namespace;

/// The place where an asset is stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Address {
    /// A table or a view.
    Table {
        /// As in a `sql` task.
        connection: String,
        /// As in SQL.
        table: String,
    },
    /// An absolute path, or a URL such as `s3://bucket/key`.
    Path(String),
}

/// A wait or a trigger on an asset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AssetRead<'a> {
    /// The asset's name in its namespace.
    pub asset: &'a str,
    /// The producer's workflow. Until the read is bound, only its namespace counts.
    pub workflow: &'a Name,
    /// The producing task, once the read is bound.
    pub task: Option<&'a Name>,
    /// The waiting task, or `None` for a trigger.
    pub reader: Option<&'a Name>,
}

impl AssetRead<'_> {
    /// Returns the asset's name as a file in `namespace` writes it.
    #[must_use]
    pub fn name_in(&self, namespace: &Namespace) -> String {
        let Self { asset, workflow, .. } = self;
        if workflow.is_in(namespace) {
            (*asset).to_owned()
        } else {
            format!("{}::{asset}", workflow.namespace())
        }
    }
}

impl Definition {
    /// Returns the waits and triggers on assets.
    pub fn asset_reads(&self) -> impl Iterator<Item = AssetRead<'_>> {
        let waits = self.tasks.iter().flat_map(|task| {
            task.action.wait().into_iter().flat_map(Wait::dependencies).filter_map(|it| {
                let (asset, reader) = (it.asset.as_deref()?, Some(&task.id));
                Some(AssetRead { asset, workflow: &it.workflow, task: it.task.as_ref(), reader })
            })
        });
        waits.chain(self.triggers.iter().filter_map(|it| {
            let (asset, workflow) = (it.asset.as_deref()?, it.source.upstreams().first()?);
            Some(AssetRead { asset, workflow, task: it.task.as_ref(), reader: None })
        }))
    }

    /// Binds each wait and trigger on an asset to the workflow and the task that `find` returns.
    pub fn bind_assets(&mut self, find: impl Fn(&Namespace, &str) -> Option<(Name, Name)>) {
        let bind = |asset: Option<&str>, workflow: &mut Name, task: &mut Option<Name>| {
            if let Some(found) = asset.and_then(|asset| find(&workflow.namespace(), asset)) {
                (*workflow, *task) = (found.0, Some(found.1));
            }
        };
        for task in &mut self.tasks {
            let Action::Wait(wait) = &mut task.action else { continue };
            for node in &mut wait.condition {
                if let Node::Term(Term::Runs(it)) = node {
                    bind(it.asset.as_deref(), &mut it.workflow, &mut it.task);
                }
            }
        }
        for trigger in &mut self.triggers {
            if let EventSource::Runs { workflow, .. } = &mut trigger.source {
                bind(trigger.asset.as_deref(), workflow, &mut trigger.task.0);
            }
        }
    }

    /// Returns each outlet that has dates, with its task. A hook belongs to no date.
    pub fn outlets(&self) -> impl Iterator<Item = (&str, &Name)> {
        let tasks = self.tasks.iter().filter(|task| task.hook.is_none());
        tasks.flat_map(|task| task.outlets.iter().map(|asset| (asset.as_str(), &task.id)))
    }
}

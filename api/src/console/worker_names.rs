//! Resolves worker ids to names, so that pages name a worker as the CLI does.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use quorate_model::WorkerId;
use quorate_wire::view::WorkerView;

use crate::console::context::PageContext;

/// The names of the workers that a page mentions.
#[derive(Debug)]
pub(crate) struct WorkerNames(BTreeMap<WorkerId, String>);

impl WorkerNames {
    /// Looks up the workers. A failed lookup is ignored, because a run can outlive its workers.
    pub(crate) async fn fetch(context: &PageContext, ids: BTreeSet<WorkerId>) -> Self {
        let mut names = BTreeMap::new();
        for id in ids {
            let path = format!("/v1/workers/{}", id.0);
            let worker: Result<WorkerView, _> = context.get(&path, &[]).await;
            names.extend(worker.ok().map(|worker| (id, worker.name.to_string())));
        }
        Self(names)
    }

    /// Returns the name of the worker with this number, or its id if the name is unknown.
    pub(crate) fn name(&self, number: impl Borrow<u64>) -> String {
        let id = WorkerId(*number.borrow());
        self.0.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

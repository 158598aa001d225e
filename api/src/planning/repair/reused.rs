//! Says which versions have made the results that a plan reuses, and what has changed since.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::workflow::Definition;
use quorate_model::{BundleId, KeptTasks};
use quorate_wire::view::ReusedVersion;
use tokio::runtime::Handle;

use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most changed files that a plan names for a version.
const FILES_MAX: usize = 20;

/// The changed files between the pairs of bundles that were compared.
#[derive(Default)]
pub(super) struct Comparisons(BTreeMap<[Option<BundleId>; 2], Option<Vec<String>>>);

impl Comparisons {
    /// Describes the results that a run of `latest` reuses. Blocks.
    pub(super) fn versions(
        &mut self,
        app: &AppState,
        latest: &Definition,
        kept: &KeptTasks,
    ) -> Result<Vec<ReusedVersion>, ApiError> {
        let mut all = BTreeMap::new();
        for (&run, tasks) in kept.reused.iter().chain(&kept.resumed) {
            let Some(old) = app.run(run)? else { continue };
            let bundles = [*old.definition.bundle, *latest.bundle];
            let found = all.entry(old.run.version).or_insert_with(|| ReusedVersion {
                version: old.run.version,
                tasks: Vec::new(),
                is_source_changed: old.definition.source != latest.source,
                changed_files: self
                    .0
                    .entry(bundles)
                    .or_insert_with(|| compare(app, bundles))
                    .clone(),
            });
            found.tasks.extend(tasks.iter().map(|&at| latest.tasks[at as usize].id.clone()));
        }
        Ok(all.into_values().collect())
    }
}

fn compare(app: &AppState, [old, new]: [Option<BundleId>; 2]) -> Option<Vec<String>> {
    let files = |id: Option<BundleId>| {
        let Some(id) = id.filter(|_| old != new) else { return Some(BTreeSet::new()) };
        let bundle = Handle::current().block_on(app.bundles.open(&*app.backend, id)).ok()?;
        Some(bundle.files.iter().map(|it| (it.path.clone(), it.sha256)).collect())
    };
    let (old, new) = (files(old)?, files(new)?);
    let paths: BTreeSet<_> = old.symmetric_difference(&new).map(|(path, _)| path).collect();
    Some(paths.into_iter().take(FILES_MAX).cloned().collect())
}

//! Finds the stored workflow that each file continues, which may have another name.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::Client;
use quorate_model::{Name, Renames};
use quorate_spec::Warning;
use quorate_wire::diff::diff;
use quorate_wire::view::{DeployedWorkflow, WorkflowSummary, WorkflowView};

use super::deploy::look_up;
use crate::session::accepted::Mistakes;
use crate::session::project::LocalWorkflow;

/// The most workflows whose files are gone that are compared with the new ones.
const COMPARED_MAX: usize = 100;

/// Looks up the stored workflows, by the names in their files. Also replaces former names in the
/// compiled files, as the cluster will.
pub(super) async fn stored(
    client: &Client,
    workflows: &mut [LocalWorkflow],
) -> anyhow::Result<BTreeMap<Name, DeployedWorkflow>> {
    let names: BTreeSet<Name> = workflows.iter().map(|it| it.parsed.name.clone()).collect();
    let former = workflows.iter().flat_map(|it| &it.parsed.definition.renamed_from.0);
    let all = look_up(client, BTreeSet::from_iter(names.iter().chain(former))).await?;
    let known = all
        .values()
        .flat_map(|it| it.former_names.iter().chain([&it.name]).map(move |name| (name, it)));
    let (known, mut stored) = (BTreeMap::from_iter(known), BTreeMap::new());
    for LocalWorkflow { parsed, source, .. } in &*workflows {
        // A copy of a file may still have the key that has renamed the original.
        let declared = parsed.definition.renamed_from.as_ref().and_then(|it| all.get(it));
        // A reverted commit brings the former name back, in place of the current one.
        let is_reverted = |it: &&DeployedWorkflow| {
            let is_replaced =
                |file: &String| source.file.as_ref() == Some(file) || source.lacks(file);
            it.project == source.project && it.file.as_ref().is_some_and(is_replaced)
        };
        let renamed = declared.or_else(|| known.get(&parsed.name).copied().filter(is_reverted));
        let found =
            all.get(&parsed.name).or_else(|| renamed.filter(|it| !names.contains(&it.name)));
        stored.extend(found.map(|it| (parsed.name.clone(), it.clone())));
    }
    let pairs = stored.iter().flat_map(|(name, it)| {
        let former = it.former_names.iter().chain([&it.name]).filter(move |it| *it != name);
        former.map(move |it| (it.clone(), name.clone()))
    });
    let renames: Renames = pairs.collect();
    for parsed in workflows.iter_mut().map(|it| &mut it.parsed) {
        if let Some(followed) = renames.follow(&parsed.name, &parsed.definition) {
            parsed.definition = followed;
        }
    }
    Ok(stored)
}

/// Stops if a new workflow takes the place of one of the `others`. Both would run, or the new one
/// would lack the dates and the pause of the old.
pub(super) async fn check_undeclared(
    client: &Client,
    new: &[&LocalWorkflow],
    others: &[WorkflowSummary],
) -> anyhow::Result<()> {
    let (mut mistakes, mut compared) = (Mistakes::default(), 0);
    for old in others {
        let Some(file) = &old.file else { continue };
        let alike = || new.iter().filter(|it| it.source.project == old.project);
        let in_file = alike().find(|it| it.source.file.as_ref() == Some(file));
        let is_gone =
            || compared < COMPARED_MAX && alike().next().is_some_and(|it| it.source.lacks(file));
        if in_file.is_none() && !is_gone() {
            continue;
        }
        compared += 1;
        let view = client.workflow(old.name.as_str()).await?;
        // A script may write one workflow after the other to the same scratch file.
        let in_file = in_file.filter(|it| {
            let is_kept = !it.source.base.as_os_str().is_empty() || file.contains(".quorate.");
            is_kept && it.parsed.definition.named_workflows().all(|used| *used != old.name)
        });
        let is_moved = |it: &&&LocalWorkflow| it.source.lacks(file) && does_the_same(&view, it);
        let successor = in_file.or_else(|| alike().find(is_moved));
        if let Some(new) = successor.filter(|_| view.schedules.len() + view.triggers.len() > 0) {
            let (name, old) = (&new.parsed.name, &old.name);
            let line = format!(
                "{name} takes the place of {old}, but would not continue it; add `renamed_from: {}` \
                 to {name}, or first delete {old}",
                old.local_str()
            );
            mistakes.add(name, Warning::UndeclaredRename, line);
        }
    }
    Ok(mistakes.refuse()?)
}

/// Whether a file starts the same tasks at the same times as a stored workflow. The id of an only
/// task says nothing, so its content is compared.
fn does_the_same(stored: &WorkflowView, local: &LocalWorkflow) -> bool {
    let tasks = &local.parsed.definition.tasks;
    let is_relevant = |path: &str| {
        path.starts_with("schedules")
            || path.starts_with("triggers")
            || tasks.len() == 1 && path.starts_with("tasks")
    };
    stored.tasks.iter().map(|it| &it.id).eq(tasks.iter().map(|it| &it.id))
        && !diff(stored, &WorkflowView::draft(&local.parsed)).iter().any(|it| is_relevant(&it.path))
}

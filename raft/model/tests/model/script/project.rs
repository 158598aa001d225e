//! The verbs for bundles, workspaces and unsaved runs.

use std::collections::BTreeMap;

use quorate_model::command::{DeleteBundles, PutBundle, SetBundle, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::{
    BundleId, Command, DurationMs, Name, Request, TaskId, TaskProject, UnixMs, plan,
};

use super::propose::{Args, next, required, take};
use super::{Outcome, Script};
use crate::notation;

/// Returns the id of the bundle with this number.
pub(crate) fn bundle_id(number: u32) -> BundleId {
    let mut id = [0xbb; 32];
    id[28..].copy_from_slice(&number.to_be_bytes());
    BundleId(id)
}

/// Replaces the ids of the first bundles with `#1`, `#2` and so on.
pub(super) fn shorten(text: String) -> String {
    (1..10).fold(text, |text, at| text.replace(&bundle_id(at).to_string(), &format!("#{at}")))
}

/// Parses `bundle=NUMBER`.
pub(super) fn bundle(args: &mut Args<'_>) -> Outcome<Since<2, Option<BundleId>>> {
    Ok(Since(take(args, "bundle")?.map(bundle_id)))
}

/// Parses the options of an inline workflow: `bundle=NUMBER` and `save=false`.
pub(super) fn inline(name: Name, line: &str, args: &mut Args<'_>) -> Outcome<WorkflowSource> {
    let mut definition = notation::workflow(line)?;
    definition.bundle = bundle(args)?;
    Ok(match take(args, "save")? {
        Some(false) => WorkflowSource::Unsaved { name, definition },
        Some(true) | None => WorkflowSource::Inline { name, definition },
    })
}

/// Parses `upload NUMBER [bytes=N]`.
pub(super) fn upload(args: &mut Args<'_>) -> Outcome<PutBundle> {
    let id = bundle_id(next(args, "bundle")?);
    Ok(PutBundle {
        id,
        bytes: take(args, "bytes")?.unwrap_or(1_024),
        files: 1,
        uploader: Default::default(),
    })
}

/// Parses `set_bundle WORKFLOW VERSION NUMBER`.
pub(super) fn set_bundle(args: &mut Args<'_>) -> Outcome<SetBundle> {
    let (name, expected) = (next(args, "workflow")?, next::<u32>(args, "version")?.into());
    Ok(SetBundle {
        name,
        expected,
        bundle: bundle_id(next(args, "bundle")?),
        commit: Default::default(),
    })
}

/// Parses `uploads COUNT`. `repeat` would parse a line for each, which is too slow at the limit.
pub(super) fn uploads(args: &mut Args<'_>) -> Outcome<Vec<Request>> {
    let upload = |at| {
        Command::PutBundle(PutBundle {
            id: bundle_id(at),
            bytes: 1,
            files: 1,
            uploader: Default::default(),
        })
    };
    Ok((1..=next::<u32>(args, "count")?).map(upload).map(Request::from).collect())
}

/// Parses `collect NUMBER... [unused_since=MS]`.
pub(super) fn collect(args: &mut Args<'_>, now: UnixMs) -> Outcome<DeleteBundles> {
    let unused_since = take(args, "unused_since")?.map_or(now, UnixMs);
    let numbers = std::iter::from_fn(|| args.next_pos()).map(|at| at.parse().map(bundle_id));
    Ok(DeleteBundles { ids: numbers.collect::<Result<_, _>>()?, unused_since })
}

impl Script {
    /// Answers a verb that inspects the state.
    pub(super) fn show_project(&self, verb: &str, args: &mut Args<'_>) -> Outcome<String> {
        let state = &self.replicas.state;
        let lines: Vec<String> = match verb {
            "bundles" => self.bundle_lines(),
            "unused" => {
                let planned = plan::unused_bundles(state, self.now, DurationMs(next(args, "ms")?));
                let line = |DeleteBundles { ids, unused_since }| {
                    let ids: Vec<String> = ids.iter().map(BundleId::to_string).collect();
                    format!("{} since {unused_since}", ids.join(" "))
                };
                planned.map(line).into_iter().collect()
            }
            "project" => vec![self.project_line(self.names.task(required(args, "task")?)?)?],
            "intervals" => {
                let runs: BTreeMap<_, _> =
                    state.runs().iter().map(|(id, run)| (run.logical_time, (id, run))).collect();
                let lines = runs.into_iter();
                lines
                    .map(|(at, (id, run))| format!("{id} from {} to {at}", run.data_since()))
                    .collect()
            }
            _ => {
                let users = state.users_of(&next(args, "workflow")?).into_iter();
                users.map(|(name, how)| format!("{name} {how} it")).collect()
            }
        };
        Ok(if lines.is_empty() { "nothing\n".to_owned() } else { lines.join("\n") + "\n" })
    }

    fn bundle_lines(&self) -> Vec<String> {
        let in_use = self.replicas.state.bundles_in_use();
        let lines = self.replicas.state.bundles().iter().map(|(id, found)| {
            let used = found
                .last_used
                .map_or_else(|| "never used".to_owned(), |at| format!("used at {at}"));
            let in_use = if in_use.contains(id) { ", in use" } else { "" };
            format!("{id}: {} bytes, uploaded at {}, {used}{in_use}", found.bytes, found.created_at)
        });
        lines.collect()
    }

    fn project_line(&self, task: TaskId) -> Outcome<String> {
        let state = &self.replicas.state;
        let TaskProject { bundle, workspace, owner } = state.task_project(task)?;
        let bundle = bundle.map_or_else(|| "no bundle".to_owned(), |id| format!("bundle {id}"));
        let workdir = workspace.and_then(|found| found.workdir.as_ref());
        let workdir = workdir.map(|folder| format!(", in {folder}")).unwrap_or_default();
        let inputs = workspace.iter().flat_map(|found| &found.inputs);
        let inputs: String = inputs
            .map(|input| format!(", takes {}", TaskId { index: input.task, ..owner }))
            .collect();
        let taken = if state.are_artifacts_taken(task) { ", is taken" } else { "" };
        Ok(format!("{task}: {bundle}{workdir}{inputs}{taken}"))
    }
}

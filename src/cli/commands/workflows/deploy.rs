//! Stores the workflows of `apply` in batches, and sends only the files that changed.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use quorate_client::{Client, Error};
use quorate_model::{BundleId, Name};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{BULK_WORKFLOWS_MAX, NextVersion};
use quorate_wire::view::{DeployedWorkflow, Put};

use super::notices::warn_about_removals;
use crate::render::stdio::{eprint_issue, eprint_line, eprint_note};
use crate::session::project::LocalWorkflow;
use crate::session::{parallel, transfer};

/// The most source text in a batch. Escaped as JSON, it still fits in a request.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// How many lookups are in flight. Each keeps one core of the server busy.
const LOOKUPS_MAX: usize = 2;

/// How many progress lines are printed at most if stderr is not a terminal.
const PROGRESS_LINES: usize = 10;

/// A workflow to store.
pub(super) struct Step<'a> {
    pub(super) local: &'a LocalWorkflow,
    pub(super) before: Option<&'a DeployedWorkflow>,
    pub(super) bundle: Option<BundleId>,
    pub(super) commit: Option<String>,
}

impl Step<'_> {
    fn source(&self) -> &str {
        &self.local.parsed.definition.source
    }

    fn version_before(&self) -> u32 {
        self.before.map_or(0, |before| before.version)
    }

    /// Predicts the result of storing the workflow.
    pub(super) fn preview(&self) -> Put {
        warn_about_removals(&self.local.parsed, self.before);
        let changed =
            !self.before.is_some_and(|it| it.bundle == self.bundle && it.has_source(self.source()));
        let version = self.version_before().saturating_add(changed.into());
        Put { name: self.local.parsed.name.clone(), version, changed, warnings: Vec::new() }
    }

    /// Compares compiled definitions, because the same file compiles differently after a change to
    /// a SQL file or a template.
    fn change(&self) -> NextVersion {
        let keep_definition = self.before.is_some_and(|before| {
            before.bundle.is_some() == self.bundle.is_some()
                && before.has_definition(&self.local.parsed.definition)
        });
        NextVersion {
            name: self.local.parsed.name.clone(),
            expected_version: self.version_before(),
            expected_index: self.before.map(|before| before.index),
            source: (!keep_definition).then(|| self.source().to_owned()),
            keep_definition,
            bundle: self.bundle,
            commit: self.commit.clone(),
        }
    }
}

/// Looks up the latest versions of those workflows that exist.
pub(super) async fn look_up(
    client: &Client,
    workflows: &[LocalWorkflow],
) -> Result<BTreeMap<Name, DeployedWorkflow>, Error> {
    let (bar, mut stored) = (transfer::items("comparing", workflows.len()), Vec::new());
    let batches: Vec<_> = workflows.chunks(BULK_WORKFLOWS_MAX).collect();
    let names = |batch: &&[LocalWorkflow]| batch.iter().map(|it| it.parsed.name.clone()).collect();
    let requests: Vec<_> = batches.iter().map(|it| client.deployed_workflows(names(it))).collect();
    let mut answers = stream::iter(requests).buffered(LOOKUPS_MAX);
    for batch in batches {
        let Some(answer) = answers.next().await else { break };
        stored.extend(answer?);
        bar.inc(batch.len() as u64);
    }
    Ok(stored.into_iter().map(|found| (found.name.clone(), found)).collect())
}

/// Stores the workflows, and stops at the first batch that fails.
pub(super) async fn store(client: &Client, steps: &[Step<'_>]) -> Result<Vec<Put>, Error> {
    let (total, mut done) = (steps.len(), Vec::new());
    let bar = transfer::items("applying", total);
    let mut changes = parallel::map(steps, Step::change).peekable();
    while let Some(first) = changes.next() {
        let (start, mut bytes, mut batch) = (done.len(), size(&first), vec![first]);
        while batch.len() < BULK_WORKFLOWS_MAX
            && let Some(next) = changes.next_if(|next| bytes + size(next) <= BATCH_BYTES_MAX)
        {
            bytes += size(&next);
            batch.push(next);
        }
        let steps = &steps[start..start + batch.len()];
        bar.suspend(|| {
            for step in steps {
                warn_about_removals(&step.local.parsed, step.before);
            }
        });
        if let Err(error) = store_batch(client, steps, batch, &mut done).await {
            bar.finish_and_clear();
            if !done.is_empty() {
                eprint_note(format_args!(
                    "the first {} of {total} workflows were applied; apply again to finish",
                    done.len()
                ));
            }
            return Err(error);
        }
        bar.set_position(done.len() as u64);
        let is_due = done.len() * PROGRESS_LINES / total > start * PROGRESS_LINES / total;
        if is_due && bar.is_hidden() && total > transfer::FEW_ITEMS {
            eprint_line(format_args!("applied {} of {total} workflows", done.len()));
        }
    }
    Ok(done)
}

/// Prints the days to which the new versions give no run, or two. Only the cluster knows them, so a
/// dry run asks it to validate each changed workflow that has a schedule.
pub(super) async fn warn_about_moved_days(
    client: &Client,
    steps: &[Step<'_>],
    results: &[Put],
    is_dry: bool,
) {
    let is_about_day = |issue: &&ValidationIssue| {
        matches!(issue.warning(), Some(Warning::DayWithoutRun | Warning::DayWithTwoRuns))
    };
    for (step, put) in steps.iter().zip(results).filter(|(_, put)| put.changed) {
        let may_move =
            step.before.is_some_and(|it| !it.schedules.is_empty() && !it.has_source(step.source()));
        let mut foreseen = Vec::new();
        if is_dry && may_move {
            let validated = client.validate(put.name.as_str(), step.source()).await;
            foreseen = validated.map(|it| it.warnings).unwrap_or_default();
        }
        put.warnings.iter().chain(&foreseen).filter(is_about_day).for_each(eprint_issue);
    }
}

fn size(change: &NextVersion) -> usize {
    change.source.as_ref().map_or(0, String::len)
}

/// Stores one batch, and appends its results to `done`.
async fn store_batch(
    client: &Client,
    steps: &[Step<'_>],
    batch: Vec<NextVersion>,
    done: &mut Vec<Put>,
) -> Result<(), Error> {
    // One request per workflow also works with a file of the maximum size, and after another client
    // or a try whose response was lost has stored a version.
    let fallback = [Code::BodyTooLarge, Code::VersionMismatch];
    match client.put_workflows(batch).await {
        Ok(results) => done.extend(results.into_iter().zip(steps).map(|(mut put, step)| {
            // The server has no warnings about a file that it did not compile.
            if put.warnings.is_empty() {
                let warnings = step.local.compiler_warnings.iter().cloned();
                put.warnings = warnings.map(ValidationIssue::from).collect();
            }
            put
        })),
        Err(error) if fallback.iter().any(|code| error.code() == Some(code.text())) => {
            store_each(client, steps, done).await?;
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn store_each(client: &Client, steps: &[Step<'_>], done: &mut Vec<Put>) -> Result<(), Error> {
    for step in steps {
        let (name, source) = (step.local.parsed.name.as_str(), step.source());
        let put = client.put_workflow(name, source, step.bundle, None).await?;
        let changed = put.changed || put.version != step.version_before();
        done.push(Put { changed, ..put });
    }
    Ok(())
}

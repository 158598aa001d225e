//! Sends the changes of `apply` as one deploy, and leaves out the workflows that have not changed.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use quorate_client::{Client, Error};
use quorate_model::workflow::GitCommit;
use quorate_model::{BundleId, Name};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{BULK_WORKFLOWS_MAX, DEPLOY_WORKFLOWS_MAX, DeployRequest, NextVersion};
use quorate_wire::view::{DeployResult, DeployedWorkflow, Put};

use crate::render::stdio::eprint_line;
use crate::session::project::LocalWorkflow;
use crate::session::transfer;

/// The most text in a part. Escaped as JSON, it still fits in a request.
const PART_BYTES_MAX: usize = 1 << 20;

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

    /// Returns the result if the workflow is `changed`.
    pub(super) fn result(&self, changed: bool) -> Put {
        let version = self.before.map_or(0, |it| it.version).saturating_add(changed.into());
        let warnings = self.local.compiler_warnings.iter().cloned().map(ValidationIssue::from);
        Put { name: self.local.parsed.name.clone(), version, changed, warnings: warnings.collect() }
    }

    /// Predicts the result of storing the workflow. Only the cluster knows whether a moved schedule
    /// keeps its time, so it validates each changed file that has one.
    pub(super) async fn preview(&self, client: &Client) -> Put {
        let is_same =
            |it: &&DeployedWorkflow| it.bundle == self.bundle && it.has_source(self.source());
        let mut put =
            Put { warnings: Vec::new(), ..self.result(self.before.filter(is_same).is_none()) };
        if self.before.is_some_and(|it| !it.schedules.is_empty() && !it.has_source(self.source())) {
            let validated = client.validate(put.name.as_str(), self.source()).await;
            put.warnings = validated.map(|it| it.warnings).unwrap_or_default();
            put.warnings.retain(|it| it.warning() == Some(Warning::MovedSchedule));
        }
        put
    }

    /// Returns `None` if the cluster is up to date. Compares compiled definitions, because the same
    /// file compiles differently after a change to a SQL file or a template.
    pub(super) fn change(&self) -> Option<NextVersion> {
        let LocalWorkflow { parsed, source, .. } = self.local;
        let kept = self.before.filter(|before| {
            before.name == parsed.name
                && before.bundle.is_some() == self.bundle.is_some()
                && before.has_definition(&parsed.definition)
        });
        let commit = |text: &Option<String>| text.as_ref()?.parse::<GitCommit>().ok();
        let is_current = |it: &DeployedWorkflow| {
            (it.bundle, &it.project, &it.file) == (self.bundle, &source.project, &source.file)
                && !commit(&self.commit)
                    .is_some_and(|new| new.replaces(commit(&it.commit).as_ref()))
        };
        (!kept.is_some_and(is_current)).then(|| NextVersion {
            name: parsed.name.clone(),
            expected_version: self.before.map_or(0, |before| before.version),
            expected_index: self.before.map(|before| before.index),
            source: kept.is_none().then(|| self.source().to_owned()),
            keep_definition: kept.is_some(),
            bundle: self.bundle,
            commit: self.commit.clone(),
            renamed_from: self.before.map(|it| it.name.clone()).filter(|it| *it != parsed.name),
            project: source.project.clone(),
            file: source.file.clone(),
        })
    }
}

/// Looks up the latest versions of the workflows that have these names, or had them.
pub(super) async fn look_up<'a>(
    client: &Client,
    names: impl IntoIterator<Item = &'a Name>,
) -> Result<BTreeMap<Name, DeployedWorkflow>, Error> {
    let names: Vec<Name> = names.into_iter().cloned().collect();
    let (bar, mut stored) = (transfer::items("comparing", names.len()), Vec::new());
    let batches = names.chunks(BULK_WORKFLOWS_MAX);
    let requests: Vec<_> =
        batches.clone().map(|it| client.deployed_workflows(it.to_vec())).collect();
    let mut answers = stream::iter(requests).buffered(LOOKUPS_MAX);
    for batch in batches {
        let Some(answer) = answers.next().await else { break };
        stored.extend(answer?);
        bar.inc(batch.len() as u64);
    }
    Ok(stored.into_iter().map(|found| (found.name.clone(), found)).collect())
}

/// Divides the changes of one namespace into parts that each fit in a request.
fn divide(mut whole: DeployRequest) -> Vec<DeployRequest> {
    let (settings, workflows) =
        (std::mem::take(&mut whole.settings), std::mem::take(&mut whole.workflows));
    let variables = whole.variables.take();
    let empty = DeployRequest { delete: Vec::new(), schedules: None, ..whole.clone() };
    let (mut parts, mut bytes) = (vec![whole], 0);
    let mut add = |size: usize, add: &mut dyn FnMut(&mut DeployRequest)| {
        let is_full = parts.last().is_some_and(|it| it.workflows.len() == DEPLOY_WORKFLOWS_MAX);
        if is_full || bytes > 0 && bytes + size > PART_BYTES_MAX {
            parts.push(empty.clone());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut().map(add);
    };
    for setting in settings {
        add(setting.value.to_string().len() + 512, &mut |part| part.settings.push(setting.clone()));
    }
    for next in workflows {
        let size = next.source.iter().chain(&next.file).map(String::len).sum();
        let mut next = Some(next);
        add(size, &mut |part| part.workflows.extend(next.take()));
    }
    parts.last_mut().into_iter().for_each(|last| last.variables.clone_from(&variables));
    parts
}

/// Sends the changes of several namespaces, which take effect together.
pub(super) async fn send(all: Vec<(&Client, DeployRequest)>) -> anyhow::Result<DeployResult> {
    let has_changes = |it: &DeployRequest| {
        it.workflows.len() + it.delete.len() + it.settings.len() + it.project_files.len() > 0
            || it.schedules.is_some()
    };
    let all = all.into_iter().filter(|(_, it)| has_changes(it));
    let parts = Vec::from_iter(
        all.flat_map(|(client, it)| divide(it).into_iter().map(move |it| (client, it))),
    );
    let (count, total) = (parts.len(), parts.iter().map(|(_, it)| it.workflows.len()).sum());
    let (bar, mut done) = (transfer::items("applying", total), DeployResult::default());
    let (draft, mut sent, mut is_older) = (Some(Client::new_draft()), 0, false);
    for (at, (client, part)) in parts.into_iter().enumerate() {
        let part = DeployRequest { draft, part: u32::try_from(at)?, more: at + 1 < count, ..part };
        let result = if is_older { None } else { Some(client.deploy(&part).await) };
        let start = sent;
        sent += part.workflows.len();
        is_older =
            result.as_ref().is_none_or(|it| at == 0 && it.as_ref().is_err_and(lacks_deploys));
        let result = match result.filter(|_| !is_older) {
            Some(result) => result?,
            None => store_each(client, part).await?,
        };
        done.deploys.extend(result.deploys);
        done.workflows.extend(result.workflows);
        done.warnings.extend(result.warnings);
        bar.set_position(sent as u64);
        if bar.is_hidden()
            && total > transfer::FEW_ITEMS
            && sent * PROGRESS_LINES / total > start * PROGRESS_LINES / total
        {
            eprint_line(format_args!("sent {sent} of {total} workflows"));
        }
    }
    Ok(done)
}

fn lacks_deploys(error: &Error) -> bool {
    [Code::UpgradeRequired, Code::NoSuchRoute].iter().any(|code| error.code() == Some(code.text()))
}

/// Makes the changes one after the other, in a cluster whose upgrade to version 6 is not final.
async fn store_each(client: &Client, part: DeployRequest) -> anyhow::Result<DeployResult> {
    if let Some(old) = part.workflows.iter().find_map(|it| it.renamed_from.as_ref()) {
        anyhow::bail!("cannot rename {old} below cluster version 6; first finish the upgrade");
    }
    if let Some(is_on) = part.schedules {
        client.switch_schedules(client.namespace(), is_on).await?;
    }
    for setting in &part.settings {
        client.put_declared(setting).await?;
    }
    let mut done = DeployResult::default();
    for batch in part.workflows.chunks(BULK_WORKFLOWS_MAX) {
        let plain = |it: &NextVersion| NextVersion { project: None, file: None, ..it.clone() };
        done.workflows.extend(client.put_workflows(batch.iter().map(plain).collect()).await?);
    }
    for name in &part.delete {
        client.delete_workflow(name.as_str(), None).await?;
    }
    Ok(done)
}

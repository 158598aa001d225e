//! Converts a definition and stores it, with its files and its passwords.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::Method;
use quorate_import::File;
use quorate_import::live::{self, Converted, Posted, Stored};
use quorate_import::report::{Need, NeedKind};
use quorate_model::{BundleId, Name};
use quorate_wire::bundle;
use quorate_wire::encoding::percent_encode;
use serde_json::{Value, json};

use crate::call::Call;
use crate::center::Center;
use crate::failure::{Failure, Result, Status};
use crate::family::{Family, referenced};
use crate::project::{Project, only_workflow};
use crate::settings::local_name;
use crate::workflow::{Workflow, property, text};
use crate::{codes, dinky, settings, source};

const PASSWORDS_MAX: usize = 100;

/// Stores an export as a new workflow, or as the next version of `earlier`, and updates the
/// relatives that it affects. Returns the findings.
pub(crate) async fn export(
    call: &Call,
    project: &Project,
    earlier: Option<&Workflow>,
    export: Value,
) -> Result<Vec<String>> {
    let definition = &export["processDefinition"];
    let code = definition["code"].as_u64().unwrap_or_default();
    let name = match earlier {
        Some(earlier) => earlier.view.name.clone(),
        None => free_name(project, &text(&definition["name"]), code)?,
    };
    let family = &Family::read(call, project, earlier, (code, &export)).await?;
    let mut change = Change { call, project, family, pending: None, center: None };
    let own = change.convert((code, &name), earlier, export).await?;
    change.pending = Some((code, &name, &own.export));
    let mut below = change.affected(family.descendants(code)).await?;
    // The running instances of a parent still pass the values that it no longer has.
    below.retain(|(child, new)| {
        let (then, now) = (interface(&child.view.source), interface(&new.file));
        then == now || !now.is_subset(&then)
    });
    let above = change.affected(family.ancestors(code)).await?;

    // A sub-workflow must accept a value before its parent passes it.
    for (child, new) in &below {
        store(call, project, &child.view.name, Some(child), new).await?;
    }
    store(call, project, &name, earlier, &own).await?;
    for (parent, new) in &above {
        store(call, project, &parent.view.name, Some(parent), new).await?;
    }
    let mut findings = own.findings.clone();
    if earlier.is_some_and(|it| interface(&it.view.source) != interface(&own.file)) {
        findings.extend(family.fixed_parents.iter().map(|parent| {
            format!(
                "the parent {parent} still exchanges only the earlier parameters; update it too"
            )
        }));
    }
    Ok(findings)
}

/// Converts a stored definition with the resources that a request is about to store.
pub(crate) async fn convert_again(
    call: &Call,
    project: &Project,
    workflow: &Workflow,
    center: &Center,
) -> Result<Converted> {
    let (code, name, export) = (workflow.listed.code, &workflow.view.name, workflow.export(call));
    let family = &Family::read(call, project, Some(workflow), (code, &export)).await?;
    let change = Change { call, project, family, pending: None, center: Some(center) };
    change.convert((code, name), Some(workflow), export).await.map_err(|mut failure| {
        failure.message = format!("{name} would change too: {}", failure.message);
        failure
    })
}

/// Lists the parameters and outputs of a workflow file.
fn interface(file: &str) -> BTreeSet<(&'static str, String)> {
    let names = |key: &'static str| {
        let all = source::get(file, key).as_object().cloned().unwrap_or_default();
        all.into_iter().map(move |(name, _)| (key, name))
    };
    names("params").chain(names("outputs")).collect()
}

/// Converts all definitions of one request, before any is stored.
struct Change<'a> {
    call: &'a Call,
    project: &'a Project,
    family: &'a Family,
    /// The code, the name and the export of the posted workflow, once it is converted.
    pending: Option<(u64, &'a Name, &'a Value)>,
    /// The resources, if the request changes them.
    center: Option<&'a Center>,
}

impl<'a> Change<'a> {
    async fn convert(
        &self,
        (code, name): (u64, &Name),
        earlier: Option<&Workflow>,
        mut export: Value,
    ) -> Result<Converted> {
        let &Self { call, project, .. } = self;
        let dinky_tasks = dinky::to_scripts(&mut export)?;
        let mut posted =
            Posted::new(export, name.clone(), call.options.version, &call.options.timezone);
        posted.ids = settings::ids(call, project).await?;
        posted.others = self.others(&posted.export, code).await?;
        posted.project_params = project_params(call, project, earlier).await?;
        // Old versions and their runs keep their own passwords.
        posted.secret_tag = format!("{code}_{:X}", codes::random());
        let stored = match self.center {
            Some(_) => Center::default(),
            None => Center::read_for(call, &posted.export).await?,
        };
        let center = self.center.unwrap_or(&stored);
        posted.resources = center.files_of(call, &posted.export).await?;
        posted.may_lack_resources = self.center.is_some();
        let mut converted = convert(posted).await?;
        dinky::restore(&mut converted.export, dinky_tasks);
        if converted.secrets.len() > PASSWORDS_MAX {
            let why = format!("a definition may hold at most {PASSWORDS_MAX} different passwords");
            return Err(Status::NotConverted.because(why));
        }
        check_needs(call, project, &converted.needs).await?;
        Ok(converted)
    }

    /// Converts relatives again, and returns those whose file changes.
    async fn affected(&self, codes: Vec<u64>) -> Result<Vec<(&'a Workflow, Converted)>> {
        let mut found = Vec::new();
        for code in codes {
            let Some(other) = self.family.members.get(&code) else { continue };
            let (name, export) = (&other.view.name, other.export(self.call));
            let new =
                self.convert((code, name), Some(other), export).await.map_err(|mut failure| {
                    failure.message = format!("{name} would change too: {}", failure.message);
                    failure
                })?;
            if source::with_posted(&new.file, &new.export) != other.view.source {
                found.push((other, new));
            }
        }
        Ok(found)
    }

    /// Reads the workflows that an export calls or waits for, and its relatives.
    async fn others(&self, export: &Value, own: u64) -> Result<Vec<Stored>> {
        let &Self { call, project, family, pending, .. } = self;
        let mut wanted = BTreeSet::from_iter(family.descendants(own));
        wanted.retain(|&code| project.workflow(code).is_ok());
        wanted.extend(family.ancestors(own));
        referenced(&export["taskDefinitionList"], &mut wanted);
        wanted.remove(&own);
        let mut others = Vec::new();
        if let Some((_, name, export)) = pending.filter(|(code, ..)| wanted.remove(code)) {
            let mut stored = Stored::new(name.clone(), export.clone());
            stored.can_change = true;
            others.push(stored);
        }
        let is_local = wanted.iter().all(|&code| project.workflow(code).is_ok());
        let projects = if is_local { Vec::new() } else { Project::all(call).await? };
        for code in wanted {
            if let Some(member) = family.members.get(&code) {
                others.push(stored(call, member, true));
                continue;
            }
            let listed = project.workflow(code).or_else(|_| {
                let all = projects.iter().flat_map(|project| project.workflows.values());
                only_workflow(all.filter(|one| one.code == code).collect(), &code.to_string())
            })?;
            others.push(stored(call, &Workflow::latest(call, listed).await?, false));
        }
        Ok(others)
    }
}

fn stored(call: &Call, other: &Workflow, can_change: bool) -> Stored {
    let view = &other.view;
    let mut stored = Stored::new(view.name.clone(), other.export(call));
    stored.params = view.params.keys().cloned().collect();
    stored.outputs = view.outputs.keys().cloned().collect();
    stored.tasks = view.tasks.iter().map(|it| (other.task_code(&it.id), it.id.clone())).collect();
    stored.can_change = can_change;
    stored
}

pub(crate) async fn store(
    call: &Call,
    project: &Project,
    name: &Name,
    earlier: Option<&Workflow>,
    converted: &Converted,
) -> Result<()> {
    let bundle = upload(call, &project.selector(), &converted.files).await?;
    let file = source::with_posted(&converted.file, &converted.export);
    let store = async {
        for (secret, value) in &converted.secrets {
            let body = json!({"value": value, "workflows": [name]});
            call.api.write(Method::PUT, &secret_uri(project, secret), &body).await?;
        }
        put(call, name, earlier, file, bundle).await
    };
    let result = store.await;
    // After any other error, the workflow may have been stored.
    if result.as_ref().is_err_and(|failure| (400..500).contains(&failure.http)) {
        for secret in converted.secrets.keys() {
            drop(call.api.delete(&secret_uri(project, secret)).await);
        }
    }
    result
}

pub(crate) async fn convert(posted: Posted) -> Result<Converted> {
    let converted = tokio::task::spawn_blocking(move || posted.convert()).await;
    converted.map_err(Failure::internal)?.map_err(|reasons| {
        Status::NotConverted.because(format!("cannot convert this to Quorate: {reasons:.4000}"))
    })
}

/// Stores a workflow file, unless another request has changed the workflow.
pub(crate) async fn put(
    call: &Call,
    name: &Name,
    earlier: Option<&Workflow>,
    file: String,
    bundle: Option<BundleId>,
) -> Result<()> {
    let tag = earlier.map(|it| format!("\"v{}-{}\"", it.view.version, it.view.index));
    let condition = tag.as_deref().map_or(("if-none-match", "*"), |tag| ("if-match", tag));
    let uri = format!(
        "/v1/workflows/{}?namespace={}{}",
        percent_encode(name.local_str()),
        percent_encode(name.namespace_str()),
        bundle.map(|id| format!("&bundle={id}")).unwrap_or_default()
    );
    let headers = [("content-type", "application/yaml"), condition];
    call.api.send(Method::PUT, &uri, &headers, file.into()).await.map(drop)
}

/// Deletes the secrets that hold the passwords of a workflow's versions.
pub(crate) async fn delete_secrets(call: &Call, project: &Project, code: u64) -> Result<()> {
    let prefix = format!("{}{code}_", live::SECRET_PREFIX);
    for secret in call.api.all::<Value>(&format!("/v1/secrets?{}", project.selector())).await? {
        let name = local_name(&secret);
        if name.starts_with(&prefix) {
            call.api.delete(&secret_uri(project, &name)).await?;
        }
    }
    Ok(())
}

fn secret_uri(project: &Project, name: &str) -> String {
    format!("/v1/secrets/{name}?{}", project.selector())
}

/// Several DolphinScheduler names can have the same form in Quorate.
fn free_name(project: &Project, original: &str, code: u64) -> Result<Name> {
    let full = |name: &str| name.parse().map(|name| project.namespace.resolve(&name));
    let name = full(&live::workflow_name(original)).map_err(Failure::internal)?;
    if !project.workflows.contains_key(&name) {
        return Ok(name);
    }
    full(&format!("{:.50}-{code}", name.local_str())).map_err(Failure::internal)
}

/// The variables of the namespace stand for project parameters. An import puts those in `vars`.
async fn project_params(
    call: &Call,
    project: &Project,
    earlier: Option<&Workflow>,
) -> Result<Value> {
    let listed: Vec<Value> = call.api.all(&format!("/v1/variables?{}", project.selector())).await?;
    let own = earlier.into_iter().flat_map(|earlier| &earlier.view.vars);
    let mut values: BTreeMap<_, _> = own.map(|(name, value)| (name.to_string(), value)).collect();
    values.extend(listed.iter().map(|one| (local_name(one), &one["value"])));
    Ok(values.iter().map(|(name, value)| property(name, value)).collect())
}

/// Refuses a definition that needs a setting which does not exist.
async fn check_needs(call: &Call, project: &Project, needs: &[Need]) -> Result<()> {
    let checked = [
        (NeedKind::Secret, "secret"),
        (NeedKind::Connection, "connection"),
        (NeedKind::Environment, "environment"),
        (NeedKind::Channel, "channel"),
        (NeedKind::Pool, "pool"),
    ];
    for Need { kind, name, .. } in needs {
        let Some((_, kind)) = checked.iter().find(|it| it.0 == *kind) else { continue };
        let uri = format!("/v1/{kind}s/{}?{}", percent_encode(name), project.selector());
        if call.api.find::<Value>(&uri).await?.is_some() {
            continue;
        }
        let shared: Vec<Value> =
            call.api.all(&format!("/v1/shares?{}", project.selector())).await?;
        if !shared.iter().any(|one| one["kind"] == *kind && local_name(one) == *name) {
            return Err(Status::NotConverted.because(format!(
                "the definition needs the {kind} {name}; create it in the namespace {}",
                project.namespace
            )));
        }
    }
    Ok(())
}

/// Uploads files as a bundle of the namespace that `selector` names.
pub(crate) async fn upload(
    call: &Call,
    selector: &str,
    files: &BTreeMap<String, File>,
) -> Result<Option<BundleId>> {
    if files.is_empty() {
        return Ok(None);
    }
    let mut writer = bundle::Writer::new(Vec::new());
    for (path, File { bytes, is_executable, .. }) in files {
        writer
            .add(path, *is_executable, bytes.len() as u64, &bytes[..])
            .map_err(Failure::internal)?;
    }
    let (summary, archive) = writer.finish().map_err(Failure::internal)?;
    let uri = format!("/v1/bundles/{}?{selector}", summary.id);
    call.api
        .send(Method::PUT, &uri, &[("content-type", bundle::MEDIA_TYPE)], archive.into())
        .await?;
    Ok(Some(summary.id))
}

//! Converts one definition that a client has posted to a running cluster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Name;
use serde_json::Value;

use super::catalog::{Catalog, Entry};
use super::context::Shared;
use super::environment::{IN_TASK, OF_RUN, OF_TASK};
use super::model::{Installation, Resource, Workflow};
use super::read::{read, read_params};
use super::vault::{MARKER, Vault};
use super::{DolphinVersion, workflow};
use crate::output::{File, Output};
use crate::report::{Finding, Level, Need};
use crate::{assemble, names, password};

pub use super::vault::SECRET_PREFIX;

/// A definition, and the facts about the cluster that it needs.
#[non_exhaustive]
pub struct Posted {
    /// The definition, as one item of an export.
    pub export: Value,
    /// The workflows that it refers to, and its parents and sub-workflows of all levels.
    pub others: Vec<Stored>,
    /// The value of the variable `dolphinscheduler_ids`, or null.
    pub ids: Value,
    /// The list of project parameters, or null.
    pub project_params: Value,
    /// A part of the names of new secrets: the workflow's code, `_`, and a unique word.
    pub secret_tag: String,
    /// The files of the resource center that it uses: each with its id, path and content.
    pub resources: Vec<(u64, String, Vec<u8>)>,
    /// Whether a task may use a resource that does not exist, as after its deletion.
    pub may_lack_resources: bool,
    name: Name,
    version: DolphinVersion,
    timezone: String,
}

/// A workflow that is stored already.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stored {
    /// Its parameters.
    pub params: BTreeSet<Name>,
    /// Its outputs.
    pub outputs: BTreeSet<Name>,
    /// Its task ids, by code.
    pub tasks: BTreeMap<u64, Name>,
    /// Whether it is converted again if it lacks a value that a parent exchanges.
    #[doc(hidden)]
    pub can_change: bool,
    name: Name,
    export: Value,
}

/// A workflow that is ready to be stored.
#[non_exhaustive]
pub struct Converted {
    /// The workflow file.
    pub file: String,
    /// The files of its bundle.
    pub files: BTreeMap<String, File>,
    /// The definition, with a reference in the place of each password. It can be posted again.
    pub export: Value,
    /// The passwords, by the name of their secret.
    pub secrets: BTreeMap<String, String>,
    /// The differences from DolphinScheduler.
    pub findings: Vec<String>,
    /// Other things that must exist.
    pub needs: Vec<Need>,
}

// Both types hold passwords.
impl std::fmt::Debug for Posted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Posted").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Converted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Converted").finish_non_exhaustive()
    }
}

impl Stored {
    /// Takes the workflow's full name, and its definition or an outline of it.
    #[must_use]
    pub fn new(name: Name, export: Value) -> Self {
        let (params, outputs, tasks) = Default::default();
        Self { params, outputs, tasks, can_change: false, name, export }
    }

    /// Keeps the stored task ids. Fails if the workflow lacks a value, and cannot gain it.
    fn settle(&self, entry: &mut Entry<'_>) -> Result<(), String> {
        for (task, id) in entry.workflow.tasks.iter().zip(&mut entry.ids) {
            if let Some(stored) = task.code.parse().ok().and_then(|code| self.tasks.get(&code)) {
                *id = stored.to_string();
            }
        }
        let lacks = |all: &BTreeSet<Name>, name: &str| {
            !self.can_change && !all.contains(&*names::identifier(name))
        };
        let input = entry.inherited.keys().find(|name| lacks(&self.params, name));
        let output = entry.returned.iter().find(|name| lacks(&self.outputs, name));
        let missing = input.map(|name| (name, "IN")).or_else(|| Some((output?, "OUT")));
        missing.map_or(Ok(()), |(name, direction)| Err(undeclared(entry, name, direction)))
    }
}

fn undeclared(child: &Entry<'_>, name: &str, direction: &str) -> String {
    format!("first declare `{name}` as a global {direction} parameter of {}", child.workflow.name)
}

impl Posted {
    /// Takes the full name to store the workflow under, and the time zone of the server.
    #[must_use]
    pub fn new(export: Value, name: Name, version: DolphinVersion, timezone: &str) -> Self {
        let (others, ids, project_params, secret_tag) = Default::default();
        let timezone = timezone.to_owned();
        let (resources, may_lack_resources) = Default::default();
        Self {
            export,
            others,
            ids,
            project_params,
            secret_tag,
            resources,
            may_lack_resources,
            name,
            version,
            timezone,
        }
    }

    fn read(&self, export: &Value) -> Result<Workflow, String> {
        let mut workflow = read("the request", export).pop().ok_or("it is empty")??;
        workflow.set_release(self.version);
        let zone = &mut workflow.schedule.get_or_insert_default().timezone;
        if zone.is_empty() {
            zone.clone_from(&self.timezone);
        }
        Ok(workflow)
    }

    /// The posted workflow comes first.
    fn installation(&self) -> Result<Installation, String> {
        let own = self.read(&self.export)?;
        let resource = |(id, name, content): &(u64, String, Vec<u8>)| Resource {
            id: id.to_string(),
            name: name.clone(),
            content: Some(content.clone()),
        };
        let mut installation = Installation {
            project_params: [(own.project_code.clone(), read_params(&self.project_params))].into(),
            workflows: vec![own],
            namespace: Some(self.name.namespace_str().to_owned()),
            stored_ids: self.ids.clone(),
            timezone: Some(self.timezone.clone()),
            is_live: true,
            resources: self.resources.iter().map(resource).collect(),
            has_deleted_resources: self.may_lack_resources,
            ..Installation::default()
        };
        for Stored { name, export, .. } in &self.others {
            let stored_as = Some(format!("{}::{}", name.namespace_str(), name.local_str()));
            installation.workflows.push(Workflow { stored_as, ..self.read(export)? });
        }
        Ok(installation)
    }

    /// Converts the definition.
    ///
    /// # Errors
    ///
    /// The reasons why the workflow would need a person's work. They hold no password.
    pub fn convert(mut self) -> Result<Converted, String> {
        let original = self.installation()?;
        let catalog = Catalog::new(&original, &mut Default::default());
        let secrets = Vault::take(&mut self.export, &catalog.entries[0], &self.secret_tag)?;

        let (installation, mut output) = (self.installation()?, Output::default());
        let mut catalog = Catalog::new(&installation, &mut output.workflows);
        for (stored, entry) in self.others.iter().zip(&mut catalog.entries[1..]) {
            stored.settle(entry)?;
        }
        // Only the workflow that was posted with a password may use its secret.
        for entry in &catalog.entries {
            if let Some((name, _)) = entry.inherited.iter().find(|(_, is_password)| **is_password) {
                return Err(undeclared(entry, name, "IN"));
            }
        }
        let own = &mut catalog.entries[0];
        self.name.local_str().clone_into(&mut own.name);
        // A parent may be posted later.
        own.returned
            .extend(own.workflow.params.iter().filter(|it| it.out).map(|it| it.name.clone()));
        let mut draft =
            workflow::convert(&catalog, &catalog.entries[0], &mut Shared::new(&installation))?;
        // The server asks for this key if the file changes the meaning of an older workflow, and a
        // client of the API cannot add it.
        draft.document.set("edition", 3);
        let (file, files) = (draft.document.to_document(), draft.files.clone());
        output.drafts.push(draft);
        let report = assemble::project(output, &mut || {}).report;

        let all = report.workflows.iter().flat_map(|entry| &entry.findings);
        let faults: Vec<_> = all.clone().filter(|it| it.level > Level::Changed).map(show).collect();
        if !faults.is_empty() {
            return Err(faults.join("; "));
        }
        let has_marker = |one: &File| String::from_utf8_lossy(&one.bytes).contains(MARKER);
        if file.contains(MARKER) || files.values().any(has_marker) {
            return Err("a password stands where no secret can replace it".to_owned());
        }
        let findings = all.filter(|it| it.level == Level::Changed).map(show).collect();
        Ok(Converted { file, files, export: self.export, secrets, findings, needs: report.provide })
    }
}

fn show(Finding { task, reason, .. }: &Finding) -> String {
    task.as_ref().map_or_else(|| reason.clone(), |task| format!("task {task}: {reason}"))
}

/// Returns the name that an import gives to a workflow.
#[must_use]
pub fn workflow_name(original: &str) -> String {
    names::workflow(original)
}

/// Returns the path at which a task finds the resource with this full name.
#[must_use]
pub fn resource_path(full_name: &str) -> Option<String> {
    super::context::resource_path(full_name)
}

/// Returns the name that an import gives to a parameter.
#[must_use]
pub fn parameter_name(original: &str) -> String {
    names::identifier(original)
}

/// Whether an import would take a part of this parameter's value for a password.
#[must_use]
pub fn has_password(name: &str, value: &str) -> bool {
    !value.is_empty() && (password::is_sensitive(name) || !password::find(value).is_empty())
}

/// Whether an imported workflow file says that some task has its own value for a parameter.
#[must_use]
pub fn is_shadowed(file: &str, name: &str) -> bool {
    file.contains(&workflow::shadow_comment(name))
}

/// Whether an imported task has an environment of its own, if its variables say so.
#[doc(hidden)]
#[must_use]
pub fn has_own_environment(env: &BTreeMap<String, String>) -> Option<bool> {
    match env.get(IN_TASK)?.as_str() {
        OF_TASK => Some(true),
        OF_RUN => Some(false),
        _ => None,
    }
}

/// Whether DolphinScheduler would run a parameter's value as shell code, where the imported task
/// with these settings gets it as text.
#[doc(hidden)]
#[must_use]
pub fn would_interpret(settings: &Value, name: &str, value: &str) -> bool {
    let mut scripts = Vec::new();
    super::catalog::strings(settings, &mut scripts);
    scripts.iter().any(|script| super::shell::would_interpret(script, name, value))
}

//! The state of one workflow's conversion, and the things that its tasks refer to: secrets,
//! resources and pools.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::branch::Branches;
use super::catalog::{Catalog, Entry};
use super::fields::{self, Fields};
use super::graph::Graph;
use super::model::{Installation, Param, Resource, Task, Workflow};
use super::scope::{Producer, Scope};
pub(super) use super::source::Source;
use super::text::{self, Text};
use crate::names::{self, Unique};
use crate::output::{File, Notes};
use crate::report::NeedKind;
use crate::settings::Settings;
use crate::yaml::Map;

/// A script with more lines goes into a file, unless it needs templates.
const INLINE_LINES_MAX: usize = 40;

/// Names that must be the same, or must differ, across the workflows of a namespace.
#[derive(Default)]
pub(super) struct Shared<'a> {
    secret_names: Unique,
    /// Secret names by kind and by password or other key.
    secrets: HashMap<(String, String), String>,
    pub(super) source_names: Unique,
    pub(super) connection_names: Unique,
    /// For each data source: the first part of its secret and variable names, and its connection.
    pub(super) sources: HashMap<String, (String, String)>,
    /// Resources by id and by path.
    resources: HashMap<String, &'a Resource>,
    pub(super) environment_names: Unique,
    /// By code: the new name and the definition.
    pub(super) environments: BTreeMap<String, (String, Map)>,
    pool_names: Unique,
    /// By id: the new name and the number of slots.
    pub(super) pools: BTreeMap<String, (String, u32)>,
    /// The ids of the task groups that each workflow uses.
    pub(super) pool_users: HashMap<String, BTreeSet<String>>,
    pub(super) channel_names: Unique,
    /// The channel of each alert instance, by id.
    pub(super) channels: BTreeMap<String, String>,
    /// The connection of each email instance that a query uses, by id.
    pub(super) mail_servers: BTreeMap<String, String>,
    /// The variables, connections and channels.
    pub(super) settings: Settings,
    /// The names of settings, by kind and id.
    pub(super) ids: serde_json::Value,
    /// The workflows of other namespaces that are used, each after its namespace.
    pub(super) used: BTreeSet<(String, quorate_model::Access, String)>,
}

impl<'a> Shared<'a> {
    pub(super) fn new(installation: &'a Installation) -> Self {
        let mut resources = HashMap::new();
        for resource in &installation.resources {
            resources.extend(resource_path(&resource.name).map(|path| (path, resource)));
            resources.insert(format!("#{}", resource.id), resource);
            resources.insert(resource.name.clone(), resource);
        }
        Self { resources, ..Self::default() }
    }
}

/// The conversion of one workflow.
pub(super) struct Context<'c, 'a> {
    pub(super) catalog: &'c Catalog<'a>,
    pub(super) entry: &'c Entry<'a>,
    pub(super) workflow: &'a Workflow,
    pub(super) graph: &'c Graph,
    pub(super) shared: &'c mut Shared<'a>,
    pub(super) notes: Notes,
    /// Files to write, by path relative to the workflow file.
    pub(super) files: BTreeMap<String, File>,
    /// The entries of `files` in the workflow file.
    pub(super) listed: BTreeSet<String>,
    /// The project parameters that are used.
    pub(super) vars: Map,
    /// The tasks that set each name, upstream tasks first.
    pub(super) producers: HashMap<String, Vec<Producer>>,
    /// The branches of each task that became a `switch`.
    pub(super) branches: HashMap<usize, Branches>,
    /// The tasks that a branch may skip.
    pub(super) conditional: BTreeSet<usize>,
    /// Whether the result depends on the time zone.
    pub(super) uses_time: bool,
    pub(super) scope: Scope,
}

impl<'a> Context<'_, 'a> {
    /// The id of the task that is being converted.
    pub(super) fn id(&self) -> Option<String> {
        self.scope.task.map(|at| self.entry.ids[at].clone())
    }

    pub(super) fn task(&self, at: usize) -> &'a Task {
        &self.workflow.tasks[at]
    }

    /// The expression for a task, such as `tasks.load`.
    pub(super) fn reference(&self, at: usize) -> String {
        let id = &self.entry.ids[at];
        let is_identifier = quorate_spec::check_identifier(id).is_ok();
        if is_identifier { format!("tasks.{id}") } else { format!("tasks[{}]", text::quote(id)) }
    }

    pub(super) fn note(&mut self, reason: impl Into<String>) {
        self.notes.note(self.id().as_deref(), reason);
    }

    pub(super) fn changed(&mut self, reason: impl Into<String>) {
        self.notes.changed(self.id().as_deref(), reason);
    }

    pub(super) fn needs_work(&mut self, reason: impl Into<String>) {
        self.notes.needs_work(self.id().as_deref(), reason);
    }

    pub(super) fn needs_program(&mut self, name: &str) {
        self.notes.need(NeedKind::Program, name, "");
    }

    /// Reports fields by name only, because an unknown value may be a credential.
    pub(super) fn report_unknown(&mut self, fields: &[String]) {
        for field in fields {
            self.needs_work(format!("the field `{field}` is not understood and was left out"));
        }
    }

    /// Replaces a password with a secret. Within a namespace, equal passwords share one secret.
    pub(super) fn secret(&mut self, password: &str, label: &str, purpose: String) -> String {
        if self.catalog.installation.is_live {
            match super::vault::secret_of(password) {
                Some(name) => return name,
                None => self.needs_work(format!("{purpose} cannot be moved to a secret")),
            }
        }
        let owner = self.scope.owner.as_ref().unwrap_or(&self.entry.name);
        let readable = owner.trim_start_matches(|c: char| !c.is_ascii_alphabetic());
        let wanted = format!("{} {label}", readable.chars().take(40).collect::<String>());
        self.named_secret(("password".to_owned(), password.to_owned()), &wanted, purpose)
    }

    pub(super) fn named_secret(
        &mut self,
        key: (String, String),
        wanted: &str,
        purpose: String,
    ) -> String {
        let Shared { secret_names, secrets, .. } = &mut *self.shared;
        let name =
            secrets.entry(key).or_insert_with(|| secret_names.claim(&names::secret(wanted.trim())));
        self.notes.need(NeedKind::Secret, name, purpose);
        name.clone()
    }

    /// Finds a resource's path, and its content if the input has it. `all` is the task's
    /// `resourceList`, which may have the name for an id.
    pub(super) fn find_resource(
        &self,
        reference: &Fields,
        all: &[Fields],
    ) -> Option<(String, Option<&'a [u8]>)> {
        let name_of = |one: &Fields| fields::text(one.first(&["resourceName", "res", "fullName"]));
        let id = fields::code(reference.get("id"));
        let twins = all.iter().filter(|one| !id.is_empty() && fields::code(one.get("id")) == id);
        let name = [reference].into_iter().chain(twins).map(name_of).find(|name| !name.is_empty());
        let by_id = (!id.is_empty()).then(|| format!("#{id}"));
        let keys = [name.clone(), name.as_deref().and_then(resource_path), by_id];
        let known = keys.iter().flatten().find_map(|key| self.shared.resources.get(key)).copied();
        let name = name.or_else(|| known.map(|resource| resource.name.clone()));
        let name = name.or_else(|| (!id.is_empty()).then(|| format!("resource-{id}")))?;
        Some((resource_path(&name)?, known.and_then(|resource| resource.content.as_deref())))
    }

    /// Ships a resource, or asks for it. Returns its path in the task's directory.
    pub(super) fn resource(
        &mut self,
        reference: &Fields,
        all: &[Fields],
    ) -> Result<String, String> {
        let found = self.find_resource(reference, all);
        let (path, content) = found.ok_or("a resource has no usable name")?;
        self.scope.resources.insert(path.clone());
        let Some(content) = content else {
            let installation = self.catalog.installation;
            if installation.has_deleted_resources {
                return Ok(path);
            } else if installation.is_live {
                self.needs_work(format!("the resource {path} does not exist; upload it first"));
                return Ok(path);
            }
            self.notes.need(NeedKind::File, &path, "from the resource center");
            self.needs_work(format!(
                "the input lacks the resource {path}; copy it next to the workflow file and add \
                 it to `files`"
            ));
            return Ok(path);
        };
        let redacted =
            str::from_utf8(content).ok().map(|it| super::script::redact_resource(&path, it));
        let bytes = redacted.as_ref().map_or(content, String::as_bytes);
        if bytes != content {
            self.needs_work(format!(
                "a password in {path} was replaced with ***; read it from a secret instead"
            ));
        }
        let is_executable = self.workflow.since(3, 2, 1);
        let file = if is_executable { File::executable(bytes) } else { File::new(bytes) };
        self.files.insert(path.clone(), file);
        self.listed.insert(path.clone());
        Ok(path)
    }

    /// Ships the resources of the current task, except those that became a part of it.
    pub(super) fn resources(&mut self, params: &Fields) -> Result<(), String> {
        let all = params.objects("resourceList");
        for resource in all.iter().skip(self.scope.shipped_resources) {
            self.resource(resource, &all)?;
        }
        self.scope.shipped_resources = all.len();
        Ok(())
    }

    /// Writes a long script to a file, and returns the path.
    pub(super) fn script_file(&mut self, script: &Text, extension: &str) -> Option<String> {
        let script = script.constant().filter(|text| text.lines().count() > INLINE_LINES_MAX)?;
        let folder = format!("scripts/{}", self.entry.name);
        let path = format!("{folder}/{}.{extension}", self.id()?);
        self.files.insert(path.clone(), File::new(format!("{}\n", script.trim_end_matches('\n'))));
        // `sql.file` is shipped without being listed.
        self.listed.extend((extension != "sql").then_some(folder));
        Some(path)
    }

    /// Returns the name of the pool for a task group.
    pub(super) fn pool(&mut self, id: &str) -> String {
        if let Some(name) = self.stored_name("task_groups", id) {
            return name;
        }
        self.shared.pool_users.entry(self.entry.name.clone()).or_default().insert(id.to_owned());
        let known = self.catalog.installation.task_groups.get(id);
        let size = known.and_then(|group| u32::try_from(group.size).ok()).filter(|&size| size > 0);
        let Shared { pool_names, pools, .. } = &mut *self.shared;
        let (name, _) = pools.entry(id.to_owned()).or_insert_with(|| {
            let name = known.map_or_else(|| format!("task-group-{id}"), |one| one.name.clone());
            (pool_names.claim(&names::workflow(&name)), size.unwrap_or(1))
        });
        let name = name.clone();
        if size.is_none() {
            self.notes.need(NeedKind::Pool, &name, "set its size in the project file");
            self.changed(format!("the input lacks the task group's size, so {name} has 1 slot"));
        }
        name
    }

    /// The values that the current task passes downstream.
    pub(super) fn outputs(&self) -> Vec<Param> {
        let outputs = |at| self.catalog.outputs(self.workflow, self.task(at));
        self.scope.task.map(outputs).unwrap_or_default()
    }
}

/// The path at which a task finds a resource. From 3.2, a name starts with the storage location,
/// as in `file:/dolphinscheduler/TENANT/resources/`.
pub(super) fn resource_path(name: &str) -> Option<String> {
    let is_full = name.contains(':') || name.contains("dolphinscheduler/");
    let path = name.split_once("/resources/").filter(|_| is_full).map_or(name, |(_, path)| path);
    names::relative_path(path.rsplit_once(':').map_or(path, |(_, path)| path))
}

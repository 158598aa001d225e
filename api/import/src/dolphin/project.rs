//! Projects: their namespaces, their codes, and the references between them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Access;
use serde_json::Value;

use super::catalog::Entry;
use super::context::{Context, Shared};
use super::model::{Installation, Version, Workflow};
use crate::names::{self, Unique};
use crate::output::Output;
use crate::report::Problem;
use crate::yaml::Map;

/// The variable that maps DolphinScheduler's ids to the names of settings, for the Open API.
const IDS_VARIABLE: &str = "dolphinscheduler_ids";

impl Workflow {
    /// Whether names serve as codes, as in PyDolphinScheduler's files.
    pub(super) fn refers_by_name(&self) -> bool {
        self.code == self.name && self.project_code == self.project_name
    }

    /// Whether it has a schedule, and not only the settings of runs.
    pub(super) fn is_scheduled(&self) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| !schedule.crontab.is_empty())
    }

    /// Whether its codes are those by which DolphinScheduler's API knows it.
    pub(super) fn has_codes(&self) -> bool {
        self.version != Version::V1 && !self.refers_by_name()
    }
}

/// Returns the namespace of each workflow, or an empty string for the root of the output. Exports
/// often have only the code of their project. If that is the only project, the user chooses.
pub(super) fn homes(installation: &Installation) -> Vec<String> {
    let all = || installation.workflows.iter();
    let named = all().filter(|it| !it.project_name.is_empty() && !it.project_code.is_empty());
    let named: BTreeMap<_, _> = named.map(|it| (&it.project_code, &it.project_name)).collect();
    let codes: BTreeSet<_> = all().map(|it| &it.project_code).filter(|it| !it.is_empty()).collect();
    let project = |Workflow { project_name, project_code, .. }: &Workflow| {
        let name = Some(project_name).filter(|name| !name.is_empty());
        let name = name.or_else(|| named.get(project_code).copied()).cloned();
        let is_one_of_many = codes.len() > 1 && !project_code.is_empty();
        let name = name.or_else(|| is_one_of_many.then(|| format!("project-{project_code}")));
        name.filter(|_| installation.namespace.is_none())
    };
    // A project whose name is valid keeps it, in whatever order the inputs come.
    let ranked: BTreeSet<_> =
        all().filter_map(project).map(|name| (names::namespace_of(&name) != name, name)).collect();
    let (mut taken, mut homes) = (Unique::default(), BTreeMap::new());
    for (_, name) in ranked {
        let home = taken.claim(&names::namespace_of(&name));
        homes.insert(name, home);
    }
    all().map(|it| project(it).map(|name| homes[&name].clone()).unwrap_or_default()).collect()
}

fn or_default(home: &str) -> &str {
    if home.is_empty() { "default" } else { home }
}

impl Context<'_, '_> {
    /// The value of the key `origin`.
    pub(super) fn origin(&self) -> Map {
        let (workflow, mut origin) = (self.workflow, Map::new());
        let code = |text: &str| text.parse::<u64>().ok().filter(|_| workflow.has_codes());
        let name =
            |text: &str| text.chars().filter(|c| !c.is_control()).take(255).collect::<String>();
        origin.set_nonempty("project", name(&workflow.project_name));
        origin.set_nonempty("project_code", code(&workflow.project_code));
        origin.set_nonempty("name", name(&workflow.name));
        origin.set_nonempty("code", code(&workflow.code));
        let tasks = self.entry.ids.iter().zip(&workflow.tasks);
        let tasks = tasks.filter_map(|(id, task)| Some((id, code(&task.code)?)));
        origin.set_nonempty("tasks", tasks.collect::<Map>());
        origin
    }

    /// Returns the name by which this workflow reaches another, and asks for the grant.
    pub(super) fn reach(&mut self, other: &Entry<'_>, access: Access) -> String {
        if other.home == self.entry.home || other.workflow.stored_as.is_some() {
            return other.name.clone();
        }
        let name = format!("{}::{}", or_default(&other.home), other.name);
        self.shared.used.insert((other.home.clone(), access, other.name.clone()));
        if access == Access::Call {
            self.changed(format!(
                "{name} is in another namespace, so it gets no worker group from this task, and \
                 may need `allow_overrides` to accept a value with spaces"
            ));
        }
        name
    }

    /// The name that an earlier import gave to a setting.
    pub(super) fn stored_name(&self, kind: &str, id: &str) -> Option<String> {
        self.catalog.installation.stored_ids[kind][id].as_str().map(str::to_owned)
    }
}

/// Fills the project file of each namespace.
pub(super) fn declare(
    installation: &Installation,
    mut homes: BTreeMap<&str, Shared<'_>>,
    output: &mut Output,
) {
    if let Some(server) = &installation.server {
        homes.values_mut().for_each(|it| super::environment::declare_unused(installation, it));
        report_unused(server, installation, &homes, output);
    }
    report_divided_pools(&homes, output);
    for (home, shared) in homes {
        for (owner, access, workflow) in &shared.used {
            let settings = output.settings.entry(owner.clone()).or_default();
            or_default(owner).clone_into(&mut settings.namespace);
            let uses = settings.grants.entry(or_default(home).to_owned()).or_default();
            uses.entry(*access).or_default().insert(workflow.clone());
        }
        let (settings, mut ids) = (output.settings.entry(home.to_owned()).or_default(), shared.ids);
        if !home.is_empty() {
            home.clone_into(&mut settings.namespace);
        }
        for (code, (name, definition)) in shared.environments {
            if !code.is_empty() {
                ids["environments"][code] = name.as_str().into();
            }
            settings.environments.insert(name, definition);
        }
        for (id, (name, slots)) in shared.pools {
            ids["task_groups"][id] = name.as_str().into();
            settings.pools.insert(name, slots);
        }
        settings.variables.extend(shared.settings.variables);
        settings.connections.extend(shared.settings.connections);
        settings.channels.extend(shared.settings.channels);
        settings.stand_ins.extend(shared.settings.stand_ins);
        if installation.server.is_some() && ids != Value::Null {
            settings.variables.insert(IDS_VARIABLE.to_owned(), (&ids).into());
        }
    }
    if let Some(namespace) = &installation.namespace {
        output.settings.entry(String::new()).or_default().namespace.clone_from(namespace);
    }
}

fn report_unused(
    server: &str,
    installation: &Installation,
    homes: &BTreeMap<&str, Shared<'_>>,
    output: &mut Output,
) {
    let sources = installation.data_sources.iter();
    let sources =
        sources.filter(|(id, _)| homes.values().all(|it| it.ids["datasources"][*id].is_null()));
    let instances = installation.alert_instances.iter();
    let instances = instances.filter(|(id, _)| {
        homes
            .values()
            .all(|it| !it.channels.contains_key(*id) && !it.mail_servers.contains_key(*id))
    });
    let sources = sources.map(|(_, it)| ("data source", &it.name));
    let instances = instances.map(|(_, it)| ("alert instance", &it.name));
    let environments = (installation.environments.iter())
        .filter(|(code, _)| homes.values().all(|it| !it.environments.contains_key(*code)))
        .map(|(_, it)| ("environment", &it.name));
    for (kind, name) in sources.chain(instances).chain(environments) {
        let reason = format!("no imported workflow uses the {kind} {name}");
        output.skipped.push(Problem { source: server.to_owned(), reason });
    }
}

/// A pool cannot be shared, so a task group of several projects would allow more tasks than before.
fn report_divided_pools(homes: &BTreeMap<&str, Shared<'_>>, output: &mut Output) {
    for draft in &mut output.drafts {
        let Some(own) = homes.get(draft.namespace.as_str()) else { continue };
        for id in own.pool_users.get(&draft.name).into_iter().flatten() {
            let count = homes.values().filter(|it| it.pools.contains_key(id)).count();
            if let Some((pool, _)) = own.pools.get(id).filter(|_| count > 1) {
                let reason = format!(
                    "each of {count} namespaces has its own pool {pool}; divide the task group's slots"
                );
                draft.notes.changed(None, reason);
            }
        }
    }
}

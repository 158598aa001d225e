//! The settings that project files declare: pools, calendars, variables, environments and channels.
//!
//! A declared setting replaces the stored one of the same name. Other settings are never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_client::{Client, Error};
use quorate_model::workflow::Definition;
use quorate_model::{AlertKind, DurationMs, Name, Settings, plan};
use quorate_spec::project::{self, PROJECT_FILE, Project};
use quorate_spec::{Code, Diagnostic, Severity, parse_duration};
use quorate_wire::channel;
use quorate_wire::diff::Change;
use quorate_wire::request::DeclaredSetting;
use quorate_wire::time::Span;
use quorate_wire::view::{Calendar, Channel, Connection, EnvironmentDefinition, Variable};
use serde::Serialize;
use serde_json::{Value, json};

use super::calendar;
use crate::render::stdio::eprint_line;
use crate::session::destination::Destination;
use crate::session::document::{self, Document};
use crate::session::ignore_rules::project_dirs;

/// The minimum interval between the messages of a channel that does not set `every`.
const EVERY_DEFAULT: DurationMs = DurationMs(60_000);

/// The value of a setting. Defaults are filled in, so that equal settings compare equal.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
enum Setting {
    Pool(u32),
    Calendar(Calendar),
    Variable(Value),
    Environment(EnvironmentDefinition),
    Connection(Connection),
    Channel {
        kind: String,
        options: BTreeMap<String, String>,
        when: BTreeSet<AlertKind>,
        every: String,
    },
}

impl Setting {
    fn kind(&self) -> &'static str {
        match self {
            Self::Pool(_) => "pool",
            Self::Calendar(_) => "calendar",
            Self::Variable(_) => "variable",
            Self::Environment(_) => "environment",
            Self::Connection(_) => "connection",
            Self::Channel { .. } => "channel",
        }
    }

    /// Returns the setting as the cluster shows it, without a channel's credentials.
    fn masked(&self) -> Self {
        let mut shown = self.clone();
        if let Self::Channel { options, .. } = &mut shown {
            Channel::mask(options);
        }
        shown
    }

    /// Fetches the stored setting of this kind.
    async fn stored(&self, client: &Client, name: &str) -> Result<Option<Self>, Error> {
        let found = match self {
            Self::Pool(_) => client.pool(name).await.map(|pool| Self::Pool(pool.slots)),
            Self::Calendar(_) => {
                client.setting(name).await.map(|found| Self::Calendar(found.content))
            }
            Self::Variable(_) => client
                .setting::<Variable>(name)
                .await
                .map(|found| Self::Variable(found.content.value)),
            Self::Environment(_) => {
                client.setting(name).await.map(|found| Self::Environment(found.content))
            }
            Self::Connection(_) => {
                client.setting(name).await.map(|found| Self::Connection(found.content))
            }
            Self::Channel { .. } => client.channel(name).await.map(|found| {
                let found = found.channel.content;
                let every = Span(DurationMs(found.every_ms)).to_string();
                let kind = found.kind.to_string();
                Self::Channel { kind, options: found.options, when: found.when, every }.masked()
            }),
        };
        match found {
            Ok(found) => Ok(Some(found)),
            Err(Error::Problem(problem)) if problem.status == 404 => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the setting as a deploy holds it.
    fn declared(&self, name: &Name) -> DeclaredSetting {
        let value = match self {
            Self::Pool(slots) => json!({"slots": slots}),
            Self::Variable(value) => json!({"value": value}),
            Self::Calendar(_)
            | Self::Environment(_)
            | Self::Connection(_)
            | Self::Channel { .. } => json!(self),
        };
        DeclaredSetting { kind: self.kind().to_owned(), name: name.clone(), value }
    }
}

/// A setting and the file that declares it.
#[derive(Debug)]
pub struct Declaration {
    name: Name,
    setting: Setting,
    file: String,
}

/// The settings of one or more project files.
#[derive(Debug, Default)]
pub struct Declarations(Vec<Declaration>);

impl Declarations {
    /// Reads project files, and prints their diagnostics to stderr.
    ///
    /// # Errors
    ///
    /// If a file is invalid, or contradicts another one.
    pub(crate) fn load(documents: &[Document]) -> anyhow::Result<Self> {
        let mut declared = Self::default();
        for document in documents {
            let added = declared.add(document);
            let (_, warnings) = added.map_err(|found| document.reject(&found, "project file"))?;
            document.print_diagnostics(&warnings);
        }
        Ok(declared)
    }

    /// Like [`Self::load`], with the overrides of a target. A target brings the settings of its
    /// project file, even if `documents` lack that file.
    pub(crate) fn load_for(documents: &[Document], to: &Destination) -> anyhow::Result<Self> {
        let mut documents = documents.to_vec();
        let own = to.root.as_ref().filter(|_| to.target.is_some()).map(|root| &root.document);
        let own = own.filter(|own| documents.iter().all(|other| other.source != own.source));
        documents.extend(own.cloned());
        let (mut declared, Self(own)) = (Self::load(&documents)?, Self::of_target(to));
        let replaced: BTreeSet<_> =
            own.iter().map(|it| (it.setting.kind(), it.name.clone())).collect();
        declared.0.retain(|it| !replaced.contains(&(it.setting.kind(), it.name.clone())));
        declared.0.extend(own);
        Ok(declared)
    }

    /// Returns the variables and connections of a target, including those of its project file.
    pub(crate) fn of_target(to: &Destination) -> Self {
        let (Some((_, target)), Some(root)) = (&to.target, &to.root) else {
            return Self::default();
        };
        let Project { mut variables, mut connections, .. } = root.project.clone();
        variables.extend(target.variables.clone());
        connections.extend(target.connections.clone());
        let settings = settings_of(Project { variables, connections, ..Project::default() });
        let file = &root.document.file;
        let declare = |(name, setting)| Declaration { name, setting, file: file.clone() };
        Self(settings.into_iter().map(declare).collect())
    }

    /// Reads the nearest project file in `dir` or, inside a git repository, above it. Channels are
    /// left out, because a local run notifies no one.
    ///
    /// # Errors
    ///
    /// If that file is invalid.
    pub fn for_local_run(dir: &Path, to: &Destination) -> anyhow::Result<Self> {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let mut paths = project_dirs(&dir).into_iter().map(|dir| dir.join(PROJECT_FILE));
        let nearest = paths.find(|path| path.is_file()).map(|path| {
            eprint_line(format_args!("using the settings in {}", path.display()));
            document::read(&path.to_string_lossy())
        });
        let nearest = nearest.transpose()?.or_else(|| Some(to.root.as_ref()?.document.clone()));
        let mut declared = Self::load_for(nearest.as_slice(), to)?;
        declared.0.retain(|found| !matches!(found.setting, Setting::Channel { .. }));
        Ok(declared)
    }

    /// Adds the settings of a project file. Returns their number and the file's warnings.
    ///
    /// # Errors
    ///
    /// Returns all diagnostics if the file is invalid, or contradicts an earlier one.
    pub fn add(
        &mut self,
        document: &Document,
    ) -> Result<(usize, Vec<Diagnostic>), Vec<Diagnostic>> {
        document.check_text()?;
        let mut project = project::read_project(&document.source)?;
        let mut found = std::mem::take(&mut project.warnings);
        let error = |code, message: String| Diagnostic::error(code, message);
        for (name, channel) in &project.channels {
            let checked =
                channel::Options::of(&channel.kind).and_then(|kind| kind.check(&channel.options));
            let refused = checked.err().map(|reason| error(Code::BadValue, reason));
            found.extend(refused.map(|error| error.at(channel.span, format!("/channels/{name}"))));
        }
        let settings = settings_of(project);
        let count = settings.len();
        for (name, setting) in settings {
            let kind = setting.kind();
            match self.0.iter().find(|other| other.name == name && other.setting.kind() == kind) {
                Some(other) if other.setting == setting => {}
                Some(Declaration { file, .. }) => {
                    found.push(error(
                        Code::Conflict,
                        format!("{file} declares {kind} `{name}` differently"),
                    ));
                }
                None => self.0.push(Declaration { name, setting, file: document.file.clone() }),
            }
        }
        let is_valid = found.iter().all(|found| found.severity != Severity::Error);
        if is_valid { Ok((count, found)) } else { Err(found) }
    }

    /// Keeps the connections that a local run needs. A variable in `env` overrides the connection of
    /// the same name, as the variable of a task does.
    pub fn override_connections(
        &mut self,
        definition: &Definition,
        env: &BTreeMap<String, String>,
    ) {
        let is_connection = |found: &Declaration| matches!(found.setting, Setting::Connection(_));
        let named = plan::connections_named_by(definition, &Settings::default());
        let is_needed = |name: &str| {
            !env.contains_key(name)
                && (definition.has_api_access()
                    || named.iter().any(|it| it == name || quorate_expression::is_template(it)))
        };
        self.0.retain(|found| !is_connection(found) || is_needed(found.name.as_str()));
        // A `sql` task reads the variable itself.
        let tasks = definition.tasks.iter().filter(|task| task.connections.is_some());
        self.0.extend(tasks.flat_map(plan::connection_names).filter_map(|name| {
            let connection = Connection { url: env.get(&name)?.clone(), ..Connection::default() };
            let (name, setting) = (name.parse().ok()?, Setting::Connection(connection));
            Some(Declaration { name, setting, file: String::new() })
        }));
    }

    /// Returns the secrets that the declared connections name.
    pub fn connection_secrets(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|Declaration { setting, .. }| {
            let Setting::Connection(connection) = setting else { return None };
            connection.secret.clone()
        })
    }

    /// Whether a setting of a kind, such as `pool`, is declared.
    pub(crate) fn has(&self, kind: &str, name: &Name) -> bool {
        self.0.iter().any(|it| it.name == *name && it.setting.kind() == kind)
    }

    /// Puts the declared environments and connections over the stored ones.
    pub(crate) fn overlay(
        &self,
        environments: &mut BTreeMap<Name, EnvironmentDefinition>,
        connections: &mut BTreeMap<Name, Connection>,
    ) {
        for Declaration { name, setting, .. } in &self.0 {
            if let Setting::Environment(environment) = setting {
                environments.insert(name.clone(), environment.clone());
            } else if let Setting::Connection(connection) = setting {
                connections.insert(name.clone(), connection.clone());
            }
        }
    }

    /// Returns the declared variables.
    pub(crate) fn variables(&self) -> BTreeMap<Name, Value> {
        let variables = self.0.iter().filter_map(|Declaration { name, setting, .. }| {
            let Setting::Variable(value) = setting else { return None };
            Some((name.clone(), value.clone()))
        });
        variables.collect()
    }

    /// Describes the declared environments and connections, so that a change can be detected.
    pub(crate) fn describe_access(&self) -> String {
        let all = self.0.iter().map(|found| (&found.name, &found.setting));
        let access = all.filter(|(_, it)| matches!(it.kind(), "environment" | "connection"));
        serde_json::to_string(&Vec::from_iter(access)).unwrap_or_default()
    }

    /// Returns the secrets that the declared channels name.
    pub(crate) fn channel_secrets(&self) -> BTreeSet<Name> {
        let mut secrets = BTreeSet::new();
        for Declaration { setting, .. } in &self.0 {
            if let Setting::Channel { options, .. } = setting {
                let named = options.values().flat_map(|text| quorate_expression::secrets(text));
                secrets.extend(named.filter_map(|name| name.parse::<Name>().ok()));
            }
        }
        secrets
    }

    /// Returns the declared calendars.
    pub(crate) fn calendars(&self) -> Settings {
        let calendars = self.0.iter().filter_map(|Declaration { name, setting, .. }| {
            let Setting::Calendar(days) = setting else { return None };
            Some((name.clone(), calendar::setting(days.clone())))
        });
        Arc::new(calendars.collect())
    }

    /// Returns the values and setup scripts of the declared environments.
    pub fn environment_templates(&self) -> Vec<String> {
        let mut templates = Vec::new();
        for Declaration { setting, .. } in &self.0 {
            if let Setting::Environment(environment) = setting {
                templates.extend(environment.env.values().chain(&environment.setup).cloned());
            }
        }
        templates
    }

    /// Lists the differences from the cluster, with paths such as `pools.warehouse`.
    ///
    /// # Errors
    ///
    /// If the cluster's settings cannot be read.
    pub async fn changes(&self, client: &Client) -> anyhow::Result<Vec<Change>> {
        let mut changes = Vec::new();
        for Declaration { name, setting, .. } in &self.0 {
            let stored = setting.stored(client, name.as_str()).await?;
            let before = stored.map(serde_json::to_value).transpose()?;
            let path = format!("{}s.{name}", setting.kind());
            compare(
                &mut changes,
                path,
                before.as_ref(),
                Some(&serde_json::to_value(setting.masked())?),
            );
        }
        Ok(changes)
    }

    /// Returns the settings that may differ from the cluster's. Each comes with `create` or `update`,
    /// or with `None` if only the cluster can tell, because a credential is masked.
    ///
    /// # Errors
    ///
    /// If the cluster's settings cannot be read.
    pub(crate) async fn differing(
        &self,
        client: &Client,
    ) -> anyhow::Result<Vec<(DeclaredSetting, Option<&'static str>)>> {
        let mut found = Vec::new();
        for Declaration { name, setting, .. } in &self.0 {
            let verb = match setting.stored(client, name.as_str()).await? {
                Some(stored) if stored == *setting => continue,
                Some(stored) if stored == setting.masked() => None,
                Some(_) => Some("update"),
                None => Some("create"),
            };
            found.push((setting.declared(name), verb));
        }
        Ok(found)
    }

    /// Stores all settings without a message.
    ///
    /// # Errors
    ///
    /// If the cluster rejects a setting.
    pub async fn store_all(&self, client: &Client) -> anyhow::Result<()> {
        for Declaration { name, setting, .. } in &self.0 {
            let stored = client.put_declared(&setting.declared(name)).await;
            stored.with_context(|| format!("could not set {} {name}", setting.kind()))?;
        }
        Ok(())
    }
}

fn settings_of(project: Project) -> Vec<(Name, Setting)> {
    let Project { pools, calendars, variables, environments, connections, channels, .. } = project;
    let connections =
        connections.iter().map(|(name, found)| (name.clone(), Setting::Connection(found.into())));
    let pools = pools.into_iter().map(|(name, slots)| (name, Setting::Pool(slots)));
    let calendars = calendars.into_iter().map(|(name, days)| {
        let quorate_model::Calendar { include, exclude, shift } = days;
        (name, Setting::Calendar(Calendar { include, exclude, shift }))
    });
    let variables = variables.into_iter().map(|(name, value)| (name, Setting::Variable(value)));
    let environments = environments.into_iter().map(|(name, found)| {
        (name, Setting::Environment(EnvironmentDefinition { env: found.env, setup: found.setup }))
    });
    let channels = channels.into_iter().map(|(name, found)| {
        let problems = || AlertKind::ALL.into_iter().filter(|kind| kind.is_problem()).collect();
        let when = found.when.unwrap_or_else(problems);
        let every = found.every.as_deref().and_then(parse_duration).unwrap_or(EVERY_DEFAULT);
        let every = Span(every).to_string();
        (name, Setting::Channel { kind: found.kind, options: found.options, when, every })
    });
    pools
        .chain(calendars)
        .chain(variables)
        .chain(environments)
        .chain(connections)
        .chain(channels)
        .collect()
}

/// Lists the fields that differ. Unlike in a workflow, an empty value differs from a missing one.
fn compare(changes: &mut Vec<Change>, path: String, before: Option<&Value>, after: Option<&Value>) {
    if let (Some(Value::Object(before)), Some(Value::Object(after))) = (before, after) {
        for key in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            compare(changes, format!("{path}.{key}"), before.get(key), after.get(key));
        }
    } else if before != after {
        changes.push(Change { path, before: before.cloned(), after: after.cloned() });
    }
}

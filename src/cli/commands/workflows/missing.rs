//! Finds the settings and grants that the workflows of `apply` need and the cluster lacks.
//!
//! The client does this, because a dry run stores neither the project files nor the declared
//! settings. A name that a template computes is known only during a run, and is not checked.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, Error};
use quorate_model::workflow::{Definition, EventSource};
use quorate_model::{Name, NamespaceError, State, plan};
use quorate_spec::Warning;
use quorate_wire::view::{Connection, Content, EnvironmentDefinition, Secret};

use super::notices::shared_with;
use super::settings::Declarations;
use crate::render::stdio::eprint_warning;
use crate::session::accepted;
use crate::session::exit::{Exit, Failure};
use crate::session::project::LocalWorkflow;

/// How many workflows a warning names.
const WORKFLOWS_SHOWN: usize = 3;

/// Fails with all missing grants, which the cluster would report one at a time in mid-deploy.
pub(super) async fn check_grants(
    client: &Client,
    workflows: &[LocalWorkflow],
) -> anyhow::Result<()> {
    let (own, mut foreign) = (client.namespace(), BTreeSet::new());
    for LocalWorkflow { parsed, .. } in workflows {
        let used = parsed.definition.used_workflows().filter(|(_, other)| !other.is_in(own));
        foreign.extend(used.map(|(access, other)| (&parsed.name, access, other)));
    }
    if foreign.is_empty() {
        return Ok(());
    }
    let Some(grants) = client.get_namespace(own).await?.received_grants else { return Ok(()) };
    foreign.retain(|(_, access, other)| {
        !grants.iter().any(|grant| grant.access == *access && grant.workflows.covers(other))
    });
    let lines = foreign.into_iter().map(|(name, access, other)| {
        let (namespace, workflow) = (own.clone(), other.clone());
        format!("{name}: {}", NamespaceError::NotGranted { namespace, access, workflow })
    });
    let message = lines.collect::<Vec<_>>().join("\n");
    if message.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Denied, message).into()) }
}

/// Fails with all missing secrets of channels. A secret cannot exist before its namespace does, and
/// the cluster would refuse the channels one at a time in mid-deploy.
pub(super) async fn check_channels(projects: &[(&Client, &Declarations)]) -> anyhow::Result<()> {
    let mut commands = String::new();
    for (client, declared) in projects {
        let mut needed = declared.channel_secrets();
        if needed.is_empty() {
            continue;
        }
        let (own, shared) = (stored::<Secret>(client).await?, shared_with(client, "secret").await?);
        needed
            .retain(|name| !own.contains_key(name) && shared.iter().all(|it| it.local() != *name));
        for name in needed {
            commands += &format!("\n  quorate secret set {}", client.namespace().resolve(&name));
        }
    }
    if commands.is_empty() {
        return Ok(());
    }
    let failure = Failure::new(Exit::Error, format!("the channels need these secrets:{commands}"));
    Err(failure.hint("create them, and apply again").into())
}

/// Warns once about each setting that is neither stored, shared nor declared.
pub(super) async fn warn(
    client: &Client,
    workflows: &[LocalWorkflow],
    declared: &Declarations,
) -> Result<(), Error> {
    let parsed = workflows.iter().map(|it| (&it.parsed.name, &it.parsed.definition));
    let checked = parsed.filter(|it| !accepted::is_accepted_for(it.0, Warning::MissingSetting));
    for line in find(client, &Vec::from_iter(checked), declared).await? {
        eprint_warning(Warning::MissingSetting, format_args!("{line}"));
    }
    Ok(())
}

/// Describes each setting that is neither stored, shared nor declared.
pub(crate) async fn find(
    client: &Client,
    workflows: &[(&Name, &Definition)],
    declared: &Declarations,
) -> Result<Vec<String>, Error> {
    let mut lines = Vec::new();
    let mut known = Known {
        environments: stored(client).await?,
        connections: stored(client).await?,
        empty: State::default(),
    };
    declared.overlay(&mut known.environments, &mut known.connections);
    let mut users: BTreeMap<Kind, BTreeMap<Name, Vec<&str>>> = BTreeMap::new();
    for (workflow, definition) in workflows {
        for (kind, name) in known.named_by(definition) {
            users.entry(kind).or_default().entry(name).or_default().push(workflow.as_str());
        }
    }
    for (kind, mut users) in users {
        let (noun, arguments) = kind.command();
        let present = known.names(client, kind).await?;
        users.retain(|name, _| !present.contains(name) && !declared.has(noun, name));
        if !users.is_empty() {
            let shared = shared_with(client, noun).await?;
            users.retain(|name, _| shared.iter().all(|it| it.local() != *name));
        }
        for (name, users) in users {
            let (name, users) = (client.namespace().resolve(&name), subject(&users));
            lines.push(format!(
                "{users} missing {noun} {name}; run `quorate {noun} set {name}{arguments}`"
            ));
        }
    }
    Ok(lines)
}

/// Starts a sentence, such as "a, b, c and 2 more use".
fn subject(workflows: &[&str]) -> String {
    let (shown, rest) = workflows.split_at(workflows.len().min(WORKFLOWS_SHOWN));
    match (shown, rest.len()) {
        ([only], _) => format!("{only} uses"),
        (_, 0) => format!("{} use", shown.join(", ")),
        (_, more) => format!("{} and {more} more use", shown.join(", ")),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Secret,
    Environment,
    Connection,
    Pool,
    Channel,
}

impl Kind {
    /// Returns the noun and the last arguments of the command that creates such a setting.
    fn command(self) -> (&'static str, &'static str) {
        match self {
            Self::Secret => ("secret", ""),
            Self::Environment => ("environment", " NAME=VALUE"),
            Self::Connection => ("connection", " URL"),
            Self::Pool => ("pool", " SLOTS"),
            Self::Channel => ("channel", " KIND"),
        }
    }
}

/// The namespace's own settings that can name secrets, as they are after the deploy.
struct Known {
    environments: BTreeMap<Name, EnvironmentDefinition>,
    connections: BTreeMap<Name, Connection>,
    /// With this state, the planner reports only the secrets that a workflow names itself.
    empty: State,
}

impl Known {
    async fn names(&self, client: &Client, kind: Kind) -> Result<BTreeSet<Name>, Error> {
        Ok(match kind {
            Kind::Secret => stored::<Secret>(client).await?.into_keys().collect(),
            Kind::Environment => self.environments.keys().cloned().collect(),
            Kind::Connection => self.connections.keys().cloned().collect(),
            Kind::Pool => client.pools().await?.iter().map(|it| it.name.local()).collect(),
            Kind::Channel => {
                client.channels().await?.iter().map(|it| it.channel.name.local()).collect()
            }
        })
    }

    fn named_by(&self, definition: &Definition) -> BTreeSet<(Kind, Name)> {
        let mut found = BTreeSet::new();
        let mut add = |kind, text: &str| found.extend(text.parse::<Name>().map(|it| (kind, it)));
        let mut secrets = plan::secrets_named_by(&self.empty, definition);
        for task in &definition.tasks {
            let selected = || definition.environment.iter().chain(&task.environment);
            selected().for_each(|name| add(Kind::Environment, name));
            let contents = || selected().filter_map(|name| self.environments.get(name.as_str()));
            for text in contents().flat_map(|it| it.env.values()) {
                secrets.extend(quorate_expression::secrets(text).map(str::to_owned));
            }
            for name in plan::connection_names(task) {
                // A variable overrides the connection of the same name.
                let mut variables =
                    contents().map(|it| &it.env).chain([&definition.env, &task.env]);
                let is_variable = variables.any(|env| env.contains_key(&name));
                // A setup script, or an environment that cannot be read here, may set it too.
                let is_opaque = contents().filter(|it| it.setup.is_none()).count()
                    < selected().count()
                    && !name.contains(char::is_lowercase);
                if !is_variable && !is_opaque {
                    add(Kind::Connection, &name);
                    let connection = self.connections.get(name.as_str());
                    secrets.extend(connection.and_then(|it| it.secret.clone()));
                }
            }
            task.demand.pool.iter().for_each(|pool| add(Kind::Pool, pool.name.local_str()));
        }
        for channel in definition.alerts.iter().flatten().flat_map(|rule| &rule.to) {
            add(Kind::Channel, channel.as_str());
        }
        for trigger in &definition.triggers {
            // A webhook has its own warning.
            if let EventSource::Webhook { secret } = &trigger.source {
                secrets.remove(secret.as_str());
            }
        }
        secrets.iter().for_each(|name| add(Kind::Secret, name));
        found
    }
}

/// Lists the namespace's settings of one kind.
async fn stored<T: Content>(client: &Client) -> Result<BTreeMap<Name, T>, Error> {
    let all = client.settings::<T>().await?;
    Ok(all.into_iter().map(|it| (it.name.local(), it.content)).collect())
}

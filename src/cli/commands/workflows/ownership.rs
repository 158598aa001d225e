//! The steps of `apply` that decide who owns a name: namespaces, grants and imported workflows.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use quorate_client::{Client, Error};
use quorate_model::{Name, Namespace, NamespaceGrant};
use quorate_spec::Warning;
use quorate_spec::project::read_project;
use quorate_wire::request::{GrantRequest, UpdateNamespaceRequest};
use quorate_wire::view::DeployedWorkflow;

use crate::render::stdio::{eprint_line, eprint_note, eprint_warning};
use crate::session::confirm::{confirm, confirm_effect};
use crate::session::connect;
use crate::session::destination::Part;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::project::LocalWorkflow;

/// The changes that a project file asks of its namespace.
pub(super) struct Claim {
    namespace: Namespace,
    pub(super) is_owner: bool,
    /// Whether the namespace has to be created.
    pub(super) is_new: bool,
    /// The grants to give.
    pub(super) grants: BTreeSet<NamespaceGrant>,
}

impl Claim {
    pub(super) fn of(part: &Part) -> Self {
        let projects = part.projects.iter().filter_map(|it| read_project(&it.source).ok());
        Self {
            namespace: part.to.namespace.clone(),
            is_owner: part.to.root.as_ref().is_some_and(|root| root.project.owns_namespace),
            is_new: false,
            grants: projects.flat_map(|project| project.grants).collect(),
        }
    }

    /// Leaves only the changes that the cluster lacks.
    pub(super) async fn compare(&mut self, global: &Global) -> anyhow::Result<()> {
        if !self.is_owner && self.grants.is_empty() {
            return Ok(());
        }
        match connect::cluster_client(global).await?.get_namespace(&self.namespace).await {
            Err(error) if self.is_owner && is_absent(&error) => self.is_new = true,
            found => {
                let key = |it: &NamespaceGrant| {
                    (it.to.clone(), it.access, it.workflows.within(&self.namespace))
                };
                let given: BTreeSet<_> = found?.grants.iter().map(key).collect();
                self.grants.retain(|grant| !given.contains(&key(grant)));
            }
        }
        Ok(())
    }
}

fn is_absent(error: &Error) -> bool {
    matches!(error, Error::Problem(problem) if problem.status == 404)
}

/// Creates all namespaces and then gives all grants, because projects may depend on each other.
pub(super) async fn establish(
    global: &Global,
    claims: &[&Claim],
    is_dry: bool,
) -> anyhow::Result<()> {
    if claims.iter().all(|claim| !claim.is_new && claim.grants.is_empty()) {
        return Ok(());
    }
    let client = connect::cluster_client(global).await?;
    let (create, grant) =
        if is_dry { ("would create", "would grant") } else { ("created", "granted") };
    for Claim { namespace, .. } in claims.iter().filter(|claim| claim.is_new) {
        if !is_dry {
            let created =
                client.create_namespace(namespace, &UpdateNamespaceRequest::default()).await;
            created.with_context(|| format!("could not create namespace {namespace}"))?;
        }
        eprint_line(format_args!("{create} namespace {namespace}"));
    }
    for Claim { namespace, grants, .. } in claims {
        for NamespaceGrant { to, access, workflows } in grants.iter().cloned() {
            let what = format!("{access} on {} to {to}", workflows.within(namespace));
            let request = GrantRequest { to, access, workflows: Some(workflows) };
            let given =
                if is_dry { Ok(()) } else { client.grant_access(namespace, &request).await };
            if given.as_ref().is_err_and(is_absent) {
                eprint_warning(
                    Warning::MissingGrantSubject,
                    format_args!("did not grant {what}, which does not exist yet"),
                );
            } else {
                given.with_context(|| format!("could not grant {what}"))?;
                eprint_line(format_args!("{grant} {what}"));
            }
        }
    }
    Ok(())
}

/// Stops before an imported workflow, or its settings, replace those of another origin.
pub(super) async fn check_origins(
    global: &Global,
    client: &Client,
    (workflows, stored): (&[LocalWorkflow], &BTreeMap<Name, DeployedWorkflow>),
    is_dry: bool,
) -> anyhow::Result<()> {
    let mut native = Vec::new();
    for LocalWorkflow { parsed, .. } in workflows {
        let (name, definition) = (&parsed.name, &parsed.definition);
        let is_changed = stored
            .get(name)
            .is_some_and(|it| it.name == *name && !it.has_source(&definition.source));
        let Some(origin) = definition.origin.as_ref().filter(|_| is_changed) else { continue };
        match client.workflow(name.as_str()).await?.origin {
            Some(old) => {
                origin.check_replaces(name, &old).map_err(|it| Failure::new(Exit::Conflict, it))?
            }
            None => native.push(name.as_str()),
        }
    }
    if native.is_empty() {
        return Ok(());
    }
    eprint_note(format_args!(
        "imported workflows replace these, which have no origin: {}",
        native.join(", ")
    ));
    if is_dry { Ok(()) } else { confirm(global, "Replace them?") }
}

/// Asks before files replace a workflow of another named project.
pub(super) fn check_projects(
    global: &Global,
    (workflows, stored): (&[LocalWorkflow], &BTreeMap<Name, DeployedWorkflow>),
    is_dry: bool,
) -> anyhow::Result<()> {
    let mut taken = workflows.iter().filter_map(|LocalWorkflow { parsed, source, .. }| {
        let owner = stored.get(&parsed.name)?.project.as_ref();
        owner.filter(|&it| Some(it) != source.project.as_ref()).map(|it| (&parsed.name, it))
    });
    let Some((name, owner)) = taken.next() else { return Ok(()) };
    let more =
        Some(taken.count()).filter(|&count| count > 0).map(|count| format!(", and {count} more"));
    let effect =
        format!("these files take over {name} from project {owner}{}", more.unwrap_or_default());
    eprint_note(&effect);
    if is_dry { Ok(()) } else { confirm_effect(global, &effect) }
}

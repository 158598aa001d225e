//! Create, change or delete a namespace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::schedule_switch;
use crate::apply::{namespace, project_files, wait};
use crate::state::State;
use crate::types::audit::AuditAction;
use crate::types::effect::Event;
use crate::types::id::{DurationMs, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::{
    Collection, GRANTS_MAX, MEMBER_KINDS, MEMBERS_MAX, Member, NAMESPACES_MAX, NamespaceGrant,
    NamespaceRecord, QuotaKind, WEIGHT_MAX,
};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::setting::SettingKind;
use crate::types::token::Role;

const DESCRIPTION_BYTES_MAX: usize = 1_024;

/// Changes the record of one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNamespace {
    /// Must exist, unless it is being created.
    pub name: Namespace,
    /// The change.
    pub change: NamespaceChange,
}

/// A change to a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceChange {
    /// Creates the namespace.
    Create(NamespaceUpdate),
    /// Changes its description, weight or quotas.
    Update(NamespaceUpdate),
    /// Deletes an empty namespace with its finished runs, and all access that names it.
    Delete,
    /// Adds a member, or changes a member's role.
    SetMember(Member, Role),
    /// Removes a member.
    RemoveMember(Member),
    /// Adds a grant. A bare pattern means workflows of this namespace.
    Grant(NamespaceGrant),
    /// Removes a grant.
    Revoke(NamespaceGrant),
    /// Turns the schedules and file triggers on (`true`) or off.
    SwitchSchedules(bool),
    /// Confines its tasks to the workers that are reserved for it (`true`), or ends that.
    #[serde(serialize_with = "crate::format::since::<4, _, _>")]
    Confine(bool),
    /// Frees its project files, and its files on the workers, that nothing uses.
    #[serde(serialize_with = "crate::format::since::<4, _, _>")]
    Collect(CollectFiles),
    /// Sets or removes [`NamespaceRecord::vault_path`]. No secret may be left outside it.
    #[serde(serialize_with = "crate::format::since::<5, _, _>")]
    SetVaultPath(Option<String>),
}

/// Selects the files that [`NamespaceChange::Collect`] frees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectFiles {
    /// Files that were used more recently stay.
    pub older_than: DurationMs,
    /// Also deletes the old versions of workflows, and all project files that only they need.
    pub old_versions: bool,
}

/// New values for a [`NamespaceRecord`]. Absent parts stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceUpdate {
    /// At most 1,024 bytes.
    pub description: Option<String>,
    /// See [`NamespaceRecord::weight`].
    pub weight: Option<u32>,
    /// `None` removes a quota.
    pub quotas: BTreeMap<QuotaKind, Option<u64>>,
}

impl NamespaceUpdate {
    fn apply(self, record: &mut NamespaceRecord) -> Result<(), NamespaceError> {
        record.weight = self.weight.unwrap_or(record.weight);
        if !(1..=WEIGHT_MAX).contains(&record.weight) {
            return invalid(format!("invalid weight {}: use 1 to {WEIGHT_MAX}", record.weight));
        }
        if let Some(description) = self.description {
            if description.len() > DESCRIPTION_BYTES_MAX {
                return invalid(format!(
                    "shorten the description to {DESCRIPTION_BYTES_MAX} bytes"
                ));
            }
            record.description = description;
        }
        for (kind, limit) in self.quotas {
            *record.quotas.get_mut(kind) = limit;
        }
        Ok(())
    }
}

impl ChangeNamespace {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { name, change } = self;
        // A copy, so that a rejection changes nothing.
        let mut record = match (&change, state.namespace(name.as_str())) {
            (NamespaceChange::Create(_), _) => new_record(state, &name)?,
            (_, Some(found)) => found.clone(),
            (_, None) => return Err(NamespaceError::NotFound(name).into()),
        };
        match change {
            NamespaceChange::SwitchSchedules(on) if on == record.schedules_off.is_none() => {}
            NamespaceChange::SwitchSchedules(on) => {
                record.schedules_off = (!on).then(|| schedule_switch::pause(state));
                state.namespaces.0.insert(name.clone(), record.clone());
                schedule_switch::on_switched(state, &name);
            }
            NamespaceChange::Create(update) | NamespaceChange::Update(update) => {
                update.apply(&mut record)?;
            }
            NamespaceChange::Confine(is_confined) => record.is_confined.0 = is_confined,
            NamespaceChange::SetVaultPath(path) => {
                record.vault_path.0 = path;
                check_sources(state, &name, &record)?;
            }
            NamespaceChange::Collect(CollectFiles { older_than, old_versions }) => {
                let unused_since = UnixMs(state.now().0.saturating_sub(older_than.0));
                project_files::collect(state, &name, unused_since, old_versions);
                record.collection.0 = Some(Collection { index: state.stamp().index, unused_since });
            }
            NamespaceChange::Delete => {
                namespace::delete(state, output, &name)?;
                return Ok(Reply::Done);
            }
            NamespaceChange::SetMember(member, role) => {
                record.members.insert(member, role);
                check_count("members", record.members.len(), MEMBERS_MAX)?;
            }
            NamespaceChange::RemoveMember(member) => {
                if record.members.remove(&member).is_none() {
                    return Err(NamespaceError::NoSuchMember(name, member).into());
                }
            }
            NamespaceChange::Grant(grant) => {
                state.check_namespaces([&grant.to])?;
                record.grants.insert(stored_grant(&name, grant)?);
                check_count("grants", record.grants.len(), GRANTS_MAX)?;
            }
            NamespaceChange::Revoke(grant) => {
                let grant = stored_grant(&name, grant)?;
                if !record.grants.remove(&grant) {
                    return Err(NamespaceError::NoSuchGrant(Box::new(grant)).into());
                }
            }
        }

        state.namespaces.0.insert(name.clone(), record);
        wait::on_grants_changed(state, output, &name);
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }

    pub(crate) fn audit_action(&self) -> AuditAction {
        // Stored text: part of format 3, do not reword.
        let of_grant = |it: &NamespaceGrant| format!("/{}/{}/{}", it.to, it.access, it.workflows);
        let (verb, detail) = match &self.change {
            NamespaceChange::Create(_) => ("create", String::new()),
            NamespaceChange::Update(_) => ("update", String::new()),
            NamespaceChange::Delete => ("delete", String::new()),
            NamespaceChange::SetMember(member, role) => ("set-member", format!("/{member}/{role}")),
            NamespaceChange::RemoveMember(member) => ("remove-member", format!("/{member}")),
            NamespaceChange::Grant(grant) => ("grant", of_grant(grant)),
            NamespaceChange::Revoke(grant) => ("revoke", of_grant(grant)),
            NamespaceChange::Confine(true) => ("confine", String::new()),
            NamespaceChange::Confine(false) => ("unconfine", String::new()),
            NamespaceChange::SetVaultPath(path) => {
                ("set-vault-path", path.iter().flat_map(|path| ["/", path]).collect())
            }
            NamespaceChange::Collect(_) => ("gc", String::new()),
            NamespaceChange::SwitchSchedules(true) => ("resume", String::new()),
            NamespaceChange::SwitchSchedules(false) => ("pause", String::new()),
        };
        AuditAction::new(verb, "namespace", &format!("{}{detail}", self.name))
    }
}

fn check_sources(
    state: &State,
    name: &Namespace,
    record: &NamespaceRecord,
) -> Result<(), NamespaceError> {
    let secrets = state.settings(SettingKind::Secret);
    let mut own = name.entries(&secrets);
    let is_outside = |secret, sealed| record.check_source(secret, sealed).is_err();
    match own.find(|(secret, it)| it.value.sealed().is_some_and(|it| is_outside(secret, it))) {
        // Stored text: part of format 5, do not reword.
        Some((secret, _)) => invalid(format!(
            "secret {secret} reads outside the new path; first delete it, or give it another source"
        )),
        None => Ok(()),
    }
}

fn new_record(state: &State, name: &Namespace) -> Result<NamespaceRecord, NamespaceError> {
    if state.namespace(name.as_str()).is_some() {
        return Err(NamespaceError::Exists(name.clone()));
    }
    if state.deleted_namespaces.contains(name) {
        return Err(NamespaceError::Deleting(name.clone()));
    }
    // A full name in such a namespace would look like a person or a group.
    if MEMBER_KINDS.contains(&name.as_str()) {
        return invalid(format!("the namespace name {name} is reserved; choose another"));
    }
    check_count("namespaces", state.namespaces().count().saturating_add(1), NAMESPACES_MAX)?;
    Ok(NamespaceRecord { created: state.stamp(), ..NamespaceRecord::INITIAL })
}

fn stored_grant(
    owner: &Namespace,
    grant: NamespaceGrant,
) -> Result<NamespaceGrant, NamespaceError> {
    let workflows = grant.workflows.within(owner);
    if workflows.namespace_str() != owner.as_str() {
        return invalid(format!("namespace {owner} does not own {}", grant.workflows));
    }
    if grant.to == *owner {
        return invalid(format!("namespace {owner} needs no grant for its own workflows"));
    }
    Ok(NamespaceGrant { workflows, ..grant })
}

fn check_count(objects: &str, count: usize, limit: usize) -> Result<(), NamespaceError> {
    if count > limit {
        return Err(NamespaceError::TooMany { objects: objects.to_owned(), limit: limit as u64 });
    }
    Ok(())
}

fn invalid<T>(message: String) -> Result<T, NamespaceError> {
    Err(NamespaceError::Invalid(message))
}

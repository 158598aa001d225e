//! Stage the changes of a deploy, and make them all at once.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::truncate_reason;
use crate::apply::deploy;
use crate::apply::output::Output;
use crate::format::Since;
use crate::state::State;
use crate::types::deploy::{Content, Declared, DeployHead, SettingKey, Withdrawal, WorkflowChange};
use crate::types::id::{DurationMs, Name};
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::workflow::{Definition, DefinitionId};

/// A draft is dropped if no part arrives for this long.
const DRAFT_LIFETIME: DurationMs = DurationMs(15 * 60_000);

/// The most drafts per namespace.
const DRAFTS_MAX: usize = 64;

/// Adds changes to a draft. A deploy may exceed the size of a log entry, so it arrives in parts, which
/// have no effect until the last one makes all their changes. Repeating a part changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    /// Chosen by the client.
    pub draft: Uuid,
    /// The namespace of these changes. A draft makes one deploy for each of its namespaces.
    pub namespace: Namespace,
    /// The author must be the same in all parts.
    pub head: DeployHead,
    /// The changes to workflows.
    pub workflows: Vec<WorkflowChange>,
    /// The new values of settings. `None` deletes one.
    pub settings: Vec<(SettingKey, Option<Declared>)>,
    /// The results to withdraw, by workflow.
    pub withdrawals: Vec<(Name, Withdrawal)>,
    /// The number of the part that this command completes, from 0.
    pub part: Option<u32>,
    /// Whether that part is the last. All parts before it must have arrived.
    pub is_last: bool,
}

impl Deploy {
    pub(super) fn apply(
        mut self,
        state: &mut State,
        output: &mut Output,
    ) -> Result<Reply, Rejection> {
        if state.deploys.records.values().any(|it| it.draft == self.draft) {
            return Ok(Reply::Done);
        }
        self.head.by = truncate_reason(self.head.by);
        self.check(state)?;
        let Self { draft: id, namespace, head, workflows, settings, withdrawals, part, is_last } =
            self;
        let workflows = workflows.into_iter().map(|change| stage(state, change));
        let workflows = workflows.collect::<Result<Vec<_>, _>>()?;

        // The changes are made one after the other, and any of them may be rejected.
        let before = is_last.then(|| (state.clone(), output.clone()));
        let expires = state.now().after(DRAFT_LIFETIME);
        let draft = Arc::make_mut(state.deploys.0.drafts.entry(id).or_default());
        draft.expires = expires;
        draft.parts.extend(part);
        let staged = draft.staged.entry(namespace).or_default();
        staged.head = head;
        staged.workflows.extend(workflows.into_iter().map(|it| (it.0.name.clone(), it)));
        staged.settings.extend(settings);
        staged.withdrawals.extend(withdrawals);
        if let Some(before) = before {
            deploy::commit(state, output, id).inspect_err(|_| (*state, *output) = before)?;
        }
        Ok(Reply::Done)
    }

    fn check(&self, state: &State) -> Result<(), NamespaceError> {
        state.check_namespaces([&self.namespace])?;
        let (drafts, invalid) = (&state.deploys.drafts, NamespaceError::Invalid);
        let workflows = self.workflows.iter().flat_map(|it| [&it.name, it.stored_name()]);
        let settings = self.settings.iter().filter_map(|(key, _)| key.name());
        for name in workflows.chain(settings).chain(self.withdrawals.iter().map(|it| &it.0)) {
            state.check_owner(name)?;
            if !name.is_in(&self.namespace) {
                return Err(invalid(format!("{name} is not in namespace {}", self.namespace)));
            }
        }
        let draft = drafts.get(&self.draft);
        if draft.is_some_and(|it| it.staged.values().any(|it| it.head.by != self.head.by)) {
            return Err(invalid("another user has begun a deploy with this ID".to_owned()));
        }
        let has_part = |part| draft.is_some_and(|it| it.parts.contains(&part));
        if !(0..self.part.unwrap_or(0)).all(has_part) {
            return Err(invalid(
                "an earlier part of the deploy is missing; apply again".to_owned(),
            ));
        }
        let open = drafts.values().filter(|it| it.staged.contains_key(&self.namespace));
        if draft.is_none() && !self.is_last && open.count() >= DRAFTS_MAX {
            let (objects, limit) = ("unfinished deploys".to_owned(), DRAFTS_MAX as u64);
            return Err(NamespaceError::TooMany { objects, limit });
        }
        Ok(())
    }
}

/// Does the slow work for a change, which would hold up the cluster if the last part did it for all.
fn stage(
    state: &State,
    mut change: WorkflowChange,
) -> Result<(WorkflowChange, Option<DefinitionId>), Rejection> {
    deploy::check_expected(state, change.stored_name(), change.expected)?;
    let (namespace, latest) =
        (change.name.namespace(), state.latest_definition(change.stored_name()));
    let id = match &mut change.content {
        Content::Whole(definition) => {
            let definition = Arc::make_mut(definition);
            definition.place_in(&namespace);
            definition.validate().map_err(Rejection::BadDefinition)?;
            Some(definition.id())
        }
        Content::Bundle(bundle) => latest
            .map(|it| Definition { bundle: Since(Some(*bundle)), ..Definition::clone(it) }.id()),
        Content::Same | Content::Deleted | Content::Reinstated => None,
    };
    Ok((change, id))
}

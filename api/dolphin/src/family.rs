//! The parents and sub-workflows of a definition that is being stored.
//!
//! In DolphinScheduler, a sub-workflow sees all values of its parent. A workflow file lists the
//! values that it passes and receives, so a change to one definition can change its relatives' files.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::DependentView;
use serde_json::Value;

use crate::call::Call;
use crate::failure::Result;
use crate::project::Project;
use crate::workflow::{Workflow, items, text};

/// The workflows of a project that this API has stored, by code, and the calls between them.
#[derive(Default)]
pub(crate) struct Family {
    pub(crate) members: BTreeMap<u64, Workflow>,
    /// The parents of the changed workflow that cannot be converted again.
    pub(crate) fixed_parents: Vec<Name>,
    /// The codes of a parent and of its sub-workflow.
    calls: BTreeSet<(u64, u64)>,
}

impl Family {
    /// Reads the project as it will be with `export`. Empty if that definition has no relative.
    pub(crate) async fn read(
        call: &Call,
        project: &Project,
        earlier: Option<&Workflow>,
        (code, export): (u64, &Value),
    ) -> Result<Self> {
        let mut family = Self { calls: calls(code, export).collect(), ..Self::default() };
        if let Some(earlier) = earlier {
            let uri = format!("/v1/workflows/{}/dependents", earlier.listed.encoded());
            let all: Page<DependentView> = call.api.get(&uri).await?;
            let parents = all.items.into_iter().filter(|it| it.relation == "calls");
            family.fixed_parents.extend(parents.map(|it| it.workflow));
        }
        if family.calls.is_empty() && family.fixed_parents.is_empty() {
            return Ok(family);
        }
        for other in Workflow::all(call, project).await? {
            let Some(posted) = other.posted.as_ref().filter(|_| other.listed.code != code) else {
                continue;
            };
            family.calls.extend(calls(other.listed.code, posted));
            family.fixed_parents.retain(|name| *name != other.view.name);
            family.members.insert(other.listed.code, other);
        }
        Ok(family)
    }

    /// Lists the sub-workflows of all levels, each before its parents.
    pub(crate) fn descendants(&self, of: u64) -> Vec<u64> {
        reach(of, &self.calls)
    }

    /// Lists the parents of all levels, each before its own parents.
    pub(crate) fn ancestors(&self, of: u64) -> Vec<u64> {
        let upward = self.calls.iter().map(|&(parent, child)| (child, parent)).collect();
        reach(of, &upward).into_iter().rev().collect()
    }
}

/// Lists the nodes that `from` leads to, each after those that it leads to itself.
fn reach(from: u64, edges: &BTreeSet<(u64, u64)>) -> Vec<u64> {
    let (mut path, mut seen, mut found) = (vec![from], BTreeSet::from([from]), Vec::new());
    while let Some(&last) = path.last() {
        match edges.range((last, 0)..=(last, u64::MAX)).find(|edge| seen.insert(edge.1)) {
            Some(&(_, next)) => path.push(next),
            None => found.extend(path.pop().filter(|&code| code != from)),
        }
    }
    found
}

fn calls(parent: u64, export: &Value) -> impl Iterator<Item = (u64, u64)> {
    let is_call =
        |task: &&Value| matches!(&*text(&task["taskType"]), "SUB_PROCESS" | "SUB_WORKFLOW");
    let mut children = BTreeSet::new();
    for task in items(&export["taskDefinitionList"]).iter().filter(is_call) {
        referenced(task, &mut children);
    }
    children.into_iter().map(move |child| (parent, child))
}

/// Collects the codes of the workflows that tasks call or wait for.
pub(crate) fn referenced(value: &Value, codes: &mut BTreeSet<u64>) {
    for key in ["definitionCode", "processDefinitionCode", "workflowDefinitionCode"] {
        codes.extend(text(&value[key]).parse::<u64>().ok().filter(|&code| code > 0));
    }
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    fields.chain(value.as_array().into_iter().flatten()).for_each(|one| referenced(one, codes));
}

//! The references of a definition to workflows and pools.
//!
//! A stored definition holds their stored names, so no reader has to resolve them. The names of
//! settings stay bare, because templates can compute them and sharing can change their meaning.

use super::{Action, Definition, EventSource, Node, TaskDefinition, Term, Wait};
use crate::types::id::Name;
use crate::types::namespace::Namespace;
use crate::types::namespace_record::Access;

impl Definition {
    /// Makes this the definition of a workflow in `namespace`. Repeating it changes nothing.
    pub fn place_in(&mut self, namespace: &Namespace) {
        let before = std::mem::replace(&mut self.namespace.0, namespace.clone());
        let place = |name: &mut Name| {
            if !before.is_default() {
                *name = before.relative(name);
            }
            if name.is_full() || !namespace.is_default() {
                *name = namespace.resolve(name);
            }
        };
        let pools = self.tasks.iter_mut().flat_map(|task| &mut task.demand.pool);
        pools.for_each(|pool| place(&mut pool.name));
        self.renamed_from.0.iter_mut().for_each(place);
        self.visit_workflows(place);
    }

    /// Returns the [used](Self::used_workflows) workflows, and those that the code of tasks names.
    pub fn named_workflows(&self) -> impl Iterator<Item = &Name> {
        let linked = self.tasks.iter().flat_map(|task| &task.links.0).flat_map(|it| &it.workflow);
        self.used_workflows().map(|(_, name)| name).chain(linked)
    }

    /// Visits the [named](Self::named_workflows) workflows.
    pub(crate) fn visit_workflows(&mut self, visit: impl Fn(&mut Name)) {
        let visit_wait = |wait: &mut Wait| {
            for node in &mut wait.condition {
                if let Node::Term(Term::Runs(dependency)) = node {
                    visit(&mut dependency.workflow);
                }
            }
        };
        for task in &mut self.tasks {
            match &mut task.action {
                Action::Workflow(call) => visit(&mut call.workflow),
                Action::Wait(wait) => visit_wait(wait),
                Action::Work { .. } | Action::Noop | Action::Switch(_) | Action::Approval(_) => {}
            }
            task.past.0.iter_mut().for_each(|wait| visit_wait(wait));
            task.links.0.iter_mut().flat_map(|link| &mut link.workflow).for_each(&visit);
        }
        for trigger in &mut self.triggers {
            match &mut trigger.source {
                EventSource::Runs { workflow, .. } => visit(workflow),
                EventSource::AllRuns { workflows, .. } => workflows.iter_mut().for_each(&visit),
                EventSource::Webhook { .. } | EventSource::File { .. } => {}
            }
        }
    }

    /// Returns the workflows that the tasks call or wait for, and those that the triggers follow.
    pub fn used_workflows(&self) -> impl Iterator<Item = (Access, &Name)> {
        let bound = self.triggers.iter().filter(|it| it.asset.is_none() || it.task.is_some());
        let followed = bound.flat_map(|trigger| trigger.source.upstreams());
        let of_tasks = self.tasks.iter().flat_map(TaskDefinition::used_workflows);
        of_tasks.chain(followed.map(|workflow| (Access::Wait, workflow)))
    }

    /// Returns the workflow that one of the tasks calls, if it belongs to another namespace.
    #[must_use]
    pub fn foreign_callee<'a>(&self, task: &'a TaskDefinition) -> Option<&'a Name> {
        task.callee().filter(|workflow| !workflow.is_in(&self.namespace))
    }
}

impl TaskDefinition {
    fn callee(&self) -> Option<&Name> {
        if let Action::Workflow(call) = &self.action { Some(&call.workflow) } else { None }
    }

    /// Returns the workflows that the task calls or waits for.
    pub(crate) fn used_workflows(&self) -> impl Iterator<Item = (Access, &Name)> {
        let awaited = self.wait().into_iter().flat_map(Wait::dependencies);
        let awaited = awaited.filter(|it| it.asset.is_none() || it.task.is_some());
        let called = self.callee().map(|workflow| (Access::Call, workflow));
        awaited.map(|dependency| (Access::Wait, &dependency.workflow)).chain(called)
    }
}

//! The keys that a stored file states. Its definition does not tell them from defaults.

use quorate_model::workflow::TaskDefinition;

use crate::document::{self, Node, Value};
use crate::hooks::HOOKS;
use crate::table::Schema;
use crate::task::TASK;
use crate::workflow::FILE;

/// A workflow file. One that cannot be read states nothing.
pub(super) struct Source<'t>(Option<Node<'t>>);

impl<'t> Source<'t> {
    pub(super) fn of(text: &'t str) -> Self {
        Self(document::read(text).ok())
    }

    /// Returns a top-level key.
    pub(super) fn key(&self, key: &str) -> Option<&Node<'t>> {
        field(&FILE, self.0.as_ref()?, key)
    }

    /// Whether the task at a position, or `defaults`, has a key. A path continues in its mapping.
    pub(super) fn states(&self, at: usize, task: &TaskDefinition, path: &[&str]) -> bool {
        let find = |owner| path.iter().try_fold(owner, |node, key| field(&TASK, node, key));
        self.task(at, task).into_iter().chain(self.key("defaults")).any(|it| find(it).is_some())
    }

    fn task(&self, at: usize, task: &TaskDefinition) -> Option<&Node<'t>> {
        if task.hook.is_some() {
            return field(&HOOKS, self.key("hooks")?, task.id.as_str().strip_prefix("hook_")?);
        }
        match self.key("tasks").map(|tasks| &tasks.value) {
            Some(Value::List(all)) => all.get(at),
            Some(Value::Map(all)) => all.get(at).map(|(_, node)| node),
            // A file with one task may have its keys at the top.
            Some(Value::Scalar(_)) | None => self.0.as_ref(),
        }
    }

    pub(super) fn edition(&self) -> Option<u8> {
        text_of(self.key("edition")?)?.parse().ok()
    }

    pub(super) fn is_sequential(&self) -> bool {
        self.key("order").and_then(text_of) == Some("sequential")
    }
}

fn field<'n, 't>(schema: &Schema, node: &'n Node<'t>, key: &str) -> Option<&'n Node<'t>> {
    let Value::Map(entries) = &node.value else { return None };
    let (_, found) = entries.iter().find(|(name, _)| schema.is_key(&name.text, key))?;
    let is_null = matches!(&found.value, Value::Scalar(scalar) if scalar.is_null());
    (!is_null).then_some(found)
}

fn text_of<'n>(node: &'n Node<'_>) -> Option<&'n str> {
    if let Value::Scalar(scalar) = &node.value { Some(&scalar.text) } else { None }
}

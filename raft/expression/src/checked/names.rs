//! The types of the names that an expression can read.

use std::fmt;

use super::{Checker, Type};

/// The names with one entry for each thing that a workflow declares.
const LOOKUPS: [&str; 4] = ["params", "vars", "env", "tasks"];

/// The types that a workflow file declares.
pub trait Types: fmt::Debug + Send + Sync {
    /// The type of an entry of `params`, `vars`, `env` or `tasks`. Without a key, of any entry.
    fn entry(&self, _root: &str, _key: Option<&str>) -> Type {
        Type::Json
    }

    /// The type of the items of the `for_each` task with this id.
    fn item(&self, _task: &str) -> Type {
        Type::Json
    }

    /// The name of the `for_each` item and the id of its task, where no context has them.
    fn loop_item(&self) -> Option<(String, String)> {
        None
    }
}

/// For expressions that read only `response` or `event`.
impl Types for () {}

impl Checker<'_, '_> {
    pub(super) fn type_of_name(&self, name: &str) -> Type {
        if let Some(local) = self.frames.iter().rev().find_map(|frame| frame.get(name)) {
            return local.clone();
        }
        if let Some((_, task)) = self.item.as_ref().filter(|(item, _)| item == name) {
            return self.types.item(task);
        }
        LOOKUPS.into_iter().find(|root| *root == name).map_or_else(|| built_in(name), Type::Lookup)
    }

    /// Like [`Type::field`], for a lookup too.
    pub(super) fn type_of_field(&self, of: &Type, key: Option<&str>) -> Type {
        if let Type::Lookup(root) = of { self.types.entry(root, key) } else { of.field(key) }
    }

    /// The type of a value that is stored or passed on. A lookup becomes a plain map.
    pub(super) fn as_value(&self, of: &Type) -> Type {
        let Type::Lookup(root) = of else { return of.clone() };
        Type::map([], self.types.entry(root, None))
    }
}

fn built_in(name: &str) -> Type {
    let texts = || Type::map([], Type::Outside);
    match name {
        "ds" | "data_interval_start" | "data_interval_end" => Type::Time,
        "ds_nodash" => Type::Text,
        "index" => Type::Number,
        "run" => {
            let interval = ("data_interval", Type::map([], Type::Time));
            Type::map([("logical_time", Type::Time), interval, ("state", Type::State)], Type::Text)
        }
        "workflow" => Type::map([("version", Type::Number), ("labels", texts())], Type::Text),
        "response" => {
            let fields = [("status", Type::Number), ("headers", texts()), ("text", Type::Piece)];
            Type::map(fields, Type::Json)
        }
        "event" => {
            let fields = [("headers", texts()), ("outputs", texts()), ("state", Type::State)];
            Type::map(fields, Type::Json)
        }
        _ => Type::Json,
    }
}

//! The keys with which a task names connections.

use std::collections::BTreeMap;

use quorate_expression::{is_template, secrets};
use quorate_model::ConnectionUse;
use quorate_model::plan::{CONNECTION, Service, connection_places_of};
use quorate_model::workflow::{Action, KindFacts};

use super::VARIABLE_PREFIX;
use crate::diagnostic::Code;
use crate::document::Value;
use crate::kind::KINDS;
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::template::Role;

/// Maximum number of entries in `connections`.
const CONNECTIONS_MAX: usize = 16;

/// Reads the name of a connection, or a template that evaluates to one.
pub(crate) fn name<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
) -> Option<&'n str> {
    let text = reader.text(item)?;
    if secrets(text).next().is_some() || text.contains("://") {
        let message = "expected the name of a connection".to_owned();
        let help = "create one with `quorate connection set NAME URL`";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    } else if is_template(text) {
        reader.template(item, text, Role::Env(index));
    } else {
        reader.name(name::any(text), item.node.place, &item.path)?;
    }
    Some(text)
}

/// Reads the `connection` of a task kind, and reports the keys that it replaces.
pub(crate) fn instead_of<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    replaced: &[&'static str],
    index: usize,
) -> Option<&'n str> {
    let item = fields.get(CONNECTION)?;
    for other in replaced.iter().filter_map(|key| fields.get(key)) {
        let message = format!("`{}` comes from the connection; remove it", other.path.label());
        reader.bad_value(other, Code::Conflict, message);
    }
    name(reader, item, index)
}

/// Reports a `path` that cannot be appended to a connection's URL.
pub(crate) fn check_relative(reader: &mut Reader<'_>, item: Item<'_, '_>, text: &str) {
    if !text.starts_with(['/', '$']) {
        let message = format!(
            "`{}` is appended to the connection's URL, so it must start with /",
            item.path.label()
        );
        reader.bad_value(item, Code::Conflict, message);
    }
}

/// Reads a task's `connection` and `connections`.
pub(crate) fn of_task<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    action: &Action,
    index: usize,
) -> Option<Box<ConnectionUse>> {
    let (single, several) = (fields.get(CONNECTION), fields.get("connections"));
    let mut variables = several.map(|item| by_prefix(reader, item, index)).unwrap_or_default();
    if let Some(item) = single {
        let kinds = KINDS.iter().map(|kind| kind.key.name);
        let kinds = kinds.filter(|kind| !KindFacts::of(kind).connections.is_empty());
        if let Some(kind) = kinds.chain(["wait"]).find(|kind| fields.has(kind)) {
            reader.bad_value(item, Code::Conflict, format!("`connection` belongs inside `{kind}`"));
        }
        let name = name(reader, item, index);
        variables.extend(name.map(|name| (VARIABLE_PREFIX.to_owned(), name.to_owned())));
    }
    let is_used = !variables.is_empty()
        || connection_places_of(action).iter().any(|place| place.service != Service::Database);
    is_used.then(|| Box::new(ConnectionUse { variables, is_test: false }))
}

/// Reads `[warehouse]` or `{DB: warehouse}`.
fn by_prefix<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut add = |reader: &mut Reader<'n>, item: Item<'n, '_>, prefix: Option<&str>| {
        let Some(text) = name(reader, item, index) else { return };
        let derived = || text.to_ascii_uppercase().replace(['-', '.'], "_");
        let prefix = prefix.map_or_else(derived, str::to_owned);
        let message = if name::variable(&format!("{prefix}_DATABASE")).is_err() {
            format!("{prefix:?} cannot start the name of an environment variable")
        } else if all.insert(prefix.clone(), text.to_owned()).is_some() {
            format!("two connections would set {prefix}_URL")
        } else {
            return;
        };
        let help = "choose a prefix for the variables: `connections: {DB: NAME}`";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
    };
    if matches!(item.node.value, Value::Map(_)) {
        for (key, node) in reader.entries(item, "a mapping").unwrap_or_default() {
            let path = Path::Key(&item.path, &key.text);
            add(reader, Item { node, key: Some(key), path }, Some(&key.text));
        }
    } else {
        reader.one_or_more(item, "a list of connections", |reader, item| add(reader, item, None));
    }
    if all.len() > CONNECTIONS_MAX {
        let message = format!("too many connections; the limit is {CONNECTIONS_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
    all
}

//! The `namespace` and `targets` of a project file, which say where the project is deployed.

use std::collections::BTreeMap;

use quorate_model::{Connection, Name, Namespace, SETTINGS_MAX};

use super::settings::{named, variable};
use crate::diagnostic::Code;
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

/// Maximum number of targets in a project file.
const TARGETS_MAX: usize = 100;

pub(crate) static TARGET: Schema = Schema {
    what: "a target",
    pointer: "/$defs/target",
    rules: shape!({}),
    keys: keys! {
        /// The target's namespace. If omitted, each user selects one with `--namespace`.
        "namespace": {"type": "string", "examples": ["sales-dev"]},
        /// Turns the schedules and file triggers of the whole namespace on or off. If omitted, they
        /// stay as they are.
        "schedules": {"type": "boolean"},
        /// Variables that add to or replace those of the project.
        "variables": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {"type": ["string", "number", "boolean", "array", "object"]},
        },
        /// Connections that add to or replace those of the project.
        "connections": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {
                "anyOf": [{"type": "string"}, {"$ref": "#/$defs/named_connection"}],
            },
        },
    },
    later: &[],
    hints: &[
        ("vars", "use `variables`"),
        ("paused", "use `schedules: false`"),
        ("default", "set the project's `namespace` to that of the default target"),
        ("secrets", "use `quorate secret set NAME --namespace NAMESPACE`"),
    ],
};

/// One deployment of a project, such as `dev` or `prod`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// The namespace, unless the user selects it. No two targets have the same one.
    pub namespace: Option<Namespace>,
    /// Whether the namespace's schedules are on, if the target decides it.
    pub schedules: Option<bool>,
    /// Variables that add to or replace those of the project.
    pub variables: BTreeMap<Name, serde_json::Value>,
    /// Connections that add to or replace those of the project.
    pub connections: BTreeMap<Name, Connection>,
}

/// Reads the key `namespace`. An empty value, as from an unset variable, must not mean `default`.
pub(super) fn namespace<'n: 'p, 'p>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, 'p>,
) -> Option<Namespace> {
    if !fields.has("namespace") {
        return None;
    }
    let item = reader.need(fields, "namespace", "write a name, or remove the key")?;
    let parsed = reader.short(item)?.parse::<Namespace>();
    reader.name(parsed.map_err(|error| error.to_string()), item.node.place, &item.path)
}

pub(super) fn targets<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, Target> {
    let (mut targets, mut owners) = (BTreeMap::new(), BTreeMap::new());
    for (key, node) in reader.entries_up_to(TARGETS_MAX, item, "a mapping with names as keys") {
        let path = Path::Key(&item.path, &key.text);
        let name = reader.name(name::any(&key.text), key.place, &path);
        let target = target(reader, Item { node, key: Some(key), path });
        let Some((name, target)) = name.zip(target) else { continue };
        if let Some(namespace) = &target.namespace
            && let Some(other) = owners.insert(namespace.clone(), name.clone())
        {
            let message =
                format!("targets `{other}` and `{name}` both use namespace `{namespace}`");
            let help = "give each target its own namespace, or one would overwrite the other";
            reader.report.error_with_help(Code::Conflict, key.place, &path, message, help);
        }
        targets.insert(name, target);
    }
    targets
}

fn target<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Target> {
    let fields = reader.fields(item.node, &item.path, &TARGET)?;
    Some(Target {
        namespace: namespace(reader, &fields),
        schedules: fields.get("schedules").map(|item| reader.flag(item)),
        variables: named(reader, fields.get("variables"), SETTINGS_MAX, name::param, variable),
        connections: named(
            reader,
            fields.get("connections"),
            SETTINGS_MAX,
            name::any,
            super::connection::read,
        ),
    })
}

//! The `grants` of a project file, which let other namespaces use the project's workflows.

use std::collections::BTreeSet;

use quorate_model::{Access, Namespace, NamespaceGrant, WorkflowPattern};

use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};

/// The most namespaces under `grants`.
const NAMESPACES_MAX: usize = 1000;

pub(crate) static GRANT: Schema = Schema {
    what: "a grant",
    pointer: "/$defs/grant",
    rules: shape!({}),
    keys: keys! {
        /// Workflows that the namespace may wait for or be triggered by. A name may end in `*`.
        "wait": {"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}]},
        /// Workflows that the namespace may start as sub-workflows. A name may end in `*`.
        "call": {"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}]},
    },
    later: &[],
    hints: &[],
};

pub(super) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeSet<NamespaceGrant> {
    let mut grants = BTreeSet::new();
    for (key, node) in reader.entries_up_to(NAMESPACES_MAX, item, "a mapping of namespaces") {
        let path = Path::Key(&item.path, &key.text);
        let to = key.text.parse::<Namespace>().map_err(|error| error.to_string());
        let Some(to) = reader.name(to, key.place, &path) else { continue };
        let Some(fields) = reader.fields(node, &path, &GRANT) else { continue };
        for (key, access) in [("wait", Access::Wait), ("call", Access::Call)] {
            let Some(item) = fields.get(key) else { continue };
            reader.one_or_more(item, "a workflow name or a list of names", |reader, item| {
                let grant = |workflows| NamespaceGrant { to: to.clone(), access, workflows };
                grants.extend(pattern(reader, item).map(grant));
            });
        }
    }
    grants
}

fn pattern<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<WorkflowPattern> {
    let parsed = reader.fixed(item)?.parse::<WorkflowPattern>();
    reader.name(parsed.map_err(|error| error.to_string()), item.node.place, &item.path)
}

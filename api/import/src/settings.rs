//! The project file of one namespace.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Access;

use crate::yaml::{Map, Yaml};

/// The contents of a project file.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// Empty if the user selects the namespace when applying.
    pub(crate) namespace: String,
    /// The workflows that each other namespace may use.
    pub(crate) grants: BTreeMap<String, BTreeMap<Access, BTreeSet<String>>>,
    pub(crate) pools: BTreeMap<String, u32>,
    pub(crate) variables: BTreeMap<String, Yaml>,
    pub(crate) environments: BTreeMap<String, Map>,
    pub(crate) connections: BTreeMap<String, Map>,
    pub(crate) channels: BTreeMap<String, Map>,
    /// Channels that could not be converted, each with its purpose. They write to the server's log
    /// until the user edits them, because `apply` refuses an unknown channel.
    pub(crate) stand_ins: BTreeMap<String, String>,
}

impl Settings {
    pub(crate) fn document(mut self) -> Map {
        let mut document = Map::new();
        document
            .comment("Cluster settings of the imported workflows. `quorate apply` stores them.");
        for (name, purpose) in self.stand_ins {
            document.comment(&format!("The channel {name} only logs. It stands in for {purpose}."));
            self.channels.insert(name, Map::new().with("kind", "log"));
        }
        if !self.namespace.is_empty() {
            document.set("namespace", self.namespace);
            document.set("owns_namespace", true);
        }
        let grants = self.grants.into_iter().map(|(to, uses)| {
            let uses =
                uses.into_iter().map(|(access, all)| (access.to_string(), Vec::from_iter(all)));
            (to, uses.collect::<Map>())
        });
        document.set_nonempty("grants", grants.collect::<Map>());
        document.set_nonempty("pools", Map::from_iter(self.pools));
        document.set_nonempty("variables", Map::from_iter(self.variables));
        document.set_nonempty("environments", Map::from_iter(self.environments));
        document.set_nonempty("connections", Map::from_iter(self.connections));
        document.set_nonempty("channels", Map::from_iter(self.channels));
        document
    }
}

/// The name by which a command reaches an object from any namespace.
pub(crate) fn full_name(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}::{name}") }
}

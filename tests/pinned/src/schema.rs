//! Derives [`Facts`] from an OpenAPI document or a JSON Schema.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::facts::{Facts, REQUIRED};

/// Returns the facts of every route in an OpenAPI document.
#[must_use]
pub fn api_facts(document: &Value) -> Facts {
    let mut schemas = Schemas::new(document);
    for (path, operations) in entries(&document["paths"]) {
        for (method, operation) in entries(operations) {
            schemas.add_operation(&format!("{} {path}", method.to_uppercase()), operation);
        }
    }
    schemas.facts
}

/// Returns the facts of a JSON Schema that describes an input file.
#[must_use]
pub fn input_facts(document: &Value) -> Facts {
    let mut schemas = Schemas::new(document);
    schemas.add("file", document, true, false);
    schemas.facts
}

/// Collects the facts of JSON Schemas. A schema reached by `$ref` is a subject of its own, once as
/// an input (`in:Name`) and once as an output (`out:Name`), because their rules differ.
struct Schemas<'a> {
    document: &'a Value,
    facts: Facts,
    seen: BTreeSet<String>,
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl<'a> Schemas<'a> {
    fn new(document: &'a Value) -> Self {
        Self { document, facts: Facts::default(), seen: BTreeSet::new() }
    }

    fn target(&self, value: &'a Value) -> &'a Value {
        let Some(link) = value["$ref"].as_str() else { return value };
        self.document.pointer(&link[1..]).expect("a reference resolves")
    }

    /// Returns a schema's name and its deprecated aliases. A renamed schema must keep the facts
    /// that were released under its old name.
    fn names_of(&self, name: &'a str, link: &str) -> Vec<&'a str> {
        let aliases = entries(&self.document["components"]["schemas"])
            .filter(|(_, alias)| alias["deprecated"] == true && alias["$ref"] == link);
        aliases.map(|(alias, _)| alias.as_str()).chain([name]).collect()
    }

    /// Adds a schema. A field that only one alternative requires stays optional.
    fn add(&mut self, subject: &str, schema: &'a Value, is_input: bool, is_alternative: bool) {
        self.facts.add(subject, "-");
        if let Some(link) = schema["$ref"].as_str() {
            let name =
                link.trim_start_matches("#/$defs/").trim_start_matches("#/components/schemas/");
            for name in self.names_of(name, link) {
                self.facts.add(subject, format!("&{name}"));
                let named = format!("{}:{name}", if is_input { "in" } else { "out" });
                if self.seen.insert(named.clone()) {
                    self.add(&named, self.target(schema), is_input, false);
                }
            }
        }
        let types = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        let types: Vec<_> = types.collect();
        // An input may accept more types than before. An output must keep exactly its types.
        for types in types.chunks(if is_input { 1 } else { types.len().max(1) }) {
            self.facts.add(subject, types.join("|"));
        }
        for value in items(&schema["enum"]).chain(schema.get("const")) {
            self.facts.add(subject, value.to_string().replace(' ', "_"));
        }
        for name in items(&schema["required"]).filter_map(Value::as_str).filter(|_| !is_alternative)
        {
            self.facts
                .add(&format!("{subject}.{name}"), if is_input { REQUIRED } else { "always" });
        }
        for (name, property) in entries(&schema["properties"]) {
            self.add(&format!("{subject}.{name}"), property, is_input, false);
        }
        for (keyword, suffix) in [("items", "[]"), ("additionalProperties", "{}")] {
            if schema[keyword].is_object() {
                self.add(&format!("{subject}{suffix}"), &schema[keyword], is_input, false);
            }
        }
        for keyword in ["allOf", "anyOf", "oneOf"] {
            for part in items(&schema[keyword]) {
                self.add(subject, part, is_input, is_alternative || keyword != "allOf");
            }
        }
    }

    fn add_operation(&mut self, route: &str, operation: &'a Value) {
        self.facts.add(route, operation["operationId"].as_str().unwrap_or("-"));
        for parameter in items(&operation["parameters"]) {
            let parameter = self.target(parameter);
            let [place, name] = ["in", "name"].map(|key| parameter[key].as_str().unwrap_or("-"));
            let subject = format!("{route} {place}:{name}");
            self.add(&subject, &parameter["schema"], true, false);
            if parameter["required"] == true {
                self.facts.add(&subject, REQUIRED);
            }
        }
        if operation["requestBody"]["required"] == true {
            self.facts.add(&format!("{route} body"), REQUIRED);
        }
        for (kind, body) in entries(&operation["requestBody"]["content"]) {
            self.add(&format!("{route} body:{kind}"), &body["schema"], true, false);
        }
        for (status, response) in entries(&operation["responses"]) {
            self.facts.add(route, status);
            // Routes share their error responses.
            let owner = if response.get("$ref").is_some() { "error" } else { route };
            for (kind, body) in entries(&self.target(response)["content"]) {
                self.add(&format!("{owner} {status}:{kind}"), &body["schema"], false, false);
            }
        }
    }
}

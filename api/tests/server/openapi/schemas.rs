//! Generates the JSON Schemas of the wire types with `schemars`, and converts them to the style of
//! the OpenAPI document.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::types::generate;

const PREFIX: &str = "#/components/schemas/";

/// Where a type appears. A field with a default is optional in a request, but always present in a
/// response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Request,
    Response,
}

/// The named schemas generated so far.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    /// Returns the schema of a type: a `$ref`, unless the type is a scalar or a list.
    pub(super) fn schema(&mut self, name: &str, side: Side) -> Value {
        let generator = match side {
            Side::Request => &mut self.requests,
            Side::Response => &mut self.responses,
        };
        let mut schema = generate(generator, name).to_value();
        restyle(&mut schema, side);
        schema
    }

    /// Returns the first sentence of a response type's doc comment.
    pub(super) fn summary(&mut self, name: &str) -> String {
        let schema = generate(&mut self.responses, name).to_value();
        let Some(link) = schema["$ref"].as_str() else { return "JSON.".to_owned() };
        let definition = &self.responses.definitions()[link.trim_start_matches(PREFIX)];
        let text = markdown(definition["description"].as_str().unwrap());
        text.split_inclusive(". ").next().unwrap_or_default().trim().to_owned()
    }

    /// Returns all named schemas.
    pub(super) fn into_components(self) -> Map<String, Value> {
        let mut components = Map::new();
        let sides = [(self.requests, Side::Request), (self.responses, Side::Response)];
        for (mut generator, side) in sides {
            for (name, mut schema) in generator.take_definitions(false) {
                restyle(&mut schema, side);
                if schema["type"] == "object" {
                    let object = schema.as_object_mut().unwrap();
                    object.entry("properties").or_insert_with(|| json!({}));
                    object.entry("required").or_insert_with(|| json!([]));
                }
                // `schemars` appends a number to the second type of the same name.
                assert!(!name.ends_with(char::is_numeric), "duplicate schema name {name}");
                let other = components.insert(public_name(&name), schema.clone());
                assert!(other.is_none_or(|other| other == schema), "two schemas are named {name}");
            }
        }
        components
    }
}

/// Returns the OpenAPI name of a type: `RunPage` for `RunViewPage`.
fn public_name(name: &str) -> String {
    name.replace("View", "")
}

/// Joins the lines of a doc comment's paragraphs, and reduces intra-doc links to code spans.
fn markdown(comment: &str) -> String {
    let join = |paragraph: &str| paragraph.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let paragraphs: Vec<_> = comment.split("\n\n").map(join).collect();
    paragraphs.join("\n\n").replace("[`", "`").replace("`]", "`")
}

/// Converts a schema and its subschemas to the style of the document.
fn restyle(schema: &mut Value, side: Side) {
    if *schema == true {
        *schema = json!({});
    }
    let Some(object) = schema.as_object_mut() else { return };
    // Descriptions state the defaults, and a request may repeat an item of a set.
    object.remove("default");
    object.remove("uniqueItems");
    if let Some(Value::String(link)) = object.get_mut("$ref") {
        *link = public_name(link);
    }
    if let Some(Value::String(text)) = object.get_mut("description") {
        *text = markdown(text);
    }
    replace_number_format(object);
    // Client generators recognize a map only by `additionalProperties`.
    if let Some(Value::Object(by_pattern)) = object.remove("patternProperties") {
        assert_eq!(by_pattern.len(), 1, "a map has one type of value");
        object.extend(by_pattern.into_values().map(|of| ("additionalProperties".to_owned(), of)));
    }
    let required = object.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let properties = object.get_mut("properties").and_then(Value::as_object_mut);
    for (name, property) in properties.into_iter().flatten() {
        // A response omits an optional field instead of sending null.
        if side == Side::Response && !required.contains(&json!(name)) {
            forbid_null(property);
        }
        restyle(property, side);
    }
    for (keyword, value) in &mut *object {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties", part) => restyle(part, side),
            ("allOf" | "anyOf" | "oneOf", Value::Array(parts)) => {
                parts.iter_mut().for_each(|part| restyle(part, side));
            }
            _ => {}
        }
    }
    merge_variants(object);
}

/// Replaces the number formats of `schemars`, which OpenAPI tools do not know, with bounds.
fn replace_number_format(schema: &mut Map<String, Value>) {
    let maximum = match schema.get("format").and_then(Value::as_str) {
        Some("uint32") => Some(u32::MAX),
        Some("uint" | "uint16" | "uint64" | "double") => None,
        _ => return,
    };
    schema.remove("format");
    schema.remove("maximum");
    schema.extend(maximum.map(|maximum| ("maximum".to_owned(), json!(maximum))));
}

fn forbid_null(schema: &mut Value) {
    let Some(object) = schema.as_object_mut() else { return };
    if let Some(Value::Array(types)) = object.get("type")
        && let [only, null] = &types[..]
        && null == "null"
    {
        object.insert("type".to_owned(), only.clone());
    }
    if let Some(Value::Array(parts)) = object.get("anyOf")
        && let [Value::Object(only), null] = &parts[..]
        && null["type"] == "null"
    {
        object.extend(only.clone());
        object.remove("anyOf");
    }
}

/// Turns a `oneOf` of documented strings into an `enum`, which client generators support better.
fn merge_variants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    let values: Option<Vec<&str>> = variants.iter().map(|one| one["const"].as_str()).collect();
    let Some(values) = values else { return };
    let mut description = format!("{}\n", schema["description"].as_str().unwrap());
    for (value, variant) in values.iter().zip(variants) {
        description += &format!("\n* `{value}`: {}", variant["description"].as_str().unwrap());
    }
    let merged = json!({"type": "string", "enum": values, "description": description});
    *schema = merged.as_object().unwrap().clone();
}

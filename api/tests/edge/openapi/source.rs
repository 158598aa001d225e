//! Derives JSON Schemas for the wire types by parsing their source.
//!
//! Fields, doc comments and serde attributes hold all the information, so the types need no extra
//! annotations and the binary contains no schema code. An unknown serde attribute fails the test
//! instead of producing a wrong schema.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Map, Value, json};
use syn::meta::ParseNestedMeta;
use syn::{
    Attribute, Expr, Field, Fields, GenericArgument, Item, ItemEnum, ItemStruct, Lit, LitStr, Meta,
    PathArguments, PathSegment, Type,
};

/// Directories to search for types. If two types share a name, the later one wins, because some
/// wire types have the same name as a model type.
const FOLDERS: [&str; 3] = ["../raft/model/src", "wire/src", "src/v1"];

/// Returns the schema of a type that serializes as a scalar.
fn scalar(name: &str) -> Option<Value> {
    let name = match name {
        "String" | "str" | "ScheduleId" | "WorkflowPattern" => json!({"type": "string"}),
        "Name" => json!({"type": "string", "pattern": "^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$"}),
        "RunId" => json!({"type": "string", "format": "uuid"}),
        "Time" => json!({"type": "string", "format": "date-time"}),
        "Span" => json!({"type": "string", "pattern": "^[0-9]{1,4}(ms|s|m|h)$"}),
        "AttemptSelector" => json!({"type": "string", "pattern": "^([1-9][0-9]{0,8}|latest)$"}),
        "bool" => json!({"type": "boolean"}),
        "f64" => json!({"type": "number"}),
        "i32" => json!({"type": "integer", "format": "int32"}),
        "u32" => json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
        "u16" | "u64" | "usize" | "WorkerId" | "BackfillId" => {
            json!({"type": "integer", "minimum": 0})
        }
        "Value" => json!({}),
        _ => return None,
    };
    Some(name)
}

/// Whether a type appears in a request (`Asked`) or a response (`Told`). A field with a default is
/// optional in a request, but always present in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Asked,
    Told,
}

/// The serde types found in the source, and the schemas generated so far.
#[derive(Default)]
pub(super) struct Types {
    structs: BTreeMap<String, ItemStruct>,
    enums: BTreeMap<String, ItemEnum>,
    /// Schemas by OpenAPI name.
    pub(super) schemas: BTreeMap<String, Value>,
    /// Rust type names by OpenAPI name.
    origins: BTreeMap<String, String>,
}

impl Types {
    pub(super) fn read() -> Self {
        let mut types = Self::default();
        for folder in FOLDERS {
            types.read_folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder));
        }
        types
    }

    fn read_folder(&mut self, folder: &Path) {
        let mut paths: Vec<_> =
            fs::read_dir(folder).unwrap().map(|one| one.unwrap().path()).collect();
        paths.sort();
        for path in paths {
            if path.is_dir() {
                self.read_folder(&path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                let file = syn::parse_file(&fs::read_to_string(&path).unwrap()).unwrap();
                file.items.into_iter().for_each(|item| self.take(item));
            }
        }
    }

    fn take(&mut self, item: Item) {
        if let Item::Struct(found) = item {
            if is_of_serde(&found.attrs) {
                self.enums.remove(&found.ident.to_string());
                self.structs.insert(found.ident.to_string(), found);
            }
        } else if let Item::Enum(found) = item
            && is_of_serde(&found.attrs)
        {
            self.structs.remove(&found.ident.to_string());
            self.enums.insert(found.ident.to_string(), found);
        }
    }

    /// Returns the schema of a type written in Rust syntax, such as `Page<RunView>`.
    pub(super) fn schema(&mut self, text: &str, side: Side) -> Value {
        let of = syn::parse_str(text).unwrap_or_else(|_| panic!("cannot parse {text} as a type"));
        self.of(&of, side, &BTreeMap::new())
    }

    /// Returns the first sentence of a type's doc comment.
    pub(super) fn gist(&self, text: &str) -> String {
        let name = text.split(['<', ' ']).next().unwrap_or_default();
        let attributes = self.structs.get(name).map(|found| &found.attrs);
        let comment = attributes.map_or_else(|| "JSON.".to_owned(), |said| comment(said));
        comment.split_inclusive(". ").next().unwrap_or_default().trim().to_owned()
    }

    /// Returns the schema of a type. `given` binds its generic parameters.
    pub(super) fn of(&mut self, of: &Type, side: Side, given: &BTreeMap<String, Type>) -> Value {
        let name = last(of).ident.to_string();
        if let Some(given) = given.get(&name) {
            return self.of(&given.clone(), side, &BTreeMap::new());
        }
        let arguments = arguments(of);
        match (name.as_str(), &arguments[..]) {
            ("Option", [one]) => or_null(self.of(one, side, given)),
            ("Box" | "Arc", [one]) => self.of(one, side, given),
            ("Vec" | "BTreeSet", [one]) => {
                json!({"type": "array", "items": self.of(one, side, given)})
            }
            ("BTreeMap" | "Map", [_, one]) => {
                json!({"type": "object", "additionalProperties": self.of(one, side, given)})
            }
            (name, []) if scalar(name).is_some() => scalar(name).unwrap(),
            (name, arguments) => self.named(name, arguments, side),
        }
    }

    /// Returns a `$ref` to a named schema, and generates that schema on first use.
    fn named(&mut self, name: &str, arguments: &[Type], side: Side) -> Value {
        let told: String = arguments.iter().map(name_of).collect();
        let told = format!("{told}{}", short(name));
        let origin = self.origins.entry(told.clone()).or_insert_with(|| name.to_owned());
        assert_eq!(origin, name, "duplicate schema name {told}");
        if !self.schemas.contains_key(&told) {
            // Insert a placeholder first, because the type may be recursive.
            self.schemas.insert(told.clone(), Value::Null);
            let schema = self.define(name, arguments, side);
            self.schemas.insert(told.clone(), schema);
        }
        json!({"$ref": format!("#/components/schemas/{told}")})
    }

    /// Builds the full schema of a struct or enum.
    pub(super) fn define(&mut self, name: &str, arguments: &[Type], side: Side) -> Value {
        if let Some(found) = self.enums.get(name).cloned() {
            return self.of_enum(&found, side);
        }
        let found = self.structs.get(name).cloned();
        let found = found.unwrap_or_else(|| panic!("serde type {name} not found"));
        if serde(&found.attrs).contains_key("try_from") {
            return json!({"type": "string", "description": comment(&found.attrs)});
        }
        let parameters = found.generics.type_params().map(|one| one.ident.to_string());
        let given = parameters.zip(arguments.iter().cloned()).collect();
        let is_optional = serde(&found.attrs).contains_key("default");
        let mut schema = self.object(&found.fields, side, is_optional, &given);
        schema["description"] = json!(comment(&found.attrs));
        schema
    }

    fn object(
        &mut self,
        fields: &Fields,
        side: Side,
        are_optional: bool,
        given: &BTreeMap<String, Type>,
    ) -> Value {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for field in fields {
            let told = serde(&field.attrs);
            if told.contains_key("flatten") {
                let of = given.get(&name_of(&field.ty)).unwrap_or(&field.ty);
                let within = self.define(&last(of).ident.to_string(), &arguments(of), side);
                properties.extend(within["properties"].as_object().unwrap().clone());
                required.extend(within["required"].as_array().unwrap().clone());
                continue;
            }
            let name = told.get("rename").cloned();
            let name = name.unwrap_or_else(|| field.ident.as_ref().unwrap().to_string());
            let has_default = are_optional || told.contains_key("default");
            let is_left_out = match side {
                Side::Asked => has_default || is_option(field),
                Side::Told => told.contains_key("skip_serializing_if"),
            };
            if !is_left_out {
                required.push(json!(name));
            }
            properties.insert(name, self.property(field, side, is_left_out, given));
        }
        json!({"type": "object", "properties": properties, "required": required})
    }

    fn property(
        &mut self,
        field: &Field,
        side: Side,
        is_left_out: bool,
        given: &BTreeMap<String, Type>,
    ) -> Value {
        // With `skip_serializing_if`, `None` is omitted and never appears as null.
        let is_never_null = side == Side::Told && is_left_out && is_option(field);
        let of = if is_never_null { arguments(&field.ty).remove(0) } else { field.ty.clone() };
        let mut schema = self.of(&of, side, given);
        let said = comment(&field.attrs);
        if !said.is_empty() {
            schema["description"] = json!(said);
        }
        schema
    }

    fn of_enum(&mut self, found: &ItemEnum, side: Side) -> Value {
        let told = serde(&found.attrs);
        let rule = told.get("rename_all").map(String::as_str);
        let name = |ident: &syn::Ident, attributes: &[Attribute]| {
            let renamed = serde(attributes).remove("rename");
            renamed.unwrap_or_else(|| match rule {
                Some("snake_case") => snake(&ident.to_string()),
                None => ident.to_string(),
                Some(rule) => panic!("unsupported rename_all rule {rule}"),
            })
        };
        let about = comment(&found.attrs);
        if let Some(tag) = told.get("tag") {
            let variants = found.variants.iter().map(|variant| {
                let mut one = self.object(&variant.fields, side, false, &BTreeMap::new());
                one["properties"][tag] = json!({"const": name(&variant.ident, &variant.attrs)});
                one["required"].as_array_mut().unwrap().push(json!(tag));
                one["description"] = json!(comment(&variant.attrs));
                one
            });
            return json!({"oneOf": variants.collect::<Vec<_>>(), "description": about});
        }
        let (mut values, mut lines) = (Vec::new(), vec![about, String::new()]);
        for variant in &found.variants {
            assert!(
                variant.fields.is_empty(),
                "{}: an enum with fields needs a serde tag",
                found.ident
            );
            let value = name(&variant.ident, &variant.attrs);
            lines.push(format!("* `{value}`: {}", comment(&variant.attrs)));
            values.push(value);
        }
        json!({"type": "string", "enum": values, "description": lines.join("\n")})
    }
}

fn is_of_serde(attributes: &[Attribute]) -> bool {
    attributes.iter().filter(|one| one.path().is_ident("derive")).any(|one| {
        let Meta::List(derived) = &one.meta else { return false };
        let derived = derived.tokens.to_string();
        derived.contains("Serialize") || derived.contains("Deserialize")
    })
}

/// Returns the serde attributes of an item, such as `default`, with their values.
fn serde(attributes: &[Attribute]) -> BTreeMap<String, String> {
    let mut told = BTreeMap::new();
    for attribute in attributes.iter().filter(|one| one.path().is_ident("serde")) {
        let take = |meta: ParseNestedMeta<'_>| {
            let key = meta.path.get_ident().unwrap().to_string();
            let known = [
                "default",
                "deserialize_with",
                "flatten",
                "into",
                "rename",
                "rename_all",
                "skip_serializing_if",
                "tag",
                "try_from",
            ];
            assert!(
                known.contains(&key.as_str()),
                "unsupported serde attribute {key}: add support here"
            );
            let value = meta.value().ok().map(|value| value.parse::<LitStr>().unwrap().value());
            told.insert(key, value.unwrap_or_default());
            Ok(())
        };
        attribute.parse_nested_meta(take).unwrap();
    }
    told
}

/// Returns a doc comment as Markdown, with intra-doc links reduced to code spans.
pub(super) fn comment(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter(|one| one.path().is_ident("doc")).filter_map(|one| {
        let Meta::NameValue(said) = &one.meta else { return None };
        let Expr::Lit(said) = &said.value else { return None };
        let Lit::Str(said) = &said.lit else { return None };
        Some(said.value().trim().to_owned())
    });
    let text = lines.collect::<Vec<_>>().join("\n").replace("\n\n", "\0").replace('\n', " ");
    text.replace('\0', "\n\n").replace("[`", "`").replace("`]", "`")
}

/// Returns the last path segment: `Page<RunView>` for `page::Page<RunView>`.
pub(super) fn last(of: &Type) -> &PathSegment {
    let Type::Path(path) = of else { panic!("only path types have a schema") };
    path.path.segments.last().unwrap()
}

/// Returns the generic arguments: `RunView` for `Page<RunView>`.
pub(super) fn arguments(of: &Type) -> Vec<Type> {
    let PathArguments::AngleBracketed(all) = &last(of).arguments else { return Vec::new() };
    let types = all.args.iter().filter_map(|one| {
        let GenericArgument::Type(of) = one else { return None };
        Some(of.clone())
    });
    types.collect()
}

/// Returns the OpenAPI name of a type: `RunPage` for `Page<RunView>`.
fn name_of(of: &Type) -> String {
    let within: String = arguments(of).iter().map(name_of).collect();
    format!("{within}{}", short(&last(of).ident.to_string()))
}

/// Strips the `View` suffix from a type name.
fn short(name: &str) -> &str {
    match name {
        // The name `Transition` is taken by `TransitionView`.
        "Transition" => "TransitionKind",
        _ => name.strip_suffix("View").unwrap_or(name),
    }
}

fn is_option(field: &Field) -> bool {
    last(&field.ty).ident == "Option"
}

/// Makes a schema nullable.
fn or_null(mut schema: Value) -> Value {
    if schema["$ref"].is_string() {
        return json!({"anyOf": [schema, {"type": "null"}]});
    }
    if let Some(kind) = schema["type"].as_str() {
        schema["type"] = json!([kind, "null"]);
    }
    schema
}

fn snake(name: &str) -> String {
    let mut snake = String::new();
    for (at, letter) in name.char_indices() {
        if letter.is_uppercase() && at > 0 {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

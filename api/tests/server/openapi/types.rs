//! Resolves the names of types in the route table and the parameter table.

use quorate_model::{BundleId, Name, RunId};
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::request::{self, *};
use quorate_wire::time::{Span, Time};
use quorate_wire::view::*;
use schemars::SchemaGenerator;
use serde_json::Value;

type Document = Value;
type StartRunRequest = request::StartRunRequest<String>;

enum AttemptSelector {}
quorate_model::scalar_schema!(AttemptSelector as String, "pattern": "^([1-9][0-9]{0,8}|latest)$");

macro_rules! forms {
    ($($name:ident: $media:literal, $about:literal;)+) => {
        $(type $name = Value;)+

        /// Returns the media type and description of a format that has no Rust type.
        pub(super) fn form(name: &str) -> Option<(&'static str, &'static str)> {
            match name {
                $(stringify!($name) => Some(($media, $about)),)+
                _ => None,
            }
        }
    };
}

forms! {
    Archive: "application/x-tar", "An uncompressed tar archive of project files.";
    Attachment: "application/octet-stream", "The content of the file.";
    Bytes: "application/octet-stream", "A backup file for `quorate snapshot restore`.";
    Events: "text/event-stream", "Server-sent events.";
    File: "*/*", "The file, or the requested byte range.";
    Lines: "application/x-ndjson", "One JSON object per line.";
    Metrics: "application/openmetrics-text", "Metrics for Prometheus.";
    Picture: "image/svg+xml", "An SVG image.";
    Schema: "application/schema+json", "A JSON Schema, draft 2020-12.";
    Text: "text/plain", "Plain text.";
    Yaml: "application/yaml", "The workflow file as submitted.";
}

type NamedType = (&'static str, fn(&mut SchemaGenerator) -> schemars::Schema);

macro_rules! named {
    ($($type:ty,)+) => {
        &[$((stringify!($type), SchemaGenerator::subschema_for::<$type>)),+]
    };
}

const ROUTE_TYPES: &[NamedType] = quorate_api::with_route_types!(named);

/// The types of parameters and errors.
const OTHER_TYPES: &[NamedType] = named! {
    bool, u32, u64, String, Vec<String>, AttemptSelector, BundleId, LogStream, Name, Vec<Name>,
    Problem, RunId, Vec<RunState>, Span, Vec<TaskState>, Time,
};

/// Returns the schema of the type that a table spells as `name`, such as `Page<RunView>`.
pub(super) fn generate(generator: &mut SchemaGenerator, name: &str) -> schemars::Schema {
    let compact = |name: &str| name.replace(char::is_whitespace, "");
    let found = ROUTE_TYPES.iter().chain(OTHER_TYPES).find(|one| compact(one.0) == compact(name));
    let (_, schema) = found.unwrap_or_else(|| panic!("add {name} to OTHER_TYPES in {}", file!()));
    schema(generator)
}

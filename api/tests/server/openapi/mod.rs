//! Generates the OpenAPI 3.1 document from the route table and the wire types. Also validates every
//! response in these tests against that document.
//!
//! To regenerate it, run `UPDATE_GOLDENFILES=1 cargo test -p quorate-api --test server` and review
//! the diff.

mod aliases;
mod operation;
mod schemas;
mod types;

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use axum::http::Method;
use jsonschema::Validator;
use serde_json::Value;

use crate::site::Answer;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

static DESCRIPTION: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&fs::read_to_string(PATH).unwrap()).unwrap());

#[tokio::test]
async fn openapi_document_is_up_to_date() {
    let written = operation::describe().await;
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        let text = serde_json::to_string_pretty(&written).unwrap();
        return fs::write(PATH, format!("{text}\n")).unwrap();
    }
    assert!(
        *DESCRIPTION == written,
        "openapi.json is out of date: rerun with UPDATE_GOLDENFILES=1"
    );
}

/// Validates a response against the OpenAPI document.
#[track_caller]
pub(crate) fn check(method: &Method, target: &str, answer: &Answer) {
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return;
    }
    let path = target.split('?').next().unwrap_or_default();
    let Some(template) = template(path) else { return };
    let operation = &DESCRIPTION["paths"][template][method.as_str().to_lowercase()];
    if operation.is_null() {
        return;
    }
    let (status, asked) = (answer.status.as_str(), format!("{method} {target}"));
    let said = followed(&operation["responses"][status]);
    assert!(!said.is_null(), "{asked}: status {status} is not documented: {}", answer.text);
    let media = answer.header("content-type").unwrap_or_default().split(';').next().unwrap();
    let forms = &said["content"];
    let form = if forms["*/*"].is_null() { &forms[media] } else { &forms["*/*"] };
    assert!(
        answer.text.is_empty() || !form.is_null(),
        "{asked}: media type {media} is not documented for status {status}"
    );
    if !media.ends_with("json") || media.ends_with("ndjson") {
        return;
    }
    let wrong: Vec<String> = validator(&form["schema"])
        .iter_errors(&answer.json())
        .map(|error| format!("{}: {error}", error.instance_path()))
        .collect();
    assert!(wrong.is_empty(), "{asked}: {wrong:#?}");
}

/// Returns a cached validator for a schema of the document.
fn validator(schema: &Value) -> Arc<Validator> {
    static MADE: Mutex<BTreeMap<String, Arc<Validator>>> = Mutex::new(BTreeMap::new());
    let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
    let make = || {
        // `$ref` paths are relative to the document root, so the schema needs the components.
        let mut schema = schema.clone();
        schema["components"] = DESCRIPTION["components"].clone();
        Arc::new(jsonschema::draft202012::new(&schema).unwrap())
    };
    Arc::clone(made.entry(schema.to_string()).or_insert_with(make))
}

/// Returns the most specific path template that matches `path`.
fn template(path: &str) -> Option<&'static str> {
    let suits = |template: &&'static str| {
        let (mut asked, mut known) = (path.split('/'), template.split('/'));
        loop {
            match (known.next(), asked.next()) {
                (None, None) | (Some("{path}"), Some(_)) => return true,
                (Some(one), Some(other)) if one == other || one.starts_with('{') => {}
                _ => return false,
            }
        }
    };
    let paths = DESCRIPTION["paths"].as_object().unwrap().keys().map(String::as_str);
    paths.filter(suits).min_by_key(|template| template.matches('{').count())
}

fn followed(said: &'static Value) -> &'static Value {
    match said["$ref"].as_str() {
        Some(path) => DESCRIPTION.pointer(path.trim_start_matches('#')).unwrap(),
        None => said,
    }
}

//! Builds an OpenAPI operation for every route.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::error::Code;
use quorate_api::{PARAMETERS, ROUTES, Route};
use serde_json::{Map, Value, json};

use super::aliases;
use super::schemas::{Schemas, Side};
use super::types::form;
use crate::access::nowhere;
use crate::site::Site;

/// The introduction of the OpenAPI document.
const ABOUT: &str = "\
The REST API of Quorate. The console and the CLI use these routes, and every node serves them.

* **Pagination.** If a response has a `next_page_token`, pass it as `page_token` to get the next \
page. A repeated filter parameter matches any of its values.
* **Errors** use `application/problem+json` (RFC 9457). `code` is machine-readable, `detail` \
describes the error and the fix, and `retryable` is true if the same request may succeed later.
* **Idempotency.** Writes accept an `Idempotency-Key` header. Repeating a request with the same \
key returns the original result. Keys are kept for one day, up to the latest million. The value \
of a new token is returned only once, so repeating that request returns 409.
* **Namespaces.** A request selects a namespace with `namespace`, and otherwise means `default`. \
A full name such as `sales::etl` and an ID work with any selection. Responses have full names, \
except for objects of `default`. A route's role is required in the namespace of its object.
* **Consistency.** Reads reflect every acknowledged write, unless you pass `stale=true`.
* **Watching.** Use `index` and `wait` to block until a change, or stream `/v1/events`.";

/// Returns the type of a path parameter.
fn path_type(name: &str) -> &'static str {
    match name {
        "attempt" => "AttemptSelector",
        "backfill" | "deploy" | "member" | "worker" => "u64",
        "bundle" => "BundleId",
        "asset" | "instant" | "kind" | "namespace" | "path" | "schedule" | "session" | "task"
        | "who" => "String",
        "name" | "trigger" => "Name",
        "run" => "RunId",
        "version" => "u32",
        _ => panic!("add the path parameter {name} to `path_type` in {}", file!()),
    }
}

/// Generates the whole OpenAPI document.
pub(super) async fn describe() -> Value {
    let mut writer = Writer { types: Schemas::new(), site: Site::new(), names: BTreeSet::new() };
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for route in ROUTES {
        let operation = writer.operation(route).await;
        let path = route.path.replace("{*", "{");
        paths.entry(path).or_default().insert(route.method.to_owned(), operation);
    }
    let problem = writer.types.schema("Problem", Side::Response);
    let statuses: BTreeSet<u16> = Code::ALL.iter().map(|code| code.status().as_u16()).collect();
    let failures: Map<String, Value> = statuses
        .into_iter()
        .map(|status| (status.to_string(), failure(status, &problem)))
        .collect();
    let mut schemas = writer.types.into_components();
    aliases::add(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate",
            "version": env!("CARGO_PKG_VERSION"),
            "description": ABOUT,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {
                "type": "http",
                "scheme": "bearer",
                "description": "Create a token with `quorate token create`. A server started \
                    with `--dev` on a loopback address does not require one.",
            }},
            "schemas": schemas,
            "responses": failures,
        },
    })
}

/// Builds the error response for one status, listing all of its error codes.
fn failure(status: u16, problem: &Value) -> Value {
    let codes = Code::ALL.iter().filter(|code| code.status().as_u16() == status);
    let lines: Vec<String> =
        codes.map(|code| format!("* `{}`: {}", code.text(), code.title())).collect();
    json!({
        "description": lines.join("\n"),
        "content": {"application/problem+json": {"schema": problem}},
    })
}

struct Writer {
    types: Schemas,
    /// A test server, used to discover the query parameters of each route.
    site: Site,
    /// Operation IDs used so far.
    names: BTreeSet<&'static str>,
}

impl Writer {
    async fn operation(&mut self, route: &Route) -> Value {
        let Route { path, method, operation_id, summary, details, role, body, .. } = *route;
        assert!(self.names.insert(operation_id), "duplicate operation ID {operation_id}");
        let names = path.split('/').filter_map(|word| word.strip_prefix('{'));
        let mut parameters = Vec::new();
        for name in names {
            let name = name.trim_matches(['*', '}']);
            let schema = self.types.schema(path_type(name), Side::Request);
            let parameter = json!({"name": name, "in": "path", "required": true, "schema": schema});
            parameters.push(parameter);
        }
        for known in self.query(route).await {
            parameters.push(self.parameter(path, &known));
        }
        if route.is_namespaced() {
            parameters.push(self.parameter(path, "namespace"));
        }
        parameters.extend(headers(route));
        let paragraphs = details.split(|line| line.is_empty()).filter(|lines| !lines.is_empty());
        let mut details: Vec<String> = paragraphs.map(|lines| lines.join(" ")).collect();
        details.extend(role.map(|role| format!("Requires the `{role}` role or higher.")));
        let mut operation = json!({
            "operationId": operation_id,
            "tags": [path.split('/').nth(2).unwrap_or("probes")],
            "summary": summary,
            "parameters": parameters,
            "responses": self.responses(route),
        });
        if method != "get" && !body.is_empty() {
            operation["requestBody"] = self.body(body);
        }
        if !details.is_empty() {
            operation["description"] = json!(details.join("\n\n"));
        }
        if role.is_none() {
            operation["security"] = json!([]);
        }
        operation
    }

    /// Discovers a route's query parameters by sending an unknown one. The error lists the valid
    /// ones.
    async fn query(&self, &Route { path, method, .. }: &Route) -> Vec<String> {
        let method = method.to_uppercase().parse().unwrap();
        let answer = self.site.send(method, &format!("{}?~", nowhere(path)), &[], "").await;
        if answer.status == 200 {
            return Vec::new();
        }
        let problem = answer.refused(400, "unknown-parameter");
        let detail = problem["detail"].as_str().unwrap();
        let known = detail.split_once("valid values: ").map(|(_, known)| known.split(", "));
        known.into_iter().flatten().map(str::to_owned).collect()
    }

    fn parameter(&mut self, path: &str, name: &str) -> Value {
        let of_route = format!("{path}?{name}");
        let find = |wanted: &str| PARAMETERS.iter().find(|one| one.0 == wanted);
        let found = find(&of_route).or_else(|| find(name));
        let (_, of, about) = found.unwrap_or_else(|| panic!("PARAMETERS does not have {of_route}"));
        let schema = if let Some((least, most)) = of.split_once("..=") {
            let bound = |text: &str| text.parse::<u32>().unwrap();
            json!({"type": "integer", "minimum": bound(least), "maximum": bound(most)})
        } else if of.contains(['|', '-']) {
            json!({"type": "string", "enum": of.split('|').collect::<Vec<_>>()})
        } else {
            self.types.schema(of, Side::Request)
        };
        json!({"name": name, "in": "query", "description": about, "schema": schema})
    }

    fn body(&mut self, types: &[&str]) -> Value {
        if let ["Archive"] = types
            && let Some((_, about)) = form("Archive")
        {
            // The server ignores the media type, and client generators support only this one.
            let media = "application/octet-stream";
            let content = json!({media: {"schema": {"type": "string", "format": "binary"}}});
            return json!({"required": true, "description": about, "content": content});
        }
        if types == ["Document"] {
            let file = "A workflow file. See `/v1/schema/workflow.json` for its schema.";
            let example = json!({"name": "hello", "tasks": [{"id": "hi", "run": "echo hi"}]});
            return json!({"required": true, "description": file, "content": {
                "application/yaml": {"schema": {"type": "string"}, "example": example.to_string()},
                "application/json": {"schema": {"type": "object"}, "example": example},
            }});
        }
        let schemas: Vec<Value> =
            types.iter().map(|one| self.types.schema(one, Side::Request)).collect();
        let schema = match &schemas[..] {
            [one] => one.clone(),
            several => json!({"allOf": several}),
        };
        let mut body = json!({"content": {"application/json": {"schema": schema}}});
        if types.contains(&"InlineWorkflow") {
            let file =
                json!({"type": "string", "description": "A workflow file, without run options."});
            body["content"]["application/yaml"]["schema"] = file;
        }
        body
    }

    fn responses(&mut self, route: &Route) -> Value {
        let mut responses = Map::new();
        for &(status, of) in route.answers {
            let (media, about, schema) = match (form(of), status) {
                (Some((media, about)), _) => {
                    let is_text = media == "text/plain";
                    let schema = if is_text { json!({"type": "string"}) } else { json!({}) };
                    (media, about.to_owned(), schema)
                }
                (None, 204) => ("", "Success. The response has no body.".to_owned(), Value::Null),
                (None, 304) => (
                    "",
                    "Not modified: the `ETag` matches `If-None-Match`.".to_owned(),
                    Value::Null,
                ),
                (None, _) => {
                    let schema = self.types.schema(of, Side::Response);
                    ("application/json", self.types.summary(of), schema)
                }
            };
            let response = responses.entry(status.to_string());
            let response = response.or_insert_with(|| json!({"description": about}));
            if !media.is_empty() {
                response["content"][media]["schema"] = schema;
            }
        }
        for status in failures(route) {
            let reference = json!({"$ref": format!("#/components/responses/{status}")});
            responses.insert(status.to_string(), reference);
        }
        json!(responses)
    }
}

/// Returns the error statuses that a route can respond with.
fn failures(route: &Route) -> BTreeSet<u16> {
    let mut all = BTreeSet::from([400, 403, 431, 500]);
    if route.path == "/healthz" {
        return all;
    }
    all.extend([401, 404, 429, 503, 504]);
    if route.answers.iter().any(|answer| answer.0 == 206) {
        all.extend([409, 416]);
    }
    if route.method != "get" {
        all.extend([408, 409, 413, 415, 422]);
        all.extend(
            (is_versioned(route)
                || ["put_bulk_workflow", "create_deploy", "rollback_deploy"]
                    .contains(&route.operation_id))
            .then_some(412),
        );
        all.extend((route.path.ends_with("/test") || route.path == "/v1/sessions").then_some(502));
    }
    all
}

/// Whether the route supports conditional writes (`If-Match`).
fn is_versioned(route: &Route) -> bool {
    let tells = |method, status| {
        let mut here = ROUTES.iter().filter(|one| one.path == route.path && one.method == method);
        here.any(|one| one.answers.iter().any(|answer| answer.0 == status))
    };
    ["put", "delete"].contains(&route.method) && (tells("put", 201) || tells("get", 304))
        || route.path.ends_with("/restore")
}

fn headers(route: &Route) -> Vec<Value> {
    let text = json!({"type": "string"});
    let header = |name: &str, about: &str| json!({"name": name, "in": "header", "description": about, "schema": text});
    let mut headers = Vec::new();
    if route.method != "get" {
        headers.push(header("Idempotency-Key", "Unique key that makes the request safe to retry."));
    }
    if is_versioned(route) {
        headers.push(header(
            "If-Match",
            "Apply the write only if the current `ETag` matches. `*` requires that the resource \
             exists.",
        ));
    }
    if is_versioned(route) && route.method == "put" {
        headers.push(header(
            "If-None-Match",
            "Pass `*` to apply the write only if the resource does not exist.",
        ));
    }
    if route.answers.iter().any(|answer| answer.0 == 304) {
        headers
            .push(header("If-None-Match", "Return 304 if the current `ETag` matches this value."));
    }
    headers
}

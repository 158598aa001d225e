//! The `http` task kind.

use quorate_expression::is_template;
use serde_json::{Map, Value as Json, json};

use super::{Kind, Palette, Response, Runs, template, templates, tree};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::exposure::{Destination, Exposure, Sent};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, key, keys, shape};
use crate::warning::Warning;
use crate::{connection, name};

/// Maximum number of redirects. More than this indicates a loop.
const REDIRECTS_MAX: u32 = 20;

/// Maximum number of expected status codes.
const STATUSES_MAX: usize = 50;

const METHODS: [&str; 7] = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Send an HTTP request. A string is the URL of a GET request.
        "http": {"anyOf": [{"$ref": "#/$defs/http/properties/url"}, {"$ref": "#/$defs/http"}]},
    },
    tables: &[&HTTP, &EXPECT, &TLS, &JOB],
    task_keys: &["limits", "artifacts", "on_master_loss", "disconnect_grace"],
    runs: Runs::Request { response: "status, headers, text, json, url" },
    exposure: Exposure {
        env: Sent::Proxies,
        destinations: &[Destination::Url("/url"), Destination::Url("/job/poll")],
        scripts: &[],
    },
    palette: Palette {
        label: "HTTP",
        id: "request",
        value: r#""https://example.com""#,
        icon: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM2 8h12M8 2c-3.2 3.2-3.2 8.8 0 12 3.2-3.2 \
               3.2-8.8 0-12",
    },
    read,
};

static HTTP: Schema = Schema {
    what: "`http`",
    pointer: "/$defs/http",
    rules: shape! {
        /// An HTTP request.
        {
            "oneOf": [{"required": ["url"]}, {"required": ["connection"]}],
            "$defs": {
                "texts": {
                    "type": "object", "propertyNames": {"$ref": "#/$defs/name"},
                    "additionalProperties": {
                        "anyOf": [
                            {"$ref": "#/$defs/scalar"},
                            {"type": "array", "items": {"$ref": "#/$defs/scalar"}},
                        ],
                    },
                },
            },
        }
    },
    keys: keys! {
        /// Named connection that supplies the base URL and the credentials.
        "connection": {"$ref": "#/$defs/connection"},
        /// HTTP method.
        "method": {
            "enum": [
                "GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "get", "post", "put",
                "patch", "delete", "head", "options",
            ],
            "default": "GET",
        },
        /// URL of the request.
        "url" | "uri": {"type": "string", "pattern": "^(https?://|\\$\\{\\{)"},
        /// Path to append to the URL of `connection`.
        "path": {"type": "string", "pattern": "^(/|\\$\\{\\{)", "examples": ["/orders"]},
        /// Query parameters to add to the URL. A list repeats its key.
        "query" | "params" [FreeForm]: {"$ref": "#/$defs/texts"},
        /// Request headers.
        "headers" [FreeForm]: {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z][A-Za-z0-9-]{0,63}$"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
        },
        /// Raw request body. Use only one of `body`, `json` and `form`.
        "body" | "data" [FreeForm]: {"type": "string"},
        /// Request body, sent as JSON. A value that is one expression keeps its type.
        "json" [FreeForm]: {},
        /// Request body, sent as a form. A list repeats its key.
        "form" [FreeForm]: {"$ref": "#/$defs/texts"},
        /// Conditions that the response must meet for the task to succeed.
        "expect": {"$ref": "#/$defs/expect"},
        /// Timeout of the request. Defaults to the task's `timeout`, or else to an hour. A sensor
        /// and the polls of a `job` get 30 seconds.
        "timeout": {"$ref": "#/$defs/timeout"},
        /// Longest total wait that a server can ask for with `Retry-After`. Defaults to `timeout` if
        /// that is set here, or else to 5 minutes.
        "max_wait": {"$ref": "#/$defs/duration"},
        /// Maximum number of redirects to follow.
        "redirects": {"type": "integer", "minimum": 0, "maximum": 20},
        /// Whether to follow a redirect that drops the body and turns the request into a GET.
        "redirect_to_get": {"type": "boolean", "default": false},
        "tls": {"$ref": "#/$defs/tls"},
        "job": {"$ref": "#/$defs/job"},
    },
    later: &[],
    hints: &[(
        "auth",
        "set `authorization: Bearer ...` in `headers` and take the token from a secret",
    )],
};

static EXPECT: Schema = Schema {
    what: "`expect`",
    pointer: "/$defs/expect",
    rules: shape!({"$defs": {"status": {"type": "integer", "minimum": 200, "maximum": 599}}}),
    keys: keys! {
        /// Status codes that count as success.
        "status": {
            "anyOf": [
                {"$ref": "#/$defs/status"},
                {"type": "array", "items": {"$ref": "#/$defs/status"}, "maxItems": 50},
            ],
        },
        /// Condition on `response` that must be true.
        "condition" | "when" [Condition]: {"type": "string"},
    },
    later: &[],
    hints: &[("body", "use `condition: response.text == \"ok\"`")],
};

static TLS: Schema = Schema {
    what: "`tls`",
    pointer: "/$defs/tls",
    rules: shape! {
        /// TLS settings.
        {"dependentRequired": {"cert": ["key"], "key": ["cert"]}}
    },
    keys: keys! {
        /// Path of a CA certificate file on the worker.
        "ca": {"type": "string"},
        /// Whether to verify the server's certificate.
        "verify": {"type": "boolean", "default": true},
        /// Path of the client certificate file on the worker.
        "cert": {"type": "string"},
        /// Path of the private key file for `cert` on the worker.
        "key": {"type": "string"},
    },
    later: &[],
    hints: &[],
};

static JOB: Schema = Schema {
    what: "`job`",
    pointer: "/$defs/job",
    rules: shape! {
        /// Wait for an asynchronous job that the request starts.
        {"required": ["poll", "done"]}
    },
    keys: keys! {
        /// URL of the job's status. It must be the same for every attempt.
        "poll" | "url": {"type": "string"},
        /// Poll interval.
        "every" | "interval": {"$ref": "#/$defs/timeout"},
        /// Condition on `response` that is true when the job has finished.
        "done" [Condition]: {"type": "string"},
        /// Condition on `response` that is true when the job has failed.
        "failed" [Condition]: {"type": "string"},
        /// Headers for the polls. Polls to the origin of `url` also carry the request's headers.
        "headers" [FreeForm]: {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z][A-Za-z0-9-]{0,63}$"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
        },
    },
    later: &["cancel"],
    hints: &[],
};

/// Reads `http: URL`, or a mapping.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    response: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    if let Value::Scalar(_) = item.node.value {
        let url = address(reader, item, index);
        params.extend(url.map(|url| ("url".to_owned(), json!(url))));
        return params;
    }
    let Some(fields) = reader.fields(item.node, &item.path, &HTTP) else { return params };
    let mut put = |key: &str, value: Option<Json>| {
        params.extend(value.map(|value| (key.to_owned(), value)));
    };
    let get = |key| fields.get(key);
    put("method", get("method").and_then(|item| method(reader, item)));
    put(
        "connection",
        get("connection")
            .and_then(|item| connection::keys::name(reader, item, index))
            .map(Json::from),
    );
    if get("connection").is_some() {
        put("path", path(reader, &fields, index).map(Json::from));
    } else {
        let url = reader.need(&fields, "url", "for example: `url: https://example.com`");
        put("url", url.and_then(|item| address(reader, item, index)).map(Json::from));
        if let Some(item) = get("path") {
            let message = "`path` needs a `connection`; add the path to `url`".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    put("query", get("query").map(|item| pairs(reader, item, index)));
    put("headers", get("headers").map(|item| headers(reader, item, index)));
    let bodies = ["body", "json", "form"].map(|key| get(key).map(|item| (key, item)));
    put("body", body(reader, &bodies, index));
    if let Some((key, item)) = bodies.iter().flatten().next().filter(|_| !fields.has("method")) {
        let message = format!("`{key}` is sent in a GET request, whose body most servers ignore");
        let found = Diagnostic::remark(Warning::GetWithBody, message);
        let found = found.with_help("add `method: POST`, or `method: GET` if that is meant");
        let place = item.key.map_or(item.node.place, |key| key.place);
        reader.report.add(found.at(place.span, item.path.to_string()));
    }
    put(
        "redirects",
        get("redirects").and_then(|item| reader.whole(item, REDIRECTS_MAX)).map(Json::from),
    );
    put("tls", get("tls").and_then(|item| tls(reader, item)));
    if let Some(item) = get("expect") {
        expect(reader, item, index, response);
    }
    put("job", get("job").and_then(|item| job(reader, item, index, response)));
    super::http_timing::read(reader, &fields, &mut params);
    params
}

/// Reads the path of a request that has a connection.
fn path<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>, index: usize) -> Option<&'n str> {
    if let Some(item) = fields.get("url") {
        let message = "the URL comes from the connection; use `path: /...` to extend it".to_owned();
        reader.bad_value(item, Code::Conflict, message);
    }
    let item = fields.get("path")?;
    let text = template(reader, item, index)?;
    connection::keys::check_relative(reader, item, text);
    Some(text)
}

/// Reads a URL, which must be a template or use HTTP or HTTPS.
fn address<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.trim().to_ascii_lowercase());
    let scheme = scheme.filter(|scheme| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let is_known = matches!(scheme.as_deref(), Some("http" | "https"));
    if !is_known && !is_template(text) {
        let message = format!("{text:?} must start with http:// or https://");
        let help = match scheme {
            Some(_) => format!("use `run: curl {text}`"),
            None if text.starts_with(['/', ':']) || text.starts_with("http") => {
                "use https://HOST/...".to_owned()
            }
            None => format!("use https://{text}"),
        };
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    }
    Some(text)
}

fn method<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Json> {
    let text = reader.fixed(item)?;
    let method = text.to_ascii_uppercase();
    if METHODS.contains(&method.as_str()) {
        return Some(method.into());
    }
    let help = match name::nearest(text, METHODS) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("valid methods: {}", METHODS.join(", ")),
    };
    let message = format!("{text:?} is not a supported HTTP method");
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    None
}

/// Reads a query or a form. A key with a list is sent once for each item.
fn pairs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut pairs = Map::new();
    for (key, node) in reader.entries(item, "a mapping of names to strings").unwrap_or_default() {
        let path = Path::Key(&item.path, &key.text);
        let value = if let Value::List(nodes) = &node.value {
            let items = nodes.iter().enumerate().filter_map(|(at, node)| {
                template(reader, Item { node, key: None, path: Path::Index(&path, at) }, index)
            });
            Some(items.collect())
        } else {
            template(reader, Item { node, key: Some(key), path }, index).map(Json::from)
        };
        pairs.extend(value.map(|value| (key.text.clone().into_owned(), value)));
    }
    pairs.into()
}

fn headers<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let texts = templates(reader, item, index);
    let is_token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    for header in texts.keys().filter(|name| name.is_empty() || !name.bytes().all(is_token)) {
        let message = format!("{header:?} is not a valid header name");
        reader.bad_value(item, Code::BadName, message);
    }
    texts.into()
}

/// Reads the request body from one of `body`, `json` and `form`.
fn body<'n>(
    reader: &mut Reader<'n>,
    given: &[Option<(&str, Item<'n, '_>)>],
    index: usize,
) -> Option<Json> {
    let mut given = given.iter().flatten();
    let (key, item) = *given.next()?;
    if let Some((other, item)) = given.next() {
        let message = format!("`{key}` and `{other}` cannot be used together");
        let place = item.key.map_or(item.node.place, |key| key.place);
        reader.report.error(Code::Conflict, place, &item.path, message);
    }
    Some(match key {
        "json" => json!({ "json": tree(reader, item, index) }),
        "form" => json!({ "form": pairs(reader, item, index) }),
        _ => json!({ "text": template(reader, item, index)? }),
    })
}

fn tls<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Json> {
    let fields = reader.fields(item.node, &item.path, &TLS)?;
    let mut tls = Map::new();
    for key in ["ca", "cert", "key"] {
        let file = fields.get(key).and_then(|item| reader.fixed(item));
        tls.extend(file.map(|file| (key.to_owned(), json!(file))));
    }
    tls.insert(
        "verify".to_owned(),
        fields.get("verify").is_none_or(|item| reader.flag(item)).into(),
    );
    if fields.has("cert") != fields.has("key") {
        let message = "`cert` and `key` must be set together".to_owned();
        reader.report.error(Code::Conflict, fields.place, &item.path, message);
    }
    Some(tls.into())
}

fn expect<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize, response: &mut Response) {
    let Some(fields) = reader.fields(item.node, &item.path, &EXPECT) else { return };
    if let Some(item) = fields.get("status") {
        response.texts.insert("status".to_owned(), statuses(reader, item));
    }
    response.expectation(reader, fields.get("condition"), index);
}

fn statuses<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Json {
    let mut statuses = Vec::new();
    reader.one_or_more(
        item,
        "a status code or a list of status codes",
        |reader, item| match reader.whole(item, 599) {
            Some(status) if status >= 200 => statuses.push(status),
            Some(status) => {
                let message = format!("{status} is not a valid response status; use 200 to 599");
                reader.bad_value(item, Code::BadValue, message);
            }
            None => {}
        },
    );
    if statuses.len() > STATUSES_MAX {
        let message =
            format!("too many statuses ({}); the limit is {STATUSES_MAX}", statuses.len());
        reader.bad_value(item, Code::Limit, message);
    }
    json!(statuses)
}

fn job<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    response: &mut Response,
) -> Option<Json> {
    let fields = reader.fields(item.node, &item.path, &JOB)?;
    let help = "set it to the URL of the job's status, which must be the same for every attempt";
    let poll = reader.need(&fields, "poll", help);
    let poll = poll.and_then(|item| template(reader, item, index));
    let help =
        "set it to a condition on the job's status, such as `response.json.state == \"done\"`";
    let done = reader.need(&fields, "done", help);
    response.condition(reader, "done", done);
    response.condition(reader, "failed", fields.get("failed"));
    let every = fields.get("every").and_then(|item| reader.timeout(item));
    let mut job = json!({ "poll": poll, "every_ms": every.map(|every| every.0) });
    if let Some(item) = fields.get("headers") {
        job["headers"] = headers(reader, item, index);
    }
    Some(job)
}

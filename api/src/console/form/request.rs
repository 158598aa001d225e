//! Turns a submitted form into a request to the API, and sends it at most once.

use axum::http::{HeaderName, Method, header};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::header::IDEMPOTENCY_KEY;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::route::{self, Found, Kind};
use super::{BACK, EXPECTED, Form, KEY, NEW, back_to};
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::render::PageResult;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::v1::Route;

/// A request that a handler may still add to.
pub(crate) struct Request<'a> {
    context: &'a PageContext,
    form: &'a Form,
    method: Method,
    path: String,
    /// The field whose value is in the path.
    named_by: Option<&'static str>,
    pub(crate) body: Value,
}

impl Form {
    /// Reads the fields that the form's route has. An empty one is left out.
    pub(crate) fn request<'a>(&'a self, context: &'a PageContext) -> Result<Request<'a>, ApiError> {
        self.request_to(context, &context.path)
    }

    /// Like [`Self::request`], as if the form had been sent to another path of the console.
    pub(crate) fn request_to<'a>(
        &'a self,
        context: &'a PageContext,
        action: &str,
    ) -> Result<Request<'a>, ApiError> {
        let unknown = || ApiError::new(Code::NoSuchRoute, format!("page {action} not found"));
        let Found { route, parameters } = route::find(action).ok_or_else(unknown)?;
        let (mut path, mut named_by) = (String::new(), None);
        for segment in route.path.split('/').skip(1) {
            path.push('/');
            path.push_str(&match route::parameter(segment) {
                None => segment.to_owned(),
                Some(name) if parameters.contains_key(name) => parameters[name].to_owned(),
                Some("namespace") => percent_encode(context.namespace.as_str()),
                Some(name) if self.one(name).trim().is_empty() => {
                    return Err(invalid(name, "a value is required"));
                }
                Some(name) => percent_encode(self.one(named_by.insert(name)).trim()),
            });
        }
        let method = route.method.to_uppercase().parse().unwrap_or(Method::POST);
        Ok(Request { context, form: self, method, path, named_by, body: self.body(route)? })
    }

    fn body(&self, route: &Route) -> Result<Value, ApiError> {
        // The API reports a number that is none.
        let integer = |text: &str| text.parse::<i64>().map_or_else(|_| json!(text), Value::from);
        let mut body = json!({});
        for (name, text) in &self.0 {
            let (field, key) =
                name.split_once('.').map_or((&**name, None), |it| (it.0, Some(it.1)));
            let lines = text.lines().filter(|line| !line.trim().is_empty());
            match (route::kind_of(route, field), key) {
                (Some(Kind::List), None) => {
                    let known = body[field].as_array().cloned().into_iter().flatten();
                    body[field] = known.chain(lines.map(|it| json!(it.trim()))).collect();
                }
                (Some(Kind::Integers), Some(key)) => {
                    body[field][key] = if text.is_empty() { Value::Null } else { integer(text) };
                }
                _ if text.is_empty() => {}
                (Some(Kind::Text), None) => body[field] = json!(text),
                (Some(Kind::Flag), None) => body[field] = json!(true),
                (Some(Kind::Integer), None) => body[field] = integer(text),
                (Some(Kind::Texts), None) => body[field] = pairs(field, lines)?,
                // The types of parameters are the workflow's, so their handlers read them.
                _ => {}
            }
        }
        Ok(body)
    }
}

/// Reads lines such as `KEY=VALUE` or `KEY = VALUE`. A repeated key adds a line to its value.
fn pairs<'t>(field: &str, lines: impl Iterator<Item = &'t str>) -> Result<Value, ApiError> {
    let mut all = json!({});
    for line in lines {
        let pair = line.split_once('=');
        let (key, value) = pair.ok_or_else(|| invalid(field, "write each line as KEY=VALUE"))?;
        let value = if key.ends_with(' ') { value.trim() } else { value };
        let before = all[key.trim()].as_str().map(|it| format!("{it}\n"));
        all[key.trim()] = json!(before.unwrap_or_default() + value);
    }
    Ok(all)
}

impl Request<'_> {
    /// Sends the request. If the user sends the same form again, the API only repeats its answer.
    pub(crate) async fn send<T: DeserializeOwned>(&self) -> Result<T, PageError> {
        let Self { context, form, method, path, body, .. } = self;
        let content = format!("{} {method} {path} {body}", form.one(KEY));
        let key = format!("form/{:032x}", xxh3_128(content.as_bytes()));
        let version = format!("\"{}\"", form.one(EXPECTED));
        let mut headers: Vec<(HeaderName, &str)> = match form.one(EXPECTED) {
            "" => Vec::new(),
            NEW => vec![(header::IF_NONE_MATCH, "*")],
            _ => vec![(header::IF_MATCH, &version)],
        };
        headers.extend((!form.one(KEY).is_empty()).then_some((IDEMPOTENCY_KEY, key.as_str())));
        let sent = context.console.api.send(method.clone(), path, &headers, body).await;
        sent.map_err(|error| self.reworded(error))
    }

    /// Replaces the errors that are about HTTP.
    fn reworded(&self, PageError(problem): PageError) -> PageError {
        let field = self.named_by.filter(|_| problem.code == Code::BadPath.text());
        if let Some(field) = field {
            return invalid(field, problem.detail.rsplit("`: ").next().unwrap_or_default()).into();
        } else if problem.code != Code::VersionMismatch.text() {
            return PageError(problem);
        }
        let mut error = if self.form.one(EXPECTED) == NEW {
            invalid("name", "this name is taken; edit the one that has it, or choose another")
        } else {
            let detail =
                "somebody has changed this since the page was loaded; check it, and save again";
            ApiError::new(Code::VersionMismatch, detail)
        };
        error.code = Code::VersionMismatch;
        error.into()
    }

    /// Sends the request. Then shows the run that it has started, or else the page with the form.
    pub(crate) async fn finish(&self) -> PageResult {
        let reply: Value = self.send().await?;
        let started = reply.get("workflow").and_then(|_| reply["id"].as_str());
        let started = started.map(|run| format!("/runs/{run}"));
        Ok(back_to(started.as_deref().unwrap_or_else(|| self.form.one(BACK))))
    }
}

/// `POST` for every form that needs nothing but its route.
pub(crate) async fn send(context: PageContext, form: Form) -> PageResult {
    form.request(&context)?.finish().await
}

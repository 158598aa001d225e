//! `HTTP` tasks.

use std::collections::BTreeMap;

use super::context::Context;
use super::fields::{self, Fields};
use super::model::{Task, Version};
use super::task::{Body, Converted};
use super::text::{self, Part, Text};
use crate::yaml::{Map, Yaml, duration};

const CONTENT_TYPE: &str = "Content-Type";

pub(super) fn convert(context: &mut Context<'_, '_>, params: &Fields, task: &Task) -> Converted {
    let url = params.word("url");
    if url.is_empty() {
        return Err("it has no URL".to_owned());
    }
    let method = fields::variant(params.first(&["httpMethod", "httpRequestMethod"]), &[]);
    let is_get = matches!(method.as_str(), "" | "GET");
    let mut http = Map::new();
    http.set_nonempty("method", (!is_get).then_some(&method));
    http.set("url", context.template(&url));
    let properties = fields::list(params.first(&["httpParams", "httpRequestParams"]));
    let properties: Vec<Fields> = properties.iter().map(Fields::of).collect();
    let [query, json, mut headers] = sort(context, &properties)?;
    let body = fields::text(params.first(&["httpBody", "httpRequestBody"]));
    let has_body = !body.trim().is_empty();
    let is_rewritten = context.workflow.since(3, 3, 0);
    if is_rewritten {
        context.report_unreplaced("the URL", &url);
        report_rewritten(context, &method, [&query, &json, &headers], &body);
    }
    // Up to 3.2, a request with any parameter has a JSON body, even an empty one.
    let has_json = !json.is_empty() || !(properties.is_empty() || is_get || is_rewritten);
    if (has_body || has_json) && headers.get(CONTENT_TYPE).is_none() {
        let charset = if context.workflow.since(3, 2, 0) { "; charset=UTF-8" } else { "" };
        headers.set(CONTENT_TYPE, format!("application/json{charset}"));
    }
    http.set_nonempty("query", query);
    http.set_nonempty("headers", headers);
    if has_body {
        if !json.is_empty() {
            context.note("the body parameters were left out, because the request has a body");
        }
        http.set("body", context.template(&body));
    } else if has_json {
        http.set("json", json);
    }
    // Up to 3.2, a request that writes follows no redirect. From 3.3, OkHttp follows it with a GET.
    match (is_get || method == "HEAD", is_rewritten) {
        (true, _) => {}
        (false, false) => http.set("redirects", 0),
        (false, true) => http.set("redirect_to_get", true),
    }
    http.set("expect", expectation(context, params)?);
    let milliseconds = params.count("socketTimeout").max(params.count("connectTimeout"));
    http.set_nonempty("timeout", (milliseconds > 0).then(|| duration(milliseconds.div_ceil(1000))));
    if ["://localhost", "://127."].iter().any(|host| url.contains(host)) {
        context
            .needs_work("workers block requests to their own machine; allow it with --http-allow");
    }
    let mut converted = Body::of("http", http);
    if context.entry.mentions.contains(&format!("{}.response", task.name)) {
        if context.workflow.version == Version::V33 {
            context
                .changed("the output `response` is the body, not an object with status and body");
        }
        converted.keys.set("outputs", Map::new().with("response", "${{ response.text }}"));
    }
    Ok(converted)
}

/// Sorts the parameters into those of the query, the body and the headers.
fn sort(context: &mut Context<'_, '_>, properties: &[Fields]) -> Result<[Map; 3], String> {
    const PLACES: [&str; 3] = ["PARAMETER", "BODY", "HEADERS"];
    let mut maps = [Map::new(), Map::new(), Map::new()];
    for property in properties.iter().filter(|property| !property.word("prop").is_empty()) {
        let (name, place) =
            (property.word("prop"), property.variant("httpParametersType", &PLACES));
        let Some(at) = PLACES.iter().position(|known| *known == place) else {
            return Err(format!("the parameter {name} has the unknown position {place:?}"));
        };
        let is_type = place == "HEADERS" && name.eq_ignore_ascii_case(CONTENT_TYPE);
        let name = if is_type { CONTENT_TYPE } else { &name };
        if !text::placeholders(name).is_empty() {
            context.needs_work(format!(
                "the name `{name}` is sent as written; only values can be templates"
            ));
        }
        if place != "BODY" && maps[at].get(name).is_some() {
            context.needs_work(format!("`{name}` is repeated, and only its last value is sent"));
        }
        let written = property.text("value");
        let mut value = context.setting_text(name, &written);
        let is_pasted = !context.workflow.since(3, 3, 0) && !text::names(&written).is_empty();
        if is_pasted && context.shape(&value).has("\\") {
            context.changed(format!("a backslash in `{name}` is sent, not read as a JSON escape"));
        }
        // An expression that stands alone would keep its type.
        if let ("BODY", [Part::Value(expression)]) = (place.as_str(), value.parts.as_slice()) {
            value = Text::value(format!("{expression} | string"));
        }
        maps[at].set(name, value.template());
    }
    let names =
        properties.iter().filter(|it| it.variant("httpParametersType", &PLACES) != "HEADERS");
    if !names.map(|it| it.word("prop")).is_sorted() {
        context.note("the parameters are sent in the order of their names");
    }
    Ok(maps)
}

/// Reports the parts of a request that releases from 3.3 drop or change.
fn report_rewritten(
    context: &mut Context<'_, '_>,
    method: &str,
    [query, json, headers]: [&Map; 3],
    body: &str,
) {
    let (takes_body, has_body) = (matches!(method, "POST" | "PUT"), !body.trim().is_empty());
    let is_flat = serde_json::from_str::<BTreeMap<String, String>>(body).is_ok();
    let is_json =
        |kind: &Yaml| matches!(kind, Yaml::Text(it) if it.starts_with("application/json"));
    for (applies, difference) in [
        (!query.is_empty() && !matches!(method, "" | "GET"), "drop the query parameters"),
        (if has_body { !takes_body } else { !json.is_empty() }, "drop the body"),
        (takes_body && !has_body, "send a request without a body as GET"),
        (takes_body && has_body && !is_flat, "turn the body's values into strings"),
        (!headers.get(CONTENT_TYPE).is_none_or(is_json), "send JSON whatever the content type"),
    ] {
        if applies {
            context.changed(format!(
                "the request is sent as defined; DolphinScheduler from 3.3 may {difference}"
            ));
        }
    }
}

fn expectation(context: &mut Context<'_, '_>, params: &Fields) -> Result<Map, String> {
    let checks =
        ["STATUS_CODE_DEFAULT", "STATUS_CODE_CUSTOM", "BODY_CONTAINS", "BODY_NOT_CONTAINS"];
    let wanted = params.text("condition");
    let operator = match params.variant("httpCheckCondition", &checks).as_str() {
        "" | "STATUS_CODE_DEFAULT" => return Ok(Map::new().with("status", 200)),
        "STATUS_CODE_CUSTOM" => {
            let status = wanted.trim().parse::<u16>();
            return Ok(
                Map::new().with("status", status.or(Err("its expected status is not a number"))?)
            );
        }
        "BODY_CONTAINS" => "in",
        "BODY_NOT_CONTAINS" => "not in",
        other => return Err(format!("the check {other} is unknown")),
    };
    if text::redact(&wanted) != wanted {
        return Err("the text that it expects has a password".to_owned());
    }
    context.changed("the status must be 2xx too; DolphinScheduler checks only the body");
    let not_empty = if operator == "in" { "" } else { "response.text != \"\" and " };
    let condition = format!("{not_empty}{} {operator} response.text", text::quote(&wanted));
    Ok(Map::new().with("condition", condition))
}

//! How long an `http` task waits, and which redirects it follows.
//!
//! A parameter is written only where it differs from the worker's default, so that a file which
//! states the old defaults compiles as it did without them.

use quorate_model::workflow::{Action, TaskDefinition, Term, WorkKind};
use quorate_model::{DurationMs, Json as Params};
use serde_json::{Map, Value as Json, json};

use crate::document::Value;
use crate::edition::{self, Keep};
use crate::section::{Fields, Item, Reader};

/// The worker's defaults.
const TIMEOUT: DurationMs = DurationMs(30_000);
const WAIT: DurationMs = DurationMs(300_000);

/// The timeout of a request whose task has none.
const UNTIMED: DurationMs = DurationMs(3_600_000);

/// Added to the task's timeout, so that the task ends as timed out and not as failed.
const MARGIN_MS: u64 = 60_000;

/// The parameters that a worker of format 4 refuses.
const NEW_PARAMS: [&str; 3] = ["max_wait_ms", "start_timeout_ms", "keeps_method"];

/// Reads `timeout`, `max_wait` and `redirect_to_get`. `params` must have the method.
pub(super) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    params: &mut Map<String, Json>,
) {
    let timeout = fields.get("timeout").and_then(|item| reader.timeout(item));
    let wait = fields.get("max_wait").and_then(|item| reader.duration(item));
    let mut put = |key: &str, value: Option<DurationMs>| {
        params.extend(value.map(|ms| (key.to_owned(), json!(ms.0))));
    };
    let timeout = timeout.filter(|timeout| *timeout != TIMEOUT || wait.is_none());
    put("timeout_ms", timeout);
    put("max_wait_ms", wait.filter(|wait| *wait != timeout.unwrap_or(WAIT)));
    let method = params.get("method").and_then(Json::as_str).unwrap_or("GET");
    let may_change =
        !matches!(method, "GET" | "HEAD") && params.get("redirects") != Some(&json!(0));
    let follows = match fields.get("redirect_to_get") {
        Some(item) => reader.flag(item),
        None if may_change => {
            reader.keep(|| Keep::key(fields.place, "redirect_to_get", json!(true)));
            let place = fields.get("method").map_or(fields.place, |it| it.node.place);
            !reader.has_at(&edition::REDIRECT_KEEPS_METHOD, place)
        }
        None => true,
    };
    params.extend((may_change && !follows).then(|| ("keeps_method".to_owned(), json!(true))));
}

/// Gives a request without a `timeout` that of its task. A sensor polls again instead.
pub(crate) fn resolve(
    reader: &mut Reader<'_>,
    http: Option<Item<'_, '_>>,
    task: &mut TaskDefinition,
) {
    let is_new = |params: &Params| {
        NEW_PARAMS.iter().any(|key| params.as_str().contains(&format!("\"{key}\":")))
    };
    if let Some(wait) = task.action.wait() {
        let is_new = |term: &Term| matches!(term, Term::Look { params, .. } if is_new(params));
        task.conduct.0.has_new_params = wait.terms().any(is_new);
    }
    let Action::Work { kind, params } = &mut task.action else { return };
    if !WorkKind::Http.is(kind.as_str()) {
        return;
    }
    if let Some(item) = http.filter(|item| task.poll.is_none() && !has_key(item, "timeout")) {
        reader.keep(|| Keep::within(item, "url", "timeout", json!("30s")));
        if !has_key(&item, "max_wait") {
            reader.keep(|| Keep::within(item, "url", "max_wait", json!("5m")));
        }
        if task.timeout.is_some_and(|timeout| timeout > TIMEOUT) {
            reader.has_at(&edition::REQUEST_TAKES_TIMEOUT, item.node.place);
        }
        if reader.is_in(&edition::REQUEST_TAKES_TIMEOUT) {
            let mut value = params.value();
            value["start_timeout_ms"] =
                task.timeout.map_or(UNTIMED.0, |it| it.0 + MARGIN_MS).into();
            *params = Params::new(&value);
        }
    }
    task.conduct.0.has_new_params = is_new(params);
}

fn has_key(item: &Item<'_, '_>, wanted: &str) -> bool {
    matches!(&item.node.value, Value::Map(entries) if entries.iter().any(|(key, _)| key.text == wanted))
}

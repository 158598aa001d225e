//! How long an `http` task waits, and which redirects it follows.

use quorate_model::workflow::{Action, TaskDefinition, WorkKind};
use quorate_model::{DurationMs, Json as Params};
use serde_json::{Map, Value as Json, json};

use crate::document::Value;
use crate::section::{Fields, Item, Reader};

/// The worker's defaults, which the parameters leave out.
const TIMEOUT: DurationMs = DurationMs(30_000);
const WAIT: DurationMs = DurationMs(300_000);

/// The timeout of a request whose task has none.
const UNTIMED: DurationMs = DurationMs(3_600_000);

/// Added to the task's timeout, so that the task ends as timed out and not as failed.
const MARGIN_MS: u64 = 60_000;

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
    let follows = fields.get("redirect_to_get").is_some_and(|item| reader.flag(item));
    params.extend((may_change && !follows).then(|| ("keeps_method".to_owned(), json!(true))));
}

/// Gives a request without a `timeout` that of its task. A sensor polls again instead.
pub(crate) fn resolve(http: Option<Item<'_, '_>>, task: &mut TaskDefinition) {
    let Action::Work { kind, params } = &mut task.action else { return };
    let is_untimed = http.is_some_and(|item| !has_key(&item, "timeout"));
    if WorkKind::Http.is(kind.as_str()) && task.poll.is_none() && is_untimed {
        let mut value = params.value();
        value["start_timeout_ms"] = task.timeout.map_or(UNTIMED.0, |it| it.0 + MARGIN_MS).into();
        *params = Params::new(&value);
    }
}

fn has_key(item: &Item<'_, '_>, wanted: &str) -> bool {
    matches!(&item.node.value, Value::Map(entries) if entries.iter().any(|(key, _)| key.text == wanted))
}

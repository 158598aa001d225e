//! Passes the trace context to tasks.
//!
//! The context travels in the start order's `env` and `params`, which workers of every release
//! understand. A value that the workflow sets itself is kept.

use quorate_model::Json;
use quorate_model::workflow::WorkKind;
use quorate_runtime::protocol::messages::StartTask;
use serde_json::Value;

const VARIABLE: &str = "TRACEPARENT";
const HEADER: &str = "traceparent";

/// Adds a `traceparent` value to a task's environment, and to the headers of its HTTP requests.
pub(super) fn inject(task: &mut StartTask, context: &str) {
    task.env.entry(VARIABLE.to_owned()).or_insert_with(|| context.to_owned());
    if matches!(WorkKind::named(task.kind.as_str()), Some(WorkKind::Http | WorkKind::Look)) {
        let mut params = task.params.value();
        add_header(task.kind.as_str(), &mut params, context);
        task.params = Json::new(&params);
    }
}

fn add_header(kind: &str, params: &mut Value, context: &str) {
    let Some(params) = params.as_object_mut() else { return };
    if WorkKind::Http.is(kind) {
        let headers = params.entry("headers").or_insert_with(|| serde_json::Map::new().into());
        if let Some(headers) = headers.as_object_mut()
            && !headers.keys().any(|name| name.eq_ignore_ascii_case(HEADER))
        {
            headers.insert(HEADER.to_owned(), context.into());
        }
    } else if let Some(Value::Array(checks)) = params.get_mut("looks") {
        let requests = checks.iter_mut().filter(|check| check["kind"] == WorkKind::Http.name());
        for params in requests.filter_map(|check| check.get_mut("params")) {
            add_header(WorkKind::Http.name(), params, context);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_header(kind: &str, mut params: Value) -> Value {
        add_header(kind, &mut params, "ours");
        params
    }

    #[test]
    fn header_of_the_workflow_is_kept_in_any_case() {
        let own = json!({"headers": {"TraceParent": "theirs"}});
        assert_eq!(with_header("http", own.clone()), own);
        let added = with_header("http", json!({"headers": {"a": "1"}}));
        assert_eq!(added, json!({"headers": {"a": "1", "traceparent": "ours"}}));
    }

    #[test]
    fn sensor_gets_the_header_only_in_its_http_checks() {
        let file = json!({"kind": "file", "params": {"path": "/a"}});
        let params = json!({"looks": [file, {"kind": "http", "params": {}}]});
        let http = json!({"kind": "http", "params": {"headers": {"traceparent": "ours"}}});
        assert_eq!(with_header("look", params), json!({"looks": [file, http]}));
    }
}

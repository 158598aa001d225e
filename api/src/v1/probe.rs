//! Version, health and metrics endpoints.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::{HeaderValue, header};
use axum::response::IntoResponse;
use quorate_wire::error::Code;
use quorate_wire::view::{ConditionView, VersionView};

use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use crate::server::response::ApiResult;

/// Maximum number of committed but unapplied entries on a ready node: a fraction of a second of
/// work.
const LAG_MAX: u64 = 1_000;

pub(super) async fn version(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let view = VersionView {
        name: "quorate".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        api: "v1".to_owned(),
    };
    Ok(Json(view).into_response())
}

pub(super) async fn health() -> &'static str {
    "ok\n"
}

pub(super) async fn ready(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let cluster = context.app.backend.cluster();
    let not_ready = |detail: String| Err(ApiError::new(Code::NotReady, detail));
    if cluster.leader.is_none() || !cluster.quorate {
        return not_ready("this node has no leader with a quorum".to_owned());
    }
    if context.app.backend.is_cut_off() {
        return not_ready("this node cannot connect to the leader".to_owned());
    }
    if cluster.storage.state == "stalled" {
        return not_ready("this node's disk is stalled".to_owned());
    }
    let lag = cluster.committed_index.saturating_sub(cluster.applied_index);
    if lag > LAG_MAX {
        return not_ready(format!("this node is {lag} log entries behind"));
    }
    Ok("ok\n".into_response())
}

pub(super) async fn metrics(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let media = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let headers = [(header::CONTENT_TYPE, HeaderValue::from_static(media))];
    let conditions =
        condition_metrics(&crate::resource::cluster::status(&context, false).conditions);
    let text = context.app.refusals.metrics() + &conditions + &context.app.backend.metrics();
    let may_read =
        |line: &&str| namespaces_in(line).all(|name| context.caller.role_in(name).is_some());
    Ok((headers, text.split_inclusive('\n').filter(may_read).collect::<String>()).into_response())
}

fn condition_metrics(conditions: &[ConditionView]) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for ConditionView { kind, unhealthy, namespace, .. } in conditions {
        let level = if *unhealthy { "bad" } else { "warning" };
        let namespace = namespace.as_ref().map(|name| format!(",namespace=\"{name}\""));
        let labels = format!("kind=\"{kind}\",level=\"{level}\"{}", namespace.unwrap_or_default());
        *counts.entry(labels).or_default() += 1;
    }
    let name = "quorate_conditions";
    let head = format!(
        "# HELP {name} Problems that this node sees, as in `quorate cluster health`.\n\
         # TYPE {name} gauge\n"
    );
    counts.iter().fold(head, |text, (labels, count)| format!("{text}{name}{{{labels}}} {count}\n"))
}

/// Returns the namespaces that the labels of a sample name, directly or through an object.
fn namespaces_in(line: &str) -> impl Iterator<Item = &str> {
    let labels = line.split(['{', ',', '}']).filter_map(|label| label.split_once('='));
    labels.filter_map(|(label, value)| {
        let value = value.trim_matches('"');
        match label {
            "namespace" => Some(value),
            "workflow" | "schedule" | "pool" | "channel" => {
                Some(value.split_once("::").map_or("default", |(owner, _)| owner))
            }
            _ => None,
        }
    })
}

//! Inbound webhook triggers.

use std::sync::Arc;

use axum::Json as Body;
use axum::http::{HeaderMap, HeaderName};
use axum::response::IntoResponse;
use quorate_model::command::RefuseEvent;
use quorate_model::plan::{ResolvedTrigger, check_secret};
use quorate_model::workflow::EventSource;
use quorate_model::{Command, IdempotencyKey, Name, RunId, SettingKind};
use quorate_spec::{Diagnostic, Event, run_of_event};
use quorate_wire::encoding::{base64, hex};
use quorate_wire::error::Code;
use quorate_wire::time::now;
use quorate_wire::view::IgnoredEvent;
use serde_json::{Value, json};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::planning::event_body;
use crate::planning::guard::check_unattended_start;
use crate::planning::issue::refused;
use crate::planning::start::begin;
use crate::server::error::{ApiError, bad_header};
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

/// Maximum difference between a request's timestamp and this node's clock, in seconds, as
/// recommended by the Standard Webhooks specification.
const CLOCK_SKEW_SECONDS_MAX: u64 = 300;

/// Standard Webhooks headers. The signature covers the event ID, the timestamp and the body.
const ID: HeaderName = HeaderName::from_static("webhook-id");
const TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
const SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

/// GitHub and Gitea header. The signature covers only the body.
const HUB_SIGNATURE: HeaderName = HeaderName::from_static("x-hub-signature-256");

/// The kind of a GitHub event, such as `push`.
const GITHUB_EVENT: HeaderName = HeaderName::from_static("x-github-event");

/// GitHub's ID of an event. A redelivery has the same, but it is not signed.
const GITHUB_DELIVERY: HeaderName = HeaderName::from_static("x-github-delivery");

/// A webhook's signed content and signatures.
struct Signed {
    /// The event ID. It is covered by the signature.
    id: String,
    message: Vec<u8>,
    /// Candidate HMAC-SHA256 signatures of `message`. One must match.
    tags: Vec<Vec<u8>>,
}

pub(super) async fn fire(
    Path((name, trigger)): Path<(Name, Name)>,
    write: WriteRequest,
) -> ApiResult {
    write.context.query(&[])?;
    let app = Arc::clone(&write.context.app);
    app.backend.catch_up().await?;
    let found = app.with_state(|state| ResolvedTrigger::find(state, &name, &trigger));
    let secret = found.as_ref().and_then(|found| match &found.definition()?.source {
        EventSource::Webhook { secret } => Some(secret.clone()),
        EventSource::Runs { .. } | EventSource::AllRuns { .. } | EventSource::File { .. } => None,
    });
    let (Some(found), Some(secret)) = (found, secret) else {
        let detail = format!("workflow {name} has no webhook trigger {trigger}");
        return Err(ApiError::new(Code::NoSuchTrigger, detail));
    };
    let checked = app.with_state(|state| check_secret(state, &name, secret.as_str()));
    checked.map_err(|detail| ApiError::new(Code::Forbidden, detail))?;
    let secret = app.with_state(|state| {
        let found = state.find_setting(SettingKind::Secret, &name.namespace(), secret.as_str());
        found.map_or_else(|| name.namespace().resolve(&secret), |(stored, _)| stored.clone())
    });
    let outage = app.load_secret(&secret).await?;
    // The sender may have a newer key than this node.
    let doubt = outage.map(|outage| ApiError::new(Code::SecretStoreUnavailable, outage));
    let id = verify(&write, &secret).map_err(|refusal| doubt.unwrap_or(refusal))?;
    let body = event_body::decode(&write.context.headers, &write.body);
    if body.as_ref().is_ok_and(|body| is_ping(&write.context.headers, body)) {
        return ignored("the request is a GitHub ping, and its signature is valid");
    }
    let mut about = json!({"id": id, "headers": shown_headers(&write.context.headers)});
    let is_accepted = body.and_then(|body| {
        about["body"] = body;
        found.accepts(&about).map_err(|error| error.to_string())
    });
    let is_accepted =
        is_accepted.map_err(|reason| vec![Diagnostic::error(quorate_spec::Code::BadValue, reason)]);
    if matches!(is_accepted, Ok(false)) {
        return ignored("the trigger's `when` condition is false");
    }
    // Read the clock once, or the data interval could start after the logical date.
    let at = now();
    let event = Event { id, about, logical_time: at, since: at, depth: 0 };
    // Another event with the same body cannot be told from a replay, so it is refused and alerts.
    let delivery = write.context.headers.get(GITHUB_DELIVERY);
    let request_hash = delivery.map_or(0, |id| xxh3_64(id.as_bytes()));
    let key = IdempotencyKey { request_hash, ..event.key(&found) };
    let vars = app.with_state(|state| state.settings(SettingKind::Variable));
    let start = is_accepted.and_then(|_| run_of_event(&found, RunId(Uuid::now_v7()), event, &vars));
    let start = start.map_err(refused).and_then(|start| {
        let checked =
            check_unattended_start(&|read| app.backend.with_state(read), &start, &found.definition);
        checked.map(|()| start).map_err(|detail| ApiError::new(Code::Forbidden, detail))
    });
    let mut write = write;
    write.key = Some(key);
    // The caller is identified by the name of the secret.
    write.context.caller.asker.who = secret.to_string();
    let begun = begin(&write, start, false, name.clone(), Vec::new()).await.map_err(of_equal_body);
    if let Err(failure) = &begun
        && failure.code.status().is_client_error()
        && !failure.code.is_retryable()
    {
        let is_meant = matches!(failure.code, Code::RunSkipped | Code::EventRepeated);
        let reason = failure.detail.clone();
        let is_recorded =
            app.with_state(|state| state.has_recent_refusal(&name, &trigger, &reason));
        let refuse = RefuseEvent { workflow: name, trigger, reason, is_meant };
        if !is_recorded {
            // Best effort: the sender gets the error either way.
            let _ = app.backend.propose(Command::RefuseEvent(refuse).into()).await;
        }
    }
    begun
}

/// Explains the refusal of an event whose key was used by another delivery.
fn of_equal_body(failure: ApiError) -> ApiError {
    let detail = "another event has had the same body, and only the body is signed; put a unique \
                  value in each body";
    if failure.code == Code::KeyReused { ApiError::new(Code::Conflict, detail) } else { failure }
}

/// Checks the signature of a delivery, and returns its id.
fn verify(write: &WriteRequest, secret: &Name) -> Result<String, ApiError> {
    let Signed { id, message, tags } = signed(write)?;
    let mut is_signed = false;
    for tag in &tags {
        is_signed |= write.context.app.backend.signs(secret, &message, tag)?;
    }
    if !is_signed {
        let detail = format!("the signature does not match secret {secret}");
        return Err(ApiError::new(Code::BadSignature, detail));
    }
    Ok(id)
}

/// Answers with success, so that the sender neither retries nor reports a failed delivery.
fn ignored(reason: &str) -> ApiResult {
    Ok(Body(IgnoredEvent { ignored: reason.to_owned() }).into_response())
}

/// Whether this is the test request that GitHub sends when a webhook is created. The body is checked
/// too, because the header is not signed and could be changed in a replay.
fn is_ping(headers: &HeaderMap, body: &Value) -> bool {
    headers.get(GITHUB_EVENT).is_some_and(|kind| kind == "ping")
        || ["zen", "hook_id", "hook"].iter().all(|field| body.get(field).is_some())
}

/// Returns the value of `event.headers`. The values of a repeated header are joined with commas.
fn shown_headers(headers: &HeaderMap) -> Value {
    let names = headers.keys().filter(|name| Event::shows_header(name.as_str()));
    let shown = names.map(|name| {
        let values = headers.get_all(name).iter();
        let values: Vec<_> = values.map(event_body::header_text).collect();
        (name.as_str(), values.join(", "))
    });
    shown.collect()
}

/// Extracts the signature in either supported scheme.
fn signed(write: &WriteRequest) -> Result<Signed, ApiError> {
    if let Some(id) = write.context.header(&ID)? {
        let sent = write.context.header(&TIMESTAMP)?.unwrap_or_default();
        let seconds: u64 = sent.parse().map_err(|_| {
            bad_header(&TIMESTAMP, "must be the sending time in seconds since 1970")
        })?;
        if seconds.abs_diff(now().0 / 1_000) > CLOCK_SKEW_SECONDS_MAX {
            let detail = format!(
                "the webhook timestamp differs from the server's clock by more than \
                 {CLOCK_SKEW_SECONDS_MAX} s"
            );
            return Err(ApiError::new(Code::BadSignature, detail));
        }
        let signature = write.context.header(&SIGNATURE)?.unwrap_or_default();
        let tags =
            signature.split(' ').filter_map(|one| base64(one.strip_prefix("v1,")?)).collect();
        let message = [format!("{id}.{sent}.").as_bytes(), &write.body].concat();
        return Ok(Signed { id: id.to_owned(), message, tags });
    }
    let Some(signature) = write.context.header(&HUB_SIGNATURE)? else {
        let detail = format!(
            "the request is not signed; send the headers {ID}, {TIMESTAMP} and {SIGNATURE}, \
                 or {HUB_SIGNATURE}"
        );
        return Err(ApiError::new(Code::BadSignature, detail));
    };
    let tag = signature.strip_prefix("sha256=").and_then(hex);
    let tag = tag.ok_or_else(|| {
        bad_header(&HUB_SIGNATURE, "must be sha256= followed by 64 hexadecimal digits")
    })?;
    // A Standard Webhooks message is neither JSON nor such a form, so a captured one cannot be
    // replayed under this scheme.
    if !event_body::is_json_or_payload(&write.context.headers, &write.body) {
        let detail =
            format!("with {HUB_SIGNATURE}, the body must be JSON or a form with a payload field");
        return Err(ApiError::new(Code::BadSignature, detail));
    }
    // Only the body is signed, so the same body counts as the same event.
    let id = format!("{:032x}", xxh3_128(&write.body));
    Ok(Signed { id, message: write.body.to_vec(), tags: vec![tag] })
}

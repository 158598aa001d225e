//! Forwards reads to the leader when this node cannot answer them fully.
//!
//! A node with a full disk stores no new entries, so it cannot serve up-to-date reads. It still
//! knows which node is the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use axum::middleware::Next;
use axum::response::Response;
use quorate_model::WorkerId;
use quorate_wire::error::Code;
use quorate_wire::header::MARK_END;
use quorate_wire::page::{self, Page};
use quorate_wire::view::{ClusterView, MemberView, WorkerView};
use serde::de::DeserializeOwned;

use super::auth::address;
use super::proxy::{FORWARDED_FOR, PROXY_HEADERS};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::Query;

/// Marks a forwarded request with the ID of the forwarding node. Such a request is not forwarded
/// again, because two nodes that each consider the other the leader would loop forever.
const FORWARDED: HeaderName = HeaderName::from_static("quorate-forwarded");

/// Timeout for fetching member or worker liveness from the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// The round trips that a request to the leader may need, with a new encrypted connection.
const ROUND_TRIPS: u64 = 6;

/// Timeout for fetching the status of a member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

const WORKERS: &str = "/v1/workers";

/// Maximum size of the leader's member or worker list, in bytes: enough for a page of 1,000 items.
const LIST_BYTES_MAX: usize = 1024 * 1024;

/// Headers that apply to a single connection and are not forwarded.
#[rustfmt::skip]
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION, header::TRANSFER_ENCODING, header::CONTENT_LENGTH, header::HOST,
    header::ACCEPT_ENCODING, MARK_END,
];

/// Middleware that forwards a read to the leader if this node's disk is full or its history is
/// under repair.
pub(crate) async fn forward(
    State(app): State<Arc<AppState>>,
    request: Request,
    next: Next,
) -> Response {
    let may_forward = request.method() == Method::GET && !request.headers().contains_key(FORWARDED);
    let saved = may_forward.then(|| (request.uri().clone(), on_behalf_of(&request)));
    let response = next.run(request).await;
    let failure = response.extensions().get::<ApiError>();
    let is_local =
        failure.is_some_and(|it| matches!(it.code, Code::DiskFull | Code::HistoryRepairing));
    let Some((uri, headers)) = saved.filter(|_| is_local) else { return response };
    match send_to_leader(&app, &uri, headers).await {
        Ok(answered) => answered.unwrap_or(response),
        Err(error) => {
            tracing::debug!(%uri, %error, "cannot forward the request to the leader");
            response
        }
    }
}

/// Returns the headers of a request, with the client's address as this node has determined it.
fn on_behalf_of(request: &Request) -> HeaderMap {
    let mut headers = without_proxy_headers(request.headers());
    let client = HeaderValue::try_from(address(request)).ok();
    headers.extend(client.filter(|from| !from.is_empty()).map(|from| (FORWARDED_FOR, from)));
    headers
}

/// The leader may trust this node as a proxy, so a client's claims must not reach it.
fn without_proxy_headers(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    PROXY_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    headers
}

/// Returns the leader's response, or `None` if this node is the leader or knows no leader.
async fn send_to_leader(
    app: &AppState,
    uri: &Uri,
    mut headers: HeaderMap,
) -> Result<Option<Response>, reqwest::Error> {
    let cluster = app.backend.cluster();
    let leader = cluster.members.iter().find(|member| Some(member.id) == cluster.leader);
    let Some(leader) = leader.filter(|leader| leader.id != cluster.node) else { return Ok(None) };
    HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    headers.insert(FORWARDED, HeaderValue::from(cluster.node));
    let answer = app.nodes.get(&leader.address, uri, headers).await?;
    let (status, mut headers) = (answer.status(), answer.headers().clone());
    HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    let mut response = Response::new(Body::from_stream(answer.bytes_stream()));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(Some(response))
}

/// Lists the members with their last contact and matched index, which only the leader knows. Falls
/// back to this node's view if the leader does not respond quickly.
pub(crate) async fn members(app: &AppState, headers: &HeaderMap) -> Vec<MemberView> {
    let mut view = ClusterView::of(app.backend.cluster());
    let is_known = view.leader.is_none_or(|leader| leader == view.node);
    if is_known || headers.contains_key(FORWARDED) {
        return view.members;
    }
    let remote: Option<Page<MemberView>> =
        fetch_from_leader(app, headers, "/v1/cluster/members").await;
    for remote in remote.into_iter().flat_map(|page| page.items) {
        if let Some(member) = view.members.iter_mut().find(|member| member.id == remote.id) {
            member.matched_index = remote.matched_index;
            member.last_contact_ms = remote.last_contact_ms;
        }
    }
    view.members
}

/// Adds the worker details that only the leader knows: the remaining lease, and whether the worker
/// can start tasks. They are omitted if the leader does not respond quickly.
pub(crate) async fn add_liveness(app: &AppState, headers: &HeaderMap, workers: &mut [WorkerView]) {
    let cluster = app.backend.cluster();
    if cluster.leader.is_none_or(|leader| leader == cluster.node) {
        let here = app.backend.attendance();
        for worker in workers {
            worker.machine = app.backend.machine(worker.id);
            if app.backend.is_stalled(worker.id) {
                worker.add_stall();
            }
            here.get(&worker.id).iter().for_each(|&&known| worker.add_liveness(known));
            worker.isolation = app.backend.isolation(worker.id);
            let origin = app.backend.worker_origin(worker.id);
            worker.address = origin.address.map(|address| address.to_string());
            worker.version = origin.version;
        }
        return;
    }
    let Some(first) = workers.first().filter(|_| !headers.contains_key(FORWARDED)) else { return };
    // Request the page that starts at the first worker.
    let before = first.id.0.saturating_sub(1).to_be_bytes();
    let (limit, token) =
        (workers.len(), page::encode_token(&Query::list_at(WORKERS, &[]), &before));
    let uri = format!("{WORKERS}?limit={limit}&page_token={token}");
    let remote: Option<Page<WorkerView>> = fetch_from_leader(app, headers, &uri).await;
    let mut remote: BTreeMap<WorkerId, WorkerView> =
        remote.into_iter().flat_map(|page| page.items).map(|remote| (remote.id, remote)).collect();
    for worker in workers {
        if let Some(remote) =
            remote.remove(&worker.id).filter(|remote| remote.epoch == worker.epoch)
        {
            worker.copy_liveness(remote);
        }
    }
}

/// Fetches the status of the node at `address`. Returns `None` unless it responds in time.
pub(crate) async fn status_of(
    app: &AppState,
    headers: &HeaderMap,
    address: &str,
) -> Option<ClusterView> {
    let mut headers = without_proxy_headers(headers);
    HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    let fetch = async {
        let answer =
            app.nodes.get(address, &Uri::from_static("/v1/cluster"), headers).await.ok()?;
        axum::body::to_bytes(Body::from_stream(answer.bytes_stream()), LIST_BYTES_MAX).await.ok()
    };
    serde_json::from_slice(&tokio::time::timeout(MEMBER_TIMEOUT, fetch).await.ok()??).ok()
}

/// Fetches JSON from the leader. Returns `None` unless another node leads and responds in time.
async fn fetch_from_leader<T: DeserializeOwned>(
    app: &AppState,
    headers: &HeaderMap,
    uri: &str,
) -> Option<T> {
    let uri = uri.parse().expect("callers pass a valid URI");
    let round_trips = app.backend.measurements().members.into_values().map(|it| it.round_trip_us);
    let result = tokio::time::timeout(
        LEADER_TIMEOUT + Duration::from_micros(ROUND_TRIPS * round_trips.max().unwrap_or(0)),
        send_to_leader(app, &uri, without_proxy_headers(headers)),
    )
    .await;
    let response = result.ok()?.ok()??;
    let read = axum::body::to_bytes(response.into_body(), LIST_BYTES_MAX).await.ok()?;
    serde_json::from_slice(&read).ok()
}

//! The cluster and its members.
//!
//! The node that receives a read answers from its own view, because operators need the cluster
//! status most when there is no leader.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use quorate_model::command::RecordAudit;
use quorate_model::{AuditAction, Command, Rejection, Reply};
use quorate_wire::cluster::MetricsSample;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{AddMemberRequest, Empty, TransferLeadershipRequest};
use quorate_wire::time::Span;
use quorate_wire::view::{JoinedView, MemberView, MetricsSampleView, SecretKeyView};

use crate::backend::{Join, Joined, KeyError, ProposeError};
use crate::resource::cluster::status;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::external_op::Outcome;
use crate::server::middleware::forward;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::ApiResult;
use crate::server::target::Target;

/// The longest address of a member, in bytes: a host name and a port.
const ADDRESS_BYTES_MAX: usize = 260;

/// Maximum number of samples returned for the last 12 hours: as many as a chart can show.
const SAMPLES_MAX: usize = 120;

pub(super) async fn get(context: RequestContext) -> ApiResult {
    let query = context.query(&["hash"])?;
    Ok(Json(status(&context, query.flag("hash")?)).into_response())
}

pub(super) async fn copies(context: RequestContext) -> ApiResult {
    let age_max: Option<Span> = context.query(&["max_age"])?.parsed("max_age")?;
    Ok(Json(context.app.backend.copies(age_max.map(|Span(age)| age)).await?).into_response())
}

pub(super) async fn vitals(context: RequestContext) -> ApiResult {
    context.query(&["stale"])?;
    let vitals = context.app.backend.vitals();
    let length = vitals.len().div_ceil(SAMPLES_MAX).max(1);
    let samples =
        vitals.chunks(length).filter_map(|some| some.iter().copied().reduce(MetricsSample::and));
    Ok(Json(Page::whole(samples.map(MetricsSampleView::from).collect())).into_response())
}

pub(super) async fn rotate(write: WriteRequest) -> ApiResult {
    let force = write.context.query(&["force"])?.flag("force")?;
    let (Empty {}, Empty {}) = write.fields()?;
    write.context.app.backend.catch_up().await?;
    let rewrap = write.context.app.backend.rewrap()?;
    let id = rewrap.key.to_string();
    let checked = check_members_have(&write.context, &id, force).await;
    let done = write.commit(checked.map(|()| Command::RewrapSecrets(rewrap))).await?;
    Ok(done.on(Json(SecretKeyView { id, held: true })))
}

/// Any member may become the leader, which decrypts secrets for tasks.
async fn check_members_have(
    context: &RequestContext,
    key: &str,
    force: bool,
) -> Result<(), ApiError> {
    if context.app.backend.key_ids().is_none() {
        return Ok(());
    }
    let cluster = context.app.backend.cluster();
    let others: Vec<_> =
        cluster.members.iter().filter(|member| member.id != cluster.node).collect();
    let mut requests = Vec::new();
    for member in &others {
        requests.push(forward::status_of(&context.app, &context.headers, &member.address));
    }
    let views = futures_util::future::join_all(requests).await;
    for (member, view) in others.into_iter().zip(views) {
        let problem = match view
            .filter(|view| view.node == member.id)
            .and_then(|it| it.secret_key_ids)
        {
            Some(ids) if !ids.iter().any(|id| id == key) => {
                format!("does not have key {key}; copy the key file to every node first")
            }
            None if !force => format!(
                "did not confirm that it has key {key}; start or upgrade that node, or check its \
                 key file yourself and pass --force"
            ),
            Some(_) | None => continue,
        };
        return Err(KeyError(format!("node {} at {} {problem}", member.id, member.address)).into());
    }
    Ok(())
}

pub(super) async fn accept_loss(write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let app = Arc::clone(&write.context.app);
    let gist = AuditAction::new("accept-loss", "history", &app.backend.cluster().node);
    let accept = async move {
        app.backend.accept_history_loss().await?;
        Ok(Ok(Reply::Done))
    };
    Ok(write.once(Target::Cluster, gist, Ok(()), accept).await?.on(StatusCode::NO_CONTENT))
}

pub(super) async fn members(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let mut members = forward::members(&context.app, &context.headers).await;
    MemberView::mark_stale(&mut members);
    Ok(Json(Page::whole(members)).into_response())
}

pub(super) async fn add(write: WriteRequest) -> ApiResult {
    let AddMemberRequest { address, voter } = write.read()?;
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if !has_port || address.len() > ADDRESS_BYTES_MAX {
        return Err(invalid("address", "expected HOST:PORT"));
    }
    let (app, gist) = (Arc::clone(&write.context.app), AuditAction::new("add", "member", &address));
    let join = Join { address, voter: voter.unwrap_or(true) };
    let add = async move {
        let joined = app.backend.add_member(join).await;
        outcome(joined.map(|Joined { node, .. }| Reply::Minted { id: node }))
    };
    let done = write.once(Target::Cluster, gist, Ok(()), add).await?;
    let Reply::Minted { id: node } = done.reply else { return Err(done.unexpected()) };
    let cluster = write.context.app.backend.cluster().id;
    Ok(done.on((StatusCode::CREATED, Json(JoinedView { node, cluster }))))
}

pub(super) async fn remove(Path(member): Path<u64>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let known = is_member(&write, member);
    let is_gone = known.is_err();
    // Write the audit record first, so that no removal goes unrecorded.
    let gist = AuditAction::new("remove", "member", &member);
    let noted = write.commit(known.map(|()| Command::NoteDeed(RecordAudit { gist }))).await?;
    if !is_gone {
        write.context.app.backend.remove_member(member).await?;
    }
    Ok(noted.on(StatusCode::NO_CONTENT))
}

pub(super) async fn promote(Path(member): Path<u64>, write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let app = Arc::clone(&write.context.app);
    let promote =
        async move { outcome(app.backend.promote_member(member).await.map(|()| Reply::Done)) };
    let gist = AuditAction::new("promote", "member", &member);
    let done = write.once(Target::Cluster, gist, is_member(&write, member), promote).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn transfer(write: WriteRequest) -> ApiResult {
    let TransferLeadershipRequest { to } = write.read()?;
    let fits = to.map_or(Ok(()), |to| is_member(&write, to));
    let successor = to.map_or_else(|| "any".to_owned(), |to| to.to_string());
    let app = Arc::clone(&write.context.app);
    let transfer =
        async move { outcome(app.backend.transfer_leadership(to).await.map(|()| Reply::Done)) };
    let done = write
        .once(Target::Cluster, AuditAction::new("lead", "member", &successor), fits, transfer)
        .await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

fn is_member(write: &WriteRequest, id: u64) -> Result<(), ApiError> {
    let cluster = write.context.app.backend.cluster();
    let is_there = cluster.members.iter().any(|member| member.id == id);
    if is_there {
        Ok(())
    } else {
        Err(ApiError::new(Code::NoSuchMember, format!("no member {id}")))
    }
}

/// Classifies a membership change's result: a rejection is final, other errors may be retried.
fn outcome(changed: Result<Reply, ProposeError>) -> Outcome {
    match changed {
        Ok(reply) => Ok(Ok(reply)),
        Err(ProposeError::Membership(reason)) => Ok(Err(Rejection::MembershipRefused { reason })),
        Err(error) => Err(error.into()),
    }
}

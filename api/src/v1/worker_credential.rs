//! Worker credentials.

use std::ops::Bound;

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::{CreateWorkerCredential, RevokeWorkerCredential};
use quorate_model::format::Since;
use quorate_model::{Command, Name};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{CreateWorkerCredentialRequest, WorkerReservation};
use quorate_wire::view::{NewWorkerCredential, WorkerCredentialView};
use quorate_wire::worker_credential::WorkerKeys;

use crate::server::body::{check_plain, invalid};
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// Maximum number of labels per credential.
const LABELS_MAX: usize = 64;

/// Maximum length of a label's value, in bytes.
const LABEL_BYTES_MAX: usize = 256;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let index = context.refresh_list(query, Topic::Settings).await?;
    let page = context.app.with_state(|state| {
        let mut rest = state.worker_credentials().range::<str, _>((after, Bound::Unbounded));
        let page = rest.by_ref().take(limit);
        let items: Vec<_> =
            page.map(|(name, found)| WorkerCredentialView::of(state, name, found)).collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.name.to_string());
        let total = query.total(|| state.worker_credentials().len())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (CreateWorkerCredentialRequest { name, labels }, WorkerReservation { namespaces }) =
        write.fields()?;
    if labels.len() > LABELS_MAX || labels.values().any(|value| value.len() > LABEL_BYTES_MAX) {
        let limit = format!("must be at most {LABELS_MAX} labels of {LABEL_BYTES_MAX} bytes each");
        return Err(invalid("labels", limit));
    }
    check_plain("name", &name)?;
    let (credential, keys) = WorkerKeys::mint();
    let (verifier, namespaces) = (keys.verifier(), Since(namespaces.into_iter().collect()));
    let create = CreateWorkerCredential { name: name.clone(), verifier, labels, namespaces };
    let done = write.commit(Ok(Command::CreateWorkerCredential(create))).await?;
    if done.replayed {
        let detail = format!(
            "worker credential {name} was created by an earlier request with this idempotency \
             key, and its value cannot be shown again; revoke it and create a new one"
        );
        return Err(ApiError::new(Code::CredentialExists, detail));
    }
    Ok(done.on((StatusCode::CREATED, Json(NewWorkerCredential { name, credential }))))
}

pub(super) async fn revoke(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let revoke = Command::RevokeWorkerCredential(RevokeWorkerCredential { name });
    Ok(write.commit(Ok(revoke)).await?.on(StatusCode::NO_CONTENT))
}

//! Finds how large an upload of project files may be.

use quorate_model::{BundleId, Namespace};
use quorate_wire::bundle::Summary;
use quorate_wire::error::Code;
use quorate_wire::view::rounded_size;

use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The limits on one upload.
#[derive(Debug)]
pub(super) struct Limit {
    archive_bytes: u64,
    room: Option<Room>,
}

/// The limit on the unique bytes of a namespace's project files.
#[derive(Debug)]
struct Room {
    owner: Namespace,
    bytes: u64,
    is_quota: bool,
    refusal: String,
}

impl Room {
    /// Returns `None` if the bundle is stored already, and so takes no more space.
    async fn of(context: &RequestContext, id: BundleId) -> Result<Option<Self>, ApiError> {
        let (app, owner) = (&context.app, context.caller.home().clone());
        let quota = app.with_state(|state| state.namespace(owner.as_str())?.quotas.stored_bytes);
        let disk = app.backend.cluster().storage;
        let is_free = quota.is_none() && (owner.is_default() || disk.bytes_total == 0);
        if is_free || app.with_state(|state| state.bundles().contains_key(&id)) {
            return Ok(None);
        }
        let used = app.backend.project_bytes(&owner, None).await?;
        let (bytes, name) = if let Some(quota) = quota {
            (quota, format!("its quota of {}", rounded_size(quota)))
        } else {
            // Half of the disk is kept for the log, the history and a backup.
            let spare = disk.bytes_free.saturating_sub(disk.bytes_total / 2);
            let name =
                "a tenth of a server's disk, its limit without a quota once that is half full";
            ((disk.bytes_total / 10).max(used + spare), name.to_owned())
        };
        let refusal = format!(
            "namespace {owner} stores {} of project files, and this upload would exceed {name}; \
             leave large files out, run `quorate cluster gc --namespace {owner} --old-versions`, \
             or ask an admin for a higher quota",
            rounded_size(used)
        );
        Ok(Some(Self { owner, bytes, is_quota: quota.is_some(), refusal }))
    }
}

impl Limit {
    pub(super) async fn of(context: &RequestContext, id: BundleId) -> Result<Self, ApiError> {
        let room = Room::of(context, id).await?;
        Ok(Self { archive_bytes: context.app.backend.bundle_max_size(), room })
    }

    pub(super) fn quota(&self) -> Option<(Namespace, u64)> {
        self.room.as_ref().map(|room| (room.owner.clone(), room.bytes))
    }

    pub(super) fn no_room(&self) -> ApiError {
        let refusal = self.room.as_ref().map(|room| room.refusal.clone());
        ApiError::new(Code::Conflict, refusal.unwrap_or_default())
    }

    /// Checks the size of the archive alone. Its shared bytes are known only when it is complete.
    pub(super) fn check(&self, bytes: u64) -> Result<(), ApiError> {
        let most = self.archive_bytes;
        if self.room.as_ref().is_some_and(|room| room.bytes < bytes.min(most)) {
            return Err(self.no_room());
        }
        if bytes <= most {
            return Ok(());
        }
        let refusal = format!(
            "the bundle exceeds the limit of {most} bytes; leave large files out, or raise \
             bundle_max_size on the servers"
        );
        Err(ApiError::new(Code::BodyTooLarge, refusal))
    }

    /// Checks the quota again, because other uploads may have taken the room meanwhile.
    pub(super) async fn check_stored(&self, app: &AppState, new: &Summary) -> Result<(), ApiError> {
        let Some(room) = self.room.as_ref().filter(|room| room.is_quota) else { return Ok(()) };
        let used = app.backend.project_bytes(&room.owner, Some(new)).await?;
        if used > room.bytes { Err(self.no_room()) } else { Ok(()) }
    }
}

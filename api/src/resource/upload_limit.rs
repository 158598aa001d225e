//! Finds how large an upload of project files may be.

use quorate_model::BundleId;
use quorate_wire::error::Code;
use quorate_wire::view::rounded_size;

use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The tightest limit on one upload.
#[derive(Debug)]
pub(super) struct Limit {
    bytes: u64,
    code: Code,
    refusal: String,
}

impl Limit {
    pub(super) fn of(context: &RequestContext, id: BundleId) -> Self {
        let bytes = context.app.backend.bundle_max_size();
        let refusal = format!(
            "the bundle exceeds the limit of {bytes} bytes; leave large files out, or raise \
             bundle_max_size on the servers"
        );
        let others = [Self::of_quota(context, id), Self::of_disk(context, id)];
        let tighter = |one: Self, other: Self| if other.bytes < one.bytes { other } else { one };
        others
            .into_iter()
            .flatten()
            .fold(Self { bytes, code: Code::BodyTooLarge, refusal }, tighter)
    }

    pub(super) fn of_quota(context: &RequestContext, id: BundleId) -> Option<Self> {
        let owner = context.caller.home().as_str();
        let quota = context.app.with_state(|state| state.namespace(owner)?.quotas.stored_bytes)?;
        Self::of_total(context, id, quota, &format!("its quota of {}", rounded_size(quota)))
    }

    /// Keeps half of the disk for the log, the history and a backup. Beyond that, a namespace
    /// without a quota has a tenth.
    fn of_disk(context: &RequestContext, id: BundleId) -> Option<Self> {
        let (owner, disk) = (context.caller.home(), context.app.backend.cluster().storage);
        if owner.is_default() || disk.bytes_total == 0 || Self::of_quota(context, id).is_some() {
            return None;
        }
        let name = "a tenth of a server's disk, its limit without a quota once that is half full";
        let mut limit = Self::of_total(context, id, disk.bytes_total / 10, name)?;
        limit.bytes = limit.bytes.max(disk.bytes_free.saturating_sub(disk.bytes_total / 2));
        Some(limit)
    }

    /// Returns `None` if the bundle is stored already, and so takes no more space.
    fn of_total(context: &RequestContext, id: BundleId, total: u64, name: &str) -> Option<Self> {
        let owner = context.caller.home();
        let used = context.app.with_state(|state| {
            let is_new = !state.bundles().contains_key(&id);
            is_new.then(|| state.project_bytes().get(owner).copied().unwrap_or(0))
        })?;
        let refusal = format!(
            "namespace {owner} stores {} of project files, and this upload would exceed {name}; \
             leave large files out, run `quorate cluster gc --namespace {owner} --old-versions`, \
             or ask an admin for a higher quota",
            rounded_size(used)
        );
        Some(Self { bytes: total.saturating_sub(used), code: Code::Conflict, refusal })
    }

    pub(super) fn check(&self, bytes: u64) -> Result<(), ApiError> {
        if bytes > self.bytes {
            Err(ApiError::new(self.code, self.refusal.clone()))
        } else {
            Ok(())
        }
    }
}

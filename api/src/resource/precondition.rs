//! Optimistic concurrency control with `If-Match` and `If-None-Match`.

use axum::http::{HeaderValue, header};
use quorate_model::{LogIndex, VersionTag};

use crate::server::error::{ApiError, bad_header};
use crate::server::request::RequestContext;

/// The condition of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precondition {
    /// The write is unconditional.
    None,
    /// `If-None-Match: *`: the resource must not exist.
    Absent,
    /// `If-Match: *`: the resource must exist.
    Present,
    /// `If-Match: "v3-57"`: this must be the latest version. The short form `"v3"` is accepted, but
    /// it also matches version 3 of a resource that was deleted and created again.
    Version(VersionTag),
}

impl Precondition {
    pub(crate) fn of(context: &RequestContext) -> Result<Self, ApiError> {
        let wanted = context.header(&header::IF_MATCH)?;
        let unwanted = context.header(&header::IF_NONE_MATCH)?;
        match (wanted.map(str::trim), unwanted.map(str::trim)) {
            (None, None) => Ok(Self::None),
            (None, Some("*")) => Ok(Self::Absent),
            (Some("*"), None) => Ok(Self::Present),
            (Some(tag), None) => {
                let bad =
                    || bad_header(&header::IF_MATCH, "must be one ETag, such as \"v3-57\", or *");
                parse(tag).map(Self::Version).ok_or_else(bad)
            }
            (None, Some(_)) => Err(bad_header(&header::IF_NONE_MATCH, "must be * or omitted")),
            (Some(_), Some(_)) => {
                Err(bad_header(&header::IF_MATCH, "cannot be combined with If-None-Match"))
            }
        }
    }

    /// Parses the precondition of a write to an existing resource.
    pub(crate) fn for_existing(context: &RequestContext) -> Result<Self, ApiError> {
        match Self::of(context)? {
            Self::Absent => {
                Err(bad_header(&header::IF_NONE_MATCH, "not supported here; use If-Match"))
            }
            found @ (Self::None | Self::Present | Self::Version(_)) => Ok(found),
        }
    }
}

/// Parses the version from an `ETag`, ignoring the suffix added by `etag_as_of`.
fn parse(tag: &str) -> Option<VersionTag> {
    let mut numbers = tag.strip_prefix("\"v")?.strip_suffix('"')?.split('-');
    let version = numbers.next()?.parse().ok()?;
    let index = numbers.next().map(str::parse).transpose().ok()?.map(LogIndex);
    Some(VersionTag { version, index })
}

/// Returns an `ETag` that includes a log index, for a view that can change without a new version.
pub(crate) fn etag_as_of(tag: VersionTag, entry: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{tag}-{entry}\""))
        .expect("a version tag is a valid header value")
}

/// Returns the `ETag` of a version.
pub(crate) fn etag(tag: VersionTag) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{tag}\"")).expect("a version tag is a valid header value")
}

//! Cursor-based pagination.
//!
//! A page token holds the position at which the last page ended, not an item count. It stays valid
//! while items are added and removed, on every node and across leader changes.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Default page size.
pub const PAGE_LIMIT_DEFAULT: usize = 50;

/// Maximum page size. A page this large is still quick to build and read.
pub const PAGE_LIMIT_MAX: usize = 1_000;

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "{T}Page"))]
pub struct Page<T> {
    /// Items on this page. A page can be short or empty and still not be the last one.
    pub items: Vec<T>,
    /// Pass this as `page_token` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Number of items on all pages. Present only with `count=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

impl<T> Page<T> {
    /// Wraps a list that fits on one page.
    #[must_use]
    pub fn whole(items: Vec<T>) -> Self {
        Self { items, next_page_token: None, total: None }
    }
}

/// Encodes a position as a page token. `list` identifies the list by its path and filters.
pub fn encode_token(list: &str, position: &[u8]) -> String {
    let check = checksum(list, position);
    hex::encode([position, &check].concat())
}

/// Decodes a page token. Returns `None` unless the token was issued for this list.
pub fn decode_token(list: &str, token: &str) -> Option<Vec<u8>> {
    let bytes = hex::decode(token).ok()?;
    let (position, check) = bytes.split_at_checked(bytes.len().checked_sub(CHECK_BYTES)?)?;
    (checksum(list, position) == check).then(|| position.to_vec())
}

const CHECK_BYTES: usize = size_of::<u64>();

fn checksum(list: &str, position: &[u8]) -> [u8; CHECK_BYTES] {
    let mut text = list.as_bytes().to_vec();
    text.push(0);
    text.extend_from_slice(position);
    xxh3_64(&text).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_valid_only_for_its_own_list() {
        let token = encode_token("/v1/runs?state=failed", b"here");
        assert_eq!(decode_token("/v1/runs?state=failed", &token).as_deref(), Some(&b"here"[..]));
        assert_eq!(decode_token("/v1/runs", &token), None);
        assert_eq!(decode_token("/v1/runs?state=failed", &token[2..]), None);
        assert_eq!(decode_token("/v1/runs?state=failed", "zz"), None);
        assert_eq!(decode_token("/v1/runs?state=failed", "é"), None);
        assert_eq!(decode_token("/v1/runs?state=failed", ""), None);
    }
}

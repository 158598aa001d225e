//! The HTTP headers that the API defines.

use http::HeaderName;

/// Log index of the last change to the resource. Pass it as `?index=` to wait for the next change.
pub const INDEX: HeaderName = HeaderName::from_static("quorate-index");

/// ID of the node that served the request.
pub const NODE: HeaderName = HeaderName::from_static("quorate-node");

/// ID of the node's cluster.
pub const CLUSTER: HeaderName = HeaderName::from_static("quorate-cluster");

/// The advertised `HOST:PORT` of each member, separated by commas. Only for authorized callers.
pub const MEMBERS: HeaderName = HeaderName::from_static("quorate-members");

/// ID of the leader known to this node. Absent if it knows no leader.
pub const KNOWN_LEADER: HeaderName = HeaderName::from_static("quorate-known-leader");

/// The node's applied index when the request arrived. A stale read is at least this recent.
pub const APPLIED: HeaderName = HeaderName::from_static("quorate-applied-index");

/// Milliseconds since the node last heard from the leader or, on the leader, from a quorum.
pub const LAST_CONTACT: HeaderName = HeaderName::from_static("quorate-last-contact");

/// Byte offset in the task log at which the response starts. It can be passed as `?offset=`.
pub const LOG_OFFSET: HeaderName = HeaderName::from_static("quorate-log-offset");

/// `true` if the response is replayed from an earlier request with the same idempotency key.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");

/// Identifies a request in the logs. The client's value is used if it is printable.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

/// Header that identifies a request across retries.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// After a workflow is deleted, the first 10 workflows that still depend on it. The names are
/// percent-encoded and separated by commas.
pub const DEPENDENTS: HeaderName = HeaderName::from_static("quorate-dependents");

/// In a request, asks the server to end a complete stream with [`END_MARK`]. The server does so
/// only over HTTP/1.0, where an interrupted stream looks complete, and then repeats the header.
pub const MARK_END: HeaderName = HeaderName::from_static("quorate-mark-end");

/// The last byte of a complete stream; see [`MARK_END`]. It is the ASCII "end of transmission".
pub const END_MARK: &[u8] = b"\x04";

/// Selects a namespace, like `?namespace=`, which takes precedence. The value is percent-encoded.
pub const NAMESPACE: HeaderName = HeaderName::from_static("quorate-namespace");

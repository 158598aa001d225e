//! The handshake of a worker that has a worker credential instead of the cluster key.
//!
//! ```text
//! worker                                      server
//!   TLS 1.3, Hello                       ──►
//!   CredentialProof { id, proof }        ──►
//!                                        ◄──  CredentialResponse::Accepted { proof }
//! ```
//! The TLS certificate is not verified. Both proofs sign the TLS exporter instead, so they are
//! useless on any other connection, such as the second leg of a man-in-the-middle.

use quorate_model::CredentialId;
use quorate_raft::codec::Unverified;
use quorate_wire::worker_credential::Bytes32;
use serde::{Deserialize, Serialize};

/// A node's reason for refusing the copy of an attempt that another credential's worker ran. The
/// worker does not retry it. Workers compare this text, so never reword it.
pub const FOREIGN_ATTEMPT: &str = "no worker of this credential ran the attempt";

/// The worker's proof that it has the credential.
#[derive(Serialize, Deserialize)]
pub struct CredentialProof {
    pub id: CredentialId,
    pub proof: Bytes32,
}

/// The server's response. A refusal is not authenticated, so it carries no text.
#[derive(Serialize, Deserialize)]
pub enum CredentialResponse {
    /// The server's proof that it has the verifier.
    Accepted { proof: Bytes32 },
    /// The credential is unknown or revoked, or the proof is wrong.
    Refused,
    /// The server does not know the credential, but cannot confirm that its state is up to date.
    Unavailable,
}

/// Returns the message that both proofs sign.
pub fn context(connection: &Unverified) -> Vec<u8> {
    [&b"quorate worker credential 1"[..], &connection.binding()].concat()
}

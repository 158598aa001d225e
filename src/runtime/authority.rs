//! The name and the text form of the certificate of a cluster's CA.

use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns the common name of the CA whose key has this fingerprint. Verifiers find an issuer by
/// its name, so each key has a name of its own.
pub fn common_name(fingerprint: &dyn Display) -> String {
    let digits: String = fingerprint.to_string().chars().skip("sha256:".len()).take(12).collect();
    format!("Quorate cluster CA {digits}")
}

/// Encodes a certificate as PEM.
pub fn pem(certificate: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: String = certificate.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

//! Verification of a server's HTTPS certificate.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

/// The certificate authorities that a client trusts.
#[derive(Clone, Debug, Default)]
pub struct Trust(Anchors);

#[derive(Clone, Debug, Default)]
enum Anchors {
    #[default]
    System,
    Certificates(Vec<CertificateDer<'static>>),
    Fingerprints(Vec<Fingerprint>),
}

/// An invalid CA certificate or fingerprint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TrustError(String);

impl Trust {
    /// Trusts the system's CAs. They are loaded at the first HTTPS connection.
    #[must_use]
    pub fn system() -> Self {
        Self(Anchors::System)
    }

    /// Trusts only the certificates in a PEM file.
    ///
    /// # Errors
    ///
    /// If the text has no certificate, or an invalid one.
    pub fn certificates(pem: &[u8]) -> Result<Self, TrustError> {
        let invalid =
            |error: &dyn fmt::Display| TrustError(format!("invalid certificate: {error}"));
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let found = found.map_err(|error| invalid(&error))?;
        if found.is_empty() {
            return Err(TrustError("no line -----BEGIN CERTIFICATE----- found; use PEM".into()));
        }
        for certificate in &found {
            RootCertStore::empty().add(certificate.clone()).map_err(|error| invalid(&error))?;
        }
        Ok(Self(Anchors::Certificates(found)))
    }

    /// Trusts only the CAs with these fingerprints. The server must send the CA's certificate with
    /// its own, as a node does. An empty list trusts no server.
    #[must_use]
    pub fn fingerprints(fingerprints: impl IntoIterator<Item = Fingerprint>) -> Self {
        Self(Anchors::Fingerprints(fingerprints.into_iter().collect()))
    }

    /// Returns a rustls configuration that verifies servers against these CAs.
    ///
    /// # Panics
    ///
    /// If rustls is built without any protocol version, which its features do not allow.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        #[expect(deprecated, reason = "the other provider adds a second cryptography library")]
        let provider = crypto::ring::default_provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { anchors: self.0.clone(), algorithms };
        ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("the ring provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth()
    }
}

/// The SHA-256 digest of a certificate's public key (`SubjectPublicKeyInfo`), written `sha256:HEX`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Returns the fingerprint of a DER certificate, or `None` if the certificate is invalid.
    #[must_use]
    pub fn of_certificate(der: &[u8]) -> Option<Self> {
        let der = CertificateDer::from(der);
        Some(Self::of_key(&ParsedCertificate::try_from(&der).ok()?.subject_public_key_info()))
    }

    /// Returns the fingerprint of a DER `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn of_key(der: &[u8]) -> Self {
        let mut digest = [0; 32];
        digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, der).as_ref());
        Self(digest)
    }
}

impl FromStr for Fingerprint {
    type Err = TrustError;

    fn from_str(text: &str) -> Result<Self, TrustError> {
        let mut digest = [0; 32];
        let digits = text.trim().strip_prefix("sha256:");
        match digits.map(|digits| hex::decode_to_slice(digits, &mut digest)) {
            Some(Ok(())) => Ok(Self(digest)),
            Some(Err(_)) | None => Err(TrustError(
                "expected sha256: and 64 hexadecimal digits, as a server prints at start".into(),
            )),
        }
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why an HTTPS connection failed, if retrying cannot help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsFailure {
    /// No trusted CA signed the server's certificate.
    UnknownCa,
    /// The certificate does not list the name in the address.
    WrongName,
    /// The certificate has expired or is not valid yet.
    OutOfDate,
    /// The certificate is unusable for another reason.
    BadCertificate,
    /// The server responded with something other than TLS.
    NotTls,
}

impl TlsFailure {
    const ALL: [Self; 5] =
        [Self::UnknownCa, Self::WrongName, Self::OutOfDate, Self::BadCertificate, Self::NotTls];

    /// The start of the `reason` in [`Error::Unreachable`](crate::Error::Unreachable). That enum is
    /// exhaustive, so it cannot gain a variant for these failures.
    fn summary(self) -> &'static str {
        match self {
            Self::UnknownCa => "the server's certificate is not signed by a trusted CA",
            Self::WrongName => "the server's certificate is for other names",
            Self::OutOfDate => "the server's certificate is not valid at this time",
            Self::BadCertificate => "the server's certificate is invalid",
            Self::NotTls => "the server does not serve HTTPS",
        }
    }

    pub(crate) fn of_reason(reason: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|failure| reason.starts_with(failure.summary()))
    }

    /// Returns the reason to report if a connection error is one of these failures.
    pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> Option<String> {
        let error = tls_error(error)?;
        if matches!(error, rustls::Error::InvalidMessage(_)) {
            return Some(Self::NotTls.summary().to_owned());
        }
        let rustls::Error::InvalidCertificate(cause) = error else { return None };
        if matches!(cause, CertificateError::UnknownIssuer | CertificateError::BadSignature) {
            return Some(Self::UnknownCa.summary().to_owned());
        }
        let failure = if matches!(cause, CertificateError::NotValidForNameContext { .. }) {
            Self::WrongName
        } else if matches!(
            cause,
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. }
        ) {
            Self::OutOfDate
        } else {
            Self::BadCertificate
        };
        // The cause quotes names from the certificate.
        let cause = cause.to_string().replace(char::is_control, " ");
        Some(format!("{} ({cause})", failure.summary()))
    }
}

/// Finds the rustls error among the causes of an error.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(found) = error.downcast_ref() {
        return Some(found);
    }
    // `io::Error::source` skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>() {
        Some(io) => tls_error(io.get_ref()?),
        None => tls_error(error.source()?),
    }
}

#[derive(Debug)]
struct Verifier {
    anchors: Anchors,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Returns the system's CA certificates. `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
fn system_certificates() -> &'static [CertificateDer<'static>] {
    static LOADED: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    LOADED.get_or_init(|| rustls_native_certs::load_native_certs().certs)
}

/// Whether webpki refused a certificate only because it is marked as a CA, as `openssl req -x509`
/// marks a self-signed one. webpki checks the dates before that mark.
fn is_marked_as_ca(error: &rustls::Error) -> bool {
    // rustls has no variant for this error.
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(other))
        if format!("{other:?}").contains("CaUsedAsEndEntity"))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let trusted: Vec<&[u8]> = match &self.anchors {
            Anchors::System => system_certificates().iter().map(|one| &one[..]).collect(),
            Anchors::Certificates(all) => all.iter().map(|one| &one[..]).collect(),
            // A pin only selects the anchor. The chain must still carry that key's signature.
            Anchors::Fingerprints(pins) => std::iter::once(&own[..])
                .chain(others.iter().map(|one| &one[..]))
                .filter(|one| Fingerprint::of_certificate(one).is_some_and(|it| pins.contains(&it)))
                .collect(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().map(|&one| CertificateDer::from(one)));
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, others, now, algorithms) {
            Err(error) if is_marked_as_ca(&error) && trusted.contains(&&own[..]) => {}
            Err(error) if is_marked_as_ca(&error) => {
                return Err(CertificateError::UnknownIssuer.into());
            }
            verified => verified?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_needs_its_prefix_and_all_digits() {
        let text = Fingerprint::of_key(b"abc").to_string();
        assert_eq!(text, "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(text.parse(), Ok(Fingerprint::of_key(b"abc")));
        for bad in ["", "sha256:", &text[7..], &text[..69], &format!("{text}00")] {
            assert!(bad.parse::<Fingerprint>().is_err(), "{bad}");
        }
    }

    #[test]
    fn ca_file_must_hold_valid_certificates() {
        let error = |pem: &str| Trust::certificates(pem.as_bytes()).unwrap_err().to_string();
        assert!(error("some text").contains("use PEM"));
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(error(broken).contains("invalid certificate"));
    }
}

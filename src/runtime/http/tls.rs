//! TLS client configuration and certificate verification.

use std::fs::File;
use std::io;
use std::sync::Arc;

use quorate_raft::codec::tls_provider;
use serde::Deserialize;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::certificate::verify_trusted;
use super::failure::Failure;
use crate::text_file;

/// The maximum size of a PEM file. A system's whole CA bundle has about 200 KiB.
const PEM_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The `tls` parameter of a task.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsOptions {
    /// A file on the worker with CA or server certificates to trust instead of the system's.
    #[serde(default)]
    ca: Option<String>,
    /// Whether to verify the server's certificate.
    #[serde(default = "yes")]
    verify: bool,
    /// Files on the worker for mutual TLS: the client certificate with its chain, and its key.
    #[serde(default)]
    cert: Option<String>,
    #[serde(default)]
    key: Option<String>,
}

fn yes() -> bool {
    true
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self { ca: None, verify: true, cert: None, key: None }
    }
}

impl TlsOptions {
    /// Trusts the certificates in the file `ca`, or the system's if there is none.
    pub fn with_ca(ca: Option<String>) -> Self {
        Self { ca, ..Self::default() }
    }

    /// Builds the TLS client configuration.
    ///
    /// # Errors
    ///
    /// Fails if there are no trusted CA certificates, or a certificate or key file is unusable.
    pub fn config(&self) -> Result<ClientConfig, Failure> {
        let failed = |error: Error| Failure::permanent(format!("could not set up TLS: {error}"));
        let provider = Arc::new(tls_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_safe_default_protocol_versions().map_err(failed)?;
        let verifier = Arc::new(self.verifier(provider)?);
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let (Some(cert), Some(key)) = (&self.cert, &self.key) else {
            return Ok(builder.with_no_client_auth());
        };
        let unusable = |file: &str, error: &dyn std::fmt::Display| {
            Failure::permanent(format!("could not load {file}: {error}"))
        };
        let chain = read_certificates(cert).map_err(|error| unusable(cert, &error))?;
        let secret = read_pem(key).map_err(|error| unusable(key, &error))?;
        let secret = PrivateKeyDer::from_pem_slice(&secret);
        let secret = secret.map_err(|error| unusable(key, &error))?;
        builder.with_client_auth_cert(chain, secret).map_err(|error| unusable(key, &error))
    }

    /// Returns when a server's certificate chain expires, if that is before `before`.
    ///
    /// # Errors
    ///
    /// Fails if there are no trusted CA certificates.
    pub fn certificate_expiry(
        &self,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        before: UnixTime,
    ) -> Result<Option<UnixTime>, Failure> {
        let Some((own, others)) = chain.split_first() else { return Ok(None) };
        let verifier = self.verifier(Arc::new(tls_provider()))?;
        let verified = verifier.verify_server_cert(own, others, name, &[], before);
        let Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) =
            verified
        else {
            return Ok(None);
        };
        Ok(Some(not_after))
    }

    fn verifier(&self, provider: Arc<CryptoProvider>) -> Result<Verifier, Failure> {
        if !self.verify {
            return Ok(Verifier { provider, trust: None });
        }
        let (roots, certificates) = self.roots()?;
        let chains =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let chains = chains.build().map_err(|error| {
            Failure::permanent(format!("no trusted CA certificates found: {error}"))
        })?;
        Ok(Verifier { provider, trust: Some(Trust { chains, certificates }) })
    }

    /// Returns the trusted certificates, as trust anchors and as they were read.
    fn roots(&self) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), Failure> {
        let mut roots = RootCertStore::empty();
        let Some(ca) = &self.ca else {
            let certificates = rustls_native_certs::load_native_certs().certs;
            // Some system stores contain invalid certificates, so skip those.
            roots.add_parsable_certificates(certificates.iter().cloned());
            return Ok((roots, certificates));
        };
        let failed = |error: &dyn std::fmt::Display| {
            Failure::permanent(format!("could not load CA certificates from {ca}: {error}"))
        };
        let certificates = read_certificates(ca).map_err(|error| failed(&error))?;
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| failed(&error))?;
        }
        Ok((roots, certificates))
    }
}

/// Reads a PEM file, without its byte-order mark. Comments may be in any encoding.
fn read_pem(file: &str) -> io::Result<Vec<u8>> {
    let bytes = text_file::bytes(File::open(file)?, PEM_BYTES_MAX)?;
    Ok(text_file::decode(&bytes).map_or(bytes, String::into_bytes))
}

/// Reads a PEM file that holds at least one certificate.
fn read_certificates(file: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let pem = read_pem(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let found = found.map_err(io::Error::other)?;
    if found.is_empty() {
        return Err(io::Error::other("the file has no line -----BEGIN CERTIFICATE-----; use PEM"));
    }
    Ok(found)
}

/// Returns advice to append to a handshake error, if there is any.
pub(super) fn hint(error: &io::Error) -> &'static str {
    // rustls has no variant of its own for most of these errors.
    let text = error.to_string();
    if text.contains("UnknownIssuer") || text.contains("CaUsedAsEndEntity") {
        "; to trust a private CA or a self-signed certificate, set `tls.ca` in a task, or \
         SSL_CERT_FILE on the server for a channel"
    } else if text.contains("UnsupportedCertVersion") {
        "; the server needs an X.509 version 3 certificate, so issue one with a subjectAltName"
    } else {
        ""
    }
}

/// Verifies a server's certificate, and always its handshake signatures.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None` accepts any certificate.
    trust: Option<Trust>,
}

#[derive(Debug)]
struct Trust {
    chains: Arc<WebPkiServerVerifier>,
    /// The trusted certificates. A server may present one of them as its own.
    certificates: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(Trust { chains, certificates }) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        chains.verify_server_cert(own, others, name, ocsp, now).or_else(|error| {
            let is_for_other_uses = matches!(
                error,
                Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. })
            );
            if is_for_other_uses || !certificates.iter().any(|trusted| trusted[..] == own[..]) {
                return Err(error);
            }
            verify_trusted(own, name, now).map(|()| ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

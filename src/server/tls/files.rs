//! The certificate that an operator supplies with `--tls-cert` and `--tls-key`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_raft::codec::tls_provider;
use quorate_runtime::http::certificate_validity;
use quorate_runtime::text_file;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{Error, InconsistentKeys};
use tracing::{info, warn};

use super::HttpsError;

/// The maximum size of each file.
const BYTES_MAX: usize = 1024 * 1024;

/// How long before the certificate expires the warnings begin, in seconds.
const WARN_BEFORE: u64 = 14 * WARN_EVERY;

/// The interval between those warnings, in seconds.
const WARN_EVERY: u64 = 24 * 60 * 60;

/// A certificate file and a key file, and the last usable pair that they held.
#[derive(Debug)]
pub(super) struct CertificateFiles {
    cert: PathBuf,
    key: PathBuf,
    pub(super) current: Arc<CertifiedKey>,
    /// The last failure, so that it is logged only once.
    failure: Option<String>,
    warned_at: Option<u64>,
    /// The digest of the contents that `current` came from.
    loaded: Vec<u8>,
}

impl CertificateFiles {
    /// Loads the pair. An expired certificate is accepted with a warning, because the node's part
    /// in the cluster does not depend on it.
    pub(super) fn open(cert: &Path, key: &Path, now: UnixTime) -> Result<Self, HttpsError> {
        let pems = [read(cert)?, read(key)?];
        let current = parse(cert, key, &pems)?;
        let (cert, key, loaded) = (cert.to_owned(), key.to_owned(), digest(&pems));
        let mut files = Self { cert, key, current, failure: None, warned_at: None, loaded };
        files.warn_of_expiry(now);
        Ok(files)
    }

    /// Loads the pair again. An unusable pair leaves the current one in place.
    pub(super) fn reload(&mut self, now: UnixTime) {
        let failure = self.try_reload(now).err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != self.failure) {
            warn!(%error, "could not reload the HTTPS certificate; the previous one stays in use");
        }
        self.failure = failure;
        self.warn_of_expiry(now);
    }

    fn try_reload(&mut self, now: UnixTime) -> Result<(), HttpsError> {
        // Compare contents, because a tool may replace a file or a link and keep its time.
        let pems = [read(&self.cert)?, read(&self.key)?];
        let found = digest(&pems);
        if found == self.loaded {
            return Ok(());
        }
        let pair = parse(&self.cert, &self.key, &pems)?;
        if validity(&pair).is_some_and(|(from, until)| now < from || now > until) {
            return Err(unusable(&self.cert, &"the certificate has expired or is not valid yet"));
        }
        (self.current, self.loaded, self.warned_at) = (pair, found, None);
        info!(file = %self.cert.display(), "reloaded the HTTPS certificate");
        Ok(())
    }

    fn warn_of_expiry(&mut self, now: UnixTime) {
        let Some((_, until)) = validity(&self.current) else { return };
        let (now, until) = (now.as_secs(), until.as_secs());
        if now + WARN_BEFORE < until || self.warned_at.is_some_and(|at| now < at + WARN_EVERY) {
            return;
        }
        self.warned_at = Some(now);
        let file = self.cert.display();
        match until.checked_sub(now).map(|left| left / 3_600) {
            Some(hours_left) => {
                warn!(%file, hours_left, "the HTTPS certificate expires soon; replace the file");
            }
            None => warn!(%file, "the HTTPS certificate has expired; replace the file"),
        }
    }
}

/// Returns when the first certificate of a chain expires.
pub(super) fn end_of_chain(pair: &CertifiedKey) -> Option<UnixTime> {
    pair.cert.iter().filter_map(|it| certificate_validity(it)).map(|(_, until)| until).min()
}

fn validity(pair: &CertifiedKey) -> Option<(UnixTime, UnixTime)> {
    certificate_validity(pair.cert.first()?)
}

fn digest(pems: &[Vec<u8>; 2]) -> Vec<u8> {
    let digests = pems.iter().map(|pem| ring::digest::digest(&ring::digest::SHA256, pem));
    digests.flat_map(|digest| digest.as_ref().to_vec()).collect()
}

fn unusable(file: &Path, reason: &dyn std::fmt::Display) -> HttpsError {
    HttpsError::File { file: file.to_owned(), reason: reason.to_string() }
}

/// Reads a PEM file, without its byte-order mark.
fn read(file: &Path) -> Result<Vec<u8>, HttpsError> {
    let read = || {
        // Opening a pipe would block, and a pipe cannot be read again.
        if !fs::metadata(file)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        text_file::bytes(File::open(file)?, BYTES_MAX)
    };
    let bytes = read().map_err(|error| unusable(file, &error))?;
    Ok(text_file::decode(&bytes).map_or(bytes, String::into_bytes))
}

fn parse(cert: &Path, key: &Path, pems: &[Vec<u8>; 2]) -> Result<Arc<CertifiedKey>, HttpsError> {
    // The parser's errors may quote the file, which may hold the key.
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pems[0]).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or_else(|| unusable(cert, &"expected certificates in PEM format"))?;
    let secret = PrivateKeyDer::from_pem_slice(&pems[1])
        .map_err(|_| unusable(key, &"expected a private key in PEM format, without a password"))?;
    CertifiedKey::from_der(chain, secret, &tls_provider()).map(Arc::new).map_err(|error| {
        if error == Error::InconsistentKeys(InconsistentKeys::KeyMismatch) {
            let reason =
                format!("the key does not match the first certificate in {}", cert.display());
            unusable(key, &reason)
        } else if matches!(error, Error::InvalidCertificate(_)) {
            unusable(cert, &format!("expected an X.509 version 3 certificate ({error})"))
        } else {
            unusable(key, &"use an RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 key")
        }
    })
}

//! HTTPS for the API and the console.
//!
//! A node issues its own certificate from the [cluster's CA](Authority), unless the operator
//! supplies one. Other nodes always get the certificate from the cluster's CA, so forwarded
//! requests do not depend on the names or the issuer of the operator's certificate.
//!
//! Raft and worker traffic does not use these certificates; see [`quorate_raft::codec`].

mod authority;
mod files;
mod names;
mod node_client;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::client::Fingerprint;
use quorate_raft::codec::{ClusterKey, Security, tls_provider};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

pub use authority::Authority;
use authority::{BACKDATE, RENEW_AFTER};
use files::CertificateFiles;
pub use names::names;
use quorate_runtime::authority::pem;

/// The ALPN name of HTTP/1.1.
const HTTP: &[u8] = b"http/1.1";

/// An ALPN name that a node or a task offers, to get the certificate from the cluster's CA. It is
/// never selected.
const FROM_NODE: &[u8] = b"quorate-node/1";

/// How often the certificate files and the age of the node's certificate are checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// An unusable HTTPS setting.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    /// The file from `--tls-cert` or `--tls-key` is unusable.
    #[error("cannot use {file} for HTTPS: {reason}")]
    File {
        /// The file.
        file: PathBuf,
        /// The cause, which never quotes the file.
        reason: String,
    },
    /// A name from `--tls-name` is invalid.
    #[error("invalid --tls-name {0:?}; use a host name or an IP address, without a port")]
    Name(String),
    /// There are too many names.
    #[error("too many names in --tls-name; the limit is {0}")]
    TooManyNames(usize),
    /// The node's certificate could not be created.
    #[error("could not issue this node's HTTPS certificate: {0}")]
    Issue(String),
}

/// A node's HTTPS certificates.
#[derive(Debug)]
pub struct Https {
    config: Arc<ServerConfig>,
    served: Arc<Served>,
    names: Vec<String>,
    /// Locked while files are read, so handshakes use `served` instead.
    sources: Mutex<Sources>,
}

#[derive(Debug, Default)]
struct Sources {
    /// The keys and the time, in seconds, of the last certificate issued.
    issued: Option<(Vec<ClusterKey>, u64)>,
    files: Option<CertificateFiles>,
    /// The file that receives the CA certificates.
    ca_file: Option<PathBuf>,
}

/// The certificates that new connections get.
#[derive(Debug, Default)]
struct Served(Mutex<Certificates>);

#[derive(Clone, Debug, Default)]
struct Certificates {
    /// The node's own certificate, followed by the CA of each cluster key, the issuer first.
    /// Clients that pin a fingerprint take the CA's certificate from this chain.
    issued: Option<Arc<CertifiedKey>>,
    given: Option<Arc<CertifiedKey>>,
}

impl Served {
    fn lock(&self) -> std::sync::MutexGuard<'_, Certificates> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.lock().issued.iter().flat_map(|chain| chain.cert.iter().skip(1)).cloned().collect()
    }
}

impl ResolvesServerCert for Served {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_node = hello.alpn().is_some_and(|mut names| names.any(|name| name == FROM_NODE));
        let Certificates { issued, given } = self.lock().clone();
        if is_node { issued } else { given.or(issued) }
    }
}

impl Https {
    /// Issues a certificate for `names` if there are cluster keys, and loads the operator's
    /// certificate and key from `files`. Returns `None` if the node has neither.
    ///
    /// # Errors
    ///
    /// Fails if the files are unusable.
    pub fn new(
        keys: &[ClusterKey],
        names: Vec<String>,
        files: Option<(&Path, &Path)>,
    ) -> Result<Option<Arc<Self>>, HttpsError> {
        if keys.is_empty() && files.is_none() {
            return Ok(None);
        }
        let now = cluster_time();
        let files = files.map(|(cert, key)| CertificateFiles::open(cert, key, now)).transpose()?;
        let served = Arc::new(Served::default());
        let mut config = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()
            .expect("the ring provider supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(served.clone());
        config.alpn_protocols = vec![HTTP.to_vec(), b"http/1.0".to_vec()];
        // A resumed session would keep showing a certificate that has been replaced.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let sources = Mutex::new(Sources { files, ..Sources::default() });
        let https = Self { config: Arc::new(config), served, names, sources };
        https.refresh(keys, now)?;
        Ok(Some(Arc::new(https)))
    }

    /// Returns the server configuration, which always uses the current certificates.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the configuration for requests to other nodes, unless this node has no cluster key.
    pub fn node_client_config(&self) -> Option<ClientConfig> {
        let has_key = self.served.lock().issued.is_some();
        has_key.then(|| node_client::config(Arc::clone(&self.served)))
    }

    /// Returns the fingerprint that clients can pin, unless they get the operator's certificate.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        let Certificates { issued, given } = self.served.lock().clone();
        Fingerprint::of_certificate(issued.filter(|_| given.is_none())?.cert.get(1)?)
    }

    /// Returns when the operator's certificate expires. The node renews its own in time.
    pub(crate) fn expires_at(&self) -> Option<quorate_model::UnixMs> {
        let until = files::end_of_chain(self.served.lock().given.as_ref()?)?;
        Some(quorate_model::UnixMs(until.as_secs().saturating_mul(1_000)))
    }

    /// Writes the CA certificates to `file`, now and whenever they change.
    pub fn publish_ca(&self, file: PathBuf) {
        self.write_ca(&file);
        self.sources.lock().unwrap_or_else(PoisonError::into_inner).ca_file = Some(file);
    }

    /// Renews and reloads the certificates until `stop` is cancelled.
    pub async fn maintain(self: Arc<Self>, security: Security, stop: CancellationToken) {
        let mut changes = security.changes();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
            let (https, keys) = (Arc::clone(&self), security.keys());
            let refresh = move || https.refresh(&keys, cluster_time());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(refresh).await {
                warn!(%error, "the previous HTTPS certificate stays in use");
            }
        }
    }

    fn refresh(&self, keys: &[ClusterKey], now: UnixTime) -> Result<(), HttpsError> {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(files) = &mut sources.files {
            files.reload(now);
            self.served.lock().given = Some(Arc::clone(&files.current));
        }
        // The lower bound covers a clock that was set back.
        let is_current = sources.issued.as_ref().is_some_and(|(used, at)| {
            let fresh = at.saturating_sub(BACKDATE / 2)..at + RENEW_AFTER;
            used == keys && fresh.contains(&now.as_secs())
        });
        if is_current || keys.is_empty() {
            return Ok(());
        }
        let failed = |error: &dyn std::fmt::Display| HttpsError::Issue(error.to_string());
        let authorities: Vec<Authority> = keys.iter().map(Authority::of).collect();
        let (own, key) = authorities[0].issue(&self.names, now).map_err(|error| failed(&error))?;
        info!(ca = %authorities[0].fingerprint, "issued this node's HTTPS certificate");
        let chain = std::iter::once(own).chain(authorities.into_iter().map(|ca| ca.certificate));
        let issued = CertifiedKey::from_der(chain.collect(), key, &tls_provider());
        self.served.lock().issued = Some(Arc::new(issued.map_err(|error| failed(&error))?));
        sources.issued = Some((keys.to_vec(), now.as_secs()));
        sources.ca_file.iter().for_each(|file| self.write_ca(file));
        Ok(())
    }

    /// The file is only a convenience, so a full disk must not stop the node.
    fn write_ca(&self, file: &Path) {
        let text: String = self.served.authorities().iter().map(|ca| pem(ca)).collect();
        let temporary = file.with_extension("new");
        if let Err(error) = fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, file))
        {
            warn!(file = %file.display(), %error, "could not write the CA certificate");
        }
    }
}

/// A certificate from a wrong clock of this node would not be valid for its clients.
fn cluster_time() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(quorate_api::time::now().0))
}

//! How clients reach a node: its URLs and its HTTPS certificates.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use quorate_api::client::Fingerprint;
use quorate_api::{NodeTls, ProxyOptions};
use quorate_raft::codec::Security;
use quorate_server::tls::{self, Https, HttpsError};
use tokio_util::sync::CancellationToken;

use super::config::Config;

/// The file in the data directory that holds the certificate of the cluster's CA.
const CA_FILE: &str = "ca.pem";

/// The client side of a node's port.
#[derive(Debug)]
pub(super) struct ClientAccess {
    /// `None` if the node has neither a cluster key nor a certificate.
    pub(super) https: Option<Arc<Https>>,
    /// The base URL to print.
    pub(super) url: String,
    /// The base URL for links in notifications.
    pub(super) advertised_url: String,
    /// The reverse proxies in front of the node.
    pub(super) proxy: ProxyOptions,
    /// Whether the URLs use HTTPS. A node with `--insecure` also serves HTTPS, but does not say so.
    prefers_https: bool,
    security: Security,
}

impl ClientAccess {
    /// Prepares the certificates of a node that listens on `address`.
    pub(super) fn new(
        config: &Config,
        security: &Security,
        address: SocketAddr,
        advertised: &str,
    ) -> Result<Self, HttpsError> {
        let bound = address.to_string();
        let names = tls::names(&[advertised, &config.listen, &bound], &config.tls_names)?;
        let files = config.tls_cert.as_deref().zip(config.tls_key.as_deref());
        let https = Https::new(&security.keys(), names, files)?;
        let prefers_https = security.is_strict() || files.is_some();
        let scheme = if prefers_https { "https" } else { "http" };
        let advertised_url = format!("{scheme}://{advertised}");
        // No certificate lists a wildcard address, and an operator's may not list the bound one.
        let url = if prefers_https { advertised_url.clone() } else { format!("http://{bound}") };
        // Loading the configuration has checked the URL.
        let external_url = config.external_url.as_ref().and_then(|url| url.parse().ok());
        let trusted = config.trusted_proxies.iter().map(|&network| network.into()).collect();
        let proxy = ProxyOptions { external_url, trusted };
        let external = proxy.external_url.as_ref();
        let advertised_url = external.map_or(advertised_url, |url| url.as_str().to_owned());
        Ok(Self { https, url, advertised_url, proxy, prefers_https, security: security.clone() })
    }

    /// Adds the DolphinScheduler API to a node's router, if it is on.
    pub(super) fn with_dolphinscheduler(&self, config: &Config, app: Router) -> Router {
        // Loading the configuration has checked the options.
        let Ok(Some(options)) = config.dolphinscheduler(&self.advertised_url) else { return app };
        quorate_dolphin::router(app, options)
    }

    /// Returns the fingerprint for clients to pin, if `url` is verified by the cluster's CA.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        self.https.as_ref().filter(|_| self.prefers_https)?.fingerprint()
    }

    /// Returns how the API reaches other nodes.
    pub(super) fn node_tls(&self) -> Option<NodeTls> {
        let client = self.https.as_ref()?.node_client_config()?;
        Some(NodeTls { client, is_required: self.security.is_strict() })
    }

    /// Writes the CA to the data directory, and returns the task that keeps the certificates
    /// current.
    pub(super) fn maintain(
        &self,
        config: &Config,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        if let Some(https) = self.https.as_ref().filter(|_| self.fingerprint().is_some()) {
            https.publish_ca(config.data.join(CA_FILE));
        }
        let task = self.https.clone().map(|https| https.maintain(self.security.clone(), stop));
        async move {
            if let Some(task) = task {
                task.await;
            }
        }
    }
}

//! The parts of the API server that depend on TLS: links to nodes, and requests to other nodes.

use std::time::Duration;

use axum::http::{Extensions, HeaderMap, Uri};
use quorate_client::Trust;
use rustls::ClientConfig;

/// Timeout for connecting to another node.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// A request extension. The listener adds it to every request that arrived over TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encrypted;

/// How a node reaches the API of the other nodes over TLS.
#[derive(Clone, Debug)]
pub struct NodeTls {
    /// Verifies that a server is a node of this cluster.
    pub client: ClientConfig,
    /// Whether plain HTTP is forbidden. Otherwise it is used when HTTPS fails, because a node of an
    /// older release serves nothing else.
    pub is_required: bool,
}

/// An HTTP client for requests to other nodes.
#[derive(Debug)]
pub(crate) struct NodeClient {
    http: reqwest::Client,
    tries_https: bool,
    requires_https: bool,
}

impl NodeClient {
    pub(crate) fn new(tls: Option<NodeTls>) -> Self {
        let tries_https = tls.is_some();
        let requires_https = tls.as_ref().is_some_and(|tls| tls.is_required);
        let config = tls.map_or_else(|| Trust::fingerprints([]).client_config(), |tls| tls.client);
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(config)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_MAX)
            .build()
            .expect("reqwest accepts a configuration of its own rustls version");
        Self { http, tries_https, requires_https }
    }

    /// Returns the scheme for links to nodes, in the response to a request with these extensions.
    pub(crate) fn scheme(&self, extensions: &Extensions) -> &'static str {
        let is_encrypted = extensions.get::<Encrypted>().is_some();
        if is_encrypted || self.requires_https { "https" } else { "http" }
    }

    /// Sends a `GET` request to the node at `address`.
    pub(crate) async fn get(
        &self,
        address: &str,
        uri: &Uri,
        headers: HeaderMap,
    ) -> reqwest::Result<reqwest::Response> {
        // A request line may hold an absolute URI, whose host must not become part of the URL.
        let target = uri.path_and_query().map_or("/", |target| target.as_str());
        let send = |scheme: &str, headers| {
            self.http.get(format!("{scheme}://{address}{target}")).headers(headers).send()
        };
        if self.tries_https {
            match send("https", headers.clone()).await {
                Err(error) if error.is_connect() && !error.is_timeout() && !self.requires_https => {
                }
                sent => return sent,
            }
        }
        send("http", headers).await
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use tokio::net::TcpListener;

    use super::*;

    fn client(is_required: bool) -> NodeClient {
        NodeClient::new(Some(NodeTls { client: Trust::system().client_config(), is_required }))
    }

    #[tokio::test]
    async fn only_a_node_that_allows_plaintext_falls_back_to_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let plain = Router::new().route("/v1/a", axum::routing::get(async || "plain"));
        tokio::spawn(async move { axum::serve(listener, plain).await });
        let uri = Uri::from_static("/v1/a");
        for allowed in [client(false), NodeClient::new(None)] {
            let response = allowed.get(&address, &uri, HeaderMap::new()).await.unwrap();
            assert_eq!(response.text().await.unwrap(), "plain");
        }
        assert!(client(true).get(&address, &uri, HeaderMap::new()).await.is_err());
    }

    #[test]
    fn links_use_https_if_the_request_did_or_the_node_requires_it() {
        let (plain, mut encrypted) = (Extensions::new(), Extensions::new());
        encrypted.insert(Encrypted);
        assert_eq!(client(false).scheme(&plain), "http");
        assert_eq!(client(false).scheme(&encrypted), "https");
        assert_eq!(client(true).scheme(&plain), "https");
    }
}

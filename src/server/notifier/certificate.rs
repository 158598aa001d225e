//! Checks the certificate expiry of notification servers. Once a certificate has expired, no alert
//! can be delivered there, including an alert about the expiry.

use std::collections::BTreeMap;

use quorate_api::channel::{Kind, Transport as By};
use quorate_model::UnixMs;
use quorate_runtime::http::{RequestOptions, TlsOptions, address};
use quorate_runtime::mail::{Server, Tls};

use super::mail::{self, start_tls};
use super::{Destination, Notifier, TIMEOUT};

impl Notifier {
    /// Returns when the certificate of a channel's server expires, if that is before `before`.
    /// Returns `None` for a channel without TLS.
    ///
    /// # Errors
    ///
    /// Returns a human-readable reason, with secrets masked.
    pub(crate) async fn certificate_expiry(
        &self,
        to: &Destination,
        before: UnixMs,
    ) -> Result<Option<UnixMs>, String> {
        if self.is_drill {
            return Ok(None);
        }
        let (options, masks) = self.open(to).await?;
        let expiry = tokio::time::timeout(TIMEOUT, self.fetch_expiry(to, &options, before)).await;
        let expiry = expiry.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}")));
        expiry.map_err(|reason| masks.text(&reason))
    }

    async fn fetch_expiry(
        &self,
        to: &Destination,
        options: &BTreeMap<String, String>,
        before: UnixMs,
    ) -> Result<Option<UnixMs>, String> {
        let kind = Kind::named(to.channel.kind.as_str())?;
        let (url, hello) = match kind.way {
            By::Http(_) => (kind.url(options).transpose()?.unwrap_or_default(), None),
            By::Mail => {
                let server = mail::server(options)?;
                if server.tls == Tls::None {
                    return Ok(None);
                }
                let Server { host, .. } = &server;
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                let hello = (server.tls == Tls::Upgrade).then(|| server.hello("quorate"));
                (format!("https://{host}:{}", server.port()), hello)
            }
            By::Script | By::Log => return Ok(None),
        };
        let url = address(&url).map_err(|failure| failure.message().to_owned())?;
        if url.scheme() != "https" {
            return Ok(None);
        }
        let trust = TlsOptions::default();
        let way = RequestOptions {
            allowed: &self.allowed,
            trust: &trust,
            redirects_max: 0,
            timeout: TIMEOUT,
        };
        if matches!(kind.way, By::Http(_)) {
            let connected = way.connect_for_https(&url).await;
            let stream = connected.map_err(|failure| failure.message().to_owned())?;
            let lapse = way.certificate_expiry(&url, stream, before).await;
            return lapse.map_err(|failure| failure.message().to_owned());
        }
        let connected = way.connect(&url).await;
        let mut stream = connected.map_err(|failure| failure.message().to_owned())?;
        if let Some(hello) = hello {
            start_tls(&mut stream, &hello).await.map_err(|error| error.to_string())?;
        }
        let lapse = way.certificate_expiry(&url, stream, before).await;
        lapse.map_err(|failure| failure.message().to_owned())
    }
}

//! What the files of `--oidc` and `--ldap` have in common.

use std::net::IpAddr;

use serde::de::DeserializeOwned;
use url::Url;

/// Parses TOML. An error gives only the number of the line, because the line may hold a secret.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("line {}: {}", before.matches('\n').count() + 1, error.message())
    })
}

/// Whether a URL names this machine, so that credentials may travel unencrypted.
pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

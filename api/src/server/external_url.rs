//! The URL at which users reach the cluster through a reverse proxy.

use std::net::IpAddr;
use std::str::FromStr;

use reqwest::Url;

/// Maximum length of the path, in bytes.
const PATH_BYTES_MAX: usize = 200;

/// The first segments of the server's own paths. A prefix must not start with one, because the
/// server could not tell whether the proxy has removed it.
#[rustfmt::skip]
const RESERVED: [&str; 28] = [
    "account", "approvals", "assets", "audit", "backfills", "bell", "channels", "check", "cluster",
    "dependencies", "docs", "healthz", "metrics", "new", "pools", "readyz", "runs", "schedules",
    "settings", "sign-in", "sign-out", "theme", "time", "tokens", "users", "v1", "workers",
    "workflows",
];

/// An `http` or `https` URL with an optional path, such as `https://example.com/quorate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalUrl {
    origin: String,
    host: String,
    prefix: String,
    text: String,
}

impl FromStr for ExternalUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_plain = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().or_else(|| url.query()).or_else(|| url.fragment()).is_none()
        };
        let url = Url::parse(text).ok().filter(is_plain).ok_or(
            "must be a URL such as https://example.com/quorate, without a user, query or fragment",
        )?;
        let prefix = url.path().trim_end_matches('/').to_owned();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
        if prefix.len() > PATH_BYTES_MAX || prefix.contains("//") || !prefix.bytes().all(is_allowed)
        {
            return Err(format!(
                "must have a path of at most {PATH_BYTES_MAX} letters, digits and \"-._~\", \
                 separated by single slashes"
            ));
        }
        if let Some(first) = prefix.split('/').nth(1).filter(|first| RESERVED.contains(first)) {
            return Err(format!(
                "must not have a path that starts with /{first}, which the server uses itself; \
                 choose another path, such as /quorate"
            ));
        }
        let origin = url.origin().ascii_serialization();
        let host = url.host_str().unwrap_or_default().to_owned();
        Ok(Self { text: format!("{origin}{prefix}"), origin, host, prefix })
    }
}

impl ExternalUrl {
    /// Returns the URL, without a trailing slash.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the host is a loopback address or a `localhost` name.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let address = self.host.trim_matches(['[', ']']).parse::<IpAddr>();
        address.is_ok_and(|address| address.is_loopback())
            || self.host == "localhost"
            || self.host.ends_with(".localhost")
    }

    /// Returns the origin, as a browser sends it.
    pub(crate) fn origin(&self) -> &str {
        &self.origin
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Returns the path, without a trailing slash. It is empty at the root.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether an absolute URL is below this one.
    pub(crate) fn contains(&self, url: &str) -> bool {
        url.strip_prefix(&self.text).is_some_and(|rest| rest.starts_with('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_normalized_as_a_browser_would() {
        let url: ExternalUrl = "HTTPS://Example.com:443/tools/quorate/".parse().unwrap();
        assert_eq!(url.as_str(), "https://example.com/tools/quorate");
        assert_eq!((url.origin(), url.prefix()), ("https://example.com", "/tools/quorate"));
        assert!(url.contains("https://example.com/tools/quorate/runs"));
        assert!(!url.contains("https://example.com/tools/quorate2/runs"));
        assert!(!url.is_loopback());
        assert!("http://[::1]:8080".parse::<ExternalUrl>().unwrap().is_loopback());
    }

    #[test]
    fn unusable_url_is_refused() {
        let long = format!("http://a/{}", "x".repeat(PATH_BYTES_MAX));
        let urls = ["a", "ftp://a", "http://u:p@a", "http://a?b", "http://a//b", "http://a/b;c"];
        for text in urls.into_iter().chain(["http://a/workflows", "http://a/v1/b", &long]) {
            assert!(text.parse::<ExternalUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn first_segment_of_every_released_route_is_reserved() {
        let pages = crate::CONSOLE_ROUTES.iter().map(|(_, path)| *path);
        let paths = pages.chain(crate::ROUTES.iter().map(|route| route.path));
        let firsts: Vec<&str> = paths.filter_map(|path| path.split('/').nth(1)).collect();
        assert!(firsts.contains(&"bell") && firsts.contains(&"healthz"), "{firsts:?}");
        for first in firsts.into_iter().filter(|first| !first.is_empty()) {
            // 0.2.0 accepted these as prefixes, so a node with one must still start.
            let is_newer =
                ["connections", "deploys", "language", "namespaces", "offboard"].contains(&first);
            assert_ne!(RESERVED.contains(&first), is_newer, "{first}");
        }
    }
}

//! Chooses the forward proxy for a request, from `http_proxy`, `https_proxy` and `no_proxy`.
//!
//! A node's variables come from its operator, so its proxy may be at any address. A task's
//! variables come from a workflow, so its proxy must pass the egress policy like any other server.

use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::HeaderValue;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

use super::failure::Failure;

const HTTP_PROXY: &str = "http_proxy";
const HTTPS_PROXY: &str = "https_proxy";
const NO_PROXY: &str = "no_proxy";

/// The prefix under which a worker passes its own variables to a built-in task. A workflow cannot
/// set a variable with this prefix.
const OF_WORKER: &str = "QUORATE_WORKER_";

/// The proxy settings of a process. They may hold passwords, so they do not implement `Debug`.
#[derive(Clone, Default)]
pub struct Proxies {
    node: Variables,
    task: Variables,
}

#[derive(Clone, Default)]
struct Variables {
    http: Option<String>,
    https: Option<String>,
    no: Option<String>,
}

/// The proxy for one request.
pub(super) struct Proxy {
    /// The proxy's URL, without credentials.
    pub(super) url: Url,
    /// The value of `Proxy-Authorization`.
    pub(super) authorization: Option<HeaderValue>,
    /// Whether the node's operator chose this proxy.
    pub(super) is_trusted: bool,
}

impl Variables {
    /// Reads the variables. As in curl, a lower-case name wins over its upper-case form.
    fn read(prefix: &str) -> Self {
        // Unit tests must not depend on the machine that runs them.
        if cfg!(test) {
            return Self::default();
        }
        let get = |name: &str| std::env::var(format!("{prefix}{name}")).ok();
        let either = |name: &str| get(name).or_else(|| get(&name.to_ascii_uppercase()));
        Self { http: either(HTTP_PROXY), https: either(HTTPS_PROXY), no: either(NO_PROXY) }
    }

    /// Returns the name and value of the variable for a URL's scheme, if it is set.
    fn proxy(&self, url: &Url) -> Option<(&'static str, &str)> {
        let (name, value) = match url.scheme() {
            "https" => (HTTPS_PROXY, &self.https),
            _ => (HTTP_PROXY, &self.http),
        };
        Some((name, value.as_deref()?.trim()))
    }

    fn excludes(&self, url: &Url) -> bool {
        let mut entries = self.no.as_deref().unwrap_or_default().split([',', ' ', '\t', '\n']);
        entries.any(|entry| matches_entry(entry, url))
    }
}

impl Proxies {
    /// Returns the settings of this server or worker.
    pub fn of_node() -> Self {
        Self { node: Variables::read(""), task: Variables::default() }
    }

    /// Returns the settings of this task process.
    pub fn of_task() -> Self {
        Self { node: Variables::read(OF_WORKER), task: Variables::read("") }
    }

    /// Returns the variables that carry this worker's settings to [`Self::of_task`].
    pub fn for_task() -> impl Iterator<Item = (String, String)> {
        let Variables { http, https, no } = Variables::read("");
        let all = [(HTTP_PROXY, http), (HTTPS_PROXY, https), (NO_PROXY, no)].into_iter();
        all.filter_map(|(name, value)| Some((format!("{OF_WORKER}{name}"), value?)))
    }

    /// Returns the proxy for a URL, or `None` for a direct connection.
    ///
    /// # Errors
    ///
    /// Fails if the variable that applies is not a usable proxy URL.
    pub(super) fn select(&self, url: &Url) -> Result<Option<Proxy>, Failure> {
        let own = self.task.proxy(url);
        let is_trusted = own.is_none();
        let Some((name, value)) = own.or_else(|| self.node.proxy(url)) else { return Ok(None) };
        if value.is_empty() || self.task.excludes(url) || (is_trusted && self.node.excludes(url)) {
            return Ok(None);
        }
        let proxy = Proxy::parse(value, is_trusted);
        // A proxy on another machine would reach its own loopback interface instead of ours.
        if is_loopback(url) && is_remote(&proxy, is_trusted) {
            return Ok(None);
        }
        // Omit the value, which may hold a password.
        proxy.map(Some).map_err(|reason| {
            let owner = if is_trusted { "node" } else { "task" };
            Failure::permanent(format!(
                "the {owner}'s {name} (or {}) {reason}; use http://HOST:PORT or \
                 http://USER:PASSWORD@HOST:PORT, and percent-encode the password",
                name.to_ascii_uppercase()
            ))
        })
    }
}

/// Whether a proxy is on another machine. A node's unusable setting counts as remote, so that it
/// does not break requests to loopback addresses.
fn is_remote(proxy: &Result<Proxy, &str>, is_trusted: bool) -> bool {
    proxy.as_ref().map_or(is_trusted, |proxy| !is_loopback(&proxy.url))
}

impl Proxy {
    fn parse(value: &str, is_trusted: bool) -> Result<Self, &'static str> {
        let scheme = if value.contains("://") { "" } else { "http://" };
        let invalid = "is not a valid proxy URL";
        let mut url = Url::parse(&format!("{scheme}{value}")).map_err(|_| invalid)?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err("is not an HTTP proxy");
        }
        // An unencoded `/`, `?` or `#` in a password moves the real host out of its place.
        if url[url::Position::BeforePath..].contains('@') {
            return Err(invalid);
        }
        let mut authorization = None;
        if !url.username().is_empty() || url.password().is_some() {
            let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let pair: Vec<u8> = percent_decode_str(&pair).collect();
            let value = format!("Basic {}", BASE64_STANDARD.encode(pair));
            authorization = HeaderValue::from_str(&value).ok();
            url.set_username("").and_then(|()| url.set_password(None)).map_err(|()| invalid)?;
        }
        Ok(Self { url, authorization, is_trusted })
    }
}

/// Returns a URL's host if that is an IP address.
pub(super) fn ip_address(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.to_canonical()),
        Host::Domain(_) => None,
    }
}

/// Whether a URL's host is a loopback address, or a name that RFC 6761 reserves for one.
pub(super) fn is_loopback(url: &Url) -> bool {
    ip_address(url).is_some_and(|address| address.is_loopback()) || is_in_domain(url, "localhost")
}

/// Whether a URL's host is `domain` or a subdomain of it.
fn is_in_domain(url: &Url, domain: &str) -> bool {
    let before = url.domain().and_then(|host| host.trim_end_matches('.').strip_suffix(domain));
    !domain.is_empty() && before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
}

/// Whether a URL matches one entry of `no_proxy`.
fn matches_entry(entry: &str, url: &Url) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return ip_address(url).is_some_and(|address| network.contains(&address));
    }
    // The colons of a bare IPv6 address do not start a port.
    let with_port = entry.rsplit_once(':').filter(|_| entry.parse::<IpAddr>().is_err());
    let host = match with_port.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?))) {
        Some((_, port)) if url.port_or_known_default() != Some(port) => return false,
        Some((host, _)) => host,
        None => entry,
    };
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => ip_address(url) == Some(address),
        Err(_) => {
            let domain = host.trim_start_matches('*').trim_matches('.');
            is_in_domain(url, &domain.to_ascii_lowercase())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds variables from `http_proxy`, `https_proxy` and `no_proxy`.
    fn variables(values: [Option<&str>; 3]) -> Variables {
        let [http, https, no] = values.map(|value| value.map(str::to_owned));
        Variables { http, https, no }
    }

    fn selected(proxies: &Proxies, url: &str) -> Option<(String, bool)> {
        let proxy = proxies.select(&url.parse().unwrap()).unwrap()?;
        Some((proxy.url.authority().to_owned(), proxy.is_trusted))
    }

    #[test]
    fn no_proxy_matches_domains_addresses_networks_and_ports() {
        for (entry, url, is_match) in [
            ("*", "http://10.1.2.3", true),
            ("", "http://a.example.", false),
            ("a.example", "http://A.example.", true),
            ("A.EXAMPLE", "http://b.a.example", true),
            (".a.example", "http://a.example", true),
            ("*.a.example", "http://b.a.example", true),
            ("a.example", "http://ba.example", false),
            ("a.example:443", "https://a.example", true),
            ("a.example:443", "http://a.example", false),
            ("10.0.0.0/8", "http://10.1.2.3:81", true),
            ("10.0.0.0/8", "http://11.1.2.3", false),
            ("10.1.2.3:81", "http://10.1.2.3:81", true),
            ("2.3", "http://10.1.2.3", false),
            ("fd00::1", "http://[fd00::1]", true),
            ("[fd00::1]", "http://[fd00::1]", true),
            ("[fd00::1]:81", "http://[fd00::1]", false),
            ("fd00::/8", "http://[fd00::1]", true),
        ] {
            assert_eq!(matches_entry(entry, &url.parse().unwrap()), is_match, "{entry} {url}");
        }
    }

    #[test]
    fn task_variables_override_those_of_the_node() {
        let with = |task| Proxies {
            node: variables([Some("plain:1"), Some("http://secure:2"), Some("x, inner.example")]),
            task: variables(task),
        };
        let of_node = with([None; 3]);
        assert_eq!(selected(&of_node, "http://a.example"), Some(("plain:1".into(), true)));
        assert_eq!(selected(&of_node, "https://a.example"), Some(("secure:2".into(), true)));
        assert_eq!(selected(&of_node, "http://inner.example"), None);
        let own = with([Some("own:3"), Some(""), None]);
        assert_eq!(selected(&own, "http://inner.example"), Some(("own:3".into(), false)));
        assert_eq!(selected(&own, "https://a.example"), None);
        assert_eq!(selected(&with([None, None, Some("a.example")]), "http://a.example"), None);
    }

    #[test]
    fn loopback_url_never_goes_to_a_proxy_on_another_machine() {
        let with =
            |proxy| Proxies { node: variables([Some(proxy), None, None]), ..Proxies::default() };
        for url in ["http://127.0.0.1", "http://[::1]", "http://localhost", "http://a.localhost"] {
            assert_eq!(selected(&with("proxy.example:1"), url), None, "{url}");
            assert_eq!(selected(&with("socks5://127.0.0.1:1"), url), None, "{url}");
            assert!(selected(&with("127.0.0.1:1"), url).is_some(), "{url}");
        }
    }

    #[test]
    fn credentials_are_decoded_and_removed_from_the_url() {
        let proxy = Proxy::parse("http://ann:p%40ss+w@proxy.example:3128/", true).unwrap();
        assert_eq!(proxy.url.as_str(), "http://proxy.example:3128/");
        let expected = format!("Basic {}", BASE64_STANDARD.encode("ann:p@ss+w"));
        assert_eq!(proxy.authorization.unwrap(), expected);
    }

    #[test]
    fn unusable_proxy_is_an_error_that_hides_the_password() {
        for value in ["socks5://ann:hunter2@p:1", "ann:hunter2@p:port", "ann:12/hunter2@p:1"] {
            let proxies =
                Proxies { task: variables([Some(value), None, None]), ..Proxies::default() };
            let failure = proxies.select(&"http://a.example".parse().unwrap()).err().unwrap();
            assert!(failure.message().starts_with("the task's http_proxy"), "{failure:?}");
            assert!(!failure.message().contains("hunter2"), "{failure:?}");
        }
    }
}

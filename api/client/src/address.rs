//! Parses server addresses.

use reqwest::Url;

use crate::error::Error;

/// Parses a client's addresses. All get the same scheme, so that failover cannot drop encryption.
pub(crate) fn urls(addresses: &[String]) -> Result<Vec<Url>, Error> {
    if addresses.is_empty() {
        let reason = "at least one address is required".to_owned();
        return Err(Error::BadAddress { address: String::new(), reason });
    }
    let is_encrypted = addresses.iter().any(|address| address.starts_with("https://"));
    let scheme = if is_encrypted { "https" } else { "http" };
    addresses.iter().map(|address| url(address, scheme)).collect()
}

fn url(address: &str, scheme: &str) -> Result<Url, Error> {
    let bad = |reason: String| Error::BadAddress { address: address.to_owned(), reason };
    let text = match address.split_once("://") {
        Some((given, _)) if given == scheme => address.to_owned(),
        Some(("http", _)) => return Err(bad("cannot mix http and https addresses".to_owned())),
        Some((other, _)) => {
            return Err(bad(format!("unsupported scheme {other}; use https or http")));
        }
        None => format!("{scheme}://{address}"),
    };
    let url: Url = text.parse().map_err(|error| bad(format!("{error}")))?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err(bad("an address must not have a query or fragment".to_owned()));
    }
    if url.path().trim_end_matches('/').ends_with("/v1") {
        return Err(bad("remove /v1 from the path, because the client adds it".to_owned()));
    }
    Ok(url)
}

/// Returns the URL of an API path at an address, which may have the path prefix of a proxy.
pub(crate) fn with_path(address: &Url, path: &str) -> Url {
    let mut url = address.clone();
    // Resolve any `..` first, so that the token cannot go to another site of the proxy.
    url.set_path(path);
    let full = format!("{}{}", address.path().trim_end_matches('/'), url.path());
    url.set_path(&full);
    url
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(list: &str) -> Result<String, Error> {
        let addresses: Vec<String> = list.split(',').map(str::to_owned).collect();
        Ok(urls(&addresses)?.iter().map(Url::as_str).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn accepts_addresses_with_or_without_scheme() {
        assert_eq!(parsed("127.0.0.1:7117").unwrap(), "http://127.0.0.1:7117/");
        assert_eq!(
            parsed("http://n:7117/,[::1]:7117").unwrap(),
            "http://n:7117/,http://[::1]:7117/"
        );
        for bad in ["", "ftp://node-1", "http://node-1/v1", "a b"] {
            assert!(matches!(parsed(bad), Err(Error::BadAddress { .. })), "{bad}");
        }
    }

    #[test]
    fn requests_stay_below_the_path_of_the_address() {
        for address in ["http://a/q", "http://a/q/", "a/q"] {
            let address = url(address, "http").unwrap();
            for path in ["/v1/runs", "v1/runs", "/../v1/runs"] {
                assert_eq!(with_path(&address, path).as_str(), "http://a/q/v1/runs");
            }
        }
    }

    #[test]
    fn one_https_address_rules_out_plaintext() {
        assert_eq!(parsed("a:1,https://b:2").unwrap(), "https://a:1/,https://b:2/");
        assert!(matches!(parsed("https://a:1,http://b:2"), Err(Error::BadAddress { .. })));
    }
}

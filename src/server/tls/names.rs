//! The host names and addresses in a node's certificate.

use std::net::IpAddr;

use tokio_rustls::rustls::pki_types::ServerName;

use super::HttpsError;

/// The maximum number of names from `--tls-name`.
const EXTRA_MAX: usize = 100;

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Returns the hosts of the node's `HOST:PORT` addresses, the machine's name, loopback and the
/// `extra` names, each once.
///
/// # Errors
///
/// Fails if an extra name is invalid, or there are too many.
pub fn names(addresses: &[&str], extra: &[String]) -> Result<Vec<String>, HttpsError> {
    if extra.len() > EXTRA_MAX {
        return Err(HttpsError::TooManyNames(EXTRA_MAX));
    }
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hosts = addresses.iter().map(|&one| one.rsplit_once(':').map_or(one, |(host, _)| host));
    let mut found: Vec<String> =
        hosts.chain([machine.as_str()]).chain(LOOPBACK).filter_map(normalize).collect();
    for name in extra {
        found.push(normalize(name).ok_or_else(|| HttpsError::Name(name.clone()))?);
    }
    found.sort();
    found.dedup();
    Ok(found)
}

/// Returns a name as a certificate lists it, or `None` if no client could connect to it.
fn normalize(name: &str) -> Option<String> {
    if let Ok(address) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return (!address.is_unspecified()).then(|| address.to_string());
    }
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let parent = name.strip_prefix("*.").unwrap_or(&name);
    let is_valid = matches!(ServerName::try_from(parent), Ok(ServerName::DnsName(_)));
    is_valid.then_some(name)
}

//! The egress policy, which protects against server-side request forgery (SSRF).
//!
//! A user who writes a workflow or sets its parameters must not be able to make a worker contact
//! services local to its machine, or the cloud metadata service that issues its credentials. The
//! check applies to the IP address being connected to, after DNS resolution.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Cloud metadata services outside the link-local range.
const METADATA: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
];

/// An arbitrary port, for a route lookup in which the port does not matter.
const ANY_PORT: u16 = 9;

/// A CIDR network such as `10.0.0.0/8`, or a single address such as `10.1.2.3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

/// The loopback networks.
pub const LOOPBACK: [Network; 2] = [
    Network(IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8)),
    Network(IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128)),
];

/// Every address, for a destination that the node's operator chose.
pub const EVERYWHERE: [Network; 2] = [
    Network(IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0)),
    Network(IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0)),
];

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || {
            format!(
                "expected an IP address such as 10.1.2.3 or a network such as 10.0.0.0/8, \
                 got {text:?}"
            )
        };
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| bad())?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(bits_max), str::parse).map_err(|_| bad())?;
        IpNet::new(address, bits).map(Self).map_err(|_| bad())
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

impl From<Network> for IpNet {
    fn from(network: Network) -> Self {
        network.0
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns whether a request may go to an address: either it is in an allowed network, or it
/// belongs to another machine and is not a metadata service or another special address.
pub(super) fn admits(allowed: &[Network], address: IpAddr) -> bool {
    admits_with(allowed, address, is_own)
}

/// Like [`admits`], with `is_own` deciding which addresses belong to this machine.
fn admits_with(allowed: &[Network], address: IpAddr, is_own: fn(IpAddr) -> bool) -> bool {
    let address = unwrap_ipv4(address);
    allowed.iter().any(|network| network.0.contains(&address))
        || !(is_denied(address) || is_own(address))
}

/// Returns whether an address belongs to this machine, on any interface.
fn is_own(address: IpAddr) -> bool {
    let any = match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    // No packet is sent. Connecting only selects a source address, and for a local destination the
    // source equals the destination.
    let from = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, ANY_PORT))?;
        socket.local_addr()
    });
    from.is_ok_and(|from| from.ip() == address)
}

/// Unwraps an IPv4 address embedded in an IPv6 address.
fn unwrap_ipv4(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(wrapped) => match wrapped.segments() {
            // NAT64 (RFC 6052) translates 64:ff9b::a.b.c.d to a.b.c.d.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
                IpAddr::V4(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)))
            }
            _ => IpAddr::V6(wrapped),
        },
        plain @ IpAddr::V4(_) => plain,
    }
}

fn is_denied(address: IpAddr) -> bool {
    if METADATA.contains(&address) || address.is_loopback() || address.is_multicast() {
        return true;
    }
    match address {
        // Block all of 0.0.0.0/8, because Linux routes 0.0.0.0 to this machine.
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The network address of the simulated machine. A real route lookup would open a socket.
    const OWN: Ipv4Addr = Ipv4Addr::new(10, 93, 7, 1);

    fn networks(texts: &[&str]) -> Vec<Network> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn is_admitted(allowed: &[&str], address: &str) -> bool {
        admits_with(&networks(allowed), address.parse().unwrap(), |address| address == OWN)
    }

    #[test]
    fn denies_local_and_metadata_addresses_in_every_notation() {
        for address in [
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "100.100.100.200",
            "224.0.0.1",
            "255.255.255.255",
            "::1",
            "::",
            "fe80::1",
            "ff02::1",
            "fd00:ec2::254",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
            "64:ff9b::7f00:1",
        ] {
            assert!(!is_admitted(&[], address), "{address}");
        }
        for address in ["10.93.7.31", "192.168.93.7", "1.1.1.1", "2606:4700::1111", "fd00::93"] {
            assert!(is_admitted(&[], address), "{address}");
        }
    }

    #[test]
    fn denies_the_network_address_of_this_machine() {
        let own = OWN.to_string();
        assert!(!is_admitted(&[], &own), "{own}");
        assert!(!is_admitted(&[], &format!("::ffff:{own}")), "{own}");
        assert!(is_admitted(&[&own], &own), "{own}");
    }

    #[test]
    fn route_lookup_recognizes_an_address_of_this_machine() {
        assert!(is_own(Ipv4Addr::LOCALHOST.into()));
    }

    #[test]
    fn admits_only_the_allowed_networks() {
        assert!(is_admitted(&["127.0.0.1"], "127.0.0.1"));
        assert!(is_admitted(&["127.0.0.1"], "::ffff:127.0.0.1"));
        assert!(!is_admitted(&["127.0.0.1"], "127.0.0.2"));
        assert!(is_admitted(&["127.0.0.0/8"], "127.255.0.1"));
        assert!(!is_admitted(&["127.0.0.0/8"], "169.254.169.254"));
        assert!(is_admitted(&["fe80::/10"], "fe80::1"));
        assert!(is_admitted(&["0.0.0.0/0"], "169.254.169.254"));
        assert!(!is_admitted(&["0.0.0.0/0"], "::1"));
        assert!(LOOPBACK.iter().all(|network| network.to_string().parse() == Ok(*network)));
    }

    #[test]
    fn reads_addresses_and_networks() {
        for bad in ["", "localhost", "10.0.0.0/33", "::/129", "10.0.0.0/", "10.0.0.0/-1", "/8"] {
            assert!(bad.parse::<Network>().is_err(), "{bad:?}");
        }
        assert_eq!("10.1.2.3".parse::<Network>().unwrap().to_string(), "10.1.2.3/32");
    }
}

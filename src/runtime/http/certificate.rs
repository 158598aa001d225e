//! Verifies a server certificate that is itself in the list of trusted certificates.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and by default names the server
//! only in the common name. webpki refuses both, but curl accepts them. No chain is needed for such
//! a certificate, so this module checks only its dates and its name.

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error};

/// DER tags.
const UTC_TIME: u8 = 0x17;
const EXTENSIONS: u8 = 0xa3;

/// The encoded object identifiers 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// The fields of a certificate that webpki does not expose.
struct Fields<'a> {
    not_before: UnixTime,
    not_after: UnixTime,
    /// The last common name of the subject, unless there are alternative names.
    common_name: Option<&'a [u8]>,
}

/// Checks that a trusted certificate is valid for `name` at the time `now`.
pub(super) fn verify_trusted(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let Fields { not_before, not_after, common_name } =
        fields(certificate).ok_or(CertificateError::BadEncoding)?;
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    let Some(common_name) = common_name else { return verify_server_name(&parsed, name) };
    let common_name = String::from_utf8_lossy(common_name).into_owned();
    if is_name_of(&common_name, name) {
        return Ok(());
    }
    let (expected, presented) = (name.to_owned(), vec![common_name]);
    Err(CertificateError::NotValidForNameContext { expected, presented }.into())
}

/// Returns the first and the last moment at which a certificate is valid.
pub fn certificate_validity(certificate: &CertificateDer<'_>) -> Option<(UnixTime, UnixTime)> {
    fields(certificate).map(|fields| (fields.not_before, fields.not_after))
}

/// Whether a common name matches a server. A leading `*` stands for one label of a DNS name.
fn is_name_of(common_name: &str, server: &ServerName<'_>) -> bool {
    let host = server.to_str();
    let wildcard = common_name.strip_prefix("*.").filter(|parent| parent.contains('.'));
    match wildcard.zip(host.split_once('.')) {
        Some((parent, (_, rest))) => {
            matches!(server, ServerName::DnsName(_)) && parent.eq_ignore_ascii_case(rest)
        }
        None => common_name.eq_ignore_ascii_case(&host),
    }
}

/// Reads a version 3 certificate (RFC 5280, section 4.1).
fn fields(certificate: &[u8]) -> Option<Fields<'_>> {
    let signed = first(first(certificate)?)?;
    // Skip the version, serial number, signature algorithm and issuer.
    let mut parts = items(signed).skip(4);
    let ((_, validity), (_, subject)) = (parts.next()?, parts.next()?);
    let mut times = items(validity).map(|(tag, text)| time(tag, text));
    let (not_before, not_after) = (times.next()??, times.next()??);
    let extensions = parts.find(|(tag, _)| *tag == EXTENSIONS).and_then(|(_, list)| first(list));
    let has_alternatives = items(extensions.unwrap_or_default())
        .any(|(_, extension)| first(extension) == Some(SUBJECT_ALT_NAME));
    let attributes = items(subject).flat_map(|(_, set)| items(set));
    let common_names = attributes.filter(|(_, pair)| first(pair) == Some(COMMON_NAME));
    let common_name = common_names.last().and_then(|(_, pair)| Some(items(pair).nth(1)?.1));
    Some(Fields { not_before, not_after, common_name: common_name.filter(|_| !has_alternatives) })
}

/// Returns the contents of the first DER item.
fn first(bytes: &[u8]) -> Option<&[u8]> {
    Some(items(bytes).next()?.1)
}

/// Iterates over the tags and contents of consecutive DER items, up to the first malformed one.
fn items(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, short], rest) = bytes.split_first_chunk()?;
        let (length, rest) = match short.checked_sub(0x80) {
            None => (usize::from(short), rest),
            Some(count @ 1..=3) => {
                let (long, rest) = rest.split_at_checked(count.into())?;
                (long.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            Some(_) => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((tag, contents))
    })
}

/// Reads a `UTCTime`, whose two-digit years run from 1950 to 2049, or a `GeneralizedTime`.
fn time(tag: u8, text: &[u8]) -> Option<UnixTime> {
    let text = str::from_utf8(text).ok()?;
    let century = match tag {
        UTC_TIME if text < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    // The year 9999, which means "no expiry", ends after the last time that has a time zone.
    let seconds =
        time.to_zoned_datetime(TimeZone::UTC).map_or(i64::MAX, |at| at.timestamp().as_second());
    Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0))))
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::pki_types::pem::PemObject as _;

    use super::*;

    #[test]
    fn trusted_certificate_is_valid_only_between_its_dates() {
        let pem = include_bytes!("../../../tests/kinds/tls/cert.pem");
        let certificate = CertificateDer::from_pem_slice(pem).unwrap();
        let Fields { not_before, not_after, .. } = fields(&certificate).unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let verify_at = |seconds| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            verify_trusted(&certificate, &name, now).map_err(|error| error.to_string())
        };
        assert_eq!(verify_at(not_before.as_secs()), Ok(()));
        assert_eq!(verify_at(not_after.as_secs()), Ok(()));
        assert!(verify_at(not_before.as_secs() - 1).unwrap_err().contains("not valid yet"));
        assert!(verify_at(not_after.as_secs() + 1).unwrap_err().contains("expired"));
    }

    #[test]
    fn reads_both_time_formats() {
        let seconds = |tag, text: &str| time(tag, text.as_bytes()).map(|at| at.as_secs());
        assert_eq!(seconds(UTC_TIME, "700102000001Z"), Some(86_401));
        assert_eq!(seconds(UTC_TIME, "491231235959Z"), Some(2_524_607_999));
        assert_eq!(seconds(0x18, "20500101000000Z"), Some(2_524_608_000));
        assert!(seconds(0x18, "99991231235959Z") > Some(2_524_608_000));
        assert_eq!(seconds(UTC_TIME, "soon"), None);
    }

    #[test]
    fn wildcard_stands_for_one_label_of_a_dns_name() {
        for (common_name, server, is_match) in [
            ("A.example", "a.example", true),
            ("10.1.2.3", "10.1.2.3", true),
            ("*.a.example", "b.a.example", true),
            ("*.a.example", "a.example", false),
            ("*.a.example", "c.b.a.example", false),
            ("*.example", "a.example", false),
            ("*.1.2.3", "10.1.2.3", false),
        ] {
            let name = ServerName::try_from(server).unwrap();
            assert_eq!(is_name_of(common_name, &name), is_match, "{common_name} {server}");
        }
    }
}

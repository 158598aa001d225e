//! Hex, base64 and percent encoding.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, STANDARD};

/// Ignores the unused bits of the last digit.
const LENIENT: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// Decodes a hexadecimal string.
#[must_use]
pub fn hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

/// Decodes base64, with any amount of padding. Bits that do not fill a byte are ignored.
#[must_use]
pub fn base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    if digits.len() % 4 != 1 {
        return LENIENT.decode(digits).ok();
    }
    // The library rejects a lone last digit. Complete its byte, and then drop that byte.
    let mut bytes = LENIENT.decode(format!("{digits}A")).ok()?;
    bytes.pop();
    Some(bytes)
}

/// Encodes bytes as padded base64.
#[must_use]
pub fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Percent-encodes a path segment or a query value.
#[must_use]
pub fn percent_encode(text: &str) -> String {
    escape(text, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

/// Percent-encodes only the characters outside ASCII. This makes a URL that was built from names
/// valid in a request line or a header, and leaves an encoded URL unchanged.
#[must_use]
pub fn ascii_url(url: &str) -> String {
    escape(url, |byte| byte.is_ascii())
}

fn escape(text: &str, is_kept: fn(u8) -> bool) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if is_kept(byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_and_base64_match_known_values() {
        assert_eq!(hex("00ff7a").as_deref(), Some(&[0, 255, 122][..]));
        assert_eq!((hex("0"), hex("zz"), hex("é")), (None, None, None));
        for (text, bytes) in [("", ""), ("Zg==", "f"), ("Zm8=", "fo"), ("Zm9v", "foo")] {
            assert_eq!(base64(text).as_deref(), Some(bytes.as_bytes()), "{text}");
            assert_eq!(to_base64(bytes.as_bytes()), text);
        }
        assert_eq!(base64("/+8").as_deref(), Some(&[255, 239][..]));
        assert_eq!(to_base64(&[255, 239]), "/+8=");
        assert_eq!(base64("Zm 9v"), None);
    }

    /// Stored webhook secrets may rely on this leniency.
    #[test]
    fn base64_ignores_extra_padding_and_leftover_bits() {
        for (text, bytes) in
            [("Zg=", "f"), ("Zg====", "f"), ("Zh", "f"), ("Zm9vZ", "foo"), ("Z", "")]
        {
            assert_eq!(base64(text).as_deref(), Some(bytes.as_bytes()), "{text}");
        }
        for text in ["Zm9v!", "Zg==Zg", "Z=g", "-_8", "Zm9é"] {
            assert_eq!(base64(text), None, "{text}");
        }
    }
}

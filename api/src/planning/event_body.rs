//! Decodes the body of a webhook request into `event.body`. No byte is ever replaced.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Read;

use axum::http::{HeaderMap, HeaderValue, header};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use quorate_expression::parse_json;
use quorate_wire::request::BODY_BYTES_MAX;
use serde::de::IgnoredAny;
use serde_json::Value;

/// The start of a form in which GitHub sends its JSON.
const PAYLOAD: &[u8] = b"payload=";

/// The most fields of a form. A body with more is passed on as a string.
const FORM_FIELDS_MAX: usize = 1_000;

/// The most content encodings of one body.
const CODINGS_MAX: usize = 3;

/// Returns JSON, the JSON in a form's `payload` field, the fields of any other form, or else the
/// body as a string.
pub(crate) fn decode(headers: &HeaderMap, body: &[u8]) -> Result<Value, String> {
    let body = decompress(headers, body)?;
    let kind = ContentType::of(headers);
    let text = kind.text(&body);
    // JSON comes first, because `curl --data` declares every body as a form.
    if let Some(json) = text.as_ref().ok().and_then(|text| parse_json(text).ok()) {
        return Ok(json);
    }
    let form = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
    if let Some(field) = form.strip_prefix(PAYLOAD).filter(|field| !field.contains(&b'&'))
        && let Some(json) = kind.field(field).ok().and_then(|text| parse_json(&text).ok())
    {
        return Ok(json);
    }
    let pairs = || form.split(|byte| *byte == b'&');
    let is_form = kind.media == "application/x-www-form-urlencoded"
        && pairs().enumerate().all(|(at, pair)| at < FORM_FIELDS_MAX && pair.contains(&b'='));
    if !is_form {
        return text.map(Value::String);
    }
    let mut fields: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for pair in pairs() {
        let mut parts = pair.splitn(2, |byte| *byte == b'=').map(|part| kind.field(part));
        let mut next = || parts.next().transpose().map(Option::unwrap_or_default);
        fields.entry(next()?).or_default().push(next()?.into());
    }
    let fields = fields.into_iter().map(|(name, mut values)| {
        (name, if values.len() == 1 { values.remove(0) } else { Value::Array(values) })
    });
    Ok(fields.collect())
}

/// Whether a body is JSON, or the form in which GitHub sends JSON.
pub(crate) fn is_json_or_payload(headers: &HeaderMap, body: &[u8]) -> bool {
    let is_json = |bytes: &[u8]| serde_json::from_slice::<IgnoredAny>(bytes).is_ok();
    let body = decompress(headers, body).unwrap_or(Cow::Borrowed(body));
    body.starts_with(PAYLOAD)
        || is_json(&body)
        || ContentType::of(headers).text(&body).is_ok_and(|text| is_json(text.as_bytes()))
}

/// Reads a header as UTF-8, or else in the Latin-1 that HTTP used to prescribe.
pub(crate) fn header_text(value: &HeaderValue) -> Cow<'_, str> {
    let bytes = value.as_bytes();
    str::from_utf8(bytes).map_or_else(|_| encoding_rs::mem::decode_latin1(bytes), Cow::Borrowed)
}

fn decompress<'b>(headers: &HeaderMap, body: &'b [u8]) -> Result<Cow<'b, [u8]>, String> {
    let all = headers.get_all(header::CONTENT_ENCODING).iter().map(header_text);
    let codings = all.collect::<Vec<_>>().join(",").to_ascii_lowercase();
    let mut body = Cow::Borrowed(body);
    for (at, coding) in codings.rsplit(',').map(str::trim).enumerate() {
        let is_zlib = matches!(*body, [first, second, ..]
            if first & 0x0f == 8 && u16::from_be_bytes([first, second]) % 31 == 0);
        let decoder: Box<dyn Read> = match coding {
            _ if at == CODINGS_MAX => {
                return Err(format!("the body has more than {CODINGS_MAX} content encodings"));
            }
            "gzip" | "x-gzip" => Box::new(MultiGzDecoder::new(&*body)),
            "deflate" if is_zlib => Box::new(ZlibDecoder::new(&*body)),
            "deflate" => Box::new(DeflateDecoder::new(&*body)),
            // Some senders name the character set here.
            _ if matches!(coding, "" | "identity") || encoding(coding) == Some(UTF_8) => continue,
            _ => return Err(format!("Content-Encoding {coding} is not supported; use gzip")),
        };
        let mut plain = Vec::new();
        let read = decoder.take(BODY_BYTES_MAX as u64 + 1).read_to_end(&mut plain);
        read.map_err(|error| format!("the body is not valid {coding} data: {error}"))?;
        if plain.len() > BODY_BYTES_MAX {
            return Err(format!("the decompressed body is larger than {BODY_BYTES_MAX} bytes"));
        }
        body = plain.into();
    }
    Ok(body)
}

fn encoding(label: &str) -> Option<&'static Encoding> {
    Encoding::for_label_no_replacement(label.as_bytes())
}

struct ContentType {
    media: String,
    charset: Option<String>,
}

impl ContentType {
    fn of(headers: &HeaderMap) -> Self {
        let value = headers.get(header::CONTENT_TYPE).map(header_text).unwrap_or_default();
        let value = value.to_ascii_lowercase();
        let mut parts = value.split(';').map(str::trim);
        let media = parts.next().unwrap_or_default().to_owned();
        let charset = parts.find_map(|part| part.strip_prefix("charset="));
        Self { media, charset: charset.map(|label| label.trim_matches(['"', '\'']).to_owned()) }
    }

    /// Decodes by the byte-order mark, or else by `charset`, or else as UTF-8.
    fn text(&self, bytes: &[u8]) -> Result<String, String> {
        let declared = match self.charset.as_deref().map(|label| (label, encoding(label))) {
            // JSON is UTF-8, but some senders label everything as Latin-1.
            Some((_, Some(it))) if it == WINDOWS_1252 && self.is_json_in_utf8(bytes) => UTF_8,
            Some((_, Some(it))) => it,
            Some((label, None)) if !bytes.is_ascii() && Encoding::for_bom(bytes).is_none() => {
                return Err(format!("the charset {label:?} is not supported; send UTF-8"));
            }
            Some(_) | None => UTF_8,
        };
        match declared.decode(bytes) {
            (text, _, false) => Ok(text.into_owned()),
            (_, used, true) => Err(format!(
                "the body is not valid {}; name its charset in Content-Type, or encode binary \
                 data as Base64",
                used.name()
            )),
        }
    }

    fn is_json_in_utf8(&self, bytes: &[u8]) -> bool {
        self.media.ends_with("json") && str::from_utf8(bytes).is_ok()
    }

    /// Decodes a name or a value of a form.
    fn field(&self, encoded: &[u8]) -> Result<String, String> {
        let spaced: Vec<u8> =
            encoded.iter().map(|&it| if it == b'+' { b' ' } else { it }).collect();
        self.text(&percent_encoding::percent_decode(&spaced).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;
    use serde_json::json;

    use super::*;

    const FORM: &str = "application/x-www-form-urlencoded";

    fn decoded(kind: &str, coding: &str, body: &[u8]) -> Result<Value, String> {
        let headers = [(header::CONTENT_TYPE, kind), (header::CONTENT_ENCODING, coding)];
        decode(&headers.map(|(name, it)| (name, it.parse().unwrap())).into_iter().collect(), body)
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn uses_the_declared_charset_the_bom_and_the_content_encoding() {
        let json = r#"{"name": "Müller"}"#;
        let utf16: Vec<u8> =
            format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (kind, coding, body) in [
            (format!("{FORM}; charset=ISO-8859-1").as_str(), "", &b"name=M%FCller"[..]),
            (&format!("{FORM};charset=\"GBK\""), "", b"name=M%A8%B9ller"),
            (FORM, "", b"name=M%C3%BCller"),
            ("application/json; charset=latin1", "", b"{\"name\": \"M\xfcller\"}"),
            ("application/json; charset=latin1", "", json.as_bytes()),
            ("application/json", "UTF-8", format!("\u{feff}{json}").as_bytes()),
            ("application/json", "", &utf16),
            ("application/json", "gzip", &gzip(json.as_bytes())),
        ] {
            assert_eq!(decoded(kind, coding, body), Ok(json!({"name": "Müller"})), "{kind}");
        }
    }

    #[test]
    fn refuses_what_it_cannot_decode() {
        for (kind, coding, body, reason) in [
            (FORM, "", &b"name=M%FCller"[..], "not valid UTF-8"),
            ("image/png", "", b"\x89PNG", "not valid UTF-8"),
            ("text/plain; charset=unheard-of", "", b"\xfc", "unheard-of"),
            ("text/plain", "br", b"a", "br is not supported"),
            ("text/plain", "gzip", b"a", "not valid gzip"),
            ("text/plain", "gzip", &gzip(&[0; 1 << 20]).repeat(64), "larger than"),
        ] {
            let error = decoded(kind, coding, body).unwrap_err();
            assert!(error.contains(reason), "{kind}: {error}");
        }
    }
}

//! A response, and the decoding of its body: first the content coding, then the character set.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::{Duration, SystemTime};

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use hyper::StatusCode;
use hyper::header::HeaderMap;
use quorate_expression::{Context, SharedValue, parse_json};
use quorate_model::plan::RESPONSE;
use serde_json::json;
use url::{Position, Url};

use super::failure::Failure;

/// The maximum size of a body, both before and after decompression, since it is held in memory.
/// Larger downloads belong in a `run` task with an artifact.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum number of content codings on one body. Real servers apply one.
const CODINGS_MAX: usize = 3;

/// Registered content codings that this client cannot decode.
const UNSUPPORTED: [&str; 7] = ["br", "zstd", "compress", "x-compress", "dcb", "dcz", "aes128gcm"];

/// A response.
#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    /// Whether a redirect replaced the request's method with GET.
    pub is_redirected_to_get: bool,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    url: Url,
    /// The content coding that is still on the body, because it is not supported.
    unsupported: Option<&'static str>,
}

impl Response {
    pub(super) fn new(status: StatusCode, headers: &HeaderMap, body: Vec<u8>, url: Url) -> Self {
        let headers = header_strings(headers);
        Self { status, is_redirected_to_get: false, headers, body, url, unsupported: None }
    }

    /// Returns the value of a header. `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Removes the codings that `Content-Encoding` lists. Like browsers, it ignores names that are
    /// not codings, such as the common mistake `UTF-8`.
    ///
    /// # Errors
    ///
    /// Fails if the body is corrupt or expands beyond the size limit.
    pub(super) fn decompress(mut self) -> Result<Self, Failure> {
        let codings = self.header("content-encoding").unwrap_or_default().to_ascii_lowercase();
        if codings.split(',').count() > CODINGS_MAX {
            let message = format!("the response has more than {CODINGS_MAX} content encodings");
            return Err(Failure::permanent(message));
        }
        for coding in codings.rsplit(',').map(str::trim) {
            // A response to HEAD, a 204 or a 304 names the coding but has no body.
            if self.body.is_empty() {
                break;
            }
            self.unsupported = UNSUPPORTED.into_iter().find(|name| *name == coding);
            let body = self.body.as_slice();
            let plain = match coding {
                "gzip" | "x-gzip" => read_bounded(MultiGzDecoder::new(body)),
                "deflate" if is_zlib(body) => read_bounded(ZlibDecoder::new(body)),
                // Some servers omit the zlib wrapper that the standard requires.
                "deflate" => read_bounded(DeflateDecoder::new(body)),
                _ if self.unsupported.is_some() => break,
                _ => continue,
            };
            self.body = plain.map_err(|error| {
                Failure::transient(format!("the response is not valid {coding} data: {error}"))
            })?;
            if self.body.len() > RESPONSE_BYTES_MAX {
                return Err(too_large("decompressed response"));
            }
        }
        Ok(self)
    }

    /// Returns the expression context that defines `response`.
    pub fn known(&self) -> Context {
        let mut response = BTreeMap::from([
            ("status", SharedValue::new(&json!(self.status.as_u16()))),
            ("headers", SharedValue::new(&json!(self.headers))),
            ("url", SharedValue::new(&json!(self.url.as_str()))),
        ]);
        // A field that cannot be read is left out, so that referring to it is an error.
        if self.unsupported.is_none() {
            let text = self.text();
            if let Ok(body) = parse_json(&text) {
                response.insert("json", SharedValue::new(&body));
            }
            response.insert("text", SharedValue::new(&json!(text)));
        }
        let mut context = Context::default();
        context.set_shared(RESPONSE, SharedValue::map(response));
        context
    }

    /// Explains why `response.text` or `response.json` is missing, if `expression` uses it.
    pub fn why_missing(&self, expression: &str) -> Option<String> {
        let uses_json = expression.contains("response.json");
        match self.unsupported {
            Some(coding) if uses_json || expression.contains("response.text") => Some(format!(
                "the body has the unsupported encoding {coding}; list only gzip and deflate in \
                 Accept-Encoding"
            )),
            None if uses_json => {
                let error = parse_json(&self.text()).err()?;
                Some(format!("the body is not JSON: {error}"))
            }
            Some(_) | None => None,
        }
    }

    /// Returns the URL without its query, and the body size in bytes, for logging.
    pub fn source(&self) -> (&str, usize) {
        (&self.url[..Position::AfterPath], self.body.len())
    }

    /// Returns the body.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns the body as text. Bytes that are invalid in its character set become U+FFFD.
    pub fn text(&self) -> String {
        match self.unsupported {
            Some(coding) => format!("({} bytes of {coding} data)", self.body.len()),
            None => self.decode().0.into_owned(),
        }
    }

    /// Returns the name of the body's character set, if the body is not valid in it.
    pub fn violated_charset(&self) -> Option<&'static str> {
        let (_, encoding, has_errors) = self.decode();
        has_errors.then(|| encoding.name())
    }

    /// Decodes the body by its byte-order mark, or else its `charset`, or else as UTF-8.
    fn decode(&self) -> (Cow<'_, str>, &'static Encoding, bool) {
        let content_type = self.header("content-type").unwrap_or_default().to_ascii_lowercase();
        let mut parts = content_type.split([';', ',']).map(str::trim);
        let is_json = parts.next().is_some_and(|media_type| media_type.ends_with("json"));
        let label = parts.find_map(|part| part.strip_prefix("charset="));
        let declared = label.and_then(|label| {
            Encoding::for_label_no_replacement(label.trim_matches(['"', '\'']).as_bytes())
        });
        let encoding = declared.unwrap_or(UTF_8);
        // JSON is UTF-8 (RFC 8259), but some servers label every response as Latin-1 or ASCII.
        let is_mislabeled =
            is_json && encoding == WINDOWS_1252 && str::from_utf8(&self.body).is_ok();
        if is_mislabeled { UTF_8.decode(&self.body) } else { encoding.decode(&self.body) }
    }

    /// Returns how long `Retry-After` asks the client to wait. The caller must limit the wait.
    pub fn retry_after(&self) -> Option<Duration> {
        let text = self.header("retry-after")?.trim();
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Some(Duration::from_secs(text.parse().unwrap_or(u32::MAX).into()));
        }
        let until = httpdate::parse_http_date(text).ok()?;
        // Compare with the server's clock where possible, because ours may differ.
        let now = self.header("date").and_then(|date| httpdate::parse_http_date(date).ok());
        Some(until.duration_since(now.unwrap_or_else(SystemTime::now)).unwrap_or_default())
    }
}

/// The error for a body over [`RESPONSE_BYTES_MAX`].
pub(super) fn too_large(what: &str) -> Failure {
    Failure::permanent(format!(
        "the {what} is larger than {} MiB; download it in a task of kind `run` and save it as an \
         artifact",
        RESPONSE_BYTES_MAX / 1024 / 1024
    ))
}

/// Reads at most one byte more than [`RESPONSE_BYTES_MAX`].
fn read_bounded(decoder: impl Read) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    decoder.take(RESPONSE_BYTES_MAX as u64 + 1).read_to_end(&mut plain)?;
    Ok(plain)
}

/// Whether `body` starts with a zlib header (RFC 1950): method 8, and a multiple of 31.
fn is_zlib(body: &[u8]) -> bool {
    let header = body.first_chunk().copied();
    header.is_some_and(|two| two[0] & 0x0f == 8 && u16::from_be_bytes(two).is_multiple_of(31))
}

/// Converts headers to strings. Values of a repeated header are joined with commas. A value that is
/// not UTF-8 is read as Latin-1, the historical character set of headers.
fn header_strings(headers: &HeaderMap) -> BTreeMap<String, String> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in headers {
        let text = texts.entry(name.as_str().to_owned()).or_default();
        if !text.is_empty() {
            text.push_str(", ");
        }
        match str::from_utf8(value.as_bytes()) {
            Ok(value) => text.push_str(value),
            Err(_) => text.extend(value.as_bytes().iter().copied().map(char::from)),
        }
    }
    texts
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::{DeflateEncoder, GzEncoder, ZlibEncoder};
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    fn response(headers: &[(&'static str, &str)], body: &[u8]) -> Result<Response, Failure> {
        let headers = headers.iter().map(|(name, value)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        });
        let url = "http://a.example".parse().unwrap();
        Response::new(StatusCode::OK, &headers.collect(), body.to_vec(), url).decompress()
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        read_bounded(GzEncoder::new(plain, Compression::fast())).unwrap()
    }

    #[test]
    fn body_is_decoded_by_its_byte_order_mark_or_charset() {
        for (content_type, body, text) in [
            ("application/json;charset=GBK", &b"\xb3\xc9\xb9\xa6"[..], "成功"),
            ("text/plain; a=b; Charset=\"gb2312\"", b"\xd2\xbb", "一"),
            ("text/plain; charset=ISO-8859-1", b"caf\xe9", "café"),
            ("application/json; charset=ISO-8859-1", b"caf\xe9", "café"),
            ("application/json; charset=ISO-8859-1", b"caf\xc3\xa9", "café"),
            ("text/plain; charset=unheard-of", b"caf\xc3\xa9", "café"),
            ("text/plain; charset=GBK", b"\xef\xbb\xbfcaf\xc3\xa9", "café"),
            ("application/json", b"\xff\xfe1\0", "1"),
        ] {
            let response = response(&[("content-type", content_type)], body).unwrap();
            assert_eq!(response.text(), text, "{content_type}");
            assert_eq!(response.violated_charset(), None, "{content_type}");
        }
        assert_eq!(response(&[], b"caf\xe9").unwrap().violated_charset(), Some("UTF-8"));
    }

    #[test]
    fn content_codings_are_removed_in_reverse_order() {
        let (plain, level) = (&b"hello"[..], Compression::fast());
        let zlib = read_bounded(ZlibEncoder::new(plain, level)).unwrap();
        for (coding, body) in [
            ("GZIP", gzip(plain)),
            ("x-gzip", [gzip(b"hel"), gzip(b"lo")].concat()),
            ("deflate, gzip", gzip(&zlib)),
            ("deflate", zlib),
            ("deflate", read_bounded(DeflateEncoder::new(plain, level)).unwrap()),
            ("identity", plain.to_vec()),
            ("UTF-8", plain.to_vec()),
        ] {
            let response = response(&[("content-encoding", coding)], &body).unwrap();
            assert_eq!(response.text(), "hello", "{coding}");
        }
        assert_eq!(response(&[("content-encoding", "gzip")], b"").unwrap().text(), "");
    }

    #[test]
    fn truncated_compressed_body_is_an_error() {
        let plain: Vec<u8> = (0..=255).collect();
        let zlib = read_bounded(ZlibEncoder::new(&plain[..], Compression::fast())).unwrap();
        let raw = read_bounded(DeflateEncoder::new(&plain[..], Compression::fast())).unwrap();
        for (coding, body) in [("gzip", gzip(&plain)), ("deflate", zlib), ("deflate", raw)] {
            let failure = response(&[("content-encoding", coding)], &body[..100]).unwrap_err();
            assert!(failure.message().contains("not valid"), "{failure:?}");
        }
    }

    #[test]
    fn decompression_is_limited_in_size_and_layers() {
        let coding = [("content-encoding", "gzip")];
        let full = gzip(&vec![b'x'; RESPONSE_BYTES_MAX / 64]).repeat(64);
        assert_eq!(response(&coding, &full).unwrap().source().1, RESPONSE_BYTES_MAX);
        let failure = response(&coding, &[full, gzip(b"x")].concat()).unwrap_err();
        assert!(failure.message().contains("decompressed response is larger than 4 MiB"));
        let failure = response(&[("content-encoding", "gzip,gzip,gzip,gzip")], b"x").unwrap_err();
        assert!(failure.message().contains("more than 3"), "{failure:?}");
    }

    #[test]
    fn header_that_is_not_utf8_is_read_as_latin1() {
        let value = HeaderValue::from_bytes(b"caf\xe9").unwrap();
        let headers = HeaderMap::from_iter([(HeaderName::from_static("a"), value)]);
        assert_eq!(header_strings(&headers)["a"], "café");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let date = ("date", "Sun, 06 Nov 1994 08:49:37 GMT");
        for (value, seconds) in [
            ("120", Some(120)),
            ("99999999999999999999999", Some(u32::MAX.into())),
            ("Sun, 06 Nov 1994 08:50:07 GMT", Some(30)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
            ("-1", None),
            ("", None),
            ("soon", None),
        ] {
            let wait = response(&[("retry-after", value), date], b"").unwrap().retry_after();
            assert_eq!(wait, seconds.map(Duration::from_secs), "{value}");
        }
    }
}

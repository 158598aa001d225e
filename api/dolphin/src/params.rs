//! The parameters of a request, from its path, its query and its form.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header;
use axum::http::request::Parts;
use memchr::memmem;
use percent_encoding::percent_decode;

use crate::failure::{Failure, Result};

/// The limits of a body, in MiB and in seconds.
const BODY_MAX: (usize, u64) = (4, 30);
const UPLOAD_MAX: (usize, u64) = (256, 600);

/// Values by name. An empty value counts as absent, because clients send one for each unset field.
pub(crate) type Params = BTreeMap<String, String>;

/// Adds the query and the form to the parameters of the path. As in DolphinScheduler, a body that
/// is no form has no effect, and the values of a repeated name form a list. Also returns the part
/// `file` of an upload.
pub(crate) async fn read(
    of_path: Params,
    (request, is_upload): (&Parts, bool),
    body: Body,
) -> Result<(Params, Option<Bytes>)> {
    let ((mib, seconds), mut file) = (if is_upload { UPLOAD_MAX } else { BODY_MAX }, None);
    let body = tokio::time::timeout(Duration::from_secs(seconds), to_bytes(body, mib << 20)).await;
    let Ok(Ok(body)) = body else {
        let why = format!("the body must have at most {mib} MiB, and arrive within {seconds} s");
        return Err(Failure::bad(why));
    };
    let kind = request.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let kind = kind.unwrap_or_default();
    let mut pairs = encoded(request.uri.query().unwrap_or_default().as_bytes())?;
    match kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/x-www-form-urlencoded" => pairs.extend(encoded(&body)?),
        "multipart/form-data" if !body.is_empty() => {
            for (name, value) in multipart(kind, &body)? {
                if is_upload && name == "file" {
                    file = Some(body.slice_ref(value));
                } else {
                    pairs.push((name, str::from_utf8(value).map_err(|_| not_utf8())?.to_owned()));
                }
            }
        }
        _ => {}
    }
    let mut params = Params::new();
    for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        match params.entry(name) {
            Entry::Vacant(new) => drop(new.insert(value)),
            Entry::Occupied(old) if *old.get() == value => {}
            Entry::Occupied(mut old) => old.get_mut().extend([",", &value]),
        }
    }
    params.extend(of_path);
    Ok((params, file))
}

fn encoded(form: &[u8]) -> Result<Vec<(String, String)>> {
    let pair = |pair: &[u8]| {
        let mut parts = pair.splitn(2, |&byte| byte == b'=');
        Ok((decode(parts.next())?, decode(parts.next())?))
    };
    form.split(|&byte| byte == b'&').map(pair).collect()
}

/// Reads the parts of a form in the format of RFC 7578.
fn multipart<'b>(kind: &str, body: &'b [u8]) -> Result<Vec<(String, &'b [u8])>> {
    let broken = || Failure::bad("the multipart form is incomplete or lacks its boundary");
    let delimiter = format!("\r\n--{}", attribute(kind, "boundary").ok_or_else(broken)?);
    let split = |text: &'b [u8], at: &[u8]| {
        memmem::find(text, at).map(|end| (&text[..end], &text[end + at.len()..])).ok_or_else(broken)
    };
    let delimiter = delimiter.as_bytes();
    let mut rest = match body.strip_prefix(&delimiter[2..]) {
        Some(rest) => rest,
        None => split(body, delimiter)?.1,
    };
    let mut pairs = Vec::new();
    while !rest.starts_with(b"--") {
        let (part, after) = split(rest, delimiter)?;
        let (headers, value) = split(part, b"\r\n\r\n")?;
        let headers = String::from_utf8_lossy(headers);
        let mut lines = headers.lines().filter_map(|line| line.split_once(':'));
        let line = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
        let name = line.and_then(|(_, value)| attribute(value, "name")).ok_or_else(broken)?;
        pairs.push((name.to_owned(), value));
        rest = after;
    }
    Ok(pairs)
}

/// Returns the value of `; name=value` in a header.
fn attribute<'h>(header: &'h str, name: &str) -> Option<&'h str> {
    let mut all = header.split(';').filter_map(|one| one.split_once('='));
    let (_, value) = all.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn not_utf8() -> Failure {
    Failure::bad("the parameters must be encoded in UTF-8")
}

fn decode(text: Option<&[u8]>) -> Result<String> {
    let space = |&byte: &u8| if byte == b'+' { b' ' } else { byte };
    let bytes: Vec<u8> = text.unwrap_or_default().iter().map(space).collect();
    let text = percent_decode(&bytes).decode_utf8();
    text.map(String::from).map_err(|_| not_utf8())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multipart_form_keeps_its_values_and_is_refused_if_it_is_cut_short() {
        let kind = "multipart/form-data; charset=utf-8; Boundary=\"b\"";
        let body = "note\r\n--b\r\ncontent-disposition: form-data; filename=\"x\"; name=file\r\n\
                    Content-Type: text/plain\r\n\r\n日\r\n\r\n--a+%20\r\n--b--";
        let expected = [("file".to_owned(), "日\r\n\r\n--a+%20".as_bytes())];
        assert_eq!(multipart(kind, body.as_bytes()).unwrap(), expected);
        for end in 0..body.len() {
            assert!(multipart(kind, &body.as_bytes()[..end]).is_err(), "{end}");
        }
    }
}

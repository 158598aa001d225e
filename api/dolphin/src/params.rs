//! The parameters of a request, from its path, its query and its form.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header;
use axum::http::request::Parts;
use percent_encoding::percent_decode;

use crate::failure::{Failure, Result};

const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Values by name. An empty value counts as absent, because clients send one for each unset field.
pub(crate) type Params = BTreeMap<String, String>;

/// Adds the query and the form to the parameters of the path. As in DolphinScheduler, a body that
/// is no form has no effect, and the values of a repeated name form a list.
pub(crate) async fn read(of_path: Params, request: &Parts, body: Body) -> Result<Params> {
    let body = tokio::time::timeout(BODY_TIME_MAX, to_bytes(body, BODY_BYTES_MAX)).await;
    let Ok(Ok(body)) = body else {
        return Err(Failure::bad("the body must have at most 4 MiB, and arrive within 30 s"));
    };
    let kind = request.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let kind = kind.unwrap_or_default();
    let mut pairs = encoded(request.uri.query().unwrap_or_default().as_bytes())?;
    match kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/x-www-form-urlencoded" => pairs.extend(encoded(&body)?),
        "multipart/form-data" if !body.is_empty() => pairs.extend(multipart(kind, &body)?),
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
    Ok(params)
}

fn encoded(form: &[u8]) -> Result<Vec<(String, String)>> {
    let pair = |pair: &[u8]| {
        let mut parts = pair.splitn(2, |&byte| byte == b'=');
        Ok((decode(parts.next())?, decode(parts.next())?))
    };
    form.split(|&byte| byte == b'&').map(pair).collect()
}

/// Reads the fields and the text files of a form in the format of RFC 7578.
fn multipart(kind: &str, body: &[u8]) -> Result<Vec<(String, String)>> {
    let broken = || Failure::bad("the multipart form is incomplete or lacks its boundary");
    let delimiter = format!("\r\n--{}", attribute(kind, "boundary").ok_or_else(broken)?);
    let body = format!("\r\n{}", str::from_utf8(body).map_err(|_| not_utf8())?);
    let mut pairs = Vec::new();
    for part in body.split(&delimiter).skip(1) {
        if part.starts_with("--") {
            return Ok(pairs);
        }
        let (headers, value) = part.split_once("\r\n\r\n").ok_or_else(broken)?;
        let mut lines = headers.lines().filter_map(|line| line.split_once(':'));
        let line = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
        let name = line.and_then(|(_, value)| attribute(value, "name")).ok_or_else(broken)?;
        pairs.push((name.to_owned(), value.to_owned()));
    }
    Err(broken())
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
        let expected = [("file".to_owned(), "日\r\n\r\n--a+%20".to_owned())];
        assert_eq!(multipart(kind, body.as_bytes()).unwrap(), expected);
        for end in 0..body.len() {
            assert!(multipart(kind, &body.as_bytes()[..end]).is_err(), "{end}");
        }
    }
}

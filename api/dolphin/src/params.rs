//! The parameters of a request, from its path, its query and its form.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header;
use axum::http::request::Parts;
use percent_encoding::percent_decode;

use crate::failure::{Failure, Result};

const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
const FORM: &str = "application/x-www-form-urlencoded";

/// Values by name. An empty value counts as absent, because clients send one for each unset field.
pub(crate) type Params = BTreeMap<String, String>;

/// Adds the query and the form to the parameters of the path. Refuses names that are not `known`.
pub(crate) async fn read(
    mut params: Params,
    known: &str,
    request: &Parts,
    body: Body,
) -> Result<Params> {
    let body = tokio::time::timeout(BODY_TIME_MAX, to_bytes(body, BODY_BYTES_MAX)).await;
    let Ok(Ok(body)) = body else {
        return Err(Failure::bad("the body must have at most 4 MiB, and arrive within 30 s"));
    };
    let kind = request.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let form = match body.trim_ascii() {
        b"" | b"{}" => &[][..],
        _ if kind.is_some_and(|kind| kind.to_ascii_lowercase().starts_with(FORM)) => &body[..],
        _ => return Err(Failure::bad(format!("send the parameters in the query or as {FORM}"))),
    };
    let query = request.uri.query().unwrap_or_default().as_bytes();
    for pair in [query, form].into_iter().flat_map(|all| all.split(|&byte| byte == b'&')) {
        let mut parts = pair.splitn(2, |&byte| byte == b'=');
        let (name, value) = (decode(parts.next())?, decode(parts.next())?);
        // `_t` only defeats caches.
        if value.is_empty() || name == "_t" {
            continue;
        }
        if !params.contains_key(&name) && !known.split_whitespace().any(|one| one == name) {
            return Err(Failure::bad(format!(
                "the parameter `{name:.60}` is not supported; this route takes: {}",
                if known.is_empty() { "nothing" } else { known }
            )));
        }
        if params.get(&name).is_some_and(|other| *other != value) {
            return Err(Failure::bad(format!("{name} has two different values")));
        }
        params.insert(name, value);
    }
    Ok(params)
}

fn decode(text: Option<&[u8]>) -> Result<String> {
    let space = |&byte: &u8| if byte == b'+' { b' ' } else { byte };
    let bytes: Vec<u8> = text.unwrap_or_default().iter().map(space).collect();
    let text = percent_decode(&bytes).decode_utf8();
    text.map(String::from).map_err(|_| Failure::bad("the parameters must be encoded in UTF-8"))
}

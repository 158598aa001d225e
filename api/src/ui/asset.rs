//! Static assets, embedded in the binary.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use xxhash_rust::xxh3::xxh3_64;

use super::dress::Drawn;
use crate::error::{Code, Failure};

const JS: &str = "text/javascript; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";

/// The name, media type and contents of each asset.
const ASSETS: [(&str, &str, &str); 10] = [
    ("style.css", CSS, include_str!("../../ui/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("../../ui/icon.svg")),
    ("live.js", JS, include_str!("../../ui/live.js")),
    ("keys.js", JS, include_str!("../../ui/keys.js")),
    ("stream.js", JS, include_str!("../../ui/stream.js")),
    ("picture.js", JS, include_str!("../../ui/picture.js")),
    ("log.js", JS, include_str!("../../ui/log.js")),
    ("editor.js", JS, include_str!("../../ui/editor.js")),
    ("docs.js", JS, include_str!("../../ui/docs.js")),
    ("docs.css", CSS, include_str!("../../ui/docs.css")),
];

/// For responses that are the same for all users: browsers cache them but always revalidate.
pub(super) const KEPT: (HeaderName, &str) = (header::CACHE_CONTROL, "no-cache");

/// One entity tag for all assets.
static TAG: LazyLock<String> = LazyLock::new(|| {
    let all: String = ASSETS.iter().map(|asset| asset.2).collect();
    format!("\"{:016x}\"", xxh3_64(all.as_bytes()))
});

/// `GET /assets/{name}`. Browsers revalidate on every use, so an upgrade takes effect immediately.
/// An unchanged asset costs only a 304 response.
pub(super) async fn get(Path(name): Path<String>, headers: HeaderMap) -> Drawn {
    let found = ASSETS.iter().find(|asset| asset.0 == name);
    let Some(&(_, media, text)) = found else {
        return Err(Failure::new(Code::NoSuchRoute, format!("/assets/{name} not found")).into());
    };
    let response_headers = [(header::ETAG, TAG.as_str()), (header::CONTENT_TYPE, media), KEPT];
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| *tag == **TAG);
    let response: Response =
        if is_known { StatusCode::NOT_MODIFIED.into_response() } else { text.into_response() };
    Ok((response_headers, response).into_response())
}

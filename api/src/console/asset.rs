//! Static assets, embedded in the binary.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_wire::error::Code;
use xxhash_rust::xxh3::xxh3_64;

use super::render::PageResult;
use crate::server::error::ApiError;

const JS: &str = "text/javascript; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// Embeds a file of `api/ui/assets` or `api/ui/editor`.
macro_rules! asset {
    ($media:expr, $name:literal) => {
        ($name, $media, include_str!(concat!("../../ui/assets/", $name)))
    };
    ($media:expr, editor, $name:literal) => {
        (concat!("editor/", $name), $media, include_str!(concat!("../../ui/editor/", $name)))
    };
}

/// The name, media type and contents of each asset.
const ASSETS: &[(&str, &str, &str)] = &[
    asset!(CSS, "style.css"),
    asset!("image/svg+xml", "icon.svg"),
    ("language.mjs", JS, include_str!("../../ui/language.mjs")),
    ("messages/zh-CN.json", "application/json", crate::language::CHINESE),
    asset!(JS, "live.js"),
    asset!(JS, "keys.js"),
    asset!(JS, "stream.js"),
    asset!(JS, "picture.js"),
    asset!(JS, "groups.js"),
    asset!(JS, "log.js"),
    asset!(JS, "bulk.js"),
    asset!(JS, "paste.js"),
    asset!(JS, "repair.js"),
    asset!(JS, "docs.js"),
    asset!(CSS, "docs.css"),
    asset!(CSS, editor, "canvas.css"),
    asset!(JS, editor, "canvas.js"),
    asset!(JS, editor, "compare.js"),
    asset!(JS, editor, "complete.js"),
    asset!(JS, editor, "document.js"),
    asset!(JS, editor, "dom.js"),
    asset!(CSS, editor, "editor.css"),
    asset!(JS, editor, "fields.js"),
    asset!(JS, editor, "form.js"),
    asset!(JS, editor, "format.js"),
    asset!(JS, editor, "gestures.js"),
    asset!(JS, editor, "graph.js"),
    asset!(JS, editor, "layout.js"),
    asset!(JS, editor, "main.js"),
    asset!(JS, editor, "model.js"),
    asset!(JS, editor, "operations.js"),
    asset!(JS, editor, "palette.js"),
    asset!(JS, editor, "patch.js"),
    asset!(JS, editor, "references.js"),
    asset!(JS, editor, "save.js"),
    asset!(JS, editor, "schema.js"),
    asset!(JS, editor, "source.js"),
    asset!(JS, editor, "tables.js"),
    asset!(JS, editor, "text.js"),
    asset!(TEXT, editor, "vendor-licenses.txt"),
    asset!(JS, editor, "vendor.js"),
    asset!(JS, editor, "viewport.js"),
];

/// For responses that are the same for all users: browsers cache them but always revalidate.
pub(crate) const KEPT: (HeaderName, &str) = (header::CACHE_CONTROL, "no-cache");

/// One entity tag for all assets.
static TAG: LazyLock<String> = LazyLock::new(|| {
    let all: String = ASSETS.iter().map(|asset| asset.2).collect();
    format!("\"{:016x}\"", xxh3_64(all.as_bytes()))
});

/// `GET /assets/{*name}`. Browsers revalidate on every use, so an upgrade takes effect immediately.
/// An unchanged asset costs only a 304 response.
pub(crate) async fn get(Path(name): Path<String>, headers: HeaderMap) -> PageResult {
    let found = ASSETS.iter().find(|asset| asset.0 == name);
    let Some(&(_, media, text)) = found else {
        return Err(ApiError::new(Code::NoSuchRoute, format!("/assets/{name} not found")).into());
    };
    let response_headers = [(header::ETAG, TAG.as_str()), (header::CONTENT_TYPE, media), KEPT];
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| *tag == **TAG);
    let response: Response =
        if is_known { StatusCode::NOT_MODIFIED.into_response() } else { text.into_response() };
    Ok((response_headers, response).into_response())
}

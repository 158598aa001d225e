//! The API reference page. Swagger UI is embedded in the binary from a crate, so the page loads no
//! external resources.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use askama::Template;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_wire::error::Code;
use serde::Deserialize;
use utoipa_swagger_ui_vendored::SWAGGER_UI_VENDORED as ARCHIVE;

use crate::console::asset::KEPT;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::server::error::ApiError;
use crate::v1::OPENAPI;

/// The console's content security policy, relaxed for Swagger UI's inline styles and images.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
                      object-src 'none'; base-uri 'none'; frame-ancestors 'none'";

/// The files that the page needs from the Swagger UI zip archive.
const FILES: [(&str, &str); 2] = [
    ("swagger-ui.css", "text/css; charset=utf-8"),
    ("swagger-ui-bundle.js", "text/javascript; charset=utf-8"),
];

#[derive(Template)]
#[template(path = "docs.html")]
struct DocsPage<'a> {
    theme: &'a str,
    /// The fallback for browsers without JavaScript.
    routes: &'a [Route],
}

/// An API operation.
#[derive(Debug)]
struct Route {
    method: String,
    path: String,
    summary: String,
}

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(routes);

/// Lists all operations of the OpenAPI document, sorted by path.
fn routes() -> Vec<Route> {
    let described: OpenApi = serde_json::from_str(OPENAPI).expect("a test checks that it parses");
    let of_path = |(path, operations): (String, BTreeMap<String, Operation>)| {
        operations.into_iter().map(move |(method, Operation { summary })| {
            let (method, path) = (method.to_uppercase(), path.clone());
            Route { method, path, summary }
        })
    };
    described.paths.into_iter().flat_map(of_path).collect()
}

/// The part of the OpenAPI document that this page reads.
#[derive(Deserialize)]
struct OpenApi {
    paths: BTreeMap<String, BTreeMap<String, Operation>>,
}

#[derive(Deserialize)]
struct Operation {
    summary: String,
}

/// `GET /docs`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let page = render(&DocsPage { theme: context.theme.unwrap_or_default(), routes: &ROUTES })?;
    Ok(([(header::CONTENT_SECURITY_POLICY, POLICY)], page).into_response())
}

/// `GET /docs/{name}`.
pub(crate) async fn file(Path(name): Path<String>, headers: HeaderMap) -> PageResult {
    let known = FILES.iter().find(|file| file.0 == name);
    let Some((media, packed)) = known.and_then(|file| Some((file.1, ZipEntry::find(file.0)?)))
    else {
        return Err(ApiError::new(Code::NoSuchRoute, format!("/docs/{name} not found")).into());
    };
    let tag = format!("\"{:08x}\"", packed.checksum);
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|known| *known == *tag);
    let response_headers = [(header::ETAG, tag.as_str()), (header::CONTENT_TYPE, media), KEPT];
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, response_headers).into_response());
    }
    // Only browsers request these files, and every browser accepts gzip.
    Ok((response_headers, [(header::CONTENT_ENCODING, "gzip")], packed.gzip()).into_response())
}

/// A compressed file in the zip archive.
#[derive(Clone, Copy, Debug)]
struct ZipEntry {
    /// CRC-32 of the file.
    checksum: u32,
    /// The uncompressed size.
    size: u32,
    deflated: &'static [u8],
}

impl ZipEntry {
    /// Finds a file of the `dist` folder in the archive's central directory.
    fn find(name: &str) -> Option<Self> {
        const ENTRY: [u8; 4] = *b"PK\x01\x02";
        const DEFLATED: u16 = 8;
        let end = ARCHIVE.windows(4).rposition(|four| four == b"PK\x05\x06")?;
        let mut entry = read_u32(end + 16)? as usize;
        while ARCHIVE.get(entry..entry + 4)? == ENTRY {
            let length = usize::from(read_u16(entry + 28)?);
            let path = ARCHIVE.get(entry + 46..entry + 46 + length)?;
            let is_match =
                path.strip_suffix(name.as_bytes()).is_some_and(|rest| rest.ends_with(b"/dist/"));
            if is_match && read_u16(entry + 10)? == DEFLATED {
                let local = read_u32(entry + 42)? as usize;
                let begin = local
                    + 30
                    + usize::from(read_u16(local + 26)?)
                    + usize::from(read_u16(local + 28)?);
                let deflated = ARCHIVE.get(begin..begin + read_u32(entry + 20)? as usize)?;
                return Some(Self {
                    checksum: read_u32(entry + 16)?,
                    size: read_u32(entry + 24)?,
                    deflated,
                });
            }
            entry += 46
                + length
                + usize::from(read_u16(entry + 30)?)
                + usize::from(read_u16(entry + 32)?);
        }
        None
    }

    /// Adds a gzip header and trailer. Zip and gzip both use DEFLATE, so the data is unchanged.
    fn gzip(self) -> Vec<u8> {
        const HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
        let (checksum, size) = (self.checksum.to_le_bytes(), self.size.to_le_bytes());
        [&HEAD[..], self.deflated, &checksum, &size].concat()
    }
}

fn read_u16(at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*ARCHIVE.get(at..)?.first_chunk()?))
}

fn read_u32(at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*ARCHIVE.get(at..)?.first_chunk()?))
}

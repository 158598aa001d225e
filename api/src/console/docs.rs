//! The description of the API for people: Swagger UI, which comes with a crate and is a part of the
//! binary, so nothing is loaded from elsewhere.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use askama::Template;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_wire::error::Code;
use serde::Deserialize;
use utoipa_swagger_ui_vendored::SWAGGER_UI_VENDORED as ARCHIVE;

use super::asset::KEPT;
use super::dress::{Drawn, draw};
use super::visit::Visit;
use crate::server::error::Failure;
use crate::v1::OPENAPI;

/// It writes its own styles and has its pictures within them; otherwise as for every page.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
                      object-src 'none'; base-uri 'none'; frame-ancestors 'none'";

/// What the page needs of the archive.
const FILES: [(&str, &str); 2] = [
    ("swagger-ui.css", "text/css; charset=utf-8"),
    ("swagger-ui-bundle.js", "text/javascript; charset=utf-8"),
];

#[derive(Template)]
#[template(path = "docs.html")]
struct DocsPage<'a> {
    theme: &'a str,
    /// For those without scripts.
    routes: &'a [Route],
}

/// What can be asked.
#[derive(Debug)]
struct Route {
    method: String,
    path: String,
    summary: String,
}

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(routes);

/// All that the description has, by path.
fn routes() -> Vec<Route> {
    let described: Described = serde_json::from_str(OPENAPI).expect("a test checks that it parses");
    let of_path = |(path, asked): (String, BTreeMap<String, Operation>)| {
        asked.into_iter().map(move |(method, Operation { summary })| {
            let (method, path) = (method.to_uppercase(), path.clone());
            Route { method, path, summary }
        })
    };
    described.paths.into_iter().flat_map(of_path).collect()
}

/// What is read of the description.
#[derive(Deserialize)]
struct Described {
    paths: BTreeMap<String, BTreeMap<String, Operation>>,
}

#[derive(Deserialize)]
struct Operation {
    summary: String,
}

/// `GET /docs`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let page = draw(&DocsPage { theme: visit.theme.unwrap_or_default(), routes: &ROUTES })?;
    Ok(([(header::CONTENT_SECURITY_POLICY, POLICY)], page).into_response())
}

/// `GET /docs/{name}`.
pub(super) async fn file(Path(name): Path<String>, headers: HeaderMap) -> Drawn {
    let known = FILES.iter().find(|file| file.0 == name);
    let Some((media, packed)) = known.and_then(|file| Some((file.1, Packed::find(file.0)?))) else {
        return Err(Failure::new(Code::NoSuchRoute, format!("/docs/{name} not found")).into());
    };
    let tag = format!("\"{:08x}\"", packed.checksum);
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|known| *known == *tag);
    let told = [(header::ETAG, tag.as_str()), (header::CONTENT_TYPE, media), KEPT];
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, told).into_response());
    }
    // Every browser takes it so, and nobody else asks for it.
    Ok((told, [(header::CONTENT_ENCODING, "gzip")], packed.gzip()).into_response())
}

/// A file of the archive as it lies there.
#[derive(Clone, Copy, Debug)]
struct Packed {
    /// CRC-32 of the file.
    checksum: u32,
    /// Its size, unpacked.
    size: u32,
    deflated: &'static [u8],
}

impl Packed {
    /// Looks a file up by its name, in whichever folder it is, among the entries that stand at the
    /// end of the archive.
    fn find(name: &str) -> Option<Self> {
        const ENTRY: [u8; 4] = *b"PK\x01\x02";
        const DEFLATED: u16 = 8;
        let end = ARCHIVE.windows(4).rposition(|four| four == b"PK\x05\x06")?;
        let mut entry = number(end + 16)? as usize;
        while ARCHIVE.get(entry..entry + 4)? == ENTRY {
            let length = usize::from(short(entry + 28)?);
            let path = ARCHIVE.get(entry + 46..entry + 46 + length)?;
            let is_it =
                path.strip_suffix(name.as_bytes()).is_some_and(|rest| rest.ends_with(b"/dist/"));
            if is_it && short(entry + 10)? == DEFLATED {
                let local = number(entry + 42)? as usize;
                let begin =
                    local + 30 + usize::from(short(local + 26)?) + usize::from(short(local + 28)?);
                let deflated = ARCHIVE.get(begin..begin + number(entry + 20)? as usize)?;
                return Some(Self {
                    checksum: number(entry + 16)?,
                    size: number(entry + 24)?,
                    deflated,
                });
            }
            entry +=
                46 + length + usize::from(short(entry + 30)?) + usize::from(short(entry + 32)?);
        }
        None
    }

    /// The same with another frame: archives and gzip pack alike.
    fn gzip(self) -> Vec<u8> {
        const HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
        let (checksum, size) = (self.checksum.to_le_bytes(), self.size.to_le_bytes());
        [&HEAD[..], self.deflated, &checksum, &size].concat()
    }
}

fn short(at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*ARCHIVE.get(at..)?.first_chunk()?))
}

fn number(at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*ARCHIVE.get(at..)?.first_chunk()?))
}

//! Lists the keys of a bucket, page by page.
//!
//! `object_store` fails a whole listing for one key with `//`, and cannot tell the folder marker
//! `in/done/` from the file `in/done`. It also ends after the first page, without an error, on a
//! service that has only the older call. Such a service either ignores `list-type=2` or refuses it.

use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::Endpoint;
use super::transport::{Transport, explain, is_not_implemented};
use crate::http::failure::Failure;

/// Sends the list requests of one bucket.
#[derive(Clone, Debug)]
pub(super) struct Lister {
    pub(super) endpoint: Endpoint,
    pub(super) transport: Transport,
    pub(super) keys: AwsCredentialProvider,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Page {
    /// Some services leave it out on the last page.
    #[serde(default)]
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
    #[serde(default)]
    pub(super) contents: Vec<Object>,
    #[serde(default)]
    pub(super) common_prefixes: Vec<Folder>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub(super) key: String,
    pub(super) size: u64,
    pub(super) last_modified: String,
    #[serde(default)]
    pub(super) e_tag: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Folder {
    pub(super) prefix: String,
}

/// Where the next page begins.
enum Position {
    Start,
    Token(String),
    After(String),
    End,
}

/// A listing in progress.
pub(super) struct Listing {
    lister: Lister,
    query: String,
    /// Whether the service has only `ListObjects`, which pages by `marker`.
    is_old: bool,
    position: Position,
}

impl Lister {
    /// Begins to list the keys with a prefix. A shallow listing has folders for the deeper keys.
    pub(super) fn list(&self, prefix: &str, is_shallow: bool) -> Listing {
        let delimiter = if is_shallow { parameter("delimiter", "/") } else { String::new() };
        let query = format!("encoding-type=url{}{delimiter}", parameter("prefix", prefix));
        Listing { lister: self.clone(), query, is_old: false, position: Position::Start }
    }
}

impl Listing {
    /// Returns the next page, or `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Page>, Failure> {
        let page = match (self.fetch().await, &self.position) {
            (Err(failure), Position::Start) if is_not_implemented(&failure) => {
                self.is_old = true;
                self.fetch().await?
            }
            (result, _) => result?,
        };
        let Some(page) = page else { return Ok(None) };
        let keys = page.contents.last().map(|object| &object.key);
        let last = keys.max(page.common_prefixes.last().map(|folder| &folder.prefix));
        let has_advanced =
            |last: &&String| !matches!(&self.position, Position::After(key) if key >= *last);
        self.position = match (&page.next_continuation_token, last.filter(has_advanced)) {
            _ if !page.is_truncated => Position::End,
            (Some(token), _) => Position::Token(token.clone()),
            (None, Some(last)) => Position::After(last.clone()),
            (None, None) => {
                let service = &self.lister.transport;
                return Err(Failure::permanent(format!(
                    "{service:?} does not continue its listing"
                )));
            }
        };
        self.is_old |= matches!(self.position, Position::After(_));
        Ok(Some(page))
    }

    /// Leaves out the keys up to `key`, which must lie beyond the last page.
    pub(super) fn skip_to(&mut self, key: String) {
        if !self.is_complete() {
            self.position = Position::After(key);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.position, Position::End)
    }

    async fn fetch(&self) -> Result<Option<Page>, Failure> {
        let Lister { endpoint, transport, keys } = &self.lister;
        let (version, after) =
            if self.is_old { ("", "marker") } else { ("list-type=2&", "start-after") };
        let position = match &self.position {
            Position::Start => String::new(),
            Position::Token(token) => parameter("continuation-token", token),
            Position::After(key) => parameter(after, key),
            Position::End => return Ok(None),
        };
        let request =
            hyper::Request::get(format!("{}?{version}{}{position}", endpoint.url, self.query));
        let mut request = request.body(HttpRequestBody::empty()).map_err(explain)?;
        let keys = keys.get_credential().await.map_err(explain)?;
        let signer = AwsAuthorizer::new(&keys, "s3", &endpoint.region);
        signer.try_authorize(&mut request, None).map_err(explain)?;
        let body = Box::pin(transport.send(request)).await?.into_body();
        // Every field is optional, so any other document would be an empty list.
        let is_listing = String::from_utf8_lossy(&body).contains("<ListBucketResult");
        let page = quick_xml::de::from_reader(&body[..]).ok().filter(|_| is_listing);
        let mut page: Page = page.ok_or_else(|| {
            Failure::permanent(format!("{transport:?} sent no S3 listing; check the endpoint"))
        })?;
        page.is_truncated |= page.next_continuation_token.as_ref().is_some_and(|it| !it.is_empty());
        if page.encoding_type.as_deref() == Some("url") {
            let folders = page.common_prefixes.iter_mut().map(|folder| &mut folder.prefix);
            for key in page.contents.iter_mut().map(|object| &mut object.key).chain(folders) {
                *key = percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
            }
        }
        Ok(Some(page))
    }
}

fn parameter(name: &str, value: &str) -> String {
    format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
}

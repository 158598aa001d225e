//! Parses the URLs of stores and the endpoints of S3 services. Errors omit the text, which may
//! hold a password.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use object_store::path::Path;
use url::Url;

/// S3 limits a key to 1,024 bytes, and Quorate's own names need some of them.
const PREFIX_BYTES_MAX: usize = 800;

/// The root of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreUrl {
    S3 { bucket: String, prefix: String },
    Directory(PathBuf),
}

impl FromStr for StoreUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains(['?', '#']) {
            return Err(
                "the URL must not have a query or a fragment; use --object-store-endpoint \
                        and --object-store-region"
                    .to_owned(),
            );
        }
        if text.starts_with("s3://") {
            let (bucket, prefix) = split(text)?;
            let prefix = Path::parse(prefix).ok().filter(|_| prefix.len() <= PREFIX_BYTES_MAX);
            let prefix = prefix.ok_or_else(|| {
                format!(
                    "the prefix must fit in {PREFIX_BYTES_MAX} bytes, without `//`, `.` or `..`"
                )
            })?;
            return Ok(Self::S3 { bucket: bucket.to_owned(), prefix: prefix.into() });
        }
        let url = Url::parse(text).ok().filter(|_| text.starts_with("file:///"));
        let path = url.and_then(|url| url.to_file_path().ok()).filter(|it| it.parent().is_some());
        let expected = || "expected s3://BUCKET/PREFIX or file:///DIRECTORY".to_owned();
        path.map(|path| Self::Directory(path.components().collect())).ok_or_else(expected)
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            Self::Directory(path) => write!(f, "file://{}", path.display()),
        }
    }
}

/// Splits `s3://BUCKET/REST`.
pub(super) fn split(text: &str) -> Result<(&str, &str), String> {
    let rest = text.strip_prefix("s3://").ok_or("the path must start with s3://")?;
    let (bucket, rest) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_name(bucket, "-._") {
        return Err("the bucket name may have only letters, digits, `-`, `.` and `_`".to_owned());
    }
    Ok((bucket, rest))
}

fn is_name(text: &str, marks: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
}

/// An S3 service.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub(super) url: Url,
    pub(super) region: String,
}

impl Endpoint {
    /// Without a URL, the service is Amazon S3.
    pub fn new(url: Option<&str>, region: Option<&str>) -> Result<Self, String> {
        let region = region.unwrap_or("us-east-1").to_owned();
        // The region becomes a part of the host name.
        if !is_name(&region, "-_") {
            return Err("the region is invalid; expected a name such as eu-west-1".to_owned());
        }
        let amazon = format!("https://s3.{region}.amazonaws.com");
        let url = crate::http::address(url.unwrap_or(&amazon)).ok();
        let url = url.filter(|url| url.query().is_none() && url.fragment().is_none()).ok_or(
            "the endpoint is invalid; expected a URL such as https://minio.example.com:9000, \
             without a password or a query",
        )?;
        Ok(Self { url, region })
    }

    pub(super) fn base(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }
}

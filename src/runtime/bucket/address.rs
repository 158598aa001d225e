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

/// In an endpoint, the place of the bucket's name in the host name.
const BUCKET_HOST: &str = "://{bucket}.";

/// The domains of Aliyun OSS, Tencent COS and Huawei OBS, which need the bucket in the host name.
const VIRTUAL_HOSTS: [&str; 3] = [".aliyuncs.com", ".myqcloud.com", ".myhuaweicloud.com"];

/// A bucket of an S3 service.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The bucket's name is in the host name or in the path.
    pub(super) url: Url,
    pub(super) region: String,
}

impl Endpoint {
    /// Without a URL, the service is Amazon S3.
    pub fn new(url: Option<&str>, region: Option<&str>, bucket: &str) -> Result<Self, String> {
        let region = region.unwrap_or("us-east-1").to_owned();
        // The region becomes a part of the host name.
        if !is_name(&region, "-_") {
            return Err("the region is invalid; expected a name such as eu-west-1".to_owned());
        }
        let country = if region.starts_with("cn-") { ".cn" } else { "" };
        let amazon = format!("https://s3.{region}.amazonaws.com{country}");
        let text = url.unwrap_or(&amazon);
        let url = crate::http::address(&text.replacen(BUCKET_HOST, "://", 1)).ok();
        let mut url = url.filter(|url| url.query().is_none() && url.fragment().is_none()).ok_or(
            "the endpoint is invalid; expected a URL such as https://minio.example.com:9000, \
             without a password or a query",
        )?;
        let host = url.host_str().unwrap_or_default().to_owned();
        let needs_host = VIRTUAL_HOSTS.iter().any(|domain| host.ends_with(domain));
        if needs_host && host.starts_with(&format!("{bucket}.")) {
            // The consoles of these services show the bucket's own host name.
        } else if needs_host || text.contains(BUCKET_HOST) {
            url.set_host(Some(&format!("{bucket}.{host}")))
                .map_err(|_| "an endpoint with {bucket} needs a host name, not an IP address")?;
        } else {
            url.set_path(&format!("{}/{bucket}", url.path().trim_end_matches('/')));
        }
        Ok(Self { url, region })
    }

    pub(super) fn base(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_goes_where_the_service_needs_it() {
        let base = |url, region| Endpoint::new(url, region, "lake").map(|it| it.base().to_owned());
        assert_eq!(base(None, None).unwrap(), "https://s3.us-east-1.amazonaws.com/lake");
        assert_eq!(
            base(None, Some("cn-north-1")).unwrap(),
            "https://s3.cn-north-1.amazonaws.com.cn/lake"
        );
        for (given, expected) in [
            ("http://minio:9000/s3/", "http://minio:9000/s3/lake"),
            ("http://{bucket}.minio:9000", "http://lake.minio:9000"),
            ("https://oss-cn-beijing.aliyuncs.com", "https://lake.oss-cn-beijing.aliyuncs.com"),
            (
                "https://lake.cos.ap-beijing.myqcloud.com",
                "https://lake.cos.ap-beijing.myqcloud.com",
            ),
            (
                "https://obs.cn-north-4.myhuaweicloud.com",
                "https://lake.obs.cn-north-4.myhuaweicloud.com",
            ),
        ] {
            assert_eq!(base(Some(given), None).unwrap(), expected);
        }
        assert!(base(Some("http://{bucket}.127.0.0.1"), None).is_err());
    }
}

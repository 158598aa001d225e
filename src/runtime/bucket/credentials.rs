//! Access keys. They come only from where the user put them: never from the environment, a home
//! directory or a metadata service.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

use super::transport::Cause;
use super::web_identity::{Sts, WebIdentity};
use crate::http::failure::Failure;
use crate::text_file;

const NAMES: [&str; 6] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "aws_session_token",
    "web_identity_token_file",
    "role_arn",
    "sts_endpoint",
];

/// A file of `NAME=VALUE` lines. It is read for every request, so new keys need no restart.
#[derive(Debug)]
pub(super) struct KeyFile(pub(super) PathBuf, pub(super) Sts);

/// The content of a [`KeyFile`].
pub(super) enum Keys {
    Fixed(AwsCredential),
    WebIdentity(WebIdentity),
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.0.clone();
        let keys = match tokio::task::spawn_blocking(move || read(&path)).await? {
            Ok(Keys::Fixed(keys)) => Ok(Arc::new(keys)),
            Ok(Keys::WebIdentity(identity)) => self.1.keys(identity).await,
            Err(reason) => Err(Failure::permanent(reason)),
        };
        keys.map_err(|failure| object_store::Error::Generic {
            store: "S3",
            source: Box::new(Cause(failure)),
        })
    }
}

/// Returns what to hide from tasks so that they cannot read the token that a key file names.
pub fn token_file_of(path: &Path) -> Option<PathBuf> {
    match read(path).ok()? {
        Keys::Fixed(_) => None,
        Keys::WebIdentity(identity) => Some(text_file::volume_of(&identity.token_file)),
    }
}

pub(super) fn read(path: &Path) -> Result<Keys, String> {
    let load = || {
        let about = path.metadata().map_err(|error| error.to_string())?;
        if !about.is_file() {
            return Err("it is not a regular file".to_owned());
        }
        let keys = parse(&text_file::read(path).map_err(|error| error.to_string())?);
        // Kubernetes and systemd provide secrets with mode 0440.
        let is_exposed = about.mode() & 0o077 != 0 && about.mode() & 0o777 != 0o440;
        if is_exposed && !matches!(keys, Ok(Keys::WebIdentity(_))) {
            return Err("other users can access it; run `chmod 600` on it".to_owned());
        }
        keys
    };
    load().map_err(|reason| format!("cannot read the keys in {}: {reason}", path.display()))
}

fn parse(text: &str) -> Result<Keys, String> {
    let mut found = [None; NAMES.len()];
    for (name, value) in text.split(['\n', '\r']).filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ").trim();
        let Some(at) = NAMES.iter().position(|it| it.eq_ignore_ascii_case(name)) else { continue };
        let value = [" #", " ;"].iter().fold(value.trim(), |value, comment| {
            value.split_once(comment).map_or(value, |(before, _)| before.trim_end())
        });
        let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
        // Only the keys count in a file that has them, so its other profiles may name roles.
        let value = unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value);
        if found[at].replace(value).is_some() && at < 4 {
            return Err(format!("{} is set twice; keep only one profile", NAMES[at]));
        }
    }
    let required = |at: usize| found[at].ok_or_else(|| format!("add a line `{} = ...`", NAMES[at]));
    match found {
        [None, None, None, Some(file), _, sts] => {
            WebIdentity::new(file, required(4)?, sts).map(Keys::WebIdentity)
        }
        [_, _, token, ..] => checked(required(0)?, required(1)?, token).map(Keys::Fixed),
    }
}

/// Trims the keys, and refuses those that cannot be sent in a header.
pub(super) fn checked(id: &str, key: &str, token: Option<&str>) -> Result<AwsCredential, String> {
    let check = |what: &str, text: &str| match text.trim() {
        text if !text.is_empty() && text.chars().all(|c| matches!(c, ' '..='~')) => {
            Ok(text.to_owned())
        }
        _ => Err(format!("the {what} is empty, or is not one line of ASCII text")),
    };
    let token = token.filter(|token| !token.is_empty());
    Ok(AwsCredential {
        key_id: check("access key ID", id)?,
        secret_key: check("secret access key", key)?,
        token: token.map(|token| check("session token", token)).transpose()?,
    })
}

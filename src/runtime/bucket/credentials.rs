//! Access keys. They come only from where the user put them: never from the environment, a home
//! directory or a metadata service.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

use super::transport::Cause;
use crate::http::failure::Failure;
use crate::text_file;

const NAMES: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];

/// A file of `NAME=VALUE` lines. It is read for every request, so new keys need no restart.
#[derive(Debug)]
pub(super) struct KeyFile(pub(super) PathBuf);

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.0.clone();
        tokio::task::spawn_blocking(move || read(&path)).await?.map(Arc::new).map_err(|reason| {
            let source = Box::new(Cause(Failure::permanent(reason)));
            object_store::Error::Generic { store: "S3", source }
        })
    }
}

pub(super) fn read(path: &Path) -> Result<AwsCredential, String> {
    let load = || {
        let about = path.metadata().map_err(|error| error.to_string())?;
        if !about.is_file() {
            return Err("it is not a regular file".to_owned());
        }
        // Kubernetes and systemd provide secrets with mode 0440.
        if about.mode() & 0o077 != 0 && about.mode() & 0o777 != 0o440 {
            return Err("other users can access it; run `chmod 600` on it".to_owned());
        }
        parse(&text_file::read(path).map_err(|error| error.to_string())?)
    };
    load().map_err(|reason| format!("cannot read the keys in {}: {reason}", path.display()))
}

fn parse(text: &str) -> Result<AwsCredential, String> {
    let mut found = [None; 3];
    for (name, value) in text.split(['\n', '\r']).filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ").trim();
        let Some(at) = NAMES.iter().position(|it| it.eq_ignore_ascii_case(name)) else { continue };
        let value = [" #", " ;"].iter().fold(value.trim(), |value, comment| {
            value.split_once(comment).map_or(value, |(before, _)| before.trim_end())
        });
        let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
        if found[at].replace(unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value)).is_some() {
            return Err(format!("{} is set twice; keep only one profile", NAMES[at]));
        }
    }
    let required = |at: usize| found[at].ok_or_else(|| format!("add a line `{} = ...`", NAMES[at]));
    checked(required(0)?, required(1)?, found[2])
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

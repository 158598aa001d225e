//! The file of `quorate server --vault`.

use std::path::{Path, PathBuf};

use quorate_runtime::http::address;
use quorate_runtime::text_file;
use serde::Deserialize;
use url::Url;

use crate::provider_file;

/// The settings for Vault. They hold no credential, only the paths of files that do.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VaultConfig {
    address: String,
    /// A namespace of Vault Enterprise, which is unrelated to those of Quorate.
    pub(super) namespace: Option<String>,
    /// A PEM file with the CA of the server, to trust instead of the system's.
    pub(super) ca_cert: Option<String>,
    /// Allows `http://` to another machine.
    #[serde(default)]
    insecure: bool,
    token_file: Option<PathBuf>,
    approle: Option<AppRole>,
    jwt: Option<Jwt>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AppRole {
    pub(super) role_id: String,
    pub(super) secret_id_file: PathBuf,
    pub(super) mount: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Jwt {
    pub(super) role: String,
    pub(super) jwt_file: PathBuf,
    pub(super) mount: Option<String>,
}

/// How a node authenticates.
#[derive(Debug)]
pub(super) enum Login {
    TokenFile(PathBuf),
    AppRole(AppRole),
    Jwt(Jwt),
}

impl Login {
    /// Returns the file with the credential.
    pub(super) fn file(&self) -> &Path {
        match self {
            Self::TokenFile(file)
            | Self::AppRole(AppRole { secret_id_file: file, .. })
            | Self::Jwt(Jwt { jwt_file: file, .. }) => file,
        }
    }
}

impl VaultConfig {
    pub(super) fn read(file: &Path) -> Result<Self, String> {
        provider_file::parse(&text_file::read(file).map_err(|error| error.to_string())?)
    }

    pub(super) fn address(&self) -> Result<Url, String> {
        let url = address(&self.address).ok().filter(|url| url.query().is_none());
        let url = url.ok_or("address must be a URL such as https://vault.example.com:8200")?;
        if url.scheme() == "https" || self.insecure || provider_file::is_loopback(&url) {
            return Ok(url);
        }
        Err("address is not encrypted; use https://, or set `insecure = true`".to_owned())
    }

    pub(super) fn login(&self) -> Result<Login, String> {
        let login = match (self.token_file.clone(), self.approle.clone(), self.jwt.clone()) {
            (Some(file), None, None) => Login::TokenFile(file),
            (None, Some(role), None) => Login::AppRole(role),
            (None, None, Some(role)) => Login::Jwt(role),
            _ => return Err("set exactly one of token_file, [approle] and [jwt]".to_owned()),
        };
        if login.file().is_relative() {
            return Err(format!("{} must be an absolute path", login.file().display()));
        }
        Ok(login)
    }
}

/// Returns the settings file and the file with the credential, which tasks must not read.
pub fn private_paths(file: &Path) -> Vec<PathBuf> {
    let login = VaultConfig::read(file).and_then(|config| config.login());
    let credential = login.iter().map(|login| text_file::volume_of(login.file()));
    credential.chain([file.to_owned()]).collect()
}

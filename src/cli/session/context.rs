//! Contexts: the named clusters in the user's config file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context as _, anyhow};
use quorate_runtime::text_file;
use serde::Deserialize;

use super::connect;
use super::exit::{Exit, Failure};

/// The contents of `$XDG_CONFIG_HOME/quorate/config.toml`, by default under `~/.config`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Contexts {
    /// The current context.
    pub(crate) context: Option<String>,
    /// All contexts, by name.
    pub(crate) contexts: BTreeMap<String, Cluster>,
}

/// The addresses and credentials of a context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// Server addresses, tried in order.
    pub address: Vec<String>,
    /// The token, in the syntax of `--token`.
    pub token: Option<String>,
    /// A shell command that prints the token, so that it need not be stored in the file.
    pub credential_command: Option<String>,
    /// The file with the CA certificate, as for `--ca-cert`.
    pub ca_cert: Option<String>,
    /// The fingerprints of the cluster's CA, as for `--ca-fingerprint`.
    pub ca_fingerprint: Option<String>,
    /// The namespace to work in.
    pub namespace: Option<String>,
}

/// The cached output of the credential command. It runs only once, because it may prompt the user.
static TOLD: OnceLock<String> = OnceLock::new();

impl Cluster {
    /// Creates a cluster without credentials.
    pub(crate) fn at(address: Vec<String>) -> Self {
        Self { address, ..Self::default() }
    }

    /// Replaces the token.
    pub(crate) fn with(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Whether the token comes from a credential command.
    pub(crate) fn has_credential_command(&self) -> bool {
        self.credential_command.is_some()
    }

    /// Returns the stored token.
    pub(crate) fn stored_token(self) -> Option<String> {
        self.token
    }

    /// Returns the token, running the credential command if there is one.
    ///
    /// # Errors
    ///
    /// If the credential command fails or prints nothing.
    pub(crate) fn resolve_token(&self) -> anyhow::Result<Option<String>> {
        let Some(command) = &self.credential_command else { return Ok(self.token.clone()) };
        if let Some(details) = TOLD.get() {
            return Ok(Some(details.clone()));
        }
        let ran = Command::new("sh").args(["-c", command]).stderr(Stdio::inherit()).output();
        let ran = ran.with_context(|| format!("could not run {command:?}"))?;
        let text = String::from_utf8_lossy(&ran.stdout).trim().to_owned();
        if !ran.status.success() || text.is_empty() {
            let failure = format!("{command:?} did not return a token ({})", ran.status);
            let hint = "check the context's credential_command in config.toml";
            return Err(Failure::new(Exit::Denied, failure).hint(hint).into());
        }
        Ok(Some(TOLD.get_or_init(|| text).clone()))
    }
}

/// Returns the path of the config file.
pub(crate) fn path() -> Option<PathBuf> {
    Some(connect::home("XDG_CONFIG_HOME", ".config")?.join("config.toml"))
}

impl Contexts {
    /// Reads the file. A missing file means no contexts.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or invalid.
    pub fn read() -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        match text_file::read(&path) {
            Ok(text) => text_file::toml(&text)
                .map_err(|reason| anyhow!("invalid {}: {reason}", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("could not read {}", path.display())),
        }
    }

    /// Looks up a context.
    ///
    /// # Errors
    ///
    /// If it does not exist.
    pub fn find(&self, name: &str) -> anyhow::Result<&Cluster> {
        self.contexts.get(name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("context {name:?} not found"));
            failure.hint(format!("create it with `quorate config set {name} URL`")).into()
        })
    }

    /// Adds or replaces a context. It becomes the current context if there is none.
    pub fn keep(&mut self, name: String, cluster: Cluster) {
        self.context.get_or_insert_with(|| name.clone());
        self.contexts.insert(name, cluster);
    }

    /// Returns the context names.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.contexts.keys()
    }

    /// Replaces the file atomically. Only its owner can read it.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn write(&self) -> anyhow::Result<()> {
        let path = path().context("neither XDG_CONFIG_HOME nor HOME is set")?;
        let failed = || format!("could not write {}", path.display());
        fs::create_dir_all(path.parent().context("the path has no parent")?)
            .with_context(failed)?;
        let temporary = path.with_extension("new");
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(&temporary);
        let text = self.text();
        file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(failed)?;
        fs::rename(&temporary, &path).with_context(failed)
    }

    /// Serializes to TOML, whose string syntax is compatible with JSON's.
    fn text(&self) -> String {
        let quoted = |text: &String| serde_json::Value::from(text.as_str()).to_string();
        let context = self.context.iter().map(|name| format!("context = {}\n", quoted(name)));
        let clusters = self.contexts.iter().map(|(name, cluster)| {
            let Cluster { address, token, credential_command, ca_cert, ca_fingerprint, namespace } =
                cluster;
            let address: Vec<String> = address.iter().map(quoted).collect();
            let optional = [
                ("token", token),
                ("credential_command", credential_command),
                ("ca_cert", ca_cert),
                ("ca_fingerprint", ca_fingerprint),
                ("namespace", namespace),
            ];
            let line = |(key, value): (&str, &Option<String>)| {
                Some(format!("{key} = {}\n", quoted(value.as_ref()?)))
            };
            let rest: String = optional.into_iter().filter_map(line).collect();
            format!("\n[contexts.{}]\naddress = [{}]\n{rest}", quoted(name), address.join(", "))
        });
        context.chain(clusters).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_what_it_writes() {
        let cluster = |address: &str| Cluster {
            address: vec![address.to_owned(); 2],
            token: Some("@a \"file\"".to_owned()),
            credential_command: Some("pass show 'a \"b\"'".to_owned()),
            ca_cert: Some("/etc/a b/ca.pem".to_owned()),
            ca_fingerprint: Some("sha256:00".to_owned()),
            namespace: Some("销售".to_owned()),
        };
        let names = ["prod", "a \"b\" \\ c.d", "größer"];
        let contexts = names.map(|name| (name.to_owned(), cluster("http://n:1"))).into();
        let written = Contexts { context: Some(names[1].to_owned()), contexts };
        assert_eq!(toml::from_str::<Contexts>(&written.text()).unwrap(), written);
        let none = Contexts::default();
        assert_eq!(toml::from_str::<Contexts>(&none.text()).unwrap(), none);
    }
}

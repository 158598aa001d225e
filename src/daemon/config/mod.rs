//! Node configuration. Precedence, highest first: flags, environment, file, defaults.
//!
//! Each setting is one row of `settings.rs`. Its flag, variable, TOML key, help and reference entry
//! derive from that row. Ranges and combinations are checked in `check.rs`.

mod check;
mod flags;
mod retention;
mod setting;
mod settings;
mod syntax;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_raft::DiskUsage;
use quorate_runtime::bucket::token_file_of;
use quorate_runtime::http::LOOPBACK;
use quorate_runtime::logging::LogFormat;
use quorate_runtime::protocol::secret::Secret;
use quorate_runtime::text_file;
use quorate_server::keyring::KeySource;
use quorate_server::secret_sources;
use quorate_worker::isolation::{EVERY_NAMESPACE, Policy};
use quorate_worker::{WorkerOptions, remote};

pub(crate) use check::{check_drain_timeout, check_slots};
pub(crate) use flags::{ServerFlags, WorkerFlags};
use retention::{Age, LogSize};
use setting::Scope;
pub(crate) use setting::Setting;
pub(crate) use settings::{Config, Overrides, SETTINGS};
pub(crate) use values::{Size, Span};

/// The default listen address. It is loopback, because access to a node allows running code.
pub(crate) const LISTEN_DEFAULT: &str = "127.0.0.1:8780";

/// A configuration error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file cannot be read.
    #[error("could not read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not a valid configuration.
    #[error("invalid configuration file {path}: {reason}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The position and cause of the error.
        reason: String,
    },
    /// An environment variable has an invalid value.
    #[error("invalid environment variable {name}={value}: {reason}")]
    Variable {
        /// The variable's name.
        name: String,
        /// The variable's value.
        value: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// A duration cannot be parsed.
    #[error("invalid duration {text:?}; expected a value such as 300ms, 10s or 5m")]
    BadSpan {
        /// The rejected input.
        text: String,
    },
    /// A setting is out of range.
    #[error("{0}")]
    Range(String),
}

impl Overrides {
    /// Fills in the defaults and checks ranges.
    ///
    /// # Errors
    ///
    /// Fails if a value is out of range.
    pub(crate) fn complete(self) -> Result<Config, ConfigError> {
        let mut config = self.with_defaults();
        if config.dev {
            // In development, the services that tasks call usually run on the same machine.
            config.http_allow.extend(LOOPBACK);
            // A laptop is often nine tenths full.
            config.min_free_disk.get_or_insert(DiskUsage::MIN_FREE_FLOOR);
        }
        config.worker &= config.slots != Some(0);
        if let Some(url) = &mut config.external_url {
            url.truncate(url.trim_end_matches('/').len());
        }
        config.check()?;
        Ok(config)
    }
}

impl Config {
    /// Merges `flags`, the environment, the file and the defaults, in that order of precedence.
    ///
    /// # Errors
    ///
    /// Fails if the file or a variable cannot be parsed, or a value is out of range.
    pub(crate) fn load(file: Option<&Path>, flags: &ServerFlags) -> Result<Self, ConfigError> {
        let from_file = file.map(read).transpose()?.unwrap_or_default();
        let with_variables = from_file.with_variables(&mut std::env::vars_os(), Scope::Server)?;
        let mut config = flags.apply(with_variables).complete()?;
        let keys = std::env::var_os("QUORATE_SECRET_KEY");
        config.secret_key = keys.map(|keys| Secret::new(keys.to_string_lossy()));
        config.hide.extend(file.map(Path::to_owned));
        Ok(config)
    }

    /// Returns the log format alone, so that errors in other settings are reported in that format.
    pub(crate) fn early_log_format(file: Option<&Path>, flag: Option<LogFormat>) -> LogFormat {
        let from_env = || std::env::var("QUORATE_LOG_FORMAT").ok()?.parse().ok();
        let from_file = || {
            let table: toml::Table = text_file::toml(&text_file::read(file?).ok()?).ok()?;
            table.get("log_format")?.as_str()?.parse().ok()
        };
        flag.or_else(from_env).or_else(from_file).unwrap_or_default()
    }

    /// Returns the source of the keys that encrypt secrets.
    pub(crate) fn key_source(&self) -> KeySource {
        match (&self.secret_keys, &self.secret_key) {
            (Some(file), _) => KeySource::File(file.clone()),
            (None, Some(keys)) => KeySource::Given(keys.clone()),
            (None, None) if self.dev => KeySource::Own(self.data.join("secret.key")),
            (None, None) => KeySource::None,
        }
    }

    /// Collects the settings for remote jobs.
    pub(crate) fn remote(&self) -> remote::Settings {
        remote::Settings {
            kinds: self.kinds.clone(),
            remote_slots: self.remote_slots,
            container_cli: self.container_cli.clone(),
            container_mounts: self.container_mounts.clone(),
            container_privileged: self.container_privileged,
            kubeconfig: self.kubeconfig.clone(),
            kubernetes_namespaces: self.kubernetes_namespaces.clone(),
            // A user waits at a terminal, and no other worker can join.
            engine_timeout: self.is_local_run.then_some(Duration::from_secs(10)),
        }
    }

    /// Applies the settings to an embedded or standalone worker, whose tasks cannot see `hidden`.
    pub(crate) fn configure_worker(&self, options: &mut WorkerOptions, hidden: Vec<PathBuf>) {
        options.keeper.containment = self.containment;
        options.isolation = self.isolation_policy(hidden);
        options.kinds.http_allow.clone_from(&self.http_allow);
        options.remote = self.remote();
        options.task_env.clone_from(&self.task_env);
        options.log_bytes_max = self.task_log_max_size;
        options.are_limits_optional = self.is_local_run;
    }

    /// Returns the isolation of tasks that must not see `hidden`.
    pub(crate) fn isolation_policy(&self, hidden: Vec<PathBuf>) -> Policy {
        let everyone = self.is_local_run.then(|| EVERY_NAMESPACE.to_owned());
        Policy {
            ignores_users: self.is_local_run,
            trusted: self.trusted_namespaces.iter().cloned().chain(everyone).collect(),
            namespace_users: self.namespace_users.clone(),
            exposed: self.expose.clone(),
            kubeconfig: self.kubeconfig.clone(),
            venvs: self.venvs.clone(),
            ..Policy::new(Some(self.isolation), hidden, self.task_users.clone())
        }
    }

    /// Returns everything that tasks must not read or write. Every key file belongs here.
    pub(crate) fn protected_paths(&self) -> Vec<PathBuf> {
        let keys = [
            self.cluster_key.as_ref(),
            self.secret_keys.as_ref(),
            self.secrets_dir.as_ref(),
            self.tls_key.as_ref(),
            self.oidc.as_ref(),
            self.ldap.as_ref(),
            self.admin_token_file.as_ref(),
            self.backup_dir.as_ref(),
            self.object_store_credentials.as_ref(),
        ];
        let given = self.hide.iter().chain([&self.data]);
        let named = self.vault.iter().flat_map(|file| secret_sources::private_paths(file));
        let named = named.chain(self.object_store_credentials.as_deref().and_then(token_file_of));
        let files = given.chain(keys.into_iter().flatten()).cloned();
        files.chain(self.object_store_dir()).chain(named).collect()
    }

    /// Returns whether clients need a token, and nodes and workers need the cluster key.
    pub(crate) fn requires_tokens(&self, is_loopback: bool) -> bool {
        self.tokens.unwrap_or(!(self.dev && is_loopback))
    }

    /// Returns whether other machines would get access without a token, and no second setting
    /// confirms that this is intended.
    pub(crate) fn is_open_by_accident(&self, is_loopback: bool) -> bool {
        !(is_loopback || self.requires_tokens(is_loopback) || self.insecure || self.tls)
    }

    /// Returns whether the node refuses plaintext, except HTTP from its own machine.
    pub(crate) fn is_strict(&self, is_loopback: bool) -> bool {
        !self.insecure && (self.tls || self.tls_cert.is_some() || !is_loopback)
    }
}

fn read(path: &Path) -> Result<Overrides, ConfigError> {
    let text = text_file::read(path)
        .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    text_file::toml(&text).map_err(|reason| ConfigError::Parse { path: path.to_owned(), reason })
}

//! Node configuration. Precedence, highest first: flags, environment, file, defaults.
//!
//! A new setting needs a field in [`Config`] and [`Overrides`], a variable in `variables.rs`, a
//! line in `src/daemon/config.toml` and, usually, a flag of `quorate server`.

mod check;
mod defaults;
mod overrides;
mod retention;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use check::check_drain_timeout;
pub(crate) use overrides::Overrides;
use quorate_model::Containment;
use quorate_runtime::http::Network;
use quorate_runtime::logging::LogFormat;
use quorate_runtime::text_file;
use quorate_server::keyring::KeySource;
use quorate_server::retention::RetentionConfig;
use quorate_worker::capacity::{Cores, Memory};
use quorate_worker::isolation::Policy;
pub(crate) use retention::{Age, LogSize};
pub(crate) use values::{Size, Span};

/// A sample file with every server setting, at its default value where there is one.
pub(crate) const SETTINGS: &str = include_str!("../config.toml");

/// The default listen address. It is loopback, because access to a node allows running code.
pub(crate) const LISTEN_DEFAULT: &str = "127.0.0.1:8780";

/// The complete configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config {
    /// Development mode: bootstraps a single-node cluster on first start.
    pub(crate) dev: bool,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The `HOST:PORT` to listen on, for clients, nodes and workers.
    pub(crate) listen: String,
    /// The `HOST:PORT` that others use to reach this node, if it differs from `listen`.
    pub(crate) advertise: Option<String>,
    /// Nodes to join on first start. Empty to bootstrap a new cluster.
    pub(crate) join: Vec<String>,
    /// The worker's name. Defaults to the hostname.
    pub(crate) name: Option<String>,
    /// The worker's labels.
    pub(crate) labels: BTreeMap<String, String>,
    /// The worker's maximum number of concurrent tasks. The default depends on the core count.
    pub(crate) slots: Option<u32>,
    /// CPU available to tasks with resource requests. Defaults to all cores.
    pub(crate) cpu: Option<Cores>,
    /// Memory available to tasks with resource requests. Defaults to all memory.
    pub(crate) memory: Option<Memory>,
    /// The preferred containment for task processes, used if the machine supports it.
    pub(crate) containment: Containment,
    /// How tasks are isolated. [`protected_paths`](Self::protected_paths) has all hidden paths.
    pub(crate) isolation: Policy,
    /// Extra networks that `http` tasks may reach. By default they may reach only other machines,
    /// excluding cloud metadata services. `--dev` adds loopback.
    pub(crate) http_allow: Vec<Network>,
    /// The settings for remote jobs.
    pub(crate) remote: quorate_worker::remote::Settings,
    /// The directory of programs that channels may run. If unset, they may run none.
    pub(crate) alert_scripts: Option<PathBuf>,
    /// The file with the key that authenticates nodes and workers. The key is stored on first
    /// start.
    pub(crate) cluster_key: Option<PathBuf>,
    /// The keys that encrypt secrets. `--dev` generates one in the data directory.
    pub(crate) secret_keys: KeySource,
    /// Whether clients need a token. Defaults to true, except in development mode on loopback.
    pub(crate) tokens: Option<bool>,
    /// Whether the node allows plaintext on a non-loopback address.
    pub(crate) insecure: bool,
    /// Whether the node requires TLS on a loopback address too.
    pub(crate) tls: bool,
    /// The certificate chain for HTTPS, in PEM. By default the cluster CA issues one.
    pub(crate) tls_cert: Option<PathBuf>,
    /// The private key of `tls_cert`, in PEM.
    pub(crate) tls_key: Option<PathBuf>,
    /// Extra host names and IP addresses for the certificate that the cluster CA issues.
    pub(crate) tls_names: Vec<String>,
    /// Whether the node joins as a learner and stays one until promoted.
    pub(crate) learner: bool,
    /// Whether the node runs tasks.
    pub(crate) worker: bool,
    /// How long a worker may be unreachable before its tasks are reassigned.
    pub(crate) lease: Duration,
    /// The longest time a follower waits for its leader before it starts an election.
    pub(crate) election_timeout: Duration,
    /// Log entries between snapshots. This is also roughly how far back past state can be read.
    pub(crate) snapshot_after: u64,
    /// The largest bundle of project files that this node accepts, in bytes.
    pub(crate) bundle_max_size: u64,
    /// The file with the settings of an OpenID Connect provider. It may hold the client secret.
    pub(crate) oidc: Option<PathBuf>,
    /// How long a sign-in session lasts.
    pub(crate) session_lifetime: Duration,
    /// The number of voters that form a new cluster from one shared `join` list.
    pub(crate) bootstrap_expect: Option<u32>,
    /// The file with the first admin token of a new cluster. By default the node generates one.
    pub(crate) admin_token_file: Option<PathBuf>,
    /// The URL at which users reach the cluster, with an optional path and no trailing slash.
    pub(crate) external_url: Option<String>,
    /// The reverse proxies whose `X-Forwarded-*` headers are trusted.
    pub(crate) trusted_proxies: Vec<Network>,
    /// How long a stopping node waits for its running tasks. If unset, it does not wait.
    pub(crate) drain_timeout: Option<Duration>,
    /// The directory for scheduled backups. If unset, the node takes none.
    pub(crate) backup_dir: Option<PathBuf>,
    /// The time between scheduled backups.
    pub(crate) backup_every: Duration,
    /// How many scheduled backups are kept.
    pub(crate) backup_keep: u32,
    /// The free disk space below which new runs are refused. If unset, it depends on the disk.
    pub(crate) min_free_disk: Option<u64>,
    /// The format of the log on stderr.
    pub(crate) log_format: LogFormat,
    /// The number of unfinished runs at which new runs are refused.
    pub(crate) max_live_runs: u64,
    /// The number of workflows at which new workflows are refused.
    pub(crate) max_workflows: u64,
    /// The OTLP/HTTP endpoint that receives traces. If unset, none are exported.
    pub(crate) otlp_endpoint: Option<String>,
    /// How long finished runs, logs and artifacts are kept.
    pub(crate) retention: RetentionConfig,
    /// The size in bytes at which the worker cuts the log of an attempt.
    pub(crate) task_log_max_size: u64,
    /// Extra environment variables for every task of the embedded worker. Only a local run sets
    /// them, from `--env-file`. They may hold secrets, so never log them.
    pub(crate) task_env: BTreeMap<String, String>,
    /// Whether a task runs with a warning if its limits cannot be enforced. Only a local run
    /// sets this.
    pub(crate) are_limits_optional: bool,
}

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

impl Config {
    /// Merges `flags`, the environment, the file and the defaults, in that order of precedence.
    ///
    /// # Errors
    ///
    /// Fails if the file or a variable cannot be parsed, or a value is out of range.
    pub(crate) fn load(file: Option<&Path>, flags: Overrides) -> Result<Self, ConfigError> {
        let from_file = file.map(read).transpose()?.unwrap_or_default();
        let variables = std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_"));
        let from_env = Overrides::from_env(variables)?;
        let mut config = flags.or(from_env).or(from_file).complete()?;
        config.isolation.hidden.extend(file.map(Path::to_owned));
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

    /// Returns everything that tasks must not read or write. Every key file belongs here.
    pub(crate) fn protected_paths(&self) -> Vec<PathBuf> {
        let secret_keys = match &self.secret_keys {
            KeySource::File(file) => Some(file),
            KeySource::None | KeySource::Own(_) | KeySource::Given(_) => None,
        };
        let keys = [
            self.cluster_key.as_ref(),
            secret_keys,
            self.tls_key.as_ref(),
            self.oidc.as_ref(),
            self.admin_token_file.as_ref(),
            self.backup_dir.as_ref(),
        ];
        let given = self.isolation.hidden.iter().chain([&self.data]);
        given.chain(keys.into_iter().flatten()).cloned().collect()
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

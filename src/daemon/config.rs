//! Node configuration. Precedence, highest first: flags, environment, file, defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::view::Isolation;
use quorate_api::{SESSION_LIFETIME_DEFAULT, bundle};
use quorate_model::Containment;
use quorate_model::workflow::Resources;
use quorate_raft::SNAPSHOT_AFTER_DEFAULT;
use serde::Deserialize;

use crate::http::{LOOPBACK, Network};
use crate::protocol::secret::Secret;
use crate::server::keyring::KeySource;
use crate::text_file;
use crate::worker::capacity::{Cores, Memory};
use crate::worker::isolation::Policy;

/// A sample file with every server setting, at its default value where there is one.
pub(crate) const SETTINGS: &str = include_str!("config.toml");

/// The default listen address. It is loopback, because access to a node allows running code.
pub(crate) const LISTEN_DEFAULT: &str = "127.0.0.1:8780";

/// The default worker lease. A shorter lease detects dead workers sooner. A longer one survives
/// longer leader outages without killing tasks.
const LEASE_DEFAULT: Duration = Duration::from_secs(10);

/// Below this, ordinary pauses on a busy machine would expire leases.
const LEASE_MIN: Duration = Duration::from_millis(500);

/// The longest time a follower waits for its leader before it starts an election.
const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_millis(300);

/// Below this, a slow disk would cause leader elections.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Below this, a node would spend most of its time taking snapshots.
const SNAPSHOT_AFTER_MIN: u64 = 100;

/// The range of session lifetimes. Access for longer than the maximum needs an API token.
const SESSION_LIFETIME_MIN: Duration = Duration::from_secs(1);
const SESSION_LIFETIME_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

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
    /// Extra environment variables for every task of the embedded worker. Only a local run sets
    /// them, from `--env-file`. They may hold secrets, so never log them.
    pub(crate) task_env: BTreeMap<String, String>,
    /// Whether a task runs with a warning if its limits cannot be enforced. Only a local run
    /// sets this.
    pub(crate) are_limits_optional: bool,
}

/// A partial configuration from one source. Also the format of the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Overrides {
    /// See [`Config::dev`].
    pub(crate) dev: Option<bool>,
    /// See [`Config::data`].
    pub(crate) data: Option<PathBuf>,
    /// See [`Config::listen`].
    pub(crate) listen: Option<String>,
    /// See [`Config::advertise`].
    pub(crate) advertise: Option<String>,
    /// See [`Config::join`].
    pub(crate) join: Option<Vec<String>>,
    /// See [`Config::name`].
    pub(crate) name: Option<String>,
    /// See [`Config::labels`].
    pub(crate) labels: Option<BTreeMap<String, String>>,
    /// See [`Config::slots`].
    pub(crate) slots: Option<u32>,
    /// See [`Config::cpu`]: a number of cores, as `4` or `500m`.
    pub(crate) cpu: Option<Cores>,
    /// See [`Config::memory`]: with a unit, as `8Gi`.
    pub(crate) memory: Option<Memory>,
    /// See [`Config::containment`].
    pub(crate) containment: Option<Containment>,
    /// See [`Policy::wanted`].
    pub(crate) isolation: Option<Isolation>,
    /// See [`Policy::hidden`].
    pub(crate) hide: Option<Vec<PathBuf>>,
    /// See [`Policy::users`].
    pub(crate) task_users: Option<Vec<String>>,
    /// See [`Config::http_allow`]: addresses, or networks such as `10.0.0.0/8`.
    pub(crate) http_allow: Option<Vec<Network>>,
    /// See [`Config::alert_scripts`].
    pub(crate) alert_scripts: Option<PathBuf>,
    /// See [`Config::cluster_key`]: a file that only its owner can read.
    pub(crate) cluster_key: Option<PathBuf>,
    /// See [`Config::secret_keys`]: a file that only its owner can read.
    pub(crate) secret_keys: Option<PathBuf>,
    /// The secret keys themselves, separated by commas. Read only from the environment.
    #[serde(skip)]
    pub(crate) secret_key: Option<Secret>,
    /// See [`Config::tokens`].
    pub(crate) tokens: Option<bool>,
    /// See [`Config::insecure`].
    pub(crate) insecure: Option<bool>,
    /// See [`Config::tls`].
    pub(crate) tls: Option<bool>,
    /// See [`Config::tls_cert`].
    pub(crate) tls_cert: Option<PathBuf>,
    /// See [`Config::tls_key`].
    pub(crate) tls_key: Option<PathBuf>,
    /// See [`Config::tls_names`].
    pub(crate) tls_names: Option<Vec<String>>,
    /// See [`Config::learner`].
    pub(crate) learner: Option<bool>,
    /// See [`Config::worker`].
    pub(crate) worker: Option<bool>,
    /// See [`Config::lease`]: a duration with a unit, such as `10s`.
    pub(crate) lease: Option<Span>,
    /// See [`Config::election_timeout`]: a duration with a unit, such as `300ms`.
    pub(crate) election_timeout: Option<Span>,
    /// See [`Config::snapshot_after`]: a number of entries.
    pub(crate) snapshot_after: Option<u64>,
    /// See [`Config::bundle_max_size`]: a size with a unit, such as `256Mi`.
    pub(crate) bundle_max_size: Option<Size>,
    /// See [`Config::oidc`].
    pub(crate) oidc: Option<PathBuf>,
    /// See [`Config::session_lifetime`]: a duration with a unit, such as `12h`.
    pub(crate) session_lifetime: Option<Span>,
}

/// A human-readable number of bytes: `256Mi`, `1G`, `1GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Size(pub u64);

impl std::str::FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let compact = text.replace(' ', "");
        let bytes = Resources::parse_memory(compact.strip_suffix('B').unwrap_or(&compact));
        let invalid = || format!("invalid size {text:?}; expected a value such as 256Mi or 1G");
        bytes.map(Self).ok_or_else(invalid)
    }
}

impl TryFrom<String> for Size {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A human-readable duration: `300ms`, `10s`, `1m 30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Span(pub Duration);

impl std::str::FromStr for Span {
    type Err = ConfigError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || ConfigError::BadSpan { text: text.to_owned() };
        let span: jiff::SignedDuration = text.trim().parse().map_err(|_| bad())?;
        Duration::try_from(span).map(Self).map_err(|_| bad())
    }
}

impl TryFrom<String> for Span {
    type Error = ConfigError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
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

    /// Returns everything that tasks must not read or write. Every key file belongs here.
    pub(crate) fn protected_paths(&self) -> Vec<PathBuf> {
        let secret_keys = match &self.secret_keys {
            KeySource::File(file) => Some(file),
            KeySource::None | KeySource::Own(_) | KeySource::Given(_) => None,
        };
        let keys =
            [self.cluster_key.as_ref(), secret_keys, self.tls_key.as_ref(), self.oidc.as_ref()];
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

impl Overrides {
    /// Reads `QUORATE_*` variables. Ignores those meant for the client or for tasks.
    fn from_env(variables: impl Iterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        let mut overrides = Self::default();
        for (name, value) in variables {
            overrides.set(&name, &value).map_err(|reason| ConfigError::Variable {
                name: name.clone(),
                value: value.clone(),
                reason,
            })?;
        }
        Ok(overrides)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let list = || value.split(',').map(str::trim).filter(|item| !item.is_empty());
        match name {
            "QUORATE_DEV" => self.dev = Some(parse(value)?),
            "QUORATE_DATA" => self.data = Some(value.into()),
            "QUORATE_LISTEN" => self.listen = Some(value.to_owned()),
            "QUORATE_ADVERTISE" => self.advertise = Some(value.to_owned()),
            "QUORATE_JOIN" => self.join = Some(list().map(str::to_owned).collect()),
            "QUORATE_NAME" => self.name = Some(value.to_owned()),
            "QUORATE_LABELS" => self.labels = Some(list().map(label).collect::<Result<_, _>>()?),
            "QUORATE_SLOTS" => self.slots = Some(parse(value)?),
            "QUORATE_CPU" => self.cpu = Some(parse(value)?),
            "QUORATE_MEMORY" => self.memory = Some(parse(value)?),
            "QUORATE_CONTAINMENT" => self.containment = Some(parse(value)?),
            "QUORATE_ISOLATION" => self.isolation = Some(parse(value)?),
            "QUORATE_HIDE" => self.hide = Some(list().map(PathBuf::from).collect()),
            "QUORATE_TASK_USERS" => self.task_users = Some(list().map(str::to_owned).collect()),
            "QUORATE_HTTP_ALLOW" => {
                self.http_allow = Some(list().map(parse).collect::<Result<_, _>>()?);
            }
            "QUORATE_ALERT_SCRIPTS" => self.alert_scripts = Some(value.into()),
            "QUORATE_CLUSTER_KEY" => self.cluster_key = Some(value.into()),
            "QUORATE_SECRET_KEYS" => self.secret_keys = Some(value.into()),
            "QUORATE_SECRET_KEY" => self.secret_key = Some(Secret::new(value)),
            "QUORATE_TOKENS" => self.tokens = Some(parse(value)?),
            "QUORATE_INSECURE" => self.insecure = Some(parse(value)?),
            "QUORATE_TLS" => self.tls = Some(parse(value)?),
            "QUORATE_TLS_CERT" => self.tls_cert = Some(value.into()),
            "QUORATE_TLS_KEY" => self.tls_key = Some(value.into()),
            "QUORATE_TLS_NAMES" => self.tls_names = Some(list().map(str::to_owned).collect()),
            "QUORATE_LEARNER" => self.learner = Some(parse(value)?),
            "QUORATE_WORKER" => self.worker = Some(parse(value)?),
            "QUORATE_LEASE" => self.lease = Some(parse(value)?),
            "QUORATE_ELECTION_TIMEOUT" => self.election_timeout = Some(parse(value)?),
            "QUORATE_SNAPSHOT_AFTER" => self.snapshot_after = Some(parse(value)?),
            "QUORATE_OIDC" => self.oidc = Some(value.into()),
            "QUORATE_SESSION_LIFETIME" => self.session_lifetime = Some(parse(value)?),
            "QUORATE_BUNDLE_MAX_SIZE" => self.bundle_max_size = Some(parse(value)?),
            _ => {}
        }
        Ok(())
    }

    /// Fills in unset values from `other`.
    fn or(self, other: Self) -> Self {
        Self {
            dev: self.dev.or(other.dev),
            data: self.data.or(other.data),
            listen: self.listen.or(other.listen),
            advertise: self.advertise.or(other.advertise),
            join: self.join.or(other.join),
            name: self.name.or(other.name),
            labels: self.labels.or(other.labels),
            slots: self.slots.or(other.slots),
            cpu: self.cpu.or(other.cpu),
            memory: self.memory.or(other.memory),
            containment: self.containment.or(other.containment),
            isolation: self.isolation.or(other.isolation),
            hide: self.hide.or(other.hide),
            task_users: self.task_users.or(other.task_users),
            http_allow: self.http_allow.or(other.http_allow),
            alert_scripts: self.alert_scripts.or(other.alert_scripts),
            cluster_key: self.cluster_key.or(other.cluster_key),
            secret_keys: self.secret_keys.or(other.secret_keys),
            secret_key: self.secret_key.or(other.secret_key),
            tokens: self.tokens.or(other.tokens),
            insecure: self.insecure.or(other.insecure),
            tls: self.tls.or(other.tls),
            tls_cert: self.tls_cert.or(other.tls_cert),
            tls_key: self.tls_key.or(other.tls_key),
            tls_names: self.tls_names.or(other.tls_names),
            learner: self.learner.or(other.learner),
            worker: self.worker.or(other.worker),
            lease: self.lease.or(other.lease),
            election_timeout: self.election_timeout.or(other.election_timeout),
            snapshot_after: self.snapshot_after.or(other.snapshot_after),
            oidc: self.oidc.or(other.oidc),
            session_lifetime: self.session_lifetime.or(other.session_lifetime),
            bundle_max_size: self.bundle_max_size.or(other.bundle_max_size),
        }
    }

    /// Fills in the defaults and checks ranges.
    ///
    /// # Errors
    ///
    /// Fails if a value is out of range.
    pub(crate) fn complete(self) -> Result<Config, ConfigError> {
        let is_dev = self.dev.unwrap_or(false);
        // In development, the services that tasks call usually run on the same machine.
        let http_allow = self.http_allow.into_iter().flatten();
        let http_allow = http_allow.chain(LOOPBACK.into_iter().filter(|_| is_dev)).collect();
        let folder = self.data.unwrap_or_else(|| "quorate-data".into());
        let secret_keys = match (self.secret_keys, self.secret_key) {
            (Some(file), _) => KeySource::File(file),
            (None, Some(keys)) => KeySource::Given(keys),
            (None, None) if is_dev => KeySource::Own(folder.join("secret.key")),
            (None, None) => KeySource::None,
        };
        let config = Config {
            dev: is_dev,
            data: folder,
            listen: self.listen.unwrap_or_else(|| LISTEN_DEFAULT.to_owned()),
            advertise: self.advertise,
            join: self.join.unwrap_or_default(),
            name: self.name,
            labels: self.labels.unwrap_or_default(),
            slots: self.slots,
            cpu: self.cpu,
            memory: self.memory,
            containment: self.containment.unwrap_or(Containment::Pidns),
            isolation: Policy::new(
                self.isolation,
                self.hide.unwrap_or_default(),
                self.task_users.unwrap_or_default(),
            ),
            http_allow,
            alert_scripts: self.alert_scripts,
            cluster_key: self.cluster_key,
            secret_keys,
            tokens: self.tokens,
            insecure: self.insecure.unwrap_or(false),
            tls: self.tls.unwrap_or(false),
            tls_cert: self.tls_cert,
            tls_key: self.tls_key,
            tls_names: self.tls_names.unwrap_or_default(),
            learner: self.learner.unwrap_or(false),
            worker: self.worker.unwrap_or(true),
            lease: self.lease.map_or(LEASE_DEFAULT, |span| span.0),
            election_timeout: self.election_timeout.map_or(ELECTION_TIMEOUT_DEFAULT, |span| span.0),
            snapshot_after: self.snapshot_after.unwrap_or(SNAPSHOT_AFTER_DEFAULT),
            oidc: self.oidc,
            session_lifetime: self.session_lifetime.map_or(SESSION_LIFETIME_DEFAULT, |span| span.0),
            bundle_max_size: self.bundle_max_size.map_or(bundle::SIZE_MAX_DEFAULT, |size| size.0),
            task_env: BTreeMap::new(),
            are_limits_optional: false,
        };
        config.check()?;
        Ok(config)
    }
}

impl Config {
    /// Checks that every value is in range.
    fn check(&self) -> Result<(), ConfigError> {
        let range = |text: String| Err(ConfigError::Range(text));
        if self.lease < LEASE_MIN {
            let lease = self.lease;
            return range(format!("lease {lease:?} is too short; the minimum is {LEASE_MIN:?}"));
        }
        if self.election_timeout < ELECTION_TIMEOUT_MIN {
            return range(format!(
                "election timeout {:?} is too short; the minimum is {ELECTION_TIMEOUT_MIN:?}",
                self.election_timeout
            ));
        }
        if self.snapshot_after < SNAPSHOT_AFTER_MIN {
            return range(format!(
                "snapshot interval of {} entries is too small; the minimum is {SNAPSHOT_AFTER_MIN}",
                self.snapshot_after
            ));
        }
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return range("--tls-cert and --tls-key must be given together".to_owned());
        }
        if self.tls_cert.is_some() && !self.tls_names.is_empty() {
            return range("--tls-name cannot add names to --tls-cert; remove one".to_owned());
        }
        if self.tls && self.insecure {
            return range("--tls and --insecure contradict each other; remove one".to_owned());
        }
        if !(SESSION_LIFETIME_MIN..=SESSION_LIFETIME_MAX).contains(&self.session_lifetime) {
            let lifetime = self.session_lifetime;
            return range(format!("session lifetime {lifetime:?} is not between 1s and 720h"));
        }
        if self.dev && !self.join.is_empty() {
            let text = "--dev starts a single-node cluster and cannot be used with --join";
            return range(text.to_owned());
        }
        Ok(())
    }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(value: &str) -> Result<T, String> {
    value.parse().map_err(|error: T::Err| error.to_string())
}

/// Splits `name=value`.
///
/// # Errors
///
/// Fails if there is no `=`.
pub(crate) fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("expected NAME=VALUE, got {text:?}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_environment_over_file() {
        let file: Overrides =
            toml::from_str("listen = 'file:1'\nslots = 1\nlease = '4s'").expect("it is TOML");
        let variables = [("QUORATE_LISTEN", "env:1"), ("QUORATE_SLOTS", "2")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let env = Overrides::from_env(variables.into_iter()).expect("the values are valid");
        let flags = Overrides { listen: Some("flag:1".to_owned()), ..Overrides::default() };
        let config = flags.or(env).or(file).complete().expect("it is in range");
        assert_eq!(config.listen, "flag:1");
        assert_eq!(config.slots, Some(2));
        assert_eq!(config.lease, Duration::from_secs(4));
    }

    #[test]
    fn sample_config_lists_every_setting_with_its_default() {
        let table: toml::Table = toml::from_str(SETTINGS).expect("it is TOML");
        let named =
            |line: &str| Some(line.trim_start_matches("# ").split_once(" = ")?.0.to_owned());
        let keys: std::collections::BTreeSet<String> = SETTINGS.lines().filter_map(named).collect();
        // The error for an unknown key lists all valid keys.
        let refused = toml::from_str::<Overrides>("none = 1").expect_err("there is no such key");
        let refused = refused.to_string();
        let known =
            refused.split_once("expected one of").expect("the error lists the valid keys").1;
        let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
        assert!(known.len() > 10, "{refused}");
        for key in known {
            assert!(keys.contains(key), "{key} is not in the sample");
        }
        assert!(!table.is_empty());
        let file: Overrides = toml::from_str(SETTINGS).expect("its keys are known");
        assert_eq!(file.complete().ok(), Overrides::default().complete().ok());
    }

    #[test]
    fn rejects_unknown_keys_and_durations_without_a_unit() {
        assert!(toml::from_str::<Overrides>("liste = 'a'").is_err());
        let error = toml::from_str::<Overrides>("lease = '10'").expect_err("no unit");
        assert!(error.to_string().contains("10s"), "{error}");
    }

    #[test]
    fn bundle_size_takes_a_unit() {
        let size = |text: &str| text.parse::<Size>().map(|size| size.0);
        for text in ["256Mi", "256MiB", "256 MiB"] {
            assert_eq!(size(text), Ok(bundle::SIZE_MAX_DEFAULT), "{text}");
        }
        assert_eq!(size("1GB"), Ok(1_000_000_000));
        assert!(size("large").unwrap_err().contains("256Mi"));
    }

    #[test]
    fn rejects_a_lease_below_the_minimum() {
        let short =
            Overrides { lease: Some(Span(Duration::from_millis(10))), ..Overrides::default() };
        assert!(short.complete().is_err());
    }
}

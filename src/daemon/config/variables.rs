//! The `QUORATE_*` environment variables of a server.

use std::path::PathBuf;

use quorate_runtime::protocol::secret::Secret;

use super::{ConfigError, Overrides};

impl Overrides {
    /// Reads `QUORATE_*` variables. Ignores those meant for the client or for tasks.
    pub(super) fn from_env(
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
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
            "QUORATE_BOOTSTRAP_EXPECT" => self.bootstrap_expect = Some(parse(value)?),
            "QUORATE_ADMIN_TOKEN_FILE" => self.admin_token_file = Some(value.into()),
            "QUORATE_EXTERNAL_URL" => self.external_url = Some(value.to_owned()),
            "QUORATE_TRUSTED_PROXIES" => {
                self.trusted_proxies = Some(list().map(parse).collect::<Result<_, _>>()?)
            }
            "QUORATE_DRAIN_TIMEOUT" => self.drain_timeout = Some(parse(value)?),
            "QUORATE_BACKUP_DIR" => self.backup_dir = Some(value.into()),
            "QUORATE_BACKUP_EVERY" => self.backup_every = Some(parse(value)?),
            "QUORATE_BACKUP_KEEP" => self.backup_keep = Some(parse(value)?),
            "QUORATE_MIN_FREE_DISK" => self.min_free_disk = Some(parse(value)?),
            "QUORATE_LOG_FORMAT" => self.log_format = Some(parse(value)?),
            "QUORATE_MAX_LIVE_RUNS" => self.max_live_runs = Some(parse(value)?),
            "QUORATE_MAX_WORKFLOWS" => self.max_workflows = Some(parse(value)?),
            "QUORATE_OTLP_ENDPOINT" => self.otlp_endpoint = Some(value.to_owned()),
            "QUORATE_RETENTION_AGE" => self.retention_age = Some(parse(value)?),
            "QUORATE_RETENTION_RUNS" => self.retention_runs = Some(parse(value)?),
            "QUORATE_RETENTION_LOG_AGE" => self.retention_log_age = Some(parse(value)?),
            "QUORATE_RETENTION_ARTIFACT_AGE" => self.retention_artifact_age = Some(parse(value)?),
            "QUORATE_RETENTION_SIZE" => self.retention_size = Some(parse(value)?),
            "QUORATE_RETENTION_MAX_AGE" => self.retention_max_age = Some(parse(value)?),
            "QUORATE_RETENTION_MAX_RUNS" => self.retention_max_runs = Some(parse(value)?),
            "QUORATE_RETENTION_INTERVAL" => self.retention_interval = Some(parse(value)?),
            "QUORATE_TASK_LOG_MAX_SIZE" => self.task_log_max_size = Some(parse(value)?),
            _ => self.set_remote(name, value)?,
        }
        Ok(())
    }

    /// Reads only this process's variables about remote jobs.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid.
    pub(crate) fn remote_from_env() -> Result<Self, ConfigError> {
        let mut overrides = Self::default();
        for (name, value) in std::env::vars_os() {
            let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
            let set = overrides.set_remote(&name, &value);
            set.map_err(|reason| ConfigError::Variable { name, value, reason })?;
        }
        Ok(overrides)
    }

    fn set_remote(&mut self, name: &str, value: &str) -> Result<(), String> {
        let list = || value.split(',').map(str::trim).filter(|item| !item.is_empty());
        match name {
            "QUORATE_KINDS" => self.kinds = Some(list().map(str::to_owned).collect()),
            "QUORATE_REMOTE_SLOTS" => self.remote_slots = Some(parse(value)?),
            "QUORATE_CONTAINER_CLI" => self.container_cli = Some(value.to_owned()),
            "QUORATE_CONTAINER_MOUNTS" => {
                self.container_mounts = Some(list().map(PathBuf::from).collect());
            }
            "QUORATE_CONTAINER_PRIVILEGED" => self.container_privileged = Some(parse(value)?),
            "QUORATE_KUBECONFIG" => self.kubeconfig = Some(value.into()),
            "QUORATE_KUBERNETES_NAMESPACES" => {
                self.kubernetes_namespaces = Some(list().map(str::to_owned).collect());
            }
            _ => {}
        }
        Ok(())
    }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(value: &str) -> Result<T, String> {
    value.parse().map_err(|error: T::Err| error.to_string())
}

/// Splits `name=value`.
fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("expected NAME=VALUE, got {text:?}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

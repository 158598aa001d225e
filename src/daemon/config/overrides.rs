//! The settings from one source, and how sources are merged.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_api::view::Isolation;
use quorate_model::Containment;
use serde::Deserialize;

#[cfg(doc)]
use super::Config;
use quorate_runtime::http::Network;
use quorate_runtime::logging::LogFormat;
use quorate_runtime::protocol::secret::Secret;
use quorate_worker::capacity::{Cores, Memory};

use super::{Age, LogSize, Size, Span};
#[cfg(doc)]
use quorate_worker::isolation::Policy;
use quorate_worker::remote;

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
    /// See [`remote::Settings::kinds`].
    pub(crate) kinds: Option<Vec<String>>,
    /// See [`remote::Settings::remote_slots`].
    pub(crate) remote_slots: Option<u32>,
    /// See [`remote::Settings::container_cli`].
    pub(crate) container_cli: Option<String>,
    /// See [`remote::Settings::container_mounts`].
    pub(crate) container_mounts: Option<Vec<PathBuf>>,
    /// See [`remote::Settings::container_privileged`].
    pub(crate) container_privileged: Option<bool>,
    /// See [`remote::Settings::kubeconfig`].
    pub(crate) kubeconfig: Option<PathBuf>,
    /// See [`remote::Settings::kubernetes_namespaces`].
    pub(crate) kubernetes_namespaces: Option<Vec<String>>,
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
    /// See [`Config::bootstrap_expect`].
    pub(crate) bootstrap_expect: Option<u32>,
    /// See [`Config::admin_token_file`].
    pub(crate) admin_token_file: Option<PathBuf>,
    /// See [`Config::external_url`].
    pub(crate) external_url: Option<String>,
    /// See [`Config::trusted_proxies`].
    pub(crate) trusted_proxies: Option<Vec<Network>>,
    /// See [`Config::drain_timeout`].
    pub(crate) drain_timeout: Option<Span>,
    /// See [`Config::backup_dir`].
    pub(crate) backup_dir: Option<PathBuf>,
    /// See [`Config::backup_every`].
    pub(crate) backup_every: Option<Span>,
    /// See [`Config::backup_keep`].
    pub(crate) backup_keep: Option<u32>,
    /// See [`Config::min_free_disk`]: a size with a unit, such as `2Gi`.
    pub(crate) min_free_disk: Option<Size>,
    /// See [`Config::log_format`].
    pub(crate) log_format: Option<LogFormat>,
    /// See [`Config::max_live_runs`].
    pub(crate) max_live_runs: Option<u64>,
    /// See [`Config::max_workflows`].
    pub(crate) max_workflows: Option<u64>,
    /// See [`Config::otlp_endpoint`].
    pub(crate) otlp_endpoint: Option<String>,
    /// See [`Config::retention`].
    pub(crate) retention_age: Option<Age>,
    /// See [`Config::retention`].
    pub(crate) retention_runs: Option<u32>,
    /// See [`Config::retention`].
    pub(crate) retention_log_age: Option<Age>,
    /// See [`Config::retention`].
    pub(crate) retention_artifact_age: Option<Age>,
    /// See [`Config::retention`].
    pub(crate) retention_size: Option<Size>,
    /// See [`Config::retention`].
    pub(crate) retention_max_age: Option<Age>,
    /// See [`Config::retention`].
    pub(crate) retention_max_runs: Option<u32>,
    /// See [`Config::retention`].
    pub(crate) retention_interval: Option<Span>,
    /// See [`Config::task_log_max_size`].
    pub(crate) task_log_max_size: Option<LogSize>,
}

impl Overrides {
    /// Returns the settings for remote jobs, with their defaults.
    pub(crate) fn remote(&self) -> remote::Settings {
        let defaults = remote::Settings::default();
        remote::Settings {
            kinds: self.kinds.clone(),
            remote_slots: self.remote_slots.unwrap_or(defaults.remote_slots),
            container_cli: self.container_cli.clone(),
            container_mounts: self.container_mounts.clone().unwrap_or_default(),
            container_privileged: self.container_privileged.unwrap_or(false),
            kubeconfig: self.kubeconfig.clone(),
            kubernetes_namespaces: self.kubernetes_namespaces.clone().unwrap_or_default(),
        }
    }

    /// Fills in unset values from `other`.
    pub(super) fn or(self, other: Self) -> Self {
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
            kinds: self.kinds.or(other.kinds),
            remote_slots: self.remote_slots.or(other.remote_slots),
            container_cli: self.container_cli.or(other.container_cli),
            container_mounts: self.container_mounts.or(other.container_mounts),
            container_privileged: self.container_privileged.or(other.container_privileged),
            kubeconfig: self.kubeconfig.or(other.kubeconfig),
            kubernetes_namespaces: self.kubernetes_namespaces.or(other.kubernetes_namespaces),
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
            bootstrap_expect: self.bootstrap_expect.or(other.bootstrap_expect),
            admin_token_file: self.admin_token_file.or(other.admin_token_file),
            external_url: self.external_url.or(other.external_url),
            trusted_proxies: self.trusted_proxies.or(other.trusted_proxies),
            drain_timeout: self.drain_timeout.or(other.drain_timeout),
            backup_dir: self.backup_dir.or(other.backup_dir),
            backup_every: self.backup_every.or(other.backup_every),
            backup_keep: self.backup_keep.or(other.backup_keep),
            min_free_disk: self.min_free_disk.or(other.min_free_disk),
            log_format: self.log_format.or(other.log_format),
            max_live_runs: self.max_live_runs.or(other.max_live_runs),
            max_workflows: self.max_workflows.or(other.max_workflows),
            otlp_endpoint: self.otlp_endpoint.or(other.otlp_endpoint),
            retention_age: self.retention_age.or(other.retention_age),
            retention_runs: self.retention_runs.or(other.retention_runs),
            retention_log_age: self.retention_log_age.or(other.retention_log_age),
            retention_artifact_age: self.retention_artifact_age.or(other.retention_artifact_age),
            retention_size: self.retention_size.or(other.retention_size),
            retention_max_age: self.retention_max_age.or(other.retention_max_age),
            retention_max_runs: self.retention_max_runs.or(other.retention_max_runs),
            retention_interval: self.retention_interval.or(other.retention_interval),
            task_log_max_size: self.task_log_max_size.or(other.task_log_max_size),
        }
    }
}

//! The default values of settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::{SESSION_LIFETIME_DEFAULT, bundle};
use quorate_model::Containment;
use quorate_raft::{DiskUsage, SNAPSHOT_AFTER_DEFAULT};
use quorate_runtime::http::LOOPBACK;
use quorate_runtime::protocol::secret::Secret;
use quorate_server::keyring::KeySource;
use quorate_worker::LOG_BYTES_DEFAULT;
use quorate_worker::isolation::Policy;

use super::{Config, ConfigError, LISTEN_DEFAULT, Overrides};

/// The default worker lease. A shorter lease detects dead workers sooner. A longer one survives
/// longer leader outages without killing tasks.
const LEASE_DEFAULT: Duration = Duration::from_secs(10);

/// The longest time a follower waits for its leader before it starts an election.
const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_millis(300);

const BACKUP_EVERY_DEFAULT: Duration = Duration::from_secs(24 * 3_600);
const BACKUP_KEEP_DEFAULT: u32 = 7;

/// The default caps stop a runaway client, and are above the largest measured loads.
const MAX_LIVE_RUNS_DEFAULT: u64 = 250_000;
const MAX_WORKFLOWS_DEFAULT: u64 = 250_000;

impl Overrides {
    /// Fills in the defaults and checks ranges.
    ///
    /// # Errors
    ///
    /// Fails if a value is out of range.
    pub(crate) fn complete(self) -> Result<Config, ConfigError> {
        let config = self.with_defaults();
        config.check()?;
        Ok(config)
    }

    fn with_defaults(self) -> Config {
        let (is_dev, retention, remote) =
            (self.dev.unwrap_or(false), self.retention(), self.remote());
        // In development, the services that tasks call usually run on the same machine.
        let http_allow = self.http_allow.into_iter().flatten();
        let http_allow = http_allow.chain(LOOPBACK.into_iter().filter(|_| is_dev)).collect();
        let folder = self.data.unwrap_or_else(|| "quorate-data".into());
        let secret_keys = key_source(self.secret_keys, self.secret_key, is_dev, &folder);
        // A laptop is often nine tenths full.
        let dev_min_free = is_dev.then_some(DiskUsage::MIN_FREE_FLOOR);
        Config {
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
            remote,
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
            bootstrap_expect: self.bootstrap_expect,
            admin_token_file: self.admin_token_file,
            external_url: self.external_url.map(|url| url.trim_end_matches('/').to_owned()),
            trusted_proxies: self.trusted_proxies.unwrap_or_default(),
            drain_timeout: self.drain_timeout.map(|span| span.0),
            backup_dir: self.backup_dir,
            backup_every: self.backup_every.map_or(BACKUP_EVERY_DEFAULT, |span| span.0),
            backup_keep: self.backup_keep.unwrap_or(BACKUP_KEEP_DEFAULT),
            min_free_disk: self.min_free_disk.map(|size| size.0).or(dev_min_free),
            log_format: self.log_format.unwrap_or_default(),
            max_live_runs: self.max_live_runs.unwrap_or(MAX_LIVE_RUNS_DEFAULT),
            max_workflows: self.max_workflows.unwrap_or(MAX_WORKFLOWS_DEFAULT),
            otlp_endpoint: self.otlp_endpoint,
            retention,
            task_log_max_size: self.task_log_max_size.map_or(LOG_BYTES_DEFAULT, |size| size.0),
            task_env: BTreeMap::new(),
            are_limits_optional: false,
        }
    }
}

fn key_source(file: Option<PathBuf>, keys: Option<Secret>, is_dev: bool, dir: &Path) -> KeySource {
    match (file, keys) {
        (Some(file), _) => KeySource::File(file),
        (None, Some(keys)) => KeySource::Given(keys),
        (None, None) if is_dev => KeySource::Own(dir.join("secret.key")),
        (None, None) => KeySource::None,
    }
}

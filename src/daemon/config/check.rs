//! The valid ranges and combinations of settings.

use std::time::Duration;

use quorate_api::ExternalUrl;
use quorate_model::command::SLOTS_MAX;
use quorate_model::workflow::TaskDefinition;
use quorate_raft::DiskUsage;

use super::{Config, ConfigError};

/// Below this, ordinary pauses on a busy machine would expire leases.
const LEASE_MIN: Duration = Duration::from_millis(500);

/// Below this, a slow disk would cause leader elections.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Below this, a node would spend most of its time taking snapshots.
const SNAPSHOT_AFTER_MIN: u64 = 100;

/// The range of session lifetimes. Access for longer than the maximum needs an API token.
const SESSION_LIFETIME_MIN: Duration = Duration::from_secs(1);
const SESSION_LIFETIME_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// More voters slow every write without a useful gain in fault tolerance.
const BOOTSTRAP_EXPECT_MAX: u32 = 9;

const DRAIN_TIMEOUT_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Backup file names have a resolution of one second.
const BACKUP_EVERY_MIN: Duration = Duration::from_secs(1);
const BACKUP_EVERY_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
const BACKUP_KEEP_MAX: u32 = 10_000;

impl Config {
    /// Checks that every value is in range.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let range = |text: String| Err(ConfigError::Range(text));
        if self.lease < LEASE_MIN {
            let lease = self.lease;
            return range(format!("lease {lease:?} is too short; the minimum is {LEASE_MIN:?}"));
        }
        let grace_max = Duration::from_millis(TaskDefinition::GRACE_MAX.0);
        if let Some(grace) = self.disconnect_grace.filter(|grace| *grace > grace_max) {
            return range(format!("--disconnect-grace {grace:?} is too long; use 24h or less"));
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
        self.remote().check().or_else(range)?;
        self.check_formation().and_then(|()| self.check_operation()).or_else(range)
    }

    fn check_formation(&self) -> Result<(), String> {
        let Some(voters) = self.bootstrap_expect else { return Ok(()) };
        if !(1..=BOOTSTRAP_EXPECT_MAX).contains(&voters) {
            return Err(format!(
                "--bootstrap-expect {voters} is not between 1 and {BOOTSTRAP_EXPECT_MAX}"
            ));
        }
        if self.dev {
            return Err("--dev and --bootstrap-expect contradict each other; remove one".to_owned());
        }
        if voters > 1 && self.join.is_empty() {
            return Err(format!(
                "--bootstrap-expect {voters} needs the nodes' addresses in --join"
            ));
        }
        Ok(())
    }

    fn check_external_url(&self, text: &str) -> Result<(), String> {
        let url: ExternalUrl = text.parse().map_err(|why| format!("--external-url {why}"))?;
        // A node that listens on loopback is as exposed as its proxy.
        if url.is_loopback() || self.requires_tokens(true) || self.insecure {
            return Ok(());
        }
        Err(format!(
            "without tokens, anyone who can reach --external-url {text} can run commands on this \
             cluster; remove --dev and --no-tokens, or confirm with --insecure"
        ))
    }

    /// Returns the options of the DolphinScheduler API for a node with this URL, if it is on.
    pub(crate) fn dolphinscheduler(
        &self,
        url: &str,
    ) -> Result<Option<quorate_dolphin::Options>, String> {
        let (version, zone) = (&self.dolphinscheduler_api, &self.dolphinscheduler_timezone);
        version.as_ref().map(|it| quorate_dolphin::Options::new(it, zone, url)).transpose()
    }

    fn check_operation(&self) -> Result<(), String> {
        if let Some(url) = &self.external_url {
            check_url("--external-url", url, "https://example.com/quorate")?;
            self.check_external_url(url)?;
        }
        self.dolphinscheduler(self.external_url.as_deref().unwrap_or_default())?;
        if let Some(url) = &self.otlp_endpoint {
            check_url("--otlp-endpoint", url, "http://localhost:4318")?;
        }
        if let Some(url) = &self.openlineage_url {
            check_url("--openlineage-url", url, "http://localhost:5000")?;
        }
        check_drain_timeout(self.drain_timeout)?;
        check_slots(self.slots.filter(|_| self.worker))?;
        super::retention::check(&self.retention())?;
        super::retention::check_scrub(self)?;
        if !(BACKUP_EVERY_MIN..=BACKUP_EVERY_MAX).contains(&self.backup_every) {
            return Err(format!(
                "--backup-every {:?} is not between 1s and 365d",
                self.backup_every
            ));
        }
        if !(1..=BACKUP_KEEP_MAX).contains(&self.backup_keep) {
            let keep = self.backup_keep;
            return Err(format!("--backup-keep {keep} is not between 1 and {BACKUP_KEEP_MAX}"));
        }
        if self.min_free_disk.is_some_and(|bytes| bytes < DiskUsage::MIN_FREE_FLOOR) {
            return Err(format!(
                "--min-free-disk leaves too little space for active runs; use {}Mi or more",
                DiskUsage::MIN_FREE_FLOOR >> 20
            ));
        }
        let caps =
            [("--max-live-runs", self.max_live_runs), ("--max-workflows", self.max_workflows)];
        match caps.iter().find(|(_, cap)| *cap == 0) {
            Some((flag, _)) => Err(format!("{flag} 0 would refuse everything; use 1 or more")),
            None => Ok(()),
        }
    }
}

/// Checks for an HTTP URL without credentials, query or fragment. The error omits the URL, which
/// may contain a password.
fn check_url(flag: &str, text: &str, example: &str) -> Result<(), String> {
    let problem = match url::Url::parse(text) {
        Ok(url) if !matches!(url.scheme(), "http" | "https") => {
            "must start with http:// or https://"
        }
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            "must not contain a user name or password"
        }
        Ok(url) if url.query().is_some() || url.fragment().is_some() => {
            "must not contain a query or a fragment"
        }
        Ok(_) => return Ok(()),
        Err(_) => "is not a URL",
    };
    Err(format!("{flag} {problem}; expected a value such as {example}"))
}

/// Checks the drain timeout of a server or a standalone worker.
///
/// # Errors
///
/// Fails if the timeout is too long.
pub(crate) fn check_drain_timeout(timeout: Option<Duration>) -> Result<(), String> {
    match timeout.filter(|timeout| *timeout > DRAIN_TIMEOUT_MAX) {
        Some(timeout) => Err(format!("--drain-timeout {timeout:?} is too long; the maximum is 7d")),
        None => Ok(()),
    }
}

/// Checks that the cluster would accept a worker with this many slots.
///
/// # Errors
///
/// Fails if the number is out of range.
pub(crate) fn check_slots(slots: Option<u32>) -> Result<(), String> {
    match slots.filter(|slots| !(1..=SLOTS_MAX).contains(slots)) {
        Some(slots) => Err(format!("--slots {slots} is not between 1 and {SLOTS_MAX}")),
        None => Ok(()),
    }
}

//! The releases that a cluster runs.

use std::collections::BTreeSet;
use std::fmt;

use quorate_model::FormatVersion;
use quorate_wire::view::{UpgradeView, WorkerState, WorkerView};

use super::inventory::Unread;
use crate::session::exit::{Exit, Failure};

/// A major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Release(pub(super) u32, pub(super) u32, pub(super) u32);

impl Release {
    pub(super) const FIRST: Self = Self(0, 1, 0);

    /// The release of this CLI.
    pub(super) fn own() -> Self {
        Self::parse(env!("CARGO_PKG_VERSION")).expect("Cargo has checked the version")
    }

    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

pub(super) fn format_of(status: &UpgradeView) -> FormatVersion {
    FormatVersion(status.cluster_version.try_into().unwrap_or(u8::MAX))
}

/// The state from which an upgrade starts.
pub(super) struct Running {
    pub(super) format: FormatVersion,
    pub(super) oldest_server: Release,
    /// The releases of the servers and the live workers.
    pub(super) all: BTreeSet<Release>,
    /// The servers and workers whose release is unknown.
    pub(super) silent: Vec<Unread>,
}

impl Running {
    /// Fails if a process is newer than this CLI, which cannot know its changes.
    pub(super) fn of(status: &UpgradeView, workers: &[WorkerView]) -> Result<Self, Failure> {
        let (mut all, mut silent) = (BTreeSet::new(), Vec::new());
        let unknown = |what| Unread::new(what, "it did not report its release, which may be older");
        for member in &status.members {
            let release = member.version.as_deref().and_then(Release::parse);
            all.extend(release);
            silent.extend(release.is_none().then(|| unknown(format!("node {}", member.id))));
        }
        let oldest_server = all.first().copied().unwrap_or(Release::FIRST);
        for worker in workers.iter().filter(|worker| worker.state == WorkerState::Live) {
            // Only the first release is connected without reporting its number.
            let is_first = worker.address.is_some() || oldest_server == Release::FIRST;
            let reported = worker.version.as_deref().and_then(Release::parse);
            let release = reported.or_else(|| is_first.then_some(Release::FIRST));
            all.extend(release);
            silent.extend(release.is_none().then(|| unknown(format!("worker {}", worker.name))));
        }
        if let Some(newest) = all.last().filter(|newest| **newest > Release::own()) {
            let message = format!("the cluster runs {newest}, which is newer than this CLI");
            let hint = "run the check with the release that you upgrade to";
            return Err(Failure::new(Exit::Conflict, message).hint(hint));
        }
        Ok(Self { format: format_of(status), oldest_server, all, silent })
    }

    pub(super) fn oldest(&self) -> Release {
        self.all.first().copied().unwrap_or(self.oldest_server)
    }
}

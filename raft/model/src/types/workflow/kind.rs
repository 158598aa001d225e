//! The facts about each kind of task that a worker executes.
//!
//! A definition stores the kind as a name, because a later release may know more kinds. Code that
//! depends on the kind reads its [`KindFacts`], or matches on [`WorkKind`].

use super::SENSOR_KIND;

/// The kind of server that a connection leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A SQL database.
    Database,
    /// An HTTP server.
    Http,
    /// An SSH server.
    Ssh,
    /// An S3 bucket.
    Bucket,
}

/// One row of the table of kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KindFacts {
    /// The JSON pointer of each mapping in the parameters that takes a `connection`.
    pub connections: &'static [(&'static str, Service)],
    /// Whether an attempt has a database session, which commits checkpoints and binds typed values.
    pub has_session: bool,
    /// Whether a sensor can poll it.
    pub is_check: bool,
    /// Whether an attempt needs the project's files even without a setup script.
    pub reads_files: bool,
    /// Whether an attempt sends its requests through the worker's proxies.
    pub uses_proxies: bool,
    /// Whether its remote job supports a `disconnect_grace`. Jobs on a cluster engine outlive their
    /// worker anyway. Apply reads this, so it must not change for a released kind.
    pub job_has_grace: bool,
    /// Whether its work may run on the worker while its remote job is only reserved.
    pub may_run_unsubmitted: bool,
}

/// The facts that a row leaves out, and those of a kind that this release does not know.
const PLAIN: KindFacts = KindFacts {
    connections: &[],
    has_session: false,
    is_check: false,
    reads_files: true,
    uses_proxies: false,
    job_has_grace: false,
    may_run_unsubmitted: false,
};

macro_rules! kinds {
    ($(
        #[doc = $doc:literal]
        $kind:ident = $name:tt { $($fact:ident: $value:expr),* }
    )+) => {
        /// A task kind that this release knows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum WorkKind {
            $(#[doc = $doc] $kind,)+
        }

        impl WorkKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Returns the stored name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// Returns the kind's row.
            #[must_use]
            pub const fn facts(self) -> KindFacts {
                match self {
                    $(Self::$kind => KindFacts {
                        $($fact: $value,)*
                        ..PLAIN
                    },)+
                }
            }
        }
    };
}

kinds! {
    /// A script.
    Run = "run" {}
    /// The script of a task template.
    Uses = "uses" {}
    /// An HTTP request.
    Http = "http" {
        connections: &[("", Service::Http)],
        is_check: true, reads_files: false, uses_proxies: true
    }
    /// A check for a file or an object.
    File = "file" {
        connections: &[("", Service::Bucket)],
        is_check: true, reads_files: false, uses_proxies: true
    }
    /// A poll of several checks, each with its own kind and connection.
    Look = SENSOR_KIND { uses_proxies: true }
    /// SQL statements.
    Sql = "sql" {
        connections: &[("", Service::Database)],
        has_session: true, is_check: true
    }
    /// A copy of rows. Its session is the one with the target.
    Copy = "copy" {
        connections: &[("/from", Service::Database), ("/to", Service::Database)],
        has_session: true, uses_proxies: true
    }
    /// A remote job that the scripts of a task template drive.
    Hooks = "hooks" {}
    /// A container on the worker.
    Docker = "docker" { job_has_grace: true }
    /// A Kubernetes job.
    Kubernetes = "kubernetes" {}
    /// A Spark application.
    Spark = "spark" { may_run_unsubmitted: true }
    /// A script on another host.
    Ssh = "ssh" { connections: &[("", Service::Ssh)], job_has_grace: true }
}

impl WorkKind {
    /// Finds a kind by its stored name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether a stored name stands for this kind.
    #[must_use]
    pub fn is(self, name: &str) -> bool {
        self.name() == name
    }
}

impl KindFacts {
    /// Returns the facts about a stored name.
    #[must_use]
    pub fn of(name: &str) -> Self {
        WorkKind::named(name).map_or(PLAIN, WorkKind::facts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_own_name() {
        for &kind in WorkKind::ALL {
            assert_eq!(WorkKind::named(kind.name()), Some(kind));
        }
        assert_eq!(KindFacts::of("from-a-later-release"), PLAIN);
    }
}

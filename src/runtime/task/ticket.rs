//! A Kerberos ticket from a keytab, in a cache of its own that is renewed while it is in use.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use super::{Failure, log_line};

/// Far below any usual lifetime, so that a ticket outlasts an outage of the KDC.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// The variable that names a ticket cache.
pub const CACHE_VARIABLE: &str = "KRB5CCNAME";

/// Dropping this ends the renewal, and removes the cache.
pub struct Ticket {
    folder: tempfile::TempDir,
    _renewal: Sender<()>,
}

impl Ticket {
    pub fn obtain(principal: &str, keytab: &str) -> Result<Self, Failure> {
        let failed = |error| Failure::transient(format!("cannot make a ticket cache: {error}"));
        // The workspace is private to the attempt, and is emptied even after a kill.
        let folder = super::workspace().unwrap_or_else(std::env::temp_dir);
        let folder =
            tempfile::Builder::new().prefix("ticket").tempdir_in(folder).map_err(failed)?;
        let keytab = std::path::absolute(keytab).map_err(failed)?;
        std::fs::File::open(&keytab).map_err(|error| {
            Failure::permanent(format!("cannot read the keytab {}: {error}", keytab.display()))
        })?;
        let login =
            Login { principal: principal.to_owned(), keytab, folder: folder.path().to_owned() };
        login.run()?;
        let (renewal, dropped) = mpsc::channel();
        std::thread::spawn(move || {
            while dropped.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                if let Err(failure) = login.run() {
                    log_line(format_args!("quorate: {}; trying again", failure.message()));
                }
            }
        });
        Ok(Self { folder, _renewal: renewal })
    }

    /// Returns the value for [`CACHE_VARIABLE`].
    pub fn cache(&self) -> String {
        format!("FILE:{}", cache_in(self.folder.path()).display())
    }
}

fn cache_in(folder: &Path) -> PathBuf {
    folder.join("cache")
}

struct Login {
    principal: String,
    keytab: PathBuf,
    folder: PathBuf,
}

impl Login {
    /// Replaces the cache in one step, because a program may read it at any time.
    fn run(&self) -> Result<(), Failure> {
        let (next, principal) = (self.folder.join("next"), &self.principal);
        let mut kinit = Command::new("kinit");
        kinit.arg("-k").arg("-t").arg(&self.keytab).arg(principal).stdin(Stdio::null());
        let ran = kinit.env(CACHE_VARIABLE, format!("FILE:{}", next.display())).output();
        let ran = ran.map_err(|error| {
            let advice = "install it on the worker (Debian: krb5-user, Red Hat: krb5-workstation)";
            Failure::permanent(format!("cannot run kinit: {error}; {advice}"))
        })?;
        let failed =
            |why: &str| Failure::transient(format!("no Kerberos ticket for {principal}: {why}"));
        if !ran.status.success() {
            return Err(failed(String::from_utf8_lossy(&ran.stderr).trim()));
        }
        std::fs::rename(next, cache_in(&self.folder)).map_err(|error| failed(&error.to_string()))
    }
}

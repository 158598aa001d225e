//! The worker's identity: its profile and its persisted registration.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_model::workflow::Resources;
use quorate_model::{Name, Registration};
use quorate_raft::platform;

use super::keeper::boot_id;
use super::state_file::StateFile;

/// The name of the registration file.
const FILE: &str = "registration";

/// The placeholder for the id and the epoch before the first registration.
const UNKNOWN: &str = "-";

/// The name, labels and capacity that a worker registers with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// Human-readable name.
    pub name: Name,
    /// Matched against the labels that tasks require.
    pub labels: BTreeMap<Name, String>,
    /// Maximum number of concurrent tasks.
    pub slots: u32,
    /// Capacity for tasks that request resources.
    pub resources: Resources,
}

/// The worker's latest registration, persisted across restarts.
///
/// By presenting it, a restarted worker declares that the tasks assigned under it have stopped,
/// except `on_master_loss: continue` tasks. The cluster then need not wait for the old lease.
///
/// No other worker may therefore present it. The file records its own inode number. In a copied
/// directory, for example on a second machine, the inode differs and the worker registers as new.
/// A disk image keeps its inodes, so the file also records the boot and the folder that got the
/// registration. If those differ, the leader first waits to see whether the original is alive.
///
/// A worker that loses the file in a power failure also registers as new. That costs one lease
/// period, and if the old worker had `continue` tasks, an operator must confirm that it is gone.
/// The file is therefore fsynced promptly.
pub(crate) struct Identity {
    file: StateFile,
    known: Option<Registration>,
    /// Idempotency key of the next registration request. If the response is lost, the key
    /// identifies the retry, even after a worker restart. It includes the boot id, so that another
    /// machine with a copy of this disk cannot use it.
    question: String,
    /// The [`place_of`] the folder now.
    here: String,
    /// The same for the registration, or for the key if there is none.
    place: String,
}

impl Identity {
    /// Loads the identity from `dir`. A truncated or copied file counts as no registration.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        let found = match File::open(&path) {
            Ok(mut file) => {
                let mut bytes = Vec::new();
                file.read_to_end(&mut bytes)?;
                let found = whole(&bytes, file.metadata()?.ino());
                if found.is_none() {
                    let path = path.display();
                    tracing::warn!(
                        %path,
                        "the registration file is damaged or a copy; registering as a new worker"
                    );
                }
                found
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let (known, question, place) = found.unwrap_or_default();
        let (here, is_this_boot) = (place_of(dir)?, question.ends_with(&boot_id()));
        // A release before 0.5.0 records only the boot.
        let place = place.unwrap_or_else(|| if is_this_boot { &here } else { UNKNOWN }.to_owned());
        let warning = "cannot save the registration; a restart will register a new worker";
        let mut identity =
            Self { file: StateFile::new(path, warning), known, question, here, place };
        if identity.question.is_empty() || identity.place != identity.here {
            identity.rotate_key();
        }
        Ok(identity)
    }

    /// The registration, if there is one.
    pub(crate) fn known(&self) -> Option<Registration> {
        self.known
    }

    /// Whether the registration was granted in another boot, or to another folder.
    pub(crate) fn has_moved(&self) -> bool {
        self.place != self.here
    }

    /// Returns the idempotency key for the next registration request.
    pub(crate) fn idempotency_key(&self) -> &str {
        &self.question
    }

    /// Replaces the idempotency key, so that a retry does not get the same refusal again. Saves it
    /// with the registration.
    pub(crate) fn rotate_key(&mut self) {
        let question = new_question();
        self.question.clone_from(&question);
        if self.known.is_none() {
            self.place.clone_from(&self.here);
        }
        let place = self.place.clone();
        let known = match self.known {
            Some(Registration { worker, epoch }) => format!("{worker} {epoch}"),
            None => format!("{UNKNOWN} {UNKNOWN}"),
        };
        self.file.replace(move |inode| format!("{known} {inode} {question} {place}\n"));
    }

    /// Stores the registration that the cluster granted.
    pub(crate) fn store(&mut self, given: Registration) {
        if self.known == Some(given) && !self.has_moved() {
            return self.persist();
        }
        self.place.clone_from(&self.here);
        self.known = Some(given);
        self.rotate_key();
    }

    /// Writes the registration to disk if an earlier write has failed.
    pub(crate) fn persist(&self) {
        self.file.retry();
    }

    /// Discards the registration because the cluster does not know it or has superseded it.
    pub(crate) fn forget(&mut self) {
        self.known = None;
        self.rotate_key();
    }
}

/// Identifies a folder in this boot of this machine.
fn place_of(dir: &Path) -> io::Result<String> {
    let boot = platform::simulated().map_or_else(boot_id, |machine| machine.boot().to_string());
    let folder = dir.metadata()?;
    Ok(format!("{boot}/{}/{}", folder.dev(), folder.ino()))
}

fn new_question() -> String {
    format!("registration-{:016x}-{}", platform::random(), boot_id())
}

/// Parses the file if it is complete and was written to `inode`. Completeness matters because a
/// truncated number still parses, as a different number.
fn whole(bytes: &[u8], inode: u64) -> Option<(Option<Registration>, String, Option<String>)> {
    let line = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
    let mut words = line.split(' ');
    let (worker, epoch, written) = (words.next()?, words.next()?, words.next()?);
    (written.parse() == Ok(inode)).then_some(())?;
    let known = match worker {
        UNKNOWN => None,
        _ => Some(Registration { worker: worker.parse().ok()?, epoch: epoch.parse().ok()? }),
    };
    Some((known, words.next()?.to_owned(), words.next().map(str::to_owned)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_model::{Epoch, WorkerId};

    use super::*;

    #[test]
    fn keeps_the_registration_until_told_to_forget_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut identity = Identity::open(dir.path()).unwrap();
        assert_eq!(identity.known(), None);
        let given = Registration { worker: WorkerId(17), epoch: Epoch(20) };
        identity.store(given);
        let question = identity.idempotency_key().to_owned();
        drop(identity);
        let mut identity = Identity::open(dir.path()).unwrap();
        assert_eq!((identity.known(), identity.idempotency_key()), (Some(given), &*question));
        identity.forget();
        assert_ne!(identity.idempotency_key(), question);
        drop(identity);
        assert_eq!(Identity::open(dir.path()).unwrap().known(), None);
    }

    #[test]
    fn key_of_the_first_registration_survives_a_restart_but_not_a_copy() {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let key = |dir: &Path| Identity::open(dir).unwrap().idempotency_key().to_owned();
        let first = key(dir.path());
        assert_eq!(key(dir.path()), first);
        fs::copy(dir.path().join(FILE), copy.path().join(FILE)).unwrap();
        assert_ne!(key(copy.path()), first);
    }

    #[test]
    fn copied_directory_registers_as_a_new_worker() {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let given = Registration { worker: WorkerId(17), epoch: Epoch(20) };
        Identity::open(dir.path()).unwrap().store(given);
        fs::copy(dir.path().join(FILE), copy.path().join(FILE)).unwrap();
        assert_eq!(Identity::open(copy.path()).unwrap().known(), None);
        assert_eq!(Identity::open(dir.path()).unwrap().known(), Some(given));
    }

    #[test]
    fn image_with_the_same_inode_has_moved_until_it_is_registered() {
        let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let given = Registration { worker: WorkerId(17), epoch: Epoch(20) };
        Identity::open(dir.path()).unwrap().store(given);
        fs::hard_link(dir.path().join(FILE), image.path().join(FILE)).unwrap();
        let found =
            |dir: &Path| Identity::open(dir).map(|it| (it.known(), it.has_moved())).unwrap();
        assert_eq!([found(image.path()), found(image.path())], [(Some(given), true); 2]);
        assert_eq!(found(dir.path()), (Some(given), false));
        let next = Registration { epoch: Epoch(21), ..given };
        Identity::open(image.path()).unwrap().store(next);
        assert_eq!(found(image.path()), (Some(next), false));
    }

    #[test]
    fn damaged_file_counts_as_no_registration() {
        let dir = tempfile::tempdir().unwrap();
        for left in [&b""[..], b"w1 e2 3", b"w1 e2\n", b"w1\n", b"\0\0\0\0", b"\xff\n"] {
            fs::write(dir.path().join(FILE), left).unwrap();
            assert_eq!(Identity::open(dir.path()).unwrap().known(), None, "{left:?}");
        }
    }
}

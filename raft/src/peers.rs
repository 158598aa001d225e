//! What this node remembers of the others, to tell when one of them has forgotten something.
//!
//! A data directory put back whole from an old copy fits together: its node cannot know that
//! votes and entries are missing which others have its word for. So the members tell each other
//! who they are, on every connection and then once a minute, and each keeps what it heard last,
//! durably. Two things give an old copy away:
//!
//! - Each start of a node has a number and a mark, which is drawn. A copy that is started again
//!   comes under a number that others know with another mark, or that is past.
//! - A node that was never started since the copy was taken, as with the snapshot of a virtual
//!   machine, has a log that ends before what it said it has.
//!
//! The node is told what is remembered of it, finds that it is not so, and stops. Until then
//! nobody asks it for a vote, or for anything else.
//!
//! In the same way a node hears that it was removed: the entry that did it is not sent to it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use crate::identity::{Identity, IdentityError, WAY_OUT, replace_file, seal};
use crate::machine;
use crate::storage::{LogBounds, Storage, is_full};
use crate::wal::disk::{Directory, Disk};

const FILE: &str = "peers";
const HEAD: &str = "quorate peers 1";

/// What others know of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Past {
    /// How often it had started.
    pub(crate) incarnation: u64,
    /// Of that start.
    pub(crate) mark: u64,
    /// An entry that was committed, and durable there; 0 if none.
    pub(crate) floor: u64,
}

/// What a node says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    pub(crate) node: u64,
    pub(crate) past: Past,
    /// The last entry that is durable there; 0 if none.
    pub(crate) last: u64,
}

impl Past {
    /// Why a node with this past cannot be the one that says `now` of itself.
    fn belies(&self, now: &Standing) -> Option<String> {
        let Self { incarnation, mark, floor } = *self;
        let start = now.past.incarnation;
        if start < incarnation || (start == incarnation && now.past.mark != mark) {
            return Some(format!(
                "the cluster has seen start number {incarnation} of this node, which conflicts \
                 with this start, number {start}"
            ));
        }
        let last = now.last;
        let is_short = last < floor;
        is_short.then(|| {
            format!("the node acknowledged entries up to {floor}, but its log ends at {last}")
        })
    }
}

/// The other nodes, as this one knows them, and itself, as they should.
#[derive(Debug)]
pub(crate) struct Peers {
    node: u64,
    incarnation: u64,
    mark: u64,
    disk: Directory,
    storage: Storage,
    known: Mutex<BTreeMap<u64, Past>>,
}

impl Peers {
    /// Reads what a node, whose log is open, knows of the others.
    pub(crate) fn open(identity: &Identity) -> Result<Self, IdentityError> {
        let path = identity.dir().join(FILE);
        let failed = |source| IdentityError::Io { action: "reading", path, source };
        let read = Directory::open(identity.dir()).and_then(|disk| Ok((read(&disk)?, disk)));
        let (known, disk) = read.map_err(failed)?;
        Ok(Self {
            node: identity.node(),
            incarnation: identity.incarnation(),
            mark: machine::random(),
            disk,
            storage: identity.storage().clone(),
            known: Mutex::new(known),
        })
    }

    /// This node.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// What this node says of itself.
    pub(crate) fn standing(&self) -> Standing {
        let Self { node, incarnation, mark, .. } = *self;
        let LogBounds { floor, last } = self.storage.log_bounds();
        Standing { node, past: Past { incarnation, mark, floor }, last }
    }

    /// Takes note, durably, of what another node says of itself. Answers what was known of it
    /// before, if that speaks against it; then nothing is noted.
    pub(crate) async fn hear(self: &Arc<Self>, said: Standing) -> Result<(), Past> {
        let peers = Arc::clone(self);
        // It can only have panicked, or the runtime ends.
        machine::blocking(move || peers.note(&said)).await.unwrap_or(Err(said.past))
    }

    fn note(&self, said: &Standing) -> Result<(), Past> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let before = known.get(&said.node).copied();
        if let Some(past) = before
            && let Some(lapse) = past.belies(said)
        {
            tracing::error!(node = said.node, lapse, "peer has lost data that it had acknowledged");
            return Err(past);
        }
        let floor = said.past.floor.max(before.map_or(0, |past| past.floor));
        let past = Past { floor, ..said.past };
        if known.insert(said.node, past) != Some(past) {
            self.write(&known);
        }
        Ok(())
    }

    fn write(&self, known: &BTreeMap<u64, Past>) {
        match replace_file(&self.disk, FILE, &render(known)) {
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "could not save the peers file");
            }
            // If it failed, the node stops.
            written => drop(self.storage.judge("writing the peers file", written)),
        }
    }

    /// The past of a node that has acknowledged an entry to this one.
    pub(crate) fn past_of(&self, node: u64, acknowledged: u64) -> Option<Past> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(&node).map(|past| Past { floor: acknowledged, ..*past })
    }

    /// Hears what another node remembers of this one. If this one does not, it has forgotten
    /// what others have its word for, and must not vote or count any more: it stops.
    pub(crate) fn recall(&self, past: &Past) {
        // As it is now: what it said may have been overtaken on its way.
        if let Some(lapse) = past.belies(&self.standing()) {
            self.storage.fail(|| format!("this data directory is an old copy: {lapse}; {WAY_OUT}"));
        }
    }

    /// Stops this node, which is no member any more.
    pub(crate) fn leave(&self) {
        self.storage.fail(|| {
            format!(
                "node {} was permanently removed from its cluster; to rejoin as a new node, \
                 start it with an empty data directory and --join",
                self.node
            )
        });
    }
}

fn read(disk: &Directory) -> io::Result<BTreeMap<u64, Past>> {
    let bytes = match disk.open(FILE).and_then(|file| file.read_all()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        read => read?,
    };
    let known = std::str::from_utf8(&bytes).ok().and_then(parse);
    Ok(known.unwrap_or_else(|| {
        // The others remember each other as well.
        tracing::error!(file = %disk.path(FILE).display(), "corrupt peers file; rebuilding it as peers connect");
        BTreeMap::new()
    }))
}

/// The file's text: a line for each node.
fn render(known: &BTreeMap<u64, Past>) -> String {
    let mut text = format!("{HEAD}\n");
    for (node, Past { incarnation, mark, floor }) in known {
        writeln!(text, "{node} {incarnation} {mark:016x} {floor}")
            .expect("a String takes all that is written");
    }
    seal(text)
}

fn parse(text: &str) -> Option<BTreeMap<u64, Past>> {
    let lines = text.lines().skip(1).take_while(|line| !line.starts_with("crc32c"));
    let known = lines.map(|line| {
        let mut fields = line.split(' ');
        let node = fields.next()?.parse().ok()?;
        let incarnation = fields.next()?.parse().ok()?;
        let mark = u64::from_str_radix(fields.next()?, 16).ok()?;
        let floor = fields.next()?.parse().ok()?;
        Some((node, Past { incarnation, mark, floor }))
    });
    let known = known.collect::<Option<BTreeMap<_, _>>>()?;
    // Comparing the whole text checks the CRC.
    (render(&known) == text).then_some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAST: Past = Past { incarnation: 3, mark: 0xfeed, floor: 100 };
    const NOW: Standing = Standing { node: 2, past: PAST, last: 107 };

    fn now(incarnation: u64, mark: u64, last: u64) -> Standing {
        Standing { past: Past { incarnation, mark, floor: 0 }, last, ..NOW }
    }

    #[test]
    fn an_old_copy_is_told_by_its_start_or_its_log() {
        assert_eq!(PAST.belies(&NOW), None);
        assert_eq!(PAST.belies(&now(4, 1, 100)), None, "it was started again");
        assert!(PAST.belies(&now(2, 1, 500)).is_some(), "a start that is past");
        assert!(PAST.belies(&now(3, 1, 500)).is_some(), "the copy and its original");
        assert!(PAST.belies(&now(3, 0xfeed, 99)).is_some(), "never started in between");
        assert!(PAST.belies(&now(4, 1, 99)).is_some());
    }

    #[test]
    fn what_is_known_is_written_and_outlives_a_lie() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity::create(dir.path(), crate::ClusterId(1), 1).unwrap();
        let peers = Peers::open(&identity).unwrap();
        assert_eq!(peers.note(&NOW), Ok(()));
        assert_eq!(peers.note(&now(2, 1, 500)), Err(PAST));
        let again = Peers::open(&identity).unwrap();
        assert_eq!(again.note(&now(3, 1, 500)), Err(PAST));
        assert_eq!(again.note(&now(4, 1, 500)), Ok(()));
        assert_eq!(again.past_of(2, 120), Some(Past { incarnation: 4, mark: 1, floor: 120 }));
        assert_ne!(again.mark, peers.mark);
    }

    #[test]
    fn a_node_that_hears_of_a_past_it_does_not_have_stops() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity::create(dir.path(), crate::ClusterId(1), 1).unwrap();
        let peers = Peers::open(&identity).unwrap();
        peers.recall(&peers.standing().past);
        assert!(!peers.storage.has_failed());
        peers.recall(&PAST);
        assert!(peers.storage.cause().unwrap().contains("is an old copy"));
    }

    #[test]
    fn keeps_the_format_of_released_files() {
        let known = BTreeMap::from([(2, PAST)]);
        let text = "quorate peers 1\n2 3 000000000000feed 100\ncrc32c c46445de\n";
        assert_eq!(render(&known), text);
        assert_eq!(parse(text), Some(known));
        assert_eq!(parse(&text.replace("100", "101")), None);
    }
}

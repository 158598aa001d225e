//! Rollback detection: each node remembers how far its peers had got.
//!
//! A data directory restored from an old copy is self-consistent, so its node cannot know that it
//! has lost votes and acknowledged entries. Members therefore exchange their start count and log
//! position on every connection and then every few seconds. Each stores a new start before it goes
//! on, and stores the log positions in the background.
//! Two things reveal an old copy:
//!
//! - Each start has a number and a random mark. A restarted copy uses a number that peers have
//!   already seen pass, or that they know with a different mark.
//! - A node that resumes without a restart, as from a virtual machine snapshot, has a log that ends
//!   before an index that it reported earlier.
//!
//! The peer sends back what it remembers, and the node verifies the conflict and stops. Until
//! then, no peer sends it a vote request or any other request. A node in a working quorum does not
//! stop for a peer outside of it, because that peer may be the one with another history.
//!
//! A node learns of its removal in the same way, because it never receives the removing entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::platform;
use crate::platform::disk::{Directory, Disk};
use crate::store::health::{LogBounds, Storage, is_full};
use crate::store::identity::{Identity, IdentityError, REJOIN_ADVICE, replace_file, seal};

const FILE: &str = "peers";
const HEAD: &str = "quorate peers 1";

/// The shortest time between two writes that only raise floors.
const FLOORS_EVERY: Duration = Duration::from_secs(30);

/// The progress that a node is known to have reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerWatermark {
    /// How many times the node had started.
    pub(crate) incarnation: u64,
    /// The random value that identifies that start.
    pub(crate) mark: u64,
    /// An index that was committed and durable on the node, or 0.
    pub(crate) floor: u64,
}

/// A node's report of its own progress, sent in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerClaim {
    pub(crate) node: u64,
    pub(crate) past: PeerWatermark,
    /// The last durable index on the node, or 0.
    pub(crate) last: u64,
}

impl PeerWatermark {
    /// A watermark with the same start number, which stops the node that this one belongs to.
    pub(crate) fn of_another_process(self) -> Self {
        Self { mark: !self.mark, ..self }
    }

    /// Describes how the claim `now` contradicts this watermark, if it does.
    fn conflict_with(&self, now: &PeerClaim) -> Option<String> {
        let Self { incarnation, mark, floor } = *self;
        let start = now.past.incarnation;
        if start == incarnation && now.past.mark != mark {
            return Some("another copy of this node is running, or has run since".to_owned());
        }
        if start < incarnation {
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

/// The watermarks of the other nodes, and the values for this node's own claim.
#[derive(Debug)]
pub(crate) struct Peers {
    node: u64,
    incarnation: u64,
    mark: u64,
    disk: Directory,
    storage: Storage,
    known: Mutex<Known>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

#[derive(Debug)]
struct Known {
    latest: BTreeMap<u64, PeerWatermark>,
    stored: BTreeMap<u64, PeerWatermark>,
    floors_due: Instant,
    /// The peers that have no quorum, while this node has one without them.
    outsiders: BTreeSet<u64>,
}

impl Peers {
    /// Reads the peers file. The node's log must already be open.
    pub(crate) fn open(identity: &Identity) -> Result<Self, IdentityError> {
        let path = identity.dir().join(FILE);
        let failed = |source| IdentityError::Io { action: "reading", path, source };
        let read = Directory::open(identity.dir()).and_then(|disk| Ok((read(&disk)?, disk)));
        let (known, disk) = read.map_err(failed)?;
        Ok(Self {
            node: identity.node(),
            incarnation: identity.incarnation(),
            mark: platform::random(),
            disk,
            storage: identity.storage().clone(),
            known: Mutex::new(Known {
                latest: known.clone(),
                stored: known,
                floors_due: Instant::now(),
                outsiders: BTreeSet::new(),
            }),
            writing: Mutex::default(),
        })
    }

    /// The id of this node.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// This node's current claim.
    pub(crate) fn claim(&self) -> PeerClaim {
        let Self { node, incarnation, mark, .. } = *self;
        let LogBounds { floor, last } = self.storage.log_bounds();
        PeerClaim { node, past: PeerWatermark { incarnation, mark, floor }, last }
    }

    /// Records a peer's claim, durably if it shows a new start. If the claim contradicts the stored watermark, records
    /// nothing and returns that watermark.
    pub(crate) async fn record_claim(
        self: &Arc<Self>,
        claim: PeerClaim,
    ) -> Result<(), PeerWatermark> {
        let peers = Arc::clone(self);
        // `blocking` fails only on a panic or at runtime shutdown.
        platform::blocking(move || peers.note(&claim)).await.unwrap_or(Err(claim.past))
    }

    fn note(&self, claim: &PeerClaim) -> Result<(), PeerWatermark> {
        let mut known = self.known();
        let before = known.latest.get(&claim.node).copied();
        if let Some(past) = before
            && let Some(conflict) = past.conflict_with(claim)
        {
            tracing::error!(
                node = claim.node,
                conflict,
                "peer has lost data that it had acknowledged"
            );
            return Err(past);
        }
        let floor = claim.past.floor.max(before.map_or(0, |past| past.floor));
        let past = PeerWatermark { floor, ..claim.past };
        known.latest.insert(claim.node, past);
        let stored = known.stored.get(&claim.node).map(|stored| stored.incarnation);
        drop(known);
        if stored != Some(past.incarnation) {
            self.write();
        }
        Ok(())
    }

    /// Stores the floors that have risen, unless that was done recently.
    pub(crate) async fn save_floors(self: &Arc<Self>) {
        let is_due = {
            let mut known = self.known();
            let is_due = known.latest != known.stored && Instant::now() >= known.floors_due;
            if is_due {
                known.floors_due = Instant::now() + FLOORS_EVERY;
            }
            is_due
        };
        if is_due {
            let peers = Arc::clone(self);
            drop(platform::blocking(move || peers.write()).await);
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let latest = self.known().latest.clone();
        if latest == self.known().stored {
            return;
        }
        match replace_file(&self.disk, FILE, &render(&latest)) {
            Ok(()) => self.known().stored = latest,
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "could not save the peers file");
            }
            // Any other failure stops the node.
            written => drop(self.storage.fail_on_error("writing the peers file", written)),
        }
    }

    /// The watermark of a node, with its floor set to an index that it acknowledged to this one.
    pub(crate) fn watermark_of(&self, node: u64, acknowledged: u64) -> Option<PeerWatermark> {
        self.known().latest.get(&node).map(|past| PeerWatermark { floor: acknowledged, ..*past })
    }

    /// Records whether a peer has no quorum, while this node has one without it.
    pub(crate) fn set_outsider(&self, peer: u64, is_outsider: bool) {
        let outsiders = &mut self.known().outsiders;
        if is_outsider {
            outsiders.insert(peer)
        } else {
            outsiders.remove(&peer)
        };
    }

    /// Checks a watermark that a peer has for this node. On a conflict this node stops: it has lost
    /// acknowledged data, and must no longer vote or count towards a quorum.
    pub(crate) fn check_own_watermark(&self, peer: u64, past: &PeerWatermark) {
        // Use the current claim. The one that the peer saw may have been reordered in transit.
        let Some(conflict) = past.conflict_with(&self.claim()) else { return };
        if self.known().outsiders.contains(&peer) {
            // The peer refuses this node meanwhile, and repeats its objection on each connection.
            tracing::error!(
                node = peer,
                conflict,
                "a peer without a quorum knows another history; stop that peer and replace it"
            );
        } else {
            self.storage.fail(|| {
                format!("this data directory is an old copy: {conflict}; {REJOIN_ADVICE}")
            });
        }
    }

    /// Stops this node because it was removed from the cluster.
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

fn read(disk: &Directory) -> io::Result<BTreeMap<u64, PeerWatermark>> {
    let bytes = match disk.open(FILE).and_then(|file| file.read_all()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        read => read?,
    };
    let known = std::str::from_utf8(&bytes).ok().and_then(parse);
    Ok(known.unwrap_or_else(|| {
        // This is safe to lose, because the other nodes also track each other.
        tracing::error!(
            file = %disk.path(FILE).display(),
            "corrupt peers file; rebuilding it as peers connect"
        );
        BTreeMap::new()
    }))
}

/// The content of the file: one line per node.
fn render(known: &BTreeMap<u64, PeerWatermark>) -> String {
    let mut text = format!("{HEAD}\n");
    for (node, PeerWatermark { incarnation, mark, floor }) in known {
        writeln!(text, "{node} {incarnation} {mark:016x} {floor}")
            .expect("writing to a String cannot fail");
    }
    seal(text)
}

fn parse(text: &str) -> Option<BTreeMap<u64, PeerWatermark>> {
    let lines = text.lines().skip(1).take_while(|line| !line.starts_with("crc32c"));
    let known = lines.map(|line| {
        let mut fields = line.split(' ');
        let node = fields.next()?.parse().ok()?;
        let incarnation = fields.next()?.parse().ok()?;
        let mark = u64::from_str_radix(fields.next()?, 16).ok()?;
        let floor = fields.next()?.parse().ok()?;
        Some((node, PeerWatermark { incarnation, mark, floor }))
    });
    let known = known.collect::<Option<BTreeMap<_, _>>>()?;
    // Comparing the whole string checks the CRC.
    (render(&known) == text).then_some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WATERMARK: PeerWatermark = PeerWatermark { incarnation: 3, mark: 0xfeed, floor: 100 };
    const NOW: PeerClaim = PeerClaim { node: 2, past: WATERMARK, last: 107 };

    fn now(incarnation: u64, mark: u64, last: u64) -> PeerClaim {
        PeerClaim { past: PeerWatermark { incarnation, mark, floor: 0 }, last, ..NOW }
    }

    #[test]
    fn an_old_copy_is_detected_by_its_incarnation_or_its_log() {
        assert_eq!(WATERMARK.conflict_with(&NOW), None);
        assert_eq!(WATERMARK.conflict_with(&now(4, 1, 100)), None, "a normal restart");
        assert!(WATERMARK.conflict_with(&now(2, 1, 500)).is_some(), "an earlier incarnation");
        assert!(
            WATERMARK.conflict_with(&now(3, 1, 500)).is_some(),
            "a copy of the same incarnation"
        );
        assert!(
            WATERMARK.conflict_with(&now(3, 0xfeed, 99)).is_some(),
            "rolled back without a restart"
        );
        assert!(WATERMARK.conflict_with(&now(4, 1, 99)).is_some());
    }

    #[test]
    fn watermarks_are_durable_and_survive_a_conflicting_claim() {
        let dir = tempfile::tempdir().unwrap();
        let identity =
            Identity::create(dir.path(), crate::platform::cluster_id::ClusterId(1), 1).unwrap();
        let peers = Peers::open(&identity).unwrap();
        assert_eq!(peers.note(&NOW), Ok(()));
        assert_eq!(peers.note(&now(2, 1, 500)), Err(WATERMARK));
        let again = Peers::open(&identity).unwrap();
        assert_eq!(again.note(&now(3, 1, 500)), Err(WATERMARK));
        assert_eq!(again.note(&now(4, 1, 500)), Ok(()));
        assert_eq!(
            again.watermark_of(2, 120),
            Some(PeerWatermark { incarnation: 4, mark: 1, floor: 120 })
        );
        assert_ne!(again.mark, peers.mark);
    }

    #[test]
    fn a_node_stops_when_a_peer_shows_that_it_was_rolled_back() {
        let dir = tempfile::tempdir().unwrap();
        let identity =
            Identity::create(dir.path(), crate::platform::cluster_id::ClusterId(1), 1).unwrap();
        let peers = Peers::open(&identity).unwrap();
        peers.check_own_watermark(2, &peers.claim().past);
        peers.set_outsider(2, true);
        peers.check_own_watermark(2, &WATERMARK);
        assert!(!peers.storage.has_failed());
        peers.set_outsider(2, false);
        peers.check_own_watermark(2, &WATERMARK);
        assert!(peers.storage.cause().unwrap().contains("is an old copy"));
    }

    #[test]
    fn keeps_the_format_of_released_files() {
        let known = BTreeMap::from([(2, WATERMARK)]);
        let text = "quorate peers 1\n2 3 000000000000feed 100\ncrc32c c46445de\n";
        assert_eq!(render(&known), text);
        assert_eq!(parse(text), Some(known));
        assert_eq!(parse(&text.replace("100", "101")), None);
    }
}

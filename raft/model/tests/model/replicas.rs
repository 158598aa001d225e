//! A state machine that is checked at every step.

use std::collections::BTreeSet;

use quorate_model::{Applied, Entry, Event, FormatVersion, LogIndex, Request, State, UnixMs};

/// A state and its log. After each entry it checks that the invariants hold, that the entry has the
/// same effect after serialization, and that the state survives a snapshot round trip.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    pub(crate) state: State,
    twin: State,
    pub(crate) log: Vec<(LogIndex, Entry)>,
    /// A snapshot, and the number of entries that it covers.
    snapshot: Option<(State, usize)>,
    /// The replies, effects and statuses that occurred, for coverage checks.
    pub(crate) seen: BTreeSet<String>,
}

impl Replicas {
    /// Applies requests as the next entry.
    pub(crate) fn propose(&mut self, proposed_at: UnixMs, requests: Vec<Request>) -> Applied {
        let index = LogIndex(self.state.applied().0 + 1);
        self.apply(index, Entry { proposed_at, requests })
    }

    /// Applies an entry and checks the result.
    pub(crate) fn apply(&mut self, index: LogIndex, entry: Entry) -> Applied {
        let decoded = round_trip(&entry);
        assert_eq!(decoded, entry, "an entry survives serialization");
        let applied = self.state.apply(index, decoded.clone());
        let of_twin = self.twin.apply(index, entry);
        assert_eq!(applied.answers, of_twin.answers, "replicas give the same answers");
        assert_eq!(applied.effects, of_twin.effects, "replicas produce the same effects");
        assert_eq!(self.state, self.twin, "replicas agree");
        let reread = round_trip(&self.state);
        assert_eq!(reread, self.state, "the state survives a snapshot");
        self.twin = reread;
        if let Err(broken) = self.state.check().and_then(|()| self.state.check_packed_versions()) {
            panic!("invariant broken by entry {index} {decoded:?}: {broken}");
        }
        self.log.push((index, decoded));
        self.record_coverage(&applied);
        applied
    }

    fn record_coverage(&mut self, applied: &Applied) {
        let replies = applied.answers.iter().map(|answer| match &answer.reply {
            Ok(reply) => variant(reply),
            Err(rejection) => variant(rejection),
        });
        let effects = applied.effects.iter().map(variant);
        self.seen.extend(replies.chain(effects));
        let replayed = applied.answers.iter().any(|answer| answer.replayed);
        self.seen.extend(replayed.then(|| "Replayed".to_owned()));
        for event in &applied.events {
            if let &Event::Task(id) = event
                && let Ok(task) = self.state.task(id)
            {
                self.seen.insert(task.end().map_or_else(|| variant(&task.status), |e| variant(&e)));
                self.seen.extend(task.attempts.last().map(|past| variant(&past.outcome)));
            }
        }
    }

    /// Takes a snapshot for [`agree`](Self::agree) to replay from.
    #[allow(dead_code, reason = "only the simulation uses it")]
    pub(crate) fn take_snapshot(&mut self) {
        self.snapshot = Some((round_trip(&self.state), self.log.len()));
    }

    /// Asserts that a full replay, and a replay from the snapshot, both reproduce the state.
    pub(crate) fn agree(&self) {
        let mut replayed = State::default();
        for (index, entry) in &self.log {
            replayed.apply(*index, entry.clone());
        }
        assert_eq!(replayed.hash(), self.state.hash(), "a replay reproduces the state");
        let Some((mut resumed, from)) = self.snapshot.clone() else { return };
        for (index, entry) in &self.log[from..] {
            resumed.apply(*index, entry.clone());
        }
        assert_eq!(resumed, self.state, "a snapshot and the log after it reproduce the state");
    }
}

/// The name of a variant.
fn variant(value: &impl std::fmt::Debug) -> String {
    let text = format!("{value:?}");
    let end = text.find(|c: char| !c.is_alphanumeric()).unwrap_or(text.len());
    text[..end].to_owned()
}

/// Encodes and decodes a value.
fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    let config = bincode::config::standard();
    FormatVersion::LATEST.scope(|| {
        let bytes = bincode::serde::encode_to_vec(value, config).expect("it encodes");
        let (read, length) = bincode::serde::decode_from_slice(&bytes, config).expect("it decodes");
        assert_eq!(length, bytes.len(), "nothing is left over");
        read
    })
}

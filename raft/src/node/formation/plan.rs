//! Derives the founders of a cluster from the answers of one round. This module does no I/O.

use std::collections::BTreeSet;

use quorate_model::FormatVersion;
use ring::digest;
use serde::Serialize;

use super::survey::{Answer, Candidate, Terms};
use crate::codec;
use crate::platform::cluster_id::ClusterId;

/// Why a node cannot enter a cluster yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Waiting {
    pub(super) reason: String,
    /// Whether the wait ends only when someone corrects a setting.
    pub(super) needs_operator: bool,
}

impl Waiting {
    pub(super) fn for_peers(reason: String) -> Self {
        Self { reason, needs_operator: false }
    }

    pub(super) fn for_operator(reason: String) -> Self {
        Self { reason, needs_operator: true }
    }
}

/// A candidate in a plan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Founder {
    pub(super) address: String,
    pub(super) nonce: u128,
}

/// The founders of a cluster, ordered by address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Plan {
    /// The version at which the cluster starts.
    pub(super) format: FormatVersion,
    pub(super) founders: Vec<Founder>,
}

impl Plan {
    /// The plan of all candidates, if every peer is known to have no cluster.
    pub(super) fn of(own: &Candidate, answers: &[(String, Answer)]) -> Result<Self, Waiting> {
        let Some(terms) = own.terms else { return Err(no_member(answers)) };
        let unknown = |(_, answer): &&(String, Answer)| !matches!(answer, Answer::Empty(_));
        if answers.iter().any(|answer| unknown(&answer)) {
            let mut waiting = summarize(answers.iter().filter(unknown));
            waiting.reason += "; every listed node must answer before a new cluster forms";
            return Err(waiting);
        }
        let mut founders = BTreeSet::new();
        for (peer, candidate) in candidates(answers).chain([("this node", own)]) {
            if let Some(other) = candidate.terms.filter(|&other| other != terms) {
                return Err(Waiting::for_operator(difference(peer, terms, other)));
            }
            let starting = || Waiting::for_peers(format!("{peer} does not know its address yet"));
            let address = candidate.address.clone().ok_or_else(starting)?;
            founders.insert(Founder { address, nonce: candidate.nonce });
        }
        let plan = Self { format: terms.format, founders: founders.into_iter().collect() };
        plan.check(terms.expect).map(|()| plan)
    }

    fn check(&self, expect: u32) -> Result<(), Waiting> {
        let mut nonces = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for Founder { address, nonce } in &self.founders {
            if !addresses.insert(address) {
                return Err(Waiting::for_operator(format!(
                    "several nodes advertise {address}; give each node its own --advertise"
                )));
            }
            if !nonces.insert(nonce) {
                return Err(Waiting::for_operator(format!(
                    "the data directory of {address} is a copy of another node's; empty it"
                )));
            }
        }
        if self.founders.len() >= expect as usize {
            return Ok(());
        }
        let (count, found) = (self.founders.len(), addresses_of(self.founders.iter()));
        Err(Waiting::for_peers(format!("found {count} of {expect} expected nodes: {found}")))
    }

    /// The id of the cluster. It is unique, because the nonces are random.
    pub(super) fn cluster(&self) -> ClusterId {
        let hash = digest::digest(&digest::SHA256, &codec::encode(self));
        let first = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        ClusterId(u128::from_le_bytes(*first))
    }

    /// The node id of a founder.
    pub(super) fn id_of(&self, nonce: u128) -> Option<u64> {
        (1..).zip(&self.founders).find(|(_, founder)| founder.nonce == nonce).map(|(id, _)| id)
    }

    /// Returns `None` if this plan covers `earlier`. Without a majority of the earlier founders,
    /// only an operator can know that they have not formed a working cluster.
    pub(super) fn leaves_out(&self, earlier: &Self) -> Option<Waiting> {
        let is_covered = |old: &Founder| {
            self.founders.iter().any(|new| new.nonce == old.nonce || new.address == old.address)
        };
        let missing: Vec<_> = earlier.founders.iter().filter(|old| !is_covered(old)).collect();
        if missing.is_empty() {
            return None;
        }
        let is_minority = missing.len() * 2 < earlier.founders.len();
        let reason = format!(
            "--join no longer lists {}, with which this node began to form a cluster",
            addresses_of(missing.into_iter())
        );
        Some(if is_minority {
            Waiting::for_peers(reason)
        } else {
            let advice = "if those nodes are gone for good, empty this node's data directory";
            Waiting::for_operator(format!("{reason}; {advice}"))
        })
    }

    /// Returns `None` if every other candidate has promised this plan.
    pub(super) fn missing_promises(
        &self,
        own: u128,
        answers: &[(String, Answer)],
    ) -> Option<Waiting> {
        let promise = Some(self.cluster());
        let late: Vec<&str> = candidates(answers)
            .filter(|(_, candidate)| candidate.nonce != own && candidate.promised != promise)
            .map(|(peer, _)| peer)
            .collect();
        (!late.is_empty()).then(|| {
            Waiting::for_peers(format!(
                "no agreement yet from {} on the founders {}; if this lasts, check that --join \
                 lists the same nodes everywhere",
                late.join(", "),
                addresses_of(self.founders.iter())
            ))
        })
    }
}

/// The peers that want to found a cluster. An empty node that only joins takes no part.
fn candidates(answers: &[(String, Answer)]) -> impl Iterator<Item = (&str, &Candidate)> {
    answers.iter().filter_map(|(peer, answer)| {
        let Answer::Empty(candidate) = answer else { return None };
        candidate.terms.map(|_| (peer.as_str(), candidate))
    })
}

fn addresses_of<'a>(founders: impl Iterator<Item = &'a Founder>) -> String {
    founders.map(|founder| founder.address.as_str()).collect::<Vec<_>>().join(", ")
}

fn difference(peer: &str, own: Terms, other: Terms) -> String {
    if own.expect != other.expect {
        format!(
            "{peer} has --bootstrap-expect {}, but this node has {}; use one value on all nodes",
            other.expect, own.expect
        )
    } else if own.secret_key != other.secret_key {
        format!("{peer} has other secret keys than this node; use one --secret-keys file on all")
    } else {
        format!("{peer} runs another release than this node; form the cluster with one release")
    }
}

/// Explains why a node that only joins has found no cluster.
pub(super) fn no_member(answers: &[(String, Answer)]) -> Waiting {
    summarize(answers.iter())
}

/// Whether waiting is pointless. A peer that is still starting may yet admit this node.
pub(super) fn all_refuse(answers: &[(String, Answer)]) -> bool {
    answers.iter().all(|(_, answer)| is_permanent(answer))
}

fn is_permanent(answer: &Answer) -> bool {
    matches!(answer, Answer::Refused(_) | Answer::Invalid)
}

fn summarize<'a>(answers: impl Iterator<Item = &'a (String, Answer)> + Clone) -> Waiting {
    let needs_operator = answers.clone().any(|(_, answer)| is_permanent(answer));
    Waiting { reason: answers.map(describe).collect::<Vec<_>>().join("; "), needs_operator }
}

/// Describes the answer of a peer for the log.
pub(super) fn describe((peer, answer): &(String, Answer)) -> String {
    match answer {
        Answer::Member(cluster) => format!("{peer} belongs to cluster {cluster}"),
        Answer::Empty(_) => format!("{peer} has no cluster yet"),
        Answer::Unresolved(reason) => format!("{peer} does not resolve ({reason})"),
        Answer::Silent(reason) => format!("{peer} does not answer ({reason})"),
        Answer::Refused(reason) => format!("{peer}: {reason}"),
        Answer::Invalid => format!("{peer:?} is not a valid address; write HOST:PORT"),
    }
}

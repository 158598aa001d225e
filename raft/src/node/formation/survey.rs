//! Asks the listed peers whether they belong to a cluster.
//!
//! The handshake already tells a member's cluster, so members of every release can be asked. Only
//! a peer without a cluster receives [`QUESTION`], and answers with its [`Candidate`].

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::{FormatVersion, KeyId};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::plan::{Founder, Plan, Waiting, describe};
use crate::codec::{self, Connection, Endpoint, FrameError, Service};
use crate::platform;
use crate::platform::cluster_id::ClusterId;

/// Timeout for a handshake, and then for the question or the answer.
const ASK_DEADLINE: Duration = Duration::from_secs(3);

/// The most addresses that one name may have.
const ADDRESSES_MAX: usize = 64;

/// The only request to a candidate. No forwarded request has this encoding.
const QUESTION: [u8; 8] = *b"FORMING?";

/// A node without a cluster, as it shows itself to peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub(super) nonce: u128,
    /// The advertised address, once the node knows it.
    pub(super) address: Option<String>,
    /// `None` if the node only joins.
    pub(super) terms: Option<Terms>,
    /// The cluster id of the plan that the node has promised last.
    pub(super) promised: Option<ClusterId>,
}

/// The settings that all founders must share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) expect: u32,
    pub(super) secret_key: Option<KeyId>,
    pub(super) format: FormatVersion,
}

/// The result of asking one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Member(ClusterId),
    Empty(Candidate),
    Unresolved(String),
    Silent(String),
    /// The peer has another key, or is not a Quorate node.
    Refused(String),
    /// The seed is not of the form `host:port`.
    Invalid,
}

/// Resolves all seeds and asks each address.
pub(super) async fn ask_all(seeds: &[String], own: &Endpoint) -> Vec<(String, Answer)> {
    join_all(seeds.iter().map(|seed| ask_seed(seed, own))).await.concat()
}

async fn ask_seed(seed: &str, own: &Endpoint) -> Vec<(String, Answer)> {
    let failure = match platform::resolve(seed).await {
        Ok(addresses) if addresses.len() > ADDRESSES_MAX => {
            Answer::Refused(format!("the name has more than {ADDRESSES_MAX} addresses"))
        }
        Ok(addresses) => {
            let answers = join_all(addresses.iter().map(|address| ask(address, own))).await;
            return without_unused_family(addresses.into_iter().zip(answers).collect());
        }
        Err(error) if error.kind() == ErrorKind::InvalidInput => Answer::Invalid,
        Err(error) => Answer::Unresolved(error.to_string()),
    };
    vec![(seed.to_owned(), failure)]
}

/// Handles a name with IPv4 and IPv6 addresses, whose nodes often listen on only one family. If
/// all addresses of one family answer, and the other family has no more than that, both name the
/// same nodes, so the silent addresses can be ignored.
pub(super) fn without_unused_family(mut answers: Vec<(String, Answer)>) -> Vec<(String, Answer)> {
    let is_silent = |answer: &Answer| matches!(answer, Answer::Silent(_));
    let is_complete = |is_v6: bool| {
        let family = || answers.iter().filter(|(address, _)| address.starts_with('[') == is_v6);
        family().count() * 2 >= answers.len() && !family().any(|(_, answer)| is_silent(answer))
    };
    if is_complete(false) || is_complete(true) {
        answers.retain(|(_, answer)| !is_silent(answer));
    }
    answers
}

async fn ask(address: &str, own: &Endpoint) -> Answer {
    let asked = async {
        let mut connection = codec::dial(address, own, Service::Forward, ASK_DEADLINE).await?;
        if connection.cluster != ClusterId::NONE {
            return Ok(Answer::Member(connection.cluster));
        }
        connection.writer.send(&QUESTION).await?;
        let answer = timeout(ASK_DEADLINE, connection.reader.next()).await;
        let candidate = answer.map_err(|_| FrameError::Late(ASK_DEADLINE))??;
        candidate.map(Answer::Empty).ok_or(FrameError::Torn)
    };
    asked.await.unwrap_or_else(|error| match error {
        FrameError::Io(error) => Answer::Silent(error.to_string()),
        FrameError::Torn | FrameError::Late(_) | FrameError::Left => {
            Answer::Silent(error.to_string())
        }
        FrameError::Refused(_) | FrameError::OtherCluster { .. } => {
            Answer::Refused(error.to_string())
        }
        FrameError::NotQuorate
        | FrameError::TooLarge { .. }
        | FrameError::Damaged
        | FrameError::Malformed(_) => Answer::Refused(FrameError::NotQuorate.to_string()),
    })
}

/// Answers the question of one peer.
pub(super) async fn answer<S: AsyncRead + AsyncWrite>(
    mut connection: Connection<S>,
    candidate: impl FnOnce() -> Candidate,
) -> Result<(), FrameError> {
    let question = timeout(ASK_DEADLINE, connection.reader.next::<[u8; 8]>()).await;
    if question.map_err(|_| FrameError::Late(ASK_DEADLINE))?? != Some(QUESTION) {
        return Err(FrameError::Left);
    }
    connection.writer.send(&candidate()).await
}

/// The addresses that belong to a cluster.
pub(super) fn members(answers: &[(String, Answer)]) -> Vec<(&str, ClusterId)> {
    let members = answers.iter().filter_map(|(address, answer)| {
        let &Answer::Member(cluster) = answer else { return None };
        Some((address.as_str(), cluster))
    });
    members.collect()
}

/// Returns `None` if each other founder answers at the address that it advertises. With a wrong
/// address, the cluster might never elect the leader that could correct it.
pub(super) async fn check_addresses(plan: &Plan, nonce: u128, own: &Endpoint) -> Option<Waiting> {
    let others = plan.founders.iter().filter(|founder| founder.nonce != nonce);
    join_all(others.map(|founder| check_address(founder, own))).await.into_iter().flatten().next()
}

async fn check_address(Founder { address, nonce }: &Founder, own: &Endpoint) -> Option<Waiting> {
    let answers = ask_seed(address, own).await;
    let wrong = answers.iter().find(
        |(_, answer)| !matches!(answer, Answer::Empty(candidate) if candidate.nonce == *nonce),
    )?;
    Some(Waiting::for_peers(format!(
        "the node that advertises {address} was not found there: {}; if this lasts, correct its \
         --advertise",
        describe(wrong)
    )))
}

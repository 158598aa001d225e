use openraft::raft::VoteRequest;
use tokio::net::TcpListener;

use super::*;
use crate::codec::{self, Service};
use crate::node::Node;
use crate::options::{Options, Start};
use crate::platform;
use crate::store::peers::PeerClaim;
use crate::transport::message::{PeerRequest, PeerResponse};
use crate::transport::rpc_client::RpcClient;
use crate::types::Vote;

const TIMEOUT: Duration = Duration::from_secs(20);
const SILENCE: Duration = Duration::from_secs(1);

/// The last index of the leader's log, and the index of its membership entry.
const LAST: u64 = 1_000;
const MEMBERSHIP: u64 = 950;

/// Starts a single-node cluster that serves its peers.
async fn serving_node(dir: &std::path::Path) -> (Node, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = Node::open(Options::new(dir, address.clone(), Start::Bootstrap)).await.unwrap();
    node.leadership().wait_for(|known| known.leads).await.unwrap();
    let served = node.clone();
    platform::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (connection, hello) =
                codec::accept(stream, served.cluster(), TIMEOUT).await.unwrap();
            let served = served.clone();
            platform::spawn(async move { served.serve(connection, hello).await });
        }
    });
    (node, address)
}

/// Builds members 1, 2 and so on from words such as `av+`. The letters are the address and the
/// role: `v` is a voter, `j` wants to become one, and `l` is a learner. The sign is the contact:
/// `+` responds, `~` responds but lags, `-` has gone silent, and `?` has never responded.
fn members(words: &str) -> Vec<Member> {
    let member = |(id, word): (u64, &str)| {
        let (address, role, contact) = (&word[..1], &word[1..2], &word[2..]);
        Member {
            id,
            address: address.to_owned(),
            voter: role == "v",
            wants_vote: role != "l",
            matched_index: Some(if contact == "+" { LAST } else { MEMBERSHIP - 1 }),
            last_contact: match contact {
                "?" => None,
                "-" => Some(2 * SILENCE),
                _ => Some(Duration::ZERO),
            },
        }
    };
    (1..).zip(words.split(' ')).map(member).collect()
}

/// Describes the decisions of node 1 as the leader.
fn decide(template: &Status, words: &str, adjust: fn(&mut Survey<'_>)) -> String {
    let status = Status { members: members(words), last_index: LAST, ..template.clone() };
    let mut survey = Survey {
        status: &status,
        membership_index: MEMBERSHIP,
        watched_for: 2 * SILENCE,
        silence: SILENCE,
        moved: BTreeSet::new(),
        expected: BTreeSet::new(),
    };
    adjust(&mut survey);
    let describe = |found: &Replacement<'_>| match survey.check(found) {
        Ok(()) => format!("remove {:?}, voters {:?}", found.stale_ids(), found.voters),
        Err(obstacle) => format!("{obstacle:?}"),
    };
    survey.replacements().iter().map(describe).collect::<Vec<_>>().join("; ")
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_member_is_removed_only_when_every_condition_holds() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = serving_node(dir.path()).await;
    let status = node.status();
    node.shutdown().await;
    for (case, words, expected) in [
        ("lost disk", "av+ bv+ cv- cj+", "remove [3], voters {1, 2, 4}"),
        ("new leader", "av+ bv+ cv? cj+", "remove [3], voters {1, 2, 4}"),
        ("second loss", "av+ bv+ cv- cj- cj+", "remove [3, 4], voters {1, 2, 5}"),
        ("promoted by 0.1.0", "av+ bv+ cv- cv+", "remove [3], voters {1, 2, 4}"),
        ("old disk is back", "av+ bv+ cv+ cj-", "remove [4], voters {1, 2, 3}"),
        ("learner's disk", "av+ bl- bl+", "remove [2], voters {1}"),
        ("silence alone", "av+ bv+ cv-", ""),
        ("new address", "av+ bv+ cv- dj+", ""),
        ("nobody answers", "av+ bv+ cv- cj?", ""),
        ("both answer", "av+ bv+ cv+ cj+", ""),
        ("older voter answers", "av+ bv+ cv+ cv-", ""),
        ("successor lags", "av+ bv+ cv- cj~", "Lagging"),
        ("successor stays a learner", "av+ bv+ cv- cl+", "TooFewVoters"),
        ("others are down", "av+ bv- cv- cj+ dv- ev-", "NoQuorum"),
    ] {
        assert_eq!(decide(&status, words, |_| ()), expected, "{case}");
    }
    let just_elected = |survey: &mut Survey<'_>| survey.watched_for = Duration::ZERO;
    assert_eq!(decide(&status, "av+ bv+ cv? cj+", just_elected), "");
    let has_moved = |survey: &mut Survey<'_>| survey.moved = BTreeSet::from([4]);
    assert_eq!(decide(&status, "av+ bv+ cv- cv+", has_moved), "Moved");
    let is_expected = |survey: &mut Survey<'_>| survey.expected = BTreeSet::from([4]);
    assert_eq!(decide(&status, "av+ bv+ cv+ cj?", is_expected), "");
}

#[test]
fn member_counts_as_moved_while_it_is_away_from_its_first_address() {
    let mut replacer = Replacer::default();
    assert_eq!(replacer.track_addresses(&members("av+ bv+")), BTreeSet::new());
    assert_eq!(replacer.track_addresses(&members("av+ av+ aj+")), BTreeSet::from([2]));
    assert_eq!(replacer.track_addresses(&members("av+ bv+ aj+")), BTreeSet::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_refuses_requests_that_are_addressed_to_another_id() {
    let dir = tempfile::tempdir().unwrap();
    let (node, address) = serving_node(dir.path()).await;
    let caller = PeerClaim { node: 7, ..node.inner.peers.claim() };
    for (target, is_served) in [(node.id() + 1, false), (node.id(), true)] {
        let client =
            RpcClient::open(&address, node.endpoint(), Service::Raft, TIMEOUT).await.unwrap();
        let greet = PeerRequest::GreetNode((caller, target));
        let greeted = client.call(&greet, TIMEOUT).await.unwrap();
        let (PeerResponse::Greeted(Ok(claim)) | PeerResponse::GreetedAbsent(claim, _)) = greeted
        else {
            panic!("the node did not identify itself");
        };
        assert_eq!(claim.node, node.id());
        let vote = PeerRequest::Vote(VoteRequest::new(Vote::new(0, caller.node), None).into());
        let voted = client.call::<_, PeerResponse>(&vote, TIMEOUT).await;
        assert_eq!(matches!(voted, Ok(PeerResponse::Vote(_))), is_served, "node {target}");
    }
    node.shutdown().await;
}

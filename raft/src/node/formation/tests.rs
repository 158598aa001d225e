//! Tests of the decisions of one round. `tests/simulation` runs the whole protocol.

use quorate_model::{FormatVersion, KeyId};

use super::plan::{Plan, Waiting};
use super::record::{FILE, Promises};
use super::survey::{Answer, Candidate, Terms, without_unused_family};
use crate::node::Node;
use crate::options::{Options, Start};
use crate::store::identity::Identity;

const TERMS: Terms = Terms { expect: 3, secret_key: None, format: FormatVersion::LATEST };

fn candidate(address: &str, nonce: u128) -> Candidate {
    Candidate { nonce, address: Some(address.to_owned()), terms: Some(TERMS), promised: None }
}

fn answers(candidates: &[Candidate]) -> Vec<(String, Answer)> {
    let answer = |one: &Candidate| (one.address.clone().unwrap(), Answer::Empty(one.clone()));
    candidates.iter().map(answer).collect()
}

fn three() -> [Candidate; 3] {
    [candidate("a:1", 7), candidate("b:1", 5), candidate("c:1", 6)]
}

fn plan(candidates: &[Candidate]) -> Result<Plan, Waiting> {
    Plan::of(&candidates[0], &answers(candidates))
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_that_is_upgraded_before_the_first_entry_keeps_the_planned_version() {
    let dir = tempfile::tempdir().unwrap();
    let terms = Some(Terms { expect: 1, format: FormatVersion::V2, ..TERMS });
    let plan = plan(&[Candidate { terms, ..candidate("127.0.0.1:1", 7) }]).unwrap();
    drop(Identity::create(dir.path(), plan.cluster(), 1).unwrap());
    Promises { nonce: 7, plans: vec![plan] }.store(dir.path()).unwrap();

    // The only node of a cluster connects to no other.
    let options = Options::new(dir.path(), "127.0.0.1:1", Start::Resume);
    let node = Box::pin(Node::open(options)).await.unwrap();
    assert_eq!(node.cluster_version(), FormatVersion::V2);
    node.shutdown().await;
}

#[test]
fn candidates_agree_whether_or_not_they_list_themselves() {
    let [a, b, c] = three();
    let expected = plan(&three()).unwrap();
    assert_eq!(Plan::of(&b, &answers(&[c.clone(), a.clone(), c])), Ok(expected.clone()));
    assert_eq!(expected.id_of(a.nonce), Some(1));
}

#[test]
fn node_that_answers_at_two_addresses_counts_once() {
    let [a, b, _] = three();
    let waiting = plan(&[a.clone(), a, b.clone(), b]).unwrap_err();
    assert_eq!(waiting.reason, "found 2 of 3 expected nodes: a:1, b:1");
}

#[test]
fn peer_that_might_have_a_cluster_prevents_a_plan() {
    let reason = || "reason".to_owned();
    for answer in
        [Answer::Silent(reason()), Answer::Unresolved(reason()), Answer::Refused(reason())]
    {
        let mut all = answers(&three());
        all.push(("d:1".to_owned(), answer));
        assert!(Plan::of(&three()[0], &all).unwrap_err().reason.starts_with("d:1"));
    }
}

#[test]
fn differing_settings_are_named() {
    let with = |terms| Candidate { terms: Some(terms), ..candidate("c:1", 6) };
    for (odd, expected) in [
        (with(Terms { expect: 5, ..TERMS }), "c:1 has --bootstrap-expect 5, but this node has 3"),
        (with(Terms { secret_key: Some(KeyId(1)), ..TERMS }), "c:1 has other secret keys"),
        (with(Terms { format: FormatVersion::V1, ..TERMS }), "c:1 runs another release"),
        (candidate("b:1", 6), "several nodes advertise b:1"),
        (candidate("c:1", 5), "the data directory of c:1 is a copy"),
    ] {
        let [a, b, _] = three();
        let Waiting { reason, needs_operator } = plan(&[a, b, odd]).unwrap_err();
        assert!(reason.starts_with(expected) && needs_operator, "{reason}");
    }
}

#[test]
fn node_that_only_joins_is_no_founder() {
    let [a, b, c] = three();
    let joiner = Candidate { terms: None, ..candidate("d:1", 8) };
    assert_eq!(plan(&[a, b, c, joiner]), plan(&three()));
}

#[test]
fn later_plan_must_account_for_every_earlier_founder() {
    let (earlier, [a, b, _]) = (plan(&three()).unwrap(), three());
    let needs_operator = |second: &Candidate, third| {
        let later = plan(&[a.clone(), second.clone(), third]).unwrap();
        later.leaves_out(&earlier).map(|waiting| waiting.needs_operator)
    };
    assert_eq!(needs_operator(&b, candidate("c:1", 9)), None, "wiped");
    assert_eq!(needs_operator(&b, candidate("d:1", 6)), None, "moved");
    assert_eq!(needs_operator(&b, candidate("d:1", 9)), Some(false), "wiped and moved");
    assert_eq!(needs_operator(&candidate("e:1", 10), candidate("d:1", 9)), Some(true));
}

#[test]
fn silence_is_ignored_only_in_a_redundant_address_family() {
    let silent_left = |answering: &[&str], silent: &[&str]| {
        let empty = || Answer::Empty(candidate("a:1", 1));
        let answering = answering.iter().map(|&address| (address.to_owned(), empty()));
        let silent = silent.iter().map(|&one| (one.to_owned(), Answer::Silent(String::new())));
        let left = without_unused_family(answering.chain(silent).collect());
        left.iter().filter(|(_, answer)| matches!(answer, Answer::Silent(_))).count()
    };
    assert_eq!(silent_left(&["10.0.0.1:1"], &["[fd00::1]:1"]), 0);
    assert_eq!(silent_left(&["[fd00::1]:1"], &["10.0.0.1:1"]), 0);
    assert_eq!(silent_left(&["10.0.0.1:1"], &["10.0.0.2:1"]), 1);
    assert_eq!(silent_left(&["10.0.0.1:1"], &["[fd00::1]:1", "[fd00::2]:1"]), 2);
    assert_eq!(silent_left(&[], &["10.0.0.1:1"]), 1);
}

#[test]
fn promises_survive_a_restart_but_not_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let promises = Promises { nonce: 7, plans: vec![plan(&three()).unwrap()] };
    promises.store(dir.path()).unwrap();
    assert_eq!(Promises::load(dir.path()).unwrap(), promises);

    let path = dir.path().join(FILE);
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("b:1", "b:2")).unwrap();
    let loaded = Promises::load(dir.path()).unwrap();
    assert!(loaded.nonce != 7 && loaded.plans.is_empty(), "{loaded:?}");
}

#[test]
fn joiner_gives_up_only_if_every_peer_refuses() {
    let refusing = ("a:1".to_owned(), Answer::Refused("wrong key".to_owned()));
    let starting = ("b:1".to_owned(), Answer::Silent("connection refused".to_owned()));
    let answers = [refusing, starting];
    assert!(super::plan::all_refuse(&answers[..1]));
    assert!(!super::plan::all_refuse(&answers));
}

//! Tests of the handshake, in plaintext and with TLS.

use tokio::io::{DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;

use super::*;
use crate::codec::{ClusterKey, Security};

const TIMEOUT: Duration = Duration::from_secs(10);

async fn send_hello(
    hello: Hello,
    cluster: ClusterId,
) -> (HelloResponse, Result<Hello, FrameError>) {
    let (near, far): (DuplexStream, DuplexStream) = duplex(1024);
    let client = platform::spawn(async move {
        let mut connection = Connection::new(near, hello.cluster);
        connection.writer.io.write_all(&MAGIC).await.unwrap();
        connection.writer.send(&hello).await.unwrap();
        connection.reader.next::<HelloResponse>().await.unwrap().unwrap()
    });
    let accepted = accept(far, cluster, TIMEOUT).await.map(|(_, hello)| hello);
    (client.await.unwrap(), accepted)
}

#[tokio::test]
async fn accepts_only_own_cluster_and_joining_callers() {
    let (own, other) = (ClusterId(1), ClusterId(2));
    let hello = |cluster, service| Hello { protocol: PROTOCOL, cluster, service };
    for welcome in [
        hello(own, Service::Raft),
        hello(own, Service::Worker),
        hello(ClusterId::NONE, Service::Worker),
        hello(ClusterId::NONE, Service::Forward),
    ] {
        let (greeting, accepted) = send_hello(welcome, own).await;
        assert_eq!(greeting, HelloResponse::Welcome { cluster: own, proof: None });
        assert_eq!(accepted.unwrap(), welcome);
    }
    for unwelcome in [hello(other, Service::Raft), hello(ClusterId::NONE, Service::Raft)] {
        let (greeting, accepted) = send_hello(unwelcome, own).await;
        assert_eq!(greeting, HelloResponse::Elsewhere(own));
        assert!(matches!(accepted, Err(FrameError::OtherCluster { .. })), "{accepted:?}");
    }
    let newer = Hello { protocol: PROTOCOL + 1, ..hello(other, Service::Raft) };
    let (greeting, accepted) = send_hello(newer, own).await;
    assert!(matches!(greeting, HelloResponse::Refusal(_)), "{greeting:?}");
    assert!(matches!(accepted, Err(FrameError::Refused(_))), "{accepted:?}");
}

#[tokio::test]
async fn cluster_mismatch_is_reported_before_key_mismatch() {
    let (near, far) = duplex(1024);
    let [caller, host] = [(1, "a"), (2, "b")]
        .map(|(id, key)| Credentials { cluster: ClusterId(id), key: Some(ClusterKey::of(key)) });
    let (greeted, _) =
        tokio::join!(greet_as(near, caller, Service::Forward), accept(far, host, TIMEOUT));
    assert!(matches!(greeted, Err(FrameError::OtherCluster { .. })), "{greeted:?}");
}

#[tokio::test]
async fn both_sides_have_the_key_or_neither() {
    let key = |text| Some(ClusterKey::of(text));
    for (caller, host, succeeds) in [
        (None, None, true),
        (key("a"), key("a\n"), true),
        (key("a"), key("b"), false),
        (None, key("a"), false),
        (key("a"), None, false),
    ] {
        let (near, far) = duplex(1024);
        let cluster = ClusterId(1);
        let accepted = accept(far, Credentials { cluster, key: host }, TIMEOUT);
        let own = Credentials { cluster: ClusterId::NONE, key: caller };
        let (greeted, accepted) = tokio::join!(greet_as(near, own, Service::Worker), accepted);
        assert_eq!(greeted.is_ok(), succeeds, "{greeted:?}");
        // A host without a key cannot know that the caller will disconnect.
        assert_eq!(accepted.is_ok(), succeeds || host.is_none(), "{accepted:?}");
        if let Err(error) = greeted {
            assert!(error.to_string().contains("--cluster-key"), "{error}");
        }
    }
}

#[tokio::test]
async fn proof_cannot_be_replayed() {
    let key = ClusterKey::of("a");
    let hello = Hello { protocol: PROTOCOL, cluster: ClusterId(1), service: Service::Raft };
    let context = Context { hello, binding: None };
    let asked = Challenge::random().unwrap();
    let (answer, questions) = proof::answer(&key, asked, context).unwrap();
    let proof = proof::verify_response(&key, asked, &answer, context).unwrap();
    assert!(proof::is_host(&key, &proof, &questions, context));
    let later = Challenge::random().unwrap();
    assert!(proof::verify_response(&key, later, &answer, context).is_none());
    let other = Context { hello: Hello { service: Service::Worker, ..hello }, ..context };
    assert!(proof::verify_response(&key, asked, &answer, other).is_none());
    let (_, questions) = proof::answer(&key, asked, context).unwrap();
    assert!(!proof::is_host(&key, &proof, &questions, context));
}

#[tokio::test]
async fn handshake_times_out() {
    let (_silent, far) = duplex(1024);
    let accepted = accept(far, ClusterId(1), Duration::from_millis(1)).await;
    assert!(matches!(accepted, Err(FrameError::Late(_))));
}

const CLUSTER: ClusterId = ClusterId(1);

fn end(is_strict: bool, keys: &[&str]) -> Endpoint {
    let keys = keys.iter().copied().map(ClusterKey::of);
    let security = if is_strict { Security::strict(keys) } else { Security::lenient(keys) };
    Endpoint { cluster: CLUSTER, security }
}

/// Greets in plaintext with the primary key of `own`.
async fn greet_as(
    stream: DuplexStream,
    own: Credentials,
    service: Service,
) -> Result<Connection<DuplexStream>, FrameError> {
    let hello = Hello { protocol: PROTOCOL, cluster: own.cluster, service };
    let keys = Endpoint::from(own).security.held();
    greet(stream, keys.first(), Context { hello, binding: None }).await
}

async fn start_tls(stream: TcpStream) -> StartHandshake<TcpStream> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await.unwrap();
    assert!(tls::is_internal(&start.client_hello()));
    start
}

/// A node that reports each connection that it accepts, and whether the connection is encrypted.
async fn host(own: Endpoint) -> (String, mpsc::UnboundedReceiver<(Accepted, bool)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, receiver) = mpsc::unbounded_channel();
    platform::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut first = [0];
            stream.peek(&mut first).await.unwrap();
            let is_encrypted = first[0] != MAGIC[0];
            let accepted = if is_encrypted {
                accept_tls(start_tls(stream).await, &own, FormatVersion::V1, TIMEOUT).await
            } else {
                let stream: Box<dyn Stream> = Box::new(stream);
                let accepted = accept_plain(stream, &own, FormatVersion::V1, TIMEOUT).await;
                accepted.map(|(connection, hello)| Accepted::Member(connection, hello))
            };
            if let Ok(accepted) = accepted {
                drop(sender.send((accepted, is_encrypted)));
            }
        }
    });
    (address, receiver)
}

fn member(accepted: Accepted) -> Connection<Box<dyn Stream>> {
    let Accepted::Member(connection, _) = accepted else { panic!("the caller is not a member") };
    connection
}

#[tokio::test]
async fn connection_is_encrypted_if_either_end_is_strict() {
    for (caller, node) in [(false, false), (false, true), (true, false), (true, true)] {
        let (address, mut accepted) = host(end(node, &["a"])).await;
        let mut near = dial(&address, &end(caller, &["a"]), Service::Raft, TIMEOUT).await.unwrap();
        let (far, is_encrypted) = accepted.recv().await.unwrap();
        assert_eq!(is_encrypted, caller || node);
        let (mut far, large) = (member(far), "x".repeat(1 << 20));
        let (sent, received) = tokio::join!(near.writer.send(&large), far.reader.next::<String>());
        sent.unwrap();
        assert_eq!(received.unwrap(), Some(large));
        drop(near);
        assert_eq!(far.reader.next::<String>().await.unwrap(), None);
    }
}

#[tokio::test]
async fn tls_needs_a_common_key() {
    for (caller, node) in [
        (end(true, &["b"]), end(true, &["a"])),
        (end(false, &["b", "c"]), end(true, &["a"])),
        (end(false, &[]), end(true, &["a"])),
        (end(true, &["a"]), end(false, &[])),
        (end(true, &[]), end(true, &[])),
    ] {
        let (address, mut accepted) = host(node).await;
        let error = dial(&address, &caller, Service::Worker, TIMEOUT).await.unwrap_err();
        assert!(error.to_string().contains("--cluster-key"), "{error}");
        assert!(accepted.try_recv().is_err());
    }
}

#[tokio::test]
async fn strict_node_refuses_plaintext_even_with_the_key() {
    let (near, far) = duplex(1024);
    let (node, key) = (end(true, &["a"]), Some(ClusterKey::of("a")));
    let (greeted, accepted) = tokio::join!(
        greet_as(near, Credentials { cluster: CLUSTER, key }, Service::Raft),
        accept_plain(far, &node, FormatVersion::V1, TIMEOUT)
    );
    assert!(greeted.unwrap_err().is_tls_required());
    assert!(accepted.unwrap_err().is_tls_required());
}

/// Starts a relay that terminates TLS and forwards one connection, with TLS or in plaintext.
async fn relay(to: String, is_encrypted: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    platform::spawn(async move {
        let start = start_tls(listener.accept().await.unwrap().0).await;
        let mut near = tls::accept(start).await.unwrap().0;
        let mut far = platform::connect(&to).await.unwrap();
        if is_encrypted {
            far = tls::connect(far, tls::MEMBER).await.unwrap().0;
        }
        drop(tokio::io::copy_bidirectional(&mut near, &mut far).await);
    });
    address
}

#[tokio::test]
async fn relay_that_terminates_tls_is_refused() {
    for is_encrypted in [true, false] {
        let (address, mut accepted) = host(end(false, &["a"])).await;
        let relay = relay(address, is_encrypted).await;
        let error = dial(&relay, &end(true, &["a"]), Service::Raft, TIMEOUT).await.unwrap_err();
        assert!(matches!(&error, FrameError::Refused(why) if why == KEY_REQUIRED), "{error}");
        assert!(accepted.try_recv().is_err());
    }
}

#[tokio::test]
async fn caller_refuses_a_tls_server_that_skips_authentication() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = async {
        let start = start_tls(listener.accept().await.unwrap().0).await;
        let stream = tls::accept(start).await.unwrap().0;
        accept(stream, CLUSTER, TIMEOUT).await.unwrap()
    };
    let own = end(true, &["a"]);
    let (dialed, _) = tokio::join!(dial(&address, &own, Service::Raft, TIMEOUT), server);
    assert!(matches!(dialed, Err(FrameError::Refused(why)) if why == PEER_LACKS_KEY));
}

#[tokio::test]
async fn any_common_key_is_enough() {
    let steps: [&[&str]; 4] = [&["old"], &["old", "new"], &["new", "old"], &["new"]];
    for node in steps {
        let (address, _accepted) = host(end(true, node)).await;
        for caller in steps {
            let dialed = dial(&address, &end(true, caller), Service::Raft, TIMEOUT).await;
            let has_common_key = caller.iter().any(|key| node.contains(key));
            assert_eq!(dialed.is_ok(), has_common_key, "{caller:?} to {node:?}");
        }
    }
}

#[tokio::test]
async fn removing_a_key_closes_only_its_connections() {
    let node = end(true, &["old", "new"]);
    let (address, mut accepted) = host(node.clone()).await;
    let caller = end(true, &["old", "new"]);
    let mut old = dial(&address, &caller, Service::Raft, TIMEOUT).await.unwrap();
    let mut from_old = member(accepted.recv().await.unwrap().0);
    let mut new = dial(&address, &end(true, &["new"]), Service::Raft, TIMEOUT).await.unwrap();
    let mut from_new = member(accepted.recv().await.unwrap().0);

    assert!(!node.security.replace_keys(&[]));
    assert!(!node.security.replace_keys(&[ClusterKey::of("unrelated")]));
    let remove = async { assert!(node.security.replace_keys(&[ClusterKey::of("new")])) };
    let (waiting, ()) = tokio::join!(biased; from_old.reader.next::<u8>(), remove);
    assert!(matches!(waiting, Err(FrameError::Refused(_))), "{waiting:?}");
    assert!(from_old.writer.send(&1_u8).await.is_err());
    new.writer.send(&1_u8).await.unwrap();
    assert_eq!(from_new.reader.next::<u8>().await.unwrap(), Some(1));

    assert!(caller.security.replace_keys(&[ClusterKey::of("new")]));
    assert!(old.writer.send(&1_u8).await.is_err());
}

#[tokio::test]
async fn caller_without_the_key_can_only_be_an_unverified_worker() {
    let (address, mut accepted) = host(end(true, &["a"])).await;
    for service in [Service::Raft, Service::Forward] {
        let hello = Hello { protocol: PROTOCOL, cluster: CLUSTER, service };
        let error = negotiate(&address, Some(tls::WORKER), hello, &[]).await.unwrap_err();
        assert!(error.to_string().contains("cannot act as a member"), "{error}");
    }
    let mut near = dial_unverified(&address, Service::Worker, TIMEOUT).await.unwrap();
    let (Accepted::Unverified(mut far), true) = accepted.recv().await.unwrap() else {
        panic!("the caller was accepted as a member");
    };
    assert_eq!(near.binding(), far.binding());
    let other = dial_unverified(&address, Service::Files, TIMEOUT).await.unwrap();
    assert_ne!(near.binding(), other.binding());
    near.send(&"x".repeat(HELLO_BYTES_MAX)).await.unwrap();
    assert!(matches!(far.receive::<String>().await, Err(FrameError::TooLarge { .. })));
}

//! A cluster below the version of the previous release.

use quorate_api::client::Client;
use quorate_model::command::PutSetting;
use quorate_model::format::{Since, UPGRADE_HOLD};
use quorate_model::{Command, FormatVersion, Json, SettingValue, State};
use quorate_raft::{Node, OpenError, Options, Start, codec};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{TIMEOUT, address, node, register};
use crate::daemon::{Server, ShutdownMode};

/// Opens a leader that holds its cluster at version 1, and has none of the leader's duties.
async fn held_at_version_one(dir: &tempfile::TempDir, address: &str) -> Node {
    let open = |start| Box::pin(Node::open(Options::new(dir.path().join("data"), address, start)));
    // Only the founding process starts a cluster at the latest version.
    open(Start::Bootstrap).await.unwrap().shutdown().await;
    // A process that another test forks shares the lock on the directory until it calls `exec`.
    let resumed = async {
        loop {
            match open(Start::Resume).await {
                Err(OpenError::NotHere(_)) => tokio::time::sleep(TIMEOUT / 1_000).await,
                opened => break opened.unwrap(),
            }
        }
    };
    let node = tokio::time::timeout(TIMEOUT, resumed).await.unwrap();
    let value = SettingValue::Variable(Json::new(&true.into()));
    let name = UPGRADE_HOLD.parse().unwrap();
    let hold = PutSetting { name, value, expected: None, workflows: Since(None) };
    node.propose(Command::PutSetting(hold).into(), TIMEOUT).await.unwrap().answer.reply.unwrap();
    assert_eq!(node.with_state(State::cluster_version), FormatVersion::V1);
    node
}

async fn serve(listener: TcpListener, node: Node) {
    while let Ok((stream, _)) = listener.accept().await {
        let node = node.clone();
        tokio::spawn(async move {
            if let Ok((connection, hello)) = codec::accept(stream, node.cluster(), TIMEOUT).await {
                node.serve(connection, hello).await;
            }
        });
    }
}

async fn get(server: &Server, path: &str) -> String {
    let (host, mut response) = (address(server), String::new());
    let mut stream = TcpStream::connect(&host).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn node_serves_nothing_until_it_leads_and_has_raised_the_held_cluster() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seed = listener.local_addr().unwrap().to_string();
    let old = held_at_version_one(&dirs[0], &seed).await;
    tokio::spawn(serve(listener, old.clone()));
    let server = node(&dirs[1], Some(&seed)).await;

    let text = get(&server, "/v1/workflows").await;
    assert!(text.starts_with("HTTP/1.1 503"), "{text}");
    assert!(text.contains("until it has reached cluster version 5"), "{text}");
    assert!(text.contains(r#""retryable":true"#), "{text}");
    assert!(get(&server, "/healthz").await.starts_with("HTTP/1.1 200"));

    old.promote(server.node.id(), TIMEOUT).await.unwrap();
    old.transfer_leadership(Some(server.node.id()), TIMEOUT).await.unwrap();
    let status = Client::new([server.url()]).unwrap().upgrade_status().await.unwrap();
    assert_eq!((status.cluster_version, status.held), (FormatVersion::PREVIOUS.0.into(), true));
    assert!(get(&server, "/v1/workflows").await.starts_with("HTTP/1.1 200"));
    drop(register(&address(&server)).await);
    server.shutdown(ShutdownMode::Leave).await;
    old.shutdown().await;
}

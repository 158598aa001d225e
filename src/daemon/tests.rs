//! Tests of the leader's side of the worker protocol, with and without a quorum.

mod credential;
mod jobs;
mod logs;
mod old_cluster;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::client::{Client, Start, WorkflowRef};
use quorate_api::view::RunState;
use quorate_model::command::{AssignTask, ReportTask};
use quorate_model::workflow::Resources;
use quorate_model::{
    Command, Containment, Dispatch, Epoch, Json, Outcome, Registration, Rendered, TaskId, Usage,
    WorkerId,
};
use quorate_raft::codec::{self, Service};
use quorate_raft::{ClusterId, Member, REQUEST_BYTES_MAX, Status};
use quorate_runtime::protocol::link::{self, Link};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};

use super::config::Overrides;
use super::{Server, ShutdownMode};

type LeaderLink = Link<ToWorker, FromWorker>;

/// The timeout of every step in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a node without a worker, which bootstraps a cluster or joins one.
async fn node(dir: &tempfile::TempDir, join: Option<&str>) -> Server {
    let settings = Overrides {
        data: Some(dir.path().join("data")),
        listen: Some("127.0.0.1:0".to_owned()),
        join: join.map(|seed| vec![seed.to_owned()]),
        tokens: Some(false),
        worker: Some(false),
        ..Overrides::default()
    };
    Server::start(settings.complete().unwrap()).await.unwrap()
}

fn address(server: &Server) -> String {
    server.url().trim_start_matches("http://").to_owned()
}

/// Connects as a worker and sends the first message.
async fn connect_worker(address: &str, message: FromWorker) -> LeaderLink {
    let connection =
        codec::connect(address, ClusterId::NONE, Service::Worker, TIMEOUT).await.unwrap();
    let session: LeaderLink = link::from_connection(connection);
    session.outgoing.send(message).await.unwrap();
    session
}

/// Returns the next message, or `None` if the peer disconnects.
async fn next(session: &mut LeaderLink) -> Option<ToWorker> {
    loop {
        let message = tokio::time::timeout(TIMEOUT, session.incoming.recv()).await;
        let message = message.expect("a message arrives in time");
        if !matches!(message, Some(ToWorker::Members(_) | ToWorker::Position(_))) {
            return message;
        }
    }
}

/// Builds a registration request.
fn register_request(key: &str, last: Option<Registration>) -> FromWorker {
    FromWorker::Register {
        key: key.to_owned(),
        last,
        name: "w".parse().unwrap(),
        labels: BTreeMap::new(),
        slots: 4,
        resources: Resources::default(),
        containment: Containment::Pidns,
        kinds: Default::default(),
    }
}

/// Registers a worker, retrying until the node has been elected leader.
async fn register(address: &str) -> (LeaderLink, WorkerId, Epoch) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let message = register_request("registration", None);
        let mut session = connect_worker(address, message).await;
        match next(&mut session).await {
            Some(ToWorker::Registered { worker, epoch, .. }) => return (session, worker, epoch),
            other => {
                let is_early = matches!(other, Some(ToWorker::NotLeader { .. }) | None);
                assert!(is_early && tokio::time::Instant::now() < deadline, "{other:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Starts a run with one task and waits for its start order.
async fn started(server: &Server, session: &mut LeaderLink) -> Dispatch {
    let client = Client::new([server.url()]).unwrap();
    let (source, name) = ("run: echo".to_owned(), "w".to_owned());
    client.start(&Start::of(WorkflowRef::Inline { source, name })).await.unwrap();
    loop {
        match next(session).await {
            Some(ToWorker::Start(start)) => return start.dispatch,
            other => assert!(other.is_some(), "the leader hung up"),
        }
    }
}

fn succeeded(dispatch: Dispatch) -> ReportTask {
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    let (outcome, usage) = (Outcome::Succeeded { outputs: None }, Usage::default());
    ReportTask {
        task,
        attempt,
        token,
        worker,
        epoch,
        outcome,
        usage,
        is_job_over: Default::default(),
        error: Default::default(),
        files: Default::default(),
        calls: Default::default(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r10_finished_attempt_is_not_restarted_on_resume() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let at = address(&server);
    let (mut session, worker, epoch) = register(&at).await;
    for sequence in 1..=20 {
        let ended = started(&server, &mut session).await;
        let report = FromWorker::Report { sequence, report: succeeded(ended) };
        session.outgoing.send(report).await.unwrap();
        assert_eq!(next(&mut session).await, Some(ToWorker::Recorded { sequence }));
        // Simulate a worker that remembers only its registration.
        drop(session);
        session = connect_worker(&at, FromWorker::Resume { worker, epoch }).await;
        let answer = next(&mut session).await;
        assert!(matches!(answer, Some(ToWorker::Registered { .. })), "{answer:?}");
        session
            .outgoing
            .send(FromWorker::Renew {
                sent_at: 1,
                heard: None,
                isolation: Default::default(),
                kinds: Default::default(),
                version: Default::default(),
            })
            .await
            .unwrap();
        // This is the very next message, so no start order was sent in between.
        assert_eq!(next(&mut session).await, Some(ToWorker::Renewed { sent_at: 1 }));
    }
    drop(session);
    server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn report_before_the_handshake_is_recorded_only_with_the_right_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let at = address(&server);
    let (mut session, worker, epoch) = register(&at).await;
    let dispatch = started(&server, &mut session).await;
    drop(session);
    let client = Client::new([server.url()]).unwrap();

    let report = succeeded(Dispatch { epoch: Epoch(epoch.0 + 1), ..dispatch });
    let mut session = connect_worker(&at, FromWorker::Report { sequence: 1, report }).await;
    assert_eq!(next(&mut session).await, Some(ToWorker::Recorded { sequence: 1 }));
    assert_eq!(client.run(dispatch.task.run).await.unwrap().state, RunState::Running);

    let report = succeeded(dispatch);
    session.outgoing.send(FromWorker::Report { sequence: 2, report }).await.unwrap();
    assert_eq!(next(&mut session).await, Some(ToWorker::Recorded { sequence: 2 }));
    assert_eq!(client.run(dispatch.task.run).await.unwrap().state, RunState::Succeeded);

    // The same connection still accepts the handshake.
    session.outgoing.send(FromWorker::Resume { worker, epoch }).await.unwrap();
    let answer = next(&mut session).await;
    assert!(matches!(answer, Some(ToWorker::Registered { .. })), "{answer:?}");
    drop(session);
    server.shutdown(ShutdownMode::Return).await;
}

/// Waits until the node's status satisfies a condition.
async fn wait_until(server: &Server, holds: impl Fn(&Status) -> bool) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !holds(&server.node.status()) {
        assert!(tokio::time::Instant::now() < deadline, "{:?}", server.node.status());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Adds a second voter and stops it, which leaves the first without a quorum.
async fn lose_quorum(server: &Server) {
    let dir = tempfile::tempdir().unwrap();
    let other = node(&dir, Some(&address(server))).await;
    let is_voter = |member: &&Member| member.voter;
    wait_until(server, |status| status.members.iter().filter(is_voter).count() == 2).await;
    other.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r2_r5_a_leader_without_a_quorum_renews_nothing_and_orders_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let (mut session, ..) = register(&address(&server)).await;
    // Keep the task ready but unassigned, by reporting that the worker cannot start tasks.
    session.outgoing.send(FromWorker::Lacking(true)).await.unwrap();
    session
        .outgoing
        .send(FromWorker::Renew {
            sent_at: 1,
            heard: None,
            isolation: Default::default(),
            kinds: Default::default(),
            version: Default::default(),
        })
        .await
        .unwrap();
    assert_eq!(next(&mut session).await, Some(ToWorker::Renewed { sent_at: 1 }));
    let client = Client::new([server.url()]).unwrap();
    let (source, name) = ("run: echo".to_owned(), "w".to_owned());
    client.start(&Start::of(WorkflowRef::Inline { source, name })).await.unwrap();
    lose_quorum(&server).await;
    session.outgoing.send(FromWorker::Lacking(false)).await.unwrap();
    session
        .outgoing
        .send(FromWorker::Renew {
            sent_at: 2,
            heard: None,
            isolation: Default::default(),
            kinds: Default::default(),
            version: Default::default(),
        })
        .await
        .unwrap();
    wait_until(&server, |status| !status.quorate).await;
    while let Ok(message) = session.incoming.try_recv() {
        assert!(
            matches!(
                message,
                ToWorker::NotLeader { .. } | ToWorker::Members(_) | ToWorker::Position(_)
            ),
            "sent without a quorum: {message:?}"
        );
    }
    server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r10_a_leader_without_a_quorum_answers_no_resume() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let at = address(&server);
    let (mut session, worker, epoch) = register(&at).await;
    let running = started(&server, &mut session).await;
    lose_quorum(&server).await;
    // Even if the node has not yet noticed that it lost its quorum, it must not act as the leader.
    let mut session = connect_worker(&at, FromWorker::Resume { worker, epoch }).await;
    match next(&mut session).await {
        Some(ToWorker::NotLeader { .. }) | None => {}
        message => panic!("{running} may have ended, but the leader sent {message:?}"),
    }
    server.shutdown(ShutdownMode::Return).await;
}

/// Otherwise it would be replanned forever and block the tasks behind it, with no visible reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decision_too_large_for_the_log_fails_its_task() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let (session, worker, epoch) = register(&address(&server)).await;
    session.outgoing.send(FromWorker::Lacking(true)).await.unwrap();
    let client = Client::new([server.url()]).unwrap();
    let (source, name) = ("run: echo".to_owned(), "w".to_owned());
    let run = client.start(&Start::of(WorkflowRef::Inline { source, name })).await.unwrap().id;
    let env = [("TEXT".to_owned(), "x".repeat(REQUEST_BYTES_MAX))].into();
    let rendered = Some(Rendered {
        params: Json::new(&serde_json::json!({})),
        env,
        secrets: Vec::new(),
        setup: Default::default(),
        connections: Default::default(),
    });
    let task = TaskId { run, index: 0 };
    let assign = Command::AssignTask(AssignTask {
        task,
        worker,
        epoch,
        rendered,
        grace: Default::default(),
        after: Default::default(),
    });
    let term = server.node.status().term;
    quorate_server::leader::propose(&server.node, term, &[assign.into()]).await;
    let run = client.wait(run, TIMEOUT).await.unwrap();
    assert_eq!(run.state, RunState::Failed);
    let tasks = client.tasks(run.id).await.unwrap();
    let note = tasks[0].note.as_deref().unwrap();
    assert!(note.starts_with("cannot dispatch the task: "), "{note}");
    server.shutdown(ShutdownMode::Return).await;
}

/// Each sub-workflow start is small, but with parameter defaults they exceed one log entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_too_large_for_one_entry_is_split() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let client = Client::new([server.url()]).unwrap();
    let text = "x".repeat(100_000);
    let load = format!("{{name: load, params: {{text: {text}}}, tasks: [{{id: a, noop: true}}]}}");
    client.put_workflow("load", &load, None, None).await.unwrap();
    let items: Vec<u32> = (0..60).collect();
    let source = format!("{{name: all, tasks: [{{id: a, for_each: {items:?}, workflow: load}}]}}");
    let name = "all".to_owned();
    let started = client.start(&Start::of(WorkflowRef::Inline { source, name })).await.unwrap();
    let run = client.wait(started.id, TIMEOUT).await.unwrap();
    assert_eq!(run.state, RunState::Succeeded);
    server.shutdown(ShutdownMode::Return).await;
}

/// Otherwise a lost response would orphan the registration, with its attempts that continue without
/// a leader. The duplicate may also be a delayed old request, so it must not invalidate anything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_registration_returns_the_original_and_allows_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let at = address(&server);
    let (_unheard, worker, epoch) = register(&at).await;
    let mut session = connect_worker(&at, register_request("registration", None)).await;
    assert_eq!(next(&mut session).await, Some(ToWorker::Known { worker, epoch }));
    assert_eq!(next(&mut session).await, None);
    let held = || server.node.with_state(|state| state.workers()[&worker].epoch);
    assert_eq!(held(), epoch);
    let last = Some(Registration { worker, epoch });
    let mut session = connect_worker(&at, register_request("another", last)).await;
    let Some(ToWorker::Registered { worker: same, epoch: newer, .. }) = next(&mut session).await
    else {
        panic!("the worker was not registered")
    };
    assert!(same == worker && newer > epoch && held() == newer, "{same} {newer}");
    server.shutdown(ShutdownMode::Return).await;
}

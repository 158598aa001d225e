//! A cluster whose nodes can be stopped, killed and started again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_model::command::{CancelRun, PutWorkflow, StartRun, WorkflowSource};
use quorate_model::workflow::{Action, Definition, TaskDefinition};
use quorate_model::{Command, IdempotencyKey, Json, LogIndex, Request, RunId};
use quorate_raft::{Committed, Node, OpenError, Options, ProposeError, Start, ask_to_join, codec};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use uuid::Uuid;

/// The timeout for anything that should happen promptly.
pub(crate) const SOON: Duration = Duration::from_secs(20);

pub(crate) struct Cluster {
    dir: TempDir,
    members: BTreeMap<usize, Member>,
    addresses: BTreeMap<usize, SocketAddr>,
    adjust: fn(&mut Options),
}

pub(crate) struct Member {
    pub(crate) node: Node,
    runtime: Runtime,
    delay: watch::Sender<Duration>,
}

impl Cluster {
    /// Bootstraps a cluster with a single node, number 0.
    pub(crate) async fn found() -> Self {
        Self::found_with(|_| ()).await
    }

    /// A cluster without nodes. Tests prepare their data directories before starting them.
    pub(crate) fn empty(adjust: fn(&mut Options)) -> Self {
        show_logs();
        let dir = tempfile::tempdir().unwrap();
        let (members, addresses) = Default::default();
        Self { dir, members, addresses, adjust }
    }

    pub(crate) async fn found_with(adjust: fn(&mut Options)) -> Self {
        let mut cluster = Self::empty(adjust);
        cluster.start(0, Start::Bootstrap).await.unwrap();
        cluster.leader().await;
        cluster
    }

    /// Three voters.
    pub(crate) async fn of_three() -> Self {
        Self::of_three_with(|_| ()).await
    }

    pub(crate) async fn of_three_with(adjust: fn(&mut Options)) -> Self {
        let mut cluster = Self::found_with(adjust).await;
        cluster.join(1).await;
        cluster.join(2).await;
        cluster.wait_for_voters(3).await;
        cluster
    }

    pub(crate) fn node(&self, number: usize) -> &Node {
        &self.members[&number].node
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.members.values().map(|member| &member.node)
    }

    pub(crate) fn path(&self, number: usize) -> PathBuf {
        self.dir.path().join(number.to_string())
    }

    pub(crate) fn address(&self, number: usize) -> SocketAddr {
        self.addresses[&number]
    }

    /// Adds a new node, joining through any running one.
    pub(crate) async fn join(&mut self, number: usize) {
        let seed = self.address(*self.members.keys().next().unwrap()).to_string();
        let address = self.reserve(number).await;
        let joined = ask_to_join(&seed, None, &address, true, SOON).await.unwrap();
        let start = Start::Join { node_id: joined.node, cluster_id: joined.cluster };
        self.start(number, start).await.unwrap();
    }

    /// Picks the address that a node will listen on. Later calls return the same address.
    pub(crate) async fn reserve(&mut self, number: usize) -> String {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        self.addresses.entry(number).or_insert(free).to_string()
    }

    pub(crate) async fn restart(&mut self, number: usize) {
        let deadline = Instant::now() + SOON;
        loop {
            match self.start(number, Start::Resume).await {
                Ok(()) => return,
                // A killed node releases its files with a short delay.
                Err(error) if Instant::now() > deadline => panic!("cannot restart: {error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Stops a node and restarts it on a different port.
    pub(crate) async fn relocate(&mut self, number: usize) {
        self.stop(number).await;
        let before = self.addresses.remove(&number);
        // Hold the old port, so that the node cannot get it again.
        let _held = TcpListener::bind(before.unwrap()).await;
        self.restart(number).await;
    }

    /// The error that prevents a node from starting, once its predecessor has released the files.
    pub(crate) async fn refusal(&mut self, number: usize, start: Start) -> String {
        let deadline = Instant::now() + SOON;
        loop {
            let refused = self.start(number, start).await.unwrap_err().to_string();
            if !refused.contains("another process") || Instant::now() > deadline {
                return refused;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) async fn start(&mut self, number: usize, start: Start) -> Result<(), OpenError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let wanted = self.addresses.get(&number).copied();
        let wanted = wanted.unwrap_or_else(|| "127.0.0.1:0".parse().unwrap());
        let path = self.path(number);
        let adjust = self.adjust;
        let (delay, delayed) = watch::channel(Duration::ZERO);
        let opened = runtime.spawn(async move {
            let listener = bind(wanted).await;
            let address = listener.local_addr().unwrap();
            let mut options = Options::new(path, address.to_string(), start);
            adjust(&mut options);
            let node = Node::open(options).await?;
            tokio::spawn(listen(listener, node.clone(), delayed));
            Ok((node, address))
        });
        match opened.await.unwrap() {
            Ok((node, address)) => {
                self.addresses.insert(number, address);
                self.members.insert(number, Member { node, runtime, delay });
                Ok(())
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Delays all further responses of a node, as a slow network would.
    pub(crate) fn delay_responses(&self, number: usize, delay: Duration) {
        self.members[&number].delay.send_replace(delay);
    }

    /// Stops a node gracefully.
    pub(crate) async fn stop(&mut self, number: usize) {
        let Member { node, runtime, .. } = self.members.remove(&number).unwrap();
        node.shutdown().await;
        runtime.shutdown_background();
    }

    /// Stops a node as if its process had been killed.
    pub(crate) fn kill(&mut self, number: usize) {
        let Member { node, runtime, .. } = self.members.remove(&number).unwrap();
        runtime.shutdown_background();
        drop(node);
    }

    /// Waits for a leader and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        let leads = || {
            let leads = |member: &&Member| member.node.leadership().borrow().leads;
            self.members.iter().find(|(_, member)| leads(member)).map(|(&number, _)| number)
        };
        wait_for("a leader", leads).await
    }

    pub(crate) async fn wait_for_voters(&self, count: usize) {
        let all_know = || {
            let knows = |node: &Node| {
                let status = node.status();
                let voters = status.members.iter().filter(|member| member.voter).count();
                voters == count && !status.members_changing
            };
            self.nodes().all(knows).then_some(())
        };
        wait_for("voters", all_know).await;
    }

    /// Waits until all nodes have applied `index`, and asserts that their states are equal.
    pub(crate) async fn assert_equal_at(&self, index: LogIndex) {
        for node in self.nodes() {
            let before = LogIndex(index.0 - 1);
            let applied = node.applied_after(before, SOON).await;
            assert!(applied >= index, "node {} has applied {applied}", node.id());
        }
        let hashes: Vec<u64> =
            self.nodes().map(|node| node.with_state(quorate_model::State::hash)).collect();
        assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "states differ: {hashes:?}");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let numbers: Vec<usize> = self.members.keys().copied().collect();
        numbers.into_iter().for_each(|number| self.kill(number));
        // A killed node still writes for a moment, which makes a single attempt fail.
        let deadline = std::time::Instant::now() + SOON;
        while self.dir.path().exists() && std::time::Instant::now() < deadline {
            if std::fs::remove_dir_all(self.dir.path()).is_err() {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// Enables logging according to `RUST_LOG`.
fn show_logs() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    // Only the first call in a process succeeds, which is enough.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

/// Binds an address, retrying while a killed node still holds it.
async fn bind(address: SocketAddr) -> TcpListener {
    let deadline = Instant::now() + SOON;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "{address}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns a writer whose bytes reach `out` after the current delay.
fn delayed(
    mut out: impl AsyncWrite + Send + Unpin + 'static,
    delay: watch::Receiver<Duration>,
) -> DuplexStream {
    let (writer, mut written) = tokio::io::duplex(1 << 16);
    let (queue, mut queued) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut bytes = Vec::new();
        while written.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
            drop(queue.send((Instant::now() + *delay.borrow(), std::mem::take(&mut bytes))));
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = queued.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            if out.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    writer
}

async fn listen(listener: TcpListener, node: Node, delay: watch::Receiver<Duration>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else { return };
        let (node, delay) = (node.clone(), delay.clone());
        tokio::spawn(async move {
            stream.set_nodelay(true).unwrap();
            let (reader, writer) = stream.into_split();
            let stream = tokio::io::join(reader, delayed(writer, delay));
            let accepted = codec::accept(stream, node.cluster(), SOON).await;
            if let Ok((connection, hello)) = accepted {
                node.serve(connection, hello).await;
            }
        });
    }
}

/// Polls until `poll` returns a value.
pub(crate) async fn wait_for<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + SOON;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "no {what} within {SOON:?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(crate) fn definition(comment: &str) -> Definition {
    let id = "only".parse().expect("a name");
    let params = Json::new(&serde_json::Value::Object(serde_json::Map::new()));
    let kind = "run".parse().expect("a name");
    let task = TaskDefinition::new(id, Action::Work { kind, params });
    Definition { description: comment.to_owned(), tasks: vec![task], ..Definition::default() }
}

/// A request that stores a workflow. Each distinct name changes the state.
pub(crate) fn put(name: &str) -> Request {
    let name = name.parse().unwrap();
    let definition = definition("");
    Command::PutWorkflow(PutWorkflow {
        name,
        definition,
        expected: None,
        commit: Default::default(),
    })
    .into()
}

pub(crate) fn put_keyed(name: &str, key: &str) -> Request {
    let key = IdempotencyKey { key: key.to_owned(), request_hash: 1 };
    Request { key: Some(key), ..put(name) }
}

pub(crate) fn start_run(run: RunId, workflow: &str) -> Request {
    let name = workflow.parse().unwrap();
    let source = WorkflowSource::Inline { name, definition: definition("") };
    Command::StartRun(Box::new(StartRun::new(run, source))).into()
}

pub(crate) fn cancel(run: RunId) -> Request {
    Command::CancelRun(CancelRun {
        run,
        reason: String::new(),
        by: String::new(),
        grace: None,
        is_bulk: Default::default(),
    })
    .into()
}

pub(crate) fn run_id(number: u128) -> RunId {
    RunId(Uuid::from_u128(number))
}

pub(crate) async fn propose(node: &Node, request: Request) -> Committed {
    let committed = node.propose(request, SOON).await.unwrap();
    assert!(committed.answer.reply.is_ok(), "{:?}", committed.answer.reply);
    committed
}

/// Retries a request until it is known to be committed. The request must be idempotent.
pub(crate) async fn propose_surely(node: &Node, request: Request) -> Committed {
    let deadline = Instant::now() + SOON;
    loop {
        match node.propose(request.clone(), SOON).await {
            Ok(committed) => return committed,
            Err(error @ (ProposeError::Unknown | ProposeError::NoLeader { .. })) => {
                assert!(Instant::now() < deadline, "not committed: {error}");
            }
            Err(error) => panic!("not committed: {error}"),
        }
    }
}

pub(crate) fn has_workflow(node: &Node, name: &str) -> bool {
    node.with_state(|state| state.workflows().contains_key(name))
}

//! Replicates the logs and artifacts of finished attempts to another node, so that they survive the
//! loss of this worker.
//!
//! Attempts are copied one at a time in the background, outside the Raft log. The files on disk are
//! the queue: any attempt without a `copied` marker is copied, even after an agent restart, until
//! retention removes it. For an attempt without files, only its id is sent.

mod durable;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::{Attempt, Containment, RunId, TaskId};
use quorate_raft::platform;
use quorate_runtime::output::copies::rank;
use quorate_runtime::output::replicas::pack::Packer;
use quorate_runtime::output::replicas::{
    FileConnection, FileRequest, PROJECT_ANSWER_MAX, Peer, ProjectRequest, ask,
};
use quorate_runtime::protocol::credential::FOREIGN_ATTEMPT;
use tokio::sync::watch;

use super::logs::Logs;
use super::logs::queue::WAITING_MAX;
use crate::servers::{Servers, any_server};
use crate::workspace::directory::{AttemptDir, Named, open_to_read};

pub(crate) use durable::DurableCopier;

/// Delay after an attempt finishes, so that attempts that finish soon after join the same batch.
const GATHER: Duration = Duration::from_millis(300);

/// Initial backoff after a failed round. It doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Maximum backoff. It bounds how long it takes to notice a recovered cluster or a new node.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Response timeout. The receiving node writes each chunk to disk before it responds.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Maximum bytes sent per attempt. The nodes fetch larger attempts, which would block the queue.
const COPY_BYTES_MAX: u64 = 2 << 30;

/// See the [module](self).
pub(crate) struct Replicator {
    /// The logs and artifacts to replicate.
    pub(crate) logs: Arc<Logs>,
    /// Where to ask for other nodes.
    pub(crate) servers: Arc<dyn Servers>,
    /// The node in this process, if any. It shares this disk, so it receives no copies.
    pub(crate) node: Option<u64>,
    /// Whether the copies will be the only ones, so that they must be complete and fsynced.
    pub(crate) is_ephemeral: bool,
    /// Set once the keeper has listed its tasks. Until then, it is unknown which files are
    /// complete.
    pub(crate) containment: watch::Receiver<Option<Containment>>,
}

impl Replicator {
    /// Replicates finished attempts until the task is aborted.
    pub(crate) async fn run(mut self) {
        if platform::simulated().is_some() {
            // Simulated tasks print nothing, and simulated servers store no copies.
            return;
        }
        if self.containment.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut pause = PAUSE_MIN;
        loop {
            self.logs.uncopied.more().await;
            let hurry = &self.logs.uncopied.hurry;
            hurry.run_until_cancelled(tokio::time::sleep(GATHER)).await;
            match self.round().await {
                Ok(()) => pause = PAUSE_MIN,
                Err(reason) => {
                    tracing::debug!(reason, "cannot replicate task output; will retry");
                    tokio::time::sleep(GATHER).await;
                    hurry.run_until_cancelled(tokio::time::sleep(pause)).await;
                    pause = (2 * pause).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Replicates all queued attempts.
    async fn round(&self) -> Result<(), String> {
        let mut others = PeerSet::find(&*self.servers, self.node).await?;
        if others.nodes.is_empty() {
            return Err("there is no other node".to_owned());
        }
        others.is_durable = self.is_ephemeral;
        let waiting = &self.logs.uncopied;
        waiting.lock().is_scanning = true;
        self.scan_disk().await;
        waiting.lock().is_scanning = false;
        loop {
            let next = waiting.lock().left.front().copied();
            let Some((task, attempt)) = next else { break };
            self.copy(&mut others, task, attempt).await?;
            waiting.lock().left.pop_front();
        }
        while let Some((run, attempts)) = waiting.next_nothing() {
            let count = attempts.len();
            // One foreign attempt makes the nodes refuse the whole list.
            if !others.send_nothing(run, attempts.clone()).await? && count > 1 {
                for attempt in attempts {
                    others.send_nothing(run, vec![attempt]).await?;
                }
            }
            waiting.remove_nothing(run, count);
        }
        Ok(())
    }

    /// Scans the disk for attempts that an earlier agent did not copy or that overflowed the queue.
    async fn scan_disk(&self) {
        // Set the flag before the scan. Attempts that finish from now on are queued directly.
        if std::mem::replace(&mut self.logs.uncopied.lock().is_complete, true) {
            return;
        }
        let logs = Arc::clone(&self.logs);
        let found = platform::blocking(move || logs.uncopied_on_disk(WAITING_MAX)).await;
        match found {
            Ok(Ok(found)) => {
                let mut inner = self.logs.uncopied.lock();
                inner.is_complete &= found.len() < WAITING_MAX;
                inner.left.extend(found);
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot list earlier attempts to replicate"),
            // The runtime is shutting down.
            Err(_) => {}
        }
    }

    /// Copies an attempt to the first node that accepts it, and marks it as copied.
    async fn copy(
        &self,
        others: &mut PeerSet<'_>,
        task: TaskId,
        attempt: Attempt,
    ) -> Result<(), String> {
        let place = self.logs.place(task, attempt);
        match others.deliver(task, attempt, place.clone()).await {
            Ok(()) => {}
            // The run was deleted, or the worker has changed its credential since.
            Err(error @ ReplicationError::Foreign) => {
                let reason = error.to_string();
                tracing::debug!(%task, %attempt, reason, "task output is not replicated");
                return Ok(());
            }
            Err(ReplicationError::Refused(reason)) => return Err(reason),
            Err(ReplicationError::Unreadable(error)) => {
                // Missing files were removed by retention.
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(
                        %task, %attempt, %error,
                        "cannot read task output to replicate it"
                    );
                }
                return Ok(());
            }
        }
        let marked = platform::blocking(move || File::create(place.copied())).await;
        if let Ok(Err(error)) = marked {
            tracing::debug!(
                %task, %error,
                "cannot mark task output as replicated; it will be copied again"
            );
        }
        Ok(())
    }
}

/// Why an attempt was not copied.
#[derive(Debug, thiserror::Error)]
enum ReplicationError {
    /// The local files cannot be read, and a retry would not help.
    #[error("{0}")]
    Unreadable(io::Error),
    /// No node accepted the copy. Holds the last node's reason.
    #[error("{0}")]
    Refused(String),
    /// The attempt belongs to another credential, so every node refuses it.
    #[error("{}", FOREIGN_ATTEMPT)]
    Foreign,
}

/// The other nodes during one round.
struct PeerSet<'a> {
    servers: &'a dyn Servers,
    nodes: Vec<Peer>,
    /// A working address that no node advertises, such as a load balancer's. It is the last resort.
    detour: Option<String>,
    /// Connections by address. `None` marks a node that has failed in this round.
    lines: BTreeMap<String, Option<FileConnection>>,
    /// Whether copies are fsynced and exempt from the size limit, because later tasks need them.
    is_durable: bool,
}

impl<'a> PeerSet<'a> {
    /// Gets the nodes of the cluster, except `own`, from the first server that responds.
    async fn find(servers: &'a dyn Servers, own: Option<u64>) -> Result<Self, String> {
        let list = |address: String| async move {
            let mut line = servers.files(&address).await?;
            let nodes = ask::<Vec<Peer>>(&mut line, &FileRequest::Neighbours, ANSWER_MAX).await;
            match nodes.map_err(io::Error::other)? {
                // A node that is still joining knows no members.
                nodes if nodes.is_empty() => Err(io::Error::other("not a member yet")),
                nodes => Ok((address, nodes)),
            }
        };
        let (address, mut nodes) = any_server(servers.addresses(), list).await?;
        // An embedded worker could reach its own node that way, which shares its disk.
        let is_detour = own.is_none() && nodes.iter().all(|node| node.address != address);
        nodes.retain(|neighbour| Some(neighbour.node) != own);
        let detour = is_detour.then_some(address);
        Ok(Self { servers, nodes, detour, lines: BTreeMap::new(), is_durable: false })
    }

    /// Returns the addresses that can take the copies of a run, the best first.
    fn ranked(&self, run: RunId) -> Vec<String> {
        let mut nodes = self.nodes.clone();
        nodes.sort_by_cached_key(|neighbour| rank(run, neighbour.node));
        let nodes = nodes.into_iter().map(|node| node.address);
        let mut addresses: Vec<_> = nodes.chain(self.detour.clone()).collect();
        addresses.sort_by_cached_key(|address| self.servers.has_failed(address));
        addresses
    }

    /// Connects to the first address in `left` that answers, and removes it from the list.
    async fn connect(&mut self, left: &mut Vec<String>) -> Result<String, String> {
        left.retain(|address| !matches!(self.lines.get(address), Some(None)));
        if left.is_empty() {
            return Err("every node has failed".to_owned());
        }
        let (servers, open) = (self.servers, Vec::from_iter(self.lines.keys().cloned()));
        let connect = |address: String| {
            let is_open = open.contains(&address);
            async move {
                let line = if is_open { None } else { Some(servers.files(&address).await?) };
                Ok((address, line))
            }
        };
        let (address, line) = any_server(left.clone(), connect).await?;
        self.lines.entry(address.clone()).or_insert(line);
        left.retain(|other| *other != address);
        Ok(address)
    }

    /// Sends an attempt to the first node that accepts all of it. An attempt that is already copied
    /// or is too large counts as done.
    async fn deliver(
        &mut self,
        task: TaskId,
        attempt: Attempt,
        place: AttemptDir,
    ) -> Result<(), ReplicationError> {
        let listed = platform::blocking(move || {
            Ok((place.copied().exists(), place.files()?, place.manifests()))
        })
        .await;
        let listed = listed.map_err(|error| ReplicationError::Refused(error.to_string()))?;
        let (is_copied, (mut files, bytes), manifests) =
            listed.map_err(ReplicationError::Unreadable)?;
        files.extend(manifests);
        if is_copied {
            return Ok(());
        }
        if bytes > COPY_BYTES_MAX && !self.is_durable {
            tracing::info!(
                %task, %attempt, bytes, COPY_BYTES_MAX,
                "task output is too large to send; the nodes will fetch it"
            );
            return Ok(());
        }
        let (mut left, mut refusal) = (self.ranked(task.run), None);
        loop {
            let to = match self.connect(&mut left).await {
                Ok(to) => to,
                Err(reason) => return Err(ReplicationError::Refused(refusal.unwrap_or(reason))),
            };
            match self.deliver_to(&to, task, attempt, files.to_vec()).await {
                Err(ReplicationError::Refused(reason)) => refusal = Some(reason),
                settled => return settled,
            }
        }
    }

    async fn deliver_to(
        &mut self,
        to: &str,
        task: TaskId,
        attempt: Attempt,
        files: Vec<Named>,
    ) -> Result<(), ReplicationError> {
        let mut packer = Packer::new(files, open_to_read);
        loop {
            let packed = platform::blocking(move || (packer.next(), packer)).await;
            let (piece, rest) =
                packed.map_err(|error| ReplicationError::Refused(error.to_string()))?;
            let piece = piece.map_err(ReplicationError::Unreadable)?;
            let is_last = piece.is_last;
            let request = if self.is_durable {
                FileRequest::Project(ProjectRequest::KeepDurable { task, attempt, piece })
            } else {
                FileRequest::Keep { task, attempt, piece }
            };
            self.send_request(to, &request).await?;
            if is_last {
                return Ok(());
            }
            packer = rest;
        }
    }

    /// Sends the attempts without files to the first node that accepts them. Returns `false` if one
    /// belongs to another credential.
    async fn send_nothing(
        &mut self,
        run: RunId,
        attempts: Vec<(u32, Attempt)>,
    ) -> Result<bool, String> {
        let request = &FileRequest::KeepNothing { run, attempts };
        let (mut left, mut refusal) = (self.ranked(run), None);
        loop {
            let to = match self.connect(&mut left).await {
                Ok(to) => to,
                Err(reason) => return Err(refusal.unwrap_or(reason)),
            };
            match self.send_request(&to, request).await {
                Ok(()) => return Ok(true),
                Err(ReplicationError::Foreign) => return Ok(false),
                Err(error) => refusal = Some(error.to_string()),
            }
        }
    }

    /// Sends a request to a connected node. A node that fails is skipped for the rest of the round.
    async fn send_request(
        &mut self,
        to: &str,
        request: &FileRequest,
    ) -> Result<(), ReplicationError> {
        let line = self.lines.get_mut(to).and_then(Option::take);
        let mut line = line.ok_or_else(|| ReplicationError::Refused(format!("{to} has failed")))?;
        let timeout = if self.is_durable { PROJECT_ANSWER_MAX } else { ANSWER_MAX };
        let answer = ask::<Result<(), String>>(&mut line, request, timeout).await;
        let answer = match answer.map_err(|error| ReplicationError::Refused(error.to_string()))? {
            Ok(()) => Ok(()),
            // The released answer has only text.
            Err(why) if why == FOREIGN_ATTEMPT => Err(ReplicationError::Foreign),
            Err(why) => return Err(ReplicationError::Refused(format!("{to}: {why}"))),
        };
        self.lines.insert(to.to_owned(), Some(line));
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::atomic::{AtomicBool, Ordering};

    use async_trait::async_trait;
    use quorate_model::DurationMs;
    use quorate_raft::ClusterId;
    use quorate_raft::codec;
    use quorate_runtime::output::replicas::{self, ReplicaStore};
    use quorate_wire::read::{Read, ReadFrom};
    use tokio::net::{TcpListener, TcpStream};
    use uuid::Uuid;

    use super::*;
    use crate::servers::Link;

    /// The index of a task whose copies the nodes refuse permanently.
    const FOREIGN: u32 = 9;

    /// Fake nodes that only store copies. Each can be set to reject them.
    #[derive(Default)]
    struct Nodes {
        known: Vec<Peer>,
        copies: Vec<Arc<ReplicaStore>>,
        refuse: Vec<Arc<AtomicBool>>,
    }

    #[async_trait]
    impl Servers for Nodes {
        fn addresses(&self) -> Vec<String> {
            self.known.iter().map(|node| node.address.clone()).collect()
        }

        async fn connect(&self, _address: &str) -> io::Result<Link> {
            Err(io::ErrorKind::ConnectionRefused.into())
        }

        async fn files(&self, address: &str) -> io::Result<FileConnection> {
            replicas::connect(address, &ClusterId::NONE.into()).await.map_err(io::Error::other)
        }
    }

    /// Serves one connection to a fake node.
    async fn serve(
        stream: TcpStream,
        known: Vec<Peer>,
        copies: Arc<ReplicaStore>,
        refuses: Arc<AtomicBool>,
    ) {
        let accepted = codec::accept(stream, ClusterId::NONE, ANSWER_MAX).await;
        let (mut reader, mut writer) = accepted.unwrap().0.split();
        let mut incoming = None;
        while let Ok(Some(request)) = reader.next().await {
            let kept = match request {
                FileRequest::Neighbours => {
                    writer.send(&known).await.unwrap();
                    continue;
                }
                _ if refuses.load(Ordering::Relaxed) => Err("no room".to_owned()),
                FileRequest::Keep { task, .. } if task.index == FOREIGN => {
                    Err(FOREIGN_ATTEMPT.to_owned())
                }
                FileRequest::Keep { task, attempt, piece } => {
                    copies.keep(&mut incoming, task, attempt, piece).await
                }
                FileRequest::KeepNothing { run, attempts } => {
                    copies.record_empty(run, attempts).await
                }
                FileRequest::Copy(_)
                | FileRequest::Original { .. }
                | FileRequest::Project(_)
                | FileRequest::Copies(_)
                | FileRequest::Retention(_) => {
                    panic!("{request:?}")
                }
            };
            writer.send(&kept).await.unwrap();
        }
    }

    async fn nodes(dir: &std::path::Path, count: u64) -> Arc<Nodes> {
        let mut nodes = Nodes::default();
        let mut listeners = Vec::new();
        for node in 1..=count {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            nodes.known.push(Peer { node, address });
            nodes.copies.push(Arc::new(ReplicaStore::open(dir.join(node.to_string())).unwrap()));
            nodes.refuse.push(Arc::default());
            listeners.push(listener);
        }
        for (at, listener) in listeners.into_iter().enumerate() {
            let (copies, refuses) = (nodes.copies[at].clone(), nodes.refuse[at].clone());
            let known = nodes.known.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (known, copies, refuses) = (known.clone(), copies.clone(), refuses.clone());
                    tokio::spawn(serve(stream, known, copies, refuses));
                }
            });
        }
        Arc::new(nodes)
    }

    /// The replicator of the worker on node 1.
    fn replicator(dir: &std::path::Path, nodes: &Arc<Nodes>) -> Replicator {
        let (_, containment) = watch::channel(None);
        let logs = Arc::new(Logs::new(dir.join("attempts"), crate::LOG_BYTES_DEFAULT));
        fs::create_dir_all(dir.join("attempts")).unwrap();
        Replicator { logs, servers: nodes.clone(), node: Some(1), containment, is_ephemeral: false }
    }

    fn task(index: u32) -> TaskId {
        TaskId { run: RunId(Uuid::from_u128(7)), index }
    }

    /// Finishes an attempt with this log, or with no log if it is empty.
    fn end(replicator: &Replicator, task: TaskId, log: &str) {
        replicator.logs.begin(task, Attempt(1));
        if !log.is_empty() {
            write(replicator, task, log);
        }
        replicator.logs.end(task, Attempt(1));
    }

    fn write(replicator: &Replicator, task: TaskId, log: &str) {
        let place = replicator.logs.place(task, Attempt(1));
        place.create().unwrap();
        fs::write(place.log(), log).unwrap();
    }

    /// Returns each node's copy of a log, in node order.
    async fn kept(nodes: &Nodes, task: TaskId) -> Vec<Option<String>> {
        let (from, wait) = (ReadFrom::Offset(0), DurationMs(0));
        let mut kept = Vec::new();
        for copies in &nodes.copies {
            let read = Read {
                task,
                attempt: Attempt(1),
                artifact: None,
                from,
                bytes_max: 100,
                wait,
                fetched: Default::default(),
            };
            let chunk = copies.read(read).await;
            kept.push(chunk.map(|chunk| String::from_utf8(chunk.bytes).unwrap()));
        }
        kept
    }

    #[tokio::test]
    async fn replicates_finished_attempts_to_another_node() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = nodes(dir.path(), 2).await;
        let replicator = replicator(dir.path(), &nodes);
        end(&replicator, task(1), "one");
        end(&replicator, task(2), "");
        replicator.round().await.unwrap();
        assert_eq!(kept(&nodes, task(1)).await, [None, Some("one".to_owned())]);
        assert_eq!(kept(&nodes, task(2)).await, [None, Some(String::new())]);
        assert_eq!(replicator.logs.uncopied.len(), 0);
    }

    #[tokio::test]
    async fn skips_a_rejecting_node_and_retries_if_all_reject() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = nodes(dir.path(), 3).await;
        let replicator = replicator(dir.path(), &nodes);
        let refuse = |at: usize, refuses| nodes.refuse[at].store(refuses, Ordering::Relaxed);
        refuse(1, true);
        refuse(2, true);
        end(&replicator, task(1), "one");
        end(&replicator, task(2), "");
        let reason = replicator.round().await.unwrap_err();
        assert!(reason.contains("no room") || reason.contains("is unavailable"), "{reason}");
        assert_eq!(kept(&nodes, task(1)).await, [None, None, None]);
        refuse(2, false);
        replicator.round().await.unwrap();
        assert_eq!(kept(&nodes, task(1)).await, [None, None, Some("one".to_owned())]);
        assert_eq!(kept(&nodes, task(2)).await, [None, None, Some(String::new())]);
    }

    #[tokio::test]
    async fn attempt_of_another_credential_does_not_block_the_queue() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = nodes(dir.path(), 2).await;
        let replicator = replicator(dir.path(), &nodes);
        end(&replicator, task(FOREIGN), "old");
        end(&replicator, task(1), "one");
        replicator.round().await.unwrap();
        assert_eq!(kept(&nodes, task(FOREIGN)).await, [None, None]);
        assert_eq!(kept(&nodes, task(1)).await, [None, Some("one".to_owned())]);
    }

    #[tokio::test]
    async fn next_agent_replicates_the_backlog() {
        let dir = tempfile::tempdir().unwrap();
        let alone = nodes(&dir.path().join("alone"), 1).await;
        let before = replicator(dir.path(), &alone);
        end(&before, task(1), "one");
        assert!(before.round().await.unwrap_err().contains("no other node"));
        drop(before);

        let nodes = nodes(&dir.path().join("more"), 2).await;
        let replicator = replicator(dir.path(), &nodes);
        // An adopted attempt is still writing.
        replicator.logs.begin(task(2), Attempt(1));
        write(&replicator, task(2), "tw");
        replicator.round().await.unwrap();
        assert_eq!(kept(&nodes, task(1)).await, [None, Some("one".to_owned())]);
        assert_eq!(kept(&nodes, task(2)).await, [None, None]);
        write(&replicator, task(2), "two");
        replicator.logs.end(task(2), Attempt(1));
        replicator.round().await.unwrap();
        assert_eq!(kept(&nodes, task(2)).await, [None, Some("two".to_owned())]);
        assert_eq!(replicator.logs.uncopied_on_disk(9).unwrap(), [], "each is marked");
    }
}

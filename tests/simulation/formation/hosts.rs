//! Hosts that run the real formation protocol and then a bare node, and the DNS that lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::command::SetPool;
use quorate_model::{Command, FormatVersion, Name};
use quorate_raft::codec::{self, ClusterKey, Security};
use quorate_raft::platform::disk::Disk;
use quorate_raft::platform::{self, Connecting, Machine, Turns};
use quorate_raft::{
    Admission, ClusterId, DiskUsage, Formation, FormationOptions, Node, Options, Start, Store,
};
use turmoil::net::{TcpListener, TcpStream};

use crate::machines::Machines;

/// The timeout of a handshake or a write.
const DEADLINE: Duration = Duration::from_secs(2);

/// The pause between the writes of one node, and how many writes all nodes attempt.
const WRITE_EVERY: Duration = Duration::from_millis(300);
const WRITES_MAX: u64 = 200;

/// One host.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// A new port stands for a new IP address.
    pub(super) port: u16,
    /// How often the disk was wiped.
    pub(super) wipes: u64,
    /// When this host's DNS answers begin to list each host.
    pub(super) lists_from: BTreeMap<String, Duration>,
    /// The cluster of the node on the disk.
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: Option<Node>,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) hosts: BTreeMap<String, Host>,
    /// The host and the disk that received each node id.
    owners: BTreeMap<(ClusterId, u64), (String, u64)>,
    writes: u64,
    /// The pools whose creation was acknowledged.
    pub(super) acknowledged: BTreeSet<Name>,
    pub(super) violation: Option<String>,
}

/// The hosts and their machines. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct Hosts {
    pub(super) machines: Machines,
    pub(super) expect: u32,
    pub(super) facts: Arc<Mutex<Facts>>,
}

impl Hosts {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change<T>(&self, name: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        change(self.facts().hosts.get_mut(name).unwrap())
    }

    /// The process of a host.
    pub(super) async fn run(self, name: String) -> turmoil::Result {
        let port = self.change(&name, |host| host.port);
        let listener = TcpListener::bind(("0.0.0.0", port)).await?;
        let (address, security) =
            (format!("{name}:{port}"), Security::lenient([ClusterKey::of("key")]));
        let start = if quorate_raft::holds_node(name.as_ref()) {
            Start::Resume
        } else {
            let formation = Formation::new(FormationOptions {
                dir: name.clone().into(),
                seeds: vec![format!("peers-of-{name}")],
                expect: Some(self.expect),
                voter: true,
                secret_key: None,
                security: security.clone(),
            })?;
            let admission = tokio::select! {
                biased;
                admission = formation.run(&address) => admission?,
                () = answer_candidates(&listener, &formation) => unreachable!(),
            };
            self.record(&name, admission);
            admission.start
        };
        let node = Node::open_secured(Options::new(&name, address, start), security).await?;
        self.change(&name, |host| host.node = Some(node.clone()));
        platform::spawn(self.clone().write(node.clone()));
        platform::spawn(serve(listener, node.clone()));
        Err(format!("{name} stopped: {}", node.stopped().await).into())
    }

    /// Checks that no other cluster has a member, and that no other disk ever had this node id.
    fn record(&self, name: &str, Admission { start, founder }: Admission) {
        let Start::Join { node_id, cluster_id } = start else { panic!("unexpected {start:?}") };
        tracing::info!(name, node_id, ?founder, "admitted");
        let disk = (name.to_owned(), self.change(name, |host| host.wipes));
        self.change(name, |host| host.cluster = Some(cluster_id));
        let mut facts = self.facts();
        let clusters: BTreeSet<_> = facts.hosts.values().filter_map(|host| host.cluster).collect();
        if clusters.len() > 1 {
            facts.violation = Some(format!("{name} made a second cluster: {clusters:?}"));
        }
        if *facts.owners.entry((cluster_id, node_id)).or_insert_with(|| disk.clone()) != disk {
            facts.violation = Some(format!("{name} reuses node id {node_id}"));
        }
    }

    /// Writes from the node's first moment, so that an early acknowledgement would be noticed.
    async fn write(self, node: Node) {
        while self.facts().writes < WRITES_MAX {
            self.facts().writes += 1;
            let name: Name = format!("p{}", self.facts().writes).parse().unwrap();
            let set = Command::SetPool(SetPool { name: name.clone(), slots: 1, expected: None });
            if node.propose(set.into(), DEADLINE).await.is_ok_and(|done| done.answer.reply.is_ok())
            {
                self.facts().acknowledged.insert(name);
            }
            tokio::time::sleep(WRITE_EVERY).await;
        }
    }
}

async fn next_stream(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
}

async fn answer_candidates(listener: &TcpListener, formation: &Formation) {
    loop {
        let (stream, formation) = (next_stream(listener).await, formation.clone());
        platform::spawn(async move {
            let own = formation.endpoint();
            let (connection, _) =
                codec::accept_plain(stream, own, FormatVersion::V1, DEADLINE).await?;
            formation.serve(connection).await
        });
    }
}

async fn serve(listener: TcpListener, node: Node) {
    loop {
        let (stream, node) = (next_stream(&listener).await, node.clone());
        platform::spawn(async move {
            let (own, version) = (node.endpoint(), node.cluster_version());
            if let Ok((connection, hello)) =
                codec::accept_plain(stream, own, version, DEADLINE).await
            {
                node.serve(connection, hello).await;
            }
        });
    }
}

impl Machine for Hosts {
    fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        let Some(asker) = address.strip_prefix("peers-of-") else {
            return Ok(vec![address.to_owned()]);
        };
        let (now, facts) = (self.machines.elapsed(), self.facts());
        let listed = facts.hosts[asker].lists_from.iter().filter(|&(_, &from)| from <= now);
        let found: Vec<_> =
            listed.map(|(name, _)| format!("{name}:{}", facts.hosts[name].port)).collect();
        if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
    }

    fn boottime(&self) -> Duration {
        Machine::boottime(&self.machines)
    }

    fn wall_clock(&self) -> Duration {
        self.machines.wall_clock()
    }

    fn random(&self) -> u64 {
        self.machines.random()
    }

    fn turns(&self) -> Turns {
        self.machines.turns()
    }

    fn connect(&self, address: &str) -> Connecting {
        self.machines.connect(address)
    }

    fn disk(&self, dir: &Path) -> io::Result<Arc<dyn Disk>> {
        self.machines.disk(dir)
    }

    fn usage(&self) -> DiskUsage {
        self.machines.usage()
    }

    fn store(&self, dir: &Path) -> Arc<dyn Store> {
        self.machines.store(dir)
    }
}

//! Partitions nodes without root: each node advertises a relay, which can hold back its traffic.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::thread;

#[derive(Default)]
pub(crate) struct Network {
    /// The process id of each node.
    processes: Mutex<BTreeMap<usize, u32>>,
    isolated: Mutex<Option<usize>>,
    changed: Condvar,
}

/// A connection to the relay of a node.
struct Link {
    ends: [SocketAddr; 2],
    node: usize,
    /// Found only during a partition. The search is slow, and an election opens many connections.
    caller: OnceLock<Caller>,
}

enum Caller {
    Node(usize),
    Client,
    /// It has closed the connection.
    Unknown,
}

impl Network {
    /// Starts the relay of a node, and returns the address to advertise.
    pub(crate) fn relay(self: &Arc<Self>, node: usize, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, network) = (listener.local_addr().unwrap(), Arc::clone(self));
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(target) else { continue };
                let Ok(from) = near.peer_addr() else { continue };
                let link = Arc::new(Link { ends: [from, address], node, caller: OnceLock::new() });
                network.forward(&link, near.try_clone().unwrap(), far.try_clone().unwrap());
                network.forward(&link, far, near);
            }
        });
        address
    }

    /// Starts a node's process. No connection is attributed until its id is known.
    pub(crate) fn attach(&self, node: usize, spawn: impl FnOnce() -> u32) {
        let mut processes = self.processes.lock().unwrap();
        processes.insert(node, spawn());
    }

    /// Separates a node from the other nodes in both directions, or heals the partition. Workers
    /// and clients still reach every node.
    pub(crate) fn isolate(&self, node: Option<usize>) {
        *self.isolated.lock().unwrap() = node;
        self.changed.notify_all();
    }

    fn owner(&self, socket: &str) -> Option<usize> {
        let has_socket = |process: u32| {
            let mut open =
                fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
            open.any(|file| fs::read_link(file.path()).is_ok_and(|it| it.as_os_str() == socket))
        };
        let processes = self.processes.lock().unwrap().clone();
        processes.iter().find_map(|(&node, &process)| has_socket(process).then_some(node))
    }

    fn await_passage(&self, link: &Link) {
        let Some(isolated) = *self.isolated.lock().unwrap() else { return };
        let named = |socket: String| self.owner(&socket).map_or(Caller::Client, Caller::Node);
        let find = || peer_socket(link.ends).map_or(Caller::Unknown, named);
        let is_cut = match *link.caller.get_or_init(find) {
            Caller::Node(caller) => (caller == isolated) != (link.node == isolated),
            Caller::Client => false,
            Caller::Unknown => true,
        };
        drop(self.changed.wait_while(self.isolated.lock().unwrap(), |it| is_cut && it.is_some()));
    }

    /// Copies one direction of a connection. Held bytes arrive after the partition, as with TCP.
    fn forward(self: &Arc<Self>, link: &Arc<Link>, mut from: TcpStream, mut to: TcpStream) {
        let (network, link) = (Arc::clone(self), Arc::clone(link));
        drop(to.set_nodelay(true));
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                let length = from.read(&mut buffer).unwrap_or(0);
                network.await_passage(&link);
                if length == 0 || to.write_all(&buffer[..length]).is_err() {
                    return drop(to.shutdown(Shutdown::Both));
                }
            }
        });
    }
}

/// Names the other end of a local connection as `/proc/PID/fd` does, unless it is closed.
fn peer_socket(ends: [SocketAddr; 2]) -> Option<String> {
    let [from, to] = ends.map(|address| format!(":{:04X}", address.port()));
    // The kernel may leave out a row while other sockets come and go.
    (0..3).find_map(|_| {
        fs::read_to_string("/proc/net/tcp").unwrap().lines().find_map(|row| {
            let row: Vec<&str> = row.split_whitespace().collect();
            let is_peer = row[1].ends_with(&from) && row[2].ends_with(&to) && row[9] != "0";
            is_peer.then(|| format!("socket:[{}]", row[9]))
        })
    })
}

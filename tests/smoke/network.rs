//! Partitions nodes without root: each node advertises a relay, which can hold back its traffic.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

#[derive(Default)]
pub(crate) struct Network {
    /// The process id of each node.
    processes: Mutex<BTreeMap<usize, u32>>,
    isolated: Mutex<Option<usize>>,
    changed: Condvar,
}

impl Network {
    /// Starts the relay of a node, and returns the address to advertise.
    pub(crate) fn relay(self: &Arc<Self>, node: usize, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, network) = (listener.local_addr().unwrap(), Arc::clone(self));
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Some(socket) = peer_socket(&near) else { continue };
                let Ok(far) = TcpStream::connect(target) else { continue };
                let ends = network.owner(&socket).map(|caller| [caller, node]);
                network.forward(ends, near.try_clone().unwrap(), far.try_clone().unwrap());
                network.forward(ends, far, near);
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
        let processes = self.processes.lock().unwrap();
        processes.iter().find_map(|(&node, &process)| has_socket(process).then_some(node))
    }

    /// Copies one direction of a connection. Held bytes arrive after the partition, as with TCP.
    fn forward(self: &Arc<Self>, ends: Option<[usize; 2]>, mut from: TcpStream, mut to: TcpStream) {
        let network = Arc::clone(self);
        let is_cut = move |isolated: &mut Option<usize>| {
            ends.zip(*isolated).is_some_and(|([one, other], node)| (one == node) != (other == node))
        };
        drop(to.set_nodelay(true));
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                let length = from.read(&mut buffer).unwrap_or(0);
                drop(network.changed.wait_while(network.isolated.lock().unwrap(), is_cut));
                if length == 0 || to.write_all(&buffer[..length]).is_err() {
                    return drop(to.shutdown(Shutdown::Both));
                }
            }
        });
    }
}

/// Names the other end of a local connection as `/proc/PID/fd` does, unless it is closed.
fn peer_socket(stream: &TcpStream) -> Option<String> {
    let ports = [stream.peer_addr().ok()?, stream.local_addr().ok()?];
    let [from, to] = ports.map(|address| format!(":{:04X}", address.port()));
    // The kernel may leave out a row while other sockets come and go.
    (0..3).find_map(|_| {
        fs::read_to_string("/proc/net/tcp").unwrap().lines().find_map(|row| {
            let row: Vec<&str> = row.split_whitespace().collect();
            let is_peer = row[1].ends_with(&from) && row[2].ends_with(&to) && row[9] != "0";
            is_peer.then(|| format!("socket:[{}]", row[9]))
        })
    })
}

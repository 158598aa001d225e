//! A relay that a node advertises, so that a test can close the node's port in one direction.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use crate::harness::cluster::own_address;
use crate::harness::node::Setup;

/// The port of a node that has a loopback address to itself.
pub(super) const PORT: u16 = 18_780;

#[derive(Clone, Default)]
pub(super) struct Relay(Arc<(Mutex<bool>, Condvar)>);

impl Relay {
    /// Puts a relay in front of a node that has not started yet.
    pub(super) fn before(setup: &mut Setup) -> Self {
        setup.listen.set_port(PORT);
        let (relay, target) = (Self::default(), setup.listen);
        let listener = TcpListener::bind((own_address(), 0)).unwrap();
        setup.flags.extend(["--advertise".to_owned(), listener.local_addr().unwrap().to_string()]);
        let own = relay.clone();
        thread::spawn(move || listener.incoming().flatten().for_each(|it| own.carry(it, target)));
        relay
    }

    /// Holds back all traffic of the connections to the node, as a firewall that drops it would.
    pub(super) fn set_closed(&self, is_closed: bool) {
        *self.0.0.lock().unwrap() = is_closed;
        self.0.1.notify_all();
    }

    fn carry(&self, near: TcpStream, target: SocketAddr) {
        let Ok(far) = TcpStream::connect(target) else { return };
        let back = (far.try_clone().unwrap(), near.try_clone().unwrap());
        for (from, to) in [(near, far), back] {
            let relay = self.clone();
            thread::spawn(move || relay.forward(from, to));
        }
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) {
        drop(to.set_nodelay(true));
        let (mut buffer, (is_closed, changed)) = ([0; 8192], &*self.0);
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            drop(changed.wait_while(is_closed.lock().unwrap(), |is_closed| *is_closed));
            if count == 0 || to.write_all(&buffer[..count]).is_err() {
                return drop(to.shutdown(Shutdown::Both));
            }
        }
    }
}

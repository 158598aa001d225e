//! A TCP relay on loopback that can hold or break its connections.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flow {
    #[default]
    Open,
    /// Changes to `Held` just before this upper-case word would pass.
    OpenUntil(&'static str),
    /// Nothing passes, not even the end of a connection.
    Held,
    /// Connections are closed, and their held bytes are lost.
    Down,
}

#[derive(Default)]
struct State {
    flow: Flow,
    /// The number of connections and messages that are held.
    waiting: usize,
    sockets: Vec<std::sync::Weak<TcpStream>>,
}

#[derive(Default)]
struct Valve {
    state: Mutex<State>,
    changed: Condvar,
}

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    valve: Arc<Valve>,
}

impl Relay {
    pub(super) fn to(target: SocketAddr, flow: Flow) -> Self {
        Self::sparing(target, flow, |_| false)
    }

    /// The same, but the chosen connections always pass.
    pub(super) fn sparing(
        target: SocketAddr,
        flow: Flow,
        is_spared: fn(&TcpStream) -> bool,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), valve: Arc::default() };
        relay.set(flow);
        let valve = Arc::downgrade(&relay.valve);
        let serve = move |valve: Arc<Valve>, client: TcpStream| {
            let valve = if is_spared(&client) { Arc::default() } else { valve };
            valve.connect(client, target)
        };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(valve) = valve.upgrade() else { break };
                thread::spawn(move || serve(valve, client));
            }
        });
        relay
    }

    pub(super) fn set(&self, flow: Flow) {
        let mut state = self.valve.state.lock().unwrap();
        state.flow = flow;
        if flow == Flow::Down {
            let open = state.sockets.drain(..).filter_map(|socket| socket.upgrade());
            open.for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        }
        self.valve.changed.notify_all();
    }

    pub(super) fn holds_something(&self) -> bool {
        self.valve.state.lock().unwrap().waiting > 0
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.set(Flow::Down);
        self.valve = Arc::default();
        // This wakes the thread that accepts connections.
        drop(TcpStream::connect(self.address));
    }
}

impl Valve {
    fn connect(&self, client: TcpStream, target: SocketAddr) -> io::Result<()> {
        let client = self.register(client)?;
        self.admit(&[])?;
        let server = self.register(TcpStream::connect(target)?)?;
        thread::scope(|scope| {
            for (from, to) in [(&client, &server), (&server, &client)] {
                scope.spawn(move || drop((self.copy(from, to), to.shutdown(Shutdown::Both))));
            }
        });
        Ok(())
    }

    fn register(&self, socket: TcpStream) -> io::Result<Arc<TcpStream>> {
        socket.set_nodelay(true)?;
        let socket = Arc::new(socket);
        self.state.lock().unwrap().sockets.push(Arc::downgrade(&socket));
        Ok(socket)
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 16_384];
        loop {
            let length = from.read(&mut buffer).unwrap_or(0);
            self.admit(&buffer[..length])?;
            if length == 0 {
                return Ok(());
            }
            to.write_all(&buffer[..length])?;
        }
    }

    /// Waits until these bytes may pass.
    fn admit(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        if let Flow::OpenUntil(word) = state.flow
            && bytes.split(|byte| !byte.is_ascii_alphabetic()).any(|it| it == word.as_bytes())
        {
            state.flow = Flow::Held;
        }
        state.waiting += 1;
        state = self.changed.wait_while(state, |state| state.flow == Flow::Held).unwrap();
        state.waiting -= 1;
        if state.flow == Flow::Down { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}

//! A TCP relay in front of a database, which loses or delays a commit or cuts its clients off.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::user::until;

/// The message that a [`Trap`] holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Held {
    Commit,
    Answer,
}

/// Holds back one message of one connection.
pub(super) struct Trap {
    held: Held,
    link: Mutex<Option<Arc<Link>>>,
    is_released: AtomicBool,
}

impl Trap {
    /// Waits until the message is held.
    pub(super) fn wait(&self) {
        until("the commit reaches the relay", || self.link.lock().unwrap().as_ref().map(drop));
    }

    /// Breaks the connection for the client. The server notices nothing.
    pub(super) fn disconnect(&self) {
        self.wait();
        drop(self.link.lock().unwrap().as_ref().unwrap().client.shutdown(Shutdown::Both));
    }

    /// Delivers the message.
    pub(super) fn release(&self) {
        self.is_released.store(true, SeqCst);
    }

    fn hold(&self, link: &Arc<Link>) {
        *self.link.lock().unwrap() = Some(Arc::clone(link));
        until("the message is released", || self.is_released.load(SeqCst).then_some(()));
    }
}

struct Link {
    client: TcpStream,
    server: TcpStream,
    is_cut: AtomicBool,
    answer_trap: Mutex<Option<Arc<Trap>>>,
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Relay {
    pub(super) port: u16,
    is_cut: AtomicBool,
    links: Mutex<Vec<Arc<Link>>>,
    replacements: Mutex<Vec<(String, String)>>,
    traps: Mutex<BTreeMap<String, Arc<Trap>>>,
}

impl Relay {
    pub(super) fn start(target: u16) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay =
            Arc::new(Self { port: listener.local_addr().unwrap().port(), ..Self::default() });
        let shared = Arc::clone(&relay);
        thread::spawn(move || {
            listener.incoming().for_each(|it| shared.accept(it.unwrap(), target))
        });
        relay
    }

    /// Sets a trap for the next commit on the first connection that sends the string `'name'`.
    pub(super) fn trap(&self, name: &str, held: Held) -> Arc<Trap> {
        let trap = Arc::new(Trap { held, link: Mutex::default(), is_released: false.into() });
        self.traps.lock().unwrap().insert(format!("'{name}'"), Arc::clone(&trap));
        trap
    }

    /// Replaces `from` with `to` in all later requests. Both must have the same length.
    pub(super) fn replace(&self, from: &str, to: &str) {
        self.replacements.lock().unwrap().push((from.to_owned(), to.to_owned()));
    }

    /// Silences the open connections permanently, and refuses new ones.
    pub(super) fn cut(&self) {
        self.is_cut.store(true, SeqCst);
        self.links.lock().unwrap().iter().for_each(|link| link.is_cut.store(true, SeqCst));
    }

    /// Accepts new connections again.
    pub(super) fn mend(&self) {
        self.is_cut.store(false, SeqCst);
    }

    fn accept(self: &Arc<Self>, client: TcpStream, target: u16) {
        let server = (!self.is_cut.load(SeqCst)).then(|| TcpStream::connect(("127.0.0.1", target)));
        if let Some(Ok(server)) = server {
            drop((client.set_nodelay(true), server.set_nodelay(true)));
            let link = Arc::new(Link {
                client,
                server,
                is_cut: false.into(),
                answer_trap: Mutex::default(),
            });
            self.links.lock().unwrap().push(Arc::clone(&link));
            let (relay, back) = (Arc::clone(self), Arc::clone(&link));
            thread::spawn(move || relay.copy_requests(&link));
            thread::spawn(move || back.copy_answers());
        }
    }

    fn copy_requests(&self, link: &Arc<Link>) {
        let mut armed: Option<Arc<Trap>> = None;
        link.copy(&link.client, &link.server, |bytes| {
            for (from, to) in self.replacements.lock().unwrap().iter() {
                while let Some(at) = bytes.windows(from.len()).position(|it| it == from.as_bytes())
                {
                    bytes[at..at + from.len()].copy_from_slice(to.as_bytes());
                }
            }
            let text = String::from_utf8_lossy(bytes);
            let mut traps = self.traps.lock().unwrap();
            if let Some(name) = traps.keys().find(|name| text.contains(*name)).cloned() {
                armed = traps.remove(&name);
            }
            drop(traps);
            match armed.take_if(|_| text.contains("COMMIT")) {
                Some(trap) if trap.held == Held::Commit => trap.hold(link),
                trap => *link.answer_trap.lock().unwrap() = trap,
            }
        });
    }
}

impl Link {
    fn copy_answers(self: &Arc<Self>) {
        self.copy(&self.server, &self.client, |_| {
            let trap = self.answer_trap.lock().unwrap().take();
            trap.iter().for_each(|trap| trap.hold(self));
        });
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, mut inspect: impl FnMut(&mut [u8])) {
        let mut buffer = vec![0; 65_536];
        while let Ok(size @ 1..) = from.read(&mut buffer) {
            if !self.is_cut.load(SeqCst) {
                inspect(&mut buffer[..size]);
                drop(to.write_all(&buffer[..size]));
            }
        }
        if !self.is_cut.load(SeqCst) {
            drop(to.shutdown(Shutdown::Both));
        }
    }
}

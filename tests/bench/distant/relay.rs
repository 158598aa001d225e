//! A TCP relay that makes a server on loopback behave like a distant one.
//!
//! It needs neither root nor the kernel's netem. It adds latency, but loses and limits nothing.

use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_test_support::ports;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::servers::Route;
use crate::works::{Result, text};

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(70);

/// The relays of a cluster, one for each node. They stop when dropped.
pub(super) struct Relays {
    pub(super) routes: Vec<Route>,
    _tasks: JoinSet<()>,
}

impl Relays {
    pub(super) async fn start(nodes: usize) -> Result<Self> {
        let (mut routes, mut tasks) = (Vec::new(), JoinSet::new());
        for _ in 0..nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.map_err(text)?;
            let advertised = listener.local_addr().map_err(text)?.to_string();
            let listen = reserve_address();
            tasks.spawn(accept(listener, listen.clone()));
            routes.push(Route { listen, advertised });
        }
        Ok(Self { routes, _tasks: tasks })
    }
}

/// An address that no other program gets, even while its node is dead.
pub(super) fn reserve_address() -> String {
    ports::reserve(Ipv4Addr::LOCALHOST).to_string()
}

async fn accept(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(relay(client, target.clone()));
    }
}

async fn relay(client: TcpStream, target: String) -> std::io::Result<()> {
    // The kernel has completed the handshake at once, so its round trip is added here.
    sleep(ROUND_TRIP).await;
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) =
        (client.into_split(), server.into_split());
    tokio::join!(delay(from_client, to_server), delay(from_server, to_client));
    Ok(())
}

/// Copies one direction. Each chunk, and the end of the stream, arrives half a round trip late.
async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (queue, mut queued) = mpsc::unbounded_channel();
    // Reading continues while chunks wait, so that their delays overlap as on a real link.
    let read = async move {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let due = Instant::now() + ROUND_TRIP / 2;
            if queue.send((due, buffer[..length].to_vec())).is_err() || length == 0 {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = queued.recv().await {
            sleep_until(due).await;
            if chunk.is_empty() || to.write_all(&chunk).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(read, write);
}

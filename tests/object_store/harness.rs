//! A server with its user, and a relay that stalls uploads.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use quorate_test_support::minio::{Minio, files_under};
use quorate_test_support::ports;
use quorate_test_support::skip::missing;
use quorate_test_support::user::{Ran, Running, User, until};

pub(crate) fn minio() -> Option<Minio> {
    Minio::start(None).or_else(|| missing("MinIO (see .ci/install)"))
}

pub(crate) fn store_flags(minio: &Minio) -> String {
    format!("--object-store s3://lake/prod {}", minio.flags())
}

pub(crate) fn eventually(what: &str, is_true: impl Fn() -> bool) {
    until(what, || {
        thread::sleep(Duration::from_millis(100));
        is_true().then_some(())
    });
}

/// Dropping it kills the server and deletes its data.
pub(crate) struct Node {
    process: Option<Running>,
    pub(crate) user: User,
    pub(crate) address: SocketAddr,
}

impl Node {
    pub(crate) fn new() -> Self {
        let address = ports::reserve(Ipv4Addr::LOCALHOST);
        Self {
            process: None,
            user: User { address: format!("http://{address}"), ..User::new() },
            address,
        }
    }

    pub(crate) fn started(flags: &str) -> Self {
        let mut node = Self::new();
        node.start(flags);
        node
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.user.home.path().join(name)
    }

    pub(crate) fn command_line(&self, flags: &str) -> String {
        let (address, folder) = (self.address, self.path("data"));
        format!(
            "quorate server --no-tokens --listen {address} --name n{} --data {} \
             --retention-interval 300ms --election-timeout 1500ms {flags}",
            address.port(),
            folder.display()
        )
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server if it runs, and starts it.
    pub(crate) fn start(&mut self, flags: &str) {
        self.kill();
        let log = File::create(self.path("log")).unwrap();
        let mut command = self.user.command(&self.command_line(flags));
        command.env("QUORATE_SECRET_KEY", "5a".repeat(32)).stdin(Stdio::null());
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.process = Some(Running { child, streams: None });
        eventually("the server listens", || {
            let log = self.log();
            assert!(!log.lines().any(|line| line.starts_with("error:")), "{log}");
            log.contains("listening on")
        });
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    pub(crate) fn run(&self, words: &str) -> Ran {
        self.user.run(&format!("quorate {words}"))
    }

    /// Starts a run, and returns its id.
    pub(crate) fn submit(&self, name: &str, source: &str) -> String {
        let file = self.user.file(&format!("{name}.yaml"), source);
        self.run(&format!("submit {file} -q")).exits(0).word()
    }

    pub(crate) fn succeed(&self, name: &str, source: &str) -> String {
        let run = self.submit(name, source);
        let ended = self.run(&format!("wait {run}"));
        assert_eq!(ended.code, Some(0), "{ended:?} {:?}", self.run(&format!("logs {run}")));
        run
    }

    pub(crate) fn restore(&self, source: &str) -> Ran {
        self.run(&format!(
            "snapshot restore {source} --no-pause --data {}",
            self.path("data").display()
        ))
    }

    pub(crate) fn artifacts(&self, run: &str) -> BTreeMap<String, Vec<u8>> {
        let to = tempfile::tempdir().unwrap();
        self.run(&format!("artifacts get {run} --to {}", to.path().display())).exits(0);
        contents(to.path())
    }

    /// Returns whether the node's disk has a log or an artifact of a run.
    pub(crate) fn has_files_of(&self, run: &str) -> bool {
        files_under(&self.path("data")).iter().any(|file| file.contains(&format!("{run}/")))
    }

    pub(crate) fn metric(&self, name: &str) -> f64 {
        let mut stream = TcpStream::connect(self.address).unwrap();
        write!(stream, "GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", self.address).unwrap();
        let (text, prefix) = (io::read_to_string(stream).unwrap(), format!("quorate_{name} "));
        text.lines().find_map(|line| line.strip_prefix(&prefix)).expect(&text).parse().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() {
            drop(writeln!(io::stderr(), "log of {}:\n{}", self.address, self.log()));
        }
    }
}

pub(crate) fn contents(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let read = |file: String| (file.clone(), fs::read(folder.join(file)).unwrap());
    files_under(folder).into_iter().map(read).collect()
}

/// Waits until a cluster has uploaded something, and has nothing left to upload.
pub(crate) fn await_uploads(nodes: &[&Node]) {
    eventually("the uploads end", || {
        nodes.iter().any(|node| node.metric("object_store_uploaded_bytes_total") > 0.0)
            && nodes.iter().all(|node| node.metric("object_store_pending_runs") == 0.0)
    });
}

/// Waits for a backup that begins after this call.
pub(crate) fn await_backup(node: &Node) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    eventually("a backup is uploaded", || {
        node.metric("backup_last_success_timestamp_seconds") > now
    });
}

/// Forwards connections to a server, and stalls when clients have sent `limit` bytes.
pub(crate) struct Relay {
    pub(crate) endpoint: String,
    pub(crate) sent: AtomicUsize,
    limit: usize,
}

impl Relay {
    pub(crate) fn start(server: SocketAddr, limit: usize) -> Arc<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let relay = Arc::new(Self { endpoint, sent: 0.into(), limit });
        let shared = Arc::clone(&relay);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay = Arc::clone(&shared);
                thread::spawn(move || relay.forward(client, TcpStream::connect(server)?));
            }
        });
        relay
    }

    pub(crate) fn has_stalled(&self) -> bool {
        self.sent.load(Ordering::SeqCst) >= self.limit
    }

    fn forward(&self, mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
        let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = client.read(&mut buffer) {
            if self.sent.fetch_add(count, Ordering::SeqCst) < self.limit {
                server.write_all(&buffer[..count])?;
            }
        }
        server.shutdown(Shutdown::Both)
    }
}

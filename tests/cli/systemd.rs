//! The reports that a server and a worker send to systemd, read from a real datagram socket.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::user::{Running, Server, User, read};

/// Plays the part of systemd.
struct Supervisor {
    socket: UnixDatagram,
    address: String,
}

impl Supervisor {
    fn at_path(user: &User) -> Self {
        let address = format!("{}/notify", user.home.path().display());
        Self { socket: UnixDatagram::bind(&address).unwrap(), address }
    }

    fn at_abstract_name(user: &User) -> Self {
        let name = user.home.path().to_str().unwrap();
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).unwrap());
        Self { socket: socket.unwrap(), address: format!("@{name}") }
    }

    fn command(&self, user: &User, line: &str) -> Command {
        let mut command = user.command(&format!("{line} --data {}", folder(user)));
        command.env("NOTIFY_SOCKET", &self.address).stdin(Stdio::null());
        command
    }

    fn start(&self, user: &User, line: &str) -> Running {
        Running::of(&mut self.command(user, line))
    }

    fn report(&self) -> String {
        let mut buffer = [0; 4096];
        self.socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        loop {
            match self.socket.recv(&mut buffer) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                size => return String::from_utf8(buffer[..size.unwrap()].to_vec()).unwrap(),
            }
        }
    }

    /// Returns the URL from the report of a server that has started.
    fn serving(&self) -> String {
        let report = self.report();
        let url = report.strip_prefix("READY=1\nSTATUS=Serving on ");
        url.unwrap_or_else(|| panic!("unexpected report: {report}")).trim().to_owned()
    }
}

fn folder(user: &User) -> String {
    format!("{}/supervised", user.home.path().display())
}

#[test]
fn server_is_ready_when_it_serves_and_tasks_do_not_inherit_the_socket() {
    let mut user = User::new();
    let systemd = Supervisor::at_path(&user);
    let mut server = systemd.start(&user, "quorate server --dev --listen 127.0.0.1:0");
    user.address = systemd.serving();
    let file = user.file("env.yaml", "run: echo \"socket ${NOTIFY_SOCKET-is unset}\"\n");
    user.run(&format!("quorate submit {file} --wait")).exits(0);
    user.run("quorate logs @last").exits(0).prints("socket is unset");
    server.signal("TERM");
    assert_eq!(systemd.report(), "STOPPING=1\nSTATUS=Stopping\n");
    assert_eq!(server.status().code(), Some(0));
}

#[test]
fn worker_reports_to_an_abstract_socket_and_asks_for_time_to_drain() {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--no-worker"]);
    let systemd = Supervisor::at_abstract_name(&user);
    let line = format!("quorate worker --server {} --drain-timeout 10m", server.url);
    let mut worker = systemd.start(&user, &line);
    let address = server.url.strip_prefix("http://").unwrap();
    assert_eq!(systemd.report(), format!("READY=1\nSTATUS=Started; servers: {address}\n"));
    worker.signal("TERM");
    let report = systemd.report();
    assert!(report.starts_with("STOPPING=1\nEXTEND_TIMEOUT_USEC=660000000\n"), "{report}");
    assert_eq!(worker.status().code(), Some(0));
}

#[test]
fn node_that_waits_for_a_peer_is_ready_and_can_be_stopped() {
    let user = User::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = silent.local_addr().unwrap();
    let systemd = Supervisor::at_path(&user);
    let line = format!("quorate server --no-tokens --listen 127.0.0.1:0 --join {peer}");
    let mut server = systemd.start(&user, &line);
    let waiting = format!("READY=1\nSTATUS=Not serving yet; may be waiting for {peer}\n");
    assert_eq!(systemd.report(), waiting);
    server.signal("TERM");
    assert_eq!(systemd.report(), "STOPPING=1\nSTATUS=Stopping\n");
    assert_eq!(server.status().code(), Some(0));
}

#[test]
fn server_that_cannot_start_is_never_ready() {
    let user = User::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let systemd = Supervisor::at_path(&user);
    let line = format!("quorate server --dev --listen {}", taken.local_addr().unwrap());
    systemd.start(&user, &line).ends().exits(1).prints_stderr("could not listen");
    systemd.socket.set_nonblocking(true).unwrap();
    let error = systemd.socket.recv(&mut [0; 64]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

/// The unit discards stdout, which keeps the first token out of the journal.
#[test]
fn server_with_discarded_stdout_names_the_token_file() {
    let mut user = User::new();
    let systemd = Supervisor::at_path(&user);
    let mut command = systemd.command(&user, "quorate server --no-worker --listen 127.0.0.1:0");
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let log = read(child.stderr.take().unwrap());
    let server = Running { child, streams: None };
    user.address = systemd.serving();
    let file = format!("{}/admin.token", folder(&user));
    user.run(&format!("quorate token ls --token @{file}")).exits(0);
    drop(server);
    let log = log.join().unwrap();
    assert!(log.contains(&format!("--token @{file}")) && !log.contains("Save it now"), "{log}");
}

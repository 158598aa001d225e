//! Encryption between nodes, workers and clients, and rotation of the cluster key.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use quorate_raft::codec::MAGIC;
use quorate_test_support::skip::{missing, skipped};

use crate::user::{Ran, Running, User, until};

const SECRET: &str = "secret-5d41402abc4b";
const SCRIPT: &str = "script-7d793037a076";

/// The processes of a [`Cluster`]: three nodes and a worker.
const NAMES: [&str; 4] = ["one", "two", "three", "worker"];

/// The bytes of one direction of one connection.
type Recording = Arc<Mutex<Vec<u8>>>;

/// Records everything that passes through its relays.
#[derive(Clone, Default)]
struct Capture(Arc<Mutex<Vec<Recording>>>);

impl Capture {
    /// Starts a relay to `target`, which may be set later, and returns the relay's address.
    fn relay(&self, target: Arc<OnceLock<String>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, capture) = (listener.local_addr().unwrap().to_string(), self.clone());
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(target.wait()) else { continue };
                let there = Self::record(near.try_clone().unwrap(), far.try_clone().unwrap());
                // One lock keeps the two directions together.
                capture.0.lock().unwrap().extend([there, Self::record(far, near)]);
            }
        });
        address
    }

    fn record(mut from: TcpStream, mut to: TcpStream) -> Recording {
        let recording = Recording::default();
        let shared = Arc::clone(&recording);
        drop(to.set_nodelay(true));
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                recording.lock().unwrap().extend_from_slice(&buffer[..length]);
                if to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            drop(to.shutdown(Shutdown::Write));
        });
        shared
    }

    /// Whether `text` is readable in connections of nodes and workers, and in all others.
    fn shows(&self, text: &str) -> [bool; 2] {
        let mut shown = [false; 2];
        for directions in self.0.lock().unwrap().chunks(2) {
            let bytes: Vec<u8> =
                directions.iter().flat_map(|one| one.lock().unwrap().clone()).collect();
            shown[usize::from(!bytes.starts_with(&MAGIC))] |=
                bytes.windows(text.len()).any(|window| window == text.as_bytes());
        }
        shown
    }
}

/// Three nodes and a worker. Each node advertises a relay, so all their traffic is captured.
struct Cluster {
    processes: Vec<Running>,
    user: User,
    capture: Capture,
    relays: Vec<String>,
    token: String,
}

impl Cluster {
    fn start(flag: &str) -> Self {
        let (user, capture) = (User::new(), Capture::default());
        let mut cluster =
            Self { processes: Vec::new(), user, capture, relays: Vec::new(), token: String::new() };
        let (key, secret_keys) = (cluster.path("key"), cluster.path("secret.keys"));
        cluster.user.run(&format!("quorate cluster key new {key}")).exits(0);
        cluster.user.run(&format!("quorate secret new-key {secret_keys}")).exits(0);
        cluster.distribute_key();
        for name in &NAMES[..3] {
            cluster.add_node(name, &format!("{flag} --secret-keys {secret_keys}"));
        }
        cluster.spawn("worker", &format!("quorate worker --server {}", cluster.relays.join(",")));
        let ca = cluster.user.run(&format!("quorate cluster ca --cluster-key {key}")).exits(0);
        cluster.user.file("ca.pem", &ca.out);
        until("three nodes vote", || {
            let members = cluster.run(0, "cluster members -o jsonl").out;
            (members.matches(r#""voter":true"#).count() == 3).then_some(())
        });
        cluster
    }

    fn add_node(&mut self, name: &str, flags: &str) {
        let target = Arc::new(OnceLock::new());
        let relay = self.capture.relay(Arc::clone(&target));
        let join = self.relays.first().map(|first| format!(" --join {first}")).unwrap_or_default();
        let options = "--listen 127.0.0.1:0 --no-worker --election-timeout 2s --lease 60s";
        self.spawn(name, &format!("quorate server {options} {flags} --advertise {relay}{join}"));
        // With TLS, the `listening on` line has the advertised address, so read the log.
        let serving = self.wait_for_line(name, "serving address=");
        target.set(serving.split(' ').next().unwrap().to_owned()).unwrap();
        if self.relays.is_empty() {
            self.token = self.wait_for_line(name, "export QUORATE_TOKEN=");
        }
        self.relays.push(relay);
    }

    fn spawn(&mut self, name: &str, line: &str) {
        let folder = self.path(name);
        let line = format!("{line} --name {name} --data {folder} --cluster-key {folder}.key");
        let log = fs::File::create(format!("{folder}.log")).unwrap();
        let mut command = self.user.command(&line);
        command.env_remove("RUST_LOG").stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.processes.push(Running { child: command.spawn().unwrap(), streams: None });
    }

    fn path(&self, name: &str) -> String {
        self.user.home.path().join(name).display().to_string()
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    /// Waits for a line of output that starts with `prefix`, and returns the rest of it.
    fn wait_for_line(&self, name: &str, prefix: &str) -> String {
        until(prefix, || Some(self.log(name).split_once(prefix)?.1.split_once('\n')?.0.to_owned()))
    }

    fn distribute_key(&self) {
        for name in NAMES {
            fs::copy(self.path("key"), self.path(&format!("{name}.key"))).unwrap();
        }
    }

    /// Runs a command against one node, with plain HTTP.
    fn run(&self, node: usize, command: &str) -> Ran {
        self.user.run(&format!("{} {command}", self.client("http", node)))
    }

    fn client(&self, scheme: &str, node: usize) -> String {
        let (relay, token, ca) = (&self.relays[node], &self.token, self.path("ca.pem"));
        let trust = if scheme == "https" { format!(" --ca-cert {ca}") } else { String::new() };
        format!("quorate --address {scheme}://{relay} --token {token}{trust}")
    }

    /// Sets a secret and runs a task that uses it, through every node. Returns the token used.
    fn use_secret(&mut self, scheme: &str) -> String {
        // A new token, because the first one was sent with plain HTTP during the start.
        let create = format!("{} token create fresh --role admin", self.client(scheme, 0));
        self.token = self.user.run(&create).exits(0).word();
        let source =
            format!("name: job\nsecrets: [WORD]\nrun: test -n \"$WORD\" && echo {SCRIPT}\n");
        let file = self.user.file("job.yaml", &source);
        for node in 0..3 {
            let client = self.client(scheme, node);
            self.user.run_with_stdin(&format!("{client} secret set WORD"), SECRET).exits(0);
            let run = self.user.run(&format!("{client} submit {file} -o name")).exits(0).word();
            let run = run.trim_start_matches("run/");
            self.user.run(&format!("{client} wait {run}")).exits(0);
            self.user.run(&format!("{client} logs {run}")).exits(0).prints(SCRIPT);
        }
        self.token.clone()
    }
}

#[test]
fn capture_of_a_plain_cluster_shows_secrets_tokens_and_scripts() {
    let mut cluster = Cluster::start("--insecure");
    let token = cluster.use_secret("http");
    assert_eq!(cluster.capture.shows(SECRET), [true, true]);
    assert_eq!(cluster.capture.shows(SCRIPT), [true, true]);
    assert_eq!(cluster.capture.shows(&token), [false, true]);
}

#[test]
fn capture_of_a_tls_cluster_shows_no_secret_token_or_script() {
    let mut cluster = Cluster::start("--tls");
    let token = cluster.use_secret("https");
    let key = fs::read_to_string(cluster.path("key")).unwrap();
    for text in [SECRET, SCRIPT, &token, key.trim()] {
        assert_eq!(cluster.capture.shows(text), [false, false], "{text}");
    }
    assert_eq!(cluster.capture.shows("quorate/1"), [false, true], "TLS passed the relays");

    let (other, folder) = (cluster.path("other.key"), cluster.path("stranger"));
    cluster.user.run(&format!("quorate cluster key new {other}")).exits(0);
    let join =
        format!("quorate server --listen 127.0.0.1:0 --election-timeout 100ms --data {folder}");
    let join = format!("{join} --join {}", cluster.relays[0]);
    for flags in [String::new(), " --tls".to_owned(), format!(" --tls --cluster-key {other}")] {
        cluster.user.run(&format!("{join}{flags}")).exits(1).prints_stderr("--cluster-key FILE");
    }
    cluster.spawn("other", &format!("quorate worker --server {}", cluster.relays[0]));
    let refusal = cluster.wait_for_line("other", "the handshake with a server failed");
    assert!(refusal.contains("--cluster-key FILE"), "{refusal}");
}

/// Sets a flag when dropped, so that a failed test also ends its load.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn cluster_key_rotates_under_load_without_a_restart() {
    let cluster = Cluster::start("--tls");
    let (key, old, user) = (cluster.path("key"), cluster.path("old.key"), &cluster.user);
    fs::copy(&key, &old).unwrap();
    let short = user.file("short.yaml", "name: short\nrun: echo done\n");
    let (stop, finished) = (AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            for node in (0..3).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                let run = cluster.run(node, &format!("submit {short} -o name")).exits(0).word();
                cluster.run(node, &format!("wait {}", run.trim_start_matches("run/"))).exits(0);
                finished.fetch_add(1, Ordering::Relaxed);
            }
        });
        let _stop = StopOnDrop(&stop);
        let apply = |step: usize| {
            cluster.distribute_key();
            let has_reloaded =
                |name| cluster.log(name).matches("reloaded the cluster").count() == step;
            until("all processes reload", || NAMES.into_iter().all(has_reloaded).then_some(()));
            let target = finished.load(Ordering::Relaxed) + 4;
            until("a run passes through every node", || {
                assert!(!load.is_finished(), "the load failed in step {step}");
                (finished.load(Ordering::Relaxed) >= target).then_some(())
            });
        };
        let check = |file: &str| {
            let servers = cluster.relays.join(",");
            user.run(&format!("quorate cluster key check {file} --server {servers}"))
        };
        let id = user.run(&format!("quorate cluster key add {key}")).exits(0).word();
        check(&key).exits(1).prints(&format!("{id} refused"));
        apply(1);
        check(&key).exits(0).prints(&format!("{id} accepted"));
        user.run(&format!("quorate cluster key promote {key} {id}")).exits(0);
        apply(2);
        user.run(&format!("quorate cluster key prune {key}")).exits(0);
        apply(3);
        check(&key).exits(0);
        assert_eq!(check(&old).exits(1).out.matches(" refused\n").count(), 3);
    });
    // A node that restarts without --cluster-key must find the new key.
    assert_eq!(fs::read(cluster.path("two/cluster.key")).unwrap(), fs::read(&key).unwrap());
}

#[test]
fn key_commands_never_overwrite_or_print_a_key() {
    let user = User::new();
    let file: PathBuf = user.home.path().join("key");
    let key = |verb: &str| user.run(&format!("quorate cluster key {verb} {}", file.display()));
    key("add").exits(1).prints_stderr("could not read key file");
    let id = key("new").exits(0).word();
    let text = fs::read_to_string(&file).unwrap();
    key("new").exits(1).prints_stderr("quorate cluster key add");
    assert_eq!(key("ls").exits(0).out, format!("{id} primary\n"));
    let promote = format!("quorate cluster key promote {} {}", file.display(), text.trim());
    assert!(!user.run(&promote).exits(6).err.contains(text.trim()));
    (0..3).for_each(|_| drop(key("add").exits(0)));
    key("add").exits(1).prints_stderr("the limit is 4 keys");
    key("prune").exits(0);
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
}

#[test]
fn server_off_loopback_requires_tls_without_any_flag() {
    let user = User::new();
    // The address exists only in the network namespace of the server.
    let setup = "ip link set lo up && ip address add 192.0.2.1/32 dev lo";
    let in_namespace = |script: &str| {
        let mut command = user.program("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", script]).stdin(Stdio::null());
        command
    };
    if !in_namespace(setup).output().is_ok_and(|output| output.status.success()) {
        missing::<()>("`unshare` with network namespaces, or `ip`,");
        return skipped();
    }
    let (home, quorate) = (user.home.path().display(), env!("CARGO_BIN_EXE_quorate"));
    let server = Running::of(&mut in_namespace(&format!(
        "{setup} && exec '{quorate}' server --no-worker --listen 192.0.2.1:8780 \
         --data '{home}/data' > '{home}/out'"
    )));
    until("the server listens", || {
        let printed = fs::read_to_string(format!("{home}/out")).ok()?;
        printed.contains("listening on https://192.0.2.1:8780").then_some(())
    });
    let run = |line: &str| {
        let mut command = user.program("nsenter");
        command.args(["--user", "--net", "--preserve-credentials", "--target"]);
        command.arg(server.child.id().to_string()).arg(quorate).args(line.split(' '));
        Running::of(command.stdin(Stdio::null())).ends()
    };
    let ca = run(&format!("cluster ca --cluster-key {home}/data/cluster.key")).exits(0).out;
    let secure = format!("--address https://192.0.2.1:8780 --ca-cert {}", user.file("ca.pem", &ca));
    let token = format!("--token @{home}/data/admin.token");
    let plain = run(&format!("--address http://192.0.2.1:8780 {token} variable set leaked 1"));
    assert_ne!(plain.prints_stderr("https://").code, Some(0));
    assert!(!run(&format!("{secure} {token} variable ls")).exits(0).out.contains("leaked"));

    let open = run(&format!("server --no-tokens --listen 192.0.2.1:8781 --data {home}/open"));
    assert_ne!(open.prints_stderr("remove --no-tokens").code, Some(0));

    let both = format!("quorate server --tls --insecure --data {home}/other");
    assert_ne!(user.run(&both).prints_stderr("--tls and --insecure").code, Some(0));
}

//! HTTPS on real servers, checked with the CLI and with OpenSSL.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use quorate_test_support::skip::{missing, skipped};
use serde_json::Value;

use crate::user::{Ran, Running, Server, User, until};

/// A server whose stdout and stderr go to one file.
struct Node {
    _process: Running,
    log: String,
    url: String,
}

impl Node {
    fn start(user: &User, name: &str, flags: &str) -> Self {
        let (folder, log) = (path(user, name), path(user, &format!("{name}.log")));
        let line =
            format!("quorate server --listen 127.0.0.1:0 --no-worker --data {folder} {flags}");
        let file = fs::File::create(&log).unwrap();
        let mut command = user.command(&line);
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        let process = Running { child: command.spawn().unwrap(), streams: None };
        let mut node = Self { _process: process, log, url: String::new() };
        node.url = node.awaits("listening on ");
        node
    }

    /// Waits for a line of output that contains `text`, and returns the rest of that line.
    fn awaits(&self, text: &str) -> String {
        until(text, || {
            let log = fs::read_to_string(&self.log).ok()?;
            assert!(!log.contains("error: "), "{log}");
            Some(log.split_once(text)?.1.split_once('\n')?.0.to_owned())
        })
    }

    fn address(&self) -> &str {
        self.url.strip_prefix("https://").expect("the server prints an HTTPS URL")
    }
}

fn path(user: &User, name: &str) -> String {
    user.home.path().join(name).display().to_string()
}

/// Runs `openssl` with `input` on stdin.
fn openssl(line: &str, input: &str) -> Ran {
    let mut command = Command::new("openssl");
    let mut running = Running::of(command.args(line.split(' ')).stdin(Stdio::piped()));
    running.child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    running.ends()
}

fn has_openssl() -> bool {
    Command::new("openssl").arg("version").output().is_ok() || missing::<()>("openssl").is_some()
}

/// Creates a self-signed certificate for `subject`, and returns its file and its key's file.
fn self_signed(user: &User, name: &str, subject: &str) -> (String, String) {
    let (cert, key) = (path(user, &format!("{name}.crt")), path(user, &format!("{name}.key")));
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90";
    let names = format!("-subj /CN={name} -addext subjectAltName={subject}");
    openssl(&format!("{request} {names} -out {cert} -keyout {key}"), "").exits(0);
    (cert, key)
}

#[test]
fn cli_needs_the_cluster_ca_and_login_saves_it() {
    let mut user = User::new();
    let node = Node::start(&user, "one", "--tls");
    let (pin, token) = (node.awaits("--ca-fingerprint "), node.awaits("export QUORATE_TOKEN="));
    user.address.clone_from(&node.url);
    let ls = format!("quorate ls --token {token}");
    // A retry would outlast the test's deadline.
    user.run(&format!("{ls} --timeout 1h"))
        .exits(9)
        .prints_stderr("not signed by a trusted CA")
        .prints_stderr("--ca-fingerprint");
    let wrong = format!("sha256:{}", "0".repeat(64));
    user.run(&format!("{ls} --ca-fingerprint {wrong}")).exits(9).prints_stderr("trusted CA");
    user.run(&format!("{ls} --ca-fingerprint {wrong},{pin}")).exits(0);
    user.run(&format!("{ls} --ca-fingerprint 12ab")).exits(2).prints_stderr("64 hexadecimal");
    let (ca, key) = (path(&user, "one/ca.pem"), path(&user, "one/cluster.key"));
    user.run(&format!("{ls} --ca-cert {key}")).exits(1).prints_stderr("use PEM");
    for variable in ["QUORATE_CA_CERT", "SSL_CERT_FILE"] {
        Running::of(user.command(&ls).env(variable, &ca)).ends().exits(0);
    }
    let doctor =
        format!("quorate doctor --listen {} --data {}", node.address(), path(&user, "one"));
    user.run(&doctor).prints("not signed by a trusted CA").prints("a node is listening");

    user.address.clear();
    let login = format!("quorate login prod {}", node.url);
    user.run_with_stdin(&format!("{login} --ca-fingerprint {wrong}"), &token).exits(9);
    user.run("quorate ls --context prod").exits(6);
    user.run_with_stdin(&format!("{login} --ca-fingerprint {pin}"), &token).exits(0);
    user.run_with_stdin("quorate login", &token).exits(0);
    user.run("quorate cluster health").exits(0);
    user.run(&format!("quorate config set file {} --ca-cert {ca} --token {token}", node.url))
        .exits(0);
    user.run("quorate ls --context file").exits(0);

    let published = fs::read_to_string(&ca).unwrap();
    assert_eq!(user.run("quorate cluster ca").exits(0).out, published);
    assert_eq!(
        user.run(&format!("quorate cluster ca --cluster-key {key}")).exits(0).out,
        published
    );
    assert_eq!(user.run("quorate cluster ca --fingerprint").exits(0).word(), pin);
}

#[test]
fn openssl_accepts_the_certificate_in_strict_mode() {
    if !has_openssl() {
        return skipped();
    }
    let user = User::new();
    let node = Node::start(&user, "one", "--tls --no-tokens --tls-name api.example,192.0.2.7");
    let connect = format!(
        "s_client -quiet -connect {} -CAfile {} -x509_strict -verify_return_error -purpose sslserver",
        node.address(),
        path(&user, "one/ca.pem")
    );
    let request = "GET /cluster HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    for check in [
        "-tls1_2 -verify_hostname localhost",
        "-tls1_3 -verify_hostname api.example",
        "-verify_ip 192.0.2.7",
        "-verify_ip 127.0.0.1",
    ] {
        let page = openssl(&format!("{connect} {check}"), request).prints("200 OK");
        let page = page.prints(&format!("connect-src 'self' {}", node.url));
        let page = page.prints(&format!("href=\"{}/cluster\"", node.url));
        assert!(!page.out.contains(&format!("http://{}", node.address())));
    }
    openssl(&format!("{connect} -verify_hostname other.example"), "")
        .exits(1)
        .prints_stderr("ostname mismatch");
}

#[test]
fn https_to_a_plain_server_fails_without_falling_back() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let https = server.url.replace("http://", "https://");
    user.run(&format!("quorate ls --address {https}"))
        .exits(9)
        .prints_stderr("does not serve HTTPS")
        .prints_stderr("--tls");
    user.run(&format!("quorate ls --address {https},{}", server.url))
        .exits(2)
        .prints_stderr("cannot mix http and https");
    user.run("quorate cluster ca").exits(2).prints_stderr("--cluster-key");
}

#[test]
fn given_certificate_is_reloaded_and_a_mismatched_pair_is_ignored() {
    if !has_openssl() {
        return skipped();
    }
    let mut user = User::new();
    let (cert, key) = self_signed(&user, "served", "IP:127.0.0.1");
    let (new_cert, new_key) = self_signed(&user, "new", "IP:127.0.0.1");
    let old_cert = user.file("old.crt", &fs::read_to_string(&cert).unwrap());
    let start = format!("quorate server --listen 127.0.0.1:0 --data {}", path(&user, "refused"));
    user.run(&format!("{start} --tls-cert {cert}")).exits(1).prints_stderr("--tls-key");
    user.run(&format!("{start} --tls-cert {cert} --tls-key {new_key}"))
        .exits(1)
        .prints_stderr("does not match");

    let node = Node::start(&user, "one", &format!("--no-tokens --tls-cert {cert} --tls-key {key}"));
    user.address.clone_from(&node.url);
    let ls = |ca: &str| user.run(&format!("quorate ls --ca-cert {ca}"));
    ls(&old_cert).exits(0);
    let by_name = node.url.replace("127.0.0.1", "localhost");
    ls(&format!("{old_cert} --address {by_name}"))
        .exits(9)
        .prints_stderr("for other names")
        .prints_stderr("--tls-name");
    user.run(&format!("quorate cluster ca --ca-cert {old_cert}")).exits(6).prints_stderr("issuer");

    fs::copy(&new_cert, &cert).unwrap();
    node.awaits("the previous one stays in use");
    ls(&old_cert).exits(0);
    fs::copy(&new_key, &key).unwrap();
    node.awaits("reloaded the HTTPS certificate");
    ls(&new_cert).exits(0);
    ls(&old_cert).exits(9).prints_stderr("not signed by a trusted CA");
}

/// Starts two nodes with `flags`, and uses the cluster through its follower, which `ca` verifies.
fn use_a_follower(user: &mut User, flags: &str, ca: &str) {
    let leader = Node::start(user, "one", flags);
    let token = leader.awaits("export QUORATE_TOKEN=");
    let key = path(user, "one/cluster.key");
    // A learner cannot become the leader.
    let join = format!("{flags} --learner --join {} --cluster-key {key}", leader.address());
    let follower = Node::start(user, "two", &join);
    user.address.clone_from(&follower.url);
    let run = |line: &str| user.run(&format!("quorate --token {token} --ca-cert {ca} {line}"));
    until("the follower has the token", || (run("ls").code == Some(0)).then_some(()));
    run("apply -f examples/hello.quorate.yaml").exits(0);
    run("ls workflows").exits(0).prints("hello");
    // Only the leader knows this index, so the follower must have asked it over HTTPS.
    until("the follower reports what the leader knows", || {
        let members: Value = serde_json::from_str(&run("cluster members -o json").out).ok()?;
        members["items"][1]["matched_index"].as_u64()
    });
    run("cluster health").exits(0);
    run("verify").exits(0).prints("proven");
}

#[test]
fn follower_forwards_over_tls() {
    let mut user = User::new();
    let ca = path(&user, "two/ca.pem");
    use_a_follower(&mut user, "--tls", &ca);
}

#[test]
fn follower_forwards_over_tls_with_a_certificate_that_only_clients_trust() {
    if !has_openssl() {
        return skipped();
    }
    let mut user = User::new();
    let (cert, key) = self_signed(&user, "served", "IP:127.0.0.1");
    use_a_follower(&mut user, &format!("--tls-cert {cert} --tls-key {key}"), &cert);
}

/// Runs in a private network, in which the server's address is not a loopback address.
const OFF_LOOPBACK: &str = r#"
ip link set lo up && ip address add 192.0.2.1/32 dev lo || exit 1
"$0" server --data one --no-worker --no-tokens --tls --listen 0.0.0.0:8780 \
    --advertise 192.0.2.1:8780 > printed 2> log &
until grep -q listening printed; do kill -0 $! && sleep 0.05 || exit 1; done
until "$0" ls > /dev/null 2>&1; do kill -0 $! && sleep 0.05 || exit 1; done
cat printed
for line in "ls --address http://192.0.2.1:8780" "cluster health" \
    "cluster health --ca-cert one/ca.pem"; do
    "$0" $line
    echo "$line: $?"
done
"#;

#[test]
fn off_loopback_plain_http_is_refused_and_local_commands_switch_to_https() {
    let user = User::new();
    // The server ends with the PID namespace.
    let private = ["--map-root-user", "--net", "--pid", "--fork", "--kill-child"];
    let tried = user.program("unshare").args(private).args(["ip", "link"]).output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        missing::<()>("unshare with network namespaces and ip");
        return skipped();
    }
    let mut command = user.program("unshare");
    command.args(private).args(["sh", "-c", OFF_LOOPBACK, env!("CARGO_BIN_EXE_quorate")]);
    let ran = Running::of(command.env_remove("QUORATE_ADDR").current_dir(user.home.path())).ends();
    ran.exits(0)
        .prints("listening on https://192.0.2.1:8780")
        .prints("http://192.0.2.1:8780: 1")
        .prints_stderr("use https://")
        .prints("cluster health: 9")
        .prints_stderr("cannot reach https://192.0.2.1:8780")
        .prints("one/ca.pem: 0");
}

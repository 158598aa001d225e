//! TLS connections to servers with certificates from a private CA.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use quorate_raft::codec::tls_provider;
use quorate_test_support::skip::missing;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::http::run_child;
use crate::site::{Site, ok};
use crate::user::{Ran, Server, User, until};

/// A file with a test-only certificate or key. The certificates are valid for a hundred years.
pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kinds/tls").join(name)
}

/// Starts an HTTPS server that responds with `hello`, and may require a client certificate.
pub(crate) fn start(requires_client_cert: bool) -> SocketAddr {
    serve([file("cert.pem"), file("key.pem")], requires_client_cert, None)
}

/// Starts a TLS server with this certificate and key. With `mail`, it is an SMTP server with
/// STARTTLS that sends each session's transcript to that channel.
fn serve(
    [certificate, key]: [PathBuf; 2],
    requires_client_cert: bool,
    mail: Option<Sender<String>>,
) -> SocketAddr {
    let certificate = CertificateDer::from_pem_file(certificate).unwrap();
    let key = PrivateKeyDer::from_pem_file(key).unwrap();
    let provider = Arc::new(tls_provider());
    let client = CertificateDer::from_pem_file(file("client.pem")).unwrap();
    let mut known = RootCertStore::empty();
    known.add(client).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(known), Arc::clone(&provider));
    let verifier = verifier.build().unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(if requires_client_cert {
            verifier
        } else {
            WebPkiClientVerifier::no_client_auth()
        })
        .with_single_cert(vec![certificate], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        runtime.block_on(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                if mail.is_some() {
                    greet(&mut stream).await;
                }
                // A client that rejects the certificate disconnects.
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                if let Some(mail) = &mail {
                    drop(mail.send(take_mail(stream).await));
                    continue;
                }
                let mut request = [0; 4096];
                drop(stream.read(&mut request).await);
                let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
                drop(stream.write_all(reply).await);
                drop(stream.shutdown().await);
            }
        });
    });
    address
}

/// Runs the SMTP dialogue up to STARTTLS.
async fn greet(stream: &mut TcpStream) {
    drop(stream.write_all(b"220 hello\r\n").await);
    for reply in ["250-come\r\n250 STARTTLS\r\n", "220 go on\r\n"] {
        drop(stream.read(&mut [0; 64]).await);
        drop(stream.write_all(reply.as_bytes()).await);
    }
}

/// Accepts a login and a message, and returns everything that the client sent.
async fn take_mail(stream: impl AsyncRead + AsyncWrite + Unpin) -> String {
    let (mut stream, mut transcript, mut is_body) = (BufReader::new(stream), String::new(), false);
    loop {
        let begin = transcript.len();
        if !matches!(stream.read_line(&mut transcript).await, Ok(1..)) {
            return transcript;
        }
        let reply = match transcript[begin..].split([' ', '\r']).next().unwrap_or_default() {
            "." => "250 taken",
            _ if is_body => continue,
            "EHLO" => "250-come\r\n250 AUTH PLAIN",
            "AUTH" => "235 welcome",
            "DATA" => "354 go on",
            _ => "250 fine",
        };
        is_body = reply.starts_with("354");
        drop(stream.write_all(format!("{reply}\r\n").as_bytes()).await);
        drop(stream.flush().await);
    }
}

#[test]
fn email_is_sent_over_tls_with_credentials() {
    let mut user = User::new();
    let (mail, mails) = mpsc::channel();
    let port = serve([file("cert.pem"), file("key.pem")], false, Some(mail)).port();
    let ca = file("ca.pem").display().to_string();
    let _server = Server::start_in(&mut user, &[], &[("SSL_CERT_FILE", &ca)]);
    let line = "quorate channel set post email from=a@example.com to=b@example.com";
    let line = format!("{line} user=ann password=secret server=localhost:{port}");
    user.run(&line).exits(0);
    user.run("quorate channel test post").exits(0);
    // A connection that only checks the certificate has an empty transcript.
    let mut transcript = std::iter::from_fn(|| mails.recv_timeout(Duration::from_secs(30)).ok());
    let transcript = transcript.find(|transcript| !transcript.is_empty()).unwrap();
    // The user name and password in base64, each preceded by a NUL byte.
    for expected in ["AUTH PLAIN AGFubgBzZWNyZXQ=", "RCPT TO:<b@example.com>", "Subject: [quorate]"]
    {
        assert!(transcript.contains(expected), "{expected}: {transcript}");
    }
}

fn run_http(user: &User, host: &str, tls: &Value) -> Ran {
    let http = json!({"url": format!("https://{host}/"), "tls": tls});
    let file = json!({"name": "tls", "tasks": [{"id": "ask", "http": http,
        "outputs": {"said": "${{ response.text }}"}}],
        "outputs": {"said": "${{ tasks.ask.outputs.said }}"}});
    let path = user.file("tls.json", &file.to_string());
    user.run(&format!("quorate run {path}"))
}

#[test]
fn client_certificate_is_presented_when_required() {
    let (user, host) = (User::new(), format!("localhost:{}", start(true).port()));
    let own =
        json!({"ca": file("ca.pem"), "cert": file("client.pem"), "key": file("client-key.pem")});
    run_http(&user, &host, &own).exits(0).prints("said=hello");
    run_http(&user, &host, &json!({"ca": file("ca.pem")})).exits(3);
    let other = json!({"ca": file("ca.pem"), "cert": file("cert.pem"), "key": "/nowhere.pem"});
    run_http(&user, &host, &other).exits(3).prints("could not load /nowhere.pem");
}

#[test]
fn server_certificate_is_verified() {
    let (user, port) = (User::new(), start(false).port());
    let ask = |host: &str, tls: &Value| run_http(&user, &format!("{host}:{port}"), tls);
    let ca = json!({ "ca": file("ca.pem") });
    ask("localhost", &ca).exits(0).prints("said=hello");
    ask("127.0.0.1", &ca).exits(3).prints("TLS");
    let refused = format!("TLS handshake with https://localhost:{port} failed");
    ask("localhost", &json!({})).exits(3).prints(&refused);
    ask("127.0.0.1", &json!({"verify": false})).exits(0).prints("said=hello");
    ask("localhost", &json!({"ca": "/nowhere.pem"})).exits(3).prints("/nowhere.pem");
}

#[test]
fn pem_files_may_have_a_byte_order_mark_and_windows_line_ends() {
    let user = User::new();
    let saved = |name: &str| {
        let text = std::fs::read_to_string(file(name)).unwrap();
        user.file(name, &format!("\u{feff}{}", text.replace('\n', "\r\n")))
    };
    let url = format!("https://localhost:{}/", start(true).port());
    let tls =
        json!({"ca": saved("ca.pem"), "cert": saved("client.pem"), "key": saved("client-key.pem")});
    run_child(&user, &json!({"url": url, "tls": tls})).exits(0);
    run_child(&user, &json!({"url": url, "tls": {"ca": file("key.pem")}}))
        .exits(1)
        .prints_stderr("key.pem: the file has no line -----BEGIN CERTIFICATE-----");
}

/// Creates self-signed certificates in the usual way, which marks them as CAs.
const SELF_SIGNED: &str = "
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=localhost'
$new -keyout plain.key -out plain.pem && $new -keyout twin.key -out twin.pem &&
$new -addext subjectAltName=IP:127.0.0.1 -keyout named.key -out named.pem";

#[test]
fn self_signed_certificate_is_trusted_only_as_given_and_for_its_name() {
    let user = User::new();
    let own = |name: &str, extension: &str| user.home.path().join(name).with_extension(extension);
    let mut make = Command::new("sh");
    make.args(["-c", SELF_SIGNED]).current_dir(user.home.path());
    if !make.stderr(Stdio::null()).status().is_ok_and(|made| made.success()) {
        return missing("openssl").unwrap_or_default();
    }
    let ask = |host: &str, served: &str, trusted: &str| {
        let port = serve([own(served, "pem"), own(served, "key")], false, None).port();
        let tls = json!({"ca": own(trusted, "pem")});
        run_child(&user, &json!({"url": format!("https://{host}:{port}/"), "tls": tls}))
    };
    ask("localhost", "plain", "plain").exits(0);
    ask("127.0.0.1", "named", "named").exits(0);
    ask("127.0.0.1", "plain", "plain").exits(75).prints_stderr("not valid for name");
    // Alternative names replace the common name.
    ask("localhost", "named", "named").exits(75).prints_stderr("not valid for name");
    ask("localhost", "twin", "plain").exits(75).prints_stderr("set `tls.ca`");
}

/// Creates a CA and a certificate for `localhost` that expires in a week.
const SHORT_LIVED: &str = "
new='openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes'
$new -x509 -subj /CN=anybody -keyout ca-key.pem -out ca.pem &&
$new -subj /CN=localhost -keyout key.pem -out csr.pem &&
echo subjectAltName=DNS:localhost > names &&
openssl x509 -req -in csr.pem -CA ca.pem -CAkey ca-key.pem -set_serial 1 -days 7 -extfile names \\
    -out cert.pem";

#[test]
fn expiring_channel_certificate_raises_an_alert() {
    let mut user = User::new();
    let own = |name: &str| user.home.path().join(name);
    let mut make = Command::new("sh");
    make.args(["-c", SHORT_LIVED]).current_dir(user.home.path());
    match make.stderr(Stdio::null()).status() {
        Ok(made) if made.success() => {}
        _ => return missing("openssl").unwrap_or_default(),
    }
    let [web, post] = [None, Some(mpsc::channel().0)]
        .map(|mail| serve([own("cert.pem"), own("key.pem")], false, mail).port());
    let ca = own("ca.pem").display().to_string();
    let _server = Server::start_in(&mut user, &[], &[("SSL_CERT_FILE", &ca)]);
    let site = Site::start(|_| ok(""));
    let url = site.url("/");
    for line in [
        format!("told webhook url={url} --when certificate --every 0s"),
        format!("web webhook url=https://localhost:{web}/ --when failure"),
        format!(
            "post email server=localhost:{post} from=a@example.com to=b@example.com --when failure"
        ),
    ] {
        user.run(&format!("quorate channel set {line}")).exits(0);
    }
    for channel in ["web", "post"] {
        until("the alert arrives", || {
            let arrived = site.requests().iter().any(|request| {
                request.body.contains("certificate that expires soon")
                    && request
                        .body
                        .contains(&format!("certificate of channel {channel} expires at "))
            });
            arrived.then_some(())
        });
    }
}

//! Email delivery over SMTP.

use std::collections::BTreeMap;
use std::io;

use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use quorate_api::channel::AlertPayload;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::TIMEOUT;
use crate::http::{Network, resolve_host};

/// The TLS mode of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TlsMode {
    /// TLS from the first byte.
    Tls,
    /// An upgrade to TLS after the greeting.
    StartTls,
    /// No encryption.
    None,
}

impl TlsMode {
    fn named(text: Option<&String>) -> Result<Self, String> {
        match text.map(String::as_str) {
            None | Some("starttls") => Ok(Self::StartTls),
            Some("tls") => Ok(Self::Tls),
            Some("none") => Ok(Self::None),
            Some(other) => {
                Err(format!("invalid tls option {other:?}; expected starttls, tls or none"))
            }
        }
    }

    /// Returns the standard port for this mode.
    fn port(self) -> u16 {
        match self {
            Self::Tls => 465,
            Self::StartTls => 587,
            Self::None => 25,
        }
    }
}

/// An SMTP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Server<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
    pub(super) guard: TlsMode,
}

impl<'a> Server<'a> {
    /// Parses the server from a channel's options.
    ///
    /// # Errors
    ///
    /// Fails if the TLS mode or the port is invalid.
    pub(super) fn of(options: &'a BTreeMap<String, String>) -> Result<Self, String> {
        let guard = TlsMode::named(options.get("tls"))?;
        let server = options.get("server").map_or("", String::as_str);
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) => {
                (host, port.parse().map_err(|_| format!("invalid port in {server}"))?)
            }
            None => (server, guard.port()),
        };
        Ok(Self { host, port, guard })
    }
}

/// Performs the STARTTLS exchange, up to the TLS handshake.
///
/// # Errors
///
/// Fails if the server refuses it.
pub(super) async fn start_tls(stream: &mut TcpStream) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    for command in ["", "EHLO quorate\r\n", "STARTTLS\r\n"] {
        stream.write_all(command.as_bytes()).await?;
        let mut line = String::new();
        // In a multi-line reply, every line but the last has a dash after the status code.
        while line.as_bytes().get(3) != Some(&b' ') {
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if !line.starts_with('2') {
            return Err(io::Error::other(line));
        }
    }
    Ok(())
}

/// Sends an alert as an email.
///
/// # Errors
///
/// Fails if the server does not accept it.
pub(super) async fn send(
    allowed: &[Network],
    options: &BTreeMap<String, String>,
    payload: &AlertPayload,
) -> Result<(), String> {
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    let Server { host, port, guard } = Server::of(options)?;
    let mail = compose(option("from"), option("to"), payload)?;
    let addresses = resolve_host(allowed, host, port).await.map_err(|e| e.message().to_owned())?;
    let first = addresses.first().ok_or_else(|| format!("no address found for {host}"))?;
    let parameters = || TlsParameters::new(host.to_owned()).map_err(|error| error.to_string());
    let tls = match guard {
        TlsMode::Tls => Tls::Wrapper(parameters()?),
        TlsMode::StartTls => Tls::Required(parameters()?),
        TlsMode::None => Tls::None,
    };
    // Connect to the address that passed the egress check. The certificate is still verified
    // against the host name.
    let transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(first.ip().to_string());
    let mut transport = transport.port(port).timeout(Some(TIMEOUT)).tls(tls);
    if let Some(user) = options.get("user") {
        transport =
            transport.credentials(Credentials::new(user.clone(), option("password").to_owned()));
    }
    let sent = transport.build::<Tokio1Executor>().send(mail).await;
    sent.map(drop).map_err(|error| format!("{host}: {error}"))
}

fn compose(from: &str, to: &str, payload: &AlertPayload) -> Result<Message, String> {
    let address = |text: &str| {
        let read = text.trim().parse::<Mailbox>();
        read.map_err(|error| format!("invalid email address {text:?}: {error}"))
    };
    let mut mail = Message::builder()
        .from(address(from)?)
        // The id is stable across retries, so that recipients can drop duplicates.
        .message_id(Some(format!("<{}@quorate>", payload.key())))
        .subject(format!("[quorate] {}", payload.title()))
        .header(ContentType::TEXT_PLAIN);
    for one in to.split(',') {
        mail = mail.to(address(one)?);
    }
    mail.body(payload.text().to_owned()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_model::{AlertKind, Notification, Subject, UnixMs};
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::LOOPBACK;

    /// A mock SMTP server that accepts one message or rejects its recipients. Returns all it
    /// received.
    async fn mock_server(listener: TcpListener, is_open: bool) -> String {
        let (stream, _) = listener.accept().await.unwrap();
        let (reader, mut writer) = stream.into_split();
        let (mut lines, mut received, mut is_body) =
            (BufReader::new(reader).lines(), String::new(), false);
        writer.write_all(b"220 hello\r\n").await.unwrap();
        while let Some(line) = lines.next_line().await.unwrap() {
            received.push_str(&line);
            received.push('\n');
            let answer = match line.split([' ', ':']).next().unwrap_or_default() {
                "." => "250 taken",
                _ if is_body => continue,
                "DATA" => "354 go on",
                "RCPT" if !is_open => "550 nobody of that name",
                "QUIT" => break,
                _ => "250 fine",
            };
            is_body = answer.starts_with("354");
            writer.write_all(format!("{answer}\r\n").as_bytes()).await.unwrap();
        }
        received
    }

    async fn mail(is_open: bool) -> (Result<(), String>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap().to_string();
        let options = [
            ("server", server.as_str()),
            ("from", "Quorate <quorate@example.com>"),
            ("to", "ann@example.com, bob@example.com"),
            ("tls", "none"),
        ];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let detail = "\u{e4}rger\r\nBcc: eve@example.com".to_owned();
        let notice =
            Notification { kind: AlertKind::Disk, at: UnixMs(0), about: Subject::Node(1), detail };
        let payload = AlertPayload::new("c-m7", "c", "http://x", &[notice], 1);
        tokio::join!(send(&LOOPBACK, &options, &payload), mock_server(listener, is_open))
    }

    #[tokio::test]
    async fn sends_email_and_reports_a_rejection() {
        let (sent, received) = mail(true).await;
        assert_eq!(sent, Ok(()));
        for line in
            ["RCPT TO:<ann@example.com>", "RCPT TO:<bob@example.com>", "Message-ID: <c-m7@quorate>"]
        {
            assert!(received.contains(line), "{line}: {received}");
        }
        let (head, _) = received.split_once("\n\n").unwrap();
        assert!(!head.contains("\nBcc"), "alert text must not inject a header: {received}");
        let (sent, _) = mail(false).await;
        assert!(sent.unwrap_err().contains("nobody of that name"));
    }
}

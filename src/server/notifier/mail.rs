//! Email delivery over SMTP.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use lettre::message::header::{self, ContentType};
use lettre::message::{Mailbox, Mailboxes};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::{Address, Message};
use quorate_api::channel::{AlertPayload, Retry};
use quorate_runtime::http::{Network, resolve_host};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Part, Progress, SendError, TIMEOUT};

/// How long an address may take to accept a connection, if there is another address to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an address may take to greet and set up TLS, if there is another address to try.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the reply to `QUIT`, which no longer affects the delivery.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The tries for a deferred recipient when others have the message. They take about eight minutes,
/// which outlasts greylisting. Later messages wait for that long.
const DEFERRED: Retry = Retry::Tries(10);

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
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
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

/// Sends an alert as an email to the recipients that are not finished, and returns a part for each.
///
/// # Errors
///
/// Fails if the message reached nobody for a reason that concerns all recipients.
pub(super) async fn send(
    allowed: &[Network],
    options: &BTreeMap<String, String>,
    payload: &AlertPayload,
    progress: &Progress,
) -> Result<Vec<Part>, SendError> {
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    let server = Server::of(options).map_err(SendError::outage)?;
    let from = mailbox(option("from")).map_err(SendError::outage)?;
    let part = |recipient: &dyn std::fmt::Display| format!("{} {recipient}", payload.key());
    let (mut to, mut parts) = (Vec::new(), Vec::new());
    for text in split_addresses(option("to")) {
        match mailbox(text) {
            Ok(one) => to.push(one),
            Err(reason) => parts.push((part(&text), Err(SendError::new(reason, Retry::NEVER)))),
        }
    }
    if to.is_empty() {
        let reason = mailbox(option("to")).err().unwrap_or_default();
        return Err(SendError::outage(reason));
    }
    parts.retain(|(name, _)| !progress.is_finished(name));
    let pending = to.iter().map(|one| &one.email).filter(|one| !progress.is_finished(&part(one)));
    let pending: Vec<&Address> = pending.collect();
    if pending.is_empty() {
        return Ok(parts);
    }
    let mail =
        compose(&from, &to, payload).map_err(|reason| SendError::new(reason, Retry::NEVER))?;
    let addresses = resolve_host(allowed, server.name(), server.port).await;
    let addresses = addresses.map_err(|failure| SendError::outage(failure.message()))?;
    let mut session = Session::open(server, &addresses).await?;
    if let Some(user) = options.get("user") {
        session.log_in(Credentials::new(user.clone(), option("password").to_owned())).await?;
    }
    let results = session.send(&from.email, &pending, &mail.formatted()).await;
    drop(timeout(QUIT_TIMEOUT, session.connection.abort()).await);
    let mut results = results?;
    if pending.len() < to.len() || results.iter().any(Result::is_ok) {
        let errors = results.iter_mut().filter_map(|result| result.as_mut().err());
        errors.filter(|error| error.retry != Retry::NEVER).for_each(|error| error.retry = DEFERRED);
    }
    parts.extend(pending.iter().map(|one| part(one)).zip(results));
    Ok(parts)
}

/// A connection to an SMTP server.
struct Session<'a> {
    host: &'a str,
    connection: AsyncSmtpConnection,
}

impl<'a> Session<'a> {
    /// Connects to the first of the server's addresses that works.
    async fn open(server: Server<'a>, addresses: &[SocketAddr]) -> Result<Self, SendError> {
        let (host, mut reason) = (server.host, "no address found".to_owned());
        for (position, &address) in addresses.iter().enumerate() {
            let is_last = position + 1 == addresses.len();
            let (connect, greet) =
                if is_last { (TIMEOUT, TIMEOUT) } else { (CONNECT_TIMEOUT, GREETING_TIMEOUT) };
            match timeout(greet, Box::pin(server.connect(address, connect))).await {
                Ok(Ok(connection)) => return Ok(Self { host, connection }),
                Ok(Err(error)) => reason = error.to_string(),
                Err(_) => reason = format!("no greeting within {greet:?}"),
            }
        }
        Err(SendError::outage(format!("{host}: {reason}")))
    }

    async fn log_in(&mut self, credentials: Credentials) -> Result<(), SendError> {
        let reply = self.connection.auth(DEFAULT_MECHANISMS, &credentials).await;
        reply.map(drop).map_err(|error| self.error(&error, Retry::FOR_A_DAY))
    }

    /// Sends a message to the recipients that the server accepts. Returns a result for each.
    async fn send(
        &mut self,
        from: &Address,
        to: &[&Address],
        message: &[u8],
    ) -> Result<Vec<Result<(), SendError>>, SendError> {
        let offers = |extension| self.connection.server_info().supports_feature(extension);
        let mut parameters = Vec::new();
        if !message.is_ascii() {
            parameters
                .extend(offers(Extension::SmtpUtfEight).then_some(MailParameter::SmtpUtfEight));
            let body = MailParameter::Body(MailBodyParameter::EightBitMime);
            parameters.extend(offers(Extension::EightBitMime).then_some(body));
        }
        let reply = self.connection.command(Mail::new(Some(from.clone()), parameters)).await;
        reply.map_err(|error| self.error(&error, Retry::FOR_A_DAY))?;
        let mut results = Vec::new();
        for &recipient in to {
            results.push(
                match self.connection.command(Rcpt::new(recipient.clone(), vec![])).await {
                    Ok(_) => Ok(()),
                    Err(error) if error.status().is_none() => {
                        return Err(self.error(&error, Retry::Forever));
                    }
                    Err(error) => {
                        let SendError { reason, retry, .. } = self.error(&error, Retry::NEVER);
                        Err(SendError::new(format!("recipient {recipient}: {reason}"), retry))
                    }
                },
            );
        }
        if results.iter().any(Result::is_ok) {
            let reply = self.connection.command(Data).await;
            reply.map_err(|error| self.error(&error, Retry::NEVER))?;
            let reply = self.connection.message(message).await;
            reply.map_err(|error| self.error(&error, Retry::NEVER))?;
        }
        Ok(results)
    }

    /// Classifies the error of a command. `permanent` applies to a 5xx reply.
    fn error(&self, error: &Error, permanent: Retry) -> SendError {
        let retry = match error.status().map(u16::from) {
            // 421 closes the connection.
            None | Some(421) => Retry::Forever,
            // 530 asks for a login or TLS, so it says nothing about the message.
            Some(..500 | 530) => Retry::FOR_A_DAY,
            Some(_) => permanent,
        };
        SendError::new(format!("{}: {error}", self.host), retry)
    }
}

impl Server<'_> {
    /// Returns the host, without the brackets of an IPv6 address.
    fn name(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Connects to an address that passed the egress check. The certificate is still verified
    /// against the host name.
    async fn connect(
        self,
        address: SocketAddr,
        limit: Duration,
    ) -> Result<AsyncSmtpConnection, Error> {
        let parameters = || TlsParameters::new(self.name().to_owned());
        let wrapper = (self.guard == TlsMode::Tls).then(parameters).transpose()?;
        let client = ClientId::default();
        let connect =
            AsyncSmtpConnection::connect_tokio1(address, Some(limit), &client, wrapper, None);
        let mut connection = connect.await?;
        if self.guard == TlsMode::StartTls {
            connection.starttls(parameters()?, &client).await?;
        }
        Ok(connection)
    }
}

/// Splits a list of addresses at the commas and semicolons outside quotes.
fn split_addresses(list: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = move |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        !is_quoted && matches!(letter, ',' | ';')
    };
    list.split(is_separator).map(str::trim).filter(|text| !text.is_empty())
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    let text = text.trim();
    let parsed = text.parse().ok().filter(|_| !text.contains(char::is_control));
    parsed.ok_or_else(|| {
        format!("invalid email address {text:?}; write it like \"Doe, Ann\" <ann@example.com>")
    })
}

fn compose(from: &Mailbox, to: &[Mailbox], payload: &AlertPayload) -> Result<Message, String> {
    let subject = payload.title().split_whitespace().collect::<Vec<_>>().join(" ");
    let mail = Message::builder()
        .from(from.clone())
        .header(header::To::from(to.iter().cloned().collect::<Mailboxes>()))
        // The id is stable across retries, so that recipients can drop duplicates.
        .message_id(Some(format!("<{}@quorate>", payload.key())))
        .subject(format!("[quorate] {subject}"))
        .header(header::MIME_VERSION_1_0)
        .header(ContentType::TEXT_PLAIN);
    mail.body(payload.text().to_owned()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_model::{AlertKind, Notification, Subject, UnixMs};
    use quorate_runtime::http::LOOPBACK;
    use tokio::net::TcpListener;

    use super::*;
    use crate::notifier::Outcome;

    /// Serves one SMTP session. A line that contains the first text of a pair in `replies` gets the
    /// second as its reply. Returns all that the server received.
    async fn mock_server(listener: &TcpListener, replies: &[(&str, &str)]) -> String {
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
                "EHLO" => "250-hello\r\n250 AUTH PLAIN",
                "DATA" => "354 go on",
                "QUIT" => break,
                _ => "250 fine",
            };
            let special = replies.iter().find(|(text, _)| line.contains(text));
            let answer = special.map_or(answer, |(_, reply)| reply);
            is_body = answer.starts_with("354");
            writer.write_all(format!("{answer}\r\n").as_bytes()).await.unwrap();
        }
        received
    }

    /// Makes one delivery attempt.
    async fn mail(
        to: &str,
        replies: &[(&str, &str)],
        progress: &mut Progress,
    ) -> (Outcome, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap().to_string();
        let options = [
            ("server", server.as_str()),
            ("from", "\"Quorate, Inc.\" <quorate@example.com>"),
            ("to", to),
            ("tls", "none"),
            ("user", "u"),
            ("password", "p"),
        ];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let detail = "\u{e4}rger\r\nBcc: eve@example.com".to_owned();
        let notice = Notification::new(AlertKind::Disk, UnixMs(0), Subject::Node(1), detail);
        let payload = AlertPayload::new("c-m7", "c", "http://x", &[notice], 1);
        let (sent, received) = tokio::join!(
            send(&LOOPBACK, &options, &payload, progress),
            mock_server(&listener, replies)
        );
        for part in sent.unwrap_or_else(|error| vec![("c-m7".to_owned(), Err(error))]) {
            progress.record(part);
        }
        (progress.end_attempt(), received)
    }

    #[tokio::test]
    async fn sends_a_mime_message_to_named_recipients() {
        let to = r#""Doe, Ann" <ann@example.com>, "B \"o,b" <bob@example.com>; cy@example.com,"#;
        let (outcome, received) = mail(to, &[], &mut Progress::default()).await;
        assert_eq!(outcome, Outcome::Delivered);
        let (head, _) = received.split_once("\n\n").unwrap();
        for line in [
            "AUTH PLAIN AHUAcA==",
            "MAIL FROM:<quorate@example.com>",
            "RCPT TO:<ann@example.com>",
            "RCPT TO:<bob@example.com>",
            "RCPT TO:<cy@example.com>",
            "Message-ID: <c-m7@quorate>",
            "MIME-Version: 1.0",
        ] {
            assert!(head.lines().any(|sent| sent == line), "{line}: {received}");
        }
        assert!(!head.contains("\nBcc"), "alert text must not inject a header: {received}");
    }

    #[tokio::test]
    async fn refused_recipient_is_dropped_and_only_a_deferred_one_is_retried() {
        let (to, mut progress) = ("ann@x, gone@x, grey@x", Progress::default());
        let replies = [("<gone@", "550 nobody of that name"), ("<grey@", "451 try later")];
        let (outcome, received) = mail(to, &replies, &mut progress).await;
        assert!(
            matches!(&outcome, Outcome::Failed { reason, .. } if reason.contains("grey@x")),
            "{outcome:?}"
        );
        assert!(received.contains("\n.\n"), "ann gets the message: {received}");

        let (outcome, received) = mail(to, &[], &mut progress).await;
        let Outcome::Dropped { reason } = outcome else { panic!("{outcome:?}") };
        assert!(reason.contains("gone@x") && reason.contains("nobody of that name"), "{reason}");
        let recipients: Vec<_> = received.lines().filter(|line| line.starts_with("RCPT")).collect();
        assert_eq!(recipients, ["RCPT TO:<grey@x>"]);
    }

    #[tokio::test]
    async fn rejected_message_is_dropped_but_a_wrong_setting_keeps_it() {
        for (to, reply, is_dropped) in [
            ("ann@x", ("RCPT", "550 unknown"), true),
            ("ann@x", ("DATA", "554 spam"), true),
            ("ann@x, not an address", ("NOOP", ""), true),
            ("ann@x", ("DATA", "451 later"), false),
            ("ann@x", ("AUTH", "535 wrong password"), false),
            ("ann@x", ("MAIL", "553 not your address"), false),
            ("ann@x", ("RCPT", "530 log in first"), false),
        ] {
            let (outcome, _) = mail(to, &[reply], &mut Progress::default()).await;
            assert_ne!(outcome, Outcome::Delivered, "{reply:?}");
            assert_eq!(matches!(outcome, Outcome::Dropped { .. }), is_dropped, "{outcome:?}");
        }
    }

    #[tokio::test]
    async fn tries_every_address_of_the_server() {
        // A socket that is bound but does not listen refuses connections.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses =
            [closed.local_addr(), busy.local_addr(), good.local_addr()].map(Result::unwrap);
        let server = Server { host: "mail.example.com", port: 25, guard: TlsMode::None };
        let refuse =
            async { busy.accept().await.unwrap().0.write_all(b"421 busy\r\n").await.unwrap() };
        let open = async { Session::open(server, &addresses).await.map(drop).unwrap() };
        let (.., received) = tokio::join!(open, refuse, mock_server(&good, &[]));
        assert!(received.starts_with("EHLO"), "{received}");
    }

    #[test]
    fn server_may_be_an_ipv6_address() {
        for (text, port) in [("[::1]:2525", 2525), ("[::1]", 587)] {
            let options = [("server".to_owned(), text.to_owned())].into();
            let server = Server::of(&options).unwrap();
            assert_eq!((server.name(), server.port), ("::1", port));
        }
    }
}

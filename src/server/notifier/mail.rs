//! Email delivery over SMTP.

use std::collections::BTreeMap;
use std::io;

use lettre::message::header::{self, ContentType};
use lettre::message::{Mailbox, Mailboxes};
use lettre::{Address, Message};
use quorate_api::channel::{AlertPayload, Retry};
use quorate_runtime::http::{Network, Proxies};
use quorate_runtime::mail::{Fault, Server, Session};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{Part, Progress, SendError};

/// The tries for a deferred recipient when others have the message. They take about eight minutes,
/// which outlasts greylisting. Later messages wait for that long.
const DEFERRED: Retry = Retry::Tries(10);

/// Reads the server from a channel's options.
///
/// # Errors
///
/// Fails if an option is invalid.
pub(super) fn server(options: &BTreeMap<String, String>) -> Result<Server, String> {
    let (mut server, option) =
        (Server::default(), |name: &str| options.get(name).cloned().unwrap_or_default());
    let address = option("server");
    let mut host = address.as_str();
    if let Some((name, port)) = address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        host = name;
        server.port = Some(port.parse().map_err(|_| format!("invalid port in {address}"))?);
    }
    host.trim_matches(['[', ']']).clone_into(&mut server.host);
    (server.user, server.password) = (option("user"), option("password"));
    for (name, value) in ["tls", "auth", "hello"].iter().filter_map(|it| options.get_key_value(*it))
    {
        server.set(name, value)?;
    }
    Ok(server)
}

/// Performs the STARTTLS exchange, up to the TLS handshake.
///
/// # Errors
///
/// Fails if the server refuses it.
pub(super) async fn start_tls(stream: &mut TcpStream, hello: &str) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    for command in ["", &format!("EHLO {hello}\r\n"), "STARTTLS\r\n"] {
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
    let server = server(options).map_err(SendError::outage)?;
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
    let session = server.open(&from.email, allowed, &Proxies::of_node()).await;
    let mut session = session.map_err(|fault| error(&server, &fault, Retry::FOR_A_DAY))?;
    let results = transact(&server, &mut session, &from.email, &pending, &mail.formatted()).await;
    session.close().await;
    let mut results = results?;
    if pending.len() < to.len() || results.iter().any(Result::is_ok) {
        let errors = results.iter_mut().filter_map(|result| result.as_mut().err());
        errors.filter(|error| error.retry != Retry::NEVER).for_each(|error| error.retry = DEFERRED);
    }
    parts.extend(pending.iter().map(|one| part(one)).zip(results));
    Ok(parts)
}

/// Sends a message to the recipients that the server accepts. Returns a result for each.
async fn transact(
    server: &Server,
    session: &mut Session,
    from: &Address,
    to: &[&Address],
    message: &[u8],
) -> Result<Vec<Result<(), SendError>>, SendError> {
    let refused = |fault: Fault| error(server, &fault, Retry::NEVER);
    let accepted = session.sender(from, message.is_ascii()).await;
    accepted.map_err(|fault| error(server, &fault, Retry::FOR_A_DAY))?;
    let mut results = Vec::new();
    for recipient in to {
        match session.recipient(recipient).await {
            Err(fault) if fault.status.is_none() => return Err(refused(fault)),
            result => results.push(result.map_err(refused)),
        }
    }
    if results.iter().any(Result::is_ok) {
        session.announce().await.map_err(refused)?;
        session.message(message).await.map_err(refused)?;
    }
    Ok(results)
}

/// Classifies a fault. `permanent` applies to a 5xx reply.
fn error(server: &Server, fault: &Fault, permanent: Retry) -> SendError {
    let retry = match fault.status {
        // 421 closes the connection.
        None | Some(421) => Retry::Forever,
        // 530 asks for a login or TLS, so it says nothing about the message.
        Some(..500 | 530) => Retry::FOR_A_DAY,
        Some(_) => permanent,
    };
    SendError::new(format!("{} {}", server.host, fault.text), retry)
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
            ("hello", "alerts.test"),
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
            "EHLO alerts.test",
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

    #[test]
    fn server_may_be_an_ipv6_address() {
        for (text, port) in [("[::1]:2525", 2525), ("[::1]", 587)] {
            let options = [("server".to_owned(), text.to_owned())].into();
            let server = server(&options).unwrap();
            assert_eq!((server.host.as_str(), server.port()), ("::1", port));
        }
    }
}

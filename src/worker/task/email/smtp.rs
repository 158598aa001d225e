//! Hands a message to the SMTP server of the task's connection.

use std::collections::BTreeSet;

use lettre::{Address, Message};
use quorate_runtime::http::{EVERYWHERE, Proxies};
use quorate_runtime::mail::{self, Fault, Session, Tls};
use quorate_runtime::task::{Failure, log_line};
use quorate_spec::connection::{VARIABLE_PREFIX, decode};
use url::Url;

pub(super) struct Server {
    smtp: mail::Server,
    from: Option<String>,
}

impl Server {
    pub(super) fn of_connection() -> Result<Self, String> {
        let part = |name| std::env::var(format!("{VARIABLE_PREFIX}_{name}")).unwrap_or_default();
        let url = Url::parse(&part("URL")).ok().filter(Url::has_host);
        let url = url.filter(|url| matches!(url.scheme(), "smtp" | "smtps"));
        let url =
            url.ok_or("the connection must have a URL such as smtp://HOST or smtps://HOST")?;
        let (mut smtp, mut from) = (mail::Server::default(), None);
        (smtp.host, smtp.port) = (part("HOST"), url.port());
        (smtp.user, smtp.password) = (part("USER"), part("PASSWORD"));
        smtp.tls = if url.scheme() == "smtps" { Tls::Implicit } else { Tls::Upgrade };
        // A form decoder would turn the `+` of an address into a space.
        for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("from", address) => from = Some(decode(address)?),
                (option, value) => smtp
                    .set(option, &decode(value)?)
                    .map_err(|why| format!("the connection's URL has an {why}, or from=ADDRESS"))?,
            }
        }
        Ok(Self { smtp, from })
    }

    /// The sender of a task that names none.
    pub(super) fn sender(&self) -> Option<&str> {
        let user = Some(self.smtp.user.as_str()).filter(|it| it.parse::<Address>().is_ok());
        self.from.as_deref().or(user)
    }

    /// Describes a failure after which the server does not have the mail.
    fn unsent(&self, fault: &Fault) -> Failure {
        let (host, port) = (&self.smtp.host, self.smtp.port());
        let message = format!("no mail was sent: {host}:{port} {}", fault.text);
        if fault.is_permanent { Failure::permanent(message) } else { Failure::transient(message) }
    }

    /// Sends the mail to all recipients or to none, so that a retry never sends a duplicate.
    pub(super) async fn send(&self, mail: &Message) -> Result<(), Failure> {
        let (bytes, to) = (mail.formatted(), BTreeSet::from_iter(mail.envelope().to()));
        let from =
            mail.envelope().from().ok_or_else(|| Failure::permanent("there is no sender"))?;
        let session = self.smtp.open(from, &EVERYWHERE, &Proxies::of_task()).await;
        let mut session = session.map_err(|it| self.unsent(&it))?;
        let sent = match address(&mut session, from, &to, &bytes).await {
            Ok(()) => self.transmit(&mut session, &bytes, to.len()).await,
            Err(fault) => Err(self.unsent(&fault)),
        };
        session.close().await;
        sent
    }

    async fn transmit(
        &self,
        session: &mut Session,
        bytes: &[u8],
        to: usize,
    ) -> Result<(), Failure> {
        log_line(format_args!("sending {} bytes; recipients: {to}", bytes.len()));
        match session.message(bytes).await {
            Ok(reply) => {
                log_line(format_args!("sent: {reply}"));
                Ok(())
            }
            Err(fault) if fault.status.is_some() => Err(self.unsent(&fault)),
            Err(fault) => Err(Failure::permanent(format!(
                "the mail may have been sent, but {} {}; check a mailbox before you retry the task",
                self.smtp.host, fault.text
            ))),
        }
    }
}

async fn address(
    session: &mut Session,
    from: &Address,
    to: &BTreeSet<&Address>,
    bytes: &[u8],
) -> Result<(), Fault> {
    let is_ascii = bytes.is_ascii() && to.iter().all(|it| it.to_string().is_ascii());
    session.sender(from, is_ascii).await?;
    for recipient in to {
        session.recipient(recipient).await?;
    }
    session.announce().await
}

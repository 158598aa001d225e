//! Hands a message to the SMTP server of the task's connection.

use std::collections::BTreeSet;
use std::time::Duration;

use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{SmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailParameter};
use lettre::{Address, Message};
use quorate_spec::connection::{VARIABLE_PREFIX, decode};
use url::Url;

use quorate_runtime::task::{Failure, log_line};

/// How long the server may take to accept a connection or to answer a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the server may take to confirm the message, as RFC 5321 advises.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// The reply to `QUIT` no longer affects the delivery.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tls {
    Implicit,
    /// STARTTLS.
    Upgrade,
    None,
}

/// It holds a password, so it does not implement `Debug`.
pub(super) struct Server {
    host: String,
    port: u16,
    tls: Tls,
    user: String,
    password: String,
    from: Option<String>,
}

impl Server {
    pub(super) fn of_connection() -> Result<Self, String> {
        let part = |name| std::env::var(format!("{VARIABLE_PREFIX}_{name}")).unwrap_or_default();
        let url = Url::parse(&part("URL")).ok().filter(Url::has_host);
        let url = url.filter(|url| matches!(url.scheme(), "smtp" | "smtps"));
        let url =
            url.ok_or("the connection must have a URL such as smtp://HOST or smtps://HOST")?;
        let mut tls = if url.scheme() == "smtps" { Tls::Implicit } else { Tls::Upgrade };
        let mut from = None;
        // A form decoder would turn the `+` of an address into a space.
        for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("from", address) => from = Some(decode(address)?),
                ("tls", "tls") => tls = Tls::Implicit,
                ("tls", "starttls") => tls = Tls::Upgrade,
                ("tls", "none") => tls = Tls::None,
                (key, _) => {
                    return Err(format!(
                        "the connection's URL has an invalid option {key:?}; use from=ADDRESS, or \
                         tls=starttls, tls=tls or tls=none"
                    ));
                }
            }
        }
        let port = url.port().unwrap_or(match tls {
            Tls::Implicit => 465,
            Tls::Upgrade => 587,
            Tls::None => 25,
        });
        Ok(Self {
            host: part("HOST"),
            port,
            tls,
            user: part("USER"),
            password: part("PASSWORD"),
            from,
        })
    }

    /// The sender of a task that names none.
    pub(super) fn sender(&self) -> Option<&str> {
        let user = self.user.parse::<Address>().is_ok().then_some(self.user.as_str());
        self.from.as_deref().or(user)
    }

    /// Describes a failure after which the server does not have the mail.
    fn unsent(&self, step: &str, error: &Error) -> Failure {
        let Self { host, port, .. } = self;
        let message = format!("no mail was sent: {host}:{port} {step}: {error}");
        if error.is_permanent() || error.is_client() {
            Failure::permanent(message)
        } else {
            Failure::transient(message)
        }
    }

    fn connect(&self) -> Result<SmtpConnection, Failure> {
        let tls = || {
            TlsParameters::new(self.host.clone()).map_err(|it| self.unsent("cannot use TLS", &it))
        };
        let (client, address) = (ClientId::default(), (self.host.as_str(), self.port));
        let wrapper = (self.tls == Tls::Implicit).then(tls).transpose()?;
        let mut connection = SmtpConnection::connect(
            address,
            Some(COMMAND_TIMEOUT),
            &client,
            wrapper.as_ref(),
            None,
        )
        .map_err(|error| self.unsent("did not greet", &error))?;
        if self.tls == Tls::Upgrade {
            if !connection.can_starttls() {
                return Err(Failure::permanent(format!(
                    "no mail was sent: {} does not offer STARTTLS; use smtps://, or add ?tls=none \
                     to the connection's URL to send without encryption",
                    self.host
                )));
            }
            let secured = connection.starttls(&tls()?, &client);
            secured.map_err(|error| self.unsent("did not set up TLS", &error))?;
        }
        if !self.password.is_empty() {
            let credentials = Credentials::new(self.user.clone(), self.password.clone());
            let reply = connection.auth(DEFAULT_MECHANISMS, &credentials);
            reply.map_err(|error| self.unsent("refused the login", &error))?;
        }
        Ok(connection)
    }

    /// Sends the mail to all recipients or to none, so that a retry never sends a duplicate.
    pub(super) fn send(&self, mail: &Message) -> Result<(), Failure> {
        let (bytes, mut connection) = (mail.formatted(), self.connect()?);
        let sent = self.transact(&mut connection, mail, &bytes);
        drop(connection.set_timeout(Some(QUIT_TIMEOUT)));
        connection.abort();
        sent
    }

    fn transact(
        &self,
        connection: &mut SmtpConnection,
        mail: &Message,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let (from, to) = (mail.envelope().from(), BTreeSet::from_iter(mail.envelope().to()));
        let is_ascii = from.iter().chain(&to).all(|address| address.to_string().is_ascii());
        let parameters = Vec::from_iter((!is_ascii).then_some(MailParameter::SmtpUtfEight));
        let reply = connection.command(Mail::new(from.cloned(), parameters));
        reply.map_err(|error| self.unsent("refused the sender", &error))?;
        for &recipient in &to {
            let reply = connection.command(Rcpt::new(recipient.clone(), Vec::new()));
            reply.map_err(|it| self.unsent(&format!("refused the recipient {recipient}"), &it))?;
        }
        connection.command(Data).map_err(|error| self.unsent("refused the message", &error))?;
        log_line(format_args!("sending {} bytes; recipients: {}", bytes.len(), to.len()));
        drop(connection.set_timeout(Some(MESSAGE_TIMEOUT)));
        match connection.message(bytes) {
            Ok(reply) => {
                log_line(format_args!("sent: {}", reply.first_line().unwrap_or_default()));
                Ok(())
            }
            Err(error) if error.status().is_some() => {
                Err(self.unsent("refused the message", &error))
            }
            Err(error) => Err(Failure::permanent(format!(
                "the mail may have been sent, but {} did not confirm it: {error}; check a mailbox \
                 before you retry the task",
                self.host
            ))),
        }
    }
}

//! The SMTP client of alerts and of the template `email`.

mod oauth;

use std::net::SocketAddr;
use std::time::Duration;

use lettre::Address;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use tokio::time::timeout;

use crate::http::{Network, Proxies, resolve_host};

/// How long the server may take to answer a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an address may take to connect, and to greet and set up TLS, if there is another to try.
const EARLY_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(10));

/// How long the server may take to confirm the message, as RFC 5321 advises.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// The reply to `QUIT` no longer affects the delivery.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tls {
    /// From the first byte.
    Implicit,
    /// After the greeting, with STARTTLS.
    #[default]
    Upgrade,
    None,
}

/// It holds a password, so it does not implement `Debug`.
#[derive(Default)]
pub struct Server {
    /// Without the brackets of an IPv6 address.
    pub host: String,
    pub port: Option<u16>,
    pub tls: Tls,
    pub user: String,
    pub password: String,
    hello: Option<String>,
    uses_oauth: bool,
}

/// The failure of one step.
#[derive(Debug)]
pub struct Fault {
    pub text: String,
    /// The code of the server's reply, if it gave one.
    pub status: Option<u16>,
    /// Whether another try would fail in the same way.
    pub is_permanent: bool,
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        let is_permanent = error.is_permanent() || error.is_client();
        Self { text: error.to_string(), status: error.status().map(u16::from), is_permanent }
    }
}

impl Fault {
    fn new(text: impl Into<String>, is_permanent: bool) -> Self {
        Self { text: text.into(), status: None, is_permanent }
    }

    fn during(self, step: &str) -> Self {
        Self { text: format!("{step}: {}", self.text), ..self }
    }
}

async fn within<T>(
    limit: Duration,
    step: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Fault> {
    let done = timeout(limit, Box::pin(work)).await.map(|it| it.map_err(Fault::from));
    let late = |_| Err(Fault::new(format!("no reply within {limit:?}"), false));
    done.unwrap_or_else(late).map_err(|fault| fault.during(step))
}

impl Server {
    /// Takes an option of a channel, or of a connection's URL.
    pub fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        let is_name = !value.is_empty() && value.chars().all(|it| it.is_ascii_graphic());
        match (option, value) {
            ("tls", "tls") => self.tls = Tls::Implicit,
            ("tls", "starttls") => self.tls = Tls::Upgrade,
            ("tls", "none") => self.tls = Tls::None,
            ("auth", "password" | "oauth") => self.uses_oauth = value == "oauth",
            ("hello", _) if is_name => self.hello = Some(value.to_owned()),
            _ => {
                let known = "tls=starttls, tls=tls, tls=none, auth=oauth or hello=NAME";
                return Err(format!("invalid option {option:?}; use {known}"));
            }
        }
        Ok(())
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match self.tls {
            Tls::Implicit => 465,
            Tls::Upgrade => 587,
            Tls::None => 25,
        })
    }

    /// Returns the name with which this machine greets. Relays refuse those of the loopback address.
    #[must_use]
    pub fn hello(&self, senders_domain: &str) -> String {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let is_usable = !machine.is_empty() && !machine.starts_with("localhost");
        let own = if is_usable { machine } else { senders_domain.to_owned() };
        self.hello.clone().unwrap_or(own)
    }

    /// Connects and signs in. The server and the issuer of tokens must pass the egress check.
    pub async fn open(
        &self,
        from: &Address,
        allowed: &[Network],
        proxies: &Proxies,
    ) -> Result<Session, Fault> {
        let token = if self.uses_oauth {
            let token = oauth::token(&self.password, allowed, proxies).await;
            Some(token.map_err(|fault| fault.during("got no OAuth token"))?)
        } else {
            None
        };
        let addresses = resolve_host(allowed, &self.host, self.port()).await;
        let addresses = addresses.map_err(|it| Fault::new(it.message(), !it.is_transient()))?;
        let mut connection = self.connect_any(&addresses, from.domain()).await?;
        let mechanisms = if token.is_some() { &[Mechanism::Xoauth2] } else { DEFAULT_MECHANISMS };
        let secret = token.unwrap_or_else(|| self.password.clone());
        if !secret.is_empty() {
            let credentials = Credentials::new(self.user.clone(), secret);
            let login = connection.auth(mechanisms, &credentials);
            within(COMMAND_TIMEOUT, "refused the login", login).await?;
        }
        Ok(Session(connection))
    }

    async fn connect_any(
        &self,
        addresses: &[SocketAddr],
        senders_domain: &str,
    ) -> Result<AsyncSmtpConnection, Fault> {
        let client = ClientId::Domain(self.hello(senders_domain));
        let mut result = Err(Fault::new("has no address", false));
        for (position, &address) in addresses.iter().enumerate() {
            let is_last = position + 1 == addresses.len();
            let limits = if is_last { (COMMAND_TIMEOUT, COMMAND_TIMEOUT) } else { EARLY_TIMEOUTS };
            result = self.connect(address, &client, limits).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// The certificate is verified against the host name.
    async fn connect(
        &self,
        address: SocketAddr,
        client: &ClientId,
        (connect, greet): (Duration, Duration),
    ) -> Result<AsyncSmtpConnection, Fault> {
        let tls = || TlsParameters::new(self.host.clone());
        let wrapper = (self.tls == Tls::Implicit).then(tls).transpose()?;
        let opening =
            AsyncSmtpConnection::connect_tokio1(address, Some(connect), client, wrapper, None);
        let mut connection = within(greet, "did not greet", opening).await?;
        if self.tls == Tls::Upgrade {
            if !connection.can_starttls() {
                let text =
                    "does not offer STARTTLS; use tls=tls, or tls=none to send without encryption";
                return Err(Fault::new(text, true));
            }
            within(greet, "did not set up TLS", connection.starttls(tls()?, client)).await?;
        }
        Ok(connection)
    }
}

/// A connection that takes a sender, recipients and a message, in that order.
pub struct Session(AsyncSmtpConnection);

impl Session {
    /// `is_ascii` is true if the message and all addresses are ASCII.
    pub async fn sender(&mut self, from: &Address, is_ascii: bool) -> Result<(), Fault> {
        let wider = [
            (Extension::SmtpUtfEight, MailParameter::SmtpUtfEight),
            (Extension::EightBitMime, MailParameter::Body(MailBodyParameter::EightBitMime)),
        ];
        let offers = |extension| !is_ascii && self.0.server_info().supports_feature(extension);
        let parameters = wider.into_iter().filter(|it| offers(it.0)).map(|it| it.1).collect();
        let command = self.0.command(Mail::new(Some(from.clone()), parameters));
        within(COMMAND_TIMEOUT, "refused the sender", command).await.map(drop)
    }

    pub async fn recipient(&mut self, to: &Address) -> Result<(), Fault> {
        let command = self.0.command(Rcpt::new(to.clone(), Vec::new()));
        within(COMMAND_TIMEOUT, &format!("refused the recipient {to}"), command).await.map(drop)
    }

    /// Asks to send the message.
    pub async fn announce(&mut self) -> Result<(), Fault> {
        within(COMMAND_TIMEOUT, "refused the message", self.0.command(Data)).await.map(drop)
    }

    /// Returns the server's confirmation. After a fault without a status, it may have the message.
    pub async fn message(&mut self, bytes: &[u8]) -> Result<String, Fault> {
        let reply = within(MESSAGE_TIMEOUT, "did not confirm it", self.0.message(bytes));
        Ok(reply.await?.first_line().unwrap_or_default().to_owned())
    }

    pub async fn close(mut self) {
        drop(timeout(QUIT_TIMEOUT, self.0.abort()).await);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn tries_every_address_of_the_server() {
        // A socket that is bound but does not listen refuses connections.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses =
            [closed.local_addr(), busy.local_addr(), good.local_addr()].map(Result::unwrap);
        let server = Server { tls: Tls::None, hello: Some("etl.test".into()), ..Server::default() };
        let refuse =
            async { busy.accept().await.unwrap().0.write_all(b"421 busy\r\n").await.unwrap() };
        let greet = async {
            let (mut stream, mut line) =
                (BufReader::new(good.accept().await.unwrap().0), String::new());
            stream.write_all(b"220 hello\r\n").await.unwrap();
            stream.read_line(&mut line).await.unwrap();
            stream.write_all(b"250 hello\r\n").await.unwrap();
            line
        };
        let (opened, (), line) = tokio::join!(server.connect_any(&addresses, "x"), refuse, greet);
        assert!(opened.is_ok());
        assert_eq!(line, "EHLO etl.test\r\n");
    }
}

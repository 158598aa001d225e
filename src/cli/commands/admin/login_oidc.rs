//! The browser part of `login --oidc`.
//!
//! The console sends the provider's authorization code to a port on this machine. The code is
//! useless without the verifier, which leaves this process only to redeem it.

use std::io::{self, IsTerminal as _};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use quorate_client::Client;
use quorate_wire::pkce;
use quorate_wire::request::{CreateSessionRequest, Password};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use url::{Url, form_urlencoded};

use crate::render::stdio::eprint_line;
use crate::session::exit::{Exit, Failure};

/// How long the user may take in the browser.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The authorization code, or the provider's error.
type Callback = Result<String, String>;

/// Has the user sign in with a browser, and returns the request that redeems the code.
///
/// # Errors
///
/// Fails if the cluster has no provider, the provider refuses, or the user takes too long.
pub(super) async fn authorize(client: &Client) -> anyhow::Result<CreateSessionRequest> {
    let start = client.sign_in_methods().await?.oidc_url.and_then(|url| Url::parse(&url).ok());
    let Some(start) = start.filter(|url| matches!(url.scheme(), "http" | "https")) else {
        let failure = Failure::new(Exit::Usage, "this cluster has no OpenID Connect provider");
        return Err(failure.hint("log in with --user NAME, or with a token").into());
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.context("could not listen on 127.0.0.1 for the browser")?;
    let (port, verifier) = (listener.local_addr()?.port(), pkce::verifier());
    let challenge = pkce::challenge(&verifier);
    let (state, (sender, mut receiver)) = (format!("{challenge}.{port}"), mpsc::channel(1));
    serve(listener, state.clone(), sender.clone());

    let url = format!("{start}?port={port}&challenge={challenge}");
    eprint_line(format_args!("Open this URL in a browser to log in:"));
    eprint_line(format_args!("  {url}"));
    eprint_line(format_args!(
        "If the browser is on another machine, its last page fails to load. Paste that page's \
         address here."
    ));
    open_browser(&url);
    // A plain thread, because the runtime would wait for a blocked read when it shuts down.
    std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            match parse(line.trim().split_once('?').unwrap_or_default().1, &state) {
                Some(callback) => drop(sender.try_send(callback)),
                None => eprint_line(format_args!("that is not the address of this login")),
            }
        }
    });

    let callback = tokio::time::timeout(WAIT_MAX, receiver.recv()).await.ok().flatten();
    let late = || Failure::new(Exit::Denied, "the login did not finish within 10 minutes");
    let code = callback.ok_or_else(late)?.map_err(|error| {
        Failure::new(Exit::Denied, format!("the provider refused the login: {error:?}"))
    })?;
    let (code, code_verifier) = (Some(Password(code)), Some(Password(verifier)));
    Ok(CreateSessionRequest { code, code_verifier, ..CreateSessionRequest::default() })
}

/// Answers the browser, and passes on the callback that has the expected `state`.
fn serve(listener: TcpListener, state: String, sender: mpsc::Sender<Callback>) {
    let handler = move |uri: Uri| {
        std::future::ready(match parse(uri.query().unwrap_or_default(), &state) {
            Some(callback) => {
                drop(sender.try_send(callback));
                (StatusCode::OK, "You can close this tab and return to the terminal.")
            }
            None => (StatusCode::BAD_REQUEST, "This address belongs to another login."),
        })
    };
    tokio::spawn(
        async move { axum::serve(listener, Router::new().route("/", get(handler))).await },
    );
}

/// Reads the query of a callback. Returns `None` if it belongs to another login.
fn parse(query: &str, state: &str) -> Option<Callback> {
    let value = |name: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|pair| pair.0 == name).map(|pair| pair.1.into_owned())
    };
    let [error, description] =
        ["error", "error_description"].map(|it| value(it).unwrap_or_default());
    (value("state")? == state)
        .then(|| value("code").ok_or_else(|| pkce::describe_error(&error, &description)))
}

/// Opens the URL on a desktop. A failure does not matter, because the URL is also printed.
fn open_browser(url: &str) {
    let has_desktop =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|it| std::env::var_os(it).is_some());
    if has_desktop && io::stderr().is_terminal() {
        let mut command = Command::new("xdg-open");
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        drop(command.spawn());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_callback_of_this_login_counts() {
        assert_eq!(parse("code=a%2Fb&state=s", "s"), Some(Ok("a/b".to_owned())));
        assert_eq!(parse("state=s&error=access_denied", "s"), Some(Err("access_denied".into())));
        assert_eq!((parse("code=a&state=t", "s"), parse("code=a", "s")), (None, None));
    }
}

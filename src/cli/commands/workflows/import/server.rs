//! The connection to a running DolphinScheduler.

use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderValue};
use indicatif::ProgressBar;
use quorate_import::rest::{Api, Error, Reply, payload};
use quorate_runtime::http::{EVERYWHERE, HttpRequest, RequestOptions, TlsOptions};
use quorate_runtime::text_file;
use tokio::runtime::{Builder, Runtime};
use url::Url;

use super::ImportArgs;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::transfer;

const TOKEN_VARIABLE: &str = "DOLPHINSCHEDULER_TOKEN";

/// The largest response. It equals the default limit on the files of a workflow.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

pub(super) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);

/// The pauses before a request is sent again.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

/// Prepares the connection to the server at `url`. Also returns its name for messages.
///
/// # Errors
///
/// Fails if the URL or the token is missing or malformed.
pub(super) fn open(
    global: &Global,
    args: &ImportArgs,
    url: &str,
) -> anyhow::Result<(Server, String)> {
    let (root, token) = (root_of(url)?, token(args)?);
    let invalid =
        |_| Failure::new(Exit::Usage, "the token has a character that HTTP does not allow");
    let mut value = HeaderValue::from_str(&token).map_err(invalid)?;
    value.set_sensitive(true);
    let mut headers = HeaderMap::new();
    headers.insert("token", value);
    headers.insert(header::ACCEPT_LANGUAGE, HeaderValue::from_static("en-US"));
    let ca = global.ca_cert.as_ref().map(|path| path.to_string_lossy().into_owned());
    let source = root.as_str().trim_end_matches('/').to_owned();
    let server = Server {
        runtime: Builder::new_current_thread().enable_all().build()?,
        root,
        headers,
        token,
        trust: TlsOptions::with_ca(ca),
        timeout: global.timeout.unwrap_or(TIMEOUT_DEFAULT),
        bar: transfer::counter("downloading"),
    };
    Ok((server, source))
}

/// Gives a failed request its exit code and its hint.
pub(super) fn explain(source: &str, error: &Error) -> Failure {
    let failure = |exit| Failure::new(exit, format!("could not read {source}: {error}"));
    if *error == Error::Denied {
        failure(Exit::Denied)
            .hint("create a token in DolphinScheduler, under Security > Token Manage")
    } else if *error == Error::NoRoute {
        let hint =
            "use a URL such as http://HOST:12345/dolphinscheduler; for 1.x, import an export";
        failure(Exit::Error).hint(hint)
    } else if matches!(error, Error::Unreachable(_)) {
        failure(Exit::Unreachable)
    } else {
        failure(Exit::Error)
    }
}

/// The root of the API, with a final slash. The address of any page of the web UI works too.
/// Errors do not quote the URL, which may hold a password.
fn root_of(text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let invalid = || Failure::new(Exit::Usage, "--from-url must start with http:// or https://");
    let mut url = url.ok_or_else(invalid)?;
    if !url.username().is_empty() || url.password().is_some() {
        let failure = Failure::new(Exit::Usage, "--from-url must not contain credentials");
        return Err(failure.hint(format!("put the token in {TOKEN_VARIABLE}")));
    }
    let path = format!("{}/", url.path().trim_end_matches('/'));
    let path =
        path.split_once("/ui/").map_or(path.as_str(), |(root, _)| root).trim_end_matches('/');
    url.set_path(&format!("{}/", if path.is_empty() { "/dolphinscheduler" } else { path }));
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

/// `--token` is never used: it is Quorate's own token, and must not go to another system.
fn token(args: &ImportArgs) -> anyhow::Result<String> {
    let token = match &args.from_token_file {
        // The path is not quoted, in case it is the token itself.
        Some(path) => {
            text_file::read(path).context("could not read the file of --from-token-file")?
        }
        None => std::env::var(TOKEN_VARIABLE).unwrap_or_default(),
    };
    if token.trim().is_empty() {
        let failure = Failure::new(Exit::Usage, "--from-url needs a DolphinScheduler access token");
        return Err(failure
            .hint(format!("set {TOKEN_VARIABLE}, or pass --from-token-file FILE"))
            .into());
    }
    Ok(token.trim().to_owned())
}

pub(super) struct Server {
    runtime: Runtime,
    root: Url,
    headers: HeaderMap,
    token: String,
    trust: TlsOptions,
    timeout: Duration,
    bar: ProgressBar,
}

impl Server {
    pub(super) fn post(&self, path: &str) -> Result<(), Error> {
        let url = self.root.join(path).map_err(|error| Error::Failed(error.to_string()))?;
        payload(&self.send(Method::POST, &url)?).map(drop)
    }

    fn send(&self, method: Method, url: &Url) -> Result<Reply, Error> {
        let (trust, timeout) = (&self.trust, self.timeout);
        // A redirect is not followed, so the token reaches only the server that the user named.
        let options = RequestOptions { allowed: &EVERYWHERE, trust, redirects_max: 0, timeout };
        let (url, headers, body) = (url.clone(), self.headers.clone(), bytes::Bytes::new());
        let request = HttpRequest { method, url, headers, body };
        let response = self.runtime.block_on(options.download(request, RESPONSE_BYTES_MAX));
        let response = response.map_err(|failure| {
            let kind = if failure.is_transient() { Error::Unreachable } else { Error::Failed };
            kind(failure.message().to_owned())
        })?;
        let is_attachment = response.header("content-disposition").is_some();
        // An error message may repeat the token, and a script may contain it.
        let body = match std::str::from_utf8(response.body()) {
            Ok(text) if self.token.len() >= 8 => text.replace(&self.token, "***").into_bytes(),
            Ok(_) | Err(_) => response.body().to_vec(),
        };
        Ok(Reply { status: response.status.as_u16(), is_attachment, body })
    }
}

impl Api for Server {
    fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Reply, Error> {
        let mut url = self.root.join(path).map_err(|error| Error::Failed(error.to_string()))?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        for pause in PAUSES {
            match self.send(Method::GET, &url) {
                Ok(Reply { status: 429 | 502..=504, .. }) | Err(Error::Unreachable(_)) => {
                    std::thread::sleep(pause)
                }
                result => return result,
            }
        }
        self.send(Method::GET, &url)
    }

    fn progress(&mut self, done: usize, total: usize) {
        super::advance(&self.bar, done, total);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_api_from_any_address_of_the_server() {
        for path in
            ["", "/dolphinscheduler/", "/dolphinscheduler/ui", "/dolphinscheduler/ui/home?a#b"]
        {
            let root = root_of(&format!("http://localhost:12345{path}")).unwrap();
            assert_eq!(root.as_str(), "http://localhost:12345/dolphinscheduler/");
        }
        assert_eq!(root_of("https://localhost/ds").unwrap().path(), "/ds/");
    }
}

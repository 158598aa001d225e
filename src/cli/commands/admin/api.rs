//! `api`: sends a raw API request, for operations that have no command.

use std::fs::File;
use std::io::{Read, Write as _};

use anyhow::Context as _;
use futures_util::StreamExt as _;
use quorate_runtime::text_file;
use quorate_wire::request::BODY_BYTES_MAX;

use crate::render::stdio::data_stdout;
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Arguments of `quorate api`.
#[derive(Clone, Debug, clap::Args)]
pub struct ApiArgs {
    /// Optional HTTP method, then the path; the method defaults to get, or to post with --data
    #[arg(value_name = "METHOD PATH", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Request body as JSON or YAML; @FILE reads a file, and @- reads standard input
    #[arg(short = 'd', long = "data", value_name = "TEXT")]
    body: Option<String>,
}

/// Sends a request and prints the response body unchanged.
///
/// # Errors
///
/// Fails if the method is unknown, the cluster rejects the request, or stdout cannot be written.
pub(crate) async fn api(global: &Global, args: ApiArgs) -> anyhow::Result<Exit> {
    let (method, path) = match &args.words[..] {
        [method, path] => (method.as_str(), path),
        [path] => (if args.body.is_some() { "post" } else { "get" }, path),
        _ => unreachable!("clap accepts only one or two values"),
    };
    let known = ["get", "post", "put", "patch", "delete"];
    if !known.contains(&method.to_lowercase().as_str()) {
        let failure = Failure::new(Exit::Usage, format!("unknown HTTP method {method:?}"));
        return Err(failure.hint("use get, post, put, patch or delete").into());
    }
    let method = method.to_uppercase().parse().context("invalid HTTP method")?;
    let body = args.body.map(read).transpose()?;
    let client = connect::client(global).await?;
    let mut answer = Box::pin(client.request(method, path, body).await?);
    let mut out = data_stdout();
    while let Some(piece) = answer.next().await {
        out.write_all(&piece?)?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn read(text: String) -> anyhow::Result<String> {
    let body = |input: &mut dyn Read| text_file::decode(&text_file::bytes(input, BODY_BYTES_MAX)?);
    match text.strip_prefix('@') {
        Some("-") => body(&mut std::io::stdin()).context("could not read standard input"),
        Some(file) => File::open(file)
            .and_then(|mut opened| body(&mut opened))
            .with_context(|| format!("could not read {file}")),
        None => Ok(text),
    }
}

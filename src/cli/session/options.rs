//! Global options, and argument parsers that several commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, ColorChoice};
use quorate_client::Fingerprint;

use crate::render::duration;

/// The id of `--target`. Commands that read files declare it again, and resolve it by their files.
pub(super) const TARGET: &str = "project_target";

/// Options that every command accepts.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Server addresses, tried in order [env: QUORATE_ADDR] [default: http://127.0.0.1:8780]
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub address: Vec<String>,
    /// Context to use, as saved by `quorate login` or `quorate config set` [env: QUORATE_CONTEXT]
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "address")]
    pub context: Option<String>,
    /// Namespace to work in, or '*' to list all [env: QUORATE_NAMESPACE]
    #[arg(long, global = true, value_name = "NAME", value_delimiter = ',')]
    pub namespace: Vec<String>,
    /// Target of the project file whose namespace to work in, such as prod
    #[arg(id = TARGET, long = "target", global = true, value_name = "NAME")]
    pub target: Option<quorate_model::Name>,
    /// Whether the command accepts `*` as its namespace.
    #[arg(skip)]
    pub is_listing: bool,
    /// Read from the contacted node's own state, which may be out of date
    #[arg(long, global = true)]
    pub stale: bool,
    /// API token, or @FILE to read it from a file
    #[arg(
        long,
        global = true,
        env = "QUORATE_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    pub token: Option<String>,
    /// Trust this CA certificate instead of the system's [env: QUORATE_CA_CERT]
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "ca_fingerprint")]
    pub ca_cert: Option<PathBuf>,
    /// Trust the cluster CA with this fingerprint [env: QUORATE_CA_FINGERPRINT]
    #[arg(long, global = true, value_name = "SHA256", value_delimiter = ',')]
    pub ca_fingerprint: Vec<Fingerprint>,
    /// Request timeout [default: 10s]; when waiting for a run, also the maximum wait
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration::parse)]
    pub timeout: Option<Duration>,
    /// When to use colour
    #[arg(long, global = true, value_name = "WHEN", default_value_t)]
    pub color: ColorChoice,
    /// Log each request and its duration to stderr; -vv also logs when it starts
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
    /// Skip confirmation prompts
    #[arg(short, long, global = true)]
    pub yes: bool,
}

/// The local user name, recorded with manual actions.
pub fn user() -> String {
    std::env::var("USER").unwrap_or_default()
}

/// Parses `KEY=VALUE`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected KEY=VALUE".to_owned()),
    }
}

//! Log output to standard error.

use anstream::{AutoStream, ColorChoice};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

use crate::escape;

/// Formats the fields of an event as `message name=value`. Values may quote users, so they are
/// escaped.
fn fields() -> impl for<'w> FormatFields<'w> + Send + Sync + 'static {
    let field = debug_fn(|out, field, value| {
        let value = format!("{value:?}");
        match field.name() {
            "message" => write!(out, "{}", escape::line(&value)),
            // The origin of a record from the `log` crate is shown as the event's target.
            name if name.starts_with("log.") => Ok(()),
            name => write!(out, "{name}={}", escape::line(&value)),
        }
    });
    field.delimited(" ")
}

/// Initializes logging to standard error, one line per event. `QUORATE_LOG` sets the filter, such
/// as `quorate_raft=debug,info`; without it, `default_level` applies.
pub(crate) fn init(default_level: &str) {
    let filter = EnvFilter::try_from_env("QUORATE_LOG")
        .unwrap_or_else(|_| EnvFilter::new(format!("{default_level},openraft=error,sled=error")));
    let ansi = AutoStream::choice(&std::io::stderr()) != ColorChoice::Never;
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(ansi);
    // Only the first call takes effect. Tests in one process call this repeatedly.
    drop(subscriber.fmt_fields(fields()).with_writer(std::io::stderr).try_init());
}

/// Logs the client's requests to standard error: on completion at verbosity 1, and also at the
/// start from verbosity 2. A node that runs in this process uses its own logging setup.
pub(crate) fn log_requests(verbosity: u8) {
    let level = match verbosity {
        0 => return,
        1 => "debug",
        2.. => "trace",
    };
    let filter = EnvFilter::new(format!("quorate_client={level}"));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
    let subscriber = subscriber.without_time().with_level(false).with_target(false);
    drop(subscriber.fmt_fields(fields()).with_writer(std::io::stderr).try_init());
}

/// The format of the log on stderr.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl std::str::FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("unknown log format {text:?}; expected text or json")),
        }
    }
}

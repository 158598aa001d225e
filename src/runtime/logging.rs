//! Log output to standard error.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::{AutoStream, ColorChoice};
pub use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

use crate::{escape, log_filter};

/// Whether every line on standard error must be a JSON object.
static IS_JSON: AtomicBool = AtomicBool::new(false);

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
pub fn init(default_level: &str) {
    let filter = filter(default_level);
    let ansi = AutoStream::choice(&std::io::stderr()) != ColorChoice::Never;
    let subscriber = builder().with_env_filter(filter).with_ansi(ansi);
    // Only the first call takes effect. Tests in one process call this repeatedly.
    drop(subscriber.fmt_fields(fields()).with_writer(std::io::stderr).try_init());
}

/// By default, a failed write is reported with `eprintln!`, which panics if stderr is on a full disk.
fn builder() -> tracing_subscriber::fmt::SubscriberBuilder {
    tracing_subscriber::fmt().log_internal_errors(false)
}

fn filter(default_level: &str) -> EnvFilter {
    let default = format!("{default_level},kube_client=off,openraft=error,sled=error");
    let given = std::env::var("QUORATE_LOG").ok().map(|given| log_filter::translate(&given));
    given
        .and_then(|given| EnvFilter::try_new(given).ok())
        .unwrap_or_else(|| EnvFilter::new(default))
}

/// Initializes the log of a server, worker or keeper. In JSON, panics are logged as JSON too.
pub fn init_service(format: LogFormat) {
    if format == LogFormat::Text {
        return init("info");
    }
    IS_JSON.store(true, Ordering::Relaxed);
    let subscriber = builder().with_env_filter(filter("info")).with_ansi(false);
    let subscriber = subscriber.json().flatten_event(true).with_current_span(false);
    drop(subscriber.with_span_list(false).with_writer(std::io::stderr).try_init());
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), std::backtrace::Backtrace::capture());
        let mut message = format!("thread '{}' {panic}", thread.name().unwrap_or("unnamed"));
        if trace.status() == std::backtrace::BacktraceStatus::Captured {
            message = format!("{message}\n{trace}");
        }
        write_json(Level::ERROR, "panic", &message);
    }));
}

/// Whether this process logs JSON.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Writes a message for the operator, such as a fatal error, as a JSON line. No filter applies.
pub fn write_message(level: Level, text: &str) {
    write_json(level, "quorate", &anstream::adapter::strip_str(text).to_string());
}

/// Writes an object as one line, under the key `target`. No filter applies.
pub fn write_record(target: &str, record: &serde_json::Value) {
    let timestamp = format!("{:.6}", jiff::Timestamp::now());
    let line = if is_json() {
        let line = serde_json::json!({
            "timestamp": timestamp, "level": "INFO", "message": format!("{target} record"),
            "target": target, target: record,
        });
        format!("{line}\n")
    } else {
        format!("{timestamp}  INFO {target}: {}\n", escape::line(&record.to_string()))
    };
    drop(std::io::stderr().write_all(line.as_bytes()));
}

fn write_json(level: Level, target: &str, message: &str) {
    let timestamp = format!("{:.6}", jiff::Timestamp::now());
    let line = serde_json::json!({
        "timestamp": timestamp, "level": level.as_str(), "message": message, "target": target,
    });
    // A single write, because the keepers share this stream.
    drop(std::io::stderr().write_all(format!("{line}\n").as_bytes()));
}

/// Logs the client's requests to standard error: on completion at verbosity 1, and also at the
/// start from verbosity 2. A node that runs in this process uses its own logging setup.
pub fn log_requests(verbosity: u8) {
    let level = match verbosity {
        0 => return,
        1 => "debug",
        2.. => "trace",
    };
    let filter = EnvFilter::new(format!("quorate_client={level}"));
    let subscriber = builder().with_env_filter(filter).with_ansi(false);
    let subscriber = subscriber.without_time().with_level(false).with_target(false);
    drop(subscriber.fmt_fields(fields()).with_writer(std::io::stderr).try_init());
}

/// The format of the log on stderr.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The panic hook is global, so the test runs itself in a second process.
    #[test]
    fn panic_is_logged_as_one_json_line() {
        const INNER: &str = "PANIC_WITH_JSON_LOG";
        if std::env::var_os(INNER).is_some() {
            init_service(LogFormat::Json);
            return assert!(std::thread::spawn(|| panic!("first\nsecond")).join().is_err());
        }
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "logging::tests::panic_is_logged_as_one_json_line"]);
        let output = command.env(INNER, "1").env("RUST_BACKTRACE", "0").output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&line["level"], &line["target"]), (&"ERROR".into(), &"panic".into()));
        assert!(line["message"].as_str().unwrap().contains("first\nsecond"), "{line}");
    }
}

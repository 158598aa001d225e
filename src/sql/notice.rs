//! Writes the messages of a database server to the task log.

use std::fmt::Debug;

use sqlx::error::DatabaseError;
use sqlx::mysql::MySqlDatabaseError;
use sqlx::postgres::PgDatabaseError;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use quorate_runtime::task::log_line;

/// Logs a message. Every line gets the label, so that none can pass for a line of the worker.
pub(super) fn log(label: &str, text: &str) {
    text.lines().for_each(|line| log_line(format_args!("{label}: {line}")));
}

/// Returns the labelled parts of an error other than its message.
pub(super) fn details(error: &dyn DatabaseError) -> Vec<(&'static str, String)> {
    if let Some(error) = error.try_downcast_ref::<super::jdbc::Exception>() {
        return error.details();
    }
    let code = error.code().unwrap_or_default();
    if let Some(error) = error.try_downcast_ref::<MySqlDatabaseError>() {
        return vec![("error code", format!("{} (SQLSTATE {code})", error.number()))];
    }
    let mut details = vec![("error code", code.into_owned())];
    if let Some(error) = error.try_downcast_ref::<PgDatabaseError>() {
        let parts =
            [("detail", error.detail()), ("hint", error.hint()), ("context", error.r#where())];
        details.extend(parts.into_iter().filter_map(|(label, it)| Some((label, it?.to_owned()))));
    }
    details
}

/// Starts to log PostgreSQL's notices, which the driver reports only as `tracing` events.
pub(super) fn listen() {
    // Another check of the same sensor may have done this already.
    let _ = tracing::subscriber::set_global_default(Notices);
}

struct Notices;

impl Subscriber for Notices {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "sqlx::postgres::notice"
    }

    fn event(&self, event: &Event<'_>) {
        let is_warning = *event.metadata().level() <= Level::WARN;
        event.record(&mut Message(if is_warning { "server warning" } else { "server notice" }));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Logs the text of an event under this label.
struct Message(&'static str);

impl tracing::field::Visit for Message {
    fn record_str(&mut self, _: &Field, text: &str) {
        log(self.0, text);
    }

    fn record_debug(&mut self, _: &Field, text: &dyn Debug) {
        log(self.0, &format!("{text:?}"));
    }
}

//! The key `retry`.

use quorate_model::workflow::validate::RETRIES_MAX;
use quorate_model::workflow::{Retry, RetryCause};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};

/// The largest backoff factor. A larger one is probably a typo.
const BACKOFF_MAX: f64 = 100.0;

pub(crate) static RETRY: Schema = Schema {
    what: "`retry`",
    pointer: "/$defs/retry",
    rules: shape!({
        "required": ["limit"],
        "$defs": {
            "failure": {
                "type": "string", "pattern": "^(exit|exit:([1-9][0-9]?|1[0-9]{2}|2[0-4][0-9]|25[0-5])|signal|timeout|worker_lost)$",
            },
        },
    }),
    keys: keys! {
        /// Maximum number of retries after the first attempt.
        "limit" | "max_retries": {"type": "integer", "minimum": 0, "maximum": 1000},
        /// Delay before the first retry.
        "delay" | "interval_sec": {"$ref": "#/$defs/duration", "default": "1s"},
        /// Factor by which the delay is multiplied after each retry.
        "backoff": {"type": "number", "minimum": 1, "maximum": 100, "default": 1},
        /// Maximum delay between attempts.
        "max_delay" | "max_interval_sec": {"$ref": "#/$defs/duration", "default": "1h"},
        /// Fraction by which each delay may be shortened or lengthened.
        "jitter": {"type": "number", "minimum": 0, "maximum": 1, "default": 0},
        /// Failure causes to retry. Defaults to all.
        "on" | "exit_code": {
            "anyOf": [
                {"$ref": "#/$defs/failure"},
                {"type": "array", "items": {"$ref": "#/$defs/failure"}},
            ],
            "examples": [["exit:75", "timeout"]],
        },
    },
    later: &[],
    hints: &[
        ("attempts", "use `limit`, the number of retries after the first attempt"),
        ("max_attempts", "use `limit`, the number of retries after the first attempt"),
    ],
};

/// `retry: 3`, or a mapping.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Retry {
    let mut retry = Retry::default();
    if let Value::Scalar(_) = item.node.value {
        retry.limit = reader.whole(item, RETRIES_MAX).unwrap_or(0);
        return retry;
    }
    let Some(fields) = reader.fields(item.node, &item.path, &RETRY) else { return retry };
    let help = "for example, add `limit: 3` for three retries after the first attempt";
    if let Some(item) = reader.need(&fields, "limit", help) {
        retry.limit = reader.whole(item, RETRIES_MAX).unwrap_or(0);
    }
    if let Some(delay) = fields.get("delay").and_then(|item| reader.duration(item)) {
        retry.delay = delay;
        retry.max_delay = retry.max_delay.max(delay);
    }
    if let Some(item) = fields.get("backoff") {
        retry.backoff_permille = backoff(reader, item);
    }
    if let Some(item) = fields.get("max_delay")
        && let Some(max_delay) = reader.duration(item)
    {
        if max_delay < retry.delay {
            let message = "`max_delay` is shorter than `delay`".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
        retry.max_delay = max_delay;
    }
    if let Some(item) = fields.get("jitter") {
        retry.jitter_permille = jitter(reader, item);
    }
    if let Some(item) = fields.get("on") {
        reader.one_or_more(item, "a failure cause or a list of causes", |reader, item| {
            retry.on.extend(cause(reader, item));
        });
    }
    retry
}

fn jitter<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> u32 {
    let Some(scalar) = reader.scalar(item, "a number") else { return 0 };
    match scalar.unquoted().as_f64().filter(|share| (0.0..=1.0).contains(share)) {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1")]
        Some(share) => (share * 1_000.0).round() as u32,
        None => {
            let message = "`jitter` must be a number from 0 to 1".to_owned();
            reader.bad_value(item, Code::BadValue, message);
            0
        }
    }
}

/// `exit:75`, or the code alone.
fn cause<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<RetryCause> {
    let text = reader.fixed(item)?;
    let known = match text {
        "exit" => Some(RetryCause::Exit),
        "signal" => Some(RetryCause::Signal),
        "timeout" => Some(RetryCause::Timeout),
        "worker_lost" => Some(RetryCause::WorkerLost),
        other => {
            let code = other.strip_prefix("exit:").unwrap_or(other).trim().parse::<i32>();
            code.ok().filter(|code| (1..=255).contains(code)).map(RetryCause::ExitCode)
        }
    };
    if known.is_none() {
        let message = format!(
            "{text:?} is not a valid failure cause; use exit, exit:75 (1 to 255), signal, \
                 timeout or worker_lost"
        );
        reader.bad_value(item, Code::BadValue, message);
    }
    known
}

fn backoff<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> u32 {
    let Some(scalar) = reader.scalar(item, "a number") else { return 1_000 };
    match scalar.unquoted().as_f64().filter(|factor| (1.0..=BACKOFF_MAX).contains(factor)) {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "1 to 100")]
        Some(factor) => (factor * 1_000.0).round() as u32,
        None => {
            let message = format!("`backoff` must be a number from 1 to {BACKOFF_MAX}");
            reader.bad_value(item, Code::BadValue, message);
            1_000
        }
    }
}

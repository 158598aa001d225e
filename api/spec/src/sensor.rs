//! Sensors: wait conditions that a worker polls, such as a file, an HTTP response or table rows.

use quorate_model::plan::RESPONSE;
use quorate_model::workflow::validate::{PATTERN_BYTES_MAX, PERIOD_MIN};
use quorate_model::workflow::{Action, OnMasterLoss, Retry, TaskDefinition, Term, WorkKind};
use quorate_model::{DurationMs, Json};
use serde_json::{Value as Tree, json};

use crate::connection::keys::{check_relative, instead_of};
use crate::diagnostic::Code;
use crate::document::Value;
use crate::kind::{Kind, sql_sensor};
use crate::s3;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;

/// The default poll interval.
const POLL_DEFAULT: DurationMs = DurationMs(60_000);

/// The default timeout of one poll. A poll that times out is repeated.
const POLL_TIME_DEFAULT: DurationMs = DurationMs(60_000);

/// Maximum number of checks in one poll. They all run concurrently.
pub(crate) const SENSORS_MAX: usize = 20;

pub(crate) static ARRIVAL: Schema = Schema {
    what: "`file`",
    pointer: "/$defs/arrival",
    rules: shape!({"required": ["path"]}),
    keys: keys! {
        /// An absolute path or `s3://BUCKET/KEY`, or a pattern with `*`, `?`, `**`, `[0-9]` and `{a,b}`.
        "path" | "pattern": {
            "type": "string", "pattern": "^(/|s3://|\\$\\{\\{)",
            "examples": ["/data/in/${{ params.day }}.csv"],
        },
        /// How long the file must be unchanged before it counts. Defaults to `poll`, but to at
        /// least 5s and at most 30s. An object in a bucket counts at once by default.
        "unchanged_for" | "min_age": {"$ref": "#/$defs/duration"},
        /// Named `s3://` connection, to whose URL `path` is appended. Only for a sensor.
        "connection": {"$ref": "#/$defs/connection"},
        /// URL of the service for an `s3://` path. Defaults to Amazon S3.
        "endpoint" | "endpoint_url": {"type": "string", "examples": ["https://minio.example.com:9000"]},
        /// Region of the bucket.
        "region": {"type": "string", "default": "us-east-1"},
        /// Access key ID. Required for an `s3://` path.
        "access_key_id": {"type": "string", "examples": ["${{ secrets.LAKE_KEY_ID }}"]},
        /// Secret access key, from a secret. Required for an `s3://` path.
        "secret_access_key": {"type": "string", "examples": ["${{ secrets.LAKE_KEY }}"]},
        /// Session token of temporary keys, from a secret.
        "session_token": {"type": "string", "examples": ["${{ secrets.LAKE_TOKEN }}"]},
        /// File on the worker with the CA certificates of `endpoint`. Only for a sensor.
        "ca": {"type": "string", "examples": ["/etc/ssl/lake.pem"]},
    },
    later: &[],
    hints: &[],
};

/// Applies the settings of a sensor task: each poll is short and safe to repeat.
pub(crate) fn as_sensor(task: TaskDefinition, limit: Option<DurationMs>) -> TaskDefinition {
    TaskDefinition {
        retry: Retry::default(),
        on_master_loss: OnMasterLoss::Stop,
        disconnect_grace: Default::default(),
        timeout: limit.or(Some(POLL_TIME_DEFAULT)),
        deadline: None,
        ..task
    }
}

/// Reads a sensor with a single check. `kind` is the key that selects the check.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    outputs: Option<Item<'n, '_>>,
    (index, quiet): (usize, DurationMs),
    kind: &str,
) -> Action {
    let params = Json::new(&one(reader, item, outputs, (index, quiet), kind));
    Action::Work { kind: kind.parse().expect("the name is valid"), params }
}

/// Reads a check that is part of a compound condition.
pub(crate) fn term<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    (index, quiet): (usize, DurationMs),
    kind: &str,
) -> Term {
    let mut params = one(reader, item, None, (index, quiet), kind);
    if WorkKind::Sql.is(kind) {
        // Otherwise the check would output its rows, and fail if there are many.
        params[RESPONSE]["outputs"] = json!({});
    }
    Term::Look { kind: kind.parse().expect("the name is valid"), params: Json::new(&params) }
}

/// Returns the default of `unchanged_for` for a file on a disk that is polled at this interval.
#[must_use]
pub fn quiet_period(every: DurationMs) -> DurationMs {
    every.clamp(DurationMs(5_000), DurationMs(30_000))
}

/// Reads the poll interval.
pub(crate) fn every<'n>(reader: &mut Reader<'n>, item: Option<Item<'n, '_>>) -> DurationMs {
    let Some(item) = item else { return POLL_DEFAULT };
    let Some(every) = reader.duration(item) else { return POLL_DEFAULT };
    if every < PERIOD_MIN {
        let message = "the poll interval must be at least one second".to_owned();
        reader.bad_value(item, Code::Limit, message);
    }
    every
}

/// Reads one check. Returns the parameters for the worker.
fn one<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    outputs: Option<Item<'n, '_>>,
    (index, quiet): (usize, DurationMs),
    kind: &str,
) -> Tree {
    match Kind::find(kind) {
        Some(kind) => {
            let mut values = kind.read(reader, item, outputs, index);
            if WorkKind::Sql.is(kind.key.name) && values["response"]["condition"].is_null() {
                sql_sensor::add_condition(&mut values);
            }
            values
        }
        None => {
            if let Some(item) = outputs {
                let message =
                    "a file sensor cannot set `outputs`; it outputs `path`, `size` and `count`";
                reader.bad_value(item, Code::Conflict, message.to_owned());
            }
            file(reader, item, index, quiet)
        }
    }
}

fn file<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize, quiet: DurationMs) -> Tree {
    let Some(Arrival { path, unchanged_for, s3, connection }) = arrival(reader, item, Some(index))
    else {
        return Tree::Null;
    };
    // An object appears whole.
    let default = (s3.is_none() && connection.is_none()).then_some(quiet);
    let unchanged_for = unchanged_for.or(default).unwrap_or_default();
    let mut params = json!({"path": path, "unchanged_for_ms": unchanged_for.0});
    if let Some(name) = connection {
        params["connection"] = name.into();
    }
    if let Some(settings) = s3 {
        params[s3::PARAM] = settings;
    }
    params
}

/// The `file` of a sensor or a trigger.
pub(crate) struct Arrival<'n> {
    pub(crate) path: &'n str,
    pub(crate) unchanged_for: Option<DurationMs>,
    pub(crate) s3: Option<Tree>,
    connection: Option<&'n str>,
}

/// Reads `/data/in/*.csv` or the mapping form. `task` is `None` for a trigger, whose path cannot be
/// a template because no run exists yet.
pub(crate) fn arrival<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    task: Option<usize>,
) -> Option<Arrival<'n>> {
    let is_scalar = matches!(item.node.value, Value::Scalar(_));
    let fields =
        if is_scalar { None } else { Some(reader.fields(item.node, &item.path, &ARRIVAL)?) };
    let (mut at, mut unchanged_for) = (item, None);
    if let Some(fields) = &fields {
        unchanged_for = fields.get("unchanged_for").and_then(|item| reader.duration(item));
        if fields.get("path").is_none() && !fields.is_rejected {
            let message = "`file` needs a `path`".to_owned();
            reader.report.error(Code::MissingKey, fields.place, &item.path, message);
        }
        at = fields.get("path")?;
    }
    let path = if task.is_some() { reader.text(at)? } else { reader.fixed(at)? };
    if let Some(index) = task {
        reader.template(at, path, Role::Env(index));
    }
    check_path(reader, at, path);
    if let Some((fields, item)) = fields.as_ref().and_then(|it| Some((it, it.get("connection")?))) {
        if task.is_none() {
            let message = "only a sensor takes a `connection`; set the keys here".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
        check_relative(reader, at, path);
        let connection = task.and_then(|index| instead_of(reader, fields, &s3::KEYS, index));
        return Some(Arrival { path, unchanged_for, s3: None, connection });
    }
    let s3 = s3::read(reader, (at, path), fields.as_ref(), task);
    Some(Arrival { path, unchanged_for, s3, connection: None })
}

/// Requires an absolute path, because the file exists before the task's working directory does.
fn check_path(reader: &mut Reader<'_>, item: Item<'_, '_>, text: &str) {
    if text.len() > PATTERN_BYTES_MAX {
        let message = format!("the path is {} bytes; the limit is {PATTERN_BYTES_MAX}", text.len());
        reader.bad_value(item, Code::Limit, message);
        return;
    }
    if !text.starts_with('/') && !text.starts_with("${{") && !text.starts_with(s3::SCHEME) {
        let message = format!("{text:?} must be an absolute path, such as /data/in/*.csv");
        reader.bad_value(item, Code::BadValue, message);
    }
}

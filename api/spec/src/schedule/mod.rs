//! The `schedule` and `catchup` keys.

mod cron_advice;
mod cron_dialect;
mod drift;
pub(crate) mod pacing;

use std::collections::BTreeMap;

use quorate_expression::{Cron, Dialect, Zone};
use quorate_model::format::Since;
use quorate_model::plan::Ticks;
use quorate_model::workflow::validate::{CATCH_UP_MAX, INSTANTS_MAX, PERIOD_MIN, SCHEDULES_MAX};
use quorate_model::workflow::{
    CatchUp, CatchUpMode, ClockChange, Param, RepeatedTime, ScheduleDefinition, SkippedTime, Timing,
};
use quorate_model::{DurationMs, Json, MAIN, Name, UnixMs};
use serde_json::Map;

use self::cron_dialect::Syntax;
pub(crate) use self::cron_dialect::split_zone;
use crate::arguments::typed;
use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Node, Value};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::warning::Warning;
use crate::{cron_hash, default, duration, name, workflow};

pub(crate) static SCHEDULE: Schema = Schema {
    what: "a schedule",
    pointer: "/$defs/schedule",
    rules: shape!({
        "oneOf": [
            {"required": ["cron"]}, {"required": ["every"], "properties": {"dialect": false}},
            {"required": ["at"], "properties": {"dialect": false}},
            {"required": ["assets"], "properties": {"cron": false, "every": false, "at": false}},
        ],
        "$defs": {
            "cron": {
                "type": "string", "maxLength": 256,
                "examples": ["0 2 * * *", "@daily", "@every 10m"],
            },
        },
    }),
    keys: keys! {
        /// Name of the schedule, unique within the workflow. A schedule with the same name in a new
        /// version continues from where the previous one stopped.
        "name": {"$ref": "#/$defs/name"},
        /// Cron expression: minute, hour, day, month and weekday, optionally with seconds first and
        /// the year last. Supports `L`, `W` and `#`. `H` is a number derived from the workflow
        /// name, to spread load. A leading `CRON_TZ=ZONE` or `TZ=ZONE` sets the time zone.
        "cron" | "crontab" | "expression": {"$ref": "#/$defs/cron"},
        /// Fixed interval, counted from `start`, or from 1970 if there is no `start`.
        "every" | "interval": {"$ref": "#/$defs/timeout"},
        /// A timestamp or a list of timestamps.
        "at": {
            "anyOf": [
                {"type": "string"},
                {"type": "array", "items": {"type": "string"}, "minItems": 1, "maxItems": 1000},
            ],
            "examples": ["2026-12-24T18:00"],
        },
        /// Assets whose updates start runs, alone or besides the scheduled times. A list needs an
        /// update of each.
        "assets": {"$ref": "#/$defs/assets", "examples": [["orders", "rates"]]},
        /// Time zone of the schedule. Defaults to the workflow's time zone.
        "timezone" | "time_zone" | "tz": {"type": "string", "examples": ["Europe/Paris"]},
        /// The tool that `cron` was written for. With `posix`, a day fires if the day field or the
        /// weekday field matches. `vixie` requires both if either starts with `*`, as a crontab
        /// does. With `quartz`, seconds come first, weekdays count from 1 (Sunday) and ranges can
        /// wrap around.
        "dialect": {"enum": ["posix", "vixie", "quartz"], "default": "posix"},
        /// Daylight saving policy. For a skipped time, `shift` moves it forward by the clock change
        /// and `skip` omits it. For a repeated time, use `first`, `last` or `both`. The default is
        /// shift and first, or skip and both for schedules that fire every hour.
        "dst": {
            "anyOf": [
                {"enum": ["shift", "skip", "first", "last", "both"]},
                {"type": "array", "items": {"enum": ["shift", "skip", "first", "last", "both"]}},
            ],
        },
        /// The schedule does not fire before this time.
        "start" | "start_date" | "start_time": {"type": "string", "examples": ["2026-11-20"]},
        /// The schedule does not fire after this time.
        "end" | "end_date" | "end_time": {"type": "string", "examples": ["2027-11-20T09:30"]},
        /// Maximum extra delay before each run starts, to spread load.
        "jitter": {"$ref": "#/$defs/duration"},
        /// Calendar, created with `quorate calendar set`, that limits the days on which the
        /// schedule fires.
        "calendar": {"$ref": "#/$defs/name", "examples": ["business-days"]},
        /// Parameters for the scheduled runs.
        "params" [FreeForm]: {"type": "object", "propertyNames": {"$ref": "#/$defs/name"}},
        /// Start paused. `quorate schedule resume` starts the schedule for good, even if later
        /// versions keep this key. Removing the key also starts it.
        "paused": {"type": "boolean", "default": false},
    },
    later: &[],
    hints: &[("catchup", "put `catchup` next to `schedule`; it applies to all schedules")],
};

pub(crate) static CATCH_UP: Schema = Schema {
    what: "`catchup`",
    pointer: "/$defs/catchup",
    rules: shape!({"required": ["mode"]}),
    keys: keys! {
        /// Which missed scheduled times still start a run.
        "mode": {"enum": ["none", "last", "all"]},
        /// Ignore missed times that are older than this.
        "window": {"$ref": "#/$defs/duration"},
        /// Maximum number of missed times to run. The most recent ones are kept.
        "limit" | "max": {"type": "integer", "minimum": 0, "maximum": 1000, "default": 100},
        /// Catch up only outages, and skip the times of a pause.
        "skip_paused": {"type": "boolean", "default": false},
        /// Start a scheduled run only when the concurrency limit has room for it.
        "paced": {"type": "boolean", "default": false},
        /// Also catch up the times from before the workflow was stored.
        "from_start": {"type": "boolean", "default": false},
        /// Skip the first time of a new schedule if it is older than this.
        "first_window": {"$ref": "#/$defs/duration"},
    },
    later: &[],
    hints: &[],
};

/// The keys of a schedule that have no effect on the events of assets.
const TIME_KEYS: [&str; 6] = ["start", "end", "dialect", "dst", "jitter", "calendar"];

const MODES: [(&str, CatchUpMode); 3] =
    [("none", CatchUpMode::None), ("last", CatchUpMode::Last), ("all", CatchUpMode::All)];

/// Workflow-level settings that schedules depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkflowSettings<'a> {
    /// The workflow's name, which determines `H` in a cron expression.
    pub(crate) workflow: &'a str,
    /// The default time zone of the schedules.
    pub(crate) timezone: Option<&'a str>,
    /// The declared parameters.
    pub(crate) params: &'a BTreeMap<Name, Param>,
    /// The value of `catchup`.
    pub(crate) catch_up: CatchUp,
}

/// Reads `catchup: last`, or a mapping.
pub(crate) fn catch_up<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> CatchUp {
    let mut catch_up = CatchUp::default();
    if let Value::Scalar(scalar) = &item.node.value {
        catch_up.mode = match scalar.json().as_bool() {
            // Airflow's boolean form.
            Some(true) => CatchUpMode::All,
            Some(false) => CatchUpMode::None,
            None => reader.one_of(item, &MODES, "catch-up mode"),
        };
        return catch_up;
    }
    let Some(fields) = reader.fields(item.node, &item.path, &CATCH_UP) else { return catch_up };
    if let Some(item) = reader.need(&fields, "mode", "use `mode: last` or `mode: all`") {
        catch_up.mode = reader.one_of(item, &MODES, "catch-up mode");
    }
    catch_up.window = fields.get("window").and_then(|item| reader.duration(item));
    if let Some(limit) = fields.get("limit").and_then(|item| reader.whole(item, CATCH_UP_MAX)) {
        catch_up.limit = limit;
    }
    catch_up.skips_paused = Since(fields.get("skip_paused").is_some_and(|item| reader.flag(item)));
    catch_up.pacing = Since(pacing::read(reader, &fields, catch_up.mode));
    catch_up
}

/// Reads `schedule`: a cron expression, a mapping, or a list of these.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    around: WorkflowSettings<'_>,
) -> Vec<ScheduleDefinition> {
    let mut schedules: Vec<ScheduleDefinition> = Vec::new();
    let Value::List(nodes) = &item.node.value else {
        schedules.extend(one(reader, item, 0, around));
        return schedules;
    };
    if nodes.len() > SCHEDULES_MAX {
        let message = format!("too many schedules ({}); the limit is {SCHEDULES_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
        return schedules;
    }
    for (index, node) in nodes.iter().enumerate() {
        let item = Item { node, key: None, path: Path::Index(&item.path, index) };
        let Some(schedule) = one(reader, item, index, around) else { continue };
        if schedules.iter().any(|other| other.name == schedule.name) {
            let message = format!("duplicate schedule name {}", schedule.name);
            let help = "give each schedule a unique `name`, which identifies it across versions";
            let place = node.place;
            reader.report.error_with_help(Code::BadName, place, &item.path, message, help);
        }
        schedules.push(schedule);
    }
    schedules
}

fn one<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    around: WorkflowSettings<'_>,
) -> Option<ScheduleDefinition> {
    let number = if index == 0 { MAIN.to_owned() } else { (index + 1).to_string() };
    let mut declared = ScheduleDefinition {
        name: number.parse().ok()?,
        timing: Timing::At { instants: Vec::new() },
        timezone: around.timezone.map(str::to_owned),
        clock_change: ClockChange::default(),
        start: None,
        end: None,
        jitter: DurationMs(0),
        params: Json::new(&Map::new().into()),
        catch_up: around.catch_up,
        calendar: None,
        paused: Since(false),
        shares_intervals: Since(false),
        assets: Since(None),
    };
    if let Value::Scalar(_) = item.node.value {
        declared.timezone = zone_prefix(reader, item, None).or(declared.timezone);
        declared.timing = pattern(reader, item, None, around)?;
        declared.clock_change = clock_change(&declared.timing);
        check_params(reader, item.node, &item.path, &declared, around);
        return check_fires(reader, item, declared, around);
    }
    let fields = reader.fields(item.node, &item.path, &SCHEDULE)?;
    if let Some(item) = fields.get("name") {
        let text = reader.fixed(item)?;
        declared.name = reader.name(name::any(text), item.node.place, &item.path)?;
    }
    let own = fields.get("timezone").map(|item| workflow::timezone(reader, item));
    if let Some(own) = own {
        declared.timezone = own.map(str::to_owned);
    }
    let prefix = fields.get("cron").and_then(|item| zone_prefix(reader, item, own.flatten()));
    declared.timezone = prefix.or(declared.timezone);
    let zone = declared.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    declared.start =
        fields.get("start").and_then(|item| instant(reader, item, &zone, Zone::unix_ms));
    declared.end =
        fields.get("end").and_then(|item| instant(reader, item, &zone, Zone::end_unix_ms));
    if let Some(item) = fields.get("assets") {
        declared.assets = Since(Some(crate::assets::condition(reader, item)?));
    }
    let has_times =
        declared.assets.is_none() || ["cron", "every", "at"].iter().any(|it| fields.has(it));
    if has_times {
        declared.timing = timing(reader, item, &fields, &zone, around)?;
    } else if let Some((key, item)) = TIME_KEYS.iter().find_map(|it| Some((it, fields.get(it)?))) {
        let message = format!("`{key}` only applies to the times of `cron`, `every` or `at`");
        reader.bad_value(item, Code::Conflict, message);
    }
    declared.clock_change = clock_change(&declared.timing);
    if let Some(item) = fields.get("dst") {
        reader.one_or_more(item, "a policy or a list of policies", |reader, item| {
            set_clock_change(reader, item, &mut declared.clock_change);
        });
    }
    if let Some(jitter) = fields.get("jitter").and_then(|item| reader.duration(item)) {
        declared.jitter = jitter;
    }
    if let Some(item) = fields.get("calendar") {
        let text = reader.fixed(item)?;
        declared.calendar = reader.name(name::any(text), item.node.place, &item.path);
    }
    declared.paused = Since(fields.get("paused").is_some_and(|item| reader.flag(item)));
    if let Some(item) = fields.get("params") {
        declared.params = params(reader, item, around)?;
    }
    check_params(reader, item.node, &item.path, &declared, around);
    if has_times { check_fires(reader, item, declared, around) } else { Some(declared) }
}

/// Reads whichever of `cron`, `every` and `at` is set.
fn timing<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
    zone: &Zone,
    around: WorkflowSettings<'_>,
) -> Option<Timing> {
    const DIALECTS: [(&str, Syntax); 3] =
        [("posix", Syntax::Posix), ("vixie", Syntax::Vixie), ("quartz", Syntax::Quartz)];
    let dialect = fields.get("dialect").map(|item| reader.one_of(item, &DIALECTS, "dialect"));
    let declared = [fields.get("cron"), fields.get("every"), fields.get("at")];
    match declared {
        [Some(cron), None, None] => pattern(reader, cron, dialect, around),
        [None, Some(item), None] => every(reader, item),
        [None, None, Some(item)] => {
            let mut instants = Vec::new();
            reader.one_or_more(item, "a timestamp or a list of timestamps", |reader, item| {
                instants.extend(instant(reader, item, zone, Zone::unix_ms));
            });
            instants.sort_unstable();
            instants.dedup();
            if instants.len() > INSTANTS_MAX {
                let message = format!(
                    "too many scheduled times ({}); the limit is {INSTANTS_MAX}",
                    instants.len()
                );
                reader.bad_value(item, Code::Limit, message);
            }
            (!instants.is_empty()).then_some(Timing::At { instants })
        }
        _ if fields.is_rejected => None,
        _ => {
            let has_several = declared.iter().flatten().count() > 1;
            let (code, message, help) = if has_several {
                let message = "`cron`, `every` and `at` cannot be used together";
                (
                    Code::Conflict,
                    message,
                    "use a list of schedules, each with one of these keys and a `name`",
                )
            } else {
                let message = "a schedule needs one of `cron`, `every` and `at`";
                (Code::MissingKey, message, "for example: `cron: \"0 2 * * *\"`")
            };
            let place = fields.place;
            reader.report.error_with_help(code, place, &item.path, message.to_owned(), help);
            None
        }
    }
}

/// `0 2 * * *`, `@daily` or `@every 10m`. `dialect` is `None` if the file does not set it.
fn pattern<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    dialect: Option<Syntax>,
    around: WorkflowSettings<'_>,
) -> Option<Timing> {
    let (_, text) = cron_dialect::split_zone(reader.short(item)?);
    let place = item.node.place;
    if let Some(period) = text.strip_prefix("@every ") {
        let period = duration::parse(period).map_err(|(message, help)| {
            reader.report.error_with_help(Code::BadDuration, place, &item.path, message, help);
        });
        return at_least(reader, item, period.ok()?);
    }
    // A standard cron alias.
    let text = if text.eq_ignore_ascii_case("@midnight") { "@daily" } else { text };
    let syntax = dialect.unwrap_or_default();
    let is_quartz = syntax == Syntax::Quartz;
    let written = cron_hash::expand(text, around.workflow, is_quartz);
    let pattern = cron_advice::checked(&written, syntax).map_err(|(message, help)| {
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    });
    let pattern = pattern.ok()?;
    if let Some((message, help)) = cron_advice::ambiguity(&written).filter(|_| dialect.is_none()) {
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    }
    for (name, (message, help)) in cron_advice::warnings(&written, syntax) {
        let found = Diagnostic::remark(name, message).with_help(help);
        reader.report.add(found.at(place.span, item.path.to_string()));
    }
    Some(Timing::Cron { pattern, is_quartz })
}

/// Reads the time zone of a `CRON_TZ=` or `TZ=` prefix. `own` is the schedule's `timezone`.
fn zone_prefix(reader: &mut Reader<'_>, item: Item<'_, '_>, own: Option<&str>) -> Option<String> {
    let Value::Scalar(scalar) = &item.node.value else { return None };
    let zone = cron_dialect::split_zone(&scalar.text).0?;
    let (code, message, help) = match own {
        _ if Zone::named(zone).is_none() => (
            Code::BadValue,
            format!("unknown time zone {zone:?}"),
            "use an IANA name, such as `Europe/Paris` or `Asia/Shanghai`",
        ),
        Some(own) if own != zone => (
            Code::Conflict,
            format!("the pattern sets the time zone {zone}, but `timezone` is {own}"),
            "remove one of them",
        ),
        Some(_) | None => return Some(zone.to_owned()),
    };
    reader.report.error_with_help(code, item.node.place, &item.path, message, help);
    None
}

fn every<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Timing> {
    let period = reader.duration(item)?;
    at_least(reader, item, period)
}

fn at_least(reader: &mut Reader<'_>, item: Item<'_, '_>, period: DurationMs) -> Option<Timing> {
    if period < PERIOD_MIN {
        reader.bad_value(item, Code::Limit, "the interval must be at least one second".to_owned());
        return None;
    }
    Some(Timing::Every { period })
}

/// The default daylight saving policy. An hourly schedule follows the clock, and a schedule with a
/// fixed time of day fires once per day.
fn clock_change(timing: &Timing) -> ClockChange {
    let Timing::Cron { pattern, is_quartz } = timing else { return ClockChange::default() };
    let dialect = if *is_quartz { Dialect::Quartz } else { Dialect::Posix };
    if Cron::read(pattern, dialect).is_ok_and(|cron| cron.is_of_every_hour()) {
        ClockChange { skipped: SkippedTime::Skip, repeated: RepeatedTime::Both }
    } else {
        ClockChange::default()
    }
}

fn set_clock_change<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, change: &mut ClockChange) {
    let Some(text) = reader.fixed(item) else { return };
    match text {
        "skip" => change.skipped = SkippedTime::Skip,
        "shift" => change.skipped = SkippedTime::Shift,
        "first" => change.repeated = RepeatedTime::First,
        "last" => change.repeated = RepeatedTime::Last,
        "both" => change.repeated = RepeatedTime::Both,
        _ => {
            let message = format!(
                "{text:?} is not a valid daylight saving policy; use skip or shift for \
                     skipped times, and first, last or both for repeated times"
            );
            reader.bad_value(item, Code::BadValue, message);
        }
    }
}

fn instant<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    zone: &Zone,
    read: fn(&Zone, &str) -> Option<u64>,
) -> Option<UnixMs> {
    let text = reader.fixed(item)?;
    let found = read(zone, text).map(UnixMs);
    if found.is_none() {
        let message = format!("{text:?} is not a valid date or timestamp");
        let help = "write 2026-11-20, 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    }
    found
}

/// Reads the parameters for scheduled runs and checks them against the declared types.
fn params<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    around: WorkflowSettings<'_>,
) -> Option<Json> {
    let mut given = Map::new();
    for (key, node) in reader.entries(item, "a mapping of parameters to values")? {
        let path = Path::Key(&item.path, &key.text);
        let at = Item { node, key: Some(key), path };
        let value = reader.json(at)?;
        if default::is_template(&value) {
            given.insert(key.text.clone().into_owned(), value);
            let message = format!("not supported yet: a template in `{}` here", key.text);
            let help =
                "use the template as the parameter's default, which can read the scheduled time";
            let place = node.place;
            reader.report.error_with_help(Code::NotSupportedYet, place, &path, message, help);
            continue;
        }
        let Some((name, param)) = around.params.get_key_value(key.text.as_ref()) else {
            let names = around.params.keys().map(Name::as_str);
            let near = name::nearest(&key.text, names);
            let help = match near {
                Some(near) => format!("did you mean `{near}`?"),
                None => "declare it under `params` at the top of the file".to_owned(),
            };
            let message = format!("the workflow has no parameter `{}`", key.text);
            reader.report.error_with_help(Code::UnknownParam, key.place, &path, message, help);
            continue;
        };
        let zone = around.timezone.and_then(Zone::named).unwrap_or_default();
        match typed(name, param, &value, &zone) {
            Ok(value) => drop(given.insert(name.to_string(), value)),
            Err(error) => {
                given.insert(name.to_string(), value);
                reader.report.error(error.code, node.place, &path, error.message);
            }
        }
    }
    Some(Json::new(&given.into()))
}

/// Reports required parameters that the schedule does not set.
fn check_params(
    reader: &mut Reader<'_>,
    node: &Node<'_>,
    path: &Path<'_>,
    declared: &ScheduleDefinition,
    around: WorkflowSettings<'_>,
) {
    let given = declared.params.value();
    let is_missing = |(name, param): &(&Name, &Param)| {
        param.default.is_none() && given.get(name.as_str()).is_none()
    };
    for (name, _) in around.params.iter().filter(is_missing) {
        let message = format!("the schedule does not set required parameter `{name}`");
        let help = format!("add `params: {{{name}: ...}}` to the schedule, or set a default");
        reader.report.error_with_help(Code::MissingParam, node.place, path, message, help);
    }
}

/// Rejects a schedule that never fires, and warns about one that will not fire again.
fn check_fires(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    declared: ScheduleDefinition,
    around: WorkflowSettings<'_>,
) -> Option<ScheduleDefinition> {
    let is_over = |at| Ticks::of(&declared, None).is_ok_and(|ticks| ticks.next(at).is_none());
    if is_over(UnixMs(0)) {
        let bounds = if declared.start.is_some() || declared.end.is_some() {
            " between its start and its end"
        } else {
            ""
        };
        let message = format!("this schedule never fires{bounds}");
        let help = "preview the scheduled times with `quorate schedule next --cron PATTERN`";
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        return None;
    }
    let now = now();
    drift::check(reader, item, &declared, around, now);
    if is_over(now) && !declared.catch_up.is_from_start() {
        let message = "this schedule will not fire again: all its times are in the past";
        let found = Diagnostic::remark(Warning::ExpiredSchedule, message);
        let found = found.with_help("set a later `at` or `end`, or remove the schedule");
        reader.report.add(found.at(item.node.place.span, item.path.to_string()));
    }
    Some(declared)
}

pub(crate) fn now() -> UnixMs {
    UnixMs(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0))
}

//! The project file: the pools, calendars, variables, environments and notification channels that
//! a project's workflows need. It refers to secrets by name and never holds their values.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::DaySet;
use quorate_model::workflow::POOL_SLOTS_MAX;
use quorate_model::{
    AlertKind, CHANNELS_MAX, Calendar, DurationMs, Name, Namespace, SETTING_BYTES_MAX,
    SETTINGS_MAX, Shift,
};

use super::target::{self, Target};
use crate::diagnostic::{Code, Diagnostic, Span};
use crate::document::{Node, Value};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;
use crate::warning::Warning;
use crate::{default, name, stray_syntax};

/// The name of the project file.
pub const PROJECT_FILE: &str = "quorate.project.yaml";

/// The longest interval between the messages of a channel.
const EVERY_MAX: DurationMs = DurationMs(24 * 3_600_000);

/// Channel options whose value is a credential.
const CREDENTIALS: [&str; 5] = ["password", "token", "key", "secret", "header.authorization"];

/// Channel kinds whose URL contains a credential.
const SECRET_URLS: [&str; 4] = ["slack", "dingtalk", "wecom", "feishu"];

const OWN_FILE: &str = "put each workflow in a file of its own";

pub(crate) static PROJECT: Schema = Schema {
    what: "a project file",
    pointer: "",
    rules: shape! {
        /// The cluster settings that `quorate apply` creates or updates before the workflows of a
        /// project.
        {
            "$id": "urn:quorate:project:1", "title": "Quorate project",
            "$defs": {
                "warning": crate::accepted::name_schema(),
                "strings": {
                    "type": "object",
                    "additionalProperties": {"type": ["string", "number", "boolean"]},
                },
            },
        }
    },
    keys: keys! {
        /// Does not change the meaning of the project's workflows.
        "edition": {"type": "integer", "const": 3, "doNotSuggest": true},
        /// The name of the project, which its deploys record. `apply --prune` leaves the workflows of
        /// other projects alone.
        "name": {"type": "string", "examples": ["billing"]},
        /// The IANA time zone of the project's workflows, unless one names its own.
        "timezone": {"type": "string", "examples": ["Europe/Paris"]},
        /// The namespace of the project's workflows and settings, if no target is selected.
        "namespace": {"type": "string", "examples": ["sales"]},
        /// Whether `apply` creates the namespace if it is missing. Several projects that own their
        /// namespaces can be applied in one command.
        "owns_namespace": {"type": "boolean", "default": false},
        /// The access of other namespaces to the project's workflows, by namespace.
        "grants": {
            "type": "object", "maxProperties": 1000,
            "additionalProperties": {"$ref": "#/$defs/grant"},
        },
        /// Deployments by name, such as dev and prod. `--target NAME` selects one.
        "targets": {
            "type": "object", "maxProperties": 100,
            "additionalProperties": {"$ref": "#/$defs/target"},
        },
        /// Names of the errors, warnings and notes that the whole project accepts.
        "accept_warnings": {
            "anyOf": [
                {"$ref": "#/$defs/warning"}, {"type": "array", "items": {"$ref": "#/$defs/warning"}},
            ],
        },
        /// Pools by name. A number sets `slots`.
        "pools": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {
                "anyOf": [{"$ref": "#/$defs/pool/properties/slots"}, {"$ref": "#/$defs/pool"}],
            },
        },
        /// Calendars by name. A schedule selects one with `calendar: NAME`.
        "calendars": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {"$ref": "#/$defs/calendar"},
        },
        /// Variables, available to templates as vars.NAME.
        "variables": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {"type": ["string", "number", "boolean", "array", "object"]},
        },
        /// Environments by name. A workflow or a task selects one with `environment: NAME`.
        "environments": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {"$ref": "#/$defs/environment"},
        },
        /// Connections by name. A string sets `url`.
        "connections": {
            "type": "object", "maxProperties": 10000,
            "additionalProperties": {
                "anyOf": [{"type": "string"}, {"$ref": "#/$defs/named_connection"}],
            },
        },
        /// Notification channels by name.
        "channels": {"type": "object", "additionalProperties": {"$ref": "#/$defs/channel"}},
    },
    later: &[],
    hints: &[
        ("secrets", "secrets do not belong in a file; use `quorate secret set NAME`"),
        ("vars", "use `variables`"),
        ("env", "use `environments: {NAME: {env: {...}}}`"),
        ("alerts", "declare `channels` here, and `alerts` in each workflow"),
        ("files", "put `files` in the workflow that uses them"),
        ("workflows", OWN_FILE),
        ("tasks", OWN_FILE),
    ],
};

pub(crate) static POOL: Schema = Schema {
    what: "a pool",
    pointer: "/$defs/pool",
    rules: shape!({"required": ["slots"]}),
    keys: keys! {
        /// Number of slots.
        "slots": {"type": "integer", "minimum": 0},
    },
    later: &[],
    hints: &[("size", "use `slots`"), ("limit", "use `slots`")],
};

pub(crate) static CALENDAR: Schema = Schema {
    what: "a calendar",
    pointer: "/$defs/calendar",
    rules: shape!({
        "$defs": {
            "days": {
                "anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
                "examples": ["MON-FRI", ["12-25", "2026-12-24..2027-01-02"]],
            },
        },
    }),
    keys: keys! {
        /// Days to include. Defaults to all days.
        "include": {"$ref": "#/$defs/days"},
        /// Days to exclude.
        "exclude": {"$ref": "#/$defs/days"},
        /// How to handle a run on a day outside the calendar: skip it, or move it to the next or
        /// previous included day.
        "shift": {"enum": ["skip", "next", "previous"], "default": "skip"},
    },
    later: &[],
    hints: &[("holidays", "use `exclude: [12-25, 2026-04-06]`")],
};

pub(crate) static ENVIRONMENT: Schema = Schema {
    what: "an environment",
    pointer: "/$defs/environment",
    rules: shape!({}),
    keys: keys! {
        /// Environment variables. Values can be templates; `$NAME` is not expanded.
        "env": {"$ref": "#/$defs/strings"},
        /// Shell commands that are sourced before the task.
        "setup": {"type": "string", "examples": [". /opt/spark/env.sh"]},
    },
    later: &[],
    hints: &[("secrets", "use `env: {NAME: \"${{ secrets.NAME }}\"}`")],
};

pub(crate) static CHANNEL: Schema = Schema {
    what: "a channel",
    pointer: "/$defs/channel",
    rules: shape!({"required": ["kind"], "$defs": {"event": {"enum": Vec::from_iter(AlertKind::subscribable().map(AlertKind::text))}}}),
    keys: keys! {
        /// Channel kind, as in `quorate channel set`.
        "kind": {"type": "string", "examples": ["slack", "email", "webhook"]},
        /// Options of that kind. Write a credential as `${{ secrets.NAME }}`.
        "options": {"$ref": "#/$defs/strings"},
        /// Events to send for the cluster and for workflows without `alerts`. Defaults to all
        /// problems.
        "when": {
            "anyOf": [
                {"$ref": "#/$defs/event"}, {"type": "array", "items": {"$ref": "#/$defs/event"}},
            ],
        },
        /// Minimum interval between messages, up to 24h.
        "every": {"type": "string", "default": "1m"},
    },
    later: &[],
    hints: &[("type", "use `kind`"), ("url", "use `options: {url: ...}`")],
};

/// A valid project file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Project {
    /// The name that its deploys record.
    pub name: Option<Name>,
    /// The namespace to use if no target is selected.
    pub namespace: Option<Namespace>,
    /// Whether `apply` creates the namespace, and may deploy the project together with others.
    pub owns_namespace: bool,
    /// The access of other namespaces to the project's workflows.
    pub grants: BTreeSet<quorate_model::NamespaceGrant>,
    /// The deployments, by name.
    pub targets: BTreeMap<Name, Target>,
    /// The number of slots of each pool.
    pub pools: BTreeMap<Name, u32>,
    /// Calendars for schedules.
    pub calendars: BTreeMap<Name, Calendar>,
    /// The values of `vars.NAME`.
    pub variables: BTreeMap<Name, serde_json::Value>,
    /// Named environments.
    pub environments: BTreeMap<Name, Environment>,
    /// Named connections, without credentials.
    pub connections: BTreeMap<Name, quorate_model::Connection>,
    /// Notification channels.
    pub channels: BTreeMap<Name, Channel>,
    /// Warnings and notes, in source order.
    pub warnings: Vec<Diagnostic>,
}

/// A named environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// Environment variables. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// Shell commands that are sourced before the task.
    pub setup: Option<String>,
}

/// A notification channel. This crate does not know the kinds, so the caller checks `kind` and the
/// names of the options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channel {
    /// The kind, such as `slack`.
    pub kind: String,
    /// The options of that kind.
    pub options: BTreeMap<String, String>,
    /// The events to send. Default: all problems.
    pub when: Option<BTreeSet<AlertKind>>,
    /// The minimum interval between messages, as written.
    pub every: Option<String>,
    /// The position of the channel's name, for the caller's diagnostics.
    pub span: Span,
}

/// Reads a project file.
///
/// # Errors
///
/// Returns all errors, warnings and notes in source order if there is at least one error.
pub fn read_project(source: &str) -> Result<Project, Vec<Diagnostic>> {
    let root = stray_syntax::read(source)?;
    let mut reader = Reader::new(source);
    let project = read(&mut reader, &root).unwrap_or_default();
    let is_rejected = reader.report.has_errors();
    if is_rejected {
        return Err(stray_syntax::explain(source, reader.report.finish()));
    }
    stray_syntax::warn(source, &root, &[], &mut reader.report);
    Ok(Project { warnings: reader.report.finish(), ..project })
}

/// Reads the whole file. Returns `None` if it is empty or not a mapping.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, root: &'n Node<'n>) -> Option<Project> {
    if is_null(root) {
        return None;
    }
    let path = Path::Root;
    let fields = reader.fields(root, &path, &PROJECT)?;
    crate::accepted::read(reader, &fields);
    super::Inherited::read(reader, &fields);
    for key in ["owns_namespace", "grants"] {
        if let Some(item) =
            fields.get(key).filter(|_| !fields.has("namespace") && !fields.has("targets"))
        {
            reader.bad_value(
                item,
                Code::Conflict,
                format!("`{key}` requires `namespace` or `targets`"),
            );
        }
    }
    Some(Project {
        name: fields.get("name").and_then(|item| {
            let text = reader.fixed(item)?;
            reader.name(name::any(text), item.node.place, &item.path)
        }),
        namespace: target::namespace(reader, &fields),
        owns_namespace: fields.get("owns_namespace").is_some_and(|item| reader.flag(item)),
        grants: fields.get("grants").map(|it| super::grant::read(reader, it)).unwrap_or_default(),
        targets: fields.get("targets").map(|it| target::targets(reader, it)).unwrap_or_default(),
        pools: named(reader, fields.get("pools"), SETTINGS_MAX, name::any, pool),
        calendars: named(reader, fields.get("calendars"), SETTINGS_MAX, name::any, calendar),
        variables: named(reader, fields.get("variables"), SETTINGS_MAX, name::param, variable),
        environments: named(
            reader,
            fields.get("environments"),
            SETTINGS_MAX,
            name::any,
            environment,
        ),
        connections: named(
            reader,
            fields.get("connections"),
            SETTINGS_MAX,
            name::any,
            super::connection::read,
        ),
        channels: named(reader, fields.get("channels"), CHANNELS_MAX, name::any, channel),
        warnings: Vec::new(),
    })
}

fn is_null(node: &Node<'_>) -> bool {
    matches!(&node.value, Value::Scalar(scalar) if scalar.is_null())
}

/// Reads a mapping of names to settings of one kind.
pub(super) fn named<'n, T>(
    reader: &mut Reader<'n>,
    item: Option<Item<'n, '_>>,
    max: usize,
    check_name: fn(&str) -> Result<Name, String>,
    read_one: fn(&mut Reader<'n>, Item<'n, '_>) -> Option<T>,
) -> BTreeMap<Name, T> {
    let mut settings = BTreeMap::new();
    let Some(item) = item else { return settings };
    for (key, node) in reader.entries_up_to(max, item, "a mapping with names as keys") {
        let path = Path::Key(&item.path, &key.text);
        let name = reader.name(check_name(&key.text), key.place, &path);
        let setting = read_one(reader, Item { node, key: Some(key), path });
        settings.extend(name.zip(setting));
    }
    settings
}

fn check_size(reader: &mut Reader<'_>, item: Item<'_, '_>, bytes: usize) {
    if bytes > SETTING_BYTES_MAX {
        let label = item.path.label();
        let message = format!("`{label}` is {bytes} bytes; the limit is {SETTING_BYTES_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
}

fn size(entries: &BTreeMap<String, String>) -> usize {
    entries.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Reads `4` or `{slots: 4}`.
fn pool<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u32> {
    if !matches!(item.node.value, Value::Map(_)) {
        return reader.whole(item, POOL_SLOTS_MAX);
    }
    let fields = reader.fields(item.node, &item.path, &POOL)?;
    let slots = reader.need(&fields, "slots", "for example, add `slots: 4`")?;
    reader.whole(slots, POOL_SLOTS_MAX)
}

fn calendar<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Calendar> {
    const SHIFTS: [(&str, Shift); 3] =
        [("skip", Shift::Skip), ("next", Shift::Next), ("previous", Shift::Previous)];
    let fields = reader.fields(item.node, &item.path, &CALENDAR)?;
    let include = fields.get("include").map(|item| days(reader, item)).unwrap_or_default();
    let exclude = fields.get("exclude").map(|item| days(reader, item)).unwrap_or_default();
    let shift = fields.get("shift").map(|item| reader.one_of(item, &SHIFTS, "value for `shift`"));
    check_size(reader, item, include.iter().chain(&exclude).map(String::len).sum());
    Some(Calendar { include, exclude, shift: shift.unwrap_or_default() })
}

fn days<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<String> {
    let mut days = Vec::new();
    reader.one_or_more(item, "days such as MON-FRI, or a list of them", |reader, item| {
        let Some(text) = reader.fixed(item) else { return };
        match DaySet::read([text]) {
            Ok(_) => days.push(text.to_owned()),
            Err(error) => reader.bad_value(item, Code::BadValue, error.to_string()),
        }
    });
    days
}

pub(super) fn variable<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
) -> Option<serde_json::Value> {
    let (label, place) = (item.path.label(), item.key.map_or(item.node.place, |key| key.place));
    if is_null(item.node) {
        let message = format!("variable `{label}` has no value");
        let help = "write \"\" for an empty string";
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        return None;
    }
    let value = reader.json(item)?;
    if default::is_template(&value) {
        let message = format!("variable `{label}` cannot be a template");
        let help = "use the template in the workflow, where the value is needed";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    }
    check_size(reader, item, value.to_string().len());
    Some(value)
}

fn environment<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Environment> {
    let fields = reader.fields(item.node, &item.path, &ENVIRONMENT)?;
    let fix = |name: &str, _: &str| format!("set it in a script: `setup: export {name}=...`");
    reader.templates.clear();
    let env = fields.get("env").map(|item| reader.env(item, Role::WorkflowEnv, fix));
    let env = env.unwrap_or_default();
    // Which names a template may use depends on the workflow, so only its syntax is checked.
    for template in std::mem::take(&mut reader.templates) {
        if let Err(error) = quorate_expression::references(template.text) {
            let message = format!("invalid template: {}", error.reason);
            let found = Diagnostic::error(Code::TemplateSyntax, message);
            template.report(reader, found, template.text);
        }
    }
    let setup = fields.get("setup").and_then(|item| reader.fixed(item));
    let setup = setup.filter(|setup| !setup.is_empty());
    // An `env` that is too large by itself is reported at its own position.
    if let Some(setup) = setup {
        check_size(reader, item, size(&env) + setup.len());
    }
    Some(Environment { env, setup: setup.map(str::to_owned) })
}

fn channel<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Channel> {
    let fields = reader.fields(item.node, &item.path, &CHANNEL)?;
    let kind = reader.need(&fields, "kind", "for example, add `kind: slack`");
    let kind = kind.and_then(|item| reader.short(item)).unwrap_or_default();
    let options = fields.get("options").map(|item| options(reader, item, kind)).unwrap_or_default();
    check_size(reader, item, size(&options));
    Some(Channel {
        kind: kind.to_owned(),
        options,
        when: fields.get("when").map(|item| events(reader, item)),
        every: fields.get("every").and_then(|item| every(reader, item)),
        span: item.key.map_or(item.node.place, |key| key.place).span,
    })
}

fn options<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    kind: &str,
) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for (key, node) in reader.entries(item, "a mapping of names to strings").unwrap_or_default() {
        let path = Path::Key(&item.path, &key.text);
        let Some(text) = reader.text(Item { node, key: Some(key), path }) else { continue };
        let option = key.text.as_ref();
        options.insert(option.to_owned(), text.to_owned());
        if quorate_expression::secrets(text).next().is_some() {
            continue;
        }
        // The diagnostic has no span, because an excerpt would copy the credential into CI logs.
        let line = key.place.span.line;
        let found = if CREDENTIALS.contains(&option.to_lowercase().as_str()) {
            let message =
                format!("line {line}: `{option}` is a credential, so it must come from a secret");
            Diagnostic::error(Code::BadValue, message)
        } else if option == "url" && SECRET_URLS.contains(&kind) {
            let message =
                format!("line {line}: anyone who reads this URL can post to the {kind} channel");
            Diagnostic::remark(Warning::SecretChannelUrl, message)
        } else {
            continue;
        };
        let help = format!(
            "store it with `quorate secret set NAME`, and write \
             `{option}: \"${{{{ secrets.NAME }}}}\"`"
        );
        reader.report.add(Diagnostic { pointer: path.to_string(), ..found.with_help(help) });
    }
    options
}

fn events<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeSet<AlertKind> {
    let known = Vec::from_iter(AlertKind::subscribable().map(|kind| (kind.text(), Some(kind))));
    let mut events = BTreeSet::new();
    reader.one_or_more(item, "an event such as failure, or a list of events", |reader, item| {
        events.extend(reader.one_of(item, &known, "alert event"));
    });
    events
}

fn every<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    if reader.duration(item)? > EVERY_MAX {
        reader.bad_value(item, Code::Limit, "`every` must be at most 24h".to_owned());
    }
    reader.text(item).map(str::to_owned)
}

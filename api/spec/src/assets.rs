//! The keys `outlets` of a task, `asset` of a wait or a trigger, and `assets` of a schedule.

use quorate_model::plan::Reads;
use quorate_model::workflow::{Address, Definition, ScheduleDefinition, Timing};
use quorate_model::{ASSET_BYTES_MAX, ASSETS_MAX, AssetCondition, AssetTerm, Name, Namespace};

use crate::Warning;
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

pub(crate) static GROUP: Schema = Schema {
    what: "a group of assets",
    pointer: "/$defs/asset_group",
    rules: shape! {
        /// Assets of which all or any must have been updated.
        {
            "oneOf": [{"required": ["all"]}, {"required": ["any"]}],
            "$defs": {
                "asset": {"type": "string", "minLength": 1, "maxLength": 1500},
                "assets": {
                    "anyOf": [
                        {"$ref": "#/$defs/asset"},
                        {
                            "type": "array", "minItems": 1,
                            "items": {
                                "anyOf": [
                                    {"$ref": "#/$defs/asset"}, {"$ref": "#/$defs/asset_group"},
                                    {"type": "array"},
                                ],
                            },
                        },
                        {"$ref": "#/$defs/asset_group"},
                    ],
                },
            },
        }
    },
    keys: keys! {
        /// Each of these must have been updated.
        "all": {"type": "array", "minItems": 1, "items": {"$ref": "#/$defs/assets"}},
        /// One of these must have been updated.
        "any": {"type": "array", "minItems": 1, "items": {"$ref": "#/$defs/assets"}},
    },
    later: &[],
    hints: &[],
};

pub(crate) static ADDRESS: Schema = Schema {
    what: "the address of an asset",
    pointer: "/$defs/asset_address",
    rules: shape! {
        /// The place where an asset is stored.
        {"oneOf": [{"required": ["connection", "table"]}, {"required": ["path"]}]}
    },
    keys: keys! {
        /// The database, named as in a `sql` task.
        "connection": {"$ref": "#/$defs/sql/properties/connection"},
        /// The table, written as in SQL.
        "table": {"type": "string", "minLength": 1, "examples": ["sales.orders"]},
        /// An absolute path, or a URL.
        "path": {"type": "string", "pattern": "^(/|[a-z][a-z0-9]*://)[^@]*$", "examples": ["s3://lake/orders"]},
    },
    later: &[],
    hints: &[],
};

/// The outlets of a task, and the addresses of those that have one.
type Outlets = (Box<[String]>, Box<[(String, Address)]>);

/// Reads `outlets` from the fields of a task.
pub(crate) fn outlets<'n>(reader: &mut Reader<'n>, task: &Fields<'n, '_>) -> Outlets {
    let Some(item) = task.get("outlets") else { return Outlets::default() };
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    if let Value::Map(_) = item.node.value {
        for (key, node) in reader.entries(item, "a mapping of assets").unwrap_or_default() {
            let one = Item { node, key: Some(key), path: Path::Key(&item.path, &key.text) };
            let Some(name) = checked_name(reader, one, &key.text) else { continue };
            addresses.extend(address(reader, one).map(|it| (name.clone(), it)));
            names.push(name);
        }
    } else {
        reader.one_or_more(item, "an asset or a list of assets", |reader, item| {
            names.extend(name(reader, item));
        });
    }
    names.sort_unstable();
    names.dedup();
    check_count(reader, item, names.len());
    (names.into(), addresses.into())
}

fn address<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Address> {
    if matches!(&item.node.value, Value::Scalar(it) if it.json().is_null()) {
        return None;
    }
    let fields = reader.fields(item.node, &item.path, &ADDRESS)?;
    let [connection, table, path] =
        ["connection", "table", "path"].map(|key| fields.get(key).map(|it| name(reader, it)));
    let has_user = |text: &str| text.contains("://") && text.contains('@');
    let message = match (connection, table, path) {
        (Some(Some(text)), ..) | (.., Some(Some(text))) if has_user(&text) => {
            "an address must not contain a user or a password"
        }
        (Some(connection), Some(table), None) => {
            let (connection, table) = (connection?, table?);
            if crate::lineage::is_table_name(&table) {
                return Some(Address::Table { connection, table });
            }
            "`table` must be a name as in SQL, such as sales.orders"
        }
        (None, None, Some(path)) => {
            let path = path?;
            if path.starts_with('/') || path.contains("://") {
                return Some(Address::Path(path));
            }
            "`path` must be absolute, or a URL such as s3://lake/orders"
        }
        _ if fields.is_rejected => return None,
        _ => "an address needs either `connection` and `table`, or `path`",
    };
    reader.bad_value(item, Code::BadValue, message.to_owned());
    None
}

/// Reads the `asset` of a wait or a trigger. Also returns a workflow's name in the asset's namespace,
/// which stands for its producer until the cluster has found it.
pub(crate) fn dated<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<(String, Name)> {
    let text = name(reader, item)?;
    let split = text.split_once("::").filter(|(it, _)| it.parse::<Namespace>().is_ok());
    let (prefix, asset) =
        split.map_or((String::new(), &*text), |(it, rest)| (format!("{it}::"), rest));
    let local = if asset.parse::<Name>().is_ok() { asset } else { "asset" };
    Some((asset.to_owned(), Name::parse_full(&format!("{prefix}{local}")).ok()?))
}

/// Refuses to read the date of a run that only a schedule on assets can start. That is the time of
/// the last event, also after a backfill of earlier dates.
pub(crate) fn check_dates(
    reader: &mut Reader<'_>,
    fields: &Fields<'_, '_>,
    definition: &Definition,
) {
    let is_undated = |it: &ScheduleDefinition| {
        it.assets.is_some() && matches!(&it.timing, Timing::At { instants } if instants.is_empty())
    };
    // The code of an Airflow DAG asks the API for its dates, and keeps Airflow's rules.
    let is_checked = definition.schedules.iter().any(is_undated) && !definition.has_api_access();
    let Some(item) = fields.get("schedule").filter(|_| is_checked) else { return };
    // Every Python task gets these variables, whether or not its code reads them.
    let mut templates = reader.templates.iter().filter(|it| !it.pointer.contains("/env/RUN_"));
    let reads_date = templates.any(|it| {
        let reads = [Reads::of_template(it.text), Reads::of_condition(it.text)];
        reads.iter().any(Reads::has_date)
    });
    if reads_date {
        let message = "this workflow reads its date, but a schedule on `assets` has no data date: \
                       after a backfill, it would process today";
        let found = Diagnostic::remark(Warning::DateOnAssetSchedule, message.to_owned());
        let found =
            found.with_help("use `triggers: {asset: NAME}`, which runs each date of the asset");
        reader.report.add(found.at(item.node.place.span, item.path.to_string()));
    }
}

/// Reads `assets`: a name, a list of which all are needed, or a group.
pub(crate) fn condition<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<AssetCondition> {
    let mut found = AssetCondition(Vec::new());
    term(reader, item, &mut found.0)?;
    check_count(reader, item, found.assets().count().max(found.0.len().div_ceil(2)));
    Some(found)
}

fn term<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, terms: &mut Vec<AssetTerm>) -> Option<()> {
    if let Value::Scalar(_) = item.node.value {
        terms.push(AssetTerm::Asset(name(reader, item)?));
        return Some(());
    } else if let Value::List(_) = item.node.value {
        return group(reader, item, AssetTerm::All, terms);
    }
    let fields = reader.fields(item.node, &item.path, &GROUP)?;
    match (fields.get("all"), fields.get("any")) {
        (Some(all), None) => group(reader, all, AssetTerm::All, terms),
        (None, Some(any)) => group(reader, any, AssetTerm::Any, terms),
        _ => {
            let message = "a group of assets needs either `all` or `any`".to_owned();
            reader.bad_value(item, Code::BadValue, message);
            None
        }
    }
}

fn group<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    join: fn(u32) -> AssetTerm,
    terms: &mut Vec<AssetTerm>,
) -> Option<()> {
    let nodes = reader.list(item, "a list of assets")?;
    if nodes.is_empty() {
        reader.bad_value(item, Code::BadValue, "the list of assets is empty".to_owned());
        return None;
    }
    for (at, node) in nodes.iter().enumerate() {
        term(reader, Item { node, key: None, path: Path::Index(&item.path, at) }, terms)?;
    }
    terms.push(join(u32::try_from(nodes.len()).ok()?));
    Some(())
}

fn name<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let text = reader.text(item)?;
    checked_name(reader, item, text)
}

fn checked_name(reader: &mut Reader<'_>, item: Item<'_, '_>, text: &str) -> Option<String> {
    if (1..=ASSET_BYTES_MAX).contains(&text.len())
        && !text.contains(char::is_control)
        && !text.contains("${{")
    {
        return Some(text.to_owned());
    }
    let message = format!(
        "the name or address of an asset must be plain text of 1 to {ASSET_BYTES_MAX} bytes"
    );
    reader.bad_value(item, Code::BadName, message);
    None
}

fn check_count(reader: &mut Reader<'_>, item: Item<'_, '_>, count: usize) {
    if count > ASSETS_MAX {
        let message = format!("too many assets ({count}); the limit is {ASSETS_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
}

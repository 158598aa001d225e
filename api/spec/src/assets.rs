//! The keys `outlets` of a task and `assets` of a schedule.

use quorate_model::{ASSET_BYTES_MAX, ASSETS_MAX, AssetCondition, AssetTerm};

use crate::diagnostic::Code;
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

/// Reads `outlets` from the fields of a task.
pub(crate) fn outlets<'n>(reader: &mut Reader<'n>, task: &Fields<'n, '_>) -> Box<[String]> {
    let (Some(item), mut names) = (task.get("outlets"), Vec::new()) else { return [].into() };
    reader.one_or_more(item, "an asset or a list of assets", |reader, item| {
        names.extend(name(reader, item));
    });
    names.sort_unstable();
    names.dedup();
    check_count(reader, item, names.len());
    names.into()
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
    if (1..=ASSET_BYTES_MAX).contains(&text.len())
        && !text.contains(char::is_control)
        && !text.contains("${{")
    {
        return Some(text.to_owned());
    }
    let message = format!("an asset's name must be plain text of 1 to {ASSET_BYTES_MAX} bytes");
    reader.bad_value(item, Code::BadName, message);
    None
}

fn check_count(reader: &mut Reader<'_>, item: Item<'_, '_>, count: usize) {
    if count > ASSETS_MAX {
        let message = format!("too many assets ({count}); the limit is {ASSETS_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
}

//! The endpoint and the keys with which a file sensor or trigger lists an `s3://` path.

use quorate_expression::{is_template, secrets};
use serde_json::{Map, Value};

use crate::diagnostic::Code;
use crate::section::{Fields, Item, Reader};
use crate::template::Role;

pub(crate) const SCHEME: &str = "s3://";

/// The parameter of a file check that holds these settings.
pub(crate) const PARAM: &str = "s3";

pub(crate) const KEYS: [&str; 6] =
    ["endpoint", "region", "access_key_id", "secret_access_key", "session_token", "ca"];

/// Reads the settings, or returns `None` for a local path. `task` is `None` for a trigger.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    (at, path): (Item<'n, '_>, &str),
    fields: Option<&Fields<'n, '_>>,
    task: Option<usize>,
) -> Option<Value> {
    let mut settings = Map::new();
    for key in KEYS {
        let Some(item) = fields.and_then(|fields| fields.get(key)) else { continue };
        if path.starts_with('/') {
            reader.bad_value(
                item,
                Code::Conflict,
                format!("`{key}` only applies to an s3:// path"),
            );
        } else {
            settings.insert(key.to_owned(), setting(reader, item, key, task).into());
        }
    }
    match path.strip_prefix(SCHEME) {
        None if settings.is_empty() => return None,
        Some(rest) if !is_template(rest) && !has_bucket_and_key(rest) => {
            let message = "expected a bucket name and a pattern, such as s3://lake/in/*.csv";
            reader.bad_value(at, Code::BadValue, message.to_owned());
        }
        _ => {}
    }
    let has_keys =
        settings.contains_key("access_key_id") && settings.contains_key("secret_access_key");
    if !has_keys && !fields.is_some_and(|fields| fields.is_rejected) {
        let message = "an s3:// path needs `access_key_id` and `secret_access_key`".to_owned();
        let help = "write `file: {path: ..., access_key_id: ..., secret_access_key: \"${{ secrets.NAME }}\"}`";
        reader.report.error_with_help(Code::MissingKey, at.node.place, &at.path, message, help);
    }
    Some(settings.into())
}

fn has_bucket_and_key(rest: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    rest.split_once('/')
        .is_some_and(|(name, key)| !name.is_empty() && is_name(name) && !key.is_empty())
}

fn setting<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    key: &str,
    task: Option<usize>,
) -> Option<&'n str> {
    let text = reader.text(item)?;
    let is_url = text.starts_with("http://") || text.starts_with("https://");
    let problem = match (key, task) {
        ("secret_access_key" | "session_token", _) if !is_template(text) => {
            "would be visible to anyone who can view the workflow; use `${{ secrets.NAME }}`"
        }
        ("endpoint", _) if !is_template(text) && !is_url => "must start with http:// or https://",
        ("ca", None) => "only applies to a sensor; for a trigger, set SSL_CERT_FILE on the servers",
        (_, None) if is_template(text) && !is_one_secret(text) => {
            "of a trigger must be plain text, or just `${{ secrets.NAME }}`"
        }
        (_, None) => return Some(text),
        (_, Some(index)) => {
            reader.template(item, text, Role::Env(index));
            return Some(text);
        }
    };
    reader.bad_value(item, Code::BadValue, format!("`{key}` {problem}"));
    None
}

fn is_one_secret(text: &str) -> bool {
    let inner = text.strip_prefix("${{").and_then(|rest| rest.strip_suffix("}}"));
    let name = inner.and_then(|inner| inner.trim().strip_prefix("secrets."));
    name.is_some() && name == secrets(text).next()
}

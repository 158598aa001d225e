//! The side of a `copy` that is a file.

use serde_json::{Map, Value as Json, json};

use super::copy::conflict;
use super::template;
use crate::diagnostic::Code;
use crate::project::layout;
use crate::section::{Fields, Item, Reader};
use crate::{s3, workspace};

/// A format of files.
pub(super) struct Format {
    key: &'static str,
    pub(super) what: &'static str,
    /// The other keys that apply to it, besides `skip_columns`.
    options: &'static [&'static str],
    /// The endings of the names that promise it.
    endings: &'static [&'static str],
}

static FORMATS: [Format; 4] = [
    Format {
        key: "csv",
        what: "a CSV file",
        options: &[
            "delimiter",
            "quote",
            "escape",
            "header",
            "null_text",
            "encoding",
            "decimal",
            "date_order",
            "skip_lines",
        ],
        endings: &["csv", "tsv", "tab"],
    },
    Format { key: "parquet", what: "a Parquet file", options: &[], endings: &["parquet", "pq"] },
    Format {
        key: "jsonl",
        what: "a JSON Lines file",
        options: &["encoding"],
        endings: &["jsonl", "ndjson"],
    },
    Format {
        key: "xlsx",
        what: "a workbook",
        options: &["sheet", "header", "null_text", "decimal", "date_order", "skip_lines"],
        endings: &["xlsx"],
    },
];

/// The endings of formats that a copy does not write.
const OTHER_ENDINGS: [&str; 17] = [
    "json", "xls", "xlsm", "ods", "xml", "html", "pdf", "avro", "orc", "arrow", "feather", "zip",
    "bz2", "xz", "zst", "tar", "tgz",
];

impl Format {
    pub(super) fn takes(&self, key: &str) -> bool {
        [self.key, "skip_columns"].contains(&key) || self.options.contains(&key)
    }
}

pub(super) fn format_of(side: &Fields<'_, '_>) -> Option<&'static Format> {
    FORMATS.iter().find(|it| side.has(it.key))
}

/// Returns the path in a compiled side, if it is a file.
pub(crate) fn path_of(side: &Json) -> Option<&str> {
    side["csv"].as_str().or_else(|| side["path"].as_str())
}

/// Stores the path. A plain CSV file has the form that workers of earlier releases read too.
fn store(side: &mut Map<String, Json>, format: &Format, path: &str) {
    if format.key == "csv" && !side.contains_key("connection") {
        side.insert("csv".to_owned(), json!(path));
    } else {
        side.extend([("path".to_owned(), json!(path)), ("format".to_owned(), json!(format.key))]);
    }
}

/// Reports a path that needs a connection, or that does not suit one.
fn check_bucket(reader: &mut Reader<'_>, (item, path): (Item<'_, '_>, &str), has_connection: bool) {
    if !has_connection && path.starts_with(s3::SCHEME) {
        let help = "add `connection: NAME`, and store the keys with `quorate connection set NAME s3://BUCKET`";
        conflict(reader, item, "an s3:// path needs a connection", help);
    } else if has_connection && !path.starts_with(['/', '$']) && !path.starts_with(s3::SCHEME) {
        let help = "write an s3:// path, or one that starts with / and is appended to the connection's URL";
        conflict(reader, item, "with a `connection`, the file is in a bucket", help);
    }
}

pub(super) fn read_source<'n>(
    reader: &mut Reader<'n>,
    from: &Fields<'n, '_>,
    index: usize,
    side: &mut Map<String, Json>,
) {
    let Some((format, item)) = format_of(from).and_then(|it| Some((it, from.get(it.key)?))) else {
        return;
    };
    let path = template(reader, item, index).unwrap_or_default();
    check_bucket(reader, (item, path), from.has("connection"));
    // A value in a template must not turn a file of the task into any file of the worker.
    side.insert("is_absolute".to_owned(), json!(path.starts_with('/')));
    let levels = layout::levels_up(path).min(layout::height(&reader.declared_files));
    side.extend((levels > 0).then(|| ("levels_up".to_owned(), json!(levels))));
    store(side, format, path);
}

pub(super) fn read_target<'n>(
    reader: &mut Reader<'n>,
    to: &Fields<'n, '_>,
    index: usize,
    side: &mut Map<String, Json>,
) {
    let Some((format, item)) = format_of(to).and_then(|it| Some((it, to.get(it.key)?))) else {
        return;
    };
    let is_remote = to.has("connection");
    let text = if is_remote { template(reader, item, index) } else { reader.fixed(item) };
    let Some(text) = text else { return };
    check_bucket(reader, (item, text), is_remote);
    let fixed = text.rsplit("}}").next().unwrap_or_default();
    if fixed.contains(['*', '?', '[', '{', '\\']) || text.ends_with('/') {
        let message = format!("{text:?} must name one file, such as out/orders.{}", format.key);
        reader.bad_value(item, Code::Conflict, message);
    }
    let name = fixed.to_ascii_lowercase();
    let (name, is_packed) = name.strip_suffix(".gz").map_or((&*name, false), |it| (it, true));
    let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
    let promised = FORMATS.iter().find(|it| it.endings.contains(&ending));
    let has_tabs = side.get("delimiter").is_none_or(|it| it == "\t");
    if promised.is_some_and(|it| it.key != format.key)
        || OTHER_ENDINGS.contains(&ending)
        || is_packed && format.key == "parquet"
        || ["tsv", "tab"].contains(&ending) && !has_tabs
    {
        let message = format!("the name {text:?} promises another format than the copy writes");
        conflict(reader, item, &message, &format!("end the name with .{}", format.endings[0]));
    }
    let is_local = !is_remote && !text.starts_with(s3::SCHEME);
    let path =
        if is_local { workspace::artifacts(reader, item).pop() } else { Some(text.to_owned()) };
    store(side, format, &path.unwrap_or_default());
}

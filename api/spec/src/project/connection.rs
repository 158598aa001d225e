//! The connections of a project file.

use std::collections::BTreeMap;

use quorate_model::{Connection, Endpoint};

use crate::connection::separate;
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::name;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};

const USE_SECRET: &str =
    "store the password with `quorate secret set NAME`, and write `secret: NAME`";

pub(crate) static CONNECTION: Schema = Schema {
    what: "a connection",
    pointer: "/$defs/named_connection",
    rules: shape!({"required": ["url"]}),
    keys: keys! {
        /// URL of the database or service, without a password.
        "url": {"type": "string", "examples": ["postgres://etl@db.example.com/sales"]},
        /// User name, if the URL has none.
        "user": {"type": "string"},
        /// Name of the secret that holds the password, token or private key.
        "secret": {"type": "string", "examples": ["WAREHOUSE_PASSWORD"]},
        /// Files or folders of a JDBC driver. A relative path starts at the project files.
        "jars": {"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}]},
        /// Class of a JDBC driver that does not register itself.
        "driver": {"type": "string"},
        /// Options, as in `quorate connection set`.
        "options": {"$ref": "#/$defs/strings"},
    },
    later: &[],
    hints: &[("host", "put the host in `url`")],
};

/// Reports an error without an excerpt, which would copy a password into CI logs.
fn refuse(reader: &mut Reader<'_>, item: Item<'_, '_>, reason: &str) {
    let line = item.key.map_or(item.node.place, |key| key.place).span.line;
    let message = format!("line {line}: connection `{}`: {reason}", item.path.label());
    let found = Diagnostic::error(Code::BadValue, message);
    reader.report.add(Diagnostic { pointer: item.path.to_string(), ..found });
}

/// Reads a URL or a mapping.
pub(super) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Connection> {
    let in_clear = || format!("a credential does not belong in this file; {USE_SECRET}");
    let written = if let Value::Map(entries) = &item.node.value {
        if entries.iter().any(|(key, _)| matches!(&*key.text, "password" | "token" | "key")) {
            refuse(reader, item, &in_clear());
            return None;
        }
        mapping(reader, item)?
    } else {
        let endpoint = Endpoint { url: reader.text(item)?.to_owned(), ..Endpoint::default() };
        Connection { endpoint, ..Connection::default() }
    };
    match separate(written.endpoint, None) {
        Ok((endpoint, taken)) if taken.is_empty() => {
            return Some(Connection { endpoint, ..written });
        }
        Ok(_) => refuse(reader, item, &in_clear()),
        Err(reason) => refuse(reader, item, &reason),
    }
    None
}

fn mapping<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Connection> {
    let fields = reader.fields(item.node, &item.path, &CONNECTION)?;
    let url =
        reader.need(&fields, "url", "for example, add `url: postgres://etl@HOST/DATABASE`")?;
    let url = reader.text(url)?.to_owned();
    let [user, driver, secret] = ["user", "driver", "secret"]
        .map(|key| fields.get(key).and_then(|item| reader.text(item)).map(str::to_owned));
    let (mut jars, mut options) = (Vec::new(), BTreeMap::new());
    if let Some(item) = fields.get("jars") {
        reader.one_or_more(item, "a path or a list of paths", |reader, item| {
            jars.extend(reader.text(item).map(str::to_owned));
        });
    }
    if let Some(item) = fields.get("options") {
        for (key, node) in reader.entries(item, "a mapping of names to strings").unwrap_or_default()
        {
            let path = Path::Key(&item.path, &key.text);
            let text = reader.text(Item { node, key: Some(key), path });
            options.extend(text.map(|text| (key.text.to_string(), text.to_owned())));
        }
    }
    let secret = secret.map(|text| name::variable(&text).and_then(|()| name::any(&text)));
    let Ok(secret) = secret.transpose() else {
        refuse(reader, item, &format!("`secret` is not the name of a secret; {USE_SECRET}"));
        return None;
    };
    Some(Connection {
        endpoint: Endpoint { url, user, driver, jars, options },
        secret,
        sealed: None,
    })
}

//! The `docker` task kind. It is valid in a file, although no worker can run it yet.

use serde_json::{Map, Value as Json, json};

use super::{Response, template};
use crate::diagnostic::{Code, Diagnostic, Severity};
use crate::section::{Item, Reader, Schema};

pub(crate) const DOCKER: Schema = Schema {
    what: "`docker`",
    keys: &["image", "command"],
    spellings: &[("args", "command")],
    later: &["entrypoint", "volumes", "network", "user", "pull"],
    hints: &[("env", "put `env` on the task, next to `docker`")],
};

/// Reads `docker` and warns that it is not supported yet. Returns the parameters for the worker.
pub(super) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    _: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &DOCKER) else { return params };
    if let Some(item) = reader.need(&fields, "image", "for example: `image: alpine:3`") {
        params.insert("image".to_owned(), json!(template(reader, item, index)));
    }
    if let Some(item) = fields.get("command") {
        let mut words = Vec::new();
        reader.one_or_more(item, "a string or a list of arguments", |reader, item| {
            words.extend(template(reader, item, index));
        });
        params.insert("command".to_owned(), json!(words));
    }
    let message = "workers do not support `docker` yet, so this task cannot run".to_owned();
    let found = Diagnostic::new(Severity::Warning, Code::NotSupportedYet, message);
    let help = "use `run: docker run --rm IMAGE` instead";
    reader.report.add(found.with_help(help).at(item.node.place.span, item.path.to_string()));
    params
}

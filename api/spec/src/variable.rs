//! The `vars`, `environment` and `secrets` keys, which use settings stored in the cluster.

use std::collections::BTreeMap;

use quorate_model::{Json, Name};

use crate::diagnostic::Code;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::template::Role;
use crate::usage::Subject;
use crate::{default, name};

/// Maximum number of variables in a workflow.
const VARS_MAX: usize = 256;

/// Reads `vars`: names and values.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, Json> {
    let mut vars = BTreeMap::new();
    for (key, node) in reader.entries_up_to(VARS_MAX, item, "a mapping of names to values") {
        let path = Path::Key(&item.path, &key.text);
        let name = reader.name(name::param(&key.text), key.place, &path);
        let item = Item { node, key: Some(key), path };
        let Some(value) = reader.json_of(item, Subject::Var(&key.text)) else { continue };
        if default::is_template(&value) {
            let message = format!("variable `{}` cannot be a template", key.text);
            let help = "use the template as a parameter's default, or where the value is needed";
            reader.report.error_with_help(Code::BadValue, node.place, &path, message, help);
        }
        vars.extend(name.map(|name| (name, Json::new(&value))));
    }
    vars
}

/// Maximum number of secrets in the environment of a workflow or task.
const SECRETS_MAX: usize = 256;

/// Reads `env` and adds each entry of `secrets` under its own name.
pub(crate) fn env<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    role: Role,
) -> BTreeMap<String, String> {
    let env = fields.get("env").map(|item| reader.env(item, role, instead_of_expansion));
    let mut env = env.unwrap_or_default();
    let Some(item) = fields.get("secrets") else { return env };
    let mut count = 0;
    reader.one_or_more(item, "the name of a secret or a list of names", |reader, item| {
        let Some(name) = reader.fixed(item) else { return };
        count += 1;
        if reader.name(name::variable(name), item.node.place, &item.path).is_none() {
            return;
        }
        if env.insert(name.to_owned(), format!("${{{{ secrets.{name} }}}}")).is_some() {
            let message = format!("`{name}` is in both `env` and `secrets`, or twice in `secrets`");
            let help = "list it once, in `secrets`";
            reader.report.error_with_help(
                Code::Conflict,
                item.node.place,
                &item.path,
                message,
                help,
            );
        }
    });
    if count > SECRETS_MAX {
        reader.bad_value(
            item,
            Code::Limit,
            format!("too many secrets ({count}); the limit is {SECRETS_MAX}"),
        );
    }
    env
}

/// Suggests how to set a variable whose value refers to another one.
fn instead_of_expansion(name: &str, value: &str) -> String {
    if name != "PATH" {
        return format!("set it in the script with `export {name}=...`, or write the full value");
    }
    let folders: Vec<&str> = value.split(':').filter(|folder| !folder.contains('$')).collect();
    let folders = if folders.is_empty() { "FOLDER".to_owned() } else { folders.join(", ") };
    format!("use `path: [{folders}]` next to `env`; it adds folders in front of PATH")
}

/// Reads `environment`: a name, or a template that evaluates to a name.
pub(crate) fn environment<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    role: Role,
) -> Option<String> {
    let text = reader.text(item)?;
    if quorate_expression::secrets(text).next().is_some() {
        reader.bad_value(item, Code::BadValue, "`environment` cannot contain a secret".to_owned());
    } else if quorate_expression::is_template(text) {
        reader.template(item, text, role);
    } else {
        reader.name(name::any(text), item.node.place, &item.path)?;
    }
    Some(text.to_owned())
}

//! Reads the id of a task, or derives it from the task's name.

use std::borrow::Cow;

use quorate_model::Name;

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Key, Place};
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Reader, Respelling};
use crate::warning::Warning;

/// Like [`id`], for a task whose id is its key in a mapping.
pub(crate) fn id_of_key<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    key: &'n Key<'n>,
    path: &Path<'_>,
) -> (Cow<'n, str>, Place, Name) {
    if let Some(item) = fields.get("id") {
        let message = format!("the task's id is already its key `{}`; remove `id`", key.text);
        reader.bad_value(item, Code::Conflict, message);
    }
    let name = reader.name(name::task(&key.text), key.place, path);
    (Cow::Borrowed(&key.text), key.place, name.unwrap_or_else(placeholder))
}

/// Returns the id as written, its position, and the id as a name. An invalid id is replaced by a
/// placeholder, so that the other errors in the file are still reported.
pub(crate) fn id<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
) -> (Cow<'n, str>, Place, Name) {
    let named = fields.get("name").filter(|_| fields.get("id").is_none());
    let Some(item) = fields.get("id").or(named) else {
        if !fields.is_rejected {
            let message = "a task needs an `id`".to_owned();
            let help = "for example, add `id: load`";
            let place = fields.place;
            reader.report.error_with_help(Code::MissingKey, place, path, message, help);
        }
        return ("".into(), fields.place, placeholder());
    };
    let text = reader.fixed(item).unwrap_or("");
    let place = item.node.place;
    let read = name::task(text);
    if let Some(key) = named.and_then(|named| named.key) {
        let made = slug(text);
        // Only an ASCII name without dots is used as it is. Others keep their derived id.
        let found =
            match (read.is_ok() && text.is_ascii() && !text.contains('.'), name::task(&made)) {
                (true, _) => {
                    reader.respellings.push(Respelling {
                        key: key.place,
                        canonical: "id",
                        unit: None,
                    });
                    let message = "the task has no `id`, so its `name` is used as the id";
                    Diagnostic::remark(Warning::NameAsId, message)
                }
                (false, Ok(name)) => {
                    let message =
                        format!("the task has no `id`, so `{made}` is derived from its `name`");
                    let found = Diagnostic::remark(Warning::DerivedId, message);
                    let id = if text.is_ascii() { None } else { name::unicode_slug(text, '_') };
                    let id = id.filter(|id| name::task(id).is_ok());
                    let found =
                        found.with_help(format!("add `id: {}`", id.as_ref().unwrap_or(&made)));
                    reader.report.add(found.at(place.span, item.path.to_string()));
                    return (made.into(), place, name);
                }
                (false, Err(_)) => Diagnostic::error(Code::MissingKey, "a task needs an `id`"),
            };
        let help = format!("add `id: {made}`");
        reader.report.add(found.with_help(help).at(place.span, item.path.to_string()));
        return (text.into(), place, read.unwrap_or_else(|_| placeholder()));
    }
    if text.is_empty() {
        return (text.into(), place, placeholder());
    }
    (text.into(), place, reader.name(read, place, &item.path).unwrap_or_else(placeholder))
}

/// The name that stands in for a missing or invalid one.
pub(crate) fn placeholder() -> Name {
    "unnamed".parse().expect("the name is valid")
}

/// An id made from a title.
fn slug(title: &str) -> String {
    let keep = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    title.trim().chars().take(32).map(keep).collect()
}

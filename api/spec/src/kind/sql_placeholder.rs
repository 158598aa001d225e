//! Finds the placeholders of other tools in SQL. Nothing fills them, so a statement would compare
//! with their text and find no row.

use super::sql_readings::Setting;
use super::sql_token::{Dialect, Kind, tokenize};
use crate::diagnostic::{Code, Diagnostic};
use crate::foreign_syntax;
use crate::section::{Fields, Item, Reader};

/// Reads `verbatim`, which applies to the statements that are read next.
pub(super) fn begin<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) {
    reader.is_verbatim_sql = fields.get("verbatim").is_some_and(|item| reader.flag(item));
}

/// Refuses a placeholder. `locate` gives the prefix of the message for a byte offset.
pub(super) fn check(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    (text, setting): (&str, Setting<'_>),
    locate: &dyn Fn(usize) -> String,
) {
    if reader.is_verbatim_sql || !["{{", "${", "$["].iter().any(|mark| text.contains(mark)) {
        return;
    }
    let code = without_comments(text, setting.dialect.unwrap_or(Dialect::Postgres));
    let is_declared =
        |name: &str| setting.bound.contains(&name) || reader.param_names.contains(name);
    let found = foreign_syntax::placeholder(&code);
    let Some(found) = found.or_else(|| foreign_syntax::named_placeholder(&code, &is_declared))
    else {
        return;
    };
    let at = locate(code.find(found).unwrap_or(0));
    let message =
        format!("{at}`{found}` is another tool's syntax, and would reach the database as it is");
    let help = "write `:day` without quotes, and add `params: {day: \"${{ ds }}\"}`; to send the text \
                unchanged, add `verbatim: true`";
    let span = reader.report.locate(item.node.place, found);
    let error = Diagnostic::error(Code::BadValue, message).with_help(help);
    reader.report.add(error.at(span, item.path.to_string()));
}

/// Blanks the comments, and keeps every offset.
fn without_comments(text: &str, dialect: Dialect) -> String {
    let mut code = text.to_owned();
    for token in tokenize(text, dialect).unwrap_or_default() {
        if token.kind == Kind::Comment {
            code.replace_range(token.at..token.end(), &" ".repeat(token.text.len()));
        }
    }
    code
}

//! The keys of a `sql` task that need a worker of format 3.

use quorate_model::plan::RESPONSE;
use quorate_model::workflow::{Action, Term, WorkKind};
use quorate_model::{Json, Name};
use serde_json::{Map, Value, json};

use super::statement::{DOLPHIN_FIELD, SERVER_ZONE};
use crate::diagnostic::Code;
use crate::section::{Fields, Reader};

const KEYS: [&str; 3] = ["timezone", "result_from", "max_rows"];

/// The largest `max_rows`.
const ROWS_MAX: u32 = 1_000_000;

/// Reads the keys. `count` is the number of statements, if they are available.
pub(super) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    count: Option<usize>,
) -> Map<String, Value> {
    let mut params = Map::new();
    if let Some(item) = fields.get("timezone")
        && let Some(name) = reader.fixed(item)
        && (name == SERVER_ZONE || crate::workflow::timezone(reader, item).is_some())
    {
        params.insert("timezone".to_owned(), json!(name));
    }
    if let Some(item) = fields.get("result_from")
        && let Some(number) = reader.whole(item, u32::MAX)
    {
        if number == 0 {
            let message = "`result_from` counts the statements from 1".to_owned();
            reader.bad_value(item, Code::BadValue, message);
        } else if let Some(count) = count.filter(|count| (1..number as usize).contains(count)) {
            let message =
                format!("`result_from` is {number}, but the last statement is number {count}");
            reader.bad_value(item, Code::UnknownReference, message);
        }
        params.insert("result_from".to_owned(), json!(number));
    }
    if let Some(item) = fields.get("max_rows") {
        params.insert("max_rows".to_owned(), json!(reader.whole(item, ROWS_MAX)));
    }
    params
}

/// Returns whether a task or a sensor uses one of the keys, or a field of `response` that is as new.
pub(crate) fn are_used(action: &Action) -> bool {
    let uses = |kind: &Name, params: &Json| {
        if !WorkKind::Sql.is(kind.as_str()) {
            return false;
        }
        let params = params.value();
        let response = params[RESPONSE].to_string();
        KEYS.iter().any(|key| params.get(key).is_some())
            || ["columns", DOLPHIN_FIELD]
                .iter()
                .any(|field| response.contains(&format!("{RESPONSE}.{field}")))
    };
    let mut terms = action.wait().into_iter().flat_map(|wait| wait.terms());
    matches!(action, Action::Work { kind, params } if uses(kind, params))
        || terms.any(|term| matches!(term, Term::Look { kind, params } if uses(kind, params)))
}

#[cfg(test)]
mod tests {
    use quorate_model::format::FormatVersion;

    use crate::parse;

    #[test]
    fn new_keys_keep_a_workflow_from_older_workers() {
        for task in ["SQL", "wait: {SQL}", "wait: {all: [{SQL}, {file: /a}]}"] {
            for key in ["once: false", "timezone: server", "result_from: 1", "max_rows: 5"] {
                let sql = format!("sql: {{connection: 'mysql://h/d', query: select 1, {key}}}");
                let file = format!("tasks: [{{id: a, {}}}]", task.replace("SQL", &sql));
                let definition = parse(&file, Some("w")).unwrap().definition;
                let is_new = FormatVersion::required_by(&definition) >= FormatVersion::V3;
                assert_eq!(is_new, key != "once: false", "{file}");
            }
        }
    }

    #[test]
    fn rejects_an_unknown_zone_or_statement() {
        for (key, message) in [
            ("timezone: Asia/Atlantis", "Asia/Atlantis"),
            ("result_from: 0", "from 1"),
            ("result_from: 2", "the last statement is number 1"),
            ("max_rows: -1", "must be an integer"),
        ] {
            let file =
                format!("tasks: [{{id: a, sql: {{connection: A, query: select 1, {key}}}}}]");
            let found = parse(&file, Some("w")).unwrap_err();
            assert!(found.iter().any(|one| one.message.contains(message)), "{found:?}");
        }
    }
}

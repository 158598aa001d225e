//! The keys `timezone`, `result_from` and `max_rows` of a `sql` task.

use serde_json::{Map, Value, json};

use super::statement::SERVER_ZONE;
use crate::diagnostic::Code;
use crate::section::{Fields, Reader};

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

#[cfg(test)]
mod tests {
    use crate::parse;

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

//! Remembers a few rows that a load has written, to notice that its table was rebuilt.

use std::collections::BTreeMap;

use quorate_spec::sql::Dialect;
use serde::{Deserialize, Serialize};

use super::driver::Catalog;
use super::pipe::Fault;
use super::table::{Table, quoted};
use super::upsert::STAGING;
use crate::mysql::copy::string;

/// With fewer, the deletion of single rows would look like a rebuild.
const KEYS_MAX: usize = 8;

/// The keys of rows, newest first. Each has its values by column.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Witnesses(Vec<BTreeMap<String, String>>);

fn name(column: &str, dialect: Dialect) -> String {
    quoted(column, if dialect.is_mysql() { "`" } else { "\"" })
}

impl Witnesses {
    /// Adds the greatest keys that an upsert has staged.
    pub(super) async fn add(
        &mut self,
        session: &mut impl Catalog,
        table: &Table,
    ) -> Result<(), Fault> {
        let key = Vec::from_iter(table.columns.iter().filter(|it| it.is_key).map(|it| &it.name));
        let names = Vec::from_iter(key.iter().map(|it| name(it, session.dialect())));
        let (list, order) = (names.join(", "), names.join(" DESC, "));
        let query = format!("SELECT {list} FROM {STAGING} ORDER BY {order} DESC LIMIT {KEYS_MAX}");
        let rows = session.list(&query).await?.into_iter();
        let new = Vec::from_iter(rows.map(|row| key.iter().copied().cloned().zip(row).collect()));
        self.0.retain(|it| !new.contains(it));
        self.0.splice(0..0, new);
        self.0.truncate(KEYS_MAX);
        Ok(())
    }

    /// Forgets the rows if the table has none of them, and returns whether it did.
    pub(super) async fn are_gone(
        &mut self,
        session: &mut impl Catalog,
        table: &Table,
    ) -> Result<bool, Fault> {
        let dialect = session.dialect();
        let equal = |(column, value): (&String, &String)| {
            let literal = if dialect == Dialect::Postgres {
                format!("E{}", string(value, Dialect::MySql))
            } else {
                string(value, dialect)
            };
            format!("{} = {literal}", name(column, dialect))
        };
        // The text of a binary key cannot be sent back.
        self.0.retain(|key| {
            key.iter().all(|(column, value)| {
                table.columns.iter().any(|it| it.name == *column)
                    && !value.contains(['\0', char::REPLACEMENT_CHARACTER])
            })
        });
        let each = self.0.iter().map(|key| Vec::from_iter(key.iter().map(equal)).join(" AND "));
        let condition = Vec::from_iter(each).join(" OR ");
        let query = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", table.name);
        let are_gone = !self.0.is_empty() && session.list(&query).await?.is_empty();
        if are_gone {
            self.0.clear();
        }
        Ok(are_gone)
    }
}

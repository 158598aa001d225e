//! Updates the rows whose key the table has, and inserts the others.
//!
//! The rows first go to a temporary table, by the same path as in any copy. There the server finds
//! duplicate keys by its own rules of equality, and the worker's memory does not grow with the rows.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::ChangedRows;
use quorate_spec::sql::{Dialect, Statement};

use super::changes;
use super::driver::{Catalog, Driver, compare_counts};
use super::fit::Type;
use super::pipe::{Fault, Outlet, shown};
use super::table::{Column, Table, TableName, quoted};
use crate::session::Values;
use crate::sqlite::times::COLLATION;
use quorate_runtime::task::{Failure, log_line};

pub(super) const NULL_KEY: &str =
    "the value is NULL, but `upsert` needs a key in every row; leave such rows out of the source";

pub(super) const STAGING: &str = "quorate_upsert";

/// Lists the columns of the unique indexes of the table `{table}` that cover all its rows. Only the
/// columns of the key have an operator class.
const POSTGRES_KEYS: &str = "SELECT indexrelid::text, attname::text, '' FROM pg_index \
     JOIN pg_attribute ON attrelid = indrelid \
     AND attnum = ANY ((indkey::int2[])[0:array_length(indclass::oid[], 1) - 1]) \
     WHERE indrelid = convert_from(decode('{table}', 'hex'), 'UTF8')::regclass \
     AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL";

/// The same for SQLite, where an `INTEGER PRIMARY KEY` has no index.
const SQLITE_KEYS: &str = "SELECT i.name, c.name, c.coll FROM pragma_index_list({table}, {schema}) i, \
     pragma_index_xinfo(i.name, {schema}) c WHERE i.\"unique\" AND NOT i.partial AND c.key \
     UNION ALL SELECT '', name, '' FROM pragma_table_info({table}, {schema}) WHERE pk";

/// The columns of a unique index, each with the collation that the temporary table would lack.
type Index = BTreeMap<String, String>;

/// An upsert whose key has been checked.
pub(super) struct Upsert<'t> {
    table: &'t Table,
    dialect: Dialect,
    key: Index,
}

/// The effect of an upsert.
pub(super) struct Merged {
    pub(super) updated: u64,
    pub(super) inserted: u64,
    pub(super) dates: ChangedRows,
}

pub(super) fn check_dialect(dialect: Dialect) -> Result<(), Failure> {
    dialect.is_native().then_some(()).ok_or_else(|| {
        Failure::permanent(
            "`upsert` needs PostgreSQL, MySQL, MariaDB or SQLite; copy to a staging table, and merge \
             it in a `sql` task",
        )
    })
}

/// Marks the key among the columns that the copy fills.
pub(super) fn mark_key(table: &mut Table, all: &Table, names: &[String]) -> Result<(), Failure> {
    for name in names {
        let name = &all.find(name).map_err(|it| Failure::permanent(format!("upsert: {it}")))?.name;
        let column = table.columns.iter_mut().find(|column| column.name == *name);
        let lacks = || format!("upsert: the source has no column for the key {name:?}; add it");
        column.ok_or_else(|| Failure::permanent(lacks()))?.is_key = true;
    }
    Ok(())
}

impl<'t> Upsert<'t> {
    /// Fails unless a unique index has exactly the marked columns.
    pub(super) async fn prepare(
        session: &mut impl Catalog,
        table: &'t Table,
        name: &TableName,
    ) -> Result<Self, Fault> {
        let keys = table.columns.iter().filter(|column| column.is_key);
        let wanted: BTreeSet<&String> = keys.map(|column| &column.name).collect();
        let indexes = unique_indexes(session, table, name).await?;
        // The entry for SQLite's primary key comes first, and has no collations.
        if let Some(key) = indexes.values().rfind(|index| index.keys().eq(wanted.iter().copied())) {
            return Ok(Self { table, dialect: session.dialect(), key: key.clone() });
        }
        let known: BTreeSet<String> = indexes.values().map(|it| listed(it.keys())).collect();
        let others = Vec::from_iter(known).join(" or ");
        let other =
            if others.is_empty() { others } else { format!(", or use the key {others:.300}") };
        Err(Failure::permanent(format!(
            "upsert: table {} has no primary key or unique index on exactly {}; create one{other}",
            table.name,
            listed(wanted.into_iter())
        ))
        .into())
    }

    /// Loads all rows into the temporary table.
    pub(super) async fn stage<S: Driver>(
        &self,
        session: &mut S,
        outlet: &mut Outlet<'_>,
    ) -> Result<(), Fault> {
        let options = if self.dialect.is_mysql() {
            // A server can require a primary key in every table.
            "(quorate_row BIGINT AUTO_INCREMENT PRIMARY KEY, quorate_old BOOL NOT NULL DEFAULT 0) \
             ENGINE = InnoDB"
        } else if self.dialect == Dialect::Postgres {
            "ON COMMIT DROP"
        } else {
            ""
        };
        let (columns, name) = (self.join(|_| true, ", ", str::to_owned), &self.table.name);
        let create = format!(
            "CREATE TEMPORARY TABLE {STAGING} {options} AS SELECT {columns} FROM {name} LIMIT 0"
        );
        session.command(&create).await?;
        let staging = Table::new(STAGING.to_owned(), self.table.columns.clone());
        session.write_rows(&Table { is_binary: self.table.is_binary, ..staging }, outlet).await?;
        // The pipe sees the nulls of all other rows.
        if self.table.is_binary {
            let is_null = self.join(|it| it.is_key, " OR ", |name| format!("{name} IS NULL"));
            if count(session, &format!("{STAGING} WHERE {is_null}")).await? > 0 {
                let message = format!("key {}: {NULL_KEY}", listed(self.key.keys()));
                return Err(Failure::permanent(message).into());
            }
        }
        Ok(())
    }

    /// Moves the `sent` rows into the table. An incremental load leaves out those that the table has
    /// already, and finds the old and the new dates of the others in the column `dated`.
    pub(super) async fn merge(
        &self,
        session: &mut impl Catalog,
        sent: u64,
        (is_incremental, dated): (bool, Option<&Column>),
    ) -> Result<Merged, Fault> {
        let (name, is_postgres) = (&self.table.name, self.dialect == Dialect::Postgres);
        let is_first =
            is_postgres && session.list(&format!("SELECT 1 FROM {name} LIMIT 1")).await?.is_empty();
        if is_postgres && !is_first {
            // The server keeps no statistics of a temporary table by itself.
            session
                .command(&format!(
                    "ANALYZE {STAGING} ({})",
                    self.join(|it| it.is_key, ", ", str::to_owned)
                ))
                .await?;
        } else if self.dialect == Dialect::Sqlite {
            self.respell_times(session).await?;
        }
        // In an empty table, the unique index finds them.
        if !is_first {
            self.refuse_duplicates(session).await?;
        }
        let unchanged =
            if is_incremental && !is_first { self.drop_unchanged(session).await? } else { 0 };
        let (left, old) = (sent.saturating_sub(unchanged), self.dates(session, dated).await?);
        let updated = if is_postgres {
            self.update_and_insert(session, left, is_first).await?
        } else if self.dialect.is_mysql() {
            self.update_then_insert(session).await?
        } else {
            self.insert_or_update(session, left).await?
        };
        let inserted = left.saturating_sub(updated);
        log_line(format_args!("updated {updated} rows of {name}, and inserted {inserted}"));
        Ok(Merged {
            updated,
            inserted,
            dates: changes::union(old, self.dates(session, dated).await?),
        })
    }

    /// Returns the dates of the table's rows that have a new row's key.
    async fn dates(
        &self,
        session: &mut impl Catalog,
        dated: Option<&Column>,
    ) -> Result<ChangedRows, Fault> {
        let Some(column) = dated else { return Ok(ChangedRows::default()) };
        let rows = format!("{STAGING} s JOIN {} t ON {}", self.table.name, self.matches());
        let name = format!("t.{}", self.quoted(&column.name));
        changes::dates_of(session, (column, &self.table.zones.target), (&name, &rows)).await
    }

    /// Gives each key that is a time the spelling that it has in the table.
    async fn respell_times(&self, session: &mut impl Catalog) -> Result<(), Fault> {
        let is_time = |it: &Column| {
            it.is_key
                && ["date", "time"].iter().any(|word| it.declared.to_lowercase().contains(word))
        };
        let changes = self.join(is_time, ", ", |name| format!("{name} = t.{name}"));
        if changes.is_empty() {
            return Ok(());
        }
        let times = self.table.columns.iter().filter(|it| is_time(it));
        let mut key = self.key.clone();
        key.extend(times.map(|it| (it.name.clone(), COLLATION.to_owned())));
        let by_time = Self { key, ..*self };
        by_time.refuse_duplicates(session).await?;
        let (name, matches) = (&self.table.name, by_time.matches());
        // Rows whose own spelling the table has keep it.
        let is_new = format!("NOT EXISTS (SELECT 1 FROM {name} t WHERE {})", self.matches());
        if session
            .list(&format!("SELECT 1 FROM {STAGING} s WHERE {is_new} LIMIT 1"))
            .await?
            .is_empty()
        {
            return Ok(());
        }
        let update = format!(
            "UPDATE {STAGING} AS s SET {changes} FROM {name} t WHERE {matches} AND {is_new}"
        );
        Ok(session.command(&update).await?)
    }

    /// Removes the new rows that equal the table's, byte for byte. Returns their number.
    async fn drop_unchanged(&self, session: &mut impl Catalog) -> Result<u64, Fault> {
        let (name, matches, is_value) =
            (&self.table.name, self.matches(), |it: &Column| !it.is_key);
        let sql = if self.dialect == Dialect::Postgres {
            // This operator also compares the types that have no `=`, such as `json`.
            let [old, new] =
                ["t", "s"].map(|of| self.join(is_value, ", ", |it| format!("{of}.{it}")));
            format!(
                "DELETE FROM {STAGING} s USING {name} t WHERE {matches} AND record_image_eq(ROW({old}), ROW({new}))"
            )
        } else if self.dialect.is_mysql() {
            let same = self.join(is_value, "", |it| {
                format!(
                    " AND t.{it} <=> s.{it} AND CAST(t.{it} AS BINARY) <=> CAST(s.{it} AS BINARY)"
                )
            });
            format!("DELETE s FROM {STAGING} s JOIN {name} t ON {matches}{same}")
        } else {
            let same =
                self.join(is_value, "", |it| format!(" AND t.{it} IS s.{it} COLLATE BINARY"));
            format!(
                "DELETE FROM {STAGING} AS s WHERE EXISTS (SELECT 1 FROM {name} t WHERE {matches}{same})"
            )
        };
        Ok(session.run(&Statement::of(&[&sql]), &Values::new(), true).await?.affected)
    }

    /// `ON CONFLICT` would take a number from the table's sequence for every row that it updates.
    ///
    /// Both parts see the same rows. A key that another session adds meanwhile fails the insert, and
    /// one that it deletes is missed by both, so either leads to a second try.
    async fn update_and_insert<S: Catalog>(
        &self,
        session: &mut S,
        sent: u64,
        is_first: bool,
    ) -> Result<u64, Fault> {
        let (name, matches) = (&self.table.name, self.matches());
        let changes = self.join(|it| !it.is_key, ", ", |name| format!("{name} = s.{name}"));
        let update = if changes.is_empty() {
            format!("SELECT 1 FROM {name} t, {STAGING} s WHERE {matches}")
        } else {
            format!("UPDATE {name} t SET {changes} FROM {STAGING} s WHERE {matches} RETURNING 1")
        };
        // As `COPY` does, this keeps the values for an identity column.
        let insert = format!(
            "INSERT INTO {} OVERRIDING SYSTEM VALUE SELECT * FROM {STAGING} s",
            self.table.with_columns("\"")
        );
        let both = format!(
            "WITH quorate_old AS ({update}), quorate_new AS ({insert} \
             WHERE (SELECT count(*) FROM quorate_old) >= 0 \
             AND NOT EXISTS (SELECT 1 FROM {name} t WHERE {matches}) RETURNING 1) \
             SELECT (SELECT count(*) FROM quorate_old), (SELECT count(*) FROM quorate_new)"
        );
        session.command("SAVEPOINT quorate_merge").await?;
        let counts = async |session: &mut S| -> Result<(u64, u64), Fault> {
            let found = session.list(&both).await?.concat();
            let count = |at: usize| found.get(at).and_then(|it| it.parse().ok()).unwrap_or(0);
            Ok((count(0), count(1)))
        };
        let first = if is_first {
            let done = session.run(&Statement::of(&[&insert]), &Values::new(), true).await;
            done.map(|it| (0, it.affected)).map_err(Fault::from)
        } else {
            counts(session).await
        };
        match first {
            Ok((updated, inserted)) if updated + inserted >= sent => return Ok(updated),
            Err(fault) if fault.failure.is_transient() => return Err(fault),
            Ok(_) | Err(_) => session.command("ROLLBACK TO quorate_merge").await?,
        }
        self.refuse_duplicates(session).await?;
        let (updated, inserted) = counts(session).await?;
        compare_counts(sent, updated + inserted);
        Ok(updated)
    }

    async fn refuse_duplicates(&self, session: &mut impl Catalog) -> Result<(), Fault> {
        let key: Vec<String> = self.key.iter().map(|it| self.collated("s", it)).collect();
        let key = key.join(", ");
        let query = format!(
            "SELECT COUNT(*), {key} FROM {STAGING} s GROUP BY {key} HAVING COUNT(*) > 1 LIMIT 1"
        );
        let found = session.list(&query).await?.concat();
        let Some((times, values)) = found.split_first() else { return Ok(()) };
        let pairs = self.key.keys().zip(values).map(|(name, it)| format!("{name} = {}", shown(it)));
        Err(Failure::permanent(format!(
            "upsert: {times} rows of the source have the same key, {}; keep one row for each key",
            pairs.collect::<Vec<_>>().join(" and ")
        ))
        .into())
    }

    async fn insert_or_update(&self, session: &mut impl Catalog, sent: u64) -> Result<u64, Fault> {
        let (name, matches) = (&self.table.name, self.matches());
        let updated = count(session, &format!("{STAGING} s JOIN {name} t ON {matches}")).await?;
        let changes = self.join(|it| !it.is_key, ", ", |name| format!("{name} = excluded.{name}"));
        let action =
            if changes.is_empty() { "NOTHING".to_owned() } else { format!("UPDATE SET {changes}") };
        // A table of SQLite may declare that a collision deletes or drops a row.
        let sql = format!(
            "INSERT OR ABORT INTO {} SELECT * FROM {STAGING} WHERE true ON CONFLICT ({}) DO {action}",
            self.table.with_columns("\""),
            self.join(|it| it.is_key, ", ", str::to_owned)
        );
        let taken = session.run(&Statement::of(&[&sql]), &Values::new(), true).await?.affected;
        compare_counts(sent, if changes.is_empty() { taken + updated } else { taken });
        Ok(updated)
    }

    /// `ON DUPLICATE KEY UPDATE` would also overwrite a row that matches in another unique index.
    ///
    /// The update marks the rows that it has matched. A key that another session adds in between
    /// therefore fails the insert, and is not skipped.
    async fn update_then_insert(&self, session: &mut impl Catalog) -> Result<u64, Fault> {
        let (name, matches) = (&self.table.name, self.matches());
        let changes = self.join(|it| !it.is_key, "", |name| format!(", t.{name} = s.{name}"));
        // The temporary table may have inherited `ON UPDATE CURRENT_TIMESTAMP`.
        let is_time = |it: &Column| matches!(it.kind, Type::Timestamp(..));
        let kept = self.join(is_time, "", |name| format!(", s.{name} = s.{name}"));
        let update = format!(
            "UPDATE {STAGING} s JOIN {name} t ON {matches} SET s.quorate_old = 1{kept}{changes}"
        );
        session.command(&update).await?;
        let insert = format!(
            "INSERT INTO {} SELECT {} FROM {STAGING} WHERE quorate_old = 0 ORDER BY quorate_row",
            self.table.with_columns("`"),
            self.join(|_| true, ", ", str::to_owned)
        );
        session.command(&insert).await?;
        count(session, &format!("{STAGING} WHERE quorate_old = 1")).await
    }

    /// Returns the condition that a row `t` of the table has the key of the new row `s`.
    fn matches(&self) -> String {
        let equal = |part: (&String, &String)| {
            format!("t.{} = {}", self.quoted(part.0), self.collated("s", part))
        };
        self.key.iter().map(equal).collect::<Vec<_>>().join(" AND ")
    }

    fn collated(&self, alias: &str, (name, collation): (&String, &String)) -> String {
        let column = format!("{alias}.{}", self.quoted(name));
        if collation.is_empty() {
            column
        } else {
            format!("{column} COLLATE {}", self.quoted(collation))
        }
    }

    fn quoted(&self, name: &str) -> String {
        quoted(name, if self.dialect.is_mysql() { "`" } else { "\"" })
    }

    /// Writes SQL for each chosen column, given its quoted name.
    fn join(
        &self,
        is_chosen: impl Fn(&Column) -> bool,
        separator: &str,
        write: impl Fn(&str) -> String,
    ) -> String {
        let chosen = self.table.columns.iter().filter(|column| is_chosen(column));
        chosen.map(|column| write(&self.quoted(&column.name))).collect::<Vec<_>>().join(separator)
    }
}

fn listed<'n>(names: impl Iterator<Item = &'n String>) -> String {
    format!("[{}]", names.map(String::as_str).collect::<Vec<_>>().join(", "))
}

async fn count(session: &mut impl Catalog, rows: &str) -> Result<u64, Fault> {
    let text = session.list(&format!("SELECT COUNT(*) FROM {rows}")).await?.concat().concat();
    text.parse()
        .map_err(|_| Failure::permanent(format!("the server counted {} rows", shown(&text))).into())
}

/// Returns the unique indexes by name. A part that is an expression has an empty name.
async fn unique_indexes(
    session: &mut impl Catalog,
    table: &Table,
    name: &TableName,
) -> Result<BTreeMap<String, Index>, Fault> {
    let dialect = session.dialect();
    check_dialect(dialect)?;
    let rows = if dialect == Dialect::Postgres {
        session.list(&POSTGRES_KEYS.replace("{table}", &hex::encode(&table.name))).await?
    } else if dialect == Dialect::Sqlite {
        let text = |text: &str| format!("CAST(x'{}' AS TEXT)", hex::encode(text));
        let (schema, own) = name.split();
        let query = SQLITE_KEYS.replace("{table}", &text(own));
        session.list(&query.replace("{schema}", &text(schema.unwrap_or("main")))).await?
    } else {
        let rows =
            session.list(&format!("SHOW INDEX FROM {} WHERE Non_unique = 0", table.name)).await?;
        let part =
            |row: Vec<String>| Some(vec![row.get(2)?.clone(), row.get(4)?.clone(), String::new()]);
        rows.into_iter().filter_map(part).collect()
    };
    let mut indexes = BTreeMap::<String, Index>::new();
    for [index, column, collation] in
        rows.into_iter().filter_map(|it| <[String; 3]>::try_from(it).ok())
    {
        indexes.entry(index).or_default().insert(column, collation);
    }
    Ok(indexes)
}

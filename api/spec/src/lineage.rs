//! The tables and files that a task reads and writes, named as OpenLineage names them.
//!
//! They come from the task's `copy`, the syntax trees of its SQL and the addresses of its outlets.
//! Nothing here asks a database, so a view counts as a table, and the tables of a trigger are missing.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use quorate_expression::is_template;
use quorate_model::workflow::{Action, Address, Definition, TaskDefinition, WorkKind};
use quorate_model::{SettingValue, Settings};
use serde_json::Value;

use crate::connection::Parts;
use crate::kind::copy_file;
use crate::kind::sql_tables::{self, Effect, Table};
use crate::sql::{Dialect, Scanner};

/// A table, a file or a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dataset {
    /// Such as `postgres://db:5432`, `s3://lake` or `file`.
    pub server: String,
    /// Such as `shop.public.orders`, or a path.
    pub name: String,
}

impl Dataset {
    fn of_path(path: &str) -> Self {
        let (server, name) = match path.split_once("://") {
            Some(("file", rest)) => ("file".to_owned(), rest),
            Some((scheme, rest)) => {
                let (host, key) = rest.split_once('/').unwrap_or((rest, ""));
                (format!("{scheme}://{host}"), if key.is_empty() { "/" } else { key })
            }
            None => ("file".to_owned(), path),
        };
        Self { server, name: name.to_owned() }
    }
}

/// A database, with the schema in which it looks up bare names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    server: String,
    /// The parts that a bare name lacks.
    prefix: Vec<String>,
    dialect: Option<Dialect>,
}

impl Database {
    /// Finds the database that a task names. The URL in a secret is unknown, so its name stands for it.
    fn named(
        definition: &Definition,
        task: &TaskDefinition,
        name: &str,
        stored: &Settings,
    ) -> Option<Self> {
        let stored =
            definition.namespace.setting(stored, name).and_then(|(_, it)| url_of(&it.value));
        let variable = task.env.get(name).or_else(|| definition.env.get(name));
        let mut urls = stored.into_iter().chain(variable.map(String::as_str)).chain([name]);
        match urls.next().filter(|it| !is_template(it)).and_then(Self::of_url) {
            None if is_template(name) => None,
            None => {
                let server = format!("connection://{}", *definition.namespace);
                Some(Self { server, prefix: vec![name.to_owned()], dialect: None })
            }
            found => found,
        }
    }

    fn of_url(url: &str) -> Option<Self> {
        let dialect = Dialect::of_url(url)?;
        let url = url.strip_prefix("jdbc:").unwrap_or(url);
        // Only the host and the path are kept, because the rest may hold credentials.
        let (url, options) = url.split_once(['?', ';']).unwrap_or((url, ""));
        let without_user = url.split_once("://").zip(url.rsplit_once('@'));
        let without_user =
            without_user.map(|((scheme, _), (_, rest))| format!("{scheme}://{rest}"));
        let Parts { scheme, host, port, rest } = Parts::of(without_user.as_deref().unwrap_or(url));
        if dialect == Dialect::Sqlite {
            let path = rest.strip_prefix("//").unwrap_or(rest);
            let stem = std::path::Path::new(path).file_stem()?.to_string_lossy().into_owned();
            return Some(Self {
                server: format!("sqlite:{path}"),
                prefix: vec![stem],
                dialect: Some(dialect),
            });
        }
        let option = |keys: &[&str]| {
            let mut all = options.split(['&', ';']).filter_map(|it| it.split_once('='));
            all.find(|(key, _)| keys.contains(key)).map(|(_, value)| value.to_owned())
        };
        let mut prefix =
            Vec::from_iter(rest.split('/').filter(|it| !it.is_empty()).map(str::to_owned));
        prefix.truncate(2);
        prefix.extend(option(&["databaseName", "dbname"]).filter(|_| prefix.is_empty()));
        let (scheme, usual_port, schema) = match (dialect, scheme) {
            (Dialect::Postgres, _) => ("postgres", "5432", Some("public")),
            (Dialect::MySql, _) => ("mysql", "3306", None),
            (Dialect::SqlServer, _) => ("mssql", "1433", Some("dbo")),
            (_, "hive2") => ("hive", "10000", None),
            _ => (scheme, "", None),
        };
        let decoded = percent_decode_str(options).decode_utf8_lossy();
        let path =
            ["search_path=", "search_path]=", "currentSchema="].map(|it| decoded.split_once(it));
        let path =
            path.into_iter().flatten().find_map(|it| it.1.split(['&', ';', ' ', '+']).next());
        prefix.extend(schema.map(|usual| path.unwrap_or(usual).to_owned()));
        let port = if port.is_empty() { usual_port } else { port };
        let server = format!("{scheme}://{}:{port}", host.to_lowercase());
        Some(Self {
            server: server.trim_end_matches(':').to_owned(),
            prefix,
            dialect: Some(dialect),
        })
    }

    /// Returns the databases of stored connections.
    pub fn stored<'a>(all: impl Iterator<Item = &'a SettingValue>) -> Vec<Self> {
        all.filter_map(|it| Self::of_url(url_of(it)?)).collect()
    }

    /// Only the database knows which of several schemas has a bare name.
    fn dataset(&self, mut table: Table) -> Option<Dataset> {
        if table.len() == 1 && self.prefix.last().is_some_and(|it| it.contains(',')) {
            return None;
        }
        if self.dialect == Some(Dialect::Sqlite) && table.len() == 2 && table[0] == "main" {
            table.remove(0);
        }
        let lacking = (self.prefix.len() + 1).saturating_sub(table.len()).min(self.prefix.len());
        let lacking = if self.dialect.is_none() { self.prefix.len() } else { lacking };
        table.splice(..0, self.prefix[..lacking].iter().cloned());
        Some(Dataset { server: self.server.clone(), name: table.join(".") })
    }

    /// Names a relation of dbt, whose manifest has no address. It belongs to a server only if no other
    /// among `known` has a database of that name.
    #[must_use]
    pub fn of_relation(relation: &str, known: &[Self]) -> Option<Dataset> {
        let table = sql_tables::table(relation, None)?;
        let own = known.iter().filter(|it| {
            it.dialect.is_some()
                && it.prefix.len() + 1 == table.len()
                && it.prefix.first() == table.first()
        });
        let servers = Vec::from_iter(BTreeSet::from_iter(own.map(|it| &it.server)));
        let server = if let [server] = servers[..] { server } else { "dbt" };
        Some(Dataset { server: server.to_owned(), name: table.join(".") })
    }
}

fn url_of(setting: &SettingValue) -> Option<&str> {
    if let SettingValue::Connection(it) = setting { Some(&it.endpoint.url) } else { None }
}

pub(crate) fn is_table_name(text: &str) -> bool {
    sql_tables::table(text, None).is_some()
}

/// The datasets of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The datasets that it reads, and does not write.
    pub reads: BTreeSet<Dataset>,
    /// The datasets that it writes, each with those from which it makes them.
    pub writes: BTreeMap<Dataset, BTreeSet<Dataset>>,
    /// Its outlets, each with its address.
    pub outlets: Vec<(String, Option<Dataset>)>,
    /// The columns that it names.
    pub columns: BTreeMap<Dataset, Vec<String>>,
    /// The databases that it uses.
    pub databases: Vec<Database>,
    /// Whether its row count is not that of one dataset.
    pub is_uncounted: bool,
    /// Why it may have other tables.
    pub unknown: Option<&'static str>,
}

const COMPUTED: &str = "an expression chooses its connection or its table";
const SCHEMAS: &str = "its `search_path` has several schemas";

impl Lineage {
    /// Finds the datasets of a task. `connections` are the stored ones.
    #[must_use]
    pub fn of(definition: &Definition, task: &TaskDefinition, connections: &Settings) -> Self {
        let mut found = Self::default();
        let database = |found: &mut Self, name: Option<&str>| {
            let named = Database::named(definition, task, name?, connections);
            found.unknown = found.unknown.or_else(|| named.is_none().then_some(COMPUTED));
            found.databases.extend(named.clone());
            named
        };
        for name in task.outlets.iter() {
            let address = task.addresses.iter().find(|(own, _)| own == name);
            let dataset = address.and_then(|(_, address)| match address {
                Address::Path(path) => Some(Dataset::of_path(path)),
                Address::Table { connection, table } => {
                    let database = database(&mut found, Some(connection))?;
                    database.dataset(sql_tables::table(table, database.dialect)?)
                }
            });
            found.outlets.push((name.clone(), dataset));
        }
        let is_copy = WorkKind::Copy.is(task.action.kind());
        if let Action::Work { params, .. } = &task.action
            && (is_copy || WorkKind::Sql.is(task.action.kind()))
        {
            let params = params.value();
            let side = if is_copy { &params["from"] } else { &params };
            if let Some(database) = database(&mut found, database_of(side)) {
                let texts = statements(side, &params["params"], database.dialect);
                found.unknown =
                    found.unknown.or_else(|| texts.is_none().then_some("its SQL cannot be parsed"));
                let effects = sql_tables::effects(&texts.unwrap_or_default(), database.dialect);
                found.is_uncounted = !found.follow(database, effects) && !is_copy;
            }
            found.reads.extend(file_of(side).map(Dataset::of_path));
            if let Some(path) = file_of(&params["to"]) {
                found.writes.entry(Dataset::of_path(path)).or_default();
            } else if let Some(database) = database(&mut found, database_of(&params["to"])) {
                found.copy_to(&database, &params["to"]);
            }
        }
        // The only outlet of a task that writes one table is a name for that table.
        if let ([(_, address @ None)], 1, None) =
            (&mut found.outlets[..], found.writes.len(), found.unknown)
        {
            *address = found.writes.keys().next().cloned();
        }
        let other = found
            .outlets
            .iter()
            .filter(|it| it.1.as_ref().is_none_or(|it| !found.writes.contains_key(it)));
        found.is_uncounted |= found.writes.len() + other.count() > 1;
        found
    }

    fn copy_to(&mut self, database: &Database, to: &Value) {
        let name = to["table"].as_str().filter(|it| !is_template(it));
        let Some(table) = name.and_then(|it| sql_tables::table(it, database.dialect)) else {
            self.unknown = Some(COMPUTED);
            return;
        };
        let (Some(target), columns) = (database.dataset(table), to["columns"].as_array()) else {
            self.unknown = Some(SCHEMAS);
            return;
        };
        let columns = columns.map(|all| all.iter().filter_map(Value::as_str).map(str::to_owned));
        self.columns.extend(columns.map(|it| (target.clone(), it.collect())));
        self.reads.remove(&target);
        self.writes.insert(target, self.reads.clone());
    }

    /// Follows the statements in their order. A table that they make and drop again stands for its sources.
    /// Returns whether only the last one that names a table has counted rows, and these have stayed.
    fn follow(&mut self, mut database: Database, effects: Vec<Effect>) -> bool {
        let (mut passing, mut filled) = (BTreeSet::new(), None);
        let is_single = effects.iter().filter(|it| it.fills).count() == 1;
        for Effect { reads, writes, passing: own, creates, fills, columns, schema, unknown } in
            effects
        {
            self.unknown = self.unknown.or(unknown);
            let [reads, writes, own] = [reads, writes, own].map(|all| {
                let all = Vec::from_iter(all.into_iter().map(|it| database.dataset(it)));
                self.unknown = self.unknown.or_else(|| all.contains(&None).then_some(SCHEMAS));
                BTreeSet::from_iter(all.into_iter().flatten())
            });
            if !reads.is_empty() || !writes.is_empty() {
                filled = writes.first().filter(|_| fills).cloned();
            }
            for target in writes {
                self.writes.entry(target.clone()).or_default().extend(reads.iter().cloned());
                if !columns.is_empty() {
                    self.columns.entry(target.clone()).or_insert_with(|| columns.clone());
                }
                if creates {
                    passing.remove(&target);
                }
            }
            self.reads.extend(reads);
            passing.extend(own);
            match (schema, database.dialect) {
                (Some(schema), Some(_)) => {
                    _ = database.prefix.splice(database.prefix.len().saturating_sub(1).., [schema])
                }
                (Some(schema), None) => _ = database.prefix.splice(1.., [schema]),
                (None, _) => {}
            }
        }
        self.reads.retain(|it| !self.writes.contains_key(it));
        for table in passing {
            let Some(sources) = self.writes.remove(&table) else { continue };
            let columns = self.columns.remove(&table);
            for (target, own) in &mut self.writes {
                if own.remove(&table) {
                    own.extend(sources.iter().cloned());
                    self.columns.extend(
                        columns
                            .clone()
                            .filter(|_| sources.is_empty())
                            .map(|it| (target.clone(), it)),
                    );
                }
            }
        }
        self.writes.iter_mut().for_each(|(target, sources)| _ = sources.remove(target));
        is_single
            && self.unknown.is_none()
            && filled.is_some_and(|it| self.writes.contains_key(&it))
    }
}

/// Returns the statements in a task's parameters, with `NULL` for each bind parameter.
fn statements(side: &Value, values: &Value, dialect: Option<Dialect>) -> Option<Vec<String>> {
    let bound = Vec::from_iter(values.as_object().into_iter().flatten().map(|it| it.0.as_str()));
    let scanner = Scanner { dialect: dialect.unwrap_or(Dialect::Postgres), bound: &bound };
    let all = match &side["query"] {
        Value::String(text) => scanner.script(text).ok()?.statements,
        list @ Value::Array(_) => {
            scanner
                .list(&serde_json::from_value::<Vec<String>>(list.clone()).ok()?)
                .ok()?
                .statements
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => {
            let stored: Vec<Vec<String>> =
                serde_json::from_value(side["statements"].clone()).ok()?;
            scanner.stored(&stored).ok()?
        }
    };
    let text = |pieces: &[String]| {
        Vec::from_iter(pieces.iter().step_by(2).map(String::as_str)).join("(NULL)")
    };
    Some(all.iter().map(|it| text(&it.pieces)).collect())
}

/// Returns the connection of a task or of a copy's side, unless it is that of a bucket.
fn database_of(side: &Value) -> Option<&str> {
    side["connection"].as_str().filter(|_| copy_file::path_of(side).is_none())
}

/// Returns the file of a copy's side, if its whole address is known.
fn file_of(side: &Value) -> Option<&str> {
    let start = if side.get("connection").is_some() { crate::s3::SCHEME } else { "/" };
    copy_file::path_of(side).filter(|it| it.starts_with(start) && !is_template(it))
}

//! Any database with a JDBC driver, through a small Java program: see [`runner`].
//!
//! PostgreSQL and MySQL get the same locks and commands as with their native drivers. On other
//! servers the driver controls the transaction, and no other session can find this one.

mod copy;
mod read_back;
mod runner;
mod statement;
mod stream;
mod url;
mod value;

use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{Dialect, SERVER_ZONE, Statement};
use serde::Deserialize;
use serde_json::Value;
use sqlx::Error;

use super::ability::{Abilities, Channel as _};
use super::connection::Target;
use super::session::{
    Canceller, Pending, Reach, Receipt, Rows, Session, StatementResult, Values, failure,
};
use super::transaction::{Effect, changes_rows, is_chained, is_query};
use super::{mysql, postgres};
use quorate_runtime::task::ticket::Ticket;
use quorate_runtime::task::{AttemptIdentity, Failure};
use runner::{Request, Runner};
use value::Part;

pub(super) use self::url::Url;
pub(super) use runner::Exception;
pub(super) use stream::Rejected;
pub(super) use value::{Column, Kind};

/// The drivers that imitate parameters with incomplete escaping, because Hive cannot bind them.
const CANNOT_BIND: [&str; 2] = ["hive2", "kyuubi"];

/// The products whose drivers may report transactions that do not cover writes.
const NO_TRANSACTIONS: [&str; 6] = ["hive", "spark", "impala", "clickhouse", "trino", "presto"];

/// The first words of DDL.
const DDL: [&str; 9] =
    ["create", "alter", "drop", "truncate", "rename", "comment", "grant", "revoke", "analyze"];

/// The table that `select 1` needs, by scheme.
const ONE_ROW: [(&str, &str); 4] = [
    ("oracle", "dual"),
    ("db2", "sysibm.sysdummy1"),
    ("derby", "sysibm.sysdummy1"),
    ("sap", "dummy"),
];

/// The driver's description of a server.
#[derive(Deserialize)]
struct Product {
    product: String,
    quote: String,
    folds_up: bool,
}

/// The driver's description of a server's transactions.
#[derive(Default, Deserialize)]
struct Examined {
    has_transactions: bool,
    commits_ddl: bool,
    /// The catalog and the schema in which the connection starts.
    schema: Vec<Option<String>>,
}

enum Family {
    Postgres(postgres::session::Marks),
    MySql(mysql::session::Marks),
    Other(Examined),
}

pub(super) struct Jdbc {
    runner: Runner,
    family: Family,
    dialect: Dialect,
    facts: Facts,
    /// The quote for an identifier. It may be empty.
    pub(super) quote: String,
    /// Whether the server turns unquoted names into upper case.
    folds_up: bool,
    can_bind: bool,
    one_row: Option<&'static str>,
    /// The word after `jdbc:`.
    scheme: String,
    /// Java's time zone.
    zone: String,
    has_cursor: bool,
    has_written: bool,
    has_refused_transaction: bool,
}

impl Session for Jdbc {
    const BEGIN: &'static str = "BEGIN";

    async fn open(
        target: &Target,
        identity: &AttemptIdentity,
        facts: Facts,
    ) -> Result<Self, Error> {
        let url = target.jdbc.as_ref().expect("only a JDBC target is opened with JDBC");
        let application = format!("quorate {}", identity.key);
        let request = open_request(url, &application).map_err(Error::InvalidArgument)?;
        let zone = target.timezone.as_deref().filter(|zone| *zone != SERVER_ZONE);
        // These servers get the zone as a setting. In Java's zone, their drivers would move a time
        // that a clock change skips.
        let zone = zone.filter(|_| !target.dialect.is_native()).unwrap_or("UTC");
        let mut runner = Runner::start(url.secrets(), zone, ticket(url)?)?;
        let Some(Product { product, quote, folds_up }) = runner.call(request).await? else {
            return Err(Error::InvalidArgument(format!(
                "no driver in the connection's jars accepts this jdbc:{} URL; check the URL, or {}",
                url.scheme(),
                url.advice()
            )));
        };
        let (product, mut dialect) = (product.to_lowercase(), target.dialect);
        let family = if dialect == Dialect::Postgres {
            Family::Postgres(
                postgres::session::Marks::new(&mut runner, identity, &application).await?,
            )
        } else if dialect.is_mysql() {
            let marks = mysql::session::Marks::new(&mut runner, identity).await?;
            dialect = marks.dialect;
            Family::MySql(marks)
        } else if NO_TRANSACTIONS.iter().any(|name| product.contains(name)) {
            Family::Other(Examined::default())
        } else {
            Family::Other(runner.call(Request::new("examine")).await?)
        };
        Ok(Self {
            runner,
            family,
            dialect,
            facts,
            quote,
            folds_up,
            can_bind: !CANNOT_BIND.contains(&url.scheme()),
            one_row: ONE_ROW.iter().find(|it| it.0 == url.scheme()).map(|it| it.1),
            scheme: url.scheme().to_owned(),
            zone: zone.to_owned(),
            has_cursor: false,
            has_written: false,
            has_refused_transaction: false,
        })
    }

    fn abilities(&self) -> Abilities {
        match &self.family {
            Family::Postgres(marks) => marks.abilities(),
            Family::MySql(marks) => marks.abilities,
            Family::Other(found) => Abilities {
                has_transactions: found.has_transactions,
                has_locks: false,
                commits_at: if found.commits_ddl { &DDL } else { &[] },
            },
        }
    }

    fn canceller(&self) -> Option<Canceller> {
        Some(self.runner.canceller())
    }

    async fn claims(&mut self, _key: &str) -> Result<bool, Error> {
        match &self.family {
            Family::Postgres(marks) => marks.claims(&mut self.runner).await,
            Family::MySql(marks) => marks.claims(&mut self.runner).await,
            Family::Other(_) => Ok(true),
        }
    }

    async fn end_claimant(&mut self, _key: &str, reach: Reach) -> Result<(), Error> {
        match &self.family {
            Family::Postgres(marks) => marks.end(&mut self.runner, reach).await,
            Family::MySql(marks) => marks.end(&mut self.runner, reach).await,
            Family::Other(_) => Ok(()),
        }
    }

    fn name(&self) -> String {
        match &self.family {
            Family::Postgres(marks) => marks.name(),
            Family::MySql(marks) => marks.name(),
            Family::Other(_) => "JDBC session".to_owned(),
        }
    }

    async fn ping(&mut self) -> Result<(), Error> {
        // A driver that uses HTTP would succeed on a new connection.
        if !self.runner.is_in_doubt && self.runner.call(Request::new("ping")).await? {
            return Ok(());
        }
        Err(std::io::Error::other("the connection was lost").into())
    }

    async fn pending(&mut self, writes: bool) -> Result<Pending, Error> {
        match &self.family {
            Family::Postgres(marks) => marks.pending(&mut self.runner, writes).await,
            Family::MySql(_) => Ok(mysql::session::pending(&mut self.runner, writes).await),
            Family::Other(_) if writes || self.has_written => Ok(Pending::Changes(None)),
            Family::Other(_) => Ok(Pending::Nothing),
        }
    }

    async fn is_committed(&mut self, receipt: &Receipt) -> Result<Option<bool>, Failure> {
        postgres::session::is_committed(&mut self.runner, receipt).await
    }

    async fn controls_transaction(&mut self, statement: &Statement) -> bool {
        self.dialect == Dialect::Postgres
            && postgres::session::controls_transaction(&mut self.runner, statement).await
    }

    fn has_refused_transaction(&self) -> bool {
        self.has_refused_transaction
    }

    fn dialect(&self) -> Dialect {
        self.dialect
    }

    async fn once_table(&mut self) -> Result<String, Error> {
        let query = match &self.family {
            Family::Postgres(_) => return postgres::session::once_table(&mut self.runner).await,
            Family::MySql(_) => mysql::ONCE_TABLE,
            Family::Other(found) => {
                let quote = &self.quote;
                let names = found.schema.iter().flatten().filter(|name| !name.is_empty());
                let names = names.map(|name| name.replace(quote, &quote.repeat(2)));
                let names: String =
                    names.map(|name| [quote, &*name, quote, "."].concat()).collect();
                return Ok(names + "quorate_once");
            }
        };
        self.runner.ask(query).await?.ok_or(Error::RowNotFound)
    }

    async fn run_limited(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let effect = Effect::on(statement, self.dialect, self.abilities());
        let is_managed = matches!(&self.family, Family::Other(found) if found.has_transactions);
        if is_managed && matches!(effect, Effect::Begin | Effect::Commit | Effect::Rollback) {
            self.control(effect).await.map_err(|error| failure(&error))?;
            self.runner.is_manual |= is_chained(statement);
            return Ok(StatementResult::default());
        }
        self.has_written |= !is_query(statement, effect);
        let answer = self.collect(statement, values, in_transaction, max_rows).await;
        self.runner.log_warnings();
        let mut answer = answer?;
        if is_managed && effect == Effect::ImplicitCommit {
            self.command("COMMIT").await?;
        }
        if changes_rows(statement) && !matches!(self.family, Family::Other(_) if !is_managed) {
            // With `RETURNING`, a driver reports the changed rows instead of their number.
            answer.affected = answer.affected.max(answer.count() as u64);
        }
        Ok(answer)
    }

    async fn command(&mut self, sql: &str) -> Result<(), Failure> {
        let done = match (&self.family, sql) {
            (_, "BEGIN" | "COMMIT" | "ROLLBACK") if !self.abilities().has_transactions => Ok(()),
            (Family::Other(_), "BEGIN") => self.control(Effect::Begin).await,
            (Family::Other(_), "COMMIT") => self.control(Effect::Commit).await,
            (Family::Other(_), "ROLLBACK") => self.control(Effect::Rollback).await,
            (Family::MySql(_), "BEGIN") => self.runner.ask(mysql::MySql::BEGIN).await.map(drop),
            _ => self.runner.ask(sql).await.map(drop),
        };
        done.map_err(|error| failure(&error))
    }

    async fn close(self) -> Result<(), Error> {
        self.runner.close().await
    }
}

impl Jdbc {
    /// Begins or ends a transaction through the driver.
    async fn control(&mut self, effect: Effect) -> Result<(), Error> {
        if effect != Effect::Begin {
            let verb = if effect == Effect::Commit { "commit" } else { "rollback" };
            self.runner.call::<()>(Request::new(verb)).await?;
        }
        self.runner.is_manual = effect == Effect::Begin;
        Ok(())
    }

    /// Executes a statement up to its first rows.
    async fn start(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
    ) -> Result<Part, Error> {
        let mut tag = String::new();
        if let Family::Postgres(marks) = &self.family {
            // With autocommit, the driver would hold all rows in memory.
            self.runner.is_manual = in_transaction && marks.abilities().has_transactions;
            let is_marked = in_transaction && !postgres::is_early(statement);
            if is_marked {
                marks.mark_transaction(&mut self.runner).await?;
            }
            tag = marks.tag_unless(is_marked);
        }
        let is_one = statement.pieces.concat().trim().eq_ignore_ascii_case("select 1");
        let request = match self.one_row.filter(|_| is_one) {
            Some(table) => self.runner.statement("execute", &format!("select 1 from {table}")),
            None => self.request(statement, values, &tag).await?,
        };
        self.runner.call(request).await.inspect_err(|error| {
            self.has_refused_transaction = self.dialect == Dialect::Postgres
                && postgres::session::has_code(error, &postgres::NOT_IN_TRANSACTION);
        })
    }

    async fn collect(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let mut next = self.start(statement, values, in_transaction).await;
        let (mut rows, mut columns) = (Rows::new(self.facts, max_rows), Vec::<Column>::new());
        loop {
            let part = next.map_err(|error| failure(&error))?;
            let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
            for row in part.rows {
                let cells = columns.iter().zip(row);
                let read = |(column, cell): (&Column, Option<String>)| {
                    Ok(cell.map_or(Value::Null, |text| column.kind.read(text)))
                };
                rows.add(&names, columns.iter().map(|it| it.kind.bound_as()), cells.map(read))?;
            }
            rows.result.affected += part.affected;
            if !part.has_more {
                return Ok(rows.result);
            }
            columns = part.columns.unwrap_or(columns);
            // `select 1 as n` gives the output `n` on every server.
            for Column { name, .. } in columns.iter_mut().filter(|_| self.folds_up) {
                if !name.contains(char::is_lowercase) {
                    *name = name.to_lowercase();
                }
            }
            next = self.runner.fetch(true).await;
        }
    }
}

fn ticket(url: &Url) -> Result<Option<Ticket>, Error> {
    let obtained = match (&url.principal, &url.keytab) {
        (None, None) => return Ok(None),
        (Some(principal), Some(keytab)) => Ticket::obtain(principal, keytab),
        _ => Err(Failure::permanent("Kerberos needs both `principal` and `keytab`")),
    };
    obtained.map(Some).map_err(|failure| {
        let message = failure.message().to_owned();
        if failure.is_transient() {
            std::io::Error::other(message).into()
        } else {
            Error::InvalidArgument(message)
        }
    })
}

fn open_request(url: &Url, application: &str) -> Result<Request, String> {
    let start = Request::new("open").with(url.url.as_str()).with(url.driver.as_deref());
    let request = url.class_path()?.iter().fold(start, |it, jar| it.with(jar.as_str())).with(None);
    let mut properties = match url.scheme() {
        // A name that is sent with the login shows whether there is a pooler, in which a named
        // statement would stay.
        "postgresql" => vec![
            ("ApplicationName", application),
            ("assumeMinServerVersion", "9.0"),
            ("prepareThreshold", "0"),
        ],
        "mysql" | "mariadb" => vec![("tinyInt1isBit", "false"), ("yearIsDateType", "false")],
        _ => Vec::new(),
    };
    properties.retain(|(key, _)| !url.url.contains(key));
    properties.extend(url.user.as_deref().map(|user| ("user", user)));
    properties.extend(url.password.as_deref().map(|password| ("password", password)));
    Ok(properties.into_iter().fold(request, |it, (key, value)| it.with(key).with(value)))
}

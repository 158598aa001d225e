//! The SQL dialects, each with one profile of its rules.

use sqlparser::dialect::{self, MsSqlDialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};

/// The lexical rules of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// MySQL and MariaDB in the SQL mode `NO_BACKSLASH_ESCAPES`.
    MySqlWithoutEscapes,
    /// SQLite.
    Sqlite,
    /// Hive, and the servers that imitate it, such as Spark and Impala.
    Hive,
    /// Oracle.
    Oracle,
    /// SQL Server.
    SqlServer,
    /// Any other database.
    Standard,
    /// ClickHouse.
    ClickHouse,
    /// BigQuery.
    BigQuery,
    /// Snowflake and Databend.
    Snowflake,
}

/// The rules of a dialect that a client must know.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "a table of independent rules")]
pub struct Profile {
    /// The rules for everything that the other fields leave open.
    pub(super) base: &'static dyn dialect::Dialect,
    /// Whether `#` starts a comment.
    pub has_hash_comments: bool,
    /// Whether a backslash in a string escapes the next character.
    pub has_escapes: bool,
    /// The quotes for identifiers, unless they are those of the base.
    pub(super) name_quotes: Option<&'static str>,
    /// Whether `a ? b : c` is an expression.
    pub(super) has_choice: bool,
    /// Whether the server takes commands such as `SET` as text, and replaces `${hivevar:NAME}`.
    pub has_commands: bool,
    /// Whether the server needs a statement without the comments before it.
    pub drops_comments: bool,
}

const STANDARD: Profile = Profile {
    base: &PostgreSqlDialect {},
    has_hash_comments: false,
    has_escapes: false,
    name_quotes: None,
    has_choice: false,
    has_commands: false,
    drops_comments: false,
};

const MYSQL: Profile = Profile { base: &MySqlDialect {}, has_hash_comments: true, ..STANDARD };

/// Double quotes are read like a string, which has the same bounds as a name.
const WAREHOUSE: Profile =
    Profile { has_escapes: true, name_quotes: Some("`"), drops_comments: true, ..STANDARD };

impl Dialect {
    /// Returns the dialect that the scheme of a database URL selects.
    pub fn of_url(url: &str) -> Option<Self> {
        match url.split_once(':')?.0 {
            "postgres" | "postgresql" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::MySql),
            "sqlite" => Some(Self::Sqlite),
            "jdbc" => Some(match url.split(':').nth(1)? {
                "postgresql" | "redshift" => Self::Postgres,
                "mysql" | "mariadb" => Self::MySql,
                "hive2" | "kyuubi" | "spark" | "databricks" | "impala" => Self::Hive,
                "clickhouse" | "ch" => Self::ClickHouse,
                "bigquery" => Self::BigQuery,
                "snowflake" | "databend" => Self::Snowflake,
                "oracle" | "dm" => Self::Oracle,
                "sqlserver" | "jtds" => Self::SqlServer,
                _ => Self::Standard,
            }),
            _ => None,
        }
    }

    /// Returns the dialect's rules.
    pub fn profile(self) -> Profile {
        match self {
            Self::Postgres | Self::Oracle => STANDARD,
            Self::Standard => Profile { name_quotes: Some("\"`"), ..STANDARD },
            Self::SqlServer => Profile { base: &MsSqlDialect {}, ..STANDARD },
            Self::Sqlite => Profile { base: &SQLiteDialect {}, ..STANDARD },
            Self::MySql => Profile { has_escapes: true, ..MYSQL },
            Self::MySqlWithoutEscapes => MYSQL,
            Self::Hive => Profile { has_commands: true, ..WAREHOUSE },
            Self::ClickHouse => Profile { has_hash_comments: true, has_choice: true, ..WAREHOUSE },
            Self::BigQuery => Profile { has_hash_comments: true, ..WAREHOUSE },
            Self::Snowflake => WAREHOUSE,
        }
    }

    /// Returns whether Quorate has its own driver for this dialect. The others need JDBC.
    pub fn is_native(self) -> bool {
        self.is_mysql() || matches!(self, Self::Postgres | Self::Sqlite)
    }

    /// Returns the line that ends a procedural block in the database's client.
    pub fn batch_end(self) -> Option<&'static str> {
        let ends = [(Self::Oracle, "/"), (Self::SqlServer, "GO")];
        ends.into_iter().find(|(dialect, _)| *dialect == self).map(|(_, end)| end)
    }

    /// Returns whether this is MySQL or MariaDB, in any SQL mode.
    pub fn is_mysql(self) -> bool {
        matches!(self, Self::MySql | Self::MySqlWithoutEscapes)
    }
}

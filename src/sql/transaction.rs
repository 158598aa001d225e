//! Classifies statements by their effect on the transaction, and rejects a task whose `expect` or
//! `once` could not hold.
//!
//! Both rely on the worker's commit being the first one. A `COMMIT` in the task, or DDL on MySQL,
//! would make earlier changes permanent before the check and before the completion record.

use quorate_spec::sql::{Dialect, Scanner, Statement};

use super::ability::Abilities;
use super::{Task, shown};
use quorate_runtime::task::Failure;

/// The effect of a statement on the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Read,
    Write,
    /// Runs other statements, which on MySQL may commit.
    Indirect,
    /// Changes only the session.
    Setting,
    /// Sets a savepoint, an isolation level or the way that names are resolved. The statements
    /// after it cannot be prepared in advance, or cannot run in a block on the server.
    Context,
    Begin,
    Commit,
    Rollback,
    /// MySQL commits before and after DDL and some other statements.
    ImplicitCommit,
    /// Fails or does nothing inside a transaction.
    Standalone,
}

/// The first words of the statements at which MySQL commits.
const COMMITS_IN_MYSQL: [&str; 19] = [
    "alter",
    "create",
    "drop",
    "rename",
    "truncate",
    "grant",
    "revoke",
    "lock",
    "unlock",
    "check",
    "optimize",
    "repair",
    "flush",
    "reset",
    "cache",
    "install",
    "uninstall",
    "change",
    "stop",
];

/// The statements for which a database reports a number of changed rows.
const CHANGES_ROWS: [&str; 5] = ["insert", "update", "delete", "merge", "replace"];

impl Effect {
    /// Returns the effect on a particular server.
    pub(super) fn on(statement: &Statement, dialect: Dialect, abilities: Abilities) -> Self {
        if (statement.word(0), statement.word(1)) == ("alter", "session") {
            return Self::Setting;
        }
        let commits = abilities.commits_at.contains(&statement.word(0));
        if commits { Self::ImplicitCommit } else { Self::of(statement, dialect) }
    }

    pub(super) fn of(statement: &Statement, dialect: Dialect) -> Self {
        let is_mysql = dialect.is_mysql();
        match (verb(statement), statement.word(1)) {
            ("create" | "alter", _) if statement.is_batch(dialect) => Self::Write,
            _ if statement.is_batch(dialect) => Self::Indirect,
            ("begin", "not") | ("call" | "exec" | "execute", _) => Self::Indirect,
            // These reach the server as written, because a driver call would drop the rest.
            ("begin" | "commit" | "end" | "abort" | "rollback", _) | ("start", "transaction")
                if !dialect.is_native()
                    && !statement.is_bare_control()
                    && !statement.has(&["isolation", "read", "to"]) =>
            {
                Self::Indirect
            }
            // T-SQL needs no semicolon before `COMMIT`.
            (verb, _)
                if dialect == Dialect::SqlServer
                    && verb != "commit"
                    && statement.has(&["commit"]) =>
            {
                Self::Indirect
            }
            ("set", "statement") if is_mysql => Self::Indirect,
            ("begin", _) | ("start", "transaction") => Self::Begin,
            ("commit" | "end" | "xa", _) | ("prepare", "transaction") => Self::Commit,
            ("set", _) if statement.has(&["autocommit", "@@autocommit"]) => Self::Commit,
            ("rollback", _) if statement.has(&["to"]) => Self::Context,
            // SQL Server names a savepoint without `TO`.
            ("rollback", _) if dialect == Dialect::SqlServer && statement.words.len() > 2 => {
                Self::Context
            }
            ("rollback" | "abort", _) => Self::Rollback,
            ("savepoint" | "release" | "use", _) => Self::Context,
            ("create" | "drop", _) if is_mysql && is_temporary(statement) => Self::Setting,
            ("prepare" | "deallocate", _) | ("drop", "prepare") | ("add", "jar" | "file") => {
                Self::Setting
            }
            ("analyze", "table" | "tables" | "local" | "no_write_to_binlog")
            | ("set", "password")
            | ("load", "index")
            | ("start", _)
                if is_mysql =>
            {
                Self::ImplicitCommit
            }
            (verb, _) if is_mysql && COMMITS_IN_MYSQL.contains(&verb) => Self::ImplicitCommit,
            ("set" | "reset", _) => {
                let names =
                    ["search_path", "schema", "role", "authorization", "all", "transaction"];
                if statement.has(&names) { Self::Context } else { Self::Setting }
            }
            ("vacuum", _) => Self::Standalone,
            ("pragma", _) if statement.has(&["foreign_keys", "journal_mode", "synchronous"]) => {
                Self::Standalone
            }
            ("create" | "drop" | "reindex", _) if statement.has(&["concurrently"]) => {
                Self::Standalone
            }
            ("select", "set_config" | "pg_catalog") if statement.has(&["set_config"]) => {
                Self::Context
            }
            ("select" | "values" | "table" | "show" | "explain" | "describe" | "desc", _) => {
                Self::Read
            }
            _ => Self::Write,
        }
    }

    /// Returns whether the worker opens its transaction before such a statement.
    pub(super) fn needs_transaction(self, dialect: Dialect) -> bool {
        // On MySQL the worker only turns off autocommit, which `BEGIN` does not.
        self != Self::Standalone && (self != Self::Begin || dialect.is_mysql())
    }

    /// Returns whether such a statement can be a part of work that is handed over to the server.
    pub(super) fn can_hand_over(self) -> bool {
        matches!(
            self,
            Self::Read | Self::Write | Self::Indirect | Self::Setting | Self::ImplicitCommit
        )
    }
}

fn is_temporary(statement: &Statement) -> bool {
    // The second position is for `CREATE OR REPLACE TEMPORARY`.
    statement.word(1) == "temporary"
        || statement.word(1) == "or" && statement.word(3) == "temporary"
}

/// Returns the first word of a statement, or of its main part if it starts with `WITH`.
pub(super) fn verb(statement: &Statement) -> &str {
    if statement.word(0) != "with" {
        return statement.word(0);
    }
    let outer = statement.words.iter().filter(|(depth, _)| *depth == 0);
    let mut verbs = outer.map(|(_, word)| word.as_str());
    verbs.find(|word| *word == "select" || CHANGES_ROWS.contains(word)).unwrap_or("select")
}

/// Returns whether the rows that a statement returns are rows that it changed.
pub(super) fn changes_rows(statement: &Statement) -> bool {
    CHANGES_ROWS.contains(&verb(statement))
}

/// Returns whether a statement may delete or change the rows that a condition selects.
pub(super) fn overwrites_rows(statement: &Statement) -> bool {
    ["update", "delete", "merge"].contains(&verb(statement)) || hides_changes(statement)
}

/// Returns whether a statement only reads or sets up its session, as far as its text shows.
pub(super) fn is_query(statement: &Statement, effect: Effect) -> bool {
    matches!(effect, Effect::Read | Effect::Setting | Effect::Context)
        && !statement.has(&["into", "insert", "update", "delete"])
}

/// Returns whether a query changes rows in its `WITH` clause. No server reports how many.
fn hides_changes(statement: &Statement) -> bool {
    // `UPDATE` also occurs in `FOR UPDATE` and `FOR NO KEY UPDATE`.
    let is_change = |pair: &[(usize, String)]| {
        matches!(pair[0].1.as_str(), "as" | "materialized")
            && CHANGES_ROWS[..4].contains(&&*pair[1].1)
    };
    statement.word(0) == "with"
        && !changes_rows(statement)
        && statement.words.windows(2).any(is_change)
}

/// Returns whether a statement is a `COMMIT` that the worker's own commit can replace.
pub(super) fn is_plain_commit(statement: &Statement) -> bool {
    matches!(statement.word(0), "commit" | "end") && statement.is_bare_control()
}

/// Returns whether a `COMMIT` or `ROLLBACK` starts the next transaction at once.
pub(super) fn is_chained(statement: &Statement) -> bool {
    let words = statement.words.iter().map(|(_, word)| word.as_str());
    words.rev().take(2).eq(["chain", "and"])
}

/// Returns whether the last statement of a task without a transaction gets one of its own. The
/// statement then cannot commit without the worker, nor before its result has been checked.
pub(super) fn wraps_last(task: &Task<'_>) -> bool {
    let Some((statement, effect)) = task.effects().last().filter(|_| !task.is_transaction()) else {
        return false;
    };
    if !task.abilities.has_transactions {
        return false;
    }
    if task.params.transaction == Some(false) {
        let controls = |effect| matches!(effect, Effect::Begin | Effect::Commit | Effect::Context);
        // Here a failed `expect` must undo nothing.
        return changes_rows(statement)
            && task.params.response.condition.is_none()
            && !task.effects().any(|(_, effect)| controls(effect));
    }
    match (effect, task.dialect) {
        // It is not known which other statements a transaction can contain.
        (Effect::Write, dialect) if !dialect.is_native() => changes_rows(statement),
        // `ANALYZE` would keep the locks of all its tables.
        (Effect::Write, _) => {
            !["pragma", "attach", "detach", "analyze"].contains(&statement.word(0))
        }
        (Effect::Read | Effect::Context, dialect) => dialect != Dialect::Sqlite,
        // A MySQL procedure may rely on each of its statements being committed.
        (Effect::Indirect, Dialect::Postgres) => true,
        _ => false,
    }
}

/// Returns whether the statement at a position can make changes permanent.
pub(super) fn commits_by_itself(task: &Task<'_>, at: usize, is_open: bool) -> bool {
    let (statement, is_mysql) = (&task.statements[at], task.dialect.is_mysql());
    match Effect::on(statement, task.dialect, task.abilities) {
        effect if !task.abilities.has_transactions => !is_query(statement, effect),
        Effect::Commit | Effect::ImplicitCommit => true,
        Effect::Begin => is_mysql && at > 0,
        Effect::Indirect => is_mysql || !is_open || !task.dialect.is_native(),
        // A query may call a function that writes.
        Effect::Read => !is_open && task.dialect != Dialect::Sqlite,
        Effect::Write | Effect::Standalone => !is_open && statement.word(0) != "pragma",
        Effect::Setting | Effect::Context | Effect::Rollback => false,
    }
}

/// Returns whether a statement runs a procedure, block or function that may have an error handler.
pub(super) fn may_catch_cancel(statement: &Statement, effect: Effect, dialect: Dialect) -> bool {
    effect == Effect::Indirect
        || statement.word(0) == "do"
        || effect == Effect::Read && dialect == Dialect::Postgres
}

/// Rejects a task, before any statement runs, if it would not do what it says.
pub(super) fn check(task: &Task<'_>) -> Result<(), Failure> {
    let reject = |statement: &Statement, reason: &str| {
        Err(Failure::invalid(format!("`{}` {reason}; no statement was run", shown(statement))))
    };
    let condition = task.params.response.condition.as_deref();
    for statement in &task.statements {
        if statement.word(0) == "copy" && statement.has(&["stdin", "stdout"]) {
            return reject(
                statement,
                "transfers data through the client; run psql in a `run` task",
            );
        }
        if condition.is_some_and(|text| text.contains("affected")) && hides_changes(statement) {
            let reason = "changes rows in its WITH clause, which `response.affected` does not \
                 count; return the count, and check `response.rows` in `expect`";
            return reject(statement, reason);
        }
    }
    let problem = if !task.abilities.has_transactions {
        irreversible(task)
    } else if let Some(problem) = unmanaged(task) {
        Some(problem)
    } else if !task.is_transaction() {
        uncommitted(task).map(|statement| {
            (statement, "starts a transaction that is never committed; add COMMIT".to_owned())
        })
    } else if let Some(guard) = task.guard() {
        early_commit(task, guard).or_else(|| late_pragma(task))
    } else {
        late_pragma(task)
    };
    problem.map_or(Ok(()), |(statement, reason)| reject(statement, &reason))
}

/// Finds a statement for which the task needs a rollback, on a server that has none.
fn irreversible<'t>(task: &'t Task<'_>) -> Option<(&'t Statement, String)> {
    let change = task.effects().find(|(statement, effect)| !is_query(statement, *effect));
    let (statement, key, fix) = match task.params.transaction {
        _ if task.params.once => {
            (task.statements.first()?, "once", "remove it, and make the statements safe to repeat")
        }
        Some(false) => return None,
        Some(true) => (change?.0, "transaction: true", "remove it"),
        None => (change?.0, task.guard()?, "set `transaction: false` to check without a rollback"),
    };
    let cause = "cannot be rolled back, because the server has no transactions";
    Some((statement, format!("{cause}, so `{key}` could not hold; {fix}")))
}

/// Finds a statement that would bypass a transaction which the JDBC driver controls.
fn unmanaged<'t>(task: &'t Task<'_>) -> Option<(&'t Statement, String)> {
    task.effects().filter(|_| !task.dialect.is_native()).find_map(|(statement, effect)| {
        let reason = if effect == Effect::Begin && !statement.is_bare_control() {
            "has options that JDBC cannot apply; use SET TRANSACTION".to_owned()
        } else if matches!(effect, Effect::Commit | Effect::Rollback)
            && !statement.is_bare_control()
        {
            "bypasses the JDBC driver; use BEGIN and COMMIT, or `transaction: false`".to_owned()
        } else if effect == Effect::Indirect && statement.has(&["commit"]) && task.is_transaction()
        {
            format!("commits, so `{}` could not hold; remove the COMMIT", task.guard()?)
        } else {
            return None;
        };
        Some((statement, reason))
    })
}

/// Finds a `BEGIN` whose changes the end of the session would discard.
fn uncommitted<'t>(task: &'t Task<'_>) -> Option<&'t Statement> {
    let (mut begin, mut has_written) = (None, false);
    for (statement, effect) in task.effects() {
        if effect == Effect::Begin {
            (begin, has_written) = (Some(statement), false);
        } else if matches!(effect, Effect::Commit | Effect::Rollback | Effect::ImplicitCommit) {
            begin = None;
        }
        has_written |= matches!(effect, Effect::Write | Effect::Indirect);
    }
    begin.filter(|_| has_written)
}

/// Finds a statement that would commit changes before `guard` takes effect.
fn early_commit<'t>(task: &'t Task<'_>, guard: &str) -> Option<(&'t Statement, String)> {
    let (mut has_written, mut has_read) = (false, false);
    for (at, (statement, effect)) in task.effects().enumerate() {
        let commits = match effect {
            // A query may call a function that writes.
            Effect::Commit => (has_written || has_read) && !task.is_deferred(at),
            Effect::ImplicitCommit => has_written,
            Effect::Begin => has_written && task.dialect.is_mysql(),
            Effect::Indirect if has_written && wraps_ddl(statement, task.dialect) => true,
            Effect::Read | Effect::Write | Effect::Indirect => {
                has_read = true;
                has_written |= effect != Effect::Read;
                false
            }
            Effect::Rollback => {
                (has_written, has_read) = (false, false);
                false
            }
            Effect::Setting | Effect::Context | Effect::Standalone => false,
        };
        if commits {
            let reason = format!(
                "would commit the statements before it, so `{guard}` could not hold; move it to \
                 another task, or remove `{guard}`"
            );
            return Some((statement, reason));
        }
        if effect == Effect::ImplicitCommit && statement.word(0) == "truncate" && guard == "expect"
        {
            let reason = "cannot be rolled back on this server if `expect` fails; use DELETE";
            return Some((statement, reason.to_owned()));
        }
    }
    None
}

/// Returns whether the text of a MySQL block, or of other wrapped SQL, shows a statement that commits.
fn wraps_ddl(statement: &Statement, dialect: Dialect) -> bool {
    if !dialect.is_mysql() {
        return false;
    }
    if (statement.word(0), statement.word(1)) == ("execute", "immediate") {
        let code = &statement.pieces[0][statement.leading_bytes..];
        let inner = code.split('\'').nth(1).unwrap_or_default();
        let inner = Scanner { dialect, bound: &[] }.script(inner).unwrap_or_default().statements;
        return inner.iter().any(|it| Effect::of(it, dialect) == Effect::ImplicitCommit);
    }
    let is_ddl = |pair: &[(usize, String)]| {
        ["create", "alter", "drop", "truncate", "rename"].contains(&&*pair[0].1)
            && ["table", "index", "view"].contains(&&*pair[1].1)
    };
    statement.words.windows(2).any(is_ddl)
}

/// Finds a `PRAGMA foreign_keys` that SQLite would ignore, and that later statements rely on.
fn late_pragma<'t>(task: &'t Task<'_>) -> Option<(&'t Statement, String)> {
    let (mut is_open, mut ignored) = (false, None);
    for (statement, effect) in task.effects() {
        if effect == Effect::Standalone {
            if is_open && statement.has(&["foreign_keys"]) {
                ignored = Some(statement);
            }
        } else if let Some(ignored) = ignored.filter(|_| changes_data(statement, effect)) {
            let reason = "has no effect inside a transaction; make it the first statement, or set \
                 `transaction: false`";
            return Some((ignored, reason.to_owned()));
        } else {
            is_open = !matches!(effect, Effect::Commit | Effect::Rollback);
        }
    }
    None
}

fn changes_data(statement: &Statement, effect: Effect) -> bool {
    effect == Effect::Write && statement.word(0) != "pragma"
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::json;

    use super::super::Params;
    use super::*;

    /// Returns the start of the rejected statement.
    fn rejected(dialect: Dialect, query: &str, setting: &str) -> Option<String> {
        let mut spec = json!({"connection": "", "query": query});
        match setting {
            "expect" => spec["response"] = json!({"condition": "response.affected < 9"}),
            "once" => spec["once"] = json!(true),
            "autocommit" => spec["transaction"] = json!(false),
            _ => {}
        }
        let params = Params::deserialize(spec).unwrap();
        let failure = Task::new(&params, dialect, Abilities::ALL).err()?;
        Some(failure.message().split('`').nth(1).unwrap().to_owned())
    }

    #[test]
    fn statements_that_would_defeat_a_guard_are_rejected() {
        use Dialect::{MySql, Postgres, Sqlite};
        let hidden = "with d as (delete from a returning 1) select * from d";
        for (dialect, query, setting, expected) in [
            (Postgres, "delete from a; commit; select 1", "expect", Some("commit")),
            (Postgres, "select purge(); END; select 1", "once", Some("END")),
            (Postgres, "delete from a; commit; select 1", "", None),
            (Postgres, "begin; delete from a; create table b (); commit", "expect", None),
            (Postgres, "delete from a; rollback to s; commit; commit", "once", Some("commit")),
            (Postgres, "begin; delete from a", "autocommit", Some("begin")),
            (Postgres, "begin; delete from a; commit; vacuum", "autocommit", None),
            (Postgres, hidden, "expect", Some(hidden)),
            (Postgres, "with d as (select 1 from a for update) select 1", "expect", None),
            (Dialect::SqlServer, "delete from a\ncommit", "once", Some("delete from a commit")),
            (Postgres, "delete from a; commit select 1", "once", Some("commit select 1")),
            (Postgres, "copy a from stdin", "", Some("copy a from stdin")),
            (MySql, "create table a (b int); delete from a", "once", None),
            (MySql, "delete from a; drop table b", "once", Some("drop table b")),
            (MySql, "delete from a; /*!40000 ALTER t */", "once", Some("/*!40000 ALTER t */")),
            (MySql, "delete from a; drop temporary table b", "expect", None),
            (MySql, "call p(); set @@autocommit = 1", "expect", Some("set @@autocommit = 1")),
            (MySql, "delete from a; start transaction", "expect", Some("start transaction")),
            (MySql, "truncate a; select 1", "expect", Some("truncate a")),
            (MySql, "truncate a; select 1", "once", None),
            (
                MySql,
                "delete a; execute immediate 'drop b'",
                "once",
                Some("execute immediate 'drop b'"),
            ),
            (
                MySql,
                "delete a; begin not atomic drop table b; end",
                "once",
                Some("begin not atomic drop table b; end"),
            ),
            (Sqlite, "a; pragma foreign_keys = 0; drop b", "", Some("pragma foreign_keys = 0")),
            (Sqlite, "pragma foreign_keys = 0; drop b; pragma foreign_keys = 1", "", None),
        ] {
            assert_eq!(rejected(dialect, query, setting).as_deref(), expected, "{query}");
        }
    }
}

//! Turns a statement and its parameters into a request for the runner.

use quorate_spec::sql::{Dialect, Statement};
use serde_json::Value;
use sqlx::Error;

use super::super::ability::Channel as _;
use super::super::literal::{inline, is_count};
use super::super::postgres::session::has_code;
use super::super::postgres::value::literal;
use super::super::postgres::{PROBES_MAX, named_parameter};
use super::super::session::{Values, text};
use super::runner::Request;
use super::value::{Kind, UNTYPED};
use super::{Family, Jdbc};

/// The runner's name for the kind of a value, unless it infers one, and the value.
type Bound = (Option<&'static str>, Option<String>);

impl Jdbc {
    /// Returns the request that executes a statement, with `tag` in front of it.
    pub(super) async fn request(
        &mut self,
        statement: &Statement,
        values: &Values,
        tag: &str,
    ) -> Result<Request, Error> {
        if !self.can_bind {
            let sql = inline(statement, values, self.dialect);
            return Ok(self.runner.statement("execute", &self.trimmed(statement, &sql)));
        }
        let sql = tag.to_owned() + &self.trimmed(statement, &text(statement, |_, _| "?".into()));
        let given = statement.names().map(|name| values.get(name).unwrap_or(&Value::Null));
        let given: Vec<&Value> = given.collect();
        let bound = given.iter().enumerate().map(|(at, value)| {
            let is_count = value.as_str().is_some_and(|text| is_count(statement, at, text));
            (
                if is_count { Some(Kind::Integer.bound_as()) } else { self.kind(value) },
                literal(value, ""),
            )
        });
        let mut bound: Vec<Bound> = bound.collect();
        if bound.iter().any(|(kind, _)| *kind == Some(UNTYPED))
            && matches!(&self.family, Family::Postgres(marks) if marks.has_savepoints)
        {
            let types = self.describe(&sql, &mut bound).await?;
            for (((_, text), value), name) in bound.iter_mut().zip(given).zip(types) {
                // The name of an array type starts with an underscore.
                let name = name.rsplit('.').next().unwrap_or_default().trim_matches('"');
                if let Some(item) = name.strip_prefix('_') {
                    *text = literal(value, &format!("{item}[]"));
                }
            }
        }
        Ok(self.with_values("execute", &sql, &bound))
    }

    fn kind(&self, value: &Value) -> Option<&'static str> {
        let kind = match (value, &self.family) {
            (Value::Bool(_), _) => Kind::Bool,
            (Value::Number(number), _) if !number.is_f64() => Kind::Integer,
            (Value::Number(number), _) if number.to_string().contains('e') => Kind::Float,
            (Value::Number(_), _) => Kind::Decimal,
            (_, Family::Postgres(_)) => return Some(UNTYPED),
            (_, Family::MySql(_)) => Kind::Text,
            (_, Family::Other(_)) => return None,
        };
        Some(kind.bound_as())
    }

    fn with_values(&self, verb: &str, sql: &str, bound: &[Bound]) -> Request {
        let start = self.runner.statement(verb, sql);
        bound.iter().fold(start, |request, (kind, text)| request.with(*kind).with(text.as_deref()))
    }

    /// Returns the types that PostgreSQL infers. A parameter without one, as in `:x IS NULL`,
    /// becomes text.
    async fn describe(&mut self, sql: &str, bound: &mut [Bound]) -> Result<Vec<String>, Error> {
        // A probe that fails would abort the transaction.
        let (has_savepoint, mut probes) = (self.runner.is_manual, 0);
        if has_savepoint {
            self.runner.ask("SAVEPOINT quorate_probe").await?;
        }
        let types = loop {
            let error = match self.runner.call(self.with_values("describe", sql, bound)).await {
                Ok(types) => break types,
                Err(error) => error,
            };
            probes += 1;
            let can_go_on = has_code(&error, &["42P18"]) && probes < PROBES_MAX;
            let number = error.as_database_error().and_then(|it| named_parameter(it.message()));
            match number.and_then(|number| bound.get_mut(number.checked_sub(1)?)) {
                Some((kind, _)) if can_go_on => *kind = Some(Kind::Text.bound_as()),
                _ => return Err(error),
            }
            if has_savepoint {
                self.runner.ask("ROLLBACK TO quorate_probe").await?;
            }
        };
        if has_savepoint {
            self.runner.ask("RELEASE quorate_probe").await?;
        }
        Ok(types)
    }

    /// Removes leading comments, after which Hive would not recognize `SET`. Leaves a final
    /// semicolon only where the server needs one.
    fn trimmed(&self, statement: &Statement, sql: &str) -> String {
        let (comments, code) = sql.split_at(statement.leading_bytes);
        let is_kept = !self.dialect.profile().drops_comments && !comments.contains("--");
        let sql = if is_kept { sql } else { code }.trim();
        if statement.is_batch(self.dialect) {
            return sql.to_owned();
        }
        let is_merge = self.dialect == Dialect::SqlServer && statement.has(&["merge"]);
        sql.trim_end_matches(';').to_owned() + if is_merge { "\n;" } else { "" }
    }
}

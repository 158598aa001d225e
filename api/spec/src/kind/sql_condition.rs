//! Parses a statement, or the condition of a copy's `replace`, to find out how it uses
//! columns and parameters.

use std::ops::ControlFlow;

use sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, InTarget, ObjectName,
    Query, Select, SelectItem, SetExpr, Visit as _, Visitor,
};
use sqlparser::parser::Parser;

use super::sql_token::Dialect;
use super::statement::Statement;

/// The start of the name that stands for a bind parameter. Its position follows.
const PARAMETER: &str = "quorate_parameter_";

/// The longest statement that is searched. The search recurses as deep as a chain of `OR` is long.
const WORDS_MAX: usize = 10_000;

/// The functions whose result has the type of their first argument.
const WRAPPERS: [&str; 11] = [
    "lower", "upper", "lcase", "ucase", "ltrim", "rtrim", "coalesce", "ifnull", "nullif", "min",
    "max",
];

/// SQLite's functions whose result is a number.
const OF_NUMBERS: [&str; 19] = [
    "count",
    "sum",
    "avg",
    "total",
    "abs",
    "round",
    "length",
    "instr",
    "sign",
    "mod",
    "pow",
    "power",
    "sqrt",
    "ceiling",
    "julianday",
    "unixepoch",
    "row_number",
    "rank",
    "dense_rank",
];

/// SQLite's functions whose result is text.
const OF_TEXT: [&str; 7] = ["strftime", "replace", "printf", "format", "concat", "hex", "substr"];

/// A parameter that is compared with a column.
#[derive(Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The position of the parameter's name in [`Statement::pieces`].
    pub piece: usize,
    /// The column, unless it is in a subquery and so may belong to another table.
    pub column: Option<String>,
    /// Whether the test is `=`, `<>`, `<=>` or `IN`, and not one of order.
    pub is_equality: bool,
}

/// The facts about a condition on the rows of a table.
#[derive(Debug, Default)]
pub struct RowFilter {
    /// The columns that select a row by their truth value alone, as in `id` or `a = 1 OR id`.
    pub bare_columns: Vec<String>,
    /// Every comparison of a column and a parameter.
    pub comparisons: Vec<Comparison>,
    /// For a whole statement on SQLite, the expressions and aliases whose type the syntax shows. Each
    /// counts as a column, and has whether it is a number rather than text.
    pub computed: Option<Vec<(String, bool)>>,
    /// Whether the statement is a query that ends after a number of rows.
    pub has_limit: bool,
}

impl RowFilter {
    /// Parses a statement from byte `start` of its first piece. Returns `None` for syntax that the
    /// parser does not know, which the server may still accept.
    #[must_use]
    pub fn parse(statement: &Statement, start: usize, dialect: Dialect) -> Option<Self> {
        let text = with_names(statement);
        let parser = Parser::new(dialect.profile().base).try_with_sql(text.get(start..)?);
        let condition = parser.ok()?.parse_expr().ok()?;
        let mut filter = Self { bare_columns: bare_columns(&condition), ..Self::default() };
        // A chain of `OR` is as deep as it is long, so this walk does not recurse.
        let mut open = vec![(&condition, false)];
        while let Some((next, is_nested)) = open.pop() {
            filter.visit(next, is_nested, &mut open);
        }
        Some(filter)
    }

    /// Finds the comparisons in all parts of a statement, and the last part of each table's name.
    #[must_use]
    pub fn of_statement(statement: &Statement, dialect: Dialect) -> Option<(Self, Vec<String>)> {
        (statement.words.len() <= WORDS_MAX).then_some(())?;
        let parsed = Parser::parse_sql(dialect.profile().base, &with_names(statement)).ok()?;
        let mut found = Found::default();
        found.filter.computed = (dialect == Dialect::Sqlite).then(Vec::new);
        found.filter.has_limit =
            matches!(&parsed[..], [sqlparser::ast::Statement::Query(query)] if has_limit(query));
        let _ = parsed.visit(&mut found);
        Some((found.filter, found.tables))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others hold no comparison")]
    fn visit<'e>(&mut self, expr: &'e Expr, is_nested: bool, open: &mut Vec<(&'e Expr, bool)>) {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
        let mut inner: Vec<&Expr> = Vec::new();
        match expr {
            Expr::BinaryOp { left, op, right } => {
                if matches!(op, Eq | NotEq | Spaceship) {
                    self.compare(left, right, is_nested);
                } else if matches!(op, Gt | GtEq | Lt | LtEq) {
                    self.order(left, right, is_nested);
                }
                inner.extend([&**left, &**right]);
            }
            Expr::Between { expr, low, high, .. } => {
                self.order(expr, low, is_nested);
                self.order(expr, high, is_nested);
            }
            Expr::In { expr, target: InTarget::List(items), .. } => {
                for item in items {
                    self.compare(expr, item, is_nested);
                }
            }
            Expr::In { target: InTarget::Subquery(query), .. }
            | Expr::Exists { subquery: query, .. }
            | Expr::Subquery(query) => open.extend(selection(query).map(|it| (it, true))),
            Expr::Nested(expr)
            | Expr::UnaryOp { expr, .. }
            | Expr::IsTrue(expr)
            | Expr::IsNotTrue(expr)
            | Expr::IsFalse(expr)
            | Expr::IsNotFalse(expr) => inner.push(expr),
            Expr::Case { operand, conditions, else_result, .. } => {
                for arm in conditions {
                    if let Some(operand) = operand {
                        self.compare(operand, &arm.condition, is_nested);
                    }
                    inner.extend([&arm.condition, &arm.result]);
                }
                inner.extend(else_result.as_deref());
            }
            other => inner.extend(arguments(other)),
        }
        open.extend(inner.into_iter().map(|expr| (expr, is_nested)));
    }

    fn order(&mut self, left: &Expr, right: &Expr, is_nested: bool) {
        let known = self.comparisons.len();
        self.compare(left, right, is_nested);
        self.comparisons[known..].iter_mut().for_each(|it| it.is_equality = false);
    }

    fn compare(&mut self, left: &Expr, right: &Expr, is_nested: bool) {
        let (left, right) = (unwrapped(left), unwrapped(right));
        if let (Expr::Tuple(left), Expr::Tuple(right)) = (left, right) {
            for (left, right) in left.iter().zip(right) {
                self.compare(left, right, is_nested);
            }
        }
        for (one, other) in [(left, right), (right, left)] {
            if let Some((name, piece)) = column(one).zip(parameter(other)) {
                let column = (!is_nested).then(|| name.to_owned());
                self.comparisons.push(Comparison { piece, column, is_equality: true });
            } else if let Some(piece) = parameter(other)
                && let Some((computed, is_number)) = self.computed.as_mut().zip(gives_number(one))
            {
                computed.push((one.to_string(), is_number));
                let column = Some(one.to_string());
                self.comparisons.push(Comparison { piece, column, is_equality: true });
            }
        }
    }
}

#[derive(Default)]
struct Found {
    filter: RowFilter,
    tables: Vec<String>,
}

impl Visitor for Found {
    type Break = ();

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        self.tables.extend(name.0.last().and_then(|it| Some(it.as_ident()?.value.clone())));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { expr, alias } = item
                && let Some(computed) = &mut self.filter.computed
            {
                computed.extend(gives_number(unwrapped(expr)).map(|it| (alias.value.clone(), it)));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.filter.visit(expr, false, &mut Vec::new());
        ControlFlow::Continue(())
    }
}

fn with_names(statement: &Statement) -> String {
    let piece = |(at, piece): (usize, &String)| {
        if at % 2 == 0 { piece.clone() } else { format!(" {PARAMETER}{at} ") }
    };
    statement.pieces.iter().enumerate().map(piece).collect()
}

fn has_limit(query: &Query) -> bool {
    query.limit_clause.is_some()
        || query.fetch.is_some()
        || matches!(&*query.body, SetExpr::Select(select) if select.top.is_some())
        || matches!(&*query.body, SetExpr::Query(inner) if has_limit(inner))
}

/// Returns whether an expression gives a number or else text on SQLite, if its syntax shows that.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others can have any type")]
fn gives_number(expr: &Expr) -> Option<bool> {
    use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus, StringConcat};
    match expr {
        Expr::BinaryOp { op: Plus | Minus | Multiply | Divide | Modulo, .. }
        | Expr::Ceil { .. }
        | Expr::Floor { .. } => Some(true),
        Expr::BinaryOp { op: StringConcat, .. } | Expr::Substring { .. } => Some(false),
        Expr::Function(call) => {
            let name = call.name.to_string().to_lowercase();
            let is_number = OF_NUMBERS.contains(&name.as_str());
            (is_number || OF_TEXT.contains(&name.as_str())).then_some(is_number)
        }
        Expr::Subquery(query) => {
            let SetExpr::Select(select) = &*query.body else { return None };
            let [SelectItem::UnnamedExpr(only) | SelectItem::ExprWithAlias { expr: only, .. }] =
                &select.projection[..]
            else {
                return None;
            };
            gives_number(unwrapped(only))
        }
        _ => None,
    }
}

fn selection(query: &Query) -> Option<&Expr> {
    if let SetExpr::Select(select) = &*query.body { select.selection.as_ref() } else { None }
}

/// Returns the positional arguments, if the expression is a call.
fn arguments(expr: &Expr) -> Vec<&Expr> {
    let Expr::Function(call) = expr else { return Vec::new() };
    let FunctionArguments::List(list) = &call.args else { return Vec::new() };
    let plain = list.args.iter().filter_map(|argument| {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument {
            Some(expr)
        } else {
            None
        }
    });
    plain.collect()
}

/// Removes the parentheses and the calls that keep a value's type.
fn unwrapped(expr: &Expr) -> &Expr {
    if let Expr::Nested(expr) | Expr::Collate { expr, .. } | Expr::Trim { expr, .. } = expr {
        return unwrapped(expr);
    }
    let is_wrapper = matches!(expr, Expr::Function(call)
        if WRAPPERS.contains(&call.name.to_string().to_lowercase().as_str()));
    arguments(expr).first().filter(|_| is_wrapper).map_or(expr, |first| unwrapped(first))
}

fn parameter(expr: &Expr) -> Option<usize> {
    let Expr::Identifier(name) = expr else { return None };
    name.value.strip_prefix(PARAMETER)?.parse().ok()
}

fn column(expr: &Expr) -> Option<&str> {
    if let Expr::CompoundIdentifier(parts) = expr {
        return Some(&parts.last()?.value);
    }
    let Expr::Identifier(name) = expr else { return None };
    parameter(expr).is_none().then_some(&name.value)
}

/// Lists the operands of a chain of one operator, without their parentheses.
fn operands<'e>(expr: &'e Expr, operator: &BinaryOperator) -> Vec<&'e Expr> {
    let (mut open, mut found) = (vec![expr], Vec::new());
    while let Some(next) = open.pop() {
        if let Expr::Nested(inner) = next {
            open.push(inner);
        } else if let Expr::BinaryOp { left, op, right } = next
            && op == operator
        {
            open.extend([&**right, &**left]);
        } else {
            found.push(next);
        }
    }
    found
}

/// A flag that only narrows a real test, as in `day = :day AND active`, does not count.
fn bare_columns(condition: &Expr) -> Vec<String> {
    let alternatives = operands(condition, &BinaryOperator::Or).into_iter();
    let names = alternatives.filter_map(|alternative| {
        let factors = operands(alternative, &BinaryOperator::And).into_iter();
        factors.map(|factor| column(factor).map(str::to_owned)).collect::<Option<Vec<_>>>()
    });
    names.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::super::statement::Scanner;
    use super::*;

    fn parse(text: &str) -> (Statement, RowFilter) {
        let dialect = Dialect::MySql;
        let statement = Scanner { dialect, bound: &[] }.script(text).unwrap().statements.remove(0);
        let filter = RowFilter::parse(&statement, 0, dialect).unwrap();
        (statement, filter)
    }

    #[test]
    fn finds_the_column_of_each_parameter() {
        for (text, expected) in [
            ("t.code = :a", "code:a"),
            (":a <=> `my code` /* x = :b */", "my code:a"),
            ("(day, code) in ((:a, :b))", "day:a code:b"),
            ("not (trim(lower(code)) <> :a)", "code:a"),
            ("id in (select id from other where code = :a)", "?:a"),
            ("substr(day, 6, 2) = :a or code > :b", "code~b"),
            ("day between :a and :b", "day~a day~b"),
        ] {
            let (statement, filter) = parse(text);
            let pair = |it: &Comparison| {
                let (column, sign) = (it.column.as_deref(), if it.is_equality { ':' } else { '~' });
                format!("{}{sign}{}", column.unwrap_or("?"), statement.pieces[it.piece])
            };
            let pairs: Vec<String> = filter.comparisons.iter().map(pair).collect();
            assert_eq!(pairs.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn finds_the_columns_that_select_rows_alone() {
        for (text, expected) in [
            ("id", "id"),
            ("(t.id) and day", "id day"),
            ("id, day", "id"),
            ("day = :a or id", "id"),
            ("day = :a and active", ""),
            (":all or not kept", ""),
        ] {
            assert_eq!(parse(text).1.bare_columns.join(" "), expected, "{text}");
        }
    }
}

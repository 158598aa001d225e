//! Finds the tables that SQL statements read and write, in their syntax trees.

use std::ops::ControlFlow;

use sqlparser::ast::{
    AlterTableOperation, AssignmentTarget, CopySource, Expr, FromTable, Ident, ObjectName,
    ObjectType, Query, RenameTableNameKind, Select, SelectItem, Set, Statement, TableFactor,
    TableObject, TableWithJoins, Use, Visit as _, Visitor,
};
use sqlparser::dialect::{Dialect as Rules, GenericDialect, MySqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Tokenizer};

use super::sql_token::Dialect;

/// The most words and operators in a statement. A chain of operators nests as deep as it is long.
const TOKENS_MAX: usize = 20_000;

/// The stack for a tree of that depth. Only the part that is used takes memory.
const STACK_BYTES: usize = 512 << 20;

/// The parts of a table's name, without quotes.
pub(crate) type Table = Vec<String>;

/// The tables that one statement reads and writes.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    pub(crate) reads: Vec<Table>,
    pub(crate) writes: Vec<Table>,
    /// The tables that do not outlast the session, or that the statement drops or renames.
    pub(crate) passing: Vec<Table>,
    /// Whether the tables that it writes are new, so that they replace any that were dropped.
    pub(crate) creates: bool,
    /// The columns that it names for the table that it writes.
    pub(crate) columns: Vec<String>,
    /// Whether the database counts the rows that it puts into a table or changes there.
    pub(crate) fills: bool,
    /// The schemas or the database of the bare names from here on, with commas between them.
    pub(crate) schema: Option<String>,
    /// Why its tables are not all known.
    pub(crate) unknown: Option<&'static str>,
}

fn rules(dialect: Option<Dialect>) -> [&'static dyn Rules; 4] {
    let own = dialect.unwrap_or(Dialect::Postgres).profile().base;
    [own, &GenericDialect {}, &MySqlDialect {}, &SQLiteDialect {}]
}

/// Returns a name as the database stores it.
fn fold(name: &Ident, dialect: Option<Dialect>) -> String {
    let keeps_case = name.quote_style.is_some() || dialect.is_some_and(Dialect::is_mysql);
    if keeps_case && dialect != Some(Dialect::Sqlite) {
        name.value.clone()
    } else {
        name.value.to_lowercase()
    }
}

fn parts(name: &ObjectName, dialect: Option<Dialect>) -> Table {
    name.0.iter().filter_map(|part| Some(fold(part.as_ident()?, dialect))).collect()
}

/// Reads the name of a table.
pub(crate) fn table(text: &str, dialect: Option<Dialect>) -> Option<Table> {
    rules(dialect).into_iter().find_map(|rules| {
        let mut parser = Parser::new(rules).try_with_sql(text).ok()?;
        let name = parser.parse_object_name(false).ok()?;
        (parser.peek_token_ref().token == Token::EOF).then(|| parts(&name, dialect))
    })
}

/// Returns the effect of each statement.
pub(crate) fn effects(statements: &[String], dialect: Option<Dialect>) -> Vec<Effect> {
    let all = || Vec::from_iter(statements.iter().map(|text| effect(text, dialect)));
    let found = std::thread::scope(|scope| {
        std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, all)
            .ok()?
            .join()
            .ok()
    });
    found.unwrap_or_else(|| vec![Effect::unknown("its SQL cannot be parsed")])
}

fn effect(text: &str, dialect: Option<Dialect>) -> Effect {
    for rules in rules(dialect) {
        let Ok(tokens) = Tokenizer::new(rules, text).tokenize_with_location() else { continue };
        let nesting = tokens.iter().filter(|it| {
            use Token::{Comma, LParen, Number, RParen, SingleQuotedString, Whitespace};
            !matches!(
                it.token,
                Whitespace(_) | Comma | LParen | RParen | Number(..) | SingleQuotedString(_)
            )
        });
        if nesting.count() > TOKENS_MAX {
            return Effect::unknown("a statement is too long");
        }
        if let Ok(statements) =
            Parser::new(rules).with_tokens_with_locations(tokens).parse_statements()
        {
            let mut search = Search { dialect, found: Effect::default(), aliases: Vec::new() };
            _ = statements.visit(&mut search);
            let fills = match statements.first() {
                Some(Statement::CreateTable(it)) => {
                    it.query.is_some() && dialect != Some(Dialect::Sqlite)
                }
                first => matches!(
                    first,
                    Some(Statement::Insert(_) | Statement::Update(_) | Statement::Merge(_))
                ),
            };
            return Effect { fills, ..search.found };
        }
    }
    Effect::unknown("its SQL cannot be parsed")
}

impl Effect {
    fn unknown(reason: &'static str) -> Self {
        Self { unknown: Some(reason), ..Self::default() }
    }
}

/// A name that `WITH` defines.
struct Alias {
    name: String,
    body: *const Query,
    /// Within its own body, the name means a table, unless the query is recursive.
    is_visible: bool,
}

struct Search {
    dialect: Option<Dialect>,
    found: Effect,
    aliases: Vec<Alias>,
}

impl Search {
    fn parts(&self, name: &ObjectName) -> Table {
        parts(name, self.dialect)
    }

    fn write(&mut self, name: &ObjectName) {
        self.found.writes.push(self.parts(name));
    }

    fn create(&mut self, name: &ObjectName, is_temporary: bool) {
        let name = self.parts(name);
        let is_temporary = is_temporary || name.last().is_some_and(|it| it.starts_with('#'));
        self.found.passing.extend(is_temporary.then(|| name.clone()));
        self.found.writes.push(name);
        self.found.creates = true;
    }

    fn rename(&mut self, old: &ObjectName, new: &ObjectName, keeps_schema: bool) {
        let (old, mut new) = (self.parts(old), self.parts(new));
        if keeps_schema && new.len() == 1 {
            new.splice(..0, old[..old.len().saturating_sub(1)].iter().cloned());
        }
        self.found.reads.push(old.clone());
        self.found.passing.push(old);
        self.found.writes.push(new);
        self.found.creates = true;
    }

    /// Writes the tables of a join that have these names or aliases, or else its first one.
    fn write_among(&mut self, tables: &[TableWithJoins], names: &[String]) {
        let joined = tables.iter().flat_map(|it| {
            [&it.relation].into_iter().chain(it.joins.iter().map(|it| &it.relation))
        });
        let all = Vec::from_iter(joined.filter_map(|it| {
            let TableFactor::Table { name, alias, .. } = it else { return None };
            let alias = alias.as_ref().map(|it| fold(&it.name, self.dialect));
            Some((alias.or_else(|| self.parts(name).pop())?, self.parts(name)))
        }));
        let mut named = Vec::from_iter(all.iter().filter(|(alias, _)| names.contains(alias)));
        named.extend(all.first().filter(|_| named.is_empty()));
        self.found.writes.extend(named.into_iter().map(|(_, table)| table.clone()));
    }

    fn change_rows(&mut self, statement: &Statement) {
        if let Statement::Insert(it) = statement
            && let TableObject::TableName(name) = &it.table
        {
            self.write(name);
            self.found.columns = it.columns.iter().filter_map(|it| self.parts(it).pop()).collect();
        } else if let Statement::Update(it) = statement {
            let owners = it.assignments.iter().filter_map(|it| {
                let AssignmentTarget::ColumnName(name) = &it.target else { return None };
                self.parts(name).into_iter().nth_back(1)
            });
            self.write_among(std::slice::from_ref(&it.table), &owners.collect::<Vec<_>>());
        } else if let Statement::Delete(it) = statement {
            let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &it.from;
            let names = Vec::from_iter(it.tables.iter().filter_map(|it| self.parts(it).pop()));
            self.write_among(from, &names);
        } else if let Statement::Merge(it) = statement
            && let TableFactor::Table { name, .. } = &it.table
        {
            self.write(name);
        } else if let Statement::Truncate(it) = statement {
            it.table_names.iter().for_each(|it| self.write(&it.name));
        } else if let Statement::Copy { source: CopySource::Table { table_name, .. }, to, .. } =
            statement
        {
            let name = self.parts(table_name);
            if *to { &mut self.found.reads } else { &mut self.found.writes }.push(name);
        } else if let Statement::LoadData { table_name, .. } = statement {
            self.write(table_name);
        } else if let Statement::RefreshMaterializedView(it) = statement {
            self.write(&it.name);
        }
    }

    fn change_tables(&mut self, statement: &Statement) {
        if let Statement::CreateTable(it) = statement {
            self.create(&it.name, it.temporary);
            self.found.columns = it.columns.iter().map(|it| fold(&it.name, self.dialect)).collect();
            // Such a statement only prepares a table, whose producer may be another task.
            if it.if_not_exists && it.query.is_none() && !it.temporary {
                self.found.writes.clear();
            }
        } else if let Statement::CreateView(it) = statement {
            self.create(&it.name, it.temporary);
        } else if let Statement::AlterTable(it) = statement {
            for operation in &it.operations {
                if let AlterTableOperation::RenameTable { table_name } = operation {
                    let (RenameTableNameKind::As(new) | RenameTableNameKind::To(new)) = table_name;
                    self.rename(&it.name, new, !self.dialect.is_some_and(Dialect::is_mysql));
                }
            }
        } else if let Statement::RenameTable(all) = statement {
            all.iter().for_each(|it| self.rename(&it.old_name, &it.new_name, false));
        } else if let Statement::Drop {
            object_type: ObjectType::Table | ObjectType::View,
            names,
            ..
        } = statement
        {
            self.found.passing = names.iter().map(|it| self.parts(it)).collect();
        }
    }
}

impl Visitor for Search {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<()> {
        self.change_rows(statement);
        self.change_tables(statement);
        if let Statement::Call(_) | Statement::Execute { .. } = statement {
            self.found.unknown = Some("it calls a procedure");
        } else if let Statement::Use(Use::Object(name) | Use::Schema(name) | Use::Database(name)) =
            statement
        {
            self.found.schema = self.parts(name).pop();
        } else if let Statement::Set(Set::SingleAssignment { variable, values, .. }) = statement
            && self.parts(variable) == ["search_path"]
        {
            let schema =
                |it: &Expr| table(&it.to_string().replace('\'', "\""), self.dialect)?.pop();
            self.found.schema = Some(Vec::from_iter(values.iter().filter_map(schema)).join(","));
        }
        // The body of a routine does not run now.
        let is_routine = matches!(
            statement,
            Statement::CreateFunction(_)
                | Statement::CreateProcedure { .. }
                | Statement::CreateTrigger(_)
        );
        if is_routine { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for (with, it) in
            query.with.iter().flat_map(|with| with.cte_tables.iter().map(move |it| (with, it)))
        {
            let name = fold(&it.alias.name, self.dialect);
            // SQLite needs no keyword for recursion.
            let is_visible = with.recursive || self.dialect == Some(Dialect::Sqlite);
            self.aliases.push(Alias { name, body: &raw const *it.query, is_visible });
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let own = query.with.as_ref().map_or(0, |it| it.cte_tables.len());
        self.aliases.truncate(self.aliases.len() - own);
        let defined = self.aliases.iter_mut().filter(|it| std::ptr::eq(it.body, query));
        defined.for_each(|it| it.is_visible = true);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        // In MySQL, the targets are variables.
        for into in select.into.iter().filter(|_| !self.dialect.is_some_and(Dialect::is_mysql)) {
            let names = into.targets.iter().filter_map(|it| table(&it.to_string(), self.dialect));
            for name in names.collect::<Vec<_>>() {
                self.found.passing.extend(into.temporary.then(|| name.clone()));
                self.found.writes.push(name);
                self.found.creates = true;
            }
        }
        // PostgreSQL calls a routine in this way.
        if let ([], [SelectItem::UnnamedExpr(Expr::Function(_))]) =
            (&select.from[..], &select.projection[..])
            && self.found.writes.is_empty()
            && self.found.reads.is_empty()
            && self.aliases.is_empty()
        {
            self.found.unknown = Some("it calls a function");
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, args: None, .. } = factor {
            let name = self.parts(name);
            let is_alias =
                self.aliases.iter().any(|it| it.is_visible && name == [it.name.as_str()]);
            self.found.reads.extend((!is_alias).then_some(name));
        }
        ControlFlow::Continue(())
    }
}

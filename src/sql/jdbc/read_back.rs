//! Reads the rows of a copy back from a server whose rules are not known.

use quorate_spec::sql::Statement;

use super::Jdbc;
use super::value::Cells;
use crate::copy::batch::Batch;
use crate::copy::fit::Type;
use crate::copy::pipe::{Fault, reworded};
use crate::copy::spool::Spool;
use crate::copy::table::{Table, quoted};
use crate::copy::verify::ReadBack;
use crate::session::Values;
use quorate_runtime::task::Failure;

impl Jdbc {
    pub(super) async fn read_back(
        &mut self,
        table: &Table,
        sent: &mut Spool<Batch>,
    ) -> Result<(), Fault> {
        if sent.is_empty() {
            return Ok(());
        }
        let mut check = ReadBack::new(table, sent)?;
        let names: Vec<_> = check.columns.iter().map(|it| quoted(&it.name, &self.quote)).collect();
        // With the ranges, an index or a partition spares the server the table's other rows.
        let ranges = check.ranges.iter().map(|(at, ends)| {
            let is_date = check.columns[*at].kind == Type::Date;
            let [from, to] =
                ends.clone().map(|end| if is_date { format!("{{d '{end}'}}") } else { end });
            format!(" AND {} BETWEEN {from} AND {to}", names[*at])
        });
        let ranges: String = ranges.collect();
        let query = format!("SELECT {} FROM {} WHERE 1 = 1{ranges}", names.join(", "), table.name);
        self.each_row(&query, |row| check.add(row)).await?;
        let Some(mut missing) = check.missing(sent)? else { return Ok(()) };
        let compare = |row: &Cells| {
            missing.compare(&check, row);
            Ok(())
        };
        self.each_row(&query, compare).await?;
        Err(missing.fault(&check))
    }

    async fn each_row(
        &mut self,
        query: &str,
        mut take: impl FnMut(&Cells) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let explained = |cause: Failure| {
            let message = format!(
                "cannot read the new rows back to verify them: {}; to skip that for a column, list \
                 it in `allow_rounding`",
                cause.message()
            );
            reworded(&cause, message)
        };
        self.open_cursor(&Statement::of(&[query]), &Values::new()).await.map_err(explained)?;
        while self.has_cursor {
            self.next_rows().await.map_err(explained)?.iter().try_for_each(&mut take)?;
        }
        Ok(())
    }
}

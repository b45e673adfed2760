//! The known losses that the binlog's own events reveal.

use towpath_connect::{Finding, OffsetMap, Result};

use crate::catalog::stale::StaleTables;
use crate::catalog::statements::{STATEMENT_ADVICE, STATEMENT_FIELD, STATEMENT_REASON};

#[derive(Clone, Copy)]
pub(crate) enum Loss {
    /// Rows were emitted, and then rolled back.
    Rollback,
    /// A write that was logged as a statement may have reached the table.
    Statement,
    /// Generated columns were emitted as null, because they could not be reselected.
    Generated,
}

/// The affected tables, indexed by [`Loss`].
#[derive(Default)]
pub(crate) struct Losses([StaleTables; Loss::ALL.len()]);

impl Loss {
    const ALL: [Self; 3] = [Self::Rollback, Self::Statement, Self::Generated];

    /// The offset field that lists the tables.
    fn field(self) -> &'static str {
        match self {
            Self::Rollback => "towpath_rolled_back_tables",
            Self::Statement => STATEMENT_FIELD,
            Self::Generated => "towpath_incomplete_tables",
        }
    }

    fn finding(self, tables: &StaleTables) -> Option<Finding> {
        match self {
            Self::Rollback => tables.finding(
                "rollback",
                "rows were sent that the server then rolled back, as with `XA ROLLBACK` after `XA PREPARE`",
                "`auto.backfill=true` reloads such tables, and `kcctl replicate --ordered` sends only committed rows",
            ),
            Self::Statement => tables.finding("statement", STATEMENT_REASON, STATEMENT_ADVICE),
            Self::Generated => tables.finding(
                "generated-column",
                "MariaDB omitted generated columns from updates, and a later migration kept them from being read, so \
                 they were sent as null",
                "let the connector catch up before you rename or drop such a table or its columns",
            ),
        }
    }
}

impl Losses {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let mut losses = Self::default();
        for (loss, tables) in Loss::ALL.into_iter().zip(&mut losses.0) {
            *tables = StaleTables::from_offset(offset, loss.field())?;
        }
        Ok(losses)
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        for (loss, tables) in Loss::ALL.into_iter().zip(&self.0) {
            tables.store(offset, loss.field());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(StaleTables::is_empty)
    }

    pub(crate) fn report(&mut self, loss: Loss, names: impl IntoIterator<Item = String>) {
        self.0[loss as usize].mark(names);
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        for tables in &mut self.0 {
            tables.retain(|name, _| is_kept(name));
        }
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let losses = Loss::ALL.into_iter().zip(&self.0);
        losses.filter_map(|(loss, tables)| loss.finding(tables))
    }
}

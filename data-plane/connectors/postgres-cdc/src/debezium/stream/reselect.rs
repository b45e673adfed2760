//! Reads the values that a change lacks from the table's current row: the unchanged values of types without a
//! placeholder, and those that `ReselectColumnsPostProcessor` asks for.

use std::time::Duration;

use towpath_cdc::modes::FailureMode;
use towpath_cdc::{Column, CommonSettings, Reselect, Table};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Cell, Tuple, quote_literal};

use crate::debezium::captured::Captured;
use crate::server::database::{Database, LIMIT_UNREAD, LOCK_NOT_AVAILABLE, joined, quoted};
use crate::server::visibility::{HORIZON, Horizon};

/// The pauses while a streamed commit is not visible to queries. After the last one, the task reconnects and tries again.
const PAUSES_MS: [u64; 6] = [1, 4, 15, 80, 400, 1500];

/// How the rows of one table are read again.
pub(super) struct Reselection {
    /// For each column, whether an unchanged value is read.
    reads_unchanged: Vec<bool>,
    /// For each column, whether a null is read.
    reads_null: Vec<bool>,
    /// The columns whose unchanged values cannot be converted.
    without_placeholder: Vec<usize>,
    key: Vec<usize>,
    fails: bool,
}

impl Reselection {
    pub(super) fn new(captured: &Captured, settings: &CommonSettings) -> Option<Self> {
        let table = &captured.table;
        let used = captured.layout.used_columns();
        let processor = settings.reselect.as_ref();
        let selected_by = |option: fn(&Reselect) -> bool| -> Vec<bool> {
            let processor = processor.filter(|processor| option(processor));
            let is_selected = |column: &Column| {
                processor.is_some_and(|processor| processor.admits(&table.id, &column.name))
            };
            table
                .columns
                .iter()
                .zip(used)
                .map(|(column, used)| *used && is_selected(column))
                .collect()
        };

        // `auto.backfill` completes rows itself, and the other modes ask for nulls.
        let needs_values =
            settings.auto_backfill.is_none() && settings.modes.on_conversion_failure == FailureMode::Fail;
        let lacks_placeholder =
            |index: &usize| needs_values && used[*index] && captured.converters[*index].lacks_placeholder();
        let without_placeholder: Vec<usize> = (0..used.len()).filter(lacks_placeholder).collect();
        let mut reads_unchanged = selected_by(|processor| processor.reads_unavailable);
        for &index in &without_placeholder {
            reads_unchanged[index] = true;
        }

        let key = if processor.is_some_and(|processor| processor.uses_event_key) {
            settings.filters.key_of(table)
        } else {
            table.key.clone()
        };
        let is_needed = processor.is_some() || !without_placeholder.is_empty();
        (is_needed && !key.is_empty() && !settings.signals.is_table(&table.id)).then(|| Self {
            reads_unchanged,
            reads_null: selected_by(|processor| processor.reads_nulls),
            without_placeholder,
            key,
            fails: processor.is_some_and(|processor| processor.fails),
        })
    }

    /// Fills in the missing values of `new`. A value that `old` has is not missing.
    pub(super) async fn complete(
        &self,
        table: &Table,
        old: Option<&Tuple>,
        new: &mut Tuple,
        xid: Option<u32>,
        database: &mut Database,
    ) -> Result<()> {
        let mut cells: Vec<_> = new.cells().collect();
        for (cell, kept) in cells.iter_mut().zip(old.into_iter().flat_map(Tuple::cells)) {
            if let (Cell::Unchanged, Cell::Text(_)) = (*cell, kept) {
                *cell = kept;
            }
        }

        let is_missing = |index: &usize| match cells.get(*index) {
            Some(Cell::Unchanged) => self.reads_unchanged[*index],
            Some(Cell::Null) => self.reads_null[*index],
            _ => false,
        };
        let missing: Vec<_> = (0..self.reads_null.len()).filter(is_missing).collect();
        if missing.is_empty() {
            return Ok(());
        }

        let key = self
            .key
            .iter()
            .map(|&index| (index, cells.get(index).copied().unwrap_or(Cell::Null)));
        let key: Vec<_> = key.collect();
        let selected = select(table, &missing, &key, xid, None, database).await?;
        match &selected {
            Selected::Row(row) => {
                for (index, cell) in missing.into_iter().zip(row.cells()) {
                    cells[index] = cell;
                }
            }
            // A later change deletes the row, so these values do not last.
            Selected::Gone => {
                self.tolerate(table, "the row no longer exists")?;
                for index in missing
                    .into_iter()
                    .filter(|index| self.without_placeholder.contains(index))
                {
                    cells[index] = Cell::Null;
                }
            }
            Selected::Failed(error) => return self.tolerate(table, error),
        }

        match Tuple::from_cells(&cells) {
            Some(completed) => *new = completed,
            None => self.tolerate(table, "the row is too large")?,
        }
        Ok(())
    }

    fn tolerate(&self, table: &Table, reason: &str) -> Result<()> {
        let message = format!("failed to reselect columns of the table {}: {reason}", table.id);
        if self.fails {
            return Err(ConnectorError::data(format!(
                "{message}; to continue without the values, set `reselect.error.handling.mode=warn`"
            )));
        }
        tracing::warn!("{message}");
        Ok(())
    }
}

pub(super) enum Selected {
    Row(Tuple),
    Gone,
    /// The server's error.
    Failed(String),
}

/// Reads columns of the row with this key. Waits until the change's transaction `xid` is visible, because the server
/// logs a commit before making it visible, and a query in between gets the old row. A lock that outlasts `lock_timeout`
/// is a failure.
pub(super) async fn select(
    table: &Table,
    columns: &[usize],
    key: &[(usize, Cell<'_>)],
    xid: Option<u32>,
    lock_timeout: Option<Duration>,
    database: &mut Database,
) -> Result<Selected> {
    let limit = lock_timeout.map(|limit| format!("SET LOCAL lock_timeout = {}; ", limit.as_millis()));
    let name = |index: &usize| quote_identifier(&table.columns[*index].name);
    let condition = |(index, cell): &(usize, Cell<'_>)| match cell {
        Cell::Text(text) => format!(
            "{} = {}",
            name(index),
            quote_literal(&String::from_utf8_lossy(text))
        ),
        _ => format!("{} IS NULL", name(index)),
    };

    let sql = format!(
        "{LIMIT_UNREAD}; {}SELECT {HORIZON}; SELECT {} FROM {} WHERE {} LIMIT 1",
        limit.unwrap_or_default(),
        joined(columns.iter().map(name)),
        quoted(&table.id),
        key.iter().map(condition).collect::<Vec<_>>().join(" AND ")
    );

    let mut pauses = PAUSES_MS.into_iter();
    loop {
        let mut rows = match database.connection.query(&sql).await {
            Ok(rows) => rows.into_iter(),
            Err(error) if lock_timeout.is_some() && error.code() == Some(LOCK_NOT_AVAILABLE) => {
                return Ok(Selected::Failed(error.to_string()));
            }
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => return Ok(Selected::Failed(error.to_string())),
        };

        let horizon = Horizon::parse(rows.next().as_ref())?;
        if xid.is_none_or(|xid| horizon.sees(xid)) {
            return Ok(rows.next().map_or(Selected::Gone, Selected::Row));
        }

        let Some(pause) = pauses.next() else {
            return Err(ConnectorError::retriable(format!(
                "cannot reselect columns of the table {} yet: the commit is not visible to queries; check the \
                 server's synchronous standbys",
                table.id
            )));
        };
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

//! With `auto.backfill`, makes the rows of changes fit their records: reads the values that the log lacks and that a sink
//! cannot keep, and allows null in columns that have become `NOT NULL` since a change was logged.

use std::time::Duration;

use towpath_connect::{ConnectorError, Result, SchemaRef};
use towpath_postgres_types::Described;
use towpath_postgres_wire::{Cell, Message, Relation, RelationColumn, Tuple};

use super::reselect::{Selected, select};
use crate::catalog::unpublished::unpublished_columns;
use crate::debezium::captured::Captured;
use crate::server::database::Database;
use crate::server::feed::updated_cells;
use crate::settings::Settings;

/// A query blocks the stream of all tables. If a lock is held for longer than this, the table needs a backfill.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The lock timeout after a failure, when the table needs a backfill anyway.
const NO_WAIT: Duration = Duration::from_millis(1);

pub(super) struct Completion {
    described: Described,
    key: Vec<usize>,
    /// Whether the table has more columns than its changes.
    has_generated: bool,
    /// For each column, whether records show it and it is `NOT NULL`.
    is_required: Vec<bool>,
    /// The required columns that are null in the current row.
    nulls: Vec<usize>,
    lock_timeout: Duration,
}

/// Appends the generated columns that the server does not send.
pub(super) async fn with_generated_columns(
    mut relation: Relation,
    database: &mut Database,
) -> Result<Relation> {
    for one in unpublished_columns(&database.connection, &database.settings, &[relation.oid]).await? {
        if one.is_generated && relation.columns.iter().all(|sent| sent.name != one.column) {
            relation.columns.push(RelationColumn {
                name: one.column,
                type_oid: one.type_oid,
                type_modifier: one.type_modifier,
                is_identity: false,
            });
        }
    }
    Ok(relation)
}

impl Completion {
    pub(super) fn new(
        described: Described,
        sent: &Relation,
        captured: &Captured,
        settings: &Settings,
    ) -> Self {
        let columns = described.table.columns.iter().zip(captured.layout.used_columns());
        Self {
            is_required: columns
                .map(|(column, &is_used)| {
                    is_used && column.schema.as_ref().is_some_and(|one| !one.is_optional())
                })
                .collect(),
            key: settings.common.filters.key_of(&described.table),
            has_generated: described.table.columns.len() > sent.columns.len(),
            nulls: Vec::new(),
            lock_timeout: LOCK_TIMEOUT,
            described,
        }
    }

    pub(super) fn key_names(&self) -> Vec<&str> {
        let columns = &self.described.table.columns;
        self.key
            .iter()
            .map(|&index| columns[index].name.as_str())
            .collect()
    }

    /// Whether [`Self::complete`] may have anything to do.
    #[inline]
    pub(super) fn is_needed(&self, message: &Message) -> bool {
        self.has_generated
            || matches!(message, Message::Update { new, .. } if new.cells().any(|cell| cell == Cell::Unchanged))
    }

    /// Returns false if a value could not be read although its row may exist. Such a value becomes null.
    pub(super) async fn complete(
        &mut self,
        message: &mut Message,
        captured: &Captured,
        xid: Option<u32>,
        database: &mut Database,
    ) -> Result<bool> {
        let (mut old, mut new) = match message {
            Message::Insert { new, .. } => (None, Some(new)),
            Message::Update { old, new, .. } => (old.as_mut(), Some(new)),
            Message::Delete { old, .. } => (Some(old), None),
            _ => return Ok(true),
        };
        let width = self.is_required.len();
        let sent = new.as_ref().map_or(0, |new| new.len());

        for (tuple, filler) in [(&mut old, Cell::Null), (&mut new, Cell::Unchanged)] {
            if let Some(tuple) = tuple.as_mut().filter(|tuple| tuple.len() < width) {
                let mut cells: Vec<_> = tuple.cells().collect();
                cells.resize(width, filler);
                **tuple = rebuilt(&cells)?;
            }
        }

        let Some(new) = new else { return Ok(true) };
        let mut cells: Vec<_> = match &old {
            Some(old) => updated_cells(old, new).map(|(cell, _)| cell).collect(),
            None => new.cells().collect(),
        };

        // Find the omitted values that a sink cannot keep. That includes an update with an old row, which changes the
        // key, because a sink has no value to keep under the new key.
        let is_lost = |&index: &usize| {
            cells[index] == Cell::Unchanged
                && captured.layout.used_columns()[index]
                && (index >= sent || old.is_some() || !self.can_convert(index, Cell::Unchanged, new))
        };
        let missing: Vec<_> = (0..width).filter(is_lost).collect();
        if missing.is_empty() {
            return Ok(true);
        }

        let key: Vec<_> = self.key.iter().map(|&index| (index, cells[index])).collect();
        let selected = select(
            &self.described.table,
            &missing,
            &key,
            xid,
            Some(self.lock_timeout),
            database,
        )
        .await?;

        // A missing row counts as complete, because a later change deletes it.
        let mut is_complete = !matches!(selected, Selected::Failed(_));
        self.lock_timeout = if is_complete { LOCK_TIMEOUT } else { NO_WAIT };

        for &index in &missing {
            cells[index] = Cell::Null;
        }
        if let Selected::Row(row) = &selected {
            for (&index, cell) in missing.iter().zip(row.cells()) {
                // Use the value only if it converts, because the column may have another type by now.
                if self.can_convert(index, cell, row) {
                    cells[index] = cell;
                } else {
                    is_complete = false;
                }
            }
        }

        *new = rebuilt(&cells)?;
        Ok(is_complete)
    }

    fn can_convert(&self, index: usize, cell: Cell<'_>, owner: &Tuple) -> bool {
        self.described.converters[index]
            .convert(cell, owner.buffer())
            .is_ok()
    }

    /// Makes the fields of `captured` optional where the row has nulls, which would otherwise become zero values.
    /// Returns false if a key column is null.
    #[inline]
    pub(super) fn allow_nulls(
        &mut self,
        new: &Tuple,
        captured: &mut Captured,
        settings: &Settings,
        source: &SchemaRef,
    ) -> Result<bool> {
        let cells = new.cells().zip(&self.is_required).enumerate();
        let nulls = cells.filter(|(_, (cell, is_required))| **is_required && *cell == Cell::Null);
        let nulls: Vec<_> = nulls.map(|(index, _)| index).collect();
        if nulls.iter().any(|index| self.key.contains(index)) {
            return Ok(false);
        }
        if nulls != self.nulls {
            *captured = Captured::with_nulls(self.described.clone(), &nulls, settings, source)?;
            self.nulls = nulls;
        }
        Ok(true)
    }
}

fn rebuilt(cells: &[Cell<'_>]) -> Result<Tuple> {
    Tuple::from_cells(cells).ok_or_else(|| {
        ConnectorError::data("a row is too large with its unchanged values; exclude its largest column")
    })
}

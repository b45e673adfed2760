//! Emits the rows of one event, which can span several polls.

use std::sync::Arc;

use towpath_cdc::signals::Signal;
use towpath_cdc::{Batch, Change};
use towpath_connect::{ConnectorError, ErrorKind, Result};
use towpath_mysql_wire::{Cell, Image, Rows, RowsKind};

use super::generated::Generated;
use super::transaction::Transaction;
use crate::debezium::captured::Captured;
use crate::debezium::records::Records;
use crate::server::reselect::{Commit, Reselected};

pub(super) struct PendingRows {
    rows: Rows,
    table: Arc<Captured>,
    /// The index of the next row.
    next: i64,
    /// The number of rows that were emitted before the stream restarted.
    repeated: i64,
    /// The generated columns that the images lack, or why they cannot be read.
    generated: Result<Reselected, String>,
}

impl PendingRows {
    pub(super) fn new(mut rows: Rows, table: Arc<Captured>, repeated: i64) -> Self {
        // Assume whole seconds, because a table map is accepted only if its columns in the old temporal formats have no
        // fractional digits.
        rows.assume_whole_seconds();
        Self {
            rows,
            table,
            next: 0,
            repeated,
            generated: Ok(Reselected::default()),
        }
    }

    pub(super) async fn supply(
        &mut self,
        generated: &mut Generated,
        commit: Commit<'_>,
        records: &mut Records,
    ) -> Result<()> {
        self.generated = generated.supply(&self.table, &self.rows, commit, records).await?;
        Ok(())
    }

    /// Emits rows until the batch is full, and returns whether none is left.
    pub(super) fn emit(
        &mut self,
        transaction: &Transaction,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<bool> {
        while !batch.is_full() {
            let Some(image) = self.rows.next_image()? else {
                return Ok(true);
            };
            let new = match self.rows.kind() {
                RowsKind::Update => self.rows.next_image()?,
                RowsKind::Write | RowsKind::Delete => None,
            };

            records.origin.row = i32::try_from(self.next).unwrap_or(i32::MAX);
            self.next += 1;
            if self.next <= self.repeated {
                continue;
            }

            batch.add_bytes(image.byte_len() + new.as_ref().map_or(0, Image::byte_len));
            match self.change(&image, new.as_ref()) {
                Ok(change) => {
                    if self.table.has_signals
                        && let Change::Create(row) = &change
                    {
                        let signals = Vec::from_iter(Signal::from_row(row));
                        records.common.requests.receive(signals);
                    }
                    if let Some(name) = &self.table.state_name
                        && self.lacks_values(&change, &image, new.as_ref())
                    {
                        records
                            .common
                            .requests
                            .backfill(name, "the binlog lacks values of a row with a new key");
                    }
                    records.emit(&self.table, change, batch)?;
                }
                Err(error) => {
                    let reason = error.message().to_owned();
                    match (records.skip_change(error), &self.table.state_name) {
                        (Err(error), Some(name)) if error.kind() == ErrorKind::Data => {
                            records.common.requests.withhold_inconvertible(name, &reason);
                            return Ok(true);
                        }
                        (outcome, _) => outcome?,
                    }
                }
            }

            transaction.advance(self.next, &mut records.position);
        }
        Ok(false)
    }

    /// Whether a row that is new to consumers has values that `binlog_row_image=NOBLOB` has omitted.
    fn lacks_values(&self, change: &Change, image: &Image, new: Option<&Image>) -> bool {
        let image = match (change, new) {
            (Change::Create(_), _) => image,
            (
                Change::Update {
                    before: Some(before),
                    after,
                },
                Some(new),
            ) if before.key != after.key => new,
            _ => return false,
        };
        let is_supplied = |index| {
            self.generated
                .as_ref()
                .is_ok_and(|generated| generated.before().covers(index))
        };
        let mut cells = image.cells().zip(self.table.layout.used_columns()).enumerate();
        cells.any(|(index, (cell, is_used))| *is_used && cell == Cell::Absent && !is_supplied(index))
    }

    fn change(&self, image: &Image, new: Option<&Image>) -> Result<Change> {
        let generated = self
            .generated
            .as_ref()
            .map_err(|reason| ConnectorError::data(reason.clone()))?;
        let index = usize::try_from(self.next - 1).unwrap_or_default();
        let logged = &self.rows.table().columns;

        let row = self.table.row(logged, image, None, generated.before())?;
        Ok(match (self.rows.kind(), new) {
            (RowsKind::Write, _) => Change::Create(row),
            (RowsKind::Delete, _) => Change::Delete(row),
            (RowsKind::Update, Some(new)) => Change::Update {
                before: Some(row),
                after: self.table.row(logged, new, Some(image), generated.after(index))?,
            },
            (RowsKind::Update, None) => {
                return Err(ConnectorError::external("an update in the binlog has no new row"));
            }
        })
    }
}

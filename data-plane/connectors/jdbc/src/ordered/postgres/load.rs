//! Appends rows with `COPY`, and prepares tables for the rows that they are about to take.

use std::pin::pin;

use bytes::{BufMut, Bytes, BytesMut};
use futures::SinkExt;
use futures::future::join_all;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::Place;

use super::Session;
use super::columns::{self, ActualColumn};
use super::publish::column_list;
use super::sql::quoted;
use crate::error::DbError;
use crate::ordered::faults::{ActionError, During, Result, Step, TableError, check_count};

/// The size of the messages of a `COPY`. Larger values are split, so they are never copied whole.
const CHUNK_BYTES: usize = 64 << 10;

/// Appends a value, or a part of one, in `COPY`'s text format.
fn escape(mut value: &[u8], out: &mut BytesMut) {
    while let Some(at) = value
        .iter()
        .position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r'))
    {
        out.extend_from_slice(&value[..at]);
        out.extend_from_slice(match value[at] {
            b'\t' => b"\\t",
            b'\n' => b"\\n",
            b'\r' => b"\\r",
            _ => b"\\\\",
        });
        value = &value[at + 1..];
    }
    out.extend_from_slice(value);
}

impl Session {
    pub(super) async fn load(&mut self, place: &Place, loads: &[LoadRows]) -> Result<(), ActionError> {
        let width = place.definition.streamed_columns().count();
        // Only a table without columns has more rows than bytes.
        if width > 0 && loads.iter().any(|load| load.count as usize > load.rows.len()) {
            return Err(TableError::diverged("a load has fewer rows than it declares"))
                .during(Step::Write, place);
        }
        let rows = Vec::from_iter(
            loads
                .iter()
                .flat_map(|load| cells::rows(&load.rows, load.count, width)),
        );
        self.cache_columns(vec![place]).await?;
        self.allow_nulls(place, &rows).await.during(Step::Write, place)?;
        self.copy(place, &rows).await.during(Step::Write, place)
    }

    /// Reads the streamed columns of the tables that are not cached yet, in one round trip.
    pub(super) async fn cache_columns(&mut self, mut places: Vec<&Place>) -> Result<(), ActionError> {
        places.retain(|place| !self.columns.contains_key(&(place.number, place.role)));
        let queries = Vec::from_iter(places.iter().map(|place| self.actual_columns(place)));
        let results = join_all(queries).await;
        for (place, actual) in places.into_iter().zip(results) {
            let actual = actual.during(Step::Write, place)?;
            if actual.is_empty() {
                self.require(place).await.during(Step::Write, place)?;
            }
            let streamed = place.definition.streamed_columns();
            let streamed = streamed.map(|column| {
                columns::find(&actual, &column.name)
                    .cloned()
                    .ok_or_else(|| columns::changed(&column.name))
            });
            let streamed = streamed.collect::<Result<_>>().during(Step::Write, place)?;
            self.columns.insert((place.number, place.role), streamed);
        }
        Ok(())
    }

    pub(super) fn cached_columns(&self, place: &Place) -> &[ActualColumn] {
        &self.columns[&(place.number, place.role)]
    }

    /// Drops `NOT NULL` from the cached columns in which these rows have a null.
    pub(super) async fn allow_nulls(&mut self, place: &Place, rows: &[&[u8]]) -> Result<(), DbError> {
        let columns = self
            .columns
            .get_mut(&(place.number, place.role))
            .expect("columns are cached before rows are written");
        let mut clauses = Vec::new();
        for row in rows {
            for (column, cell) in columns.iter_mut().zip(Cells::new(row)) {
                if column.is_required && matches!(cell, Cell::Null) {
                    column.is_required = false;
                    clauses.push(format!("ALTER {} DROP NOT NULL", quoted(&column.name)));
                }
            }
        }
        if clauses.is_empty() {
            return Ok(());
        }
        self.link
            .run(&format!(
                "ALTER TABLE {} {}",
                self.table(place),
                clauses.join(", ")
            ))
            .await
    }

    pub(super) async fn copy(&self, place: &Place, rows: &[&[u8]]) -> Result<()> {
        let sql = format!("COPY {} {} FROM STDIN", self.table(place), column_list(place));
        let started = self
            .link
            .wait(self.link.client().copy_in::<_, Bytes>(sql.as_str()))
            .await;
        // If the server refuses to start, the client sends a second `Sync`, whose answer it takes for another request's.
        let mut sink = pin!(started.inspect_err(|_| self.link.retire())?);
        let mut out = BytesMut::new();
        for row in rows {
            for (index, cell) in Cells::new(row).enumerate() {
                if index > 0 {
                    out.put_u8(b'\t');
                }
                let Some(value) = cell.value() else {
                    out.extend_from_slice(b"\\N");
                    continue;
                };
                for part in value.chunks(CHUNK_BYTES) {
                    escape(part, &mut out);
                    if out.len() >= CHUNK_BYTES {
                        let full = std::mem::replace(&mut out, BytesMut::with_capacity(2 * CHUNK_BYTES));
                        self.link.wait(sink.send(full.freeze())).await?;
                    }
                }
            }
            out.put_u8(b'\n');
        }
        self.link.wait(sink.send(out.freeze())).await?;
        check_count(rows.len() as u64, self.link.wait(sink.finish()).await?)
    }
}

//! Reads the rows that a verification wants sent again. They take their place in the stream as a chunk does.

use std::mem;

use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::requests::{Chunk, Collection};
use towpath_cdc::verify::{Repaired, Repairs, Wanted};
use towpath_cdc::{Batch, CommonState, Marker};
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_ddl::Options;

use super::chunks::{Reader, describe_unlocked, locate};
use super::{OnDemand, RETRY_DELAY};
use crate::debezium::live_table::{Declared, LiveTable};
use crate::debezium::records::Origin;
use crate::debezium::stream::State;
use crate::server::database::Database;

pub(super) enum RepairWork {
    /// Create the reader for the table of this name.
    Open(String, Box<LiveTable>),
    /// Read the next keys. This happens as soon as the barrier is passed.
    Read,
    Emit(Repaired),
}

impl OnDemand {
    /// Returns the work for the next repair, or `None` if the table is locked.
    pub(super) async fn next_repair(
        &mut self,
        database: &mut Database,
        options: &Options,
        table: String,
    ) -> Result<Option<RepairWork>> {
        if self.repairer.as_ref().is_some_and(|(name, _)| *name == table) {
            return Ok(Some(RepairWork::Read));
        }
        let request = Collection::automatic(&table, Extent::Table);
        let id = locate(database, options, &request).await?.pop();
        let id = id.ok_or_else(|| request.not_found("database").error)?;
        let live = describe_unlocked(&mut database.connection, options, &id).await?;
        if live.is_none() {
            self.retry_at = Instant::now() + RETRY_DELAY;
        }
        Ok(live.map(|live| RepairWork::Open(table, Box::new(live))))
    }

    /// Reads the next rows to repair, and returns the work that remains to be done at the gate.
    pub(super) async fn read_repair(
        &mut self,
        database: &mut Database,
        state: &mut State<'_>,
    ) -> Result<Option<RepairWork>> {
        let Some((_, reader)) = &self.repairer else {
            return Ok(None);
        };
        let repairs = &mut state.records.common.requests.repairs;
        let options = state.schemas.options();

        let chunk = reader
            .fetch(database, options, Wanted::Keys(repairs.keys()))
            .await?;
        match chunk {
            Chunk::Rows(rows) => {
                return Ok(Some(RepairWork::Emit(repairs.convert(reader, rows.as_slice())?)));
            }
            Chunk::TooLarge => repairs.shrink(),
            Chunk::Altered | Chunk::Empty => self.repairer = None,
            Chunk::Locked => self.retry_at = Instant::now() + RETRY_DELAY,
        }
        Ok(None)
    }

    /// Does the work at the gate, and returns what did not fit into the batch.
    pub(super) fn finish_repair(
        &mut self,
        work: RepairWork,
        state: &mut State<'_>,
        batch: &mut Batch,
    ) -> Result<Option<RepairWork>> {
        let records = &mut *state.records;
        match (work, &self.repairer) {
            (RepairWork::Open(name, live), _) => {
                let declared = Declared::new(std::slice::from_ref(&*live), state.schemas);
                match Reader::for_keys(*live, &declared, &self.settings, records.source.schema()) {
                    Ok(reader) => self.repairer = Some((name, reader)),
                    Err(error) => self.skip_repair(error, &mut records.common)?,
                }
            }
            (RepairWork::Emit(_), Some((_, reader)))
                if records.is_withheld(&reader.captured.table.id, state.schemas) =>
            {
                self.skip_repair(Repairs::withheld_error(), &mut records.common)?;
            }
            (RepairWork::Emit(mut repaired), Some((_, reader))) => {
                let origin = Origin::of_snapshot(&records.position);
                let streamed = mem::replace(&mut records.origin, origin);
                let source = records.row_source(&reader.captured, Marker::Incremental);
                records.origin = streamed;
                if !records
                    .common
                    .emit_repair(&reader.captured.layout, &mut repaired, &source?, batch)?
                {
                    return Ok(Some(RepairWork::Emit(repaired)));
                }
            }
            (RepairWork::Read | RepairWork::Emit(_), _) => {}
        }
        Ok(None)
    }

    /// See [`Repairs::fail`].
    pub(super) fn skip_repair(&mut self, error: ConnectorError, common: &mut CommonState) -> Result<()> {
        self.repairer = None;
        common.requests.repairs.fail(error)
    }
}

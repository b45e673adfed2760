//! Reads the rows that a verification asks to have sent again. They are inserted into the stream in the same way as a
//! chunk.

use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::requests::{Chunk, Collection};
use towpath_cdc::verify::{Repairs, Wanted};
use towpath_connect::Result;

use super::chunks::{Reader, find, is_locked};
use super::{Content, OnDemand, RETRY_DELAY};
use crate::debezium::auto_backfill::has_unchecked_key;
use crate::debezium::records::Records;
use crate::debezium::row_filters::row_filters;
use crate::debezium::stream::Stream;

impl OnDemand {
    /// Makes one attempt at the next keys. Call it between two transactions.
    pub(super) async fn read_repair(&mut self, stream: &mut Stream, records: &mut Records) -> Result<()> {
        let requests = &mut records.common.requests;
        let table = requests.repairs.begin()?;
        if requests.is_withheld(&table) || requests.awaits_truncation(&table) {
            return Err(Repairs::withheld_error());
        }

        self.repairer
            .take_if(|reader| *reader.captured.layout.name != *table);
        if self.repairer.is_none() {
            if is_locked(&mut stream.database, &table).await? {
                self.retry_at = Some(Instant::now() + RETRY_DELAY * 10);
                return Ok(());
            }
            self.repairer = Some(open(&table, stream, records).await?);
        }

        let (true, Some(reader)) = (self.await_visibility(stream).await?, &self.repairer) else {
            return Ok(());
        };
        let repairs = &mut records.common.requests.repairs;
        let chunk = reader
            .fetch(&mut stream.database, Wanted::Keys(repairs.keys()))
            .await?;

        match chunk {
            Chunk::Rows((rows, horizon)) => {
                let repaired = repairs.convert(reader, rows.as_slice())?;
                self.open_window(Content::Repair(repaired), horizon, stream, records);
            }
            Chunk::TooLarge => repairs.shrink(),
            Chunk::Altered | Chunk::Empty => self.repairer = None,
            Chunk::Locked => self.retry_at = Some(Instant::now() + RETRY_DELAY * 10),
        }
        Ok(())
    }
}

async fn open(table: &str, stream: &mut Stream, records: &mut Records) -> Result<Reader> {
    let database = &mut stream.database;
    let request = Collection::automatic(table, Extent::Table);
    let listed = find(database, &request)
        .await
        .map_err(|unreadable| unreadable.error)?;
    let row_filter = row_filters(database).await?.remove(&listed.oid);
    let reader = Reader::for_keys(database, listed, row_filter, records.source.schema()).await?;
    if let Some(baseline) = &records.baseline
        && has_unchecked_key(database, baseline, reader.oid, &reader.captured.table).await?
    {
        return Err(Repairs::withheld_error());
    }
    let gate = stream.gate.get_or_insert_default();
    gate.unseen.add_writers(database, &[reader.oid]).await?;
    Ok(reader)
}

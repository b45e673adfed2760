//! The queries with which `kcctl verify` reads the captured tables, on a connection of its own. They use no slot.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytestring::ByteString;
use towpath_cdc::modes::DecimalMode;
use towpath_cdc::requests::{Chunk, ChunkRows, Cursor};
use towpath_cdc::verify::{
    Session, Stamp, Variation, Variations, Wanted, check_streams, incomparable, row_reader,
};
use towpath_cdc::{Marker, TableId};
use towpath_connect::verify::{Doubt, RowReader};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result, Value};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::{Connection, Lsn, Tuple, quote_literal};

use super::auto_backfill::flaws::comparison_flaw;
use super::on_demand::{Reader, is_locked};
use super::record_key::describe_unpublished;
use super::records::Records;
use super::row_filters::row_filters;
use super::stream::discard::discarded_columns;
use crate::catalog::survey::CatalogSnapshot;
use crate::catalog::unpublished::unpublished_columns;
use crate::server::database::Database;
use crate::server::position::Position;
use crate::server::slot::{Flush, await_flush};
use crate::server::visibility::{await_visibility, may_split_record};
use crate::settings::Settings;

/// The server flushes an asynchronous commit within three times `wal_writer_delay`.
const FLUSH_TIMEOUT_MS: &str =
    "SELECT setting::int * 3 + 200 FROM pg_catalog.pg_settings WHERE name = 'wal_writer_delay'";

struct PostgresSession {
    database: Database,
    records: Records,
    /// The captured tables, each with the reason why it cannot be compared, if any.
    tables: BTreeMap<TableId, (ListedTable, Option<String>)>,
    row_filters: HashMap<u32, String>,
    /// By OID, the tables that may have had a commit which was streamed but not visible, each with the reason.
    unsettled: HashMap<u32, String>,
}

pub(crate) async fn open(config: &ConfigMap) -> Result<Box<dyn RowReader>> {
    let settings = Arc::new(Settings::parse(config)?);
    check_streams(&settings.common)?;
    let mut database = Database::open(&settings).await?;
    let survey = CatalogSnapshot::read(&database.connection, &settings).await?;
    let mut tables = BTreeMap::new();
    for table in &survey.tables {
        let flaw = comparison_flaw(&survey, table, &settings);
        tables.insert(table.listed.id.clone(), (table.listed.clone(), flaw));
    }
    let row_filters = row_filters(&mut database).await?;
    let records = Records::new(&settings, Position::at(Lsn(0)))?;
    let source = records.source.clone();
    let session = PostgresSession {
        database,
        records,
        tables,
        row_filters,
        unsettled: HashMap::new(),
    };
    row_reader(session, settings.common.clone(), source)
}

impl PostgresSession {
    /// Finds the columns that changes lack, or show in another form.
    async fn variations(&mut self, reader: &Reader) -> Result<Variations> {
        let settings = &*self.database.settings;
        let table = &reader.captured.table;
        let mut unpublished = unpublished_columns(&self.database.connection, settings, &[reader.oid]).await?;
        // With `auto.backfill`, the task reads the generated columns of a change from the table.
        unpublished.retain(|one| !one.is_generated || settings.common.auto_backfill.is_none());
        let discarded = discarded_columns(&mut self.database.connection, settings, reader.oid, None).await?;

        let modes = &settings.common.modes;
        let has_two_money_forms = modes.decimal == DecimalMode::String
            && !modes.release.is_at_least(3, 6)
            && !modes.keeps_lossy_as_text;

        let mut variations = Vec::new();
        for (index, column) in table.columns.iter().enumerate() {
            match unpublished.iter().find(|one| one.column == column.name) {
                Some(one) if reader.captured.layout.is_key_column(index) => {
                    return Err(ConnectorError::config(describe_unpublished(table, one)));
                }
                Some(_) => variations.push((index, Variation::Omitted)),
                None if discarded.contains(&column.name) && !reader.captured.layout.is_key_column(index) => {
                    variations.push((index, Variation::Omitted));
                }
                None if has_two_money_forms && column.type_name == "money" => {
                    let read = Value::from("1.0");
                    let streamed = Value::from("1.00");
                    variations.push((index, Variation::Spelled { read, streamed }));
                }
                None => {}
            }
        }
        Ok(variations)
    }

    /// The end of the last complete record that has been flushed, if the slot's sender has read it and waits for more.
    async fn sent_end(&mut self) -> Result<Option<Lsn>> {
        let sql = format!(
            "SELECT r.sent_lsn FROM pg_catalog.pg_replication_slots s \
             JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid \
             JOIN pg_catalog.pg_stat_activity a ON a.pid = s.active_pid \
             WHERE s.slot_name = {} AND a.wait_event ILIKE 'WalSenderWaitForWal'",
            quote_literal(&self.database.settings.slot.name)
        );
        self.database.value(&sql).await
    }
}

#[async_trait]
impl Session for PostgresSession {
    type Row = Tuple;
    type Table = Reader;

    fn tables(&self) -> Vec<TableId> {
        self.tables.keys().cloned().collect()
    }

    fn has_exact_text(&self) -> bool {
        true
    }

    fn doubts(&self, table: &Reader) -> Vec<Doubt> {
        let reason = self.unsettled.get(&table.oid).cloned();
        Vec::from_iter(reason.map(|reason| Doubt { column: None, reason }))
    }

    async fn open(&mut self, id: &TableId) -> Result<Chunk<(Reader, Variations)>> {
        let listed = match self.tables.get(id) {
            Some((_, Some(flaw))) => return Err(incomparable(id, flaw)),
            Some((listed, None)) => listed.clone(),
            None => return Ok(Chunk::Altered),
        };
        if is_locked(&mut self.database, &id.to_string()).await? {
            return Ok(Chunk::Locked);
        }

        let row_filter = self.row_filters.get(&listed.oid).cloned();
        let source = self.records.source.schema();
        let reader = Reader::for_keys(&mut self.database, listed, row_filter, source).await?;
        let variations = self.variations(&reader).await?;
        Ok(Chunk::Rows((reader, variations)))
    }

    async fn scan(&mut self, table: &mut Reader, cursor: &mut Cursor) -> Result<Chunk<ChunkRows<Tuple>>> {
        Ok(table
            .read(&mut self.database, cursor)
            .await?
            .map(|(rows, _)| rows))
    }

    async fn fetch(&mut self, table: &Reader, wanted: Wanted<'_>) -> Result<Chunk<Vec<Tuple>>> {
        Ok(table
            .fetch(&mut self.database, wanted)
            .await?
            .map(|(rows, _)| rows))
    }

    fn source(&mut self, table: &Reader, stamp: Stamp) -> Result<Value> {
        let position = &mut self.records.position;
        let lsn = Lsn(stamp.number.into());
        let xid = Some(i64::from(stamp.number));
        position.lsn = lsn;
        position.last_commit = Some(lsn);
        position.time = stamp.time_us;
        position.xid = xid;
        position.xmin = xid;
        self.records.origin =
            (stamp.marker == Marker::Streamed).then(|| (ByteString::from(lsn.to_string()), lsn));
        self.records.source_block(&table.captured.names, stamp.marker)
    }

    async fn await_visibility(&mut self) -> Result<()> {
        let oids: Vec<u32> = self.tables.values().map(|(listed, _)| listed.oid).collect();
        self.unsettled
            .extend(await_visibility(&mut self.database, &oids).await?);
        Ok(())
    }

    async fn position(&mut self) -> Result<OffsetMap> {
        let limit: Option<u64> = self.database.value(FLUSH_TIMEOUT_MS).await?;
        let limit = Duration::from_millis(limit.unwrap_or_default());
        let Flush { inserted, flushed } = await_flush(&mut self.database, limit).await?;
        let end = if !may_split_record(flushed) || inserted == Lsn(0) {
            flushed
        } else if flushed >= inserted {
            inserted
        } else {
            // Without the sender's position, the wait lasts until the background writer's next record, up to 15 s.
            self.sent_end().await?.unwrap_or(flushed)
        };
        Ok(Position::at(end).to_offset())
    }

    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>> {
        let committed = Position::from_offset(committed)?;
        let end = Position::from_offset(position)?;
        if committed.gap.is_some() {
            return Ok(Some(
                "has a position that is no longer in the server's log".to_owned(),
            ));
        }
        // Inside a transaction, `resume` is still the end of the previous one.
        let bytes = end.resume.0.saturating_sub(committed.resume.0);
        Ok((bytes > 0).then(|| format!("is {bytes} bytes behind in the write-ahead log")))
    }

    async fn reconnect(&mut self) -> Result<()> {
        let fresh = Connection::open(&self.database.settings.connection).await?;
        mem::replace(&mut self.database.connection, fresh).close().await;
        Ok(())
    }

    async fn close(self) {
        self.database.connection.close().await;
    }
}

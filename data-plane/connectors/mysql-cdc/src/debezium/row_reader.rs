//! The queries with which `kcctl verify` reads the captured tables, on a connection of its own. The definitions come
//! from the server, so the reader needs neither the schema history nor a server id.

mod hidden;

use std::collections::{BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_cdc::requests::{Chunk, ChunkRows, Cursor};
use towpath_cdc::temporal::iso;
use towpath_cdc::verify::{Session, Stamp, Variation, Variations, Wanted, check_streams, row_reader};
use towpath_cdc::{Column, TableId};
use towpath_connect::verify::{Doubt, RowReader};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result, Value};
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::{Flavor, GtidSet, LogPosition, TextRow};

use super::live_table::Declared;
use super::on_demand::{Reader, connect, describe_unlocked};
use super::records::{Origin, Records};
use crate::catalog::hidden::{Included, candidates, included};
use crate::catalog::tables::captured_tables;
use crate::keys::Class;
use crate::server::barrier::Barrier;
use crate::server::database::Database;
use crate::server::position::{Position, compare};
use crate::settings::Settings;

/// How long logged transactions may take to become visible.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(5);

struct BinlogSession {
    database: Database,
    options: Options,
    records: Records,
    tables: Vec<TableId>,
    /// What the include lists name.
    included: Vec<Included>,
    /// The columns in which a scan has found a date of the year 0000.
    year_zero_columns: HashMap<TableId, BTreeSet<String>>,
}

pub(crate) async fn open(class: Class, config: &ConfigMap) -> Result<Box<dyn RowReader>> {
    let settings = Arc::new(Settings::parse(class, config)?);
    check_streams(&settings.common)?;
    let mut database = connect(&settings).await?;
    let settings = database.complete_settings().await?;
    let mut tables = captured_tables(&mut database).await?;
    tables.retain(|id| !settings.common.signals.is_table(id));
    let (options, end) = (database.ddl_options().await?, database.log_end().await?);
    let records = Records::new(&settings, Position::at(end))?;
    let source = records.source.clone();
    let session = BinlogSession {
        database,
        options,
        records,
        tables,
        included: included(config),
        year_zero_columns: HashMap::new(),
    };
    row_reader(session, settings.common.clone(), source)
}

/// Returns an example if a value of the column has one form in snapshots and another in changes, as in Debezium.
fn variation(column: &Column) -> Option<Variation> {
    let (read, streamed) = match column.schema.as_ref()?.name() {
        Some("io.debezium.data.Json") => (Value::from(r#"{"a": 1}"#), Value::from(r#"{"a":1}"#)),
        Some("io.debezium.time.ZonedTimestamp") => {
            let digits = usize::try_from(column.length?)
                .ok()
                .filter(|digits| *digits > 0)?;
            (iso(Some(1), Some(0), 0), iso(Some(1), Some(0), digits))
        }
        // The text of a `DOUBLE(m,d)` may parse as a slightly different value than the stored one.
        None if column.type_name.starts_with("DOUBLE") && column.scale.is_some() => {
            (Value::Float64(0.5), Value::Float64(0.5_f64.next_up()))
        }
        _ => return None,
    };
    Some(Variation::Spelled { read, streamed })
}

/// Returns the columns that have a date in the year 0000. Snapshots keep such a date, but change events treat it as a
/// zero date.
fn year_zero_columns<'a>(columns: &'a [Column], rows: &'a [TextRow]) -> impl Iterator<Item = String> + 'a {
    let is_affected = |text: &str| text.starts_with("0000-") && !text.contains("-00");
    let affected = columns.iter().enumerate().filter(move |(index, column)| {
        column.type_name.starts_with("DATE")
            && rows.iter().any(|row| row.text(*index).is_some_and(is_affected))
    });
    affected.map(|(_, column)| column.name.clone())
}

#[async_trait]
impl Session for BinlogSession {
    type Row = TextRow;
    type Table = Reader;

    fn tables(&self) -> Vec<TableId> {
        self.tables.clone()
    }

    async fn hidden_tables(
        &mut self,
        topics: &[String],
        offset: Option<&OffsetMap>,
    ) -> Result<Vec<(String, String)>> {
        let mut candidates = candidates(&self.included, &self.tables);
        candidates.extend(hidden::seen_by_task(
            &self.database.settings.common.naming,
            &self.tables,
            topics,
            offset,
        ));
        hidden::find(&mut self.database, candidates).await
    }

    /// Whether values have the same text in snapshots and in changes. That is not so if the MySQL connector class reads
    /// MariaDB, because it treats MariaDB's `JSON` as text in snapshots but not in changes.
    fn has_exact_text(&self) -> bool {
        let settings = &self.database.settings;
        settings.common.modes.keeps_lossy_as_text
            && settings.class.flavor() == self.database.connection.flavor()
    }

    fn doubts(&self, table: &Reader) -> Vec<Doubt> {
        let doubt = |name: &String| Doubt {
            column: Some(self.database.settings.common.naming.fields.adjust_field(name)),
            reason: format!(
                "the column {name} has dates in the year 0000, which changes cannot represent; correct them, or set \
                 `lossy.type.handling.mode=string`"
            ),
        };
        let columns = self.year_zero_columns.get(&table.captured.table.id);
        columns.into_iter().flatten().map(doubt).collect()
    }

    async fn open(&mut self, id: &TableId) -> Result<Chunk<(Reader, Variations)>> {
        let Some(live) = describe_unlocked(&mut self.database.connection, &self.options, id).await? else {
            return Ok(Chunk::Locked);
        };
        let settings = &self.database.settings;
        let reader = Reader::for_keys(live, &Declared::default(), settings, self.records.source.schema())?;
        let mut variations = Vec::new();
        if !settings.common.modes.keeps_lossy_as_text {
            let columns = reader.captured.table.columns.iter().enumerate();
            variations.extend(columns.filter_map(|(index, column)| Some((index, variation(column)?))));
        }
        Ok(Chunk::Rows((reader, variations)))
    }

    async fn scan(&mut self, table: &mut Reader, cursor: &mut Cursor) -> Result<Chunk<ChunkRows<TextRow>>> {
        let chunk = table.read(&mut self.database, &self.options, cursor).await?;
        if let Chunk::Rows(read) = &chunk
            && !self.database.settings.common.modes.keeps_lossy_as_text
        {
            let table = &table.captured.table;
            let known = self.year_zero_columns.entry(table.id.clone()).or_default();
            known.extend(year_zero_columns(&table.columns, read.rows.as_slice()));
        }
        Ok(chunk)
    }

    async fn fetch(&mut self, table: &Reader, wanted: Wanted<'_>) -> Result<Chunk<Vec<TextRow>>> {
        table.fetch(&mut self.database, &self.options, wanted).await
    }

    fn source(&mut self, table: &Reader, stamp: Stamp) -> Result<Value> {
        let (number, text) = (stamp.number, stamp.number.to_string());
        self.records.origin = Origin {
            time_us: stamp.time_us,
            server_id: number.into(),
            gtid: Value::from(text.as_str()),
            file: text.as_str().into(),
            pos: number.into(),
            row: number.into(),
            thread: Value::Int64(number.into()),
            query: Value::from(text.as_str()),
        };
        self.records.row_source(&table.captured, stamp.marker)
    }

    async fn await_visibility(&mut self) -> Result<()> {
        let mut barrier = Barrier::at_log_end(&mut self.database).await?;
        let deadline = Instant::now() + VISIBILITY_TIMEOUT;
        if barrier.wait(&mut self.database.connection, deadline).await? {
            return Ok(());
        }
        let fix = if barrier.awaits_xa() {
            "end the prepared transactions in `XA RECOVER`"
        } else {
            "check whether it waits for a semi-synchronous replica"
        };
        Err(ConnectorError::external(format!(
            "queries do not see changes that the server has logged; {fix}"
        )))
    }

    async fn position(&mut self) -> Result<OffsetMap> {
        let mut end = self.database.log_end().await?;
        if let Some(gtids) = &mut end.gtids
            && gtids.flavor() == Flavor::MySql
        {
            // Subtract the purged GTIDs, because the stream never receives them and so an offset can lack them.
            let purged = self.database.variable("gtid_purged").await?;
            *gtids = gtids.subtract(&GtidSet::parse(Flavor::MySql, &purged)?);
        }
        Ok(Position::at(end).to_offset())
    }

    /// Describes how far `committed` is behind `position`, or returns `None` if it has caught up. Reaching either the
    /// GTID set or the file position is enough, because a stream that has started by GTID keeps its old file position
    /// until the next transaction. Inside a transaction, both forms still point before that transaction.
    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>> {
        let flavor = self.database.settings.class.flavor();
        let (committed, end) = (
            Position::from_offset(flavor, committed)?,
            Position::from_offset(flavor, position)?,
        );
        let gtids = committed.gtids.as_ref().zip(end.gtids.as_ref());
        let place = LogPosition {
            file: end.file.to_string(),
            position: end.pos,
            gtids: None,
        };
        // After a failover, the file is still that of the old server, and can have a higher number.
        let trusts_gtids = !self.database.settings.gtids.is_ignored && committed.setbacks == 0;
        let lacks_gtids = trusts_gtids && gtids.is_some_and(|(read, wanted)| !wanted.is_subset_of(read));
        let has_passed = (!lacks_gtids && compare(&committed.file, committed.pos, &place).is_ge())
            || gtids.is_some_and(|(read, wanted)| read.has_reached(wanted));
        Ok((!has_passed).then(|| format!("is at {committed} in the binlog, before {end}")))
    }

    async fn reconnect(&mut self) -> Result<()> {
        let fresh = connect(&self.database.settings).await?;
        mem::replace(&mut self.database, fresh).connection.close().await;
        Ok(())
    }

    async fn close(self) {
        self.database.connection.close().await;
    }
}

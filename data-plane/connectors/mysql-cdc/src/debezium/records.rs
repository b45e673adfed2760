//! Builds the records of changes, with the binlog's `source` block and with offsets.

use std::collections::BTreeSet;

use bytestring::ByteString;
use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::{Batch, Change, CommonState, Marker, SourceBlock, TableId, intern};
use towpath_connect::{ConnectorError, Finding, OffsetMap, Result, Schema, Type, Value};
use towpath_mysql_ddl::Known;
use towpath_mysql_history::{SchemaChange, Schemas};

use super::captured::Captured;
use super::offset::cascades::Cascades;
use super::offset::losses::Losses;
use super::offset::prepared::Prepared;
use super::offset::published::Published;
use crate::catalog::restores::Restores;
use crate::server::position::Position;
use crate::settings::Settings;

/// The state that outlives a connection: what has been emitted, and how to emit more.
pub(crate) struct Records {
    pub(crate) position: Position,
    pub(crate) origin: Origin,
    pub(crate) common: CommonState,
    pub(crate) source: SourceBlock,
    pub(crate) restores: Restores,
    pub(crate) losses: Losses,
    /// Empty without `auto.backfill`.
    pub(crate) published: Published,
    pub(crate) cascades: Cascades,
    pub(crate) prepared: Prepared,
    /// Whether a statement may have left a captured table without a definition. If so, `auto.backfill` reads the
    /// definition from the server.
    pub(crate) lacks_definitions: bool,
    has_auto_backfill: bool,
}

/// Where the next record comes from, as its `source` block shows it.
#[derive(Default)]
pub(crate) struct Origin {
    pub(crate) time_us: i64,
    pub(crate) server_id: u32,
    pub(crate) gtid: Value,
    pub(crate) file: ByteString,
    pub(crate) pos: u64,
    pub(crate) row: i32,
    pub(crate) thread: Value,
    pub(crate) query: Value,
}

impl Origin {
    /// The origin of rows and definitions that are read by queries.
    pub(crate) fn of_snapshot(position: &Position) -> Self {
        Self {
            time_us: towpath_clock::now_ms().saturating_mul(1000),
            file: (&*position.file).into(),
            pos: position.pos,
            ..Self::default()
        }
    }
}

impl Records {
    pub(crate) fn new(settings: &Settings, position: Position) -> Result<Self> {
        let fields = [
            ("table", Schema::optional(Type::String)),
            ("server_id", Schema::required(Type::Int64)),
            ("gtid", Schema::optional(Type::String)),
            ("file", Schema::required(Type::String)),
            ("pos", Schema::required(Type::Int64)),
            ("row", Schema::required(Type::Int32)),
            ("thread", Schema::optional(Type::Int64)),
            ("query", Schema::optional(Type::String)),
        ];

        let source = SourceBlock::new(&settings.common, settings.class.name(), &fields)?;
        let mut common = CommonState::new(&settings.common, &source, settings.class.name())?;
        common.emitter.keeps_key_changes = true;

        Ok(Self {
            origin: Origin::of_snapshot(&position),
            position,
            common,
            source,
            restores: Restores::default(),
            losses: Losses::default(),
            published: Published::default(),
            cascades: Cascades::default(),
            prepared: Prepared::default(),
            lacks_definitions: false,
            has_auto_backfill: settings.common.auto_backfill.is_some(),
        })
    }

    /// The offset from which to continue after everything that has been emitted.
    pub(crate) fn offset(&self) -> OffsetMap {
        self.common.offset(self.own_offset())
    }

    /// The fields of the offset that are specific to this connector.
    pub(crate) fn own_offset(&self) -> OffsetMap {
        let mut offset = self.published.store(self.position.to_offset());
        self.cascades.store(&mut offset);
        self.prepared.store(&mut offset);
        self.restores.store(&mut offset);
        self.losses.store(&mut offset);
        offset
    }

    /// Restores the state of `auto.backfill`.
    pub(crate) fn restore(&mut self, offset: &OffsetMap) -> Result<()> {
        self.published = Published::from_offset(offset)?;
        self.cascades = Cascades::from_offset(offset)?;
        self.prepared = Prepared::from_offset(offset)?;
        Ok(())
    }

    /// Forgets the losses of tables that are dropped or no longer captured, because no verification could clear them.
    pub(crate) fn forget_uncaptured_losses(&mut self, settings: &Settings, schemas: &Schemas) {
        if !self.losses.is_empty() {
            let captured = captured_tables(settings, schemas);
            let names: BTreeSet<_> = captured.map(|id| settings.state_name(id)).collect();
            self.losses.retain(|name| names.contains(name));
        }
    }

    /// Returns findings for the tables whose copies may differ from the source, with reasons and fixes.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let requests = &self.common.requests;
        let bytes = requests.stored_bytes() + self.published.stored_bytes() + self.cascades.stored_bytes();
        let mut findings = self.common.findings();
        findings.extend(self.cascades.finding(self.has_auto_backfill));
        findings.extend(self.restores.findings());
        findings.extend(self.losses.findings());
        findings.extend(size_finding(bytes).filter(|_| self.published.has_baseline()));
        findings
    }

    /// Whether `auto.backfill` drops the changes of the table.
    pub(crate) fn is_withheld(&self, id: &TableId, schemas: &Schemas) -> bool {
        let name = schemas.catalog().key(id).to_string();
        self.common.requests.is_withheld(&name) || self.common.requests.awaits_truncation(&name)
    }

    /// Adds the records of a change, without an offset.
    pub(crate) fn emit(&mut self, table: &Captured, change: Change, batch: &mut Batch) -> Result<()> {
        let source = self.row_source(table, Marker::Streamed)?;
        self.common.emitter.emit(&table.layout, change, source, batch)
    }

    /// The `source` block of a row of the table.
    pub(crate) fn row_source(&self, table: &Captured, marker: Marker) -> Result<Value> {
        let [database, name] = table.names.clone();
        self.source_block(database, Value::String(name), marker)
    }

    /// Adds a schema change event unless `include.schema.changes` is off.
    pub(crate) fn emit_schema_change(
        &self,
        schemas: &Schemas,
        change: &SchemaChange,
        marker: Marker,
        batch: &mut Batch,
    ) -> Result<()> {
        let names: Vec<_> = change.tables.iter().map(|id| id.name.as_str()).collect();
        let (database, tables) = match change.tables.first() {
            Some(first) => (&first.namespace, Value::string(names.join(","))),
            None if change.is_raw => (&change.database, Value::from("")),
            None => (&change.database, Value::Null),
        };
        let source = self.source_block(intern(database), tables, marker)?;
        if let Some(record) = schemas.record(change, source)? {
            batch.push(self.common.emitter.with_context_headers(record));
        }
        Ok(())
    }

    /// Applies `event.processing.failure.handling.mode` to the current event of the binlog.
    #[cold]
    pub(crate) fn skip_change(&mut self, error: ConnectorError) -> Result<()> {
        let position = format!("{}:{}", self.origin.file, self.origin.pos);
        self.common.emitter.skip_change(error, &position)
    }

    fn source_block(&self, database: ByteString, table: Value, marker: Marker) -> Result<Value> {
        let origin = &self.origin;
        let mut values = self.source.begin(database, origin.time_us, marker, Value::Null);
        values.extend([
            table,
            Value::Int64(origin.server_id.into()),
            origin.gtid.clone(),
            Value::String(origin.file.clone()),
            Value::Int64(origin.pos.cast_signed()),
            Value::Int32(origin.row),
            origin.thread.clone(),
            origin.query.clone(),
        ]);
        self.source.finish(values)
    }
}

/// The tables whose rows are captured, as their definitions spell them.
pub(crate) fn captured_tables<'a>(
    settings: &Settings,
    schemas: &'a Schemas,
) -> impl Iterator<Item = &'a TableId> {
    let tables = schemas.catalog().tables().map(|(id, known)| match known {
        Known::Table(table) => &table.id,
        Known::Unknown(_) => id,
    });
    tables.filter(|id| settings.captures_data(id))
}

//! Builds the records of changes, with PostgreSQL's `source` block and with offsets.

use bytestring::ByteString;
use towpath_cdc::{Batch, Change, CommonState, Marker, SourceBlock, intern};
use towpath_connect::{OffsetMap, Result, Schema, Type, Value};
use towpath_postgres_wire::Lsn;

use super::auto_backfill::{Baseline, Watch};
use super::captured::Captured;
use super::snapshot::Yields;
use crate::server::position::{Position, signed};
use crate::settings::Settings;

/// The state that outlives a connection: what has been emitted, and how to emit more.
pub(crate) struct Records {
    pub(crate) position: Position,
    pub(crate) common: CommonState,
    /// Set if `auto.backfill` is on, from the first snapshot or stream onwards.
    pub(crate) baseline: Option<Baseline>,
    /// Whether the task started from an offset. If that has no baseline, it was stored without `auto.backfill`.
    pub(crate) is_resumed: bool,
    /// Set if `auto.backfill` is unset.
    pub(crate) watch: Option<Watch>,
    pub(crate) reports_truncations: bool,
    pub(crate) yields: Yields,
    pub(crate) source: SourceBlock,
    /// The replication origin of the current transaction.
    pub(crate) origin: Option<(ByteString, Lsn)>,
    database: ByteString,
    has_origin_fields: bool,
    /// The last `source.sequence` and its two positions. All rows of a snapshot or a `COPY` share one.
    sequence: (Option<Lsn>, Lsn, Value),
}

impl Records {
    pub(crate) fn new(settings: &Settings, position: Position) -> Result<Self> {
        let has_origin_fields = settings.common.modes.release.is_at_least(3, 5);
        let mut fields = vec![
            ("schema", Schema::required(Type::String)),
            ("table", Schema::required(Type::String)),
            ("txId", Schema::optional(Type::Int64)),
            ("lsn", Schema::optional(Type::Int64)),
            ("xmin", Schema::optional(Type::Int64)),
        ];
        if has_origin_fields {
            fields.extend([
                ("origin", Schema::optional(Type::String)),
                ("origin_lsn", Schema::optional(Type::Int64)),
            ]);
        }

        let source = SourceBlock::new(&settings.common, "postgresql", &fields)?;
        Ok(Self {
            position,
            common: CommonState::new(&settings.common, &source, "postgres")?,
            baseline: None,
            is_resumed: false,
            watch: None,
            reports_truncations: settings.common.reports_truncations,
            yields: Yields::default(),
            source,
            origin: None,
            database: intern(settings.connection.database()),
            has_origin_fields,
            sequence: (None, Lsn(0), sequence(None, Lsn(0))),
        })
    }

    /// The offset from which to continue after everything that has been emitted.
    pub(crate) fn offset(&self) -> OffsetMap {
        self.common.offset(self.own_offset())
    }

    /// The fields of the offset that only this connector has.
    #[inline]
    pub(crate) fn own_offset(&self) -> OffsetMap {
        let mut offset = self.position.to_offset();
        if let Some(baseline) = &self.baseline {
            baseline.store(&mut offset);
        }
        if let Some(watch) = &self.watch {
            watch.store(&mut offset);
        }
        offset
    }

    /// Makes `auto.backfill` check the catalog soon.
    pub(crate) fn want_check(&mut self) {
        if let Some(baseline) = &mut self.baseline {
            baseline.is_check_wanted = true;
        }
    }

    /// Adds the records of a change at the current position, without an offset.
    pub(crate) fn emit(&mut self, table: &Captured, change: Change, batch: &mut Batch) -> Result<()> {
        let source = self.source_block(&table.names, Marker::Streamed)?;
        self.common.emitter.emit(&table.layout, change, source, batch)
    }

    /// Gives the next transaction metadata the id `xid:lsn` of the current position.
    pub(crate) fn label_transaction(&mut self) {
        if let (Some(transactions), Some(xid)) = (&mut self.common.emitter.transactions, self.position.xid) {
            transactions.set_label(format!("{xid}:{}", signed(self.position.lsn)));
        }
    }

    pub(crate) fn source_block(&mut self, names: &[ByteString; 2], marker: Marker) -> Result<Value> {
        let position = &self.position;
        if (self.sequence.0, self.sequence.1) != (position.last_commit, position.lsn) {
            self.sequence = (
                position.last_commit,
                position.lsn,
                sequence(position.last_commit, position.lsn),
            );
        }

        let mut values = self.source.begin(
            self.database.clone(),
            position.time,
            marker,
            self.sequence.2.clone(),
        );
        let number = |number: Option<i64>| {
            number
                .filter(|_| marker != Marker::Incremental)
                .map_or(Value::Null, Value::Int64)
        };
        let [schema, table] = names;
        values.extend([
            Value::String(schema.clone()),
            Value::String(table.clone()),
            number(position.xid),
            number(Some(signed(position.lsn))),
            number(position.xmin),
        ]);

        if self.has_origin_fields {
            values.extend(match &self.origin {
                Some((name, lsn)) => [Value::String(name.clone()), Value::Int64(signed(*lsn))],
                None => [Value::Null, Value::Null],
            });
        }
        self.source.finish(values)
    }
}

/// Formats `source.sequence`, a JSON array of the last commit's position and the change's.
fn sequence(last_commit: Option<Lsn>, lsn: Lsn) -> Value {
    let mut text = String::with_capacity(48);
    let mut digits = itoa::Buffer::new();
    match last_commit {
        Some(commit) => text.extend(["[\"", digits.format(signed(commit)), "\",\""]),
        None => text.push_str("[null,\""),
    }
    text.extend([digits.format(signed(lsn)), "\"]"]);
    Value::string(text)
}

//! Turns row changes into Debezium's records: envelopes, tombstones and the records of a key change.

use std::time::UNIX_EPOCH;

use bytestring::ByteString;
use towpath_connect::{ConnectRecord, ConnectorError, Headers, Result, Schema, Struct, Type, Value};

use crate::hidden::HiddenColumns;
use crate::modes::FailureMode;
use crate::{Batch, CommonSettings, EventCounts, Layout, Row, SourceBlock, Transactions, intern};

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// A row of a snapshot.
    Read(Row),
    Create(Row),
    Update {
        before: Option<Row>,
        after: Row,
    },
    Delete(Row),
    Truncate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Create,
    Update,
    Delete,
    Truncate,
}

impl Operation {
    /// The value of the envelope's `op`.
    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::Read => "r",
            Self::Create => "c",
            Self::Update => "u",
            Self::Delete => "d",
            Self::Truncate => "t",
        }
    }
}

#[derive(Debug)]
pub struct Emitter {
    /// The transaction in progress, if `provide.transaction.metadata` is set.
    pub transactions: Option<Transactions>,
    /// The event totals. The emitter counts the changes that it receives, and the connector counts the changes that it
    /// drops itself.
    pub counts: EventCounts,
    pub(crate) hidden: HiddenColumns,
    /// Whether a key change emits its delete and create records even if those operations are skipped.
    pub keeps_key_changes: bool,
    context_headers: Headers,
    skipped: Vec<Operation>,
    has_tombstones: bool,
    skips_unchanged: bool,
    on_failure: FailureMode,
}

/// The content of one envelope.
struct Event {
    operation: Operation,
    key: Value,
    before: Value,
    after: Value,
    source: Value,
    /// For a key change: the name of the header, and the other key.
    other_key: Option<(&'static str, Value)>,
}

impl Event {
    /// The delete with which a key change begins.
    fn of_old_key(before: Row, new_key: Value, source: Value) -> Self {
        Self {
            other_key: Some(("__debezium.newkey", new_key)),
            ..Self::of_row(Operation::Delete, before, source)
        }
    }

    #[inline]
    fn of_row(operation: Operation, row: Row, source: Value) -> Self {
        let (before, after) = match operation {
            Operation::Delete => (row.value, Value::Null),
            _ => (Value::Null, row.value),
        };
        Self {
            operation,
            key: row.key,
            before,
            after,
            source,
            other_key: None,
        }
    }
}

impl Emitter {
    /// # Errors
    /// If a schema cannot be built.
    pub fn new(settings: &CommonSettings, source: &SourceBlock) -> Result<Self> {
        let mut context_headers = Headers::new();
        if settings.has_context_headers {
            let all = [
                ("connectorLogicalName", intern(&settings.naming.prefix)),
                ("taskId", intern("0")),
                ("connectorName", intern(source.connector())),
                ("runId", uuid::Uuid::new_v4().to_string().into()),
            ];
            let count = if settings.modes.release.is_at_least(3, 4) {
                4
            } else {
                3
            };
            for (name, value) in all.into_iter().take(count) {
                let schema = Some(Schema::required(Type::String));
                context_headers.add(format!("__debezium.context.{name}"), schema, Value::String(value));
            }
        }

        Ok(Self {
            hidden: settings.filters.hidden.clone(),
            transactions: settings
                .has_transaction_metadata
                .then(|| Transactions::new(&settings.naming))
                .transpose()?,
            counts: EventCounts::default(),
            context_headers,
            keeps_key_changes: false,
            skipped: settings.skipped_operations.clone(),
            has_tombstones: settings.has_tombstones,
            skips_unchanged: settings.skips_unchanged,
            on_failure: settings.on_event_failure,
        })
    }

    /// Gives a record that is not a row change the `__debezium.context.*` headers.
    pub fn with_context_headers(&self, record: ConnectRecord) -> ConnectRecord {
        ConnectRecord {
            headers: self.context_headers.clone(),
            ..record
        }
    }

    pub fn skips(&self, operation: Operation) -> bool {
        self.skipped.contains(&operation)
    }

    /// Adds the records of a change to the batch: none, one, or up to three for a key change.
    ///
    /// # Errors
    /// `Bug` if the values do not fit the layout.
    pub fn emit(&mut self, layout: &Layout, change: Change, source: Value, batch: &mut Batch) -> Result<()> {
        self.count(&change);
        let event = match change {
            Change::Read(row) => Event::of_row(Operation::Read, row, source),
            Change::Create(row) => Event::of_row(Operation::Create, row, source),
            Change::Delete(row) => Event::of_row(Operation::Delete, row, source),
            Change::Truncate => Event::of_row(
                Operation::Truncate,
                Row {
                    key: Value::Null,
                    value: Value::Null,
                },
                source,
            ),
            Change::Update {
                before: Some(before),
                after,
            } if self.skips_unchanged && is_same(&before.value, &after.value) => {
                self.counts.unchanged += 1;
                return Ok(());
            }
            Change::Update {
                before: Some(before),
                after,
            } if !is_same(&before.key, &after.key) => {
                let old_key = before.key.clone();
                let delete = Event::of_old_key(before, after.key.clone(), source.clone());
                self.push(layout, delete, batch)?;
                Event {
                    other_key: Some(("__debezium.oldkey", old_key)),
                    ..Event::of_row(Operation::Create, after, source)
                }
            }
            Change::Update { before, after } => Event {
                before: before.map(|row| row.value).unwrap_or_default(),
                ..Event::of_row(Operation::Update, after, source)
            },
        };

        self.push(layout, event, batch)
    }

    /// Adds the record of a row of any kind of snapshot. Returns `false` if the row could not be converted, and was
    /// skipped and counted.
    ///
    /// # Errors
    /// If `event.processing.failure.handling.mode` does not allow the row to be skipped.
    #[inline]
    pub fn emit_read(
        &mut self,
        layout: &Layout,
        row: Result<Row>,
        source: Value,
        batch: &mut Batch,
    ) -> Result<bool> {
        match row {
            Ok(row) => self.emit(layout, Change::Read(row), source, batch).map(|()| true),
            Err(error) => {
                self.on_failure.tolerate(error, "a row of the snapshot")?;
                self.counts.erroneous_rows += 1;
                Ok(false)
            }
        }
    }

    /// Fails if [`Self::emit_read`] would fail for the row.
    pub(crate) fn check_read(&self, row: Result<Row>) -> Result<()> {
        match row {
            Err(error) if self.on_failure == FailureMode::Fail => {
                self.on_failure.tolerate(error, "a row of the snapshot")
            }
            _ => Ok(()),
        }
    }

    /// Skips and counts the change at a log position.
    ///
    /// # Errors
    /// The same as [`Self::emit_read`].
    #[cold]
    pub fn skip_change(&mut self, error: ConnectorError, position: &str) -> Result<()> {
        self.on_failure
            .tolerate(error, &format!("the change at {position}"))?;
        self.counts.erroneous += 1;
        Ok(())
    }

    /// Handles an update whose new row cannot be written. If it changes the key, the old key is still deleted.
    ///
    /// # Errors
    /// The same as [`Self::emit`].
    pub fn emit_without_new_row(
        &mut self,
        layout: &Layout,
        (before, new_key): (Row, Value),
        source: Value,
        batch: &mut Batch,
    ) -> Result<()> {
        if is_same(&before.key, &new_key) {
            return Ok(());
        }
        self.push(layout, Event::of_old_key(before, new_key, source), batch)
    }

    #[inline]
    fn count(&mut self, change: &Change) {
        let operation = match change {
            Change::Read(_) => Operation::Read,
            Change::Create(_) => Operation::Create,
            Change::Update { .. } => Operation::Update,
            Change::Delete(_) => Operation::Delete,
            Change::Truncate => Operation::Truncate,
        };
        if self.skips(operation) {
            self.counts.filtered += 1;
            return;
        }
        self.counts.streamed += u64::from(operation != Operation::Read);
        match operation {
            Operation::Read => self.counts.read += 1,
            Operation::Create => self.counts.created += 1,
            Operation::Update => self.counts.updated += 1,
            Operation::Delete => self.counts.deleted += 1,
            Operation::Truncate => {}
        }
    }

    fn push(&mut self, layout: &Layout, event: Event, batch: &mut Batch) -> Result<()> {
        let operation = event.operation;
        if self.skips(operation) && !(self.keeps_key_changes && event.other_key.is_some()) {
            return Ok(());
        }

        let transaction = match &mut self.transactions {
            Some(transactions) if operation != Operation::Read => transactions.count(&layout.name)?,
            _ => Value::Null,
        };
        let now = towpath_clock::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now_ns = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);

        let envelope = vec![
            event.before,
            event.after,
            event.source,
            transaction,
            Value::String(ByteString::from_static(operation.code())),
            Value::Int64(now_ns / 1_000_000),
            Value::Int64(now_ns / 1000),
            Value::Int64(now_ns),
        ];
        let record = ConnectRecord {
            topic: layout.topic.clone(),
            partition: None,
            key_schema: layout
                .key_schema
                .clone()
                .filter(|_| operation != Operation::Truncate),
            key: event.key,
            value_schema: Some(layout.envelope_schema.clone()),
            value: Value::Struct(Struct::of(layout.envelope_schema.clone(), envelope)?),
            timestamp: None,
            headers: self.headers(layout, event.other_key),
        };

        let tombstone = (operation == Operation::Delete && self.has_tombstones).then(|| ConnectRecord {
            key_schema: record.key_schema.clone(),
            key: record.key.clone(),
            headers: record.headers.clone(),
            ..ConnectRecord::of_value(record.topic.clone(), None, Value::Null)
        });

        batch.push(record);
        if let Some(tombstone) = tombstone {
            batch.push(tombstone);
        }
        Ok(())
    }

    fn headers(&self, layout: &Layout, other_key: Option<(&'static str, Value)>) -> Headers {
        let Some((name, key)) = other_key else {
            return self.context_headers.clone();
        };
        let mut headers = Headers::new();
        headers.add(name, layout.key_schema.clone(), key);
        for header in self.context_headers.iter() {
            headers.add(header.key.clone(), header.schema.clone(), header.value.clone());
        }
        headers
    }
}

/// Compares floats by their bits, as Java does: NaN equals itself, and 0 differs from -0.
fn is_same(a: &Value, b: &Value) -> bool {
    let are_same =
        |a: &[Value], b: &[Value]| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b));
    match (a, b) {
        (Value::Float32(a), Value::Float32(b)) => a.to_bits() == b.to_bits(),
        (Value::Float64(a), Value::Float64(b)) => a.to_bits() == b.to_bits(),
        (Value::Struct(a), Value::Struct(b)) => are_same(a.values(), b.values()),
        (Value::Array(a), Value::Array(b)) => are_same(a, b),
        _ => a == b,
    }
}

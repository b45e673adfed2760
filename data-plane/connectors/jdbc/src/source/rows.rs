//! Converts the rows of one read to batches of records, on the thread that decodes them. Batches reach the task's
//! `poll` through a bounded channel, so a slow consumer applies backpressure to the database.
//!
//! If the channel stays full, the read ends at the next change of position, from which a later read continues without
//! losing or repeating a row. The unsent batches up to that position are the read's *backlog*.

mod marks;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use towpath_connect::{
    ConnectRecord, ConnectorError, OffsetValue, SchemaRef, SourceRecord, Struct, Topic, Value,
};
use towpath_java_time::moment::Moment;
use towpath_sql_client::error::{DbError, FieldError};

use super::keys::choices::Mode;
use super::look_back::LookBack;
use super::offset::{Advance, LOOK_BACK, Partition, Position};
use super::outages::Outages;
use super::schema::{Field, SchemaMemory};
use super::settings::Settings;
use super::temporal::Temporal;
use super::types::{Column, SqlType, Target};
pub(crate) use marks::find_name;
use marks::{incrementing_field, missing};

/// A batch of records, or a fatal error, sent to `poll`.
pub(crate) type Delivery = Result<Vec<SourceRecord>, ConnectorError>;

/// The maximum bytes of text and binary values in a batch, so that very large rows do not exhaust memory.
const BATCH_MAX_BYTES: usize = 1 << 20;
/// The minimum time that a read waits for `poll` before it ends early. The read may be blocking the application's DDL,
/// and the queries queued behind that DDL.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of backlog batches, which limits the memory for rows that share a position. Beyond this limit,
/// the read stays open and waits for `poll`.
const MAX_BACKLOG_BATCHES: usize = 32;

/// A row in the database client's representation. Call `moment` before `value`, which may take each value only once.
pub(crate) trait Row {
    /// Reads a column as an instant; `None` for null.
    fn moment(&self, column: usize, temporal: &Temporal) -> Result<Option<Moment>, FieldError>;

    /// Reads a column as a Connect value.
    fn value(&mut self, column: usize, target: &Target, temporal: &Temporal) -> Result<Value, FieldError>;

    /// The number of dimensions of a column's value. Meaningful only if the column is an array.
    fn dimensions(&self, _column: usize) -> Option<u8> {
        None
    }
}

/// The columns used to detect new rows, spelled as in the database. Columns that the mode does not use are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) incrementing: Option<String>,
    pub(crate) timestamps: Vec<String>,
}

/// The topic, schema name and source partition for the rows of a table or query.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    /// The source's name for error messages: `table "news.articles"` or `the query`.
    pub(crate) source: String,
    pub(crate) topic: Topic,
    pub(crate) schema_name: Option<Arc<str>>,
    pub(crate) partition: Partition,
}

/// A batch of records and the position from which a read continues after it.
#[derive(Debug)]
pub(crate) struct Batch {
    records: Vec<SourceRecord>,
    end: Option<Position>,
}

/// What a read does with its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Send them, and advance the position.
    New,
    /// Send those that [`LookBack`] has not seen. They are below the position, which stays.
    Late,
    /// Show them to [`LookBack`], so that it can tell which are late.
    Survey,
    Count,
}

struct Plan {
    fields: Vec<Field>,
    schema: SchemaRef,
    /// Index of the incrementing column's field.
    incrementing: Option<usize>,
    /// Indexes of the timestamp columns.
    timestamps: Vec<usize>,
}

/// Receives the rows of one read and batches them as records.
pub(crate) struct RowSink {
    settings: Arc<Settings>,
    route: Arc<Route>,
    cursor: Cursor,
    out: mpsc::Sender<Delivery>,
    memory: SchemaMemory,
    plan: Option<Plan>,
    advance: Advance,
    looks_ahead: bool,
    /// With look-ahead or conservative offsets, the latest row. Only the next row shows whether its position is complete.
    held: Option<(ConnectRecord, Position)>,
    /// The last position before that of the held row.
    complete: Position,
    batch: Vec<SourceRecord>,
    batch_bytes: usize,
    batch_end: Option<Position>,
    delivered: Option<Position>,
    /// Batches that count as delivered, but that the channel has not taken yet.
    backlog: VecDeque<Vec<SourceRecord>>,
    last_row: Position,
    started: Instant,
    /// The time that the first batch took to arrive. The read continues for at least that long again, so that it does
    /// not keep repeating a slow sort.
    startup: Option<Duration>,
    must_end: bool,
    /// The timestamp of the latest row, even if that row could not be converted.
    newest: Option<Moment>,
    outages: Outages,
    purpose: Purpose,
    look_back: LookBack,
    /// Whether any row has been counted or sent.
    has_rows: bool,
}

impl RowSink {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        route: &Arc<Route>,
        cursor: Cursor,
        start: Position,
        out: mpsc::Sender<Delivery>,
    ) -> Self {
        let conservative = settings.progress.mode == Mode::Timestamp;
        Self {
            settings: Arc::clone(settings),
            route: Arc::clone(route),
            cursor,
            out,
            memory: SchemaMemory::default(),
            plan: None,
            advance: Advance::new(start, conservative),
            looks_ahead: false,
            held: None,
            complete: start,
            batch: Vec::new(),
            batch_bytes: 0,
            batch_end: None,
            delivered: None,
            backlog: VecDeque::new(),
            last_row: start,
            started: Instant::now(),
            startup: None,
            must_end: false,
            newest: None,
            outages: Outages::default(),
            purpose: Purpose::New,
            look_back: LookBack::Off,
            has_rows: false,
        }
    }

    /// Sets the state from earlier reads of the same table.
    pub(crate) fn with_memory(mut self, memory: SchemaMemory, look_back: LookBack) -> Self {
        self.memory = memory;
        self.look_back = look_back;
        self
    }

    /// Sets the outage tracker, so that an outage ends as soon as rows arrive.
    pub(crate) fn with_outages(mut self, outages: &Outages) -> Self {
        self.outages = outages.clone();
        self
    }

    pub(crate) fn with_purpose(mut self, purpose: Purpose) -> Self {
        self.purpose = purpose;
        self
    }

    pub(crate) fn purpose(&self) -> Purpose {
        self.purpose
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.has_rows
    }

    /// The position of the last row that was sent.
    pub(crate) fn last_row(&self) -> Option<Position> {
        self.has_rows.then_some(self.last_row)
    }

    /// Returns a new `RowSink` that holds no rows and has this one's settings, route, cursor and current position.
    pub(crate) fn empty_copy(&self) -> Self {
        let start = self.advance.position();
        Self::new(
            &self.settings,
            &self.route,
            self.cursor.clone(),
            start,
            self.out.clone(),
        )
    }

    pub(crate) fn temporal(&self) -> &Temporal {
        &self.settings.temporal
    }

    pub(crate) fn timestamps(&self) -> &[String] {
        &self.cursor.timestamps
    }

    /// Whether a later read can continue where this one ends.
    pub(crate) fn is_resumable(&self) -> bool {
        self.purpose != Purpose::Count
            && (self.cursor.incrementing.is_some() || !self.cursor.timestamps.is_empty())
    }

    /// Enables look-ahead. If the read then fails among rows that share a position, the next read repeats them instead of
    /// skipping the rest.
    pub(crate) fn enable_look_ahead(&mut self) {
        self.looks_ahead = self.is_resumable();
    }

    /// Ends the read at the next change of position, unless it has spent most of its time waiting for the first batch.
    pub(crate) fn request_end(&mut self) {
        self.must_end = self
            .startup
            .is_some_and(|startup| self.started.elapsed() >= startup * 2);
    }

    /// Takes the backlog. The caller must send these batches before any others.
    pub(crate) fn take_backlog(&mut self) -> VecDeque<Vec<SourceRecord>> {
        std::mem::take(&mut self.backlog)
    }

    /// Returns the state for the next read, and the position after the last delivered batch, if any.
    pub(crate) fn into_parts(self) -> (SchemaMemory, LookBack, Option<Position>) {
        (self.memory, self.look_back, self.delivered)
    }

    /// Sets the result's columns. Call this before the first row.
    pub(crate) fn begin(&mut self, columns: &[Column]) -> Result<(), DbError> {
        if self.purpose == Purpose::Count {
            return Ok(());
        }
        self.warn_of_decimals(columns);

        let mapping = &self.settings.mapping;
        let fields = self.memory.fields(columns, mapping);
        let schema_name = self.route.schema_name.as_ref();
        let schema = self
            .memory
            .schema(schema_name, &fields, mapping)
            .map_err(DbError::Schema)?;

        let incrementing = match &self.cursor.incrementing {
            Some(name) => Some(incrementing_field(&fields, name)?),
            None => None,
        };
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let timestamps = self
            .cursor
            .timestamps
            .iter()
            .map(|name| find_name(&names, name).ok_or_else(|| missing("timestamp", name)));
        let timestamps = timestamps.collect::<Result<_, _>>()?;

        self.plan = Some(Plan {
            fields,
            schema,
            incrementing,
            timestamps,
        });
        Ok(())
    }

    /// Warns once that `numeric.mapping` does not apply to DECIMAL columns. This matches the Java connectors, but
    /// surprises most users.
    fn warn_of_decimals(&mut self, columns: &[Column]) {
        let decimals = columns
            .iter()
            .filter(|column| matches!(column.sql_type, SqlType::Decimal(_)));
        let names: Vec<&str> = decimals.map(|column| column.name.as_str()).collect();
        if names.is_empty() || !self.settings.leaves_decimals || self.memory.has_warned_of_decimals {
            return;
        }

        self.memory.has_warned_of_decimals = true;
        let source = &self.route.source;
        let columns = names.join(", ");
        tracing::warn!(
            %source, %columns,
            "`numeric.mapping` does not apply to DECIMAL columns, which stay Decimal; set \
             `numeric.mapping.includes.decimal` to `true` to map them too, or to `false` to silence this warning"
        );
    }

    /// Adds a row. If the batch is now full, it is returned and must be delivered before the next row.
    pub(crate) fn push(&mut self, row: &mut impl Row) -> Result<Option<Batch>, DbError> {
        if self.purpose == Purpose::Count {
            self.has_rows = true;
            return Ok(None);
        }

        let timestamp = self.timestamp_of(row)?;
        self.newest = timestamp;
        let values = self.values_of(row)?;
        let plan = self.plan.as_ref().expect("rows come after the columns");
        let incrementing = plan.incrementing.map(|index| {
            marks::incrementing_value(&values[index]).map_err(|problem| DbError::Field {
                column: plan.fields[index].name.clone(),
                row: self.place_by_time(),
                problem,
                advice: "the incrementing column must hold 64-bit integers and no nulls",
            })
        });
        let incrementing = incrementing.transpose()?;

        let position = Position {
            incrementing,
            timestamp,
        };
        match (self.purpose, &mut self.look_back) {
            (Purpose::Survey, LookBack::Times(rows)) => {
                rows.survey(position, &values);
                return Ok(None);
            }
            (Purpose::Late, LookBack::Times(rows)) if !rows.is_late(position, &values) => return Ok(None),
            _ => {}
        }

        if (self.must_end || !self.backlog.is_empty()) && position != self.last_row {
            if let Some(Batch { records, end }) = self.finish() {
                self.backlog.push_back(records);
                self.delivered = end;
            }
            return Err(DbError::Stalled);
        }
        self.last_row = position;
        self.has_rows = true;

        let schema = Arc::clone(&plan.schema);
        let value = Struct::of(Arc::clone(&schema), values).map_err(DbError::Schema)?;
        self.look_back.add(position, value.values());
        let record =
            ConnectRecord::of_value(Arc::clone(&self.route.topic), Some(schema), Value::Struct(value));

        if self.purpose == Purpose::Late {
            self.add(record, self.advance.position());
            self.add_look_back(self.batch.len() - 1);
        } else if !self.looks_ahead && !self.advance.is_conservative() {
            self.add(record, position);
        } else if let Some((earlier, its_position)) = self.held.replace((record, position)) {
            let carried = self.advance.carried_by(its_position, Some(position));
            self.add(earlier, carried);
            if its_position != position {
                self.complete = its_position;
            }
            self.batch_end = Some(self.complete);
        }

        let is_full =
            self.batch.len() >= self.settings.limits.batch_rows || self.batch_bytes >= BATCH_MAX_BYTES;
        Ok(if is_full { self.take_batch() } else { None })
    }

    /// Ends the result and returns the final batch, if any.
    pub(crate) fn finish(&mut self) -> Option<Batch> {
        if let Some((last, position)) = self.held.take() {
            let carried = self.advance.carried_by(position, None);
            self.add(last, carried);
        }
        self.take_batch()
    }

    /// Ends the result at a row that cannot be converted, and returns the remaining rows before it, if any.
    pub(crate) fn finish_before_bad_row(&mut self) -> Option<Batch> {
        if let Some((last, position)) = self.held.take() {
            // If the bad row has the same timestamp as the held row, the offset must not advance to that timestamp.
            let bad = Position {
                incrementing: None,
                timestamp: self.newest,
            };
            let carried = self.advance.carried_by(position, Some(bad));
            self.add(last, carried);
        }
        self.take_batch()
    }

    fn place_by_time(&self) -> String {
        let zone = self.settings.temporal.zone;
        let place = |moment| marks::by_time(&self.cursor.timestamps, moment, zone);
        self.newest.map(place).unwrap_or_default()
    }

    /// Sends a batch to `poll`, or adds it to the backlog if the channel stays full.
    pub(crate) async fn deliver(&mut self, batch: Batch) -> Result<(), DbError> {
        let Batch { records, end } = batch;
        self.outages.end(&self.route.source);
        let startup = *self.startup.get_or_insert_with(|| self.started.elapsed());
        self.backlog.push_back(records);
        while !self.backlog.is_empty() {
            let limit = match self.backlog.len() {
                // Wait indefinitely if the backlog is full, or in `bulk` mode, which has no position to continue from.
                count if end.is_none() || count > MAX_BACKLOG_BATCHES => Duration::MAX,
                1 => startup.max(MIN_STALL_TIMEOUT),
                _ => Duration::ZERO,
            };
            let Ok(permit) = timeout(limit, self.out.reserve()).await else {
                break;
            };
            let permit = permit.map_err(|_| DbError::Stopped)?;
            permit.send(Ok(self.backlog.pop_front().expect("the backlog is not empty")));
        }
        self.delivered = end.or(self.delivered);
        Ok(())
    }

    /// Sends a batch to `poll`, blocking for as long as the channel is full.
    pub(crate) fn deliver_blocking(&mut self, batch: Batch) -> Result<(), DbError> {
        let Batch { records, end } = batch;
        self.outages.end(&self.route.source);
        self.out
            .blocking_send(Ok(records))
            .map_err(|_| DbError::Stopped)?;
        self.delivered = end.or(self.delivered);
        Ok(())
    }

    fn timestamp_of(&self, row: &impl Row) -> Result<Option<Moment>, DbError> {
        let plan = self.plan.as_ref().expect("rows come after the columns");
        for &column in &plan.timestamps {
            let moment = row.moment(column, &self.settings.temporal);
            let name = || {
                plan.fields
                    .iter()
                    .find(|field| field.column == column)
                    .map(|field| field.name.clone())
            };
            let moment = moment.map_err(|problem| DbError::Field {
                column: name().unwrap_or_else(|| self.cursor.timestamps.join(", ")),
                row: String::new(),
                problem,
                advice: "a timestamp column must hold dates with times",
            })?;
            if moment.is_some() {
                return Ok(moment);
            }
        }

        if plan.timestamps.is_empty() {
            return Ok(None);
        }
        Err(DbError::Setting(format!(
            "a row has no value in the timestamp columns ({}), so the connector cannot determine whether it is new",
            self.cursor.timestamps.join(", ")
        )))
    }

    fn values_of(&mut self, row: &mut impl Row) -> Result<Vec<Value>, DbError> {
        let plan = self.plan.as_mut().expect("rows come after the columns");
        let temporal = &self.settings.temporal;

        let mut values = Vec::with_capacity(plan.fields.len());
        let mut has_new_schema = false;
        for field in &mut plan.fields {
            let mut value = row.value(field.column, &field.target, temporal);
            if let Err(problem) = &value
                && self.memory.adapt(field, problem, row.dimensions(field.column))
            {
                has_new_schema = true;
                value = row.value(field.column, &field.target, temporal);
            }
            match value {
                Ok(value) => {
                    self.batch_bytes += weight(&value);
                    values.push(value);
                }
                Err(problem) => {
                    let column = field.name.clone();
                    let number = plan.incrementing.and_then(|index| {
                        let field = &plan.fields[index];
                        let value = match values.get(index) {
                            Some(value) => marks::incrementing_value(value),
                            None => row
                                .value(field.column, &field.target, temporal)
                                .and_then(|value| marks::incrementing_value(&value)),
                        };
                        Some(marks::by_number(field, value.ok()?))
                    });
                    return Err(DbError::Field {
                        column,
                        row: number.unwrap_or_else(|| self.place_by_time()),
                        problem,
                        advice: "use `query` to omit or cast the column",
                    });
                }
            }
        }

        if has_new_schema {
            let name = self.route.schema_name.as_ref();
            let schema = self.memory.schema(name, &plan.fields, &self.settings.mapping);
            plan.schema = schema.map_err(DbError::Schema)?;
        }
        Ok(values)
    }

    fn add(&mut self, record: ConnectRecord, position: Position) {
        let stored = self.settings.progress.mode != Mode::Bulk;
        self.batch.push(SourceRecord {
            record,
            source_partition: Some(Arc::clone(&self.route.partition.current)),
            source_offset: stored.then(|| position.to_map()),
        });
        self.batch_end = stored.then_some(position);
    }

    /// Adds the state of the look-back to the offsets of the batch, from the record at `first` on.
    fn add_look_back(&mut self, first: usize) {
        let Some(text) = self.look_back.text() else {
            return;
        };
        let records = self.batch[first..].iter_mut();
        for offset in records.filter_map(|record| record.source_offset.as_mut()) {
            offset.insert_static(LOOK_BACK, OffsetValue::String(Arc::clone(&text)));
        }
    }

    fn take_batch(&mut self) -> Option<Batch> {
        if self.purpose == Purpose::New {
            self.add_look_back(0);
        }
        self.batch_bytes = 0;
        let records = std::mem::take(&mut self.batch);
        let end = self.batch_end.take();
        (!records.is_empty()).then_some(Batch { records, end })
    }
}

/// The number of heap bytes that a value holds.
fn weight(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(elements) => elements
            .iter()
            .map(|element| size_of::<Value>() + weight(element))
            .sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests;

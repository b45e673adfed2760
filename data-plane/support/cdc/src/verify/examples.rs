//! Builds the example events of a table. They differ in everything that does not follow from the row alone.

use std::sync::Arc;

use towpath_connect::verify::SourceTable;
use towpath_connect::{ConnectRecord, Result, Value};

use super::key_text::UUID;
use super::{KeyedTable, Session};
use crate::requests::ChunkReader;
use crate::temporal::{DAY, SECOND};
use crate::{Batch, Change, CommonSettings, Emitter, Layout, Marker, SourceBlock};

/// The time between two examples. It changes every unit, from years to microseconds.
const TIME_STEP: i64 = 400 * DAY + 3661 * SECOND + 1001;

/// The invented origin of an event that the reader returns.
#[derive(Clone, Copy, Debug)]
pub struct Stamp {
    pub marker: Marker,
    /// The value for log positions, transaction ids and the like.
    pub number: u16,
    pub time_us: i64,
}

impl Stamp {
    /// Creates the stamp with this number. The number 0 is a snapshot, and the others are changes.
    pub(super) fn new(number: u16) -> Self {
        Self {
            marker: if number == 0 {
                Marker::Snapshot
            } else {
                Marker::Streamed
            },
            number,
            time_us: towpath_clock::now_ms().saturating_mul(1000) - i64::from(number) * TIME_STEP,
        }
    }
}

/// How changes show a column differently than snapshots do. A topic has both forms.
#[derive(Debug)]
pub enum Variation {
    /// Changes lack the column.
    Omitted,
    /// One value in both forms.
    Spelled { read: Value, streamed: Value },
}

/// Variations by column index, in ascending order.
pub type Variations = Vec<(usize, Variation)>;

pub(super) struct Examples<'a, S: Session> {
    pub(super) session: &'a mut S,
    pub(super) table: &'a S::Table,
    pub(super) settings: &'a CommonSettings,
    pub(super) source: &'a SourceBlock,
}

impl<S: Session> Examples<'_, S> {
    pub(super) fn describe(&mut self, row: Option<&S::Row>, variations: Variations) -> Result<SourceTable> {
        let table = self.table;
        let mut changed = self.table.table().clone();
        let layout = table.layout();
        let columns = 0..changed.columns.len();
        let sample = |index: usize| {
            let found = row.and_then(|row| table.value(index, table.cell(row, index).as_deref()));
            found.unwrap_or_else(|| invent(table, index))
        };
        let mut read: Vec<Value> = columns.map(sample).collect();
        let mut new = read.clone();

        for (index, variation) in &variations {
            match variation {
                Variation::Spelled { read: own, streamed } => {
                    read[*index] = own.clone();
                    new[*index] = streamed.clone();
                }
                // Invent a value in place of null, which could not be told apart from an absent field.
                Variation::Omitted if read[*index].is_null() => read[*index] = invent(table, *index),
                Variation::Omitted => {}
            }
        }

        let mut old = new.clone();
        for (index, value) in old.iter_mut().enumerate() {
            if !layout.is_key_column(index) {
                *value = table.value(index, None).unwrap_or_default();
            }
        }

        for (index, variation) in variations.into_iter().rev() {
            if matches!(variation, Variation::Omitted) {
                changed.columns.remove(index);
                new.remove(index);
                old.remove(index);
                changed.key.retain(|column| *column != index);
                for column in &mut changed.key {
                    *column -= usize::from(*column > index);
                }
            }
        }

        let streamed = Layout::new(&changed, self.settings, self.source.schema())?;
        let new = streamed.row(new)?;
        let old = streamed.row(old)?;
        let update = Change::Update {
            before: Some(old.clone()),
            after: new.clone(),
        };
        let mut writes = self.events(layout, Change::Read(layout.row(read)?), 0)?;
        writes.extend(self.events(&streamed, Change::Create(new), 1)?);
        writes.extend(self.events(&streamed, update, 2)?);

        let described = table.table();
        let settings = self.settings;
        let is_masked = |&index: &usize| {
            let name = &described.columns[index].name;
            settings.mask_signature(&described.id, name).is_some()
        };
        Ok(SourceTable {
            writes,
            deletion: self.events(&streamed, Change::Delete(old), 3)?,
            has_masked_key: layout.key_columns().iter().any(is_masked),
        })
    }

    /// The records of a change with the [`Stamp`] of this number. Each change has another run and transaction.
    pub(super) fn events(
        &mut self,
        layout: &Layout,
        change: Change,
        number: u16,
    ) -> Result<Vec<ConnectRecord>> {
        let stamp = Stamp::new(number);
        let mut emitter = Emitter::new(self.settings, self.source)?;
        if let Some(transactions) = &mut emitter.transactions {
            transactions.set_label(number.to_string());
            transactions.begin(&number.to_string(), 0)?;
        }

        let mut batch = Batch::new(Arc::default(), usize::MAX);
        emitter.emit(
            layout,
            change,
            self.session.source(self.table, stamp)?,
            &mut batch,
        )?;

        let mut events: Vec<_> = batch.into_records().into_iter().map(|one| one.record).collect();
        for event in &mut events {
            if let Value::Struct(envelope) = &mut event.value {
                envelope.put("ts_ms", Value::Int64(stamp.time_us / 1000))?;
                envelope.put("ts_us", Value::Int64(stamp.time_us))?;
                envelope.put("ts_ns", Value::Int64(stamp.time_us.saturating_mul(1000)))?;
            }
        }
        Ok(events)
    }
}

/// A value that is not null, and that a sink can store in a column of the same type.
fn invent<R>(table: &impl KeyedTable<R>, index: usize) -> Value {
    let schema = table.table().columns[index].schema.as_deref();
    let zero = table.zero(index);
    let is_plain_text = zero.as_str().is_some() && schema.is_some_and(|schema| schema.name().is_none());
    if let Some(text) = example_text(&table.table().columns[index].type_name).filter(|_| is_plain_text) {
        return Value::from(text);
    }
    let Some(schema) = schema.filter(|_| zero.as_str() == Some("")) else {
        return zero;
    };
    match (schema.name(), schema.parameter("allowed")) {
        (Some(UUID), _) => Value::string(uuid::Uuid::nil().to_string()),
        (_, Some(labels)) => Value::from(labels.split(',').next().unwrap_or_default()),
        _ if table.table().columns[index].is_character || schema.name().is_some() => Value::from("0"),
        // A number as text, or else encoded binary data.
        _ => table.value(index, Some("0")).unwrap_or(zero),
    }
}

/// Returns a valid example value for a type that events carry as the server's text. Returns `None` if `0` is valid for
/// the type.
fn example_text(type_name: &str) -> Option<&'static str> {
    Some(match type_name.to_ascii_lowercase().as_str() {
        "date" => "2001-02-03",
        "datetime" | "timestamp" => "2001-02-03 04:05:06",
        "timetz" => "04:05:06+00",
        "inet" | "inet4" => "192.0.2.1",
        "inet6" => "2001:db8::1",
        "cidr" => "192.0.2.0/24",
        "macaddr" | "macaddr8" => "02:00:00:00:00:01",
        "point" => "(0,0)",
        "line" | "lseg" | "box" | "path" | "polygon" => "((1,1),(0,0))",
        "circle" => "<(0,0),1>",
        "pg_lsn" => "0/0",
        // PostgreSQL's array types start with an underscore.
        name if name.starts_with('_') || name.ends_with("multirange") => "{}",
        name if name.ends_with("range") => "empty",
        _ => return None,
    })
}

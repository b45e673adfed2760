//! Transaction metadata: the `BEGIN` and `END` records of the transaction topic, and the envelope's `transaction` block.

use std::sync::Arc;

use towpath_connect::{
    ConnectRecord, OffsetMap, OffsetValue, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type,
    Value,
};
use towpath_connector_kit::java_order;

use crate::naming::Naming;

const ID_KEY: &str = "transaction_id";
const COUNT_PREFIX: &str = "transaction_data_collection_order_";

#[derive(Debug)]
pub struct Transactions {
    topic: Topic,
    key_schema: SchemaRef,
    value_schema: SchemaRef,
    count_schema: SchemaRef,
    block_schema: SchemaRef,
    /// The transaction in progress, as offsets name it.
    id: Option<Arc<str>>,
    /// The id that records show. In PostgreSQL it differs from event to event.
    label: Value,
    counts: Vec<Count>,
    total: i64,
    /// The size of the hash table in which Debezium would hold the counts. It never shrinks.
    buckets: usize,
}

#[derive(Debug)]
struct Count {
    table: Arc<str>,
    offset_key: Arc<str>,
    events: i64,
}

/// The schema of the `transaction` block.
///
/// # Errors
/// If the schema cannot be built.
pub fn block_schema() -> Result<SchemaRef> {
    SchemaBuilder::new_struct()
        .optional()
        .name("event.block")
        .version(1)
        .field("id", Schema::required(Type::String))
        .field("total_order", Schema::required(Type::Int64))
        .field("data_collection_order", Schema::required(Type::Int64))
        .build()
}

impl Transactions {
    pub(crate) fn new(naming: &Naming) -> Result<Self> {
        let named = |name| {
            let name = format!("io.debezium.connector.common.TransactionMetadata{name}");
            SchemaBuilder::new_struct()
                .name(naming.schemas.adjust(&name))
                .version(1)
        };

        let count_schema = SchemaBuilder::new_struct()
            .optional()
            .name("event.collection")
            .version(1)
            .field("data_collection", Schema::required(Type::String))
            .field("event_count", Schema::required(Type::Int64))
            .build()?;
        let value_schema = named("Value")
            .field("status", Schema::required(Type::String))
            .field("id", Schema::required(Type::String))
            .field("event_count", Schema::optional(Type::Int64))
            .field(
                "data_collections",
                SchemaBuilder::array(count_schema.clone()).optional().build()?,
            )
            .field("ts_ms", Schema::required(Type::Int64));

        Ok(Self {
            topic: naming.transaction_topic.clone(),
            key_schema: named("Key").field("id", Schema::required(Type::String)).build()?,
            value_schema: value_schema.build()?,
            count_schema,
            block_schema: block_schema()?,
            id: None,
            label: Value::Null,
            counts: Vec::new(),
            total: 0,
            buckets: 0,
        })
    }

    /// Sets the id that the next records show.
    pub fn set_label(&mut self, label: String) {
        self.label = Value::string(label);
    }

    /// Starts a transaction and returns its `BEGIN` record, or `None` if it was restored from an offset.
    ///
    /// # Errors
    /// `Bug` if the value does not fit its schema.
    pub fn begin(&mut self, id: &str, time_ms: i64) -> Result<Option<ConnectRecord>> {
        if self.id.as_deref() == Some(id) {
            return Ok(None);
        }
        self.reset();
        self.id = Some(id.into());
        self.record("BEGIN", Value::Null, Value::Null, time_ms).map(Some)
    }

    /// Counts an event and returns its `transaction` block, which is null outside a transaction.
    ///
    /// # Errors
    /// `Bug` if the value does not fit its schema.
    pub fn count(&mut self, table: &Arc<str>) -> Result<Value> {
        if self.id.is_none() {
            return Ok(Value::Null);
        }
        let index = self.counts.iter().position(|count| count.table == *table);
        let index = index.unwrap_or_else(|| self.add_table(Arc::clone(table), 0));
        self.counts[index].events += 1;
        self.total += 1;
        let values = vec![
            self.label.clone(),
            Value::Int64(self.total),
            Value::Int64(self.counts[index].events),
        ];
        Struct::of(self.block_schema.clone(), values).map(Value::Struct)
    }

    /// Ends the transaction in progress, if any, and returns its `END` record.
    ///
    /// # Errors
    /// `Bug` if the value does not fit its schema.
    pub fn end(&mut self, time_ms: i64) -> Result<Option<ConnectRecord>> {
        if self.id.is_none() {
            return Ok(None);
        }
        // Debezium lists the tables in the iteration order of a Java `HashMap`.
        self.buckets = self.buckets.max(java_order::grown(self.counts.len()));
        java_order::sort(&mut self.counts, self.buckets, |count| &count.table);
        let counts = self.counts.iter().map(|count| {
            let values = vec![Value::from(&*count.table), Value::Int64(count.events)];
            Struct::of(self.count_schema.clone(), values).map(Value::Struct)
        });
        let counts = Value::Array(counts.collect::<Result<_>>()?);
        let record = self.record("END", Value::Int64(self.total), counts, time_ms);
        self.reset();
        record.map(Some)
    }

    /// Adds the transaction in progress to an offset.
    pub fn store(&self, offset: &mut OffsetMap) {
        let Some(id) = &self.id else { return };
        offset.insert_static(ID_KEY, OffsetValue::String(Arc::clone(id)));
        for count in &self.counts {
            offset.insert(Arc::clone(&count.offset_key), count.events);
        }
    }

    /// Continues the transaction that an offset names, if any.
    pub fn restore(&mut self, offset: &OffsetMap) {
        self.reset();
        let Some(OffsetValue::String(id)) = offset.get(ID_KEY) else {
            return;
        };
        self.id = Some(Arc::clone(id));
        for (key, value) in offset.iter() {
            if let (Some(table), OffsetValue::Long(events)) = (key.strip_prefix(COUNT_PREFIX), value) {
                self.add_table(table.into(), *events);
                self.total = self.total.saturating_add(*events);
            }
        }
    }

    fn add_table(&mut self, table: Arc<str>, events: i64) -> usize {
        let offset_key = format!("{COUNT_PREFIX}{table}").into();
        self.counts.push(Count {
            table,
            offset_key,
            events,
        });
        self.counts.len() - 1
    }

    /// Forgets the current transaction.
    pub fn reset(&mut self) {
        self.id = None;
        self.total = 0;
        self.counts.clear();
    }

    fn record(&self, status: &str, total: Value, counts: Value, time_ms: i64) -> Result<ConnectRecord> {
        let values = vec![
            status.into(),
            self.label.clone(),
            total,
            counts,
            Value::Int64(time_ms),
        ];
        let value = Value::Struct(Struct::of(self.value_schema.clone(), values)?);
        Ok(ConnectRecord {
            key_schema: Some(self.key_schema.clone()),
            key: Value::Struct(Struct::of(self.key_schema.clone(), vec![self.label.clone()])?),
            ..ConnectRecord::of_value(self.topic.clone(), Some(self.value_schema.clone()), value)
        })
    }
}

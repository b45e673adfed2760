//! A source with an endless backlog of equal updates, in the form and the batches of a CDC connector.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::data::logical;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, ConnectorContext, ConnectorError, Decimal, OffsetMap, Plugin,
    PluginFactory, Result, Schema, SchemaBuilder, SchemaRef, SourceConnector, SourceRecord, SourceTask,
    SourceTaskContext, Struct, Type, Value,
};

pub(super) const CLASS: &str = "bench.RepeatingSourceConnector";
pub(super) const COLUMNS: &str = "columns";
const BATCH_RECORDS: usize = 256;
/// The number of fields in PostgreSQL's `source` block.
const SOURCE_FIELDS: usize = 16;

pub(super) fn plugin() -> Plugin {
    Plugin {
        class: CLASS,
        aliases: &[],
        version: "1",
        config_def: ConfigDef::new,
        factory: PluginFactory::Source(|| Box::new(Repeating::default())),
    }
}

#[derive(Default)]
struct Repeating {
    record: Option<SourceRecord>,
}

#[async_trait]
impl SourceConnector for Repeating {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }
    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(Self::default())
    }
    fn task_class(&self) -> &'static str {
        CLASS
    }
}

#[async_trait]
impl SourceTask for Repeating {
    async fn start(&mut self, _context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let columns = config.get(COLUMNS).and_then(|text| text.parse().ok());
        let columns = columns.ok_or_else(|| ConnectorError::config("`columns` must be a number"))?;
        self.record = Some(SourceRecord {
            record: update(columns)?,
            source_partition: Some(Arc::new(OffsetMap::new().with("server", "bench"))),
            source_offset: Some(OffsetMap::new().with("lsn", 1).to_shared()),
        });
        Ok(())
    }

    async fn poll(&mut self, _max_wait: Duration) -> Result<Vec<SourceRecord>> {
        // Lets the timers run, as reading from a socket would.
        tokio::task::coop::consume_budget().await;
        Ok(self.record.iter().cycle().take(BATCH_RECORDS).cloned().collect())
    }

    fn can_poll_ahead(&self) -> bool {
        true
    }

    async fn stop(&mut self) {}
}

type Typed = (SchemaRef, Value);

fn structure(fields: impl IntoIterator<Item = (String, Typed)>) -> Result<Typed> {
    let mut builder = SchemaBuilder::new_struct().optional();
    let mut values = Vec::new();
    for (name, (schema, value)) in fields {
        builder = builder.field(name, schema);
        values.push(value);
    }
    let schema = builder.build()?;
    Ok((Arc::clone(&schema), Value::Struct(Struct::of(schema, values)?)))
}

/// A struct that repeats these fields under numbered names.
fn repeated(fields: &[Typed], count: usize) -> Result<Typed> {
    let numbered = fields.iter().cloned().cycle().take(count).enumerate();
    structure(numbered.map(|(number, field)| (format!("field_{number}"), field)))
}

fn update(columns: usize) -> Result<ConnectRecord> {
    let text = |text| {
        (
            Schema::optional(Type::String),
            Value::String(bytestring::ByteString::from_static(text)),
        )
    };
    let number = |number| (Schema::optional(Type::Int64), Value::Int64(number));

    let price = (
        logical::decimal(2).build()?,
        Value::Decimal(Decimal::new(14_225, 2)),
    );
    let time = number(1_767_268_800_125_000);
    let row = [
        text("Customer 123456"),
        text("Rotterdam"),
        number(42),
        price,
        text("Leave it at the door"),
        time.clone(),
    ];

    let after = repeated(&row, columns)?;
    let fields = [
        ("before", (Arc::clone(&after.0), Value::Null)),
        ("after", after),
        (
            "source",
            repeated(&[text("postgresql"), time.clone()], SOURCE_FIELDS)?,
        ),
        ("op", text("u")),
        ("ts_ms", time.clone()),
        ("ts_us", time.clone()),
        ("ts_ns", time),
    ];

    let (schema, value) = structure(fields.map(|(name, field)| (name.to_owned(), field)))?;
    let (key_schema, key) = repeated(&[number(123_456)], 1)?;
    Ok(ConnectRecord {
        key_schema: Some(key_schema),
        key,
        ..ConnectRecord::of_value("changes".into(), Some(schema), value)
    })
}

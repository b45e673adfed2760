//! Structured records for the converter and transform benchmarks: the topic contents and the connector configurations.

use std::sync::Arc;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_connect::ConfigMap;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientOwner, KafkaClients, OutgoingRecord};

use crate::Outcome;
use crate::case::{JSON, merge};
use crate::rest::Rest;

/// The number of records passed to the producer at once.
const BATCH: u64 = 2000;
pub(crate) const FIRST_ID: u64 = 1_000_000_000;
const AVRO_SCHEMA: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"id","type":"long"},{"name":"customer","type":"string"},{"name":"city","type":"string"},
    {"name":"quantity","type":"int"},{"name":"price","type":"double"},{"name":"gift","type":"boolean"},
    {"name":"note","type":["null","string"],"default":null},{"name":"created","type":"long"}]}"#;

/// The converter and its direction. The read cases write each whole record to a file as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Structured {
    JsonRead,
    JsonSchemasRead,
    JsonSchemasWrite,
    AvroRead,
    AvroWrite,
    /// `AvroRead` plus five transforms.
    Transforms,
    /// `AvroRead` plus the transform from `filter`, which differs between the systems.
    Filter,
}

impl Structured {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::JsonRead => "json-read",
            Self::JsonSchemasRead => "json-schemas-read",
            Self::JsonSchemasWrite => "json-schemas-write",
            Self::AvroRead => "avro-read",
            Self::AvroWrite => "avro-write",
            Self::Transforms => "avro-transforms",
            Self::Filter => "avro-filter",
        }
    }

    pub(crate) fn is_sink(self) -> bool {
        !matches!(self, Self::JsonSchemasWrite | Self::AvroWrite)
    }

    /// The value converter and the transforms.
    pub(crate) fn config(self, registry: &str) -> Value {
        let mut config = match self {
            Self::JsonRead => json!({ "value.converter": JSON, "value.converter.schemas.enable": "false" }),
            Self::JsonSchemasRead | Self::JsonSchemasWrite => json!({ "value.converter": JSON }),
            Self::AvroRead | Self::AvroWrite | Self::Transforms | Self::Filter => json!({
                "value.converter": "io.apicurio.registry.utils.converter.AvroConverter",
                "value.converter.apicurio.registry.url": registry,
                "value.converter.apicurio.registry.auto-register": "true",
                // Only the Java runtime uses this key; see the class's documentation.
                "value.converter.apicurio.registry.schema-resolver": "towpath.benchmarks.RememberedSchemas",
            }),
        };
        match self {
            Self::JsonSchemasWrite | Self::AvroWrite => merge(&mut config, fields_of_a_line()),
            Self::Transforms => merge(&mut config, five_transforms()),
            Self::JsonRead | Self::JsonSchemasRead | Self::AvroRead | Self::Filter => {}
        }
        config
    }

    /// Fills the input topic and returns the size of each value.
    pub(crate) async fn fill(self, kafka: &str, registry: &str, topic: &str, records: u64) -> Outcome<usize> {
        let schema_id = match self {
            Self::AvroRead | Self::Transforms | Self::Filter => register(registry, topic).await?,
            _ => 0,
        };
        let message = |number| match self {
            Self::JsonRead => json_order(number).into_bytes(),
            Self::JsonSchemasRead => with_schema(&json_order(number)).into_bytes(),
            _ => avro_order(number, schema_id),
        };
        produce(kafka, topic, records, message).await?;
        Ok(message(0).len())
    }
}

/// Transforms that wrap each line of the file source in a struct of four fields.
fn fields_of_a_line() -> Value {
    let class = "org.apache.kafka.connect.transforms";
    json!({
        "transforms": "hoist,insert",
        "transforms.hoist.type": format!("{class}.HoistField$Value"),
        "transforms.hoist.field": "line",
        "transforms.insert.type": format!("{class}.InsertField$Value"),
        "transforms.insert.topic.field": "topic",
        "transforms.insert.timestamp.field": "read",
        "transforms.insert.static.field": "origin",
        "transforms.insert.static.value": "shop",
    })
}

fn five_transforms() -> Value {
    let class = "org.apache.kafka.connect.transforms";
    json!({
        "transforms": "replace,insert,time,cast,route",
        "transforms.replace.type": format!("{class}.ReplaceField$Value"),
        "transforms.replace.exclude": "note",
        "transforms.replace.renames": "customer:client",
        "transforms.insert.type": format!("{class}.InsertField$Value"),
        "transforms.insert.topic.field": "topic",
        "transforms.insert.static.field": "origin",
        "transforms.insert.static.value": "shop",
        "transforms.time.type": format!("{class}.TimestampConverter$Value"),
        "transforms.time.field": "created",
        "transforms.time.target.type": "string",
        "transforms.time.format": "yyyy-MM-dd HH:mm:ss",
        "transforms.cast.type": format!("{class}.Cast$Value"),
        "transforms.cast.spec": "quantity:int64,price:string",
        "transforms.route.type": format!("{class}.RegexRouter"),
        "transforms.route.regex": "(.*)-[0-9]+",
        "transforms.route.replacement": "$1",
    })
}

/// A test record. Each number has a fixed digit count, so that all lines in the sink's file have the same length.
pub(crate) struct Order {
    pub(crate) id: u64,
    customer: String,
    pub(crate) quantity: u64,
    pub(crate) price: f64,
    created: u64,
}

impl Order {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            id: FIRST_ID + number,
            customer: format!("Customer {}", 1_000_000 + number % 100_000),
            quantity: 10 + number % 90,
            price: f64::from(u16::try_from(100 + number % 900).unwrap_or(100)) + 0.25,
            created: 1_700_000_000_000 + number,
        }
    }
}

fn json_order(number: u64) -> String {
    let Order {
        id,
        customer,
        quantity,
        price,
        created,
    } = Order::new(number);
    format!(
        r#"{{"id":{id},"customer":"{customer}","city":"Rotterdam","quantity":{quantity},"price":{price},"gift":false,"note":null,"created":{created}}}"#
    )
}

fn with_schema(payload: &str) -> String {
    let fields = [
        ("id", "int64"),
        ("customer", "string"),
        ("city", "string"),
        ("quantity", "int32"),
        ("price", "double"),
        ("gift", "boolean"),
        ("note", "string"),
        ("created", "int64"),
    ];
    let fields = fields.map(|(name, kind)| {
        format!(
            r#"{{"type":"{kind}","optional":{},"field":"{name}"}}"#,
            name == "note"
        )
    });
    format!(
        r#"{{"schema":{{"type":"struct","fields":[{}],"optional":false,"name":"shop.Order"}},"payload":{payload}}}"#,
        fields.join(",")
    )
}

fn avro_order(number: u64, schema_id: u32) -> Vec<u8> {
    let order = Order::new(number);
    let mut out = vec![0];
    out.extend(schema_id.to_be_bytes());
    avro_long(&mut out, order.id);
    avro_text(&mut out, &order.customer);
    avro_text(&mut out, "Rotterdam");
    avro_long(&mut out, order.quantity);
    out.extend(order.price.to_le_bytes());
    let no_gift = 0;
    let no_note = 0;
    out.extend([no_gift, no_note]);
    avro_long(&mut out, order.created);
    out
}

fn avro_text(out: &mut Vec<u8>, text: &str) {
    avro_long(out, u64::try_from(text.len()).unwrap_or_default());
    out.extend(text.as_bytes());
}

fn avro_long(out: &mut Vec<u8>, number: u64) {
    // The lowest bit is the sign.
    let mut rest = number << 1;
    while rest >= 0x80 {
        out.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    out.push(rest.to_le_bytes()[0]);
}

async fn register(registry: &str, topic: &str) -> Outcome<u32> {
    let path = format!("/subjects/{topic}-value/versions");
    let schema = json!({ "schema": AVRO_SCHEMA });
    let (status, answer) = Rest::new(registry.to_owned())
        .call(Method::POST, &path, Some(&schema))
        .await?;
    let id = answer["id"].as_u64();
    let id = id.ok_or_else(|| format!("the registry answered {status} to the schema: {answer}"))?;
    Ok(u32::try_from(id)?)
}

async fn produce(kafka: &str, topic: &str, records: u64, message: impl Fn(u64) -> Vec<u8>) -> Outcome<()> {
    let clients = RdKafkaClients::new(Arc::new([("bootstrap.servers", kafka)].into_iter().collect()));
    let owner = ClientOwner {
        connector: "bench-input".into(),
        task: 0,
        overrides: ConfigMap::new(),
    };
    let mut producer = clients.producer(&owner).await?;

    let topic: Arc<str> = topic.into();
    let record = |number| OutgoingRecord {
        topic: Arc::clone(&topic),
        partition: None,
        key: None,
        owns_value: false,
        value: Some(message(number).into()),
        timestamp: None,
        headers: Default::default(),
        token: number,
    };

    let mut next = 0;
    let mut acknowledged = 0;
    let mut deliveries = Vec::new();
    while acknowledged < records {
        let batch: Vec<OutgoingRecord> = (next..records.min(next + BATCH)).map(record).collect();
        next += BATCH.min(records - next);
        let mut sent = 0;
        while sent < batch.len() {
            sent += producer.send(&batch[sent..]).await?;
        }
        if next == records {
            producer.flush();
            producer.delivered().await;
        }

        producer.drain_deliveries(&mut deliveries);
        for delivery in deliveries.drain(..) {
            delivery.result?;
            acknowledged += 1;
        }
    }
    Ok(())
}

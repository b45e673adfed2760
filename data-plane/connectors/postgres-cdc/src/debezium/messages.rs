//! The records of logical messages, which applications write with `pg_logical_emit_message`.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_cdc::modes::BinaryMode;
use towpath_cdc::{CommonSettings, Marker, transaction_block_schema};
use towpath_connect::{ConnectRecord, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type, Value};

use super::records::Records;

pub(crate) struct Messages {
    topic: Topic,
    key_schema: SchemaRef,
    block_schema: SchemaRef,
    value_schema: SchemaRef,
    binary: BinaryMode,
    /// The name under which transaction metadata counts messages. `None` for releases that do not count them.
    collection: Option<Arc<str>>,
}

impl Messages {
    pub(crate) fn new(settings: &CommonSettings, source: &SchemaRef) -> Result<Self> {
        let named = |name| {
            let name = format!("io.debezium.connector.postgresql.{name}");
            SchemaBuilder::new_struct()
                .name(settings.naming.schemas.adjust(&name))
                .version(1)
        };

        let binary = settings.modes.binary;
        let is_counted = settings.modes.release.is_at_least(3, 0);
        let block_schema = named("Message")
            .field("prefix", Schema::optional(Type::String))
            .field("content", Schema::optional(binary.kind()))
            .build()?;
        let mut value = named("MessageValue")
            .field("op", Schema::required(Type::String))
            .field("ts_ms", Schema::optional(Type::Int64))
            .field("source", source.clone());
        if is_counted {
            value = value.field("transaction", transaction_block_schema()?);
        }

        Ok(Self {
            topic: format!("{}.message", settings.naming.prefix).into(),
            key_schema: named("MessageKey")
                .field("prefix", Schema::optional(Type::String))
                .build()?,
            value_schema: value.field("message", block_schema.clone()).build()?,
            block_schema,
            binary,
            collection: is_counted.then(|| "LOGICAL_DECODING_MESSAGE".into()),
        })
    }

    pub(crate) fn record(
        &self,
        prefix: &str,
        content: Bytes,
        records: &mut Records,
    ) -> Result<ConnectRecord> {
        let source = records.source_block(&[ByteString::new(), ByteString::new()], Marker::Streamed)?;
        let mut values = vec!["m".into(), Value::Int64(towpath_clock::now_ms()), source];
        if let Some(collection) = &self.collection {
            let block = records
                .common
                .emitter
                .transactions
                .as_mut()
                .map(|transactions| transactions.count(collection));
            values.push(block.transpose()?.unwrap_or_default());
        }

        let block = Struct::of(
            self.block_schema.clone(),
            vec![prefix.into(), self.binary.encode(content)],
        )?;
        values.push(Value::Struct(block));

        let value = Value::Struct(Struct::of(self.value_schema.clone(), values)?);
        Ok(ConnectRecord {
            key_schema: Some(self.key_schema.clone()),
            key: Value::Struct(Struct::of(self.key_schema.clone(), vec![prefix.into()])?),
            ..ConnectRecord::of_value(self.topic.clone(), Some(self.value_schema.clone()), value)
        })
    }
}

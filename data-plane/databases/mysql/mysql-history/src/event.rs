//! The records of the schema change topic.

use towpath_connect::{ConnectRecord, Result, Schema, SchemaBuilder, SchemaRef, Struct, Topic, Type, Value};
use towpath_mysql_ddl::{ColumnDef, TableDef};

use crate::changes::Change;
use crate::format::{Kind, quoted};
use crate::{SchemaChange, Scope};

pub(crate) struct Events {
    topic: Topic,
    key: SchemaRef,
    value: SchemaRef,
    change: SchemaRef,
    table: SchemaRef,
    column: SchemaRef,
}

impl Events {
    pub(crate) fn new(scope: &Scope) -> Result<Self> {
        let naming = &scope.common.naming;
        let named = |name: &str| {
            SchemaBuilder::new_struct()
                .name(naming.schemas.adjust(name))
                .version(1)
        };
        let required = Schema::required;
        let optional = Schema::optional;
        let names = SchemaBuilder::array(required(Type::String)).optional().build()?;

        let column = named("io.debezium.connector.schema.Column")
            .field("name", required(Type::String))
            .field("jdbcType", required(Type::Int32))
            .field("nativeType", optional(Type::Int32))
            .field("typeName", required(Type::String))
            .field("typeExpression", optional(Type::String))
            .field("charsetName", optional(Type::String))
            .field("length", optional(Type::Int32))
            .field("scale", optional(Type::Int32))
            .field("position", required(Type::Int32))
            .field("optional", optional(Type::Boolean))
            .field("autoIncremented", optional(Type::Boolean))
            .field("generated", optional(Type::Boolean))
            .field("comment", optional(Type::String))
            .field("defaultValueExpression", optional(Type::String))
            .field("enumValues", names.clone())
            .build()?;

        let table = named("io.debezium.connector.schema.Table")
            .field("defaultCharsetName", optional(Type::String))
            .field("primaryKeyColumnNames", names)
            .field("columns", SchemaBuilder::array(column.clone()).build()?)
            .field("comment", optional(Type::String))
            .optional()
            .build()?;

        let change = named("io.debezium.connector.schema.Change")
            .field("type", required(Type::String))
            .field("id", required(Type::String))
            .field("table", table.clone())
            .build()?;

        let package = scope
            .source_schema
            .name()
            .unwrap_or_default()
            .trim_end_matches(".Source");
        let key = named(&format!("{package}.SchemaChangeKey")).field("databaseName", required(Type::String));
        let value = named(&format!("{package}.SchemaChangeValue"))
            .field("source", scope.source_schema.clone())
            .field("ts_ms", required(Type::Int64))
            .field("databaseName", optional(Type::String))
            .field("schemaName", optional(Type::String))
            .field("ddl", optional(Type::String))
            .field("tableChanges", SchemaBuilder::array(change.clone()).build()?);

        Ok(Self {
            topic: naming.prefix.as_str().into(),
            key: key.build()?,
            value: value.build()?,
            change,
            table,
            column,
        })
    }

    pub(crate) fn record(&self, event: &SchemaChange, source: Value) -> Result<ConnectRecord> {
        let changes = event.change.iter().map(|change| self.change(change));
        let fields = vec![
            source,
            Value::Int64(towpath_clock::now_ms()),
            event.database.as_str().into(),
            Value::Null,
            event.ddl.as_str().into(),
            Value::Array(changes.collect::<Result<_>>()?),
        ];
        Ok(ConnectRecord {
            partition: Some(0),
            key_schema: Some(self.key.clone()),
            key: structure(&self.key, vec![event.database.as_str().into()])?,
            ..ConnectRecord::of_value(
                self.topic.clone(),
                Some(self.value.clone()),
                structure(&self.value, fields)?,
            )
        })
    }

    fn change(&self, change: &Change) -> Result<Value> {
        let kind = match change.kind {
            Kind::Create => "CREATE",
            Kind::Alter => "ALTER",
            Kind::Drop | Kind::Unknown => "DROP",
        };
        let table = change
            .table
            .as_deref()
            .map_or(Ok(Value::Null), |table| self.table(table))?;
        structure(
            &self.change,
            vec![kind.into(), Value::string(quoted(&change.id)), table],
        )
    }

    fn table(&self, table: &TableDef) -> Result<Value> {
        let columns = table
            .columns
            .iter()
            .zip(1..)
            .map(|(column, position)| self.column(column, position));
        let fields = vec![
            text(table.charset.as_deref()),
            texts(&table.primary_key),
            Value::Array(columns.collect::<Result<_>>()?),
            text(table.comment.as_deref()),
        ];
        structure(&self.table, fields)
    }

    fn column(&self, column: &ColumnDef, position: i32) -> Result<Value> {
        let fields = vec![
            column.name.as_str().into(),
            Value::Int32(column.jdbc_type),
            Value::Null,
            column.type_name.as_str().into(),
            column.type_expression.as_str().into(),
            text(column.charset.as_deref()),
            column.length.map_or(Value::Null, Value::Int32),
            column.scale.map_or(Value::Null, Value::Int32),
            Value::Int32(position),
            Value::Boolean(column.is_optional),
            Value::Boolean(column.is_auto_incremented),
            Value::Boolean(column.is_generated),
            text(column.comment.as_deref()),
            text(column.default_expression.as_deref()),
            if column.enum_values.is_empty() {
                Value::Null
            } else {
                texts(&column.enum_values)
            },
        ];
        structure(&self.column, fields)
    }
}

fn structure(schema: &SchemaRef, fields: Vec<Value>) -> Result<Value> {
    Struct::of(schema.clone(), fields).map(Value::Struct)
}

fn text(text: Option<&str>) -> Value {
    text.map_or(Value::Null, Value::from)
}

fn texts(texts: &[String]) -> Value {
    Value::Array(texts.iter().map(|text| text.as_str().into()).collect())
}

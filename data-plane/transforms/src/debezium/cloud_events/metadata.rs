//! Collects the metadata of a change from a record's value or from its serialized headers.

use std::borrow::Cow;

use towpath_builtins::converters::JsonConverter;
use towpath_connect::{
    ConfigMap, ConnectorError, Converter, ConverterRole, RawHeader, Result, Struct, Type, Value,
};

use super::config::{Origin, Settings};
use crate::debezium::envelope::{OPERATION, SOURCE, TRANSACTION};

pub(super) const ID: &str = "id";
pub(super) const TYPE: &str = "type";
pub(super) const TRACEPARENT: &str = "traceparent";
pub(super) const DATA_SCHEMA_NAME: &str = "dataSchemaName";

/// The metadata of one change. A field is null or `None` if the settings do not take it from the record.
#[derive(Debug)]
pub(super) struct Metadata<'a> {
    pub(super) source: Cow<'a, Struct>,
    pub(super) operation: Value,
    pub(super) transaction: Option<Cow<'a, Struct>>,
    pub(super) id: Option<Value>,
    pub(super) kind: Option<Value>,
    pub(super) traceparent: Option<Value>,
    pub(super) data_name: Option<Value>,
}

/// Reads the metadata with one parser per header, so that each parser sees the same schema in consecutive records.
#[derive(Debug)]
pub(super) struct MetadataReader {
    source: Header,
    operation: Header,
    transaction: Header,
    id: Header,
    kind: Header,
    traceparent: Header,
    data_name: Header,
}

#[derive(Debug)]
struct Header {
    name: &'static str,
    json: JsonConverter,
}

/// Whether the headers describe a change. Debezium's other records have no `op` header.
pub(super) fn has_change_headers(headers: &[RawHeader]) -> bool {
    let has = |wanted: &str| headers.iter().any(|(name, _)| **name == *wanted);
    has(SOURCE) && has(OPERATION)
}

impl MetadataReader {
    pub(super) fn new() -> Result<Self> {
        let header = |name| {
            let json = JsonConverter::new(&ConfigMap::new(), ConverterRole::Header);
            json.map(|json| Header { name, json })
        };
        Ok(Self {
            source: header(SOURCE)?,
            operation: header(OPERATION)?,
            transaction: header(TRANSACTION)?,
            id: header(ID)?,
            kind: header(TYPE)?,
            traceparent: header(TRACEPARENT)?,
            data_name: header(DATA_SCHEMA_NAME)?,
        })
    }

    pub(super) fn read<'a>(
        &mut self,
        settings: &Settings,
        value: &'a Struct,
        headers: &[RawHeader],
    ) -> Result<Metadata<'a>> {
        let mut operation = Value::Null;
        let mut transaction = None;
        let source = if settings.origins.change == Origin::Header {
            if settings.has_extensions {
                operation = self.operation.text(headers)?;
                transaction = self.transaction.structure(headers)?.map(Cow::Owned);
            }
            self.source.structure(headers)?.map(Cow::Owned)
        } else {
            if settings.has_extensions {
                operation = value.get_of_type(OPERATION, Type::String)?.clone();
                let field = value.schema().field(TRANSACTION);
                let block = field.and_then(|field| value.get_at(field.index).as_struct());
                transaction = block.map(Cow::Borrowed);
            }
            value.get(SOURCE)?.as_struct().map(Cow::Borrowed)
        };

        let text = |header: &mut Header, is_used: bool| is_used.then(|| header.text(headers)).transpose();
        Ok(Metadata {
            source: source.ok_or_else(|| {
                ConnectorError::data("cannot write a CloudEvent: the record's `source` is not a struct")
            })?,
            operation,
            transaction,
            id: text(&mut self.id, settings.origins.id == Origin::Header)?,
            kind: text(&mut self.kind, settings.origins.kind == Origin::Header)?,
            traceparent: text(&mut self.traceparent, settings.has_traceparent)?,
            data_name: text(&mut self.data_name, settings.has_data_name_header)?,
        })
    }
}

impl Header {
    /// Parses the last header with this name. Returns null if there is none.
    fn value(&mut self, headers: &[RawHeader]) -> Result<Value> {
        let header = headers.iter().rfind(|(name, _)| **name == *self.name);
        let read = self
            .json
            .to_connect("", header.and_then(|(_, bytes)| bytes.as_ref()));
        // Drop the cause, whose advice is about the settings of a converter that the user did not configure.
        read.map(|read| read.value).map_err(|_| {
            self.error(
                "is not JSON with a schema; set `header.converter` to JsonConverter, with `schemas.enable=true`",
            )
        })
    }

    fn text(&mut self, headers: &[RawHeader]) -> Result<Value> {
        match self.value(headers)? {
            text @ Value::String(_) => Ok(text),
            Value::Null => Err(self.error("is missing or null; add it with a transform, such as HeaderFrom")),
            _ => Err(self.error("must be a string")),
        }
    }

    fn structure(&mut self, headers: &[RawHeader]) -> Result<Option<Struct>> {
        match self.value(headers)? {
            Value::Struct(structure) => Ok(Some(structure)),
            Value::Null => Ok(None),
            _ => Err(self.error("must be a struct")),
        }
    }

    #[cold]
    fn error(&self, problem: &str) -> ConnectorError {
        let name = self.name;
        ConnectorError::data(format!(
            "cannot write a CloudEvent: the header `{name}` {problem}"
        ))
    }
}

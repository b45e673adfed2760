//! Serializes schemas as JSON, and caches each schema's envelope text up to the payload.

use std::sync::Arc;

use indexmap::IndexMap;
use towpath_connect::{Result, Schema, SchemaRef, Type};
use towpath_json::Text;

use super::settings::Settings;

#[derive(Debug)]
pub(super) struct SchemaTexts {
    limit: usize,
    /// The cached texts by schema address. Each entry keeps its schema alive, so the address cannot be reused.
    by_address: IndexMap<usize, (SchemaRef, Arc<[u8]>), foldhash::fast::RandomState>,
    /// The index of the most recently used entry. Consecutive records usually share a schema.
    last: usize,
}

impl SchemaTexts {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            by_address: IndexMap::default(),
            last: 0,
        }
    }

    /// Returns the text of an envelope before its payload.
    pub(super) fn start(&mut self, schema: &SchemaRef, settings: &Settings) -> Result<&Arc<[u8]>> {
        let address = Arc::as_ptr(schema).addr();
        let last = self.by_address.get_index(self.last);
        if last.is_none_or(|(last, _)| *last != address) {
            self.last = match self.by_address.get_index_of(&address) {
                Some(index) => index,
                None => self.add(schema, settings)?,
            };
        }
        Ok(&self.by_address[self.last].1)
    }

    fn add(&mut self, schema: &SchemaRef, settings: &Settings) -> Result<usize> {
        let text = match self.by_address.get_index(self.last) {
            // Some sources build a new but equal schema for every record, so also compare by value.
            Some((_, (last, text))) if last == schema => Arc::clone(text),
            _ => render(schema, settings)?,
        };
        if self.by_address.len() >= self.limit {
            self.by_address.clear();
        } else if self.by_address.len() == self.by_address.capacity() {
            // Evict the schemas that only this cache holds, because they cannot be looked up again. Then reserve spare
            // room, so that these evictions are rare.
            self.by_address
                .retain(|_, (schema, _)| Arc::strong_count(schema) > 1);
            self.by_address.reserve(self.by_address.len());
        }
        let entry = (Arc::clone(schema), text);
        Ok(self.by_address.insert_full(Arc::as_ptr(schema).addr(), entry).0)
    }
}

fn render(schema: &SchemaRef, settings: &Settings) -> Result<Arc<[u8]>> {
    let mut out = Text::default();
    out.push(b"{\"schema\":");
    append_schema(&mut out, schema, None, settings)?;
    out.push(b",\"payload\":");
    Ok(out.as_bytes().into())
}

/// Writes a schema as a JSON object, with its members in the same order as Kafka Connect.
fn append_schema(out: &mut Text, schema: &SchemaRef, field: Option<&str>, settings: &Settings) -> Result<()> {
    out.push(b"{\"type\":");
    out.string(type_name(schema.kind()));
    append_parts(out, schema, settings)?;

    out.push(b",\"optional\":");
    out.push(if schema.is_optional() { b"true" } else { b"false" });
    if let Some(name) = schema.name() {
        out.push(b",\"name\":");
        out.string(name);
    }
    if let Some(version) = schema.version() {
        out.push(b",\"version\":");
        out.integer(i64::from(version));
    }
    if let Some(doc) = schema.doc() {
        out.push(b",\"doc\":");
        out.string(doc);
    }

    append_parameters(out, schema);
    if let Some(default) = schema.default_value() {
        out.push(b",\"default\":");
        settings.format.write(out, Some(schema), default)?;
    }
    if let Some(field) = field {
        out.push(b",\"field\":");
        out.string(field);
    }

    out.push(b"}");
    Ok(())
}

/// Writes the nested schemas of an array, map or struct.
fn append_parts(out: &mut Text, schema: &Schema, settings: &Settings) -> Result<()> {
    match schema.kind() {
        Type::Array => append_part(out, b",\"items\":", schema.value_schema(), settings),
        Type::Map => {
            append_part(out, b",\"keys\":", schema.key_schema(), settings)?;
            append_part(out, b",\"values\":", schema.value_schema(), settings)
        }
        Type::Struct => {
            out.push(b",\"fields\":[");
            for field in schema.fields() {
                if field.index > 0 {
                    out.push(b",");
                }
                append_schema(out, &field.schema, Some(&field.name), settings)?;
            }
            out.push(b"]");
            Ok(())
        }
        _ => Ok(()),
    }
}

fn append_part(out: &mut Text, member: &[u8], schema: Option<&SchemaRef>, settings: &Settings) -> Result<()> {
    out.push(member);
    match schema {
        Some(schema) => append_schema(out, schema, None, settings),
        None => {
            out.push(b"null");
            Ok(())
        }
    }
}

fn append_parameters(out: &mut Text, schema: &Schema) {
    if schema.parameters().is_empty() {
        return;
    }
    out.push(b",\"parameters\":{");
    for (index, (key, value)) in schema.parameters().iter().enumerate() {
        if index > 0 {
            out.push(b",");
        }
        out.string(key);
        out.push(b":");
        out.string(value);
    }
    out.push(b"}");
}

fn type_name(kind: Type) -> &'static str {
    match kind {
        Type::Int8 => "int8",
        Type::Int16 => "int16",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Float32 => "float",
        Type::Float64 => "double",
        Type::Boolean => "boolean",
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Array => "array",
        Type::Map => "map",
        Type::Struct => "struct",
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::{ConfigMap, ConverterRole, SchemaBuilder};

    use super::*;

    #[test]
    fn schema_cache_frees_replaced_schemas_and_keeps_those_in_use() {
        let settings = Settings::parse(&ConfigMap::default(), ConverterRole::Value).unwrap();
        let schema = |kind| SchemaBuilder::new(kind).build().unwrap();
        let mut texts = SchemaTexts::new(1000);
        let in_use = schema(Type::Int8);
        let text = Arc::clone(texts.start(&in_use, &settings).unwrap());

        let mut replaced = Vec::new();
        for _ in 0..500 {
            let schema = schema(Type::String);
            texts.start(&schema, &settings).unwrap();
            replaced.push(Arc::downgrade(&schema));
        }

        assert!(replaced.iter().filter(|schema| schema.strong_count() > 0).count() < 10);
        assert!(Arc::ptr_eq(texts.start(&in_use, &settings).unwrap(), &text));
    }
}

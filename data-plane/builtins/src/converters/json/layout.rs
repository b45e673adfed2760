//! A fast path for machine-generated objects that repeat the same members in the same order, without whitespace. The
//! bytes before each value are then known, so only the values need parsing. Any other input falls back to the general
//! parsers.

use bytestring::ByteString;
use towpath_connect::{Map, SchemaRef, Struct, Type, Value};
use towpath_connector_kit::slots::nulls;
use towpath_json::{Cursor, Text, schemaless};

use super::directed::Directed;
use super::names::Names;

/// The number of records that must miss the cached layout before a new one is learned. Learning a layout costs more
/// than parsing a record.
const MISSES_BETWEEN_LEARNING: u32 = 50;

/// Limits how often a new layout is learned.
#[derive(Debug, Default)]
pub(super) struct LearnThrottle {
    left: u32,
}

impl LearnThrottle {
    /// Counts a record that missed the cached layout, and returns whether to learn its layout.
    pub(super) fn record_miss(&mut self) -> bool {
        let should_learn = self.left == 0;
        self.left = if should_learn {
            MISSES_BETWEEN_LEARNING
        } else {
            self.left - 1
        };
        should_learn
    }
}

/// The layout of a struct whose fields all appear in schema order.
#[derive(Debug)]
pub(super) struct StructLayout {
    schema: SchemaRef,
    fields: Vec<Field>,
}

#[derive(Debug)]
struct Field {
    before: Box<[u8]>,
    /// The field's type for the [`Cursor::plain`] fast path, or `None` if its schema is named, as logical types are.
    plain: Option<Type>,
}

impl StructLayout {
    /// Builds the layout, or returns `None` unless the schema is a struct with at least one field.
    pub(super) fn for_schema(schema: &SchemaRef) -> Option<Self> {
        if schema.kind() != Type::Struct || schema.fields().is_empty() {
            return None;
        }
        let fields = schema.fields().iter().map(|field| Field {
            before: before(field.index, &field.name),
            plain: field.schema.name().is_none().then(|| field.schema.kind()),
        });
        Some(Self {
            fields: fields.collect(),
            schema: SchemaRef::clone(schema),
        })
    }

    /// Reads the next value as a struct. Returns `None` if the value has a different layout or is invalid.
    pub(super) fn read(&self, cursor: &mut Cursor<'_>, replace_null_with_default: bool) -> Option<Value> {
        let mut values = nulls(self.fields.len());
        for (index, (field, slot)) in self.fields.iter().zip(&mut values).enumerate() {
            if !cursor.eat_text(&field.before) {
                return None;
            }
            let plain = field.plain.and_then(|wanted| cursor.plain_into(wanted, slot));
            if plain.is_none() {
                *slot = Directed::new(cursor, replace_null_with_default)
                    .field_or_null(&self.schema, index)
                    .ok()?;
            }
        }
        if !cursor.eat_text(b"}") {
            return None;
        }
        Struct::of(SchemaRef::clone(&self.schema), values)
            .ok()
            .map(Value::Struct)
    }
}

/// The layout of schemaless objects, learned from a recent record.
#[derive(Debug, Default)]
pub(super) struct MapLayout {
    /// The bytes before each member's value.
    before: Vec<Box<[u8]>>,
    names: Names,
    throttle: LearnThrottle,
}

impl MapLayout {
    /// Reads the next value as a map. Returns `None` if the value has a different layout or is invalid.
    #[inline]
    pub(super) fn read(&mut self, cursor: &mut Cursor<'_>) -> Option<Map> {
        // Check the first name before creating the entries, because most other layouts already differ there. The
        // length check keeps the work proportional to the record's size.
        let rest = cursor.rest().as_bytes();
        if rest.len() < self.before.len() || !rest.starts_with(self.before.first()?) {
            return None;
        }
        let mut entries = self.names.entries();
        for (before, (_, slot)) in self.before.iter().zip(&mut entries) {
            if !cursor.eat_text(before) {
                return None;
            }
            schemaless::read_into(cursor, 1, slot).ok()?;
        }
        if !cursor.eat_text(b"}") {
            return None;
        }
        self.names.record_use();
        Some(Map::of_distinct(entries))
    }

    /// Learns the layout of a value that missed the cached layout, subject to throttling.
    pub(super) fn learn(&mut self, value: &Value) {
        if !self.throttle.record_miss() {
            return;
        }
        let names = value
            .as_map()
            .into_iter()
            .flat_map(Map::iter)
            .map(|(name, _)| name.as_str().map(ByteString::from));
        let names: Vec<ByteString> = names.collect::<Option<_>>().unwrap_or_default();
        let numbered = names.iter().enumerate();
        self.before = numbered.map(|(index, name)| before(index, name)).collect();
        self.names = Names::new(names);
    }
}

/// Returns the bytes that precede a member's value, such as `,"name":`.
fn before(index: usize, name: &str) -> Box<[u8]> {
    let mut text = Text::default();
    text.push(if index == 0 { b"{" } else { b"," });
    text.string(name);
    text.push(b":");
    text.as_bytes().into()
}

//! A fast path for machine-generated objects that repeat the same members in the same order, without whitespace. The
//! bytes before each value are then known, so only the values need parsing. Any other input falls back to the general
//! parsers.

use bytestring::ByteString;
use towpath_connect::{Map, NullDefaults, SchemaRef, Struct, Type, Value};
use towpath_connector_kit::slots::{fill, nulls};
use towpath_json::{Cursor, Text, plain_type, schemaless};

use super::directed::Directed;
use super::names::Names;

/// The number of records that must miss the cached layout before a new one is learned. Learning a layout costs more
/// than parsing a record.
const MISSES_BETWEEN_LEARNING: u32 = 50;
/// How many levels of nested structs have a layout. The depth is limited, because each level can make the general
/// parser repeat the work for the level below it.
const MAX_DEPTH: usize = 3;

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
    reading: Reading,
    /// Whether the field is optional and has no default.
    keeps_null: bool,
}

/// The fast path for a field's value.
#[derive(Debug)]
enum Reading {
    Plain(Type),
    Struct(StructLayout),
    General,
}

impl StructLayout {
    /// Builds the layout, or returns `None` unless the schema is a struct with at least one field.
    pub(super) fn for_schema(schema: &SchemaRef) -> Option<Self> {
        Self::with_depth(schema, MAX_DEPTH)
    }

    fn with_depth(schema: &SchemaRef, depth: usize) -> Option<Self> {
        if plain_type(schema) != Some(Type::Struct) || schema.fields().is_empty() || depth == 0 {
            return None;
        }
        let fields = schema.fields().iter().map(|field| Field {
            before: before(field.index, &field.name),
            reading: match Self::with_depth(&field.schema, depth - 1) {
                Some(layout) => Reading::Struct(layout),
                None => plain_type(&field.schema).map_or(Reading::General, Reading::Plain),
            },
            keeps_null: field.schema.is_optional() && field.schema.default_value().is_none(),
        });
        Some(Self {
            fields: fields.collect(),
            schema: SchemaRef::clone(schema),
        })
    }

    /// Reads the next value as a struct. Returns `None` if the value has a different layout or is invalid.
    pub(super) fn read(&self, cursor: &mut Cursor<'_>, null_defaults: NullDefaults) -> Option<Value> {
        let mut values = nulls(self.fields.len());
        for (index, (field, slot)) in self.fields.iter().zip(&mut values).enumerate() {
            if !cursor.eat_text(&field.before) {
                return None;
            }
            let is_read = match &field.reading {
                _ if field.keeps_null && cursor.eat_null() => true,
                Reading::Plain(wanted) => cursor.plain_into(*wanted, slot).is_some(),
                Reading::Struct(layout) => layout.read_nested(cursor, null_defaults, slot),
                Reading::General => false,
            };
            if !is_read {
                let mut directed = Directed::new(cursor, null_defaults);
                fill(slot, directed.field_or_null(&self.schema, index).ok()?);
                // Fall back to the general parser after an unexpected null, because it also validates the enclosing
                // structs.
                if directed.has_unexpected_nulls() {
                    return None;
                }
            }
        }

        if !cursor.eat_text(b"}") {
            return None;
        }
        Struct::of(SchemaRef::clone(&self.schema), values)
            .ok()
            .map(Value::Struct)
    }

    /// Like [`Self::read`], but consumes nothing if it returns false.
    fn read_nested(&self, cursor: &mut Cursor<'_>, null_defaults: NullDefaults, slot: &mut Value) -> bool {
        let mut inner = cursor.clone();
        let has_room = inner.make_room(self.fields.len()).is_ok();
        let value = has_room.then(|| self.read(&mut inner, null_defaults));
        let Some(value) = value.flatten() else {
            return false;
        };
        fill(slot, value);
        *cursor = inner;
        true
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

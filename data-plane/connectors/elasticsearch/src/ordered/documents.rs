//! Converts rows to documents and back, without loss. It sends no requests.

use std::borrow::Cow;
use std::collections::HashMap;

use bytestring::ByteString;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use towpath_connect::{ConnectorError, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::{Column, Reference, Table, Type, TypeKind};
use towpath_copy::sink::{Lookup, Place, bucket};
use towpath_copy::translation::{canonical, from_hex, to_hex};
use towpath_json::{Cursor, Text};

use super::cluster::Object;
use super::names::field_name;
use super::state::Index;
use crate::events::form::{MAX_NUMBER_BYTES, number};
use crate::events::json;
use crate::events::kind::Kind;
use crate::events::row::usable_id;

/// The field by which the sink finds documents whatever their other mappings: the digest of a keyless row, followed by
/// those of the foreign keys that are not numeric.
pub(super) const DIGESTS: &str = "_towpath";
/// The mapping types that take JSON objects.
const OBJECT_TYPES: [&str; 6] = [
    "object",
    "nested",
    "flattened",
    "flat_object",
    "geo_point",
    "geo_shape",
];
const HEX_PREFIX: &str = "\\x";

struct Field {
    column: u32,
    name: String,
    /// The kind of the values, or of an array's elements.
    kind: TypeKind,
    /// Whether the values are JSON arrays. Any field can have several values.
    is_array: bool,
    /// The mapping type, if a template has chosen it.
    template_type: Option<String>,
}

/// The fields of a table's columns, in order.
pub(super) struct Fields(Vec<Field>);

/// How one index holds a table's rows.
pub(super) struct Shape {
    pub(super) place: Place,
    pub(super) index: String,
    pub(super) fields: Fields,
    /// The positions of the key's columns.
    key: Vec<usize>,
    /// The references that have a digest.
    digested: Vec<Reference>,
}

impl Fields {
    pub(super) fn new(table: &Table) -> Self {
        let field = |column: &Column| Field {
            column: column.id,
            name: field_name(&column.name),
            kind: column.r#type.as_ref().map(Type::kind).unwrap_or_default(),
            is_array: column.r#type.as_ref().is_some_and(|data_type| data_type.is_array),
            template_type: None,
        };
        Self(table.columns.iter().map(field).collect())
    }

    /// Returns a document's encoded row. An absent field is null.
    pub(super) fn read(&self, source: Option<&RawValue>) -> Result<Vec<u8>> {
        let values: Option<HashMap<String, &RawValue>> =
            source.and_then(|source| serde_json::from_str(source.get()).ok());
        let values =
            values.ok_or_else(|| ConnectorError::external("a document has no readable `_source`"))?;
        let mut row = Vec::new();
        for field in &self.0 {
            let value = values.get(&field.name).and_then(|value| field.read(value.get()));
            Cell::from(value.as_deref().map(str::as_bytes)).write(&mut row);
        }
        Ok(row)
    }
}

impl Shape {
    pub(super) fn new(place: &Place, index: &Index) -> Self {
        let table = &place.definition;
        let mut fields = Fields::new(table);
        for field in &mut fields.0 {
            field.template_type = index.template_fields.get(&field.name).cloned();
        }
        let mut shape = Self {
            place: place.clone(),
            index: index.name.clone(),
            fields,
            key: Vec::new(),
            digested: Vec::new(),
        };
        shape.key = shape.positions(&table.key).collect();
        shape.digested = table
            .references
            .iter()
            .filter(|reference| !shape.is_numeric(reference))
            .cloned()
            .collect();
        shape
    }

    pub(super) fn is_keyless(&self) -> bool {
        self.key.is_empty()
    }

    pub(super) fn position(&self, column: u32) -> Option<usize> {
        self.fields.0.iter().position(|field| field.column == column)
    }

    pub(super) fn positions(&self, columns: &[u32]) -> impl Iterator<Item = usize> {
        columns.iter().filter_map(|column| self.position(*column))
    }

    /// The mapping of the fields that neither a template nor the `old` shape has mapped.
    pub(super) fn mapping(&self, old: Option<&Self>) -> Json {
        let is_new = |field: &&Field| {
            field.template_type.is_none() && old.and_then(|old| old.position(field.column)).is_none()
        };
        let fields = self.fields.0.iter().filter(is_new);
        let mut properties =
            Object::from_iter(fields.map(|field| (field.name.clone(), kind_of(field.kind).mapping())));
        if self.has_digests() {
            properties.insert(
                DIGESTS.to_owned(),
                json!({ "type": "keyword", "doc_values": false }),
            );
        }
        json!({ "properties": properties })
    }

    /// Whether documents that were written with the `old` shape also have this one.
    pub(super) fn keeps_documents_of(&self, old: &Self) -> bool {
        let is_kept = |old: &Field| {
            let new = self.position(old.column).map(|at| &self.fields.0[at]);
            new.is_some_and(|new| {
                let are_integers = [old.kind, new.kind].map(kind_of) == [Kind::Integer; 2];
                new.name == old.name && (new.kind == old.kind || are_integers)
            })
        };
        let needs_fill = |column: &Column| column.fill.is_some() && old.position(column.id).is_none();
        let has_digest = |new: &Reference| {
            old.digested
                .iter()
                .any(|old| old.columns == new.columns && old.foldings == new.foldings)
        };
        old.fields.0.iter().all(is_kept)
            && !self.place.definition.columns.iter().any(needs_fill)
            && self.digested.iter().all(has_digest)
    }

    pub(super) fn row_id(&self, row: &[u8]) -> String {
        self.id(self.key.iter().filter_map(|at| Cells::new(row).nth(*at)))
    }

    /// Returns an ID that no other key has: the value, or a JSON array of several.
    pub(super) fn id<'a>(&self, key: impl Iterator<Item = Cell<'a>>) -> String {
        let mut out = Text::default();
        for (count, (at, cell)) in self.key.iter().zip(key).enumerate() {
            let field = &self.fields.0[*at];
            let value = cell.value().map(|value| field.canonical(value));
            if let ([_], Some(value)) = (&self.key[..], &value) {
                return usable_id(field.text(&String::from_utf8_lossy(value)).into_owned());
            }
            out.push_byte(if count == 0 { b'[' } else { b',' });
            field.write(&mut out, value.as_deref());
        }
        out.push_byte(b']');
        usable_id(String::from_utf8_lossy(out.as_bytes()).into_owned())
    }

    /// Appends a complete row's document, on one line.
    pub(super) fn write(&self, out: &mut Text, row: &[u8]) {
        out.push_byte(b'{');
        let mut separator = "";
        let mut member = |out: &mut Text, name: &str| {
            out.push(std::mem::replace(&mut separator, ",").as_bytes());
            out.string(name);
            out.push_byte(b':');
        };
        for (field, cell) in self.fields.0.iter().zip(Cells::new(row)) {
            member(out, &field.name);
            field.write(out, cell.value());
        }
        if self.has_digests() {
            let mut digests = Vec::from_iter(self.is_keyless().then(|| self.row_digest(row)));
            digests.extend(
                self.digested
                    .iter()
                    .filter_map(|reference| self.reference_digest(reference, row)),
            );
            member(out, DIGESTS);
            out.push(json!(digests).to_string().as_bytes());
        }
        out.push(b"}\n");
    }

    pub(super) fn row_digest(&self, row: &[u8]) -> String {
        self.digest(0..self.fields.0.len(), row)
    }

    /// Returns a query that matches at least the lookup's rows.
    pub(super) fn query(&self, lookup: &Lookup) -> Json {
        let positions = || self.positions(&lookup.reference.columns);
        if !self.is_numeric(&lookup.reference) {
            let digests = Vec::from_iter(lookup.buckets.iter().map(|tuple| self.digest(positions(), tuple)));
            return json!({ "terms": { DIGESTS: digests } });
        }
        let terms = positions().enumerate().map(|(part, at)| {
            let values = lookup.values.iter().filter_map(|tuple| Cells::new(tuple).nth(part)?.value());
            json!({ "terms": { &self.fields.0[at].name: Vec::from_iter(values.map(String::from_utf8_lossy)) } })
        });
        json!({ "bool": { "filter": Vec::from_iter(terms) } })
    }

    fn has_digests(&self) -> bool {
        self.is_keyless() || !self.digested.is_empty()
    }

    /// Whether the reference's own fields are certain to find all its values.
    fn is_numeric(&self, reference: &Reference) -> bool {
        let mut fields = self.positions(&reference.columns).map(|at| &self.fields.0[at]);
        fields.all(|field| {
            field.template_type.is_none() && matches!(kind_of(field.kind), Kind::Integer | Kind::Decimal)
        })
    }

    /// Returns `None` if a column is null, so that the row has no parent.
    fn reference_digest(&self, reference: &Reference, row: &[u8]) -> Option<String> {
        let mut tuple = Vec::new();
        for (part, at) in self.positions(&reference.columns).enumerate() {
            let value = Cells::new(row).nth(at)?.value()?;
            let folded = reference.is_folded(part).then(|| bucket(value));
            Cell::Value(folded.as_ref().map_or(value, String::as_bytes)).write(&mut tuple);
        }
        Some(self.digest(self.positions(&reference.columns), &tuple))
    }

    /// Ignores nulls and the order of the columns, so that adding or moving a column keeps the digests.
    fn digest(&self, positions: impl Iterator<Item = usize>, cells: &[u8]) -> String {
        let pairs = positions.zip(Cells::new(cells));
        let mut values =
            Vec::from_iter(pairs.filter_map(|(at, cell)| Some((&self.fields.0[at], cell.value()?))));
        values.sort_unstable_by_key(|(field, _)| field.column);
        let mut digest = Sha256::new();
        for (field, value) in values {
            let value = field.canonical(value);
            digest.update(field.column.to_be_bytes());
            digest.update((value.len() as u64).to_be_bytes());
            digest.update(value);
        }
        format!("{:.32x}", digest.finalize())
    }
}

impl Field {
    fn canonical<'a>(&self, value: &'a [u8]) -> Cow<'a, [u8]> {
        canonical(if self.is_array { TypeKind::Json } else { self.kind }, value)
    }

    fn write(&self, out: &mut Text, value: Option<&[u8]>) {
        let Some(value) = value.map(String::from_utf8_lossy) else {
            return out.push(b"null");
        };
        let text = self.text(&value);
        match kind_of(self.kind) {
            Kind::Decimal if text.split(',').any(|digits| digits.len() > MAX_NUMBER_BYTES) => {
                out.string(&text);
            }
            _ if self.is_array => json::append(out, &text),
            Kind::Boolean => out.push(text.as_bytes()),
            Kind::Integer | Kind::Float | Kind::Decimal => number(out, &text),
            Kind::Text if self.kind == TypeKind::Json && self.embeds(&text) => json::append(out, &text),
            Kind::Text | Kind::Bytes | Kind::Date | Kind::Time | Kind::Json => out.string(&text),
        }
    }

    /// Returns a value as a document has it, without quotes.
    fn text<'a>(&self, value: &'a str) -> Cow<'a, str> {
        match self.kind {
            TypeKind::Boolean if !self.is_array => if value == "t" { "true" } else { "false" }.into(),
            TypeKind::Timestamp | TypeKind::Instant => value
                .replace(' ', "T")
                .replace("TBC", " BC")
                .replace("+00", "Z")
                .into(),
            TypeKind::Binary => readable(value).map_or(value.into(), Cow::Owned),
            _ => value.into(),
        }
    }

    /// The inverse of [`Self::write`].
    fn read<'a>(&self, json: &'a str) -> Option<Cow<'a, str>> {
        let string = json
            .starts_with('"')
            .then(|| serde_json::from_str::<String>(json).ok());
        Some(match (self.kind, string.flatten(), json) {
            (_, None, "null") => return None,
            (TypeKind::Boolean, None, "true") => "t".into(),
            (TypeKind::Boolean, None, "false") => "f".into(),
            (TypeKind::Timestamp | TypeKind::Instant, text, _) => text
                .as_deref()
                .unwrap_or(json)
                .replace('T', " ")
                .replace('Z', "+00")
                .into(),
            (_, None, _) => json.into(),
            (TypeKind::Binary, Some(text), _) if !text.starts_with(HEX_PREFIX) => {
                to_hex(text.as_bytes()).into()
            }
            (_, Some(text), _) => text.into(),
        })
    }

    /// Whether JSON is written as it is, and not as a string. A text field takes only arrays of scalars.
    fn embeds(&self, text: &str) -> bool {
        let is_container = |json: &str| json.trim_start().starts_with(['[', '{']);
        if self
            .template_type
            .as_deref()
            .is_some_and(|name| OBJECT_TYPES.contains(&name))
        {
            return is_container(text) && json::is_acceptable(Cursor::new(&ByteString::from(text)));
        }
        let is_scalar =
            |json: &str| json.starts_with('"') || (!is_container(json) && json.len() <= MAX_NUMBER_BYTES);
        serde_json::from_str::<Vec<&RawValue>>(text)
            .is_ok_and(|elements| elements.iter().all(|element| is_scalar(element.get())))
    }
}

/// JSON and bytes are text, which is searchable, accepts every value and adds no fields.
pub(super) fn kind_of(kind: TypeKind) -> Kind {
    match kind {
        TypeKind::Boolean => Kind::Boolean,
        TypeKind::Int16 | TypeKind::Int32 | TypeKind::Int64 => Kind::Integer,
        TypeKind::Float32 | TypeKind::Float64 => Kind::Float,
        TypeKind::Decimal => Kind::Decimal,
        TypeKind::Date | TypeKind::Timestamp | TypeKind::Instant => Kind::Date,
        TypeKind::Time | TypeKind::Duration => Kind::Time,
        TypeKind::Unspecified | TypeKind::Text | TypeKind::Binary | TypeKind::Json | TypeKind::Uuid => {
            Kind::Text
        }
    }
}

/// Decodes hexadecimal digits if they are UTF-8 that cannot be mistaken for such digits.
fn readable(hex: &str) -> Option<String> {
    String::from_utf8(from_hex(hex.as_bytes())?)
        .ok()
        .filter(|text| !text.starts_with(HEX_PREFIX))
}

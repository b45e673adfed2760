//! Converts rows to documents and back, without loss. It sends no requests.

use std::borrow::Cow;
use std::collections::HashMap;

use bytestring::ByteString;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use towpath_connect::{ConnectorError, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::{Column, Reference, Table, Type, TypeKind};
use towpath_copy::sink::{Lookup, Place, TargetError, bucket};
use towpath_copy::translation::{canonical, from_hex, to_hex};
use towpath_json::{Cursor, Text};
use towpath_search_client::json::{self, MAX_NUMBER_BYTES, number};
use towpath_search_client::kind::Kind;
use towpath_search_client::names::usable_id;

use crate::cluster::Object;
use crate::embedding::layout::{Embedded, EmbeddedField};
use crate::errors::changed_by_pipeline;
use crate::names::field_name;
use crate::state::Index;

/// An extra field of hashes, by which the sink can find documents however their columns are mapped. It lists, in order:
/// a digest of the whole row if the table is keyless, a digest of each of [`Shape::digested`], the digests of the
/// embedded rows, and the checksums of the values if the index has an ingest pipeline.
pub(crate) const DIGESTS: &str = "_towpath";
/// The mapping types that take JSON objects.
const OBJECT_TYPES: [&str; 6] = [
    "object",
    "nested",
    "flattened",
    "flat_object",
    "geo_point",
    "geo_shape",
];
pub(crate) const UNSIGNED_LONG: &str = "unsigned_long";
const HEX_PREFIX: &str = "\\x";

#[derive(Default, Deserialize)]
struct Digests {
    #[serde(rename = "_towpath")]
    digests: Vec<String>,
}

pub(crate) struct Field {
    pub(crate) column: u32,
    pub(crate) name: String,
    /// The kind of the values, or of an array's elements.
    pub(crate) kind: TypeKind,
    /// Whether the values are JSON arrays. The search engines need no special mapping for those.
    is_array: bool,
    /// Whether the column is an unsigned 64-bit integer. Indexes created by earlier releases map those as `double`.
    is_unsigned: bool,
    /// The mapping type, if a template has chosen it.
    pub(crate) template_type: Option<String>,
}

/// The fields of a table's columns, in order.
pub(crate) struct Fields(pub(crate) Vec<Field>);

/// The layout of a table's rows as documents of one index.
pub(crate) struct Shape {
    pub(crate) place: Place,
    pub(crate) index: String,
    pub(crate) fields: Fields,
    pub(crate) embedded: Vec<EmbeddedField>,
    /// The positions of the key's columns.
    key: Vec<usize>,
    /// The foreign keys and joins that are looked up by a digest, because searching their fields could miss rows.
    digested: Vec<Reference>,
    /// `None` if the index has no checksums. The salt prevents guessing a redacted value from its checksum.
    checksum_salt: Option<String>,
}

impl Fields {
    pub(crate) fn new(table: &Table) -> Self {
        let field = |column: &Column| Field {
            column: column.id,
            name: field_name(&column.name),
            kind: column.r#type.as_ref().map(Type::kind).unwrap_or_default(),
            is_array: column.r#type.as_ref().is_some_and(|data_type| data_type.is_array),
            is_unsigned: column
                .r#type
                .iter()
                .flat_map(|data_type| &data_type.name)
                .any(|name| name.name == UNSIGNED_LONG),
            template_type: None,
        };
        Self(table.columns.iter().map(field).collect())
    }

    /// Returns a document's encoded row. An absent field is null.
    pub(crate) fn read(&self, source: Option<&RawValue>) -> Result<Vec<u8>> {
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
    pub(crate) fn new(place: &Place, index: &Index) -> Self {
        let table = &place.definition;
        let mut fields = Fields::new(table);
        for field in &mut fields.0 {
            field.template_type = index.template_fields.get(&field.name).cloned();
        }
        let mut shape = Self {
            place: place.clone(),
            index: index.name.clone(),
            fields,
            embedded: table
                .embeddings
                .iter()
                .map(|embedding| EmbeddedField::new(table, embedding, index))
                .collect(),
            key: Vec::new(),
            digested: Vec::new(),
            checksum_salt: index.has_checksums.then(|| index.identity.clone()),
        };

        shape.key = shape.positions(&table.key).collect();
        let composite = table.composite_joins.iter().map(|join| join.columns.clone());
        let joins = table
            .join_columns
            .iter()
            .map(|column| vec![*column])
            .chain(composite);
        let joins = joins.filter(|columns| !is_key(table, columns));
        shape.digested = table
            .references
            .iter()
            .cloned()
            .chain(joins.map(join_reference))
            .filter(|reference| !shape.is_searchable(reference))
            .collect();
        shape
    }

    pub(crate) fn is_keyless(&self) -> bool {
        self.key.is_empty()
    }

    pub(crate) fn has_checksums(&self) -> bool {
        self.checksum_salt.is_some()
    }

    pub(crate) fn position(&self, column: u32) -> Option<usize> {
        self.fields.0.iter().position(|field| field.column == column)
    }

    pub(crate) fn positions(&self, columns: &[u32]) -> impl Iterator<Item = usize> {
        columns.iter().filter_map(|column| self.position(*column))
    }

    /// Returns the mappings to add. It skips fields that a template or the `old` shape has already mapped.
    pub(crate) fn mapping(&self, old: Option<&Self>, unsigned_type: &str) -> Json {
        let is_new = |field: &&Field| {
            field.template_type.is_none() && old.and_then(|old| old.position(field.column)).is_none()
        };
        let fields = self.fields.0.iter().filter(is_new);
        let mut properties =
            Object::from_iter(fields.map(|field| (field.name.clone(), field.mapping(unsigned_type))));

        for field in self.embedded.iter().filter(|_| old.is_none()) {
            properties.extend(
                field
                    .mapping(unsigned_type)
                    .map(|mapping| (field.name.clone(), mapping)),
            );
        }

        if self.has_digests() {
            properties.insert(
                DIGESTS.to_owned(),
                json!({ "type": "keyword", "doc_values": false }),
            );
        }
        json!({ "properties": properties })
    }

    /// Whether documents written with the `old` shape are valid for this shape, so that they need no rewrite.
    pub(crate) fn keeps_documents_of(&self, old: &Self) -> bool {
        let is_kept = |old: &Field| {
            let new = self.position(old.column).map(|at| &self.fields.0[at]);
            new.is_some_and(|new| {
                let are_integers = [old.kind, new.kind].map(kind_of) == [Kind::Integer; 2];
                new.name == old.name
                    && (new.kind == old.kind || are_integers)
                    && (new.is_unsigned || !old.is_unsigned)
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
            && self.place.definition.embeddings == old.place.definition.embeddings
            && !(self.has_checksums() && self.place.definition.is_joined())
    }

    pub(crate) fn row_id(&self, row: &[u8]) -> String {
        self.id(self.key.iter().filter_map(|at| Cells::new(row).nth(*at)))
    }

    /// Returns the document ID for a key: a single column's value, or a JSON array for a composite key.
    pub(crate) fn id<'a>(&self, key: impl Iterator<Item = Cell<'a>>) -> String {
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
    pub(crate) fn write(&self, out: &mut Text, row: &[u8], embedded: &Embedded) {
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
        for (field, value) in self.embedded.iter().zip(&embedded.values) {
            member(out, &field.name);
            out.push(value);
        }

        if self.has_digests() {
            let mut digests = Vec::from_iter(self.is_keyless().then(|| self.row_digest(row)));
            digests.extend(
                self.digested
                    .iter()
                    .filter_map(|reference| self.reference_digest(reference, row)),
            );
            digests.extend(embedded.digests());
            if self.has_checksums() {
                let checksums = Cells::new(row)
                    .enumerate()
                    .filter_map(|(at, cell)| self.checksum(at, cell));
                digests.push(Vec::from_iter(checksums).join(" "));
            }
            member(out, DIGESTS);
            out.push(json!(digests).to_string().as_bytes());
        }
        out.push(b"}\n");
    }

    /// Returns a document's encoded row. Fails if an ingest pipeline has changed a cell at the `needed` positions.
    pub(crate) fn read(&self, source: Option<&RawValue>, needed: &[usize]) -> Result<Vec<u8>, TargetError> {
        let row = self.fields.read(source)?;
        if !self.has_checksums() {
            return Ok(row);
        }

        let checksums = stored_digests(source)
            .pop()
            .ok_or_else(|| changed_by_pipeline(&self.place))?;
        let by_column: HashMap<u32, &str> = checksums
            .split(' ')
            .filter_map(|checksum| Some((checksum.split_once(':')?.0.parse().ok()?, checksum)))
            .collect();

        let cells: Vec<_> = Cells::new(&row).collect();
        for &at in needed {
            let sent = by_column.get(&self.fields.0[at].column).copied();
            if sent != self.checksum(at, cells[at]).as_deref() {
                return Err(changed_by_pipeline(&self.place));
            }
        }
        Ok(row)
    }

    pub(crate) fn row_digest(&self, row: &[u8]) -> String {
        self.digest(0..self.fields.0.len(), row)
    }

    /// Returns a query that matches at least the lookup's rows.
    pub(crate) fn query(&self, lookup: &Lookup) -> Json {
        let positions = || self.positions(&lookup.reference.columns);
        if !self.is_searchable(&lookup.reference) {
            let digests: Vec<_> = lookup
                .buckets
                .iter()
                .map(|tuple| self.digest(positions(), tuple))
                .collect();
            let terms = json!({ "terms": { DIGESTS: digests } });
            if !self.has_checksums() {
                return terms;
            }
            // Also match documents whose digests an ingest pipeline has removed, since their foreign keys are unknown.
            let stripped = json!({ "bool": { "must_not": { "exists": { "field": DIGESTS } } } });
            return json!({ "bool": { "should": [terms, stripped] } });
        }

        let terms = positions().enumerate().map(|(part, at)| {
            let values = lookup
                .values
                .iter()
                .filter_map(|tuple| Cells::new(tuple).nth(part)?.value());
            let Field {
                name, is_unsigned, ..
            } = &self.fields.0[at];
            // Query the `keyword` subfield of an unsigned column, because a `long` does not index the upper half of its
            // values.
            let name = if *is_unsigned {
                &format!("{name}.keyword")
            } else {
                name
            };
            json!({ "terms": { name: Vec::from_iter(values.map(String::from_utf8_lossy)) } })
        });
        json!({ "bool": { "filter": Vec::from_iter(terms) } })
    }

    fn has_digests(&self) -> bool {
        self.is_keyless() || !self.digested.is_empty() || !self.embedded.is_empty() || self.has_checksums()
    }

    /// Returns `COLUMN:HASH`. Nulls have no checksum, so existing documents stay valid when a column is added.
    fn checksum(&self, at: usize, cell: Cell<'_>) -> Option<String> {
        let field = &self.fields.0[at];
        let hash = Sha256::new_with_prefix(self.checksum_salt.as_ref()?)
            .chain_update(field.column.to_be_bytes())
            .chain_update(field.canonical(cell.value()?));
        Some(format!("{}:{}", field.column, hex::encode(&hash.finalize()[..6])))
    }

    /// Whether a foreign key can be searched without a digest: it is numeric, and no template or pipeline affects it.
    fn is_searchable(&self, reference: &Reference) -> bool {
        let mut fields = self.positions(&reference.columns).map(|at| &self.fields.0[at]);
        !self.has_checksums()
            && fields.all(|field| {
                field.template_type.is_none() && matches!(kind_of(field.kind), Kind::Integer | Kind::Decimal)
            })
    }

    /// Returns the digest of the row's foreign key, or `None` if one of the key's columns is null.
    fn reference_digest(&self, reference: &Reference, row: &[u8]) -> Option<String> {
        let mut tuple = Vec::new();
        for (part, at) in self.positions(&reference.columns).enumerate() {
            let value = Cells::new(row).nth(at)?.value()?;
            let folded = reference.is_folded(part).then(|| bucket(value));
            Cell::Value(folded.as_ref().map_or(value, String::as_bytes)).write(&mut tuple);
        }
        Some(self.digest(self.positions(&reference.columns), &tuple))
    }

    /// Hashes the cells. Nulls and column order are ignored, so adding or moving a column does not change the hash.
    fn digest(&self, positions: impl Iterator<Item = usize>, cells: &[u8]) -> String {
        let pairs = positions.zip(Cells::new(cells));
        let mut values = pairs
            .filter_map(|(at, cell)| Some((&self.fields.0[at], cell.value()?)))
            .collect::<Vec<_>>();
        values.sort_unstable_by_key(|(field, _)| field.column);

        let mut digest = Sha256::new();
        for (field, value) in values {
            let value = field.canonical(value);
            digest.update(field.column.to_be_bytes());
            digest.update((value.len() as u64).to_be_bytes());
            digest.update(value);
        }
        hex::encode(&digest.finalize()[..16])
    }
}

impl Field {
    pub(crate) fn mapping(&self, unsigned_type: &str) -> Json {
        let mut mapping = kind_of(self.kind).mapping();
        if self.is_unsigned {
            mapping["type"] = unsigned_type.into();
        }
        mapping
    }

    pub(crate) fn canonical<'a>(&self, value: &'a [u8]) -> Cow<'a, [u8]> {
        canonical(if self.is_array { TypeKind::Json } else { self.kind }, value)
    }

    pub(crate) fn write(&self, out: &mut Text, value: Option<&[u8]>) {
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

    /// Converts a cell's text to the format used in documents, without JSON quotes.
    pub(crate) fn text<'a>(&self, value: &'a str) -> Cow<'a, str> {
        match self.kind {
            TypeKind::Boolean if !self.is_array => if value == "t" { "true" } else { "false" }.into(),
            TypeKind::Timestamp | TypeKind::Instant => value
                .replace(' ', "T")
                .replace("TBC", " BC")
                .replace("+00", "Z")
                .into(),
            TypeKind::Binary => hex_to_text(value).map_or(value.into(), Cow::Owned),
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

    /// Whether a JSON value is embedded rather than quoted as a string. Text fields can embed only arrays of scalars.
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

/// Whether these distinct columns are the table's key, in any order.
pub(crate) fn is_key(table: &Table, columns: &[u32]) -> bool {
    table.key.len() == columns.len() && table.key.iter().all(|id| columns.contains(id))
}

/// Describes a join's columns as a foreign key without actions, so that they are looked up in the same way.
pub(crate) fn join_reference(columns: Vec<u32>) -> Reference {
    Reference {
        columns,
        ..Reference::default()
    }
}

pub(crate) fn stored_digests(source: Option<&RawValue>) -> Vec<String> {
    let parsed = source.and_then(|source| serde_json::from_str::<Digests>(source.get()).ok());
    parsed.unwrap_or_default().digests
}

/// Chooses a type's mapping. JSON and bytes are mapped as text, which is searchable and accepts every value.
pub(crate) fn kind_of(kind: TypeKind) -> Kind {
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

/// Decodes a hex-encoded value as text. Returns `None` if it is not UTF-8, or would itself look hex-encoded.
fn hex_to_text(hex: &str) -> Option<String> {
    String::from_utf8(from_hex(hex.as_bytes())?)
        .ok()
        .filter(|text| !text.starts_with(HEX_PREFIX))
}

//! Serializes an Avro schema exactly as Avro's Java library does, because registries compare schema texts.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{CharEscape, Formatter, Serializer};

use super::{AvroSchema, Field, Json, Kind, Node, Properties, Shape};
use crate::names;

/// Serializes a schema. Each named type is defined at its first use.
pub(crate) fn to_text(schema: &AvroSchema) -> String {
    let mut printer = Printer {
        schema,
        written: vec![false; schema.types.len()],
    };
    let json = printer.node(&schema.root, "");
    let mut out = Vec::new();
    let written = json.serialize(&mut Serializer::with_formatter(&mut out, Java));
    debug_assert!(written.is_ok(), "a value of JSON has a text");
    String::from_utf8(out).unwrap_or_default()
}

struct Printer<'s> {
    schema: &'s AvroSchema,
    /// Whether each named type has been defined yet, by index.
    written: Vec<bool>,
}

impl Printer<'_> {
    /// Converts one type to JSON. `space` is the enclosing namespace.
    fn node(&mut self, node: &Node, space: &str) -> Json {
        match &node.kind {
            Kind::Primitive(primitive) if node.properties.is_empty() => Json::from(primitive.name()),
            Kind::Primitive(primitive) => object([("type", primitive.name().into())], &node.properties),
            Kind::Array(items) => {
                let items = self.node(items, space);
                object([("type", "array".into()), ("items", items)], &node.properties)
            }
            Kind::Map(values) => {
                let values = self.node(values, space);
                object([("type", "map".into()), ("values", values)], &node.properties)
            }
            Kind::Union(types) => types.iter().map(|node| self.node(node, space)).collect(),
            Kind::Named(index) => self.named(*index, space),
        }
    }

    fn named(&mut self, index: usize, space: &str) -> Json {
        let named = &self.schema.types[index];
        let full = named.name.as_ref();
        let (own_space, name) = names::parts(full);
        if self.written[index] {
            let same_space = own_space.is_empty() || own_space == space;
            return Json::from(if same_space { name } else { full });
        }
        self.written[index] = true;

        let kind = match named.shape {
            Shape::Record(_) => "record",
            Shape::Enum { .. } => "enum",
            Shape::Fixed(_) => "fixed",
        };
        let mut members = vec![("type", kind.into()), ("name", name.into())];
        if own_space != space {
            members.push(("namespace", own_space.into()));
        }
        members.extend(named.doc.as_deref().map(|doc| ("doc", doc.into())));

        match &named.shape {
            Shape::Record(fields) => {
                let fields = fields.iter().map(|field| self.field(field, own_space));
                members.push(("fields", fields.collect()));
            }
            Shape::Enum { symbols, default } => {
                members.push(("symbols", symbols.iter().map(AsRef::<str>::as_ref).collect()));
                members.extend(default.as_deref().map(|default| ("default", default.into())));
            }
            Shape::Fixed(size) => members.push(("size", (*size).into())),
        }
        object(members, &named.properties)
    }

    fn field(&mut self, field: &Field, space: &str) -> Json {
        let mut members = vec![
            ("name", field.name.as_ref().into()),
            ("type", self.node(&field.node, space)),
        ];
        members.extend(field.doc.as_deref().map(|doc| ("doc", doc.into())));
        members.extend(field.default.clone().map(|default| ("default", default)));
        object(members, &field.properties)
    }
}

fn object(members: impl IntoIterator<Item = (&'static str, Json)>, properties: &Properties) -> Json {
    let members = members.into_iter().map(|(name, value)| (name.to_owned(), value));
    let properties = properties
        .iter()
        .map(|(name, value)| (name.clone(), value.clone()));
    Json::Object(members.chain(properties).collect())
}

/// Formats JSON as Jackson does, with uppercase escapes (`\u001F`) and exponents (`1.0E10`).
struct Java;

impl Formatter for Java {
    fn write_number_str<W: ?Sized + Write>(&mut self, writer: &mut W, value: &str) -> io::Result<()> {
        match value.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => {
                write!(
                    writer,
                    "{mantissa}E{}",
                    exponent.strip_prefix('+').unwrap_or(exponent)
                )
            }
            None => writer.write_all(value.as_bytes()),
        }
    }

    fn write_char_escape<W: ?Sized + Write>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        let short = match escape {
            CharEscape::Quote => "\\\"",
            CharEscape::ReverseSolidus => "\\\\",
            CharEscape::Solidus => "/",
            CharEscape::Backspace => "\\b",
            CharEscape::FormFeed => "\\f",
            CharEscape::LineFeed => "\\n",
            CharEscape::CarriageReturn => "\\r",
            CharEscape::Tab => "\\t",
            CharEscape::AsciiControl(byte) => return write!(writer, "\\u{byte:04X}"),
        };
        writer.write_all(short.as_bytes())
    }
}

//! Parses Avro schemas from JSON. Names are checked less strictly than in Avro, because the registry has already
//! accepted them.

use std::sync::Arc;

use bytestring::ByteString;
use towpath_connect::{ConnectorError, Result};

use super::{AvroSchema, Field, Json, Kind, Named, Node, Primitive, Properties, Shape, Types};
use crate::names;

/// The attributes that Avro defines for a type object.
const TYPE_ATTRIBUTES: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "fields",
    "symbols",
    "size",
    "items",
    "values",
    "aliases",
];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

/// Parses a schema. `referenced` holds the texts of the schemas it references, dependencies first.
///
/// # Errors
/// `Data` if the schema is invalid or its JSON is nested deeper than 128 levels.
pub(crate) fn parse<'t>(text: &str, referenced: impl Iterator<Item = &'t str>) -> Result<AvroSchema> {
    let mut parser = Parser { types: Types::new() };
    let mut read = Vec::new();
    for text in referenced {
        // Parse each text only once, because two schemas may reference the same schema.
        if !read.contains(&text) {
            parser.text(text)?;
            read.push(text);
        }
    }
    let root = parser.text(text)?;
    Ok(AvroSchema {
        root,
        types: parser.types,
    })
}

struct Parser {
    types: Types,
}

type Object = serde_json::Map<String, Json>;

impl Parser {
    fn text(&mut self, text: &str) -> Result<Node> {
        let json: Json = serde_json::from_str(text)
            .map_err(|cause| ConnectorError::data("the Avro schema is not valid JSON").with_source(cause))?;
        self.node(json, "")
    }

    /// Parses one type. `space` is the enclosing namespace.
    fn node(&mut self, json: Json, space: &str) -> Result<Node> {
        match json {
            Json::String(name) => self.type_of_name(&name, space),
            Json::Array(types) => {
                let types = types.into_iter().map(|json| self.node(json, space));
                Ok(Kind::Union(types.collect::<Result<_>>()?).plain())
            }
            Json::Object(object) => self.object(object, space),
            other @ (Json::Null | Json::Bool(_) | Json::Number(_)) => {
                Err(invalid_schema(format!("No type: {other}")))
            }
        }
    }

    fn type_of_name(&self, name: &str, space: &str) -> Result<Node> {
        if let Some(primitive) = Primitive::from_name(name) {
            return Ok(primitive.into());
        }
        let index = self
            .types
            .get_index_of(&*names::full(name, space))
            .or_else(|| self.types.get_index_of(name))
            .ok_or_else(|| invalid_schema(format!("Undefined name: \"{name}\"")))?;
        Ok(Kind::Named(index).plain())
    }

    fn object(&mut self, mut object: Object, space: &str) -> Result<Node> {
        let kind = match object.remove("type") {
            Some(Json::String(kind)) => kind,
            Some(nested @ (Json::Object(_) | Json::Array(_))) => return self.node(nested, space),
            _ => return Err(invalid_schema(format!("No type: {}", Json::Object(object)))),
        };
        let kind = match kind.as_str() {
            "array" => Kind::Array(Box::new(self.part(&mut object, "items", space)?)),
            "map" => Kind::Map(Box::new(self.part(&mut object, "values", space)?)),
            "record" | "error" | "enum" | "fixed" => return self.named(&kind, object, space),
            other => match self.type_of_name(other, space)?.kind {
                Kind::Named(index) => return Ok(Kind::Named(index).plain()),
                primitive => primitive,
            },
        };
        Ok(Node {
            kind,
            properties: rest(object, &TYPE_ATTRIBUTES),
        })
    }

    fn part(&mut self, object: &mut Object, name: &str, space: &str) -> Result<Node> {
        match object.remove(name) {
            Some(json) => self.node(json, space),
            None => Err(invalid_schema(format!("a type has no `{name}`"))),
        }
    }

    fn named(&mut self, kind: &str, mut object: Object, space: &str) -> Result<Node> {
        let name =
            take_text(&mut object, "name").ok_or_else(|| invalid_schema("No name in schema".to_owned()))?;
        let own_space = take_text(&mut object, "namespace");
        let name: Arc<str> = names::full(&name, own_space.as_deref().unwrap_or(space)).into();
        let doc = take_text(&mut object, "doc");

        // Register the type before parsing its fields, which may refer to it.
        let (index, before) = self.types.insert_full(
            Arc::clone(&name),
            Named {
                name: Arc::clone(&name),
                shape: Shape::Record(Vec::new()),
                doc,
                properties: Properties::new(),
            },
        );
        if before.is_some() {
            return Err(invalid_schema(format!("Can't redefine: {name}")));
        }

        let shape = match kind {
            "enum" => enum_shape(&mut object, &name)?,
            "fixed" => fixed_shape(&object, &name)?,
            _ => self.record_shape(&mut object, &name)?,
        };
        self.types[index].shape = shape;
        self.types[index].properties = rest(object, &TYPE_ATTRIBUTES);
        Ok(Kind::Named(index).plain())
    }

    fn record_shape(&mut self, object: &mut Object, name: &str) -> Result<Shape> {
        let Some(Json::Array(fields)) = object.remove("fields") else {
            return Err(invalid_schema(format!("the record {name} has no fields")));
        };
        let (space, _) = names::parts(name);
        let fields = fields.into_iter().map(|field| match field {
            Json::Object(field) => self.field(field, space),
            other => Err(invalid_schema(format!(
                "a field of {name} is not a JSON object: {other}"
            ))),
        });
        Ok(Shape::Record(fields.collect::<Result<_>>()?))
    }

    fn field(&mut self, mut object: Object, space: &str) -> Result<Field> {
        let name =
            take_text(&mut object, "name").ok_or_else(|| invalid_schema("No field name".to_owned()))?;
        let node = match object.remove("type") {
            Some(json) => self.node(json, space)?,
            None => return Err(invalid_schema(format!("No field type: {name}"))),
        };
        Ok(Field {
            name: name.into(),
            node,
            doc: take_text(&mut object, "doc"),
            default: object.remove("default"),
            aliases: texts(object.remove("aliases")),
            properties: rest(object, &FIELD_ATTRIBUTES),
        })
    }
}

fn enum_shape(object: &mut Object, name: &str) -> Result<Shape> {
    let Some(Json::Array(symbols)) = object.remove("symbols") else {
        return Err(invalid_schema(format!("the enum {name} has no symbols")));
    };
    Ok(Shape::Enum {
        symbols: texts(Some(Json::Array(symbols)))
            .into_iter()
            .map(ByteString::from)
            .collect(),
        default: take_text(object, "default").map(ByteString::from),
    })
}

fn fixed_shape(object: &Object, name: &str) -> Result<Shape> {
    let size = object.get("size").and_then(Json::as_u64);
    size.and_then(|size| usize::try_from(size).ok())
        .map(Shape::Fixed)
        .ok_or_else(|| invalid_schema(format!("the fixed type {name} has no size")))
}

fn take_text(object: &mut Object, name: &str) -> Option<String> {
    match object.remove(name) {
        Some(Json::String(text)) => Some(text),
        _ => None,
    }
}

fn texts(json: Option<Json>) -> Vec<String> {
    let Some(Json::Array(items)) = json else {
        return Vec::new();
    };
    let text = |item| match item {
        Json::String(text) => Some(text),
        _ => None,
    };
    items.into_iter().filter_map(text).collect()
}

fn rest(object: Object, taken: &[&str]) -> Properties {
    let is_left = |(name, _): &(String, Json)| !taken.contains(&name.as_str());
    object.into_iter().filter(is_left).collect()
}

fn invalid_schema(message: String) -> ConnectorError {
    ConnectorError::data(message)
}

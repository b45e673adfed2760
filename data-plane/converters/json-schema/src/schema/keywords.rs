//! Interprets the keywords of a single JSON Schema before conversion. Subschemas are loaded lazily, so schemas can be
//! recursive.

use serde_json::Value as Json;
use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::java_order;

use super::document::{Documents, Subschema};

/// The JSON Schema versions that this converter treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dialect {
    Draft4,
    Draft6,
    Draft7,
    /// 2019-09 and later, where `$ref` may have sibling keywords and `format` does not imply a type.
    Modern,
}

impl Dialect {
    /// Detects a document's dialect, defaulting to draft 7.
    pub(super) fn detect(root: &Json, ignore_modern: bool) -> Self {
        let schema = root.get("$schema").and_then(Json::as_str).unwrap_or_default();
        let is = |version: &str| schema.contains(&format!("json-schema.org/{version}"));
        if (is("draft/2019-09") || is("draft/2020-12")) && !ignore_modern {
            Self::Modern
        } else if is("draft-04") || is("schema") {
            Self::Draft4
        } else if is("draft-06") {
            Self::Draft6
        } else {
            Self::Draft7
        }
    }
}

/// How a list of subschemas is combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Criterion {
    All,
    /// The implicit `allOf` between the keywords of a single schema.
    Keywords,
    /// `anyOf` and `oneOf`.
    Choice,
}

#[derive(Clone, Debug)]
pub(super) enum Node<'d> {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    /// An `enum` and its values.
    Enum(Vec<&'d Json>),
    Const(&'d Json),
    /// An array and its item schema, which is `None` if `items` is absent or is a tuple.
    Array(Option<Subschema<'d>>),
    Object(Object<'d>),
    Combined(Criterion, Vec<Loaded<'d>>),
    Reference(Subschema<'d>),
    /// Every value is valid.
    Anything,
    /// A schema that implies no type: `not`, `if` or `false`.
    Unusable(&'static str),
}

#[derive(Clone, Debug)]
pub(super) struct Object<'d> {
    subschema: Subschema<'d>,
}

impl<'d> Object<'d> {
    /// Returns the name and schema of each property.
    pub(super) fn properties(&self) -> impl Iterator<Item = (&'d str, Subschema<'d>)> {
        let properties = self.subschema.json.get("properties").and_then(Json::as_object);
        properties
            .into_iter()
            .flatten()
            .map(|(name, json)| (name.as_str(), self.subschema.part(json)))
    }

    pub(super) fn property(&self, name: &str) -> Option<Subschema<'d>> {
        let json = self.subschema.json.get("properties")?.get(name)?;
        Some(self.subschema.part(json))
    }

    pub(super) fn requires(&self, name: &str) -> bool {
        let required = self.subschema.json.get("required").and_then(Json::as_array);
        required.is_some_and(|names| names.iter().any(|required| required.as_str() == Some(name)))
    }

    /// Whether the schema declares neither properties nor pattern properties.
    pub(super) fn has_no_named_members(&self) -> bool {
        self.properties().next().is_none() && self.subschema.json.get("patternProperties").is_none()
    }

    /// Whether additional properties are allowed.
    pub(super) fn allows_others(&self) -> bool {
        self.subschema.json.get("additionalProperties") != Some(&Json::Bool(false))
    }

    /// Returns the schema for additional properties.
    pub(super) fn additional(&self) -> Option<Subschema<'d>> {
        let json = self.subschema.json.get("additionalProperties")?;
        json.is_object().then(|| self.subschema.part(json))
    }
}

/// A schema and the JSON object that holds its annotations, such as `title` and `default`.
#[derive(Clone, Debug)]
pub(super) struct Loaded<'d> {
    pub(super) node: Node<'d>,
    attributes: Option<&'d Json>,
}

impl<'d> Loaded<'d> {
    pub(super) fn attribute(&self, name: &str) -> Option<&'d Json> {
        self.attributes?.get(name)
    }

    pub(super) fn text(&self, name: &str) -> Option<&'d str> {
        self.attribute(name)?.as_str()
    }
}

const ARRAY: &[&str] = &[
    "items",
    "additionalItems",
    "minItems",
    "maxItems",
    "uniqueItems",
    "contains",
    "prefixItems",
];
const OBJECT: &[&str] = &[
    "properties",
    "required",
    "minProperties",
    "maxProperties",
    "dependencies",
    "patternProperties",
    "additionalProperties",
    "propertyNames",
];
const NUMBER: &[&str] = &[
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
];
const STRING: &[&str] = &["minLength", "maxLength", "pattern"];

/// Interprets a schema's keywords.
///
/// # Errors
/// `Data` if the JSON is not a schema or has an unresolvable reference.
pub(super) fn load<'d>(
    documents: &'d Documents,
    dialect: Dialect,
    subschema: &Subschema<'d>,
) -> Result<Loaded<'d>> {
    Loader {
        documents,
        dialect,
        subschema,
    }
    .load()
}

struct Loader<'p, 'd> {
    documents: &'d Documents,
    dialect: Dialect,
    subschema: &'p Subschema<'d>,
}

impl<'d> Loader<'_, 'd> {
    fn load(&self) -> Result<Loaded<'d>> {
        let json = self.subschema.json;
        let bare = |node| {
            Ok(Loaded {
                node,
                attributes: None,
            })
        };
        match json {
            Json::Bool(true) => return bare(Node::Anything),
            Json::Bool(false) => return bare(Node::Unusable("false")),
            Json::Object(_) => {}
            _ => {
                return Err(ConnectorError::data(
                    "a JSON Schema must be an object or a boolean",
                ));
            }
        }

        let mut parts = self.parts()?;
        let node = match parts.len() {
            0 => Node::Anything,
            1 => parts.remove(0),
            _ => {
                let parts = parts.into_iter().map(|node| Loaded {
                    node,
                    attributes: None,
                });
                Node::Combined(Criterion::Keywords, parts.collect())
            }
        };
        Ok(Loaded {
            node,
            attributes: Some(json),
        })
    }

    fn get(&self, keyword: &str) -> Option<&'d Json> {
        self.subschema.json.get(keyword)
    }

    /// Returns one node per keyword group. A value must satisfy all of them.
    fn parts(&self) -> Result<Vec<Node<'d>>> {
        let mut parts = Vec::new();
        let references = ["$ref", "$dynamicRef", "$recursiveRef"];
        let reference = references.iter().find_map(|keyword| self.get(keyword)?.as_str());
        if let Some(reference) = reference {
            let referred = Node::Reference(self.documents.resolve(self.subschema, reference)?);
            if self.dialect != Dialect::Modern {
                return Ok(vec![referred]);
            }
            parts.push(("$ref", referred));
        }

        if let Some(values) = self.get("enum").and_then(Json::as_array) {
            parts.push(("enum", Node::Enum(values.iter().collect())));
        }
        for (keyword, criterion) in [
            ("anyOf", Criterion::Choice),
            ("oneOf", Criterion::Choice),
            ("allOf", Criterion::All),
        ] {
            if let Some(schemas) = self.get(keyword).and_then(Json::as_array) {
                parts.push((keyword, Node::Combined(criterion, self.all(schemas)?)));
            }
        }
        if self.get("not").is_some() {
            parts.push(("not", Node::Unusable("not")));
        }
        if self.dialect > Dialect::Draft4
            && let Some(value) = self.get("const")
        {
            parts.push(("const", Node::Const(value)));
        }
        self.typed_parts(&mut parts)?;

        if self.dialect == Dialect::Modern {
            let members = self.subschema.json.as_object().map_or(0, serde_json::Map::len);
            java_order::sort(&mut parts, java_order::grown(members), |(keyword, _)| keyword);
        }
        Ok(parts.into_iter().map(|(_, node)| node).collect())
    }

    fn all(&self, schemas: &'d [Json]) -> Result<Vec<Loaded<'d>>> {
        let mut all = Vec::new();
        for json in schemas {
            let loaded = load(self.documents, self.dialect, &self.subschema.part(json))?;
            match loaded.node {
                // In draft 2019-09 and later, Confluent's converter flattens a subschema's keywords into the list.
                Node::Combined(Criterion::Keywords, parts) if self.dialect == Dialect::Modern => {
                    all.extend(parts);
                }
                _ => all.push(loaded),
            }
        }
        Ok(all)
    }

    /// Adds the types that `type` declares and those that other keywords imply.
    fn typed_parts(&self, parts: &mut Vec<(&'static str, Node<'d>)>) -> Result<()> {
        let mut types = Vec::new();
        match self.get("type") {
            Some(Json::String(name)) => {
                types.push(name.as_str());
                parts.push(("type", self.of_type(name)?));
            }
            Some(Json::Array(names)) => {
                types.extend(names.iter().filter_map(Json::as_str));
                let choices = types.iter().map(|name| {
                    Ok(Loaded {
                        node: self.of_type(name)?,
                        attributes: None,
                    })
                });
                let choices = choices.collect::<Result<_>>()?;
                parts.push(("type", Node::Combined(Criterion::Choice, choices)));
            }
            _ => {}
        }

        let is_typed = |names: &[&str]| names.iter().any(|name| types.contains(name));
        let format: &[&str] = match self.dialect {
            Dialect::Modern => &[],
            _ => &["format"],
        };
        let conditions: &[&str] = match self.dialect {
            Dialect::Draft4 | Dialect::Draft6 => &[],
            Dialect::Draft7 | Dialect::Modern => &["if", "then", "else"],
        };
        let others = [
            (is_typed(&["array"]), ARRAY, self.array()),
            (is_typed(&["object"]), OBJECT, self.object()),
            (is_typed(&["integer", "number"]), NUMBER, Node::Number),
            (is_typed(&["string"]), STRING, Node::String),
            (
                is_typed(&["string"]) || self.has_any(STRING),
                format,
                Node::String,
            ),
            (false, conditions, Node::Unusable("if")),
        ];

        for (is_known, keywords, node) in others {
            let keyword = keywords.iter().find(|keyword| self.get(keyword).is_some());
            if let Some(keyword) = keyword.filter(|_| !is_known) {
                parts.push((keyword, node));
            }
        }
        Ok(())
    }

    fn has_any(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.get(keyword).is_some())
    }

    fn of_type(&self, name: &str) -> Result<Node<'d>> {
        Ok(match name {
            "null" => Node::Null,
            "boolean" => Node::Boolean,
            "integer" => Node::Integer,
            "number" => Node::Number,
            "string" => Node::String,
            "array" => self.array(),
            "object" => self.object(),
            _ => {
                return Err(ConnectorError::data(format!(
                    "the type \"{name}\" does not exist in JSON Schema"
                )));
            }
        })
    }

    fn array(&self) -> Node<'d> {
        let items = self.get("items").filter(|items| !items.is_array());
        Node::Array(items.map(|json| self.subschema.part(json)))
    }

    fn object(&self) -> Node<'d> {
        Node::Object(Object {
            subschema: self.subschema.clone(),
        })
    }
}

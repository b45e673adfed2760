//! Schema texts and their registry metadata. Interpreting a text is left to the converters.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaType {
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    /// Returns the name used in the registry's API: `AVRO`, `JSON` or `PROTOBUF`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

/// A reference from one schema to another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The name that the referencing schema uses: a full name, a URL or an import path.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// A schema's source text, type and references.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SchemaText {
    pub schema_type: SchemaType,
    pub text: Arc<str>,
    pub references: Vec<Reference>,
}

impl SchemaText {
    /// Creates a schema without references.
    pub fn new(schema_type: SchemaType, text: impl Into<Arc<str>>) -> Self {
        Self {
            schema_type,
            text: text.into(),
            references: Vec::new(),
        }
    }
}

/// A registered schema. Each one is interned in a single `Arc`, so compiled forms can be cached by its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownSchema {
    pub id: i32,
    /// The GUID used in schema ID headers. Older registries have none.
    pub guid: Option<[u8; 16]>,
    pub schema: Arc<SchemaText>,
    /// All transitively referenced schemas, with their reference names, dependencies first.
    pub referenced: Vec<(String, Arc<SchemaText>)>,
    /// The schema's version under its subject, if the registry reported one.
    pub version: Option<i32>,
}

//! The Avro schema text and the compiled writers for a Connect schema.

use std::sync::Arc;

use towpath_connect::{Result, SchemaRef};
use towpath_schema_registry::{KnownSchema, SchemaText, SchemaType};

use crate::anything;
use crate::from_connect;
use crate::schema;
use crate::settings::Settings;
use crate::write::{self, Fit, Writer};

/// The maximum number of registered schemas cached per Connect schema. Each topic can have a different one.
const MAX_REGISTERED_SCHEMAS: usize = 64;

/// The cache entry for one Connect schema, or for schemaless values.
#[derive(Debug)]
pub(crate) struct Written {
    connect: Option<SchemaRef>,
    /// The Avro schema text. The `Arc` is never replaced, because the registry client caches by its address.
    pub(crate) text: Arc<SchemaText>,
    pub(crate) record_name: Option<String>,
    own: Writer,
    /// The schemas that the registry returned for `text`. A schema that differs from `text` has its own writer.
    known: Vec<(Arc<KnownSchema>, Option<Writer>)>,
}

impl Written {
    pub(crate) fn new(connect: &SchemaRef, settings: &Settings) -> Result<Self> {
        let avro = from_connect::avro_schema(connect, settings)?;
        Ok(Self {
            connect: Some(SchemaRef::clone(connect)),
            text: Arc::new(SchemaText::new(SchemaType::Avro, schema::to_text(&avro))),
            record_name: avro.record_name().map(str::to_owned),
            own: write::compile(connect, &avro, Fit::Own, settings)?,
            known: Vec::new(),
        })
    }

    pub(crate) fn schemaless() -> Self {
        Self {
            connect: None,
            text: Arc::new(SchemaText::new(SchemaType::Avro, anything::TEXT)),
            record_name: Some(anything::NAME.to_owned()),
            own: Writer::schemaless(),
            known: Vec::new(),
        }
    }

    /// Returns the writer for the schema that the registry returned for [`Self::text`].
    pub(crate) fn writer(&mut self, known: &Arc<KnownSchema>, settings: &Settings) -> Result<&Writer> {
        let place = self.known.iter().position(|(other, _)| Arc::ptr_eq(other, known));
        let place = match place {
            Some(place) => place,
            None => self.learn(known, settings)?,
        };
        Ok(self.known[place].1.as_ref().unwrap_or(&self.own))
    }

    fn learn(&mut self, known: &Arc<KnownSchema>, settings: &Settings) -> Result<usize> {
        let writer = match &self.connect {
            Some(connect) if known.schema.text != self.text.text => Some(write::compile(
                connect,
                &schema::from_known(known)?,
                Fit::Other,
                settings,
            )?),
            _ => None,
        };
        if self.known.len() >= MAX_REGISTERED_SCHEMAS {
            self.known.clear();
        }
        self.known.push((Arc::clone(known), writer));
        Ok(self.known.len() - 1)
    }
}

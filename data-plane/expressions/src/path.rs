//! Paths into a record whose names are all known from the configuration, such as `value.after.total`.

use std::sync::Arc;

use towpath_connect::{ConnectRecord, SchemaRef, Value};

use crate::context::Context;
use crate::fault::Problem;
use crate::val::{Stored, header};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Key,
    Value,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Root {
    Side(Side),
    Header(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Path {
    pub(crate) root: Root,
    pub(crate) names: Vec<Arc<str>>,
}

/// The record that expressions read.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) record: &'a ConnectRecord,
    /// The record's value, or one to evaluate in its place.
    pub(crate) value: &'a Value,
    pub(crate) offset: Option<i64>,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    pub(crate) fn schema(self, record: &ConnectRecord) -> Option<&SchemaRef> {
        match self {
            Self::Key => record.key_schema.as_ref(),
            Self::Value => record.value_schema.as_ref(),
        }
    }
}

impl<'a> Input<'a> {
    pub(crate) fn new(record: &'a ConnectRecord, offset: Option<i64>) -> Self {
        Self {
            record,
            value: &record.value,
            offset,
        }
    }

    /// Returns a field of the value.
    #[inline]
    pub(crate) fn field(self, name: &str, context: &Context<'_>) -> Option<&'a Value> {
        Some(self.side(Side::Value).child(name, context).ok()?.value)
    }

    pub(crate) fn side(self, side: Side) -> Stored<'a> {
        Stored {
            value: if side == Side::Key {
                &self.record.key
            } else {
                self.value
            },
            schema: side.schema(self.record),
        }
    }
}

impl Path {
    pub(crate) fn side(&self) -> Option<Side> {
        match self.root {
            Root::Side(side) => Some(side),
            Root::Header(_) => None,
        }
    }

    pub(crate) fn last_name(&self) -> &str {
        match (self.names.last(), &self.root) {
            (Some(name), _) | (None, Root::Header(name)) => name,
            (None, Root::Side(side)) => side.name(),
        }
    }

    /// Whether the path leads to, into or through this field of the value.
    pub(crate) fn includes_field(&self, field: &str) -> bool {
        self.side() == Some(Side::Value) && self.names.first().is_none_or(|name| **name == *field)
    }

    /// Follows the path. An error has the name that could not be followed.
    #[inline]
    pub(crate) fn resolve<'a>(
        &self,
        input: Input<'a>,
        context: &Context<'_>,
    ) -> Result<Stored<'a>, (Problem, &str)> {
        let mut stored = match &self.root {
            Root::Side(side) => input.side(*side),
            Root::Header(name) => {
                header(&input.record.headers, name).ok_or((Problem::MissingKey, &**name))?
            }
        };
        for name in &self.names {
            stored = stored
                .child(name, context)
                .map_err(|problem| (problem, &**name))?;
        }
        Ok(stored)
    }
}

/// Returns the schema at the end of a path of fields and map keys.
pub(crate) fn schema_at<'s>(schema: &'s SchemaRef, names: &[Arc<str>]) -> Option<&'s SchemaRef> {
    names
        .iter()
        .try_fold(schema, |schema, name| match schema.key_schema() {
            Some(_) => schema.value_schema(),
            None => schema.field(name).map(|field| &field.schema),
        })
}

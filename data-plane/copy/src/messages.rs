//! The messages of `proto/towpath/copy/v1`.

use std::fmt;

pub use self::generated::*;

mod generated {
    include!(concat!(env!("OUT_DIR"), "/towpath.copy.v1.rs"));
}

impl Name {
    pub fn new(schema: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            schema: schema.into(),
            name: name.into(),
        }
    }
}

/// Writes the name without quotes, so it is for messages and not for SQL.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.schema.is_empty() {
            write!(f, "{}.", self.schema)?;
        }
        f.write_str(&self.name)
    }
}

impl Problem {
    pub fn new(reason: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            fix: fix.into(),
        }
    }
}

impl From<entry::Kind> for Entry {
    fn from(kind: entry::Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl Table {
    pub fn column(&self, id: u32) -> Option<&Column> {
        self.columns.iter().find(|column| column.id == id)
    }

    /// The columns whose values are in the stream.
    pub fn streamed_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.expression.is_empty())
    }

    /// The layout of a load's rows.
    pub fn layout(&self) -> Layout {
        Layout {
            table: self.id,
            generation: self.generation,
            columns: self.streamed_columns().map(|column| column.id).collect(),
        }
    }
}

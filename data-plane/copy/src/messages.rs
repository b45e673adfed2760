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

    /// Whether the target keeps the table's deleted rows.
    pub fn keeps_history(&self) -> bool {
        self.target_layout
            .as_ref()
            .is_some_and(|layout| layout.keeps_history)
    }

    /// The parts of the target's layout that only a reload can change.
    pub fn fixed_layout(&self) -> TargetLayout {
        TargetLayout {
            keeps_history: false,
            ..self.target_layout.clone().unwrap_or_default()
        }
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

impl ForeignKey {
    /// Creates a key from its columns' IDs, each with the name of the parent's column.
    pub fn new(parent: Option<Name>, mut pairs: Vec<(u32, String)>) -> Self {
        let mut key = Self {
            parent,
            ..Self::default()
        };
        if pairs.len() == 1 {
            (key.column, key.parent_column) = pairs.remove(0);
        }
        (key.columns, key.parent_columns) = pairs.into_iter().unzip();
        key
    }

    /// The inverse of [`Self::new`].
    pub fn pairs(&self) -> impl Iterator<Item = (u32, &str)> {
        let single = self
            .columns
            .is_empty()
            .then_some((&self.column, &self.parent_column));
        let pairs = single
            .into_iter()
            .chain(self.columns.iter().zip(&self.parent_columns));
        pairs.map(|(column, parent_column)| (*column, parent_column.as_str()))
    }
}

impl Join {
    /// The join columns, each as the previous table's column and the joined table's.
    pub fn column_pairs(&self) -> impl Iterator<Item = (u32, u32)> {
        let others = self.pairs.iter().map(|pair| (pair.outer_column, pair.column));
        std::iter::once((self.outer_column, self.column)).chain(others)
    }

    /// The columns by which the joined table's rows are looked up: the join columns, and then those with constants.
    pub fn lookup_columns(&self) -> impl Iterator<Item = u32> {
        let constants = self.constants.iter().map(|constant| constant.column);
        self.column_pairs().map(|(_, own)| own).chain(constants)
    }
}

/// Why a [`Prune`] causes a reload, or makes a load start over.
pub(crate) const PARTITION_REMOVED: &str =
    "a partition that may have had rows was dropped, detached or truncated";

//! Tables as the server has them: with canonical types, collations, indexes and foreign keys, and with IDs that survive
//! renames. A statement's result is a prediction, which the caller confirms with `SHOW CREATE TABLE`.
//!
//! These types are stored in source offsets, so their field names must not change.

mod edit;
mod steps;
mod types;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use towpath_cdc::TableId;
use towpath_cdc::hidden::Mark;

pub use self::edit::{Edit, Edited};
pub use self::steps::{Step, steps};
pub use self::types::{ColumnType, max_character_bytes};
pub use crate::unlogged::is_same_name;

/// What the result of a statement depends on, apart from its session.
#[derive(Clone, Debug, Default)]
pub struct Server {
    pub is_mariadb: bool,
    /// The server version as a number, such as 80402.
    pub version: u32,
    pub collation: String,
    pub engine: String,
    /// The default collation of each character set.
    pub default_collations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub columns: Vec<Column>,
    /// The indexes, sorted by kind and name. Indexes on expressions are omitted.
    pub indexes: Vec<Index>,
    /// The foreign keys, sorted by name.
    pub foreign_keys: Vec<ForeignKey>,
    /// The default collation for new columns.
    pub collation: String,
    /// The storage engine, in lower case.
    pub engine: String,
    /// The last ID of a column or a foreign key.
    pub last_id: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Column {
    pub id: u32,
    pub name: String,
    pub r#type: ColumnType,
    pub is_nullable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_auto_incremented: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_invisible: bool,
    /// The columns from which a generated column is computed.
    #[serde(skip_serializing_if = "is_default")]
    pub inputs: Vec<String>,
    /// The text of the value that existing rows got when the column was added.
    #[serde(skip_serializing_if = "is_default")]
    pub fill: Option<String>,
    /// The caller's digest of the rule that hides the column, or 0. Like the ID, it follows the column.
    #[serde(skip_serializing_if = "is_default")]
    pub hidden_by: u64,
    /// Set if the column has hidden values. It follows the column too.
    #[serde(skip_serializing_if = "is_default")]
    pub mark: Option<Mark>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub name: String,
    pub kind: IndexKind,
    pub parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IndexKind {
    Primary,
    Unique,
    Plain,
    Fulltext,
    Spatial,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub column: String,
    /// The length of the indexed prefix, or 0 for the whole value.
    pub prefix: u32,
    pub is_descending: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub id: u32,
    pub name: String,
    pub columns: Vec<String>,
    pub parent: TableId,
    pub parent_columns: Vec<String>,
    pub on_delete: Option<Reaction>,
    pub on_update: Option<Reaction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reaction {
    Cascade,
    SetNull,
}

impl Shape {
    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns
            .iter()
            .position(|column| is_same_name(&column.name, name))
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.get(self.position(name)?)
    }

    /// The foreign keys that change rows.
    pub fn cascading_keys(&self) -> impl Iterator<Item = &ForeignKey> {
        self.foreign_keys
            .iter()
            .filter(|key| key.on_delete.or(key.on_update).is_some())
    }

    pub fn next_id(&mut self) -> u32 {
        self.last_id += 1;
        self.last_id
    }

    /// Follows a rename of the table, which also renames the foreign keys that the server has named.
    pub fn rename(&mut self, from: &str, to: &str) {
        for key in &mut self.foreign_keys {
            if let Some(number) = key.name.strip_prefix(&key_prefix(from)) {
                key.name = key_prefix(to) + number;
            }
        }
    }
}

impl Server {
    /// The full name of the collation that a declaration selects.
    fn resolve(&self, charset: Option<&str>, collation: Option<&str>, inherited: &str) -> String {
        let charset = charset.map(str::to_ascii_lowercase);
        let default = charset.and_then(|name| {
            // Try both `utf8` and `utf8mb3`, because a server lists only one of the two names.
            let alias = if name == "utf8" {
                "utf8mb3"
            } else {
                name.trim_end_matches("mb3")
            };
            self.default_collations
                .get(&name)
                .or_else(|| self.default_collations.get(alias))
        });
        let default = default.map_or(inherited, String::as_str);
        let name = match collation.map(str::to_ascii_lowercase) {
            Some(name) if name.starts_with("uca") => format!("{}_{name}", charset_of(default)),
            Some(name) if name != "default" => name,
            _ => default.to_owned(),
        };
        name.replace("utf8_", "utf8mb3_")
    }
}

/// The character set of a collation.
pub fn charset_of(collation: &str) -> &str {
    collation.split('_').next().unwrap_or_default()
}

fn key_prefix(table: &str) -> String {
    format!("{table}_ibfk_")
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

//! Describes the table that stores a copy's rows, and derives its DDL. Descriptions are part of the stored state.
//!
//! A storage and its columns keep their first names, so that users' materialized views survive renames. A keyless
//! table is ordered by `_row`, a unique number, which keeps its parts from overlapping while it is only appended to.

pub(crate) mod digests;
pub(crate) mod history;
pub(crate) mod positions;
pub(crate) mod scales;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::{Value, json};
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_copy::messages::{Column, Table};
use uuid::Uuid;

use self::digests::{key_digest, reference_digest, row_digest};
use self::positions::Layout;
use self::scales::Digits;
use crate::client::Client;
use crate::names::{unused_name, view_name};
use crate::sql::{list, literal};
use crate::types::column_type;
use crate::values::ColumnType;

/// The start of a storage's name until it is published. Its [`Storage::serial`] follows.
pub(crate) const LOAD_PREFIX: &str = "_load_";
pub(crate) const STORAGE_COMMENT: &str = "Written by Towpath";
/// The table settings that make the server sync its writes. By default it syncs nothing, so a power cut could keep the
/// position and lose rows.
/// With synced merges, the server need not keep their inputs for minutes.
pub(crate) const DURABILITY: &str = "fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1, old_parts_lifetime = 10";
/// The size of a granule, the least that a lookup reads. With the default of 10 MiB, a few updates that omit a large
/// value would read a whole table.
const GRANULE_BYTES: usize = 512 << 10;
/// The JSON field around a storage with a layout. Older releases cannot read it, and so cannot write misplaced rows.
const WITH_LAYOUT: &str = "with_layout";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) struct Storage {
    /// The table's current name.
    pub(crate) table: String,
    /// The name that the table gets at the commit, if it is being published.
    #[serde(skip)]
    pub(crate) destination: Option<String>,
    pub(crate) view: String,
    pub(crate) uuid: String,
    /// The version at the table's creation. A row with a lower one is a late write to an earlier table of this name.
    pub(crate) serial: u64,
    /// The fields, in the order of a row's cells.
    pub(crate) fields: Vec<Field>,
    /// The IDs of the key's columns.
    pub(crate) key: Vec<u32>,
    /// The columns that the source has dropped. Inspections drop them, once the view no longer selects them.
    pub(crate) dropped: Vec<String>,
    /// Whether the table has rows or tombstones. Only an outside change can then empty it.
    pub(crate) has_rows: bool,
    /// Whether a change has not found its row, so that the table must be reloaded.
    pub(crate) lacks_rows: bool,
    /// The materialized views that existed when this table replaced another, and so have not seen its first rows.
    pub(crate) missed_by: Vec<Dependent>,
    #[serde(default)]
    pub(crate) layout: Layout,
    /// What the user had added to the replaced table and this one lacks, each with the reason.
    #[serde(default)]
    pub(crate) lost_additions: Vec<String>,
    /// Why the reload that created this table could not tell which rows it had lost, if the table keeps a history.
    #[serde(default)]
    pub(crate) history_gap: Option<String>,
}

impl Serialize for Storage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let plain = Self::serialize(self, serde_json::value::Serializer).map_err(ser::Error::custom)?;
        if self.layout == Layout::default() {
            return plain.serialize(serializer);
        }
        json!({ WITH_LAYOUT: plain }).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Storage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut value = Value::deserialize(deserializer)?;
        let wrapped = value.get_mut(WITH_LAYOUT).map(Value::take);
        Self::deserialize(wrapped.unwrap_or(value)).map_err(de::Error::custom)
    }
}

/// A user's materialized view on a storage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Dependent {
    pub(crate) name: String,
    /// The view's UUID, which changes when it is recreated. `None` if the sink's user may not see the view.
    pub(crate) uuid: Option<String>,
}

/// A column of a storage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    pub(crate) id: u32,
    pub(crate) name: String,
    /// The column's name in the view.
    pub(crate) alias: String,
    pub(crate) data_type: ColumnType,
    /// What the stored values need, if the view can show fewer places than the type has, and they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) digits: Option<Digits>,
}

impl Field {
    pub(crate) fn new(column: &Column, name: String) -> Self {
        let data_type = column_type(column);
        Self {
            id: column.id,
            name,
            alias: column.name.clone(),
            data_type,
            digits: Digits::from_value(data_type.scalar, column.fill.as_deref().unwrap_or_default()),
        }
    }

    pub(crate) fn quoted(&self) -> String {
        quote_identifier(&self.name)
    }

    pub(crate) fn declaration(&self) -> String {
        format!("{} {}", self.quoted(), self.data_type)
    }
}

impl Storage {
    /// Describes an empty table. Its columns keep the names that they have in the storage that it will replace.
    pub(crate) fn new(definition: &Table, serial: u64, replaced: Option<&Self>) -> Self {
        let earlier = replaced.map_or(&[][..], |storage| &storage.fields);
        let mut fields = Vec::<Field>::new();
        for column in &definition.columns {
            let is_taken = |name: &str| earlier.iter().chain(&fields).any(|field| field.name == name);
            let name = match earlier.iter().find(|field| field.alias == column.name) {
                Some(field) => field.name.clone(),
                None => unused_name(&column.name, is_taken),
            };
            fields.push(Field::new(column, name));
        }

        Self {
            table: format!("{LOAD_PREFIX}{serial}"),
            destination: None,
            view: view_name(definition).to_owned(),
            uuid: Uuid::new_v4().to_string(),
            serial,
            fields,
            key: definition.key.clone(),
            dropped: Vec::new(),
            has_rows: false,
            lacks_rows: false,
            missed_by: Vec::new(),
            layout: Layout::from_definition(definition),
            lost_additions: Vec::new(),
            history_gap: None,
        }
    }

    /// The table's name after the commit.
    pub(crate) fn final_name(&self) -> &str {
        self.destination.as_ref().unwrap_or(&self.table)
    }

    pub(crate) fn field(&self, id: u32) -> Option<&Field> {
        self.fields.iter().find(|field| field.id == id)
    }

    pub(crate) fn fields_of(&self, ids: &[u32]) -> Vec<&Field> {
        ids.iter().filter_map(|id| self.field(*id)).collect()
    }

    /// Returns the text after `FROM` that selects the current rows. More conditions can follow with `AND`.
    pub(crate) fn current_rows(&self, client: &Client) -> String {
        // Hide the comparison from the planner. On 26.7 it otherwise has no row estimates for some views, and can order
        // their joins as cross joins.
        format!(
            "{} AS _towpath FINAL WHERE identity(_towpath._version >= {})",
            client.table(&self.table),
            self.serial
        )
    }

    /// Like [`Self::current_rows`], without the rows that have expired and that the server has yet to remove.
    pub(crate) fn visible_rows(&self, client: &Client) -> String {
        let rows = self.current_rows(client);
        match self.unexpired("_towpath") {
            Some(condition) => format!("{rows} AND {condition}"),
            None => rows,
        }
    }

    /// Returns the definitions of the indexes for lookups and the view, by name.
    pub(crate) fn indexes(&self, definition: &Table) -> BTreeMap<String, String> {
        let references = definition
            .references
            .iter()
            .map(|reference| reference_digest(self, reference));
        let digests = references.chain(self.key.is_empty().then(|| row_digest(self)));
        let digests = digests.chain(self.needs_key_index().then(|| key_digest(self)));
        let index = |digest: String| {
            (
                index_name(&digest),
                format!("{digest} TYPE bloom_filter(0.001) GRANULARITY 1"),
            )
        };
        let mut indexes: BTreeMap<_, _> = digests.map(index).chain(self.cast_indexes()).collect();

        // Many keys together defeat a Bloom filter, but not this index if they are recent and ascending.
        if let Some(first) = self
            .fields_of(&self.key)
            .first()
            .filter(|_| self.needs_key_index())
        {
            indexes.insert(
                "_towpath_key".to_owned(),
                format!("{} TYPE minmax GRANULARITY 1", first.quoted()),
            );
        }
        indexes
    }

    pub(crate) fn create_table_sql(&self, client: &Client, definition: &Table) -> String {
        let mut elements: Vec<_> = self.fields.iter().map(Field::declaration).collect();
        if self.key.is_empty() {
            elements.push("_row UInt64 CODEC(Delta, LZ4)".to_owned());
        }
        elements.push("_version UInt64, _deleted UInt8".to_owned());
        elements.extend(
            self.indexes(definition)
                .iter()
                .map(|(name, index)| format!("INDEX {name} {index}")),
        );

        format!(
            "CREATE TABLE {} UUID {} ({}) ENGINE ReplacingMergeTree(_version, _deleted) {} \
             SETTINGS {DURABILITY}, index_granularity_bytes = {GRANULE_BYTES}, allow_nullable_key = 1 COMMENT {}",
            client.table(&self.table),
            literal(&self.uuid),
            list(elements),
            self.layout_sql(),
            literal(STORAGE_COMMENT)
        )
    }

    /// Returns the SQL that creates the view. With `DEFINER`, readers need no privileges on the storage.
    pub(crate) fn create_view_sql(&self, client: &Client) -> String {
        format!(
            "CREATE OR REPLACE VIEW {} DEFINER = CURRENT_USER SQL SECURITY DEFINER AS (SELECT {} FROM {}) COMMENT {}",
            client.view(&self.view),
            self.shown_columns(),
            self.visible_rows(client),
            literal(&self.view_comment(client))
        )
    }

    /// Returns the view's select list, for [`Self::visible_rows`].
    pub(crate) fn shown_columns(&self) -> String {
        list(self.fields.iter().map(|field| {
            let value = self.show(
                field,
                format!("_towpath.{}", field.quoted()),
                field.data_type.is_nullable,
            );
            format!("{value} AS {}", quote_identifier(&field.alias))
        }))
    }

    /// Returns the view's comment. It changes with the view's casts, so that an inspection replaces outdated ones.
    pub(crate) fn view_comment(&self, client: &Client) -> String {
        let comment = view_comment_prefix(client) + &quote_identifier(&self.table);
        if self
            .fields
            .iter()
            .all(|field| self.shown_type(field) == field.data_type.scalar)
        {
            return comment;
        }
        format!(
            "{comment} ({:08x})",
            crc32fast::hash(self.shown_columns().as_bytes())
        )
    }

    pub(crate) fn has_same_view(&self, other: &Self) -> bool {
        self.uuid == other.uuid && self.view == other.view && self.fields == other.fields
    }
}

/// Names one of the sink's indexes. The name changes with the expression.
pub(crate) fn index_name(expression: &str) -> String {
    format!("_towpath_{:08x}", crc32fast::hash(expression.as_bytes()))
}

/// The start of the comment that identifies this sink's views.
pub(crate) fn view_comment_prefix(client: &Client) -> String {
    format!(
        "{STORAGE_COMMENT} to {}.",
        quote_identifier(&client.storage_database)
    )
}

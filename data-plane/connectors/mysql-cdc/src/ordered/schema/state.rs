//! What the offset remembers of each table. It is stored as JSON, compressed with zstd and encoded in Base64.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use towpath_cdc::TableId;
use towpath_copy::conditions::Mark;
use towpath_mysql_ddl::shape::{Column, Shape};
use tracing::info;

use super::Reload;
use super::definition::View;

/// How many dropped tables are remembered for a sink that has missed the catalog that dropped them. Such a sink keeps
/// its copies of tables that were dropped earlier.
const MAX_DROPPED: usize = 256;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The copied tables, their ancestors and their shadow tables, by `Scope::key`.
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub(super) entries: BTreeMap<TableId, Entry>,
    /// The default collations of the copied tables' databases.
    pub(super) collations: BTreeMap<String, String>,
    /// Whether any run has listed the server's tables.
    pub(super) is_complete: bool,
    /// The last generation or refresh. It counts up from the run's number, which is a time in microseconds.
    pub(super) token: u64,
    /// The number of table drops so far. It salts table IDs, so that a recreated table gets a new ID, and gets that
    /// same ID again in a replay.
    pub(super) drop_count: u64,
    pub(super) dropped: VecDeque<u64>,
    /// The dropped tables whose copies still wait for a new table with the same name, each with the time of the first
    /// check after the drop.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) deferred_drops: BTreeMap<u64, Option<i64>>,
    /// The names and columns of the copied tables without hidden data that were last dropped.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) departed: VecDeque<(TableId, Vec<String>)>,
    /// A digest of the column filters and masks.
    pub(super) column_rules: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    pub(super) name: TableId,
    /// The table's ID, or 0 unless the table is copied.
    pub(super) id: u64,
    /// The table's generation, or 0 until the next catalog assigns a new one. The same holds for `refresh`.
    pub(super) generation: u64,
    pub(super) refresh: u64,
    /// The table's shape. It has no columns if there is no such table.
    pub(super) shape: Shape,
    /// The key in the last catalog.
    pub(super) key: Vec<u32>,
    pub(super) flaw: Option<Flaw>,
    /// Whether `shape` is outdated, so that rows cannot be read.
    pub(super) is_unknown: bool,
    /// Whether the table needs a survey.
    pub(super) is_unconfirmed: bool,
    /// Whether an ancestor's definition is unknown, so that cascades into this table are missed.
    pub(super) is_blocked: bool,
    pub(super) is_stale: bool,
    pub(super) is_withheld: bool,
    /// Whether the name is that of a view or a sequence.
    pub(super) is_other_object: bool,
    /// Whether statements with the table's name may be about a temporary table.
    pub(super) is_ambiguous: bool,
    /// Set while the table's name is free and waiting for its shadow table. Holds the time at which a survey first saw
    /// the name free, or 0 until then.
    pub(super) vacated_at: Option<i64>,
    /// The table's row condition. It is stored so that it still filters the rows after a rename.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) condition: Option<Mark>,
    /// The columns that the row condition tests, or tested before a rename.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) tested: Vec<String>,
    /// The excluded table whose rows this one can have, until its columns are marked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) excluded_as: Option<TableId>,
    /// Whether rows are skipped because a row condition or a column rule is no longer configured under the table's
    /// name. The rule may have moved to a new name that appears later in the binlog.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_muted: bool,
    #[serde(skip)]
    pub(super) view: Option<Arc<View>>,
}

/// Why a survey has no usable definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Flaw {
    Denied,
    Vanished,
    /// The reason, as text that follows the word "it" in a message.
    Unsupported(String),
}

impl State {
    pub(super) fn encode(&self) -> String {
        let json = serde_json::to_vec(self).expect("the state has only strings and integers as keys");
        STANDARD_NO_PAD.encode(zstd::bulk::compress(&json, 0).expect("compression into memory succeeds"))
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        let compressed = STANDARD_NO_PAD.decode(text).ok()?;
        serde_json::from_slice(&zstd::decode_all(compressed.as_slice()).ok()?).ok()
    }

    pub(super) fn note_dropped(&mut self, id: u64) {
        if id != 0 {
            self.drop_count += 1;
            self.dropped.push_front(id);
        }
    }

    pub(super) fn trim_dropped(&mut self) {
        self.dropped.truncate(MAX_DROPPED);
    }
}

impl Entry {
    pub(super) fn absent(name: TableId) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    pub(super) fn unknown(name: TableId) -> Self {
        Self {
            is_unknown: true,
            is_unconfirmed: true,
            ..Self::absent(name)
        }
    }

    pub(super) fn has_columns(&self) -> bool {
        !self.shape.columns.is_empty()
    }

    /// Whether the table exists, and has this shape.
    pub(super) fn is_known(&self) -> bool {
        self.has_columns() && !self.is_unknown && self.vacated_at.is_none()
    }

    pub(super) fn is_pending(&self) -> bool {
        self.is_unknown && self.flaw.is_none() || self.vacated_at.is_some()
    }

    pub(super) fn reload(&mut self, how: Reload, reason: &str) {
        if self.id != 0 && self.generation != 0 {
            info!(table = %self.name, reason, "the table needs a reload");
        }
        match how {
            Reload::Refresh => self.refresh = 0,
            Reload::Generation => self.generation = 0,
        }
        self.is_stale = false;
    }

    /// Replaces the shape with one whose columns can be matched to the old columns only by name. Returns the old shape.
    pub(super) fn replace_shape(&mut self, mut new: Shape) -> Shape {
        let mut old = std::mem::take(&mut self.shape);
        // If a hidden column is gone, hide all new columns, because it may have been renamed to any of them.
        let gone = old
            .columns
            .iter()
            .filter(|column| new.column(&column.name).is_none());
        let suspected = gone
            .filter(|column| is_hidden(column))
            .max_by_key(|column| column.mark.as_ref().map(|mark| mark.hiding))
            .cloned();

        for column in &mut new.columns {
            let before = old.column(&column.name).cloned();
            if let Some(source) = before.as_ref().or(suspected.as_ref()) {
                inherit(column, source);
            }
            column.id = before.as_ref().map_or_else(|| old.next_id(), |before| before.id);
            if let Some(before) = before {
                column.fill = before.fill.filter(|_| before.r#type.widens_to(&column.r#type));
            }
        }

        for key in &mut new.foreign_keys {
            let before = old
                .foreign_keys
                .iter()
                .find(|before| before.name == key.name && before.columns == key.columns);
            key.id = before.map(|before| before.id).unwrap_or_else(|| old.next_id());
        }

        self.shape = Shape {
            last_id: old.last_id,
            ..new
        };
        self.is_unknown = false;
        self.is_other_object = false;
        self.flaw = None;
        self.vacated_at = None;
        self.view = None;
        old
    }
}

fn to_pairs<S: Serializer>(entries: &BTreeMap<TableId, Entry>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(entries)
}

fn from_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<TableId, Entry>, D::Error> {
    Vec::<(TableId, Entry)>::deserialize(deserializer).map(BTreeMap::from_iter)
}

pub(super) fn is_hidden(column: &Column) -> bool {
    column.hidden_by != 0 || column.mark.is_some()
}

/// Hides a column that can have the values of `source`, unless it is hidden already.
pub(super) fn inherit(column: &mut Column, source: &Column) {
    if !is_hidden(column) {
        column.hidden_by = source.hidden_by;
        column.mark.clone_from(&source.mark);
    }
}

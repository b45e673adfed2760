//! The columns by which a table is read in ranges, and the statements that read it.

use towpath_cdc::modes::{from_hex, hex};
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::TextRow;

use super::captured::Captured;
use super::live_table::LiveTable;
use crate::server::sql::{quoted, range_condition};

/// Starts the text of a key value that is stored in hexadecimal, because it is not UTF-8.
const BINARY: char = '\0';

pub(crate) struct RangeKey {
    /// The columns' indexes in a row.
    pub(crate) indexes: Vec<usize>,
    /// The names, types and collations of the columns. Stored keys are valid only while these stay the same.
    pub(crate) signature: String,
    /// The quoted names.
    names: Vec<String>,
    /// The quoted names of the columns whose ranges can miss rows with control characters.
    /// See [`LiveColumn::has_padded_index`](super::live_table::LiveColumn::has_padded_index).
    pub(crate) padded: Vec<String>,
}

impl RangeKey {
    /// Creates a key from the columns at `indexes`. It ends before the first column that compares differently than it
    /// sorts, such as a `SET`.
    pub(crate) fn new(mut indexes: Vec<usize>, captured: &Captured, live: &LiveTable) -> Option<Self> {
        let usable = indexes
            .iter()
            .take_while(|&&index| captured.converters[index].can_be_range_key());
        indexes.truncate(usable.count());

        let mut signature = String::new();
        let mut names = Vec::new();
        let mut padded = Vec::new();
        for &index in &indexes {
            let name = &captured.table.columns[index].name;
            let column = live.columns.get(name)?;
            signature.extend([name, ":", column.kind.trim_end(), ";"]);
            padded.extend(column.has_padded_index().then(|| quote_identifier(name)));
            names.push(quote_identifier(name));
        }

        (!indexes.is_empty()).then_some(Self {
            indexes,
            signature,
            names,
            padded,
        })
    }

    /// The whole primary key, if it can be used.
    pub(crate) fn primary(captured: &Captured, live: &LiveTable) -> Option<Self> {
        let index = |name: &String| {
            captured
                .table
                .columns
                .iter()
                .position(|column| column.name == *name)
        };
        let indexes = live.primary_key.iter().map(index).collect::<Option<_>>()?;
        Self::new(indexes, captured, live).filter(|key| key.indexes.len() == live.primary_key.len())
    }

    /// The key of a row that has all columns.
    pub(crate) fn of(&self, row: &TextRow) -> Option<Vec<String>> {
        self.indexes
            .iter()
            .map(|&index| row.cells().nth(index)?.map(to_text))
            .collect()
    }

    /// The key in a row that has only the key's columns.
    pub(crate) fn from_cells(row: &TextRow) -> Option<Vec<String>> {
        row.cells().map(|cell| cell.map(to_text)).collect()
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn list(&self) -> String {
        self.names.join(", ")
    }

    /// The condition for the keys after `after`, up to and including `through`. A bound can be a prefix of the key.
    pub(crate) fn between(
        &self,
        captured: &Captured,
        after: Option<&[String]>,
        through: Option<&[String]>,
    ) -> Result<String> {
        let [after, through] = [after, through].map(|bound| {
            let bound = bound.unwrap_or_default();
            bound.get(..self.names.len()).unwrap_or(bound)
        });

        let compare = |part: usize, operator: &str, text: &String| {
            captured.converters[self.indexes[part]].key_condition(
                &self.names[part],
                operator,
                &from_text(text)?,
            )
        };

        range_condition(after, through, compare).map_err(|part| {
            ConnectorError::config(format!(
                "the stored position in the table {} is not a value of the column {}; correct or remove it with \
                 `kcctl patch offsets`",
                captured.table.id, self.names[part]
            ))
        })
    }
}

/// Returns the start of a statement that reads a table. It names each column, so that invisible columns are included.
pub(crate) fn select_all_sql(captured: &Captured, key: Option<&RangeKey>) -> String {
    let table = &captured.table;
    let used = captured.layout.used_columns();
    // Select NULL in place of an excluded column, because the user may have no right to read it.
    let column = |index: usize| {
        if used[index] || key.is_some_and(|key| key.indexes.contains(&index)) {
            captured.converters[index].select(&quote_identifier(&table.columns[index].name))
        } else {
            "NULL".to_owned()
        }
    };
    let columns: Vec<_> = (0..table.columns.len()).map(column).collect();
    format!("SELECT {} FROM {}", columns.join(", "), quoted(&table.id))
}

pub(crate) fn to_text(cell: &[u8]) -> String {
    match str::from_utf8(cell) {
        Ok(text) if !text.starts_with(BINARY) => text.to_owned(),
        _ => format!("{BINARY}{}", hex(cell)),
    }
}

pub(crate) fn from_text(text: &str) -> Option<Vec<u8>> {
    text.strip_prefix(BINARY)
        .map_or_else(|| Some(text.into()), from_hex)
}

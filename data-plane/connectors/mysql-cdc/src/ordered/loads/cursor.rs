//! The position of a resumable load in its table's primary key.
//!
//! A load ends at the largest key that its first scan saw, so it finishes even if the table keeps growing. The sink gets
//! the later rows from the stream.

use bytes::Bytes;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::connector::readers::unreadable;
use towpath_copy::messages::Problem;
use towpath_mysql_types::TextCodec;
use towpath_mysql_wire::Connection;

use crate::ordered::schema::Definition;
use crate::server::sql::{quoted, range_condition};

/// About how many rows a query with a row condition examines. The limit lets a scan pause even if no row matches.
const RANGE_ROWS: u32 = 20_000;

#[derive(Clone)]
pub(super) struct Cursor {
    columns: Vec<KeyColumn>,
    /// Identifies the key's sort order. It is needed because a new collation, unlike other changes to that order, does
    /// not reload the table.
    signature: String,
    /// The cells of the key at which the load ends. Empty until that is known.
    maximum: Vec<u8>,
    /// The cells of the last key that was read. Empty at the start.
    after: Vec<u8>,
}

#[derive(Clone)]
struct KeyColumn {
    /// The index of the column's cell in a row.
    position: usize,
    quoted_name: String,
    codec: TextCodec,
}

impl Cursor {
    /// Returns the start of the table, or `None` unless the server can read exact ranges from the primary index.
    pub(super) fn new(definition: &Definition) -> Option<Self> {
        let table = &definition.table;
        let primary = table.indexes.iter().find(|index| index.is_primary)?;

        let mut columns = Vec::new();
        let mut signature = String::new();
        for part in &primary.parts {
            let position = table.columns.iter().position(|column| column.id == part.column)?;
            let column = &table.columns[position];
            let codec = definition.unmasked_codec(position)?;
            if part.prefix_length != 0 || part.is_descending || !codec.can_be_range_key() {
                return None;
            }

            let collation = column.collation.as_ref().map_or("", |collation| &collation.name);
            // Reject a `CHAR` key with a no-pad collation, because MariaDB indexes the value with its padding but
            // compares it without.
            if collation.contains("_nopad_") && column.r#type.as_ref()?.name.as_ref()?.name == "char" {
                return None;
            }
            signature.extend([collation, ";"]);
            columns.push(KeyColumn {
                position,
                quoted_name: quote_identifier(&column.name),
                codec: codec.clone(),
            });
        }

        definition.is_transactional.then_some(Self {
            columns,
            signature,
            maximum: Vec::new(),
            after: Vec::new(),
        })
    }

    /// Moves to the cursor of a sink's request. Returns `None` if that does not fit the table's key.
    pub(super) fn resume(mut self, encoded: &[u8]) -> Option<Self> {
        if encoded.is_empty() {
            return Some(self);
        }
        let mut parts = Cells::new(encoded).map_while(Cell::value);
        let has_same_order = parts.next()? == self.signature.as_bytes();
        self.maximum = parts.next()?.to_vec();
        self.after = parts.next()?.to_vec();
        (has_same_order && self.rows_through(&self.maximum, "TRUE").is_some()).then_some(self)
    }

    pub(super) fn encode(&self) -> Bytes {
        cells::encode([self.signature.as_bytes(), &self.maximum, &self.after].map(Cell::Value))
    }

    pub(super) fn advance(&mut self, row: &[u8]) {
        copy_key(&self.columns, row, &mut self.after);
    }

    /// Plans the next query. Returns the clauses that follow the table's name, and the cursor after the query's range,
    /// unless the range reaches the end of the table.
    pub(super) async fn next_range(
        &mut self,
        connection: &mut Connection,
        definition: &Definition,
    ) -> Result<(String, Option<Self>), Problem> {
        let malformed = || unreadable("one of its keys is malformed");
        if self.maximum.is_empty() {
            let last = format!(
                "FORCE INDEX (PRIMARY) ORDER BY {} DESC LIMIT 1",
                self.names(" DESC, ")
            );
            self.maximum = self
                .read_key(connection, definition, &last)
                .await?
                .unwrap_or_default();
        }

        let remaining = self.rows_through(&self.maximum, "TRUE").ok_or_else(malformed)?;
        let Some(condition) = definition.condition() else {
            return Ok((remaining, None));
        };

        let boundary = format!("{remaining} LIMIT 1 OFFSET {RANGE_ROWS}");
        let end = self.read_key(connection, definition, &boundary).await?;
        let clauses = self.rows_through(end.as_ref().unwrap_or(&self.maximum), &condition);
        let next = end.map(|after| Self {
            after,
            ..self.clone()
        });
        Ok((clauses.ok_or_else(malformed)?, next))
    }

    /// Reads only the key of the row that `clauses` select, because the row condition may exclude that row.
    async fn read_key(
        &self,
        connection: &mut Connection,
        definition: &Definition,
        clauses: &str,
    ) -> Result<Option<Vec<u8>>, Problem> {
        let sql = format!(
            "SELECT {} FROM {} {clauses}",
            self.names(", "),
            quoted(&definition.name)
        );
        let Some(row) = connection.query(&sql).await.map_err(unreadable)?.pop() else {
            return Ok(None);
        };
        let mut key = Vec::new();
        let mut buffer = Vec::new();
        for (column, cell) in self.columns.iter().zip(row.cells()) {
            let text = column.codec.print_queried(cell.unwrap_or_default(), &mut buffer);
            Cell::Value(text.map_err(unreadable)?).write(&mut key);
        }
        Ok(Some(key))
    }

    /// The clauses that select the unread rows up to the key `end`. Returns `None` if a key is malformed.
    fn rows_through(&self, end: &[u8], condition: &str) -> Option<String> {
        let after: Vec<_> = Cells::new(&self.after).collect();
        let end: Vec<_> = Cells::new(end).collect();
        let compare = |index: usize, operator: &str, cell: &Cell<'_>| {
            let column = self.columns.get(index)?;
            let literal = column.codec.key_literal(cell.value()?)?;
            Some(format!("{} {operator} {literal}", column.quoted_name))
        };
        let range = range_condition(&after, &end, compare).ok()?;
        Some(format!(
            "FORCE INDEX (PRIMARY) WHERE {range} AND {condition} ORDER BY {}",
            self.names(", ")
        ))
    }

    fn names(&self, separator: &str) -> String {
        self.columns
            .iter()
            .map(|column| column.quoted_name.as_str())
            .collect::<Vec<_>>()
            .join(separator)
    }
}

fn copy_key(columns: &[KeyColumn], row: &[u8], key: &mut Vec<u8>) {
    key.clear();
    for cell in columns
        .iter()
        .filter_map(|column| Cells::new(row).nth(column.position))
    {
        cell.write(key);
    }
}

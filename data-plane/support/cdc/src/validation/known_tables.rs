//! The captured tables that the server showed or published at the last check, and their form in an offset. A table that
//! becomes available later can have rows that neither the snapshot nor the stream has delivered.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use md5::{Digest, Md5};

use crate::TableId;

/// A captured table that the server shows or publishes.
#[derive(Debug)]
pub struct Available {
    pub table: TableId,
    /// A text that stays the same while the same rows of the same table are available.
    pub identity: String,
    pub entry: Option<PublicationEntry>,
}

/// The catalog row that adds a table to a PostgreSQL publication.
#[derive(Debug)]
pub struct PublicationEntry {
    /// Changes if the table is removed and added again, but also if only its column list changes.
    pub oid: u32,
    /// Empty without a column list.
    pub columns: String,
    /// False if the transaction that added the entry cannot have removed its predecessor.
    pub may_be_replacement: bool,
}

/// The known tables. Maps the digest of each table's identity to its publication entry's OID and the digest of the
/// entry's columns. Both are empty for a table without an entry.
#[derive(Debug)]
pub(super) struct KnownTables(BTreeMap<String, [String; 2]>);

impl Available {
    fn version(&self) -> [String; 2] {
        let version = self
            .entry
            .as_ref()
            .map(|entry| [format!("{:x}", entry.oid), digest(&entry.columns)]);
        version.unwrap_or_default()
    }
}

impl KnownTables {
    pub(super) fn new(tables: &[Available]) -> Self {
        Self(
            tables
                .iter()
                .map(|table| (digest(&table.identity), table.version()))
                .collect(),
        )
    }

    pub(super) fn decode(text: &str) -> Self {
        let entry = |text: &str| {
            let mut parts = text.split(':');
            let mut next = || parts.next().unwrap_or_default().to_owned();
            (next(), [next(), next()])
        };
        Self(text.split_terminator(',').map(entry).collect())
    }

    pub(super) fn encode(&self) -> String {
        let entries = self.0.iter().map(|(identity, [oid, columns])| {
            format!("{identity}:{oid}:{columns}")
                .trim_end_matches(':')
                .to_owned()
        });
        entries.collect::<Vec<_>>().join(",")
    }

    /// Whether the table has been available without interruption since these tables were listed.
    pub(super) fn covers(&self, table: &Available) -> bool {
        let Some([known_oid, known_columns]) = self.0.get(&digest(&table.identity)) else {
            return false;
        };
        let [oid, columns] = table.version();
        let may_be_replacement = table.entry.as_ref().is_some_and(|entry| entry.may_be_replacement);
        oid == *known_oid || (may_be_replacement && columns != *known_columns)
    }
}

/// Returns a hash of eight characters, or an empty string for an empty text.
fn digest(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    URL_SAFE_NO_PAD.encode(&Md5::digest(text)[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(identity: &str, entry: Option<(u32, &str, bool)>) -> Available {
        Available {
            table: TableId {
                namespace: "a".to_owned(),
                name: "t".to_owned(),
            },
            identity: identity.to_owned(),
            entry: entry.map(|(oid, columns, may_be_replacement)| PublicationEntry {
                oid,
                columns: columns.to_owned(),
                may_be_replacement,
            }),
        }
    }

    #[test]
    fn stored_tables_cover_a_changed_column_list_but_not_a_table_that_was_added_again() {
        let text = KnownTables::new(&[table("a", None), table("b", Some((26, "", true)))]).encode();
        assert_eq!(text, "DMF1ucDx,kutf_uau:1a");
        for (table, is_covered) in [
            (table("a", None), true),
            (table("c", None), false),
            (table("b", Some((26, "", false))), true),
            (table("b", Some((27, "", true))), false),
            (table("b", Some((27, "1 2", true))), true),
            (table("b", Some((27, "1 2", false))), false),
        ] {
            assert_eq!(KnownTables::decode(&text).covers(&table), is_covered, "{table:?}");
        }
    }
}

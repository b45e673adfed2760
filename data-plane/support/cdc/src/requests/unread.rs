//! The tables whose existing rows are missing from the topics, until a snapshot has read them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::Gap;

use super::gaps::table_gap;
use crate::TableId;
use crate::filter_history::MAX_ADDED_TABLES;

/// How long a finished read is remembered, in case a check only later notices that the table needed to be read.
const READS_KEPT_FOR: Duration = Duration::from_secs(300);

/// The tables whose existing rows are missing from the topics. Invariant: each loss in a table gives its gap a new
/// occurrence, even within one millisecond. A table stays unread after its gap was acknowledged or verified, so reusing
/// the occurrence would hide the second loss.
#[derive(Debug, Default)]
pub(crate) struct UnreadTables {
    names: BTreeSet<String>,
    /// When each table last missed changes, in milliseconds.
    missed_at: BTreeMap<String, i64>,
    /// When a requested snapshot last finished each table. Older entries are dropped after [`READS_KEPT_FOR`].
    read_at: BTreeMap<String, Instant>,
}

impl UnreadTables {
    /// Restores the stored [`Self::missed_times`]. [`crate::FilterHistory`] restores the names.
    pub(super) fn new(missed_at: BTreeMap<String, i64>) -> Self {
        Self {
            missed_at,
            ..Self::default()
        }
    }

    pub(crate) fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// When the tables that are still unread last missed changes.
    pub(super) fn missed_times(&self) -> BTreeMap<&String, &i64> {
        self.names
            .iter()
            .filter_map(|name| self.missed_at.get_key_value(name))
            .collect()
    }

    pub(crate) fn gap(&self, table: &str) -> Gap {
        let occurrence = self.missed_at.get(table).map(i64::to_string);
        table_gap(table, &occurrence.unwrap_or_default())
    }

    pub(crate) fn was_read_since(&self, table: &TableId, since: Instant) -> bool {
        self.read_at
            .get(&table.to_string())
            .is_some_and(|at| *at >= since)
    }

    /// Adds as many of the tables as the offset has room for.
    pub(super) fn add(&mut self, tables: &[TableId]) {
        let room = MAX_ADDED_TABLES.saturating_sub(self.names.len());
        self.names
            .extend(tables.iter().take(room).map(TableId::to_string));
    }

    /// Like [`Self::add`], and also records that the tables have just missed changes.
    pub(super) fn add_missed(&mut self, tables: &[TableId]) {
        self.missed_at.retain(|name, _| self.names.contains(name));

        let now = towpath_clock::now_ms();
        for table in tables {
            let time = self.missed_at.entry(table.to_string()).or_default();
            *time = now.max(time.saturating_add(1));
        }

        self.add(tables);
    }

    /// Adds a table regardless of the limit of [`Self::add`].
    pub(crate) fn insert(&mut self, table: &str) {
        self.names.insert(table.to_owned());
    }

    /// Notes that all rows of the table have been emitted.
    pub(super) fn mark_read(&mut self, table: &str) {
        let now = Instant::now();
        self.read_at.retain(|_, at| now - *at < READS_KEPT_FOR);
        self.read_at.insert(table.to_owned(), now);
        self.names.remove(table);
    }

    /// Removes the obsolete tables, and returns whether there were any.
    pub(super) fn remove(&mut self, is_obsolete: &dyn Fn(&str) -> bool) -> bool {
        let count = self.names.len();
        self.names.retain(|name| !is_obsolete(name));
        self.names.len() < count
    }

    pub(super) fn clear(&mut self) {
        self.names.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> TableId {
        TableId {
            namespace: "shop".to_owned(),
            name: "orders".to_owned(),
        }
    }

    #[test]
    fn each_loss_has_a_new_occurrence() {
        let mut unread = UnreadTables::default();
        unread.add_missed(&[orders()]);
        let first = unread.gap("shop.orders");

        unread.add_missed(&[orders()]);

        assert_ne!(unread.gap("shop.orders"), first);
    }

    #[test]
    fn table_that_was_read_leaves_nothing_to_store() {
        let mut unread = UnreadTables::default();
        unread.add_missed(&[orders()]);

        unread.mark_read("shop.orders");

        assert!(unread.names().is_empty() && unread.missed_times().is_empty());
    }
}

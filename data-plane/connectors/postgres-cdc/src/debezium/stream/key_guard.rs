//! Finds the changes whose key cannot be trusted, before a record with that key deletes or replaces another row.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use towpath_cdc::{Operation, TableId};
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::{Described, KeyFlaw};
use towpath_postgres_wire::{Cell, Message, Relation, Tuple};

use crate::catalog::unpublished::unpublished_columns;
use crate::debezium::record_key;
use crate::server::database::{Database, quoted};
use crate::server::feed::updated_cells;
use crate::settings::UnreliableKeyMode;

/// The record key of one table.
pub(super) struct KeyGuard {
    table: TableId,
    columns: Vec<KeyColumn>,
    is_deferrable: bool,
    /// False if deletes are skipped, in which case no record has the key of an old row.
    checks_old_rows: bool,
    mode: UnreliableKeyMode,
}

struct KeyColumn {
    index: usize,
    name: String,
    is_identity: bool,
    is_required: bool,
}

/// The hashes of the deferrable keys that the current transaction has given to rows.
pub(super) type NewKeys = HashSet<u64>;

/// Why the key of a change cannot be trusted.
pub(super) struct Doubt {
    table: TableId,
    reason: Reason,
    mode: UnreliableKeyMode,
}

enum Reason {
    /// The old row lacks this column.
    NotLogged(String),
    /// The updated row had no key yet, because a migration fills a column before it makes that the key.
    NoOldKey,
    /// The new row lacks this column, which has an unchanged TOAST value.
    Unchanged(String),
    /// Another row may have the old row's key until the transaction ends.
    Shared,
}

impl KeyGuard {
    /// Returns `None` if the keys are not checked. Fails if the server omits a key column from every change.
    pub(super) async fn new(
        described: &Described,
        relation: &Relation,
        database: &mut Database,
    ) -> Result<Option<Self>> {
        let table = &described.table;
        let settings = &*database.settings;
        let filters = &settings.common.filters;
        let mode = settings.on_unreliable_key;
        if mode == UnreliableKeyMode::Allow {
            return Ok(None);
        }

        let omitted = record_key::omitted_columns(described, filters);
        if !omitted.is_empty() {
            let all = unpublished_columns(&database.connection, settings, &[relation.oid]).await?;
            if let Some(unpublished) = all.iter().find(|one| omitted.contains(&one.column.as_str())) {
                return Err(record_key::error(&record_key::describe_unpublished(
                    table,
                    unpublished,
                )));
            }
        }

        let column = |index: usize| {
            let column = &table.columns[index];
            KeyColumn {
                index,
                name: column.name.clone(),
                is_identity: relation.columns[index].is_identity,
                is_required: column.schema.as_ref().is_some_and(|schema| !schema.is_optional()),
            }
        };

        let checks_old_rows = !settings.common.skipped_operations.contains(&Operation::Delete);
        Ok(Some(Self {
            table: table.id.clone(),
            columns: filters.key_of(table).into_iter().map(column).collect(),
            is_deferrable: checks_old_rows
                && record_key::flaw(described, filters) == Some(KeyFlaw::Deferrable),
            checks_old_rows,
            mode,
        }))
    }

    /// Returns why a change's key cannot be trusted, if it cannot. Must be called for every change of a transaction,
    /// including those that a restarted stream repeats.
    #[inline]
    pub(super) fn inspect(&self, message: &Message, new_keys: &mut NewKeys) -> Option<Doubt> {
        let (old, new) = match message {
            Message::Insert { new, .. } => (None, Some(new)),
            Message::Update { old, new, .. } => (old.as_ref(), Some(new)),
            Message::Delete { old, .. } => (Some(old), None),
            _ => return None,
        };
        let is_shared = self.is_deferrable && self.track(old, new, new_keys);
        let reason = new
            .and_then(|new| self.check_new_row(old, new))
            .or_else(|| self.check_old_row(old?, new.is_some()))
            .or(is_shared.then_some(Reason::Shared))?;
        Some(Doubt {
            table: self.table.clone(),
            reason,
            mode: self.mode,
        })
    }

    fn check_new_row(&self, old: Option<&Tuple>, new: &Tuple) -> Option<Reason> {
        let is_missing = |column: &&KeyColumn| {
            !column.is_identity
                && new.cells().nth(column.index) == Some(Cell::Unchanged)
                && old.and_then(|old| old.text(column.index)).is_none()
        };
        let column = self.columns.iter().find(is_missing)?;
        Some(Reason::Unchanged(column.name.clone()))
    }

    /// Checks that the old row has its key. This inspects the row's cells, because a partition's replica identity can
    /// differ from that of the table under whose name it is published.
    fn check_old_row(&self, old: &Tuple, is_update: bool) -> Option<Reason> {
        let is_missing = |column: &&KeyColumn| {
            (column.is_required || !column.is_identity) && old.cells().nth(column.index) == Some(Cell::Null)
        };
        let column = self
            .columns
            .iter()
            .find(is_missing)
            .filter(|_| self.checks_old_rows)?;
        Some(if is_update && column.is_identity {
            Reason::NoOldKey
        } else {
            Reason::NotLogged(column.name.clone())
        })
    }

    /// Records the key that a change gives to a row, and returns whether the change removes a key that this transaction
    /// gave earlier. The log does not say whether it removes that key from the same row, or from the row that had the
    /// key before.
    fn track(&self, old: Option<&Tuple>, new: Option<&Tuple>, new_keys: &mut NewKeys) -> bool {
        let old_key = old.map(|old| self.hash(old.cells()));
        let new_key = new.map(|new| match old {
            Some(old) => self.hash(updated_cells(old, new).map(|(cell, _)| cell)),
            None => self.hash(new.cells()),
        });
        if old_key == new_key {
            return false;
        }
        new_keys.extend(new_key);
        old_key.is_some_and(|key| new_keys.contains(&key))
    }

    fn hash<'a>(&self, cells: impl Iterator<Item = Cell<'a>>) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.table.hash(&mut hasher);
        for (index, cell) in cells.enumerate() {
            if let Cell::Text(text) = cell
                && self.columns.iter().any(|column| column.index == index)
            {
                (index, text).hash(&mut hasher);
            }
        }
        hasher.finish()
    }
}

impl Doubt {
    /// Applies `unreliable.key.handling.mode`. After `Ok`, the change is written without a delete of its old key.
    #[cold]
    pub(super) fn tolerate(&self) -> Result<()> {
        let table = &self.table;
        let full = format!("run `ALTER TABLE {} REPLICA IDENTITY FULL;`", quoted(table));
        let problem = match &self.reason {
            Reason::NoOldKey => return Ok(()),
            Reason::Unchanged(column) => {
                return Err(record_key::error(&format!(
                    "an update of the table {table} lacks the key column `{column}`, which has an unchanged TOAST value; \
                     name other columns in `message.key.columns`, or reselect the column with `post.processors`"
                )));
            }
            Reason::NotLogged(column) => format!(
                "an old row of the table {table} has no value in the key column `{column}`, so its delete would remove \
                 another row; name the columns of the replica identity in `message.key.columns`, or, for later changes, \
                 {full} (for a partitioned table, on its partitions too) unless a publication lists its columns"
            ),
            Reason::Shared => format!(
                "a transaction added and then removed a value of the deferrable key of the table {table}, so its delete \
                 could remove another row that has this key; for later changes, recreate the key as NOT DEFERRABLE. If \
                 two rows never share a key, even within a transaction, set `unreliable.key.handling.mode=allow`"
            ),
        };

        if self.mode == UnreliableKeyMode::SkipDelete {
            tracing::warn!("skipped a delete: {problem}");
            return Ok(());
        }
        Err(ConnectorError::config(format!(
            "{problem}. To continue without such deletes, set `unreliable.key.handling.mode=skip_delete`; if no \
             consumer needs deletes, as with an outbox, add `d` to `skipped.operations`"
        )))
    }
}

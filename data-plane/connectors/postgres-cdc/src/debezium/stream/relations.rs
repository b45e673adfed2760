//! The tables that the server has announced on a stream.

use std::collections::{HashMap, HashSet};

use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, ErrorKind, Result, SchemaRef};
use towpath_postgres_wire::{Message, Relation, Tuple};

use super::completion::{Completion, with_generated_columns};
use super::discard::Discarded;
use super::key_guard::{Doubt, KeyGuard, NewKeys};
use super::reselect::Reselection;
use crate::catalog::fingerprint::Reaction;
use crate::catalog::partitions::{Parent, captured_parent};
use crate::debezium::auto_backfill::TableKey;
use crate::debezium::captured::Captured;
use crate::debezium::records::Records;
use crate::server::database::Database;

#[derive(Default)]
pub(super) struct Relations {
    /// The tables by OID. The value is `None` if the filters exclude the table.
    tables: HashMap<u32, Option<Announced>>,
    /// The tables that `table.exclude.list` names.
    excluded: HashSet<u32>,
    /// With `auto.backfill`, the names of the captured tables that could not be described.
    undescribed: HashMap<u32, String>,
    /// Whether any table has had discarded columns. This spares most streams a lookup per change.
    has_discarded: bool,
    /// Like `has_discarded`, for tables whose rows may have to be read again.
    pub(super) has_reselections: bool,
    /// The partitions whose changes are sent under the name of a parent.
    parents: HashMap<u32, Parent>,
}

struct Announced {
    relation: Relation,
    discarded: Option<Discarded>,
    captured: Captured,
    reselection: Option<Reselection>,
    key_guard: Option<KeyGuard>,
    /// Set with `auto.backfill`, except for signal tables.
    copied: Option<Copied>,
}

struct Copied {
    key: TableKey,
    completion: Completion,
    /// The generation of the baseline that the relation was compared with.
    observed: Option<u64>,
}

impl Announced {
    async fn new(
        relation: Relation,
        id: &TableId,
        xid: Option<i64>,
        database: &mut Database,
        source: &SchemaRef,
    ) -> Result<Self> {
        let settings = database.settings.clone();
        let is_copied = settings.common.auto_backfill.is_some() && !settings.common.signals.is_table(id);

        let mut complete = relation.clone();
        let mut described = database.describe(&complete).await?;
        let mut discarded = None;
        if described.has_generated_column {
            discarded = Discarded::take_from(&mut complete, &described, xid, database).await?;
            if is_copied {
                complete = with_generated_columns(complete, database).await?;
            }
        }
        if complete != relation {
            described = database.describe(&complete).await?;
        }
        let key_guard = KeyGuard::new(&described, &complete, database).await?;

        let kept = is_copied.then(|| described.clone());
        let captured = Captured::new(described, &settings, source)?;
        Ok(Self {
            reselection: Reselection::new(&captured, &settings.common),
            copied: kept.map(|described| Copied {
                key: TableKey::new(&captured.layout.name),
                completion: Completion::new(described, &relation, &captured, &settings),
                observed: None,
            }),
            relation,
            discarded,
            captured,
            key_guard,
        })
    }
}

impl Relations {
    /// Describes a table, in transaction `xid`. As in Debezium, nullability, defaults and the key come from the current catalog.
    pub(super) async fn announce(
        &mut self,
        mut relation: Relation,
        xid: Option<i64>,
        database: &mut Database,
        source: &SchemaRef,
    ) -> Result<()> {
        let mut id = TableId {
            namespace: relation.schema.clone(),
            name: relation.name.clone(),
        };
        self.undescribed.remove(&relation.oid);

        let settings = &database.settings;
        if settings.renames_partitions() && !settings.captures(&id) && !settings.excludes(&id) {
            let parent = captured_parent(database, relation.oid).await?;
            self.parents.remove(&relation.oid);
            if let Some(parent) = parent {
                id = parent.id.clone();
                // The partition's columns have other IDs, so only the parent shows that a hidden column was renamed.
                database
                    .catalog
                    .observe_table(&mut database.connection, parent.oid, &id)
                    .await?;
                relation.schema.clone_from(&id.namespace);
                relation.name.clone_from(&id.name);
                self.parents.insert(relation.oid, parent);
            }
        }

        if !database.settings.captures(&id) {
            self.tables.insert(relation.oid, None);
            let excluded = &database.settings.common.filters.tables.excluded;
            if excluded.matches(&id.to_string()) {
                self.excluded.insert(relation.oid);
            }
            return Ok(());
        }

        let oid = relation.oid;
        let announced = match Announced::new(relation, &id, xid, database, source).await {
            Err(error)
                if error.kind() == ErrorKind::Config && database.settings.common.auto_backfill.is_some() =>
            {
                tracing::debug!(table = %id, %error, "the table's changes do not fit its current definition");
                self.undescribed.insert(oid, id.to_string());
                None
            }
            announced => Some(announced?),
        };

        self.has_discarded |= announced.as_ref().is_some_and(|table| table.discarded.is_some());
        self.has_reselections |= announced
            .as_ref()
            .is_some_and(|table| table.reselection.is_some());
        self.tables.insert(oid, announced);
        Ok(())
    }

    /// Returns the tables of a truncation that get an event. The partitions of a parent get one together, and only if
    /// all of them were truncated.
    pub(super) fn truncated(&self, mut tables: Vec<u32>) -> Vec<u32> {
        let mut counts: HashMap<u32, usize> = HashMap::new();
        tables.retain(|oid| {
            self.parents.get(oid).is_none_or(|parent| {
                let count = counts.entry(parent.oid).or_default();
                *count += 1;
                *count == parent.leaves
            })
        });
        tables
    }

    /// Removes the discarded columns from a row change. Must be called before anything else reads its cells.
    pub(super) fn discard_generated(&self, message: &mut Message) -> Result<()> {
        let (oid, tuples) = match message {
            _ if !self.has_discarded => return Ok(()),
            Message::Insert { relation, new } => (*relation, [None, Some(new)]),
            Message::Update {
                relation, old, new, ..
            } => (*relation, [old.as_mut(), Some(new)]),
            Message::Delete { relation, old, .. } => (*relation, [Some(old), None]),
            _ => return Ok(()),
        };
        let table = self.tables.get(&oid).and_then(Option::as_ref);
        let Some(discarded) = table.and_then(|table| table.discarded.as_ref()) else {
            return Ok(());
        };
        tuples
            .into_iter()
            .flatten()
            .try_for_each(|tuple| discarded.remove_from(tuple))
    }

    /// With `auto.backfill`, compares a change with the baseline, and returns whether it is emitted. `partition` is the
    /// table that was announced directly before it.
    pub(super) fn admits(&mut self, oid: u32, partition: Option<u32>, records: &mut Records) -> bool {
        let (Some(baseline), requests) = (&mut records.baseline, &records.common.requests) else {
            return true;
        };

        let partition = partition.filter(|partition| *partition != oid);
        if let Some(partition) = partition {
            baseline.mark_streamed(partition);
        }

        if let Some(name) = self.undescribed.get(&oid) {
            if !requests.is_withheld(name) {
                baseline.demand(TableKey::new(name), Reaction::Reload);
            }
            return false;
        }

        let Some(Some(Announced {
            relation,
            captured,
            copied: Some(copied),
            ..
        })) = self.tables.get_mut(&oid)
        else {
            return true;
        };
        if requests.is_withheld(&captured.layout.name) {
            return false;
        }

        if copied.observed.replace(baseline.generation) != Some(baseline.generation) {
            baseline.observe(copied.key, relation, &copied.completion.key_names());
        }
        if let Some(partition) = partition {
            baseline.observe_partition(copied.key, partition);
        }

        !baseline.awaits_reload(copied.key) && !requests.awaits_truncation(&captured.layout.name)
    }

    /// The table's key in the baseline, if `auto.backfill` applies to it.
    pub(super) fn baseline_key(&self, oid: u32) -> Option<TableKey> {
        Some(self.tables.get(&oid)?.as_ref()?.copied.as_ref()?.key)
    }

    /// Applies the table's [`Completion`] to a row change, and returns what the table needs if that is not enough.
    pub(super) async fn complete(
        &mut self,
        oid: u32,
        message: &mut Message,
        database: &mut Database,
        records: &Records,
    ) -> Result<Reaction> {
        let Some(Some(Announced {
            captured,
            copied: Some(Copied { completion, .. }),
            ..
        })) = self.tables.get_mut(&oid)
        else {
            return Ok(Reaction::Nothing);
        };

        let xid = records.position.xid.and_then(|xid| u32::try_from(xid).ok());
        let is_complete = !completion.is_needed(message)
            || Box::pin(completion.complete(message, captured, xid, database)).await?;

        let (Message::Insert { new, .. } | Message::Update { new, .. }) = message else {
            return Ok(Reaction::Nothing);
        };
        // Backfill if an enum label is still unknown. The table has been described again for this row, so the label
        // must have been renamed.
        Ok(
            if !completion.allow_nulls(new, captured, &database.settings, records.source.schema())? {
                Reaction::Reload
            } else if !is_complete || captured.has_new_label(new) {
                Reaction::Backfill
            } else {
                Reaction::Nothing
            },
        )
    }

    /// Whether the user has excluded the table by name, which covers the partitions that are published through it.
    pub(super) fn is_excluded(&self, oid: u32) -> bool {
        self.excluded.contains(&oid)
    }

    /// Returns the table, or `None` if it is not captured.
    pub(super) fn get(&self, oid: u32) -> Result<Option<&Captured>> {
        match self.tables.get(&oid) {
            Some(entry) => Ok(entry.as_ref().map(|announced| &announced.captured)),
            None => Err(ConnectorError::external(format!(
                "the server sent a change of the table with the OID {oid} without describing the table"
            ))),
        }
    }

    /// Applies the table's [`Reselection`] to the new row of a change in the transaction `xid`.
    pub(super) async fn reselect(
        &self,
        message: &mut Message,
        xid: Option<u32>,
        database: &mut Database,
    ) -> Result<()> {
        let (oid, old, new) = match message {
            Message::Insert { relation, new } => (*relation, None, new),
            Message::Update {
                relation, old, new, ..
            } => (*relation, old.as_ref(), new),
            _ => return Ok(()),
        };

        match self.tables.get(&oid) {
            Some(Some(Announced {
                captured,
                reselection: Some(reselection),
                ..
            })) => {
                reselection
                    .complete(&captured.table, old, new, xid, database)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Returns the announcement of a table that must be described again before `row` is converted.
    pub(super) fn outdated(&self, oid: u32, row: &Tuple) -> Option<&Relation> {
        let announced = self.tables.get(&oid)?.as_ref()?;
        announced
            .captured
            .has_new_label(row)
            .then_some(&announced.relation)
    }

    /// See [`KeyGuard::inspect`].
    pub(super) fn inspect_key(&self, message: &Message, new_keys: &mut NewKeys) -> Option<Doubt> {
        let (Message::Insert { relation, .. }
        | Message::Update { relation, .. }
        | Message::Delete { relation, .. }) = message
        else {
            return None;
        };
        let guard = self.tables.get(relation)?.as_ref()?.key_guard.as_ref()?;
        guard.inspect(message, new_keys)
    }
}

//! The tables that the server has announced on a stream.

use std::collections::{HashMap, HashSet};

use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result, SchemaRef};
use towpath_postgres_wire::{Message, Relation, Tuple};

use super::key_guard::{Doubt, KeyGuard, NewKeys};
use super::reselect::Reselection;
use crate::captured::Captured;
use crate::database::Database;

#[derive(Default)]
pub(super) struct Relations {
    /// The tables by OID. The value is `None` if the filters exclude the table.
    tables: HashMap<u32, Option<Announced>>,
    /// The tables that `table.exclude.list` names.
    excluded: HashSet<u32>,
}

struct Announced {
    relation: Relation,
    captured: Captured,
    reselection: Option<Reselection>,
    key_guard: Option<KeyGuard>,
}

impl Relations {
    /// Describes a table. As in Debezium, nullability, defaults and the key come from the current catalog.
    pub(super) async fn announce(
        &mut self,
        relation: Relation,
        database: &mut Database,
        source: &SchemaRef,
    ) -> Result<()> {
        let id = TableId {
            namespace: relation.schema.clone(),
            name: relation.name.clone(),
        };
        if !database.settings.captures(&id) {
            self.tables.insert(relation.oid, None);
            let excluded = &database.settings.common.filters.tables.excluded;
            if excluded.matches(&id.to_string()) {
                self.excluded.insert(relation.oid);
            }
            return Ok(());
        }
        let described = database
            .catalog
            .describe_relation(&mut database.connection, &relation)
            .await?;
        let key_guard = KeyGuard::new(&described, &relation, database).await?;
        let captured = Captured::new(described, &database.settings, source)?;
        let reselection = Reselection::new(
            &captured.table,
            captured.layout.used_columns(),
            &database.settings.common,
        );
        let announced = Announced {
            relation,
            captured,
            reselection,
            key_guard,
        };
        self.tables.insert(announced.relation.oid, Some(announced));
        Ok(())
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

    /// Applies `post.processors` to the new row of a change in the transaction `xid`.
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

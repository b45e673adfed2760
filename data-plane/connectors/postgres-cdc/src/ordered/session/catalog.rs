//! Writes the results of checks to the stream: catalogs and prunes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::Result;
use towpath_copy::connector::offset::{Resync, not_copied};
use towpath_copy::messages::{Catalog, Prune};
use towpath_postgres_wire::Lsn;

use super::Session;
use crate::catalog::probes::is_file_empty;
use crate::ordered::tables::Need;

const REQUESTED: &str = "a resync was requested";

impl Session {
    pub(super) async fn send_first_catalog(&mut self, resyncs: &[Resync]) -> Result<()> {
        let ids = self.adopt_latest().await?;
        for (oid, definition) in &self.checks.latest.definitions.tables {
            if resyncs
                .iter()
                .any(|Resync { tables, .. }| tables.is_empty() || tables.contains(&definition.surveyed.name))
            {
                self.tables.demand(*oid, Need::Refresh(REQUESTED));
            }
        }
        self.send_catalog(ids, true);
        let stored = Arc::clone(&self.offset.tables);
        self.store_tables();
        self.has_new_definitions = stored != self.offset.tables;
        Ok(())
    }

    /// Sends all differences of the latest check together, because tables can exchange names.
    pub(super) async fn send_latest(&mut self) -> Result<()> {
        if !Arc::ptr_eq(&self.tables.reading, &self.checks.latest) {
            let ids = self.adopt_latest().await?;
            self.send_catalog(ids, false);
        }
        Ok(())
    }

    /// Applies the latest check's catalog, and returns the IDs of the former and the current tables.
    async fn adopt_latest(&mut self) -> Result<BTreeSet<u64>> {
        let previous = Arc::clone(&self.tables.reading);
        let latest = Arc::clone(&self.checks.latest);
        let mut empty = BTreeSet::new();
        for storage in self.tables.new_partitions(&latest) {
            if is_file_empty(&mut self.checks.database, storage).await? == Some(true) {
                empty.insert(storage.oid);
            }
        }

        let former = self.tables.oids();
        self.tables
            .apply(&latest, &empty, &self.checks.database.settings.conditions);
        for (oid, old) in &previous.definitions.tables {
            if let Some((new, tracked)) = self.tables.get(*oid) {
                self.bounds.forget_changed(old, new, &tracked.lost);
            }
        }

        self.relations.retain(&latest.existing);
        Ok(former
            .into_iter()
            .chain(self.tables.oids())
            .map(u64::from)
            .collect())
    }

    /// Sends what has changed about these tables.
    pub(super) fn send_catalog(&mut self, ids: impl IntoIterator<Item = u64>, is_complete: bool) {
        let mut catalog = Catalog {
            is_complete,
            ..Catalog::default()
        };
        for id in ids {
            match u32::try_from(id).ok().and_then(|oid| self.tables.message(oid)) {
                Some(table) if self.writer.table(id) == Some(&table) => {}
                Some(table) => catalog.tables.push(table),
                None if self.has_left_filter(id) => catalog.released.push(id),
                None => catalog.dropped.push(id),
            }
        }
        if catalog != Catalog::default() {
            // This position is beyond all that earlier runs have sent, so no sink mistakes the catalog for a replay.
            catalog.position = self.checks.moment.end.0;
            self.writer.catalog(catalog);
            self.has_new_definitions = true;
        }
    }

    /// Whether the table still exists but is no longer copied. A table that has become a partition of a copied table
    /// counts as dropped instead, because its rows move to that table's copy.
    fn has_left_filter(&self, id: u64) -> bool {
        let reading = &self.tables.reading;
        let copied = reading.definitions.tables.values();
        let mut partitions = copied.flat_map(|table| &table.surveyed.partitions);
        reading.existing.contains(&id) && partitions.all(|partition| partition.storage.oid != id)
    }

    pub(super) fn demand(&mut self, oid: u32, need: Need) {
        self.tables.demand(oid, need);
        self.send_catalog([oid.into()], false);
        self.checks.hasten(Duration::ZERO);
    }

    pub(crate) fn resync(&mut self, table: &str) -> Result<()> {
        let mut copied = self.tables.reading.definitions.tables.iter();
        let (&oid, _) = copied
            .find(|(_, one)| one.surveyed.name == table)
            .ok_or_else(|| not_copied(table))?;
        self.demand(oid, Need::Refresh(REQUESTED));
        Ok(())
    }

    /// Acts on the pending check once the stream has sent every transaction that the check sees.
    #[inline]
    pub(super) async fn settle_if_reached(&mut self) -> Result<()> {
        if self.checks.is_pending
            && !self.writer.is_in_transaction()
            && self.writer.position() >= self.checks.moment.end.0
        {
            Box::pin(self.settle()).await?;
        }
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        self.send_latest().await?;

        let reading = Arc::clone(&self.tables.reading);
        let position = self.writer.position();
        for (oid, lost) in self.tables.settle(&self.checks.moment.horizon) {
            let definition = &reading.definitions.tables[&oid];
            let Some(predicates) = self
                .bounds
                .take_predicates(&mut self.checks, definition, &lost)
                .await?
            else {
                self.demand(
                    oid,
                    Need::Refresh("a partition was removed, truncated or rewritten"),
                );
                continue;
            };
            for predicate in predicates {
                self.writer.prune(Prune {
                    table: oid.into(),
                    position,
                    predicate,
                });
            }
        }

        self.bounds
            .update(&mut self.checks.database, &reading.definitions)
            .await?;
        for (&oid, definition) in &reading.definitions.tables {
            if let Some(empty) = self.tables.empty_partitions(oid) {
                let is_announced = |partition| self.relations.is_announced(partition);
                empty
                    .measure(&mut self.checks.database, definition, is_announced)
                    .await?;
            }
        }
        if std::mem::take(&mut self.has_new_definitions) {
            self.offset.changed = Lsn(position);
        }
        if let Some(run) = &mut self.scheduled {
            run.is_reached = true;
        }

        self.writer.advance(position, self.checks.moment.time);
        self.writer.set_catalog_position(self.checks.moment.end.0);
        self.writer.flush();
        self.checks.is_pending = false;
        self.needs_maintenance = true;
        Ok(())
    }
}

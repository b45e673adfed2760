//! Detects outside changes to the copy, drops unused tables and columns, and adapts the pace to the server's merges.

pub(crate) mod cleanup;
mod user_views;
pub(crate) mod views;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Inspection, Place, Role};

use crate::catalog::{Catalog, Columns};
use crate::errors::{EMPTIED, MISSING_ROW, Result, diverged};
use crate::history;
use crate::session::Session;
use crate::settings::LAYOUTS;
use crate::sql::identifier;
use crate::storage::{LOAD_PREFIX, Storage};
use crate::tables::additions;

pub(crate) const STORAGE_LOST: &str = "its table was dropped or replaced in the target";
/// The highest part count that a table has while merges keep up. By default, the server delays inserts at 1,000 parts
/// or more.
const HEALTHY_PARTS: u64 = 100;
/// ClickHouse advises fewer partitions than this for a table.
const HEALTHY_PARTITIONS: u64 = 1000;
const DELAY_PER_PART_MS: u64 = 10;
/// The maximum delay for merges. It keeps commits frequent enough for `towpath_copy::adoption` to detect a running
/// sink.
const MAX_MERGE_DELAY: Duration = Duration::from_secs(2);

impl Session {
    pub(crate) async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        self.measure_unknown_digits(tables).await?;
        let catalog = Catalog::read(&self.client).await?;
        let columns = Columns::read(&self.client, &self.client.storage_database).await?;
        // Check the fence after reading the catalog. That proves that the catalog has no table created by a newer task.
        self.state.check_fence().await?;

        self.prepared_histories.clear();
        self.drop_history_views(&catalog).await?;

        let mut faults = Vec::new();
        let mut findings = Vec::new();
        let mut visible = Vec::new();
        for place in tables {
            let Some(storage) = self.state.storage(place.mark()) else {
                faults.push(diverged(place, STORAGE_LOST));
                continue;
            };
            let is_visible = place.role == Role::Visible;
            let is_replaced = is_visible && catalog.is_foreign(&self.client, &storage.view);
            let reason = loss(storage, &catalog).or_else(|| damage(storage, &catalog, &columns));
            if let Some(reason) = reason.or(is_replaced.then_some("its view was replaced in the target")) {
                faults.push(diverged(place, reason));
                continue;
            }

            findings.extend(self.drop_columns(storage, &columns).await?);
            findings.extend(self.check_dependents(storage, &catalog).await?);
            if is_visible {
                findings.extend(self.restore_view(storage, &catalog).await?);
                findings.extend(self.check_view(storage, &catalog));
                findings.extend(self.check_history(place, storage, &catalog, &columns).await?);
                findings.extend(self.check_hidden_data(place, storage, &catalog, &columns).await?);
                findings.extend(history::gap(storage));
                findings.extend(additions::check_ttl(&self.client, storage, &catalog));
                findings.extend(storage.unindexed_cast());
                findings.extend(lost_additions(storage));
                visible.push((place.number, Arc::clone(storage)));
            }
        }

        findings.extend(self.query_views(&visible, &catalog).await?);
        findings.extend(self.find_truncating_views(&visible, &catalog).await?);
        findings.extend(self.find_stranded_views(&visible, &catalog));
        findings.extend(self.find_hidden_histories(tables, &catalog, &columns));
        findings.extend(self.drop_unused(&catalog).await?);
        findings.extend(self.clean_up(&visible, &catalog).await?);
        findings.extend(self.adapt_pace(&catalog).await?);
        Ok(Inspection { faults, findings })
    }

    async fn drop_columns(&self, storage: &Storage, columns: &Columns) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for name in &storage.dropped {
            if columns.type_of(&storage.table, name).is_none() {
                continue;
            }

            let table = self.client.table(&storage.table);
            if let Some(error) = self
                .client
                .attempt(format!("ALTER TABLE {table} DROP COLUMN {}", identifier(name)))
                .await?
            {
                let message = format!(
                    "the source has dropped column \"{name}\", but it remains in {table} with default values: {error}"
                );
                let fix = "remove the column from the materialized views and indexes that use it";
                findings.push(Finding::new(
                    FindingKind::Setting,
                    Severity::Degraded,
                    message,
                    fix,
                ));
            }
        }
        Ok(findings)
    }

    async fn check_dependents(&self, storage: &Storage, catalog: &Catalog) -> Result<Vec<Finding>> {
        if storage.missed_by.is_empty() {
            return Ok(Vec::new());
        }
        let dependents = catalog.dependents(&self.client, &storage.table).await?;
        let outdated = dependents.iter().filter(|view| storage.missed_by.contains(view));
        let findings = outdated.map(|view| {
            let message = format!(
                "materialized view \"{}\" has missed a reload or truncation of \"{}\"",
                view.name, storage.view
            );
            Finding::new(
                FindingKind::IncompleteCopy,
                Severity::Notice,
                message,
                "recreate and refill the view",
            )
        });
        Ok(findings.collect())
    }

    /// Checks for materialized views on the storage's view. ClickHouse accepts them, but never runs them.
    fn check_view(&self, storage: &Storage, catalog: &Catalog) -> Option<Finding> {
        let (database, name) = catalog.views.get(&storage.view)?.dependents.first()?;
        let message = format!(
            "materialized view \"{database}.{name}\" receives no rows, because \"{}\" is a view",
            storage.view
        );
        let fix = format!("recreate it on {}", self.client.table(&storage.table));
        Some(Finding::new(
            FindingKind::IncompleteCopy,
            Severity::Notice,
            message,
            fix,
        ))
    }

    /// Drops the storages that were replaced, dropped or abandoned.
    async fn drop_unused(&self, catalog: &Catalog) -> Result<Option<Finding>> {
        let used: BTreeSet<_> = self.state.storages().map(|storage| &storage.table).collect();
        let mut finding = None;
        for name in catalog.tables.keys() {
            if !name.starts_with(LOAD_PREFIX) || used.contains(name) {
                continue;
            }

            let table = self.client.table(name);
            let statement = format!("DROP TABLE IF EXISTS {table} SETTINGS max_table_size_to_drop = 0");
            if let Some(error) = self.client.attempt(statement).await? {
                let message = format!("the copy no longer uses {table}, but cannot drop it: {error}");
                finding = Some(Finding::new(
                    FindingKind::Setting,
                    Severity::Notice,
                    message,
                    "drop the table",
                ));
            }
        }
        Ok(finding)
    }

    async fn adapt_pace(&mut self, catalog: &Catalog) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        let mut fullest = None;
        for table in catalog.tables.values() {
            if let Some(parts) = table.parts.filter(|parts| *parts > HEALTHY_PARTS) {
                let partitions = self.count_partitions(&table.name).await?;
                fullest = fullest.max(Some((parts / partitions, parts, &table.name)));
                if partitions > HEALTHY_PARTITIONS {
                    let message = format!(
                        "{} has {partitions} partitions, which slow the copy and the server",
                        self.client.table(&table.name)
                    );
                    let fix = format!("choose a coarser `PARTITION BY` in `{LAYOUTS}`");
                    findings.push(Finding::new(FindingKind::Setting, Severity::Notice, message, fix));
                }
            }
        }

        let excess = fullest.map_or(0, |(per_partition, ..)| {
            per_partition.saturating_sub(HEALTHY_PARTS)
        });
        self.merge_delay = Duration::from_millis(excess * DELAY_PER_PART_MS).min(MAX_MERGE_DELAY);
        findings.extend(fullest.filter(|_| excess > 0).map(|(_, parts, name)| {
            let table = self.client.table(name);
            let message = format!("the sink writes less often, because {table} has {parts} parts");
            Finding::new(
                FindingKind::NoProgress,
                Severity::Notice,
                message,
                "check the server's merges",
            )
        }));
        Ok(findings)
    }

    /// Returns at least 1. Parts merge only within a partition.
    async fn count_partitions(&self, table: &str) -> Result<u64> {
        let is_partitioned =
            |storage: &Arc<Storage>| storage.table == table && storage.layout.partitioning.is_some();
        if !self.state.storages().any(is_partitioned) {
            return Ok(1);
        }
        let query = format!(
            "SELECT count() FROM (SELECT count() FROM {} GROUP BY _partition_id)",
            self.client.table(table)
        );
        let (count,): (u64,) = self.client.query_one(&query).await?;
        Ok(count.max(1))
    }
}

fn lost_additions(storage: &Storage) -> impl Iterator<Item = Finding> {
    storage.lost_additions.iter().map(|lost| {
        let message = format!(
            "a reload or truncation of \"{}\" has lost what was added to its storage: {lost}",
            storage.view
        );
        let fix = "add it again in a form that fits; the next reload or truncation clears this notice";
        Finding::new(FindingKind::Setting, Severity::Notice, message, fix)
    })
}

/// Returns the reason why a committed storage no longer has its rows, if it has lost them.
pub(crate) fn loss(storage: &Storage, catalog: &Catalog) -> Option<&'static str> {
    match catalog.find(storage) {
        Some(_) if storage.lacks_rows => Some(MISSING_ROW),
        Some(table) => (storage.has_rows && table.rows == Some(0)).then_some(EMPTIED),
        None => Some(STORAGE_LOST),
    }
}

/// Returns the reason why a storage cannot take inserts as described, if any. Columns that a user has added are
/// allowed.
pub(crate) fn damage(storage: &Storage, catalog: &Catalog, columns: &Columns) -> Option<&'static str> {
    if catalog.find(storage).is_none() {
        return Some(STORAGE_LOST);
    }
    let mut fields = storage.fields.iter();
    fields
        .any(|field| columns.type_of(&storage.table, &field.name) != Some(&field.data_type.to_string()))
        .then_some("its columns were changed in the target")
}

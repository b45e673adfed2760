//! Detects outside changes to the copy, drops unused tables and columns, and runs the other periodic checks.

mod cleanup;
mod user_views;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Inspection, Place, Role};

use self::cleanup::Cleanup;
use self::user_views::UserViews;
use self::views::{ViewChecks, find_stranded_views, restore_view};
use crate::catalog::{Catalog, Columns, damage, loss};
use crate::client::Client;
use crate::errors::{Result, STORAGE_LOST, diverged};
use crate::history::hiding::check_hidden_data;
use crate::history::views::{check_history, drop_history_views, find_hidden_histories};
use crate::history::{Histories, reloads};
use crate::pace::Pace;
use crate::state::State;
use crate::storage::{LOAD_PREFIX, Storage};
use crate::tables::additions;
use crate::tables::widening::measure_unknown_digits;

/// What the inspections remember between their runs.
pub(crate) struct Inspector {
    cleanup: Cleanup,
    views: ViewChecks,
    user_views: UserViews,
}

impl Inspector {
    pub(crate) fn new() -> Self {
        Self {
            cleanup: Cleanup::new(),
            views: ViewChecks::default(),
            user_views: UserViews::default(),
        }
    }

    pub(crate) async fn inspect(
        &mut self,
        state: &mut State,
        histories: &mut Histories,
        pace: &mut Pace,
        tables: &[Place],
    ) -> Result<Inspection> {
        measure_unknown_digits(state, tables).await?;
        let catalog = Catalog::read(&state.client).await?;
        let columns = Columns::read(&state.client, &state.client.storage_database).await?;
        // Check the fence after reading the catalog. That proves that the catalog has no table created by a newer task.
        state.check_fence().await?;

        histories.forget_preparations();
        drop_history_views(state, &catalog).await?;

        let mut faults = Vec::new();
        let mut findings = Vec::new();
        let mut visible = Vec::new();
        for place in tables {
            let Some(storage) = state.storage(place.mark()) else {
                faults.push(diverged(place, STORAGE_LOST));
                continue;
            };
            let is_visible = place.role == Role::Visible;
            let is_replaced = is_visible && catalog.is_foreign(&state.client, &storage.view);
            let reason = loss(storage, &catalog).or_else(|| damage(storage, &catalog, &columns));
            if let Some(reason) = reason.or(is_replaced.then_some("its view was replaced in the target")) {
                faults.push(diverged(place, reason));
                continue;
            }

            findings.extend(drop_columns(&state.client, storage, &columns).await?);
            findings.extend(check_dependents(&state.client, storage, &catalog).await?);
            if is_visible {
                findings.extend(restore_view(state, storage, &catalog).await?);
                findings.extend(check_view(&state.client, storage, &catalog));
                findings.extend(check_history(state, place, storage, &catalog, &columns).await?);
                findings.extend(check_hidden_data(state, place, storage, &catalog, &columns).await?);
                findings.extend(reloads::gap(storage));
                findings.extend(additions::check_ttl(&state.client, storage, &catalog));
                findings.extend(storage.unindexed_cast());
                findings.extend(lost_additions(storage));
                visible.push((place.number, Arc::clone(storage)));
            }
        }

        findings.extend(self.views.query_views(state, &visible, &catalog).await?);
        findings.extend(
            self.user_views
                .find_truncating_views(&state.client, &visible, &catalog)
                .await?,
        );
        findings.extend(find_stranded_views(state, &visible, &catalog));
        findings.extend(find_hidden_histories(state, tables, &catalog, &columns));
        findings.extend(drop_unused(state, &catalog).await?);
        findings.extend(self.cleanup.clean_up(state, &visible, &catalog).await?);
        findings.extend(pace.adapt(state, &catalog).await?);
        Ok(Inspection { faults, findings })
    }
}

async fn drop_columns(client: &Client, storage: &Storage, columns: &Columns) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for name in &storage.dropped {
        if columns.type_of(&storage.table, name).is_none() {
            continue;
        }

        let table = client.table(&storage.table);
        if let Some(error) = client
            .attempt(format!(
                "ALTER TABLE {table} DROP COLUMN {}",
                quote_identifier(name)
            ))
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

async fn check_dependents(client: &Client, storage: &Storage, catalog: &Catalog) -> Result<Vec<Finding>> {
    if storage.missed_by.is_empty() {
        return Ok(Vec::new());
    }
    let dependents = catalog.dependents(client, &storage.table).await?;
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
fn check_view(client: &Client, storage: &Storage, catalog: &Catalog) -> Option<Finding> {
    let (database, name) = catalog.views.get(&storage.view)?.dependents.first()?;
    let message = format!(
        "materialized view \"{database}.{name}\" receives no rows, because \"{}\" is a view",
        storage.view
    );
    let fix = format!("recreate it on {}", client.table(&storage.table));
    Some(Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Notice,
        message,
        fix,
    ))
}

/// Drops the storages that were replaced, dropped or abandoned.
async fn drop_unused(state: &State, catalog: &Catalog) -> Result<Option<Finding>> {
    let used: BTreeSet<_> = state.storages().map(|storage| &storage.table).collect();
    let mut finding = None;
    for name in catalog.tables.keys() {
        if !name.starts_with(LOAD_PREFIX) || used.contains(name) {
            continue;
        }

        let table = state.client.table(name);
        let statement = format!("DROP TABLE IF EXISTS {table} SETTINGS max_table_size_to_drop = 0");
        if let Some(error) = state.client.attempt(statement).await? {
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

//! Checks that readers can use the copy's views, and repairs them without reloading their tables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};

use super::user_views::UserViews;
use crate::catalog::Catalog;
use crate::dialect::stem;
use crate::errors::{RequestError, Result};
use crate::numbers;
use crate::session::Session;
use crate::sql::{identifier, literal};
use crate::storage::{STORAGE_COMMENT, Storage};

/// The number of views that one inspection queries. Inspections block the stream, so the views take turns.
const VIEWS_PER_INSPECTION: usize = 10;
const ADVICE_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The last results of the checks.
#[derive(Default)]
pub(crate) struct ViewChecks {
    /// The checks of the copy's views, by the storage's UUID.
    own: BTreeMap<String, Check>,
    pub(crate) user_views: UserViews,
}

#[derive(Default)]
struct Check {
    queried_at: Option<Instant>,
    failure: Option<Finding>,
    advised_at: Option<Instant>,
    advice: Option<Finding>,
}

impl Session {
    /// Queries the views whose turn it is. Returns the current findings of all `tables`.
    pub(crate) async fn query_views(
        &mut self,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Result<Vec<Finding>> {
        let mut earlier = std::mem::take(&mut self.view_checks.own);
        let mut checks: Vec<_> = tables
            .iter()
            .map(|(_, storage)| (storage, earlier.remove(&storage.uuid).unwrap_or_default()))
            .collect();
        checks.sort_by_key(|(_, check)| check.queried_at);

        for (storage, check) in checks.iter_mut().take(VIEWS_PER_INSPECTION) {
            check.queried_at = Some(Instant::now());
            check.failure = self
                .query_view(storage)
                .await?
                .or(self.index_casts(storage).await?);

            let has_rows = catalog.find(storage).is_some_and(|table| table.rows > Some(0));
            if has_rows && check.advised_at.is_none_or(|at| at.elapsed() >= ADVICE_INTERVAL) {
                check.advised_at = Some(Instant::now());
                check.advice = match numbers::advice(&self.client, storage).await {
                    Err(error) if error.is_outage() => return Err(error.into()),
                    outcome => outcome.unwrap_or_default(),
                };
            }
        }

        self.view_checks.own = checks
            .into_iter()
            .map(|(storage, check)| (storage.uuid.clone(), check))
            .collect();
        let findings = self
            .view_checks
            .own
            .values()
            .flat_map(|check| [&check.failure, &check.advice]);
        Ok(findings.flatten().cloned().collect())
    }

    /// Recreates a view that is missing or has another comment. Returns a finding if the server refuses.
    pub(crate) async fn restore_view(&self, storage: &Storage, catalog: &Catalog) -> Result<Option<Finding>> {
        let comment = catalog.views.get(&storage.view).map(|view| &view.comment);
        if comment == Some(&storage.view_comment(&self.client)) {
            return Ok(None);
        }
        let error = self.recreate_view(storage).await?;
        Ok(error.map(|error| failure(storage, "cannot be recreated", &error)))
    }

    /// Makes the view run as the sink's current user, because an earlier one may be removed, and then reads it.
    async fn query_view(&self, storage: &Storage) -> Result<Option<Finding>> {
        let client = &self.client;
        let query = format!(
            "SELECT extract(create_table_query, ' DEFINER = (.*?) SQL SECURITY ') FROM system.tables \
             WHERE database = {} AND name = {}",
            literal(&client.database),
            literal(&storage.view)
        );
        // Inspections report a view that is still missing.
        let Some((definer,)) = client.query::<(String,)>(&query).await?.pop() else {
            return Ok(None);
        };
        let user = &client.login.user;
        if definer != *user
            && definer != identifier(user)
            && let Some(error) = self.recreate_view(storage).await?
        {
            return Ok(Some(failure(
                storage,
                "runs as another user, and cannot be recreated",
                &error,
            )));
        }

        let read = format!("SELECT * FROM {} LIMIT 0 FORMAT Null", client.view(&storage.view));
        let error = client.attempt(read).await?;
        Ok(error.map(|error| failure(storage, "cannot be read", &error)))
    }

    /// Adds the indexes that the view has needed since its scales changed. The server builds them in the background.
    async fn index_casts(&self, storage: &Storage) -> Result<Option<Finding>> {
        let client = &self.client;
        for (name, index) in storage.cast_indexes() {
            let query = format!(
                "SELECT 1 FROM system.tables WHERE database = {} AND name = {} AND position(create_table_query, {}) = 0",
                literal(&client.storage_database),
                literal(&storage.table),
                literal(&name)
            );
            if client.query::<(u8,)>(&query).await?.is_empty() {
                continue;
            }

            let table = client.table(&storage.table);
            let add = format!(
                "ALTER TABLE {table} ADD INDEX IF NOT EXISTS {name} {index}, MATERIALIZE INDEX {name}"
            );
            if let Some(error) = client.attempt(add).await? {
                return Ok(Some(failure(
                    storage,
                    "cannot get an index for its sorting key",
                    &error,
                )));
            }
        }
        Ok(None)
    }

    async fn recreate_view(&self, storage: &Storage) -> Result<Option<RequestError>> {
        self.state.check_fence().await?;
        Ok(self.client.attempt(storage.create_view_sql(&self.client)).await?)
    }

    /// Reports the materialized views on a storage whose name has passed to another table, as in a swap of two source
    /// tables.
    pub(crate) fn find_stranded_views(
        &self,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for table in catalog.tables.values() {
            if table.dependents.is_empty() || table.comment != STORAGE_COMMENT {
                continue;
            }

            let is_namesake = |storage: &Storage| stem(&storage.view) == table.name;
            let owner = self.state.storages().find(|storage| storage.table == table.name);
            let successor = tables
                .iter()
                .map(|(_, storage)| storage)
                .find(|storage| is_namesake(storage));
            let (reason, fix) = match (owner, successor) {
                (Some(owner), _) if is_namesake(owner) => continue,
                (Some(_), None) => continue,
                (_, Some(successor)) => (
                    format!(
                        "no longer receives the rows of \"{}\", which is now another table",
                        successor.view
                    ),
                    format!("recreate it on {}", self.client.table(&successor.table)),
                ),
                (None, None) => (
                    format!(
                        "receives no rows, because the copy no longer writes to {}",
                        self.client.table(&table.name)
                    ),
                    "drop it, unless the source will create the table again".to_owned(),
                ),
            };

            findings.extend(table.dependents.iter().map(|(database, name)| {
                let message = format!("materialized view \"{database}.{name}\" {reason}");
                Finding::new(
                    FindingKind::IncompleteCopy,
                    Severity::Notice,
                    message,
                    fix.clone(),
                )
            }));
        }
        findings
    }
}

fn failure(storage: &Storage, what: &str, error: &RequestError) -> Finding {
    let message = format!("the view \"{}\" {what}: {error}", storage.view);
    Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Degraded,
        message,
        "fix the cause in ClickHouse",
    )
}

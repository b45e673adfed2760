//! Checks that readers can use the copy's views, and repairs them without reloading their tables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};

use crate::catalog::Catalog;
use crate::client::Client;
use crate::errors::{RequestError, Result};
use crate::names::stem;
use crate::numbers;
use crate::sql::literal;
use crate::state::State;
use crate::storage::{STORAGE_COMMENT, Storage};

/// The number of views that one inspection queries. Inspections block the stream, so the views take turns.
const VIEWS_PER_INSPECTION: usize = 10;
const ADVICE_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The last results of the checks.
#[derive(Default)]
pub(super) struct ViewChecks {
    /// By the storage's UUID.
    by_storage: BTreeMap<String, Check>,
}

#[derive(Default)]
struct Check {
    queried_at: Option<Instant>,
    failure: Option<Finding>,
    advised_at: Option<Instant>,
    advice: Option<Finding>,
}

impl ViewChecks {
    /// Queries the views whose turn it is. Returns the current findings of all `tables`.
    pub(super) async fn query_views(
        &mut self,
        state: &State,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Result<Vec<Finding>> {
        let mut earlier = std::mem::take(&mut self.by_storage);
        let mut checks: Vec<_> = tables
            .iter()
            .map(|(_, storage)| (storage, earlier.remove(&storage.uuid).unwrap_or_default()))
            .collect();
        checks.sort_by_key(|(_, check)| check.queried_at);

        for (storage, check) in checks.iter_mut().take(VIEWS_PER_INSPECTION) {
            check.queried_at = Some(Instant::now());
            check.failure = query_view(state, storage)
                .await?
                .or(index_casts(&state.client, storage).await?);

            let has_rows = catalog.find(storage).is_some_and(|table| table.rows > Some(0));
            if has_rows && check.advised_at.is_none_or(|at| at.elapsed() >= ADVICE_INTERVAL) {
                check.advised_at = Some(Instant::now());
                check.advice = match numbers::advice(&state.client, storage).await {
                    Err(error) if error.is_outage() => return Err(error.into()),
                    outcome => outcome.unwrap_or_default(),
                };
            }
        }

        self.by_storage = checks
            .into_iter()
            .map(|(storage, check)| (storage.uuid.clone(), check))
            .collect();
        let findings = self
            .by_storage
            .values()
            .flat_map(|check| [&check.failure, &check.advice]);
        Ok(findings.flatten().cloned().collect())
    }
}

/// Recreates a view that is missing or has another comment. Returns a finding if the server refuses.
pub(super) async fn restore_view(
    state: &State,
    storage: &Storage,
    catalog: &Catalog,
) -> Result<Option<Finding>> {
    let comment = catalog.views.get(&storage.view).map(|view| &view.comment);
    if comment == Some(&storage.view_comment(&state.client)) {
        return Ok(None);
    }
    let error = recreate_view(state, storage).await?;
    Ok(error.map(|error| failure(storage, "cannot be recreated", &error)))
}

/// Makes the view run as the sink's current user, because an earlier one may be removed, and then reads it.
async fn query_view(state: &State, storage: &Storage) -> Result<Option<Finding>> {
    let client = &state.client;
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
        && definer != quote_identifier(user)
        && let Some(error) = recreate_view(state, storage).await?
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
async fn index_casts(client: &Client, storage: &Storage) -> Result<Option<Finding>> {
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
        let add =
            format!("ALTER TABLE {table} ADD INDEX IF NOT EXISTS {name} {index}, MATERIALIZE INDEX {name}");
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

async fn recreate_view(state: &State, storage: &Storage) -> Result<Option<RequestError>> {
    state.check_fence().await?;
    Ok(state
        .client
        .attempt(storage.create_view_sql(&state.client))
        .await?)
}

/// Reports the materialized views on a storage whose name has passed to another table, as in a swap of two source
/// tables.
pub(super) fn find_stranded_views(
    state: &State,
    tables: &[(u64, Arc<Storage>)],
    catalog: &Catalog,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for table in catalog.tables.values() {
        if table.dependents.is_empty() || table.comment != STORAGE_COMMENT {
            continue;
        }

        let is_namesake = |storage: &Storage| stem(&storage.view) == table.name;
        let owner = state.storages().find(|storage| storage.table == table.name);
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
                format!("recreate it on {}", state.client.table(&successor.table)),
            ),
            (None, None) => (
                format!(
                    "receives no rows, because the copy no longer writes to {}",
                    state.client.table(&table.name)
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

fn failure(storage: &Storage, what: &str, error: &RequestError) -> Finding {
    let message = format!("the view \"{}\" {what}: {error}", storage.view);
    Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Degraded,
        message,
        "fix the cause in ClickHouse",
    )
}

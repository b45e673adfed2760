//! Runs the DDL that shows a commit to readers. Every step can be repeated, so the next task completes it after a crash.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, Object};
use crate::client::Client;
use crate::errors::{RequestError, Result};
use crate::sql::literal;
use crate::state::State;
use crate::storage::{LOAD_PREFIX, STORAGE_COMMENT, Storage};

pub(crate) async fn apply_switches(state: &mut State) -> Result<()> {
    let switches = state.switches();
    if switches.is_empty() {
        return Ok(());
    }

    let catalog = Catalog::read(&state.client).await?;
    let mut shown = BTreeSet::new();
    for switch in switches {
        if let Some(new) = &switch.new {
            show(state, new, &catalog).await?;
            shown.insert(&new.view);
        }
    }

    for switch in switches {
        let Some(old) = &switch.old else {
            continue;
        };
        if !shown.contains(&old.view) && !catalog.is_foreign(&state.client, &old.view) {
            state.check_fence().await?;
            state
                .client
                .execute(format!("DROP VIEW IF EXISTS {}", state.client.view(&old.view)))
                .await?;
        }

        if let Some(found) = catalog.find(old)
            && switch
                .new
                .as_ref()
                .is_none_or(|new| new.table != old.table && new.uuid != old.uuid)
        {
            // Only rename the table here. The next inspection drops it, because a failure there does not stop the
            // stream.
            state.check_fence().await?;
            rename_table(
                &state.client,
                found,
                &format!("{LOAD_PREFIX}{}_dropped", old.serial),
            )
            .await?;
        }
    }

    state.clear_switches().await
}

/// Gives a storage its name and its view. If someone else has interfered, the next inspection reports the table.
async fn show(state: &State, storage: &Storage, catalog: &Catalog) -> Result<()> {
    let client = &state.client;
    let Some(found) = catalog.tables.values().find(|table| table.uuid == storage.uuid) else {
        return Ok(());
    };
    state.check_fence().await?;
    if !catalog.tables.contains_key(&storage.table) {
        rename_table(&state.client, found, &storage.table).await?;
    } else if found.name != storage.table {
        let names = [&found.name, &storage.table].map(|name| client.table(name));
        client
            .execute(format!("EXCHANGE TABLES {}", names.join(" AND ")))
            .await?;
    }
    if catalog.is_foreign(client, &storage.view) {
        return Ok(());
    }
    match client.execute(storage.create_view_sql(client)).await {
        Err(error) if error.is_any(&["UNKNOWN_IDENTIFIER"]) => Ok(()),
        outcome => Ok(outcome?),
    }
}

async fn rename_table(client: &Client, table: &Object, name: &str) -> Result<(), RequestError> {
    let old = client.table(&table.name);
    let new = client.table(name);
    if table.dependents.is_empty() {
        return client.execute(format!("RENAME TABLE {old} TO {new}")).await;
    }
    // Exchange the table with an empty one, because a rename would silently detach its materialized views from
    // their name. The empty table keeps them until another storage replaces it.
    let comment = literal(STORAGE_COMMENT);
    client
        .execute(format!(
            "CREATE TABLE IF NOT EXISTS {new} AS {old} COMMENT {comment}"
        ))
        .await?;
    client.execute(format!("EXCHANGE TABLES {old} AND {new}")).await
}

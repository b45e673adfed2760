//! Runs the DDL that shows a commit to readers. Every step can be repeated, so the next task completes it after a crash.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, Object};
use crate::errors::{RequestError, Result};
use crate::session::Session;
use crate::sql::literal;
use crate::storage::{LOAD_PREFIX, STORAGE_COMMENT, Storage};

impl Session {
    pub(crate) async fn apply_switches(&mut self) -> Result<()> {
        let switches = self.state.switches();
        if switches.is_empty() {
            return Ok(());
        }

        let catalog = Catalog::read(&self.client).await?;
        let mut shown = BTreeSet::new();
        for switch in switches {
            if let Some(new) = &switch.new {
                self.show(new, &catalog).await?;
                shown.insert(&new.view);
            }
        }

        for switch in switches {
            let Some(old) = &switch.old else {
                continue;
            };
            if !shown.contains(&old.view) && !catalog.is_foreign(&self.client, &old.view) {
                self.state.check_fence().await?;
                self.client
                    .execute(format!("DROP VIEW IF EXISTS {}", self.client.view(&old.view)))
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
                self.state.check_fence().await?;
                self.rename_table(found, &format!("{LOAD_PREFIX}{}_dropped", old.serial))
                    .await?;
            }
        }

        self.state.clear_switches().await
    }

    /// Gives a storage its name and its view. If someone else has interfered, the next inspection reports the table.
    async fn show(&self, storage: &Storage, catalog: &Catalog) -> Result<()> {
        let client = &self.client;
        let Some(found) = catalog.tables.values().find(|table| table.uuid == storage.uuid) else {
            return Ok(());
        };
        self.state.check_fence().await?;
        if !catalog.tables.contains_key(&storage.table) {
            self.rename_table(found, &storage.table).await?;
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

    async fn rename_table(&self, table: &Object, name: &str) -> Result<(), RequestError> {
        let client = &self.client;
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
}

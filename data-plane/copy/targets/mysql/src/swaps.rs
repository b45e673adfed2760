//! Swaps tables in the same instant, for readers, as a transaction commits its rows. DDL cannot share that transaction,
//! so a second connection, the *gate*, keeps readers out of the old tables in between:
//!
//! 1. The gate locks the old tables, which waits for their readers.
//! 2. The transaction commits, and stores the swaps with its checkpoint. After a crash, the next task resumes here.
//! 3. The staging tables are rebuilt, so that a snapshot from before the commit gets an error instead of their rows.
//! 4. Each staging table takes its name.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use towpath_connect::ConnectorError;
use towpath_copy::sink::{Checkpoint, Place};
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_target::faults::{ActionError, During, Step, TableError};
use towpath_sql_target::names::joined;
use towpath_sql_target::settings::OrderedSettings;

use crate::link::Link;
use crate::link::requests::Owner;
use crate::registry::Registry;
use crate::sql::{literal, quoted};
use crate::state::to_mark;
use crate::transaction::Transaction;
use crate::{alterations, catalog, locks};

/// How often the idle gate sends a statement, so that `wait_timeout` does not end its locks.
const KEEPALIVE_INTERVAL: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a rename waits for the gate to free the name.
const HANDOVER_SECONDS: u32 = 30;

/// A staging table that is ready to replace a visible table.
#[derive(Debug)]
pub(super) struct Swap {
    pub(super) number: u64,
    pub(super) name: String,
    /// The name of the table to replace, if there is one.
    pub(super) old_name: Option<String>,
}

/// Commits the open transaction and its deferred swaps. Each swap comes with its visible table.
pub(super) async fn commit(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    settings: &OrderedSettings,
    checkpoint: &Checkpoint,
) -> Result<(), ActionError> {
    let (places, swaps): (Vec<Place>, Vec<Swap>) = transaction.take_swaps().into_iter().unzip();
    if swaps.is_empty() {
        return transaction.commit(link, registry, checkpoint).await;
    }

    let rows = swaps.iter().map(|swap| {
        let old_name = swap.old_name.as_deref().unwrap_or_default();
        format!(
            "('swap', {}, {}, {})",
            swap.number,
            literal(&swap.name),
            literal(old_name)
        )
    });
    let own = link.names().quoted_state_table();
    let insert = format!(
        "REPLACE INTO {own} (kind, number, table_name, state) VALUES {}",
        joined(rows, ", ")
    );
    link.queue_text(Owner::Target, insert).await?;
    link.flush().await?;

    let gate = Box::pin(Link::open(settings)).await.map_err(|error| {
        TableError::rejected(
            format!("its reload replaces the table in the target, and needs a second connection: {error}"),
            "allow the sink's user one more connection",
        )
    });
    let mut gate = gate.during(Step::Publish, &places[0])?;

    let outcome = async {
        if let Err(error) = lock_old_tables(&mut gate, &swaps).await {
            let culprit = locks::culprit(&mut gate, &Vec::from_iter(&places)).await?;
            return Err(error).during(Step::Publish, culprit);
        }
        transaction.commit(link, registry, checkpoint).await?;

        let finished = async {
            replace_tables(link, &mut gate, &swaps).await?;
            forget(link, registry, &swaps).await
        };
        finished
            .await
            .map_err(|error| ActionError::Target(unfinished(error).into()))
    };
    let outcome = outcome.await;
    gate.close().await;
    outcome
}

/// Completes the swaps that an earlier connection has committed.
pub(super) async fn resume(
    link: &mut Link,
    registry: &mut Registry,
    settings: &OrderedSettings,
) -> Result<(), DbError> {
    let own = link.names().quoted_state_table();
    let sql = format!("SELECT number, table_name, state FROM {own} WHERE kind = 'swap'");
    let stored = link.rows(&sql).await?;
    link.run("COMMIT").await?;
    if stored.is_empty() {
        return Ok(());
    }

    let listing = catalog::listing(link).await?;
    let swaps = stored.into_iter().map(|[number, name, old_name]| Swap {
        number: number.parse().unwrap_or_default(),
        name,
        old_name: Some(old_name).filter(|name| listing.get(name).is_some_and(|entry| entry.owner.is_some())),
    });
    let (pending, done): (Vec<_>, Vec<_>) =
        swaps.partition(|swap| listing.contains_key(&link.names().staging_name(swap.number)));
    forget(link, registry, &done).await?;

    let mut gate = Box::pin(Link::open(settings)).await?;
    let outcome = async {
        lock_old_tables(&mut gate, &pending).await?;
        replace_tables(link, &mut gate, &pending).await
    };
    let outcome = outcome.await;
    gate.close().await;
    outcome?;
    forget(link, registry, &pending).await
}

/// The error of a committed swap. It is retriable, because reconnecting resumes the swap.
pub(super) fn unfinished(error: DbError) -> ConnectorError {
    ConnectorError::retriable("could not replace a reloaded table in the target").with_source(error)
}

async fn lock_old_tables(gate: &mut Link, swaps: &[Swap]) -> Result<(), DbError> {
    locks::take_gate_lock(gate).await?;
    let names = swaps.iter().filter_map(|swap| swap.old_name.as_deref());
    let list = joined(names.map(|name| format!("{} WRITE", quoted(name))), ", ");
    if !list.is_empty() {
        gate.run(&format!("LOCK TABLES {list}")).await?;
    }
    Ok(())
}

async fn replace_tables(link: &mut Link, gate: &mut Link, swaps: &[Swap]) -> Result<(), DbError> {
    let rebuild = ("FORCE".to_owned(), Algorithm::Copy);
    for swap in swaps {
        let staging = link.names().staging_name(swap.number);
        gate.run("DO 0").await?;
        let mut rebuilt = pin!(alterations::alter(link, &staging, &rebuild));
        loop {
            match timeout(KEEPALIVE_INTERVAL, &mut rebuilt).await {
                Ok(outcome) => break outcome?,
                Err(_) => gate.run("DO 0").await.map(drop)?,
            }
        }
    }

    // Move the old tables with other names first, because another staging table may need such a name.
    let keeps_name = |swap: &&Swap| swap.old_name.as_ref() == Some(&swap.name);
    for swap in swaps.iter().filter(|swap| !keeps_name(swap)) {
        move_old_table(gate, swap).await?;
    }
    for swap in swaps {
        let staging = link.names().staging_name(swap.number);
        let rename = format!("RENAME TABLE {staging} TO {}", quoted(&swap.name));
        if keeps_name(&swap) {
            hand_over(link, gate, swap, &rename).await?;
        } else {
            link.run(&rename).await?;
        }
    }
    Ok(())
}

/// Frees a name only once `rename` waits for it. The server then prefers the rename to the waiting readers, so they never
/// miss the table. The gate cannot swap both tables itself, because MariaDB rejects `RENAME TABLE` under `LOCK TABLES`.
async fn hand_over(link: &mut Link, gate: &mut Link, swap: &Swap, rename: &str) -> Result<(), DbError> {
    let is_waiting = format!(
        "SELECT COUNT(*) FROM information_schema.processlist \
         WHERE id = {} AND state = 'Waiting for table metadata lock'",
        link.lock_holder()
    );
    let sql = format!("SET @usual_wait = @@lock_wait_timeout, lock_wait_timeout = {HANDOVER_SECONDS}");
    link.run(&sql).await?;

    let release = async {
        while gate.value(&is_waiting).await? != "1" {
            sleep(POLL_INTERVAL).await;
        }
        move_old_table(gate, swap).await
    };
    tokio::try_join!(link.run(rename), release)?;
    link.run("SET lock_wait_timeout = @usual_wait").await.map(drop)
}

/// Renames the old table, which unlocks its name. A later inspection drops the table.
async fn move_old_table(gate: &mut Link, swap: &Swap) -> Result<(), DbError> {
    if let Some(old_name) = &swap.old_name {
        let staging = gate.names().staging_name(swap.number);
        gate.run(&format!(
            "ALTER TABLE {} RENAME TO {staging}_old",
            quoted(old_name)
        ))
        .await?;
    }
    Ok(())
}

/// Registers the new tables, and deletes their stored swaps.
async fn forget(link: &mut Link, registry: &mut Registry, swaps: &[Swap]) -> Result<(), DbError> {
    for swap in swaps {
        registry
            .register(link, to_mark(swap.number, false), &swap.name)
            .await?;
        let own = link.names().quoted_state_table();
        let sql = format!(
            "DELETE FROM {own} WHERE kind = 'swap' AND number = {}",
            swap.number
        );
        link.run_and_commit(&sql).await?;
    }
    Ok(())
}

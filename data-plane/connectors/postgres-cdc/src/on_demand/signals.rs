//! Carries out signals, and checks the requests of `kcctl backfill` before they are stored.

use std::mem;
use std::sync::Arc;

use towpath_cdc::requests::{Blocking, Collection, Cursor, Requests};
use towpath_cdc::signals::{Action, Backfill, Scope};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result};
use tracing::{info, warn};

use super::chunks::Reader;
use crate::database::Database;
use crate::position::Position;
use crate::records::Records;
use crate::settings::Settings;

pub(super) async fn carry_out(database: &mut Database, records: &mut Records) -> Result<()> {
    let (tables, signals) = (
        database.captured_tables().await?,
        &database.settings.common.signals,
    );
    let tables = tables.iter().filter(|table| !signals.is_table(&table.id));
    let captured: Vec<_> = tables.map(|table| table.id.to_string()).collect();
    for signal in mem::take(&mut records.requests.signals) {
        let id = signal.id.as_str();
        match signal.action() {
            Ok(Action::Incremental(scope)) => {
                let names = scope.select(&captured);
                let mut filters = scope.filters(&names);
                let collection = |name: String| Collection {
                    condition: filters.remove(&name),
                    surrogate_key: scope.surrogate_key.clone(),
                    correlation_id: Some(id.to_owned()),
                    is_unmatched: !captured.contains(&name),
                    name,
                };
                enqueue(id, names.into_iter().map(collection).collect(), records);
            }
            Ok(Action::Backfill(backfill)) => enqueue(id, collections(id, backfill), records),
            Ok(Action::Blocking(scope)) => {
                let (tables, unknown): (Vec<_>, Vec<_>) = scope
                    .select(&captured)
                    .into_iter()
                    .partition(|name| captured.contains(name));
                if !unknown.is_empty() {
                    warn!(id, tables = ?unknown, "the blocking snapshot skips tables that do not exist or are not captured");
                }
                records
                    .requests
                    .blocking
                    .extend((!tables.is_empty()).then(|| Blocking {
                        statements: scope.filters(&tables),
                        progress: serde_json::Value::Null,
                        failures: 0,
                        tables,
                    }));
            }
            Ok(Action::Stop(scope)) => stop(&scope, records),
            Ok(Action::Pause) => set_paused(true, records),
            Ok(Action::Resume) => set_paused(false, records),
            Ok(Action::Log(message)) => info!(
                id,
                "{}",
                message.replacen("{}", &records.position.lsn.to_string(), 1)
            ),
            Err(error) => warn!(id, %error, "skipped a signal"),
        }
    }
    records.requests.refresh();
    Ok(())
}

fn collections(id: &str, backfill: Backfill) -> Vec<Collection> {
    let collection = |name| Collection {
        name,
        condition: backfill.condition.clone(),
        surrogate_key: None,
        is_unmatched: false,
        correlation_id: Some(id.to_owned()),
    };
    backfill.tables.into_iter().map(collection).collect()
}

fn enqueue(id: &str, collections: Vec<Collection>, records: &mut Records) {
    let requests = &mut records.requests;
    let was_idle = requests.queue.is_empty();
    requests.queue.extend(collections);
    requests.correlation_id = Some(id.to_owned());
    info!(id, tables = ?requests.names(), is_paused = requests.is_paused, "an incremental snapshot was requested");
    if was_idle {
        notify("STARTED", &records.requests.names(), records);
    }
}

fn stop(scope: &Scope, records: &mut Records) {
    let requests = &mut records.requests;
    let mut stopped = requests.names();
    if !scope.is_empty() {
        let selected = scope.select(&stopped);
        stopped.retain(|name| selected.contains(name));
    }
    if stopped.is_empty() {
        warn!("skipped a `stop-snapshot` signal: no incremental snapshot of its tables is running");
        return;
    }
    if requests
        .queue
        .first()
        .is_some_and(|current| stopped.contains(&current.name))
    {
        requests.cursor = Cursor::default();
    }
    requests
        .queue
        .retain(|collection| !stopped.contains(&collection.name));
    requests.is_paused &= !requests.queue.is_empty();
    info!(tables = ?stopped, "stopped the incremental snapshot");
    notify("ABORTED", &stopped, records);
}

fn set_paused(is_paused: bool, records: &mut Records) {
    if !records.requests.queue.is_empty()
        && mem::replace(&mut records.requests.is_paused, is_paused) != is_paused
    {
        info!(is_paused, "changed the state of the incremental snapshot");
        notify(
            if is_paused { "PAUSED" } else { "RESUMED" },
            &records.requests.names(),
            records,
        );
    }
}

fn notify(kind: &str, tables: &[String], records: &mut Records) {
    let id = records.requests.correlation_id.as_deref();
    records
        .notifier
        .incremental(id, kind, &[("data_collections", &tables.join(","))]);
}

/// Fails if an offset is malformed, or requests a backfill that the task would have to skip.
pub(crate) async fn check_backfills(config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    let mut wanted = Vec::new();
    for signal in Requests::from_offset(offset)?.signals {
        if let Ok(Action::Backfill(backfill)) = signal.action() {
            wanted.extend(collections(&signal.id, backfill));
        }
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let settings = Arc::new(Settings::parse(config)?);
    if !settings.common.snapshot.mode.streams {
        return Err(ConnectorError::config(
            "a backfill needs a connector that streams changes; choose another `snapshot.mode`",
        ));
    }
    let records = Records::new(&settings, Position::from_offset(offset)?)?;
    let mut database = Database::open(&settings).await?;
    for collection in &wanted {
        let reader = Reader::open(&mut database, collection, records.source.schema()).await;
        reader
            .map_err(|unreadable| unreadable.error)?
            .probe(&mut database)
            .await?;
    }
    database.connection.close().await;
    Ok(())
}

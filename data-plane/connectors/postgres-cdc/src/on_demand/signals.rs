//! Carries out signals.

use std::mem;

use towpath_cdc::requests::{Blocking, Collection, Cursor};
use towpath_cdc::signals::{Action, Backfill, Cancellation, Scope};
use towpath_connect::Result;
use tracing::{info, warn};

use crate::database::Database;
use crate::records::Records;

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
            Ok(Action::Cancel(cancellation)) => cancel(&cancellation, records),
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

pub(super) fn collections(id: &str, backfill: Backfill) -> Vec<Collection> {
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
    let mut stopped = records.requests.names();
    if !scope.is_empty() {
        let selected = scope.select(&stopped);
        stopped.retain(|name| selected.contains(name));
    }
    if stopped.is_empty() {
        warn!("skipped a `stop-snapshot` signal: no incremental snapshot of its tables is running");
        return;
    }
    dequeue(&stopped, records);
}

/// Unlike a `stop-snapshot` signal, this also applies to blocking snapshots.
fn cancel(cancellation: &Cancellation, records: &mut Records) {
    let mut stopped = records.requests.names();
    stopped.retain(|name| cancellation.covers(name));
    if !stopped.is_empty() {
        dequeue(&stopped, records);
    }
    records.requests.blocking.retain_mut(|request| {
        request.tables.retain(|name| !cancellation.covers(name));
        if request.tables.is_empty() {
            info!("canceled a blocking snapshot");
            records.notifier.snapshot("ABORTED");
        }
        !request.tables.is_empty()
    });
}

fn dequeue(stopped: &[String], records: &mut Records) {
    let requests = &mut records.requests;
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
    notify("ABORTED", stopped, records);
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

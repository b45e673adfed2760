//! Measures the slot's lag and retained WAL, in a Tokio task with a connection of its own. The stream cannot tell: its
//! keepalives carry the position that the server has decoded, not the end of the log, and a task that is paused or
//! reading a snapshot receives none.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_cdc::Metrics;
use towpath_postgres_wire::{Connection, Error, Lsn, Tuple, quote_literal};

use crate::database::parsed;
use crate::settings::Settings;
use crate::slot::WAL_END;

/// The pause between measurements, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(10);

/// Starts measuring, which continues until the result is dropped.
pub(super) fn watch(settings: Arc<Settings>, metrics: Arc<Metrics>) -> JoinSet<()> {
    let mut watcher = JoinSet::new();
    if !settings.common.snapshot.mode.streams {
        return watcher;
    }
    watcher.spawn(async move {
        let mut connection = None;
        loop {
            let slot = match timeout(INTERVAL, read_slot(&mut connection, &settings)).await {
                Ok(Ok(slot)) => slot,
                // The task itself reports an outage.
                Ok(Err(error)) => {
                    tracing::debug!(%error, "failed to measure the slot's lag");
                    None
                }
                Err(_elapsed) => None,
            };
            let position = |index| parsed::<Lsn>(slot.as_ref()?, index);
            let bytes_after = |index| Some(position(0)?.0.saturating_sub(position(index)?.0));
            metrics.set_backlog(bytes_after(1), bytes_after(2));
            sleep(INTERVAL).await;
        }
    });
    watcher
}

/// Returns the end of the log and the slot's confirmed and restart positions. The connection is kept only on success.
async fn read_slot(kept: &mut Option<Connection>, settings: &Settings) -> Result<Option<Tuple>, Error> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => Connection::open(&settings.connection).await?,
    };
    let sql = format!(
        "SELECT {WAL_END}, confirmed_flush_lsn, restart_lsn FROM pg_catalog.pg_replication_slots WHERE slot_name = {}",
        quote_literal(&settings.slot.name)
    );
    let slot = connection.query(&sql).await?.pop();
    *kept = Some(connection);
    Ok(slot)
}

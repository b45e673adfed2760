//! Reads the tables of one snapshot, until they are in the application's way.

use std::sync::Arc;

use tokio::time::{sleep, timeout};
use towpath_copy::connector::readers::{
    Chunks, Event, Reader, STALL_TIMEOUT, Stalled, WATCH_INTERVAL, unreadable,
};
use towpath_copy::source::LoadId;
use towpath_postgres_wire::{Connection, Error, Fetched};

use crate::ordered::rows::RowEncoder;
use crate::settings::Settings;

pub(super) struct Scan {
    pub(super) id: LoadId,
    pub(super) select: String,
    pub(super) encoder: RowEncoder,
}

/// `connection` has the snapshot and the locks.
pub(super) fn start(
    mut connection: Connection,
    scans: Vec<Scan>,
    settings: Arc<Settings>,
    chunk_bytes: usize,
) -> Reader {
    Reader::spawn(
        scans.iter().map(|scan| scan.id).collect(),
        chunk_bytes,
        |mut chunks| async move {
            let outcome = async {
                let rows = connection.query("SELECT pg_backend_pid()").await?;
                let process = rows
                    .first()
                    .and_then(|row| crate::database::parsed(row, 0))
                    .unwrap_or_default();
                tokio::select! {
                    outcome = read(&mut connection, &scans, &mut chunks) => outcome.map(|()| None),
                    outcome = wait_until_blocking(&settings, process) => outcome.map(|()| Some(Event::Yielded)),
                }
            };
            let last = outcome
                .await
                .unwrap_or_else(|error| Some(Event::Failed(unreadable(&error))));
            connection.close().await;
            chunks.close(last).await;
        },
    )
}

async fn read(connection: &mut Connection, scans: &[Scan], chunks: &mut Chunks) -> Result<(), Error> {
    let stalled = || Error::transient(Stalled.to_string());
    for scan in scans {
        connection.start_query(&scan.select).await?;
        loop {
            match connection.try_next_row()? {
                Fetched::Row(row) => {
                    if !chunks.has_room(row.byte_len()) {
                        chunks.send().await.map_err(|_| stalled())?;
                    }
                    chunks.push(|rows| {
                        rows.reserve(row.byte_len());
                        scan.encoder.encode(row.cells(), rows);
                    });
                }
                Fetched::Pending => timeout(STALL_TIMEOUT, connection.fill())
                    .await
                    .map_err(|_| stalled())??,
                Fetched::End => break,
            }
        }
        chunks.finish_table();
    }
    connection.query("COMMIT").await.map(drop)
}

/// Returns once a session waits for a table that this server process has locked. All later users of that table would
/// queue behind that session.
async fn wait_until_blocking(settings: &Settings, process: u32) -> Result<(), Error> {
    sleep(WATCH_INTERVAL).await;
    let mut connection = Connection::open(&settings.connection).await?;
    let sql = format!(
        "SELECT FROM pg_catalog.pg_locks WHERE CASE WHEN NOT granted AND locktype = 'relation' \
         THEN {process} = ANY (pg_catalog.pg_blocking_pids(pid)) END"
    );
    while connection.query(&sql).await?.is_empty() {
        sleep(WATCH_INTERVAL).await;
    }
    connection.close().await;
    Ok(())
}

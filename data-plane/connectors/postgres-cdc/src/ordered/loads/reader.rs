//! Reads the tables of one snapshot. It runs in its own Tokio task, so that it releases its locks for the application even
//! while the source task is paused or blocked. Dropping its [`Reader`] stops it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_copy::source::LoadId;
use towpath_postgres_wire::{Connection, Error, Fetched};

use crate::ordered::rows::RowEncoder;
use crate::settings::Settings;

/// The chunks that are read ahead.
const QUEUE_LENGTH: usize = 2;
/// About the longest that the application waits for a load's lock.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// A snapshot holds back vacuum, so it is closed after this time without progress. A sink can be busy with another
/// table's indexes for long.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Each event concerns the first table that is not finished.
pub(super) enum Event {
    Rows(u32, Bytes),
    Finished,
    /// Another session waited for a lock of the snapshot.
    Yielded,
    Failed(Error),
}

pub(super) struct Scan {
    pub(super) id: LoadId,
    pub(super) select: String,
    pub(super) encoder: RowEncoder,
}

pub(super) struct Reader {
    pub(super) remaining: VecDeque<LoadId>,
    pub(super) events: mpsc::Receiver<Vec<Event>>,
    /// The events that have been received but not handled.
    pub(super) received: VecDeque<Event>,
    _task: JoinSet<()>,
}

impl Reader {
    /// `connection` has the snapshot and the locks.
    pub(super) fn start(
        mut connection: Connection,
        scans: Vec<Scan>,
        settings: Arc<Settings>,
        chunk_bytes: usize,
    ) -> Self {
        let (sender, events) = mpsc::channel(QUEUE_LENGTH);
        let (remaining, mut task) = (scans.iter().map(|scan| scan.id).collect(), JoinSet::new());
        task.spawn(async move {
            let mut unsent = Vec::new();
            let outcome = async {
                let rows = connection.query("SELECT pg_backend_pid()").await?;
                let process = rows.first().and_then(|row| crate::database::parsed(row, 0)).unwrap_or_default();
                tokio::select! {
                    outcome = read(&mut connection, &scans, &sender, &mut unsent, chunk_bytes) => outcome.map(|()| None),
                    outcome = wait_until_blocking(&settings, process) => outcome.map(|()| Some(Event::Yielded)),
                }
            };
            let last = outcome.await.unwrap_or_else(|error| Some(Event::Failed(error)));
            unsent.extend(last);
            connection.close().await;
            drop(sender.send(unsent).await);
        });
        Self {
            remaining,
            events,
            received: VecDeque::new(),
            _task: task,
        }
    }
}

/// Sends events when they have a chunk of rows, and leaves the last ones in `unsent`. Small tables thus share a record,
/// and with it the sink's transaction and report.
async fn read(
    connection: &mut Connection,
    scans: &[Scan],
    events: &mpsc::Sender<Vec<Event>>,
    unsent: &mut Vec<Event>,
    chunk_bytes: usize,
) -> Result<(), Error> {
    let stalled = || Error::transient("the load made no progress for an hour");
    let mut bytes = 0;
    for scan in scans {
        connection.start_query(&scan.select).await?;
        let (mut rows, mut count) = (Vec::new(), 0);
        loop {
            match connection.try_next_row()? {
                Fetched::Row(row) => {
                    if bytes > 0 && bytes + row.byte_len() > chunk_bytes {
                        let full = std::mem::replace(&mut rows, Vec::with_capacity(chunk_bytes));
                        unsent.push(Event::Rows(count, full.into()));
                        let room = timeout(STALL_TIMEOUT, events.reserve())
                            .await
                            .ok()
                            .and_then(Result::ok);
                        room.ok_or_else(stalled)?.send(std::mem::take(unsent));
                        (count, bytes) = (0, 0);
                    }
                    let before = rows.len();
                    rows.reserve(row.byte_len());
                    scan.encoder.encode(row.cells(), &mut rows);
                    // A row without columns has no bytes.
                    (count, bytes) = (count + 1, bytes + (rows.len() - before).max(1));
                }
                Fetched::Pending => timeout(STALL_TIMEOUT, connection.fill())
                    .await
                    .map_err(|_| stalled())??,
                Fetched::End => break,
            }
        }
        unsent.extend([Event::Rows(count, rows.into()), Event::Finished]);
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

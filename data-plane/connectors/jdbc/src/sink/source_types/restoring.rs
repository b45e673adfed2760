//! Schedules the return of a column to its source's type. After a type change, a column holds its old and new values as
//! text or bytes, until a backfill has replaced the old ones.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::SinkRecord;
use towpath_connector_kit::change_events;
use towpath_sql_client::table::TableId;

use super::retyping::Retyping;

/// The shortest pause in backfill rows that is treated as the end of the backfill, because no event marks the end.
const MIN_PAUSE: Duration = Duration::from_secs(2);
/// The pause before the next attempt is at least this multiple of the previous attempt's duration, because each attempt
/// scans the table.
const PAUSE_FACTOR: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Restorations {
    tables: HashMap<TableId, Restoration>,
}

#[derive(Debug)]
struct Restoration {
    retyping: Retyping,
    pause: Duration,
    /// The latest backfill row since the previous attempt, and the time of the next attempt.
    last_read: Option<(SinkRecord, Instant)>,
}

impl Restorations {
    /// Sets which columns of a table wait for a backfill. The set may be empty.
    pub(super) fn set(&mut self, table: &TableId, retyping: Retyping) {
        if retyping.columns.is_empty() {
            self.tables.remove(table);
        } else if let Some(known) = self.tables.get_mut(table) {
            known.retyping = retyping;
        } else {
            let restoration = Restoration {
                retyping,
                pause: MIN_PAUSE,
                last_read: None,
            };
            self.tables.insert(table.clone(), restoration);
        }
    }

    /// Notes the backfill rows among committed records. It reads no record unless a column is waiting.
    pub(crate) fn note_reads<'r>(
        &mut self,
        records: impl DoubleEndedIterator<Item = (&'r SinkRecord, &'r TableId)> + Clone,
    ) {
        for (table, restoration) in &mut self.tables {
            let read = records.clone().rfind(|(record, other)| {
                *other == table && change_events::operation_code(&record.record) == Some("r")
            });
            if let Some((record, _)) = read {
                restoration.last_read = Some((record.clone(), Instant::now() + restoration.pause));
            }
        }
    }

    /// Returns a table whose backfill seems to have ended, with its last row and its alterations.
    pub(crate) fn next_due(&self) -> Option<(TableId, SinkRecord, Retyping)> {
        self.tables.iter().find_map(|(table, restoration)| {
            let (record, due) = restoration.last_read.as_ref()?;
            (*due <= Instant::now()).then(|| (table.clone(), record.clone(), restoration.retyping.clone()))
        })
    }

    /// Records an attempt that took `elapsed`. Unless it was interrupted, the next one waits for more backfill rows.
    pub(crate) fn mark_attempted(&mut self, table: &TableId, elapsed: Duration, was_interrupted: bool) {
        if let Some(restoration) = self.tables.get_mut(table) {
            restoration.pause = MIN_PAUSE.max(elapsed * PAUSE_FACTOR);
            let last_read = restoration.last_read.take().filter(|_| was_interrupted);
            restoration.last_read = last_read.map(|(record, _)| (record, Instant::now() + restoration.pause));
        }
    }
}

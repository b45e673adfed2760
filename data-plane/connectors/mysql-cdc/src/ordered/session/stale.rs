//! Decides when to refresh the tables whose cascades no sink can follow. It does no I/O.

use std::collections::BTreeMap;
use std::mem;

use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableState};
use towpath_copy::source::Writer;

use super::backoff::Backoff;
use crate::ordered::schema::{Reload, Schema};

/// The stale tables whose refresh is postponed, because a sink is still loading them or has just finished.
///
/// While a table waits, [`Self::complete_until`] stays at the last check before that table became stale.
#[derive(Default)]
pub(super) struct StaleTables {
    /// Maps each table's ID to the time of the last check before it became stale.
    waiting: BTreeMap<u64, i64>,
    /// The time of the last check that the stream has passed, or 0.
    settled_time: i64,
    /// The refresh backoff of each table, by table ID.
    backoffs: BTreeMap<u64, Backoff>,
}

impl StaleTables {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    /// Returns the time up to which live tables have every change.
    pub(super) fn complete_until(&self) -> i64 {
        self.waiting.values().copied().min().unwrap_or(self.settled_time)
    }

    /// Notes the time of a check that the stream has passed. Call it after that check's [`Self::refresh`].
    pub(super) fn settle(&mut self, time: i64) {
        self.settled_time = time;
    }

    /// Refreshes the stale tables. A new refresh would discard the previous refresh's load, so it waits until that load
    /// has finished. Returns whether any refresh is waiting only for its backoff. The backoff is skipped at the end of
    /// a scheduled run.
    pub(super) fn refresh(
        &mut self,
        schema: &mut Schema,
        writer: &Writer,
        sinks: &[&CopyReport],
        is_run_ending: bool,
    ) -> bool {
        let now = Instant::now();
        let mut is_backing_off = false;
        let postponed = mem::take(&mut self.waiting);
        self.backoffs.retain(|id, _| writer.table(*id).is_some());

        for id in schema.stale() {
            let Some(table) = writer.table(id) else {
                continue;
            };

            let mut copies = sinks
                .iter()
                .flat_map(|sink| sink.tables.iter())
                .filter(|copy| copy.id == id);
            let rows = copies.clone().map(|copy| copy.loaded_rows).max().unwrap_or(0);
            let is_loading = copies.any(|copy| match copy.state {
                TableState::Loading => true,
                TableState::Live => copy.refresh != table.refresh,
                TableState::Parked => {
                    copy.load == LoadState::Receiving || (copy.load == LoadState::Wanted && copy.is_resumed)
                }
            });

            let backoff = self.backoffs.entry(id).or_default();
            if is_loading {
                backoff.note_loading(now);
            } else if backoff.try_refresh(rows, now) || is_run_ending {
                let reason = "a cascade that the sink cannot follow has reached it";
                schema.reload(id, Reload::Refresh, reason);
                continue;
            } else {
                is_backing_off = true;
            }

            let since = postponed.get(&id).copied().unwrap_or(self.settled_time);
            self.waiting.insert(id, since);
        }
        is_backing_off
    }
}

//! Sends the reports of this worker's ordered sinks to the leader, and passes the reports that the leader relays to
//! this worker's sources.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::time::Instant;
use towpath_config::secrets::SecretScope;
use towpath_connect::copy::{ChangedValues, CopyReport, LoadState, TableReport, TableState};
use towpath_runtime::copy_reports::CopyExchange;
use towpath_types::{Epoch, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::reported_table::{Load, State};
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::health::safe_text;

/// The minimum time between two batches of reports. It is short because reports pace the loads.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// The rate limit for reports, 250 kB a second. Large reports are sent less often to stay within it.
const BYTES_PER_MS: u64 = 250;
/// The maximum total size of the reasons and fixes in a report. Tables beyond the limit are sent without their reason
/// and fix.
const MAX_TEXT_BYTES: usize = 512 << 10;
/// Once a report has this many bytes of load requests, it takes no further requests.
const MAX_REQUEST_BYTES: usize = 256 << 10;

type Reports = HashMap<UnitId, (Epoch, CopyReport)>;

#[derive(Debug)]
pub(crate) struct CopyRelay {
    exchange: Arc<CopyExchange>,
    /// The earliest time for the next batch.
    ready_at: Instant,
    /// What the leader has received in this session.
    sent: Reports,
}

impl CopyRelay {
    pub(crate) fn new(exchange: Arc<CopyExchange>) -> Self {
        Self {
            exchange,
            ready_at: Instant::now(),
            sent: Reports::new(),
        }
    }

    pub(super) fn begin_session(&mut self) {
        self.ready_at = Instant::now();
        self.exchange.begin_session();
    }

    pub(super) fn end_session(&mut self) {
        self.sent.clear();
        self.exchange.end_session();
    }

    /// Waits until reports may have changed, and returns the messages for the changed reports. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<FromWorker> {
        if self.ready_at > Instant::now() {
            tokio::time::sleep_until(self.ready_at).await;
        }
        self.exchange.outgoing_changed().await;

        let changes = self.changes(self.exchange.outgoing());
        let bytes: u64 = changes.iter().map(|change| change.encoded_len() as u64).sum();
        self.ready_at = Instant::now() + MIN_INTERVAL + Duration::from_millis(bytes / BYTES_PER_MS);
        changes.into_iter().map(FromWorker::CopyReport).collect()
    }

    pub(super) fn receive(&self, relayed: v1::RelayedCopyReport) {
        let tables = relayed
            .tables
            .map(|list| list.tables.into_iter().map(decode_table).collect());
        self.exchange.receive(&relayed.source, relayed.sink, |previous| {
            let progress = relayed.progress?;
            Some(CopyReport {
                run: progress.run,
                sequence: progress.sequence,
                wants_start: progress.wants_start,
                position: progress.position,
                commit_time: progress.commit_time,
                has_catalog: progress.has_catalog,
                request: progress.request,
                activity: progress.activity,
                tables: tables.or(previous.map(|previous| previous.tables))?,
            })
        });
    }

    fn changes(&mut self, current: Reports) -> Vec<v1::SinkCopyReport> {
        let mut previous = std::mem::replace(&mut self.sent, current);
        let empty = |unit: &UnitId, epoch: Epoch| v1::SinkCopyReport {
            unit: Some(unit.into()),
            epoch: epoch.get(),
            progress: None,
            tables: None,
        };

        let mut changes = Vec::new();
        for (unit, (epoch, report)) in &self.sent {
            let last = previous
                .remove(unit)
                .filter(|(last, _)| last == epoch)
                .map(|(_, last)| last);
            if last.as_ref() == Some(report) {
                continue;
            }

            let has_new_tables = last.is_none_or(|last| !Arc::ptr_eq(&last.tables, &report.tables));
            changes.push(SecretScope::connector(unit.connector_name().as_str()).enter(|| {
                v1::SinkCopyReport {
                    progress: Some(encode_progress(report)),
                    tables: has_new_tables.then(|| encode_tables(&report.tables)),
                    ..empty(unit, *epoch)
                }
            }));
        }

        changes.extend(previous.iter().map(|(unit, (epoch, _))| empty(unit, *epoch)));
        changes
    }
}

fn encode_progress(report: &CopyReport) -> v1::CopyProgress {
    v1::CopyProgress {
        run: report.run,
        sequence: report.sequence,
        wants_start: report.wants_start,
        position: report.position,
        commit_time: report.commit_time,
        has_catalog: report.has_catalog,
        request: report.request,
        activity: report.activity.as_deref().map(safe_text),
    }
}

fn encode_tables(tables: &[TableReport]) -> v1::ReportedTables {
    let mut text_bytes = 0;
    let mut bounded = |text: &str| {
        text_bytes += text.len();
        if text.is_empty() || text_bytes > MAX_TEXT_BYTES {
            String::new()
        } else {
            safe_text(text)
        }
    };

    let encode = |table: &TableReport| v1::ReportedTable {
        id: table.id,
        name: table.name.clone(),
        state: i32::from(match table.state {
            TableState::Loading => State::Loading,
            TableState::Live => State::Live,
            TableState::Parked => State::Parked,
        }),
        reason: bounded(&table.reason),
        fix: bounded(&table.fix),
        behind_since: table.behind_since,
        load: i32::from(match table.load {
            LoadState::None => Load::Unspecified,
            LoadState::Wanted => Load::Wanted,
            LoadState::Receiving => Load::Receiving,
        }),
        loaded_rows: table.loaded_rows,
        estimated_rows: table.estimated_rows,
        restarts: table.restarts,
        restart_reason: bounded(&table.restart_reason),
        load_request: table.load_request.clone(),
        is_resumed: table.is_resumed,
        refresh: table.refresh,
        changed: table.changed.iter().map(encode_changed).collect(),
    };

    let mut tables: Vec<_> = tables.iter().map(encode).collect();
    postpone_excess_requests(&mut tables);
    v1::ReportedTables { tables }
}

/// Hides the wanted loads beyond `MAX_REQUEST_BYTES` until earlier ones have been served. The table's whole load status
/// is hidden, because omitting only its request would restart the load.
fn postpone_excess_requests(tables: &mut [v1::ReportedTable]) {
    let mut bytes = 0;
    for table in tables.iter_mut().filter(|table| table.load() == Load::Wanted) {
        if bytes >= MAX_REQUEST_BYTES {
            table.set_load(Load::Unspecified);
            table.load_request = Vec::new();
        }
        bytes += table.load_request.len();
    }
}

fn encode_changed(changed: &ChangedValues) -> v1::ChangedValues {
    let ChangedValues { column, rule, count } = changed.clone();
    v1::ChangedValues { column, rule, count }
}

fn decode_table(table: v1::ReportedTable) -> TableReport {
    TableReport {
        id: table.id,
        state: match table.state() {
            State::Loading | State::Unspecified => TableState::Loading,
            State::Live => TableState::Live,
            State::Parked => TableState::Parked,
        },
        load: match table.load() {
            Load::Unspecified => LoadState::None,
            Load::Wanted => LoadState::Wanted,
            Load::Receiving => LoadState::Receiving,
        },
        name: table.name,
        reason: table.reason,
        fix: table.fix,
        behind_since: table.behind_since,
        loaded_rows: table.loaded_rows,
        estimated_rows: table.estimated_rows,
        restarts: table.restarts,
        restart_reason: table.restart_reason,
        load_request: table.load_request,
        is_resumed: table.is_resumed,
        refresh: table.refresh,
        // A source does not use this field.
        changed: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_with_excess_requests_are_postponed() {
        let wanted = TableReport {
            load: LoadState::Wanted,
            load_request: vec![1; MAX_REQUEST_BYTES],
            ..TableReport::default()
        };
        let sent = encode_tables(&[wanted.clone(), wanted.clone()]).tables;
        let received: Vec<_> = sent.into_iter().map(decode_table).collect();
        assert_eq!(received, [wanted, TableReport::default()]);
    }

    #[test]
    fn tables_are_sent_once_per_session_and_epoch_and_an_ended_task_is_withdrawn() {
        let relay = &mut CopyRelay::new(Arc::default());
        let tables: Arc<[TableReport]> = Arc::new([TableReport::default()]);
        // Returns the sent sequence and whether the tables were included.
        let sent = |relay: &mut CopyRelay, task: Option<(u64, u64)>| {
            let reports = task.map(|(epoch, sequence)| {
                let report = CopyReport {
                    sequence,
                    tables: Arc::clone(&tables),
                    ..CopyReport::default()
                };
                (UnitId::task(&"sink".parse().unwrap(), 0), (Epoch(epoch), report))
            });
            let message = relay.changes(Reports::from_iter(reports)).pop()?;
            Some((
                message.progress.map(|progress| progress.sequence),
                message.tables.is_some(),
            ))
        };

        assert_eq!(sent(relay, Some((1, 5))), Some((Some(5), true)));
        assert_eq!(sent(relay, Some((1, 5))), None);
        assert_eq!(sent(relay, Some((1, 6))), Some((Some(6), false)));
        assert_eq!(sent(relay, Some((2, 6))), Some((Some(6), true)));
        relay.end_session();
        assert_eq!(sent(relay, Some((2, 6))), Some((Some(6), true)));
        assert_eq!(sent(relay, None), Some((None, false)));
    }
}

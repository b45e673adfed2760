//! Sends a worker the reports of the sinks whose sources it runs. Changes that occur while the worker is slow to read are
//! coalesced. Runs for as long as the session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_raft::Reads as _;
use towpath_types::{ConnectorName, TargetState, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message;

use super::Sessions;
use super::end::SessionEnd;
use super::live::LiveSession;
use crate::copies::{SinkReport, source_of};

/// The minimum time between two checks. It is short because reports pace the loads.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// The relayed reports, by source and sink.
type Relayed = BTreeMap<(ConnectorName, ConnectorName), Arc<SinkReport>>;

pub(super) async fn relay(sessions: &Sessions, session: &LiveSession) -> SessionEnd {
    let mut reports = sessions.directory.copies.subscribe();
    let mut changes = sessions.store.subscribe();
    let mut sent = Relayed::new();
    loop {
        changes.borrow_and_update();
        let all = reports.borrow_and_update().clone();
        let has_reports = !all.is_empty();
        let tenants = sessions.directory.tenants.current();

        let due: Relayed = sessions.store.read_local(|state| {
            let own = all.into_iter().filter_map(|(name, report)| {
                // Relay only the reports of running sinks, because a paused sink would hold up the loads of the other
                // sinks.
                let sink = state
                    .connector(name.as_str())
                    .filter(|sink| sink.target == TargetState::Running)?;
                let (source, _) = source_of(state, &tenants, (&name, sink))?;
                let is_here = state.owner_of(&UnitId::task(source, 0)) == Some(&session.reporter.worker);
                (is_here && report.is_current(state)).then(|| ((source.clone(), name), report))
            });
            own.collect()
        });

        for message in differences(&sent, &due) {
            if session.send(Message::CopyReport(message)).await.is_err() {
                return SessionEnd::Closed;
            }
        }
        sent = due;

        tokio::time::sleep(MIN_INTERVAL).await;
        let changed = tokio::select! {
            biased;
            changed = reports.changed() => changed,
            changed = changes.changed(), if has_reports => changed,
        };
        if changed.is_err() {
            return SessionEnd::Stopping;
        }
    }
}

fn differences(sent: &Relayed, due: &Relayed) -> Vec<v1::RelayedCopyReport> {
    let empty = |(source, sink): &(ConnectorName, ConnectorName)| v1::RelayedCopyReport {
        source: source.to_string(),
        sink: sink.to_string(),
        progress: None,
        tables: None,
    };

    let mut messages: Vec<_> = sent
        .keys()
        .filter(|pair| !due.contains_key(*pair))
        .map(empty)
        .collect();
    for (pair, report) in due {
        let last = sent.get(pair);
        if last.is_some_and(|last| Arc::ptr_eq(last, report)) {
            continue;
        }
        let has_new_tables = last.is_none_or(|last| !Arc::ptr_eq(&last.tables, &report.tables));
        messages.push(v1::RelayedCopyReport {
            progress: Some(report.progress.clone()),
            tables: has_new_tables.then(|| v1::ReportedTables {
                tables: report.tables.to_vec(),
            }),
            ..empty(pair)
        });
    }

    messages
}

//! Level-triggered connector watches: a watcher compares what it last sent with the current state. A slow watcher
//! misses intermediate states but never the final one, and it stores only one view per connector.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use towpath_raft::{Reads as _, StoreMetrics};
use towpath_state::ClusterState;
use towpath_types::{ConnectorName, Revision, WorkerId};

use super::{App, Expansion, ListedConnector};
use crate::clock::sleep_until;
use crate::health::Overlay;

/// Changes within this interval are sent together.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

const EVERYTHING: Expansion = Expansion {
    info: true,
    status: true,
};

#[derive(Debug, PartialEq)]
pub(crate) enum Event {
    Updated(Box<ListedConnector>),
    Deleted(ConnectorName),
}

#[derive(Debug)]
pub(crate) struct Watcher {
    app: App,
    changes: watch::Receiver<Revision>,
    workers: watch::Receiver<()>,
    overlays: watch::Receiver<Arc<Overlay>>,
    metrics: watch::Receiver<StoreMetrics>,
    /// The connectors to watch. Empty means all.
    names: BTreeSet<String>,
    shown: BTreeMap<ConnectorName, ListedConnector>,
}

impl App {
    pub(crate) fn watch(&self, names: Vec<String>) -> Watcher {
        Watcher {
            app: self.clone(),
            changes: self.node.store.subscribe(),
            workers: self.node.directory.changes(),
            overlays: self.node.directory.overlays.subscribe(),
            metrics: self.node.store.metrics(),
            names: names.into_iter().collect(),
            shown: BTreeMap::new(),
        }
    }
}

impl Watcher {
    /// Waits for changes. The first call reports every existing connector, and an expired worker lease counts as a
    /// change to that worker's connectors. Returns `None` when the store is closed or this node loses leadership,
    /// because its state may then be stale.
    pub(crate) async fn next(&mut self) -> Option<(Revision, Vec<Event>)> {
        loop {
            self.changes.borrow_and_update();
            self.workers.borrow_and_update();
            let store = Arc::clone(&self.app.node.store);
            let directory = Arc::clone(&self.app.node.directory);
            let ((revision, events), lease_ends) = store.read_local(|state| {
                let overdue = directory.overdue(state);
                (self.compare(state, &overdue), directory.next_overdue(state))
            });
            if !events.is_empty() {
                return Some((revision, events));
            }

            tokio::select! {
                biased;
                _ = self.metrics.wait_for(|metrics| !metrics.is_leader()) => return None,
                changed = self.changes.changed() => changed.ok()?,
                changed = self.workers.changed() => changed.ok()?,
                changed = self.overlays.changed() => changed.ok()?,
                () = sleep_until(lease_ends) => {}
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    fn compare(&mut self, state: &ClusterState, overdue: &BTreeSet<WorkerId>) -> (Revision, Vec<Event>) {
        let mut events = Vec::new();
        let without_kafka = self.app.node.directory.without_kafka();
        let overlay = Arc::clone(&self.overlays.borrow_and_update());
        for name in state
            .list()
            .filter(|name| self.names.is_empty() || self.names.contains(name.as_str()))
            .filter(|name| self.app.permit.may_view(name.as_str()))
        {
            let mut now = ListedConnector::from_state(state, name, EVERYTHING, &without_kafka);
            now.status = now
                .status
                .map(|status| overlay.apply(status.without(overdue, state), state));
            if self.shown.get(name) != Some(&now) {
                self.shown.insert(name.clone(), now.clone());
                events.push(Event::Updated(Box::new(self.app.visible_in_list(now))));
            }
        }

        let gone: Vec<_> = self
            .shown
            .keys()
            .filter(|name| state.connector(name.as_str()).is_none())
            .cloned()
            .collect();
        for name in gone {
            self.shown.remove(&name);
            events.push(Event::Deleted(name));
        }
        (state.revision(), events)
    }
}

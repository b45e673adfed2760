//! Carries out signals.

use std::mem;

use towpath_connect::{ConnectorError, Result};
use tracing::{info, warn};

use super::{Blocking, Collection, Requests};
use crate::Notifier;
use crate::auto_backfill::Extent;
use crate::signals::{Action, Backfill, Cancellation, Scope};

impl Requests {
    /// Carries out the pending signals. `captured` lists the captured tables, without the signal tables. `position` is
    /// shown by a `log` signal.
    pub fn carry_out(&mut self, captured: &[String], position: &str, notifier: &mut Notifier) {
        for signal in mem::take(&mut self.signals) {
            let id = signal.id.as_str();
            match signal.action() {
                Ok(Action::Incremental(scope)) => {
                    let names = scope.select(captured);
                    let mut filters = scope.filters(&names);
                    let collection = |name: String| Collection {
                        condition: filters.remove(&name),
                        surrogate_key: scope.surrogate_key.clone(),
                        correlation_id: Some(id.to_owned()),
                        automatic: None,
                        is_unmatched: !captured.contains(&name),
                        name,
                    };
                    self.enqueue(id, names.into_iter().map(collection).collect(), notifier);
                }
                Ok(Action::Backfill(backfill)) => self.enqueue(id, collections(id, backfill), notifier),
                Ok(Action::Blocking(scope)) => {
                    let (tables, unknown): (Vec<_>, Vec<_>) = scope
                        .select(captured)
                        .into_iter()
                        .partition(|name| captured.contains(name));
                    if !unknown.is_empty() {
                        warn!(id, tables = ?unknown, "the blocking snapshot skips tables that do not exist or are not captured");
                    }

                    self.blocking.extend((!tables.is_empty()).then(|| Blocking {
                        statements: scope.filters(&tables),
                        progress: serde_json::Value::Null,
                        failures: 0,
                        tables,
                    }));
                }
                Ok(Action::Cancel(cancellation)) => self.cancel(&cancellation, notifier),
                Ok(Action::Resync(tables)) => self.resync(&tables, captured),
                Ok(Action::Stop(scope)) => self.stop(&scope, notifier),
                Ok(Action::Pause) => self.set_paused(true, notifier),
                Ok(Action::Resume) => self.set_paused(false, notifier),
                Ok(Action::Log(message)) => info!(id, "{}", message.replacen("{}", position, 1)),
                Err(error) => warn!(id, %error, "skipped a signal"),
            }
        }

        self.refresh();
    }

    fn resync(&mut self, tables: &[String], captured: &[String]) {
        if self.withheld.is_disabled() {
            warn!("skipped a resync, because `auto.backfill` is off");
            return;
        }
        for name in captured {
            // Skip withheld tables, because they are reloaded anyway as soon as possible.
            if (tables.is_empty() || tables.contains(name)) && !self.is_withheld(name) {
                self.schedule_reload(name, "a resync was requested");
            }
        }
    }

    fn enqueue(&mut self, id: &str, collections: Vec<Collection>, notifier: &mut Notifier) {
        let was_idle = self.queue.is_empty();
        self.queue.extend(collections);
        self.correlation_id = Some(id.to_owned());
        info!(id, tables = ?self.names(), is_paused = self.is_paused, "an incremental snapshot was requested");
        if was_idle {
            self.notify("STARTED", &self.names(), notifier);
        }
    }

    fn stop(&mut self, scope: &Scope, notifier: &mut Notifier) {
        let mut stopped = self.requested_names();
        if !scope.is_empty() {
            let selected = scope.select(&stopped);
            stopped.retain(|name| selected.contains(name));
        }
        if stopped.is_empty() {
            warn!("skipped a `stop-snapshot` signal: no incremental snapshot of its tables is running");
            return;
        }
        self.dequeue(&stopped, notifier);
    }

    /// Cancels the requested reads that `cancellation` covers. Unlike a `stop-snapshot` signal, this also applies to
    /// blocking snapshots.
    fn cancel(&mut self, cancellation: &Cancellation, notifier: &mut Notifier) {
        let mut stopped = self.requested_names();
        stopped.retain(|name| cancellation.covers(name));
        if !stopped.is_empty() {
            self.dequeue(&stopped, notifier);
        }

        self.blocking.retain_mut(|request| {
            request.tables.retain(|name| !cancellation.covers(name));
            if request.tables.is_empty() {
                info!("canceled a blocking snapshot");
                notifier.snapshot("ABORTED");
            }
            !request.tables.is_empty()
        });
    }

    /// Returns the tables whose reads can be stopped. Automatic reads are excluded, because stopping one would leave a
    /// copy silently wrong.
    fn requested_names(&self) -> Vec<String> {
        let requested = self.queue.iter().filter(|read| read.automatic.is_none());
        requested.map(|read| read.name.clone()).collect()
    }

    fn dequeue(&mut self, stopped: &[String], notifier: &mut Notifier) {
        self.remove_reads(|read| read.automatic.is_none() && stopped.contains(&read.name));
        info!(tables = ?stopped, "stopped the incremental snapshot");
        self.notify("ABORTED", stopped, notifier);
    }

    fn set_paused(&mut self, is_paused: bool, notifier: &mut Notifier) {
        if !self.queue.is_empty() && mem::replace(&mut self.is_paused, is_paused) != is_paused {
            info!(is_paused, "changed the state of the incremental snapshot");
            self.notify(
                if is_paused { "PAUSED" } else { "RESUMED" },
                &self.names(),
                notifier,
            );
        }
    }

    fn notify(&self, kind: &str, tables: &[String], notifier: &mut Notifier) {
        let id = self.correlation_id.as_deref();
        notifier.incremental(id, kind, &[("data_collections", &tables.join(","))]);
    }

    /// The tables of the backfills that have not started and are not canceled.
    ///
    /// # Errors
    /// `Config` if a cancellation names no unfinished backfill.
    pub fn pending_backfills(&self) -> Result<Vec<Collection>> {
        let mut wanted = Vec::new();
        let mut unfinished = self.requested_names();
        unfinished.extend(self.blocking.iter().flat_map(|request| request.tables.clone()));

        for signal in &self.signals {
            match signal.action() {
                Ok(Action::Backfill(backfill)) => {
                    unfinished.extend(backfill.tables.clone());
                    wanted.extend(collections(&signal.id, backfill));
                }
                Ok(Action::Resync(tables)) => {
                    wanted.extend(
                        tables
                            .iter()
                            .map(|name| Collection::automatic(name, Extent::Table)),
                    );
                }
                Ok(Action::Incremental(scope) | Action::Blocking(scope)) => {
                    unfinished.extend(scope.select(&[]));
                }
                Ok(Action::Cancel(cancellation)) => {
                    if unfinished.is_empty() {
                        return Err(ConnectorError::config(
                            "there is no unfinished backfill to cancel",
                        ));
                    }
                    if let Some(name) = cancellation.tables.iter().find(|name| !unfinished.contains(name)) {
                        return Err(ConnectorError::config(format!(
                            "the table {name} has no unfinished backfill to cancel; these tables have one: {}",
                            unfinished.join(", ")
                        )));
                    }

                    unfinished.retain(|name| !cancellation.covers(name));
                    wanted.retain(|collection| !cancellation.covers(&collection.name));
                }
                _ => {}
            }
        }
        Ok(wanted)
    }
}

fn collections(id: &str, backfill: Backfill) -> Vec<Collection> {
    let collection = |name| Collection {
        name,
        condition: backfill.condition.clone(),
        surrogate_key: None,
        automatic: None,
        is_unmatched: false,
        correlation_id: Some(id.to_owned()),
    };
    backfill.tables.into_iter().map(collection).collect()
}

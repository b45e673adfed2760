//! Ends a scan whose metadata locks block the application, whatever the scan's own task is doing.
//!
//! A Tokio task probes the locked tables on the *watcher* connection, which holds a named lock, the *lease*. If the worker
//! freezes, `wait_timeout` closes the watcher, and the [`Killer`] takes over on the server. A short timeout on the scan
//! itself could not tell a frozen worker from a slow sink.

mod killer;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_copy::connector::readers::{STALL_TIMEOUT, WATCH_INTERVAL};
use towpath_mysql_wire::{Connection, Error, Flavor, Settings};
use tracing::Instrument;

use self::killer::{Killer, Sessions};
use super::codes::{LOCK_WAIT_TIMEOUT, is_table_missing};
use super::sql::{limit_silence, lock_definition};

/// How long a scan has to close its own connections before they are killed.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The longest pause between probes. The pause grows with the cost of the probes, but has to stay well below the
/// lease's timeout.
const MAX_PAUSE: Duration = Duration::from_millis(500);
const TABLES_PER_PROBE: usize = 64;
const TOO_MANY_USER_CONNECTIONS: u16 = 1203;
const USER_LIMIT_REACHED: u16 = 1226;

pub(crate) struct Guard {
    /// A table appears once for each connection that has locked it.
    tables: watch::Sender<Vec<TableId>>,
    /// Set when another session waits for a table, or to the error of a probe.
    outcome: watch::Receiver<Option<Result<(), String>>>,
    flavor: Flavor,
    task: JoinSet<()>,
}

impl Guard {
    /// Starts the guard. Call this before the scan's connections lock any table, but after opening all of them, because
    /// the user may have a connection limit. `planned` has all tables that the scan may lock.
    pub(crate) async fn start(
        settings: &Settings,
        scans: &mut [Connection],
        planned: &[TableId],
    ) -> Result<Self, Error> {
        for scan in &mut *scans {
            scan.query(&limit_silence(STALL_TIMEOUT)).await?;
        }

        let (tables, locked) = watch::channel(Vec::new());
        let (report, outcome) = watch::channel(None);
        let mut guard = Self {
            tables,
            outcome,
            flavor: scans.first().map_or(Flavor::MySql, Connection::flavor),
            task: JoinSet::new(),
        };

        let connection = match Box::pin(Connection::open(settings)).await {
            Err(error) if matches!(error.code(), Some(TOO_MANY_USER_CONNECTIONS | USER_LIMIT_REACHED)) => {
                tracing::warn!(%error, "this scan cannot yield to DDL; allow the user two more connections");
                guard.task.spawn(async move { report.closed().await });
                return Ok(guard);
            }
            opened => opened?,
        };

        let sessions = Sessions::register(scans, planned)
            .await
            .inspect_err(warn_unguarded)
            .ok();
        let mut watcher = Box::pin(Watcher::start(settings, connection, sessions)).await?;

        let watching = async move {
            tokio::select! {
                biased;
                () = report.closed() => {}
                () = report_waiter(&mut watcher, &locked, &report) => {}
            }
            Box::pin(watcher.end_scan()).await;
        };
        guard.task.spawn(watching.in_current_span());
        Ok(guard)
    }

    /// Watches a table that the scan has locked.
    pub(crate) fn watch(&self, table: &TableId) {
        self.tables.send_modify(|tables| tables.push(table.clone()));
    }

    /// Stops watching a table after [`super::sql::RELEASE_TABLES`]. Does nothing on MariaDB, which still holds the
    /// lock after that statement.
    pub(crate) fn release(&self, table: &TableId) {
        if self.flavor == Flavor::MySql {
            self.tables.send_modify(|tables| {
                if let Some(index) = tables.iter().position(|other| other == table) {
                    tables.swap_remove(index);
                }
            });
        }
    }

    /// Whether another session waits for the scan. The scan must end if this returns `true` or an error.
    pub(crate) fn is_blocking(&self) -> Result<bool> {
        match &*self.outcome.borrow() {
            None => Ok(false),
            Some(Ok(())) => Ok(true),
            Some(Err(error)) => Err(ConnectorError::retriable(format!(
                "the scan was ended, because it could not check for waiting DDL: {error}"
            ))),
        }
    }

    pub(crate) async fn wait_until_blocking(&mut self) -> Result<()> {
        drop(self.outcome.wait_for(Option::is_some).await);
        self.is_blocking().map(drop)
    }

    /// Stops the guard. Close the scan's connections first.
    pub(crate) async fn close(mut self) {
        drop(self.outcome);
        self.task.join_next().await;
    }
}

struct Watcher {
    settings: Settings,
    connection: Connection,
    sessions: Option<Sessions>,
    killer: Option<Killer>,
}

impl Watcher {
    async fn start(
        settings: &Settings,
        mut connection: Connection,
        sessions: Option<Sessions>,
    ) -> Result<Self, Error> {
        connection
            .query(&format!(
                "{}, lock_wait_timeout = 1",
                limit_silence(STALL_TIMEOUT)
            ))
            .await?;
        let mut killer = None;
        if let Some(sessions) = &sessions {
            let started = Box::pin(Killer::start(settings, &mut connection, sessions)).await;
            killer = started.inspect_err(warn_unguarded).ok();
        }
        Ok(Self {
            settings: settings.clone(),
            connection,
            sessions,
            killer,
        })
    }

    /// Continues after a stall. The new killer starts before the old one ends, because the worker can freeze again.
    async fn reconnect(&mut self) -> Result<(), Error> {
        let mut connection = Connection::open(&self.settings).await?;
        if let Some(sessions) = &self.sessions {
            sessions.check(&mut connection).await?;
        }
        let mut next = Self::start(&self.settings, connection, self.sessions.clone()).await?;
        if let Some(killer) = &self.killer {
            killer.cancel(&mut next.connection).await?;
        }
        *self = next;
        Ok(())
    }

    async fn end_scan(mut self) {
        if let Some(sessions) = &self.sessions {
            drop(timeout(GRACE_PERIOD, self.connection.query_all(&sessions.kills("TRUE"))).await);
        }
        let killer = self.killer.map(|killer| killer.connection);
        for mut connection in [self.connection].into_iter().chain(killer) {
            // Wait for the statements in flight first, because closing would otherwise open another connection to
            // cancel them.
            drop(timeout(GRACE_PERIOD, connection.query("DO 0")).await);
            connection.close().await;
        }
    }
}

fn warn_unguarded(error: &Error) {
    tracing::warn!(
        %error,
        "a paused task or frozen worker can block DDL during this scan; allow `GET_LOCK` and one more connection"
    );
}

async fn report_waiter(
    watcher: &mut Watcher,
    locked: &watch::Receiver<Vec<TableId>>,
    report: &watch::Sender<Option<Result<(), String>>>,
) {
    let mut pause = WATCH_INTERVAL;
    let outcome = loop {
        sleep(pause).await;
        let began = Instant::now();
        let tables = locked.borrow().clone();
        match probe(&mut watcher.connection, &tables).await {
            Ok(()) => pause = (began.elapsed() * 4).clamp(WATCH_INTERVAL, MAX_PAUSE),
            Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => break Ok(()),
            // The scan has released the table meanwhile.
            Err(error) if is_table_missing(&error) => {}
            Err(error) if error.is_transient() => {
                if let Err(error) = Box::pin(watcher.reconnect()).await {
                    break Err(error.to_string());
                }
                pause = WATCH_INTERVAL;
            }
            Err(error) => break Err(error.to_string()),
        }
    };

    report.send_replace(Some(outcome));
    sleep(GRACE_PERIOD).await;
}

/// Probes the tables by trying to lock their definitions. This times out if a session waits for an exclusive lock,
/// because all later users of the table queue behind that session. Unlike reading the process list, this needs no
/// privilege.
async fn probe(watcher: &mut Connection, tables: &[TableId]) -> Result<(), Error> {
    if tables.is_empty() {
        // Any statement renews the lease.
        watcher.query("DO 0").await?;
    }
    for group in tables.chunks(TABLES_PER_PROBE) {
        watcher.query(&lock_definitions(group)).await?;
    }
    Ok(())
}

fn lock_definitions(tables: &[TableId]) -> String {
    tables
        .iter()
        .map(|id| format!("({})", lock_definition(id)))
        .collect::<Vec<_>>()
        .join(" UNION ALL ")
}

//! The source task: loads the offsets of its tables, runs a background reader, and returns the reader's batches from
//! `poll`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use towpath_connect::source::{SourceActivity, SourceTask, SourceTaskContext};
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, FindingKind, OffsetMap, Result, Severity, SourceRecord,
};
use towpath_sql_client::database::Database;
use towpath_sql_client::table::TableId;
use tracing::Instrument;

use super::keys;
use super::keys::choices::Mode;
use super::look_back::LookBack;
use super::offset::{Partition, Position};
use super::outages::Outages;
use super::reader::{self, Reader, ReaderState};
use super::rows::{Delivery, Route};
use super::session::ReaderId;
use super::settings::Settings;
use super::work::{Reading, StartOffset, Work};
use crate::keys::Flavour;
use crate::table_list;

const MISSING_HINT: &str =
    "check the names, `schema.pattern`, `catalog.pattern`, `table.types` and the user's privileges";

/// The source task. It copies its assigned tables, or the result of the custom query.
pub(crate) struct JdbcSourceTask {
    flavour: Flavour,
    running: Option<Running>,
    /// The maximum time that one poll waits.
    linger: Duration,
    /// Whether the task has nothing to read only because the connector has not listed the tables yet.
    awaits_tables: bool,
    missing_tables: Option<Finding>,
}

/// The state of a running task. It is absent if the task has nothing to read.
struct Running {
    deliveries: mpsc::Receiver<Delivery>,
    outages: Outages,
    start_offsets: mpsc::Receiver<StartOffset>,
    /// The offset for `take_offset` to return.
    start_offset: Option<StartOffset>,
    context: SourceTaskContext,
    /// The run in progress at the last poll, which the reader follows.
    run: watch::Sender<Option<u64>>,
    is_bulk: bool,
    reader_state: watch::Receiver<ReaderState>,
    /// Whether the last poll returned rows. If so, the next poll first reports any outage.
    gave_rows: bool,
    cancel: CancellationToken,
    reader: JoinSet<()>,
    shutdown: Duration,
}

impl JdbcSourceTask {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            running: None,
            linger: Duration::MAX,
            awaits_tables: false,
            missing_tables: None,
        }
    }
}

#[async_trait]
impl SourceTask for JdbcSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let settings = Arc::new(Settings::parse(self.flavour, config)?);
        self.linger = settings.limits.linger;
        let tables = tables(&settings, config)?;
        let has_nothing = settings.query.is_none() && tables.is_empty();
        // Report missing tables only from task 0, because every task has the same list.
        self.missing_tables = missing_tables(config, has_nothing).filter(|_| context.task() == 0);

        if has_nothing {
            self.awaits_tables = config.get(keys::TABLES_FETCHED) != Some("true");
            let why = if self.awaits_tables {
                "the tables are not known yet"
            } else {
                "no table matches the configuration"
            };
            tracing::warn!(
                connector = context.connector(),
                task = context.task(),
                why,
                "the task has nothing to read"
            );
            return Ok(());
        }

        let readings = readings(&settings, tables, &context).await?;
        let session = reader::connect_at_start(&settings.connection).await?;
        let (out, deliveries) = mpsc::channel(settings.limits.waiting_batches);
        let cancel = CancellationToken::new();
        let shutdown = settings.limits.shutdown;
        let is_bulk = settings.progress.mode == Mode::Bulk;
        let (starts, start_offsets) = mpsc::channel(1);
        let run = watch::Sender::new(context.current_run());

        let reader = Reader::new(
            ReaderId::new(&context, config, &settings.connection),
            Work::new(settings, readings, out, starts),
            session,
            run.subscribe(),
        );
        let outages = reader.outages();
        let reader_state = reader.state.subscribe();
        let mut running = JoinSet::new();
        running.spawn(reader.run(cancel.clone()).in_current_span());

        self.running = Some(Running {
            deliveries,
            outages,
            start_offsets,
            start_offset: None,
            context,
            run,
            is_bulk,
            reader_state,
            gave_rows: false,
            cancel,
            reader: running,
            shutdown,
        });
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let wait = max_wait.min(self.linger);
        let Some(running) = &mut self.running else {
            sleep(wait).await;
            return Ok(Vec::new());
        };

        let run = running.context.current_run();
        running
            .run
            .send_if_modified(|known| std::mem::replace(known, run) != run);

        // Report an outage after a poll that returned rows, so that rows from other tables do not hide an unreadable
        // table.
        if std::mem::take(&mut running.gave_rows)
            && let Some(outage) = running.outages.error()
        {
            return Err(outage);
        }

        match timeout(wait, running.deliveries.recv()).await {
            // Report any outage, because the runtime would take an empty batch to mean that the source is idle.
            Err(_) => running.outages.error().map_or(Ok(Vec::new()), Err),
            Ok(Some(Ok(records))) if records.is_empty() => {
                running.start_offset = running.start_offsets.try_recv().ok();
                Ok(records)
            }
            Ok(Some(delivery)) => {
                running.gave_rows = true;
                delivery
            }
            Ok(None) => Err(running.unexpected_end().await),
        }
    }

    fn activity(&self) -> SourceActivity {
        match &self.running {
            _ if self.awaits_tables => SourceActivity::Busy("waiting for the list of tables"),
            Some(running) => running.activity(),
            None => SourceActivity::Idle,
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.missing_tables.clone().filter(|_| !self.awaits_tables));
        findings.extend(self.running.iter().flat_map(|running| running.outages.findings()));
        findings
    }

    fn take_offset(&mut self) -> Option<StartOffset> {
        self.running.as_mut()?.start_offset.take()
    }

    fn can_replay(&self) -> bool {
        true
    }

    async fn stop(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        running.cancel.cancel();
        // Unblock the reader if it is waiting for channel capacity.
        running.deliveries.close();
        let ended = async { while running.reader.join_next().await.is_some() {} };
        if timeout(running.shutdown, ended).await.is_err() {
            let waited_ms = u64::try_from(running.shutdown.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(waited_ms, "timed out waiting for the current read to stop");
            running.reader.shutdown().await;
        }
    }
}

impl Running {
    fn activity(&self) -> SourceActivity {
        // Read the reader's state before checking the channel, because the reader sends its last batch before it
        // changes its state.
        let state = *self.reader_state.borrow();
        let current = *self.run.borrow();
        let is_drained = self.deliveries.is_empty();
        match state {
            ReaderState::Copied(run) if is_drained && Some(run) == current => {
                SourceActivity::CaughtUp { run }
            }
            _ if self.is_bulk && current.is_some() => SourceActivity::Busy("copying the tables"),
            ReaderState::Idle(seen) if is_drained && seen == current => SourceActivity::Idle,
            ReaderState::Reading | ReaderState::Idle(_) | ReaderState::Copied(_) => SourceActivity::Blocked,
        }
    }

    /// Builds the error for a reader that closed its channel without reporting an error, which only a panic can cause.
    async fn unexpected_end(&mut self) -> ConnectorError {
        let error = ConnectorError::bug("the table reader stopped unexpectedly");
        match self.reader.join_next().await {
            Some(Err(panic)) => error.with_source(panic),
            _ => error,
        }
    }
}

/// Reports missing tables. The tasks do this, and not the connector, because only a task's findings fail a run.
fn missing_tables(config: &ConfigMap, has_nothing: bool) -> Option<Finding> {
    let message = match config.get(keys::TABLES_MISSING) {
        Some(entries) => format!("no table matches {entries} of the include list"),
        None if has_nothing => "no table matches the configuration".to_owned(),
        None => return None,
    };
    let severity = if has_nothing {
        Severity::Failing
    } else {
        Severity::Degraded
    };
    let mut finding = Finding::new(FindingKind::MissingInput, severity, message, MISSING_HINT);
    finding.key = config.get(keys::TABLES_MISSING_KEY).map(str::to_owned);
    Some(finding)
}

fn tables(settings: &Settings, config: &ConfigMap) -> Result<Vec<TableId>> {
    if settings.query.is_some() {
        return Ok(Vec::new());
    }
    let text = config.get(keys::TABLES).unwrap_or_default();
    table_list::parse_list(text, settings.database())
        .ok_or_else(|| ConnectorError::config("the task's key `tables` is not a list of quoted names"))
}

async fn readings(
    settings: &Settings,
    tables: Vec<TableId>,
    context: &SourceTaskContext,
) -> Result<Vec<Reading>> {
    let mode = settings.progress.mode;
    let sources: Vec<(Option<TableId>, Route)> = if settings.query.is_some() {
        vec![(None, route_of_query(settings))]
    } else {
        let routes = tables.into_iter().map(|table| {
            let route = route_of_table(settings, &table);
            (Some(table), route)
        });
        routes.collect()
    };

    let offsets = if mode == Mode::Bulk {
        vec![OffsetMap::new(); sources.len()]
    } else {
        let partitions: Vec<&Partition> = sources.iter().map(|(_, route)| &route.partition).collect();
        stored_offsets(&partitions, context).await?
    };

    let readings = sources.into_iter().zip(offsets).map(|((table, route), offset)| {
        let look_back = LookBack::new(settings, &offset, context.is_exactly_once());
        Reading::new(table, Arc::new(route), Position::from_map(&offset), look_back)
    });
    Ok(readings.collect())
}

fn route_of_table(settings: &Settings, table: &TableId) -> Route {
    let connection = &settings.connection;
    let catalog = match connection.url.database {
        Database::Postgres => connection.url.name.as_deref().or(connection.user.as_deref()),
        Database::MySql | Database::Sqlite => None,
    };
    Route {
        source: format!("table \"{table}\""),
        topic: format!("{}{}", settings.topic_prefix, table.name).into(),
        schema_name: Some(table.name.as_str().into()),
        partition: Partition::for_table(table, settings.progress.mode, catalog),
    }
}

fn route_of_query(settings: &Settings) -> Route {
    Route {
        source: "the rows of the query".to_owned(),
        topic: settings.topic_prefix.as_str().into(),
        schema_name: None,
        partition: Partition::for_query(),
    }
}

/// Loads the stored offsets, falling back to the partition formats of other connector versions.
async fn stored_offsets(partitions: &[&Partition], context: &SourceTaskContext) -> Result<Vec<OffsetMap>> {
    let mut wanted: Vec<OffsetMap> = partitions.iter().map(|p| p.current.as_ref().clone()).collect();
    wanted.extend(partitions.iter().flat_map(|partition| partition.others.clone()));
    let mut stored = context.offsets(&wanted).await?.into_iter();
    let current: Vec<Option<OffsetMap>> = stored.by_ref().take(partitions.len()).collect();
    let found = partitions.iter().zip(current).map(|(partition, current)| {
        let others: Vec<Option<OffsetMap>> = stored.by_ref().take(partition.others.len()).collect();
        let offset = current.or_else(|| others.into_iter().flatten().next());
        offset.unwrap_or_default()
    });
    Ok(found.collect())
}

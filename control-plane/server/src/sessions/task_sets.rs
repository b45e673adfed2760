//! Writes the task configurations that connector instances generate. One connector's set can be megabytes, so sets
//! arrive in parts and are written concurrently. They block neither other reports nor other connectors.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use towpath_raft::Reads as _;
use towpath_state::{Change, UnitReport};
use towpath_types::previous_release::BEHAVIOR_VERSION;
use towpath_types::{ConnectorConfig, ConnectorName, Epoch, UnitId, UnitState};
use towpath_wire::convert::required_unit;
use towpath_wire::v1;

use super::end::SessionEnd;
use super::log::{SessionLog, Written};
use super::messages::{MessageError, text_bytes};

/// Maximum bytes buffered for one set. The log would reject a larger set.
const MAX_SET_BYTES: usize = 32 * 1024 * 1024;

const MIB: usize = 1024 * 1024;

/// The task configurations received so far from one run of a connector instance.
#[derive(Debug, Default, PartialEq)]
struct TaskSet {
    epoch: Epoch,
    configs: Vec<Arc<ConnectorConfig>>,
    /// The number of configurations received, including those dropped because of the size limit.
    count: usize,
    bytes: usize,
}

/// A session's task sets that are being received or written.
#[derive(Debug, Default)]
struct TaskSets {
    /// Sets that await further parts.
    incomplete: BTreeMap<ConnectorName, TaskSet>,
    /// The connectors with a write in progress, each with the set to write next, if any.
    writing: BTreeMap<ConnectorName, Option<TaskSet>>,
}

/// Writes task sets until the session has ended and all sets are written.
pub(super) async fn write(log: SessionLog<'_>, mut parts: mpsc::Receiver<v1::TaskConfigsPart>) -> SessionEnd {
    let mut sets = TaskSets::default();
    let mut writing = FuturesUnordered::new();
    let mut may_come = true;
    loop {
        let next = tokio::select! {
            biased;
            Some((connector, written)) = writing.next() => {
                if let Err(ending) = written {
                    return ending;
                }
                sets.finish_write(connector)
            }
            part = parts.recv(), if may_come => match part.map(|part| sets.take_up(part)) {
                Some(Ok(next)) => next,
                Some(Err(error)) => return SessionEnd::BadMessage(error),
                None => {
                    may_come = false;
                    None
                }
            },
            else => return SessionEnd::Closed,
        };
        if let Some((connector, set)) = next {
            writing.push(write_set(log, connector, set));
        }
    }
}

impl TaskSets {
    /// Adds a part. Returns its set if it is complete and can be written now.
    fn take_up(
        &mut self,
        part: v1::TaskConfigsPart,
    ) -> Result<Option<(ConnectorName, TaskSet)>, MessageError> {
        let configs = part.configs.unwrap_or_default();
        let connector = required_unit(configs.connector)?.connector_name().clone();
        let epoch = Epoch(configs.epoch);

        let mut set = self.incomplete.remove(&connector).unwrap_or_default();
        if set.epoch != epoch {
            // The instance restarted between two parts.
            set = TaskSet {
                epoch,
                ..TaskSet::default()
            };
        }
        set.extend(configs.configs);

        if part.more {
            self.incomplete.insert(connector, set);
            return Ok(None);
        }
        if let Some(next) = self.writing.get_mut(&connector) {
            *next = Some(set);
            return Ok(None);
        }
        self.writing.insert(connector.clone(), None);
        Ok(Some((connector, set)))
    }

    /// Marks a write as finished. Returns the connector's next set, if one has arrived in the meantime.
    fn finish_write(&mut self, connector: ConnectorName) -> Option<(ConnectorName, TaskSet)> {
        let next = self.writing.remove(&connector)??;
        self.writing.insert(connector.clone(), None);
        Some((connector, next))
    }
}

impl TaskSet {
    fn extend(&mut self, configs: Vec<v1::Config>) {
        self.count += configs.len();
        for mut config in configs.into_iter().map(ConnectorConfig::from) {
            // Remove the key, so that it does not appear in the task configurations that the REST API shows.
            config.remove(BEHAVIOR_VERSION);
            self.bytes += text_bytes(&config);
            if self.is_too_large() {
                self.configs = Vec::new();
            } else {
                self.configs.push(Arc::new(config));
            }
        }
    }

    fn is_too_large(&self) -> bool {
        self.bytes > MAX_SET_BYTES
    }
}

/// Writes a set. A set that is too large fails its connector, without affecting any other.
async fn write_set(
    log: SessionLog<'_>,
    connector: ConnectorName,
    set: TaskSet,
) -> (ConnectorName, Result<(), SessionEnd>) {
    let written = async {
        if set.is_too_large() {
            return fail(log, &connector, &set, set.bytes, MAX_SET_BYTES).await;
        }

        let keeps_tasks = log.store.read_local(|state| {
            let stored = state.connector(connector.as_str());
            stored.is_some_and(|stored| stored.keeps_tasks(&set.configs))
        });
        if keeps_tasks {
            return Ok(());
        }

        let change = Change::PutTaskConfigs {
            from: log.session.reporter.clone(),
            connector: connector.clone(),
            epoch: set.epoch,
            configs: set.configs.clone(),
        };
        match log.write(change).await? {
            Written::Applied(_) | Written::Outdated => Ok(()),
            Written::TooLarge { bytes, limit } => fail(log, &connector, &set, bytes, limit).await,
        }
    };
    let written = written.await;
    (connector, written)
}

async fn fail(
    log: SessionLog<'_>,
    connector: &ConnectorName,
    set: &TaskSet,
    bytes: usize,
    limit: usize,
) -> Result<(), SessionEnd> {
    let unit = UnitId::Connector(connector.clone());
    let count = set.count;
    let size = bytes.div_ceil(MIB);
    let limit = limit / MIB;
    let reason = format!(
        "the configurations of the connector's {count} tasks take {size} MiB together, and at most {limit} MiB can be kept: \
         lower `tasks.max`, or make the connector's configuration shorter"
    );
    tracing::warn!(%connector, reason, "a connector's task configurations are too large");

    let version = log.store.read_local(|state| {
        let status = state.unit(&unit)?.status.as_ref()?;
        status.version.as_deref().map(str::to_owned)
    });
    let report = UnitReport {
        unit,
        epoch: set.epoch,
        state: UnitState::Failed,
        trace: Some(format!(
            "org.apache.kafka.connect.errors.ConnectException: {reason}\n"
        )),
        version,
    };
    let from = log.session.reporter.clone();
    let reports = vec![report];
    log.write(Change::ReportUnitStates { from, reports })
        .await
        .map(drop)
}

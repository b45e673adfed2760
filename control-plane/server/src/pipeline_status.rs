//! Follows each pipeline's sinks on the leader, in memory, so that lists and metrics need no request to a worker.
//! [`follow`] runs until the node stops.

mod progress;
mod tables;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::{Instant, sleep};
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{ClusterState, Connector};
use towpath_telemetry::metrics::{Kind, Samples, length};
use towpath_types::{ConnectorName, TargetState, UnitId, UnitState, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::reported_table::State;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use self::progress::{Positions, Progress, Version};
use crate::clock::now_ms;
use crate::health::Verdicts;
use crate::pipelines::pipelines_in;
use crate::runs::ask_instance_worker;
use crate::sessions::Directory;

/// The interval between samples of the tasks' positions, which workers have in memory.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between reads of Kafka's offsets, each of which makes a worker open two clients.
const OFFSETS_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between reads of Kafka's offsets while a client waits for the sink.
const PROMPT_OFFSETS_INTERVAL: Duration = Duration::from_millis(400);
const QUICK_DEADLINE: Duration = Duration::from_secs(2);
const OFFSETS_DEADLINE: Duration = Duration::from_secs(15);

/// The progress of each sink. A std mutex: never held across an await, or while the cluster state is being locked.
#[derive(Debug, Default)]
pub(crate) struct SinkProgress(Mutex<BTreeMap<ConnectorName, Progress>>);

/// A pipeline's source and one of its sinks.
pub(crate) struct Link {
    pipeline: String,
    source_name: ConnectorName,
    pub(crate) sink_name: ConnectorName,
    pub(crate) source: Connector,
    pub(crate) sink: Connector,
    /// Whether the source or the sink is failing, paused or stopped.
    is_blocked: bool,
    /// From the report of an ordered sink.
    reported_lag: Option<Duration>,
}

impl SinkProgress {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConnectorName, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Link {
    /// Creates a link. `ends` holds the verdicts of the source and the sink.
    pub(crate) fn new(
        state: &ClusterState,
        directory: &Directory,
        pipeline: &str,
        ends: [&v1::ConnectorHealth; 2],
    ) -> Option<Self> {
        let named = |name: &str| {
            Some((
                state.connector_info(name)?.name.clone(),
                state.connector(name)?.clone(),
            ))
        };
        let (source_name, source) = named(&ends[0].name)?;
        let (sink_name, sink) = named(&ends[1].name)?;
        let report = directory.copies.get(state, sink_name.as_str());
        let source_time = report.and_then(|report| report.visible_time_ms());

        Some(Self {
            pipeline: pipeline.to_owned(),
            is_blocked: ends.iter().any(|health| health.verdict() == v1::Verdict::Failing)
                || [source.target, sink.target] != [TargetState::Running; 2]
                || source.config.is_ordered_copy() != sink.config.is_ordered_copy(),
            reported_lag: source_time
                .map(|time| Duration::from_millis(now_ms().saturating_sub(time.unsigned_abs()))),
            source_name,
            sink_name,
            source,
            sink,
        })
    }

    pub(crate) fn is_default_format(&self) -> bool {
        !self.source.config.is_ordered_copy() && !self.sink.config.is_ordered_copy()
    }

    pub(crate) fn lag_ms(&self, directory: &Directory) -> Option<u64> {
        self.with_progress(directory, |progress| {
            progress.note_reported_lag(self.reported_lag);
            progress.lag().map(millis)
        })
    }

    /// Whether the copy is complete. Always false unless both connectors use the default format.
    pub(crate) fn is_complete(&self, directory: &Directory) -> bool {
        self.with_progress(directory, |progress| progress.is_complete(self.version()))
    }

    /// Measures a link in the default format. It also makes the sink commit, because only committed offsets prove that
    /// the target has the rows.
    pub(crate) async fn describe(&self, directory: &Directory, target: &mut v1::PipelineTarget) {
        let Some(capture) = self.sample(directory, true).await else {
            let error = self.unsupported();
            let activity = error.as_deref().unwrap_or("waiting for the connectors to run");
            target.activity = Some(activity.to_owned());
            target.is_complete = false;
            target.topics.get_or_insert_default().error = error;
            return;
        };

        let interval = capture
            .loaded_at
            .map_or(OFFSETS_INTERVAL, |_| PROMPT_OFFSETS_INTERVAL);
        if self.with_progress(directory, |progress| progress.take_turn(interval)) {
            request_commit(directory, &self.sink_name, &self.sink).await;
            if capture.has_withheld {
                // Make the source commit too, because a reload may be waiting for that commit.
                request_commit(directory, &self.source_name, &self.source).await;
            }
            self.read_offsets(directory).await;
        }

        self.with_progress(directory, |progress| {
            target.is_complete = progress.is_complete(self.version());
            target.lag_ms = progress.lag().map(millis);
            tables::describe(&self.source.config, capture, progress, target);
        });
    }

    fn with_progress<R>(&self, directory: &Directory, work: impl FnOnce(&mut Progress) -> R) -> R {
        work(
            directory
                .sink_progress
                .lock()
                .entry(self.sink_name.clone())
                .or_default(),
        )
    }

    /// `None` unless all tasks have started with the current configurations, in the default format.
    fn version(&self) -> Option<Version> {
        let has_started = |connector: &Connector| {
            let mut states = connector
                .tasks
                .iter()
                .map(|task| Some(task.unit.status.as_ref()?.state));
            connector.has_current_tasks()
                && connector.target != TargetState::Stopped
                && states.all(|state| matches!(state, Some(UnitState::Running | UnitState::Paused)))
        };
        let version = (self.source.tasks.first()?.unit.epoch, self.sink.task_set);
        (self.is_default_format() && has_started(&self.source) && has_started(&self.sink)).then_some(version)
    }

    fn unsupported(&self) -> Option<String> {
        let reason = "the progress is unknown, because the source runs in Java";
        self.source.runs_in_java().then(|| reason.to_owned())
    }

    /// Reads the tasks' positions, and returns the source's status.
    async fn sample(&self, directory: &Directory, with_tables: bool) -> Option<v1::CaptureStatus> {
        let version = self.version().filter(|_| self.unsupported().is_none())?;
        let request = Request::CheckPositions(v1::CheckPositions {
            connectors: vec![self.source_name.to_string(), self.sink_name.to_string()],
            with_tables,
        });

        let at = Instant::now();
        let mut tasks = Vec::new();
        for answer in ask_task_workers(directory, &[&self.source, &self.sink], request).await {
            if let Answer::Positions(positions) = answer {
                tasks.extend(positions.tasks);
            }
        }

        let mut source = take_current(&mut tasks, &self.source_name, &self.source)?.pop()?;
        let mut capture = source.capture.take()?;
        let tables = std::mem::take(&mut capture.tables);
        let positions = Positions {
            at,
            version,
            settled: source.settled,
            capture: capture.clone(),
        };

        // Ignore the positions of a blocked link, because a sink that keeps failing reads the same records again.
        let sinks = take_current(&mut tasks, &self.sink_name, &self.sink).filter(|_| !self.is_blocked);
        self.with_progress(directory, |progress| {
            progress.note_positions(positions, sinks.as_deref());
        });
        Some(v1::CaptureStatus { tables, ..capture })
    }

    async fn read_offsets(&self, directory: &Directory) {
        // Take the source's positions before reading the offsets, so that the end offsets include the source's settled
        // records.
        let positions = self.with_progress(directory, |progress| progress.positions(self.version()).cloned());
        let Some(positions) = positions else { return };
        let request = Request::CheckBacklog(v1::CheckBacklog {
            connector: self.sink_name.to_string(),
            config: Some((&*self.sink.config).into()),
            with_all_partitions: true,
            ..v1::CheckBacklog::default()
        });
        let answer =
            ask_instance_worker(directory, &self.sink_name, &self.sink, request, OFFSETS_DEADLINE).await;
        self.with_progress(directory, |progress| match answer {
            Ok(Answer::Backlog(backlog)) => progress.note_offsets(positions, backlog.partitions),
            Ok(_) => progress.error = Some("the worker sent an unexpected answer".to_owned()),
            Err(error) => progress.error = Some(format!("the sink's offsets cannot be read: {error}")),
        });
    }

    async fn read_offsets_if_needed(&self, directory: &Directory) {
        let is_due = |progress: &mut Progress| {
            progress.needs_offsets(self.version()) && progress.take_turn(OFFSETS_INTERVAL)
        };
        if !self.is_blocked && self.unsupported().is_none() && self.with_progress(directory, is_due) {
            self.read_offsets(directory).await;
        }
    }
}

pub(crate) async fn follow(store: &dyn ClusterStore, directory: &Directory) {
    let current = || store.read_local(|state| links(state, directory));
    let positions = async {
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let links = current();
            let sinks: BTreeSet<_> = links.iter().map(|link| &link.sink_name).collect();
            directory
                .sink_progress
                .lock()
                .retain(|sink, _| sinks.contains(sink));

            let mut samples = Vec::new();
            for link in &links {
                link.with_progress(directory, |progress| {
                    progress.note_reported_lag(link.reported_lag);
                    progress.note_blocked(link.is_blocked, link.version());
                });
                samples.push(link.sample(directory, false));
            }
            join_all(samples).await;
        }
    };

    // A separate loop, so that a slow broker delays no sample.
    let offsets = async {
        loop {
            sleep(OFFSETS_INTERVAL).await;
            for link in current() {
                link.read_offsets_if_needed(directory).await;
            }
        }
    };

    join(Box::pin(positions), Box::pin(offsets)).await;
}

pub(crate) fn write_metrics(out: &mut dyn Samples, state: &ClusterState, directory: &Directory) {
    let links = links(state, directory);
    let labels = |link: &Link| {
        vec![
            ("pipeline", Cow::Owned(link.pipeline.clone())),
            ("sink", Cow::Owned(link.sink_name.to_string())),
        ]
    };

    let help = "How far a pipeline's copy is behind its source; reported only by the leader";
    out.family("towpath_pipeline_lag_seconds", Kind::Gauge, help);
    for link in &links {
        let lag = link.with_progress(directory, |progress| progress.least_lag());
        if let Some(lag) = link.reported_lag.or(lag) {
            out.sample(&labels(link), lag.as_secs_f64());
        }
    }

    let help = "The tables of an ordered copy by state; reported only by the leader";
    out.family("towpath_pipeline_tables", Kind::Gauge, help);
    for link in &links {
        let Some(report) = directory.copies.get(state, link.sink_name.as_str()) else {
            continue;
        };
        for (name, wanted) in [
            ("loading", State::Loading),
            ("live", State::Live),
            ("parked", State::Parked),
        ] {
            let count = report
                .tables
                .iter()
                .filter(|table| table.state() == wanted)
                .count();
            let mut labels = labels(link);
            labels.push(("state", Cow::Borrowed(name)));
            out.sample(&labels, length(count));
        }
    }
}

/// Returns the links of all pipelines. Empty unless this node is the leader.
pub(crate) fn links(state: &ClusterState, directory: &Directory) -> Vec<Link> {
    let mut links = Vec::new();
    if !directory.is_leading() {
        return links;
    }
    let verdicts = std::cell::LazyCell::new(|| Verdicts::new(state, directory));
    let health = |name: &str| (*verdicts).get(state.connector_info(name)?.name, |_| false);
    for members in pipelines_in(state, &directory.tenants.current()) {
        let source = health(&members.source);
        let link = |sink: &String| {
            Link::new(
                state,
                directory,
                &members.name,
                [source.as_ref()?, &health(sink)?],
            )
        };
        links.extend(members.sinks.iter().filter_map(link));
    }
    links
}

/// Returns the position of each of the connector's tasks, or `None` if one is missing or from another epoch.
fn take_current(
    positions: &mut Vec<v1::TaskPosition>,
    name: &ConnectorName,
    connector: &Connector,
) -> Option<Vec<v1::TaskPosition>> {
    let mut own = Vec::new();
    for (number, task) in (0..).zip(&connector.tasks) {
        let unit = Some(v1::UnitId::from(&UnitId::task(name, number)));
        let is_current =
            |position: &v1::TaskPosition| position.unit == unit && position.epoch == task.unit.epoch.get();
        own.push(positions.swap_remove(positions.iter().position(is_current)?));
    }
    Some(own)
}

fn task_workers<'a>(connectors: &[&'a Connector]) -> BTreeSet<&'a WorkerId> {
    let tasks = connectors.iter().flat_map(|connector| &connector.tasks);
    tasks
        .filter_map(|task| Some(&task.unit.holder.as_ref()?.worker))
        .collect()
}

/// Sends a request to the workers of these connectors' tasks. Ignores failures, because the next sample asks again.
async fn ask_task_workers(directory: &Directory, connectors: &[&Connector], request: Request) -> Vec<Answer> {
    let mut asked = Vec::new();
    for worker in task_workers(connectors) {
        let session = directory.session(worker);
        let request = request.clone();
        asked.push(async move { session?.ask(request, QUICK_DEADLINE).await.ok() });
    }
    join_all(asked).await.into_iter().flatten().collect()
}

async fn request_commit(directory: &Directory, name: &ConnectorName, connector: &Connector) {
    let request = Request::RequestCommit(v1::RequestCommit {
        connector: name.to_string(),
    });
    ask_task_workers(directory, &[connector], request).await;
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

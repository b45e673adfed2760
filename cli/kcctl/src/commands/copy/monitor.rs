//! Observes the copy of `towpath replicate`. Its output, its `/health` and `--status` all show the same [`Snapshot`].

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};
use towpath_wire::v1::{Pipeline, PipelineFinding};

use super::LOADING;
pub(crate) use super::reasons::NOTICE;
use super::reasons::{self, DEGRADED, DISK_FULL, FAILING, NO_STATUS, UNAVAILABLE};
use crate::api::{ApiError, if_found};
use crate::commands::diagnosis::without_class;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between writes of the status file while the phase and the verdict stay the same.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the source measures the WAL that its slot retains.
const RETAINED_INTERVAL: Duration = Duration::from_secs(5);
/// How long the server may give no status before the copy counts as failing.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// An older snapshot says nothing about the copy. It exceeds [`STATUS_TIMEOUT`] plus [`SAVE_INTERVAL`].
const MAX_SNAPSHOT_AGE_MS: i64 = 15_000;
/// How long after the start a failure may still be caused by the previous settings, such as an old password.
const START_GRACE: Duration = Duration::from_secs(3);
/// How much older than the tables' states the text of a reason can be.
const REASON_DELAY: Duration = Duration::from_secs(12);

pub(crate) const HEALTHY: &str = "HEALTHY";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    #[default]
    Starting,
    Copying,
    Following,
    Waiting,
    Paused,
    Stopped,
}

/// The state of a copy at one time. It is also the content of the status file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    pub(crate) observed_ms: i64,
    pub(crate) phase: Phase,
    /// The replication slot of a PostgreSQL source.
    pub(crate) slot: Option<String>,
    pub(crate) retained_bytes: Option<u64>,
    /// Its reasons are worded for the command, and sanitized.
    pub(crate) pipeline: Pipeline,
}

/// The state of a data directory whose disk is full.
#[derive(Debug)]
pub struct FullDisk {
    pub directory: PathBuf,
    /// Whether no changes are copied. Until then, the copy uses the space that it had kept in reserve.
    pub is_blocking: bool,
}

/// Holds the latest snapshot of this process's copy.
pub struct Monitor {
    file: PathBuf,
    full_disk: Box<dyn Fn() -> Option<FullDisk> + Send + Sync>,
    /// `None` until the pipeline runs. A std mutex: never held across an await.
    latest: Mutex<Option<Snapshot>>,
}

/// Takes the snapshots of one run.
pub(crate) struct Observer<'a> {
    session: &'a Session<'a>,
    monitor: &'a Monitor,
    pub(super) is_new: bool,
    began_at: Instant,
    answered_at: Instant,
    /// The server's last answer.
    pipeline: Pipeline,
    slot: Option<String>,
    retained_bytes: Option<u64>,
    /// When a table was last seen loading.
    loading_at: Instant,
    poll_at: Instant,
    measure_at: Instant,
    save_at: Instant,
}

impl Phase {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Starting => "Starting",
            Self::Copying => "Copying",
            Self::Following => "Following changes",
            Self::Waiting => "Waiting",
            Self::Paused => "Paused",
            Self::Stopped => "Stopped",
        }
    }
}

impl Snapshot {
    /// Adds what the reader of a snapshot knows now: that the snapshot is too old, or that the disk is full.
    pub(crate) fn update(&mut self, disk: Option<FullDisk>) {
        if self.is_outdated() {
            self.add_missing_status();
        }
        self.add_disk(disk);
    }

    pub(crate) fn is_outdated(&self) -> bool {
        towpath_clock::now_ms() - self.observed_ms > MAX_SNAPSHOT_AGE_MS
    }

    pub(crate) fn has_full_disk(&self) -> bool {
        self.pipeline
            .reasons
            .iter()
            .any(|reason| reason.code == DISK_FULL)
    }

    fn add_missing_status(&mut self) {
        self.pipeline.lag_ms = None;
        self.add_reason(PipelineFinding {
            code: NO_STATUS.to_owned(),
            severity: FAILING.to_owned(),
            message: "the process reports no status, so it may be copying nothing".to_owned(),
            fix: "unless it is still starting, check its output, its disk and the machine's load".to_owned(),
            ..PipelineFinding::default()
        });
    }

    fn add_disk(&mut self, disk: Option<FullDisk>) {
        let Some(disk) = disk else { return };
        let (severity, effect) = if disk.is_blocking {
            // Remove the effects of the full disk: the source cannot write the log, nor the process its status file.
            let Pipeline { reasons, source, .. } = &mut self.pipeline;
            reasons
                .retain(|one| one.code != NO_STATUS && (one.code != UNAVAILABLE || one.connector != *source));
            (FAILING, "so no changes are copied")
        } else {
            (DEGRADED, "and the copy is using its last reserve")
        };
        self.add_reason(PipelineFinding {
            code: DISK_FULL.to_owned(),
            severity: severity.to_owned(),
            message: format!("the disk of {} is full, {effect}", disk.directory.display()),
            fix: "free some space on that disk".to_owned(),
            ..PipelineFinding::default()
        });
    }

    /// Lists `reason` first, in place of one with the same code, and lowers the verdict to its severity.
    fn add_reason(&mut self, reason: PipelineFinding) {
        if reason.severity == FAILING {
            self.phase = Phase::Waiting;
        }
        if self.pipeline.verdict != FAILING {
            self.pipeline.verdict.clone_from(&reason.severity);
        }
        self.pipeline.reasons.retain(|other| other.code != reason.code);
        self.pipeline.reasons.insert(0, reason);
    }

    /// Whether changes are copied, and will continue to be.
    pub(crate) fn is_working(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Following) && !self.has_full_disk()
    }

    /// The verdict in lower case, or the phase of a copy that has no problem but is not running.
    pub(crate) fn health(&self) -> String {
        let is_idle = !matches!(self.phase, Phase::Copying | Phase::Following);
        if is_idle && ![FAILING, DEGRADED].contains(&self.pipeline.verdict.as_str()) {
            return self.phase.title().to_lowercase();
        }
        self.pipeline.verdict.to_lowercase()
    }
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

impl Monitor {
    /// `file` receives the snapshots for `--status`. `full_disk` must not block.
    pub fn new(file: PathBuf, full_disk: impl Fn() -> Option<FullDisk> + Send + Sync + 'static) -> Self {
        Self {
            file,
            full_disk: Box::new(full_disk),
            latest: Mutex::default(),
        }
    }

    /// Returns the body of `/health`, which has no text from a database.
    ///
    /// # Errors
    /// The body, unless the copy is working.
    pub fn health(&self) -> Result<Value, Value> {
        let mut snapshot = self.lock().clone().unwrap_or_else(|| Snapshot {
            observed_ms: towpath_clock::now_ms(),
            ..Snapshot::default()
        });
        snapshot.update((self.full_disk)());

        let pipeline = &snapshot.pipeline;
        let problems = pipeline.reasons.iter().filter(|reason| reason.severity != NOTICE);
        let reasons: Vec<_> = problems
            .map(|reason| json!({"code": reason.code, "message": reasons::summary(pipeline, reason)}))
            .collect();
        let body = json!({"status": snapshot.health(), "reasons": reasons});
        if snapshot.is_working() {
            Ok(body)
        } else {
            Err(body)
        }
    }

    /// Records that the copy has stopped now.
    pub fn mark_stopped(&self) {
        let mut latest = self.lock();
        if let Some(snapshot) = &mut *latest {
            snapshot.phase = Phase::Stopped;
            snapshot.observed_ms = towpath_clock::now_ms();
            self.save(snapshot);
        }
    }

    /// Replaces the status file. It ignores a failure, as on a full disk, because readers notice an outdated file.
    fn save(&self, snapshot: &Snapshot) {
        let unfinished = self.file.with_extension("new");
        let bytes = serde_json::to_vec(snapshot).unwrap_or_default();
        let _outdated = fs::write(&unfinished, bytes).and_then(|()| fs::rename(&unfinished, &self.file));
    }

    fn lock(&self) -> MutexGuard<'_, Option<Snapshot>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Observer<'a> {
    /// `is_new` says whether this run has created the pipeline.
    pub(crate) async fn start(
        session: &'a Session<'a>,
        monitor: &'a Monitor,
        pipeline: &Pipeline,
        is_new: bool,
    ) -> Result<Self, ApiError> {
        let stored = session.cluster.stored(false).await?;
        let source = stored.get(&pipeline.source);
        let now = Instant::now();
        Ok(Self {
            session,
            monitor,
            is_new,
            began_at: now,
            answered_at: now,
            pipeline: pipeline.clone(),
            slot: source.and_then(|source| Some(source.config.get("slot.name")?.to_owned())),
            retained_bytes: None,
            loading_at: now,
            poll_at: now,
            measure_at: now,
            save_at: now,
        })
    }

    /// Takes snapshots for a caller that prints its own progress. Returns only if the server fails.
    pub(crate) async fn run(mut self) -> ApiError {
        loop {
            if let Err(error) = Box::pin(self.next()).await {
                return error;
            }
        }
    }

    /// Waits for the next snapshot, and publishes it.
    ///
    /// # Errors
    /// If the pipeline is deleted, or the server gives no status for the session's timeout.
    pub(super) async fn next(&mut self) -> Result<Snapshot, ApiError> {
        loop {
            let answer = timeout(STATUS_TIMEOUT, Box::pin(self.refresh())).await;
            match answer {
                Ok(Ok(())) => self.answered_at = Instant::now(),
                Ok(Err(error))
                    if !error.is_transient() || self.answered_at.elapsed() >= self.session.timeout =>
                {
                    return Err(error);
                }
                Ok(Err(_)) | Err(_) => {}
            }
            if self.pipeline.verdict != FAILING || self.began_at.elapsed() >= START_GRACE {
                break;
            }
        }

        let mut snapshot = Snapshot {
            observed_ms: towpath_clock::now_ms(),
            phase: self.phase(),
            slot: self.slot.clone(),
            retained_bytes: self.retained_bytes,
            pipeline: self.pipeline.clone(),
        };
        let mut tables = self.pipeline.targets.iter().flat_map(|target| &target.tables);
        if tables.any(|table| table.state == LOADING) {
            self.loading_at = Instant::now();
        }
        reasons::restate(&mut snapshot.pipeline, self.loading_at.elapsed() < REASON_DELAY);
        if self.answered_at.elapsed() >= STATUS_TIMEOUT {
            snapshot.add_missing_status();
        }
        snapshot.add_disk((self.monitor.full_disk)());

        let previous = self.monitor.lock().replace(snapshot.clone());
        let is_changed =
            previous.is_none_or(|old| (old.phase, old.health()) != (snapshot.phase, snapshot.health()));
        if is_changed || Instant::now() >= self.save_at {
            self.save_at = Instant::now() + SAVE_INTERVAL;
            self.monitor.save(&snapshot);
        }
        Ok(snapshot)
    }

    async fn refresh(&mut self) -> Result<(), ApiError> {
        sleep_until(self.poll_at).await;
        self.poll_at = Instant::now() + POLL_INTERVAL;
        self.pipeline = describe(self.session, &self.pipeline.name).await?;

        if self.slot.is_some() && Instant::now() >= self.measure_at {
            let load = self.session.cluster.load().await?;
            let source = load
                .connectors
                .iter()
                .find(|one| one.name == self.pipeline.source);
            self.retained_bytes =
                source.and_then(|source| source.tasks.first()?.load?.progress?.retained_bytes);
            if self.retained_bytes.is_some() {
                self.measure_at = Instant::now() + RETAINED_INTERVAL;
            }
        }
        Ok(())
    }

    fn phase(&self) -> Phase {
        let pipeline = &self.pipeline;
        // Only a change or heartbeat from after the start shows that the source works.
        let lag = pipeline.lag_ms.map(Duration::from_millis);
        let is_from_earlier_run = !self.is_new && lag.is_some_and(|lag| lag > self.began_at.elapsed());
        match pipeline.state.as_str() {
            "PAUSED" => Phase::Paused,
            "STOPPED" => Phase::Stopped,
            _ if pipeline.verdict == FAILING => Phase::Waiting,
            _ if pipeline.is_complete && pipeline.verdict == HEALTHY && is_from_earlier_run => {
                Phase::Starting
            }
            _ if pipeline.is_complete => Phase::Following,
            _ if pipeline.targets.iter().all(|target| target.tables.is_empty()) => Phase::Starting,
            _ => Phase::Copying,
        }
    }
}

/// Describes the pipeline, and adds the errors of tasks that cannot start, as when a database is down after a reboot.
/// The verdict omits those errors at first.
async fn describe(session: &Session<'_>, name: &str) -> Result<Pipeline, ApiError> {
    let mut pipeline = session.cluster.pipeline(name).await?;
    let sinks = pipeline.targets.iter().map(|target| &target.sink);
    for connector in sinks.chain([&pipeline.source]) {
        let status = if_found(session.cluster.status(connector).await)?;
        let task = status.and_then(|mut status| status.tasks.pop());
        let retrying = task.filter(|task| task.status.state == "RESTARTING");
        if let Some(trace) = retrying.and_then(|task| task.status.trace) {
            FAILING.clone_into(&mut pipeline.verdict);
            pipeline.reasons.retain(|reason| reason.connector != *connector);
            pipeline.reasons.push(PipelineFinding {
                code: UNAVAILABLE.to_owned(),
                severity: FAILING.to_owned(),
                connector: connector.clone(),
                message: causes(&trace),
                fix: "the copy continues automatically once the cause is gone".to_owned(),
                ..PipelineFinding::default()
            });
        }
    }
    Ok(pipeline)
}

/// Returns the messages of a status trace, which has the format of a Java stack trace.
pub(super) fn causes(trace: &str) -> String {
    let causes = trace.split("\nCaused by: ");
    let messages: Vec<_> = causes.map(|cause| without_class(cause).trim()).collect();
    messages.join(": ")
}

#[cfg(test)]
mod tests {
    use towpath_wire::v1::PipelineTarget;

    use super::*;

    fn following(age_ms: i64, reasons: Vec<PipelineFinding>) -> Snapshot {
        let target = PipelineTarget {
            sink: "shop-sink".to_owned(),
            ..PipelineTarget::default()
        };
        Snapshot {
            observed_ms: towpath_clock::now_ms() - age_ms,
            phase: Phase::Following,
            pipeline: Pipeline {
                source: "shop-source".to_owned(),
                verdict: reasons
                    .first()
                    .map_or(HEALTHY, |worst| &worst.severity)
                    .to_owned(),
                reasons,
                targets: vec![target],
                ..Pipeline::default()
            },
            ..Snapshot::default()
        }
    }

    fn reason(connector: &str, code: &str, severity: &str, message: &str) -> PipelineFinding {
        PipelineFinding {
            connector: connector.to_owned(),
            code: code.to_owned(),
            severity: severity.to_owned(),
            message: message.to_owned(),
            ..PipelineFinding::default()
        }
    }

    fn health(snapshot: Option<Snapshot>, is_disk_blocking: Option<bool>) -> Result<Value, Value> {
        let monitor = Monitor::new(PathBuf::new(), move || {
            is_disk_blocking.map(|is_blocking| FullDisk {
                directory: "/data".into(),
                is_blocking,
            })
        });
        *monitor.lock() = snapshot;
        monitor.health()
    }

    #[test]
    fn health_fails_before_the_start_and_with_an_old_snapshot() {
        assert_eq!(health(None, None).unwrap_err()["status"], "starting");
        assert_eq!(
            health(Some(following(0, vec![])), None).unwrap()["status"],
            "healthy"
        );

        let old = health(Some(following(60_000, vec![])), None).unwrap_err();
        assert_eq!(old["status"], "failing");
        assert_eq!(old["reasons"][0]["code"], "no-status");
    }

    #[test]
    fn full_disk_fails_the_health_check_whatever_the_snapshot_says() {
        for snapshot in [None, Some(following(0, vec![]))] {
            for (is_blocking, status) in [(true, "failing"), (false, "degraded")] {
                let body = health(snapshot.clone(), Some(is_blocking)).unwrap_err();
                assert_eq!(body["status"], status);
                assert!(body.to_string().contains("the disk of /data is full"), "{body}");
            }
        }
    }

    #[test]
    fn health_does_not_quote_a_database() {
        let parked = reason(
            "shop-sink",
            "incomplete-copy",
            DEGRADED,
            "invalid input: \"4111\"",
        );
        let body = health(Some(following(0, vec![parked])), None).unwrap();
        assert_eq!(body["status"], "degraded");
        assert!(!body.to_string().contains("4111"), "{body}");
    }

    #[test]
    fn reasons_name_the_flags_and_omit_repetitions() {
        let reasons = vec![
            reason("shop-source", "failed", FAILING, "check `database.user`"),
            reason("shop-sink", "no-progress", DEGRADED, "its source is failing"),
            reason("shop-sink", "needs-backfill", NOTICE, "not visible yet"),
        ];
        let mut pipeline = following(0, reasons).pipeline;
        reasons::restate(&mut pipeline, true);
        let messages: Vec<_> = pipeline.reasons.iter().map(|reason| &reason.message).collect();
        assert_eq!(messages, ["source: check the user in `--from`"]);
    }
}

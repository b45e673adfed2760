//! What is known of the units of this worker beyond their states: why they failed and when they are started again, what
//! they wait for, and the last records that could not be processed. In memory, with a limit for each list; gone when the
//! unit is.

mod skips;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_connect::record::SinkPlace;
use towpath_connect::{ConnectorError, OffsetMap, Topic};
use towpath_types::{ConnectorName, UnitId, UnitState};

pub(crate) use self::skips::SkipStreak;
use crate::clock::now;
use crate::errors::{Stage, trace};
use crate::meter::{Starts, TaskMeter};
use crate::plugin::InstalledPlugin;
use crate::unit::UnitSpec;

/// Record errors that are kept of each unit.
const MAX_RECORD_ERRORS: usize = 100;
/// Failures that are kept of each unit.
const MAX_FAILURES: usize = 20;
/// Bytes that are kept of a message: what caused it stands at its begin.
const MAX_MESSAGE_BYTES: usize = 2_000;
/// A unit that has waited for this long stands still.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The histories of the units that run here.
#[derive(Debug, Default)]
pub struct Diagnostics {
    /// A std mutex: held for a few lines, never across an await.
    units: Mutex<HashMap<UnitId, Weak<UnitHistory>>>,
    connector_starts: Arc<Starts>,
    task_starts: Arc<Starts>,
}

/// One unit, as it is now.
#[derive(Clone, Debug)]
pub struct UnitDiagnostics {
    pub unit: UnitId,
    /// The newest last.
    pub failures: Vec<PastFailure>,
    /// When it is started again, if it is FAILED and that happens by itself.
    pub next_start: Option<SystemTime>,
    /// Set if it has work to do and nothing has moved for a while.
    pub stall: Option<Stall>,
    /// The newest last, at most 100.
    pub record_errors: Vec<RecordError>,
    /// All of them, those that are no longer kept too.
    pub record_error_count: u64,
}

/// What a unit is and does, for metrics.
#[derive(Clone, Debug)]
pub struct UnitActivity {
    pub unit: UnitId,
    /// `None` until the unit's class was found.
    pub plugin: Option<InstalledPlugin>,
    pub state: UnitState,
    /// The share of its time that it was RUNNING, from 0 to 1.
    pub running_ratio: f64,
    /// The share of its time that it was PAUSED, from 0 to 1.
    pub paused_ratio: f64,
    /// How long it has waited for Kafka or the other system; zero if it does not wait, or is not RUNNING.
    pub waited: Duration,
    /// It is RUNNING and has skipped every recent record because of errors.
    pub is_skipping: bool,
    /// `None` only until the unit has been started.
    pub spec: Option<Arc<UnitSpec>>,
    /// Of a connector instance all numbers are 0.
    pub meter: Arc<TaskMeter>,
}

/// A failure of a unit.
#[derive(Clone, Debug)]
pub struct PastFailure {
    pub time: SystemTime,
    pub message: String,
}

/// A unit that stands still.
#[derive(Clone, Debug)]
pub struct Stall {
    pub since: SystemTime,
    pub reason: String,
}

/// A record that could not be processed. Its key and value are not kept.
#[derive(Clone, Debug)]
pub struct RecordError {
    pub time: SystemTime,
    pub stage: Stage,
    /// The class that could not process it.
    pub class: String,
    pub message: String,
    pub outcome: RecordOutcome,
    pub origin: RecordSource,
}

/// Where a record comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordSource {
    /// Read from Kafka.
    Sink(SinkPlace),
    /// Read from another system, on its way to this topic if it is known.
    Source {
        topic: Option<Topic>,
        partition: Option<Arc<OffsetMap>>,
        offset: Option<OffsetMap>,
    },
}

/// What became of a record that could not be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOutcome {
    /// It was given to the dead letter topic.
    DeadLetter,
    /// It was left out.
    Skipped,
    /// The task failed with it.
    Failed,
}

/// The history of one unit: written by its loop and by who supervises it.
#[derive(Debug)]
pub struct UnitHistory {
    unit: UnitId,
    state: Mutex<State>,
    /// A wait or a streak of skipped records has begun.
    waits: Notify,
    pub(crate) meter: Arc<TaskMeter>,
    plugin: OnceLock<InstalledPlugin>,
    spec: OnceLock<Arc<UnitSpec>>,
    times: Mutex<StateTimes>,
    /// Of all units of this kind.
    starts: Arc<Starts>,
}

/// How long the unit was in which state.
#[derive(Debug)]
struct StateTimes {
    began: Instant,
    state: UnitState,
    since: Instant,
    running: Duration,
    paused: Duration,
    /// It has begun to run, and nothing has come of it yet.
    is_starting: bool,
}

#[derive(Debug, Default)]
struct State {
    failures: VecDeque<PastFailure>,
    next_start: Option<SystemTime>,
    wait: Option<Wait>,
    /// The trace for the status while the task skips every record.
    skipping: Option<String>,
    record_errors: VecDeque<RecordError>,
    record_error_count: u64,
}

/// Why nothing is done though there is work.
#[derive(Debug)]
struct Wait {
    since: SystemTime,
    reason: Reason,
}

/// Made into text only if somebody looks: most waits are short.
#[derive(Debug)]
enum Reason {
    /// Kafka has no room for records of this topic.
    Room(Topic),
    /// The trace of an error.
    Error(String),
}

impl Diagnostics {
    /// The units of a connector that run here, the connector instance first.
    pub fn of_connector(&self, connector: &ConnectorName) -> Vec<UnitDiagnostics> {
        let units = self.lock();
        let histories: Vec<_> = units
            .iter()
            .filter(|(unit, _)| unit.connector_name() == connector)
            .filter_map(|(_, history)| history.upgrade())
            .collect();
        drop(units);
        let mut found: Vec<_> = histories.iter().map(|history| history.now()).collect();
        found.sort_by_key(|unit| unit.unit.task_number());
        found
    }

    /// All units that run here, in no order.
    pub fn activities(&self) -> Vec<UnitActivity> {
        let histories: Vec<_> = self.lock().values().filter_map(Weak::upgrade).collect();
        histories.iter().map(|history| history.activity()).collect()
    }

    /// How connector instances have begun to run here.
    pub fn connector_starts(&self) -> &Starts {
        &self.connector_starts
    }

    /// How tasks have begun to run here.
    pub fn task_starts(&self) -> &Starts {
        &self.task_starts
    }

    /// The history of a unit that starts.
    pub(crate) fn begin(&self, unit: &UnitId) -> Arc<UnitHistory> {
        let now = Instant::now();
        let history = Arc::new(UnitHistory {
            unit: unit.clone(),
            state: Mutex::default(),
            waits: Notify::new(),
            meter: Arc::default(),
            plugin: OnceLock::new(),
            spec: OnceLock::new(),
            times: Mutex::new(StateTimes {
                began: now,
                state: UnitState::Unassigned,
                since: now,
                running: Duration::ZERO,
                paused: Duration::ZERO,
                is_starting: false,
            }),
            starts: Arc::clone(match unit {
                UnitId::Connector(_) => &self.connector_starts,
                UnitId::Task(..) => &self.task_starts,
            }),
        });
        let mut units = self.lock();
        units.retain(|_, known| known.strong_count() > 0);
        units.insert(unit.clone(), Arc::downgrade(&history));
        history
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, Weak<UnitHistory>>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UnitHistory {
    /// The unit has failed, and is started again after this time if there is one.
    pub(crate) fn failed(&self, message: &str, next_start: Option<Duration>) {
        let time = now();
        let message = cut(message);
        let mut state = self.lock();
        state.wait = None;
        state.skipping = None;
        state.next_start = next_start.map(|wait| time + wait);
        push(&mut state.failures, PastFailure { time, message }, MAX_FAILURES);
    }

    /// The unit begins again.
    pub(crate) fn started(&self) {
        self.lock().next_start = None;
        self.starts.attempts.add(1);
        self.times().is_starting = true;
    }

    /// There is work, and this error keeps the unit from it. Said with each try that fails.
    pub(crate) fn waits(&self, error: &ConnectorError) {
        self.wait_for(Reason::Error(trace::of(error)));
    }

    /// Kafka is to take records of this topic, which mostly takes no time.
    pub(crate) fn waits_for_room(&self, topic: &Topic) {
        self.wait_for(Reason::Room(Topic::clone(topic)));
    }

    fn wait_for(&self, reason: Reason) {
        let mut state = self.lock();
        let since = state.wait.take().map_or_else(now, |wait| wait.since);
        state.wait = Some(Wait { since, reason });
        drop(state);
        self.waits.notify_one();
    }

    /// What it waited for is there.
    pub(crate) fn moves(&self) {
        self.lock().wait = None;
    }

    /// Returns when a wait has begun since the last call. Dropping the future loses nothing.
    pub(crate) async fn wait_begins(&self) {
        self.waits.notified().await;
    }

    /// Why the unit waits or skips every record, as the trace of an error.
    pub(crate) fn wait_reason(&self) -> Option<String> {
        let state = self.lock();
        let wait = state.wait.as_ref().map(|wait| wait.reason.to_trace());
        wait.or_else(|| state.skipping.clone())
    }

    /// The trace is kept for the whole streak, because each change of a status is replicated.
    pub(crate) fn set_skipping(&self, is_skipping: bool) {
        let mut state = self.lock();
        if !is_skipping {
            state.skipping = None;
        } else if state.skipping.is_none() {
            state.skipping = state.record_errors.back().map(skips::trace_of);
            self.waits.notify_one();
        }
    }

    pub(crate) fn set_spec(&self, spec: &Arc<UnitSpec>) {
        self.spec.get_or_init(|| Arc::clone(spec));
    }

    pub(crate) fn record_error(&self, mut error: RecordError) {
        self.meter.record_error();
        match error.outcome {
            RecordOutcome::DeadLetter => self.meter.dead_letters.add(1),
            RecordOutcome::Failed => self.meter.failed.add(1),
            RecordOutcome::Skipped => {}
        }
        error.message = cut(&error.message);
        let mut state = self.lock();
        state.record_error_count += 1;
        push(&mut state.record_errors, error, MAX_RECORD_ERRORS);
    }

    fn now(&self) -> UnitDiagnostics {
        let state = self.lock();
        let stands_still = |wait: &&Wait| now().duration_since(wait.since).is_ok_and(|t| t >= STALLED_AFTER);
        let stall = |wait: &Wait| Stall {
            since: wait.since,
            reason: cut(wait.reason.to_trace().trim_end()),
        };
        UnitDiagnostics {
            unit: self.unit.clone(),
            failures: state.failures.iter().cloned().collect(),
            next_start: state.next_start,
            stall: state.wait.as_ref().filter(stands_still).map(stall),
            record_errors: state.record_errors.iter().cloned().collect(),
            record_error_count: state.record_error_count,
        }
    }

    /// The class that the unit runs.
    pub(crate) fn is_of(&self, plugin: &InstalledPlugin) {
        // A unit that starts again has the class that it had: another configuration is another unit.
        let _known = self.plugin.set(plugin.clone());
    }

    /// The unit is in this state from now on.
    pub(crate) fn enters(&self, state: UnitState) {
        let mut times = self.times();
        times.count(Instant::now());
        times.state = state;
        let outcome = match state {
            UnitState::Running | UnitState::Paused | UnitState::Stopped => &self.starts.successes,
            UnitState::Failed => &self.starts.failures,
            UnitState::Unassigned | UnitState::Restarting => return,
        };
        if std::mem::take(&mut times.is_starting) {
            outcome.add(1);
        }
    }

    fn waited(&self) -> Duration {
        let since = self.lock().wait.as_ref().map(|wait| wait.since);
        let waited = since.and_then(|since| now().duration_since(since).ok());
        waited.unwrap_or_default()
    }

    fn activity(&self) -> UnitActivity {
        let waited = self.waited();
        let is_skipping = self.lock().skipping.is_some();
        let now = Instant::now();
        let mut times = self.times();
        times.count(now);
        let all = now.duration_since(times.began).as_secs_f64();
        let share = |part: Duration| if all > 0.0 { part.as_secs_f64() / all } else { 0.0 };
        UnitActivity {
            unit: self.unit.clone(),
            plugin: self.plugin.get().cloned(),
            state: times.state,
            running_ratio: share(times.running),
            paused_ratio: share(times.paused),
            waited: if times.state == UnitState::Running {
                waited
            } else {
                Duration::ZERO
            },
            is_skipping: is_skipping && times.state == UnitState::Running,
            spec: self.spec.get().cloned(),
            meter: Arc::clone(&self.meter),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn times(&self) -> MutexGuard<'_, StateTimes> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateTimes {
    /// Adds what has passed since the last look.
    fn count(&mut self, now: Instant) {
        let passed = now.duration_since(std::mem::replace(&mut self.since, now));
        match self.state {
            UnitState::Running => self.running += passed,
            UnitState::Paused => self.paused += passed,
            _ => {}
        }
    }
}

impl Reason {
    fn to_trace(&self) -> String {
        match self {
            Self::Room(topic) => trace::of(&ConnectorError::retriable(format!(
                "Kafka does not take records for topic \"{topic}\": is the topic there, and do brokers answer and \
                 acknowledge?"
            ))),
            Self::Error(trace) => trace.clone(),
        }
    }
}

fn push<T>(list: &mut VecDeque<T>, item: T, limit: usize) {
    if list.len() == limit {
        list.pop_front();
    }
    list.push_back(item);
}

fn cut(message: &str) -> String {
    let mut end = message.len().min(MAX_MESSAGE_BYTES);
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    message.get(..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(name: &str, task: u32) -> UnitId {
        UnitId::task(&ConnectorName::new(name).unwrap(), task)
    }

    #[test]
    fn a_wait_is_measured_until_the_unit_moves_or_is_paused() {
        let history = Diagnostics::default().begin(&unit("a", 0));
        let minute = Duration::from_secs(60);
        history.enters(UnitState::Running);
        history.wait_for(Reason::Error("away".to_owned()));
        history.lock().wait.as_mut().unwrap().since -= minute;
        // Another try that fails is the same wait.
        history.wait_for(Reason::Error("still away".to_owned()));
        assert!(history.activity().waited >= minute);
        history.enters(UnitState::Paused);
        assert_eq!(history.activity().waited, Duration::ZERO);
        history.enters(UnitState::Running);
        history.moves();
        assert_eq!(history.activity().waited, Duration::ZERO);
    }

    #[test]
    fn the_last_hundred_errors_of_a_unit_are_kept_and_all_are_counted() {
        let diagnostics = Diagnostics::default();
        let history = diagnostics.begin(&unit("a", 0));
        let _other = diagnostics.begin(&unit("b", 0));
        for n in 0..250 {
            history.record_error(RecordError {
                time: now(),
                stage: Stage::ValueConverter,
                class: "c".to_owned(),
                message: format!("{n} {}", "ä".repeat(MAX_MESSAGE_BYTES)),
                outcome: RecordOutcome::Skipped,
                origin: RecordSource::Source {
                    topic: None,
                    partition: None,
                    offset: None,
                },
            });
        }
        let found = diagnostics.of_connector(&ConnectorName::new("a").unwrap());
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].record_error_count, 250);
        assert_eq!(found[0].record_errors.len(), 100);
        assert!(found[0].record_errors[99].message.starts_with("249 "));
        assert!(found[0].record_errors[99].message.len() <= MAX_MESSAGE_BYTES);
        drop(history);
        assert!(
            diagnostics
                .of_connector(&ConnectorName::new("a").unwrap())
                .is_empty(),
            "a unit that is gone leaves nothing"
        );
    }
}

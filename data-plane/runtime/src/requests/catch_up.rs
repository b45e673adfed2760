//! Decides when a task has caught up in a run, and when it must commit early. Does nothing outside of a run. Whether a
//! sink has caught up is read from its committed offsets, not decided here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::Finding;
use towpath_connect::source::{SourceActivity, SourceTask};

/// How often a sink commits in a run while records keep arriving. Each commit makes the sink flush.
const BUSY_COMMIT_INTERVAL: Duration = Duration::from_secs(10);

/// A run is over for a task once the control plane has not asked about it for this long. Usually the task is stopped
/// first, but a pause cancels a run and keeps the task.
const RUN_EXPIRY: Duration = Duration::from_secs(30);

const READING: &str = "reading records";

/// The run that the control plane asks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunGoal {
    pub run: u64,
    /// How long a source task must return no records to count as caught up.
    pub idle: Duration,
    /// Whether [`SourceActivity::Blocked`] counts as idle.
    pub is_blocked_idle: bool,
}

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// A std mutex: never held across an await.
    watch: Mutex<Option<Watch>>,
    is_sink_commit_requested: AtomicBool,
    /// Whether a sink is still checking if an offset reset has skipped records. The run must not succeed until the
    /// check ends.
    is_checking_losses: AtomicBool,
}

#[derive(Debug)]
struct Watch {
    goal: RunGoal,
    stage: Stage,
    /// When the first poll in the current series of empty polls ended.
    idle_since: Option<Instant>,
    /// The number of records read at the last check.
    read: u64,
    sink_commit_requested_at: Instant,
    checked_at: Instant,
    /// Whether the source task has reported the end of the run's data, and so is no longer polled.
    is_at_end: bool,
    /// The findings of a source task when it caught up.
    findings: Vec<Finding>,
}

impl Watch {
    fn new(goal: RunGoal, read: u64) -> Self {
        Self {
            goal,
            stage: Stage::Active(READING),
            idle_since: None,
            read,
            sink_commit_requested_at: Instant::now(),
            checked_at: Instant::now(),
            is_at_end: false,
            findings: Vec::new(),
        }
    }

    fn is_current(&self) -> bool {
        self.checked_at.elapsed() < RUN_EXPIRY
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Active(&'static str),
    Committing,
    /// The task has caught up. This is final for the run, so that tasks need not be idle at the same moment.
    CaughtUp,
}

impl CatchUp {
    pub(crate) fn set_checking_losses(&self, is_checking: bool) {
        self.is_checking_losses.store(is_checking, Ordering::Release);
    }

    pub(crate) fn is_checking_losses(&self) -> bool {
        self.is_checking_losses.load(Ordering::Acquire)
    }

    /// Records the run in which the task starts. The run's idle period is unknown until the first check.
    pub(super) fn expect(&self, run: u64) {
        let goal = RunGoal {
            run,
            idle: Duration::MAX,
            is_blocked_idle: false,
        };
        self.lock().get_or_insert_with(|| Watch::new(goal, 0));
    }

    /// Tracks the task's progress toward `goal`. Returns what a source task is doing, or `None` once it has caught up
    /// and committed.
    pub(crate) fn check(&self, goal: RunGoal, read: u64) -> Option<&'static str> {
        let mut watch = self.lock();
        watch.take_if(|watch| watch.goal.run != goal.run);
        let watch = watch.get_or_insert_with(|| Watch::new(goal, read));
        watch.goal = goal;
        watch.checked_at = Instant::now();

        let is_quiet = std::mem::replace(&mut watch.read, read) == read;
        if is_quiet || watch.sink_commit_requested_at.elapsed() >= BUSY_COMMIT_INTERVAL {
            watch.sink_commit_requested_at = Instant::now();
            self.is_sink_commit_requested.store(true, Ordering::Relaxed);
        }
        match watch.stage {
            Stage::Active(activity) => Some(activity),
            Stage::Committing => Some("committing its offsets"),
            Stage::CaughtUp => None,
        }
    }

    /// The run that a source task's plugin sees.
    pub(crate) fn current_run(&self) -> Option<u64> {
        let watch = self.lock();
        let watch = watch.as_ref().filter(|watch| watch.is_current());
        watch.map(|watch| watch.goal.run)
    }

    /// Returns the findings that a source task had when it caught up.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let watch = self.lock();
        watch
            .as_ref()
            .map(|watch| watch.findings.clone())
            .unwrap_or_default()
    }

    /// Returns whether a source task has reached the end of the run's data and must not be polled. Call this only when
    /// all polled records and offsets have been dispatched. `task` is `None` unless its last poll succeeded.
    pub(crate) fn has_reached_end(&self, task: Option<&dyn SourceTask>) -> bool {
        let mut watch = self.lock();
        let Some(watch) = watch.as_mut().filter(|watch| watch.is_current()) else {
            return false;
        };

        let run = watch.goal.run;
        if let Some(task) = task.filter(|_| !watch.is_at_end && watch.stage != Stage::CaughtUp)
            && task.activity() == (SourceActivity::CaughtUp { run })
        {
            watch.stage = Stage::Committing;
            watch.is_at_end = true;
            watch.findings = task.findings();
        }

        watch.is_at_end
    }

    pub(crate) fn take_sink_commit_request(&self) -> bool {
        self.is_sink_commit_requested.swap(false, Ordering::Relaxed)
    }

    /// Restarts the idle period, because a source task has started, returned records or failed to poll.
    pub(crate) fn restart_idle_period(&self) {
        self.note_empty_poll(|| SourceActivity::Busy(READING), Vec::new);
    }

    pub(crate) fn note_empty_poll(
        &self,
        activity: impl FnOnce() -> SourceActivity,
        findings: impl FnOnce() -> Vec<Finding>,
    ) {
        let mut watch = self.lock();
        let Some(watch) = watch.as_mut().filter(|watch| watch.stage != Stage::CaughtUp) else {
            return;
        };

        watch.is_at_end = false;
        let idle_since = *watch.idle_since.get_or_insert_with(Instant::now);
        watch.stage = match activity() {
            SourceActivity::Busy(activity) => {
                watch.idle_since = None;
                Stage::Active(activity)
            }
            SourceActivity::Blocked if !watch.goal.is_blocked_idle => {
                Stage::Active("blocked in a poll or query of its source")
            }
            _ if idle_since.elapsed() >= watch.goal.idle => Stage::Committing,
            _ => Stage::Active("waiting until it has had no records for `run.idle.ms`"),
        };

        let findings = (watch.stage == Stage::Committing).then(findings);
        watch.findings = findings.unwrap_or_default();
    }

    /// Whether a source task has reached the end or has been idle for long enough, and must commit.
    pub(crate) fn is_source_commit_due(&self) -> bool {
        self.lock()
            .as_ref()
            .is_some_and(|watch| watch.stage == Stage::Committing)
    }

    /// Records that the source task has committed. Call this when the offsets of all polled records are durable.
    pub(crate) fn mark_committed(&self) {
        if let Some(watch) = self
            .lock()
            .as_mut()
            .filter(|watch| watch.stage == Stage::Committing)
        {
            watch.stage = Stage::CaughtUp;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Watch>> {
        self.watch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOAL: RunGoal = RunGoal {
        run: 1,
        idle: Duration::from_secs(5),
        is_blocked_idle: false,
    };

    /// Notes one empty poll a second, and returns whether the commit is due afterwards.
    async fn is_due_after(catch_up: &CatchUp, polls: u32, activity: SourceActivity) -> bool {
        for _ in 0..polls {
            tokio::time::advance(Duration::from_secs(1)).await;
            catch_up.note_empty_poll(|| activity, Vec::new);
        }
        catch_up.is_source_commit_due()
    }

    #[tokio::test(start_paused = true)]
    async fn source_is_caught_up_only_after_a_full_idle_period_and_a_commit() {
        let catch_up = CatchUp::default();
        assert!(
            !is_due_after(&catch_up, 9, SourceActivity::Idle).await,
            "there is no run yet"
        );
        catch_up.check(GOAL, 0);
        assert!(!is_due_after(&catch_up, 9, SourceActivity::Busy("taking a snapshot")).await);
        assert_eq!(catch_up.check(GOAL, 0), Some("taking a snapshot"));
        assert!(!is_due_after(&catch_up, 5, SourceActivity::Idle).await);
        catch_up.restart_idle_period();
        assert!(!is_due_after(&catch_up, 5, SourceActivity::Idle).await);
        assert!(!is_due_after(&catch_up, 9, SourceActivity::Blocked).await);
        assert!(is_due_after(&catch_up, 1, SourceActivity::Idle).await);
        assert_eq!(catch_up.check(GOAL, 0), Some("committing its offsets"));
        catch_up.mark_committed();
        assert_eq!(catch_up.check(GOAL, 0), None);

        let next = RunGoal {
            run: 2,
            is_blocked_idle: true,
            ..GOAL
        };
        assert!(
            catch_up.check(next, 0).is_some(),
            "each run has its own idle period"
        );
        assert!(is_due_after(&catch_up, 6, SourceActivity::Blocked).await);
    }

    #[tokio::test(start_paused = true)]
    async fn run_is_over_for_a_task_once_its_checks_stop() {
        let catch_up = CatchUp::default();
        catch_up.expect(1);
        assert_eq!(catch_up.current_run(), Some(1));
        tokio::time::advance(RUN_EXPIRY).await;
        assert_eq!(catch_up.current_run(), None);
        catch_up.check(RunGoal { run: 2, ..GOAL }, 0);
        assert_eq!(catch_up.current_run(), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn sink_commit_is_requested_periodically_if_busy_and_immediately_if_idle() {
        let catch_up = CatchUp::default();
        let commits_at = |read| {
            catch_up.check(GOAL, read);
            catch_up.take_sink_commit_request()
        };
        assert_eq!(
            [0, 10, 20, 20, 30].map(commits_at),
            [true, false, false, true, false]
        );
        tokio::time::advance(BUSY_COMMIT_INTERVAL).await;
        assert!(commits_at(40));
    }
}

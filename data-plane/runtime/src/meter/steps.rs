//! Where a task's time goes. A step counts while it is in progress, so a task that hangs shows where.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::recent::Recent;

/// Fast transforms are timed for one in this many records, because timing costs about as much as they do. It is a prime,
/// so that the samples do not follow the size of the batches.
const SAMPLE_EVERY: u32 = 61;
/// Transforms that take this long are timed for every record.
const SLOW_TRANSFORM: Duration = Duration::from_micros(50);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Read,
    /// The converters and the transforms, which alternate for each record.
    Process,
    /// The part of `Process` that the transforms take.
    Transform,
    Write,
}

/// The shares of the last ten seconds, each from 0 to 1. A task that works ahead is in several steps at once.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TimeShares {
    /// Polling the source or the consumer, which includes waiting for records.
    pub read: f64,
    pub convert: f64,
    pub transform: f64,
    /// Writing to the sink or the producer, and committing.
    pub write: f64,
}

/// The timings of one task. Clones share them. A std mutex: never held across an await.
#[derive(Clone, Debug, Default)]
pub struct StepClock(Arc<Mutex<[StepTime; 4]>>);

#[derive(Debug, Default)]
struct StepTime {
    /// The total weight of the running timers.
    weight: u32,
    /// The time up to which `seconds` is complete.
    counted_until: Option<Instant>,
    seconds: Recent,
}

/// Counts the time until it is dropped.
#[must_use]
pub(crate) struct StepTimer {
    clock: StepClock,
    step: Step,
    weight: u32,
}

impl StepClock {
    pub(crate) fn time(&self, step: Step) -> StepTimer {
        self.time_weighted(step, 1)
    }

    fn time_weighted(&self, step: Step, weight: u32) -> StepTimer {
        let clock = self.clone();
        catch_up(&mut self.lock(), step).weight += weight;
        StepTimer { clock, step, weight }
    }

    /// Returns the shares of the last ten seconds.
    pub fn shares(&self) -> TimeShares {
        let mut steps = self.lock();
        let mut share = |step| catch_up(&mut steps, step).seconds.per_second(Instant::now());

        let process = share(Step::Process);
        let transform = share(Step::Transform).min(process);
        // Several threads can process a source's records at once.
        let threads = process.max(1.0);
        TimeShares {
            read: share(Step::Read).min(1.0),
            convert: (process - transform) / threads,
            transform: transform / threads,
            write: share(Step::Write).min(1.0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, [StepTime; 4]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the time since the last call to a step, and returns the step.
fn catch_up(steps: &mut [StepTime; 4], step: Step) -> &mut StepTime {
    let time = &mut steps[step as usize];
    let weight = match step {
        // These timers nest, as when a commit flushes.
        Step::Read | Step::Write => time.weight.min(1),
        Step::Process | Step::Transform => time.weight,
    };

    let now = Instant::now();
    if let Some(since) = time.counted_until.replace(now).filter(|_| weight > 0) {
        time.seconds.add_period(since, now, f64::from(weight));
    }
    time
}

impl Drop for StepTimer {
    fn drop(&mut self) {
        catch_up(&mut self.clock.lock(), self.step).weight -= self.weight;
    }
}

/// Times the transforms of a sample of a pipeline's records. Each sample stands for the records skipped before it.
#[derive(Debug)]
pub(crate) struct TransformSampler {
    clock: StepClock,
    interval: u32,
    /// The number of records since the last sample.
    seen: u32,
}

impl TransformSampler {
    pub(crate) fn new(clock: &StepClock) -> Self {
        Self {
            clock: clock.clone(),
            interval: 1,
            seen: 0,
        }
    }

    /// Counts a record, and returns whether to [time](Self::time) it.
    #[inline]
    pub(crate) fn take_due(&mut self) -> bool {
        self.seen += 1;
        self.seen >= self.interval
    }

    pub(crate) fn time<T>(&mut self, transform: impl FnOnce() -> T) -> T {
        let timer = self
            .clock
            .time_weighted(Step::Transform, std::mem::take(&mut self.seen));
        let began = Instant::now();
        let outcome = transform();
        let is_slow = began.elapsed() >= SLOW_TRANSFORM;
        drop(timer);

        self.interval = if is_slow { 1 } else { SAMPLE_EVERY };
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the read, convert, transform and write shares in percent.
    fn percents(clock: &StepClock) -> [f64; 4] {
        let shares = clock.shares();
        [shares.read, shares.convert, shares.transform, shares.write].map(|share| (share * 100.0).round())
    }

    async fn spend<const N: usize>(clock: &StepClock, steps: [Step; N], seconds: u64) {
        let _timers = steps.map(|step| clock.time(step));
        tokio::time::advance(Duration::from_secs(seconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn transforms_are_subtracted_and_nested_writes_count_once() {
        let clock = StepClock::default();
        spend(&clock, [Step::Read], 1).await;
        spend(&clock, [Step::Process], 2).await;
        spend(&clock, [Step::Process, Step::Transform], 3).await;
        spend(&clock, [Step::Write, Step::Write], 4).await;
        assert_eq!(percents(&clock), [10.0, 20.0, 30.0, 40.0]);

        spend(&clock, [], 10).await;
        assert_eq!(percents(&clock), [0.0; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn steps_in_progress_count_and_threads_share_the_whole() {
        let clock = StepClock::default();
        let _timers =
            [Step::Write, Step::Process, Step::Process, Step::Transform].map(|step| clock.time(step));
        tokio::time::advance(Duration::from_secs(600)).await;
        assert_eq!(percents(&clock), [0.0, 50.0, 50.0, 100.0]);
    }
}

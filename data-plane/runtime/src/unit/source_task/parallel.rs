//! Converts a task's batches on other threads, each with its own copy of a stateless pipeline, and returns the results
//! in order. The task converts batches too when it would otherwise wait.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use towpath_connect::{ConnectorError, Result, SourceRecord, SourceTask};

use super::cores::Core;
use super::demand::Demand;
use super::processing::{Attempt, Processing, new_pipeline};
use crate::meter::{Step, TaskMeter};
use crate::pipeline::{SourcePipeline, Spent};
use crate::tracker::Committable;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

/// More helpers would only wait for the task's own thread, which polls and sends every record.
const MAX_HELPERS: usize = 3;
/// The number of batches in progress beyond one per helper: one that waits for a helper, and two for the task.
const SPARE_BATCHES: usize = 3;

pub(super) struct Helpers {
    pub(super) demand: Demand,
    work: Arc<Work>,
    /// The batches in progress in poll order, each with the offset that the task returned after it.
    pending: VecDeque<(oneshot::Receiver<Converted>, Option<Committable>)>,
    /// The number of pipelines that have been built.
    pipelines: usize,
    /// Builds another pipeline, or returns `None` if it would differ from the task's own pipeline.
    build: Box<dyn Fn() -> Option<SourcePipeline> + Send + Sync>,
    threads: JoinSet<()>,
    /// Whether batches have been discarded.
    is_closed: bool,
}

/// The state that the task shares with its helper threads.
struct Work {
    queue: Mutex<Queue>,
    keeps_originals: bool,
    meter: Arc<TaskMeter>,
}

#[derive(Default)]
struct Queue {
    /// The batches that no thread has taken yet.
    jobs: VecDeque<Job>,
    /// The pipelines that no helper is using.
    idle: Vec<SourcePipeline>,
}

struct Job {
    records: Vec<SourceRecord>,
    result: oneshot::Sender<Converted>,
}

struct Converted {
    attempts: Vec<Attempt>,
    /// The remains of serialized records, which a helper leaves for the task to drop. Otherwise both threads would
    /// contend for the same reference counts.
    spent: Vec<Spent>,
    took: Duration,
}

impl Job {
    /// Returns how long the conversion took.
    fn run(self, convert: impl FnOnce(Vec<SourceRecord>, &mut Vec<Spent>) -> Vec<Attempt>) -> Duration {
        let began = Instant::now();
        let mut spent = Vec::new();
        let attempts = convert(self.records, &mut spent);
        let took = began.elapsed();
        let _unless_stopped = self.result.send(Converted {
            attempts,
            spent,
            took,
        });
        took
    }
}

impl Work {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Converts batches until none is waiting.
    fn help(&self, mut pipeline: SourcePipeline) {
        pipeline.time_transforms(&self.meter.steps);
        let _timer = self.meter.steps.time(Step::Process);

        loop {
            let mut queue = self.queue();
            let Some(job) = queue.jobs.pop_front() else {
                return queue.idle.push(pipeline);
            };
            drop(queue);
            let took = job.run(|records, spent| {
                spent.reserve(records.len());
                Attempt::all(&mut pipeline, self.keeps_originals, records, |parts| {
                    spent.push(parts);
                })
            });
            self.meter
                .busy_nanos
                .add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
        }
    }
}

impl Helpers {
    /// Creates the helpers for a task, or returns `None` unless the task can be polled ahead and its pipeline is
    /// stateless. Also returns `None` if records are traced or followed, because they must be observed during their
    /// conversion.
    pub(super) fn for_task(
        task: &dyn SourceTask,
        processing: &Processing,
        context: &UnitContext,
        start: &Arc<TaskStart>,
        is_observed: bool,
    ) -> Option<Box<Self>> {
        if is_observed || !task.can_poll_ahead() || !processing.is_stateless() {
            return None;
        }

        let environment = context.environment.clone();
        let start = Arc::clone(start);
        let plugins = Arc::downgrade(&environment.plugins.set.current());
        let stamps_with_now = task.stamps_with_now();
        let build = move || {
            // Build a pipeline only if the installed plugins are unchanged. Otherwise the same configuration could
            // resolve to different plugins.
            let is_unchanged = plugins.as_ptr() == Arc::as_ptr(&environment.plugins.set.current());
            let mut pipeline = is_unchanged.then(|| new_pipeline(&environment, &start))?.ok()?;
            if stamps_with_now {
                pipeline.use_client_timestamps();
            }
            Some(pipeline).filter(SourcePipeline::is_stateless)
        };

        Some(Box::new(Self {
            demand: Demand::new(Instant::now()),
            work: Arc::new(Work {
                queue: Mutex::default(),
                keeps_originals: processing.keeps_originals(),
                meter: Arc::clone(&context.monitor.meter),
            }),
            pending: VecDeque::new(),
            pipelines: 0,
            build: Box::new(build),
            threads: JoinSet::new(),
            is_closed: false,
        }))
    }

    fn running(&self) -> usize {
        self.pipelines - self.work.queue().idle.len()
    }

    /// Whether another batch should be polled before the next result is taken.
    pub(super) fn has_room(&self) -> bool {
        match self.running() {
            0 => self.pending.is_empty(),
            running => self.pending.len() < running + SPARE_BATCHES,
        }
    }

    /// Adds a batch, and starts a helper if one is needed and there is a core for it.
    pub(super) fn push(&mut self, records: Vec<SourceRecord>, offset: Option<Committable>) {
        if self.is_closed {
            return;
        }
        let (result, receiver) = oneshot::channel();
        self.pending.push_back((receiver, offset));
        let mut queue = self.work.queue();
        let is_needed = !queue.jobs.is_empty() || queue.idle.len() == self.pipelines;
        queue.jobs.push_back(Job { records, result });
        drop(queue);
        if is_needed && let Some(core) = Core::spare() {
            self.start_helper(core);
        }
    }

    fn start_helper(&mut self, core: Core) {
        let idle = self.work.queue().idle.pop();
        let new = || {
            let pipeline = (self.pipelines < MAX_HELPERS).then(&self.build)??;
            self.pipelines += 1;
            Some(pipeline)
        };
        let Some(pipeline) = idle.or_else(new) else { return };

        // Remove finished helpers and ignore their results. A helper that panics drops the sender of its batch, which
        // already fails the task.
        while self.threads.try_join_next().is_some() {}
        let work = Arc::clone(&self.work);
        let span = tracing::Span::current();
        self.threads.spawn_blocking(move || {
            span.in_scope(|| work.help(pipeline));
            drop(core);
        });
    }

    /// Returns the oldest batch and its offset, or `None` if there is none. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        processing: &mut Processing,
    ) -> Result<Option<(Vec<Attempt>, Option<Committable>)>> {
        while self.pending.front().is_some_and(|(result, _)| result.is_empty()) {
            let running = self.running();
            let mut queue = self.work.queue();
            let job = match running {
                0 => queue.jobs.pop_front(),
                // Leave one batch in the queue, so that a helper that finishes meanwhile has work.
                _ if queue.jobs.len() > 1 => queue.jobs.pop_back(),
                _ => None,
            };
            drop(queue);
            let Some(job) = job else { break };
            job.run(|records, _| processing.attempt_all(records));
        }

        let Some((result, _)) = self.pending.front_mut() else {
            return Ok(None);
        };
        let converted = result.await;
        let offset = self.pending.pop_front().and_then(|(_, offset)| offset);
        let Converted {
            attempts,
            spent,
            took,
        } = converted.map_err(|_| ConnectorError::bug("a transform or a converter panicked"))?;
        drop(spent);

        self.demand.add(attempts.len(), took);
        Ok(Some((attempts, offset)))
    }

    /// Drops the batches in progress and all later ones. The task must then end, so that its next run reads them again.
    pub(super) fn discard(&mut self) {
        self.work.queue().jobs.clear();
        self.pending.clear();
        self.is_closed = true;
    }

    /// Frees the pipelines that no helper is using, with their caches.
    pub(super) fn release(&mut self) {
        if self.pipelines > 0 {
            self.pipelines -= self.work.queue().idle.drain(..).count();
        }
    }
}

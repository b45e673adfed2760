//! Divides the worker's memory budget among its tasks. A task keeps the records that it has fetched, or is producing,
//! within its share. The shares are adjusted to the process's resident memory, which includes memory that the tasks
//! cannot count.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::meter::TaskMeter;

/// The tasks' buffers get at most the budget divided by this. The rest is for clients, plugins, converted copies of
/// the records, and memory that the allocator has not returned yet.
const BUFFERS_DIVISOR: usize = 4;
/// Buffers stop growing when the process uses this percentage of the budget, and shrink when it uses more.
const TARGET_PERCENT: usize = 80;
/// Memory pressure begins and ends at these percentages of the budget.
const PRESSURE_PERCENT: (usize, usize) = (90, 85);
/// Memory pressure lasts at least this long, because each change is an event in the replicated log.
const MIN_PRESSURE: Duration = Duration::from_secs(10);
/// The minimum share of a task, so that every task makes progress.
const MIN_SHARE: usize = 64 << 10;
/// A task counts as busy if it buffers at least an equal share divided by this number. That amount is one full batch of
/// a sink.
const BUSY_DIVISOR: usize = 8;
/// How long a task continues to count as busy, because a fast task's buffers are often empty.
const BUSY_FOR: Duration = Duration::from_secs(5);

/// Whether the process is close to its budget, as of the last change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryPressure {
    pub is_under_pressure: bool,
    pub resident_bytes: u64,
}

#[derive(Debug)]
pub struct MemoryBudget {
    bytes: Option<u64>,
    /// A std mutex: never held across an await.
    state: Mutex<State>,
    pressure: watch::Sender<MemoryPressure>,
}

#[derive(Debug)]
struct State {
    tasks: Vec<Member>,
    /// The number of the worker's tasks, including those that have not joined yet.
    expected_tasks: usize,
    /// The memory for the buffers of all tasks.
    pool: usize,
    pressure_until: Option<Instant>,
}

#[derive(Debug)]
struct Member {
    memory: Weak<TaskMemory>,
    busy_until: Option<Instant>,
}

/// One task's share of the budget. Dropping it returns the share.
#[derive(Debug)]
pub(crate) struct TaskMemory {
    share: AtomicUsize,
    meter: Arc<TaskMeter>,
}

impl TaskMemory {
    pub(crate) fn share(&self) -> usize {
        self.share.load(Ordering::Relaxed)
    }

    /// Whether the share is large enough for the task to prepare further batches while one is in progress. Those
    /// batches are not counted, but they fit in the share together with a Kafka client's default buffers.
    pub(crate) fn allows_work_ahead(&self) -> bool {
        const LEAST_BYTES: usize = 128 << 20;
        self.share() >= LEAST_BYTES
    }

    pub(crate) fn set_buffered(&self, bytes: usize) {
        self.meter.buffered_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Drop for TaskMemory {
    fn drop(&mut self) {
        self.set_buffered(0);
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(None)
    }
}

impl MemoryBudget {
    /// Creates a budget of `bytes`. With `None`, tasks are not limited.
    pub fn new(bytes: Option<u64>) -> Self {
        Self {
            bytes,
            state: Mutex::new(State {
                tasks: Vec::new(),
                expected_tasks: 0,
                pool: bytes.map_or(0, size) / BUFFERS_DIVISOR,
                pressure_until: None,
            }),
            pressure: watch::Sender::default(),
        }
    }

    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    pub fn pressure(&self) -> watch::Receiver<MemoryPressure> {
        self.pressure.subscribe()
    }

    pub fn is_under_pressure(&self) -> bool {
        self.pressure.borrow().is_under_pressure
    }

    /// Leaves room for tasks that are about to join, because a sink keeps the prefetch size of its first share.
    pub fn expect_tasks(&self, count: usize) {
        self.lock().expected_tasks = count;
    }

    /// Gives a starting task its share. Returns `None` if there is no budget.
    pub(crate) fn join(&self, meter: &Arc<TaskMeter>) -> Option<Arc<TaskMemory>> {
        self.bytes?;
        let mut state = self.lock();
        let among = state.expected_tasks.max(state.tasks.len() + 1);
        let memory = Arc::new(TaskMemory {
            share: AtomicUsize::new((state.pool / among).max(MIN_SHARE)),
            meter: Arc::clone(meter),
        });
        state.tasks.push(Member {
            memory: Arc::downgrade(&memory),
            busy_until: None,
        });
        Some(memory)
    }

    /// Recomputes the shares from the process's resident memory. Must be called several times a second.
    ///
    /// Busy tasks divide the pool equally. Every other task gets the share that it would have if all tasks were busy,
    /// so that many idle tasks can become busy at once.
    pub fn adjust(&self, resident_bytes: u64) {
        let Some(budget) = self.bytes.map(size) else {
            return;
        };

        let mut state = self.lock();
        let now = Instant::now();
        let resident = size(resident_bytes);
        state.tasks.retain(|task| task.memory.strong_count() > 0);
        let equal_share = (state.pool / state.tasks.len().max(1)).max(MIN_SHARE);

        let mut tasks = Vec::with_capacity(state.tasks.len());
        let mut buffered = 0;
        for task in &mut state.tasks {
            let Some(memory) = task.memory.upgrade() else {
                continue;
            };
            let held = memory.meter.buffered_bytes();
            buffered += held;
            if held >= equal_share / BUSY_DIVISOR {
                task.busy_until = Some(now + BUSY_FOR);
            }
            tasks.push((memory, task.busy_until.is_some_and(|until| now < until)));
        }

        // Hand out only half of the free memory, because a buffered record costs more than its estimate.
        let affordable = (buffered + budget / 100 * TARGET_PERCENT / 2).saturating_sub(resident / 2);
        state.pool = affordable.min(budget / BUFFERS_DIVISOR);
        let busy = tasks.iter().filter(|(_, is_busy)| *is_busy).count();
        for (memory, is_busy) in &tasks {
            let among = if *is_busy { busy } else { tasks.len() };
            memory
                .share
                .store((state.pool / among).max(MIN_SHARE), Ordering::Relaxed);
        }

        if resident >= budget / 100 * PRESSURE_PERCENT.0 {
            state.pressure_until = Some(now + MIN_PRESSURE);
        } else if resident < budget / 100 * PRESSURE_PERCENT.1 {
            state.pressure_until.take_if(|until| now >= *until);
        }

        let is_under_pressure = state.pressure_until.is_some();
        if is_under_pressure != self.is_under_pressure() {
            self.pressure.send_replace(MemoryPressure {
                is_under_pressure,
                resident_bytes,
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    fn hundred_tasks() -> (MemoryBudget, Vec<Arc<TaskMemory>>) {
        let budget = MemoryBudget::new(Some(400_000_000));
        let tasks = (0..100).map(|_| budget.join(&Arc::default()).unwrap()).collect();
        (budget, tasks)
    }

    #[tokio::test(start_paused = true)]
    async fn busy_tasks_share_the_memory_of_idle_and_ended_tasks() {
        let (budget, mut tasks) = hundred_tasks();
        tasks[..2].iter().for_each(|task| task.set_buffered(MB));
        budget.adjust(50_000_000);
        assert_eq!([0, 1, 2].map(|task| tasks[task].share()), [50 * MB, 50 * MB, MB]);

        tasks[0].set_buffered(2 * MB);
        tasks[1].set_buffered(0);
        tasks.truncate(10);
        tokio::time::advance(BUSY_FOR).await;
        budget.adjust(50_000_000);
        assert_eq!([0, 1].map(|task| tasks[task].share()), [100 * MB, 10 * MB]);
    }

    #[test]
    fn first_share_leaves_room_for_tasks_that_are_still_starting() {
        let budget = MemoryBudget::new(Some(400_000_000));
        budget.expect_tasks(100);
        assert_eq!(budget.join(&Arc::default()).unwrap().share(), MB);
    }

    #[test]
    fn task_shares_shrink_until_untracked_memory_fits_the_budget() {
        let (budget, tasks) = hundred_tasks();
        let mut resident = 0;
        for _ in 0..20 {
            budget.adjust(resident as u64);
            tasks.iter().for_each(|task| task.set_buffered(task.share()));
            // Each buffered byte costs three.
            resident = 200 * MB + tasks.iter().map(|task| task.share() * 3).sum::<usize>();
        }
        assert!((300 * MB..340 * MB).contains(&resident), "{resident}");
    }

    #[tokio::test(start_paused = true)]
    async fn memory_pressure_keeps_minimum_shares_and_clears_only_after_a_delay() {
        let (budget, tasks) = hundred_tasks();
        budget.adjust(399_000_000);
        assert!(budget.is_under_pressure());
        assert!(tasks.iter().all(|task| task.share() == MIN_SHARE));
        budget.adjust(100_000_000);
        assert!(budget.is_under_pressure());
        tokio::time::advance(MIN_PRESSURE).await;
        budget.adjust(100_000_000);
        assert!(!budget.is_under_pressure());
    }
}

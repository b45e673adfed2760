//! Counts the process's busy source tasks and their helper threads, so that a helper starts only if a core is free.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of available cores, which follows the process's CPU affinity and its cgroup's quota.
static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get));
static OCCUPIED: AtomicUsize = AtomicUsize::new(0);

/// A guard that counts one core as occupied by a busy task or a helper thread, until it is dropped.
pub(super) struct Core(());

impl Core {
    pub(super) fn are_several() -> bool {
        *CORES > 1
    }

    /// Counts a busy task, which runs whether or not there is a core for it.
    pub(super) fn occupy() -> Self {
        OCCUPIED.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    pub(super) fn spare() -> Option<Self> {
        let add = |occupied: usize| (occupied < *CORES).then_some(occupied + 1);
        let taken = OCCUPIED.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken.is_ok().then(|| Self(()))
    }
}

impl Drop for Core {
    fn drop(&mut self) {
        OCCUPIED.fetch_sub(1, Ordering::Relaxed);
    }
}

//! Orders this process's takeovers of each transactional id. A takeover cannot be cancelled, so that of a task which
//! has stopped could otherwise reach the broker last, and fence the task's next run.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// The ids that are being taken over. A std mutex: never held across an await.
static TURNS: LazyLock<Mutex<HashMap<String, Weak<AsyncMutex<()>>>>> = LazyLock::new(Mutex::default);

/// Waits until the earlier takeovers of `id` have ended. Later ones wait until the result is dropped.
pub(crate) async fn turn(id: &str) -> OwnedMutexGuard<()> {
    queue(id).lock_owned().await
}

fn queue(id: &str) -> Arc<AsyncMutex<()>> {
    let mut turns = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
    turns.retain(|_, queue| queue.strong_count() > 0);

    let queue = turns.get(id).and_then(Weak::upgrade).unwrap_or_default();
    turns.insert(id.to_owned(), Arc::downgrade(&queue));
    queue
}

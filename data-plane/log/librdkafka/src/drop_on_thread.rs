//! Drops Kafka clients off the async runtime. Dropping a client blocks until its group and brokers respond or time out.
//! An aborted task is dropped on a runtime thread, and there may be only two, so two such drops would stall the
//! process. The runtime's blocking pool is not used either, because more clients may close at once than it has threads.

use std::cell::Cell;
use std::fmt;
use std::ops::Deref;
use std::thread;

use tokio::runtime::Handle;

thread_local! {
    /// Set while this thread is allowed to block in a drop.
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Wraps a client, or its innermost part, so that it can be dropped anywhere. Inside a runtime it is dropped on a
/// detached thread, which even process exit does not wait for.
pub struct DropOnThread<T: Send + 'static> {
    /// `None` only during `drop`.
    client: Option<T>,
}

impl<T: Send + 'static> DropOnThread<T> {
    pub fn new(client: T) -> Self {
        Self { client: Some(client) }
    }
}

impl<T: Send + 'static> Deref for DropOnThread<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let client = self.client.as_ref();
        client.expect("it is there until it is dropped")
    }
}

impl<T: Send + 'static> Drop for DropOnThread<T> {
    fn drop(&mut self) {
        if MAY_BLOCK.get() || Handle::try_current().is_err() {
            return;
        }
        let client = self.client.take();
        // If the thread cannot be spawned, the client is dropped here with the closure.
        let ends = thread::Builder::new().name("kafka-ending".to_owned());
        let _ends_by_itself = ends.spawn(move || drop(client));
    }
}

impl<T: Send + 'static> fmt::Debug for DropOnThread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DropOnThread").finish_non_exhaustive()
    }
}

/// Drops a client, or its last owner, on the current thread, which must be allowed to block.
pub(crate) fn drop_here<T>(last: T) {
    MAY_BLOCK.set(true);
    drop(last);
    MAY_BLOCK.set(false);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread::ThreadId;
    use std::time::Duration;

    use super::*;

    struct Client(mpsc::Sender<ThreadId>);

    impl Drop for Client {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    fn ended_on(end: impl FnOnce(DropOnThread<Client>)) -> ThreadId {
        let (told, ended) = mpsc::channel();
        end(DropOnThread::new(Client(told)));
        ended.recv_timeout(Duration::from_secs(60)).unwrap()
    }

    #[tokio::test]
    async fn client_is_dropped_off_the_runtime_thread() {
        assert_ne!(ended_on(drop), thread::current().id());
    }

    #[test]
    fn client_is_dropped_on_the_current_thread_without_a_runtime() {
        assert_eq!(ended_on(drop), thread::current().id());
    }

    #[tokio::test]
    async fn drop_here_drops_the_client_on_the_current_thread() {
        assert_eq!(ended_on(drop_here), thread::current().id());
    }
}

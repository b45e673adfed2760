//! Leaves a group and closes the consumer.
//!
//! With `group.instance.id`, librdkafka does not leave the group on close, which is the purpose of static membership.
//! Unsubscribing is the only way to make it leave.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::Consumer;
use rdkafka_sys as sys;

use super::group_state::{Membership, Pending};
use super::{BatchConsumer, blocking};
use crate::drop_on_thread::drop_here;
use crate::error::ConsumerError;
use crate::native;

/// How often to check whether the consumer has left. librdkafka has no event for that.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl BatchConsumer {
    /// Leaves the group, even as a static member. Call [`Self::close`] afterwards. Commit first, because revocations
    /// are confirmed automatically. A consumer that is still joining finishes the join, since otherwise it could stay a
    /// member until its session times out; this can take as long as the group's initial rebalance delay.
    pub async fn leave(&mut self, deadline: Duration) {
        if tokio::time::timeout(deadline, self.leave_group()).await.is_err() {
            tracing::warn!(
                elapsed_ms = deadline.as_millis(),
                "the consumer did not leave its group in time; the group waits for it until its session times out"
            );
        }
    }

    async fn leave_group(&mut self) {
        self.confirm_pending();
        while self.state.membership() == Membership::Joining {
            self.confirm_events().await;
        }
        if self.state.membership() != Membership::Member {
            return;
        }
        self.inner.unsubscribe();
        // Wait until the leave request is sent, which clears the member id. `close` waits for the response.
        while self.state.membership() == Membership::Member
            && !self.member_id().await.is_ok_and(|id| id.is_empty())
        {
            self.confirm_events().await;
        }
    }

    /// Closes the consumer. It leaves the group unless it is a static member, which needs [`Self::leave`]. Commit
    /// first, because revocations are confirmed automatically. After the deadline, closing continues in the background.
    pub async fn close(mut self, deadline: Duration) {
        // Confirm pending rebalances first, because closing abandons a rebalance that has already begun. A later
        // confirmation could arrive while the group terminates, and librdkafka would never reply to it.
        self.confirm_pending();
        while self.poll_event().is_some() {
            self.confirm_pending();
        }

        let closed = async {
            if self.inner.close_queue().is_err() {
                return;
            }
            while !self.inner.closed() {
                self.confirm_while_closing();
                if self.inner.closed() {
                    return;
                }
                self.ready().await;
            }
        };

        if tokio::time::timeout(deadline, closed).await.is_err() {
            tracing::warn!(
                elapsed_ms = deadline.as_millis(),
                "the consumer did not leave its group in time"
            );
            return;
        }

        // Dropping joins librdkafka's threads, so do it on a blocking thread. A panic there is ignored.
        let _closed = tokio::task::spawn_blocking(move || drop_here(self)).await;
    }

    /// Confirms the queued rebalances of a closing consumer, which treats any confirmation as unassigning everything.
    /// The confirmation runs on a detached thread, because it never returns if the group terminates first.
    fn confirm_while_closing(&mut self) {
        let mut is_due = false;
        while self.poll_event().is_some() {
            is_due |= self.state.abandon_pending();
        }
        if !is_due {
            return;
        }
        self.reader.forget(&mut self.positions, |_| true);
        let inner = Arc::clone(&self.inner);
        let thread = thread::Builder::new().name("kafka-ending".to_owned());
        if let Err(error) = thread.spawn(move || inner.unassign()) {
            tracing::debug!(%error, "a rebalance while closing was not confirmed");
        }
    }

    /// Confirms pending events. If there are none, waits briefly for one.
    async fn confirm_events(&mut self) {
        let mut any = false;
        while self.poll_event().is_some() {
            self.confirm_pending();
            any = true;
        }
        if !any {
            let _either = tokio::time::timeout(CHECK_INTERVAL, self.ready()).await;
        }
    }

    /// Confirms the pending rebalance. An unconfirmed rebalance blocks all other events.
    fn confirm_pending(&mut self) {
        let confirmed = match self.state.pending() {
            // The start offsets do not matter, because nothing will be read.
            Some(Pending::Assign(partitions)) => self.assign(&vec![Offset::End; partitions.len()]),
            Some(Pending::Revoke(_) | Pending::Supersede(_)) => self.release(),
            None => Ok(()),
        };
        if let Err(error) = confirmed {
            tracing::debug!(%error, "a rebalance while leaving was not confirmed");
        }
    }

    /// Returns the member id, which is empty before joining and after leaving. This is a round trip to librdkafka's
    /// main thread.
    async fn member_id(&self) -> Result<String, ConsumerError> {
        let inner = Arc::clone(&self.inner);
        blocking(move || {
            let client = inner.client().native_ptr();
            // SAFETY: the client is alive.
            let id = unsafe { sys::rd_kafka_memberid(client) };
            if id.is_null() {
                return String::new();
            }
            // SAFETY: a C string that we own until it is freed below.
            let text = unsafe { native::text(id) }.into_owned();
            // SAFETY: it was allocated by this client and is not used any more.
            unsafe { sys::rd_kafka_mem_free(client, id.cast()) };
            text
        })
        .await
    }
}

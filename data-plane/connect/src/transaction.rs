//! Connector-defined transaction boundaries for source tasks (`transaction.boundary=connector`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::{ConnectorError, Result};

/// Whether a transaction is committed or aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEnd {
    /// The transaction's records become visible to consumers.
    Commit,
    /// The transaction's records are discarded. Their source offsets are still committed, so the records are not read
    /// again.
    Abort,
}

/// Lets a source task commit or abort transactions. Available with `transaction.boundary=connector`, in which case
/// nothing is committed until the task requests it. Cheap to clone.
#[derive(Clone, Debug, Default)]
#[doc(alias = "org.apache.kafka.connect.source.TransactionContext")]
pub struct TransactionContext {
    /// The pending requests. A std mutex is sufficient, because it is never held across an await.
    requests: Arc<Mutex<TransactionRequests>>,
}

/// The transaction boundaries that a task has requested since the runtime last collected them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionRequests {
    after_batch: Option<Requested>,
    after_records: BTreeMap<usize, Requested>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requested {
    One(TransactionEnd),
    Both,
}

impl Requested {
    fn with(before: Option<Self>, end: TransactionEnd) -> Self {
        match before {
            None => Self::One(end),
            Some(Self::One(same)) if same == end => Self::One(end),
            Some(Self::One(_) | Self::Both) => Self::Both,
        }
    }
}

impl TransactionContext {
    /// Creates a context with no pending requests.
    pub fn new() -> Self {
        Self::default()
    }

    /// Ends the transaction after the last record of the batch that `poll` is about to return. Call this during `poll`.
    #[doc(alias = "commitTransaction")]
    #[doc(alias = "abortTransaction")]
    pub fn end_after_batch(&self, end: TransactionEnd) {
        let mut requests = self.lock();
        requests.after_batch = Some(Requested::with(requests.after_batch, end));
    }

    /// Ends the transaction after the record at the zero-based `index` in the batch that `poll` is about to return.
    /// Call this during `poll`.
    pub fn end_after_record(&self, index: usize, end: TransactionEnd) {
        let mut requests = self.lock();
        let before = requests.after_records.get(&index).copied();
        requests.after_records.insert(index, Requested::with(before, end));
    }

    /// Takes the pending requests, so that the next batch starts with none.
    pub fn take_requests(&self) -> TransactionRequests {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, TransactionRequests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TransactionRequests {
    /// Returns the commit or abort requested for the end of the batch, if any.
    ///
    /// # Errors
    /// `Bug` if both a commit and an abort were requested.
    pub fn after_batch(&self) -> Result<Option<TransactionEnd>> {
        one(self.after_batch, || {
            "Connector requested both commit and abort of same transaction".to_owned()
        })
    }

    /// Returns the commit or abort requested after the record at `index`, if any. `place` describes the record for the
    /// error message.
    ///
    /// # Errors
    /// `Bug` if both a commit and an abort were requested.
    pub fn after_record(&self, index: usize, place: impl Fn() -> String) -> Result<Option<TransactionEnd>> {
        one(self.after_records.get(&index).copied(), || {
            let place = place();
            format!(
                "Connector requested both commit and abort of same record against topic/partition {place}"
            )
        })
    }
}

fn one(requested: Option<Requested>, both: impl FnOnce() -> String) -> Result<Option<TransactionEnd>> {
    match requested {
        None => Ok(None),
        Some(Requested::One(end)) => Ok(Some(end)),
        Some(Requested::Both) => Err(ConnectorError::bug(both())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_commit_is_idempotent_and_commit_with_abort_is_an_error() {
        let context = TransactionContext::new();
        context.end_after_batch(TransactionEnd::Commit);
        context.end_after_batch(TransactionEnd::Commit);
        context.end_after_record(3, TransactionEnd::Abort);
        context.end_after_record(4, TransactionEnd::Abort);
        context.end_after_record(4, TransactionEnd::Commit);
        let requests = context.take_requests();
        assert_eq!(requests.after_batch().unwrap(), Some(TransactionEnd::Commit));
        let place = || "t/0".to_owned();
        assert_eq!(
            requests.after_record(3, place).unwrap(),
            Some(TransactionEnd::Abort)
        );
        assert_eq!(requests.after_record(5, place).unwrap(), None);
        let both = requests.after_record(4, place).unwrap_err();
        assert_eq!(
            both.message(),
            "Connector requested both commit and abort of same record against topic/partition t/0"
        );
        assert_eq!(context.take_requests(), TransactionRequests::default());
    }
}

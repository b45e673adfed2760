//! Transactions of a producer that has a `transactional.id`. Such a producer has one lane, whose records all belong to
//! the current transaction. The native calls block, so each runs on a blocking thread.

use std::ffi::c_int;
use std::ptr::NonNull;
use std::sync::Arc;
use std::time::Duration;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::{BatchProducer, Shared};
use crate::error::TransactionError;
use crate::native::{Client, text};

/// The timeout for a call that librdkafka's main thread can answer without a broker.
const LOCAL_CALL_TIMEOUT: Duration = Duration::from_secs(1);

impl BatchProducer {
    /// Initializes transactions, which fences the previous producer with this id and aborts its open transaction. Call
    /// it once, before the other methods. It may be retried after a retriable error.
    ///
    /// Dropping the future does not cancel the call. `guard` is dropped when the call has ended.
    pub async fn init_transactions(
        &self,
        timeout: Duration,
        guard: impl Send + 'static,
    ) -> Result<(), TransactionError> {
        let call = move |client: &Client| {
            let _guard = guard;
            // SAFETY: the client is alive.
            unsafe { sys::rd_kafka_init_transactions(client.ptr(), millis(timeout)) }
        };
        self.transact("take over the transactional id", call).await
    }

    /// Begins a transaction. Records may be sent only after this.
    pub async fn begin_transaction(&self) -> Result<(), TransactionError> {
        let call = |client: &Client| {
            // SAFETY: the client is alive.
            unsafe { sys::rd_kafka_begin_transaction(client.ptr()) }
        };
        self.transact("begin a transaction", call).await
    }

    /// Commits the transaction. All delivery reports must have arrived first, because librdkafka waits for them and
    /// nothing polls for them meanwhile. Retrying after a retriable error resumes the same commit.
    pub async fn commit_transaction(&self, timeout: Duration) -> Result<(), TransactionError> {
        let call = move |client: &Client| {
            // SAFETY: the client is alive.
            unsafe { sys::rd_kafka_commit_transaction(client.ptr(), millis(timeout)) }
        };
        self.transact("commit a transaction", call).await
    }

    /// Aborts the transaction, which hides its records from `read_committed` consumers. All delivery reports must have
    /// arrived first: otherwise librdkafka 2.12 may abort before it has added a partition to the transaction, the
    /// broker rejects that, and the producer fails fatally. It may be retried after a retriable error.
    pub async fn abort_transaction(&self, timeout: Duration) -> Result<(), TransactionError> {
        let call = move |client: &Client| {
            // SAFETY: the client is alive.
            unsafe { sys::rd_kafka_abort_transaction(client.ptr(), millis(timeout)) }
        };
        self.transact("abort a transaction", call).await
    }

    /// Returns why the transaction must be aborted. Call it only after a delivery report shows that a record was purged
    /// from the transaction: on a healthy transaction it would commit. Blocks briefly on librdkafka's main thread.
    pub fn abort_cause(&self) -> Option<TransactionError> {
        // SAFETY: the client is alive.
        let error = unsafe {
            sys::rd_kafka_commit_transaction(self.shared.native().client.ptr(), millis(LOCAL_CALL_TIMEOUT))
        };
        let cause = outcome("commit a transaction", error).err()?;
        cause.requires_abort.then_some(cause)
    }

    async fn transact(
        &self,
        attempt: &'static str,
        call: impl FnOnce(&Client) -> *mut sys::rd_kafka_error_t + Send + 'static,
    ) -> Result<(), TransactionError> {
        let shared: Arc<Shared> = Arc::clone(&self.shared);
        let done = tokio::task::spawn_blocking(move || outcome(attempt, call(&shared.native().client))).await;
        done.unwrap_or(Err(TransactionError {
            attempt,
            code: RDKafkaErrorCode::BrokerDestroy,
            reason: "the runtime is shutting down".to_owned(),
            is_fatal: false,
            is_retriable: true,
            requires_abort: false,
        }))
    }
}

/// Takes ownership of `error`, which is null on success.
fn outcome(attempt: &'static str, error: *mut sys::rd_kafka_error_t) -> Result<(), TransactionError> {
    let Some(error) = NonNull::new(error) else {
        return Ok(());
    };

    let error = error.as_ptr();
    // SAFETY: we own the error until it is destroyed below.
    let code = unsafe { sys::rd_kafka_error_code(error) };
    // SAFETY: as above.
    let is_fatal = unsafe { sys::rd_kafka_error_is_fatal(error) } != 0;
    // SAFETY: as above.
    let is_retriable = unsafe { sys::rd_kafka_error_is_retriable(error) } != 0;
    // SAFETY: as above.
    let requires_abort = unsafe { sys::rd_kafka_error_txn_requires_abort(error) } != 0;
    // SAFETY: as above. The error owns the returned text.
    let lent = unsafe { sys::rd_kafka_error_string(error) };
    // SAFETY: a C string that lives as long as the error.
    let reason = unsafe { text(lent) }.into_owned();
    // SAFETY: the error is ours and not used after this.
    unsafe { sys::rd_kafka_error_destroy(error) };

    Err(TransactionError {
        attempt,
        code: RDKafkaErrorCode::from(code),
        reason,
        is_fatal,
        is_retriable,
        requires_abort,
    })
}

fn millis(timeout: Duration) -> c_int {
    c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX)
}

//! Handles records whose converter is waiting for a lookup in an external service. The batch waits, and the task stays
//! in its consumer group however long the lookup takes.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::Result;

use super::deliver::named;
use super::{MAX_POLL_WAIT, SinkLoop};
use crate::pipeline::{Failure, SinkPipeline};

impl SinkLoop {
    /// Runs the converter lookups for all unprocessed records, then schedules the retry of the first one.
    pub(super) async fn await_lookup(&mut self, pipeline: &mut SinkPipeline, failure: Failure) -> Result<()> {
        let behind = if self.unprocessed.lookups_prefetched {
            0
        } else {
            self.unprocessed.records.len()
        };
        self.unprocessed.lookups_prefetched = true;
        let behind = self.unprocessed.records.iter().take(behind);
        let Some(mut lookup) = pipeline.lookup(&failure, behind) else {
            return self.wait(Duration::ZERO);
        };
        if let (Some(record), Some(retry)) = (self.unprocessed.records.front(), &self.unprocessed.retry)
            && retry.tries.is_first_failure()
        {
            let reason = named(record, &failure).to_wait_reason();
            self.context.history.set_waiting(&reason);
        }
        let stop = self.context.stop.clone();
        let mut answer = None;
        loop {
            self.housekeep().await?;
            // The retry is cleared if the record's partition is revoked or the task rewinds to its last commit.
            if answer.is_some() || self.unprocessed.retry.is_none() || stop.is_cancelled() {
                break;
            }
            self.wait(MAX_POLL_WAIT)?;
            let answered = async {
                tokio::select! {
                    given = &mut lookup => answer = Some(given),
                    () = stop.cancelled() => {}
                }
            };
            if let Some(event) = self.next_event(answered).await? {
                self.handle(event).await?;
            }
        }
        drop(lookup);
        self.resume_after_lookup(answer, &failure).await
    }

    async fn resume_after_lookup(&mut self, answer: Option<Result<()>>, failure: &Failure) -> Result<()> {
        let unprocessed = &mut self.unprocessed;
        let (Some(answer), Some(retry), Some(record)) =
            (answer, &mut unprocessed.retry, unprocessed.records.front())
        else {
            // After a rewind, `retry_at` is `None` and stays so.
            self.retry_at = self.retry_at.map(|_at| Instant::now());
            return Ok(());
        };
        let (failure, history) = (named(record, failure), &self.context.history);
        let next = retry.tries.after_lookup(answer, failure, &self.policy, history);
        match next {
            Ok(wait) => self.wait(wait),
            Err(error) => {
                self.put_preceding_records().await?;
                Err(error)
            }
        }
    }
}

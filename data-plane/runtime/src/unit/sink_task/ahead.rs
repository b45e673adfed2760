//! Converts the next batch while the sink's `put` waits for its system. The results are only a cache: the consumer
//! decides what the next batch really is, and a record that fails here is converted again with its batch.

use std::collections::VecDeque;
use std::time::Duration;

use towpath_connect::SinkRecord;
use towpath_connect::record::SinkPlace;
use towpath_kafka_api::ConsumedRecord;

use super::consumer::Consumer;
use crate::meter::{Step, StepClock};
use crate::pipeline::{SinkPipeline, place_of};

/// Converting ahead gains nothing if `put` returns sooner than this.
const DELAY: Duration = Duration::from_millis(1);
/// How many records are converted before yielding, so that `put` can continue, for example with its next statement.
const STEP_RECORDS: usize = 32;

#[derive(Default)]
pub(super) struct ConvertedAhead {
    /// The position of each consumed record and its converted form, which is `None` if a transform dropped the record.
    results: VecDeque<(SinkPlace, Option<SinkRecord>)>,
}

impl ConvertedAhead {
    /// Converts the records that the consumer already has. `pipeline` must be stateless. Cancel-safe.
    pub(super) async fn fill(
        &mut self,
        pipeline: &mut SinkPipeline,
        consumer: &mut Consumer,
        clock: &StepClock,
    ) {
        self.results.clear();
        tokio::time::sleep(DELAY).await;
        let mut converted = Vec::new();
        for step in consumer.peek().chunks(STEP_RECORDS) {
            tokio::task::yield_now().await;
            let _timer = clock.time(Step::Process);
            for record in step {
                if pipeline.process(record, &mut converted).is_err() {
                    return;
                }
                self.results.push_back((place_of(record), converted.pop()));
            }
        }
    }

    /// If `consumed` has already been converted, appends its result to `records` and returns true.
    #[inline]
    pub(super) fn take(&mut self, consumed: &ConsumedRecord, records: &mut Vec<SinkRecord>) -> bool {
        let Some((place, result)) = self.results.pop_front() else {
            return false;
        };
        let is_next = (place.offset, place.partition) == (consumed.offset, consumed.partition)
            && place.topic == consumed.topic;
        if is_next {
            records.extend(result);
        } else {
            self.results.clear();
        }
        is_next
    }
}

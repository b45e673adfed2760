//! Handles the delivery reports of an at-least-once source task, which determine the committable offsets and whether
//! the task fails.

use std::collections::{BTreeMap, HashMap, HashSet};

use towpath_connect::source::Position;
use towpath_connect::{ConnectRecord, ConnectorError, Result};
use towpath_kafka_api::{ClientError, Delivery};
use towpath_plugin_catalog::stages::Stage;

use super::following::Following;
use super::processing::{Outcomes, RejectedRecord};
use super::traced::SourceTraces;
use crate::errors::{Disposition, Retries, decide, json};
use crate::meter::TaskMeter;
use crate::tracker::Tracker;
use crate::unit::client_error;

#[derive(Default)]
pub(super) struct Acknowledged {
    pub(super) tracker: Tracker,
    /// The tokens of in-flight dead letters.
    pub(super) dead_letters: HashSet<u64>,
    /// In-flight records as they were polled, by token. Empty unless there is a dead letter topic.
    pub(super) originals: HashMap<u64, Box<ConnectRecord>>,
    /// Records that Kafka rejected and that must be written as dead letters.
    pub(super) refused: Vec<RejectedRecord>,
    /// The sequence number of each traced record in flight, by token. Unlike a token, a sequence number is never
    /// reused.
    traced: BTreeMap<u64, u64>,
    traced_count: u64,
    /// The sequence numbers and positions of traced records whose delivery report has arrived, kept until
    /// [`Self::end_spans`].
    traced_reports: Vec<(u64, Option<Position>)>,
    /// The first delivery failure. The next `check` returns it, which ends the task.
    failed: Option<ConnectorError>,
    /// The number of records acknowledged since the last [`Self::count`].
    delivered: usize,
    /// Whether the producer is unusable, so that the task must restart with a new one.
    pub(super) needs_restart: bool,
    pub(super) following: Option<Box<Following>>,
}

impl Acknowledged {
    pub(super) fn new(following: Option<Box<Following>>) -> Self {
        Self {
            following,
            ..Self::default()
        }
    }

    pub(super) fn take(&mut self, delivery: Delivery, outcomes: &Outcomes) {
        let Delivery { token, result } = delivery;
        let is_dead_letter = !self.dead_letters.is_empty() && self.dead_letters.remove(&token);
        let original = if self.originals.is_empty() {
            None
        } else {
            self.originals.remove(&token)
        };
        if !self.traced.is_empty()
            && let Some(number) = self.traced.remove(&token)
        {
            self.traced_reports.push((number, result.as_ref().ok().copied()));
        }

        match result {
            Ok(position) => {
                self.delivered += usize::from(!is_dead_letter);
                self.tracker.acknowledge(token);
                if let Some(following) = &mut self.following {
                    following.ended(token, (!is_dead_letter).then_some(position));
                }
            }
            Err(error) => {
                if is_dead_letter {
                    outcomes.meter.lost_dead_letters.add(1);
                    self.fail_dead_letter(token, error);
                } else {
                    self.refuse(token, error, original, outcomes);
                }
            }
        }
    }

    /// Updates the metrics. Called once per batch.
    pub(super) fn count(&mut self, meter: &TaskMeter) {
        let delivered = std::mem::take(&mut self.delivered);
        if delivered > 0 {
            meter.record_delivered(delivered, None);
        }
        meter.set_active(self.tracker.in_flight());
    }

    /// Registers a traced record, so that its delivery report is kept for [`Self::end_spans`]. Returns the sequence
    /// number assigned to the record.
    pub(super) fn add_traced(&mut self, token: u64) -> u64 {
        self.traced_count += 1;
        self.traced.insert(token, self.traced_count);
        self.traced_count
    }

    /// Ends the spans of records whose delivery reports have arrived.
    pub(super) fn end_spans(&mut self, traces: Option<&mut SourceTraces>) {
        let Some(traces) = traces else { return };
        for (number, position) in self.traced_reports.drain(..) {
            traces.delivered(number, position);
        }
    }

    /// Handles a failed delivery. The record's offset becomes committable only if the record is skipped or
    /// dead-lettered.
    fn refuse(
        &mut self,
        token: u64,
        error: ClientError,
        original: Option<Box<ConnectRecord>>,
        outcomes: &Outcomes,
    ) {
        let is_lost = matches!(error, ClientError::RestartTask(_));
        // Only `Refused` is caused by the record. Other errors, such as a missing ACL, are never tolerated.
        let is_of_record = matches!(error, ClientError::Refused(_));
        let error = client_error(error);
        let place = self.tracker.place_of(token);
        let tolerance = outcomes.policy.tolerance;
        let disposition = decide(Stage::KafkaProduce, error.kind(), tolerance, Retries::UsedUp);

        if !is_of_record || disposition != Disposition::Skip {
            self.needs_restart |= is_lost;
            let cause = if is_of_record {
                outcomes.refuse(&error, place)
            } else {
                error
            };
            self.fail("Unrecoverable exception from producer send callback", cause);
        } else if let Some(original) = original {
            self.refused.push(RejectedRecord {
                token,
                error,
                original,
                place,
            });
        } else {
            outcomes.report_skipped(&error, place);
            self.tracker.acknowledge(token);
            if let Some(following) = &mut self.following {
                following.ended(token, None);
            }
        }
    }

    fn fail_dead_letter(&mut self, token: u64, error: ClientError) {
        self.needs_restart |= matches!(error, ClientError::RestartTask(_));
        let (partition, offset) = self.tracker.place_of(token);
        let what = format!(
            "a dead letter could not be written, so its record is read again. Check the dead letter topic, its \
             `max.message.bytes` and the producer's ACLs. The record has the source offset {} of source partition {}",
            json(offset.as_ref()),
            json(partition.as_deref())
        );
        self.fail(&what, client_error(error));
    }

    fn fail(&mut self, what: &str, cause: ConnectorError) {
        self.failed
            .get_or_insert_with(|| ConnectorError::external(what).with_source(cause));
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Returns the first delivery failure that is not tolerated, if any.
    pub(super) fn check(&mut self) -> Result<()> {
        self.failed.take().map_or(Ok(()), Err)
    }
}

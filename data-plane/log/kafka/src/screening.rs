//! Keeps records that a broker may reject out of the batches of other records.
//!
//! A broker rejects a whole batch for one invalid record, and librdkafka then continues with the next batch, so the
//! valid records cannot be resent in order. A *suspect* record, one that appears to violate the topic's configuration,
//! is therefore sent in its own batch. The broker still decides, so a false positive costs time but never loses a
//! record.

use std::collections::BTreeMap;

use foldhash::HashMap;
use towpath_clock::now_ms;
use towpath_connect::Topic;
use towpath_kafka_api::OutgoingRecord;

/// Screening stops after the broker accepts this many consecutive suspect records. This is librdkafka's maximum batch
/// length, so screening lasts until the invalid record of a rejected batch has been resent.
const ACCEPTED_LIMIT: usize = 10_000;
/// The maximum safety margin on a topic's timestamp limits, for clock skew and the time that records wait in queues.
const MAX_CLOCK_MARGIN_MS: i64 = 60_000;

/// Which records of one topic are suspect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Suspects {
    without_key: bool,
    older_than_ms: Option<i64>,
    ahead_by_ms: Option<i64>,
    /// Whether every record is suspect. This is the case after the topic has rejected a batch and it is unknown which
    /// record was invalid.
    all: bool,
    /// How many batches the topic has rejected.
    rejections: u32,
}

impl Suspects {
    pub(crate) fn from_config(config: &BTreeMap<String, String>) -> Self {
        let text = |key: &str| config.get(key).map_or("", String::as_str);
        let checks_timestamps = text("message.timestamp.type") != "LogAppendTime";
        let limit = |key: &str| {
            // Brokers before 3.6 have one limit for both directions.
            let limits =
                [key, "message.timestamp.difference.max.ms"].map(|key| text(key).parse::<i64>().ok());
            let limit = limits.into_iter().flatten().min()?;
            (checks_timestamps && limit < i64::MAX).then(|| limit - (limit / 4).min(MAX_CLOCK_MARGIN_MS))
        };
        Self {
            without_key: text("cleanup.policy").contains("compact"),
            older_than_ms: limit("message.timestamp.before.max.ms"),
            ahead_by_ms: limit("message.timestamp.after.max.ms"),
            all: false,
            rejections: 0,
        }
    }

    /// Marks more records as suspect after a batch was rejected despite screening, usually because the topic's
    /// configuration is unreadable.
    pub(crate) fn after_rejection(self, is_recent: bool, rejections: u32) -> Self {
        Self {
            without_key: true,
            all: is_recent,
            rejections,
            ..self
        }
    }

    fn includes(&self, record: &OutgoingRecord, now: i64) -> bool {
        let is_out_of_range = |timestamp: i64| {
            let ahead = timestamp.saturating_sub(now);
            self.ahead_by_ms.is_some_and(|limit| ahead > limit)
                || self.older_than_ms.is_some_and(|limit| ahead < -limit)
        };
        self.all
            || (self.without_key && record.key.is_none())
            || record.timestamp.is_some_and(is_out_of_range)
    }
}

/// The leading records of a slice that are either all suspect or all normal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) count: usize,
    pub(crate) is_suspect: bool,
}

/// The screening rules of one task, by topic.
#[derive(Debug, Default)]
pub(crate) struct Screening {
    topics: HashMap<Topic, Suspects>,
    /// How many suspect records were accepted since the last rejected one.
    accepted: usize,
}

impl Screening {
    pub(crate) fn set(&mut self, topic: &Topic, suspects: Suspects) {
        if suspects == Suspects::default() {
            self.topics.remove(topic);
        } else {
            self.topics.insert(Topic::clone(topic), suspects);
        }
    }

    pub(crate) fn first_run(&self, records: &[OutgoingRecord]) -> Run {
        if self.topics.is_empty() {
            return Run {
                count: records.len(),
                is_suspect: false,
            };
        }
        let now = now_ms();
        let mut last: Option<(&Topic, Option<&Suspects>)> = None;
        let mut verdicts = records.iter().map(|record| {
            // Skip the map lookup if the topic is the same as the previous record's, as it usually is.
            let suspects = match last {
                Some((topic, suspects)) if Topic::ptr_eq(topic, &record.topic) => suspects,
                _ => last.insert((&record.topic, self.topics.get(&record.topic))).1,
            };
            suspects.is_some_and(|suspects| suspects.includes(record, now))
        });
        let first = verdicts.next();
        Run {
            count: first.map_or(0, |first| 1 + verdicts.take_while(|next| *next == first).count()),
            is_suspect: first == Some(true),
        }
    }

    /// Counts accepted suspect records, and stops screening after enough of them. Otherwise a topic would stay slow
    /// after its configuration was relaxed.
    pub(crate) fn note_answer(&mut self, is_accepted: bool) {
        self.accepted = if is_accepted { self.accepted + 1 } else { 0 };
        // Double the limit with each rejection. A task may resend from long before the invalid record, as in a
        // snapshot, and with a fixed limit screening would always stop too early.
        let replayed = self.topics.values().filter(|suspects| suspects.all);
        let rejections = replayed.map(|suspects| suspects.rejections).max().unwrap_or(1);
        if self.accepted < ACCEPTED_LIMIT.saturating_mul(2_usize.saturating_pow(rejections.saturating_sub(1)))
        {
            return;
        }
        self.accepted = 0;
        if self.topics.values().any(|suspects| suspects.all) {
            self.topics.values_mut().for_each(|suspects| suspects.all = false);
        } else {
            self.topics.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn record(key: Option<&'static str>, ahead_ms: i64) -> OutgoingRecord {
        OutgoingRecord {
            topic: "t".into(),
            partition: None,
            key: key.map(Into::into),
            owns_value: false,
            value: None,
            timestamp: Some(now_ms() + ahead_ms),
            headers: Default::default(),
            token: 0,
        }
    }

    fn is_suspect(screening: &Screening, record: OutgoingRecord) -> bool {
        screening.first_run(&[record]).is_suspect
    }

    #[test]
    fn timestamps_are_screened_only_if_the_topic_limits_them() {
        let screened = |pairs: &[(&str, &str)]| {
            let config = pairs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            let mut screening = Screening::default();
            screening.set(&"t".into(), Suspects::from_config(&config.collect()));
            [-2 * HOUR_MS, 0, 2 * HOUR_MS].map(|ahead| is_suspect(&screening, record(None, ahead)))
        };
        let after = ("message.timestamp.after.max.ms", "3600000");
        let unlimited = ("message.timestamp.before.max.ms", "9223372036854775807");
        assert_eq!(screened(&[after, unlimited]), [false, false, true]);
        let both = ("message.timestamp.difference.max.ms", "3600000");
        assert_eq!(screened(&[both, unlimited]), [true, false, true]);
        assert_eq!(
            screened(&[after, ("message.timestamp.type", "LogAppendTime")]),
            [false; 3]
        );
    }

    #[test]
    fn screening_covers_more_records_after_repeated_rejections() {
        let reaches = |rejections: &u32| {
            let mut screening = Screening::default();
            screening.set(
                &"t".into(),
                Suspects::default().after_rejection(true, *rejections),
            );
            (0..100_000).for_each(|_| screening.note_answer(true));
            is_suspect(&screening, record(Some("k"), 0))
        };
        assert_eq!((1..10).find(reaches), Some(5));
    }

    #[test]
    fn screening_ends_after_the_broker_accepts_enough_suspect_records() {
        let mut screening = Screening::default();
        screening.set(&"t".into(), Suspects::default().after_rejection(true, 1));
        let mut after_accepting = |count: usize| {
            screening.note_answer(false);
            (0..count).for_each(|_| screening.note_answer(true));
            [Some("k"), None].map(|key| is_suspect(&screening, record(key, 0)))
        };
        assert_eq!(after_accepting(ACCEPTED_LIMIT - 1), [true, true]);
        assert_eq!(after_accepting(ACCEPTED_LIMIT - 1), [true, true]);
        assert_eq!(after_accepting(ACCEPTED_LIMIT), [false, true]);
        assert_eq!(after_accepting(ACCEPTED_LIMIT), [false, false]);
    }
}

//! Detects a task that is RUNNING but skips some or all of its records. It samples the task's counters, so it adds no
//! per-record cost.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{ConfigMap, ConnectorError, Severity};
use towpath_plugin_catalog::stages::Stage;
use towpath_types::UnitState;

use super::error_log::ErrorLog;
use super::{RecordError, RecordOutcome, RecordSource, UnitFinding};
use crate::errors::{json, trace};
use crate::meter::TaskMeter;

/// The number of consecutive skipped records after which a task is reported as skipping every record, and is failing.
const MIN_STREAK: u64 = 5;
/// Skipped records degrade a task until it has written a later record and has skipped none for this long (three
/// samples), or until it restarts. The finding then remains as a notice.
const RECOVERED_AFTER: Duration = Duration::from_secs(9);
/// If a recovered task skips another record within this time of its last skip, its next recovery takes this long. One
/// bad record every minute therefore keeps the task degraded.
const RECURRENCE_WINDOW: Duration = Duration::from_secs(300);

/// The counters of a task at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    delivered: u64,
    skipped_after_put: u64,
    skipped: u64,
}

impl From<&TaskMeter> for Sample {
    fn from(meter: &TaskMeter) -> Self {
        Self {
            delivered: meter.delivered.get(),
            skipped_after_put: meter.skipped_after_put.get(),
            skipped: meter.skipped.get(),
        }
    }
}

/// Counts the records that were skipped since the last one that was written.
#[derive(Debug)]
pub(crate) struct SkipStreak {
    previous: Sample,
    /// Records that are known to be written.
    written: u64,
    /// The number of skipped records when `written` last increased.
    skipped_before: u64,
}

impl SkipStreak {
    /// Starts counting from `start`, which excludes the records of the task's earlier runs.
    pub(crate) fn new(start: Sample) -> Self {
        Self {
            previous: start,
            written: start.delivered.saturating_sub(start.skipped_after_put),
            skipped_before: start.skipped,
        }
    }

    /// Adds a sample, and returns whether every recent record was skipped. The result lags by one sample, because a
    /// sink can accept a record in `put` and report it as errant later.
    pub(crate) fn observe(&mut self, now: Sample) -> bool {
        let previous = std::mem::replace(&mut self.previous, now);
        let written = previous.delivered.saturating_sub(now.skipped_after_put);
        if written > self.written {
            // Exclude the newly reported errant records, which belong to the same `put` as the written ones.
            let late_reports = now.skipped_after_put - previous.skipped_after_put;
            self.written = written;
            self.skipped_before = previous.skipped + late_reports;
        }
        previous.skipped.saturating_sub(self.skipped_before) >= MIN_STREAK
    }
}

/// What the samples of a task's current run show about its skipped records.
#[derive(Debug, Default)]
pub(super) struct Skips {
    /// The skipped records at the last sample, including those of earlier runs.
    count: u64,
    episode: Option<Episode>,
    /// The numbers of records read and written at the time of the latest record error. A record counts as later than
    /// the error only if it is in a later batch.
    at_last_error: (u64, u64),
    /// The status trace while the task skips every record. The first trace is not updated, because every status change
    /// is replicated.
    streak_trace: Option<String>,
}

/// The latest period in which records were skipped.
#[derive(Clone, Copy, Debug)]
struct Episode {
    last_skip: Instant,
    recovered_after: Duration,
    has_recovered: bool,
}

impl Skips {
    pub(super) fn new(count: u64) -> Self {
        Self {
            count,
            ..Self::default()
        }
    }

    pub(super) fn streak_trace(&self) -> Option<&str> {
        self.streak_trace.as_deref()
    }

    /// Notes that the task skips every record. The latest error is the example in its status.
    pub(super) fn begin_streak(&mut self, errors: &ErrorLog) {
        self.streak_trace = errors.record_errors().back().map(skip_trace);
    }

    pub(super) fn end_streak(&mut self) {
        self.streak_trace = None;
    }

    pub(super) fn note_error(&mut self, meter: &TaskMeter) {
        self.at_last_error = read_and_written(meter);
    }

    pub(super) fn observe(&mut self, sample: Sample, meter: &TaskMeter) {
        let (read, written) = read_and_written(meter);
        if std::mem::replace(&mut self.count, sample.skipped) < sample.skipped {
            let recovered_after = match self.episode {
                Some(episode) if !episode.has_recovered => episode.recovered_after,
                Some(episode) if episode.last_skip.elapsed() < RECURRENCE_WINDOW => RECURRENCE_WINDOW,
                Some(_) | None => RECOVERED_AFTER,
            };
            self.episode = Some(Episode {
                last_skip: Instant::now(),
                recovered_after,
                has_recovered: false,
            });
        } else if let Some(episode) = &mut self.episode {
            let (read_then, written_then) = self.at_last_error;
            let has_later_record = read > read_then && written > written_then;
            let is_quiet = episode.last_skip.elapsed() >= episode.recovered_after;
            episode.has_recovered |= has_later_record && is_quiet;
        }
    }

    pub(super) fn to_finding(
        &self,
        errors: &ErrorLog,
        state: UnitState,
        config: &ConfigMap,
    ) -> Option<UnitFinding> {
        let latest = errors.last_skipped().filter(|_| self.count > 0)?;
        let severity = match self.episode {
            _ if state != UnitState::Running => Severity::Notice,
            _ if self.streak_trace.is_some() => Severity::Failing,
            Some(episode) if !episode.has_recovered => Severity::Degraded,
            Some(_) | None => Severity::Notice,
        };

        let records = match (severity, self.count) {
            (Severity::Failing, count) => format!("every recent record ({count} in all)"),
            (_, 1) => "1 record".to_owned(),
            (_, count) => format!("{count} records"),
        };
        let fate = match latest.outcome {
            RecordOutcome::DeadLetter => {
                let topic = config
                    .get("errors.deadletterqueue.topic.name")
                    .unwrap_or_default();
                format!("went to the dead letter topic \"{}\"", topic.trim())
            }
            RecordOutcome::Skipped | RecordOutcome::Failed => "was not kept".to_owned(),
        };

        let message = format!(
            "the task has skipped {records} because of errors. The latest, {}, {fate}: {}",
            position(&latest.origin),
            skip_cause(latest)
        );
        let (key, fix) = advice(latest);
        Some(UnitFinding {
            // Omit the key from a notice. A key makes the finding a warning about that setting, which a past error does
            // not justify.
            key: key.filter(|_| severity > Severity::Notice).map(str::to_owned),
            ..UnitFinding::new("skipped-records", severity, message, &fix)
        })
    }
}

fn read_and_written(meter: &TaskMeter) -> (u64, u64) {
    let written = meter
        .delivered
        .get()
        .saturating_sub(meter.skipped_after_put.get());
    (meter.read.get(), written)
}

fn position(origin: &RecordSource) -> String {
    match origin {
        RecordSource::Sink(place) => format!(
            "at offset {} of topic \"{}\", partition {}",
            place.offset, place.topic, place.partition
        ),
        // Omit the source offset, because it can be large and can contain primary keys. It is available in the
        // diagnostics.
        RecordSource::Source { partition, .. } => {
            format!("from source partition {}", json(partition.as_deref()))
        }
    }
}

/// Returns the configuration key to change, if the failed stage has one, and the suggested fix.
fn advice(error: &RecordError) -> (Option<&'static str>, String) {
    let key = match error.stage {
        Stage::KeyConverter => "key.converter",
        Stage::ValueConverter => "value.converter",
        Stage::HeaderConverter => "header.converter",
        Stage::Transformation => {
            return (
                None,
                "correct the transform's settings, or the records".to_owned(),
            );
        }
        Stage::TaskPoll | Stage::TaskPut | Stage::KafkaProduce | Stage::KafkaConsume => {
            return (
                None,
                "correct the records, or change the destination to accept them".to_owned(),
            );
        }
    };

    let fix = match error.origin {
        RecordSource::Sink(_) => format!(
            "change `{key}` or its settings to match the topic's format, or correct the producer of these records"
        ),
        RecordSource::Source { .. } => format!("change `{key}` or its settings to accept these records"),
    };
    (Some(key), fix)
}

pub(super) fn skip_cause(error: &RecordError) -> String {
    format!("{} in {}: {}", error.stage.name(), error.class, error.message)
}

/// Builds the status trace of a task that skips every record. `example` is the error of one such record.
fn skip_trace(example: &RecordError) -> String {
    let fate = match example.outcome {
        RecordOutcome::DeadLetter => "They go to the dead letter topic",
        RecordOutcome::Skipped | RecordOutcome::Failed => {
            "They are not kept, and their offsets are committed"
        }
    };
    let cause = skip_cause(example);
    let what = format!(
        "the task has skipped every recent record because of errors. {fate}. Fix the cause, or stop the connector"
    );
    trace::from_error(&ConnectorError::data(what).with_source(ConnectorError::data(cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes samples of (delivered, skipped after put, skipped), and returns `S` for each where the task is skipping.
    fn verdicts(samples: &[(u64, u64, u64)]) -> String {
        let mut streak = SkipStreak::new(Sample::default());
        let verdict = |&(delivered, skipped_after_put, skipped)| {
            let sample = Sample {
                delivered,
                skipped_after_put,
                skipped,
            };
            if streak.observe(sample) { 'S' } else { '.' }
        };
        samples.iter().map(verdict).collect()
    }

    #[test]
    fn skip_streak_persists_while_idle_until_a_record_is_written() {
        let samples = [
            (9, 0, 0),
            (9, 0, 0),
            (9, 0, 5),
            (9, 0, 5),
            (9, 0, 5),
            (10, 0, 5),
            (10, 0, 5),
        ];
        assert_eq!(verdicts(&samples), "...SSS.");
    }

    #[test]
    fn skip_streak_is_not_reported_while_some_records_succeed() {
        assert_eq!(
            verdicts(&[(1, 0, 99), (2, 0, 198), (2, 0, 198), (2, 0, 202)]),
            "...."
        );
        assert_eq!(verdicts(&[(100, 0, 0), (100, 99, 99), (100, 99, 99)]), "...");
    }

    #[test]
    fn errant_records_reported_after_put_do_not_end_a_skip_streak() {
        assert_eq!(
            verdicts(&[(100, 0, 0), (230, 100, 100), (300, 280, 280), (450, 300, 300)]),
            "..SS"
        );
    }

    #[test]
    fn skip_streak_is_detected_right_after_a_written_record() {
        assert_eq!(verdicts(&[(9, 0, 0), (9, 0, 50), (9, 0, 50)]), "..S");
    }
}

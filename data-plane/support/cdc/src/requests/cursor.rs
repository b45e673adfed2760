//! The position of an incremental snapshot in its table, and the attempts at the next chunk.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use towpath_connector_kit::{Backoff, Jitter};

use crate::java_key::{self, JavaType};

/// The maximum number of attempts at one chunk. With the delays between them, they take about four minutes.
const MAX_ATTEMPTS: u32 = 10;
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), MAX_RETRY_DELAY).with_jitter(Jitter::None);
const LOCK_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The position in the table that is being read. Keys are the text of their columns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies the table and its key columns. `None` at the start, and if Debezium stored the position.
    pub signature: Option<String>,
    /// The last key that was emitted.
    pub after: Option<Vec<String>>,
    /// The greatest key when the table was started. Later rows come from the log.
    pub maximum: Option<Vec<String>>,
    pub rows: usize,
    /// How many of `rows` could not be converted, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_rows: Option<usize>,
    /// Whether the keys are hidden. They are then neither stored nor reported, so a restart reads the table again.
    #[serde(skip)]
    pub is_private: bool,
    /// `after` and `maximum` in Debezium's form.
    #[serde(skip)]
    serialized: Option<[String; 2]>,
    /// The attempts at the next chunk that have failed with a transient error.
    #[serde(skip)]
    failures: u32,
    /// The next attempt waits until this time. Changes are streamed meanwhile.
    #[serde(skip)]
    retry_at: Option<Instant>,
    #[serde(skip)]
    lock_logged_at: Option<Instant>,
}

impl Cursor {
    /// Starts the table again unless the position is valid for this key. `types` is `None` if a column has no known
    /// Java type. Returns whether a position was discarded.
    pub fn bind(&mut self, signature: &str, types: Option<&[JavaType]>) -> bool {
        let fits = |key: &Option<Vec<String>>| {
            key.as_ref()
                .zip(types)
                .is_some_and(|(key, types)| key.len() == types.len())
        };
        let is_valid = match &self.signature {
            Some(stored) => stored == signature,
            None => fits(&self.after) && fits(&self.maximum),
        };
        let had_position = self.after.is_some()
            || self
                .serialized
                .as_ref()
                .is_some_and(|[after, _]| after != java_key::NULL);

        if !is_valid {
            *self = Self::default();
        }
        self.signature = Some(signature.to_owned());
        had_position && !is_valid
    }

    /// Moves the position to `after`. If the key has no Java form, no position is stored for Debezium, which would then
    /// read the table from the start.
    pub fn advance(&mut self, after: Vec<String>, types: Option<&[JavaType]>) {
        let encode = |key: &[String]| java_key::encode(types?, key);
        self.serialized = encode(&after)
            .zip(self.maximum.as_deref().and_then(encode))
            .map(Into::into);
        self.after = Some(after);
        self.failures = 0;
    }

    /// Restores the `stored` cursor, or else the position that Debezium stored. `keys` are `after` and `maximum` in
    /// Debezium's form.
    pub(super) fn restore(stored: Option<Self>, keys: [&str; 2]) -> Self {
        let [after, maximum] = keys;
        let mut cursor = stored.unwrap_or_else(|| Self {
            after: java_key::decode(after),
            maximum: java_key::decode(maximum),
            ..Self::default()
        });
        cursor.serialized = Some(keys.map(str::to_owned));
        cursor
    }

    /// `after` and `maximum` in Debezium's form.
    pub(super) fn java_keys(&self) -> [&str; 2] {
        let keys = self.serialized.as_ref();
        keys.map_or([java_key::NULL; 2], |keys| keys.each_ref().map(String::as_str))
    }

    pub(super) fn count_skipped_row(&mut self) {
        *self.skipped_rows.get_or_insert(0) += 1;
    }

    pub(super) fn skipped_rows(&self) -> Option<usize> {
        self.skipped_rows
    }

    /// The number of the current attempt at the next chunk, from 1.
    pub(super) fn attempt(&self) -> u32 {
        self.failures + 1
    }

    /// Notes a transient error, and returns the delay before the next attempt, or `None` if no attempt is left.
    pub(super) fn schedule_retry(&mut self) -> Option<Duration> {
        if self.attempt() >= MAX_ATTEMPTS {
            return None;
        }

        let delay = RETRY_BACKOFF.wait_after(self.failures);
        self.failures += 1;
        self.retry_at = Some(Instant::now() + delay);
        Some(delay)
    }

    pub(super) fn awaits_retry(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    /// Notes that the table is locked, and returns whether it is time to log that again.
    pub(super) fn note_lock(&mut self) -> bool {
        let is_due = self
            .lock_logged_at
            .is_none_or(|at| at.elapsed() >= LOCK_LOG_INTERVAL);
        if is_due {
            self.lock_logged_at = Some(Instant::now());
        }
        is_due
    }
}

//! Decides how large the log may be, which records to delete, and when to delay the sources instead.

use std::time::{Duration, Instant};

use crate::database::{Database, Result};
use crate::folder::Disk;
use crate::state::{Group, State, Topic, Topics};

pub(crate) const MIN_LIMIT_BYTES: u64 = 1 << 20;
pub(crate) const DEFAULT_LIMIT_BYTES: u64 = 10 << 30;
/// The free space that is left for Raft and for temporary files. On a small disk, an eighth of the disk is left
/// instead.
const HEADROOM_BYTES: u64 = 256 << 20;
/// A topic keeps this much of its newest records for a day, for `kcctl tap` and for a target that loses its last commits.
pub(crate) const TAIL_BYTES: u64 = 8 << 20;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// How long an abandoned group is kept, because deleting a sink does not delete its group. The value is Kafka's default
/// for `offsets.retention.minutes`.
const GROUP_EXPIRY_MS: i64 = 7 * DAY_MS;
/// A sink that has not asked for records for this long counts as down.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a slow sink may throttle the sources. It may throttle them again after it has kept up for the same time.
pub(crate) const MAX_BACKPRESSURE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The configured limit, or less if the disk is short of space.
    pub(crate) limit_bytes: u64,
    /// How much one transaction writes, deletes or moves. This bounds the WAL, and the delay of reads.
    pub(crate) step_bytes: u64,
}

impl Budget {
    pub(crate) fn new(max_bytes: u64, log_bytes: u64, disk: Disk) -> Self {
        let limit_bytes = room(log_bytes, disk).clamp(MIN_LIMIT_BYTES, max_bytes);
        let step_bytes = (limit_bytes.max(log_bytes) / 16).min(disk.free_bytes / 8);
        Self {
            limit_bytes,
            step_bytes: step_bytes.clamp(32 << 10, 2 << 20),
        }
    }

    /// The limit without the WAL's share.
    fn database_bytes(self) -> u64 {
        self.limit_bytes - 6 * self.step_bytes.min(self.limit_bytes / 16)
    }
}

/// Returns the size that the disk allows the log to have.
pub(crate) fn room(log_bytes: u64, disk: Disk) -> u64 {
    let headroom = HEADROOM_BYTES.min(disk.total_bytes / 8);
    disk.free_bytes.saturating_add(log_bytes).saturating_sub(headroom)
}

/// The first and the last time at which a running sink still needed the oldest record while the log was full.
#[derive(Default)]
pub(crate) struct Backpressure(Option<(Instant, Instant)>);

impl Backpressure {
    /// Returns the offset before which the records of a full log may be deleted now.
    pub(crate) fn deletable_end(&mut self, topic: &Topic, now: Instant) -> i64 {
        let is_reading = |group: &&Group| group.polled_at.is_some_and(|at| now < at + POLL_TIMEOUT);
        let positions = topic
            .groups
            .values()
            .filter(is_reading)
            .map(|group| group.position);
        let slowest = positions.fold(topic.end.offset, i64::min);
        if slowest > topic.start.offset {
            return slowest;
        }
        let ongoing = self.0.filter(|(_, last)| now < *last + MAX_BACKPRESSURE);
        let since = ongoing.map_or(now, |(since, _)| since);
        self.0 = Some((since, now));
        if now < since + MAX_BACKPRESSURE {
            topic.start.offset
        } else {
            topic.end.offset
        }
    }
}

/// Deletes records until `incoming` bytes fit or the log is empty. Returns `false` if they must wait for a sink.
pub(crate) fn make_room(
    database: &Database,
    topics: &mut Topics,
    budget: Budget,
    incoming: u64,
    backpressure: &mut Backpressure,
) -> Result<bool> {
    // A log that is far above its limit shrinks in steps.
    let next_step = database.used_bytes()?.saturating_sub(budget.step_bytes);
    let goal = budget.database_bytes().max(next_step).saturating_sub(incoming);
    while let excess @ 1.. = database.used_bytes()?.saturating_sub(goal) {
        let has_consumed = |topic: &Topic| topic.start.offset < topic.first_needed();
        let filled = topics
            .values_mut()
            .filter(|topic| topic.start.offset < topic.end.offset);
        // Delete unread records from the largest topic, so that one pipeline's outage does not reload the others.
        let Some(topic) = filled.max_by_key(|topic| (has_consumed(topic), topic.bytes())) else {
            break;
        };

        let end = if has_consumed(topic) {
            topic.first_needed()
        } else {
            backpressure.deletable_end(topic, Instant::now())
        };
        if end == topic.start.offset {
            return Ok(false);
        }

        let enough = topic.start.bytes + excess;
        database.trim(topic, |place, _| place.offset >= end || place.bytes >= enough)?;
    }
    Ok(true)
}

/// Deletes up to `step_bytes` of consumed records, or returns that much unused space to the file system. Returns
/// whether there may be more to do.
pub(crate) fn clean(database: &Database, topics: &mut Topics, budget: Budget, now_ms: i64) -> Result<bool> {
    let used = database.used_bytes()?;
    let unused = database.unused_bytes()?;
    // Shrinking moves pages, so it waits until most of the file is unused.
    let is_sparse = unused > used.max(budget.step_bytes);
    let is_too_large = used + unused > budget.database_bytes() + budget.step_bytes / 2;
    if (is_sparse || is_too_large) && database.shrink(budget.step_bytes)? {
        return Ok(true);
    }
    let mut allowance = budget.step_bytes;
    for topic in topics.values_mut() {
        let needed = topic.first_needed();
        let tail = topic.end.bytes.saturating_sub(TAIL_BYTES);
        let enough = topic.start.bytes + allowance;
        database.trim(topic, |place, written_ms| {
            let is_recent = place.bytes >= tail && written_ms > now_ms - DAY_MS;
            is_recent || place.offset >= needed || place.bytes >= enough
        })?;
        allowance = enough.saturating_sub(topic.start.bytes);
    }
    Ok(allowance == 0)
}

/// Sets [`Group::is_at_risk`].
pub(crate) fn assess_groups(database: &Database, topics: &mut Topics, budget: Budget) -> Result<()> {
    // Scale the limit by how full the pages are, because records in partly filled pages use more of the limit than
    // their own size.
    let stored: u64 = topics.values().map(Topic::bytes).sum();
    let percent_filled = (stored * 100 / database.used_bytes()?.max(1)).max(40);
    let half = budget.limit_bytes / 200 * percent_filled;
    let share = half / topics.len().max(1) as u64;
    let mut unread = 0;
    for topic in topics.values() {
        let slowest = topic.groups.values().map(|group| group.position).min();
        unread += database.bytes_from(topic, slowest.unwrap_or(0))?;
    }
    for topic in topics.values_mut() {
        let mut groups = std::mem::take(&mut topic.groups);
        for group in groups.values_mut() {
            group.is_at_risk = unread >= half && database.bytes_from(topic, group.position)? >= share;
        }
        topic.groups = groups;
    }
    Ok(())
}

/// Forgets finished verifications and abandoned groups.
pub(crate) fn expire_readers(state: &mut State, now_ms: i64) {
    for topic in state.topics.values_mut() {
        topic.pins.retain(|(reader, _)| reader.strong_count() > 0);
        topic.groups.retain(|connector, group| {
            let since = group.empty_since_ms.unwrap_or(now_ms);
            group.empty_since_ms = (!state.consumers.contains_key(connector)).then_some(since);
            group
                .empty_since_ms
                .is_none_or(|since| now_ms < since + GROUP_EXPIRY_MS)
        });
    }
}

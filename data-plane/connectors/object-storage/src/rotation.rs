//! Rotation: decides when a batch is closed. Apart from deadlines, the decision depends only on the batch's own records
//! and the next one, so a task that restarts at a committed offset forms the same batches.

use towpath_connect::config_def::Validator;
use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_connect::{ConfigKey, SinkRecord};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{flag, long};
use towpath_java_time::zone::Zone;

use crate::batch::{Batch, Existing};
use crate::keys::Flavour;
use crate::naming::{Name, Timestamps};
use crate::settings::Values;
use crate::zone::read_zone;

pub(crate) struct Rotation {
    max_records: usize,
    max_bytes: usize,
    max_groups: usize,
    interval_ms: Option<i64>,
    uses_wall_clock: bool,
    on_directory_change: bool,
    schedule: Option<(i64, Zone)>,
    pub(crate) on_commit: bool,
    /// Whether a batch is closed at half its topic's retention.
    pub(crate) follows_retention: bool,
    /// Whether an upload may replace an existing object. With clock-based rotation it must not, because a stale task's
    /// batch can be shorter than the stored one.
    pub(crate) existing: Existing,
}

pub(crate) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        long("rotate.size.bytes", 1_073_741_824)
            .valid(Validator::AtLeast(1))
            .doc("Upload a partition's objects at this size, before compression."),
        long("partitioner.max.open.files", 10_000)
            .valid(Validator::AtLeast(-1))
            .doc("Upload a partition's objects when this many are open."),
        flag("enable.conditional.writes", true)
            .doc("Never replace another topic's object, or any object if rotation depends on the clock."),
    ];

    keys.extend(flavour.pick(
        vec![
            ConfigKey::int("flush.size")
                .valid(Validator::AtLeast(1))
                .high()
                .doc("Upload a partition's objects after this many records."),
            long("rotate.interval.ms", -1).valid(Validator::AtLeast(-1)).doc(
                "The maximum range of record timestamps in an object. Needs a time-based partitioner.",
            ),
            flag("rotate.file.on.partition.change", true)
                .doc("With `rotate.interval.ms`, also upload when the directory changes."),
            long("rotate.schedule.interval.ms", -1)
                .valid(Validator::AtLeast(-1))
                .doc("Upload at these intervals from midnight in `timezone`. If unset, upload at half the topic's retention."),
        ],
        vec![
            long("file.max.records", 0)
                .valid(Validator::AtLeast(0))
                .doc("The maximum number of records in an object; 0 means no limit."),
        ],
    ));
    keys
}

impl Rotation {
    pub(crate) fn read(values: &Values<'_>, timestamps: Option<&Timestamps>) -> Result<Self, SettingError> {
        let limit = |key| {
            Some(values.count(key))
                .filter(|limit| *limit > 0)
                .unwrap_or(usize::MAX)
        };

        let interval_ms = timestamps.and_then(|_| values.positive("rotate.interval.ms"));
        let schedule = match values.positive("rotate.schedule.interval.ms") {
            Some(period) => Some((period, read_zone(values, "timezone")?)),
            None => None,
        };
        let uses_wall_clock = interval_ms.is_some() && matches!(timestamps, Some(Timestamps::WallClock));
        let on_commit = values.flavour == Flavour::Aiven;
        let existing = if !values.flag("enable.conditional.writes") {
            Existing::Replace
        } else if schedule.is_some() || uses_wall_clock || on_commit {
            Existing::Keep
        } else {
            Existing::ReplaceOwn
        };
        let has_no_timer = schedule.is_none() && values.untrimmed("rotate.schedule.interval.ms").is_some();

        Ok(Self {
            max_records: limit(values.flavour.pick("flush.size", "file.max.records")),
            max_bytes: limit("rotate.size.bytes"),
            max_groups: limit("partitioner.max.open.files"),
            interval_ms,
            uses_wall_clock,
            on_directory_change: interval_ms.is_some() && values.flag("rotate.file.on.partition.change"),
            schedule,
            on_commit,
            follows_retention: !on_commit && !has_no_timer,
            existing,
        })
    }

    pub(crate) fn depends_on_clock(&self) -> bool {
        self.schedule.is_some() || self.uses_wall_clock || self.on_commit
    }

    /// Returns the time at which a batch that starts at `now` must close, even if no more records arrive.
    pub(crate) fn deadline(&self, now: i64) -> Option<i64> {
        let scheduled = self.schedule.map(|(period, zone)| {
            let of_day = zone.local_millis(now).rem_euclid(MILLIS_PER_DAY);
            (period - of_day % period).min(MILLIS_PER_DAY - of_day)
        });
        let interval = self.interval_ms.filter(|_| self.uses_wall_clock);
        scheduled
            .into_iter()
            .chain(interval)
            .min()
            .map(|wait| now.saturating_add(wait))
    }

    /// Whether the record, which has this object name and time, must begin a new batch.
    pub(crate) fn ends_before(&self, batch: &Batch, record: &SinkRecord, name: &Name, time: i64) -> bool {
        // Do not rotate before or after a tombstone. Tombstones have their own directory, so rotating around each would
        // create an object for almost every record.
        let changes_directory = self.on_directory_change
            && !record.record.value.is_null()
            && !batch.ends_with_tombstone
            && !batch.ends_with(name);
        let interval_ms = self
            .interval_ms
            .filter(|_| !self.uses_wall_clock || batch.stored_end.is_none());
        interval_ms.is_some_and(|span| time.saturating_sub(batch.first_time) >= span)
            || batch.stored_end.is_some_and(|end| record.original_offset() > end)
            || changes_directory
            || (batch.groups.len() >= self.max_groups && !batch.groups.contains_key(name))
    }

    pub(crate) fn is_full(&self, batch: &Batch) -> bool {
        batch.records >= self.max_records
            || batch.bytes >= self.max_bytes
            || batch.stored_end.is_some_and(|end| batch.last_offset >= end)
    }
}

//! Handling of delete events and their tombstones, for `delete.tombstone.handling.mode` and the Debezium 2 keys.

use towpath_connect::ParsedConfig;
use towpath_connect::config_def::ConfigValue;

use super::config::{DELETE_HANDLING, DELETE_TOMBSTONE_HANDLING, DROP_DELETES, DROP_TOMBSTONES};
use crate::debezium::choice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deletes {
    pub(super) delete: Delete,
    /// Whether the tombstones that follow delete events are passed on.
    pub(super) keeps_tombstones: bool,
    /// Whether no key decides, so that a delete from Debezium 3.1 or earlier is dropped, as that release's transform does.
    pub(super) follows_event: bool,
}

/// How a delete event is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delete {
    Drop,
    /// Emits a null value that keeps the row schema.
    Null,
    /// Emits a null value without a schema.
    Tombstone,
    /// Emits the row's previous state, and adds `__deleted` to every record.
    Rewrite,
}

const fn deletes(delete: Delete, keeps_tombstones: bool) -> Deletes {
    Deletes {
        delete,
        keeps_tombstones,
        follows_event: false,
    }
}

/// Values of `delete.tombstone.handling.mode`.
pub(super) const MODES: [(&str, Deletes); 5] = [
    ("drop", deletes(Delete::Drop, false)),
    ("tombstone", deletes(Delete::Null, false)),
    ("rewrite", deletes(Delete::Rewrite, false)),
    ("rewrite-with-tombstone", deletes(Delete::Rewrite, true)),
    ("delete-to-tombstone", deletes(Delete::Tombstone, false)),
];

/// Values of `delete.handling.mode`, which Debezium 2 uses together with `drop.tombstones`.
pub(super) const OLD_MODES: [(&str, Delete); 3] = [
    ("drop", Delete::Drop),
    ("rewrite", Delete::Rewrite),
    ("none", Delete::Null),
];

impl Deletes {
    /// Uses `delete.tombstone.handling.mode` if it is set. Otherwise uses the legacy keys, with their own defaults.
    /// `is_before_3_2` is `None` if no release is named; the legacy keys then apply only if one of them is set.
    pub(super) fn from_config(config: &ParsedConfig, is_before_3_2: Option<bool>) -> Self {
        let today = config.string(DELETE_TOMBSTONE_HANDLING);
        if let Some(deletes) = choice::parse(&MODES, today) {
            return deletes;
        }

        let is_set = |key| *config.value(key) != ConfigValue::Null;
        let has_legacy_key = is_set(DELETE_HANDLING) || is_set(DROP_TOMBSTONES) || is_set(DROP_DELETES);
        if !is_before_3_2.unwrap_or(has_legacy_key) {
            return Self {
                follows_event: is_before_3_2.is_none(),
                ..deletes(Delete::Null, false)
            };
        }
        if has_legacy_key {
            tracing::warn!(
                "ExtractNewRecordState is using the Debezium 2 keys `{DELETE_HANDLING}` and `{DROP_TOMBSTONES}`; since \
                 Debezium 3, `{DELETE_TOMBSTONE_HANDLING}` replaces both"
            );
        }

        let without_mode = if is_set(DROP_DELETES) && !config.boolean(DROP_DELETES) {
            Delete::Null
        } else {
            Delete::Drop
        };
        deletes(
            choice::parse(&OLD_MODES, config.string(DELETE_HANDLING)).unwrap_or(without_mode),
            is_set(DROP_TOMBSTONES) && !config.boolean(DROP_TOMBSTONES),
        )
    }
}

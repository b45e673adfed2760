//! Decides whether the server still has the changes after an offset, and reports a gap so that no restart forgets it.

use std::mem;

use towpath_cdc::shell_word;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::Lsn;
use tracing::warn;

use crate::keys::TRUNCATE_KEY;
use crate::server::database::Database;
use crate::server::history::{Gap, Server};
use crate::server::position::Position;
use crate::server::slot::Slot;
use crate::settings::{Settings, WhenAhead};

/// Finds a gap after `position`. `last_seen` is the slot's position at this task's previous check.
///
/// # Errors
/// `Retriable` if the server is a standby that has not replayed `position` yet.
pub(super) async fn find(
    database: &mut Database,
    server: &Server,
    slot: Option<&Slot>,
    position: &Position,
    last_seen: Option<Lsn>,
) -> Result<Option<Gap>> {
    let is_ahead = slot.is_some_and(|slot| slot.confirmed > position.resume);
    // Skip the server checks for a trusted slot that is ahead. This is how a capture continues after `pg_upgrade`,
    // which gives the server a new identifier.
    let is_trusted = is_ahead && database.settings.slot.when_ahead == WhenAhead::TrustSlot;
    if !is_trusted {
        if let Some(reason) = &position.gap {
            return Ok(Some(Gap::Stored(reason.to_string())));
        }
        let restart = slot.and_then(|slot| slot.restart);
        if let Some(gap) = server.find_gap(database, position, restart).await? {
            return Ok(Some(gap));
        }
    }
    Ok(check_slot(slot, position, last_seen, &database.settings))
}

/// Whether a task without an offset can have missed changes since the earlier records of its topics. It streams from
/// an existing slot's position, so it misses none if that slot is intact.
pub(super) async fn follows_previous_position(
    database: &mut Database,
    server: &Server,
    slot: Option<&Slot>,
) -> bool {
    let settings = &database.settings;
    let previous = settings.common.previous_position.as_ref();
    let Some(previous) = previous.filter(|_| !settings.slot.is_dropped_on_stop) else {
        return false;
    };
    let Ok(position) = Position::from_offset(previous) else {
        return slot.is_none_or(|slot| slot.restart.is_none());
    };
    // With `auto.backfill`, assume missed changes: the reset has discarded the pending reloads, and the
    // fingerprints that reveal unlogged changes.
    if settings.common.auto_backfill.is_some() {
        return true;
    }
    if slot.is_some_and(|slot| skipped_changes(slot, &position, settings).is_some()) {
        return true;
    }
    // Treat an error as missed changes instead of retrying. A standby may never reach the position, and that must
    // not block a connector that has been reset.
    !matches!(find(database, server, slot, &position, None).await, Ok(None))
}

pub(super) fn error(gap: &Gap, position: &Position, settings: &Settings, connector: &str) -> ConnectorError {
    let name = shell_word(connector);
    let reset = format!(
        "run `kcctl stop connector {name}`, `kcctl reset offsets {name}` and `kcctl resume connector {name}`"
    );
    let alternative = match (settings.truncates_copies, settings.common.auto_backfill) {
        (true, _) => reset,
        (false, Some(_)) => format!("set `{TRUNCATE_KEY}=true` and {reset}"),
        // Do not suggest truncate events here, because they would fail on a compacted topic, and in the sinks of a
        // partitioned topic.
        (false, None) => {
            format!("{reset}. The snapshot misses the deletes, and the verdict then shows how to repair them")
        }
    };

    let message = |check| {
        format!(
            "the changes after the stored offset {} are not available: {}. {check}To start over with a new snapshot, \
                 set `snapshot.mode=when_needed`, or {alternative}",
            position.resume,
            gap.reason()
        )
    };

    match gap {
        Gap::Mismatch(_) => ConnectorError::external(message(
            "Check `database.hostname`, and that no other connector has the same `slot.name`. ",
        )),
        Gap::Ahead(_) => ConnectorError::external(message(
            "If the offset is from a restored backup, and the slot has not been recreated or read by another client \
                 since then, those changes are already in Kafka: set `offset.mismatch.strategy=trust_slot` until the \
                 task has committed an offset. Otherwise check `database.hostname` and `slot.name`. ",
        )),
        Gap::Rewound(_) | Gap::Consumed(_) | Gap::Stored(_) => ConnectorError::config(message("")),
    }
}

/// Describes the changes that are lost if the task continues from a slot that is ahead of `position`. Towpath advances a
/// slot only to stored offsets, so another client has advanced it, or the offset is outdated. An offset without a server
/// is Debezium's, whose driver routinely advances the slot over changes that are not captured.
pub(super) fn skipped_changes(slot: &Slot, position: &Position, settings: &Settings) -> Option<String> {
    let is_skipped = slot.confirmed > position.resume && position.server.is_some();
    (is_skipped && settings.slot.when_ahead == WhenAhead::Report).then(|| {
        format!(
            "the topics can lack the changes from {} to {}, because the slot `{}` was ahead of the stored offset: another \
             client, such as a connector with the same `slot.name`, has advanced it, or the offset is from a backup",
            position.resume, slot.confirmed, settings.slot.name
        )
    })
}

fn check_slot(
    slot: Option<&Slot>,
    position: &Position,
    last_seen: Option<Lsn>,
    settings: &Settings,
) -> Option<Gap> {
    let name = &settings.slot.name;
    let Some(slot) = slot else {
        return Some(Gap::Mismatch(format!("the slot `{name}` does not exist")));
    };
    let Some(restart) = slot.restart else {
        return Some(Gap::Mismatch(format!(
            "the slot `{name}` was invalidated by the server, for example because of `max_slot_wal_keep_size`"
        )));
    };

    let resume = position.resume;
    let confirmed = slot.confirmed;
    if confirmed <= resume {
        return None;
    }

    let is_gap = match settings.slot.when_ahead {
        WhenAhead::Fail => true,
        WhenAhead::TrustSlot => false,
        // Report a gap only if the slot's restart position is ahead too. Debezium's driver can advance a slot over
        // changes that are not captured, so a confirmed position that is ahead does not prove a loss.
        WhenAhead::Report | WhenAhead::Warn => restart > resume.max(position.lsn),
    };
    if is_gap {
        return Some(Gap::Ahead(format!(
            "the slot `{name}` starts at {confirmed}, so the offset is outdated, or the slot was recreated, or advanced \
             by another client, such as a connector with the same `slot.name`"
        )));
    }

    if settings.slot.when_ahead != WhenAhead::TrustSlot && last_seen.is_some_and(|seen| confirmed > seen) {
        return Some(Gap::Consumed(format!(
            "another client, such as a connector with the same `slot.name`, advanced the slot `{name}` to {confirmed} \
             while the task was not reading it"
        )));
    }

    warn!(slot = settings.slot.name, offset = %resume, %confirmed, "the slot is ahead of the stored offset, so the changes in between may be lost; continuing from the slot. Check that no other connector has the same `slot.name`");
    None
}

/// Delays the failure for a new gap until the runtime is certain to store the offset that records the gap.
pub(super) struct DelayedFailure {
    error: ConnectorError,
    /// Whether the offset has been offered. The runtime takes an offset only after a successful poll.
    is_offered: bool,
    /// Whether the failure must wait for a commit. With exactly-once it must, because a failure aborts the transaction
    /// that holds the offset. Without exactly-once, a failing task commits once more.
    awaits_commit: bool,
}

impl DelayedFailure {
    pub(super) fn new(error: ConnectorError, is_exactly_once: bool) -> Self {
        Self {
            error,
            is_offered: false,
            awaits_commit: is_exactly_once,
        }
    }

    /// The outcome of the next poll.
    pub(super) fn poll(&mut self) -> Result<()> {
        if !mem::replace(&mut self.is_offered, true) {
            Ok(())
        } else if self.awaits_commit {
            Err(ConnectorError::retriable(self.error.message()))
        } else {
            Err(ConnectorError::new(self.error.kind(), self.error.message()))
        }
    }

    pub(super) fn mark_committed(&mut self) {
        self.awaits_commit = false;
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::ErrorKind;

    use super::*;

    #[test]
    fn gap_fails_an_exactly_once_task_only_after_its_offset_is_committed() {
        let mut failure = DelayedFailure::new(ConnectorError::config("gap"), true);
        failure.poll().unwrap();
        assert_eq!(failure.poll().unwrap_err().kind(), ErrorKind::Retriable);
        failure.mark_committed();
        assert_eq!(failure.poll().unwrap_err().kind(), ErrorKind::Config);
    }
}

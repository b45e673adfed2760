//! Writes the log items and snapshots that the nodes of release 0.1.7 need during a rolling upgrade. `protocol_1.rs`
//! describes and reads the items.

use serde::Serialize;
use towpath_types::Protocol;
use towpath_types::previous_release::LATEST_BEHAVIOR_VERSION;

use crate::log_item::Content;
use crate::persisted::{self, FormatVersion};
use crate::protocol_1::{Command, PinChange, StoredOrigin};
use crate::state::Tables;
use crate::{Change, LogItem, Origin};

pub(crate) const PROTOCOL: Protocol = Protocol::new(1);

/// Whether a cluster with this `protocol` may still have a node of 0.1.7 when the change is logged.
pub(crate) fn must_read(change: &Change, protocol: Protocol) -> bool {
    protocol == PROTOCOL && !matches!(change, Change::RaiseProtocol { .. })
}

pub(crate) fn snapshot(tables: &Tables) -> Vec<u8> {
    #[derive(Serialize)]
    struct Snapshot<'a> {
        version: FormatVersion,
        body: &'a Tables,
    }

    persisted::encode(&Snapshot {
        version: FormatVersion,
        body: tables,
    })
}

pub(crate) fn log_item(change: Change, origin: Option<Origin>) -> LogItem {
    let has_origin = origin.is_some() || change.needs_origin();
    let mut stored = StoredOrigin::from(origin.unwrap_or_default());
    let command = command(change, &mut stored);
    LogItem {
        content: Content::Command(Box::new(command)),
        origin: has_origin.then(|| Box::new(stored)),
    }
}

/// Returns the command for a change, and moves what that command cannot hold to `stored`.
fn command(mut change: Change, stored: &mut StoredOrigin) -> Command {
    match change {
        Change::PutConnector {
            ref mut user_state,
            ref mut difference,
            ..
        } => {
            stored.user_state = user_state.take();
            stored.difference = difference.take();
            stored.keeps_history = true;
            stored.behavior_version = Some(LATEST_BEHAVIOR_VERSION);
            Command::Other(change)
        }
        Change::DeleteConnector { name, notices } => {
            stored.notices = notices;
            Command::Other(Change::delete(name))
        }
        Change::SetTargetState(update) => {
            stored.user_state = update.user_state;
            stored.backfill = update.backfill;
            stored.runs = update.runs;
            stored.notices = update.notices;
            Command::Other(Change::set_target(update.name, update.target))
        }
        Change::AlterSinkOffsets {
            connector,
            save,
            losses,
        } => {
            stored.save_offsets = save;
            stored.losses = losses;
            Command::Other(Change::AlterOffsets {
                connector,
                changes: Vec::new(),
                in_kafka: Vec::new(),
            })
        }
        Change::SaveOffsets(save) => {
            stored.save_offsets = Some(save);
            empty_command()
        }
        Change::Notices(notices) => {
            stored.notices = notices;
            empty_command()
        }
        Change::Runs(runs) => {
            stored.runs = runs;
            empty_command()
        }
        Change::Losses { changes, notices } => {
            stored.losses = changes;
            stored.notices = notices;
            empty_command()
        }
        Change::Verifications { changes, losses } => {
            stored.verifications = changes;
            stored.losses = losses;
            empty_command()
        }
        Change::SetIdentity(identity) => Command::AssignUnits {
            assignments: Vec::new(),
            identity,
        },
        Change::SetPin { unit, pin } => Command::UnassignUnits {
            revocations: Vec::new(),
            settled: Vec::new(),
            pins: vec![PinChange { unit, pin }],
        },
        Change::RestartUnits { .. }
        | Change::RegisterWorker(_)
        | Change::RemoveWorker { .. }
        | Change::ExpireCrashes { .. }
        | Change::SetDraining { .. }
        | Change::AssignUnits { .. }
        | Change::UnassignUnits { .. }
        | Change::ReportUnitStates { .. }
        | Change::PutTaskConfigs { .. }
        | Change::CommitOffsets { .. }
        | Change::AlterOffsets { .. }
        | Change::ResetOffsets { .. }
        | Change::RecordTopics { .. }
        | Change::ResetTopics { .. }
        | Change::SetLoggerLevel { .. }
        | Change::UseJoinToken { .. }
        | Change::MarkReplayed(_)
        | Change::RaiseProtocol { .. } => Command::Other(change),
    }
}

fn empty_command() -> Command {
    Command::Other(Change::AssignUnits {
        assignments: Vec::new(),
    })
}

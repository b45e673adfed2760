//! Updates the records that need a change's time or caller: notices, runs, saved offsets, losses and verifications. No
//! revision or outcome depends on them.

use towpath_types::TargetState;

use crate::{Change, ClusterState, Origin, TargetUpdate};

impl ClusterState {
    /// Call this after the change has been accepted, and before the revision is raised.
    pub(super) fn update_records(&mut self, change: &Change, origin: &Origin) {
        match change {
            Change::PutConnector { name, .. } => {
                self.inherit_losses(name);
                self.untrack_gaps(name);
                if self.tables.connectors[name].config_revision == self.next().0 {
                    self.interrupt_verifications(name, "reconfigured", origin);
                }
            }
            Change::DeleteConnector { name, notices } => {
                self.record_notices(notices, origin);
                self.interrupt_verifications(name, "deleted", origin);
            }
            Change::SetTargetState(update) => self.record_target(update, origin),
            Change::AlterOffsets { connector, .. } => self.clear_saved_offsets(connector, origin),
            Change::ResetOffsets { connector, .. } => self.untrack_gaps(connector),
            Change::AlterSinkOffsets {
                connector,
                save,
                losses,
            } => {
                self.clear_saved_offsets(connector, origin);
                if let Some(save) = save {
                    self.save_offsets(save);
                }
                self.record_losses(losses, origin);
            }
            Change::SaveOffsets(save) => self.save_offsets(save),
            Change::Notices(notices) => self.record_notices(notices, origin),
            Change::Runs(changes) => self.record_runs(changes, origin),
            Change::Losses { changes, notices } => {
                self.record_notices(notices, origin);
                self.record_losses(changes, origin);
            }
            Change::Verifications { changes, losses } => {
                // The losses come first, because a verification clears gaps only while it is in progress.
                self.record_losses(losses, origin);
                self.record_verifications(changes, origin);
            }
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
            | Change::RecordTopics { .. }
            | Change::ResetTopics { .. }
            | Change::SetLoggerLevel { .. }
            | Change::UseJoinToken { .. }
            | Change::MarkReplayed(_)
            | Change::RaiseProtocol { .. }
            | Change::SetPin { .. }
            | Change::SetIdentity(_) => {}
        }
    }

    fn record_target(&mut self, update: &TargetUpdate, origin: &Origin) {
        self.record_notices(&update.notices, origin);

        if update.runs.is_empty() && update.target != TargetState::Running {
            self.cancel_run(&update.name, update.target, origin);
        }
        self.record_runs(&update.runs, origin);

        // Interrupt at the stop, which every change of offsets requires first. Interrupting at the offset change would
        // be too late, because the change reaches Kafka before it reaches the Raft log.
        if update.target == TargetState::Stopped {
            self.interrupt_verifications(&update.name, "stopped", origin);
        }
    }
}

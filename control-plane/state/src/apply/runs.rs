//! Applies run steps, and cancels a run whose connector a user stops or pauses.

use std::sync::Arc;

use towpath_types::{ConnectorName, TargetState};

use crate::{ClusterState, Connector, Notice, Origin, RunChange, RunOutcome, RunResult, RunStep};

impl ClusterState {
    pub(super) fn record_runs(&mut self, changes: &[RunChange], origin: &Origin) {
        for change in changes {
            self.apply_run_step(&change.connector, &change.step, origin);
        }
    }

    /// Cancels the connector's run in progress, because a user has set this `target`.
    pub(super) fn cancel_run(&mut self, name: &ConnectorName, target: TargetState, origin: &Origin) {
        let run = self
            .tables
            .connectors
            .get(name)
            .and_then(Connector::run_in_progress);
        if let Some(run) = run.filter(|run| run.result.is_none()) {
            let number = run.number;
            let result = RunResult::cancelled(target);
            self.apply_run_step(name, &RunStep::Stop { number, result }, origin);
        }
    }

    fn apply_run_step(&mut self, name: &ConnectorName, step: &RunStep, origin: &Origin) {
        let Some(connector) = self.tables.connectors.get_mut(name) else {
            return;
        };
        let runs = Arc::make_mut(connector.runs.get_or_insert_default());
        if let Some((kind, reason)) = runs.apply(step, origin) {
            self.record_notice(&Notice::for_connector(&kind, name, reason), origin);
        }
    }
}

impl RunResult {
    /// The result of a run whose connector a user has stopped or paused.
    pub fn cancelled(target: TargetState) -> Self {
        let action = if target == TargetState::Paused {
            "paused"
        } else {
            "stopped"
        };
        Self {
            outcome: RunOutcome::Cancelled,
            reason: Some(format!("the connector was {action}")),
            records_read: 0,
            records_written: 0,
            records_skipped: 0,
        }
    }
}

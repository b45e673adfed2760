//! A stale run has no effect: once a newer run of a task has read its offsets, commits and state reports from older
//! runs are rejected. Also, each run belongs to one process: a unit that moves gets a new epoch.

use std::collections::BTreeMap;

use towpath_state::{Change, Outcome};
use towpath_types::{Epoch, UnitId, UnitState};

use super::{Check, counted};

/// A worker's ID and the incarnation of its process.
pub(crate) type Runner = (String, u64);

#[derive(Debug, Default)]
pub(crate) struct StaleRuns {
    newest: BTreeMap<UnitId, Epoch>,
    runners: BTreeMap<(UnitId, Epoch), Runner>,
}

impl StaleRuns {
    pub(crate) fn began(&mut self, unit: &UnitId, epoch: Epoch, runner: Runner) -> Check {
        let newest = self.newest.entry(unit.clone()).or_insert(epoch);
        *newest = epoch.max(*newest);
        let first = self
            .runners
            .entry((unit.clone(), epoch))
            .or_insert(runner.clone());
        if *first == runner {
            return Ok(());
        }
        let (worker, process) = runner;
        let (before, its_process) = first;
        Err(format!(
            "process {process} of {worker} runs {unit} in epoch {epoch}, as did process {its_process} of {before}"
        ))
    }

    pub(crate) fn written(&self, change: &Change, outcome: &Outcome) -> Check {
        match change {
            Change::CommitOffsets { commits, .. } => {
                let accepted = commits.iter().filter(|commit| counted(outcome, &commit.unit));
                self.none_is_old(accepted.map(|commit| (&commit.unit, commit.epoch)), "commit")
            }
            Change::ReportUnitStates { reports, .. } => {
                let accepted = reports
                    .iter()
                    .filter(|report| report.state != UnitState::Unassigned && counted(outcome, &report.unit));
                self.none_is_old(accepted.map(|report| (&report.unit, report.epoch)), "state")
            }
            _ => Ok(()),
        }
    }

    fn none_is_old<'a>(&self, accepted: impl Iterator<Item = (&'a UnitId, Epoch)>, what: &str) -> Check {
        for (unit, epoch) in accepted {
            if let Some(newest) = self.newest.get(unit).filter(|newest| epoch < **newest) {
                return Err(format!(
                    "a {what} of {unit} of epoch {epoch} counted although epoch {newest} has begun"
                ));
            }
        }
        Ok(())
    }
}

//! Invariant 5: a unit runs on at most one worker, to the extent that the architecture guarantees.
//!
//! A source task is fenced only by the lease, so two workers must never run it at once. The one exception is a process
//! that was frozen for longer than its lease and then resumes: it has [`STOP_AFTER_LEASE_MS`] to notice, and its
//! commits are rejected meanwhile. Connector instances and sink tasks are either fenced elsewhere or harmless, so a
//! worker may keep running them after losing its lease, until it gets a new assignment. A worker that is configured to
//! prefer duplicates may do the same with source tasks.

use std::collections::BTreeMap;

use towpath_types::UnitId;

use super::Check;
use crate::agenda::Millis;
use crate::worker::{Process, Run, STOP_AFTER_LEASE_MS, Worker};

/// How long a worker may take to notice a lost lease, allowing for the slowest simulated clock.
const NOTICE_MS: Millis = STOP_AFTER_LEASE_MS * 110 / 100;

pub(crate) fn one_runner(workers: &[Worker], now: Millis) -> Check {
    let mut runners: BTreeMap<&UnitId, (&Worker, &Process, &Run)> = BTreeMap::new();
    for worker in workers {
        // A frozen process runs nothing.
        let Some(process) = worker.process.as_ref().filter(|process| !process.clock.is_frozen) else {
            continue;
        };
        for (unit, run) in &process.runs {
            let Some((other, other_process, other_run)) = runners.insert(unit, (worker, process, run)) else {
                continue;
            };
            let is_excused = excused(unit, process, run, now) || excused(unit, other_process, other_run, now);
            if !is_excused {
                return Err(format!(
                    "{unit} runs on two workers at once: on {} as {other_run:?} ({}), on {} as {run:?} ({})",
                    other.id,
                    other_process.describe_lease(),
                    worker.id,
                    process.describe_lease(),
                ));
            }
        }
    }
    Ok(())
}

fn excused(unit: &UnitId, process: &Process, run: &Run, now: Millis) -> bool {
    let has_just_thawed = process
        .clock
        .thawed
        .is_some_and(|thawed| now <= thawed + NOTICE_MS);
    has_just_thawed || !process.needs_lease(unit, run) && (process.is_uninformed() || run.is_stopping())
}

//! Summarizes a committed change as one line of the trail.

use towpath_state::Change;

/// Summarizes a change. Omits session IDs, which differ from run to run.
pub(super) fn brief(change: &Change) -> String {
    match change {
        Change::RegisterWorker(registration) => {
            let held: Vec<String> = registration
                .held
                .iter()
                .map(|held| format!("{}@{}", held.unit, held.epoch))
                .collect();
            format!(
                "{} registers, resumes {}, holds {held:?}",
                registration.worker,
                registration.resumes.is_some()
            )
        }
        Change::RemoveWorker { from, reason } => format!("{} is removed: {reason:?}", from.worker),
        Change::ReportUnitStates { from, reports } => {
            let reports: Vec<String> = reports
                .iter()
                .map(|report| format!("{}@{} {}", report.unit, report.epoch, report.state))
                .collect();
            format!("{} reports {reports:?}", from.worker)
        }
        Change::PutTaskConfigs {
            from,
            connector,
            epoch,
            configs,
        } => {
            format!(
                "{} makes {} tasks of {connector}@{epoch}",
                from.worker,
                configs.len()
            )
        }
        Change::CommitOffsets { from, commits } => {
            let commits: Vec<String> = commits
                .iter()
                .map(|commit| format!("{}@{}", commit.unit, commit.epoch))
                .collect();
            format!("{} commits {commits:?}", from.worker)
        }
        Change::RecordTopics { from, .. } => format!("{} names topics", from.worker),
        other => format!("{other:?}"),
    }
}

//! Reports the data that copies lack, as gaps that the cluster remembers while the task is not running.

use std::collections::BTreeMap;

use towpath_connect::{Finding, FindingKind, Gap, GapScope, Severity};

use super::Collection;
use crate::auto_backfill::{Extent, Withheld, incomplete_copy};
use crate::validation::listed;
use crate::{CommonSettings, Operation, SnapshotWhen};

/// The reasons why copies are incomplete, other than unread and withheld tables.
///
/// Invariant: of these reasons, only a repeated snapshot is stored in the offset, and it is cleared when the snapshot
/// completes. No read clears lost changes or abandoned reloads, because a read cannot replace the missed deletes.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// Whether copies may have records from before the initial snapshot, which is not complete yet.
    is_snapshot_repeated: bool,
    /// The latest report of changes that the task has skipped.
    lost_changes: Option<Finding>,
    /// The tables that still needed a reload when `auto.backfill` was turned off, each with the time of its report.
    abandoned_reloads: BTreeMap<String, i64>,
    /// The tables of the last requested snapshot that failed, until they are read.
    failed_tables: Vec<String>,
    /// The tables whose truncation was skipped, each with the log position of the latest one.
    truncations: BTreeMap<String, String>,
    /// The same for the tables that were replaced or unpublished, or that lost a partition.
    stale_rows: BTreeMap<String, String>,
}

impl Gaps {
    pub(super) fn set_snapshot_repeated(&mut self, is_repeated: bool) {
        self.is_snapshot_repeated = is_repeated;
    }

    pub(super) fn is_snapshot_repeated(&self) -> bool {
        self.is_snapshot_repeated
    }

    pub(super) fn report_discontinuity(&mut self, settings: &CommonSettings) {
        let missed = match settings.snapshot.mode.when {
            SnapshotWhen::Never => "changes",
            SnapshotWhen::Initially if !settings.skipped_operations.contains(&Operation::Delete) => "deletes",
            SnapshotWhen::Initially | SnapshotWhen::Always => return,
        };

        let message = if settings
            .previous_position
            .as_ref()
            .is_some_and(|position| !position.is_empty())
        {
            format!(
                "the topics and copies can lack {missed} from before the connector started over, because its offsets were reset"
            )
        } else {
            format!(
                "the topics lack the {missed} since an earlier connector with this `topic.prefix` stopped, because this \
                 one started without its offset"
            )
        };

        let gap = Gap::new(GapScope::Connector, towpath_clock::now_ms().to_string());
        self.lost_changes = Some(incomplete_copy(message, "").with_gaps("handover", [gap]));
    }

    pub(super) fn report_lost_changes(&mut self, position: String) {
        let message = format!(
            "the server no longer had the changes after {position}, so copies keep the rows that were deleted until the \
             task started over"
        );
        self.report_loss_after(position, message);
    }

    pub(super) fn report_loss_after(&mut self, position: String, message: String) {
        let finding = incomplete_copy(message, "");
        self.lost_changes =
            Some(finding.with_gaps("lost-changes", [Gap::new(GapScope::Connector, position)]));
    }

    pub(super) fn report_abandoned_reloads(&mut self, tables: Vec<String>) {
        if !tables.is_empty() {
            tracing::warn!(
                ?tables,
                "`auto.backfill` was turned off before these tables were read again, so their \
                copies have missed changes; empty the copies and backfill the tables"
            );
        }

        let now = towpath_clock::now_ms();
        self.abandoned_reloads
            .extend(tables.into_iter().map(|table| (table, now)));
    }

    pub(super) fn report_truncation(&mut self, table: String, position: String) {
        self.truncations.insert(table, position);
    }

    pub(super) fn report_stale_rows(&mut self, table: String, occurrence: String) {
        self.stale_rows.insert(table, occurrence);
    }

    /// Notes the outcome of a requested snapshot of these tables.
    pub(super) fn note_request(&mut self, tables: &[String], has_succeeded: bool) {
        if has_succeeded {
            self.failed_tables.retain(|name| !tables.contains(name));
        } else {
            self.failed_tables = tables.to_vec();
        }
    }

    pub(crate) fn failed_request(&self) -> Option<Finding> {
        (!self.failed_tables.is_empty()).then(|| {
            let message = format!("the requested snapshot of {} failed", listed(&self.failed_tables));
            let fix = "find the error with `kcctl logs`, and request the snapshot again";
            Finding::new(FindingKind::NeedsBackfill, Severity::Notice, message, fix)
        })
    }

    /// The findings that have gaps.
    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let findings = [
            self.unfinished_snapshot(),
            self.abandoned_reload_finding(),
            self.lost_changes.clone(),
            self.truncation_finding(),
            self.stale_rows_finding(),
        ];
        findings.into_iter().flatten()
    }

    fn unfinished_snapshot(&self) -> Option<Finding> {
        self.is_snapshot_repeated.then(|| {
            let message =
                "a snapshot is replacing the rows of all copies, which are incomplete until it has ended";
            let fix = "keep the connector running; `kcctl top` shows the progress";
            Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, message, fix)
                .with_tracked_gaps("snapshot", [Gap::new(GapScope::Connector, "")])
                .being_repaired()
        })
    }

    fn truncation_finding(&self) -> Option<Finding> {
        let tables = &self.truncations;
        (!tables.is_empty()).then(|| {
            let names = listed(&Vec::from_iter(tables.keys().cloned()));
            let message = format!("the source has truncated {names}, but sends no truncate events, so the sink holds back the later changes");
            let fix = "set the source's `skipped.operations` to `none` to send later truncations, or to `t` to ignore them";
            let gaps = tables.iter().map(|(table, position)| table_gap(table, position));
            incomplete_copy(message, fix).with_gaps("truncation", gaps).for_mirrors()
        })
    }

    fn stale_rows_finding(&self) -> Option<Finding> {
        let tables = &self.stale_rows;
        (!tables.is_empty()).then(|| {
            let names = listed(&Vec::from_iter(tables.keys().cloned()));
            let message = format!(
                "the target keeps the rows that the source has lost without a record, because these tables were replaced, \
                 lost a partition, or were removed from the publication: {names}"
            );
            let gaps = tables
                .iter()
                .map(|(table, occurrence)| table_gap(table, occurrence));
            incomplete_copy(message, "")
                .with_gaps("stale-rows", gaps)
                .for_mirrors()
        })
    }

    fn abandoned_reload_finding(&self) -> Option<Finding> {
        let tables = &self.abandoned_reloads;
        (!tables.is_empty()).then(|| {
            let names = listed(&Vec::from_iter(tables.keys().cloned()));
            let message = format!("copies of {names} have missed changes, because `auto.backfill` was turned off before their reload");
            let gaps = tables.iter().map(|(table, time)| table_gap(table, &time.to_string()));
            incomplete_copy(message, "").with_gaps("abandoned-reload", gaps)
        })
    }
}

/// Returns a finding with a gap for each table that is withheld or awaits the end of its reload. A gap gets a new
/// occurrence when the table's read begins, because a reload then empties a copy that may have been verified. Withheld
/// tables also have another finding, which no verification or acknowledgement clears.
pub(crate) fn unfinished_reloads(
    withheld: &Withheld,
    queue: &[Collection],
    is_paused: bool,
) -> Option<Finding> {
    let mut tables: BTreeMap<_, _> = withheld
        .reasons()
        .map(|(table, _)| (table.clone(), "withheld"))
        .collect();
    let fix = match (is_paused, tables.is_empty()) {
        (true, _) => "send a `resume-snapshot` signal",
        (false, true) => "keep the connector running; `kcctl top` shows the progress",
        (false, false) => "keep the connector running, and apply its fixes for the withheld tables",
    };

    for read in queue {
        let occurrence = match read.automatic {
            Some(Extent::Reload | Extent::Trial) => "waiting",
            Some(Extent::Table) => "reading",
            Some(Extent::OneRow) | None => continue,
        };
        tables.insert(read.name.clone(), occurrence);
    }

    (!tables.is_empty()).then(|| {
        let names = listed(&Vec::from_iter(tables.keys().cloned()));
        let message = format!("copies of {names} are incomplete until an automatic backfill has ended");
        let gaps = tables
            .iter()
            .map(|(table, occurrence)| table_gap(table, occurrence));
        Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, message, fix)
            .with_tracked_gaps("reload", gaps)
            .being_repaired()
    })
}

pub(super) fn table_gap(table: &str, occurrence: &str) -> Gap {
    Gap::new(GapScope::Table(table.to_owned()), occurrence)
}

//! Reports the data that copies lack, as gaps that the cluster remembers while the task is not running.

use std::collections::BTreeMap;

use towpath_connect::{Finding, FindingKind, Gap, GapScope, OffsetMap, Severity};

use super::{Requests, WITHHELD, parsed};
use crate::auto_backfill::{Extent, incomplete_copy};
use crate::validation::listed;
use crate::{CommonSettings, Operation, SnapshotWhen, TableId};

fn table_gap(table: &str, occurrence: &str) -> Gap {
    Gap::new(GapScope::Table(table.to_owned()), occurrence)
}

impl Requests {
    /// Like [`Self::add_unread`], for a new loss. A table stays unread after its gap was acknowledged or verified, so
    /// another loss needs another occurrence.
    pub fn add_missed(&mut self, tables: &[TableId]) {
        self.missed_at.retain(|name, _| self.unread.contains(name));
        let now = towpath_clock::now_ms();
        for table in tables {
            let time = self.missed_at.entry(table.to_string()).or_default();
            *time = now.max(time.saturating_add(1));
        }
        self.add_unread(tables);
    }

    pub(crate) fn unread_gap(&self, table: &str) -> Gap {
        table_gap(
            table,
            &self.missed_at.get(table).map(i64::to_string).unwrap_or_default(),
        )
    }

    /// Notes that copies may have earlier records, so that they are wrong until the initial snapshot is complete.
    pub fn mark_snapshot_repeated(&mut self) {
        self.is_snapshot_repeated = true;
        self.refresh();
    }

    /// See [`Self::mark_snapshot_repeated`].
    pub fn is_snapshot_repeated(&self) -> bool {
        self.is_snapshot_repeated
    }

    /// The names of the withheld tables in a stored offset.
    pub fn withheld_in(offset: &OffsetMap) -> Vec<String> {
        let tables = parsed::<BTreeMap<String, serde::de::IgnoredAny>>(offset, WITHHELD);
        Vec::from_iter(tables.ok().flatten().unwrap_or_default().into_keys())
    }

    /// Reports that a task without an offset does not continue where the earlier records of its topics end, and sends no
    /// truncate events. Settings that never deliver the missed changes give no report.
    pub fn report_discontinuity(&mut self, settings: &CommonSettings) {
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

    /// Reports that the task has skipped the log after `position`, and that no truncate events make up for that.
    pub fn report_lost_changes(&mut self, position: String) {
        let message = format!(
            "the server no longer had the changes after {position}, so copies keep the rows that were deleted until the \
             task started over"
        );
        self.report_loss_after(position, message);
    }

    /// Like [`Self::report_lost_changes`], with another message.
    pub fn report_loss_after(&mut self, position: String, message: String) {
        let finding = incomplete_copy(message, "");
        self.lost_changes =
            Some(finding.with_gaps("lost-changes", [Gap::new(GapScope::Connector, position)]));
    }

    /// Reports tables that still needed a reload when `auto.backfill` was turned off.
    pub fn report_abandoned_reloads(&mut self, tables: Vec<String>) {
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

    pub(crate) fn gap_findings(&self) -> [Option<Finding>; 4] {
        [
            self.unfinished_reloads(),
            self.unfinished_snapshot(),
            self.abandoned_reload_finding(),
            self.lost_changes.clone(),
        ]
    }

    /// A table's occurrence changes when its read begins, because a reload then empties a copy that may have been
    /// verified. Withheld tables have another finding too, which no verification or acknowledgement clears.
    fn unfinished_reloads(&self) -> Option<Finding> {
        let withheld = self.withheld_tables().into_iter();
        let mut tables: BTreeMap<_, _> = withheld.map(|table| (table, "withheld")).collect();
        let fix = match (self.is_paused, tables.is_empty()) {
            (true, _) => "send a `resume-snapshot` signal",
            (false, true) => "keep the connector running; `kcctl top` shows the progress",
            (false, false) => "keep the connector running, and apply its fixes for the withheld tables",
        };
        for read in &self.queue {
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

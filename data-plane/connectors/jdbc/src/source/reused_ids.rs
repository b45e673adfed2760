//! Detects rows that `incrementing` mode skips because their table reuses IDs, as after `TRUNCATE … RESTART IDENTITY`.
//! Detection watches the largest ID at or below the offset: deleting rows can lower it, but only a new row can raise
//! it.

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, FindingKind, Gap, GapScope, Severity};
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::look_back::LookBack;
use super::session::{IdStorage, Session};
use super::settings::Settings;
use super::statement;

/// The pause after a check, as a multiple of the check's duration. Without an index, a check scans the table.
const PAUSE_FACTOR: u32 = 20;

const FIX: &str = "to read the table again, stop the connector, lower the table's offset with `kcctl patch offsets` \
                   or remove all offsets with `kcctl reset offsets`, and resume it";

/// What one check has seen.
#[derive(Clone, Copy, Debug)]
struct Sample {
    offset: i64,
    /// The largest ID up to `offset`.
    largest: Option<i64>,
    storage: Option<IdStorage>,
}

impl Sample {
    fn has_new_rows_since(self, earlier: Self) -> bool {
        match (self.storage, earlier.storage) {
            (Some(now), Some(before)) if now.was_restarted_since(before) => self.largest.is_some(),
            _ => self.largest > earlier.largest,
        }
    }
}

/// The checks of one table.
#[derive(Debug, Default)]
pub(crate) struct ReusedIds {
    last: Option<Sample>,
    due: Option<Instant>,
    /// When skipped rows were last found, in milliseconds since 1970.
    skipped_at_ms: Option<i64>,
}

impl ReusedIds {
    pub(crate) fn is_due(&self) -> bool {
        self.due.is_none_or(|due| due <= Instant::now())
    }

    /// Checks the table after a read that has ended at `offset`, and returns its findings.
    pub(crate) async fn check(
        &mut self,
        session: &mut dyn Session,
        settings: &Settings,
        table: &TableId,
        column: &str,
        offset: i64,
        look_back: &LookBack,
    ) -> Vec<Finding> {
        let started = Instant::now();
        // Compare at the last check's offset, because the reads since then may have moved past reused IDs.
        let compared = self.last.map_or(offset, |last| last.offset);
        let sampled = sample(session, settings, table, column, compared).await;
        self.due = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        if let (Ok(sample), LookBack::Ids(missing)) = (&sampled, look_back) {
            self.note_late_row(sample.largest.filter(|id| missing.contains(*id)));
        }

        let failure = sampled
            .map(|sample| self.record(sample, offset))
            .err()
            .map(|error| {
                let message = format!(
                    "table \"{table}\" cannot be checked for reused IDs: {}",
                    Chain(&error)
                );
                Finding::new(FindingKind::Setting, Severity::Notice, message, "")
            });
        let finding = self.finding(table);
        finding.into_iter().chain(failure).collect()
    }

    /// Notes a row with an ID that was missing. It is sent, so it may raise the largest ID.
    pub(crate) fn note_late_row(&mut self, id: Option<i64>) {
        if let Some(last) = &mut self.last {
            last.largest = last.largest.max(id);
        }
    }

    fn record(&mut self, mut sample: Sample, offset: i64) {
        if self.last.is_some_and(|last| sample.has_new_rows_since(last)) {
            self.skipped_at_ms = Some(towpath_clock::now_ms());
        }
        if offset != sample.offset {
            sample.offset = offset;
            sample.largest = Some(offset);
        }
        self.last = Some(sample);
    }

    fn finding(&self, table: &TableId) -> Option<Finding> {
        if let Some(time) = self.skipped_at_ms {
            let message = format!(
                "table \"{table}\" was refilled or reuses IDs, so its new rows up to the offset were skipped"
            );
            let gap = Gap::new(GapScope::Table(table.to_string()), time.to_string());
            let finding = Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, FIX);
            return Some(finding.with_gaps("reused-ids", [gap]));
        }
        let last = self.last?;
        (last.largest? < last.offset).then(|| {
            let message = format!(
                "the largest ID in table \"{table}\" is below its offset: that is harmless if the last rows were \
                 deleted, but new rows are skipped if the IDs have restarted"
            );
            Finding::new(FindingKind::Setting, Severity::Notice, message, FIX)
        })
    }
}

async fn sample(
    session: &mut dyn Session,
    settings: &Settings,
    table: &TableId,
    column: &str,
    offset: i64,
) -> Result<Sample, DbError> {
    let source = statement::source(settings, Some(table));
    let storage = session.id_storage(&source, column).await?;
    let column = statement::column_name(settings, column);
    let sql = format!("SELECT MAX({column}) FROM {source} WHERE {column} <= {offset}");
    let largest = session.integer(&sql).await?;
    Ok(Sample {
        offset,
        largest,
        storage,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The severity after a source has polled a table in each of these states.
    fn severity_after(states: &[&[i64]]) -> Option<Severity> {
        let mut checks = ReusedIds::default();
        let mut offset = 0;
        for ids in states {
            offset = ids.iter().copied().fold(offset, i64::max);
            let compared = checks.last.map_or(offset, |last| last.offset);
            let largest = ids.iter().copied().filter(|id| *id <= compared).max();
            checks.record(
                Sample {
                    offset: compared,
                    largest,
                    storage: None,
                },
                offset,
            );
        }

        let table = TableId {
            container: None,
            name: "t".to_owned(),
        };
        checks.finding(&table).map(|finding| finding.severity)
    }

    #[test]
    fn deleted_rows_are_not_a_loss() {
        assert_eq!(severity_after(&[&[1, 2], &[], &[3], &[], &[4]]), None);
        assert_eq!(severity_after(&[&[1, 2], &[1]]), Some(Severity::Notice));
        assert_eq!(severity_after(&[&[1, 2], &[1], &[1, 3], &[1, 3]]), None);
    }

    #[test]
    fn reused_id_stays_a_loss_after_the_ids_pass_the_offset() {
        let lost = Some(Severity::Degraded);
        assert_eq!(severity_after(&[&[1, 2, 3], &[1], &[1, 2]]), lost);
        assert_eq!(severity_after(&[&[1, 2], &[], &[1, 2, 3], &[1, 2, 3, 4]]), lost);
    }
}

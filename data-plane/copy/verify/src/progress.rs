//! Collects each table's counts and remarks, and derives the verification's result from them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use towpath_wire::v1;

/// Placeholders for the `key` field of a schema difference.
pub(crate) const TABLE_KEY: &str = "[table]";
pub(crate) const COLUMN_KEY: &str = "[column]";

const MAX_SHOWN_DIFFERENCES: usize = 1_000;
/// Limits on each table's remarks, so that a result with thousands of tables fits in one message.
const MAX_REMARKS: usize = 12;
const MAX_REMARK_CHARS: usize = 400;

/// The state of a running verification, through which the worker can monitor or cancel it.
#[derive(Debug, Default)]
pub struct Progress {
    cancellation: CancellationToken,
    /// The results so far. A blocking mutex is enough, because it is held briefly, once per batch.
    ledger: Mutex<Ledger>,
}

#[derive(Debug, Default)]
struct Ledger {
    phase: String,
    tables: Vec<TableProgress>,
    /// The differences to show, each with the index of its table.
    differences: Vec<(usize, v1::RowDifference)>,
}

#[derive(Debug, Default)]
pub(crate) struct TableProgress {
    name: String,
    pub(crate) topic: String,
    pub(crate) target: String,
    pub(crate) counts: v1::VerificationCounts,
    gaps: Vec<String>,
    notes: Vec<String>,
    /// The pipeline does not copy the table.
    pub(crate) is_skipped: bool,
    /// Nothing that was found about the table can be trusted.
    is_abandoned: bool,
    /// Whether some source keys are unknown. If so, no key of the copy can be reported as extra.
    pub(crate) has_unknown_keys: bool,
}

/// What a comparison found about one table.
pub(crate) struct Findings {
    index: usize,
    counts: v1::VerificationCounts,
    notes: Vec<String>,
    differences: Vec<(usize, v1::RowDifference)>,
}

impl Progress {
    pub fn cancel(&self) {
        self.cancellation.cancel();
    }

    pub fn cancellation(&self) -> &CancellationToken {
        &self.cancellation
    }

    /// The result so far, with the state `RUNNING`.
    pub fn snapshot(&self) -> v1::VerificationResult {
        let ledger = self.lock();
        ledger.result("RUNNING", Some(ledger.phase.clone()), |_| "RUNNING")
    }

    pub(crate) fn begin(&self, phase: impl Into<String>) {
        self.lock().phase = phase.into();
    }

    /// Returns the table's index.
    pub(crate) fn add_table(&self, name: &str) -> usize {
        let mut ledger = self.lock();
        ledger.tables.push(TableProgress {
            name: name.to_owned(),
            ..TableProgress::default()
        });
        ledger.tables.len() - 1
    }

    /// Clears a table's results before the table is examined again.
    pub(crate) fn restart(&self, table: usize) {
        self.update(table, |table| {
            *table = TableProgress {
                name: std::mem::take(&mut table.name),
                ..TableProgress::default()
            };
        });
    }

    pub(crate) fn update<T>(&self, table: usize, change: impl FnOnce(&mut TableProgress) -> T) -> T {
        change(&mut self.lock().tables[table])
    }

    pub(crate) fn note(&self, table: usize, text: &str) {
        self.update(table, |table| add_remark(&mut table.notes, text));
    }

    pub(crate) fn gap(&self, table: usize, text: &str) {
        self.update(table, |table| add_remark(&mut table.gaps, text));
    }

    pub(crate) fn abandon(&self, table: usize, reason: String) {
        self.lock().differences.retain(|(own, _)| *own != table);
        self.update(table, |table| {
            table.forget_differences();
            table.is_abandoned = true;
            table.has_unknown_keys = true;
            add_remark(&mut table.gaps, &reason);
        });
    }

    pub(crate) fn is_abandoned(&self, table: usize) -> bool {
        self.lock().tables[table].is_abandoned
    }

    pub(crate) fn abort(&self, state: &str, reason: String) -> v1::VerificationResult {
        let mut ledger = self.lock();
        // Clear the partial counts, which the control plane would mistake for a complete repair.
        ledger
            .tables
            .iter_mut()
            .for_each(TableProgress::forget_differences);
        ledger.result(state, Some(reason), |_| "INCONCLUSIVE")
    }

    /// Counts and records row differences. Each is paired with the index of its table.
    pub(crate) fn add_differences(&self, mut differences: Vec<(usize, v1::RowDifference)>) {
        let mut ledger = self.lock();
        differences.retain(|(table, _)| !ledger.tables[*table].is_abandoned);
        for (table, difference) in &differences {
            let counts = &mut ledger.tables[*table].counts;
            *match difference.kind.as_str() {
                "MISSING" => &mut counts.missing,
                "EXTRA" => &mut counts.extra,
                _ => &mut counts.changed,
            } += 1;
            counts.repaired += u64::from(difference.is_repaired);
        }
        ledger.show(differences);
    }

    pub(crate) fn add_schema_difference(&self, table: usize, difference: v1::RowDifference) {
        let mut ledger = self.lock();
        ledger.tables[table].counts.schema_differences += 1;
        ledger.show(vec![(table, difference)]);
    }

    pub(crate) fn has_gap(&self, table: usize) -> bool {
        !self.lock().tables[table].gaps.is_empty()
    }

    /// Removes and returns a table's results, so that the table can be compared again after a reload.
    pub(crate) fn take_findings(&self, index: usize) -> Findings {
        let mut ledger = self.lock();
        let differences = ledger
            .differences
            .extract_if(.., |(own, _)| *own == index)
            .collect();
        let table = &mut ledger.tables[index];
        let counts = std::mem::take(&mut table.counts);
        let notes = std::mem::take(&mut table.notes);
        Findings {
            index,
            counts,
            notes,
            differences,
        }
    }

    /// Combines the findings from before a reload with those after it.
    pub(crate) fn merge_findings(&self, mut earlier: Findings) {
        let mut ledger = self.lock();
        let table = &mut ledger.tables[earlier.index];
        if table.count_differences() > 0 {
            let note = "it was reloaded and still differs; the counts are those of the second comparison";
            return add_remark(&mut table.notes, note);
        }

        table.counts = earlier.counts;
        if table.gaps.is_empty() {
            table.counts.repaired = table.count_differences();
            earlier
                .differences
                .iter_mut()
                .for_each(|(_, difference)| difference.is_repaired = true);
        } else {
            table.notes = earlier.notes;
        }

        for gap in std::mem::take(&mut table.gaps) {
            add_remark(
                &mut table.notes,
                &format!("its reload was requested but not confirmed: {gap}"),
            );
        }
        ledger.show(earlier.differences);
    }

    pub(crate) fn conclude(&self) -> v1::VerificationResult {
        let mut ledger = self.lock();
        ledger.tables.iter_mut().for_each(TableProgress::explain_counts);

        let count = |state| {
            ledger
                .tables
                .iter()
                .filter(|table| table.state() == state)
                .count()
        };
        let (state, reason) = match (count("DIFFERENT"), count("INCONCLUSIVE"), count("EQUAL")) {
            (1.., _, _) => ("DIFFERENT", None),
            (0, 0, 1..) => ("EQUAL", None),
            (0, 0, 0) => (
                "INCONCLUSIVE",
                Some("the pipeline copies none of the tables".to_owned()),
            ),
            (0, tables, _) => {
                let all = ledger.tables.len();
                let reason = format!("{tables} of {all} tables could not be fully compared");
                ("INCONCLUSIVE", Some(reason))
            }
        };

        let shown = std::mem::take(&mut ledger.differences).into_iter();
        v1::VerificationResult {
            differences: shown.map(|(_, difference)| difference).collect(),
            ..ledger.result(state, reason, TableProgress::state)
        }
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    fn show(&mut self, differences: Vec<(usize, v1::RowDifference)>) {
        self.differences.extend(differences);
        // Sort schema differences before rows so that they survive truncation. Sorting by length orders numeric keys.
        self.differences.sort_by_cached_key(|(table, row)| {
            let is_row = ![TABLE_KEY, COLUMN_KEY].contains(&row.key.as_str());
            (row.is_repaired, is_row, *table, row.key.len(), row.key.clone())
        });
        self.differences.truncate(MAX_SHOWN_DIFFERENCES);
    }

    fn result(
        &self,
        state: &str,
        reason: Option<String>,
        state_of: fn(&TableProgress) -> &'static str,
    ) -> v1::VerificationResult {
        let sum = |count: fn(&v1::VerificationCounts) -> u64| -> u64 {
            self.tables.iter().map(|table| count(&table.counts)).sum()
        };
        let tables = self.tables.iter().map(|table| v1::TableVerification {
            table: table.name.clone(),
            topic: table.topic.clone(),
            target: table.target.clone(),
            state: state_of(table).to_owned(),
            counts: Some(table.counts),
            gaps: table.gaps.clone(),
            notes: table.notes.clone(),
        });
        v1::VerificationResult {
            state: state.to_owned(),
            reason,
            counts: Some(v1::VerificationCounts {
                source_rows: sum(|counts| counts.source_rows),
                topic_records: sum(|counts| counts.topic_records),
                target_rows: sum(|counts| counts.target_rows),
                missing: sum(|counts| counts.missing),
                extra: sum(|counts| counts.extra),
                changed: sum(|counts| counts.changed),
                repaired: sum(|counts| counts.repaired),
                not_retained: sum(|counts| counts.not_retained),
                unchecked: sum(|counts| counts.unchecked),
                schema_differences: sum(|counts| counts.schema_differences),
            }),
            has_details: true,
            tables: tables.collect(),
            differences: Vec::new(),
        }
    }
}

impl TableProgress {
    fn forget_differences(&mut self) {
        let counts = &mut self.counts;
        counts.missing = 0;
        counts.extra = 0;
        counts.changed = 0;
        counts.repaired = 0;
        counts.schema_differences = 0;
    }

    fn count_differences(&self) -> u64 {
        let counts = &self.counts;
        counts.missing + counts.extra + counts.changed + counts.schema_differences
    }

    fn explain_counts(&mut self) {
        let v1::VerificationCounts {
            not_retained,
            unchecked,
            ..
        } = self.counts;

        if not_retained > 0 {
            let lost = format!("{not_retained} rows are no longer complete in the topic");
            if self.target.is_empty() {
                add_remark(
                    &mut self.gaps,
                    &format!("{lost}; name a sink to compare them with its target"),
                );
            } else {
                add_remark(
                    &mut self.notes,
                    &format!("{lost}, and were compared only with the target"),
                );
            }
        }

        if unchecked > 0 {
            let text = format!("{unchecked} more mismatches were not checked, because too many keys differ");
            add_remark(&mut self.gaps, &text);
        }
    }

    fn state(&self) -> &'static str {
        if self.count_differences() > self.counts.repaired {
            "DIFFERENT"
        } else if !self.gaps.is_empty() {
            "INCONCLUSIVE"
        } else if self.is_skipped {
            "SKIPPED"
        } else {
            "EQUAL"
        }
    }
}

fn add_remark(remarks: &mut Vec<String>, text: &str) {
    let text: String = text.chars().take(MAX_REMARK_CHARS).collect();
    if remarks.len() < MAX_REMARKS && !remarks.contains(&text) {
        remarks.push(text);
    }
}

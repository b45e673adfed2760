//! The counts, gaps and notes of each table, and the result that follows from them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use towpath_wire::v1;

const MAX_SHOWN_DIFFERENCES: usize = 1_000;
/// These keep the result of thousands of tables within one message.
const MAX_REMARKS: usize = 12;
const MAX_REMARK_CHARS: usize = 400;

/// Shared between a verification and whoever follows or cancels it.
#[derive(Debug, Default)]
pub struct Progress {
    cancellation: CancellationToken,
    /// A std mutex: held for a few lines, once per batch.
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
    /// Some of the table's keys are unknown, so no key can be called extra.
    pub(crate) has_unknown_keys: bool,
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

    /// Forgets what was found about a table, which is examined again.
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
            (table.is_abandoned, table.has_unknown_keys) = (true, true);
            add_remark(&mut table.gaps, &reason);
        });
    }

    pub(crate) fn is_abandoned(&self, table: usize) -> bool {
        self.lock().tables[table].is_abandoned
    }

    pub(crate) fn abort(&self, state: &str, reason: String) -> v1::VerificationResult {
        let mut ledger = self.lock();
        // The control plane would take the counts of the batches so far for a complete repair.
        ledger
            .tables
            .iter_mut()
            .for_each(TableProgress::forget_differences);
        ledger.result(state, Some(reason), |_| "INCONCLUSIVE")
    }

    /// Takes each difference with the index of its table.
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
        differences.append(&mut ledger.differences);
        // Shorter keys first, so that numbers are in their order.
        differences
            .sort_by_cached_key(|(table, row)| (row.is_repaired, *table, row.key.len(), row.key.clone()));
        ledger
            .differences
            .extend(differences.into_iter().take(MAX_SHOWN_DIFFERENCES));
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
        (counts.missing, counts.extra, counts.changed, counts.repaired) = (0, 0, 0, 0);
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
        let counts = &self.counts;
        if counts.missing + counts.extra + counts.changed > counts.repaired {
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

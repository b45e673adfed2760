//! Compares some tables in one snapshot of each end. No snapshot is open during a wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use towpath_copy::messages::Table;
use towpath_copy::verify::{ColumnMismatch, SinkState, SourceSnapshot, SourceTable, TargetTable};
use towpath_wire::v1;

use super::overlay::{ALTERED, Overlay};
use super::readers::Interruption;
use super::rows::{Finding, Rows, Shape};
use super::{Comparison, Subject, Subjects, describe_parked, is_loading};
use crate::catch_up::wait;
use crate::context::{Context, Outcome};
use crate::host::Side;
use crate::progress::{COLUMN_KEY, TABLE_KEY};

/// A round takes no further table after this time, because a snapshot holds back the database's cleanup.
const SCAN_TIME: Duration = Duration::from_secs(30);
const DIFFERENCES_PER_REPORT: usize = 4_096;

pub(super) struct Round<'a> {
    context: &'a Context<'a>,
    /// The tables that the round may still decide.
    members: BTreeMap<u64, Member<'a>>,
    rows: Rows,
}

struct Member<'a> {
    subject: &'a mut Subject,
    /// The source's definition, or the sink's if the table is a leftover.
    table: &'a Table,
    /// Whether the source's rows were read.
    is_scanned: bool,
}

impl Round<'_> {
    pub(super) fn run(
        comparison: &mut Comparison<'_>,
        subjects: &mut Subjects,
        start: &SinkState,
    ) -> Outcome<()> {
        let context = comparison.context;
        let copied = comparison.source.tables()?;
        let mut round = Round {
            context,
            members: admit(context, subjects, start, &copied),
            rows: Rows::new(context)?,
        };
        if round.members.is_empty() {
            return Ok(());
        }
        let snapshot = round.scan_source(comparison, start)?;
        let tables = Vec::from_iter(round.members.values().map(|member| member.table));
        let scanned = round.members.iter().filter(|(_, member)| member.is_scanned);
        let mut overlay = Overlay::new(
            start,
            &snapshot,
            scanned.map(|(id, member)| (*id, member.table)).collect(),
        );
        wait(context, Side::Source, || {
            overlay.read(context, &mut comparison.topics, &mut round.rows, None)?;
            Ok(overlay
                .is_behind()
                .then(|| "is behind in the database's log".to_owned()))
        })?;

        let end = comparison.target.begin_when(|state| {
            let records = overlay.offset - state.offset;
            (records > 0).then(|| format!("is {records} record(s) behind"))
        })?;
        let found = comparison.target.inspect(&tables)?;
        round.postpone(|id| {
            overlay
                .failure(id)
                .or((!is_steady(start, &end, id)).then_some(ALTERED))
        });
        let compared = round.scan_target(comparison, &found)?;
        overlay.read(context, &mut comparison.topics, &mut round.rows, Some(&end))?;

        // A snapshot does not protect a scan from rewrites, truncations and renames.
        comparison.target.begin_when(|_| None)?;
        let found_later = comparison.target.inspect(&tables)?;
        comparison.target.end()?;
        let copied_later = comparison.source.tables()?;
        round.postpone(|id| {
            let is_altered =
                found.get(&id) != found_later.get(&id) || copied.get(&id) != copied_later.get(&id);
            overlay.failure(id).or(is_altered.then_some(ALTERED))
        });
        context.progress.begin("comparing the rows");
        for (id, member) in &mut round.members {
            let changes = overlay.changes.get(id).copied().unwrap_or(0);
            context
                .progress
                .update(member.subject.index, |table| table.counts.topic_records = changes);
            member.report_schema(context, &end, found.get(id), compared.contains(id));
        }
        round.members.retain(|id, _| compared.contains(id));
        round.report_rows(&snapshot)
    }

    /// Removes the tables for which `reason` returns one.
    fn postpone(&mut self, reason: impl Fn(u64) -> Option<&'static str>) {
        self.members.retain(|id, member| {
            reason(*id)
                .inspect(|reason| member.subject.postpone(self.context, reason))
                .is_none()
        });
    }

    fn scan_source(&mut self, comparison: &mut Comparison<'_>, start: &SinkState) -> Outcome<SourceSnapshot> {
        self.context.progress.begin("reading the source's tables");
        let snapshot = comparison.source.begin()?;
        let began = Instant::now();
        for (id, mut member) in std::mem::take(&mut self.members) {
            member.is_scanned = !member.subject.is_leftover && start.tables.contains_key(&id);
            if member.is_scanned {
                let shape = shape(member.table, member.table).expect("a table has the columns of its key");
                let scan = self.rows.source_scan(shape);
                if let Some(interruption) =
                    comparison.source.scan(member.table, member.subject.index, scan)?
                {
                    member.subject.postpone(self.context, interruption.reason());
                    match interruption {
                        Interruption::Blocking => break,
                        Interruption::Error(_) => continue,
                    }
                }
            }
            self.members.insert(id, member);
            if began.elapsed() >= SCAN_TIME {
                break;
            }
        }
        comparison.source.end()?;
        Ok(snapshot)
    }

    /// Returns the tables whose rows were read.
    fn scan_target(
        &mut self,
        comparison: &mut Comparison<'_>,
        found: &BTreeMap<u64, TargetTable>,
    ) -> Outcome<BTreeSet<u64>> {
        self.context.progress.begin("reading the target's tables");
        let mut scanned = BTreeSet::new();
        for (id, member) in std::mem::take(&mut self.members) {
            if let Some(found) = found.get(&id).filter(|_| member.is_scanned)
                && let present = without_missing_columns(member.table, found)
                && let Some(shape) = shape(member.table, &present)
            {
                let scan = self.rows.target_scan(shape);
                if let Some(interruption) = comparison.target.scan(&present, member.subject.index, scan)? {
                    member.subject.postpone(self.context, interruption.reason());
                    match interruption {
                        Interruption::Blocking => break,
                        Interruption::Error(_) => continue,
                    }
                }
                scanned.insert(id);
            }
            self.members.insert(id, member);
        }
        comparison.target.end()?;
        Ok(scanned)
    }

    fn report_rows(mut self, snapshot: &SourceSnapshot) -> Outcome<()> {
        let (progress, mut differences) = (self.context.progress, Vec::new());
        self.rows.join(self.context, |id, key, finding| {
            let Some(Member { subject, table, .. }) = self.members.get_mut(&id) else {
                return;
            };
            if let Some(reason) = snapshot.doubts.get(&id) {
                return progress.gap(
                    subject.index,
                    &format!("rows that appear to differ, because {reason}"),
                );
            }
            let (kind, columns) = match finding {
                Finding::Missing => ("MISSING", Vec::new()),
                Finding::Extra => ("EXTRA", Vec::new()),
                Finding::Changed(columns) => ("CHANGED", columns),
                Finding::Unexplained => {
                    let reason = "the stream changed a row that the source did not have; verify again";
                    return progress.abandon(subject.index, reason.to_owned());
                }
            };
            let key = if key.is_empty() {
                "[no key]".into()
            } else {
                String::from_utf8_lossy(key)
            };
            let columns = columns.iter().map(|column| table.columns[*column].name.clone());
            subject.needs_reload = true;
            differences.push((subject.index, difference(subject, &key, kind, columns.collect())));
            if differences.len() >= DIFFERENCES_PER_REPORT {
                progress.add_differences(std::mem::take(&mut differences));
            }
        })?;
        progress.add_differences(differences);
        Ok(())
    }
}

impl Member<'_> {
    fn report_schema(
        &mut self,
        context: &Context<'_>,
        end: &SinkState,
        found: Option<&TargetTable>,
        has_rows: bool,
    ) {
        let (progress, subject) = (context.progress, &mut *self.subject);
        let (index, known) = (subject.index, end.tables.get(&self.table.id));
        subject.is_done = true;
        let found = match (found.filter(|_| known.is_some()), subject.is_leftover) {
            (Some(found), false) => found,
            (None, false) => {
                subject.needs_reload = true;
                return progress
                    .add_schema_difference(index, difference(subject, TABLE_KEY, "MISSING", Vec::new()));
            }
            (Some(_), true) => {
                if let Some(problem) = known.and_then(|known| known.problem.as_ref()) {
                    progress.note(index, &describe_parked(problem));
                }
                return progress
                    .add_schema_difference(index, difference(subject, TABLE_KEY, "EXTRA", Vec::new()));
            }
            (None, true) => return skip(context, subject),
        };
        if !has_rows {
            progress.gap(
                index,
                "its rows, because the target lacks a column that identifies them",
            );
        }
        for (column, mismatch) in &found.mismatches {
            let (kind, note) = match mismatch {
                ColumnMismatch::Missing => (Some("MISSING"), None),
                ColumnMismatch::Changed(how) => (Some("CHANGED"), Some(how.clone())),
                ColumnMismatch::Extra(statement) => (
                    Some("EXTRA"),
                    Some(format!(
                        "is only in the target, and a repair keeps it; to drop it, run `{statement}` there"
                    )),
                ),
                ColumnMismatch::Tolerated => (
                    None,
                    Some("is only in the target, and was not compared".to_owned()),
                ),
            };
            if let Some(note) = note {
                progress.note(index, &format!("column \"{column}\" {note}"));
            }
            if let Some(kind) = kind {
                subject.needs_reload |= !matches!(mismatch, ColumnMismatch::Extra(_));
                progress.add_schema_difference(
                    index,
                    difference(subject, COLUMN_KEY, kind, vec![column.clone()]),
                );
            }
        }
    }
}

/// Returns the tables that can be compared now, and decides those that cannot be compared at all.
fn admit<'a>(
    context: &Context<'_>,
    subjects: &'a mut Subjects,
    start: &'a SinkState,
    copied: &'a BTreeMap<u64, SourceTable>,
) -> BTreeMap<u64, Member<'a>> {
    let mut members = BTreeMap::new();
    for (&id, subject) in subjects {
        if subject.is_done || is_loading(start, id) {
            continue;
        }
        let (own, known) = (
            copied.get(&id).map(|table| &table.definition),
            start.tables.get(&id),
        );
        subject.is_leftover &= own.is_none();
        let problem = own.and(known).and_then(|known| known.problem.as_ref());
        let leftover = known
            .filter(|_| subject.is_leftover)
            .map(|known| &known.definition);
        match (problem, own.or(leftover)) {
            (Some(problem), _) => subject.give_up(context, &describe_parked(problem)),
            (None, Some(table)) => {
                members.insert(
                    id,
                    Member {
                        subject,
                        table,
                        is_scanned: false,
                    },
                );
            }
            (None, None) if subject.is_leftover => skip(context, subject),
            (None, None) => subject.give_up(context, "it was dropped or excluded meanwhile; verify again"),
        }
    }
    members
}

fn skip(context: &Context<'_>, subject: &mut Subject) {
    subject.is_done = true;
    context
        .progress
        .note(subject.index, "the pipeline no longer copies it");
    context
        .progress
        .update(subject.index, |table| table.is_skipped = true);
}

/// Whether the table has the same state at both ends of the round, so that the stream between them has all its changes.
fn is_steady(start: &SinkState, end: &SinkState, id: u64) -> bool {
    let [before, after] = [start, end].map(|state| {
        let table = state.tables.get(&id)?;
        Some((
            table.definition.generation,
            table.is_loading,
            table.problem.is_some(),
        ))
    });
    before == after
}

fn without_missing_columns(table: &Table, found: &TargetTable) -> Table {
    let mut present = table.clone();
    present
        .columns
        .retain(|column| found.mismatches.get(&column.name) != Some(&ColumnMismatch::Missing));
    present
}

fn shape<'t>(table: &'t Table, scanned: &Table) -> Option<Shape<'t>> {
    Shape::new(
        table,
        &Vec::from_iter(scanned.columns.iter().map(|column| column.id)),
    )
}

fn difference(subject: &Subject, key: &str, kind: &str, columns: Vec<String>) -> v1::RowDifference {
    v1::RowDifference {
        table: subject.name.clone(),
        key: key.to_owned(),
        kind: kind.to_owned(),
        // The topic does not retain the tables, so it cannot show which connector is at fault.
        stage: "UNKNOWN".to_owned(),
        columns,
        is_in_target: true,
        is_repaired: false,
    }
}

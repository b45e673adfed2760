//! Groups records into [`Step`]s: sets of rows with the same table, columns and action. Grouping preserves the order of
//! writes to each table.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::SinkRecord;

use super::cell::Cell;
use super::change::{self, Operation};
use super::layout::{Origin, Place};
use super::plan::{Plan, RejectionReason};
use super::settings::{InsertMode, SinkSettings};
use super::store::{Action, Step, Target};

/// A rejected record's index and the reason, phrased to follow "the record" in a message.
#[derive(Clone, Debug)]
pub(crate) struct Refused {
    pub(crate) record: usize,
    pub(crate) problem: RejectionReason,
}

/// The ordering that must be preserved when rows are grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Order is preserved per table, and only the last row for each key is written.
    OfTables,
    /// Every record is written, in the original order.
    OfRecords,
}

/// The write steps for a batch of records, and the records that were rejected.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) steps: Vec<Step>,
    pub(crate) refused: Vec<Refused>,
}

impl Batch {
    /// Builds a batch from the records to write, each with its index and plan.
    pub(crate) fn new<'r>(
        records: impl Iterator<Item = (usize, &'r SinkRecord, &'r Result<Arc<Plan>, RejectionReason>)>,
        settings: &SinkSettings,
        order: Order,
    ) -> Self {
        let mut filling = Filling {
            settings,
            order,
            steps: Vec::new(),
            last: HashMap::new(),
            pairs: Vec::new(),
            row: Vec::new(),
            narrowed: HashMap::new(),
        };
        let mut refused = Vec::new();
        for (index, record, plan) in records {
            let added = match plan {
                Ok(plan) => filling.add(index, record, plan),
                Err(problem) => Err(Arc::clone(problem)),
            };
            if let Err(problem) = added {
                refused.push(Refused {
                    record: index,
                    problem,
                });
            }
        }
        let mut steps = filling.steps;
        for pair in filling.pairs {
            if let Some([deletes, upserts]) = steps.get_mut(pair..pair + 2) {
                reduce(deletes, upserts);
            }
        }
        steps.retain(|step| !step.records.is_empty());
        Self { steps, refused }
    }
}

/// A batch under construction.
struct Filling<'s> {
    settings: &'s SinkSettings,
    order: Order,
    steps: Vec<Step>,
    /// For each table, the index of its most recent step, or the start of its most recent delete/upsert pair.
    last: HashMap<usize, Last>,
    /// The start index of each pair of steps: a delete step followed by an upsert step.
    pairs: Vec<usize>,
    /// The row that is being added.
    row: Vec<Cell>,
    /// Cached targets with some columns removed. Rows share a statement only if they share the same `Arc<Target>`.
    narrowed: HashMap<(*const Target, Vec<usize>), Arc<Target>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    Single(usize),
    Pair(usize),
}

impl Filling<'_> {
    fn add(&mut self, index: usize, record: &SinkRecord, plan: &Plan) -> Result<(), RejectionReason> {
        let settings = self.settings;
        let change = change::from_record(&record.record, plan.is_event);
        let (target, action) = match change.operation {
            Operation::Nothing => return Ok(()),
            Operation::Write => (&plan.rows, action_of(settings.mode)),
            Operation::Delete | Operation::Truncate if !settings.deletes => {
                return Err(
                    "is a delete or truncate event; set `delete.enabled` to `true`, or filter out such records"
                        .into(),
                );
            }
            Operation::Delete => (&plan.keys, Action::Delete),
            Operation::Truncate => (&plan.rows, Action::Truncate),
        };
        let Some(target) = target else {
            return Ok(());
        };
        let place = Place {
            record,
            row: change.row,
            // In a change event, null is the actual value of the source column.
            nulls_are_defaults: settings.fields.nulls_are_defaults && !plan.is_event,
        };
        self.row.clear();
        if action != Action::Truncate {
            fill(&mut self.row, target, place, settings)?;
            check_key(&self.row, target, action)?;
        }
        let narrowed = self.drop_unchanged(target, action);
        let target = narrowed.as_ref().unwrap_or(target);
        if action == Action::Update && target.others().next().is_none() {
            // There are no non-key columns to update.
            return Ok(());
        }
        let step = self.step(target, action);
        self.steps[step].cells.append(&mut self.row);
        self.steps[step].records.push(index);
        Ok(())
    }

    /// Removes Debezium's unavailable-value placeholders from the row, so that those columns keep their values. Returns
    /// the target for the remaining columns, or `None` if there were no placeholders.
    fn drop_unchanged(&mut self, target: &Arc<Target>, action: Action) -> Option<Arc<Target>> {
        if !matches!(action, Action::Upsert | Action::Update) || !self.row.iter().any(change::is_unchanged) {
            return None;
        }
        let unchanged: Vec<usize> = target
            .others()
            .filter(|index| change::is_unchanged(&self.row[*index]))
            .collect();
        for index in unchanged.iter().rev() {
            self.row.remove(*index);
        }
        let narrowed = self.narrowed.entry((Arc::as_ptr(target), unchanged));
        Some(Arc::clone(narrowed.or_insert_with_key(|(_, unchanged)| {
            Arc::new(target.without(unchanged))
        })))
    }

    fn step(&mut self, target: &Arc<Target>, action: Action) -> usize {
        let by_key = matches!(action, Action::Upsert | Action::Delete) && target.can_reorder;
        if by_key && self.order == Order::OfTables {
            self.in_pair(target, action)
        } else {
            self.single(target, action)
        }
    }

    /// Returns the step for a row in a delete/upsert pair. Rows with different keys may be reordered, so alternating
    /// upserts and deletes still need only two statements.
    fn in_pair(&mut self, target: &Arc<Target>, action: Action) -> usize {
        let offset = usize::from(action == Action::Upsert);
        if let Some(Last::Pair(first)) = self.last.get(&target.number) {
            let index = first + offset;
            let step = &mut self.steps[index];
            // Reuse an empty step only if the key columns match, because `reduce` compares the pair's encoded keys.
            if step.records.is_empty() && step.target.key_names().eq(target.key_names()) {
                step.target = Arc::clone(target);
            }
            if Arc::ptr_eq(&step.target, target) {
                return index;
            }
        }
        let first = self.steps.len();
        self.steps.push(Step::new(target, Action::Delete));
        self.steps.push(Step::new(target, Action::Upsert));
        self.pairs.push(first);
        self.last.insert(target.number, Last::Pair(first));
        first + offset
    }

    fn single(&mut self, target: &Arc<Target>, action: Action) -> usize {
        let last = match (self.order, self.last.get(&target.number)) {
            (Order::OfTables, Some(Last::Single(last))) => Some(*last),
            (Order::OfTables, _) => None,
            (Order::OfRecords, _) => self.steps.len().checked_sub(1),
        };
        let fits = |last: &usize| {
            let step = &self.steps[*last];
            Arc::ptr_eq(&step.target, target) && step.action == action
        };
        let index = last.filter(fits).unwrap_or(self.steps.len());
        if index == self.steps.len() {
            self.steps.push(Step::new(target, action));
        }
        self.last.insert(target.number, Last::Single(index));
        index
    }
}

fn action_of(mode: InsertMode) -> Action {
    match mode {
        InsertMode::Insert => Action::Insert,
        InsertMode::Upsert => Action::Upsert,
        InsertMode::Update => Action::Update,
    }
}

fn fill(
    row: &mut Vec<Cell>,
    target: &Target,
    place: Place<'_>,
    settings: &SinkSettings,
) -> Result<(), RejectionReason> {
    for column in &target.columns {
        let cell = place.cell(column.origin, &column.field_type, &settings.clocks);
        let cell = cell.map_err(|problem| format!("has a field \"{}\" that holds {problem}", column.name))?;
        row.push(cell);
    }
    Ok(())
}

/// Rejects a null key column for updates and deletes, where it would match no row. For inserts, a null key field is
/// left to the database, which may generate the value.
fn check_key(row: &[Cell], target: &Target, action: Action) -> Result<(), RejectionReason> {
    let finds_row = matches!(action, Action::Update | Action::Delete);
    let nulls = target.keys.iter().filter(|key| row[**key].is_null());
    let mut columns = nulls.map(|key| &target.columns[*key]);
    match columns.find(|column| finds_row || column.origin == Origin::Key) {
        Some(column) => Err(format!(
            "has no value for \"{}\", which is part of the key of table \"{}\"; check `pk.mode` and `pk.fields`",
            column.name, target.table
        )
        .into()),
        None => Ok(()),
    }
}

/// Keeps only the last operation for each key. Rows are sorted by key, so that two tasks that write the same rows do
/// not deadlock.
fn reduce(deletes: &mut Step, upserts: &mut Step) {
    let deleted: HashMap<Vec<u8>, usize> = ids(deletes)
        .into_iter()
        .map(|(id, row)| (id, deletes.records[row]))
        .collect();
    let mut rows = ids(upserts);
    if !deleted.is_empty() {
        rows.retain(|(id, row)| {
            deleted
                .get(id)
                .is_none_or(|record| *record < upserts.records[*row])
        });
    }
    keep_last(upserts, rows);
    let rows = ids(deletes);
    keep_last(deletes, rows);
    (deletes.is_reduced, upserts.is_reduced) = (true, true);
}

/// Returns each row's encoded key together with its index.
fn ids(step: &Step) -> Vec<(Vec<u8>, usize)> {
    (0..step.len()).map(|row| (step.key_of(row), row)).collect()
}

fn keep_last(step: &mut Step, mut rows: Vec<(Vec<u8>, usize)>) {
    if rows.len() == step.len() && rows.windows(2).all(|pair| pair[0].0 < pair[1].0) {
        return;
    }
    // Within a key, sort later rows first, so that `dedup_by` keeps them.
    rows.sort_unstable_by(|one, other| one.0.cmp(&other.0).then(other.1.cmp(&one.1)));
    rows.dedup_by(|later, kept| later.0 == kept.0);
    let width = step.target.columns.len();
    let mut cells = Vec::with_capacity(rows.len() * width);
    for (_, row) in &rows {
        let taken = step.cells[row * width..(row + 1) * width].iter_mut();
        cells.extend(taken.map(std::mem::take));
    }
    step.records = rows.iter().map(|(_, row)| step.records[*row]).collect();
    step.cells = cells;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sink::cell::Kind;
    use crate::sink::reading::{FieldType, Reading};
    use crate::sink::store::{Coupling, TargetColumn};
    use crate::table::TableId;

    fn step(action: Action, rows: &[(i64, usize)]) -> Step {
        let column = TargetColumn {
            name: "id".to_owned(),
            sql_type: "bigint".to_owned(),
            declared: "bigint".to_owned(),
            field_type: FieldType {
                kind: Kind::Int64,
                reading: Reading::Plain,
            },
            origin: Origin::Key,
        };
        let target = Target {
            table: TableId {
                container: None,
                name: "t".to_owned(),
            },
            number: 0,
            columns: vec![column],
            keys: vec![0],
            can_reorder: true,
            coupling: Coupling::Independent,
            unfilled: Vec::new(),
        };
        let mut step = Step::new(&Arc::new(target), action);
        for (id, record) in rows {
            step.cells.push(Cell::Integer(*id));
            step.records.push(*record);
        }
        step
    }

    #[test]
    fn batch_reduction_drops_superseded_upserts_and_deletes() {
        let mut upserts = step(Action::Upsert, &[(7, 0), (-2, 1), (3, 4), (7, 5), (9, 6)]);
        let mut deletes = step(Action::Delete, &[(-2, 2), (3, 3), (9, 7), (-2, 8)]);
        reduce(&mut deletes, &mut upserts);
        assert_eq!((upserts.records, deletes.records), (vec![4, 5], vec![8, 3, 7]));
        assert_eq!(upserts.cells, [3, 7].map(Cell::Integer));
    }
}

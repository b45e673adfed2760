//! Groups records into [`Step`]s: sets of rows with the same table, columns and action. Grouping preserves the order of
//! writes to each table.

use std::sync::Arc;

use foldhash::HashMap;
use towpath_connect::{NullDefaults, SinkRecord};
use towpath_connector_kit::change_events::{self, Operation};

use super::cell::{Cell, EncodedKey};
use super::change;
use super::ddl::Ddl;
use super::layout::{CellSource, Origin};
use super::plan::{Plan, RejectionReason};
use super::settings::{InsertMode, SinkSettings};
use super::store::{Action, Step, Target, TargetColumn};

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
    /// The columns to widen, each as a target and a column index. The batch must not be written unless this is empty.
    pub(crate) narrow: Vec<(Arc<Target>, usize)>,
    /// The columns that will round a value.
    pub(crate) rounded: Vec<(Arc<Target>, usize)>,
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
            last: HashMap::default(),
            pairs: Vec::new(),
            row: Vec::new(),
            reduced: HashMap::default(),
            narrow: Vec::new(),
            rounded: Vec::new(),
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
        Self {
            steps,
            refused,
            narrow: filling.narrow,
            rounded: filling.rounded,
        }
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
    reduced: HashMap<(*const Target, Vec<usize>), Arc<Target>>,
    narrow: Vec<(Arc<Target>, usize)>,
    rounded: Vec<(Arc<Target>, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    Single(usize),
    Pair(usize),
}

impl Filling<'_> {
    fn add(&mut self, index: usize, record: &SinkRecord, plan: &Plan) -> Result<(), RejectionReason> {
        let Some(Decision {
            target,
            action,
            unchanged,
        }) = decide(record, plan, self.settings, &mut self.row)?
        else {
            return Ok(());
        };

        let is_required = |index: &usize| !target.columns[*index].is_nullable;
        let action = match action {
            _ if unchanged.is_empty() => action,
            // An upsert would insert a missing row without the values. That is safe only if a backfill follows.
            Action::Upsert if !self.settings.events.reloads => Action::Patch,
            // An upsert without a NOT NULL column fails even if the row exists.
            _ if unchanged.iter().any(is_required) => Action::Update,
            _ => action,
        };
        let reduced = (!unchanged.is_empty()).then(|| self.drop_columns(target, unchanged));
        let target = reduced.as_ref().unwrap_or(target);

        // Check the values of deletes too, because the database also rejects a delete whose key does not fit its
        // column.
        self.check_values(target)?;
        if action == Action::Update && target.others().next().is_none() {
            // Skip the update, because there are no non-key columns to set.
            return Ok(());
        }

        let step = self.step(target, action);
        self.steps[step].cells.append(&mut self.row);
        self.steps[step].records.push(index);
        Ok(())
    }

    /// Removes columns from the row, so that they keep their values. Returns the target for the remaining columns.
    fn drop_columns(&mut self, target: &Arc<Target>, columns: Vec<usize>) -> Arc<Target> {
        for index in columns.iter().rev() {
            self.row.remove(*index);
        }
        let reduced = self.reduced.entry((Arc::as_ptr(target), columns));
        Arc::clone(reduced.or_insert_with_key(|(_, columns)| Arc::new(target.without(columns))))
    }

    /// Rejects the row if the database would change one of its values, unless that column can be widened or may round.
    fn check_values(&mut self, target: &Arc<Target>) -> Result<(), RejectionReason> {
        let evolves = target.has_source_rows && self.settings.events.evolves;
        for (index, (column, cell)) in target.columns.iter().zip(&self.row).enumerate() {
            let can_widen = match (&column.limit, &column.check) {
                (Some(limit), _) if !limit.accepts(cell) => evolves,
                (_, None) => continue,
                (_, Some(check)) if !target.has_source_rows && !check.would_round(cell) => {
                    continue;
                }
                (_, Some(check)) => {
                    let can_widen = evolves && check.wider.is_some();
                    if check.accepts(cell) && !(can_widen && check.is_other_type) {
                        continue;
                    }
                    can_widen
                }
            };

            let columns = if can_widen {
                &mut self.narrow
            } else if column.check.as_ref().is_some_and(|check| check.rounds(cell)) {
                &mut self.rounded
            } else {
                return Err(does_not_fit(target, column, cell, self.settings));
            };

            let is_listed =
                |(other, listed): &(Arc<Target>, usize)| Arc::ptr_eq(other, target) && *listed == index;
            if !columns.iter().any(is_listed) {
                columns.push((Arc::clone(target), index));
            }
        }
        Ok(())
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

/// What one record does to its table.
pub(crate) struct Decision<'p> {
    pub(crate) target: &'p Arc<Target>,
    pub(crate) action: Action,
    /// The columns that keep their stored values, because the record has placeholders for them.
    pub(crate) unchanged: Vec<usize>,
}

/// Decides what a record does, and replaces `row` with its cells. Returns `None` if it leaves the table unchanged.
pub(crate) fn decide<'p>(
    record: &SinkRecord,
    plan: &'p Plan,
    settings: &SinkSettings,
    row: &mut Vec<Cell>,
) -> Result<Option<Decision<'p>>, RejectionReason> {
    let change = change_events::from_record(&record.record, plan.is_event);
    let (target, action) = match change.operation {
        Operation::Nothing => return Ok(None),
        Operation::Truncate if !settings.events.truncates => return Ok(None),
        Operation::Write => (&plan.rows, action_of(settings.mode)),
        Operation::Delete | Operation::Truncate if settings.rejects_removals() => {
            return Err(
                "is a delete or truncate event; set `delete.enabled` to `true`, or filter out such records"
                    .into(),
            );
        }
        Operation::Delete => (&plan.keys, Action::Delete),
        Operation::Truncate => (&plan.rows, Action::Truncate),
    };
    let Some(target) = target else {
        return Ok(None);
    };

    let source = CellSource {
        record,
        row: change.row,
        // Never replace a change event's null with a default, because it is the actual value of the source column.
        null_defaults: if plan.is_event {
            NullDefaults::Never
        } else {
            settings.fields.null_defaults
        },
    };
    let unchanged = match action {
        Action::Upsert | Action::Update => unchanged_columns(target, source, plan, settings)?,
        _ => Vec::new(),
    };

    row.clear();
    if action != Action::Truncate {
        fill(row, target, source, &unchanged, settings)?;
        check_key(row, target, action)?;
    }

    Ok(Some(Decision {
        target,
        action,
        unchanged,
    }))
}

/// Returns the columns for which a change event has a placeholder, whether or not it was flattened.
fn unchanged_columns(
    target: &Target,
    source: CellSource<'_>,
    plan: &Plan,
    settings: &SinkSettings,
) -> Result<Vec<usize>, RejectionReason> {
    let Some(placeholder) = &settings.placeholder else {
        return Ok(Vec::new());
    };
    let has_placeholder = |index: &usize| {
        let value = source.row_field(target.columns[*index].origin);
        value.is_some_and(|value| placeholder.matches(value))
    };
    let unchanged: Vec<usize> = target.others().filter(has_placeholder).collect();
    let Some(first) = unchanged.first() else {
        return Ok(unchanged);
    };
    match change::operation_code(&source.record.record, plan.is_event) {
        // A snapshot reads whole rows, so a value that looks like the placeholder is the column's actual value.
        Some("r") => Ok(Vec::new()),
        // Reject a create event with a placeholder. An update of the key arrives as a delete and a create, so the old
        // row that had the value is already gone.
        Some("c") => Err(format!(
            "changes the key of a row of table \"{}\", but lacks the unchanged large value of column \"{}\"; set \
             `REPLICA IDENTITY FULL` on the source table, skip the record, and backfill the table",
            target.table, target.columns[*first].name
        )
        .into()),
        _ => Ok(unchanged),
    }
}

fn does_not_fit(
    target: &Target,
    column: &TargetColumn,
    cell: &Cell,
    settings: &SinkSettings,
) -> RejectionReason {
    let wider = column.check.as_ref().and_then(|check| check.wider.as_ref());
    let wider = wider.and_then(|kind| Ddl::new(settings).sql_type(&column.name, kind, None).ok());
    let mut advice = match wider.or_else(|| Some(column.limit.as_ref()?.wider.clone())) {
        Some(wider) if target.has_source_rows => {
            format!("change its type to {wider}, or set `change.events.evolve` to `true`")
        }
        Some(wider) => format!("change its type to {wider}"),
        None => "give the column a wider type".to_owned(),
    };
    if column.check.as_ref().is_some_and(|check| check.could_round(cell)) {
        advice.push_str(". To round such values, set `change.events.rounding=allow`");
    }
    format!(
        "has a value that column \"{}\" of table \"{}\" cannot store exactly as {}; {advice}",
        column.name, target.table, column.declared
    )
    .into()
}

fn action_of(mode: InsertMode) -> Action {
    match mode {
        InsertMode::Insert => Action::Insert,
        InsertMode::Upsert => Action::Upsert,
        InsertMode::Update => Action::Update,
    }
}

/// Appends the cells of a record. Those of the `unchanged` columns are null, because a placeholder is not of their type.
fn fill(
    row: &mut Vec<Cell>,
    target: &Target,
    source: CellSource<'_>,
    unchanged: &[usize],
    settings: &SinkSettings,
) -> Result<(), RejectionReason> {
    for (index, column) in target.columns.iter().enumerate() {
        if unchanged.contains(&index) {
            row.push(Cell::Null);
            continue;
        }

        // A column that takes no null gets the field's default, which is better than no row.
        let null_defaults = match source.null_defaults {
            NullDefaults::Required if !column.is_nullable => NullDefaults::All,
            chosen => chosen,
        };
        let source = CellSource {
            null_defaults,
            ..source
        };

        let cell = source.cell(column.origin, &column.field_type, &settings.clocks);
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
    // Unlike the other maps, this one has keys that come from records, so it needs a collision-resistant hash.
    let deleted: std::collections::HashMap<EncodedKey, usize> = ids(deletes)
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
    deletes.is_reduced = true;
    upserts.is_reduced = true;
}

/// Returns each row's encoded key together with its index.
fn ids(step: &Step) -> Vec<(EncodedKey, usize)> {
    (0..step.len()).map(|row| (step.key_of(row), row)).collect()
}

fn keep_last(step: &mut Step, mut rows: Vec<(EncodedKey, usize)>) {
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
    use towpath_sql_client::table::TableId;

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
            is_nullable: false,
            check: None,
            limit: None,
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
            counters: Vec::new(),
            has_source_rows: false,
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

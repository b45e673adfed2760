//! Checks the structure of a whole batch, so that a malformed batch is never partly applied.
//! Names, types and expressions are checked by the target.

use foldhash::HashMap;

use crate::cells::{Cell, Cells};
use crate::messages::entry::Kind;
use crate::messages::{
    Batch, Change, Column, Folding, Layout, LoadRows, Operation, Reaction, Reference, ScanKind, Table,
    user_type,
};

/// The most columns that MariaDB and PostgreSQL allow in an index.
const MAX_REFERENCE_COLUMNS: usize = 32;

type Checked<T = ()> = Result<T, &'static str>;

#[derive(Clone, Debug, Default)]
pub(super) struct Validator {
    /// The number of columns of each unfinished load, by table.
    load_widths: HashMap<u64, usize>,
}

impl Validator {
    /// Validates a batch. `sequence` is the sequence number of the batch's first record.
    pub(super) fn check(&mut self, batch: &Batch, sequence: u64) -> Checked {
        const MISPLACED_START: &str = "a run must have one start, as its first entry";
        const DISORDER: &str = "its positions are out of order";

        require(sequence > 0 || !batch.entries.is_empty(), MISPLACED_START)?;
        batch.layouts.iter().try_for_each(check_layout)?;

        let mut position = 0;
        for (index, entry) in batch.entries.iter().enumerate() {
            let kind = entry.kind.as_ref().ok_or("an entry has an unknown kind")?;
            require(
                matches!(kind, Kind::Start(_)) == (sequence == 0 && index == 0),
                MISPLACED_START,
            )?;

            match kind {
                Kind::Start(_) | Kind::Prune(_) => {}
                Kind::Catalog(catalog) => {
                    require(
                        are_distinct(catalog.tables.iter().map(|table| table.id)),
                        "a catalog repeats a table",
                    )?;
                    catalog.tables.iter().try_for_each(check_table)?;
                    catalog.foldings.iter().try_for_each(check_folding)?;
                }
                Kind::Transaction(transaction) => {
                    require(transaction.position >= position, DISORDER)?;
                    position = transaction.position;
                    for change in &transaction.changes {
                        check_change(change, batch)?;
                    }
                }
                Kind::LoadBegin(begin) => {
                    let layout = begin.layout.as_ref().ok_or("a load has no layout")?;
                    check_layout(layout)?;
                    self.load_widths.insert(layout.table, layout.columns.len());
                }
                Kind::LoadRows(rows) => {
                    if let Some(scan) = &rows.scan {
                        require(
                            ScanKind::try_from(scan.kind).is_ok(),
                            "a scan has an unknown kind",
                        )?;
                        self.load_widths.extend(
                            scan.layout
                                .iter()
                                .map(|layout| (rows.table, layout.columns.len())),
                        );
                    }
                    self.check_rows(rows)?;
                }
                Kind::LoadChanges(load) => {
                    for change in &load.changes {
                        require(
                            load.family != 0 || change.operation() != Operation::Cascade,
                            "a load without a family has a cascade",
                        )?;
                        require(
                            check_change(change, batch)?.table == load.table,
                            "a load has a change of another table",
                        )?;
                    }
                }
                Kind::LoadEnd(end) => {
                    self.load_widths.remove(&end.table);
                }
            }
        }

        require(
            batch.commit.is_none_or(|commit| commit.position >= position),
            DISORDER,
        )
    }

    fn check_rows(&self, rows: &LoadRows) -> Checked {
        let cells = count_cells(&rows.rows, Operation::Insert)?;
        let count = rows.count as usize;
        let fits = match self.load_widths.get(&rows.table) {
            Some(width) => width.checked_mul(count) == Some(cells),
            // The column count is unknown, because the reader resumed after the `LoadBegin`.
            None => cells.is_multiple_of(count),
        };
        require(fits, "a load's rows do not match their count")
    }
}

/// Whether a batch has only transactions, with well-formed changes.
pub(crate) fn is_valid_in_journal(batch: &Batch) -> bool {
    batch.entries.iter().all(|entry| match &entry.kind {
        Some(Kind::Transaction(it)) => it
            .changes
            .iter()
            .all(|change| check_change(change, batch).is_ok()),
        _ => false,
    })
}

fn check_change<'a>(change: &Change, batch: &'a Batch) -> Checked<&'a Layout> {
    let layout = batch
        .layouts
        .get(change.layout as usize)
        .ok_or("a change has no layout")?;
    let operation = change.operation();
    let width = layout.columns.len();
    let new = count_cells(&change.new, operation)?;
    let old = change
        .old
        .as_ref()
        .map(|old| count_cells(old, operation))
        .transpose()?;

    let fits = match operation {
        Operation::Unspecified => return Err("a change has an unknown operation"),
        Operation::Insert => old.is_none() && new == width,
        Operation::Update => old.is_none_or(|old| old == width && !change.may_lack_row) && new == width,
        Operation::Delete => old == Some(width) && new == 0,
        Operation::Cascade => old.is_some_and(|old| old > 0 && [0, old].contains(&new)),
        Operation::Truncate => old.is_none() && new == 0,
    };
    require(fits, "a change's rows do not match its operation and layout")?;
    Ok(layout)
}

fn count_cells(encoded: &[u8], operation: Operation) -> Checked<usize> {
    let mut cells = Cells::new(encoded);
    let mut count = 0;
    for cell in &mut cells {
        if matches!(
            (cell, operation),
            (Cell::Unchanged, Operation::Insert | Operation::Cascade)
        ) {
            return Err("a new row or a cascade lacks a value");
        }
        count += 1;
    }
    require(cells.rest().is_empty(), "a row has a malformed cell")?;
    Ok(count)
}

fn check_layout(layout: &Layout) -> Checked {
    require(are_distinct(layout.columns.iter()), "a layout repeats a column")
}

fn check_table(table: &Table) -> Checked {
    require(table.name.is_some(), "a table has no name")?;
    table.columns.iter().try_for_each(check_column)?;
    require(
        are_distinct(table.columns.iter().map(|column| column.id)) && are_distinct(table.key.iter()),
        "a table or its key repeats a column",
    )?;

    let indexed = table.indexes.iter().flat_map(|index| {
        let parts = index.parts.iter().filter(|part| part.expression.is_empty());
        parts.map(|part| &part.column).chain(&index.included)
    });
    require(
        indexed.chain(&table.key).all(|&id| table.column(id).is_some()),
        "a key or an index has an unknown column",
    )?;

    require(
        are_distinct(table.references.iter().map(|reference| reference.id)),
        "a table repeats a reference",
    )?;
    table
        .references
        .iter()
        .try_for_each(|reference| check_reference(reference, table))?;

    for user_type in &table.types {
        require(user_type.name.is_some(), "a type has no name")?;
        match user_type.kind.as_ref().ok_or("a type has an unknown kind")? {
            user_type::Kind::Enumeration(_) => {}
            user_type::Kind::Domain(base) | user_type::Kind::Range(base) => check_column(base)?,
            user_type::Kind::Composite(composite) => composite.fields.iter().try_for_each(check_column)?,
        }
    }
    Ok(())
}

fn check_reference(reference: &Reference, table: &Table) -> Checked {
    let width = reference.columns.len();
    let lists = [reference.parent_columns.len(), reference.foldings.len()];
    require(
        (1..=MAX_REFERENCE_COLUMNS).contains(&width)
            && lists.iter().all(|length| [0, width].contains(length)),
        "a reference has the wrong number of columns",
    )?;
    // A withheld table may list no columns, but keeps its foreign keys so that the sink can trace cascades through it.
    require(
        table.withheld.is_some() || reference.columns.iter().all(|&id| table.column(id).is_some()),
        "a reference has an unknown column",
    )?;
    require(
        [reference.on_delete, reference.on_update]
            .iter()
            .all(|&reaction| Reaction::try_from(reaction).is_ok()),
        "a reference has an unknown reaction",
    )
}

fn check_folding(folding: &Folding) -> Checked {
    require(
        !folding.name.is_empty() && folding.characters.chars().count() == folding.replacements.len(),
        "a folding lacks its name or a replacement",
    )
}

fn check_column(column: &Column) -> Checked {
    require(column.r#type.is_some(), "a column has no type")
}

fn are_distinct<T: Ord>(ids: impl Iterator<Item = T>) -> bool {
    let mut ids: Vec<T> = ids.collect();
    ids.sort_unstable();
    ids.is_sorted_by(|left, right| left < right)
}

fn require(condition: bool, otherwise: &'static str) -> Checked {
    if condition { Ok(()) } else { Err(otherwise) }
}

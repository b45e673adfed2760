//! Writes a batch of which the database has rejected a row. A step that fails is split until the rejected rows are
//! alone, so that all other rows can be written. It is split at the suspects of [`Store::probe`], or else in half. A row
//! is rejected only if it fails alone, so a wrong suspect only costs round trips.
//!
//! Kafka does not order the records of different partitions, so a child can precede its parent. A row that violates a
//! foreign key is therefore *postponed* to the end of the batch, together with the later rows that have its key.
//! An [`Action::Patch`] whose row is missing is skipped.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use towpath_connect::ConnectorError;
use towpath_sql_client::error::{Awaited, DbError, RowError};

use super::batch::Refused;
use super::cell::EncodedKey;
use super::store::{Action, Coupling, Part, Queued, Step, Store, Suspects, WriteError};
use super::writer::BatchError;

/// The number of a table, and a key in it.
type RowId = (usize, EncodedKey);

/// Rows that are still to be tried.
struct Pending {
    part: Part,
    /// Whether a rejection is so likely that the rows are probed before they are written.
    is_doubtful: bool,
}

/// The rows that one round over the batch could not write, in order.
#[derive(Default)]
struct Postponed {
    /// Each part is one row. It has no error if it only waits for an earlier one.
    rows: Vec<(Part, Option<RowError>)>,
    keys: HashSet<RowId>,
    tables: HashSet<usize>,
    /// The tables with a postponed truncation.
    truncated: HashSet<usize>,
}

impl Postponed {
    fn add(&mut self, part: Part, error: Option<RowError>) {
        let table = part.step.target.number;
        self.keys.extend(row_id(&part.step, part.rows.start));
        self.tables.insert(table);
        self.truncated
            .extend((part.step.action == Action::Truncate).then_some(table));
        self.rows.push((part, error));
    }

    /// Whether a row of the part must not overtake a postponed one.
    fn precedes(&self, Part { step, rows }: &Part) -> bool {
        let table = step.target.number;
        let has_postponed_key = |row| row_id(step, row).is_some_and(|id| self.keys.contains(&id));
        self.tables.contains(&table)
            && (step.action == Action::Truncate
                || self.truncated.contains(&table)
                || rows.clone().any(has_postponed_key))
    }

    /// Drops the writes that a later row makes pointless, and returns whether there were any. The parent of such a write
    /// may have been deleted again before the write was read.
    fn drop_superseded(&mut self) -> bool {
        let count = self.rows.len();
        let mut truncated = HashSet::new();
        let mut later: HashMap<RowId, Vec<Arc<Step>>> = HashMap::new();

        self.rows.reverse();
        self.rows.retain(|(Part { step, rows }, _)| {
            let is_truncated = truncated.contains(&step.target.number);
            truncated.extend((step.action == Action::Truncate).then_some(step.target.number));
            let Some(id) = row_id(step, rows.start) else {
                return !is_truncated;
            };

            let successors = later.entry(id).or_default();
            let is_superseded = successors.iter().any(|successor| supersedes(successor, step));
            successors.push(Arc::clone(step));
            !is_truncated && !is_superseded
        });
        self.rows.reverse();

        self.rows.len() < count
    }

    /// Returns the records that were rejected because of another row.
    fn dependent_records(&self) -> impl Iterator<Item = usize> {
        self.rows
            .iter()
            .filter_map(|(part, error)| error.as_ref()?.awaits.map(|_| record_of(part)))
    }
}

fn row_id(step: &Step, row: usize) -> Option<RowId> {
    let has_key = step.action != Action::Truncate && !step.target.keys.is_empty();
    has_key.then(|| (step.target.number, step.key_of(row)))
}

fn record_of(part: &Part) -> usize {
    part.step.records[part.rows.start]
}

/// Whether a row of `later` leaves nothing of a row of `earlier` that has the same key.
fn supersedes(later: &Step, earlier: &Step) -> bool {
    match (earlier.action, later.action) {
        (Action::Upsert | Action::Update | Action::Patch, Action::Delete) => true,
        (Action::Patch, Action::Upsert) => {
            let is_written = |name: &str| later.target.columns.iter().any(|column| column.name == name);
            earlier
                .target
                .columns
                .iter()
                .all(|column| is_written(&column.name))
        }
        (Action::Upsert, Action::Upsert) => Arc::ptr_eq(&later.target, &earlier.target),
        _ => false,
    }
}

/// Writes all rows that the database accepts and passes the others to `refuse`, which may abort the write. Returns
/// the updates that were skipped because their rows are missing, one in each part.
///
/// # Errors
/// [`BatchError::Dependent`] if records that `may_wait` need a row that the batch lacks.
pub(crate) async fn write(
    store: &mut dyn Store,
    steps: Vec<Step>,
    may_wait: impl Fn(usize) -> bool + Send + Sync,
    mut refuse: impl FnMut(Refused) -> Result<(), ConnectorError> + Send,
) -> Result<Vec<Part>, BatchError> {
    // The only step of a batch is the one that has failed.
    let is_doubtful = steps.len() == 1;
    let whole = |step: Step| Pending {
        part: Part {
            rows: 0..step.len(),
            step: Arc::new(step),
        },
        is_doubtful,
    };
    let mut parts: Vec<Pending> = steps.into_iter().map(whole).collect();
    let mut hopeless = HashSet::new();
    let mut skipped = Vec::new();

    loop {
        let count: usize = parts.iter().map(|pending| pending.part.rows.len()).sum();
        let mut postponed = round(store, parts, &hopeless, &mut skipped, &mut refuse).await?;
        let Some((first, error)) = postponed.rows.first() else {
            return Ok(skipped);
        };
        let table = first.step.target.table.clone();
        let problem = error.as_ref().map(RowError::to_string).unwrap_or_default();

        let has_progressed = postponed.rows.len() < count || postponed.drop_superseded();
        if !has_progressed {
            hopeless = postponed
                .dependent_records()
                .filter(|record| !may_wait(*record))
                .collect();
            if hopeless.is_empty() {
                let records = postponed.rows.iter().map(|(part, _)| record_of(part)).collect();
                return Err(BatchError::Dependent {
                    records,
                    table,
                    problem,
                });
            }
        }

        let again = |(part, _)| Pending {
            part,
            is_doubtful: false,
        };
        parts = postponed.rows.into_iter().map(again).collect();
    }
}

/// Tries each row once. The `hopeless` records are refused instead of postponed.
async fn round(
    store: &mut dyn Store,
    mut pending: Vec<Pending>,
    hopeless: &HashSet<usize>,
    skipped: &mut Vec<Part>,
    refuse: &mut (impl FnMut(Refused) -> Result<(), ConnectorError> + Send),
) -> Result<Postponed, BatchError> {
    let mut postponed = Postponed::default();
    let mut queued = Queued::default();
    // A stack: the next rows to write are its last entry.
    pending.reverse();

    while let Some(next) = pending.pop() {
        let must_wait = postponed.precedes(&next.part);
        if next.part.rows.len() > 1 {
            // Without rollback, a failed statement keeps its earlier rows.
            let pieces = if must_wait || next.part.step.target.coupling == Coupling::NoRollback {
                split(&next.part, &Suspects::default())
            } else {
                write_or_split(store, &mut queued, next).await?
            };
            pending.extend(pieces.into_iter().rev());
            continue;
        }

        let part = next.part;
        if must_wait {
            postponed.add(part, None);
            continue;
        }
        let Some(mut error) = try_part(store, &mut queued, &part).await? else {
            continue;
        };
        if error.awaits == Some(Awaited::SameRow) {
            skipped.push(part);
            continue;
        }

        // Any error may be the consequence of a postponed row.
        let may_pass = error.awaits.is_some() || !postponed.rows.is_empty();
        if may_pass && !hopeless.contains(&record_of(&part)) {
            postponed.add(part, Some(error));
            continue;
        }

        if error.column.is_none() {
            error.column = store.find_rejected_column(&mut queued, &part).await?;
        }
        let problem = format!("was refused by table \"{}\": {error}", part.step.target.table);
        let refused = Refused {
            record: record_of(&part),
            problem: problem.into(),
        };
        refuse(refused).map_err(BatchError::Refused)?;
    }

    queued.flush(store).await?;
    Ok(postponed)
}

/// Writes several rows, or returns the pieces to try instead.
async fn write_or_split(
    store: &mut dyn Store,
    queued: &mut Queued,
    Pending { part, is_doubtful }: Pending,
) -> Result<Vec<Pending>, WriteError> {
    if !is_doubtful && try_part(store, queued, &part).await?.is_none() {
        return Ok(Vec::new());
    }

    let suspects = store.probe(queued, &part).await;
    let suspects = suspects.map_err(|error| part.error(error))?;
    if is_doubtful && suspects.rows.is_empty() && try_part(store, queued, &part).await?.is_none() {
        return Ok(Vec::new());
    }
    Ok(split(&part, &suspects))
}

/// Splits several rows so that each suspect is alone, or in half if there is none.
fn split(Part { step, rows }: &Part, suspects: &Suspects) -> Vec<Pending> {
    let mut bounds = vec![rows.start];
    if suspects.rows.is_empty() {
        bounds.push(rows.start + rows.len() / 2);
    }
    bounds.extend(suspects.rows.iter().flat_map(|&row| [row, row + 1]));
    bounds.push(rows.end);
    bounds.dedup();

    let piece = |piece: Range<usize>| Pending {
        is_doubtful: suspects.is_partial && piece.end == rows.end,
        part: Part {
            step: Arc::clone(step),
            rows: piece,
        },
    };
    bounds
        .array_windows()
        .map(|&[start, end]| piece(start..end))
        .collect()
}

/// Writes the part, or queues its rollback and returns why one of its rows was rejected.
async fn try_part(
    store: &mut dyn Store,
    queued: &mut Queued,
    part: &Part,
) -> Result<Option<RowError>, WriteError> {
    // Skip the savepoint for a non-transactional table: it would undo nothing, and MySQL with GTIDs rejects writes to
    // such a table after a savepoint.
    let has_savepoint = part.step.target.coupling != Coupling::NoRollback;
    if has_savepoint {
        queued.push(&["SAVEPOINT part"]);
    }

    let error = match store.write_after(queued, part).await {
        Ok(()) => {
            if has_savepoint {
                queued.push(&["RELEASE SAVEPOINT part"]);
            }
            return Ok(None);
        }
        Err(WriteError {
            error: DbError::Row(error),
            ..
        }) => error,
        Err(other) => return Err(other),
    };

    let adds_rows = matches!(part.step.action, Action::Insert | Action::Upsert);
    let unfilled = |column: &&String| adds_rows && part.step.target.unfilled.contains(column);
    if let Some(column) = error.column.as_ref().filter(unfilled) {
        return Err(part.error(DbError::Missing(format!(
            "column \"{column}\" is NOT NULL without a default, and the records have no field for it; give it a default, or \
             add the field"
        ))));
    }

    if has_savepoint {
        // Release the savepoint too: in PostgreSQL, each unreleased one uses an entry in the shared lock table.
        queued.push(&["ROLLBACK TO SAVEPOINT part", "RELEASE SAVEPOINT part"]);
    }
    Ok(Some(error))
}

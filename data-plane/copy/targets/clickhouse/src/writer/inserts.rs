//! Builds one `INSERT … SELECT FROM input(…)` for a storage.
//!
//! An input row has `_deleted`, the fields, and `_row` if the table is keyless. If any row has unchanged values, all
//! rows also have the columns of a [`Join`], so that large values never leave the server.

use std::collections::BTreeSet;

use bytes::Bytes;
use foldhash::HashMap;
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, TableFault};

use crate::client::{Client, Request};
use crate::errors::{EMPTIED, EXPIRED_ROW, MISSING_ROW, Result, diverged, guard};
use crate::lookup::key_condition;
use crate::sql::{list, literal};
use crate::state::State;
use crate::storage::{Field, Storage, history};

/// What an insert does to one key.
#[derive(Clone)]
pub(crate) enum Change {
    Delete,
    Complete(Bytes),
    /// A row with unchanged cells.
    Partial(Bytes, Box<Origin>),
}

/// The stored row that has a change's unchanged values.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) key: Bytes,
    /// Whether a missing row is a fault. If not, the change is skipped: in a replay, a later change has deleted the
    /// row.
    pub(crate) is_required: bool,
}

pub(crate) struct Insert<'a> {
    pub(super) place: &'a Place,
    storage: &'a Storage,
    request: Request,
    /// Whether the server will certainly store a row.
    adds_rows: bool,
}

/// The parts of an insert's statement.
struct Statement {
    inputs: Vec<String>,
    /// Each written column and its value, starting with the fields.
    outputs: Vec<(String, String)>,
    join: String,
    conditions: Vec<String>,
}

/// Joins the input with the stored rows that are [`Origin`]s.
struct Join<'a> {
    key: Vec<&'a Field>,
    /// The origins' keys, in RowBinary.
    origins: Vec<u8>,
    /// The positions of the fields that any row leaves unchanged.
    kept: BTreeSet<usize>,
}

impl<'a> Insert<'a> {
    pub(crate) fn new(state: &mut State, place: &'a Place, storage: &'a Storage) -> Self {
        let request = Statement::new(state, place, storage).into_request(&state.client, &storage.table);
        Self::resume(place, storage, request)
    }

    /// Continues the insert that [`Self::suspend`] has returned.
    pub(super) fn resume(place: &'a Place, storage: &'a Storage, request: Request) -> Self {
        Self {
            place,
            storage,
            request,
            adds_rows: true,
        }
    }

    /// Returns the unsent request of an insert from [`Self::new`].
    pub(super) fn suspend(self) -> Request {
        self.request
    }

    /// `vacated` has the old positions of a [movable](Storage::is_movable) table's rows.
    pub(crate) fn from_changes(
        state: &mut State,
        place: &'a Place,
        storage: &'a Storage,
        changes: &HashMap<Bytes, Change>,
        vacated: &[Bytes],
    ) -> Result<Self, TableFault> {
        let mut statement = Statement::new(state, place, storage);
        let join = Join::plan(place, storage, changes.values())?;
        if let Some(join) = &join {
            // The stored row is not needed if the new one has expired.
            let is_needed = storage.unexpired("_new").unwrap_or_else(|| "true".to_owned());
            join.extend(
                &mut statement,
                &state.client,
                storage,
                &format!("_is_required AND {is_needed}"),
            );
        }
        let mut request = statement.into_request(&state.client, &storage.table);
        let is_movable = storage.is_movable();
        if is_movable {
            request = request.exclusive(&storage.uuid);
        }

        let out = &mut request.body;
        let mut adds_rows = false;
        for (key, change) in changes {
            if is_movable && matches!(change, Change::Delete) {
                continue;
            }
            adds_rows |= !matches!(change, Change::Partial(..));
            out.push(matches!(change, Change::Delete).into());
            match change {
                Change::Delete => encode_tombstone(place, storage, key, out)?,
                Change::Complete(row) | Change::Partial(row, _) => {
                    encode_row(place, &storage.fields, &mut Cells::new(row), out)?;
                }
            }
            if let Some(join) = &join {
                join.encode(place, change, out)?;
            }
        }

        let fields = storage.position_fields();
        for position in vacated {
            encode_tombstone_at(storage, &fields, position, out);
            if let Some(join) = &join {
                join.encode(place, &Change::Delete, out)?;
            }
        }

        Ok(Self {
            place,
            storage,
            request,
            adds_rows,
        })
    }

    /// Lets a later task end this insert, if the rows' numbers alone cannot undo it. See [`Request::exclusive`].
    pub(crate) fn undoable(mut self) -> Self {
        if self.storage.is_movable() {
            self.request = self.request.exclusive(&self.storage.uuid);
        }
        self
    }

    /// Appends the next row of `cells`.
    pub(crate) fn push_row(&mut self, cells: &mut Cells<'_>, state: &mut State) -> Result<(), TableFault> {
        let out = &mut self.request.body;
        out.push(0);
        encode_row(self.place, &self.storage.fields, cells, out)?;
        if self.storage.key.is_empty() {
            out.extend(state.next_version().to_le_bytes());
        }
        Ok(())
    }

    /// Appends the tombstone of a stored `row`, which is in RowBinary.
    pub(crate) fn push_keyless_tombstone(&mut self, number: u64, row: &[u8]) {
        let out = &mut self.request.body;
        encode_tombstone_at(self.storage, &Vec::from_iter(&self.storage.fields), row, out);
        out.extend(number.to_le_bytes());
    }

    pub(super) fn row_bytes(&self) -> usize {
        self.request.row_bytes()
    }

    /// Returns the request to send, unless the insert is empty.
    pub(super) fn finish(mut self, state: &mut State) -> Option<Request> {
        if self.row_bytes() == 0 {
            return None;
        }

        let may_become_empty = self.storage.layout.expiry.is_some() || state.is_cleaning(self.storage);
        if self.adds_rows && !self.storage.has_rows && !may_become_empty {
            state.update(self.place.mark(), |storage| storage.has_rows = true);
            // A small table may never be merged. If only some tables of a query have statistics, 26.7 orders their joins
            // as cross joins.
            self.request = self.request.with_statistics();
        }
        Some(self.request)
    }
}

/// Returns the insert that adds the `deleted` rows to the table's history. `numbers` has each keyless row's `_row`.
pub(crate) fn history_insert(
    state: &mut State,
    place: &Place,
    storage: &Storage,
    deleted: &[Change],
    numbers: &[u64],
) -> Result<Request, TableFault> {
    let mut statement = Statement::new(state, place, storage);
    let join = Join::plan(place, storage, deleted)?;
    if let Some(join) = &join {
        join.extend(&mut statement, &state.client, storage, "false");

        // Only a row that no earlier change has touched takes even its key from the stored row. If that row is from an
        // interrupted attempt, the attempt has recorded this delete, and then inserted the key again.
        let mut kept = join.kept.iter();
        if let Some(at) = kept.find(|at| storage.key.contains(&storage.fields[**at].id)) {
            let is_current = state.is_not_abandoned("_old._version");
            statement
                .conditions
                .push(format!("(NOT _keeps_{at} OR {is_current})"));
        }
    }
    let values = statement.outputs.drain(..).take(storage.fields.len());
    let values: Vec<_> = values.map(|(_, value)| value).collect();
    statement.outputs = history::outputs(storage, values, "_new");
    let mut request = statement.into_request(&state.client, &history::table_name(storage));

    let out = &mut request.body;
    for (index, change) in deleted.iter().enumerate() {
        let (Change::Complete(row) | Change::Partial(row, _)) = change else {
            continue;
        };
        out.push(0);
        encode_row(place, &storage.fields, &mut Cells::new(row), out)?;
        if let Some(number) = numbers.get(index) {
            out.extend(number.to_le_bytes());
        }
        if let Some(join) = &join {
            join.encode(place, change, out)?;
        }
    }
    Ok(request)
}

impl Statement {
    fn new(state: &mut State, place: &Place, storage: &Storage) -> Self {
        let mut inputs = vec!["_deleted UInt8".to_owned()];
        inputs.extend(storage.fields.iter().map(Field::declaration));
        let mut names: Vec<_> = storage.fields.iter().map(Field::quoted).collect();
        names.push("_deleted".to_owned());
        if storage.key.is_empty() {
            inputs.push("_row UInt64".to_owned());
            names.push("_row".to_owned());
        }

        let mut outputs: Vec<_> = names
            .iter()
            .map(|name| (name.clone(), format!("_new.{name}")))
            .collect();
        let mut version = state.next_version().to_string();
        if storage.is_movable() && !storage.key.is_empty() {
            // Give tombstones the lower version, because a row with unchanged values may keep the position that it seems
            // to vacate.
            version = format!("{} - _new._deleted", state.next_version());
        }
        outputs.push(("_version".to_owned(), version));

        let mut conditions = vec![state.guard()];
        // Fail the insert if a storage that had rows is now empty. Otherwise the insert would hide a user's truncation
        // from the next inspection.
        if state
            .committed_storage(place.mark())
            .is_some_and(|committed| committed.has_rows)
        {
            let is_empty = format!("(SELECT count() FROM {}) = 0", state.client.table(&storage.table));
            conditions.push(guard(&is_empty, EMPTIED));
        }

        Self {
            inputs,
            outputs,
            join: String::new(),
            conditions,
        }
    }

    fn into_request(self, client: &Client, table: &str) -> Request {
        let (names, values): (Vec<_>, Vec<_>) = self.outputs.into_iter().unzip();
        Request::with_rows(&format!(
            "INSERT INTO {} ({}) SELECT {} FROM input({}) AS _new {} WHERE {}",
            client.table(table),
            list(names),
            list(values),
            literal(&list(self.inputs)),
            self.join,
            self.conditions.join(" AND ")
        ))
    }
}

impl<'a> Join<'a> {
    /// Returns `None` if no change is partial.
    fn plan<'c>(
        place: &Place,
        storage: &'a Storage,
        changes: impl IntoIterator<Item = &'c Change>,
    ) -> Result<Option<Self>, TableFault> {
        let mut join = Self {
            key: storage.fields_of(&storage.key),
            origins: Vec::new(),
            kept: BTreeSet::new(),
        };
        for change in changes {
            if let Change::Partial(row, origin) = change {
                encode_row(
                    place,
                    join.key.iter().copied(),
                    &mut Cells::new(&origin.key),
                    &mut join.origins,
                )?;
                let unchanged = Cells::new(row)
                    .enumerate()
                    .filter(|(_, cell)| *cell == Cell::Unchanged);
                join.kept.extend(unchanged.map(|(at, _)| at));
            }
        }

        Ok((!join.origins.is_empty()).then_some(join))
    }

    /// `is_required` is the condition under which a missing origin fails the statement.
    fn extend(&self, statement: &mut Statement, client: &Client, storage: &Storage, is_required: &str) {
        statement
            .inputs
            .push("_is_partial UInt8, _is_required UInt8".to_owned());
        let mut equalities = Vec::new();
        for (index, field) in self.key.iter().enumerate() {
            statement
                .inputs
                .push(format!("_origin_{index} {}", field.data_type));
            equalities.push(format!("_new._origin_{index} = _old.{}", field.quoted()));
        }

        for at in &self.kept {
            statement.inputs.push(format!("_keeps_{at} UInt8"));
            let (name, value) = &mut statement.outputs[*at];
            *value = format!("if(_keeps_{at}, _old.{name}, {value})");
        }

        statement.join = format!(
            "LEFT JOIN (SELECT * FROM {} AND {}) AS _old ON {}",
            storage.current_rows(client),
            key_condition(storage, &self.origins),
            equalities.join(" AND ")
        );

        let reason = storage.layout.expiry.map_or(MISSING_ROW, |_| EXPIRED_ROW);
        // `_old._version` is 0 if no stored row matches. Combine the guard and the filter in one condition, so that the
        // server cannot filter before it evaluates the guard.
        statement.conditions.push(format!(
            "({}) = (NOT _is_partial OR _old._version != 0)",
            guard(&format!("{is_required} AND _old._version = 0"), reason)
        ));
    }

    /// Appends the input columns that [`Self::extend`] has added.
    fn encode(&self, place: &Place, change: &Change, out: &mut Vec<u8>) -> Result<(), TableFault> {
        let fields = self.key.iter().copied();
        let Change::Partial(row, origin) = change else {
            out.extend([0, 0]);
            fields.for_each(|field| field.data_type.encode_placeholder(out));
            out.resize(out.len() + self.kept.len(), 0);
            return Ok(());
        };
        out.extend([1, origin.is_required.into()]);
        encode_row(place, fields, &mut Cells::new(&origin.key), out)?;
        let kept = Cells::new(row)
            .enumerate()
            .filter(|(at, _)| self.kept.contains(at));
        out.extend(kept.map(|(_, cell)| u8::from(cell == Cell::Unchanged)));
        Ok(())
    }
}

/// Appends the next cell for each of `fields`, in RowBinary.
pub(crate) fn encode_row<'a>(
    place: &Place,
    fields: impl IntoIterator<Item = &'a Field> + Clone,
    cells: &mut Cells<'_>,
    out: &mut Vec<u8>,
) -> Result<(), TableFault> {
    let row = cells.rest();
    for (field, cell) in fields.clone().into_iter().zip(cells) {
        if cell == Cell::Unchanged {
            field.data_type.encode_placeholder(out);
        } else if field.data_type.encode(cell.value(), out).is_none() {
            let row = place.describe_cells(fields.into_iter().map(|field| field.id), row);
            return Err(unfit(place, field, cell, row));
        }
    }
    Ok(())
}

fn encode_tombstone(
    place: &Place,
    storage: &Storage,
    key: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), TableFault> {
    for field in &storage.fields {
        let Some((_, cell)) = storage
            .key
            .iter()
            .zip(Cells::new(key))
            .find(|(id, _)| **id == field.id)
        else {
            field.data_type.encode_placeholder(out);
            continue;
        };
        field
            .data_type
            .encode(cell.value(), out)
            .ok_or_else(|| unfit(place, field, cell, None))?;
    }
    Ok(())
}

/// Appends a tombstone with the position of `row`, which has `fields` in RowBinary. It keeps none of the other values.
fn encode_tombstone_at(storage: &Storage, fields: &[&Field], mut row: &[u8], out: &mut Vec<u8>) {
    let position = storage.position();
    let mut values = Vec::new();
    for field in fields {
        let start = row;
        field.data_type.split(&mut row);
        if position.contains(&field.id) {
            values.push((field.id, &start[..start.len() - row.len()]));
        }
    }

    out.push(1);
    for field in &storage.fields {
        match values.iter().find(|(id, _)| *id == field.id) {
            Some((_, value)) => out.extend_from_slice(value),
            None => field.data_type.encode_placeholder(out),
        }
    }
}

#[cold]
fn unfit(place: &Place, field: &Field, cell: Cell<'_>, row: Option<String>) -> TableFault {
    let name = &field.alias;
    if cell == Cell::Null {
        // Report a NULL as a divergence, because a change can be older than the definition that made its column NOT
        // NULL.
        return diverged(
            place,
            &format!("its column \"{name}\" has a NULL, but is not nullable"),
        );
    }
    let row = row.unwrap_or_else(|| "a row".to_owned());
    let reason = format!(
        "its column \"{name}\" has a value that is no {} in {row}",
        field.data_type.scalar
    );
    place.fault(
        FaultKind::Rejected,
        Problem::new(reason, "correct the value, or cast the column to `text`"),
    )
}

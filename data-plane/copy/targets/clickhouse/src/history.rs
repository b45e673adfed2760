//! Keeps a table's deleted rows in a *history table*, which no reload replaces and the sink never drops.
//!
//! Rows are added before their tombstones, and identified by a hash, so that a replay neither loses nor repeats one.

pub(crate) mod hiding;
pub(crate) mod reloads;
pub(crate) mod views;

use std::collections::BTreeSet;
use std::ops::Range;

use towpath_copy::sink::Place;

use crate::catalog::Columns;
use crate::client::{Client, Request};
use crate::errors::{ForTable, Result};
use crate::sql::list;
use crate::state::State;
use crate::storage::Storage;
use crate::storage::history::{STATUS, identity, is_kept, outputs, prepare_sql, stored_values, table_name};
use crate::writer::Writer;
use crate::writer::inserts::{Change, history_insert};

/// Adds rows to history tables, and first gives each table the columns that it needs.
#[derive(Default)]
pub(crate) struct Histories {
    /// The statements that have prepared history tables since the last inspection.
    prepared: BTreeSet<String>,
}

impl Histories {
    /// Prepares each table again before its next insert, because a user may have changed it.
    pub(crate) fn forget_preparations(&mut self) {
        self.prepared.clear();
    }

    /// Adds rows that are about to be deleted to the history. `numbers` has each keyless row's `_row`.
    pub(crate) async fn keep_rows(
        &mut self,
        state: &mut State,
        place: &Place,
        storage: &Storage,
        deleted: &[Change],
        numbers: &[u64],
    ) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        let request = |state: &mut State| Ok(history_insert(state, place, storage, deleted, numbers)?);
        self.insert_history(state, place, storage, request).await
    }

    /// Adds the stored rows that match `condition` to the history.
    pub(crate) async fn keep_rows_where(
        &mut self,
        writer: &mut Writer,
        place: &Place,
        condition: &str,
    ) -> Result<()> {
        self.keep_rows_without(writer, place, condition, &BTreeSet::new())
            .await
    }

    async fn keep_rows_without(
        &mut self,
        writer: &mut Writer,
        place: &Place,
        condition: &str,
        omitted: &BTreeSet<String>,
    ) -> Result<()> {
        let storage = writer.state.require_storage(place)?;
        writer.flush().await?;

        let outputs = outputs(&storage, stored_values(&storage, omitted), "_towpath");
        let (names, values): (Vec<_>, Vec<_>) = outputs.into_iter().unzip();
        let statement = format!(
            "INSERT INTO {} ({}) SELECT {} FROM {} AND {condition} AND {}",
            writer.client.table(&table_name(&storage)),
            list(names),
            list(values),
            storage.visible_rows(&writer.client),
            writer.state.guard()
        );
        self.insert_history(&mut writer.state, place, &storage, |_| {
            Ok(statement.clone().into())
        })
        .await
    }

    /// Adds the rows of a table that is about to be dropped to the history, which outlasts it.
    pub(crate) async fn keep_dropped_rows(&mut self, writer: &mut Writer, place: &Place) -> Result<()> {
        if let Some(storage) = writer.state.storage(place.mark())
            && can_keep(&writer.client, place, storage).await?
        {
            self.keep_rows_where(writer, place, "true").await?;
        }
        Ok(())
    }

    /// Sends `request`, and repeats it once if the user has dropped the history table since it was prepared.
    async fn insert_history(
        &mut self,
        state: &mut State,
        place: &Place,
        storage: &Storage,
        request: impl Fn(&mut State) -> Result<Request>,
    ) -> Result<()> {
        self.prepare_history(state, place, storage).await?;
        let first = request(state)?;
        match state.client.execute(first).await {
            Err(error) if error.is_any(&["UNKNOWN_TABLE"]) => self.prepared.clear(),
            outcome => return outcome.for_table(place),
        }

        self.prepare_history(state, place, storage).await?;
        let second = request(state)?;
        state.client.execute(second).await.for_table(place)
    }

    async fn prepare_history(&mut self, state: &mut State, place: &Place, storage: &Storage) -> Result<()> {
        if !storage.layout.has_history {
            state.update(place.mark(), |storage| storage.layout.has_history = true);
        }
        for statement in prepare_sql(&state.client, storage) {
            if !self.prepared.contains(&statement) {
                state.client.execute(statement.clone()).await.for_table(place)?;
                self.prepared.insert(statement);
            }
        }
        Ok(())
    }
}

/// Takes back the keyless rows that an abandoned transaction has added and then truncated, because its replay records
/// them under other numbers. `ranges` has their numbers.
pub(crate) async fn undo_kept_appends(state: &State, storage: &Storage, ranges: &[Range<u64>]) -> Result<()> {
    let is_appended = |range: &Range<u64>| format!("(_row >= {} AND _row < {})", range.start, range.end);
    let table = state.client.table(&table_name(storage));
    let statement = format!(
        "INSERT INTO {table} (_id, {STATUS}) SELECT _id, 'undone' FROM {table} \
         WHERE _id IN (SELECT {} FROM {} AS _towpath WHERE {}) AND {}",
        identity(storage, &stored_values(storage, &BTreeSet::new()), "_towpath"),
        state.client.table(&storage.table),
        Vec::from_iter(ranges.iter().map(is_appended)).join(" OR "),
        state.guard()
    );
    // The server refuses if the table has no history.
    state.client.attempt(statement).await?;
    Ok(())
}

/// Whether the table has a history, and is intact. A damaged table must not block its own reload or removal.
async fn can_keep(client: &Client, place: &Place, storage: &Storage) -> Result<bool> {
    if !is_kept(place) {
        return Ok(false);
    }
    let columns = Columns::read(client, &client.storage_database).await?;
    let mut fields = storage.fields.iter();
    Ok(fields.all(|field| columns.type_of(&storage.table, &field.name).is_some()))
}

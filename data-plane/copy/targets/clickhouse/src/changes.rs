//! Turns changes into inserts. All changes of a table in one `Write` become one insert, so that readers see
//! them together.

pub(crate) mod bounds;
pub(crate) mod positions;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::sink::{Mark, Place, RowSet, TableFault};

use self::positions::{find_vacated, tombstones_sql};
use crate::client::{Client, Request};
use crate::errors::{ForTable, MISSING_ROW, Result, diverged};
use crate::history::{Histories, undo_kept_appends};
use crate::lookup::find_keyless_rows;
use crate::state::State;
use crate::storage::{Storage, history};
use crate::tables::Tables;
use crate::tables::widening::make_room;
use crate::writer::Writer;
use crate::writer::inserts::{Change, Insert, Origin, encode_row};

pub(crate) async fn write(
    writer: &mut Writer,
    histories: &mut Histories,
    tables: &mut Tables,
    sets: &[RowSet],
) -> Result<()> {
    let mut by_table = BTreeMap::<Mark, Vec<&RowSet>>::new();
    for set in sets {
        let earlier = by_table.entry(set.place.mark()).or_default();
        if set.truncates {
            let earlier = std::mem::take(earlier);
            if history::is_kept(&set.place) {
                write_tables(
                    writer,
                    histories,
                    Vec::from_iter((!earlier.is_empty()).then_some(earlier)),
                )
                .await?;
                histories.keep_rows_where(writer, &set.place, "true").await?;
            }
            tables.create(&mut writer.state, &set.place).await?;
        }

        let mut rows: Vec<_> = set.inserts.iter().chain(&set.updates).collect();
        rows.extend(set.moves.iter().map(|moved| &moved.row));
        make_room(writer, &set.place, &rows).await?;
        earlier.push(set);
    }
    write_tables(writer, histories, by_table.into_values().collect()).await
}

async fn write_tables(
    writer: &mut Writer,
    histories: &mut Histories,
    tables: Vec<Vec<&RowSet>>,
) -> Result<()> {
    // Write the tables that need a mark last, so that a fault in another table does not force them to reload.
    let (mut repeatable, others): (Vec<_>, Vec<_>) = tables.into_iter().partition(|sets| {
        sets.iter()
            .all(|set| !set.place.definition.key.is_empty() && set.moves.is_empty())
    });
    // Tables with a TTL come first, because an update of an expired row fails, and a table with partitions can still
    // need a mark.
    repeatable.sort_by_key(|sets| {
        let storage = writer.state.storage(sets[0].place.mark());
        storage.is_none_or(|storage| storage.layout.expiry.is_none())
    });
    for sets in repeatable {
        write_keyed(writer, histories, &sets).await?;
    }

    // Added rows can be undone, because their numbers are known.
    let is_append = |set: &&RowSet| set.place.definition.key.is_empty() && set.deletes.is_empty();
    let (appends, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|sets| sets.iter().all(is_append));
    let places: Vec<_> = appends.iter().map(|sets| &sets[0].place).collect();
    let rows: usize = appends.iter().flatten().map(|set| set.inserts.len()).sum();
    // Each row takes a version as its number, and each insert takes one more.
    writer.mark_appends(places, (rows + appends.len()) as u64).await?;
    for sets in appends {
        write_keyless(writer, histories, &sets).await?;
    }

    let places: Vec<_> = others.iter().map(|sets| &sets[0].place).collect();
    writer.mark(places).await?;
    for sets in others {
        if sets[0].place.definition.key.is_empty() {
            write_keyless(writer, histories, &sets).await?;
        } else {
            write_keyed(writer, histories, &sets).await?;
        }
    }
    Ok(())
}

/// Deletes the keyless rows that an abandoned transaction may have added, and clears their tables' marks.
pub(crate) async fn undo_appends(state: &mut State) -> Result<()> {
    for (mark, ranges) in state.take_appends() {
        let Some(storage) = state.storage(mark).cloned() else {
            continue;
        };
        undo_kept_appends(state, &storage, &ranges).await?;
        let rows = appended_rows(&state.client, &storage, &ranges);
        let statement = tombstones_sql(state, &storage, &rows);
        // End the abandoned insert first, because a row with a layout can be deleted only after it has arrived.
        let request = Request::from(statement).exclusive(&storage.uuid);

        // If the server refuses, the mark stays, and the table is reloaded.
        if state.client.attempt(request).await?.is_none() {
            state.unmark(mark);
        }
    }
    Ok(())
}

async fn write_keyed(writer: &mut Writer, histories: &mut Histories, sets: &[&RowSet]) -> Result<()> {
    let place = &sets[0].place;
    let storage = writer.state.require_storage(place)?;
    let mut net = NetChanges::new(place, &storage);
    for set in sets {
        net.add(set)?;
    }

    histories
        .keep_rows(
            &mut writer.state,
            place,
            &storage,
            &net.deleted.unwrap_or_default(),
            &[],
        )
        .await?;
    let vacated = find_vacated(writer, place, &storage, &net.by_key).await?;
    let insert = Insert::from_changes(&mut writer.state, place, &storage, &net.by_key, &vacated)?;
    writer.start(insert).await
}

/// Reports a missing row as a fault. If another table is marked, defers the report to the next inspection, because
/// a fault now would also reload that table.
fn report_missing_row(state: &mut State, place: &Place) -> Result<()> {
    if state.marks().all(|mark| mark == place.mark()) {
        return Err(diverged(place, MISSING_ROW).into());
    }
    state.update(place.mark(), |storage| storage.lacks_rows = true);
    Ok(())
}

async fn write_keyless(writer: &mut Writer, histories: &mut Histories, sets: &[&RowSet]) -> Result<()> {
    let place = &sets[0].place;
    let storage = writer.state.require_storage(place)?;

    let mut deleted = HashMap::<&Bytes, u64>::default();
    for deletion in sets.iter().flat_map(|set| &set.deletes) {
        *deleted.entry(&deletion.key).or_default() += deletion.count;
    }

    let mut insert = Insert::new(&mut writer.state, place, &storage).undoable();
    // The deleted rows, starting with those that these sets also insert.
    let mut lost = Vec::new();
    for row in sets.iter().flat_map(|set| &set.inserts) {
        match deleted.get_mut(row) {
            Some(count @ 1..) => {
                *count -= 1;
                lost.push((writer.state.next_version(), row));
            }
            _ => insert.push_row(&mut Cells::new(row), &mut writer.state)?,
        }
    }

    let mut wanted = HashMap::default();
    let mut originals = HashMap::default();
    for (row, count) in deleted {
        let mut encoded = Vec::new();
        encode_row(place, &storage.fields, &mut Cells::new(row), &mut encoded)?;
        if history::is_kept(place) {
            originals.insert(encoded.clone(), row);
        }
        *wanted.entry(encoded).or_default() += count;
    }
    let found = find_keyless_rows(&writer.client, &storage, &mut wanted)
        .await
        .for_table(place)?;

    // Record a stored row under its own number, so that the reload after a crash does not record it again.
    if history::is_kept(place) {
        lost.extend(found.iter().map(|(number, row)| (*number, originals[&**row])));
        let (numbers, rows): (Vec<_>, Vec<_>) = lost
            .into_iter()
            .map(|(number, row)| (number, Change::Complete(row.clone())))
            .unzip();
        histories
            .keep_rows(&mut writer.state, place, &storage, &rows, &numbers)
            .await?;
    }

    // With a TTL, a missing row may have expired.
    if storage.layout.expiry.is_none() && wanted.values().any(|count| *count > 0) {
        return report_missing_row(&mut writer.state, place);
    }

    for (number, row) in found {
        insert.push_keyless_tombstone(number, &row);
    }
    writer.start(insert).await
}

/// Returns the text after `FROM` that selects the positions of the keyless rows whose numbers are in `ranges`. Without a
/// layout, it includes the rows that have yet to arrive.
fn appended_rows(client: &Client, storage: &Storage, ranges: &[Range<u64>]) -> String {
    let numbers = |range: &Range<u64>| {
        let count = range.end - range.start;
        format!("SELECT number AS _row FROM numbers({}, {count})", range.start)
    };
    let numbers = Vec::from_iter(ranges.iter().map(numbers)).join(" UNION ALL ");
    if storage.is_movable() {
        format!("{} WHERE _row IN ({numbers})", client.table(&storage.table))
    } else {
        format!("({numbers})")
    }
}

/// Combines a table's row sets into one change for each key, because the rows of an insert share a version.
struct NetChanges {
    /// The positions of the key's cells in a row.
    key: Vec<usize>,
    by_key: HashMap<Bytes, Change>,
    /// Each row that the sets delete, if the table keeps its history.
    deleted: Option<Vec<Change>>,
    /// A row whose cells are all unchanged.
    unchanged: Bytes,
    /// Whether a stored row may have expired, so that its absence does not prove that a later change deletes it.
    has_expiry: bool,
}

impl NetChanges {
    fn new(place: &Place, storage: &Storage) -> Self {
        let position = |id: &u32| storage.fields.iter().position(|field| field.id == *id);
        Self {
            key: storage.key.iter().filter_map(position).collect(),
            by_key: HashMap::default(),
            deleted: history::is_kept(place).then(Vec::new),
            unchanged: cells::encode(storage.fields.iter().map(|_| Cell::Unchanged)),
            has_expiry: storage.layout.expiry.is_some(),
        }
    }

    fn add(&mut self, set: &RowSet) -> Result<(), TableFault> {
        self.by_key
            .reserve(set.deletes.len() + set.updates.len() + set.inserts.len());

        // A tolerant set also deletes the keys that it only overwrites, which are no history.
        let inserts = set
            .inserts
            .iter()
            .filter(|_| set.is_tolerant && self.deleted.is_some());
        let overwritten: HashSet<_> = inserts.map(|row| self.key_of(row)).collect();
        for key in set
            .deletes
            .iter()
            .map(|deletion| &deletion.key)
            .chain(&set.transients)
            .filter(|key| !overwritten.contains(*key))
        {
            self.delete(key);
        }

        for row in set.updates.iter().chain(&set.inserts) {
            let key = self.key_of(row);
            let mut change = self.resolve(row, &key);
            if let Change::Partial(_, origin) = &mut change {
                origin.is_required |= self.has_expiry && !set.is_tolerant;
            }
            self.by_key.insert(key, change);
        }

        for moved in &set.moves {
            let mut change = self.resolve(&moved.row, &moved.key);
            match &mut change {
                Change::Delete if !set.is_tolerant => return Err(diverged(&set.place, MISSING_ROW)),
                Change::Partial(_, origin) => origin.is_required = !set.is_tolerant,
                Change::Delete | Change::Complete(_) => {}
            }
            self.delete(&moved.key);
            self.by_key.insert(self.key_of(&moved.row), change);
        }
        Ok(())
    }

    fn delete(&mut self, key: &Bytes) {
        let last = self.deleted.is_some().then(|| self.resolve(&self.unchanged, key));
        if let Some(deleted) = &mut self.deleted {
            deleted.extend(last.filter(|last| !matches!(last, Change::Delete)));
        }
        self.by_key.insert(key.clone(), Change::Delete);
    }

    /// Fills the unchanged cells of `row` from an earlier change of `old_key`. If there is none, the server fills them
    /// from the stored row.
    fn resolve(&self, row: &Bytes, old_key: &Bytes) -> Change {
        if Cells::new(row).all(|cell| cell != Cell::Unchanged) {
            return Change::Complete(row.clone());
        }
        let filled = |earlier: &Bytes| {
            let pairs = Cells::new(row).zip(Cells::new(earlier));
            cells::encode(pairs.map(|(new, old)| if new == Cell::Unchanged { old } else { new }))
        };
        match self.by_key.get(old_key) {
            Some(Change::Delete) => Change::Delete,
            Some(Change::Complete(earlier)) => Change::Complete(filled(earlier)),
            Some(Change::Partial(earlier, origin)) => Change::Partial(filled(earlier), origin.clone()),
            None => {
                let origin = Origin {
                    key: old_key.clone(),
                    is_required: false,
                };
                Change::Partial(row.clone(), Box::new(origin))
            }
        }
    }

    fn key_of(&self, row: &[u8]) -> Bytes {
        cells::encode(self.key.iter().filter_map(|at| Cells::new(row).nth(*at)))
    }
}

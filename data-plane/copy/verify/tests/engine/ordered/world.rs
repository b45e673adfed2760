//! A source database, its stream and a target that lags behind it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Change, Column, Commit, Name, Operation, Reaction, Reference, Start, Table, Transaction, Type,
    TypeKind,
};
use towpath_copy::record::{self, Cursor};
use towpath_copy::verify::{SinkState, SinkTable, TargetTable};

/// The IDs of the tables, which are also their indexes.
pub(super) const KEYED: usize = 0;
pub(super) const KEYLESS: usize = 1;
/// Rows with this ID or a higher one are never written.
pub(super) const FIRST_IDLE: u8 = 20;

/// An ID, a count and a body. An update omits an unchanged body, like a TOASTed value. A body of 0 is null.
pub(super) type Row = [u8; 3];
pub(super) type Tables = [Vec<Row>; 2];
/// A table, and the row before and after.
type Write = (usize, Option<Row>, Option<Row>);

/// The source's engine. With any but the first, it logs whole rows, and the target has no snapshots.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Engine {
    Native,
    /// The keyed table's body and the keyless table's ID refer to the keyed table.
    Cascading,
    /// A scan of the keyed table sees later transactions.
    WithoutSnapshots,
    /// The keyed table has a row condition, and its changes are upserts and deletes by key.
    Filtered,
}

/// For each table, the column that refers to the keyed table.
const REFERRING: [usize; 2] = [2, 0];

pub(super) struct World {
    pub(super) engine: Engine,
    random: StdRng,
    pub(super) source: Tables,
    /// Transactions. The ID and the position of each is its index plus 1.
    pub(super) log: Vec<Vec<Write>>,
    pub(super) topic: Vec<Bytes>,
    sent: usize,
    cursor: Cursor,
    /// The commits that the sink has yet to apply, as their next offset, cursor and position.
    backlog: VecDeque<(usize, Cursor, usize)>,
    pub(super) target: Tables,
    pub(super) sink: SinkState,
    pub(super) target_catalog: BTreeMap<u64, TargetTable>,
    /// The number of later scans of the source's keyed table that find it rewritten, and so empty.
    pub(super) rewrites: u32,
    /// The number of later reads of the topic whose first records have expired.
    pub(super) lossy_reads: u32,
    /// For each later snapshot of the target, whether the keyed table is held, and so lacks rows.
    pub(super) holds: VecDeque<bool>,
    pub(super) has_failing_reloads: bool,
    /// Whether both connectors stand still while the source has an open snapshot.
    pub(super) stalls_during_snapshot: bool,
    pub(super) has_source_snapshot: bool,
    /// Whether the source's first scan waits until the target's first table has been read.
    pub(super) is_source_late: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let keyed = (0..200).map(|id| [id, 1, id]);
        let source = [keyed.collect(), (0..90).map(|id| [id / 3, 1, 0]).collect()];
        let tables = (0..2).map(|id| {
            (
                id,
                SinkTable {
                    definition: definition(id),
                    is_loading: false,
                    problem: None,
                },
            )
        });
        let mut world = Self {
            engine: Engine::Native,
            random: StdRng::seed_from_u64(seed),
            target: source.clone(),
            source,
            log: Vec::new(),
            topic: Vec::new(),
            sent: 0,
            cursor: Cursor::default(),
            backlog: VecDeque::new(),
            sink: SinkState {
                tables: tables.collect(),
                ..SinkState::default()
            },
            target_catalog: (0..2).map(|id| (id, TargetTable::default())).collect(),
            rewrites: 0,
            lossy_reads: 0,
            holds: VecDeque::new(),
            has_failing_reloads: false,
            stalls_during_snapshot: false,
            has_source_snapshot: false,
            is_source_late: false,
        };
        world.restart_source();
        world.catch_up();
        world
    }

    pub(super) fn with_engine(mut self, engine: Engine) -> Self {
        (self.engine, self.sink.engine) = (engine, format!("{engine:?}"));
        for (table, on_update) in [(KEYED, Reaction::SetNull), (KEYLESS, Reaction::Cascade)] {
            let reference = Reference {
                columns: vec![REFERRING[table].try_into().unwrap()],
                parent: Some(KEYED as u64),
                parent_columns: vec![0],
                on_delete: Reaction::Cascade.into(),
                on_update: on_update.into(),
                ..Reference::default()
            };
            self.sink_table(table)
                .definition
                .references
                .extend((engine == Engine::Cascading).then_some(reference));
        }
        self
    }

    /// Writes a few transactions, and lets both connectors fall further behind.
    pub(super) fn step(&mut self) {
        for _ in 0..self.random.random_range(0..4) {
            let writes = (0..self.random.random_range(1..5))
                .map(|_| self.write())
                .collect();
            self.log.push(writes);
        }
        if self.random.random_ratio(1, 8) {
            self.restart_source();
        }
        let (to_topic, to_target) = (self.random.random_range(0..4), self.random.random_range(0..4));
        self.copy(to_topic, to_target);
    }

    pub(super) fn catch_up(&mut self) {
        self.copy(usize::MAX, usize::MAX);
    }

    pub(super) fn sink_table(&mut self, table: usize) -> &mut SinkTable {
        self.sink.tables.get_mut(&(table as u64)).unwrap()
    }

    fn write(&mut self) -> Write {
        let table = self.random.random_range(0..2);
        let [id, other_id] = [(); 2].map(|()| self.random.random_range(0..FIRST_IDLE));
        let values = if table == KEYED { FIRST_IDLE } else { 2 };
        let [count, body] = [(); 2].map(|()| self.random.random_range(0..values));
        let find = |id| self.source[table].iter().copied().find(|row| row[0] == id);
        let old = find(id).filter(|_| table == KEYED || self.random.random_ratio(3, 4));
        let new = match (old, self.random.random_range(0..6)) {
            (Some(_), 0 | 1) => None,
            (Some(old), 2..5) if find(other_id).is_none() => Some([other_id, count, old[2]]),
            (Some(old), 2..5) => Some([id, count, old[2]]),
            _ => Some([id, count, body]),
        };
        self.engine.apply(&mut self.source, (table, old, new));
        (table, old, new)
    }

    /// Starts a run that repeats the last transactions.
    fn restart_source(&mut self) {
        self.sent = self.sent.saturating_sub(2);
        (self.cursor.run, self.cursor.sequence) = (self.cursor.run + 1, 0);
        self.send(
            Kind::Start(Start {
                position: self.sent as u64,
                ..Start::default()
            }),
            true,
        );
    }

    fn copy(&mut self, to_topic: usize, to_target: usize) {
        if self.stalls_during_snapshot && self.has_source_snapshot {
            return;
        }
        for _ in 0..to_topic.min(self.log.len() - self.sent) {
            let changes = Vec::from_iter(
                self.log[self.sent]
                    .iter()
                    .flat_map(|write| self.engine.log(*write)),
            );
            self.sent += 1;
            for (index, part) in changes.chunks(3).enumerate() {
                let (position, id, is_last) =
                    (self.sent as u64, self.sent as u64, index * 3 + 3 >= changes.len());
                self.send(
                    Kind::Transaction(Transaction {
                        position,
                        id,
                        changes: part.to_vec(),
                        ..Transaction::default()
                    }),
                    is_last,
                );
            }
        }
        for (offset, cursor, position) in self.backlog.drain(..to_target.min(self.backlog.len())) {
            for transaction in self.log[..position]
                .iter()
                .skip(self.sink.position.try_into().unwrap())
            {
                transaction
                    .iter()
                    .for_each(|write| self.engine.apply(&mut self.target, *write));
                self.sink.position += 1;
            }
            (self.sink.offset, self.sink.cursor) = (offset.try_into().unwrap(), cursor);
        }
    }

    fn send(&mut self, entry: Kind, commits: bool) {
        let position = self.sent as u64;
        let batch = Batch {
            layouts: (0..2).map(|id| definition(id).layout()).collect(),
            entries: vec![entry.into()],
            commit: commits.then_some(Commit {
                position,
                catalog_position: position,
                ..Commit::default()
            }),
            ..Batch::default()
        };
        for value in record::encode(self.cursor.run, self.cursor.sequence, &batch, 100) {
            self.topic.push(value);
            self.cursor.sequence += 1;
        }
        self.backlog
            .extend(commits.then_some((self.topic.len(), self.cursor, self.sent)));
    }
}

impl Engine {
    /// The parent's ID before and after, if the write cascades.
    fn cascade(self, (table, old, new): Write) -> Option<(u8, Option<u8>)> {
        let (old, new) = (old?[0], new.map(|row| row[0]));
        (self == Self::Cascading && table == KEYED && new != Some(old)).then_some((old, new))
    }

    fn apply(self, tables: &mut Tables, write: Write) {
        apply(tables, write);
        let Some((old, new)) = self.cascade(write) else {
            return;
        };
        for (table, column) in REFERRING.into_iter().enumerate() {
            let refers = |row: &&Row| row[column] == old && texts(**row)[column].is_some();
            while let Some(row @ [id, count, body]) = tables[table].iter().find(refers).copied() {
                let after = new.map(|new| [[id, count, 0], [new, count, body]][table]);
                self.apply(tables, (table, Some(row), after));
            }
        }
    }

    fn log(self, write: Write) -> Vec<Change> {
        if self == Self::Filtered && write.0 == KEYED {
            return by_key(write);
        }

        let cell = |id: u8| cells::encode([Cell::Value(id.to_string().as_bytes())]);
        let mut changes = vec![encode(write, self)];
        if let Some((old, new)) = self.cascade(write) {
            changes.extend((0..2).map(|layout| Change {
                operation: Operation::Cascade.into(),
                layout,
                old: Some(cell(old)),
                new: new.map(cell).unwrap_or_default(),
                ..Change::default()
            }));
        }
        changes
    }
}

/// The last column is generated from the count, so the stream lacks it.
pub(super) fn definition(id: u64) -> Table {
    let columns = [("id", ""), ("count", ""), ("body", ""), ("same", "count")];
    let columns = (0..).zip(columns).map(|(id, (name, expression))| Column {
        id,
        name: name.to_owned(),
        r#type: Some(Type {
            kind: TypeKind::Decimal.into(),
            ..Type::default()
        }),
        expression: expression.to_owned(),
        ..Column::default()
    });
    Table {
        id,
        name: Some(Name::new(
            "s",
            ["keyed", "keyless", "old"][usize::try_from(id).unwrap()],
        )),
        columns: columns.collect(),
        key: Vec::from_iter((id == KEYED as u64).then_some(0)),
        ..Table::default()
    }
}

pub(super) fn texts([id, count, body]: Row) -> [Option<Vec<u8>>; 4] {
    [Some(id), Some(count), (body > 0).then_some(body), Some(count)]
        .map(|value| Some(value?.to_string().into_bytes()))
}

pub(super) fn apply(tables: &mut Tables, (table, old, new): Write) {
    let rows = &mut tables[table];
    if let Some(old) = old {
        rows.swap_remove(rows.iter().position(|row| *row == old).unwrap());
    }
    rows.extend(new);
}

fn encode((table, old, new): Write, engine: Engine) -> Change {
    let keeps = |column: usize| table == KEYED && old.map(|row| row[column]) == new.map(|row| row[column]);
    let row = |row: Row, omitted: Option<Cell<'static>>| {
        let [id, count, body, _] = &texts(row);
        let [id, count, body] = [id, count, body].map(|text| Cell::from(text.as_deref()));
        cells::encode([id, count, omitted.unwrap_or(body)])
    };
    let operation = match (old, new) {
        (None, _) => Operation::Insert,
        (_, None) => Operation::Delete,
        _ => Operation::Update,
    };
    Change {
        operation: operation.into(),
        layout: table.try_into().unwrap(),
        old: old
            .filter(|_| !keeps(0))
            .map(|old| row(old, (table == KEYED).then_some(Cell::Null))),
        new: new
            .map(|new| {
                row(
                    new,
                    (keeps(2) && engine == Engine::Native).then_some(Cell::Unchanged),
                )
            })
            .unwrap_or_default(),
        ..Change::default()
    }
}

/// Logs a write of the keyed table as a filtered source without old rows does, after a change of an excluded row.
fn by_key(write @ (table, old, new): Write) -> Vec<Change> {
    let excluded = Some([u8::MAX, 1, 1]);
    let keeps_key = old.map(|row| row[0]) == new.map(|row| row[0]);
    let mut changes = vec![
        encode((table, excluded, None), Engine::Native),
        encode((table, excluded, excluded), Engine::Native),
    ];

    if keeps_key {
        changes.push(encode(write, Engine::Native));
    } else {
        changes.extend(old.map(|_| encode((table, old, None), Engine::Native)));
        changes.extend(new.map(|_| encode((table, new, new), Engine::Filtered)));
    }
    for change in &mut changes {
        change.may_lack_row = true;
    }
    changes
}

//! A source task that drives the real writer from the model database. Its snapshots come from the
//! database's present, however far behind its reading of the log is.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::{OffsetMap, Value};
use towpath_copy::messages::{Catalog, Problem, Prune, Start, Table};
use towpath_copy::source::{LoadId, Settings, Snapshot, Writer};

use super::database::{Database, Event, Row, encode};
use super::innodb::folding;

pub(crate) struct Source {
    pub(crate) writer: Writer,
    /// The position of the last record that carried an offset.
    pub(crate) offset: u64,
    /// How many events of the open transaction have been read.
    events_read: usize,
    surveyed_at: u64,
    has_polled: bool,
    /// The tables of each family that has been prepared.
    pub(crate) prepared: Vec<Vec<u64>>,
    /// Each load's unsent rows, once it has a snapshot. All that lack one get it in the same step, as a family must.
    loads: Vec<(LoadId, Option<Vec<Row>>)>,
}

impl Source {
    pub(crate) fn new(database: &Database, run: u64, start: Start, max_record_bytes: usize) -> Self {
        let settings = Settings {
            topic: super::TOPIC.into(),
            partition: Arc::default(),
            max_record_bytes,
            load_window_bytes: max_record_bytes / 2,
        };
        let mut source = Self {
            offset: start.position,
            surveyed_at: if database.logs_definitions {
                start.position
            } else {
                database.end()
            },
            writer: Writer::new(settings, run, start),
            events_read: 0,
            has_polled: false,
            prepared: Vec::new(),
            loads: Vec::new(),
        };
        source.writer.catalog(Catalog {
            is_complete: true,
            ..source.changes(database)
        });
        source
    }

    /// Reads up to `steps` events, and takes as many steps of each load.
    pub(crate) fn poll(&mut self, database: &Database, steps: usize) -> Vec<Bytes> {
        self.has_polled = true;
        if !self.writer.unknown_tables().is_empty() {
            self.survey(database);
        }
        for _ in 0..steps {
            if self.writer.position() == database.end() {
                break;
            }
            self.read_event(database);
        }
        for family in self.writer.wanted_families() {
            let ids = self.writer.prepare_family(&family);
            self.loads.extend(ids.into_iter().map(|id| (id, None)));
            self.prepared.push(family);
        }
        for _ in 1..steps {
            if self.loads.is_empty() || !self.writer.has_load_room() {
                break;
            }
            self.continue_loads(database);
        }
        let records = self.writer.take_records(Instant::now(), |commit| {
            self.offset = commit.position;
            OffsetMap::default()
        });
        let values = records.into_iter().map(|record| match record.record.value {
            Value::Bytes(value) => value,
            other => panic!("{other:?}"),
        });
        values.collect()
    }

    pub(crate) fn catch_up(&mut self, database: &Database) {
        while self.writer.position() < database.end() {
            self.read_event(database);
        }
    }

    /// Begins the prepared loads with the rows at `actual`, of which the writer learns only the bounds. Returns the
    /// families that it accepts.
    pub(crate) fn open_between(
        &mut self,
        database: &Database,
        earliest: u64,
        actual: u64,
        latest: u64,
    ) -> Vec<Vec<u64>> {
        assert!(!self.prepared.is_empty());
        self.catch_up(database);
        let mut families = std::mem::take(&mut self.prepared);
        families.retain(|family| {
            let loads = Vec::from_iter(
                self.loads
                    .iter_mut()
                    .filter(|(id, _)| family.contains(&id.table())),
            );
            let outcome = self.writer.resolve_overlap(loads[0].0, |transaction| {
                (earliest + 1..=latest).contains(&transaction.position)
            });
            for (id, unsent) in loads {
                if outcome.is_ok() {
                    *unsent = Some(database.at(actual).1[&id.table()].rows.clone());
                    self.writer.begin_load(*id, Snapshot::new(earliest, |_| true), 0);
                } else {
                    self.writer.abort_load(*id, None);
                }
            }
            outcome.is_ok()
        });
        families
    }

    /// Whether this task has sent a newer catalog than the one with which its successor has yet to begin.
    pub(crate) fn has_overtaken(&self, successor: &Self) -> bool {
        !successor.has_polled && self.surveyed_at > successor.surveyed_at
    }

    pub(crate) fn fail_load(&mut self, problem: Option<Problem>) {
        if let Some((id, _)) = self.loads.pop() {
            self.writer.abort_load(id, problem);
        }
    }

    fn read_event(&mut self, database: &Database) {
        let position = self.writer.position() + 1;
        if !self.writer.is_in_transaction() {
            self.writer.begin(position, position).unwrap();
            self.events_read = 0;
        }
        match database.at(position).0.get(self.events_read) {
            Some(Event::Change(layout, change)) => self.writer.change(layout, change.clone()).unwrap(),
            Some(Event::SchemaChange) if self.surveyed_at >= position => {}
            Some(Event::SchemaChange) => {
                self.surveyed_at = position;
                self.survey(database);
            }
            Some(&Event::Prune(table, value)) => self.writer.prune(Prune {
                table,
                position,
                predicate: value.to_string(),
            }),
            None => self.writer.commit(position, 1),
        }
        self.events_read += 1;
    }

    fn survey(&mut self, database: &Database) {
        if !database.logs_definitions {
            self.surveyed_at = database.end();
        }
        self.writer.catalog(self.changes(database));
    }

    fn changes(&self, database: &Database) -> Catalog {
        let tables = &database.at(self.surveyed_at).1;
        let copied = tables
            .values()
            .filter(|table| table.is_copied)
            .map(|table| &*table.definition);
        let known = self
            .writer
            .tables()
            .map(|table| table.id)
            .chain(self.writer.unknown_tables());
        let gone = known.filter(|id| tables.get(id).is_none_or(|table| !table.is_copied));
        let (released, dropped) = gone.partition(|id| tables.contains_key(id));
        Catalog {
            position: self.surveyed_at,
            tables: copied
                .filter(|table| self.writer.table(table.id) != Some(table))
                .map(Table::clone)
                .collect(),
            dropped,
            released,
            is_complete: false,
            foldings: database.folds.then(folding).into_iter().collect(),
        }
    }

    fn continue_loads(&mut self, database: &Database) {
        let writer = &mut self.writer;
        self.loads.retain_mut(|(id, unsent)| {
            let Some(sent) = writer.table(id.table()).filter(|_| writer.is_loading(*id)) else {
                return false;
            };
            if let Some(rows) = unsent {
                let chunk = rows.split_off(rows.len().saturating_sub(2));
                let encoded = Vec::from_iter(chunk.iter().map(|row| encode(row, sent))).concat();
                writer.load_rows(*id, chunk.len().try_into().unwrap(), encoded.into());
                if rows.is_empty() {
                    writer.finish_load(*id);
                }
                return !rows.is_empty();
            }
            if let Some(table) = database
                .tables
                .get(&id.table())
                .filter(|table| *table.definition == *sent)
            {
                *unsent = Some(table.rows.clone());
                writer.begin_load(*id, Snapshot::new(database.end(), |_| true), 0);
            } else {
                writer.abort_load(*id, None);
            }
            true
        });
    }
}

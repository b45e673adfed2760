//! A source task that drives the real writer from the model database. Snapshots show the latest committed rows,
//! even if the task is still reading older parts of the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::{OffsetMap, Value};
use towpath_copy::messages::{Catalog, Problem, Prune, Start, Table};
use towpath_copy::source::{LoadId, Settings, Snapshot, Writer};

use super::Dice;
use super::database::{Database, Event, Row, encode};
use super::innodb::folding;
use super::scans::{Scan, Scans};

pub struct Source {
    pub writer: Writer,
    /// The position of the last record that carried an offset.
    pub offset: u64,
    /// How many events of the open transaction have been read.
    events_read: usize,
    surveyed_at: u64,
    has_polled: bool,
    /// The tables of each family that has been prepared.
    pub prepared: Vec<Vec<u64>>,
    /// The unsent rows of each load, or `None` before its snapshot opens.
    /// All waiting loads open their snapshots in the same step, because a family must share one snapshot.
    loads: Vec<(LoadId, Option<Vec<Row>>)>,
    scans: Vec<Scan>,
    /// How many rows the scans have sent.
    pub scanned_rows: usize,
    dice: Dice,
}

impl Source {
    pub fn new(database: &Database, run: u64, start: Start, max_record_bytes: usize) -> Self {
        let settings = Settings {
            topic: super::TOPIC.into(),
            partition: Arc::default(),
            max_record_bytes,
            load_window_bytes: max_record_bytes / 2,
            scan_min_bytes: 1,
            scan_max_time: Duration::from_secs(60),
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
            scans: Vec::new(),
            scanned_rows: 0,
            dice: Dice(run + database.end()),
        };

        source.writer.catalog(Catalog {
            is_complete: true,
            ..source.changes(database)
        });
        source
    }

    /// Reads up to `steps` log events, advances the loads, and returns the resulting records.
    pub fn poll(&mut self, database: &Database, steps: usize) -> Vec<Bytes> {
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
            self.prepare(family, database.scans);
        }

        for _ in 1..steps {
            self.scans.retain(|scan| self.writer.is_loading(scan.id));
            if (self.loads.is_empty() && self.scans.is_empty()) || !self.writer.has_load_room() {
                break;
            }
            self.continue_loads(database);
            for scan in &mut self.scans {
                self.scanned_rows += scan.advance(&mut self.writer, database, &mut self.dice);
            }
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

    pub fn catch_up(&mut self, database: &Database) {
        while self.writer.position() < database.end() {
            self.read_event(database);
        }
    }

    /// Begins the prepared loads with a snapshot at position `actual`. The writer knows only that the snapshot lies
    /// between `earliest` and `latest`. Returns the families for which the writer accepts the snapshot.
    pub fn open_between(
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
            let loads: Vec<_> = self
                .loads
                .iter_mut()
                .filter(|(id, _)| family.contains(&id.table()))
                .collect();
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

    /// Whether `successor` has yet to send its first catalog, and this task has already sent a newer catalog.
    pub fn has_overtaken(&self, successor: &Self) -> bool {
        !successor.has_polled && self.surveyed_at > successor.surveyed_at
    }

    pub fn fail_load(&mut self, problem: Option<Problem>) {
        if let Some((id, _)) = self.loads.pop() {
            self.writer.abort_load(id, problem);
        } else if let Some(scan) = self.scans.pop() {
            self.writer.abort_load(scan.id, problem);
        }
    }

    fn prepare(&mut self, family: Vec<u64>, scans: Option<Scans>) {
        let scannable = scans.map(Scans::scannable);
        if !self.writer.uses_scans(&family, scannable) {
            let ids = self.writer.prepare_family(&family);
            self.loads.extend(ids.into_iter().map(|id| (id, None)));
            self.prepared.push(family);
        } else if let Some((id, request)) = self.writer.prepare_scan(&family, scannable) {
            let earliest = self.writer.position().max(self.surveyed_at);
            self.scans.push(Scan::new(id, request, scans.unwrap(), earliest));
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
            None => self.writer.commit(position, position.cast_signed()),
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
                let encoded = chunk
                    .iter()
                    .map(|row| encode(row, sent))
                    .collect::<Vec<_>>()
                    .concat();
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

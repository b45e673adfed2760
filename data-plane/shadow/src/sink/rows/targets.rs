//! Reads production's target and the scratch target through the sink's readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::{HashMap, HashSet};
use serde_json::Value as Json;
use towpath_connect::data::java_text;
use towpath_connect::verify::{RowKey, TargetChange, TargetReader, TargetRow};
use towpath_connect::{ConfigMap, ConnectorError, ErrorKind, Result, SinkRecord, Value};
use towpath_plugin_catalog::NewSink;
use towpath_runtime::blocking::Caller;
use towpath_verify::Digester;

use super::unwritten::Unwritten;
use crate::differences::Mismatch;
use crate::plan::{Plan, SinkPlan};

/// After this many failed reads in a row, the shadow fails. A single one is normal while a sink alters a table.
const MAX_FAILED_READS: u32 = 5;
/// The most notes about columns. The fields of documents can be any number.
const MAX_NOTES: usize = 50;
/// How often an empty table of production is read again.
const ROWS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Targets<'a> {
    production: Target<'a>,
    scratch: Option<Target<'a>>,
    /// The scratch tables that had no rows before the shadow's first write.
    own_tables: HashSet<Arc<str>>,
    /// The latest differences in the definition of each of production's tables.
    definitions: BTreeMap<Arc<str>, Vec<Mismatch>>,
    unwritten: Unwritten,
    omitted: BTreeSet<String>,
    failed_reads: u32,
    lag_timeout: Duration,
}

struct Target<'a> {
    name: &'static str,
    caller: &'a Caller,
    new: &'a NewSink,
    config: &'a ConfigMap,
    reader: Box<dyn TargetReader>,
}

impl<'a> Target<'a> {
    fn open(
        name: &'static str,
        caller: &'a Caller,
        new: &'a NewSink,
        config: &'a ConfigMap,
    ) -> Result<Option<Self>> {
        let reader = caller.wait(name, new().target_reader(config))?;
        Ok(reader.map(|reader| Self {
            name,
            caller,
            new,
            config,
            reader,
        }))
    }

    fn reopen(&mut self) -> Result<()> {
        if let Some(opened) = Self::open(self.name, self.caller, self.new, self.config)? {
            *self = opened;
        }
        Ok(())
    }

    fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        self.caller.wait(self.name, self.reader.changes(records))
    }

    /// Whether the table to which a record belongs has any row.
    fn has_rows(&mut self, record: &SinkRecord) -> Result<bool> {
        let changes = self.changes(std::slice::from_ref(record))?;
        let Some(table) = changes.first().and_then(table_of) else {
            return Ok(false);
        };
        let rows = self.caller.wait(self.name, self.reader.scan(table))?;
        // End the scan, so that it holds no transaction open.
        self.reopen()?;
        Ok(!rows.is_empty())
    }

    /// Returns the row that the target now has for each change.
    fn rows(&mut self, changes: &[TargetChange]) -> Result<Vec<Option<TargetRow>>> {
        let mut keys: BTreeMap<&Arc<str>, Vec<RowKey>> = BTreeMap::new();
        for (table, key) in changes.iter().filter_map(row_of) {
            keys.entry(table).or_default().push(key.clone());
        }

        let mut found = HashMap::default();
        for (table, keys) in keys {
            let rows = self.caller.wait(self.name, self.reader.fetch(table, &keys))?;
            found.extend(rows.into_iter().map(|row| ((table, row.key.clone()), row)));
        }
        let row = |change| row_of(change).and_then(|(table, key)| found.remove(&(table, key.clone())));
        Ok(changes.iter().map(row).collect())
    }
}

impl Drop for Target<'_> {
    fn drop(&mut self) {
        let closed = async {
            self.reader.close().await;
            Ok(())
        };
        // Ignore a timeout, because dropping the reader closes its sockets too.
        drop(self.caller.wait(self.name, closed));
    }
}

impl<'a> Targets<'a> {
    /// The inner error says why this sink's target cannot be compared.
    pub(super) fn open(
        plan: &'a Plan,
        sink: &'a SinkPlan,
        caller: &'a Caller,
    ) -> Result<Result<Self, String>> {
        const NO_READER: &str = "this sink cannot read its target";
        let Some(new) = sink.native() else {
            return Ok(Err(NO_READER.to_owned()));
        };

        let production = Target::open("production's target", caller, new, &plan.original.config);
        let scratch = sink.scratch.as_ref();
        let scratch = scratch.map(|scratch| Target::open("the scratch target", caller, new, &scratch.config));
        let (production, scratch) = match (production, scratch) {
            (Ok(None), _) => return Ok(Err(NO_READER.to_owned())),
            (Ok(Some(production)), scratch) => (production, scratch.transpose()?.flatten()),
            // The sink's settings rule out a comparison, as when it appends a row for each record.
            (Err(error), None) if error.kind() == ErrorKind::Config => {
                // Omit the advice, because it would change what the sink writes.
                let reason = error.message().split("; ").next().unwrap_or_default();
                return Ok(Err(reason.to_owned()));
            }
            (Err(error), Some(_)) if error.kind() == ErrorKind::Config => {
                return Err(ConnectorError::config(
                    "the shadow cannot read this sink's tables, and so cannot tell the scratch target from \
                     production's; omit `--scratch`",
                ));
            }
            (Err(error), _) => return Err(error),
        };

        Ok(Ok(Self {
            production,
            scratch,
            own_tables: HashSet::default(),
            definitions: BTreeMap::new(),
            unwritten: Unwritten::default(),
            omitted: BTreeSet::new(),
            failed_reads: 0,
            lag_timeout: plan.lag_timeout,
        }))
    }

    pub(super) fn reopen(&mut self) -> Result<()> {
        self.production.reopen()?;
        self.scratch.as_mut().map_or(Ok(()), Target::reopen)
    }

    pub(super) fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>> {
        self.production.changes(records)
    }

    /// Proves that the records' scratch tables are not production's under another address or name: production's table
    /// has rows, and afterwards the scratch table has none.
    pub(super) fn require_own_scratch(&mut self, records: &[SinkRecord]) -> Result<()> {
        let Some(scratch) = &mut self.scratch else {
            return Ok(());
        };
        for (record, change) in records.iter().zip(scratch.changes(records)?) {
            let Some(table) = table_of(&change).filter(|table| !self.own_tables.contains(*table)) else {
                continue;
            };

            let began = Instant::now();
            while !self.production.has_rows(record)? {
                if began.elapsed() >= self.lag_timeout {
                    return Err(ConnectorError::config(format!(
                        "nothing was written to `{table}` in the scratch target, because production's table has no \
                         rows and could be the same one; omit `--scratch`, or wait until Kafka Connect has written some"
                    )));
                }
                scratch.caller.pause(ROWS_INTERVAL)?;
            }
            if scratch.has_rows(record)? {
                return Err(ConnectorError::config(format!(
                    "`{table}` in the scratch target already has rows, so nothing was written to it; check that it is \
                     not production's, and then drop or empty it"
                )));
            }
            self.own_tables.insert(Arc::clone(table));
        }
        Ok(())
    }

    /// Returns the differences in each record's row, or `None` for each if the rows could not be read this time.
    pub(super) fn compare(&mut self, records: &[SinkRecord]) -> Result<Vec<Option<Vec<Mismatch>>>> {
        match self.try_compare(records) {
            Ok(compared) => {
                self.failed_reads = 0;
                Ok(compared.into_iter().map(Some).collect())
            }
            Err(_) if self.failed_reads < MAX_FAILED_READS => {
                self.failed_reads += 1;
                self.reopen()?;
                Ok(vec![None; records.len()])
            }
            Err(error) => Err(error),
        }
    }

    fn try_compare(&mut self, records: &[SinkRecord]) -> Result<Vec<Vec<Mismatch>>> {
        let changes = self.production.changes(records)?;
        let in_connect = self.production.rows(&changes)?;

        let in_towpath = match &mut self.scratch {
            Some(scratch) => {
                let own = scratch.changes(records)?;
                let tables = changes
                    .iter()
                    .zip(&own)
                    .filter_map(|(one, other)| Some((row_of(one)?.0, row_of(other)?.0)));
                for (table, own) in tables.collect::<BTreeSet<_>>() {
                    let definitions = [
                        self.production.reader.definition(table),
                        scratch.reader.definition(own),
                    ];
                    self.definitions
                        .insert(Arc::clone(table), compare_definitions(definitions));
                }
                scratch.rows(&own)?
            }
            None => Vec::from_iter(changes.iter().map(|change| match change {
                TargetChange::Write(_, row) => Some(row.clone()),
                _ => None,
            })),
        };

        for (table, _) in changes.iter().filter_map(row_of).collect::<BTreeMap<_, _>>() {
            let reader = &self.production.reader;
            let columns = reader.omitted_columns(table);
            let written = changes.iter().filter_map(|change| match change {
                TargetChange::Write(own, row) if own == table => Some(&row.cells),
                _ => None,
            });
            let mut written = written.flatten().map(|(name, _)| &**name).peekable();
            if written.peek().is_some() {
                let written = written.chain(columns.iter().map(|(name, _)| name.as_str()));
                self.unwritten.update(table, reader.definition(table), written);
            }

            let columns = columns.into_iter();
            self.omitted.extend(
                columns.map(|(column, reason)| format!("`{table}.{column}` was not compared: {reason}")),
            );
        }

        for (change, stored) in changes.iter().zip(&in_connect) {
            if let (TargetChange::Write(table, written), Some(stored)) = (change, stored) {
                let note = |column| format!("`{table}.{column}` was not compared: Towpath does not write it");
                self.omitted.extend(unwritten_columns(written, stored).map(note));
            }
        }
        while self.omitted.len() > MAX_NOTES {
            self.omitted.pop_last();
        }

        let rows = changes.iter().zip(in_connect).zip(in_towpath);
        Ok(rows
            .map(|((change, connect), towpath)| compare_rows(change, connect, towpath))
            .collect())
    }

    /// Returns the columns of each table that differ as a whole.
    pub(super) fn definitions(&self) -> BTreeMap<Arc<str>, Vec<Mismatch>> {
        let mut tables = self.definitions.clone();
        for (table, mismatch) in self.unwritten.mismatches() {
            tables.entry(Arc::clone(table)).or_default().push(mismatch);
        }
        tables
    }

    pub(super) fn notes(&self) -> BTreeSet<String> {
        let mut notes = self.omitted.clone();
        notes.extend(self.unwritten.notes().take(MAX_NOTES));
        if self.scratch.is_none() {
            notes.insert("production's rows were compared with what Towpath would write; `--scratch` also runs its writes".to_owned());
        }
        notes
    }
}

fn table_of(change: &TargetChange) -> Option<&Arc<str>> {
    match change {
        TargetChange::Truncate(table) => Some(table),
        change => Some(row_of(change)?.0),
    }
}

fn row_of(change: &TargetChange) -> Option<(&Arc<str>, &RowKey)> {
    match change {
        TargetChange::Write(table, row) => Some((table, &row.key)),
        TargetChange::Delete(table, key) => Some((table, key)),
        TargetChange::Truncate(_) | TargetChange::Nothing | TargetChange::Reject(_) => None,
    }
}

/// Returns the columns that have a value in production's row, but no place in the row that Towpath writes.
fn unwritten_columns<'r>(written: &TargetRow, stored: &'r TargetRow) -> impl Iterator<Item = &'r Arc<str>> {
    let names: HashSet<&str> = written.cells.iter().map(|(name, _)| &**name).collect();
    let filled = stored
        .cells
        .iter()
        .filter(|(_, cell)| !matches!(cell, None | Some(Value::Null)));
    filled
        .map(|(name, _)| name)
        .filter(move |name| !names.contains(&***name))
}

/// Compares the columns that a change writes. The others may be older than the shadow.
fn compare_rows(
    change: &TargetChange,
    connect: Option<TargetRow>,
    towpath: Option<TargetRow>,
) -> Vec<Mismatch> {
    let whole = |row: &TargetRow| {
        let cells = row
            .cells
            .iter()
            .filter_map(|(name, cell)| Some((name.to_string(), shown(cell.as_ref()?))));
        Some(Json::Object(cells.collect()))
    };
    let (written, connect, towpath) = match (change, connect, towpath) {
        (TargetChange::Reject(reason), ..) => {
            return vec![Mismatch::new("rejected", None, Some(reason.as_str().into()))];
        }
        (_, Some(connect), None) => return vec![Mismatch::new("missing", whole(&connect), None)],
        (_, None, Some(towpath)) => return vec![Mismatch::new("extra", None, whole(&towpath))],
        (TargetChange::Write(_, written), Some(connect), Some(towpath)) => (written, connect, towpath),
        _ => return Vec::new(),
    };

    let mut digester = Digester::default();
    let mut mismatches = Vec::new();
    for (index, (name, _)) in written
        .cells
        .iter()
        .enumerate()
        .filter(|(_, (_, cell))| cell.is_some())
    {
        let [connect, towpath] = [&connect, &towpath].map(|row| cell_of(row, index, name));
        if digester.cell(connect) != digester.cell(towpath) {
            mismatches.push(Mismatch::new(
                format!("row.{name}"),
                Some(shown(connect)),
                Some(shown(towpath)),
            ));
        }
    }
    mismatches
}

/// Returns a row's cell, which is usually at `index`.
fn cell_of<'r>(row: &'r TargetRow, index: usize, name: &str) -> &'r Value {
    let mut candidates = row.cells.get(index).into_iter().chain(&row.cells);
    let cell = candidates.find(|(own, _)| **own == *name);
    cell.and_then(|(_, cell)| cell.as_ref()).unwrap_or(&Value::Null)
}

fn shown(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(value) => (*value).into(),
        Value::Bytes(bytes) => bytes.escape_ascii().to_string().into(),
        value => value
            .as_integer()
            .map_or_else(|| java_text::to_string(value).into(), Json::from),
    }
}

fn compare_definitions(definitions: [Vec<(String, String)>; 2]) -> Vec<Mismatch> {
    // A table that one side lacks shows in its rows.
    if definitions.iter().any(Vec::is_empty) {
        return Vec::new();
    }
    let [connect, towpath] = definitions.map(BTreeMap::from_iter);
    let names: BTreeSet<&String> = connect.keys().chain(towpath.keys()).collect();
    let different = names
        .into_iter()
        .filter(|name| connect.get(*name) != towpath.get(*name));
    let mismatch = |name: &String| {
        let [connect, towpath] =
            [&connect, &towpath].map(|side| side.get(name).map(|text| text.as_str().into()));
        Mismatch::new(format!("table.{name}"), connect, towpath)
    };
    different.map(mismatch).collect()
}

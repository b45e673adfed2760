//! Plays the source of an ordered copy for a real sink task. Rows are written as `1|text|NULL`, with `=` for an unchanged
//! cell.

mod engines;
mod jobs;
mod migrations;
mod mysql;
mod recovery;
mod round_trips;
mod rows;
mod schemas;
mod streaming;
mod takeover;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use towpath_connect::copy::{CopyReport, CopyReporter, LoadState, TableReport, TableState};
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, ConnectRecord, ErrorKind, SinkRecord, SinkTask, SinkTaskContext, TimestampType,
    TopicPartition, Value,
};
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Catalog, Change, Column, Commit, Enumeration, Index, IndexPart, Label, LoadBegin, LoadEnd,
    LoadRows, Name, Operation, Start, Table, Transaction, Type, UserType, user_type,
};
use towpath_copy::record;

use crate::databases::Postgres;
use crate::pipeline::DEADLINE;
use crate::sinks::{CONFLUENT, connector, plugin};

/// Parses `name [schema.]type[(modifier)][[]]`, with a final `!` for `NOT NULL`.
fn column(id: u32, text: &str) -> Column {
    let (name, kind) = text.rsplit_once(' ').unwrap();
    let mut parts = kind.trim_end_matches(['!', '[', ']', ')']).split('(');
    let base = parts.next().unwrap();
    let (schema, base) = base.split_once('.').unwrap_or(("pg_catalog", base));
    Column {
        id,
        name: name.to_owned(),
        is_nullable: !kind.ends_with('!'),
        r#type: Some(Type {
            name: Some(Name::new(schema, base)),
            modifiers: parts.map(str::to_owned).collect(),
            is_array: kind.contains("[]"),
            extension: if schema == "extensions" { base } else { "" }.to_owned(),
            ..Type::default()
        }),
        ..Column::default()
    }
}

fn keyless(id: u64, name: &str, columns: &[&str]) -> Table {
    Table {
        id,
        name: Some(Name::new("public", name)),
        columns: (1..).zip(columns).map(|(id, text)| column(id, text)).collect(),
        ..Table::default()
    }
}

/// A table whose primary key is its first column.
fn keyed(id: u64, name: &str, columns: &[&str]) -> Table {
    let primary = Index {
        is_unique: true,
        is_primary: true,
        ..index(&format!("{name}_pkey"), 1, "")
    };
    Table {
        key: vec![1],
        indexes: vec![primary],
        ..keyless(id, name, columns)
    }
}

fn index(name: &str, column: u32, expression: &str) -> Index {
    Index {
        name: name.to_owned(),
        method: "btree".to_owned(),
        parts: vec![IndexPart {
            column,
            expression: expression.to_owned(),
            ..IndexPart::default()
        }],
        ..Index::default()
    }
}

fn user_type(id: u64, name: &str, kind: user_type::Kind) -> UserType {
    UserType {
        id,
        name: Some(Name::new("public", name)),
        kind: Some(kind),
    }
}

fn enumeration(id: u64, name: &str, labels: &[(u64, &str)]) -> UserType {
    let labels = labels
        .iter()
        .map(|&(id, text)| Label {
            id,
            text: text.to_owned(),
        })
        .collect();
    user_type(id, name, user_type::Kind::Enumeration(Enumeration { labels }))
}

fn encode(rows: &[&str]) -> Bytes {
    cells::encode(
        rows.iter()
            .flat_map(|row| row.split_terminator('|'))
            .map(|text| match text {
                "NULL" => Cell::Null,
                "=" => Cell::Unchanged,
                _ => Cell::Value(text.as_bytes()),
            }),
    )
}

/// Parses `+ROW`, `-ROW`, `~ROW`, `~OLD>NEW`, `*` for a truncation, or `^OLD` and `^OLD>NEW` for a cascade of reference 1.
fn change(layout: u32, text: &str) -> Change {
    let (sign, row) = text.split_at(1);
    let (operation, old, new) = match (sign, row.split_once('>')) {
        ("+", _) => (Operation::Insert, None, row),
        ("-", _) => (Operation::Delete, Some(row), ""),
        ("~", None) => (Operation::Update, None, row),
        ("~", Some((old, new))) => (Operation::Update, Some(old), new),
        ("^", None) => (Operation::Cascade, Some(row), ""),
        ("^", Some((old, new))) => (Operation::Cascade, Some(old), new),
        _ => (Operation::Truncate, None, ""),
    };
    Change {
        operation: operation.into(),
        layout,
        old: old.map(|old| encode(&[old])),
        new: encode(&[new]),
        reference: u32::from(operation == Operation::Cascade),
        may_lack_row: false,
    }
}

/// The SQL that a message advises.
fn advice(message: &str) -> &str {
    message
        .split_once("run `")
        .expect(message)
        .1
        .strip_suffix('`')
        .expect(message)
}

/// Returns a query's rows, sorted and separated by spaces.
async fn query(db: &Postgres, sql: &str) -> String {
    let sql = format!("SELECT string_agg(q::text, ' ' ORDER BY q::text COLLATE \"C\") FROM ({sql}) q");
    db.text(&sql).await.unwrap_or_default()
}

fn config(db: &Postgres, name: &str) -> ConfigMap {
    config_at(&db.url_with("&options=-c%20lock_timeout=200"), name)
}

fn config_at(url: &str, name: &str) -> ConfigMap {
    let entries = [
        ("name", name),
        ("connection.url", url),
        ("copy.ordered", "true"),
        ("copy.source", "source"),
    ];
    entries.into_iter().collect()
}

async fn validate(config: &ConfigMap) -> Vec<String> {
    let mut results = (plugin(CONFLUENT).config_def)().validate(config);
    let warnings = connector(CONFLUENT)
        .validate_with_warnings(config, &mut results)
        .await;
    let errors = results.into_iter().flat_map(|result| result.errors);
    errors
        .chain(warnings.into_iter().map(|warning| warning.message))
        .collect()
}

/// Makes a task's inspection and retries due.
async fn skip_time() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(600)).await;
    tokio::time::resume();
}

#[derive(Debug, Default)]
struct LastReport(Mutex<CopyReport>);

impl CopyReporter for LastReport {
    fn report(&self, report: CopyReport) {
        *self.0.lock().unwrap() = report;
    }
}

struct Stream {
    task: Box<dyn SinkTask>,
    context: SinkTaskContext,
    report: Arc<LastReport>,
    topic: Vec<SinkRecord>,
    next_offset: usize,
    /// The entries of the next transaction.
    batch: Batch,
    position: u64,
}

impl Stream {
    async fn open(config: &ConfigMap) -> Self {
        let report = Arc::new(LastReport::default());
        let context = SinkTaskContext::new(config.get("name").unwrap(), 0).with_copy_reporter(report.clone());
        let mut task = connector(CONFLUENT).new_task();
        task.start(context.clone(), config).await.unwrap();
        task.open(&[TopicPartition {
            topic: "stream".into(),
            partition: 0,
        }])
        .await
        .unwrap();
        Self {
            task,
            context,
            report,
            topic: Vec::new(),
            next_offset: 0,
            batch: Batch::default(),
            position: 1,
        }
    }

    async fn start(config: &ConfigMap, tables: &[&Table]) -> Self {
        Self::start_as("postgresql", config, tables).await
    }

    async fn start_as(engine: &str, config: &ConfigMap, tables: &[&Table]) -> Self {
        let mut stream = Self::open(config).await;
        stream.push(Kind::Start(Start {
            engine: engine.to_owned(),
            origin: "origin".to_owned(),
            ..Start::default()
        }));
        let tables = tables.iter().copied().cloned().collect();
        stream
            .push(Kind::Catalog(Catalog {
                position: 1,
                tables,
                is_complete: true,
                foldings: engines::foldings(engine),
                ..Catalog::default()
            }))
            .commit()
            .await;
        stream
    }

    /// Starts another task on the same topic.
    async fn successor(&self, config: &ConfigMap) -> Self {
        Self {
            topic: self.topic.clone(),
            position: self.position,
            ..Self::open(config).await
        }
    }

    fn push(&mut self, entry: Kind) -> &mut Self {
        self.batch.entries.push(entry.into());
        self
    }

    fn define(&mut self, tables: &[&Table], dropped: &[u64]) -> &mut Self {
        let tables = tables.iter().copied().cloned().collect();
        self.push(Kind::Catalog(Catalog {
            position: self.position,
            tables,
            dropped: dropped.to_vec(),
            ..Catalog::default()
        }))
    }

    fn change(&mut self, table: &Table, changes: &[&str]) -> &mut Self {
        let layout = u32::try_from(self.batch.layouts.len()).unwrap();
        self.batch.layouts.push(table.layout());
        let changes = changes.iter().map(|text| change(layout, text)).collect();
        self.push(Kind::Transaction(Transaction {
            position: self.position,
            id: self.position,
            changes,
            ..Transaction::default()
        }))
    }

    async fn commit(&mut self) {
        self.batch.commit = Some(Commit {
            position: self.position,
            time: 1,
            catalog_position: self.position,
            ..Commit::default()
        });
        self.position += 1;
        self.send().await;
    }

    async fn send(&mut self) {
        for value in record::encode(
            1,
            self.topic.len() as u64,
            &std::mem::take(&mut self.batch),
            1 << 20,
        ) {
            let record = ConnectRecord::of_value("stream".into(), None, Value::Bytes(value));
            self.topic.push(SinkRecord::new(
                record,
                0,
                self.topic.len() as i64,
                TimestampType::CreateTime,
            ));
        }
        self.deliver().await;
    }

    /// Calls `put` as the runtime does, until the task has taken the whole topic.
    async fn deliver(&mut self) {
        let (end, mut is_taken) = (Instant::now() + DEADLINE, false);
        loop {
            match self.context.take_requests().seek.into_values().next() {
                Some(offset) => self.next_offset = usize::try_from(offset).unwrap(),
                None if is_taken => return,
                None => {}
            }
            let result = self.task.put(&self.topic[self.next_offset..]).await;
            is_taken = result.is_ok();
            match result {
                Ok(()) => self.next_offset = self.topic.len(),
                Err(error) => assert!(
                    error.kind() == ErrorKind::Retriable && Instant::now() < end,
                    "{}",
                    Chain(&error)
                ),
            }
        }
    }

    async fn idle(&mut self) {
        self.finish_retry().await;
        skip_time().await;
        self.deliver().await;
        self.finish_retry().await;
    }

    /// Waits for the job that retries a parked table's alteration. Skipping time would make the job time out.
    async fn finish_retry(&mut self) {
        let end = Instant::now() + DEADLINE;
        let is_altering = |report: &CopyReport| {
            report
                .activity
                .as_ref()
                .is_some_and(|text| text.starts_with("altering"))
        };
        while is_altering(&self.report.0.lock().unwrap()) {
            assert!(Instant::now() < end);
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.deliver().await;
        }
    }

    fn report(&self, table: &Table) -> TableReport {
        let report = self.report.0.lock().unwrap();
        report
            .tables
            .iter()
            .find(|report| report.id == table.id)
            .unwrap()
            .clone()
    }

    async fn until(&mut self, table: &Table, is_reached: impl Fn(&TableReport) -> bool) -> TableReport {
        for _ in 0..10 {
            if is_reached(&self.report(table)) {
                return self.report(table);
            }
            self.idle().await;
        }
        panic!("{:?}", self.report(table));
    }

    async fn parked(&mut self, table: &Table) -> TableReport {
        self.until(table, |report| report.state == TableState::Parked)
            .await
    }

    /// Fails if the table needs another load.
    async fn live(&mut self, table: &Table) {
        self.until(table, |report| report.state == TableState::Live).await;
    }

    /// Sends a load once the sink asks for it.
    async fn stage(&mut self, table: &Table, rows: &[&str]) {
        self.until(table, |report| report.load == LoadState::Wanted).await;
        self.push_load(table, rows).commit().await;
    }

    fn push_load(&mut self, table: &Table, rows: &[&str]) -> &mut Self {
        let count = u32::try_from(rows.len()).unwrap();
        self.push(Kind::LoadBegin(LoadBegin {
            layout: Some(table.layout()),
            ..LoadBegin::default()
        }));
        self.push(Kind::LoadRows(LoadRows {
            table: table.id,
            count,
            rows: encode(rows),
            ..LoadRows::default()
        }));
        self.push(Kind::LoadEnd(LoadEnd {
            table: table.id,
            ..LoadEnd::default()
        }))
    }

    async fn load(&mut self, table: &Table, rows: &[&str]) {
        self.stage(table, rows).await;
        self.live(table).await;
    }

    /// Sends a new generation of the table.
    async fn reload(&mut self, table: &mut Table, rows: &[&str]) {
        table.generation += 1;
        self.define(&[table], &[]).commit().await;
        self.load(table, rows).await;
    }

    /// Commits, and checks that the table has followed without a load.
    async fn follow(&mut self, table: &Table) {
        self.commit().await;
        self.live(table).await;
    }
}

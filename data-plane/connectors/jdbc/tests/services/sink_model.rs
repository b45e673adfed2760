//! Compares the sink with a reference model that runs one plain statement per record on identical tables. Like
//! the sink, the model tries a record that violates a foreign key again at the end of its batch.

use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use towpath_connect::{
    ConnectRecord, Schema, SchemaBuilder, SchemaRef, SinkRecord, Struct, TimestampType, Type, Value,
};

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite};
use crate::sinks::Sink;

const SEEDS: u64 = 3;
const BATCHES: usize = 40;
/// An ID so large that adjacent IDs are equal when converted to `f64`.
const LARGE_ID: i64 = 1_800_000_000_000_000_000;

/// The DDL template. `@` is replaced with the sink's or the model's table prefix, and `SERIAL` with a generated key
/// type.
const TABLES: &str = "CREATE TABLE @plain (id INT PRIMARY KEY, v INT, mark INT DEFAULT 0);
    CREATE TABLE @late (id INT PRIMARY KEY, v INT);
    CREATE TABLE @wide (tenant INT, id BIGINT, v INT, PRIMARY KEY (tenant, id));
    CREATE TABLE @audited (id INT PRIMARY KEY, v INT);
    CREATE TABLE @parent (id INT PRIMARY KEY, v INT);
    CREATE TABLE @child (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES @parent (id) ON DELETE CASCADE);
    CREATE TABLE @guard (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES @child (id));
    CREATE TABLE @tree (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES @tree (id) ON DELETE SET NULL);
    CREATE TABLE @uniq (id INT PRIMARY KEY, v INT UNIQUE);
    CREATE TABLE @numbered (n SERIAL, id INT NOT NULL UNIQUE, v INT);
    CREATE TABLE @history (n SERIAL, entry TEXT)";

/// The tables that one batch writes to.
const MIXES: [&[&str]; 10] = [
    &["plain"],
    &["plain", "late", "wide"],
    &["late"],
    &["wide"],
    &["audited", "plain"],
    &["parent", "child"],
    &["parent", "child", "guard", "plain"],
    &["tree"],
    &["uniq"],
    &["numbered"],
];

/// Queries for the contents of each table. Generated IDs are compared only by order, because rollbacks leave gaps.
const CONTENTS: [&str; 11] = [
    "SELECT concat_ws(' ', id, v, mark) FROM @plain ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @late ORDER BY id",
    "SELECT concat_ws(' ', tenant, id, v) FROM @wide ORDER BY tenant, id",
    "SELECT concat_ws(' ', id, v) FROM @audited ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @parent ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @child ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @guard ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @tree ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @uniq ORDER BY id",
    "SELECT concat_ws(' ', id, v) FROM @numbered ORDER BY n",
    "SELECT entry FROM @history ORDER BY n",
];

/// An upsert, or a delete if there is no value.
#[derive(Debug)]
struct Change {
    table: &'static str,
    id: i32,
    value: Option<i32>,
}

impl Change {
    fn is_of_row(&self, other: &Self) -> bool {
        (self.table, self.id) == (other.table, other.id)
    }

    fn random(random: &mut SmallRng, tables: &[&'static str]) -> Self {
        Self {
            table: tables.choose(random).unwrap(),
            id: random.random_range(0..8),
            value: random.random_bool(0.7).then(|| random.random_range(0..8)),
        }
    }

    fn statement(&self, db: &AnyDatabase) -> String {
        let (columns, key) = match self.table {
            "wide" => (
                "tenant, id",
                format!("{}, {}", self.id % 2, LARGE_ID + i64::from(self.id)),
            ),
            _ => ("id", self.id.to_string()),
        };
        let Some(value) = self.value else {
            return format!("DELETE FROM @{} WHERE ({columns}) = ({key})", self.table);
        };
        let on_conflict = match db {
            AnyDatabase::MariaDb(_) => {
                // A null ID makes the statement fail if it meets another row's unique value.
                "ON DUPLICATE KEY UPDATE id = IF(id = VALUES(id), id, NULL),".to_owned()
            }
            _ => format!("ON CONFLICT ({columns}) DO UPDATE SET"),
        };
        format!(
            "INSERT INTO @{} ({columns}, v) VALUES ({key}, {value}) {on_conflict} v = {value}",
            self.table
        )
    }
}

/// The schemas that all records share, as they would through a converter's cache.
struct Schemas {
    key: SchemaRef,
    wide_key: SchemaRef,
    value: SchemaRef,
}

impl Schemas {
    fn new() -> Self {
        let of = |fields: &[(&'static str, Type)]| {
            let add = |builder: SchemaBuilder, (name, kind): &(&'static str, Type)| {
                builder.field(*name, Schema::required(*kind))
            };
            fields
                .iter()
                .fold(SchemaBuilder::new_struct(), add)
                .build()
                .unwrap()
        };
        Self {
            key: of(&[("id", Type::Int32)]),
            wide_key: of(&[("tenant", Type::Int32), ("id", Type::String)]),
            value: of(&[("v", Type::Int32)]),
        }
    }

    fn record(&self, change: &Change, offset: i64) -> SinkRecord {
        let of = |schema: &SchemaRef, values| Value::Struct(Struct::of(Arc::clone(schema), values).unwrap());
        let value = change
            .value
            .map_or(Value::Null, |value| of(&self.value, vec![Value::Int32(value)]));
        let schema = change.value.map(|_| Arc::clone(&self.value));
        let mut record = ConnectRecord::of_value(change.table.into(), schema, value);
        let large_id = (LARGE_ID + i64::from(change.id)).to_string();
        let (schema, key) = match change.table {
            "wide" => (
                &self.wide_key,
                vec![Value::Int32(change.id % 2), Value::string(large_id)],
            ),
            _ => (&self.key, vec![Value::Int32(change.id)]),
        };
        (record.key_schema, record.key) = (Some(Arc::clone(schema)), of(schema, key));
        SinkRecord::new(record, 0, offset, TimestampType::CreateTime)
    }
}

/// Builds triggers that log each change to `table`, with the current sums of `v` in `table` and in `plain`.
fn history_triggers(db: &AnyDatabase, table: &str) -> String {
    let triggers = [("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")].map(|(event, row)| {
        let log = format!(
            "INSERT INTO @history (entry) VALUES (concat_ws(' ', '{table} {event}', {row}.id, {row}.v, \
             (SELECT sum(v) FROM @{table}), (SELECT sum(v) FROM @plain)))"
        );
        let name = format!("@{table}_{event}");
        let trigger = format!("CREATE TRIGGER {name} AFTER {event} ON @{table} FOR EACH ROW");
        match db {
            AnyDatabase::Postgres(_) => format!(
                "CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {log}; RETURN NULL; END$$; \
                 {trigger} EXECUTE FUNCTION {name}()"
            ),
            AnyDatabase::MariaDb(_) => format!("{trigger} {log}"),
            AnyDatabase::Sqlite(_) => format!("{trigger} BEGIN {log}; END"),
        }
    });
    triggers.join(";")
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Written,
    NeedsOtherRow,
    Rejected,
}

struct Twins<'d> {
    db: &'d AnyDatabase,
    sink: String,
    model: String,
}

impl Twins<'_> {
    async fn run_on_both(&self, sql: &str) {
        for prefix in [&self.sink, &self.model] {
            self.db.run(&sql.replace('@', prefix)).await;
        }
    }

    async fn try_on_model(&self, change: &Change) -> Outcome {
        let sql = change.statement(self.db).replace('@', &self.model);
        match self.db.try_run(&sql).await {
            Ok(()) => Outcome::Written,
            Err(error) if format!("{error:?}").to_lowercase().contains("foreign key") => {
                Outcome::NeedsOtherRow
            }
            Err(_) => Outcome::Rejected,
        }
    }

    /// Applies a batch to the model, and returns the indexes of the changes that it rejects.
    async fn apply_to_model(&self, changes: &[Change]) -> Vec<usize> {
        let mut waiting: Vec<usize> = (0..changes.len()).collect();
        let mut hopeless = Vec::new();
        let mut rejected = Vec::new();

        while !waiting.is_empty() {
            let mut left: Vec<usize> = Vec::new();
            let mut blocked = Vec::new();
            for &index in &waiting {
                if left
                    .iter()
                    .any(|earlier| changes[*earlier].is_of_row(&changes[index]))
                {
                    left.push(index);
                    continue;
                }
                match self.try_on_model(&changes[index]).await {
                    Outcome::Written => {}
                    Outcome::Rejected => rejected.push(index),
                    Outcome::NeedsOtherRow if hopeless.contains(&index) => rejected.push(index),
                    Outcome::NeedsOtherRow => {
                        left.push(index);
                        blocked.push(index);
                    }
                }
            }

            // If nothing could be written, drop the upserts that a later change replaces, or else give up.
            if left == waiting {
                let is_replaced = |index: usize| {
                    let mut later = waiting.iter().filter(|other| **other > index);
                    changes[index].value.is_some()
                        && later.any(|other| changes[*other].is_of_row(&changes[index]))
                };
                left.retain(|index| !is_replaced(*index));
            }
            if left == waiting {
                hopeless = blocked;
            }
            waiting = left;
        }
        rejected
    }

    async fn assert_equal(&self, context: &str) {
        for query in CONTENTS {
            let found = self.db.texts(&query.replace('@', &self.sink)).await;
            let expected = self.db.texts(&query.replace('@', &self.model)).await;
            assert_eq!(found, expected, "{query}; {context}");
        }
    }
}

async fn check_seed(db: &AnyDatabase, seed: u64) {
    let (mut random, schemas) = (SmallRng::seed_from_u64(seed), Schemas::new());
    let twins = Twins {
        db,
        sink: format!("sink{seed}_"),
        model: format!("model{seed}_"),
    };
    let serial = match db {
        AnyDatabase::Postgres(_) => "SERIAL",
        AnyDatabase::MariaDb(_) => "INT AUTO_INCREMENT PRIMARY KEY",
        AnyDatabase::Sqlite(_) => "INTEGER PRIMARY KEY",
    };
    twins.run_on_both(&TABLES.replace("SERIAL", serial)).await;
    twins.run_on_both(&history_triggers(db, "audited")).await;
    let format = format!("{}${{topic}}", twins.sink);
    let entries = [
        ("insert.mode", "upsert"),
        ("pk.mode", "record_key"),
        ("delete.enabled", "true"),
        ("table.name.format", &format),
        (
            "batch.size",
            ["3000", "1", "7"][usize::try_from(seed % 3).unwrap()],
        ),
        ("max.retries", "0"),
        ("connection.foreign_keys", "true"),
    ];
    let mut sink = Sink::start(&db.url(), &entries).await;
    for batch in 0..BATCHES {
        if batch == BATCHES / 2 {
            twins.run_on_both(&history_triggers(db, "late")).await;
        }
        let tables = MIXES[batch % MIXES.len()];
        let count = random.random_range(1..60);
        let candidates: Vec<_> = (0..count).map(|_| Change::random(&mut random, tables)).collect();

        // Omit rejected rows from every other round, because a single one takes the batch off the optimistic path.
        let mut changes = Vec::new();
        let mut rejected = Vec::new();
        if batch / MIXES.len() % 2 == 1 {
            changes = candidates;
            rejected = twins.apply_to_model(&changes).await;
        } else {
            for change in candidates {
                if twins.try_on_model(&change).await == Outcome::Written {
                    changes.push(change);
                }
            }
        }

        let offsets = (sink.next..).take(changes.len()).collect::<Vec<_>>();
        let records: Vec<_> = changes
            .iter()
            .zip(&offsets)
            .map(|(change, offset)| schemas.record(change, *offset))
            .collect();
        let rejected: Vec<_> = rejected.into_iter().map(|index| offsets[index]).collect();
        sink.next += i64::try_from(records.len()).unwrap();
        sink.put(&records).await;
        let context = format!("seed {seed}, batch {batch}: {changes:?}");
        twins.assert_equal(&context).await;
        let reported: Vec<i64> = sink.reported().into_iter().map(|(offset, _)| offset).collect();
        assert_eq!(reported, rejected, "{context}");
        // Increment `mark`, so that a delete plus insert (which resets it) differs from an update (which keeps it).
        twins.run_on_both("UPDATE @plain SET mark = mark + 1").await;
    }
    sink.stop().await;
}

async fn check(db: AnyDatabase) {
    for seed in 0..SEEDS {
        check_seed(&db, seed).await;
    }
}

#[tokio::test]
async fn batched_writes_match_per_record_statements_on_postgres() {
    check(AnyDatabase::Postgres(Postgres::create().await)).await;
}

#[tokio::test]
async fn batched_writes_match_per_record_statements_on_mariadb() {
    check(AnyDatabase::MariaDb(MariaDb::create().await)).await;
}

#[tokio::test]
async fn batched_writes_match_per_record_statements_on_sqlite() {
    let file = Sqlite::create();
    file.run("PRAGMA foreign_keys = ON; PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF");
    check(AnyDatabase::Sqlite(file)).await;
}

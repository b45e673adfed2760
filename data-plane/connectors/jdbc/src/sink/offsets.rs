//! Stores offsets in the database, in the same transaction as the rows, for exactly-once delivery. Each partition's
//! offset row is locked while its records are written, so a zombie task cannot write them again.

use std::collections::HashMap;
use std::fmt::Write as _;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use towpath_connect::{ConfigMap, ConnectorError, Result, SinkRecord, TopicPartition, TopicPartitionOffsets};

use super::naming;
use super::settings::SinkSettings;
use super::store::{self, Store};
use crate::database::Database;
use crate::error::DbError;

/// The characters to percent-encode in names, so that the names are safe in SQL literals.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The offset of a partition for which nothing has been written yet.
const UNWRITTEN: i64 = -1;

/// One connector's view of the offsets table.
#[derive(Debug)]
pub(crate) struct Offsets {
    database: Database,
    /// The quoted table name.
    table: String,
    connector: String,
    /// The next offset of each partition, as last seen by this task.
    positions: HashMap<TopicPartition, i64>,
}

impl Offsets {
    /// Returns `None` if `offsets.table` is not set.
    pub(crate) fn new(settings: &SinkSettings, connector: &str) -> Result<Option<Self>> {
        let Some(name) = &settings.offsets_table else {
            return Ok(None);
        };
        let database = settings.database();
        let current = settings.connection.url.name.as_deref();
        let table = naming::parse(name, database, current)
            .map_err(|problem| ConnectorError::config(format!("`offsets.table`: {problem}")))?;
        Ok(Some(Self {
            database,
            table: table.quoted(database),
            connector: utf8_percent_encode(connector, PLAIN).to_string(),
            positions: HashMap::new(),
        }))
    }

    fn name(&self, column: &str) -> String {
        self.database.quoted(column)
    }

    fn condition(&self, partition: &TopicPartition) -> String {
        format!(
            "{}='{}' AND {}='{}' AND {}={}",
            self.name("connector"),
            self.connector,
            self.name("topic"),
            utf8_percent_encode(&partition.topic, PLAIN),
            self.name("partition"),
            partition.partition
        )
    }

    async fn create(&self, store: &mut dyn Store) -> Result<(), DbError> {
        let text = match self.database {
            Database::Sqlite => "TEXT",
            Database::MySql => "VARCHAR(255) CHARACTER SET ascii COLLATE ascii_bin",
            Database::Postgres => "TEXT",
        };
        let [connector, topic, partition, next] =
            ["connector", "topic", "partition", "next_offset"].map(|column| self.name(column));
        let sql = format!(
            "CREATE TABLE IF NOT EXISTS {} ({connector} {text} NOT NULL, {topic} {text} NOT NULL, {partition} INTEGER NOT NULL, \
             {next} BIGINT NOT NULL, PRIMARY KEY ({connector}, {topic}, {partition}))",
            self.table
        );
        match store.run(&sql).await {
            // `IF NOT EXISTS` can still fail when tasks race. If the table really is missing, the next statement
            // reports it.
            Err(DbError::Row(_) | DbError::Statement(_)) | Ok(()) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Ensures that each partition has a row, and returns the stored offsets to resume from.
    pub(crate) async fn open(
        &mut self,
        store: &mut dyn Store,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, DbError> {
        self.create(store).await?;
        store.run(&self.add_rows(partitions.iter())).await?;
        let stored = self.read(store, partitions, "").await?;
        self.positions
            .extend(stored.iter().map(|(partition, next)| (partition.clone(), *next)));
        Ok(stored
            .into_iter()
            .filter(|(_, next)| *next != UNWRITTEN)
            .collect())
    }

    /// Builds the statement that inserts the missing rows for these partitions.
    fn add_rows<'p>(&self, partitions: impl Iterator<Item = &'p TopicPartition>) -> String {
        let (insert, end) = match self.database {
            Database::MySql => ("INSERT IGNORE", ""),
            Database::Postgres => ("INSERT", " ON CONFLICT DO NOTHING"),
            Database::Sqlite => ("INSERT OR IGNORE", ""),
        };
        let columns = ["connector", "topic", "partition", "next_offset"].map(|column| self.name(column));
        let mut begin = format!("{insert} INTO {} ({}) VALUES ", self.table, columns.join(","));
        for (index, partition) in partitions.enumerate() {
            let comma = if index == 0 { "" } else { "," };
            let topic = utf8_percent_encode(&partition.topic, PLAIN);
            let (connector, number) = (&self.connector, partition.partition);
            // Writing to a `String` cannot fail.
            write!(begin, "{comma}('{connector}','{topic}',{number},{UNWRITTEN})").ok();
        }
        begin + end
    }

    async fn read(
        &self,
        store: &mut dyn Store,
        partitions: &[TopicPartition],
        end: &str,
    ) -> Result<HashMap<TopicPartition, i64>, DbError> {
        let mut found = HashMap::new();
        for partition in partitions {
            let sql = format!(
                "SELECT {} FROM {} WHERE {}{end}",
                self.name("next_offset"),
                self.table,
                self.condition(partition)
            );
            let rows = store.read(&sql).await?;
            let next = rows.first().and_then(|row| row.first()?.parse().ok());
            found.insert(partition.clone(), next.unwrap_or(UNWRITTEN));
        }
        Ok(found)
    }

    /// Locks the offset rows of the records' partitions. Returns the stored offsets that are ahead of this task's,
    /// because another task wrote them or because the acknowledgement of this task's own commit was lost.
    pub(crate) async fn lock(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<HashMap<TopicPartition, i64>, DbError> {
        let lock = match self.database {
            // SQLite already locks the whole file.
            Database::Sqlite => "",
            Database::MySql | Database::Postgres => " FOR UPDATE",
        };
        self.read_advanced(store, records, lock).await
    }

    /// Like [`Self::lock`], but takes no row lock, which could deadlock with a writer that waits for a locked table.
    pub(crate) async fn peek(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<HashMap<TopicPartition, i64>, DbError> {
        self.read_advanced(store, records, "").await
    }

    async fn read_advanced(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        lock: &str,
    ) -> Result<HashMap<TopicPartition, i64>, DbError> {
        let mut partitions: Vec<TopicPartition> = Vec::new();
        for record in records {
            if !partitions.last().is_some_and(|last| is_of(record, last)) {
                partitions.push(TopicPartition {
                    topic: record.original_topic().clone(),
                    partition: record.original_partition(),
                });
            }
        }
        partitions.sort();
        partitions.dedup();
        let mut stored = self.read(store, &partitions, lock).await?;
        // Keep only offsets that have advanced. An unchanged one must not skip records, because the topic may have been
        // recreated and restarted at offset 0.
        stored.retain(|partition, next| *next > self.positions.get(partition).copied().unwrap_or(UNWRITTEN));
        Ok(stored)
    }

    pub(crate) async fn store(
        &self,
        store: &mut dyn Store,
        next: &HashMap<TopicPartition, i64>,
    ) -> Result<(), DbError> {
        let name = self.name("next_offset");
        let statements = next.iter().map(|(partition, next)| {
            format!(
                "UPDATE {} SET {name}={next} WHERE {}",
                self.table,
                self.condition(partition)
            )
        });
        // A row may have been deleted since the partition was assigned.
        let rows = (!next.is_empty()).then(|| self.add_rows(next.keys()));
        let statements: Vec<String> = rows.into_iter().chain(statements).collect();
        store.run(&statements.join(";")).await
    }

    async fn delete_all(&self, store: &mut dyn Store) -> Result<(), DbError> {
        let (table, name, connector) = (&self.table, self.name("connector"), &self.connector);
        store
            .run(&format!("DELETE FROM {table} WHERE {name}='{connector}'"))
            .await
    }

    /// Records the offsets after the transaction has committed.
    pub(crate) fn committed(&mut self, next: HashMap<TopicPartition, i64>) {
        self.positions.extend(next);
    }
}

fn is_of(record: &SinkRecord, partition: &TopicPartition) -> bool {
    record.original_partition() == partition.partition && *record.original_topic() == partition.topic
}

/// Whether the record was already written, according to the result of [`Offsets::lock`].
pub(crate) fn is_written(written: &HashMap<TopicPartition, i64>, record: &SinkRecord) -> bool {
    if written.is_empty() {
        return false;
    }
    let next = written.get(&TopicPartition {
        topic: record.original_topic().clone(),
        partition: record.original_partition(),
    });
    next.is_some_and(|next| record.original_offset() < *next)
}

/// Returns the offset after the last record of each partition.
pub(crate) fn ends(
    records: &[SinkRecord],
    written: &HashMap<TopicPartition, i64>,
) -> HashMap<TopicPartition, i64> {
    let mut ends = written.clone();
    for run in records.chunk_by(|one, other| {
        one.original_partition() == other.original_partition()
            && one.original_topic() == other.original_topic()
    }) {
        let Some(last) = run.last() else { continue };
        let partition = TopicPartition {
            topic: last.original_topic().clone(),
            partition: last.original_partition(),
        };
        let next = last.original_offset() + 1;
        let end = ends.entry(partition).or_insert(next);
        *end = next.max(*end);
    }
    ends
}

/// Applies a user's change of the consumer group offsets to the offsets table.
///
/// A reset lists the partitions for which the group has offsets, so it looks like any other removal unless that list is
/// empty. An empty list deletes all of the connector's rows, including those of deleted topics.
pub(crate) async fn alter(
    settings: &SinkSettings,
    config: &ConfigMap,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<()> {
    let connector = config.get("name").unwrap_or_default();
    let Some(table) = Offsets::new(settings, connector)? else {
        return Ok(());
    };
    let attempt = "could not change the offsets in the table that `offsets.table` names";
    let altered = async {
        let mut store = store::open(settings).await?;
        table.create(store.as_mut()).await?;
        let next = offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), offset.unwrap_or(UNWRITTEN)))
            .collect();
        let stored = if offsets.is_empty() {
            table.delete_all(store.as_mut()).await
        } else {
            table.store(store.as_mut(), &next).await
        };
        store.close().await;
        stored
    };
    altered.await.map_err(|error| error.during(attempt))
}

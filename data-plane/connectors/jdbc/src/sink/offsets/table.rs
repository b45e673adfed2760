//! The statements for the table that `offsets.table` names. Earlier releases create and write it without the
//! [`CHECK_COLUMNS`], so those are optional.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use percent_encoding::{percent_decode_str, utf8_percent_encode};
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity, TopicPartition};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::keys::OFFSETS_TABLE;
use towpath_sql_client::stored::{FENCED, PLAIN, stored_name};
use towpath_sql_client::table::{self, TableId};

use crate::sink::locks::{self, LockWait};
use crate::sink::settings::SinkSettings;
use crate::sink::store::Store;
use crate::table_list::{join, parse_list};

/// The offset of a partition for which nothing has been written yet.
pub(super) const UNWRITTEN: i64 = -1;
/// The columns for [`Row::topic_id`] and [`Row::tables`].
const CHECK_COLUMNS: [&str; 2] = ["topic_id", "target_tables"];
/// The pause after a failed attempt to add the [`CHECK_COLUMNS`].
const ALTER_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of partitions in one `UNION`, because SQLite allows no more parts. PostgreSQL needs no `UNION`.
const PARTITIONS_PER_UNION: usize = 500;

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) next: i64,
    /// The topic's ID. It is stored as `ID@OFFSET`, and ignored once the row's offset differs, because an earlier
    /// release or a manual update changes only the offset, possibly to one in a newer topic.
    pub(super) topic_id: Option<String>,
    /// The tables that the partition's change events have been written to.
    pub(super) tables: BTreeSet<TableId>,
}

pub(super) type Rows = HashMap<TopicPartition, Row>;

/// One connector's rows in the offsets table.
#[derive(Debug)]
pub(super) struct OffsetsTable {
    database: Database,
    id: TableId,
    /// The quoted table name.
    name: String,
    connector: String,
    lock_limit: String,
    /// The [`CHECK_COLUMNS`] that the table lacked when it was last inspected.
    missing_columns: Vec<&'static str>,
    alter_failed_at: Option<Instant>,
}

impl OffsetsTable {
    /// Returns `None` if `offsets.table` is not set.
    pub(super) fn new(settings: &SinkSettings, connector: &str) -> Result<Option<Self>, ConnectorError> {
        let Some(name) = &settings.offsets_table else {
            return Ok(None);
        };
        let database = settings.database();
        let id = table::parse(name, database, settings.connection.url.name.as_deref())
            .map_err(|problem| ConnectorError::config(format!("`offsets.table`: {problem}")))?;
        Ok(Some(Self {
            database,
            name: id.quoted(database),
            id,
            connector: stored_name(connector),
            lock_limit: LockWait::Alteration.sql(&settings.connection),
            missing_columns: CHECK_COLUMNS.to_vec(),
            alter_failed_at: None,
        }))
    }

    /// Reads the table's definition, and returns whether the table exists.
    pub(super) async fn inspect(&mut self, store: &mut dyn Store) -> Result<bool, DbError> {
        let Some(facts) = store.describe(&self.id).await? else {
            return Ok(false);
        };
        self.missing_columns = CHECK_COLUMNS.to_vec();
        self.missing_columns.retain(|name| facts.column(name).is_none());
        Ok(true)
    }

    /// Creates the table, and tries to add its missing columns. No transaction may be open.
    pub(super) async fn prepare(&mut self, store: &mut dyn Store) -> Result<(), DbError> {
        if !self.inspect(store).await? {
            match store.run(&self.creation()).await {
                // `IF NOT EXISTS` can still fail when tasks race. If the table really is missing, the next statement
                // reports it.
                Err(DbError::Row(_) | DbError::Statement(_)) | Ok(()) => {}
                Err(error) => return Err(error),
            }
            self.inspect(store).await?;
        }

        if self.missing_columns.is_empty()
            || self
                .alter_failed_at
                .is_some_and(|at| at.elapsed() < ALTER_INTERVAL)
        {
            return Ok(());
        }

        match store
            .run(&format!("{}{}", self.lock_limit, self.alteration()))
            .await
        {
            Ok(()) => tracing::info!(table = %self.id, "columns added to the offsets table"),
            Err(error) if error.remedy() == Remedy::Reconnect => return Err(error),
            Err(error) => {
                tracing::info!(table = %self.id, error = %Chain(&error), "no columns were added to the offsets table");
                self.alter_failed_at = Some(Instant::now());
            }
        }
        self.inspect(store).await.map(drop)
    }

    fn creation(&self) -> String {
        let text = match self.database {
            Database::MySql => "VARCHAR(255) CHARACTER SET ascii COLLATE ascii_bin",
            Database::Postgres | Database::Sqlite => "TEXT",
        };
        let partition = self.database.quoted("partition");
        format!(
            "CREATE TABLE IF NOT EXISTS {} (connector {text} NOT NULL, topic {text} NOT NULL, {partition} INTEGER NOT NULL, \
             next_offset BIGINT NOT NULL, {}, PRIMARY KEY (connector, topic, {partition}))",
            self.name,
            CHECK_COLUMNS.map(|column| self.definition(column)).join(", ")
        )
    }

    fn definition(&self, column: &str) -> String {
        match self.database {
            Database::MySql => format!("{column} TEXT CHARACTER SET utf8mb4"),
            Database::Postgres | Database::Sqlite => format!("{column} TEXT"),
        }
    }

    /// Returns the SQL that adds the missing columns, one per statement because SQLite allows no more.
    fn alteration(&self) -> String {
        let add = |column: &&str| format!("ALTER TABLE {} ADD {}", self.name, self.definition(column));
        self.missing_columns
            .iter()
            .map(add)
            .collect::<Vec<_>>()
            .join("; ")
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.alter_failed_at
            .filter(|_| !self.missing_columns.is_empty())?;
        let message = format!(
            "table \"{}\" lacks columns that the sink could not add, so it notices neither a recreated topic nor a dropped table",
            self.id
        );
        let fix = format!(
            "run `{}` as the table's owner, and restart the task",
            self.alteration()
        );
        Some(Finding::new(FindingKind::Setting, Severity::Notice, message, fix).with_key(OFFSETS_TABLE))
    }

    fn condition(&self, partition: &TopicPartition) -> String {
        format!(
            "connector='{}' AND topic='{}' AND {}={}",
            self.connector,
            utf8_percent_encode(&partition.topic, PLAIN),
            self.database.quoted("partition"),
            partition.partition
        )
    }

    pub(super) async fn read_all(&self, store: &mut dyn Store) -> Result<Rows, DbError> {
        self.fetch(
            store,
            &self.select_sql(&format!("connector='{}'", self.connector)),
        )
        .await
    }

    /// Reads the partitions' rows. `suffix` is appended after each row's condition. Each row has its own subquery, so
    /// that no query plan can lock the rows in another order, or lock the rows of other tasks.
    pub(super) async fn read(
        &self,
        store: &mut dyn Store,
        partitions: &BTreeSet<TopicPartition>,
        suffix: &str,
    ) -> Result<Rows, DbError> {
        let mut rows = Rows::new();
        let per_query = match self.database {
            Database::Postgres => usize::MAX,
            Database::MySql | Database::Sqlite => PARTITIONS_PER_UNION,
        };
        for chunk in partitions.iter().collect::<Vec<_>>().chunks(per_query) {
            rows.extend(self.fetch(store, &self.select_each_sql(chunk, suffix)).await?);
        }
        Ok(rows)
    }

    fn select_each_sql(&self, partitions: &[&TopicPartition], suffix: &str) -> String {
        let selects = partitions
            .iter()
            .map(|partition| self.select_sql(&(self.condition(partition) + suffix)));
        match self.database {
            Database::Sqlite => selects.collect::<Vec<_>>().join(" UNION ALL "),
            Database::MySql => format!("({})", selects.collect::<Vec<_>>().join(") UNION ALL (")),
            Database::Postgres => {
                let keys = partitions.iter().map(|TopicPartition { topic, partition }| {
                    format!("('{}',{partition})", utf8_percent_encode(topic, PLAIN))
                });
                let condition = format!(
                    "connector='{}' AND topic=wanted.t AND \"partition\"=wanted.p OFFSET 0{suffix}",
                    self.connector
                );
                let keys = keys.collect::<Vec<_>>().join(",");
                let select = self.select_sql(&condition);
                format!("SELECT found.* FROM (VALUES {keys}) wanted (t, p), LATERAL ({select}) found")
            }
        }
    }

    fn select_sql(&self, condition: &str) -> String {
        let [id, tables] = if self.missing_columns.is_empty() {
            CHECK_COLUMNS
        } else {
            ["''"; 2]
        };
        let name = &self.name;
        let partition = self.database.quoted("partition");
        format!("SELECT topic, {partition}, next_offset, {id}, {tables} FROM {name} WHERE {condition}")
    }

    async fn fetch(&self, store: &mut dyn Store, sql: &str) -> Result<Rows, DbError> {
        let rows = store.read(sql).await?;
        Ok(rows.iter().filter_map(|cells| self.parse(cells)).collect())
    }

    fn parse(&self, cells: &[String]) -> Option<(TopicPartition, Row)> {
        let [topic, partition, next, id, tables] = cells else {
            return None;
        };
        let partition = TopicPartition {
            topic: percent_decode_str(topic).decode_utf8_lossy().into(),
            partition: partition.parse().ok()?,
        };
        let row = Row {
            next: next.parse().ok()?,
            topic_id: id.strip_suffix(&format!("@{next}")).map(str::to_owned),
            tables: parse_list(tables, self.database).into_iter().flatten().collect(),
        };
        Some((partition, row))
    }

    /// Writes the rows. They may have been deleted since their partitions were assigned.
    pub(super) async fn write(&self, store: &mut dyn Store, rows: &Rows) -> Result<(), DbError> {
        store.run(&self.upsert_sql(rows, None)).await
    }

    /// Like [`Self::write`], and commits the open transaction in the same request.
    pub(super) async fn write_and_commit(&self, store: &mut dyn Store, rows: &Rows) -> Result<(), DbError> {
        let commit = locks::releasing(store, "COMMIT");
        store
            .run(&format!("{}; {commit}", self.upsert_sql(rows, None)))
            .await
    }

    /// Like [`Self::write`], but skips a row whose offset another task has changed since it was `read`.
    pub(super) async fn write_if_unchanged(
        &self,
        store: &mut dyn Store,
        rows: &Rows,
        read: &Rows,
    ) -> Result<(), DbError> {
        if rows.is_empty() {
            return Ok(());
        }
        store.run(&self.upsert_sql(rows, Some(read))).await
    }

    /// Builds the statements that write at least one row. They use no upsert clause, because a table that the user has
    /// created may lack the primary key.
    fn upsert_sql(&self, rows: &Rows, read: Option<&Rows>) -> String {
        let earlier =
            |partition: &TopicPartition| Some(read?.get(partition).map_or(UNWRITTEN, |row| row.next));
        let updates = if self.database == Database::Postgres {
            self.joined_update(rows, earlier)
        } else {
            // A joined update in MySQL may lock the rows of other tasks.
            let updates = rows
                .iter()
                .map(|(partition, row)| self.update(partition, row, earlier(partition)));
            updates.collect::<Vec<_>>().join(";")
        };
        format!("{};{updates}", self.insertion(rows))
    }

    /// Builds the update of one row, which applies only if the row has the `earlier` offset.
    fn update(&self, partition: &TopicPartition, row: &Row, earlier: Option<i64>) -> String {
        let pairs = self.written_columns().iter().zip(self.values(row));
        let assignments: Vec<_> = pairs.map(|(column, value)| format!("{column}={value}")).collect();
        format!(
            "UPDATE {} SET {} WHERE {}{}",
            self.name,
            assignments.join(", "),
            self.condition(partition),
            earlier
                .map(|next| format!(" AND next_offset={next}"))
                .unwrap_or_default()
        )
    }

    /// Like [`Self::update`], for all rows in one statement. The connector is a column of the join, because with a constant
    /// the planner may expect one row, and compare each stored row with each new one.
    fn joined_update(&self, rows: &Rows, earlier: impl Fn(&TopicPartition) -> Option<i64>) -> String {
        let columns = self.written_columns();
        let assignments: Vec<_> = columns
            .iter()
            .map(|column| format!("{column}=n.{column}"))
            .collect();
        let values = rows.iter().map(|(partition, row)| {
            let earlier = earlier(partition).map_or("NULL::bigint".to_owned(), |next| next.to_string());
            format!(
                "({},{earlier},{})",
                self.key(partition),
                self.values(row).join(",")
            )
        });
        format!(
            "UPDATE {} o SET {} FROM (VALUES {}) n (connector,topic,\"partition\",earlier,{}) \
             WHERE (o.connector,o.topic,o.\"partition\") = (n.connector,n.topic,n.\"partition\") \
             AND (n.earlier = o.next_offset) IS NOT FALSE",
            self.name,
            assignments.join(", "),
            values.collect::<Vec<_>>().join(","),
            columns.join(",")
        )
    }

    fn insertion(&self, rows: &Rows) -> String {
        let (insert, end) = match self.database {
            Database::MySql => ("INSERT IGNORE", ""),
            Database::Postgres => ("INSERT", " ON CONFLICT DO NOTHING"),
            Database::Sqlite => ("INSERT OR IGNORE", ""),
        };
        let values = rows
            .keys()
            .map(|partition| format!("({},{UNWRITTEN})", self.key(partition)));
        format!(
            "{insert} INTO {} (connector,topic,{},next_offset) VALUES {}{end}",
            self.name,
            self.database.quoted("partition"),
            values.collect::<Vec<_>>().join(",")
        )
    }

    /// Returns the literals of a row's primary key.
    fn key(&self, TopicPartition { topic, partition }: &TopicPartition) -> String {
        let topic = utf8_percent_encode(topic, PLAIN);
        format!("'{}','{topic}',{partition}", self.connector)
    }

    /// The columns besides the primary key that the table has.
    fn written_columns(&self) -> &'static [&'static str] {
        if self.missing_columns.is_empty() {
            &["next_offset", CHECK_COLUMNS[0], CHECK_COLUMNS[1]]
        } else {
            &["next_offset"]
        }
    }

    /// Returns a literal for each of the [`Self::written_columns`].
    fn values(&self, row: &Row) -> Vec<String> {
        let next = row.next.to_string();
        if !self.missing_columns.is_empty() {
            return vec![next];
        }

        let id = row.topic_id.as_ref().map(|id| format!("{id}@{next}"));
        let tables = join(&row.tables.iter().cloned().collect::<Vec<_>>(), self.database);
        let [id, tables] = [id.unwrap_or_default(), tables].map(|text| self.database.literal(&text));
        vec![next, id, tables]
    }

    pub(super) async fn delete_fenced(&self, store: &mut dyn Store) -> Result<(), DbError> {
        let sql = format!(
            "DELETE FROM {} WHERE connector='{}' AND next_offset={FENCED}",
            self.name, self.connector
        );
        store.run(&sql).await
    }

    pub(super) async fn delete_all(&self, store: &mut dyn Store) -> Result<(), DbError> {
        store
            .run(&format!(
                "DELETE FROM {} WHERE connector='{}'",
                self.name, self.connector
            ))
            .await
    }
}

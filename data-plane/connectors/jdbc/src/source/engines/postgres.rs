//! The PostgreSQL session. Rows are streamed over the binary protocol, with backpressure.
//!
//! No server-side state is kept between transactions, because a pooler such as PgBouncer may run each one on a
//! different connection. Statements are therefore unnamed and specify their parameter types.

mod ahead;
mod arrays;
mod decode;
mod guard;
mod metadata;
mod numeric;
mod shape;
mod standby;

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use futures::StreamExt;
use tokio_postgres::types::{ToSql, Type};
use towpath_java_time::moment::Moment;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;
use towpath_sql_client::postgres::PostgresClient;
use towpath_sql_client::silence::SOURCE_LIMIT;
use towpath_sql_client::table::TableId;

use crate::source::fence::{Ahead, Upcoming, UpcomingTimes};
use crate::source::rows::{Purpose, RowSink};
use crate::source::session::{ColumnFacts, FoundTable, IdStorage, ReaderId, Scope, Session};
use crate::source::settings::Selection;
use crate::source::statement::Statement;
use crate::source::temporal::Temporal;
use decode::PgRow;
use guard::Guard;
use shape::{Described, Origin, Shape};

pub(crate) struct PostgresSession {
    db: PostgresClient,
    guard: Box<Guard>,
    checked_transactions: standby::CheckedTransactions,
    /// The columns that this poll's survey has read, which save its next read a catalog query.
    surveyed: Option<Shape>,
}

impl PostgresSession {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        Ok(Self {
            db: PostgresClient::open(connection).await?,
            guard: Box::new(Guard::new(connection)),
            checked_transactions: standby::CheckedTransactions::default(),
            surveyed: None,
        })
    }

    async fn stream(&mut self, statement: &Statement, sink: &mut RowSink) -> Result<(), DbError> {
        let mut may_be_outdated = self.surveyed.is_some();
        let shape = match self.surveyed.take() {
            Some(shape) => shape,
            None => self.shape(statement).await?,
        };
        sink.begin(&shape.columns)?;
        let moments = shape.moment_type(sink.timestamps())?;
        let binds = shape.with_rounded_end(&statement.binds, sink.timestamps());
        let binds = decode::bound(&binds, &moments, sink.temporal());
        let sql = self.guard.tagged(&shape.statement(&statement.sql));

        let lift = self.db.lift_limits();
        if !lift.is_empty() {
            self.db.run(&format!("BEGIN; {lift}")).await?;
        }
        let commit = (!lift.is_empty()).then_some("COMMIT");
        let query = self
            .db
            .followed_by(self.db.client().query_typed_raw(&sql, binds), commit);

        // Enable look-ahead, because the guard can terminate the read at any row.
        sink.enable_look_ahead();
        let is_resumable = sink.is_resumable();
        let is_blocking = AtomicBool::new(false);
        let receive = async {
            let rows = self.db.with_socket_timeout(query).await?;
            let mut rows = std::pin::pin!(rows.map_err(|error| self.db.running(error))?);
            while let Some(row) = self.db.with_socket_timeout(rows.next()).await? {
                let row = row.map_err(|error| self.db.running(error))?;
                if std::mem::take(&mut may_be_outdated) && !shape.describes(row.columns()) {
                    return Err(DbError::Busy("the table was altered during the poll".into()));
                }
                if let Some(batch) = sink.push(&mut PgRow::new(&row, &shape.kinds))? {
                    sink.deliver(batch).await?;
                }
                if is_resumable && is_blocking.load(Ordering::Relaxed) {
                    sink.request_end();
                }
            }
            Ok::<(), DbError>(())
        };

        tokio::select! {
            biased;
            never = self.guard.watch(&is_blocking) => match never {},
            received = receive => received?,
        }

        self.surveyed = (sink.purpose() == Purpose::Survey).then_some(shape);
        match sink.finish() {
            Some(batch) => sink.deliver(batch).await,
            None => Ok(()),
        }
    }

    async fn shape(&self, statement: &Statement) -> Result<Shape, DbError> {
        match &statement.table {
            Some(table) => self.shape_of_table(table).await,
            None => self.shape_of_query(&statement.sql).await,
        }
    }

    async fn shape_of_table(&self, table: &str) -> Result<Shape, DbError> {
        let rows = self.db.rows(shape::OF_TABLE, &[(&table, Type::TEXT)]).await?;
        let described: Result<_, _> = rows.iter().map(Described::from_row).collect();
        Ok(Shape::new(described.map_err(|error| self.db.running(error))?))
    }

    /// Prepares the query to learn its columns. That takes several round trips, so it runs in a transaction to keep a
    /// pooler from switching connections.
    async fn shape_of_query(&self, sql: &str) -> Result<Shape, DbError> {
        let limit = self.db.silence_timeouts().limit_idle(SOURCE_LIMIT);
        self.db.run(&format!("BEGIN; {limit}")).await?;
        let shape = self.shape_of_prepared(sql).await;
        let end = if shape.is_ok() { "COMMIT" } else { "ROLLBACK" };
        let ended = self.db.run(end).await;
        let shape = shape?;
        ended.map(|()| shape)
    }

    async fn shape_of_prepared(&self, sql: &str) -> Result<Shape, DbError> {
        let prepared = self.db.with_socket_timeout(self.db.client().prepare(sql)).await?;
        let prepared = prepared.map_err(|error| self.db.running(error))?;

        let mut tables: Vec<u32> = prepared
            .columns()
            .iter()
            .filter_map(tokio_postgres::Column::table_oid)
            .collect();
        tables.sort_unstable();
        tables.dedup();
        let rows = match tables[..] {
            [] => Vec::new(),
            _ => {
                self.db
                    .rows(shape::ORIGINS, &[(&tables, Type::OID_ARRAY)])
                    .await?
            }
        };

        let origins: Result<Vec<Origin>, _> = rows.iter().map(Origin::from_row).collect();
        let origins = origins.map_err(|error| self.db.running(error))?;
        let columns = prepared.columns().iter();
        let described = columns.map(|column| Described::from_prepared(column, &origins));
        Ok(Shape::new(described.collect()))
    }
}

#[async_trait]
impl Session for PostgresSession {
    async fn check(&mut self) -> Result<(), DbError> {
        // Each poll begins with this check, and may be of another table.
        self.surveyed = None;

        let result = self
            .db
            .with_socket_timeout(self.db.client().simple_query(""))
            .await?;
        result
            .map(drop)
            .map_err(|error| DbError::lost(&self.db.display_url, error))
    }

    async fn register(&mut self, reader: ReaderId) -> Result<(), DbError> {
        self.guard.set_reader(reader);
        Ok(())
    }

    async fn end_earlier_reads(&mut self, reader: ReaderId, scope: Scope) -> Result<bool, DbError> {
        let is_reading = format!(
            "state <> 'idle' AND pg_catalog.strpos(query, '{}') > 0",
            guard::tag_start(reader, scope)
        );
        Ok(self.db.terminate_sessions(&is_reading).await? > 0)
    }

    async fn tables(&mut self, selection: &Selection) -> Result<Vec<FoundTable>, DbError> {
        let pattern = selection.schema_pattern.as_deref().unwrap_or("%");
        let rows = self.db.rows(metadata::TABLES, &[(&pattern, Type::TEXT)]).await?;
        Ok(rows.iter().filter_map(metadata::found_table).collect())
    }

    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError> {
        let schema = table.container.as_deref();
        let binds: [(&(dyn ToSql + Sync), Type); 2] = [(&schema, Type::TEXT), (&table.name, Type::TEXT)];
        let rows = self.db.rows(metadata::COLUMNS, &binds).await?;
        Ok(rows.iter().filter_map(metadata::column_facts).collect())
    }

    async fn now(&mut self, _: &Temporal, _: &Statement, _: &[String]) -> Result<Moment, DbError> {
        let rows = self.db.rows("SELECT CURRENT_TIMESTAMP", &[]).await?;
        let now = rows.first().and_then(decode::clock);
        now.ok_or_else(|| DbError::Statement("CURRENT_TIMESTAMP is not a timestamp".into()))
    }

    async fn ahead_of_ids(&mut self, upcoming: &Upcoming) -> Result<Option<Ahead>, DbError> {
        self.db.is_reading = true;
        let result = ahead::of_ids(self, upcoming).await;
        self.db.is_reading = result.is_err();
        result
    }

    async fn ahead_of_times(&mut self, upcoming: &UpcomingTimes<'_>) -> Result<Option<Ahead>, DbError> {
        self.db.is_reading = true;
        let result = ahead::of_times(self, upcoming).await;
        self.db.is_reading = result.is_err();
        result
    }

    async fn id_storage(&mut self, table: &str, column: &str) -> Result<Option<IdStorage>, DbError> {
        let rows = self
            .db
            .rows(
                metadata::ID_STORAGE,
                &[(&table, Type::TEXT), (&column, Type::TEXT)],
            )
            .await?;
        Ok(rows.first().map(|row| IdStorage {
            table_file: row.get(0),
            sequence_file: row.get(1),
            sequence_type: row.get(2),
        }))
    }

    async fn integer(&mut self, sql: &str) -> Result<Option<i64>, DbError> {
        self.db.is_reading = true;
        let result = self.db.row(&format!("SELECT ({sql})::bigint")).await;
        self.db.is_reading = result.is_err();
        Ok(result?.get(0))
    }

    async fn prepare(&mut self, sql: &str) -> Result<(), DbError> {
        self.shape_of_query(sql).await.map(drop)
    }

    async fn read(&mut self, statement: Statement, mut sink: RowSink) -> (RowSink, Result<(), DbError>) {
        self.db.is_reading = true;
        let result = self.stream(&statement, &mut sink).await;
        self.db.is_reading = result.is_err();
        (sink, result)
    }

    async fn close(self: Box<Self>) {
        self.db.close().await;
    }
}

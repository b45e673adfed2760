//! The MySQL and MariaDB session. Rows are streamed over the binary protocol, one packet per row, with backpressure.

mod ahead;
mod clocks;
mod decode;
mod metadata;
mod uncommitted_times;

use async_trait::async_trait;
use futures::TryStreamExt;
use mysql_async::Row;
use mysql_async::prelude::Queryable;
use towpath_java_time::moment::{Moment, SECONDS_PER_DAY, Wall};
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::options::Behaviour;
use towpath_sql_client::mysql::{MySqlClient, errors, watched};
use towpath_sql_client::table::TableId;

use crate::source::fence::{Ahead, Upcoming, UpcomingTimes};
use crate::source::rows::RowSink;
use crate::source::session::{ColumnFacts, FoundTable, ReaderId, Scope, Session};
use crate::source::settings::Selection;
use crate::source::statement::{Bind, Statement};
use crate::source::temporal::Temporal;
use clocks::{Clocks, ReadZone};
use decode::MySqlRow;

pub(crate) struct MySqlSession {
    db: MySqlClient,
    behaviour: Behaviour,
    /// The database named in the URL.
    database: Option<String>,
    clocks: Clocks,
    /// The named locks that another session held. Each poll tries to take them again.
    missing_locks: Vec<String>,
}

impl MySqlSession {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        Ok(Self {
            db: MySqlClient::open(connection).await?,
            behaviour: Behaviour::from_connection(connection),
            database: connection.url.name.clone(),
            clocks: Clocks::default(),
            missing_locks: Vec::new(),
        })
    }

    async fn take_missing_locks(&mut self, wait_seconds: u32) -> Result<(), DbError> {
        for name in std::mem::take(&mut self.missing_locks) {
            let mut result = self
                .db
                .texts(&format!("SELECT GET_LOCK({name}, {wait_seconds})"))
                .await?;
            if result.pop().flatten().as_deref() != Some("1") {
                self.missing_locks.push(name);
            }
        }
        Ok(())
    }

    async fn stream(&mut self, statement: &Statement, sink: &mut RowSink) -> Result<(), DbError> {
        let zone = sink.temporal().zone;
        let read_zone = clocks::set(self, statement, zone, sink.timestamps()).await?;
        let are_dates = clocks::are_dates(self, &statement.sql, sink.timestamps()).await?;
        let binds = bind_values(statement, read_zone, zone, are_dates);
        let in_utc = read_zone != ReadZone::Local;
        let behaviour = self.behaviour;
        let display_url = self.db.display_url.clone();
        let lost = |error| errors::while_running(error, &display_url);

        let (conn, watchdog) = self.db.conn()?;
        let stream = conn.exec_stream::<Row, _, _>(statement.sql.as_str(), binds);
        let mut stream = watched(watchdog, stream).await.map_err(lost)?;
        let columns = stream.columns();
        let kinds = metadata::kinds(&columns, &behaviour, in_utc);
        sink.begin(&metadata::columns(&columns, &kinds))?;

        while let Some(row) = watched(watchdog, stream.try_next()).await.map_err(lost)? {
            let mut row = MySqlRow::new(row, &kinds, &behaviour);
            if let Some(batch) = sink.push(&mut row)? {
                sink.deliver(batch).await?;
            }
        }

        match sink.finish() {
            Some(batch) => sink.deliver(batch).await,
            None => Ok(()),
        }
    }
}

/// A named lock that a task's session holds, as an SQL literal.
fn lock_name(reader: ReaderId, scope: Scope) -> String {
    format!("'towpath-read-{}'", reader.name(scope))
}

/// Converts the bind values. MySQL values have no time zone, so instants are bound as local time in the column's zone.
fn bind_values(
    statement: &Statement,
    read_zone: ReadZone,
    db_zone: Zone,
    are_dates: bool,
) -> Vec<mysql_async::Value> {
    let zone = match read_zone {
        ReadZone::Utc { cursor: true } => UTC,
        ReadZone::Utc { cursor: false } | ReadZone::Local => db_zone,
    };
    let values = statement.binds.iter().map(|bind| match *bind {
        Bind::Integer(number) => number.into(),
        Bind::Moment(moment) => decode::wall_value(zone.wall(moment)),
        // Today's rows are read when the day is over, because more of them can still be added.
        Bind::End(moment) if are_dates => {
            let seconds = zone.wall_end(moment).0.seconds();
            decode::wall_value(Wall(Moment::new(
                seconds - seconds.rem_euclid(SECONDS_PER_DAY),
                0,
            )))
        }
        Bind::End(moment) => decode::wall_value(zone.wall_end(moment)),
    });
    values.collect()
}

#[async_trait]
impl Session for MySqlSession {
    async fn check(&mut self) -> Result<(), DbError> {
        let (conn, watchdog) = self.db.conn()?;
        let result = watched(watchdog, conn.ping()).await;
        result.map_err(|error| errors::lost(error, &self.db.display_url))?;
        self.take_missing_locks(0).await
    }

    async fn register(&mut self, reader: ReaderId) -> Result<(), DbError> {
        // Take the task's lock last, because before MySQL 5.7, a session keeps only its last lock.
        self.missing_locks = vec![lock_name(reader, Scope::Run), lock_name(reader, Scope::Task)];
        // Wait a second, because a session that was just killed may still hold the locks.
        self.take_missing_locks(1).await
    }

    async fn end_earlier_reads(&mut self, reader: ReaderId, scope: Scope) -> Result<bool, DbError> {
        let holder = format!("IS_USED_LOCK({})", lock_name(reader, scope));
        if self
            .db
            .texts(&format!("SELECT {holder}"))
            .await?
            .pop()
            .flatten()
            .is_none()
        {
            return Ok(false);
        }
        // Let the server look up the ID again, because behind a proxy, it could belong to another client.
        self.db.run(&format!("KILL {holder}")).await.map(|()| true)
    }

    async fn tables(&mut self, selection: &Selection) -> Result<Vec<FoundTable>, DbError> {
        let (sql, binds) = metadata::tables_query(selection, self.database.as_deref(), &self.behaviour);
        let rows = self.db.rows(&sql, binds).await?;
        Ok(rows.into_iter().filter_map(metadata::found_table).collect())
    }

    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError> {
        let binds = vec![table.container.as_deref().into(), table.name.as_str().into()];
        let rows = self.db.rows(metadata::COLUMNS, binds).await?;
        Ok(rows.into_iter().filter_map(metadata::column_facts).collect())
    }

    async fn now(
        &mut self,
        temporal: &Temporal,
        rows: &Statement,
        timestamps: &[String],
    ) -> Result<Moment, DbError> {
        let (clock, zone) = if clocks::columns_use_db_timezone(self, temporal.zone, rows, timestamps).await? {
            ("SELECT UTC_TIMESTAMP", UTC)
        } else {
            ("SELECT CURRENT_TIMESTAMP", temporal.zone)
        };
        let rows = self.db.rows(clock, Vec::new()).await?;
        let now = rows.first().and_then(|row| row.as_ref(0)).and_then(decode::wall);
        let now = now.ok_or_else(|| DbError::Statement("CURRENT_TIMESTAMP is not a timestamp".into()))?;
        Ok(zone.moment(now))
    }

    async fn ahead_of_ids(&mut self, upcoming: &Upcoming) -> Result<Option<Ahead>, DbError> {
        self.db.is_reading = true;
        let result = ahead::ahead(&mut self.db, upcoming).await;
        self.db.is_reading = result.is_err();
        result
    }

    async fn ahead_of_times(&mut self, upcoming: &UpcomingTimes<'_>) -> Result<Option<Ahead>, DbError> {
        self.db.is_reading = true;
        let result = uncommitted_times::ahead(self, upcoming).await;
        self.db.is_reading = result.is_err();
        result
    }

    async fn integer(&mut self, sql: &str) -> Result<Option<i64>, DbError> {
        self.db.is_reading = true;
        let result = self.db.texts(sql).await;
        self.db.is_reading = result.is_err();
        result?.pop().flatten().as_deref().map(ahead::number).transpose()
    }

    async fn prepare(&mut self, sql: &str) -> Result<(), DbError> {
        let (conn, watchdog) = self.db.conn()?;
        let result = watched(watchdog, conn.prep(sql)).await;
        result
            .map(drop)
            .map_err(|error| errors::while_running(error, &self.db.display_url))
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

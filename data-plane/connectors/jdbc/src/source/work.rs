//! One read of a table or query, from the last position up to the point where no open transaction can still add rows.

mod late_rows;
mod plan;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, OffsetMap, SourceRecord};
use towpath_java_time::moment::Moment;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::cursor;
use super::keys::choices::Mode;
use super::look_back::LookBack;
use super::offset::Position;
use super::outages::Outages;
use super::reused_ids::ReusedIds;
use super::rows::{Cursor, Delivery, Purpose, Route, RowSink};
use super::schema::SchemaMemory;
use super::session::{Session, within};
use super::settings::{InitialTimestamp, Settings};
use super::statement::{self, Range, Statement};
use super::unread::{self, Unread};
use plan::{Plan, Planner};

/// The timeout for fetching the database's time or a table's description.
const METADATA_TIMEOUT: Duration = Duration::from_secs(60);

/// The read state of one table or of the custom query.
#[derive(Debug)]
pub(crate) struct Reading {
    /// The table, or `None` for the custom query.
    table: Option<TableId>,
    pub(crate) route: Arc<Route>,
    position: Position,
    memory: SchemaMemory,
    look_back: LookBack,
    /// When the next search for late rows is due; `None` means with the next read.
    look_back_due: Option<Instant>,
    /// The cursor columns, once they have been resolved.
    cursor: Option<Cursor>,
    planner: Planner,
    /// The range of the last read, if a `LIMIT` may have ended it early. The rest of this range needs no check for open
    /// transactions.
    unfinished: Option<Range>,
    reused_ids: ReusedIds,
    /// When the next search for unread rows is due; `None` before the first.
    search_due: Option<Instant>,
    /// When the next read is due; `None` before the first read.
    pub(crate) due: Option<Instant>,
    /// Whether the last read left rows unread, for example behind an open transaction.
    pub(crate) has_more: bool,
    /// Whether a read has completed in the current run.
    pub(crate) is_read_in_run: bool,
    /// The number of consecutive transient statement failures.
    pub(crate) failures: u32,
}

impl Reading {
    pub(crate) fn new(
        table: Option<TableId>,
        route: Arc<Route>,
        position: Position,
        look_back: LookBack,
    ) -> Self {
        Self {
            table,
            route,
            position,
            memory: SchemaMemory::default(),
            look_back,
            look_back_due: None,
            cursor: None,
            planner: Planner::default(),
            unfinished: None,
            reused_ids: ReusedIds::default(),
            search_due: None,
            due: None,
            has_more: false,
            is_read_in_run: false,
            failures: 0,
        }
    }
}

/// A source partition, and the offset at which `timestamp.initial=-1` starts it.
pub(crate) type StartOffset = (Arc<OffsetMap>, OffsetMap);

/// A task's read state, apart from its connection.
pub(crate) struct Work {
    pub(crate) settings: Arc<Settings>,
    pub(crate) readings: Vec<Reading>,
    pub(crate) out: mpsc::Sender<Delivery>,
    /// The last batches of a stalled read, which the table's position already includes.
    backlog: VecDeque<Vec<SourceRecord>>,
    /// The channel for start offsets. Each offset is followed by an empty batch in `out`, which orders it before the
    /// rows of its table.
    start_offsets: mpsc::Sender<StartOffset>,
    pub(crate) outages: Outages,
    /// The run in progress.
    pub(crate) run: Option<u64>,
}

impl Work {
    pub(crate) fn new(
        settings: Arc<Settings>,
        readings: Vec<Reading>,
        out: mpsc::Sender<Delivery>,
        start_offsets: mpsc::Sender<StartOffset>,
    ) -> Self {
        Self {
            settings,
            readings,
            out,
            backlog: VecDeque::new(),
            start_offsets,
            outages: Outages::default(),
            run: None,
        }
    }

    /// Returns the index of the table that is due first. Ties are broken by name.
    pub(crate) fn next(&self) -> usize {
        let key = |index: &usize| {
            let reading = &self.readings[*index];
            (self.is_copied(reading), reading.due, &reading.table)
        };
        (0..self.readings.len()).min_by_key(key).unwrap_or_default()
    }

    /// Whether this is a table that `bulk` mode has copied in the current run, and so does not read again.
    pub(crate) fn is_copied(&self, reading: &Reading) -> bool {
        reading.is_read_in_run && self.settings.progress.mode == Mode::Bulk
    }

    /// Makes every table due when a run begins. After a run, the poll interval applies again.
    pub(crate) fn set_run(&mut self, run: Option<u64>) {
        if std::mem::replace(&mut self.run, run) == run {
            return;
        }
        for reading in &mut self.readings {
            reading.is_read_in_run = false;
            reading.look_back_due = None;
            reading.due = reading.due.filter(|_| run.is_none());
        }
    }

    /// Reads the new rows. If rows remain, returns the delay before the next attempt.
    pub(crate) async fn read(
        &mut self,
        session: &mut dyn Session,
        index: usize,
    ) -> Result<Option<Duration>, DbError> {
        let cursor = self.cursor(session, index).await?;
        let before = self.upper_bound(session, index, &cursor).await?;
        self.read_late_rows(session, index, &cursor, before).await?;

        let start = self.readings[index].position;
        if let Some(range) = self.readings[index].unfinished.take() {
            self.read_range(
                session,
                index,
                &cursor,
                Range {
                    after: start,
                    ..range
                },
            )
            .await?;
        }

        let mut has_more = false;
        if self.readings[index].position == start {
            match self.plan(session, index, &cursor, before).await? {
                Plan::Read(range) => self.read_range(session, index, &cursor, range).await?,
                Plan::ReadPart(range) => {
                    self.read_range(session, index, &cursor, range).await?;
                    has_more = true;
                }
                Plan::ReadBlindly(range, error) => {
                    self.read_range(session, index, &cursor, range).await?;
                    self.warn_of_unchecked_transactions(index, error);
                }
                Plan::Wait(time) => return Ok(Some(time)),
                // Check the column types even though there is nothing to read, because a timestamp column of the wrong
                // type may never match a row.
                Plan::Nothing
                    if !cursor.timestamps.is_empty() && self.readings[index].search_due.is_none() =>
                {
                    self.check_columns(session, index, &cursor).await?;
                }
                Plan::Nothing => {}
            }
        }

        self.report_unread(session, index, &cursor).await;
        self.report_reused_ids(session, index, &cursor).await;
        // Continue a limited read at once only during a run. Outside of a run, a limit is meant to pace the reads.
        has_more |= self.run.is_some() && self.readings[index].unfinished.is_some();
        Ok(has_more.then_some(Duration::ZERO))
    }

    /// Delivers the batches of a stalled read. After [`DbError::Stalled`], close the connection and then call this, before
    /// another read.
    pub(crate) async fn deliver_backlog(&mut self) -> Result<(), DbError> {
        while let Some(records) = self.backlog.pop_front() {
            self.out.send(Ok(records)).await.map_err(|_| DbError::Stopped)?;
        }
        Ok(())
    }

    async fn read_range(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        range: Range,
    ) -> Result<(), DbError> {
        let table = self.readings[index].table.as_ref();
        let statement = statement::build(&self.settings, table, cursor, &range);
        let has_limit = statement::has_limit(&self.settings, table);
        let result = self.send(session, index, cursor, statement, Purpose::New).await;

        let reading = &mut self.readings[index];
        reading.unfinished = (has_limit && reading.position != range.after).then_some(range);
        result.map(drop)
    }

    /// Runs a statement, and sends those of its rows that `purpose` asks for. Returns the position of the last one.
    async fn send(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        statement: Statement,
        purpose: Purpose,
    ) -> Result<Option<Position>, DbError> {
        let sink = self
            .sink(index, cursor)
            .with_purpose(purpose)
            .with_outages(&self.outages);
        let reading = &mut self.readings[index];
        let sink = sink.with_memory(
            std::mem::take(&mut reading.memory),
            std::mem::take(&mut reading.look_back),
        );

        let (mut sink, result) = session.read(statement, sink).await;
        // A late row counts as sent once it is in a batch, so that batch is delivered after any error.
        if (purpose == Purpose::Late || matches!(result, Err(DbError::Field { .. })))
            && let Some(batch) = sink.finish_before_bad_row()
        {
            sink.deliver(batch).await?;
        }

        self.backlog = sink.take_backlog();
        let last_row = sink.last_row();
        let delivered;
        (reading.memory, reading.look_back, delivered) = sink.into_parts();
        // Advance even after an error, so that delivered rows are not read again.
        reading.position = delivered.unwrap_or(reading.position);
        if let LookBack::Ids(ids) = &mut reading.look_back {
            ids.rewind(
                reading
                    .position
                    .incrementing
                    .or(self.settings.progress.initial_incrementing),
            );
        }

        if !matches!(result, Err(DbError::Stalled)) {
            self.deliver_backlog().await?;
        }

        let Err(error @ DbError::Statement(_)) = result else {
            return result.map(|()| last_row);
        };
        // Check the cursor columns, because an unsuitable one is a likely cause of the failure and gives a more
        // specific error.
        match self.check_columns(session, index, cursor).await {
            Err(better @ DbError::Setting(_)) => Err(better),
            _ => Err(error),
        }
    }

    fn sink(&self, index: usize, cursor: &Cursor) -> RowSink {
        let Reading { route, position, .. } = &self.readings[index];
        RowSink::new(&self.settings, route, cursor.clone(), *position, self.out.clone())
    }

    /// Reports a table that reuses IDs. A custom query is not checked, because its filter can remove and add old IDs.
    async fn report_reused_ids(&mut self, session: &mut dyn Session, index: usize, cursor: &Cursor) {
        let reading = &mut self.readings[index];
        if self.settings.progress.mode == Mode::Incrementing
            && reading.reused_ids.is_due()
            && let Some(table) = &reading.table
            && let Some(column) = &cursor.incrementing
            && let Some(offset) = reading.position.incrementing
        {
            let findings = reading
                .reused_ids
                .check(session, &self.settings, table, column, offset, &reading.look_back)
                .await;
            self.outages.set_unread(&reading.route.source, findings);
        }
    }

    /// Reports the rows that a timestamp mode does not read. An error here becomes a finding, because the read itself
    /// has succeeded. The next read checks the connection.
    async fn report_unread(&mut self, session: &mut dyn Session, index: usize, cursor: &Cursor) {
        let is_recent = self.readings[index]
            .search_due
            .is_some_and(|due| Instant::now() < due);
        if cursor.timestamps.is_empty() || is_recent {
            return;
        }

        let found = self.find_unread(session, index, cursor).await;
        let settings = &self.settings;
        let reading = &mut self.readings[index];
        let source = &reading.route.source;
        let findings = found.unwrap_or_else(|error| vec![unread::failure(settings, source, error)]);
        reading.search_due = Some(Instant::now() + unread::pause(settings, &findings));
        self.outages.set_unread(source, findings);
    }

    async fn find_unread(
        &self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
    ) -> Result<Vec<Finding>, DbError> {
        let settings = &self.settings;
        let reading = &self.readings[index];
        let table = reading.table.as_ref();
        let route = &reading.route;
        // The read may have taken hours, so ask for the time again.
        let columns = statement::without_rows(settings, table);
        let now = session.now(&settings.temporal, &columns, &cursor.timestamps);
        let now = within(&settings.connection, METADATA_TIMEOUT, now).await?;

        let mut searches = vec![Unread::in_future(now)];
        if table.is_none() || !settings.progress.validate_non_null {
            searches.push(Unread::WithoutTimestamp);
        }

        let mut findings = Vec::new();
        for unread in searches {
            let statement = statement::first_unread(settings, table, cursor, unread);
            let sink = self.sink(index, cursor).with_purpose(Purpose::Count);
            let (sink, result) = session.read(statement, sink).await;
            result?;
            if sink.has_rows() {
                findings.push(unread.finding(&route.source, &cursor.timestamps));
            }
        }
        Ok(findings)
    }

    async fn cursor(&mut self, session: &mut dyn Session, index: usize) -> Result<Cursor, DbError> {
        let reading = &mut self.readings[index];
        if let Some(cursor) = &reading.cursor {
            return Ok(cursor.clone());
        }
        let progress = &self.settings.progress;
        let uses_columns = progress.mode.uses_incrementing() || progress.mode.uses_timestamp();
        let cursor = match &reading.table {
            Some(table) if uses_columns => {
                let columns = session.columns(table);
                let facts = within(&self.settings.connection, METADATA_TIMEOUT, columns).await?;
                if facts.is_empty() {
                    return Err(DbError::Statement(
                        "there is no such table, or it may not be read".into(),
                    ));
                }
                cursor::for_table(progress, table, &facts)?
            }
            Some(_) => Cursor::default(),
            None => cursor::for_query(progress)?,
        };
        Ok(reading.cursor.insert(cursor).clone())
    }

    /// Returns the database's time minus the configured delay. New rows may still appear with timestamps from then on.
    async fn upper_bound(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
    ) -> Result<Moment, DbError> {
        let progress = &self.settings.progress;
        if !progress.mode.uses_timestamp() {
            return Ok(Moment::default());
        }

        let reading = &mut self.readings[index];
        let columns = statement::without_rows(&self.settings, reading.table.as_ref());
        let now = session.now(&self.settings.temporal, &columns, &cursor.timestamps);
        let now = within(&self.settings.connection, METADATA_TIMEOUT, now).await?;

        if progress.initial_timestamp == InitialTimestamp::Now && reading.position.timestamp.is_none() {
            reading.position.timestamp = Some(now);
            // This offset is committed even if no row follows, or a restart would start later and miss the rows in between.
            let start = (
                Arc::clone(&reading.route.partition.current),
                reading.position.to_map(),
            );
            self.start_offsets
                .send(start)
                .await
                .map_err(|_| DbError::Stopped)?;
            self.out
                .send(Ok(Vec::new()))
                .await
                .map_err(|_| DbError::Stopped)?;
        }

        Ok(now.truncated_to_millis().minus(progress.delay))
    }

    async fn plan(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        before: Moment,
    ) -> Result<Plan, DbError> {
        let Reading {
            table,
            route,
            position,
            planner,
            ..
        } = &mut self.readings[index];

        let range = Range {
            after: *position,
            before,
            up_to: None,
        };
        let plan = planner
            .plan(
                session,
                &self.settings,
                table.as_ref(),
                cursor,
                range,
                &route.source,
            )
            .await?;
        self.outages.set_notice(&route.source, planner.notice());
        Ok(plan)
    }

    fn warn_of_unchecked_transactions(&mut self, index: usize, error: DbError) {
        let reading = &mut self.readings[index];
        reading.planner.is_blind = true;
        let is_masked = self.settings.query.as_ref().is_some_and(|query| query.is_masked);
        let error = if is_masked {
            error.without_statement()
        } else {
            error
        };
        let source = &reading.route.source;
        self.outages.set_notice(source, reading.planner.notice());
        tracing::warn!(
            %source, error = %Chain(&error),
            "could not check for open transactions, so a row that is committed after a later one may be missed"
        );
    }

    /// Checks the types of the cursor columns, by running the statement without rows.
    async fn check_columns(
        &self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
    ) -> Result<(), DbError> {
        let reading = &self.readings[index];
        let statement = statement::without_rows(&self.settings, reading.table.as_ref());
        session.read(statement, self.sink(index, cursor)).await.1
    }
}

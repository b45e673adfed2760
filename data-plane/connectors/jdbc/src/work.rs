//! One read of a table or query, from the last position up to the point where no open transaction can still add rows.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, OffsetMap};
use towpath_java_time::moment::Moment;

use crate::cursor;
use crate::database::Database;
use crate::error::DbError;
use crate::fence::{Fence, Upcoming, Verdict};
use crate::keys::choices::Mode;
use crate::offset::Position;
use crate::outages::Outages;
use crate::reader::within;
use crate::rows::{Cursor, Delivery, Route, RowSink};
use crate::schema::SchemaMemory;
use crate::session::Session;
use crate::settings::{InitialTimestamp, Settings};
use crate::statement::{self, Range};
use crate::table::TableId;
use crate::unread::{self, Unread};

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
    /// The cursor columns, once they have been resolved.
    cursor: Option<Cursor>,
    fence: Fence,
    /// Whether the check for open transactions has failed and a warning was logged.
    is_blind: bool,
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
    pub(crate) fn new(table: Option<TableId>, route: Arc<Route>, position: Position) -> Self {
        Self {
            table,
            route,
            position,
            memory: SchemaMemory::default(),
            cursor: None,
            fence: Fence::default(),
            is_blind: false,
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
    /// Each offset is followed by an empty batch in `out`, which orders it before the rows of its table.
    start_offsets: mpsc::Sender<StartOffset>,
    pub(crate) outages: Outages,
    /// The run in progress.
    pub(crate) run: Option<u64>,
}

/// What to do with a range of rows.
enum Plan {
    Read(Range),
    /// Read this range; more rows remain for another read.
    ReadPart(Range),
    /// Read this range, although the check for open transactions failed with this error.
    ReadBlindly(Range, DbError),
    Wait(Duration),
    Nothing,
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
        let range = Range {
            after: self.readings[index].position,
            before,
            up_to: None,
        };
        let (range, again, blindness) = match self.plan(session, index, &cursor, range).await? {
            Plan::Read(range) => (range, None, None),
            Plan::ReadPart(range) => (range, Some(Duration::ZERO), None),
            Plan::ReadBlindly(range, error) => (range, None, Some(error)),
            Plan::Wait(time) => return Ok(Some(time)),
            Plan::Nothing => return Ok(None),
        };
        let reading = &mut self.readings[index];
        let statement = statement::build(&self.settings, reading.table.as_ref(), &cursor, &range);
        let (settings, route) = (&self.settings, &reading.route);
        let sink = RowSink::new(
            settings,
            route,
            cursor.clone(),
            reading.position,
            self.out.clone(),
        );
        let sink = sink
            .with_schema_memory(std::mem::take(&mut reading.memory))
            .with_outages(&self.outages);
        let (mut sink, result) = session.read(statement, sink).await;
        if let Err(DbError::Field { .. }) = &result
            && let Some(batch) = sink.finish_before_bad_row()
        {
            sink.deliver(batch).await?;
        }
        let (memory, delivered) = sink.into_parts();
        reading.memory = memory;
        // Advance even after an error, so that delivered rows are not read again.
        reading.position = delivered.unwrap_or(reading.position);
        // Outside of a run, a limit is meant to pace the reads.
        let continues = self.run.is_some()
            && reading.position != range.after
            && statement::has_limit(&self.settings, reading.table.as_ref());
        match (result, blindness) {
            (Ok(()), Some(error)) => self.warn_of_unchecked_transactions(index, error),
            (Ok(()), None) => {}
            (Err(error @ DbError::Statement(_)), _) => {
                return Err(self.explain(session, index, cursor, error).await);
            }
            (Err(error), _) => return Err(error),
        }
        self.report_unread(session, index, &cursor).await;
        Ok(again.or(continues.then_some(Duration::ZERO)))
    }

    /// Reports the rows that a timestamp mode does not read. An error is a finding, because the read has succeeded. The
    /// next turn checks the connection.
    async fn report_unread(&mut self, session: &mut dyn Session, index: usize, cursor: &Cursor) {
        let is_recent = self.readings[index]
            .search_due
            .is_some_and(|due| Instant::now() < due);
        if cursor.timestamps.is_empty() || is_recent {
            return;
        }
        let found = self.find_unread(session, index, cursor).await;
        let (settings, reading) = (&self.settings, &mut self.readings[index]);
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
        let (settings, reading) = (&self.settings, &self.readings[index]);
        let (table, route) = (reading.table.as_ref(), &reading.route);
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
            let sink = RowSink::new(
                settings,
                route,
                cursor.clone(),
                reading.position,
                self.out.clone(),
            );
            let (sink, result) = session.read(statement, sink.counting()).await;
            result?;
            if sink.has_counted_rows() {
                findings.push(unread.finding(
                    &route.source,
                    &cursor.timestamps,
                    settings.progress.unread_severity,
                ));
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
            // Committed even if no row follows, or a restart would start later and miss the rows in between.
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

    /// Limits or postpones the read if open transactions may still add rows to the range.
    async fn plan(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        mut range: Range,
    ) -> Result<Plan, DbError> {
        let settings = &self.settings;
        let (mode, transaction_wait) = (settings.progress.mode, settings.progress.transaction_wait);
        let reading = &mut self.readings[index];
        let has_one_writer = settings.database() == Database::Sqlite;
        if mode == Mode::Bulk || has_one_writer || transaction_wait.is_zero() || reading.is_blind {
            return Ok(Plan::Read(range));
        }
        let by_number = cursor
            .incrementing
            .as_ref()
            .filter(|_| mode == Mode::Incrementing);
        let upcoming = Upcoming {
            source: statement::source(settings, reading.table.as_ref()),
            column: by_number.map(|name| statement::column_name(settings, name)),
            after: statement::first_id(settings, &range),
            is_table: reading.table.is_some(),
        };
        let ahead = match session.ahead(&upcoming).await {
            Ok(ahead) => ahead,
            // If the table or the query is at fault, the read itself gives a better error.
            Err(error @ DbError::Statement(_)) => return Ok(Plan::ReadBlindly(range, error)),
            Err(error) => return Err(error),
        };
        if by_number.is_some() && ahead.last.is_none() {
            return Ok(Plan::Nothing);
        }
        range.up_to = ahead.last;
        let source = &reading.route.source;
        let verdict = reading.fence.judge(range, ahead.open, transaction_wait, source);
        let held = "new rows are held back until a transaction that writes to the same table ends; end that transaction";
        self.outages
            .set_notice(source, reading.fence.is_overdue().then_some(held));
        Ok(match verdict {
            Verdict::Read(range) if ahead.has_more => Plan::ReadPart(range),
            Verdict::Read(range) => Plan::Read(range),
            Verdict::Wait(time) => Plan::Wait(time),
        })
    }

    fn warn_of_unchecked_transactions(&mut self, index: usize, error: DbError) {
        let reading = &mut self.readings[index];
        reading.is_blind = true;
        let is_masked = self.settings.query.as_ref().is_some_and(|query| query.is_masked);
        let error = if is_masked {
            error.without_statement()
        } else {
            error
        };
        let source = &reading.route.source;
        let notice = "open transactions cannot be checked, so a row that is committed after a later one may be missed; \
                      find the error with `kcctl logs`, fix it, and restart the task";
        self.outages.set_notice(source, Some(notice));
        tracing::warn!(
            %source, error = %Chain(&error),
            "could not check for open transactions, so a row that is committed after a later one may be missed"
        );
    }

    /// Tries to replace a statement error with a more specific one. An unsuitable cursor column is a likely cause, and
    /// running the statement without rows reveals it.
    async fn explain(
        &self,
        session: &mut dyn Session,
        index: usize,
        cursor: Cursor,
        error: DbError,
    ) -> DbError {
        let reading = &self.readings[index];
        let statement = statement::without_rows(&self.settings, reading.table.as_ref());
        let (settings, route) = (&self.settings, &reading.route);
        let sink = RowSink::new(settings, route, cursor, reading.position, self.out.clone());
        match session.read(statement, sink).await {
            (_, Err(better @ DbError::Setting(_))) => better,
            _ => error,
        }
    }
}

//! The reads that look for rows below the position. See [`crate::source::look_back`].

use std::time::Duration;

use tokio::time::Instant;
use towpath_java_time::moment::Moment;
use towpath_sql_client::error::DbError;

use super::Work;
use crate::source::look_back::{LookBack, RecentRows};
use crate::source::offset::Position;
use crate::source::rows::{Cursor, Purpose};
use crate::source::session::Session;
use crate::source::statement;

/// The pause after a search that has found nothing, as a multiple of its duration. Without an index, it scans the table.
const PAUSE_FACTOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(60);

impl Work {
    /// Sends the rows that have appeared below the position. `before` is the upper bound of this poll.
    pub(super) async fn read_late_rows(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        before: Moment,
    ) -> Result<(), DbError> {
        let started = Instant::now();
        if self.readings[index]
            .look_back_due
            .is_some_and(|due| started < due)
        {
            return Ok(());
        }

        let last_row = match self.readings[index].look_back {
            LookBack::Off => return Ok(()),
            LookBack::Ids(_) => self.read_missing_ids(session, index, cursor).await?,
            LookBack::Times(_) => self.read_window(session, index, cursor, before).await?,
        };

        let pause = (started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
        self.readings[index].look_back_due = last_row.is_none().then(|| Instant::now() + pause);
        Ok(())
    }

    async fn read_missing_ids(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
    ) -> Result<Option<Position>, DbError> {
        let reading = &mut self.readings[index];
        let ranges = match &mut reading.look_back {
            LookBack::Ids(ids) => ids.ranges(),
            _ => &[],
        };
        if ranges.is_empty() {
            return Ok(None);
        }

        // Probe first, because that is one statement. A read also needs the table's description.
        let table = reading.table.as_ref();
        let probe = statement::probe_ids(&self.settings, table, cursor, ranges);
        if session.integer(&probe).await? == Some(0) {
            return Ok(None);
        }

        let statement = statement::with_ids(&self.settings, table, cursor, ranges);
        let last_row = self
            .send(session, index, cursor, statement, Purpose::Late)
            .await?;
        self.readings[index]
            .reused_ids
            .note_late_row(last_row.and_then(|row| row.incrementing));
        Ok(last_row)
    }

    async fn read_window(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        before: Moment,
    ) -> Result<Option<Position>, DbError> {
        let position = self.readings[index].position;
        let window = self
            .recent_rows(index)
            .and_then(|rows| rows.begin_survey(position, before));
        self.read_times(session, index, cursor, window, Purpose::Survey)
            .await?;

        let late = self.recent_rows(index).and_then(RecentRows::end_survey);
        let last_row = self
            .read_times(session, index, cursor, late, Purpose::Late)
            .await?;

        if let Some(rows) = self.recent_rows(index) {
            rows.advance(before);
        }
        Ok(last_row)
    }

    async fn read_times(
        &mut self,
        session: &mut dyn Session,
        index: usize,
        cursor: &Cursor,
        times: Option<(Moment, Moment)>,
        purpose: Purpose,
    ) -> Result<Option<Position>, DbError> {
        let Some(times) = times else {
            return Ok(None);
        };
        let statement =
            statement::with_times(&self.settings, self.readings[index].table.as_ref(), cursor, times);
        self.send(session, index, cursor, statement, purpose).await
    }

    fn recent_rows(&mut self, index: usize) -> Option<&mut RecentRows> {
        match &mut self.readings[index].look_back {
            LookBack::Times(rows) => Some(rows),
            _ => None,
        }
    }
}

//! Decides how far a table or query can be read, by asking the database for its open transactions.

use std::time::Duration;

use tokio::time::Instant;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use crate::source::fence::{Ahead, Fence, Upcoming, UpcomingTimes, Verdict};
use crate::source::keys::choices::Mode;
use crate::source::rows::Cursor;
use crate::source::session::Session;
use crate::source::settings::Settings;
use crate::source::statement::{self, Range};

/// While rows are held back, the minimum pause after a check for open transactions, as a multiple of that check's
/// duration.
const PAUSE_FACTOR: u32 = 4;

/// What to do with a range of rows.
pub(super) enum Plan {
    Read(Range),
    /// Read this range; more rows remain for another read.
    ReadPart(Range),
    /// Read this range, although the check for open transactions failed with this error.
    ReadBlindly(Range, DbError),
    Wait(Duration),
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct Planner {
    fence: Fence,
    /// Whether the check for open transactions has failed and a warning was logged.
    pub(super) is_blind: bool,
}

impl Planner {
    /// Limits or postpones the read if open transactions may still add rows to the range.
    pub(super) async fn plan(
        &mut self,
        session: &mut dyn Session,
        settings: &Settings,
        table: Option<&TableId>,
        cursor: &Cursor,
        mut range: Range,
        source: &str,
    ) -> Result<Plan, DbError> {
        let progress = &settings.progress;
        let has_one_writer = settings.database() == Database::Sqlite;
        if progress.mode == Mode::Bulk
            || has_one_writer
            || progress.transaction_wait.is_zero()
            || self.is_blind
        {
            return Ok(Plan::Read(range));
        }

        let started = Instant::now();
        let checked = self.fence.range_to_check(range);
        let ahead = match look_ahead(
            session,
            settings,
            table,
            cursor,
            &checked,
            self.fence.is_holding(),
        )
        .await
        {
            Ok(Some(ahead)) => ahead,
            Ok(None) => {
                self.fence.release();
                return Ok(Plan::Nothing);
            }
            // Read anyway, because if the table or the query is at fault, the read itself gives a better error.
            Err(error @ DbError::Statement(_)) => return Ok(Plan::ReadBlindly(range, error)),
            Err(error) => return Err(error),
        };

        range.up_to = ahead.last;
        range.before = checked.before.minus(ahead.lag);
        let has_more = ahead.has_more;
        Ok(
            match self.fence.judge(range, ahead, progress.transaction_wait, source) {
                Verdict::Read(range) if !has_more => Plan::Read(range),
                Verdict::Read(range) | Verdict::ReadPart(range) => Plan::ReadPart(range),
                Verdict::Wait(time) => Plan::Wait(time.max(started.elapsed() * PAUSE_FACTOR)),
            },
        )
    }

    /// What the user should know about open transactions.
    pub(super) fn notice(&self) -> Option<String> {
        if !self.is_blind {
            return self.fence.notice();
        }
        let notice = "open transactions cannot be checked, so a row that is committed after a later one may be missed; \
                      find the error with `kcctl logs`, fix it, and restart the task";
        Some(notice.to_owned())
    }
}

/// Returns `None` if the range is known to have no committed rows.
async fn look_ahead(
    session: &mut dyn Session,
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    range: &Range,
    is_held: bool,
) -> Result<Option<Ahead>, DbError> {
    match (&cursor.incrementing, settings.progress.mode) {
        (Some(column), Mode::Incrementing) => {
            let upcoming = Upcoming {
                source: statement::source(settings, table),
                column: statement::column_name(settings, column),
                after: statement::first_id(settings, range),
                is_table: table.is_some(),
            };
            session.ahead_of_ids(&upcoming).await
        }
        _ => {
            let upcoming = UpcomingTimes {
                settings,
                table,
                cursor,
                range,
                is_held,
            };
            session.ahead_of_times(&upcoming).await
        }
    }
}

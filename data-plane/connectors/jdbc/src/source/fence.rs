//! Keeps the reader from skipping rows of in-flight transactions. IDs and timestamps are assigned in order, but
//! transactions commit in any order, so a row can become visible after the reader has passed its position. A range is
//! therefore read only after all transactions that could still add rows to it have ended.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connector_kit::{Backoff, Jitter};
use towpath_java_time::moment::Moment;
use towpath_sql_client::table::TableId;

use super::rows::Cursor;
use super::settings::Settings;
use super::statement::Range;

/// Log a warning after waiting this long for a transaction. Most transactions take milliseconds.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// The initial and maximum intervals between checks for whether a transaction has ended.
const FIRST_RECHECK: Duration = Duration::from_millis(50);
const MAX_RECHECK: Duration = Duration::from_secs(1);
/// The interval between checks after [`WARN_AFTER`]. One idle session can hold back hundreds of tables.
const OVERDUE_RECHECK: Duration = Duration::from_secs(5);
/// After waiting this long, the rows that are older than all open transactions are read separately.
const READ_PART_AFTER: Duration = Duration::from_secs(1);
/// How long a transaction that has taken an ID may stay invisible to the check for open transactions. It is invisible
/// until a PostgreSQL standby learns of it, or until its MySQL statement writes the row.
const VISIBILITY_DELAY: Duration = Duration::from_millis(500);

/// Describes the rows that the next read would cover in a timestamp mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UpcomingTimes<'a> {
    pub(crate) settings: &'a Settings,
    /// The table, or `None` for the custom query.
    pub(crate) table: Option<&'a TableId>,
    pub(crate) cursor: &'a Cursor,
    pub(crate) range: &'a Range,
    /// Whether an earlier check has found rows that are still held back.
    pub(crate) is_held: bool,
}

/// Describes the rows that the next read would cover in `incrementing` mode.
#[derive(Clone, Debug)]
pub(crate) struct Upcoming {
    /// The SQL text after `FROM`.
    pub(crate) source: String,
    /// The incrementing column.
    pub(crate) column: String,
    /// The last ID that was read.
    pub(crate) after: Option<i64>,
    /// Whether `source` is a table, so that a large backlog can be inspected in chunks. A custom query is not chunked,
    /// because the database would re-evaluate it for each chunk.
    pub(crate) is_table: bool,
}

impl Upcoming {
    /// Builds the `FROM ... WHERE ...` clause for rows after the last ID read, optionally up to `up_to`. Integers are
    /// inlined, since they need no placeholder.
    pub(crate) fn rows(&self, up_to: Option<i64>) -> String {
        let column = &self.column;
        let after = match self.after {
            Some(id) => format!("{column} > {id}"),
            None => format!("{column} IS NOT NULL"),
        };
        let up_to = up_to
            .map(|id| format!(" AND {column} <= {id}"))
            .unwrap_or_default();
        format!("FROM {} WHERE {after}{up_to}", self.source)
    }
}

/// The database's view of the rows that the next read would cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ahead {
    /// The largest committed ID; `None` in the timestamp modes.
    pub(crate) last: Option<i64>,
    /// The transactions or rows that may still add to the range, keyed by a name that is stable across checks.
    pub(crate) open: BTreeMap<String, Open>,
    pub(crate) coverage: Coverage,
    /// How far a standby's data is behind its clock.
    pub(crate) lag: Duration,
    /// Whether more rows follow `last`.
    pub(crate) has_more: bool,
}

/// Something that may still add rows to a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Open {
    /// An uncommitted row. Its name contains its key, so messages omit the name.
    Row,
    /// A transaction that may have rows anywhere in the range.
    Writer,
    /// A transaction that may use its start time as the timestamp of its rows, as PostgreSQL's `now()` does. `age` is
    /// `None` if the server hides it.
    Started { age: Option<Duration> },
}

/// What [`Ahead::open`] lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// Everything that can add rows to the range. An entry that first appears in a later check belongs to a later
    /// range.
    #[default]
    Complete,
    /// Like `Complete`, but an entry may appear up to [`VISIBILITY_DELAY`] late.
    Delayed,
    /// The rows in the range that are uncommitted now. The same range is checked repeatedly until it has no uncommitted
    /// rows.
    Range,
}

/// Whether to read a range now or wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Read(Range),
    /// Read this first part of the range. The rest needs another check.
    ReadPart(Range),
    /// Check again after this delay.
    Wait(Duration),
}

#[derive(Debug)]
struct Held {
    range: Range,
    open: BTreeMap<String, Open>,
    coverage: Coverage,
    has_more: bool,
    since: Instant,
    /// The end of the last [`Verdict::ReadPart`].
    read_before: Option<Moment>,
    recheck: Backoff,
    has_warned: bool,
}

impl Held {
    fn new(range: Range, ahead: &Ahead) -> Self {
        Self {
            range,
            open: ahead.open.clone(),
            coverage: ahead.coverage,
            has_more: ahead.has_more,
            since: Instant::now(),
            read_before: None,
            recheck: Backoff::new(FIRST_RECHECK, MAX_RECHECK).with_jitter(Jitter::None),
            has_warned: false,
        }
    }

    fn update(&mut self, open: BTreeMap<String, Open>) {
        match self.coverage {
            Coverage::Complete => self.open.retain(|name, _| open.contains_key(name)),
            Coverage::Delayed | Coverage::Range => self.open = open,
        }
        if self.coverage == Coverage::Delayed && self.since.elapsed() >= VISIBILITY_DELAY {
            self.coverage = Coverage::Complete;
        }
    }

    /// Returns the time before which no open transaction can add rows. If the server hides a transaction's age,
    /// `max_wait` is assumed, because older transactions are ignored anyway.
    fn safe_before(&self, max_wait: Duration) -> Option<Moment> {
        let bounds = self.open.values().map(|open| match open {
            Open::Started { age } => Some(self.range.before.minus(age.unwrap_or(max_wait))),
            Open::Row | Open::Writer => None,
        });
        bounds.min().flatten()
    }

    fn next_wait(&mut self, source: &str) -> Duration {
        if self.since.elapsed() < WARN_AFTER {
            return self.recheck.next_wait();
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(source, "{}", held_message(&self.open));
        }
        OVERDUE_RECHECK
    }
}

/// Holds back the next range of one table or query until the transactions that may add rows to it have ended.
#[derive(Debug, Default)]
pub(crate) struct Fence {
    held: Option<Held>,
    /// Transactions for which the wait has timed out.
    given_up: BTreeMap<String, Open>,
    /// Describes the last timeout. It is kept after the transaction ends, because the skipped rows are lost only when
    /// that transaction commits.
    last_timeout: Option<String>,
}

impl Fence {
    /// Describes a long wait, or one that has timed out.
    pub(crate) fn notice(&self) -> Option<String> {
        match &self.held {
            Some(held) if held.has_warned => Some(held_message(&held.open)),
            _ => self.last_timeout.clone(),
        }
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Returns the range to ask the database about. `newest` is the range of all rows that have not been read.
    pub(crate) fn range_to_check(&self, newest: Range) -> Range {
        match &self.held {
            Some(held) if held.coverage == Coverage::Range => held.range,
            _ => newest,
        }
    }

    /// Forgets the range that is held back.
    pub(crate) fn release(&mut self) {
        self.held = None;
    }

    /// Decides whether `range` may be read, given the open transactions that may still add rows to it. A held-back
    /// range does not grow, so it is eventually released even if new transactions keep starting.
    pub(crate) fn judge(
        &mut self,
        range: Range,
        mut ahead: Ahead,
        max_wait: Duration,
        source: &str,
    ) -> Verdict {
        self.given_up.retain(|name, _| ahead.open.contains_key(name));
        ahead.open.retain(|name, _| !self.given_up.contains_key(name));
        // Give up at once on transactions older than `max_wait`. Otherwise each restart of the task would wait again
        // for a session that has been idle for days.
        let is_too_old = |open: &Open| matches!(open, Open::Started { age: Some(age) } if *age >= max_wait);
        let too_old = ahead.open.extract_if(.., |_, open| is_too_old(open)).collect();
        self.give_up(too_old, source);

        if ahead.open.is_empty() && ahead.coverage != Coverage::Delayed {
            self.release();
            return Verdict::Read(range);
        }

        let mut held = self.held.take().unwrap_or_else(|| Held::new(range, &ahead));
        held.range.after = range.after;
        held.update(ahead.open);
        let waited = held.since.elapsed();
        if (held.open.is_empty() && held.coverage != Coverage::Delayed) || waited >= max_wait {
            self.give_up(held.open, source);
            // Use the lower of the two upper bounds, because the latest check may end earlier, before a row that has
            // appeared in the held range.
            let up_to = held.range.up_to.min(range.up_to);
            let range = Range { up_to, ..held.range };
            return if held.has_more {
                Verdict::ReadPart(range)
            } else {
                Verdict::Read(range)
            };
        }

        let held = self.held.insert(held);
        match held.safe_before(max_wait) {
            Some(before) if waited >= READ_PART_AFTER && Some(before) > held.read_before => {
                held.read_before = Some(before);
                Verdict::ReadPart(Range { before, ..held.range })
            }
            _ => Verdict::Wait(held.next_wait(source).min(max_wait - waited)),
        }
    }

    fn give_up(&mut self, mut open: BTreeMap<String, Open>, source: &str) {
        if !open.is_empty() {
            let message = self.last_timeout.insert(timeout_message(&open));
            tracing::warn!(source, "{message}");
            self.given_up.append(&mut open);
        }
    }
}

fn first_name(open: &BTreeMap<String, Open>) -> &str {
    match open.first_key_value() {
        Some((name, Open::Writer | Open::Started { .. })) => name,
        Some((_, Open::Row)) | None => "a transaction that writes to the same table",
    }
}

fn held_message(open: &BTreeMap<String, Open>) -> String {
    format!(
        "new rows are held back until {} ends, because it may add rows before them; end that transaction",
        first_name(open)
    )
}

fn timeout_message(open: &BTreeMap<String, Open>) -> String {
    format!(
        "timed out waiting for {}, so its rows may be missed; if it has committed any, stop the connector and lower the \
         offset with `kcctl patch offsets`. Raise `open.transactions.wait.ms` to wait longer. Restarting the task clears \
         this notice",
        first_name(open)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::offset::Position;

    fn up_to(last: i64) -> Range {
        Range {
            after: Position::default(),
            before: Moment::default(),
            up_to: Some(last),
        }
    }

    const MAX_WAIT: Duration = Duration::from_secs(60);

    fn judge(fence: &mut Fence, last: i64, open: &[&str]) -> Option<i64> {
        judge_with(fence, last, open, Coverage::Complete)
    }

    fn judge_with(fence: &mut Fence, last: i64, open: &[&str], coverage: Coverage) -> Option<i64> {
        let open = open.iter().map(|&one| (one.to_owned(), Open::Writer)).collect();
        let ahead = Ahead {
            open,
            coverage,
            ..Ahead::default()
        };
        match fence.judge(fence.range_to_check(up_to(last)), ahead, MAX_WAIT, "t") {
            Verdict::Read(range) | Verdict::ReadPart(range) => range.up_to,
            Verdict::Wait(_) => None,
        }
    }

    /// Polls each second from time 1,000 on, while one transaction stays open. Returns the time and the upper bound of
    /// the first three reads.
    async fn reads_during_transaction(start: Option<i64>) -> Vec<(i64, i64)> {
        let mut fence = Fence::default();
        let mut reads = Vec::new();
        for now in 1000..1100_i64 {
            let age = start.map(|start| Duration::from_secs(now.abs_diff(start)));
            let ahead = Ahead {
                open: [("idle".to_owned(), Open::Started { age })].into(),
                ..Ahead::default()
            };
            let range = Range {
                before: Moment::new(now, 0),
                ..up_to(0)
            };
            if let Verdict::Read(range) | Verdict::ReadPart(range) = fence.judge(range, ahead, MAX_WAIT, "t")
            {
                reads.push((now, range.before.seconds()));
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!(fence.notice().unwrap().starts_with("timed out waiting for idle"));
        reads.truncate(3);
        reads
    }

    #[tokio::test(start_paused = true)]
    async fn idle_transaction_holds_back_only_newer_rows_and_only_until_the_timeout() {
        assert_eq!(
            reads_during_transaction(Some(990)).await,
            [(1001, 990), (1050, 1050), (1051, 1051)]
        );
        assert_eq!(
            reads_during_transaction(None).await,
            [(1001, 940), (1060, 1000), (1061, 1061)]
        );
        assert_eq!(reads_during_transaction(Some(5)).await[0], (1000, 1000));
    }

    #[tokio::test(start_paused = true)]
    async fn standby_waits_for_a_transaction_that_appears_late() {
        let mut fence = Fence::default();
        assert_eq!(judge_with(&mut fence, 5, &[], Coverage::Delayed), None);
        tokio::time::advance(VISIBILITY_DELAY).await;
        assert_eq!(judge_with(&mut fence, 6, &["a"], Coverage::Delayed), None);
        assert_eq!(judge_with(&mut fence, 7, &["b"], Coverage::Delayed), Some(5));
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_range_ends_before_a_row_that_appears_in_it() {
        let mut fence = Fence::default();
        assert_eq!(judge_with(&mut fence, 9, &[], Coverage::Delayed), None);
        tokio::time::advance(VISIBILITY_DELAY).await;
        assert_eq!(judge_with(&mut fence, 6, &[], Coverage::Delayed), Some(6));
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_part_of_a_backlog_is_still_only_a_part() {
        let delayed = |has_more| Ahead {
            has_more,
            coverage: Coverage::Delayed,
            ..Ahead::default()
        };
        let mut fence = Fence::default();
        fence.judge(up_to(3), delayed(true), MAX_WAIT, "t");
        tokio::time::advance(VISIBILITY_DELAY).await;
        let verdict = fence.judge(up_to(1000), delayed(false), MAX_WAIT, "t");
        assert_eq!(verdict, Verdict::ReadPart(up_to(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn range_waits_for_uncommitted_rows_that_appear_in_it_later() {
        let mut fence = Fence::default();
        assert_eq!(judge_with(&mut fence, 5, &["a"], Coverage::Range), None);
        assert_eq!(judge_with(&mut fence, 6, &["b"], Coverage::Range), None);
        assert_eq!(judge_with(&mut fence, 7, &[], Coverage::Range), Some(5));
    }

    #[tokio::test(start_paused = true)]
    async fn rows_wait_only_for_transactions_that_were_already_open() {
        let mut fence = Fence::default();
        assert_eq!(judge(&mut fence, 5, &[]), Some(5));
        assert_eq!(judge(&mut fence, 9, &["a", "b"]), None);
        assert_eq!(judge(&mut fence, 12, &["b", "c"]), None);
        assert_eq!(judge(&mut fence, 15, &["c", "d"]), Some(9), "c and d began later");
        assert_eq!(judge(&mut fence, 15, &["d"]), None);
        assert_eq!(judge(&mut fence, 16, &[]), Some(16));
    }

    #[tokio::test(start_paused = true)]
    async fn long_running_transaction_is_ignored_after_the_timeout() {
        let mut fence = Fence::default();
        assert_eq!(judge(&mut fence, 5, &["idle"]), None);
        tokio::time::advance(Duration::from_secs(61)).await;
        assert_eq!(judge(&mut fence, 7, &["idle", "x"]), Some(5));
        assert_eq!(
            judge(&mut fence, 8, &["idle"]),
            Some(8),
            "it does not count any more"
        );
        assert_eq!(judge(&mut fence, 9, &["idle", "y"]), None, "others do");
        assert_eq!(judge(&mut fence, 9, &["idle"]), Some(9));
    }
}

//! The connector's position in the log, and its form as a Debezium offset.
//!
//! Transactions arrive in commit order. The positions of their changes are not ordered across transactions, and several
//! changes can share one. A restart therefore begins at the last commit, and skips only inside the one transaction that
//! the offset names.

use std::sync::{Arc, LazyLock};

use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};
use towpath_copy::connector::offset::VERSION_KEY;
use towpath_postgres_wire::Lsn;

/// Towpath's own fields, which Debezium ignores. The identifier is a string, because JavaScript would round it.
const SYSTEM_KEY: &str = "towpath_system_id";
const TIMELINE_KEY: &str = "towpath_timeline";
const STARTED_KEY: &str = "towpath_server_start_ms";
const GAP_KEY: &str = "towpath_gap";

/// The server whose log a position refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerId {
    pub(crate) system: Arc<str>,
    /// `None` for a standby, whose timeline can change while it streams.
    pub(crate) run: Option<Run>,
}

/// A primary's time between a start and a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) timeline: i64,
    pub(crate) started_ms: i64,
}

/// The kind of the last message that was processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Begin,
    Commit,
    Insert,
    Update,
    Delete,
    Truncate,
    Message,
}

const KINDS: [(Kind, &str); 7] = [
    (Kind::Begin, "BEGIN"),
    (Kind::Commit, "COMMIT"),
    (Kind::Insert, "INSERT"),
    (Kind::Update, "UPDATE"),
    (Kind::Delete, "DELETE"),
    (Kind::Truncate, "TRUNCATE"),
    (Kind::Message, "MESSAGE"),
];

static KIND_NAMES: LazyLock<[Arc<str>; 7]> = LazyLock::new(|| KINDS.map(|(_, name)| name.into()));

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// Every transaction that commits before this position has been processed.
    pub(crate) resume: Lsn,
    /// The position of the last message.
    pub(crate) lsn: Lsn,
    /// Debezium's `lsn_proc`, at which it starts to search.
    processed: Lsn,
    /// The end of the last commit, for `source.sequence`. Unlike `resume`, it does not advance while the stream is idle.
    pub(crate) last_commit: Option<Lsn>,
    /// `None` until the stream has delivered something.
    kind: Option<Kind>,
    pub(crate) xid: Option<i64>,
    /// The commit time in microseconds.
    pub(crate) time: i64,
    /// The number of row changes processed at `lsn`.
    changes_at_lsn: i64,
    pub(crate) xmin: Option<i64>,
    /// `None` in the offsets of Debezium and of earlier releases.
    pub(crate) server: Option<ServerId>,
    /// Why the position is no longer part of the server's log.
    pub(crate) gap: Option<Arc<str>>,
}

pub(crate) fn signed(lsn: Lsn) -> i64 {
    lsn.0.cast_signed()
}

impl Position {
    /// The position at which a slot or a snapshot starts.
    pub(crate) fn at(lsn: Lsn) -> Self {
        Self {
            resume: lsn,
            lsn,
            processed: lsn,
            last_commit: None,
            kind: None,
            xid: None,
            time: towpath_clock::now_ms().saturating_mul(1000),
            changes_at_lsn: 0,
            xmin: None,
            server: None,
            gap: None,
        }
    }

    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        if offset.get(VERSION_KEY).is_some() {
            return Err(ConnectorError::config(
                "the offset is that of an ordered copy; set `copy.ordered=true`, or stop the connector and reset its offsets",
            ));
        }

        let lsn = |key| match offset.get(key) {
            None | Some(OffsetValue::Null) => Ok(None),
            Some(OffsetValue::Long(number)) => Ok(Some(Lsn(number.cast_unsigned()))),
            Some(_) => Err(ConnectorError::config(format!(
                "`{key}` in the offset must be an integer; `SELECT '16/B374D848'::pg_lsn - '0/0'` converts a position"
            ))),
        };
        let last = lsn("lsn")?;
        let processed = lsn("lsn_proc")?;
        let commit = lsn("lsn_commit")?;
        let Some(resume) = commit.or(processed).or(last) else {
            return Err(ConnectorError::config(
                "the offset must have `lsn`, `lsn_proc` or `lsn_commit`",
            ));
        };

        let text = |key| match offset.get(key) {
            Some(OffsetValue::String(text)) => Some(Arc::clone(text)),
            _ => None,
        };
        let kind = text("messageType").and_then(|text| KINDS.into_iter().find(|(_, name)| **name == *text));
        let run = offset.get_long(TIMELINE_KEY).zip(offset.get_long(STARTED_KEY));
        let run = run.map(|(timeline, started_ms)| Run { timeline, started_ms });

        Ok(Self {
            resume,
            lsn: last.unwrap_or(resume),
            processed: processed.unwrap_or(resume),
            last_commit: commit.or(processed),
            kind: kind.map(|(kind, _)| kind),
            xid: offset.get_long("txId"),
            time: offset.get_long("ts_usec").unwrap_or_default(),
            changes_at_lsn: offset.get_long("lsn_events_processed").unwrap_or_default(),
            xmin: offset.get_long("xmin"),
            server: text(SYSTEM_KEY).map(|system| ServerId { system, run }),
            gap: text(GAP_KEY),
        })
    }

    pub(crate) fn to_offset(&self) -> OffsetMap {
        let streamed = |lsn| self.kind.map(|_| signed(lsn).into());
        let name = |kind: Kind| OffsetValue::String(Arc::clone(&KIND_NAMES[kind as usize]));
        let server = self.server.as_ref();
        let run = server.and_then(|server| server.run);

        OffsetMap::of_distinct([
            ("lsn", Some(signed(self.lsn).into())),
            ("ts_usec", Some(self.time.into())),
            ("txId", self.xid.map(OffsetValue::Long)),
            ("xmin", self.xmin.map(OffsetValue::Long)),
            ("lsn_proc", streamed(self.processed)),
            ("lsn_commit", streamed(self.resume)),
            ("messageType", self.kind.map(name)),
            (
                "lsn_events_processed",
                (self.changes_at_lsn > 0).then(|| self.changes_at_lsn.into()),
            ),
            (
                SYSTEM_KEY,
                server.map(|server| OffsetValue::String(Arc::clone(&server.system))),
            ),
            (TIMELINE_KEY, run.map(|run| run.timeline.into())),
            (STARTED_KEY, run.map(|run| run.started_ms.into())),
            (GAP_KEY, self.gap.clone().map(OffsetValue::String)),
        ])
    }

    /// Whether the stream has delivered anything since the slot or the snapshot started.
    pub(crate) fn has_streamed(&self) -> bool {
        self.kind.is_some()
    }

    pub(crate) fn begin(&mut self, lsn: Lsn, xid: u32, time: i64) {
        // Ignore position 0: a `BEGIN` that is followed by an origin message has no position.
        if lsn != Lsn(0) {
            self.lsn = lsn;
        }
        self.kind = Some(Kind::Begin);
        self.xid = Some(xid.into());
        self.time = time;
        self.changes_at_lsn = 0;
    }

    /// Records a row change or a transactional message. `changes_at_lsn` includes it if it is a row change.
    pub(crate) fn change(&mut self, kind: Kind, lsn: Lsn, changes_at_lsn: i64) {
        self.kind = Some(kind);
        self.lsn = lsn;
        self.processed = lsn;
        self.changes_at_lsn = changes_at_lsn;
    }

    /// Records a commit, or a message outside a transaction.
    pub(crate) fn commit(&mut self, kind: Kind, end: Lsn) {
        self.change(kind, end, 0);
        self.resume = end;
        self.last_commit = Some(end);
    }

    /// Records that nothing more commits before `wal_end`. Call it only between transactions.
    pub(crate) fn advance_while_idle(&mut self, wal_end: Lsn) {
        if wal_end > self.resume {
            self.change(Kind::Commit, wal_end, 0);
            self.resume = wal_end;
            // Subtract one, because Debezium would treat a change that starts exactly at `lsn_proc` as processed. No
            // change starts at an odd position.
            self.processed = Lsn(wal_end.0 - 1);
        }
    }

    /// Records that the slot sends no transaction that commits before `confirmed`.
    pub(crate) fn skip_to(&mut self, confirmed: Lsn) {
        self.resume = self.resume.max(confirmed);
        // Until the stream has delivered something, the offset has only `lsn`.
        if !self.has_streamed() {
            self.lsn = self.resume;
            self.processed = self.resume;
        }
    }

    /// The position to which the slot may advance once this offset is stored. An idle position is confirmed one byte
    /// early, because the slot's `restart_lsn` can reach the confirmed position, and Debezium refuses an offset whose
    /// `lsn_proc` is behind `restart_lsn`.
    pub(crate) fn confirmable(&self) -> Lsn {
        let is_idle = self.processed.0.checked_add(1) == Some(self.resume.0);
        if is_idle { self.processed } else { self.resume }
    }

    /// The part of a transaction that a new stream repeats, if the position is inside one.
    pub(crate) fn repeated(&self) -> Option<Repeated> {
        let kind = self
            .kind
            .filter(|kind| !matches!(kind, Kind::Begin | Kind::Commit))?;
        Some(Repeated {
            xid: self.xid?,
            lsn: self.lsn,
            is_message: kind == Kind::Message,
            changes_at_lsn: self.changes_at_lsn,
        })
    }
}

/// The start of a transaction that was processed before the stream restarted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Repeated {
    pub(crate) xid: i64,
    lsn: Lsn,
    is_message: bool,
    changes_at_lsn: i64,
}

impl Repeated {
    /// Whether an event of the repeated transaction was already processed. Returns false when in doubt, so that the
    /// event is repeated rather than lost. `changes_at_lsn` counts the row changes at `lsn` so far, including this
    /// event if it is a row change.
    pub(crate) fn covers(&self, is_message: bool, lsn: Lsn, changes_at_lsn: i64) -> bool {
        if lsn != self.lsn {
            return lsn < self.lsn;
        }
        // A message has the position of its end, which is also the position of the change after it.
        match (is_message, self.is_message) {
            (true, true) => true,
            (true, false) => changes_at_lsn < self.changes_at_lsn,
            (false, true) => false,
            (false, false) => changes_at_lsn <= self.changes_at_lsn,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(json: &str) -> Result<Position> {
        Position::from_offset(&serde_json::from_str(json).unwrap())
    }

    #[test]
    fn debezium_offset_resumes_at_its_commit_and_skips_processed_events() {
        let found = position(
            r#"{"transaction_id":null,"lsn_proc":200,"messageType":"INSERT","lsn_commit":300,"lsn":200,"txId":555,
                "ts_usec":1,"lsn_events_processed":2}"#,
        );
        let found = found.unwrap();
        assert_eq!(found.resume, Lsn(300));
        let repeated = found.repeated().unwrap();
        let covers = |(is_message, lsn, count)| repeated.covers(is_message, Lsn(lsn), count);
        let events = [
            (false, 100, 9),
            (true, 200, 0),
            (false, 200, 2),
            (false, 200, 3),
            (true, 208, 0),
        ];
        assert_eq!(events.map(covers), [true, true, true, false, false]);
    }

    #[test]
    fn offset_without_an_event_count_replays_the_changes_at_its_lsn() {
        let found = position(r#"{"lsn_proc":200,"messageType":"UPDATE","lsn":200,"txId":5}"#).unwrap();
        assert_eq!(found.resume, Lsn(200));
        assert!(!found.repeated().unwrap().covers(false, Lsn(200), 1));
    }

    #[test]
    fn an_offset_without_a_numeric_position_is_refused() {
        assert!(
            position(r#"{"lsn":"0/16B3748"}"#)
                .unwrap_err()
                .message()
                .contains("`lsn` in the offset")
        );
        assert!(
            position(r#"{"txId":5}"#)
                .unwrap_err()
                .message()
                .contains("must have `lsn`")
        );
    }
}

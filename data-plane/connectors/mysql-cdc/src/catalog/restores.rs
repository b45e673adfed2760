//! Notices tables that were recreated without being logged, as by a dump with `SQL_LOG_BIN=0`.
//!
//! The offset holds a baseline time, up to which all table creation times are accounted for. A later creation time must
//! be explained by a statement in the binlog. A table without such a statement is reported instead of reloaded, because
//! nothing shows when a restore has finished.

mod listing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_connect::{Finding, FindingKind, OffsetMap, OffsetValue, Result, Severity};
use towpath_mysql_wire::{GtidSet, LogPosition};

use self::listing::MAX_OPENED_TABLES;
pub(crate) use self::listing::{Listing, ServerTime};
use super::stale::StaleTables;
use crate::hash::stable_hash;
use crate::stored;

const FIELD: &str = "towpath_creation_times";
const RECREATED: &str = "towpath_recreated_tables";
/// The maximum number of tables that are remembered from logged statements between two listings. Above it, the next
/// listing only takes a new baseline.
const MAX_LOGGED: usize = 4096;
/// The part of [`MAX_LOGGED`] for uncaptured tables, which matter only if the filters change before the next listing.
const MAX_UNCAPTURED: usize = 64;
/// The upper bound for markers. Uncaptured tables beyond [`MAX_UNCAPTURED`] share one marker, which is the digest of
/// the filters modulo this number. The hash of a name is almost never this low, so markers and names can be told apart.
const MARKER_LIMIT: u64 = 1 << 24;
/// A listing covers only the statements that precede it by at least this time, because it accounts only for the
/// server's completed seconds.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Restores {
    baseline: Option<ServerTime>,
    /// The hashed names in the statements that `baseline` may not cover, with the time at which the stream read them.
    logged: BTreeMap<u64, Instant>,
    /// The recreated tables, each with its creation time.
    pub(crate) recreated: StaleTables,
    /// Whether the definitions of `recreated` have to be compared with the server's.
    pub(crate) has_unchecked_definitions: bool,
    /// The listings that wait for the stream: the oldest, which even a lagging stream reaches, and the newest.
    waiting: Vec<Listing>,
    has_too_many_tables: bool,
    /// The transactions that the server has declared purged, and that the stream never received.
    pub(crate) missed: Option<GtidSet>,
    field: Option<OffsetValue>,
}

/// Hashes a name regardless of its case, because a statement can spell it in another case than the server lists it.
fn name_hash(id: &TableId) -> u64 {
    stable_hash([&*id.to_string().to_lowercase()])
}

impl Restores {
    /// The state after a snapshot has taken its position at `time`.
    pub(crate) fn starting_at(time: ServerTime) -> Self {
        let mut restores = Self {
            baseline: Some(time),
            ..Self::default()
        };
        restores.refresh();
        restores
    }

    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let mut restores = Self {
            recreated: StaleTables::from_offset(offset, RECREATED)?,
            ..Self::default()
        };
        restores.has_unchecked_definitions = !restores.recreated.is_empty();
        let parse = |text: &str| serde_json::from_str::<(i64, i64, Vec<u64>)>(text).ok();
        if let Some((server_id, seconds, logged)) = stored::parse(offset, FIELD, parse)? {
            restores.baseline = Some(ServerTime { server_id, seconds });
            restores.logged = logged.into_iter().map(|hash| (hash, Instant::now())).collect();
        }
        restores.refresh();
        Ok(restores)
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        if let Some(value) = &self.field {
            offset.insert_static(FIELD, value.clone());
        }
        self.recreated.store(offset, RECREATED);
    }

    fn refresh(&mut self) {
        self.field = self.baseline.map(|time| {
            json!([
                time.server_id,
                time.seconds,
                self.logged.keys().collect::<Vec<_>>()
            ])
            .to_string()
            .as_str()
            .into()
        });
    }

    /// Notes the tables that a statement may have rebuilt. It began at `seconds`.
    pub(crate) fn follow_statement(
        &mut self,
        tables: &[TableId],
        seconds: i64,
        filters_digest: u64,
        is_captured: &dyn Fn(&TableId) -> bool,
    ) {
        for id in tables {
            if self.logged.len() >= MAX_LOGGED {
                self.baseline = None;
                self.logged = BTreeMap::new();
            }
            let hash = if is_captured(id) || self.logged.len() < MAX_UNCAPTURED {
                name_hash(id)
            } else {
                filters_digest % MARKER_LIMIT
            };
            self.logged.insert(hash, Instant::now());

            // Withdraw the report of a table that this statement explains. `OPTIMIZE TABLE a, b` is logged only at its
            // end, by which time `a` may already have been reported.
            let name = id.to_string();
            self.recreated
                .retain(|other, created| created < seconds || !other.eq_ignore_ascii_case(&name));
        }
        self.refresh();
    }

    pub(crate) fn receive(&mut self, listing: Listing) {
        self.waiting.truncate(1);
        self.waiting.push(listing);
    }

    /// The `server_id` of the server that was last checked.
    pub(crate) fn server_id(&self) -> Option<i64> {
        self.baseline.map(|time| time.server_id)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Applies the newest listing that shows no unexplained change, or whose end position the stream has read. Given
    /// the purged transactions, `unread` returns the ones that the stream has not received.
    pub(crate) fn compare(
        &mut self,
        has_read: &dyn Fn(&LogPosition) -> bool,
        unread: &dyn Fn(&GtidSet) -> Option<GtidSet>,
    ) {
        let missed = |listing: &Listing| listing.purged.as_ref().and_then(unread);
        let is_ready = |listing: &Listing| {
            has_read(&listing.end)
                || (self.unexplained(listing).next().is_none() && missed(listing).is_none())
        };
        let Some(index) = self.waiting.iter().rposition(is_ready) else {
            return;
        };
        let listing = self.waiting.remove(index);
        self.waiting.drain(..index);
        self.missed = missed(&listing);
        self.apply(&listing);
    }

    fn baseline_for(&self, listing: &Listing) -> Option<i64> {
        self.baseline
            .filter(|time| time.server_id == listing.time.server_id)
            .map(|time| time.seconds)
    }

    fn unexplained<'a>(&'a self, listing: &'a Listing) -> impl Iterator<Item = &'a (TableId, i64)> {
        // The logged names are incomplete if a marker was set under other filters, because that marker can stand for
        // any of the listed tables.
        let mut markers = self.logged.range(..MARKER_LIMIT);
        let has_all_names = markers.all(|(marker, _)| *marker == listing.filters_digest % MARKER_LIMIT);
        let since = self
            .baseline_for(listing)
            .filter(|_| has_all_names)
            .unwrap_or(i64::MAX);
        listing.tables.iter().flatten().filter(move |(id, created)| {
            since < *created && *created <= listing.time.seconds && !self.logged.contains_key(&name_hash(id))
        })
    }

    fn apply(&mut self, listing: &Listing) {
        let found: Vec<_> = self
            .unexplained(listing)
            .map(|(id, created)| (id.to_string(), *created))
            .collect();

        // Move the baseline only if something has changed, so that the offset of an idle connector stays the same.
        let has_news = !found.is_empty() || !self.logged.is_empty() || listing.tables.is_none();
        self.has_too_many_tables = listing.tables.is_none();
        if let Some(tables) = listing.tables.as_ref().filter(|_| !self.recreated.is_empty()) {
            // Forget tables that are dropped or no longer captured, because no verification could clear their gaps.
            let names: BTreeSet<_> = tables.iter().map(|(id, _)| id.to_string()).collect();
            self.recreated.retain(|name, _| names.contains(name));
        }

        self.has_unchecked_definitions |= !found.is_empty();
        self.recreated.extend(found);

        match self.baseline_for(listing) {
            None => self.baseline = Some(listing.time),
            Some(since) if has_news && !listing.is_partial => {
                self.baseline = Some(ServerTime {
                    seconds: since.max(listing.time.seconds - 1),
                    ..listing.time
                });
                self.logged
                    .retain(|_, read_at| *read_at + CLOCK_MARGIN > listing.began);
            }
            Some(_) => {}
        }
        self.refresh();
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let recreated = self.recreated.finding(
            "unlogged-change",
            "they were recreated or altered without being logged, as by a restore with `SQL_LOG_BIN=0`",
            "repair only after the restore has finished, and create future dumps with `--set-gtid-purged=OFF`",
        );
        let unchecked = self.has_too_many_tables.then(|| {
            let message = format!(
                "an unlogged restore would go unnoticed, because the captured databases have more than \
                 {MAX_OPENED_TABLES} tables"
            );
            Finding::new(
                FindingKind::Setting,
                Severity::Notice,
                message,
                "narrow `database.include.list`, or set `verify.schedule`",
            )
        });
        recreated.into_iter().chain(unchecked)
    }
}

//! Detects outside changes to the sink's tables, retries missing indexes, and drops leftover tables.

use std::collections::HashMap;

use tokio::time::Instant;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_copy::sink::{FaultKind, Inspection, Mark, Place};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, Result, TableError, divergence};
use towpath_sql_target::names::{joined, present};
use towpath_sql_target::retries::{RETRY_COST_FACTOR, RetrySchedule, limit_findings};

use crate::catalog::{self, Element, Entry, Listing};
use crate::errors::{describe, is_conflict, refusal};
use crate::link::Link;
use crate::link::requests::Owner;
use crate::registry::{self, Fingerprint, Registry};
use crate::sql::quoted;
use crate::state::to_mark;
use crate::tables::{self, has_indexes};
use crate::transaction::Transaction;
use crate::{locks, validation};

/// An inspection blocks the stream, so it runs the expensive checks on only this many tables, in rotation.
const TABLES_PER_TURN: usize = 200;

/// The state that is kept between inspections. `findings` are repeated until the next check of the tables is `due`.
#[derive(Debug, Default)]
pub(super) struct Inspector {
    retry_schedules: HashMap<Mark, RetrySchedule>,
    findings: Vec<Finding>,
    due: Option<Instant>,
    /// How often the tables have been checked. It selects the next group of [`TABLES_PER_TURN`] tables.
    turn: usize,
}

impl Inspector {
    pub(super) async fn inspect(
        &mut self,
        link: &mut Link,
        transaction: &mut Transaction,
        registry: &mut Registry,
        places: &[Place],
    ) -> Result<Inspection, ActionError> {
        transaction.queue_unchanged_token_check(link).await?;
        // Release the locks first. While this session holds any, MariaDB's catalog omits tables that are being altered.
        link.queue_text(Owner::Target, "COMMIT").await?;

        // Repeat `USE`, because a session sees new privileges only after it. A new `max_allowed_packet` applies only
        // after reconnecting.
        let sql = format!("USE {}", quoted(link.names().database()));
        link.queue_text(Owner::Target, sql).await?;
        link.flush().await?;

        let packet = link.value("SELECT @@global.max_allowed_packet").await?;
        if packet != link.max_packet().to_string() {
            let message = "reconnecting, because the target's `max_allowed_packet` has changed";
            return Err(ActionError::Target(ConnectorError::retriable(message).into()));
        }

        let mut inspection = Inspection::default();
        if self.due.is_none_or(|due| due <= Instant::now()) {
            match refusal(self.check_tables(link, registry, places, &mut inspection).await)? {
                Some(error) if !is_conflict(&error) => {
                    let message = format!("the target's tables could not be checked: {}", describe(&error));
                    let fix = validation::grant_advice(link).await?;
                    inspection.findings.insert(
                        0,
                        Finding::new(FindingKind::CheckFailed, Severity::Degraded, message, fix),
                    );
                }
                Some(_) | None => {}
            }
            limit_findings(&mut inspection.findings);
            self.findings = std::mem::take(&mut inspection.findings);
        }

        link.run("COMMIT").await?;
        inspection.findings.clone_from(&self.findings);
        Ok(inspection)
    }

    async fn check_tables(
        &mut self,
        link: &mut Link,
        registry: &mut Registry,
        places: &[Place],
        inspection: &mut Inspection,
    ) -> Result<(), DbError> {
        let start = Instant::now();
        let listing = catalog::listing(link).await?;
        let registered = registry::registered(link, "TRUE").await?;

        // Listing thousands of tables is slow, so delay the next check in proportion to the time taken.
        self.due = Some(start + start.elapsed() * RETRY_COST_FACTOR);
        self.turn += 1;
        let turn = self.turn % places.len().div_ceil(TABLES_PER_TURN).max(1);
        // The first check records for every table whether it has rows, so that later checks can detect a truncation.
        let is_first = self.turn == 1;

        let locked = locks::locked_tables(link, &Vec::from_iter(places)).await?;
        link.run("COMMIT").await?;

        let mut intact = Vec::new();
        let mut suspects = Vec::new();
        for (at, place) in places.iter().enumerate() {
            let mark = place.mark();
            if locked.iter().any(|place| place.mark() == mark) {
                continue;
            }
            let has_turn = at / TABLES_PER_TURN == turn;
            let known = listing
                .get(&link.names().name_of(place))
                .zip(registered.get(&mark));
            if known.is_none_or(|(entry, seen)| entry.created != seen.0)
                || self.retry_schedules.contains_key(&mark)
                || (has_turn && !registry.is_verified(mark))
            {
                suspects.push(place);
            } else if has_turn || is_first {
                intact.push(place);
            }
        }

        for places in suspects.chunks(TABLES_PER_TURN) {
            let comparisons = registry.compare_all(link, places, &listing).await?;
            for (at, compared) in comparisons.into_iter().enumerate() {
                let place = places[at];
                let entry = listing.get(&link.names().name_of(place));
                match self
                    .check(link, registry, place, entry, compared, inspection)
                    .await
                {
                    Ok(()) => intact.push(place),
                    Err(TableError::Explained(kind, problem)) => {
                        inspection.faults.push(place.fault(kind, problem));
                    }
                    // The table is locked, perhaps by DDL or a restore. The next inspection checks it again.
                    Err(TableError::Database(error)) if is_conflict(&error) => {}
                    Err(TableError::Database(error)) => return Err(error),
                }
            }
        }

        drop_leftovers(link, &listing, &registered).await?;
        for places in intact.chunks(TABLES_PER_TURN) {
            let tests = joined(
                places
                    .iter()
                    .map(|place| format!("EXISTS (SELECT 1 FROM {})", link.names().table(place))),
                ", ",
            );
            let answers = link.value(&format!("SELECT CONCAT({tests})")).await?;
            for (place, answer) in places.iter().zip(answers.chars()) {
                let had_rows = registry.has_rows(place.mark());
                registry.set_has_rows(place.mark(), answer == '1');
                if had_rows && answer == '0' {
                    let problem = divergence("it was emptied in the target");
                    inspection.faults.push(place.fault(FaultKind::Diverged, problem));
                }
            }
        }
        Ok(())
    }

    /// Returns the error in `compared`, if any. Otherwise, retries the table's missing indexes when a retry is due.
    async fn check(
        &mut self,
        link: &mut Link,
        registry: &mut Registry,
        place: &Place,
        entry: Option<&Entry>,
        compared: Result<Vec<Element>>,
        inspection: &mut Inspection,
    ) -> Result<()> {
        let mark = place.mark();
        let start = Instant::now();
        let elements = compared?;
        let mut schedule = self
            .retry_schedules
            .remove(&mark)
            .unwrap_or_else(|| RetrySchedule::new(start));

        if schedule.is_due(start) {
            let problems = if has_indexes(&place.definition, place.role, &elements) {
                Vec::new()
            } else {
                tables::sync_indexes(link, registry, place, place.role).await?
            };
            if problems.is_empty() {
                if entry.is_some_and(|entry| entry.is_time_reliable) {
                    registry.note_verified(mark);
                }
                return Ok(());
            }
            schedule.record(start, problems);
        }

        inspection
            .findings
            .extend(schedule.findings(present(&place.definition.name)));
        self.retry_schedules.insert(mark, schedule);
        Ok(())
    }
}

/// Drops the staging and replaced tables left over from publishing. Dropping them earlier would have forced a
/// commit.
async fn drop_leftovers(
    link: &mut Link,
    listing: &Listing,
    registered: &HashMap<Mark, Fingerprint>,
) -> Result<(), DbError> {
    let prefix = link.names().scratch_prefix();
    for name in listing.keys() {
        let Some(rest) = name.strip_prefix(&prefix) else {
            continue;
        };
        if !rest
            .parse()
            .is_ok_and(|number| registered.contains_key(&to_mark(number, true)))
        {
            refusal(link.run(&format!("DROP TABLE IF EXISTS {}", quoted(name))).await)?;
        }
    }
    Ok(())
}

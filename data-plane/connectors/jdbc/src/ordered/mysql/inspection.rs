//! Notices what others have done to the sink's tables, retries missing indexes, and drops leftover tables.
//!
//! An ordinary user cannot read a table's ID, so its creation time stands in for that. It matters because a dump restores
//! the state and each table at different times.

use std::collections::{HashMap, HashSet};

use tokio::time::Instant;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_copy::sink::{FaultKind, Inspection, Mark, Place, Role};

use super::Session;
use super::catalog::{Definition, Element, Entry, Listing};
use super::errors::{describe, is_conflict, refusal};
use super::requests::Owner;
use super::sql::{literal, quoted};
use super::state::{row_key, to_mark};
use super::tables::has_indexes;
use crate::error::DbError;
use crate::ordered::backlog::{Backlog, RETRY_COST_FACTOR, limit_findings};
use crate::ordered::faults::{ActionError, Result, TableError, VANISHED, divergence};
use crate::ordered::names::{digest, joined, present};

/// The stream waits during an inspection, so tables take turns at the checks that open them.
const TABLES_PER_TURN: usize = 200;

/// What inspections remember.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// Whether a table is known to have a row. The catalog does not show a truncation.
    pub(super) has_rows: HashMap<Mark, bool>,
    /// The tables that are intact and complete for as long as their creation time stays the same.
    settled: HashSet<Mark>,
    backlogs: HashMap<Mark, Backlog>,
    findings: Vec<Finding>,
    due: Option<Instant>,
    /// The number of surveys so far.
    turn: usize,
}

/// A table's creation time, a digest of the sink's columns and key, and the number of users' columns and indexes.
type Seen = (String, String, usize);

fn summary(created: String, elements: &[Element]) -> Seen {
    let essential = elements.iter().filter(|element| element.is_essential());
    let structure = digest(&joined(essential.map(|element| element.0.as_str()), ","));
    (
        created,
        structure,
        elements.iter().filter(|element| !element.is_own()).count(),
    )
}

impl Session {
    /// Records a table as it is now, and commits.
    pub(super) async fn register(&mut self, mark: Mark, name: &str) -> Result<(), DbError> {
        self.register_all(&[mark], &[name.to_owned()])
            .await?
            .swap_remove(0)
            .map(drop)
    }

    pub(super) async fn register_places(&mut self, places: &[&Place]) -> Result<Vec<Definition>, DbError> {
        let marks = Vec::from_iter(places.iter().map(|place| place.mark()));
        self.register_all(&marks, &self.link.names_of(places)).await
    }

    /// Registers those of the tables whose definitions can be read.
    async fn register_all(&mut self, marks: &[Mark], names: &[String]) -> Result<Vec<Definition>, DbError> {
        let (mut listing, mut rows) = (self.link.entries(names).await?, Vec::new());
        let definitions = self.link.definitions(names).await?;
        for ((mark, name), definition) in marks.iter().zip(names).zip(&definitions) {
            let Ok(elements) = definition else { continue };
            let created = listing.remove(name).map(|entry| entry.created);
            let seen = serde_json::json!(summary(created.unwrap_or_default(), elements));
            rows.push(format!(
                "({}, {})",
                row_key("seen", *mark),
                literal(&seen.to_string())
            ));
            self.watch.settled.remove(mark);
        }
        if !rows.is_empty() {
            let (own, rows) = (quoted(&self.link.own), rows.join(", "));
            let sql = format!("REPLACE INTO {own} (kind, number, is_staging, state) VALUES {rows}");
            self.link.run_and_commit(&sql).await?;
        }
        Ok(definitions)
    }

    async fn registered(&mut self, condition: &str) -> Result<HashMap<Mark, Seen>, DbError> {
        let own = quoted(&self.link.own);
        let sql = format!("SELECT number, is_staging, state FROM {own} WHERE kind = 'seen' AND {condition}");
        let rows = self
            .link
            .rows(&sql)
            .await?
            .into_iter()
            .filter_map(|[number, is_staging, seen]| {
                Some((
                    to_mark(number.parse().ok()?, is_staging == "1"),
                    serde_json::from_str(&seen).ok()?,
                ))
            });
        Ok(rows.collect())
    }

    /// Call this before a table is registered again, which would hide its damage.
    pub(super) async fn require_intact(&mut self, place: &Place) -> Result<Vec<Element>> {
        self.require_no_rows()?;
        let listing = self.link.entries(&[self.link.name_of(place)]).await?;
        self.compare_all(&[place], &listing).await?.swap_remove(0)
    }

    /// Returns the elements of each table, if it is as it was registered.
    pub(super) async fn compare_all(
        &mut self,
        places: &[&Place],
        listing: &Listing,
    ) -> Result<Vec<Result<Vec<Element>>>, DbError> {
        let numbers = joined(places.iter().map(|place| place.number.to_string()), ", ");
        let registered = self.registered(&format!("number IN ({numbers})")).await?;
        let (names, mut results) = (self.link.names_of(places), Vec::new());
        let definitions = self.link.definitions(&names).await?;
        for (at, definition) in definitions.into_iter().enumerate() {
            let (entry, seen) = (listing.get(&names[at]), registered.get(&places[at].mark()));
            results.push(self.compare(places[at], entry, seen, definition).await);
        }
        Ok(results)
    }

    async fn compare(
        &mut self,
        place: &Place,
        entry: Option<&Entry>,
        seen: Option<&Seen>,
        definition: Definition,
    ) -> Result<Vec<Element>> {
        let entry = entry.filter(|entry| place.role == Role::Staging || entry.owner == Some(place.number));
        let (entry, seen) = entry.zip(seen).ok_or_else(|| TableError::diverged(VANISHED))?;
        let name = self.link.name_of(place);
        let elements = definition?;
        let (created, structure, additions) = summary(entry.created.clone(), &elements);
        if structure != seen.1 {
            return Err(TableError::diverged("its columns were changed in the target"));
        }
        if additions > seen.2 {
            self.register(place.mark(), &name).await?;
        } else if created != seen.0 {
            return Err(TableError::diverged(
                "it was restored, rebuilt or altered in the target",
            ));
        }
        Ok(elements)
    }

    pub(super) async fn inspect(&mut self, places: &[Place]) -> Result<Inspection, ActionError> {
        self.begin(self.committed_token, self.committed_token).await?;
        // MariaDB does not list a table that is being altered to a session that holds locks.
        self.link.queue_text(Owner::Target, "COMMIT".to_owned()).await?;
        // A session sees new privileges only after `USE`, and a new limit only after reconnecting.
        let sql = format!("USE {}", quoted(&self.link.database));
        self.link.queue_text(Owner::Target, sql).await?;
        self.link.flush().await?;
        let packet = self.link.value("SELECT @@global.max_allowed_packet").await?;
        if packet != self.link.max_packet.to_string() {
            let message = "reconnecting, because the target's `max_allowed_packet` has changed";
            return Err(ActionError::Target(ConnectorError::retriable(message).into()));
        }
        let mut inspection = Inspection::default();
        if self.watch.due.is_none_or(|due| due <= Instant::now()) {
            match refusal(self.survey(places, &mut inspection).await)? {
                Some(error) if !is_conflict(&error) => {
                    let message = format!("the target's tables could not be checked: {}", describe(&error));
                    let fix = self.link.grant_advice().await?;
                    inspection.findings.insert(
                        0,
                        Finding::new(FindingKind::CheckFailed, Severity::Degraded, message, fix),
                    );
                }
                Some(_) | None => {}
            }
            limit_findings(&mut inspection.findings);
            self.watch.findings = std::mem::take(&mut inspection.findings);
        }
        self.link.run("COMMIT").await?;
        inspection.findings.clone_from(&self.watch.findings);
        Ok(inspection)
    }

    async fn survey(&mut self, places: &[Place], inspection: &mut Inspection) -> Result<(), DbError> {
        let start = Instant::now();
        let (listing, registered) = (self.link.listing().await?, self.registered("TRUE").await?);
        // Thousands of tables take long to list.
        self.watch.due = Some(start + start.elapsed() * RETRY_COST_FACTOR);
        self.watch.turn += 1;
        let turn = self.watch.turn % places.len().div_ceil(TABLES_PER_TURN).max(1);
        // The first survey notes which tables have rows. Otherwise, a truncation before a table's turn would never be noticed.
        let is_first = self.watch.turn == 1;
        let (mut intact, mut suspects) = (Vec::new(), Vec::new());
        for (at, place) in places.iter().enumerate() {
            let (mark, has_turn) = (place.mark(), at / TABLES_PER_TURN == turn);
            let known = listing.get(&self.link.name_of(place)).zip(registered.get(&mark));
            if known.is_none_or(|(entry, seen)| entry.created != seen.0)
                || self.watch.backlogs.contains_key(&mark)
                || (has_turn && !self.watch.settled.contains(&mark))
            {
                suspects.push(place);
            } else if has_turn || is_first {
                intact.push(place);
            }
        }
        for places in suspects.chunks(TABLES_PER_TURN) {
            for (at, compared) in self.compare_all(places, &listing).await?.into_iter().enumerate() {
                let place = places[at];
                let entry = listing.get(&self.link.name_of(place));
                match self.check(place, entry, compared, inspection).await {
                    Ok(()) => intact.push(place),
                    Err(TableError::Explained(kind, problem)) => {
                        inspection.faults.push(place.fault(kind, problem));
                    }
                    // The next inspection finds out what became of a table that is being altered or restored.
                    Err(TableError::Database(error)) if is_conflict(&error) => {}
                    Err(TableError::Database(error)) => return Err(error),
                }
            }
        }
        self.drop_leftovers(&listing, &registered).await?;
        for places in intact.chunks(TABLES_PER_TURN) {
            let tests = joined(
                places
                    .iter()
                    .map(|place| format!("EXISTS (SELECT 1 FROM {})", self.link.table(place))),
                ", ",
            );
            let answers = self.link.value(&format!("SELECT CONCAT({tests})")).await?;
            for (place, answer) in places.iter().zip(answers.chars()) {
                if self.watch.has_rows.insert(place.mark(), answer == '1') == Some(true) && answer == '0' {
                    let problem = divergence("it was emptied in the target");
                    inspection.faults.push(place.fault(FaultKind::Diverged, problem));
                }
            }
        }
        Ok(())
    }

    /// Completes the indexes of a table that is intact.
    async fn check(
        &mut self,
        place: &Place,
        entry: Option<&Entry>,
        compared: Result<Vec<Element>>,
        inspection: &mut Inspection,
    ) -> Result<()> {
        let (mark, start, elements) = (place.mark(), Instant::now(), compared?);
        let mut backlog = self
            .watch
            .backlogs
            .remove(&mark)
            .unwrap_or_else(|| Backlog::new(start));
        if backlog.is_due(start) {
            let problems = if has_indexes(&place.definition, place.role, &elements) {
                Vec::new()
            } else {
                self.match_indexes(place, place.role).await?
            };
            if problems.is_empty() {
                self.watch
                    .settled
                    .extend(entry.filter(|entry| entry.is_settled).map(|_| mark));
                return Ok(());
            }
            backlog.record(start, problems);
        }
        inspection
            .findings
            .extend(backlog.findings(present(&place.definition.name)));
        self.watch.backlogs.insert(mark, backlog);
        Ok(())
    }

    /// Drops merged staging tables and replaced visible ones, which the transaction of their publication could not.
    async fn drop_leftovers(
        &mut self,
        listing: &Listing,
        registered: &HashMap<Mark, Seen>,
    ) -> Result<(), DbError> {
        let prefix = self.link.scratch_prefix();
        for name in listing.keys() {
            let Some(rest) = name.strip_prefix(&prefix) else {
                continue;
            };
            if !rest
                .parse()
                .is_ok_and(|number| registered.contains_key(&to_mark(number, true)))
            {
                refusal(
                    self.link
                        .run(&format!("DROP TABLE IF EXISTS {}", quoted(name)))
                        .await,
                )?;
            }
        }
        Ok(())
    }
}

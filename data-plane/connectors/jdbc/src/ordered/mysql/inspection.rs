//! Notices what others have done to the sink's tables, retries missing indexes, and drops leftover tables.
//!
//! An ordinary user cannot read a table's ID, so its creation time stands in for that. It matters because a dump restores
//! the state and each table at different times.

use std::collections::{HashMap, HashSet};

use tokio::time::Instant;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_copy::sink::{FaultKind, Inspection, Mark, Place, Role};

use super::Session;
use super::catalog::{Element, Entry, Listing};
use super::errors::{describe, is_conflict, refusal};
use super::sql::{literal, quoted};
use super::state::{row_key, to_mark};
use crate::error::DbError;
use crate::ordered::backlog::{Backlog, RETRY_COST_FACTOR, limit_findings};
use crate::ordered::faults::{ActionError, Result, TableError, VANISHED, divergence};
use crate::ordered::names::{digest, joined, present};

const TABLES_PER_QUERY: usize = 100;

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
        let created = self.link.entry(name).await?.map(|entry| entry.created);
        let seen = summary(created.unwrap_or_default(), &self.link.elements(name).await?);
        let sql = format!(
            "REPLACE INTO {} (kind, number, is_staging, state) VALUES ({}, {})",
            quoted(&self.link.own),
            row_key("seen", mark),
            literal(&serde_json::json!(seen).to_string())
        );
        self.watch.settled.remove(&mark);
        self.link.run(&sql).await?;
        self.link.run("COMMIT").await.map(drop)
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
        let registered = self.registered(&format!("number = {}", place.number)).await?;
        let entry = self.link.entry(&self.link.name_of(place)).await?;
        self.compare(place, entry.as_ref(), registered.get(&place.mark()))
            .await
    }

    async fn compare(
        &mut self,
        place: &Place,
        entry: Option<&Entry>,
        seen: Option<&Seen>,
    ) -> Result<Vec<Element>> {
        let entry = entry.filter(|entry| place.role == Role::Staging || entry.owner == Some(place.number));
        let (entry, seen) = entry.zip(seen).ok_or_else(|| TableError::diverged(VANISHED))?;
        let name = self.link.name_of(place);
        let elements = self.link.elements(&name).await?;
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
        self.link.run("COMMIT").await?;
        // A session sees a new limit only after reconnecting, and new privileges only after `USE`.
        let packet = self.link.value("SELECT @@global.max_allowed_packet").await?;
        if packet != self.link.max_packet.to_string() {
            let message = "reconnecting, because the target's `max_allowed_packet` has changed";
            return Err(ActionError::Target(ConnectorError::retriable(message).into()));
        }
        self.link
            .run(&format!("USE {}", quoted(&self.link.database)))
            .await?;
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
        let mut intact = Vec::new();
        for place in places {
            let (entry, seen) = (
                listing.get(&self.link.name_of(place)),
                registered.get(&place.mark()),
            );
            match self.check(place, entry, seen, inspection).await {
                Ok(()) => intact.push(place),
                Err(TableError::Explained(kind, problem)) => {
                    inspection.faults.push(place.fault(kind, problem));
                }
                // The next inspection finds out what became of a table that is being altered or restored.
                Err(TableError::Database(error)) if is_conflict(&error) => {}
                Err(TableError::Database(error)) => return Err(error),
            }
        }
        self.drop_leftovers(&listing, &registered).await?;
        for places in intact.chunks(TABLES_PER_QUERY) {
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

    async fn check(
        &mut self,
        place: &Place,
        entry: Option<&Entry>,
        seen: Option<&Seen>,
        inspection: &mut Inspection,
    ) -> Result<()> {
        let (mark, start) = (place.mark(), Instant::now());
        if self.watch.settled.contains(&mark)
            && entry
                .zip(seen)
                .is_some_and(|(entry, seen)| entry.created == seen.0)
        {
            return Ok(());
        }
        self.compare(place, entry, seen).await?;
        let mut backlog = self
            .watch
            .backlogs
            .remove(&mark)
            .unwrap_or_else(|| Backlog::new(start));
        if backlog.is_due(start) {
            let problems = self.match_indexes(place, place.role).await?;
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

//! Records what the sink's tables should look like, and compares the catalog with that record.
//!
//! After its own DDL, the sink *registers* a table: it stores the table's creation time and structure. A later mismatch
//! reveals a restore or an outside change. The creation time is used because ordinary users cannot read a table's ID.

use std::collections::{HashMap, HashSet};

use towpath_copy::sink::{Mark, Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{Result, TableError, VANISHED};
use towpath_sql_target::names::{digest, joined};

use crate::catalog::{self, Definition, Element, Entry, Listing};
use crate::link::Link;
use crate::sql::literal;
use crate::state::{row_condition, row_key, to_mark};
use crate::transaction::Transaction;

/// What is stored about a table: its creation time, a digest of the sink's columns and key, and the number of columns
/// and indexes that users added.
pub(super) type Fingerprint = (String, String, usize);

fn summary(created: String, elements: &[Element]) -> Fingerprint {
    let essential = elements.iter().filter(|element| element.is_essential());
    let structure = digest(&joined(essential.map(|element| element.0.as_str()), ","));
    (
        created,
        structure,
        elements.iter().filter(|element| !element.is_own()).count(),
    )
}

/// What this connection knows about the sink's tables, in addition to their stored fingerprints.
///
/// Registering a table again removes it from `verified`. `has_rows` describes only committed rows.
#[derive(Debug, Default)]
pub(super) struct Registry {
    /// Whether each table is known to be non-empty. This detects truncation, which the catalog does not show.
    has_rows: HashMap<Mark, bool>,
    /// The tables whose definitions need no further check until their creation time changes.
    verified: HashSet<Mark>,
}

impl Registry {
    pub(super) fn for_job(&self) -> Self {
        Self {
            has_rows: self.has_rows.clone(),
            verified: HashSet::new(),
        }
    }

    /// Whether the table is known to be non-empty.
    pub(super) fn has_rows(&self, table: Mark) -> bool {
        self.has_rows.get(&table) == Some(&true)
    }

    pub(super) fn set_has_rows(&mut self, table: Mark, has_rows: bool) {
        self.has_rows.insert(table, has_rows);
    }

    pub(super) fn forget_rows(&mut self, table: Mark) {
        self.has_rows.remove(&table);
    }

    pub(super) fn is_verified(&self, table: Mark) -> bool {
        self.verified.contains(&table)
    }

    pub(super) fn note_verified(&mut self, table: Mark) {
        self.verified.insert(table);
    }

    pub(super) fn unverify(&mut self, table: Mark) {
        self.verified.remove(&table);
    }

    /// Stores the table's current creation time and structure for later inspections, and commits.
    pub(super) async fn register(&mut self, link: &mut Link, mark: Mark, name: &str) -> Result<(), DbError> {
        self.register_all(link, &[mark], &[name.to_owned()])
            .await?
            .swap_remove(0)
            .map(drop)
    }

    pub(super) async fn register_places(
        &mut self,
        link: &mut Link,
        places: &[&Place],
    ) -> Result<Vec<Definition>, DbError> {
        let marks: Vec<_> = places.iter().map(|place| place.mark()).collect();
        self.register_all(link, &marks, &link.names().names_of(places))
            .await
    }

    /// Like [`Self::register`], for several tables. Skips a table whose definition cannot be read.
    async fn register_all(
        &mut self,
        link: &mut Link,
        marks: &[Mark],
        names: &[String],
    ) -> Result<Vec<Definition>, DbError> {
        let mut listing = catalog::entries(link, names).await?;

        let mut rows = Vec::new();
        let definitions = catalog::definitions(link, names).await?;
        for ((mark, name), definition) in marks.iter().zip(names).zip(&definitions) {
            let Ok(elements) = definition else { continue };
            let created = listing.remove(name).map(|entry| entry.created);
            let seen = serde_json::json!(summary(created.unwrap_or_default(), elements));
            rows.push(format!(
                "({}, {})",
                row_key("seen", *mark),
                literal(&seen.to_string())
            ));
            self.verified.remove(mark);
        }

        if !rows.is_empty() {
            let own = link.names().quoted_state_table();
            let rows = rows.join(", ");
            let sql = format!("REPLACE INTO {own} (kind, number, is_staging, state) VALUES {rows}");
            link.run_and_commit(&sql).await?;
        }
        Ok(definitions)
    }

    /// Fails if someone else changed the table. Call this before [`Self::register`], which would hide such a change.
    pub(super) async fn require_intact(
        &mut self,
        link: &mut Link,
        transaction: &Transaction,
        place: &Place,
    ) -> Result<Vec<Element>> {
        transaction.require_no_rows()?;
        let listing = catalog::entries(link, &[link.names().name_of(place)]).await?;
        self.compare_all(link, &[place], &listing).await?.swap_remove(0)
    }

    /// Returns each table's elements, or an error if the table has changed since [`Self::register`].
    pub(super) async fn compare_all(
        &mut self,
        link: &mut Link,
        places: &[&Place],
        listing: &Listing,
    ) -> Result<Vec<Result<Vec<Element>>>, DbError> {
        let numbers = joined(places.iter().map(|place| place.number.to_string()), ", ");
        let registered = registered(link, &format!("number IN ({numbers})")).await?;
        let names = link.names().names_of(places);
        let mut results = Vec::new();
        let definitions = catalog::definitions(link, &names).await?;
        for (at, definition) in definitions.into_iter().enumerate() {
            let entry = listing.get(&names[at]);
            let seen = registered.get(&places[at].mark());
            results.push(self.compare(link, places[at], entry, seen, definition).await);
        }
        Ok(results)
    }

    async fn compare(
        &mut self,
        link: &mut Link,
        place: &Place,
        entry: Option<&Entry>,
        seen: Option<&Fingerprint>,
        definition: Definition,
    ) -> Result<Vec<Element>> {
        let entry = entry.filter(|entry| place.role == Role::Staging || entry.owner == Some(place.number));
        let (entry, seen) = entry.zip(seen).ok_or_else(|| TableError::diverged(VANISHED))?;

        let name = link.names().name_of(place);
        let elements = definition?;
        let (created, structure, additions) = summary(entry.created.clone(), &elements);
        if structure != seen.1 {
            return Err(TableError::diverged("its columns were changed in the target"));
        }

        if additions > seen.2 || seen.0.is_empty() {
            self.register(link, place.mark(), &name).await?;
        } else if created != seen.0 {
            return Err(TableError::diverged(
                "it was restored, rebuilt or altered in the target",
            ));
        }
        Ok(elements)
    }
}

/// Clears the table's stored creation time. Call this before DDL that keeps the rows and columns. If the task is killed
/// before [`Registry::register`], the new creation time is then accepted, instead of being mistaken for a restore.
pub(super) async fn forget_creation_time(link: &mut Link, mark: Mark) -> Result<(), DbError> {
    let sql = format!(
        "UPDATE {} SET state = JSON_REPLACE(CONVERT(state USING utf8mb4), '$[0]', '') \
         WHERE kind = 'seen' AND {}",
        link.names().quoted_state_table(),
        row_condition(mark)
    );
    link.run_and_commit(&sql).await
}

pub(super) async fn registered(
    link: &mut Link,
    condition: &str,
) -> Result<HashMap<Mark, Fingerprint>, DbError> {
    let own = link.names().quoted_state_table();
    let sql = format!("SELECT number, is_staging, state FROM {own} WHERE kind = 'seen' AND {condition}");
    let rows = link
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

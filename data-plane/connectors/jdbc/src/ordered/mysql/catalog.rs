//! Reads the target's tables, and tells the sink's tables, columns and indexes from those of its users.

use std::collections::HashMap;

use towpath_copy::sink::{Place, Role};

use super::errors::{NO_SUCH_TABLE, code, is_refusal};
use super::link::Link;
use super::sql::{TAG_START, literal, quoted, tokens};
use crate::error::DbError;
use crate::ordered::names::{PREFIX, digest, joined, present};
use crate::ordered::predecessor::{Predecessor, Topics};
use crate::sink::key_mark;

/// Keeps a request for definitions short.
const DEFINITIONS_PER_REQUEST: usize = 250;

/// A table or view.
#[derive(Debug)]
pub(super) struct Entry {
    /// The number of the sink's visible table that it is.
    pub(super) owner: Option<u64>,
    pub(super) comment: String,
    /// The second of its creation or last `ALTER TABLE`.
    pub(super) created: String,
    /// Whether further DDL would change `created`.
    pub(super) is_settled: bool,
}

pub(super) type Listing = HashMap<String, Entry>;
/// A table's elements, or why they cannot be read.
pub(super) type Definition = Result<Vec<Element>, DbError>;

/// A column, index or constraint, as the server prints it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Element(pub(super) String);

impl Element {
    pub(super) fn is_own(&self) -> bool {
        self.0.contains(TAG_START)
    }

    pub(super) fn is_column(&self) -> bool {
        self.0.starts_with('`')
    }

    /// Whether it is one of the sink's columns or its primary key.
    pub(super) fn is_essential(&self) -> bool {
        self.is_own() && (self.is_column() || self.0.starts_with("PRIMARY"))
    }

    /// Whether it is a primary key that a default-format sink has marked.
    pub(super) fn is_marked_key(&self) -> bool {
        self.0.starts_with("PRIMARY") && self.0.contains(key_mark::COMMENT)
    }

    /// With quotes.
    pub(super) fn name(&self) -> &str {
        let mut head = tokens(&self.0).take_while(|token| *token != "(");
        head.find(|token| token.starts_with('`')).unwrap_or("`PRIMARY`")
    }
}

pub(super) fn find_owned(listing: &Listing, number: u64) -> Option<String> {
    let owned = listing.iter().filter(|(_, entry)| entry.owner == Some(number));
    owned.map(|(name, _)| name).min().cloned()
}

impl Link {
    /// Begins the names of staging tables and of replaced tables.
    pub(super) fn scratch_prefix(&self) -> String {
        format!("{PREFIX}{}_", digest(&self.own))
    }

    pub(super) fn name_of(&self, place: &Place) -> String {
        match place.role {
            Role::Visible => present(&place.definition.name).name.clone(),
            Role::Staging => format!("{}{}", self.scratch_prefix(), place.number),
        }
    }

    pub(super) fn names_of(&self, places: &[&Place]) -> Vec<String> {
        places.iter().map(|place| self.name_of(place)).collect()
    }

    pub(super) fn table(&self, place: &Place) -> String {
        quoted(&self.name_of(place))
    }

    /// For advice, which may be run in another database.
    pub(super) fn qualified(&self, name: &str) -> String {
        format!("{}.{}", quoted(&self.database), quoted(name))
    }

    /// A comment holds for one name only, because a user's `CREATE TABLE … LIKE` copies it.
    fn comment_start(&self, name: &str) -> String {
        format!(
            "Copied by Towpath, whose state is in table {}: {} ",
            self.own,
            digest(name)
        )
    }

    pub(super) fn comment(&self, number: u64, name: &str) -> String {
        format!("{}{number}", self.comment_start(name))
    }

    /// The table option that makes a table the sink's while it has this name.
    pub(super) fn ownership(&self, number: u64, name: &str) -> String {
        format!("COMMENT = {}", literal(&self.comment(number, name)))
    }

    pub(super) async fn listing(&mut self) -> Result<Listing, DbError> {
        self.list("TRUE").await
    }

    pub(super) async fn entry(&mut self, name: &str) -> Result<Option<Entry>, DbError> {
        Ok(self.entries(&[name.to_owned()]).await?.remove(name))
    }

    /// Takes at least one name.
    pub(super) async fn entries(&mut self, names: &[String]) -> Result<Listing, DbError> {
        let names = joined(names.iter().map(|name| literal(name)), ", ");
        self.list(&format!("table_name IN ({names})")).await
    }

    async fn list(&mut self, condition: &str) -> Result<Listing, DbError> {
        let sql = format!(
            "SELECT table_name, table_comment, create_time, create_time < NOW() - INTERVAL 1 SECOND \
             FROM information_schema.tables WHERE table_schema = DATABASE() AND {condition}"
        );
        let entries = self
            .rows(&sql)
            .await?
            .into_iter()
            .map(|[name, comment, created, is_settled]| {
                let number = comment.strip_prefix(&self.comment_start(&name));
                let (owner, is_settled) = (number.and_then(|number| number.parse().ok()), is_settled == "1");
                (
                    name,
                    Entry {
                        owner,
                        comment,
                        created,
                        is_settled,
                    },
                )
            });
        Ok(entries.collect())
    }

    /// Returns the name that a visible table really has, which differs after an interrupted rename.
    pub(super) async fn locate(&mut self, place: &Place) -> Result<Option<String>, DbError> {
        let name = self.name_of(place);
        match self.entry(&name).await? {
            Some(entry) if entry.owner == Some(place.number) => Ok(Some(name)),
            Some(_) | None => Ok(find_owned(&self.listing().await?, place.number)),
        }
    }

    pub(super) async fn topics_of(&mut self, predecessor: Option<&Predecessor>) -> Result<Topics, DbError> {
        let Some(predecessor) = predecessor else {
            return Ok(Topics::default());
        };
        match self.rows(&predecessor.topics_query()).await {
            Err(error) if code(&error) == NO_SUCH_TABLE => Ok(Topics::default()),
            rows => rows.map(Topics::from_rows),
        }
    }

    pub(super) async fn elements(&mut self, name: &str) -> Definition {
        self.rows(&show_create(name)).await.map(parse_elements)
    }

    /// Reads many tables in one round trip, and another after each that the server refuses.
    pub(super) async fn definitions(&mut self, names: &[String]) -> Result<Vec<Definition>, DbError> {
        let mut definitions = Vec::new();
        while let rest @ [_, ..] = &names[definitions.len()..] {
            match self
                .read_definitions(&rest[..rest.len().min(DEFINITIONS_PER_REQUEST)], &mut definitions)
                .await
            {
                Err(error) if is_refusal(&error) => definitions.push(Err(error)),
                read => read?,
            }
        }
        Ok(definitions)
    }

    async fn read_definitions(&mut self, names: &[String], out: &mut Vec<Definition>) -> Result<(), DbError> {
        let sql = joined(names.iter().map(|name| show_create(name)), ";");
        self.send(sql.as_bytes()).await?;
        for _ in names {
            out.push(Ok(parse_elements(self.next_result().await?)));
        }
        Ok(())
    }
}

fn show_create(name: &str) -> String {
    format!("SHOW CREATE TABLE {}", quoted(name))
}

fn parse_elements(mut rows: Vec<[String; 2]>) -> Vec<Element> {
    let [_, statement] = rows.pop().unwrap_or_default();
    // A name can contain a line break.
    let tokens = Vec::from_iter(tokens(&statement));
    let lines = tokens.split(|token| *token == "\n").skip(1).map(<[_]>::concat);
    let element = |line: String| Some(Element(line.strip_prefix("  ")?.trim_end_matches(',').to_owned()));
    lines.map_while(element).collect()
}

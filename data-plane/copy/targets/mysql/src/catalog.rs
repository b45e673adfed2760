//! Reads the target's catalog, and distinguishes the sink's tables, columns and indexes from those that users added.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_copy::sink::Place;
use towpath_sql_client::error::DbError;
use towpath_sql_client::stored::KEY_COMMENT;
use towpath_sql_target::names::joined;
use towpath_sql_target::predecessor::{Predecessor, Topics};

use crate::dialect::MySqlDialect;
use crate::errors::{NO_SUCH_TABLE, code, is_refusal};
use crate::link::Link;
use crate::sql::{TAG_START, literal, quoted, tokens};

/// The maximum number of `SHOW CREATE TABLE` statements in one request.
const DEFINITIONS_PER_REQUEST: usize = 250;

/// A table or view.
#[derive(Debug)]
pub(super) struct Entry {
    /// The sink's number for this table, or `None` unless it is one of the sink's visible tables.
    pub(super) owner: Option<u64>,
    pub(super) comment: String,
    /// When the table was created or last altered, to the second.
    pub(super) created: String,
    /// Whether `created` is over a second old, so that any further DDL would change it.
    pub(super) is_time_reliable: bool,
}

pub(super) type Listing = HashMap<String, Entry>;
/// A table's columns, indexes and constraints, or the error from reading them.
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

    /// Whether this is a column or primary key that the sink created.
    pub(super) fn is_essential(&self) -> bool {
        self.is_own() && (self.is_column() || self.0.starts_with("PRIMARY"))
    }

    /// Whether this is a primary key created by a topic-per-table JDBC sink.
    pub(super) fn is_marked_key(&self) -> bool {
        self.0.starts_with("PRIMARY") && self.0.contains(KEY_COMMENT)
    }

    /// Returns the element's quoted name.
    pub(super) fn name(&self) -> &str {
        let mut head = tokens(&self.0).take_while(|token| *token != "(");
        head.find(|token| token.starts_with('`')).unwrap_or("`PRIMARY`")
    }
}

pub(super) fn find_owned(listing: &Listing, number: u64) -> Option<String> {
    let owned = listing.iter().filter(|(_, entry)| entry.owner == Some(number));
    owned.map(|(name, _)| name).min().cloned()
}

pub(super) async fn listing(link: &mut Link) -> Result<Listing, DbError> {
    list(link, "TRUE").await
}

pub(super) async fn entry(link: &mut Link, name: &str) -> Result<Option<Entry>, DbError> {
    Ok(entries(link, &[name.to_owned()]).await?.remove(name))
}

/// Lists the named tables. `names` must not be empty.
pub(super) async fn entries(link: &mut Link, names: &[String]) -> Result<Listing, DbError> {
    let names = joined(names.iter().map(|name| literal(name)), ", ");
    list(link, &format!("table_name IN ({names})")).await
}

async fn list(link: &mut Link, condition: &str) -> Result<Listing, DbError> {
    let sql = format!(
        "SELECT table_name, table_comment, create_time, create_time < NOW() - INTERVAL 1 SECOND \
         FROM information_schema.tables WHERE table_schema = DATABASE() AND {condition}"
    );

    let entries = link
        .rows(&sql)
        .await?
        .into_iter()
        .map(|[name, comment, created, is_time_reliable]| {
            let number = comment.strip_prefix(&link.names().comment_start(&name));
            let owner = number.and_then(|number| number.parse().ok());
            let is_time_reliable = is_time_reliable == "1";
            (
                name,
                Entry {
                    owner,
                    comment,
                    created,
                    is_time_reliable,
                },
            )
        });
    Ok(entries.collect())
}

/// Returns a visible table's actual name. After an interrupted rename, it can differ from the name in `place`.
pub(super) async fn locate(link: &mut Link, place: &Place) -> Result<Option<String>, DbError> {
    let name = link.names().name_of(place);
    match entry(link, &name).await? {
        Some(entry) if entry.owner == Some(place.number) => Ok(Some(name)),
        Some(_) | None => Ok(find_owned(&listing(link).await?, place.number)),
    }
}

pub(super) async fn topics_of(link: &mut Link, predecessor: Option<&Predecessor>) -> Result<Topics, DbError> {
    let Some(predecessor) = predecessor else {
        return Ok(Topics::default());
    };
    match link.rows(&predecessor.topics_query()).await {
        Err(error) if code(&error) == NO_SUCH_TABLE => Ok(Topics::default()),
        rows => rows.map(Topics::from_rows),
    }
}

pub(super) async fn elements(link: &mut Link, name: &str) -> Definition {
    link.rows(&show_create(name)).await.map(parse_elements)
}

/// Reads the tables' definitions in batches. After an error for one table, a new batch starts with the next table.
pub(super) async fn definitions(link: &mut Link, names: &[String]) -> Result<Vec<Definition>, DbError> {
    let mut definitions = Vec::new();
    while let rest @ [_, ..] = &names[definitions.len()..] {
        match read_definitions(
            link,
            &rest[..rest.len().min(DEFINITIONS_PER_REQUEST)],
            &mut definitions,
        )
        .await
        {
            Err(error) if is_refusal(&error) => definitions.push(Err(error)),
            read => read?,
        }
    }
    Ok(definitions)
}

async fn read_definitions(
    link: &mut Link,
    names: &[String],
    out: &mut Vec<Definition>,
) -> Result<(), DbError> {
    let sql = joined(names.iter().map(|name| show_create(name)), ";");
    link.send(sql.as_bytes()).await?;
    for _ in names {
        out.push(Ok(parse_elements(link.next_result().await?)));
    }
    Ok(())
}

pub(super) async fn read_dialect(link: &mut Link) -> Result<Arc<MySqlDialect>, DbError> {
    let sql = "SELECT collation_name, character_set_name FROM information_schema.collation_character_set_applicability";
    // MariaDB lists its `uca` collations without the character set prefix.
    let full_name = |[name, set]: [String; 2]| {
        if name.starts_with("uca") {
            format!("{set}_{name}")
        } else {
            name.replace("utf8_", "utf8mb3_")
        }
    };
    let collations = link.rows(sql).await?.into_iter().map(full_name).collect();
    let case = link.value("SELECT @@lower_case_table_names").await?;
    Ok(Arc::new(MySqlDialect {
        is_mariadb: link.is_mariadb(),
        folds_table_names: case != "0",
        collations,
    }))
}

fn show_create(name: &str) -> String {
    format!("SHOW CREATE TABLE {}", quoted(name))
}

fn parse_elements(mut rows: Vec<[String; 2]>) -> Vec<Element> {
    let [_, statement] = rows.pop().unwrap_or_default();
    // Split tokens instead of text, because a quoted name can contain a line break.
    let tokens: Vec<_> = tokens(&statement).collect();
    let lines = tokens.split(|token| *token == "\n").skip(1).map(<[_]>::concat);
    let element = |line: String| Some(Element(line.strip_prefix("  ")?.trim_end_matches(',').to_owned()));
    lines.map_while(element).collect()
}

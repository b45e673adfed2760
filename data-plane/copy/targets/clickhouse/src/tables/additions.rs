//! Carries what a user has added to a storage over to its replacement: settings, columns, codecs, indexes, projections,
//! constraints and TTLs. It compares the two definitions as the server prints them.

use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place};

use crate::catalog::Catalog;
use crate::client::Client;
use crate::errors::{ForTable, RequestError, Result};
use crate::layouts::LAYOUTS;
use crate::sql::{list, literal};
use crate::storage::Storage;
use crate::storage::positions::TTL_START;

/// The settings that are fixed at a table's creation, and that the sink has therefore chosen.
const FIXED_SETTINGS: [&str; 3] = [
    "allow_nullable_key",
    "index_granularity",
    "index_granularity_bytes",
];
const OWN_COLUMNS: [&str; 3] = ["_row", "_version", "_deleted"];

/// The parts of a `CREATE TABLE` statement.
#[derive(Default)]
struct Definition {
    /// The columns, indexes, projections and constraints.
    elements: Vec<String>,
    settings: Vec<String>,
    ttl_rules: Vec<String>,
}

/// Adds to `new` what only `old` has. Returns a description of each addition that does not fit. If that is a TTL which
/// removes data, fails instead, because `new` would bring that data back.
pub(crate) async fn carry_over(
    client: &Client,
    place: &Place,
    old: &Storage,
    new: &Storage,
) -> Result<Vec<String>> {
    let before = Definition::read(client, old).await.for_table(place)?;
    let after = Definition::read(client, new).await.for_table(place)?;
    let lost_ttl = |ttl: &str, fix| {
        let reason = format!(
            "a reload or truncation would lose its storage's `TTL {}`",
            ttl.replace('`', "")
        );
        place.fault(FaultKind::Rejected, Problem::new(reason, fix))
    };

    // The sink would take the rows that such a rule deletes for lost, so only a new TTL in the layout can replace it.
    let (deleting, moving): (Vec<_>, Vec<_>) = before
        .ttl_rules
        .iter()
        .filter(|rule| is_added(rule))
        .partition(|rule| is_deleting(rule));
    if let Some(rule) = deleting.first()
        && [None, old.layout.expiry].contains(&new.layout.expiry)
    {
        return Err(lost_ttl(rule, ttl_advice(client, old)).into());
    }

    // Settings come first, because a projection needs one.
    let settings = before.settings.iter().filter(|setting| {
        let name = setting.split(' ').next().unwrap_or_default();
        !after.settings.contains(setting) && !FIXED_SETTINGS.contains(&name)
    });
    let mut clauses: Vec<_> = settings
        .map(|setting| format!("MODIFY SETTING {setting}"))
        .collect();
    let elements = before
        .elements
        .iter()
        .filter(|element| !after.elements.contains(element));
    clauses.extend(elements.clone().filter_map(|element| clause(element, old, new)));
    if moving.iter().any(|rule| !after.ttl_rules.contains(rule)) {
        let own = after.ttl_rules.iter().filter(|rule| !is_added(rule));
        clauses.push(format!("MODIFY TTL {}", list(own.chain(moving).cloned())));
    }

    let alter = |clause: &str| format!("ALTER TABLE {} {clause}", client.table(&new.table));
    let mut lost = Vec::new();
    for clause in clauses {
        if let Some(error) = client.attempt(alter(&clause)).await? {
            lost.push(format!("`{}` failed: {error}", clause.replace('`', "")));
        }
    }

    // The columns' TTLs come last, because they can read an added column.
    for (column, ttl) in elements.filter_map(|element| column_ttl(element, new)) {
        if let Some(error) = client
            .attempt(alter(&format!("MODIFY COLUMN {column} TTL {ttl}")))
            .await?
        {
            let fix = format!(
                "{error}; change that TTL, or run in ClickHouse: ALTER TABLE {} MODIFY COLUMN {column} REMOVE TTL",
                client.table(&old.table)
            );
            return Err(lost_ttl(&ttl, fix).into());
        }
    }
    Ok(lost)
}

/// Reports a deleting TTL that a user has added. It also removes tombstones, whose times are placeholders.
pub(crate) fn check_ttl(client: &Client, storage: &Storage, catalog: &Catalog) -> Option<Finding> {
    let rules = ttl_rules(&catalog.find(storage)?.engine_full);
    rules
        .iter()
        .any(|rule| is_added(rule) && is_deleting(rule))
        .then(|| {
            let message = format!(
                "the storage of \"{}\" has a TTL that is not from `{LAYOUTS}`, so deleted rows can reappear",
                storage.view
            );
            let fix = ttl_advice(client, storage);
            Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, fix).with_key(LAYOUTS)
        })
}

fn ttl_advice(client: &Client, storage: &Storage) -> String {
    format!(
        "set the TTL in `{LAYOUTS}`; to copy all rows again instead, resync the table after you run in ClickHouse: \
         ALTER TABLE {} REMOVE TTL",
        client.table(&storage.table)
    )
}

/// Returns the `TTL` clause of a table or a column, without its keyword.
fn ttl_clause(definition: &str) -> String {
    let words = split(definition, ' ').into_iter();
    let clause = words.skip_while(|word| *word != "TTL").skip(1);
    Vec::from_iter(clause.take_while(|word| *word != "SETTINGS")).join(" ")
}

fn ttl_rules(statement: &str) -> Vec<String> {
    let clause = ttl_clause(statement);
    split(&clause, ',').into_iter().map(str::to_owned).collect()
}

/// Returns the quoted name and the TTL of an element that is one of `new`'s fields.
fn column_ttl<'a>(element: &'a str, new: &Storage) -> Option<(&'a str, String)> {
    let name = *split(element, ' ').first()?;
    let ttl = ttl_clause(element);
    (!ttl.is_empty() && new.fields.iter().any(|field| field.quoted() == name)).then_some((name, ttl))
}

/// Whether a TTL rule is the user's, and not the one for the table's layout.
fn is_added(rule: &str) -> bool {
    !rule.starts_with(TTL_START)
}

/// Whether a TTL rule removes rows, instead of moving or recompressing them.
fn is_deleting(rule: &str) -> bool {
    !split(rule, ' ')
        .iter()
        .any(|word| ["TO", "RECOMPRESS"].contains(word))
}

/// Returns the `ALTER TABLE` clause that gives `new` the user's part of one of `old`'s elements.
fn clause(element: &str, old: &Storage, new: &Storage) -> Option<String> {
    let words = split(element, ' ');
    let first = *words.first()?;
    if !first.starts_with('`') {
        let is_own = words.get(1)?.starts_with("_towpath");
        return (!is_own).then(|| format!("ADD {element}"));
    }

    let fields = old.fields.iter().map(|field| &field.name).chain(&old.dropped);
    let mut own = fields.map(String::as_str).chain(OWN_COLUMNS);
    if !own.any(|name| quote_identifier(name) == first) {
        // An interrupted `ALTER TABLE` of the sink also leaves a column that `old` does not list.
        let is_copied = new
            .fields
            .iter()
            .any(|field| element.starts_with(&field.declaration()));
        return (!is_copied).then(|| format!("ADD COLUMN {element}"));
    }

    let codec = words.iter().find(|word| word.starts_with("CODEC("))?;
    let remains = new.fields.iter().any(|field| field.quoted() == first)
        || ["`_version`", "`_deleted`"].contains(&first);
    remains.then(|| format!("MODIFY COLUMN {first} {codec}"))
}

impl Definition {
    /// Returns an empty definition if the table no longer exists.
    async fn read(client: &Client, storage: &Storage) -> Result<Self, RequestError> {
        let query = format!(
            "SELECT create_table_query FROM system.tables WHERE database = {} AND name = {}",
            literal(&client.storage_database),
            literal(&storage.table)
        );
        let statement = client.query::<(String,)>(&query).await?.pop();
        Ok(statement.map(|(text,)| Self::parse(&text)).unwrap_or_default())
    }

    fn parse(statement: &str) -> Self {
        let words = split(statement, ' ');
        let elements = words
            .iter()
            .find_map(|word| word.strip_prefix('(')?.strip_suffix(')'));
        let settings = words.iter().skip_while(|word| **word != "SETTINGS").skip(1);
        let settings: Vec<_> = settings.take_while(|word| **word != "COMMENT").copied().collect();

        let items = |text: &str| split(text, ',').into_iter().map(str::to_owned).collect();
        Self {
            elements: items(elements.unwrap_or_default()),
            settings: items(&settings.join(" ")),
            ttl_rules: ttl_rules(statement),
        }
    }
}

/// Splits SQL at the separators outside quotes and brackets. Trims the parts, and omits empty ones.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut quote = None;
    let mut is_escaped = false;
    let mut depth = 0_i64;
    let parts = text.split(|character: char| {
        match (quote, character) {
            _ if is_escaped => is_escaped = false,
            (Some(_), '\\') => is_escaped = true,
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '`' | '"') => quote = Some(character),
            (None, '(' | '[') => depth += 1,
            (None, ')' | ']') => depth -= 1,
            _ => {}
        }
        character == separator && quote.is_none() && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
}

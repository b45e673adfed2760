//! Checks that a MySQL or MariaDB database can take an ordered copy, without changing it.

use std::collections::BTreeSet;

use towpath_connect::ConfigWarning;
use towpath_copy::adoption;
use towpath_copy::sink::Stored;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::codes::is_denied;
use towpath_sql_target::faults::TableError;
use towpath_sql_target::names::present;
use towpath_sql_target::settings::OrderedSettings;
use towpath_sql_target::validation::Checks;

use crate::catalog::{self, Element};
use crate::errors::refusal;
use crate::link::Link;
use crate::sql::quoted;
use crate::{publish, state};

/// Statements on a nonexistent table that test the user's privileges, which the server checks first. The catalog cannot
/// be used, because it omits privileges from roles and wildcard grants.
const PROBES: [&str; 4] = [
    "SELECT 1 FROM `_towpath_ absent`",
    "UPDATE `_towpath_ absent` SET a = 1",
    "DELETE FROM `_towpath_ absent`",
    "RENAME TABLE `_towpath_ absent` TO `_towpath_ unused`",
];

/// The tables that have triggers, or that foreign keys refer to.
const WITH_DEPENDENTS: &str = "SELECT CAST(event_object_table AS BINARY) FROM information_schema.triggers \
    WHERE event_object_schema = DATABASE() UNION SELECT CAST(referenced_table_name AS BINARY) \
    FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE()";

pub(crate) async fn check(settings: &OrderedSettings, checks: &mut Checks) -> Result<(), DbError> {
    let mut link = Link::open(settings).await?;
    match missing_privileges(&mut link).await {
        Err(error) if error.is_read_only() => checks.note_read_only(),
        problem => checks.errors.extend(problem?),
    }
    check_names(&mut link, settings, checks).await?;
    link.close().await;
    Ok(())
}

async fn check_names(
    link: &mut Link,
    settings: &OrderedSettings,
    checks: &mut Checks,
) -> Result<(), DbError> {
    let dialect = catalog::read_dialect(link).await?;
    let listing = catalog::listing(link).await?;
    let topics = catalog::topics_of(link, settings.predecessor.as_ref()).await?;
    let mut names = Vec::new();
    let mut candidates = Vec::new();

    let tables = checks.translate(dialect);
    let mut adopted = BTreeSet::new();
    // Skip this check after a privilege error, because the state would be unreadable.
    if let Some(source) = adoption::requested(&checks.config).filter(|_| checks.errors.is_empty()) {
        let stored = latest_state(link).await?;
        if stored.is_none() {
            checks.warnings.push(ConfigWarning::unused_target());
        }
        let stored = stored.unwrap_or_default();
        let later = Box::pin(async { latest_state(link).await.map(Option::unwrap_or_default) });
        adopted = adoption::find_own(source, &tables, &stored, later, &mut checks.warnings).await?;
    }

    for (source, table) in tables {
        let name = present(&table.name);
        match (listing.get(&name.name), topics.include(&source)) {
            (None, false) => {}
            (None, true) => checks.note_new_name(&source, name),
            (Some(entry), _) if entry.owner.is_some() && checks.is_existing => checks.note_own(name),
            (Some(entry), _) if entry.owner.is_some() && adopted.contains(&source) => {}
            (Some(_), false) => checks.note_taken(name, &link.names().rename_advice(&name.name)),
            (Some(_), true) => {
                names.push(name.name.clone());
                candidates.push(table);
            }
        }
    }
    if names.is_empty() {
        return Ok(());
    }

    let with_dependents = link.rows::<1>(WITH_DEPENDENTS).await?.concat();
    let definitions = catalog::definitions(link, &names).await?;
    for (table, elements) in candidates.iter().zip(definitions) {
        let name = present(&table.name);
        let elements = elements.unwrap_or_default();
        if !elements.iter().any(Element::is_marked_key) {
            checks.note_taken(name, &link.names().rename_advice(&name.name));
            continue;
        }

        let wanted: Vec<_> = table
            .columns
            .iter()
            .map(|column| quoted(&column.name).to_lowercase())
            .collect();
        let extra: Vec<_> = elements
            .iter()
            .filter(|element| element.is_column() && !wanted.contains(&element.name().to_lowercase()))
            .map(|element| element.name().trim_matches('`'))
            .collect();
        checks.note_extra_columns(table, &extra);

        if with_dependents.contains(&name.name) {
            match publish::require_no_dependents(link, &name.name).await {
                Ok(()) => {}
                Err(TableError::Explained(_, problem)) => checks.note_parked(name, &problem),
                Err(TableError::Database(error)) => return Err(error),
            }
        }
    }
    Ok(())
}

async fn latest_state(link: &mut Link) -> Result<Option<Stored>, DbError> {
    link.run("ROLLBACK").await?;
    Ok(state::read(link).await?.map(|(stored, _)| stored))
}

pub(super) async fn missing_privileges(link: &mut Link) -> Result<Option<String>, DbError> {
    for probe in PROBES {
        if refusal(link.run(probe).await)?.as_ref().is_some_and(is_denied) {
            let fix = grant_advice(link).await?;
            return Ok(Some(format!(
                "the user may not create and change the copy's tables; {fix}"
            )));
        }
    }
    Ok(None)
}

/// Returns advice with the `GRANT` that the sink needs. `TRIGGER` lets the sink see triggers that a reload would
/// lose, and `LOCK TABLES` is for [swaps](crate::swaps).
pub(super) async fn grant_advice(link: &mut Link) -> Result<String, DbError> {
    let account = link.value("SELECT CURRENT_USER()").await?;
    let (user, host) = account.rsplit_once('@').unwrap_or_default();
    let [database, user, host] = [link.names().database(), user, host].map(quoted);
    Ok(format!(
        "in the target, run `GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, DROP, TRIGGER, LOCK TABLES ON {database}.* TO {user}@{host}`"
    ))
}

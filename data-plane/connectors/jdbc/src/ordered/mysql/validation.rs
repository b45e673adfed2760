//! Checks that a MySQL or MariaDB database can take an ordered copy, without changing it.

use super::catalog::Element;
use super::errors::refusal;
use super::link::Link;
use super::sql::quoted;
use crate::error::DbError;
use crate::mysql::write::codes::is_denied;
use crate::ordered::OrderedSettings;
use crate::ordered::faults::TableError;
use crate::ordered::names::present;
use crate::ordered::validation::Checks;

/// The catalog hides what roles and patterns grant. The server checks privileges before it finds the table absent.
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
    match link.missing_privileges().await {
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
    let (dialect, listing) = (link.dialect().await?, link.listing().await?);
    let topics = link.topics_of(settings.predecessor.as_ref()).await?;
    let (mut names, mut candidates) = (Vec::new(), Vec::new());
    for (source, table) in checks.translate(dialect) {
        let name = present(&table.name);
        match (listing.get(&name.name), topics.include(&source)) {
            (None, false) => {}
            (None, true) => checks.note_new_name(&source, name),
            (Some(entry), _) if entry.owner.is_some() && checks.is_existing => checks.note_own(name),
            (Some(_), false) => checks.note_taken(name, &link.rename_advice(&name.name)),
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
    let definitions = link.definitions(&names).await?;
    for (table, elements) in candidates.iter().zip(definitions) {
        let (name, elements) = (present(&table.name), elements.unwrap_or_default());
        if !elements.iter().any(Element::is_marked_key) {
            checks.note_taken(name, &link.rename_advice(&name.name));
            continue;
        }
        let wanted = Vec::from_iter(
            table
                .columns
                .iter()
                .map(|column| quoted(&column.name).to_lowercase()),
        );
        let extra = Vec::from_iter(
            elements
                .iter()
                .filter(|element| element.is_column() && !wanted.contains(&element.name().to_lowercase()))
                .map(|element| element.name().trim_matches('`')),
        );
        checks.note_extra_columns(table, &extra);
        if with_dependents.contains(&name.name) {
            match link.require_no_dependents(&name.name).await {
                Ok(()) => {}
                Err(TableError::Explained(_, problem)) => checks.note_parked(name, &problem),
                Err(TableError::Database(error)) => return Err(error),
            }
        }
    }
    Ok(())
}

impl Link {
    pub(super) async fn missing_privileges(&mut self) -> Result<Option<String>, DbError> {
        for probe in PROBES {
            if refusal(self.run(probe).await)?.as_ref().is_some_and(is_denied) {
                let fix = self.grant_advice().await?;
                return Ok(Some(format!(
                    "the user may not create and change the copy's tables; {fix}"
                )));
            }
        }
        Ok(None)
    }

    /// Without `TRIGGER`, the sink may not see the triggers that a swap would lose.
    pub(super) async fn grant_advice(&mut self) -> Result<String, DbError> {
        let account = self.value("SELECT CURRENT_USER()").await?;
        let (user, host) = account.rsplit_once('@').unwrap_or_default();
        let [database, user, host] = [self.database.as_str(), user, host].map(quoted);
        Ok(format!(
            "in the target, run `GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, DROP, TRIGGER ON {database}.* TO {user}@{host}`"
        ))
    }
}

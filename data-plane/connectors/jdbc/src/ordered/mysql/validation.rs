//! Checks that a MySQL or MariaDB database can take an ordered copy, without changing it.

use super::errors::refusal;
use super::link::Link;
use super::sql::quoted;
use crate::error::DbError;
use crate::mysql::write::codes::is_denied;
use crate::ordered::OrderedSettings;
use crate::ordered::validation::Checks;

/// The catalog hides what roles and patterns grant. The server checks privileges before it finds the table absent.
const PROBES: [&str; 4] = [
    "SELECT 1 FROM `_towpath_ absent`",
    "UPDATE `_towpath_ absent` SET a = 1",
    "DELETE FROM `_towpath_ absent`",
    "RENAME TABLE `_towpath_ absent` TO `_towpath_ unused`",
];

pub(crate) async fn check(settings: &OrderedSettings, checks: &mut Checks) -> Result<(), DbError> {
    let mut link = Link::open(settings).await?;
    match link.missing_privileges().await {
        Err(error) if error.is_read_only() => checks.note_read_only(),
        problem => checks.errors.extend(problem?),
    }
    let (dialect, listing) = (link.dialect().await?, link.listing().await?);
    for name in checks.translate(dialect) {
        if listing.contains_key(&name.name) {
            checks.note_taken(&name, &link.rename_advice(&name.name));
        }
    }
    link.close().await;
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

//! Checks that the sink can see a table's triggers. MySQL hides them from a user without the `TRIGGER` privilege, and no
//! harmless statement tests that privilege, so this module reads `SHOW GRANTS`, which includes the active roles.

use towpath_sql_client::error::DbError;

use crate::link::Link;
use crate::sql::{literal, quoted};

pub(super) async fn can_see_triggers(link: &mut Link, table: &str) -> Result<bool, DbError> {
    let lines = link.rows::<1>("SHOW GRANTS").await?.concat();
    let whole_database = format!("{}.* ", quoted(link.names().database()));
    let table = format!("{} ", link.names().qualified(table));
    let is_revoked = trigger_scopes(&lines, "REVOKE ").any(|scope| scope.starts_with(&whole_database));
    // A session keeps the global privileges that it had at its login.
    let is_global = trigger_scopes(link.grants_at_login(), "GRANT ").any(|scope| scope.starts_with("*.* "));
    if is_global && !is_revoked || trigger_scopes(&lines, "GRANT ").any(|scope| scope.starts_with(&table)) {
        return Ok(true);
    }

    let patterns = Vec::from_iter(trigger_scopes(&lines, "GRANT ").filter_map(database_pattern));
    for pattern in patterns {
        let sql = format!("SELECT DATABASE() LIKE {}", literal(&pattern));
        if link.value(&sql).await? == "1" {
            // A session learns of a new grant on its database only when it selects that database again.
            let sql = format!("USE {}", quoted(link.names().database()));
            link.run(&sql).await?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the text after `ON` of each statement with this verb that covers the `TRIGGER` privilege.
fn trigger_scopes<'a>(lines: &'a [String], verb: &'a str) -> impl Iterator<Item = &'a str> {
    lines.iter().filter_map(move |line| {
        let (privileges, scope) = line.strip_prefix(verb)?.split_once(" ON ")?;
        let mut privileges = privileges.split(", ");
        privileges
            .any(|name| matches!(name, "TRIGGER" | "ALL PRIVILEGES"))
            .then_some(scope)
    })
}

/// Returns the `LIKE` pattern of a grant on whole databases.
fn database_pattern(scope: &str) -> Option<String> {
    let (pattern, _) = scope.strip_prefix('`')?.split_once("`.* ")?;
    Some(pattern.replace("``", "`"))
}

//! Session settings that the connector needs, regardless of the server's defaults and `init_connect`.

use towpath_database::properties::Properties;

use crate::connection::Isolation;

/// Enables autocommit. Otherwise the first read would open a transaction that never ends, so later reads would see a
/// stale snapshot and `ALTER TABLE` would block.
pub(super) const AUTOCOMMIT: &str = "SET autocommit = 1";

/// The session's `net_write_timeout`. The default of one minute would disconnect a paused task that reads no rows.
const WRITE_TIMEOUT_SECONDS: u32 = 3600;

/// Returns optional setup statements. Their errors can be ignored: a server that lacks a variable has no such limit.
pub(super) fn statements(isolation: Isolation, properties: &Properties) -> Vec<String> {
    let mut statements = vec![
        // Set the character set explicitly, because old servers may be configured to ignore the one in the client's
        // handshake.
        "SET character_set_client = utf8mb4, character_set_results = utf8mb4".to_owned(),
        format!("SET SESSION net_write_timeout = {WRITE_TIMEOUT_SECONDS}"),
    ];
    if isolation == Isolation::Default {
        // Rule out a server default of READ UNCOMMITTED, which returns rows that may be rolled back. The other levels
        // are equivalent here, because each read is its own transaction.
        statements.push("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ".to_owned());
    }

    let by_user = properties
        .get("sessionVariables")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let limits = [
        // Lift the row limit, because the server would silently drop rows beyond it.
        ("sql_select_limit", "18446744073709551615"),
        // Disable the statement timeouts of MariaDB and MySQL, respectively: a read lasts until the task has consumed
        // all of its rows.
        ("max_statement_time", "0"),
        ("max_execution_time", "0"),
    ];
    let limits = limits.into_iter().filter(|(name, _)| !by_user.contains(name));
    statements.extend(limits.map(|(name, value)| format!("SET SESSION {name} = {value}")));
    statements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_sql_select_limit_is_not_overridden() {
        let mut properties = Properties::default();
        properties.set("sessionVariables", "SQL_SELECT_LIMIT=5");
        let has_limit = |properties: &Properties| {
            let statements = statements(Isolation::Default, properties);
            statements
                .iter()
                .any(|statement| statement.contains("sql_select_limit"))
        };
        assert!(has_limit(&Properties::default()));
        assert!(!has_limit(&properties));
    }
}

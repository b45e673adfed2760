//! Session settings that the connector needs, regardless of the server's defaults and `init_connect`.

use crate::keys::choices::Isolation;
use crate::properties::Properties;

/// Without autocommit, the first read would open a transaction that never ends. Later reads would see a stale snapshot,
/// and `ALTER TABLE` would block.
pub(super) const AUTOCOMMIT: &str = "SET autocommit = 1";

/// By default, the server drops a client that reads no rows for a minute. A paused task may take longer.
const WRITE_TIMEOUT_SECONDS: u32 = 3600;

/// Returns optional setup statements. Their errors can be ignored: a server that lacks a variable has no such limit.
pub(super) fn statements(isolation: Isolation, properties: &Properties) -> Vec<String> {
    let mut statements = vec![
        // Old servers may be configured to ignore the character set in the client's handshake.
        "SET character_set_client = utf8mb4, character_set_results = utf8mb4".to_owned(),
        format!("SET SESSION net_write_timeout = {WRITE_TIMEOUT_SECONDS}"),
    ];
    if isolation == Isolation::Default {
        // Each read is its own transaction, so all levels are equivalent except READ UNCOMMITTED, which would return
        // rows that may be rolled back.
        statements.push("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ".to_owned());
    }
    let by_user = properties
        .get("sessionVariables")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let limits = [
        // Rows beyond this limit would be dropped silently.
        ("sql_select_limit", "18446744073709551615"),
        // A read lasts as long as the task takes to consume its rows. The first variable is MariaDB's, the second
        // MySQL's.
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
    fn limits_that_the_user_sets_stay() {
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

//! What every reader of the binlog needs: its pacing, and the names in its events.

use std::time::Duration;

use towpath_cdc::TableId;
use towpath_connect::ConnectorError;
use towpath_mysql_wire::TableMap;

use crate::settings::Settings;

/// The pause after a read that emptied the socket. Without it, a busy stream would cost a system call and a poll for every
/// transaction.
pub(crate) const READ_PAUSE: Duration = Duration::from_millis(4);

pub(crate) fn silence_error(settings: &Settings) -> ConnectorError {
    ConnectorError::retriable(format!(
        "the server {} sent nothing within `connect.keep.alive.interval.ms` ({} ms); reconnecting",
        settings.connection,
        settings.replication_timeout.as_millis()
    ))
}

pub(crate) fn table_id(map: &TableMap) -> TableId {
    TableId {
        namespace: map.database.clone(),
        name: map.table.clone(),
    }
}

/// The id in an `XA` statement, which the server always logs in the same notation.
pub(crate) fn xa_id(sql: &str) -> &str {
    sql.split_whitespace().nth(2).unwrap_or_default()
}

/// The name in a statement, which the server always logs as `SAVEPOINT name` or `ROLLBACK TO name`.
pub(crate) fn savepoint_name(sql: &str) -> Option<String> {
    let name = sql
        .strip_prefix("SAVEPOINT ")
        .or_else(|| sql.strip_prefix("ROLLBACK TO "));
    name.map(str::to_ascii_lowercase)
}

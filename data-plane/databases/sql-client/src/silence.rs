//! Makes the server end a session that holds locks while its client is silent. A worker that freezes or loses its
//! network would otherwise block its successor, or a migration, for good.

use std::time::Duration;

use crate::connection::Connection;
use crate::error::DbError;
use crate::locks::is_configured;
use crate::mysql::MySqlClient;

/// How long a silent client may keep locks in a target.
pub const TARGET_LIMIT: Duration = Duration::from_secs(30);
/// How long a silent client may keep locks in a source. The application's queries queue behind DDL that waits for them.
pub const SOURCE_LIMIT: Duration = Duration::from_secs(4);

pub(crate) const POSTGRES_IDLE: &str = "idle_in_transaction_session_timeout";
pub(crate) const POSTGRES_SEND: &str = "tcp_user_timeout";
/// In a transaction, MariaDB's own variables take precedence over `wait_timeout`, unless they are 0.
const MYSQL_IDLE: &str = "SHOW SESSION VARIABLES WHERE Variable_name IN ('wait_timeout', 'idle_transaction_timeout', \
    'idle_readonly_transaction_timeout', 'idle_write_transaction_timeout')";

/// The timeouts that a session had at its login, so that they are only ever lowered. It omits those that the server
/// lacks, and those in the connection properties, which take precedence.
///
/// The methods return statements, each followed by a semicolon. In PostgreSQL, they must follow `BEGIN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SilenceTimeouts {
    None,
    /// In milliseconds, where 0 is no timeout.
    Postgres(Vec<(String, u64)>),
    /// In seconds.
    MySql(Vec<(String, u64)>),
}

impl SilenceTimeouts {
    /// # Errors
    /// When the connection is lost.
    pub async fn from_mysql(client: &mut MySqlClient, connection: &Connection) -> Result<Self, DbError> {
        let cells = match client.texts(MYSQL_IDLE).await {
            Err(DbError::Statement(_)) => return Ok(Self::None),
            cells => cells?,
        };

        let rows = cells.as_chunks().0.iter();
        let timeouts = rows
            .filter_map(|[name, value]| Some((name.clone()?, value.as_ref()?.parse().ok()?)))
            .filter(|(name, _): &(String, u64)| !is_configured(connection, "sessionVariables", name));
        Ok(Self::MySql(timeouts.collect()))
    }

    /// Limits how long the session may be idle. Run this before taking a lock.
    pub fn limit_idle(&self, limit: Duration) -> String {
        match self {
            Self::None => String::new(),
            Self::Postgres(timeouts) => lower_postgres(timeouts, POSTGRES_IDLE, limit),
            Self::MySql(timeouts) => longer_than(timeouts, limit)
                .map(|(name, _)| format!("SET SESSION {name} = {}; ", limit.as_secs()))
                .collect(),
        }
    }

    /// Undoes [`Self::limit_idle`] in MySQL, where it would also apply between transactions. Run this in the request
    /// that releases the locks.
    pub fn restore_idle(&self, limit: Duration) -> String {
        match self {
            Self::None | Self::Postgres(_) => String::new(),
            Self::MySql(timeouts) => longer_than(timeouts, limit)
                .map(|(name, seconds)| format!("SET SESSION {name} = {seconds}; "))
                .collect(),
        }
    }

    /// Limits how long the server waits to send rows, during which the session is not idle. Use this only for results
    /// that are read without backpressure.
    pub fn limit_sends(&self, limit: Duration) -> String {
        match self {
            Self::None => String::new(),
            Self::Postgres(timeouts) => lower_postgres(timeouts, POSTGRES_SEND, limit),
            // The client has raised this timeout at its login.
            Self::MySql(_) => format!("SET SESSION net_write_timeout = {}; ", limit.as_secs()),
        }
    }
}

fn lower_postgres(timeouts: &[(String, u64)], variable: &str, limit: Duration) -> String {
    let limit = limit.as_millis();
    timeouts
        .iter()
        .filter(|(name, millis)| name == variable && !(1..=limit).contains(&u128::from(*millis)))
        .map(|(name, _)| format!("SET LOCAL {name} = {limit}; "))
        .collect()
}

fn longer_than(timeouts: &[(String, u64)], limit: Duration) -> impl Iterator<Item = &(String, u64)> {
    timeouts
        .iter()
        .filter(move |(_, seconds)| *seconds > limit.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postgres_timeout_is_set_only_if_it_is_longer_or_disabled() {
        for (millis, is_set) in [(0, true), (5_000, false), (30_000, false), (30_001, true)] {
            let timeouts = SilenceTimeouts::Postgres(vec![(POSTGRES_IDLE.to_owned(), millis)]);

            assert_eq!(!timeouts.limit_idle(TARGET_LIMIT).is_empty(), is_set, "{millis}");
            assert_eq!(
                timeouts.limit_sends(TARGET_LIMIT),
                "",
                "the server lacks this timeout"
            );
        }
    }

    #[test]
    fn mysql_timeouts_are_lowered_and_then_restored_to_the_sessions_values() {
        let found = [
            ("wait_timeout", 600),
            ("idle_transaction_timeout", 0),
            ("idle_write_transaction_timeout", 5),
        ];
        let timeouts = SilenceTimeouts::MySql(found.map(|(name, value)| (name.to_owned(), value)).into());

        assert_eq!(
            timeouts.limit_idle(TARGET_LIMIT),
            "SET SESSION wait_timeout = 30; "
        );
        assert_eq!(
            timeouts.restore_idle(TARGET_LIMIT),
            "SET SESSION wait_timeout = 600; "
        );
    }
}

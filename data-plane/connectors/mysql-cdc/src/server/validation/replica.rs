//! Checks that a replica keeps up with its primary. The replica's own binlog looks current even if replication has
//! stopped.

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_mysql_wire::{Connection, Error, Flavor};

use super::HOSTNAME;
use crate::server::codes::is_denied;
use crate::server::sql::text;

/// A replica that is this far behind its primary is degraded.
const MAX_DELAY_SECONDS: u64 = 60;

/// The state of a replication channel, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Current,
    /// It is running, but the user may not see its delay.
    Unmeasured,
    /// Both threads are stopped, as after a promotion.
    Stopped,
    Delayed,
    /// One thread is stopped, or cannot reach the primary.
    Broken,
}

/// Returns `None` for a primary, and for a replica that keeps up.
pub(crate) async fn replica_finding(connection: &mut Connection) -> Result<Option<Finding>, Error> {
    let mut restart = "fix any error in `SHOW REPLICA STATUS` and run `START REPLICA`, or run `RESET REPLICA ALL` if the \
                       server was promoted (before MySQL 8.0.22, write `SLAVE`)";
    let state = match read_channels(connection).await {
        Err(error) if is_denied(&error) && connection.flavor() == Flavor::MariaDb => {
            restart = "fix any error in `SHOW REPLICA STATUS` and run `START REPLICA`; if the server was promoted, run \
                       `RESET REPLICA ALL` and grant `SLAVE MONITOR` on `*.*` to the connector's user";
            read_counters(connection).await?
        }
        outcome => outcome?,
    };

    let notice =
        |message: &str, fix: &str| Finding::new(FindingKind::Setting, Severity::Notice, message, fix);
    let degraded =
        |message: &str, fix: &str| Finding::new(FindingKind::NoProgress, Severity::Degraded, message, fix);
    let stopped =
        "the server is a replica that is not replicating, so the changes of its primary are not captured";

    let finding = match state {
        State::Current => return Ok(None),
        State::Unmeasured => notice(
            "the server is a replica, and its delay cannot be checked",
            "grant `SLAVE MONITOR` on `*.*` to the connector's user",
        ),
        State::Stopped if is_writable(connection).await? => notice(stopped, restart),
        State::Stopped | State::Broken => degraded(stopped, restart),
        State::Delayed => degraded(
            &format!(
                "the server is a replica that applies changes at least {MAX_DELAY_SECONDS} seconds after its primary"
            ),
            "let it catch up, remove any configured delay, or connect to the primary",
        ),
    };
    Ok(Some(finding.with_key(HOSTNAME)))
}

async fn is_writable(connection: &mut Connection) -> Result<bool, Error> {
    let read_only = connection.query_value("SELECT @@GLOBAL.read_only").await?;
    Ok(matches!(read_only.as_deref(), Some("0" | "OFF")))
}

/// Returns the state of the worst channel.
async fn read_channels(connection: &mut Connection) -> Result<State, Error> {
    let sql = match connection.flavor() {
        Flavor::MariaDb => "SHOW ALL SLAVES STATUS",
        Flavor::MySql if connection.server_version() >= 80_022 => "SHOW REPLICA STATUS",
        Flavor::MySql => "SHOW SLAVE STATUS",
    };

    let mut worst = State::Current;
    for row in connection.query(sql).await? {
        // Match only a part of each column's name, because the rest depends on the version.
        let value = |part: &str| {
            let index = connection
                .column_names()
                .iter()
                .position(|name| name.contains(part));
            index.map_or("", |index| text(&row, index))
        };
        let is_long = |part: &str| {
            value(part)
                .parse()
                .is_ok_and(|seconds: u64| seconds >= MAX_DELAY_SECONDS)
        };

        worst = worst.max(match (value("_IO_Running"), value("_SQL_Running")) {
            ("Yes", "Yes") if is_long("Seconds_Behind_") || is_long("SQL_Delay") => State::Delayed,
            ("Yes", "Yes") => State::Current,
            ("No", "No") => State::Stopped,
            _ => State::Broken,
        });
    }
    Ok(worst)
}

/// Derives the state from status counters, which MariaDB shows without a privilege. Only `Slaves_running`, the number of
/// appliers, includes named channels.
async fn read_counters(connection: &mut Connection) -> Result<State, Error> {
    let rows = connection.query("SHOW GLOBAL STATUS LIKE 'Slave%'").await?;
    let value = |name: &str| {
        rows.iter()
            .find(|row| text(row, 0) == name)
            .map_or("", |row| text(row, 1))
    };
    let is_positive = |name: &str| value(name).parse().is_ok_and(|number: f64| number > 0.0);
    // The period is set once the default channel has a primary, and outlasts `RESET REPLICA ALL`.
    let is_interrupted = is_positive("Slave_heartbeat_period") && value("Slave_running") != "ON";
    Ok(match (is_interrupted, is_positive("Slaves_running")) {
        (true, true) => State::Broken,
        (true, false) => State::Stopped,
        (false, true) => State::Unmeasured,
        (false, false) => State::Current,
    })
}

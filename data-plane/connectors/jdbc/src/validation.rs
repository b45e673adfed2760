//! The source's `validate`: cross-key checks, a connection test, a check of the custom query, and a warning if late
//! commits can be missed.

use tokio::time::timeout;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ParsedConfig};
use towpath_sql_client::connection::{Isolation, connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::validation::{DEADLINE, add, compare};

use crate::Flavour;
use crate::keys;
use crate::keys::choices::Mode;
use crate::session;
use crate::settings::{self, Settings};

/// Adds validation errors to the results, and returns any warning.
pub(crate) async fn validate(
    flavour: Flavour,
    config: &ConfigMap,
    results: &mut [KeyResult],
) -> Option<ConfigWarning> {
    let definition = keys::definition(flavour);
    let parsed = compare(&definition, config, results, settings::problems)?;
    if !can_connect(results) {
        return None;
    }
    let is_replica = check_database(&parsed, config, results).await?;
    late_commit_warning(&Settings::parse(flavour, config).ok()?, is_replica)
}

/// Warns if the server hides some of the open transactions that could later commit rows before the position already
/// read.
fn late_commit_warning(settings: &Settings, is_replica: bool) -> Option<ConfigWarning> {
    let progress = &settings.progress;
    let lacks_delay = progress.mode.uses_timestamp() && progress.delay.is_zero();

    let (key, message) = match settings.database() {
        Database::MySql if is_replica && progress.mode == Mode::Incrementing => (
            keys::MODE,
            "a read-only replica does not show the primary's open transactions, so a row that commits after a larger ID \
             is missed; connect to the primary, or use `timestamp+incrementing` with `timestamp.delay.interval.ms`",
        ),
        Database::Postgres if is_replica && progress.mode == Mode::Incrementing => (
            keys::MODE,
            "a standby shows a transaction only once it has written, so a row can be missed if your application calls \
             `nextval` well before that; if it does, connect to the primary, or use `timestamp+incrementing` with \
             `timestamp.delay.interval.ms`",
        ),
        _ if is_replica && lacks_delay => (
            keys::DELAY,
            "a replica does not show all of the primary's open transactions, so a row that commits after a newer one can \
             be missed; set `timestamp.delay.interval.ms` to more than your longest transaction plus the replica's lag",
        ),
        Database::MySql if lacks_delay => (
            keys::DELAY,
            "a slow or blocked statement gives rows its start time, so they can be missed; set \
             `timestamp.delay.interval.ms` to more than your longest write statement",
        ),
        Database::Postgres if lacks_delay => (
            keys::DELAY,
            "a row can be missed if your application sets its timestamp, as Django and Rails do, instead of the \
             database; if it does, set `timestamp.delay.interval.ms` to a few seconds",
        ),
        _ => return None,
    };
    Some(ConfigWarning::new(key, message))
}

/// Whether all connection keys are valid.
pub(crate) fn can_connect(results: &[KeyResult]) -> bool {
    let is_wrong = |result: &KeyResult| {
        let concerns_connection =
            result.name == keys::URL || result.name.starts_with(keys::CONNECTION_PREFIX);
        concerns_connection && !result.errors.is_empty()
    };
    !results.iter().any(is_wrong)
}

/// Returns whether the server is a replica, or `None` after an error.
async fn check_database(
    parsed: &ParsedConfig,
    config: &ConfigMap,
    results: &mut [KeyResult],
) -> Option<bool> {
    let mut connection = connection(parsed, config)?;
    // Do not set the isolation level, because it is a session setting that would stay on a pooler's connection.
    connection.isolation = Isolation::Default;
    let query = settings::query(parsed);

    let conversation = async {
        let mut session = session::open(&connection)
            .await
            .map_err(|error| (keys::URL, error))?;
        let answer = match &query {
            Some(query) if query.is_masked => {
                let answer = session.prepare(query.text()).await;
                answer.map_err(|error| (keys::QUERY_MASKED, error.without_statement()))
            }
            Some(query) => session
                .prepare(query.text())
                .await
                .map_err(|error| (keys::QUERY, error)),
            None => Ok(()),
        };

        // Ignore an error, because a server that is only wire-compatible may be unable to answer, and that must not
        // reject the configuration.
        let is_replica = session.is_replica().await.unwrap_or(false);
        session.close().await;
        answer.map(|()| is_replica)
    };

    let (key, error) = match timeout(DEADLINE, conversation).await {
        Ok(Ok(is_replica)) => return Some(is_replica),
        Ok(Err(problem)) => problem,
        Err(error) => (keys::URL, DbError::timed_out(&connection.url, error)),
    };
    add(results, key, Chain(&error).to_string());
    None
}

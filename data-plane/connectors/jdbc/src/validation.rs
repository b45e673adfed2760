//! The source's `validate`: cross-key checks, a connection test and a check of the custom query.

use std::time::Duration;

use tokio::time::timeout;
use towpath_connect::config_def::{Default, KeyResult};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigDef, ConfigMap, ParsedConfig};

use crate::Flavour;
use crate::error::DbError;
use crate::keys;
use crate::keys::choices::Isolation;
use crate::session;
use crate::settings;
use crate::settings::checks::KeyError;

/// The total timeout for the database checks, during which the validation request waits.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// Adds validation errors to the results.
pub(crate) async fn validate(flavour: Flavour, config: &ConfigMap, results: &mut [KeyResult]) {
    let definition = keys::definition(flavour);
    let Some(parsed) = compare(&definition, config, results, settings::problems) else {
        return;
    };
    if can_connect(results) {
        check_database(&parsed, config, results).await;
    }
}

/// Adds cross-key errors to the results. Returns `None` if the configuration cannot be parsed.
pub(crate) fn compare(
    definition: &ConfigDef,
    config: &ConfigMap,
    results: &mut [KeyResult],
    problems: fn(&ParsedConfig, &ConfigMap) -> Vec<KeyError>,
) -> Option<ParsedConfig> {
    let parsed = parse_valid_keys(definition, config, results)?;
    let wrong = results.iter().filter(|result| !result.errors.is_empty());
    let left_out: Vec<String> = wrong.map(|result| result.name.clone()).collect();
    for (key, message) in problems(&parsed, config) {
        // Individually invalid keys were removed above, so do not also report them as missing.
        if !left_out.iter().any(|name| name == key) {
            add(results, key, message);
        }
    }
    Some(parsed)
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

pub(crate) fn add(results: &mut [KeyResult], key: &str, message: String) {
    if let Some(result) = results.iter_mut().find(|result| result.name == key) {
        result.errors.push(message);
    }
}

/// Parses the configuration without the keys that are individually invalid.
fn parse_valid_keys(
    definition: &ConfigDef,
    config: &ConfigMap,
    results: &[KeyResult],
) -> Option<ParsedConfig> {
    let mut right = config.clone();
    for result in results.iter().filter(|result| !result.errors.is_empty()) {
        match definition.key(&result.name).map(|key| &key.default) {
            Some(Default::Required) => right.insert(&result.name, ""),
            Some(Default::Null | Default::Text(_)) | None => {
                right.remove(&result.name);
            }
        }
    }
    definition.parse(&right).ok()
}

async fn check_database(parsed: &ParsedConfig, config: &ConfigMap, results: &mut [KeyResult]) {
    let Some(mut connection) = settings::connection(parsed, config) else {
        return;
    };
    // The level is a session setting, which would stay on a pooler's connection.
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
        session.close().await;
        answer
    };
    let problem: Option<(&str, DbError)> = match timeout(DEADLINE, conversation).await {
        Ok(answer) => answer.err(),
        Err(error) => Some((keys::URL, DbError::timed_out(&connection.url, error))),
    };
    if let Some((key, error)) = problem {
        add(results, key, Chain(&error).to_string());
    }
}

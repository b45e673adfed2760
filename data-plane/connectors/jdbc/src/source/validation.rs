//! The source's `validate`: cross-key checks, a connection test, and a check of the custom query.

use tokio::time::timeout;
use towpath_connect::config_def::KeyResult;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ParsedConfig};
use towpath_sql_client::connection::{Isolation, connection};
use towpath_sql_client::error::DbError;
use towpath_sql_client::keys::URL;
use towpath_sql_client::validation::{DEADLINE, add, compare};

use super::{engines, keys, settings};
use crate::keys::{Flavour, can_connect};

/// Adds validation errors to the results.
pub(crate) async fn validate(flavour: Flavour, config: &ConfigMap, results: &mut [KeyResult]) {
    let definition = keys::definition(flavour);
    if let Some(parsed) = compare(&definition, config, results, settings::problems)
        && can_connect(results)
    {
        check_database(&parsed, config, results).await;
    }
}

async fn check_database(parsed: &ParsedConfig, config: &ConfigMap, results: &mut [KeyResult]) {
    let Some(mut connection) = connection(parsed, config) else {
        return;
    };
    // Do not set the isolation level, because it is a session setting that would stay on a pooler's connection.
    connection.isolation = Isolation::Default;
    let query = settings::query(parsed);

    let conversation = async {
        let mut session = engines::open(&connection).await.map_err(|error| (URL, error))?;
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

    let (key, error) = match timeout(DEADLINE, conversation).await {
        Ok(Ok(())) => return,
        Ok(Err(problem)) => problem,
        Err(error) => (URL, DbError::timed_out(&connection.url, error)),
    };
    add(results, key, Chain(&error).to_string());
}

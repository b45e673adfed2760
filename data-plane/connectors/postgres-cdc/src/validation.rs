//! Validates a configuration against the server.

use towpath_connect::ConfigMap;
use towpath_connect::config_def::KeyResult;
use towpath_connector_kit::{SettingError, Values};
use towpath_postgres_wire::Connection;

use crate::keys::Postgres;
use crate::settings::Settings;

pub(crate) async fn validate(config: &ConfigMap, results: &mut Vec<KeyResult>) {
    if results.iter().any(|result| !result.errors.is_empty()) {
        return;
    }
    let settings = Settings::read(&Values::from_results(Postgres, config, results));
    let error = match settings {
        Ok(settings) => match Connection::open(&settings.connection).await {
            Ok(connection) => return connection.close().await,
            Err(error) => SettingError::new("database.hostname", format!("cannot be used: {error}")),
        },
        Err(error) => error,
    };
    // A mask's key is not in the definition.
    if !results.iter().any(|result| result.name == error.key) {
        results.push(KeyResult {
            name: error.key.clone(),
            value: towpath_connect::config_def::ConfigValue::Null,
            errors: Vec::new(),
        });
    }
    SettingError::add_to_results(vec![error], results);
}

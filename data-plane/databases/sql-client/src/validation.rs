//! Checks the connection keys against each other, and adds errors to the results of a validation.

use std::time::Duration;

use towpath_connect::config_def::{Default, KeyResult};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigDef, ConfigMap, ConfigWarning, ParsedConfig};

use crate::connection::{Connection, Isolation, connection};
use crate::database::Database;
use crate::error::DbError;
use crate::url::JdbcUrl;
use crate::{keys, mysql, postgres};

/// The total timeout for the database checks, during which the validation request waits.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// A key and its validation error.
pub type KeyError = (&'static str, String);

/// Adds cross-key errors to the results. Returns `None` if the configuration cannot be parsed.
pub fn compare(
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

pub fn add(results: &mut [KeyResult], key: &str, message: String) {
    if let Some(result) = results.iter_mut().find(|result| result.name == key) {
        result.errors.push(message);
    }
}

/// Adds an error from the server checks to the URL key's result. For a login error, also returns a warning that a
/// password is needed, which the caller must return with its other warnings.
pub fn add_server_error(results: &mut [KeyResult], error: &DbError) -> Option<ConfigWarning> {
    let message = Chain(error).to_string();
    add(results, keys::URL, message.clone());
    matches!(error, DbError::Login { .. }).then(|| ConfigWarning::needs_password(keys::URL, message))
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

pub fn check_connection(parsed: &ParsedConfig, config: &ConfigMap, problems: &mut Vec<KeyError>) {
    let provider = parsed.string(keys::CREDENTIALS_PROVIDER);
    if !provider.is_empty() && !provider.ends_with(".DefaultJdbcCredentialsProvider") {
        problems.push((
            keys::CREDENTIALS_PROVIDER,
            format!(
                "`{provider}` is a Java class and cannot be loaded here; use `connection.user` and \
                 `connection.password`, with a config provider if the secret is kept elsewhere, or \
                 `connection.wrapperPlugins=iam` for RDS IAM tokens"
            ),
        ));
    }

    let url = JdbcUrl::parse(parsed.string(keys::URL));
    if let Err(error) = &url {
        problems.push((keys::URL, error.to_string()));
    }
    if let Ok(url) = url {
        database(parsed, url.database, problems);
        if let Some(connection) = connection(parsed, config)
            && let Err(error) = check_properties(&connection)
        {
            problems.push((keys::URL, error.to_string()));
        }
    }
}

fn database(parsed: &ParsedConfig, database: Database, problems: &mut Vec<KeyError>) {
    let dialect = parsed.string(keys::DIALECT);
    if !dialect.is_empty() && dialect != "GenericDatabaseDialect" && dialect != database.dialect() {
        problems.push((
            keys::DIALECT,
            format!(
                "`dialect.name` is `{dialect}`, but `connection.url` is for {database}; remove `dialect.name`"
            ),
        ));
    }

    let isolation = Isolation::from_config(parsed);
    let is_known = match isolation {
        Isolation::SqlServerSnapshot => false,
        Isolation::ReadCommitted | Isolation::RepeatableRead => database != Database::Sqlite,
        Isolation::Default | Isolation::ReadUncommitted | Isolation::Serializable => true,
    };
    if !is_known {
        let level = parsed.string(keys::ISOLATION);
        problems.push((
            keys::ISOLATION,
            format!("{database} has no isolation level `{level}`; use `DEFAULT`"),
        ));
    }
}

/// Validates the values of the driver properties.
fn check_properties(connection: &Connection) -> Result<(), DbError> {
    match connection.url.database {
        Database::MySql => mysql::options::check(connection),
        Database::Postgres => postgres::options::check(connection),
        Database::Sqlite => Ok(()),
    }
}

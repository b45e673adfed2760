//! Debezium's `database.*` and `driver.*` keys, which it passes to a Java driver as properties.

use std::time::Duration;

use towpath_connect::ConfigMap;
use towpath_connector_kit::SettingError;

use crate::iam::{Account, IamLogin};
use crate::properties::{Properties, PropertyError};
use crate::tls::TlsMode;

/// The key prefixes. Later prefixes take precedence.
const PREFIXES: [&str; 2] = ["database.", "driver."];
const DEFAULT_QUERY_TIMEOUT_MS: u64 = 600_000;

/// Collects the properties. An empty value counts as unset.
pub fn properties(config: &ConfigMap) -> Properties {
    let mut properties = Properties::default();
    for prefix in PREFIXES {
        for (key, value) in config.iter() {
            if let (Some(name), Some(value)) =
                (key.strip_prefix(prefix), value.filter(|value| !value.is_empty()))
            {
                properties.set(name, value);
            }
        }
    }
    properties
}

/// The configuration key that sets a property.
pub fn key_of(config: &ConfigMap, property: &str) -> String {
    let driver_key = format!("driver.{property}");
    if config.contains_key(&driver_key) {
        driver_key
    } else {
        format!("database.{property}")
    }
}

/// The value of a property that must be set.
pub fn required<'a>(properties: &'a Properties, name: &str) -> Result<&'a str, SettingError> {
    let value = properties.get(name).filter(|value| !value.is_empty());
    value.ok_or_else(|| SettingError::new(&format!("database.{name}"), "is required"))
}

/// Reads the RDS IAM login, if there is one, and adjusts `tls_mode` for it. `tls_property` is the name of the property
/// that sets the TLS mode.
pub fn iam_login(
    properties: &mut Properties,
    hosts: &[(&str, u16)],
    tls_mode: &mut TlsMode,
    tls_property: &'static str,
) -> Result<Option<IamLogin>, SettingError> {
    // Validation has no results for driver properties, so errors are reported on a declared key.
    let invalid =
        |name: &str, error: PropertyError| SettingError::sentence(&format!("database.{name}"), error.message);

    let user = required(properties, "user")?.to_owned();
    let account = Account {
        hosts,
        user: Some(&user),
        has_password: properties.get("password").is_some(),
    };
    let login = IamLogin::take(properties, account).map_err(|error| invalid("user", error))?;

    if login.is_some() {
        *tls_mode =
            IamLogin::tls_mode(*tls_mode, tls_property).map_err(|error| invalid(tls_property, error))?;
    }
    Ok(login)
}

/// Reads `database.query.timeout.ms`. `None` means no limit.
pub fn query_timeout(properties: &Properties) -> Result<Option<Duration>, SettingError> {
    let millis = properties
        .get("query.timeout.ms")
        .map_or(Ok(DEFAULT_QUERY_TIMEOUT_MS), str::parse);
    let millis = millis.map_err(|_| {
        SettingError::new(
            "database.query.timeout.ms",
            "must be a number of milliseconds, or 0 for no limit",
        )
    })?;
    Ok((millis > 0).then(|| Duration::from_millis(millis)))
}

/// Splits at semicolons. A doubled semicolon is a literal one.
pub fn split_statements(text: &str) -> Vec<String> {
    let mut statements = vec![String::new()];
    for (index, run) in text.split(";;").enumerate() {
        let mut parts = run.split(';');
        if let Some(current) = statements.last_mut() {
            current.extend((index > 0).then_some(";").into_iter().chain(parts.next()));
        }
        statements.extend(parts.map(str::to_owned));
    }
    let trimmed = statements.iter().map(|statement| statement.trim());
    trimmed
        .filter(|statement| !statement.is_empty())
        .map(str::to_owned)
        .collect()
}

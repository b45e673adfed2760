//! Settings that list the names of headers, or the dotted paths of fields.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, ParsedConfig};

/// Defines a required list of at least one name.
pub(super) fn key(name: &str) -> ConfigKey {
    ConfigKey::list(name).valid(Validator::Custom(check)).high()
}

/// Validates a list of names. As in Debezium, the list may end with a comma.
fn check(key: &str, value: &ConfigValue) -> Result<(), String> {
    if let ConfigValue::List(names) = value {
        let count = names.iter().take_while(|name| !name.is_empty()).count();
        if count > 0 && names[count..].iter().all(String::is_empty) {
            return Ok(());
        }
    }
    Err(invalid(
        key,
        value,
        "a name is empty; list one or more names, separated by commas",
    ))
}

/// Returns the names listed in a setting that was defined with [`key`].
pub(super) fn list<'p>(parsed: &'p ParsedConfig, key: &str) -> impl Iterator<Item = &'p str> + use<'p> {
    let names = parsed.list(key).iter().map(String::as_str);
    names.filter(|name| !name.is_empty())
}

/// Splits `after.name` into its segments. The result is never empty.
pub(super) fn path(name: &str) -> Vec<String> {
    let segments = name.trim_end_matches('.').split('.');
    segments.map(|segment| segment.trim().to_owned()).collect()
}

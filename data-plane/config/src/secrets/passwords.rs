//! Finds the passwords in a configuration.

use towpath_connect::ConfigMap;
use towpath_connect::config_def::ConfigType;
use towpath_plugin_catalog::{CONNECTOR_CLASS, InstalledPlugins, find_connector};
use towpath_types::secrets::is_password_key;

use crate::validation::DELEGATE;

pub(super) fn find_all<'c>(config: &'c ConfigMap, plugins: &InstalledPlugins) -> Vec<&'c str> {
    let mut found = Vec::new();
    for (key, value) in config.iter() {
        let Some(value) = value else { continue };
        // Judge by the key's name too, because a plugin may pass undeclared keys to a driver or Kafka client.
        if is_password_key(key) {
            found.push(value);
        }
        found.extend(in_urls(value).chain(in_options(value)));
        let typed = password_keys(key, config, plugins).unwrap_or_default();
        found.extend(typed.iter().filter_map(|key| config.get(key)));
    }
    found
}

/// If `key` names a plugin, returns the full names of that plugin's PASSWORD keys.
fn password_keys(key: &str, config: &ConfigMap, plugins: &InstalledPlugins) -> Option<Vec<String>> {
    let class = config.get(key)?.trim();
    let (prefix, plugin) = if key == CONNECTOR_CLASS {
        (String::new(), find_connector(plugins, class, config).ok()?)
    } else {
        let is_own_prefix = key.ends_with(".converter") || key.ends_with(DELEGATE);
        let owner = if is_own_prefix {
            key
        } else {
            key.strip_suffix(".type")?
        };
        (format!("{owner}."), plugins.find_any(class)?)
    };
    let definition = plugin.config_def();
    let passwords = definition
        .keys()
        .iter()
        .filter(|key| key.kind == ConfigType::Password);
    Some(passwords.map(|key| format!("{prefix}{}", key.name)).collect())
}

/// Finds passwords of the form `scheme://user:password@host`.
fn in_urls(value: &str) -> impl Iterator<Item = &str> {
    value.split("://").skip(1).filter_map(|rest| {
        let (login, _) = rest.split(['/', '?', ';']).next()?.rsplit_once('@')?;
        Some(login.split_once(':')?.1)
    })
}

/// Finds `password=…` in a connection string or JAAS entry, and `Bearer …` or `Basic …` in a header value.
fn in_options(value: &str) -> impl Iterator<Item = &str> {
    let leads = [
        "password=",
        "Password=",
        "PASSWORD=",
        "pwd=",
        "Pwd=",
        "PWD=",
        "Secret=",
        "secretKey=",
        "Bearer ",
        "bearer ",
        "password = ",
        "Basic ",
    ];

    let rests = leads
        .into_iter()
        .flat_map(|lead| value.split(lead).skip(1).map(move |rest| (lead, rest)));
    rests.filter_map(|(lead, rest)| match rest.split_at_checked(1)? {
        (quote @ ("\"" | "'"), rest) => rest.split(quote).next(),
        _ if lead.contains('=') => rest.split(['&', ';', ' ']).next(),
        _ => rest.split([';', ' ', '|', ',']).next(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_in_an_odbc_style_connection_string_is_found() {
        let found: Vec<_> = in_options("jdbc:databricks://h;UID=token;PWD=dapi123;SSL=1").collect();
        assert_eq!(found, ["dapi123"]);
    }
}

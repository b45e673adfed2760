//! Driver properties, from a JDBC URL's query string or from prefixed configuration keys. The Java drivers have
//! hundreds. Each client reads the ones it supports, and the others cause a warning. The JDBC connectors omit that
//! warning for properties that only tune a Java driver.

use std::time::Duration;

/// A driver property whose value cannot be used. The message names the property and contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PropertyError {
    /// `None` if the cause may be any of several properties.
    pub property: Option<&'static str>,
    pub message: String,
}

impl PropertyError {
    /// Creates an error whose message is the property's name followed by `rest`.
    pub(crate) fn new(property: &'static str, rest: impl std::fmt::Display) -> Self {
        Self {
            property: Some(property),
            message: format!("the connection property `{property}` {rest}"),
        }
    }
}

/// Driver properties with case-insensitive names.
#[derive(Clone, Default)]
pub struct Properties {
    entries: Vec<(String, String)>,
}

/// Prints only the names, because values may be secrets.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set()
            .entries(self.entries.iter().map(|(name, _)| name))
            .finish()
    }
}

impl Properties {
    /// Sets a property, replacing any earlier value.
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        let name = name.into();
        let value = value.into();
        match self
            .entries
            .iter_mut()
            .find(|(n, _)| n.eq_ignore_ascii_case(&name))
        {
            Some(entry) => entry.1 = value,
            None => self.entries.push((name, value)),
        }
    }

    /// Removes a property and returns its value.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let index = self
            .entries
            .iter()
            .position(|(n, _)| n.eq_ignore_ascii_case(name))?;
        Some(self.entries.remove(index).1)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.entries.iter().find(|(n, _)| n.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    /// Reads a boolean property. An empty value means true; an unrecognized value counts as unset.
    pub fn flag(&self, name: &str) -> Option<bool> {
        match self.get(name)?.to_ascii_lowercase().as_str() {
            "" | "true" | "yes" | "1" | "on" => Some(true),
            "false" | "no" | "0" | "off" => Some(false),
            _ => None,
        }
    }

    /// Returns the value of the first of these boolean properties that is set.
    pub fn any_flag(&self, names: &[&str]) -> Option<bool> {
        names.iter().find_map(|name| self.flag(name))
    }

    pub fn seconds(&self, name: &str) -> Option<Duration> {
        self.get(name)?.parse().ok().map(Duration::from_secs)
    }

    pub fn millis(&self, name: &str) -> Option<Duration> {
        self.get(name)?.parse().ok().map(Duration::from_millis)
    }

    /// Returns the property names that are in none of the `known` lists.
    pub fn unknown_names(&self, known: &[&[&str]]) -> Vec<String> {
        let is_known = |name: &str| {
            known
                .iter()
                .any(|list| list.iter().any(|k| k.eq_ignore_ascii_case(name)))
        };
        let names = self.entries.iter().map(|(name, _)| name);
        names.filter(|name| !is_known(name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn property_names_are_case_insensitive_and_later_values_win() {
        let mut properties = Properties::default();
        properties.set("useSSL", "true");
        properties.set("usessl", "false");
        properties.set("ssl", "");
        assert_eq!(properties.flag("useSsl"), Some(false));
        assert_eq!(properties.flag("SSL"), Some(true));
        assert_eq!(properties.any_flag(&["absent", "useSSL"]), Some(false));
        assert_eq!(properties.take("USESSL").as_deref(), Some("false"));
        assert_eq!(properties.get("useSSL"), None);
    }

    #[test]
    fn unknown_properties_are_listed_and_debug_hides_values() {
        let mut properties = Properties::default();
        properties.set("useSSL", "hush");
        properties.set("oracle.net.x", "hush");
        assert_eq!(
            properties.unknown_names(&[&["UseSsl"], &["other"]]),
            ["oracle.net.x"]
        );
        assert!(!format!("{properties:?}").contains("hush"));
    }
}

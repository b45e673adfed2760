//! Reads the settings of a connector that implements several Java classes with different keys.

use std::cell::Cell;
use std::collections::HashMap;
use std::time::Duration;

use towpath_connect::config_def::{ConfigValue, KeyFilter, KeyResult};
use towpath_connect::{ConfigDef, ConfigMap, Result};

/// One of the Java classes that a connector implements.
pub trait ConnectorClass: Copy {
    /// The keys of this class, with their defaults.
    fn keys(self) -> ConfigDef;

    /// Pairs of a deprecated key and its replacement. If both are set, the replacement takes precedence.
    fn aliases(self) -> &'static [(&'static str, &'static str)] {
        &[]
    }
}

/// The typed values of a configuration. A key that is null, or that only another class defines, reads as empty, zero or
/// false.
///
/// # Panics
/// In a debug build, a getter panics if the key is neither defined nor declared with [`ConfigDef::read_as_null`].
#[derive(Debug)]
pub struct Values<'a, F> {
    /// The connector class whose keys and defaults apply.
    pub flavour: F,
    /// The configuration as the user wrote it, without defaults.
    pub given: &'a ConfigMap,
    /// Each key's value, and whether it has been read.
    entries: HashMap<String, (ConfigValue, Cell<bool>)>,
    null_keys: Option<KeyFilter>,
}

impl<'a, F: ConnectorClass> Values<'a, F> {
    /// # Errors
    /// `Config` if a value is invalid on its own, or a required key is missing.
    pub fn parse(flavour: F, given: &'a ConfigMap) -> Result<Self> {
        let mut resolved = given.clone();
        for (alias, name) in flavour.aliases() {
            if let (Some(value), None) = (given.get(alias), given.get(name)) {
                resolved.insert(*name, value);
            }
        }
        let definition = flavour.keys();
        let parsed = definition.parse(&resolved)?;
        let keys = definition.keys().iter();
        let values = keys.map(|key| (&key.name, parsed.value(&key.name)));
        Ok(Self::new(flavour, given, values).with_null_keys_of(&definition))
    }
}

impl<'a, F> Values<'a, F> {
    /// Builds the values from validation results, for checks across keys. A value that failed to parse is null.
    pub fn from_results(flavour: F, given: &'a ConfigMap, results: &[KeyResult]) -> Self {
        Self::new(
            flavour,
            given,
            results.iter().map(|result| (&result.name, &result.value)),
        )
    }

    /// Allows reading the keys that `definition` declares with [`ConfigDef::read_as_null`].
    #[must_use]
    pub fn with_null_keys_of(mut self, definition: &ConfigDef) -> Self {
        self.null_keys = definition.null_keys();
        self
    }

    fn new<'v>(
        flavour: F,
        given: &'a ConfigMap,
        values: impl Iterator<Item = (&'v String, &'v ConfigValue)>,
    ) -> Self {
        let entries = values.map(|(key, value)| (key.clone(), (value.clone(), Cell::new(false))));
        Self {
            flavour,
            given,
            entries: entries.collect(),
            null_keys: None,
        }
    }

    fn read(&self, key: &str) -> Option<&ConfigValue> {
        debug_assert!(
            self.entries.contains_key(key) || self.null_keys.is_some_and(|has| has(key)),
            "the connector reads the key `{key}`, but none of its classes defines it"
        );
        let (value, was_read) = self.entries.get(key)?;
        was_read.set(true);
        Some(value)
    }

    /// Whether `key` has been read. A key that is set but never read has no effect, so callers can warn about it.
    pub fn was_read(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|(_, was_read)| was_read.get())
    }

    /// The value of a string, a class or a password.
    pub fn text(&self, key: &str) -> &str {
        match self.read(key) {
            Some(ConfigValue::String(text) | ConfigValue::Class(text)) => text,
            Some(ConfigValue::Password(secret)) => secret.expose(),
            _ => "",
        }
    }

    /// Like [`Self::text`], but `None` if the value is empty.
    pub fn optional(&self, key: &str) -> Option<&str> {
        Some(self.text(key)).filter(|text| !text.is_empty())
    }

    /// The value exactly as the user wrote it, including the whitespace that parsing trims.
    pub fn untrimmed(&self, key: &str) -> Option<&str> {
        self.read(key);
        self.given.get(key)
    }

    /// The value of an enum-like key, in lower case.
    pub fn word(&self, key: &str) -> String {
        self.text(key).to_ascii_lowercase()
    }

    /// Whether an enum-like key has the value `word`, ignoring case.
    pub fn is(&self, key: &str, word: &str) -> bool {
        self.text(key).eq_ignore_ascii_case(word)
    }

    pub fn flag(&self, key: &str) -> bool {
        matches!(self.read(key), Some(ConfigValue::Boolean(true)))
    }

    /// The value of an integer key of any width, or `None` if it is null.
    pub fn optional_long(&self, key: &str) -> Option<i64> {
        match self.read(key)? {
            ConfigValue::Short(number) => Some(i64::from(*number)),
            ConfigValue::Int(number) => Some(i64::from(*number)),
            ConfigValue::Long(number) => Some(*number),
            _ => None,
        }
    }

    pub fn long(&self, key: &str) -> i64 {
        self.optional_long(key).unwrap_or_default()
    }

    /// The value of a key for which zero or a negative number means "off".
    pub fn positive(&self, key: &str) -> Option<i64> {
        self.optional_long(key).filter(|number| *number > 0)
    }

    /// A size or count. Negative values become 0.
    pub fn count(&self, key: &str) -> usize {
        usize::try_from(self.long(key)).unwrap_or_default()
    }

    /// A duration in milliseconds. Negative values become zero.
    pub fn duration_ms(&self, key: &str) -> Duration {
        Duration::from_millis(u64::try_from(self.long(key)).unwrap_or_default())
    }

    pub fn list(&self, key: &str) -> &[String] {
        match self.read(key) {
            Some(ConfigValue::List(items)) => items,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigKey;

    use super::*;

    #[derive(Clone, Copy)]
    struct Class;

    impl ConnectorClass for Class {
        fn keys(self) -> ConfigDef {
            let definition = ConfigDef::new().define(ConfigKey::boolean("own").default("true"));
            definition.read_as_null(|key| key == "other")
        }
    }

    #[test]
    fn key_of_another_class_reads_as_null_even_if_it_is_set() {
        let config = ConfigMap::from_iter([("other", "true")]);
        let values = Values::parse(Class, &config).unwrap();
        assert!(values.flag("own") && !values.flag("other"));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "reads the key `onw`")]
    fn reading_an_undefined_key_panics_in_a_debug_build() {
        Values::parse(Class, &ConfigMap::new()).unwrap().flag("onw");
    }
}

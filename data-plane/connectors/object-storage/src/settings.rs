//! Reads a configuration into the parts of a task. Each part reads its own keys; nothing here connects anywhere.

use std::cell::RefCell;
use std::collections::HashSet;

use towpath_connect::{ConfigMap, ConnectorError, ParsedConfig, Password, Result};

use crate::bucket::Bucket;
use crate::format::Encoders;
use crate::keys::Flavour;
use crate::naming::Naming;
use crate::rotation::Rotation;

pub(crate) struct Settings {
    pub(crate) bucket: Bucket,
    pub(crate) encoders: Encoders,
    pub(crate) naming: Naming,
    pub(crate) rotation: Rotation,
}

/// A configuration whose individual values have been validated. Keys of other flavours read as empty.
pub(crate) struct Values<'a> {
    pub(crate) flavour: Flavour,
    given: &'a ConfigMap,
    parsed: ParsedConfig,
    /// The keys read so far. A key that is set but never read has no effect, which produces a warning.
    read: RefCell<HashSet<String>>,
}

/// An invalid setting. The message never includes the value, which may be a secret.
#[derive(Debug)]
pub(crate) struct SettingError {
    pub(crate) key: String,
    pub(crate) message: String,
}

impl SettingError {
    /// The message is the key's name followed by `rest`.
    pub(crate) fn new(key: &str, rest: impl std::fmt::Display) -> Self {
        Self {
            key: key.to_owned(),
            message: format!("`{key}` {rest}"),
        }
    }

    /// For a value that only the Java connector may support.
    pub(crate) fn unknown_value(key: &str, known: &str) -> Self {
        Self::new(
            key,
            format!("must be {known}; other values need the Java connector on `plugin.path`"),
        )
    }

    pub(crate) fn unknown_class(key: &str, known: &str) -> Self {
        Self::new(
            key,
            format!("must be {known}; other classes need the Java connector on `plugin.path`"),
        )
    }
}

impl Settings {
    pub(crate) fn parse(values: &Values<'_>) -> Result<Self> {
        Self::read(values).map_err(|problems| {
            let messages: Vec<String> = problems.into_iter().map(|problem| problem.message).collect();
            ConnectorError::config(messages.join("\n"))
        })
    }

    pub(crate) fn read(values: &Values<'_>) -> Result<Self, Vec<SettingError>> {
        let refused = values
            .flavour
            .refused()
            .iter()
            .filter(|(key, _)| values.optional(key).is_some());
        let mut problems: Vec<SettingError> = refused
            .map(|(key, advice)| SettingError::new(key, format!("is not supported: {advice}")))
            .collect();
        let naming = Naming::read(values);
        let rotation = Rotation::read(values, naming.as_ref().ok().and_then(Naming::timestamps));
        match (Bucket::read(values), Encoders::read(values), naming, rotation) {
            (Ok(bucket), Ok(encoders), Ok(naming), Ok(rotation)) if problems.is_empty() => Ok(Self {
                bucket,
                encoders,
                naming,
                rotation,
            }),
            (bucket, encoders, naming, rotation) => {
                problems.extend(
                    [bucket.err(), encoders.err(), naming.err(), rotation.err()]
                        .into_iter()
                        .flatten(),
                );
                problems.dedup_by(|a, b| a.message == b.message);
                Err(problems)
            }
        }
    }
}

impl<'a> Values<'a> {
    pub(crate) fn parse(flavour: Flavour, given: &'a ConfigMap) -> Result<Self> {
        let mut resolved = given.clone();
        for (alias, name) in flavour.aliases() {
            if let (Some(value), None) = (given.get(alias), given.get(name)) {
                resolved.insert(*name, value);
            }
        }
        Ok(Self {
            flavour,
            given,
            parsed: flavour.keys().parse(&resolved)?,
            read: RefCell::default(),
        })
    }

    pub(crate) fn was_read(&self, key: &str) -> bool {
        self.read.borrow().contains(key)
    }

    fn reading(&self, key: &str) -> &ParsedConfig {
        self.read.borrow_mut().insert(key.to_owned());
        &self.parsed
    }

    /// The value of a string or a password.
    pub(crate) fn text(&self, key: &str) -> &str {
        self.reading(key)
            .password(key)
            .map_or(self.parsed.string(key), Password::expose)
    }

    /// The value with its spaces and line breaks, which parsing removes.
    pub(crate) fn untrimmed(&self, key: &str) -> Option<&str> {
        self.reading(key);
        self.given.get(key)
    }

    pub(crate) fn optional(&self, key: &str) -> Option<&str> {
        Some(self.text(key)).filter(|text| !text.is_empty())
    }

    /// The value of a choice key, in lower case.
    pub(crate) fn word(&self, key: &str) -> String {
        self.text(key).to_ascii_lowercase()
    }

    /// Returns a class name, stripping the package only if it is Confluent's or Amazon's. A class from any other
    /// package may behave differently despite a familiar name.
    pub(crate) fn class(&self, key: &str) -> &str {
        let name = self.text(key);
        let is_known = ["io.confluent.connect.", "com.amazonaws.", "software.amazon."]
            .iter()
            .any(|package| name.starts_with(package));
        name.rsplit(['.', '$'])
            .next()
            .filter(|_| is_known)
            .unwrap_or(name)
    }

    pub(crate) fn flag(&self, key: &str) -> bool {
        self.reading(key).boolean(key)
    }

    pub(crate) fn count(&self, key: &str) -> usize {
        self.reading(key).count(key)
    }

    pub(crate) fn long(&self, key: &str) -> i64 {
        self.reading(key).long(key)
    }

    pub(crate) fn positive(&self, key: &str) -> Option<i64> {
        Some(self.long(key)).filter(|number| *number > 0)
    }

    pub(crate) fn list(&self, key: &str) -> &[String] {
        self.reading(key).list(key)
    }
}

//! The error for a setting that cannot be used. Its parts stay separate until it is printed, so that no caller has to
//! search or cut its text.

use std::fmt::{self, Display};

use crate::ErrorCode;

/// An invalid setting. The text must not include a value that may be a secret, such as a URL or a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingError {
    /// The key or flag, as the user wrote it.
    pub key: String,
    /// Set if a caller treats this error differently from others.
    pub code: Option<ErrorCode>,
    message: String,
    fix: Option<String>,
    /// Whether `message` continues a sentence that starts with the key.
    follows_key: bool,
}

/// The validation result of one key.
pub trait KeyErrors {
    fn key(&self) -> &str;
    fn add_error(&mut self, message: String);
}

impl SettingError {
    /// Creates an error that is printed as the key's name followed by `rest`.
    pub fn new(key: &str, rest: impl Display) -> Self {
        Self {
            follows_key: true,
            ..Self::sentence(key, rest)
        }
    }

    /// Creates an error whose message is a whole sentence, which is printed without the key.
    pub fn sentence(key: &str, message: impl Display) -> Self {
        Self {
            key: key.to_owned(),
            code: None,
            message: message.to_string(),
            fix: None,
            follows_key: false,
        }
    }

    /// Creates the error for a value that the native connector does not support. `known` lists the supported values.
    pub fn unknown_value(key: &str, known: &str) -> Self {
        Self::new(key, format!("must be {known}"))
            .with_fix("other values need the Java connector on `plugin.path`")
    }

    /// Creates the error for a class that the native connector does not support. `known` lists the supported classes.
    pub fn unknown_class(key: &str, known: &str) -> Self {
        Self::new(key, format!("must be {known}"))
            .with_fix("other classes need the Java connector on `plugin.path`")
    }

    #[must_use]
    pub fn with_code(mut self, code: ErrorCode) -> Self {
        self.code = Some(code);
        self
    }

    #[must_use]
    pub fn with_fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    /// Returns the message and the fix, for a caller that names the key in its own way.
    pub fn reason(&self) -> String {
        match &self.fix {
            Some(fix) => format!("{}; {fix}", self.message),
            None => self.message.clone(),
        }
    }

    /// Prints each error on a line of its own.
    pub fn join(errors: &[Self]) -> String {
        let lines: Vec<_> = errors.iter().map(Self::to_string).collect();
        lines.join("\n")
    }

    /// Adds each error to the validation result of its key.
    pub fn add_to_results(errors: Vec<Self>, results: &mut [impl KeyErrors]) {
        for error in errors {
            if let Some(result) = results.iter_mut().find(|result| result.key() == error.key) {
                result.add_error(error.to_string());
            }
        }
    }
}

impl Display for SettingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.follows_key {
            write!(f, "`{}` ", self.key)?;
        }
        f.write_str(&self.reason())
    }
}

impl std::error::Error for SettingError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_added_when_the_error_is_printed() {
        let mut error = SettingError::new("acks", "must be `all`").with_fix("remove the key");
        error.key = "producer.acks".to_owned();
        assert_eq!(error.to_string(), "`producer.acks` must be `all`; remove the key");
        assert_eq!(error.reason(), "must be `all`; remove the key");
    }

    #[test]
    fn whole_sentence_is_printed_without_its_key() {
        let error = SettingError::sentence("url", "the server is down");
        assert_eq!(error.to_string(), "the server is down");
    }
}

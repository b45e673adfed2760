//! Looks up a client's settings and JAAS options, and reports the options that its login did not use.

use std::collections::BTreeSet;
use std::str::FromStr;

use reqsign_core::Context;
use towpath_connect::{ErrorCode, SettingError};
use towpath_key_stores::{JavaOptions, Login};

pub(crate) const JAAS: &str = "sasl.jaas.config";
pub(crate) const HANDLER: &str = "sasl.login.callback.handler.class";
const ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";

/// The error for one option of the login module.
pub(crate) fn invalid_option(name: &str, rest: &str) -> SettingError {
    SettingError::new(JAAS, format!("has the option `{name}`, which {rest}"))
}

/// The error for a login module without its credentials. `options` names them.
pub(crate) fn missing_credentials(options: &str) -> SettingError {
    SettingError::new(JAAS, format!("must have the {options}")).with_code(ErrorCode::MissingCredentials)
}

pub(crate) struct Options<'a> {
    get: &'a dyn Fn(&str) -> Option<&'a str>,
    jaas: &'a Login,
    pub(crate) environment: Context,
    used: BTreeSet<String>,
    warnings: Vec<SettingError>,
}

impl<'a> Options<'a> {
    pub(crate) fn new(
        get: &'a dyn Fn(&str) -> Option<&'a str>,
        jaas: &'a Login,
        environment: Context,
    ) -> Self {
        Self {
            get,
            jaas,
            environment,
            used: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn setting(&self, key: &str) -> Option<&'a str> {
        (self.get)(key)
    }

    /// Parses a setting. `kind` describes the valid values.
    pub(crate) fn parsed<T: FromStr>(
        &self,
        key: &'static str,
        kind: &str,
    ) -> Result<Option<T>, SettingError> {
        let parsed = self.setting(key).map(|value| value.to_ascii_lowercase().parse());
        parsed
            .transpose()
            .map_err(|_| SettingError::new(key, format!("must be {kind}")))
    }

    pub(crate) fn flag(&self, key: &'static str) -> Result<bool, SettingError> {
        Ok(self.parsed(key, "`true` or `false`")?.unwrap_or(false))
    }

    /// Returns the class in a setting, without its package.
    pub(crate) fn class(&self, key: &str) -> Option<&'a str> {
        self.setting(key)?.rsplit('.').next()
    }

    /// Returns a setting. If `KAFKA_OPTS` has the system property named `list`, the setting must be one of that
    /// property's values.
    pub(crate) fn listed(&self, key: &'static str, list: &str) -> Result<Option<&'a str>, SettingError> {
        let java = JavaOptions::parse(&self.environment.env_var("KAFKA_OPTS").unwrap_or_default());
        match self.setting(key) {
            Some(value) if !java.allows(list, value) => {
                let message = format!("must be listed in `-D{list}` in the worker's `KAFKA_OPTS`");
                Err(SettingError::new(key, message))
            }
            value => Ok(value),
        }
    }

    /// Returns the path in a setting, after checking that the file is allowed and can be opened.
    pub(crate) fn file(&self, key: &'static str) -> Result<Option<String>, SettingError> {
        let checked = self.listed(key, ALLOWED_FILES)?.map(readable).transpose();
        checked.map_err(|rest| SettingError::new(key, rest))
    }

    pub(crate) fn require_module(&self, module: &str, mechanism: &str) -> Result<(), SettingError> {
        if self.jaas.module_name() == module {
            return Ok(());
        }
        let message = format!("must name `{module}` for `sasl.mechanism={mechanism}`");
        Err(SettingError::new(JAAS, message))
    }

    /// Returns a JAAS option, even if it is empty, and marks it as used.
    pub(crate) fn option_or_empty(&mut self, name: &str) -> Option<&'a str> {
        self.used.insert(name.to_owned());
        self.jaas.option(name)
    }

    /// Returns a JAAS option unless it is empty, and marks it as used.
    pub(crate) fn option(&mut self, name: &str) -> Option<String> {
        let value = self.option_or_empty(name).map(str::trim);
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }

    /// Returns the SASL extensions: the options that start with `prefix`.
    pub(crate) fn extensions(&mut self, prefix: &str) -> Result<Vec<(String, String)>, SettingError> {
        let mut extensions = Vec::new();
        for (name, value) in self.jaas.options_with(prefix) {
            let option = format!("{prefix}{name}");
            // Validate the extension as RFC 7628, section 3.1 specifies.
            let is_name =
                !["", "auth"].contains(&name) && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            let is_value = |byte: u8| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte);
            if !is_name || !value.bytes().all(is_value) {
                let rest = "is not a SASL extension: the name must be letters, and the value printable ASCII";
                return Err(invalid_option(&option, rest));
            }
            self.used.insert(option);
            extensions.push((name.to_owned(), value.to_owned()));
        }
        Ok(extensions)
    }

    pub(crate) fn warn(&mut self, warning: SettingError) {
        self.warnings.push(warning);
    }

    pub(crate) fn into_warnings(mut self) -> Vec<SettingError> {
        let names = self.jaas.options_with("").map(|(name, _)| name);
        let unused: Vec<_> = names.filter(|name| !self.used.contains(*name)).collect();
        if !unused.is_empty() {
            let message = format!("has options that this login ignores: `{}`", unused.join("`, `"));
            self.warnings.push(SettingError::new(JAAS, message));
        }
        self.warnings
    }
}

/// Returns the path if the file can be opened, or else the text that follows the key in an error.
pub(crate) fn readable(path: &str) -> Result<String, String> {
    match std::fs::File::open(path) {
        Ok(_) => Ok(path.to_owned()),
        Err(cause) => Err(format!("must name a readable file: {cause}")),
    }
}

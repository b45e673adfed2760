//! Collects validation results and assembles them into the response.

use towpath_connect::config_def::{ConfigValue, KeyResult, Recommend};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap};
use towpath_plugin_catalog::ConfigValueInfo;

use super::infos::{ConfigInfo, ConfigInfos, ConfigKeyInfo, value_info};
use super::java_hash::{buckets_when_grown, in_map_order};

const NULL_VALUE: &str = "Null value can not be supplied as the configuration value.";

/// A defined key and its result. `found` is `None` if the connector removed the result.
#[derive(Clone, Debug)]
pub(super) struct Checked {
    pub(super) key: ConfigKey,
    pub(super) found: Option<KeyResult>,
    pub(super) visible: bool,
}

impl Checked {
    /// A key that is visible in a UI.
    pub(super) fn new(key: ConfigKey, found: impl Into<Option<KeyResult>>) -> Self {
        Self {
            key,
            found: found.into(),
            visible: true,
        }
    }
}

/// The results for the framework's and the connector's keys, in response order.
#[derive(Debug, Default)]
pub(super) struct Report {
    undefined: Vec<KeyResult>,
    /// Results from the plugin host process for keys that the plugin does not declare.
    undeclared: Vec<ConfigValueInfo>,
    checked: Vec<Checked>,
    groups: Vec<String>,
}

/// The results for one client's overrides or one converter, which the response lists after the main results. A key with
/// several errors adds only one to `error_count`.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) configs: Vec<ConfigInfo>,
    pub(super) groups: Vec<String>,
}

impl Report {
    /// Adds a key's result. An existing result with the same name is replaced in place.
    pub(super) fn put(&mut self, checked: Checked) {
        add_group(&mut self.groups, checked.key.group.as_deref());
        self.undefined.retain(|result| result.name != checked.key.name);
        match self
            .checked
            .iter_mut()
            .find(|old| old.key.name == checked.key.name)
        {
            Some(old) => *old = checked,
            None => self.checked.push(checked),
        }
    }

    /// Adds the result of a key that has no definition.
    pub(super) fn put_undefined(&mut self, result: KeyResult) {
        self.undefined.push(result);
    }

    /// Adds a key's definition before its result is known. An existing result for the same name is kept.
    pub(super) fn define(&mut self, key: ConfigKey) {
        let found = self.found(&key.name).cloned();
        self.put(Checked::new(key, found));
    }

    /// Replaces the worker's result for a key with the result from the plugin host process.
    pub(super) fn revise(&mut self, value: ConfigValueInfo) {
        match self
            .checked
            .iter_mut()
            .find(|checked| checked.key.name == value.name)
        {
            Some(checked) => {
                checked.key.recommend = Recommend::Values(value.recommended_values);
                checked.visible = value.visible;
                checked.found = Some(KeyResult {
                    name: value.name,
                    value: value.value.map_or(ConfigValue::Null, ConfigValue::String),
                    errors: value.errors,
                });
            }
            None => self.undeclared.push(value),
        }
    }

    pub(super) fn recommend(&mut self, name: &str, values: Vec<String>) {
        if let Some(checked) = self.checked.iter_mut().find(|checked| checked.key.name == name) {
            checked.key.recommend = Recommend::Values(values);
        }
    }

    /// Returns the result for a key.
    pub(super) fn found(&mut self, name: &str) -> Option<&mut KeyResult> {
        let defined = self
            .checked
            .iter_mut()
            .filter_map(|checked| checked.found.as_mut());
        defined
            .chain(self.undefined.iter_mut())
            .find(|result| result.name == name)
    }

    /// Returns the result for a defined key.
    fn result(&self, name: &str) -> Option<&KeyResult> {
        let mut results = self.checked.iter().filter_map(|checked| checked.found.as_ref());
        results.find(|result| result.name == name)
    }

    pub(super) fn value(&self, name: &str) -> &ConfigValue {
        self.result(name)
            .map_or(&ConfigValue::Null, |result| &result.value)
    }

    /// Whether a defined key has errors.
    pub(super) fn has_errors(&self, name: &str) -> bool {
        self.result(name).is_some_and(|result| !result.errors.is_empty())
    }

    /// Adds an error to a key, whether or not it is defined.
    pub(super) fn add_error(&mut self, name: &str, message: impl Into<String>) {
        let message = message.into();
        match self.found(name) {
            Some(result) => result.errors.push(message),
            None => self.undefined.push(KeyResult {
                name: name.to_owned(),
                value: ConfigValue::Null,
                errors: vec![message],
            }),
        }
    }

    /// Adds the null-value error to each of these keys. Must be called after all other framework checks.
    pub(super) fn refuse_nulls<'k>(&mut self, keys: impl Iterator<Item = &'k str>) {
        for key in keys {
            self.add_error(key, NULL_VALUE);
        }
        let buckets = buckets_when_grown(self.checked.len() + self.undefined.len());
        let undefined = std::mem::take(&mut self.undefined);
        self.undefined = in_map_order(undefined, buckets, |result| &result.name);
    }

    /// Builds the complete response.
    pub(super) fn finish(self, name: &str, parts: impl IntoIterator<Item = Part>) -> ConfigInfos {
        let undefined = self.undefined.iter();
        let configs: Vec<ConfigInfo> = undefined
            .map(|result| config_info(None, Some(result), true))
            .chain(self.undeclared.into_iter().map(|value| ConfigInfo {
                definition: None,
                value: Some(value),
            }))
            .chain(
                self.checked
                    .iter()
                    .map(|checked| config_info(Some(&checked.key), checked.found.as_ref(), checked.visible)),
            )
            .collect();

        let mut infos = ConfigInfos {
            name: name.to_owned(),
            error_count: errors_of(&configs).map(<[String]>::len).sum(),
            groups: self.groups,
            configs,
        };

        for part in parts {
            infos.error_count += errors_of(&part.configs)
                .filter(|errors| !errors.is_empty())
                .count();
            for group in part.groups {
                add_group(&mut infos.groups, Some(&group));
            }
            infos.configs.extend(part.configs);
        }
        infos
    }
}

impl Part {
    /// Like [`Report::revise`], for a result whose name lacks the prefix.
    pub(super) fn revise(&mut self, prefix: &str, mut value: ConfigValueInfo) {
        value.name.insert_str(0, prefix);
        let mut values = self.configs.iter_mut().filter_map(|config| config.value.as_mut());
        if let Some(known) = values.find(|known| known.name == value.name) {
            *known = value;
        }
    }

    /// Adds a result, prefixing its name.
    pub(super) fn put(&mut self, prefix: &str, key: Option<&ConfigKey>, mut result: KeyResult) {
        add_group(&mut self.groups, key.and_then(|key| key.group.as_deref()));
        result.name = format!("{prefix}{}", result.name);
        let mut info = config_info(key, Some(&result), true);
        if let Some(definition) = &mut info.definition {
            definition.name.clone_from(&result.name);
        }
        self.configs.push(info);
    }
}

/// Parses and validates one key.
pub(super) fn evaluate(key: &ConfigKey, config: &ConfigMap) -> KeyResult {
    let found = ConfigDef::new().define(key.clone()).validate(config);
    found
        .into_iter()
        .next()
        .expect("a definition of one key gives one result")
}

fn config_info(key: Option<&ConfigKey>, found: Option<&KeyResult>, visible: bool) -> ConfigInfo {
    ConfigInfo {
        definition: key.map(ConfigKeyInfo::new),
        value: found.map(|result| value_info(result, key, visible)),
    }
}

fn errors_of(configs: &[ConfigInfo]) -> impl Iterator<Item = &[String]> {
    configs
        .iter()
        .filter_map(|config| config.value.as_ref())
        .map(|value| value.errors.as_slice())
}

fn add_group(groups: &mut Vec<String>, group: Option<&str>) {
    if let Some(group) = group
        && !groups.iter().any(|known| known == group)
    {
        groups.push(group.to_owned());
    }
}

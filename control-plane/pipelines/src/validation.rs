//! A worker's validation result.

use serde::Deserialize;
use towpath_types::copy::check::{CopyCheck, SourcePreparation};
use towpath_types::copy::check_settings;
use towpath_wire::v1;

use crate::tables::{INCLUDE_LIST, Table};

pub(crate) struct Validation {
    keys: Vec<KeyInfo>,
    pub(crate) warnings: Vec<v1::ConfigWarning>,
    causes: Vec<v1::ValidationCause>,
    /// `None` unless a preparation was requested, and the source could be read.
    pub(crate) preparation: Option<Box<SourcePreparation>>,
    /// Empty unless a target was checked.
    pub(crate) target: v1::CheckTargetResult,
}

#[derive(Default, Deserialize)]
struct ConfigInfos {
    configs: Vec<KeyInfo>,
}

#[derive(Deserialize)]
struct KeyInfo {
    definition: Option<KeyDefinition>,
    value: Option<KeyValue>,
}

#[derive(Deserialize)]
struct KeyDefinition {
    name: String,
}

#[derive(Deserialize)]
struct KeyValue {
    name: String,
    recommended_values: Option<Vec<String>>,
    errors: Option<Vec<String>>,
}

impl Validation {
    /// Converts a worker's answer. An unreadable result defines no keys, so it fails the checks in the same way as the
    /// result of an unsuitable worker.
    pub(crate) fn from_answer(answer: v1::ValidationAnswer, check: Option<CopyCheck<'_>>) -> Self {
        let infos: ConfigInfos = serde_json::from_str(&answer.config_infos_json).unwrap_or_default();
        let mut validation = Self {
            keys: infos.configs,
            warnings: answer.warnings,
            causes: answer.causes,
            preparation: None,
            target: *answer.checked_target.unwrap_or_default(),
        };

        if matches!(check, Some(CopyCheck::PrepareSource)) {
            let preparation = match answer.prepared_source {
                Some(result) => Some(SourcePreparation::from(*result)),
                None => validation.recommended_preparation(),
            };
            validation.preparation = preparation.map(Box::new);
        }
        validation
    }

    pub(crate) fn defines(&self, key: &str) -> bool {
        let mut definitions = self.keys.iter().filter_map(|info| info.definition.as_ref());
        definitions.any(|definition| definition.name == key)
    }

    /// The messages of the warnings, and of the target's check.
    pub(crate) fn warning_messages(&self) -> impl Iterator<Item = &String> {
        let warnings = self.warnings.iter().map(|warning| &warning.message);
        warnings
            .chain(&self.target.adoptions)
            .chain(&self.target.taken_names)
    }

    /// Removes the [`Self::warning_messages`] for which `is_known` returns true.
    pub(crate) fn remove_warnings(&mut self, is_known: impl Fn(&str) -> bool) {
        self.warnings.retain(|warning| !is_known(&warning.message));
        self.target.adoptions.retain(|message| !is_known(message));
        self.target.taken_names.retain(|message| !is_known(message));
    }

    pub(crate) fn remove_warnings_with_cause(&mut self, code: &str) {
        let causes = &self.causes;
        self.warnings.retain(|warning| {
            let mut causes = causes.iter();
            !causes.any(|cause| cause.code == code && cause.message == warning.message)
        });
    }

    pub(crate) fn recommended(&self, key: &str) -> &[String] {
        let value = self.values().find(|value| value.name == key);
        value
            .and_then(|value| value.recommended_values.as_deref())
            .unwrap_or_default()
    }

    /// The tables that a source captures.
    pub(crate) fn tables(&self) -> Vec<Table> {
        self.recommended(INCLUDE_LIST)
            .iter()
            .map(|name| Table::parse(name))
            .collect()
    }

    /// The key and message of each error.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values().flat_map(|value| {
            let messages = value.errors.iter().flatten();
            messages.map(|message| (value.name.as_str(), message.as_str()))
        })
    }

    pub(crate) fn cause_of(&self, message: &str) -> Option<&str> {
        Some(&self.causes.iter().find(|cause| cause.message == message)?.code)
    }

    pub(crate) fn has_cause(&self, code: &str) -> bool {
        self.causes.iter().any(|cause| cause.code == code)
    }

    /// The preparation of a connector that wraps a source, and so forwards only its recommended values.
    fn recommended_preparation(&self) -> Option<SourcePreparation> {
        check_settings::decode_preparation(self.recommended(check_settings::PREPARATION).first()?)
    }

    fn values(&self) -> impl Iterator<Item = &KeyValue> {
        self.keys.iter().filter_map(|info| info.value.as_ref())
    }
}

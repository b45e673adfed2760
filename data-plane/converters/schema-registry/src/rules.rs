//! Detects data contract rules. Towpath cannot run these rules, and must not convert values without them, because a
//! rule may encrypt or rename a field.

use serde::Deserialize;

use crate::client::RegistryError;

/// The rules of one schema version.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RuleSet {
    domain_rules: Option<Vec<Rule>>,
    encoding_rules: Option<Vec<Rule>>,
    migration_rules: Option<Vec<Rule>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Rule {
    name: Option<String>,
    mode: Option<String>,
    disabled: Option<bool>,
}

/// The operation that a rule can apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Write,
    Read,
    /// The value is read with a later schema version than it was written with.
    Upgrade,
    Downgrade,
}

impl RuleSet {
    /// Checks that the schema has no data contract rule to run for the operation `mode`, because Towpath cannot run
    /// rules.
    ///
    /// # Errors
    /// Returns `RegistryError::Blocking`, naming the rule, if an enabled rule applies to `mode`.
    pub(crate) fn refuse(&self, mode: Mode) -> Result<(), RegistryError> {
        let of_values = [&self.domain_rules, &self.encoding_rules];
        let of_versions = [&self.migration_rules, &None];
        let (lists, only, both) = match mode {
            Mode::Write => (of_values, "WRITE", "WRITEREAD"),
            Mode::Read => (of_values, "READ", "WRITEREAD"),
            Mode::Upgrade => (of_versions, "UPGRADE", "UPDOWN"),
            Mode::Downgrade => (of_versions, "DOWNGRADE", "UPDOWN"),
        };

        let applies = |rule: &&Rule| {
            rule.disabled != Some(true) && [only, both].contains(&rule.mode.as_deref().unwrap_or(both))
        };
        let Some(rule) = lists.into_iter().flatten().flatten().find(applies) else {
            return Ok(());
        };

        let name = rule.name.as_deref().unwrap_or_default();
        Err(RegistryError::Blocking(match mode {
            Mode::Write | Mode::Read => format!(
                "the schema has the rule \"{name}\", and rules of data contracts are not supported; disable it, or use a \
                 schema without rules"
            ),
            Mode::Upgrade | Mode::Downgrade => format!(
                "the subject has the migration rule \"{name}\", and rules are not supported; remove `use.latest.*` to read \
                 messages as they were written"
            ),
        }))
    }
}

//! Checks that the target can take an ordered copy. The `copy.check.*` keys describe the source.

use std::sync::Arc;

use tokio::time::timeout;
use towpath_connect::config_def::KeyResult;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConfigWarning, ParsedConfig};
use towpath_copy::keys::{CHECK_DEFINITIONS, ORDERED, REPLACES};
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::Settings;
use towpath_copy::translation::{Dialect, Translator};

use super::names::{joined, present};
use super::settings::{self, CHECK_TABLES, OrderedSettings};
use super::{mysql, postgres};
use crate::Flavour;
use crate::error::DbError;
use crate::keys::URL;
use crate::keys::sink::sink_definition;
use crate::validation::{DEADLINE, add, compare};

/// The input and the results of an engine's checks.
pub(crate) struct Checks {
    config: ConfigMap,
    pub(super) parsed: ParsedConfig,
    /// Whether the sink's own tables do not count as taken.
    pub(super) is_existing: bool,
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<ConfigWarning>,
}

/// Adds the errors to the results, and returns the warnings.
pub(crate) async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning> {
    let (definition, config) = (sink_definition(Flavour::Confluent), settings::used_keys(config));
    let parsed = compare(&definition, &config, results, settings::problems);
    let (Some(parsed), Ok(settings)) = (parsed, OrderedSettings::parse(&config)) else {
        return Vec::new();
    };
    let mut checks = Checks {
        is_existing: Settings::from_config(&config).is_ok_and(|shared| shared.is_existing),
        config,
        parsed,
        errors: Vec::new(),
        warnings: Vec::new(),
    };
    let checked = if settings.is_mysql() {
        timeout(DEADLINE, mysql::validation::check(&settings, &mut checks)).await
    } else {
        timeout(DEADLINE, postgres::validation::check(&settings, &mut checks)).await
    };
    if let Err(error) =
        checked.unwrap_or_else(|error| Err(DbError::timed_out(&settings.connection.url, error)))
    {
        add(results, URL, Chain(&error).to_string());
    }
    for error in checks.errors {
        add(results, ORDERED, error);
    }
    checks.warnings
}

impl Checks {
    /// Checks the source's definitions, and returns each table's name in the source and its definition in the target.
    pub(super) fn translate(&mut self, dialect: Arc<dyn Dialect>) -> Vec<(Name, Table)> {
        let tables = if self.config.get(CHECK_DEFINITIONS).is_some() {
            let translator = Translator::from_config(dialect, &self.config);
            translator.map_err(|error| error.to_string()).map(|translator| {
                let checked = translator.check(&self.config);
                self.warnings.extend(checked.warnings);
                Vec::from_iter(checked.sources.into_iter().zip(checked.tables))
            })
        } else {
            let tables = self.parsed.optional_string(CHECK_TABLES).unwrap_or("[]");
            let table = |(schema, name)| {
                let name = Name { schema, name };
                (
                    name.clone(),
                    Table {
                        name: Some(name),
                        ..Table::default()
                    },
                )
            };
            serde_json::from_str::<Vec<(String, String)>>(tables)
                .map(|tables| tables.into_iter().map(table).collect())
                .map_err(|_| format!("`{CHECK_TABLES}` must be a JSON array of `[schema, name]`"))
        };
        tables
            .map_err(|error| self.errors.push(error))
            .unwrap_or_default()
    }

    pub(super) fn note_read_only(&mut self) {
        self.errors.push(format!(
            "the target is read-only; promote it if it is a standby, or name the primary in `{URL}`"
        ));
    }

    /// Reports why the predecessor's copy cannot be replaced.
    pub(super) fn note_parked(&mut self, name: &Name, Problem { reason, fix }: &Problem) {
        let message = format!("table \"{name}\" would be parked: {reason}; {fix}");
        self.warnings.push(ConfigWarning::new(ORDERED, message));
    }

    /// Reports the columns of the predecessor's copy that the source lacks. They may be a user's, so they stay.
    pub(super) fn note_extra_columns(&mut self, table: &Table, columns: &[&str]) {
        if !columns.is_empty() && !table.columns.is_empty() {
            let message = format!(
                "table \"{}\" keeps the columns {}, which the source lacks and `kcctl verify` will report; drop them \
                 in the target unless you need them",
                present(&table.name),
                joined(columns.iter().map(|name| format!("\"{name}\"")), ", ")
            );
            self.warnings.push(ConfigWarning::new(REPLACES, message));
        }
    }

    /// Reports a table that the predecessor has read, but not written under this name.
    pub(super) fn note_new_name(&mut self, source: &Name, name: &Name) {
        let message = format!(
            "table \"{source}\" gets the new copy \"{name}\"; an earlier copy with another name will no longer be updated"
        );
        self.warnings.push(ConfigWarning::new(REPLACES, message));
    }

    pub(super) fn note_own(&mut self, name: &Name) {
        self.warnings.push(Settings::own_copy_warning(&name.to_string()));
    }

    pub(super) fn note_taken(&mut self, name: &Name, rename: &str) {
        let message = format!(
            "table \"{name}\" already exists in the target, but a new copy writes only to tables that it creates; \
             exclude it, drop it, or in the target, run `{rename}`"
        );
        self.warnings.push(ConfigWarning::new(CHECK_TABLES, message));
    }
}

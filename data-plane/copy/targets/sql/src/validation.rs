//! Checks that the target can take an ordered copy.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::timeout;
use towpath_connect::config_def::KeyResult;
use towpath_connect::copy::check::SourceSchema;
use towpath_connect::copy::{check_settings, target_check};
use towpath_connect::{ConfigMap, ConfigWarning, ParsedConfig};
use towpath_copy::keys::{CHECK_TABLES, ORDERED, REPLACES};
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::Settings;
use towpath_copy::translation::{Dialect, Translator};
use towpath_sql_client::error::DbError;
use towpath_sql_client::keys::URL;
use towpath_sql_client::validation::{DEADLINE, add, add_server_error, compare};

use crate::names::{joined, present};
use crate::settings::{self, OrderedSettings};

/// The input and the results of an engine's checks.
#[derive(Debug)]
pub struct Checks {
    pub config: ConfigMap,
    pub parsed: ParsedConfig,
    pub source: SourceSchema,
    /// Whether the connector already exists. If so, the tables that it created are not name conflicts.
    pub is_existing: bool,
    pub errors: Vec<String>,
    pub warnings: Vec<ConfigWarning>,
}

/// Connects to the target, and runs an engine's checks.
pub type ServerCheck = for<'a> fn(&'a OrderedSettings, &'a mut Checks) -> BoxFuture<'a, Result<(), DbError>>;

/// Adds the errors to the results, and returns the warnings.
pub async fn validate(
    config: &ConfigMap,
    results: &mut [KeyResult],
    check: ServerCheck,
) -> Vec<ConfigWarning> {
    let config = settings::used_keys(config);
    let parsed = compare(&settings::definition(), &config, results, settings::problems);
    let (Some(parsed), Ok(settings)) = (parsed, OrderedSettings::parse(&config)) else {
        return Vec::new();
    };

    let request = target_check(&config);
    let dependencies = check_settings::check_dependencies(config.get(check_settings::DEPENDENCIES));
    let mut checks = Checks {
        source: request.schema,
        is_existing: request.accepts_own_tables,
        config,
        parsed,
        errors: Vec::from_iter(dependencies.err()),
        warnings: Vec::new(),
    };
    let checked = timeout(DEADLINE, check(&settings, &mut checks)).await;
    if let Err(error) =
        checked.unwrap_or_else(|error| Err(DbError::timed_out(&settings.connection.url, error)))
    {
        checks.warnings.extend(add_server_error(results, &error));
    }
    for error in checks.errors {
        add(results, ORDERED, error);
    }
    checks.warnings
}

impl Checks {
    /// Checks the source's definitions, and returns each table's name in the source and its definition in the target.
    pub fn translate(&mut self, dialect: Arc<dyn Dialect>) -> Vec<(Name, Table)> {
        let tables = if self.source.definitions.is_some() {
            let translator = Translator::from_config(dialect, &self.config);
            translator.map_err(|error| error.to_string()).map(|translator| {
                let checked = translator.check(&self.config);
                self.warnings.extend(checked.warnings);
                Vec::from_iter(checked.sources.into_iter().zip(checked.tables))
            })
        } else {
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
            check_settings::decode_tables(self.config.get(CHECK_TABLES))
                .map(|tables| tables.into_iter().map(table).collect())
        };
        tables
            .map_err(|error| self.errors.push(error))
            .unwrap_or_default()
    }

    pub fn note_read_only(&mut self) {
        self.errors.push(format!(
            "the target is read-only; promote it if it is a standby, or name the primary in `{URL}`"
        ));
    }

    /// Warns that a table of the replaced sink cannot be taken over.
    pub fn note_parked(&mut self, name: &Name, Problem { reason, fix }: &Problem) {
        let message = format!("table \"{name}\" would be parked: {reason}; {fix}");
        self.warnings.push(ConfigWarning::new(ORDERED, message));
    }

    /// Warns that a table being taken over has columns that the source lacks. They are kept, because a user may need
    /// them.
    pub fn note_extra_columns(&mut self, table: &Table, columns: &[&str]) {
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

    /// Warns that the replaced sink copied `source`, but not to the table `name` that this sink will use.
    pub fn note_new_name(&mut self, source: &Name, name: &Name) {
        let message = format!(
            "table \"{source}\" gets the new copy \"{name}\"; an earlier copy with another name will no longer be updated"
        );
        self.warnings.push(ConfigWarning::new(REPLACES, message));
    }

    pub fn note_own(&mut self, name: &Name) {
        self.warnings.push(Settings::own_copy_warning(&name.to_string()));
    }

    pub fn note_taken(&mut self, name: &Name, rename: &str) {
        let message = format!(
            "table \"{name}\" already exists in the target, but a new copy writes only to tables that it creates; \
             exclude it, drop it, or in the target, run `{rename}`"
        );
        self.warnings.push(ConfigWarning::new(CHECK_TABLES, message));
    }
}

//! The checks of `auto.backfill`: whether a sink can keep an exact copy of each captured table.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::validation::{MAX_LISTED, causes, listed};
use towpath_connect::{Schema, Type};
use towpath_mysql_history::read_tables;
use towpath_mysql_wire::{Error, quote_identifier};

use crate::catalog::validation::table_id;
use crate::debezium::captured::{Captured, versioning_problem};
use crate::debezium::offset::cascades::{logs_cascades, read_keys};
use crate::keys::Class;
use crate::server::validation::privileges::Account;
use crate::validation::{Checker, USER, text};

const TABLES: &str = "table.include.list";

impl Checker<'_> {
    /// Checks the keys, and recommends the tables and their types.
    pub(crate) async fn check_copies(&mut self, tables: &BTreeSet<TableId>) -> Result<(), Error> {
        let settings = self.settings;
        let options = self.ddl_options();
        let mut names = Vec::new();
        let mut types = BTreeSet::new();
        let mut problems = Vec::new();
        if settings.class == Class::MariaDb && !tables.is_empty() {
            let rows = self.describe(tables, "table_type", "tables").await?;
            let versioned = rows.iter().filter(|row| text(row, 2) == "SYSTEM VERSIONED");
            problems.extend(versioned.map(|row| {
                let id = table_id(row);
                format!("the table {id} cannot be copied: {}", versioning_problem(&id))
            }));
        }

        for id in tables.iter().filter(|id| settings.backfills_automatically(id)) {
            names.push(id.to_string());
            let definition = match read_tables(self.connection, &options, std::slice::from_ref(id)).await {
                Ok(mut shown) => shown.pop(),
                Err(error) => {
                    problems.push(error.message().to_owned());
                    None
                }
            };
            let Some(definition) = definition else { continue };

            types.extend(
                definition
                    .columns
                    .iter()
                    .map(|column| format!("{id}.{}", column.type_name)),
            );

            // The schema of `source` does not matter here.
            let captured = Captured::new(definition, settings, &Schema::optional(Type::String));
            let problem = match &captured {
                Ok(table) => table.key_problem(settings),
                Err(error) => Some(error.message().to_owned()),
            };
            let Some(problem) = problem else { continue };
            let message = format!("the table {id} cannot be copied: {problem}");
            if captured.is_ok() && problems.len() < MAX_LISTED {
                self.findings.classify(causes::NO_RECORD_KEY, TABLES, &message);
            }
            problems.push(message);
        }

        let others = problems.len().saturating_sub(MAX_LISTED);
        problems.truncate(MAX_LISTED);
        problems.extend((others > 0).then(|| format!("{others} more tables cannot be copied")));
        for problem in problems {
            self.findings.error(TABLES, problem);
        }

        self.findings.recommend(TABLES, names);
        self.findings
            .recommend("datatype.propagate.source.type", types.into_iter().collect());
        Ok(())
    }

    pub(crate) fn check_visibility(&mut self, tables: &BTreeSet<TableId>, account: &Account) {
        let databases: BTreeSet<_> = tables.iter().map(|id| id.namespace.as_str()).collect();
        for database in databases
            .into_iter()
            .filter(|name| account.reads_single_tables(name))
        {
            let message = format!(
                "the user may read only single tables of {database}, so any others are hidden and are not copied; to copy \
                 all that match, run `GRANT SELECT ON {}.* TO {};`",
                quote_identifier(database),
                account.quoted
            );
            self.findings.warning(USER, message);
        }
    }

    pub(crate) async fn check_cascades(&mut self, tables: &BTreeSet<TableId>) -> Result<(), Error> {
        if logs_cascades(self.connection).await? {
            return Ok(());
        }

        let keys = read_keys(self.connection, tables).await?;
        let names: BTreeSet<_> = keys.iter().map(|key| key.child.to_string()).collect();
        let names: Vec<_> = names.into_iter().collect();
        if !names.is_empty() {
            let message = format!(
                "these tables have foreign keys with `CASCADE` or `SET NULL`, whose changes the server does not log, so \
                 a copy misses them: {}; the verdict then shows how to repair the copy. `kcctl replicate --ordered` \
                 follows them. MySQL 9.6 and later log them with `innodb_native_foreign_keys=OFF`",
                listed(&names)
            );
            self.findings.warning(TABLES, message);
        }
        Ok(())
    }
}

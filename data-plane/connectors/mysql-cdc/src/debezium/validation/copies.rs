//! The checks of `auto.backfill`: whether a sink can keep an exact copy of each captured table.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::validation::{MAX_LISTED, causes, listed};
use towpath_connect::{Schema, Type};
use towpath_mysql_history::read_tables;
use towpath_mysql_wire::Error;

use super::ddl_options;
use crate::catalog::tables::table_id;
use crate::debezium::captured::{Captured, versioning_problem};
use crate::debezium::offset::cascades::read_keys;
use crate::keys::Class;
use crate::server::database::logs_cascades;
use crate::server::sql::text;
use crate::server::validation::Checker;

const TABLES: &str = "table.include.list";

/// Checks the keys, and recommends the tables and their types.
pub(super) async fn check_copies(checker: &mut Checker<'_>, tables: &BTreeSet<TableId>) -> Result<(), Error> {
    let settings = checker.settings;
    let options = ddl_options(settings);
    let mut names = Vec::new();
    let mut types = BTreeSet::new();
    let mut problems = Vec::new();
    if settings.class == Class::MariaDb && !tables.is_empty() {
        let rows = checker.describe(tables, "table_type", "tables").await?;
        let versioned = rows.iter().filter(|row| text(row, 2) == "SYSTEM VERSIONED");
        problems.extend(versioned.map(|row| {
            let id = table_id(row);
            format!("the table {id} cannot be copied: {}", versioning_problem(&id))
        }));
    }

    for id in tables.iter().filter(|id| settings.backfills_automatically(id)) {
        names.push(id.to_string());
        let definition = match read_tables(checker.connection, &options, std::slice::from_ref(id)).await {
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
            checker.findings.classify(causes::NO_RECORD_KEY, TABLES, &message);
        }
        problems.push(message);
    }

    let others = problems.len().saturating_sub(MAX_LISTED);
    problems.truncate(MAX_LISTED);
    problems.extend((others > 0).then(|| format!("{others} more tables cannot be copied")));
    for problem in problems {
        checker.findings.error(TABLES, problem);
    }

    checker.findings.recommend(TABLES, names);
    checker
        .findings
        .recommend("datatype.propagate.source.type", types.into_iter().collect());
    Ok(())
}

pub(super) async fn check_cascades(
    checker: &mut Checker<'_>,
    tables: &BTreeSet<TableId>,
) -> Result<(), Error> {
    if logs_cascades(checker.connection).await? {
        return Ok(());
    }

    let keys = read_keys(checker.connection, tables).await?;
    let names: BTreeSet<_> = keys.iter().map(|key| key.child.to_string()).collect();
    let names: Vec<_> = names.into_iter().collect();
    if !names.is_empty() {
        let message = format!(
            "these tables have foreign keys with `CASCADE` or `SET NULL`, whose changes the server does not log, so \
             a copy misses them: {}; the verdict then shows how to repair the copy. `kcctl replicate --ordered` \
             follows them. MySQL 9.6 and later log them with `innodb_native_foreign_keys=OFF`",
            listed(&names)
        );
        checker.findings.warning(TABLES, message);
    }
    Ok(())
}

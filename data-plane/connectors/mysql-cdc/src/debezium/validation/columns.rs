//! Checks the columns that masks and `message.key.columns` name against their tables' definitions.

use towpath_cdc::TableId;
use towpath_cdc::validation::MAX_LISTED;
use towpath_connect::{Finding, FindingKind, Schema, Severity, Type};

use super::ddl_options;
use crate::catalog::validation::tables::expressions;
use crate::debezium::captured::{Captured, add_key_advice};
use crate::debezium::live_table::{LiveTable, describe};
use crate::server::validation::{Checker, USER};

const KEY_COLUMNS: &str = "message.key.columns";

pub(super) async fn check_customized(checker: &mut Checker<'_>, ids: &[TableId]) {
    let settings = checker.settings;
    let options = ddl_options(settings);
    let mut tables = Vec::new();
    let mut shared_keys = Vec::new();
    let mut failure = None;
    for id in ids {
        let live = match describe(checker.connection, &options, std::slice::from_ref(id)).await {
            Ok(mut live) => live.pop(),
            Err(error) => {
                failure.get_or_insert_with(|| {
                    format!("the masks and the key of {id} could not be checked: {error}")
                });
                None
            }
        };
        let Some(live) = live else { continue };

        // A table that gives no records is reported elsewhere. The schema of `source` does not matter here.
        let Ok(captured) = Captured::new(live.definition.clone(), settings, &Schema::optional(Type::String))
        else {
            continue;
        };

        // Report shared keys only for copies, because other consumers may use a key only for partitioning.
        if settings.backfills_automatically(id) {
            shared_keys.extend(shared_key(&captured, &live));
        }
        tables.push(captured.table);
    }

    expressions(settings, checker.config).check_masks(&settings.common, &tables, checker.findings);
    if let Some(message) = failure {
        checker.findings.warning(USER, message);
    }
    for message in shared_keys.into_iter().take(MAX_LISTED) {
        let finding = Finding::new(FindingKind::Setting, Severity::Degraded, &message, "");
        checker.findings.running_only(finding.with_key(KEY_COLUMNS));
        checker.findings.error(KEY_COLUMNS, message);
    }
}

/// Describes a record key that several rows can share. The suggested fix changes the key, which reloads the table.
fn shared_key(captured: &Captured, live: &LiveTable) -> Option<String> {
    let table = &captured.table;
    let key = captured.layout.key_columns();
    let names: Vec<_> = key
        .iter()
        .map(|&index| table.columns[index].name.as_str())
        .collect();
    let is_in_key = |name: &String| {
        names.contains(&name.as_str()) && live.columns.get(name).is_some_and(|column| !column.is_nullable)
    };
    if key == table.key
        || live
            .unique_indexes
            .iter()
            .any(|index| index.iter().all(is_in_key))
    {
        return None;
    }

    let first = if table.key.is_empty() {
        format!("{}, and then ", add_key_advice(&table.id))
    } else {
        String::new()
    };
    Some(format!(
        "the copy of {} loses rows that share a key, because no unique index of `NOT NULL` columns covers ({}); \
         {first}remove the table from `{KEY_COLUMNS}`, which reloads it",
        table.id,
        names.join(", ")
    ))
}

//! Maintains the views that show a table's current and deleted rows.

use std::collections::BTreeSet;

use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::Place;

use crate::catalog::{Catalog, Columns};
use crate::client::Client;
use crate::errors::{RequestError, Result};
use crate::names::{HISTORY_SUFFIX, history_view_name, stem};
use crate::sql::{list, literal};
use crate::state::State;
use crate::storage::history::{
    DELETED_AT, STATUS, TABLE_PREFIX, column_name, field_name, is_kept, prepare_sql, table_name,
};
use crate::storage::{Field, Storage, scales};

/// Creates or updates the view of a table's current and deleted rows, if the table has or needs a history.
pub(crate) async fn check_history(
    state: &State,
    place: &Place,
    storage: &Storage,
    catalog: &Catalog,
    columns: &Columns,
) -> Result<Option<Finding>, RequestError> {
    let client = &state.client;
    let existing = columns.0.get(&table_name(storage));
    if existing.is_none() && !is_kept(place) {
        return Ok(None);
    }

    let name = history_view_name(&storage.view);
    let finding = |reason: String, fix| {
        let message = format!("the view \"{name}\" cannot be created: {reason}");
        Finding::new(FindingKind::Setting, Severity::Degraded, message, fix)
    };
    if catalog.is_foreign(client, &name) || state.storages().any(|other| other.view == name) {
        return Ok(Some(finding(
            "its name is taken".to_owned(),
            "rename the other table or view",
        )));
    }

    let mut names: BTreeSet<_> = existing.into_iter().flat_map(|own| own.keys().cloned()).collect();
    let known = names.len();
    names.extend(storage.fields.iter().map(column_name));
    let query = view_query(client, storage, &names);
    let version = crc32fast::hash(format!("{} {query}", client.login.user).as_bytes());
    let comment = format!(
        "{}{} ({version:08x})",
        comment_prefix(client),
        quote_identifier(&table_name(storage))
    );
    if names.len() == known
        && catalog
            .views
            .get(&name)
            .is_some_and(|view| view.comment == comment)
    {
        return Ok(None);
    }

    let refused = |error: RequestError| finding(error.to_string(), "fix the cause in ClickHouse");
    for statement in prepare_sql(client, storage) {
        if let Some(error) = client.attempt(statement).await? {
            return Ok(Some(refused(error)));
        }
    }

    // The rows of replaced storages can need more digits than the current rows.
    let known = storage.fields.iter().filter(|field| field.digits.is_some());
    let values = known.map(|field| (field, deleted_value(field, &names))).collect();
    let mut widened = storage.clone();
    widened.widen(&scales::measure(client, &table_name(storage), values).await?);

    let create = format!(
        "CREATE OR REPLACE VIEW {} DEFINER = CURRENT_USER SQL SECURITY DEFINER AS ({}) COMMENT {}",
        client.view(&name),
        view_query(client, &widened, &names),
        literal(&comment)
    );
    Ok(client.attempt(create).await?.map(refused))
}

/// Reports each history that stays with an earlier table of the same name, as after a swap of two source tables.
pub(crate) fn find_hidden_histories(
    state: &State,
    tables: &[Place],
    catalog: &Catalog,
    columns: &Columns,
) -> Vec<Finding> {
    let keeping = tables.iter().filter(|place| is_kept(place));
    let storages: Vec<_> = keeping.filter_map(|place| state.storage(place.mark())).collect();
    let in_use: BTreeSet<_> = storages.iter().map(|storage| table_name(storage)).collect();

    let finding = |storage: &Storage| {
        let own = table_name(storage);
        let earlier = format!("{TABLE_PREFIX}{}", stem(&storage.view));
        (!in_use.contains(&earlier) && catalog.tables.get(&earlier)?.rows > Some(0)).then_some(())?;

        let own_columns = columns.0.get(&own)?;
        let common = columns
            .0
            .get(&earlier)?
            .keys()
            .filter(|name| own_columns.contains_key(*name));
        let common = list(common.map(|name| quote_identifier(name)));
        let [own, earlier] = [own, earlier].map(|name| state.client.table(&name));
        let message = format!(
            "\"{}\" lacks the history of an earlier table with its name, which is in {earlier}",
            history_view_name(&storage.view)
        );
        let fix = format!(
            "to merge them, run in ClickHouse: INSERT INTO {own} ({common}) SELECT {common} FROM {earlier}; \
             DROP TABLE {earlier}"
        );
        Some(Finding::new(
            FindingKind::IncompleteCopy,
            Severity::Notice,
            message,
            fix,
        ))
    };
    storages.iter().filter_map(|storage| finding(storage)).collect()
}

/// Drops the history views whose table was renamed or dropped, or whose history table the user has dropped.
pub(crate) async fn drop_history_views(state: &State, catalog: &Catalog) -> Result<(), RequestError> {
    let prefix = comment_prefix(&state.client);
    for view in catalog
        .views
        .values()
        .filter(|view| view.comment.starts_with(&prefix))
    {
        let is_needed = state.storages().any(|storage| {
            view.name.strip_suffix(HISTORY_SUFFIX) == Some(&storage.view)
                && catalog.tables.contains_key(&table_name(storage))
        });
        if !is_needed {
            state
                .client
                .attempt(format!("DROP VIEW IF EXISTS {}", state.client.view(&view.name)))
                .await?;
        }
    }
    Ok(())
}

pub(crate) fn comment_prefix(client: &Client) -> String {
    format!(
        "History kept by Towpath in {}.",
        quote_identifier(&client.storage_database)
    )
}

/// Returns a field's value in the history table, whose columns are `columns`.
fn deleted_value(field: &Field, columns: &BTreeSet<String>) -> String {
    let own = column_name(field);
    let has_other_type = |name: &&String| **name != own && field_name(name) == Some(&field.name);
    let data_type = literal(&field.data_type.scalar.to_string());
    let earlier = columns.iter().filter(has_other_type).map(|name| {
        format!(
            "accurateCastOrNull(toString({}), {data_type})",
            quote_identifier(name)
        )
    });
    format!(
        "coalesce({})",
        list(std::iter::once(quote_identifier(&own)).chain(earlier))
    )
}

/// Selects the current and the deleted rows. `columns` are those of the history table.
fn view_query(client: &Client, storage: &Storage, columns: &BTreeSet<String>) -> String {
    let deleted = |field: &Field| storage.show(field, deleted_value(field, columns), true);
    format!(
        "SELECT {}, CAST(NULL AS Nullable(DateTime64(6, 'UTC'))) AS {DELETED_AT} FROM {} \
         UNION ALL SELECT {}, {DELETED_AT} FROM {} AS _towpath FINAL WHERE _towpath.{STATUS} = 'shown'",
        storage.shown_columns(),
        storage.visible_rows(client),
        list(storage.fields.iter().map(deleted)),
        client.table(&table_name(storage))
    )
}

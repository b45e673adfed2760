//! Detects outside changes to the sink's tables, by comparing the catalog with what the sink registered.

use std::collections::HashMap;

use towpath_copy::messages::Name;
use towpath_copy::sink::{Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{Result, TableError, VANISHED};
use towpath_sql_target::names::PREFIX;

use crate::columns::required_columns;
use crate::database::Database;
use crate::indexes;
use crate::schema::{OwnSchema, registration};
use crate::tables::COLUMN_SUMMARY;

/// The current catalog state of one of the sink's tables.
#[derive(Debug)]
pub(super) struct TableState {
    name: Name,
    /// Why the table must be loaded again. Empty if it is intact.
    damage: String,
    pub(super) indexes: Vec<String>,
    required: Vec<String>,
    /// Whether an interrupted concurrent build has left an invalid index.
    has_leftovers: bool,
}

impl TableState {
    pub(super) fn is_complete(&self, place: &Place) -> bool {
        indexes::wanted(&place.definition)
            .iter()
            .all(|index| self.indexes.contains(&index.name))
            && self.has_required_columns(place)
            && !self.has_leftovers
    }

    pub(super) fn has_required_columns(&self, place: &Place) -> bool {
        required_columns(&place.definition).all(|name| self.required.iter().any(|other| other == name))
    }
}

pub(super) type TableStates = HashMap<(u64, Role), TableState>;

/// Reads the tables' catalog state without locking them. `VACUUM FULL` counts as damage, because it cannot be told
/// apart from `TRUNCATE`.
pub(super) async fn read_table_states(db: &Database, condition: &str) -> Result<TableStates, DbError> {
    let sql = format!(
        "SELECT r.number, r.is_staging, (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace), c.relname, \
         CASE WHEN NOT r.columns <@ COALESCE(a.columns, '{{}}') THEN 'its columns were changed in the target' \
         WHEN c.oid = r.seen_oid AND c.relfilenode <> r.seen_file \
         THEN 'it was truncated or rewritten in the target' END, \
         (SELECT json_agg((SELECT relname FROM pg_class WHERE oid = indexrelid)) FROM pg_index WHERE indrelid = c.oid), \
         a.required, EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND NOT indisvalid \
         AND starts_with((SELECT relname FROM pg_class WHERE oid = indexrelid), '{PREFIX}')) \
         FROM {}.relations r JOIN pg_class c ON c.oid = r.relation, \
         LATERAL (SELECT array_agg({COLUMN_SUMMARY} COLLATE \"default\"), json_agg(attname) FILTER (WHERE attnotnull) \
         FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) a(columns, required) WHERE {condition}",
        db.own()
    );

    let rows = db.rows(&sql).await?.into_iter();
    let table_states = rows.filter_map(
        |[
            number,
            is_staging,
            schema,
            name,
            damage,
            indexes,
            required,
            leftovers,
        ]| {
            let role = if is_staging == "t" {
                Role::Staging
            } else {
                Role::Visible
            };
            let [indexes, required] =
                [indexes, required].map(|names| serde_json::from_str(&names).unwrap_or_default());
            Some((
                (number.parse().ok()?, role),
                TableState {
                    name: Name { schema, name },
                    damage,
                    indexes,
                    required,
                    has_leftovers: leftovers == "t",
                },
            ))
        },
    );
    Ok(table_states.collect())
}

/// Returns the table's catalog state if the table is intact, or else the reason to reload it.
pub(super) fn intact<'a>(
    own: &OwnSchema,
    place: &Place,
    table_states: &'a TableStates,
) -> Result<&'a TableState, &'a str> {
    let table_state = table_states.get(&(place.number, place.role));
    let table_state = table_state
        .filter(|table_state| table_state.name == own.name_of(place))
        .ok_or(VANISHED)?;
    if table_state.damage.is_empty() {
        Ok(table_state)
    } else {
        Err(&table_state.damage)
    }
}

/// Fails if someone else changed the table. Call this before registering it again, which would hide such a change.
pub(super) async fn require_intact(db: &Database, place: &Place) -> Result<()> {
    let table_states = read_table_states(db, &registration(&[place])).await?;
    intact(db.own(), place, &table_states)
        .map(drop)
        .map_err(TableError::diverged)
}

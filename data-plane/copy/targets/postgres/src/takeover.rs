//! Takes over a table from the [`Predecessor`]. The first load is then merged into the existing table, like a reload.

use towpath_copy::messages::{Name, Table};
use towpath_copy::sink::Place;
use towpath_sql_client::error::DbError;
use towpath_sql_client::stored::KEY_COMMENT;
use towpath_sql_target::predecessor::{Predecessor, Topics};

use crate::OrderedSettings;
use crate::columns::{self, find};
use crate::database::Database;
use crate::link::Link;
use crate::sql::{literal, quoted};
use crate::tables::mark;

/// Returns the replaced sink with a schema-qualified offsets table, or `None` if that table does not exist. Call this
/// outside the sink's transactions, because they override `search_path`.
pub(super) async fn locate(link: &Link, settings: &OrderedSettings) -> Result<Option<Predecessor>, DbError> {
    let Some(mut predecessor) = settings.predecessor.clone() else {
        return Ok(None);
    };
    let sql = format!(
        "SELECT n.nspname, c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.oid = pg_catalog.to_regclass({})",
        literal(&predecessor.offsets)
    );
    Ok(link.rows(&sql).await?.pop().map(|[schema, name]| {
        predecessor.offsets = format!("{}.{}", quoted(&schema), quoted(&name));
        predecessor
    }))
}

/// Returns a subquery for the primary key's name, if a topic-per-table sink created the key. It needs `pg_class c` in
/// scope.
pub(super) fn marked_key() -> String {
    format!(
        "SELECT conname FROM pg_constraint k WHERE conrelid = c.oid AND c.relkind = 'r' AND contype = 'p' \
         AND obj_description(k.oid, 'pg_constraint') = {KEY_COMMENT}"
    )
}

/// Takes over the table at `visible` if the replaced sink copied `source` there, and fences that sink. Returns the
/// definition to assume for the table. Columns outside the definition are kept, like user-added columns.
pub(super) async fn take_over(
    db: &Database,
    predecessor: Option<&Predecessor>,
    source: &Name,
    staging: &Place,
    visible: &Place,
) -> Result<Option<Table>, DbError> {
    let Some(predecessor) = predecessor else {
        return Ok(None);
    };

    let table = db.table(visible);
    let sql = format!(
        "SELECT conname, obj_description(c.oid, 'pg_class') FROM pg_class c, LATERAL ({}) k \
         WHERE c.oid = to_regclass({}) AND to_regclass({}) IS NOT NULL",
        marked_key(),
        literal(&table),
        literal(&predecessor.offsets)
    );
    let Some([key, comment]) = db.rows(&sql).await?.pop() else {
        return Ok(None);
    };
    if !Topics::from_rows(db.rows(&predecessor.topics_query()).await?).include(source) {
        return Ok(None);
    }

    // Give the key's index one of the sink's temporary names, so that the sink may reuse or replace the index.
    let mut sql = format!(
        "{}; {}; COMMENT ON CONSTRAINT {} ON {table} IS NULL; {}",
        predecessor.fence(),
        db.own().register_sql(&[visible]),
        quoted(&key),
        db.own()
            .rename_index_sql(visible, &key, &db.own().alias(visible, ""))
    );
    if comment.is_empty() {
        sql += &format!("COMMENT ON TABLE {table} IS {}", mark(db.own().name()));
    }
    db.run(&sql).await?;

    relax_columns(db, staging, visible).await?;
    Ok(Some(Table::clone(&visible.definition)))
}

/// Drops defaults that could prevent a type change, and `NOT NULL` from columns that the source lacks. Runs DDL
/// only where needed, because its lock blocks readers throughout the merge.
async fn relax_columns(db: &Database, staging: &Place, visible: &Place) -> Result<(), DbError> {
    let model = columns::actual_columns(db, staging).await?;
    let actual = columns::actual_columns(db, visible).await?;
    let query = format!(
        "SELECT attname, atthasdef FROM pg_attribute WHERE attrelid = ({}) AND attgenerated = '' AND attidentity = ''",
        db.own().registered_oid_query(visible)
    );
    for [name, has_default] in db.rows(&query).await? {
        let property = match (find(&actual, &name), find(&model, &name), has_default == "t") {
            (Some(old), Some(new), true) if old.declared != new.declared => "DEFAULT",
            (Some(old), None, false) if old.is_required => "NOT NULL",
            _ => continue,
        };
        let sql = format!(
            "ALTER TABLE {} ALTER {} DROP {property}",
            db.table(visible),
            quoted(&name)
        );
        db.run(&sql).await?;
    }
    Ok(())
}

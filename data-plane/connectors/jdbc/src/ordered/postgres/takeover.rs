//! Makes a table of the [`Predecessor`] the sink's own, so that its first load is merged into it like a reload.

use towpath_copy::messages::{Name, Table};
use towpath_copy::sink::Place;

use super::columns::find;
use super::link::Link;
use super::sql::{literal, quoted};
use super::tables::mark;
use super::{OrderedSettings, Session};
use crate::error::DbError;
use crate::ordered::predecessor::{Predecessor, Topics};
use crate::sink::key_mark;

/// Returns the predecessor if its offsets table exists, with that table's schema. Call it outside the sink's
/// transactions, which have another `search_path`.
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

/// A query for the name of the primary key that a default-format sink has marked in the row `c` of `pg_class`.
pub(super) fn marked_key() -> String {
    format!(
        "SELECT conname FROM pg_constraint k WHERE conrelid = c.oid AND c.relkind = 'r' AND contype = 'p' \
         AND obj_description(k.oid, 'pg_constraint') = {}",
        key_mark::COMMENT
    )
}

impl Session {
    /// Fences the predecessor and registers its copy of `source`, if that has the visible table's name. Returns the
    /// definition from which to reshape it, in which columns that the source lacks count as a user's.
    pub(super) async fn take_over(
        &self,
        source: &Name,
        staging: &Place,
        visible: &Place,
    ) -> Result<Option<Table>, DbError> {
        let Some(predecessor) = &self.predecessor else {
            return Ok(None);
        };
        let table = self.table(visible);
        let sql = format!(
            "SELECT conname, obj_description(c.oid, 'pg_class') FROM pg_class c, LATERAL ({}) k \
             WHERE c.oid = to_regclass({}) AND to_regclass({}) IS NOT NULL",
            marked_key(),
            literal(&table),
            literal(&predecessor.offsets)
        );
        let Some([key, comment]) = self.link.rows(&sql).await?.pop() else {
            return Ok(None);
        };
        if !Topics::from_rows(self.link.rows(&predecessor.topics_query()).await?).include(source) {
            return Ok(None);
        }
        // Under an alias, the key's index counts as the sink's, so it is kept if it fits and replaced otherwise.
        let mut sql = format!(
            "{}; {}; COMMENT ON CONSTRAINT {} ON {table} IS NULL; {}",
            predecessor.fence(),
            self.register(&[visible]),
            quoted(&key),
            self.rename_index(visible, &key, &self.alias(visible, ""))
        );
        if comment.is_empty() {
            sql += &format!("COMMENT ON TABLE {table} IS {}", mark(&self.settings.schema));
        }
        self.link.run(&sql).await?;
        self.relax_columns(staging, visible).await?;
        Ok(Some(Table::clone(&visible.definition)))
    }

    /// Removes the defaults that could prevent a type change, and `NOT NULL` from columns that get no more values.
    /// Other tables are not altered, because that would block their readers during the merge.
    async fn relax_columns(&self, staging: &Place, visible: &Place) -> Result<(), DbError> {
        let (model, actual) = (
            self.actual_columns(staging).await?,
            self.actual_columns(visible).await?,
        );
        let query = format!(
            "SELECT attname, atthasdef FROM pg_attribute WHERE attrelid = ({}) AND attgenerated = '' AND attidentity = ''",
            self.registered_oid(visible)
        );
        for [name, has_default] in self.link.rows(&query).await? {
            let property = match (find(&actual, &name), find(&model, &name), has_default == "t") {
                (Some(old), Some(new), true) if old.declared != new.declared => "DEFAULT",
                (Some(old), None, false) if old.is_required => "NOT NULL",
                _ => continue,
            };
            let sql = format!(
                "ALTER TABLE {} ALTER {} DROP {property}",
                self.table(visible),
                quoted(&name)
            );
            self.link.run(&sql).await?;
        }
        Ok(())
    }
}

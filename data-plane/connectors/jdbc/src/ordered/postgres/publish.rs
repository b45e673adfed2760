//! Makes a finished load visible. The first moves its staging table into place. A reload writes only the difference into
//! the visible table, which thus keeps its views, grants and indexes, and its rows for older snapshots.

use towpath_copy::messages::{Column, Problem, Table};
use towpath_copy::sink::{Place, Publication, Role};

use super::Session;
use super::columns::Rows;
use super::indexes::Scope;
use super::sql::{self, literal, quoted};
use super::tables::mark;
use crate::ordered::faults::{ActionError, During, Result, Step};
use crate::ordered::names::joined;

/// Rows are compared as texts, because some types have no equality, and others call different values equal.
pub(super) fn row_text(values: impl IntoIterator<Item = String>) -> String {
    format!("(ROW({})::text COLLATE \"C\")", joined(values, ", "))
}

fn values(alias: &str, columns: &[&Column]) -> Vec<String> {
    columns
        .iter()
        .map(|column| format!("{alias}.{}", quoted(&column.name)))
        .collect()
}

/// The column list of `INSERT` or `COPY`, which must be absent for a table without columns.
pub(super) fn column_list(place: &Place) -> String {
    match joined(
        place
            .definition
            .streamed_columns()
            .map(|column| quoted(&column.name)),
        ", ",
    ) {
        names if names.is_empty() => names,
        names => format!("({names})"),
    }
}

impl Session {
    pub(super) async fn publish(&mut self, publication: &Publication) -> Result<(), ActionError> {
        let staging = &publication.staging;
        self.require_intact(staging)
            .await
            .during(Step::Publish, staging)?;
        let visible = Place {
            role: Role::Visible,
            ..staging.clone()
        };
        self.backlogs.remove(&visible.number);
        self.publish_as(publication, &visible)
            .await
            .during(Step::Publish, &visible)
    }

    async fn publish_as(&self, publication: &Publication, visible: &Place) -> Result<()> {
        let staging = &publication.staging;
        sql::check_names(&visible.definition)?;
        if let Some((old, rows)) = self.existing(publication, visible).await? {
            self.reshape(visible, &old, &self.actual_columns(staging).await?, rows)
                .await?;
            let merge = if self.has_key_index(visible).await? {
                self.merge_by_key(staging, visible)
            } else {
                self.merge_by_row(staging, visible)
            };
            // The staging table has no statistics, and a nested loop would take quadratic time.
            let sql = format!(
                "SET LOCAL enable_nestloop = off; {merge}; SET LOCAL enable_nestloop = on; DROP TABLE {}",
                self.table(staging)
            );
            self.link.run(&sql).await?;
        } else {
            self.move_table(staging, &self.name_of(visible)).await?;
            self.grant_defaults(visible).await?;
        }
        self.link
            .run(&format!(
                "{}; {}",
                self.unregister(staging),
                self.register(visible)
            ))
            .await?;
        self.complete(visible).await.map(drop)
    }

    /// Returns the definition of the sink's table that has the name. It is unknown if the table has only the sink's mark,
    /// so then all columns count as the sink's.
    async fn existing(&self, publication: &Publication, visible: &Place) -> Result<Option<(Table, Rows)>> {
        if let Some(old) = &publication.visible
            && self.exists(visible).await?
        {
            let rows = if publication.is_inherited {
                Rows::Replaced
            } else {
                Rows::Reloaded
            };
            return Ok(Some((Table::clone(old), rows)));
        }
        let (table, mark) = (literal(&self.table(visible)), mark(&self.settings.schema));
        let marked = format!("SELECT 1 WHERE obj_description(to_regclass({table}), 'pg_class') = {mark}");
        if self.link.value(&marked).await?.is_none() {
            return Ok(None);
        }
        self.link.run(&self.register(visible)).await?;
        let columns = self.actual_columns(visible).await?.into_iter();
        let columns = columns
            .map(|actual| Column {
                name: actual.name,
                ..Column::default()
            })
            .collect();
        Ok(Some((
            Table {
                columns,
                ..Table::clone(&visible.definition)
            },
            Rows::Replaced,
        )))
    }

    /// Adds a visible table's missing indexes and `NOT NULL`s. Inspections retry and report what remains.
    pub(super) async fn complete(&self, place: &Place) -> Result<Vec<Problem>> {
        let problems = self.build_indexes(place, Scope::All).await?;
        self.require_values(place).await?;
        Ok(problems)
    }

    /// A schema's default privileges apply only to the tables that are created in it.
    async fn grant_defaults(&self, place: &Place) -> Result<()> {
        let sql = format!(
            "SELECT format('GRANT %s ON %s TO %s%s;', a.privilege_type, c.oid::regclass, \
             CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, \
             CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END) FROM pg_class c JOIN pg_default_acl d \
             ON (d.defaclrole, d.defaclnamespace, d.defaclobjtype) = (c.relowner, c.relnamespace, 'r'), \
             aclexplode(d.defaclacl) a WHERE c.oid = {}::regclass",
            literal(&self.table(place))
        );
        let grants = self.link.read(&sql).await?.concat().concat();
        Ok(self.link.run(&grants).await?)
    }

    fn merge_by_key(&self, staging: &Place, visible: &Place) -> String {
        let (from, to, names) = (self.table(staging), self.table(visible), column_list(visible));
        let table = &visible.definition;
        let columns = Vec::from_iter(table.streamed_columns());
        let key = Vec::from_iter(table.key.iter().filter_map(|id| table.column(*id)));
        let equal = |columns: &[&Column]| {
            format!(
                "{} = {}",
                row_text(values("t", columns)),
                row_text(values("s", columns))
            )
        };
        let (same_key, same_row, new) = (equal(&key), equal(&columns), values("s", &columns).join(", "));
        format!(
            "DELETE FROM ONLY {to} t WHERE NOT EXISTS (SELECT FROM {from} s WHERE {same_key}); \
             UPDATE ONLY {to} t SET {names} = ROW({new}) FROM {from} s WHERE {same_key} AND NOT {same_row}; \
             INSERT INTO {to} {names} SELECT {new} FROM {from} s WHERE NOT EXISTS (SELECT FROM ONLY {to} t WHERE {same_key})"
        )
    }

    /// Pairs the n-th occurrences of equal rows, and deletes or inserts the rest.
    fn merge_by_row(&self, staging: &Place, visible: &Place) -> String {
        let (from, to, names) = (self.table(staging), self.table(visible), column_list(visible));
        let columns = values("s", &Vec::from_iter(visible.definition.streamed_columns()));
        let (new, text) = (columns.join(", "), row_text(columns));
        let [old_rows, new_rows] = [&to, &from].map(|table| {
            format!(
                "SELECT id, digest, row_number() OVER (PARTITION BY digest) \
                 FROM (SELECT s.ctid, sha256(textsend({text})) FROM ONLY {table} s OFFSET 0) d(id, digest)"
            )
        });
        // The count makes the deletion finish first, for the sake of unique indexes that users have added.
        format!(
            "WITH unpaired AS (SELECT o.id AS old_id, n.id AS new_id FROM ({old_rows}) o FULL JOIN ({new_rows}) n \
             USING (digest, row_number) WHERE o.id IS NULL OR n.id IS NULL), \
             deleted AS (DELETE FROM ONLY {to} t USING unpaired u WHERE t.ctid = u.old_id RETURNING 1) \
             INSERT INTO {to} {names} SELECT {new} FROM {from} s JOIN unpaired u ON s.ctid = u.new_id \
             WHERE (SELECT count(*) FROM deleted) >= 0"
        )
    }
}

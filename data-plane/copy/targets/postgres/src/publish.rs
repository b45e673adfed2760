//! Makes a finished load visible. A first load renames its staging table. A reload writes only the differing rows into
//! the visible table, which preserves the table's views, grants and indexes, and keeps older snapshots valid.

use std::collections::HashSet;

use towpath_copy::messages::{Column, Name, Problem, Table};
use towpath_copy::sink::{Place, Publication, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Result, Step};
use towpath_sql_target::names::joined;
use towpath_sql_target::predecessor::Predecessor;

use crate::builds::Builds;
use crate::cache::ColumnCache;
use crate::columns::{self, Rows};
use crate::database::Database;
use crate::indexes::{self, Scope};
use crate::pipeline::Pipeline;
use crate::schema::{OwnSchema, registration};
use crate::sql::{self, literal, quoted};
use crate::tables::{self, mark};
use crate::{integrity, locks, takeover};

/// Returns SQL for a row's text. Rows are compared as text, because `=` is missing or inexact for some types.
pub(super) fn row_text(values: impl IntoIterator<Item = String>) -> String {
    format!("(ROW({})::text COLLATE \"C\")", joined(values, ", "))
}

pub(super) fn values(alias: &str, columns: &[&Column]) -> Vec<String> {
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

/// Returns a query that generates `GRANT`s for a schema's default privileges, which a table moved into the schema does
/// not get automatically. Both arguments are SQL expressions for OIDs.
fn default_grants_query(table: &str, schema: &str) -> String {
    format!(
        "SELECT string_agg(format('GRANT %s ON %s TO %s%s;', a.privilege_type, c.oid::regclass, \
         CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, \
         CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END), '') FROM pg_class c JOIN pg_default_acl d \
         ON (d.defaclrole, d.defaclnamespace, d.defaclobjtype) = (c.relowner, {schema}, 'r'), \
         aclexplode(d.defaclacl) a WHERE c.oid = {table}"
    )
}

pub(super) fn visible_place(staging: &Place) -> Place {
    Place {
        role: Role::Visible,
        ..staging.clone()
    }
}

/// A first load that can be published just by renaming its staging table and indexes.
struct Promotion<'a> {
    staging: &'a Place,
    visible: Place,
    sql: String,
}

pub(super) async fn publish(
    db: &Database,
    cache: &mut ColumnCache,
    builds: &mut Builds,
    predecessor: Option<&Predecessor>,
    publications: &[&Publication],
) -> Result<(), ActionError> {
    let mut new = Vec::new();
    for Publication { staging, visible, .. } in publications {
        builds.forget_schedule(staging.number);
        cache.forget(staging.number);
        if visible.is_none() && sql::check_names(&staging.definition).is_ok() {
            new.push(staging);
        }
    }

    let promotions = match new.first() {
        Some(first) => plan_promotions(db, &new).await.during(Step::Publish, first)?,
        None => Vec::new(),
    };
    promote(db, &promotions).await?;

    for (done, publication) in publications.iter().enumerate() {
        let staging = &publication.staging;
        if promotions
            .iter()
            .any(|done| done.staging.number == staging.number)
        {
            continue;
        }

        // Blame the first table, so that each retry parks the same one.
        locks::require_room(db, done, publications.len())
            .await
            .during(Step::Publish, &visible_place(&publications[0].staging))?;

        // Publishing can rename a type that other tables use, so clear the whole cache.
        cache.clear();
        integrity::require_intact(db, staging)
            .await
            .during(Step::Publish, staging)?;
        let visible = visible_place(staging);
        publish_as(db, builds, predecessor, publication, &visible)
            .await
            .during(Step::Publish, &visible)?;
    }
    Ok(())
}

/// Selects the staging tables that have all their indexes and constraints, and whose final names are all free.
async fn plan_promotions<'a>(db: &Database, places: &[&'a Place]) -> Result<Vec<Promotion<'a>>, DbError> {
    let table_states = integrity::read_table_states(db, &registration(places)).await?;
    let mut candidates = Vec::new();
    let mut rows = Vec::new();
    let mut claimed = HashSet::new();
    for &staging in places {
        let Ok(table_state) = integrity::intact(db.own(), staging, &table_states) else {
            continue;
        };

        let visible = visible_place(staging);
        let to = db.own().name_of(&visible);
        let mut sql = db.own().move_sql(staging, &to);
        let mut names = vec![to.name];
        let mut is_complete = table_state.has_required_columns(staging);
        for index in indexes::wanted(&staging.definition) {
            let alias = db.own().alias(staging, &index.name);
            is_complete &= table_state.indexes.contains(&alias);
            sql += &db.own().rename_index_sql(&visible, &alias, &index.name);
            names.push(index.name);
        }

        if is_complete
            && names
                .iter()
                .all(|name| claimed.insert(Name::new(&to.schema, name)))
        {
            rows.push(format!(
                "({}, {}::regclass, {}, {}::name[])",
                rows.len(),
                literal(&db.table(staging)),
                literal(&quoted(&to.schema)),
                sql::text_array(names.iter().map(String::as_str))
            ));
            candidates.push(Promotion {
                staging,
                visible,
                sql,
            });
        }
    }
    if candidates.is_empty() {
        return Ok(candidates);
    }

    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_class WHERE relname = ANY(names) AND relnamespace = space OFFSET 0) \
         OR EXISTS (SELECT FROM pg_type WHERE typname = names[1] AND typnamespace = space OFFSET 0), \
         CASE WHEN space IS NULL THEN format('CREATE SCHEMA IF NOT EXISTS %s;', quoted) ELSE ({}) END \
         FROM (VALUES {}) t(n, id, quoted, names), to_regnamespace(quoted) space ORDER BY n",
        default_grants_query("id", "space"),
        rows.join(", ")
    );
    // If the query fails, select nothing. The tables are then published one by one, which identifies the faulty table.
    let answers = db.link().attempt(&query).await?.unwrap_or_default();
    let free = candidates
        .into_iter()
        .zip(answers)
        .filter_map(|(mut promotion, answer)| {
            let [is_taken, preparation] = answer.first_chunk::<2>()?;
            promotion.sql.insert_str(0, preparation);
            (is_taken == "f").then_some(promotion)
        });
    Ok(free.collect())
}

async fn promote(db: &Database, promotions: &[Promotion<'_>]) -> Result<(), ActionError> {
    let mut pipeline = Pipeline::new(db.link(), Step::Publish);
    let mut old = Vec::new();
    let mut new = Vec::new();
    for promotion in promotions {
        pipeline.run(&promotion.visible, &promotion.sql).await?;
        old.push(promotion.staging);
        new.push(&promotion.visible);
    }
    if let Some(&first) = new.first() {
        let sql = format!(
            "{}; {}",
            db.own().unregister_sql(&old),
            db.own().register_sql(&new)
        );
        pipeline.run(first, &sql).await?;
    }
    pipeline.finish().await
}

async fn publish_as(
    db: &Database,
    builds: &Builds,
    predecessor: Option<&Predecessor>,
    publication: &Publication,
    visible: &Place,
) -> Result<()> {
    let staging = &publication.staging;
    sql::check_names(&visible.definition)?;

    if let Some((old, rows)) = find_existing(db, predecessor, publication, visible).await? {
        let model = columns::actual_columns(db, staging).await?;
        columns::reshape(db, visible, &old, &model, rows).await?;

        let merge = if indexes::has_key_index(db, visible).await? {
            merge_by_key_sql(db.own(), staging, visible)
        } else {
            merge_by_row_sql(db.own(), staging, visible)
        };
        // Disable nested loops: the staging table has no statistics, and a nested loop would take quadratic time.
        let sql = format!(
            "SET LOCAL enable_nestloop = off; {merge}; SET LOCAL enable_nestloop = on; DROP TABLE {}",
            db.table(staging)
        );
        db.run(&sql).await?;
    } else {
        tables::move_table(db, staging, &db.own().name_of(visible)).await?;
        grant_defaults(db, visible).await?;
    }

    db.run(&format!(
        "{}; {}",
        db.own().unregister_sql(&[staging]),
        db.own().register_sql(&[visible])
    ))
    .await?;
    complete(db, builds, visible).await.map(drop)
}

/// Returns the definition of the existing table to merge into, if there is one. If the table is recognized only by
/// its comment, the definition is built from all of its current columns.
async fn find_existing(
    db: &Database,
    predecessor: Option<&Predecessor>,
    publication: &Publication,
    visible: &Place,
) -> Result<Option<(Table, Rows)>> {
    if let Some(old) = &publication.visible
        && tables::exists(db, visible).await?
    {
        let rows = if publication.is_inherited {
            Rows::Replaced
        } else {
            Rows::Reloaded
        };
        return Ok(Some((Table::clone(old), rows)));
    }

    let table = literal(&db.table(visible));
    let mark = mark(db.own().name());
    let marked = format!("SELECT 1 WHERE obj_description(to_regclass({table}), 'pg_class') = {mark}");
    if db.value(&marked).await?.is_none() {
        let old = takeover::take_over(
            db,
            predecessor,
            &publication.source,
            &publication.staging,
            visible,
        )
        .await?;
        return Ok(old.map(|old| (old, Rows::Replaced)));
    }

    db.run(&db.own().register_sql(&[visible])).await?;
    let columns = columns::actual_columns(db, visible).await?.into_iter();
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
pub(super) async fn complete(db: &Database, builds: &Builds, place: &Place) -> Result<Vec<Problem>> {
    let problems = indexes::build_indexes(db, builds, place, Scope::All).await?;
    columns::set_not_null(db, builds, place).await?;
    Ok(problems)
}

async fn grant_defaults(db: &Database, place: &Place) -> Result<()> {
    let table = format!("{}::regclass", literal(&db.table(place)));
    let sql = default_grants_query(&table, "c.relnamespace");
    let grants = db.link().read(&sql).await?.concat().concat();
    Ok(db.run(&grants).await?)
}

fn merge_by_key_sql(own: &OwnSchema, staging: &Place, visible: &Place) -> String {
    let from = own.table(staging);
    let to = own.table(visible);
    let names = column_list(visible);
    let table = &visible.definition;
    let columns: Vec<_> = table.streamed_columns().collect();
    let key: Vec<_> = table.key.iter().filter_map(|id| table.column(*id)).collect();

    let equal = |columns: &[&Column]| {
        format!(
            "{} = {}",
            row_text(values("t", columns)),
            row_text(values("s", columns))
        )
    };
    let same_key = equal(&key);
    let same_row = equal(&columns);
    let new = values("s", &columns).join(", ");

    format!(
        "DELETE FROM ONLY {to} t WHERE NOT EXISTS (SELECT FROM {from} s WHERE {same_key}); \
         UPDATE ONLY {to} t SET {names} = ROW({new}) FROM {from} s WHERE {same_key} AND NOT {same_row}; \
         INSERT INTO {to} {names} SELECT {new} FROM {from} s WHERE NOT EXISTS (SELECT FROM ONLY {to} t WHERE {same_key})"
    )
}

/// Returns the merge for a table without a key. It pairs identical rows one to one, and deletes or inserts the
/// rest.
fn merge_by_row_sql(own: &OwnSchema, staging: &Place, visible: &Place) -> String {
    let from = own.table(staging);
    let to = own.table(visible);
    let names = column_list(visible);
    let columns = values("s", &Vec::from_iter(visible.definition.streamed_columns()));
    let new = columns.join(", ");
    let text = row_text(columns);

    let [old_rows, new_rows] = [&to, &from].map(|table| {
        format!(
            "SELECT id, digest, row_number() OVER (PARTITION BY digest) \
             FROM (SELECT s.ctid, sha256(textsend({text})) FROM ONLY {table} s OFFSET 0) d(id, digest)"
        )
    });

    // The `count(*)` forces the deletes to run before the inserts, which could otherwise violate a user's unique
    // index.
    format!(
        "WITH unpaired AS (SELECT o.id AS old_id, n.id AS new_id FROM ({old_rows}) o FULL JOIN ({new_rows}) n \
         USING (digest, row_number) WHERE o.id IS NULL OR n.id IS NULL), \
         deleted AS (DELETE FROM ONLY {to} t USING unpaired u WHERE t.ctid = u.old_id RETURNING 1) \
         INSERT INTO {to} {names} SELECT {new} FROM {from} s JOIN unpaired u ON s.ctid = u.new_id \
         WHERE (SELECT count(*) FROM deleted) >= 0"
    )
}

//! Reads a table's columns from the catalog, and alters them to match a *model*: a table with the wanted definition.
//!
//! A definition can arrive before or after the rows that it describes. So `NOT NULL` is set only when no row has a
//! null, and is dropped before a null is written.

use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use towpath_copy::messages::{Column, Problem, Table};
use towpath_copy::sink::{FaultKind, Place};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{Result, TableError, malformed};
use towpath_sql_target::names::{PREFIX, joined};

use crate::builds::Builds;
use crate::database::Database;
use crate::errors::{is_permanent, sqlstate};
use crate::indexes::{self, Scope};
use crate::sql::{self, literal, quoted};
use crate::tables::FULL_IDENTITY;

/// A subquery for a generated column's expression. It needs a lock on the table, so it can block.
const EXPRESSION: &str = "(SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef \
    WHERE adrelid = a.attrelid AND adnum = a.attnum AND a.attgenerated <> '')";

/// A column in the target. Except for `name`, the strings are SQL fragments printed by the server.
#[derive(Clone, Debug)]
pub(super) struct ActualColumn {
    pub(super) name: String,
    /// The type with its modifiers and collation.
    pub(super) declared: String,
    /// The type to cast parameters to. It has no length limit, not even through a domain, because a cast would silently
    /// truncate values. `regclass` is cast through `bpchar`, because the cast from `text` rejects a dropped table's
    /// OID.
    pub(super) cast: String,
    /// The expression of a generated column.
    expression: String,
    pub(super) is_required: bool,
    /// The `COLLATE` clause and equality operator of an index on this column. Empty if there is no usable index.
    pub(super) equals: String,
}

impl ActualColumn {
    pub(super) fn from_row([name, declared, cast, expression, is_required, equals]: [String; 6]) -> Self {
        Self {
            name,
            declared,
            cast,
            expression,
            is_required: is_required == "t",
            equals,
        }
    }

    /// Whether this column needs no alteration to take the values of `model`.
    pub(super) fn can_stand_for(&self, model: &Self) -> bool {
        self.declared == model.declared && self.expression == model.expression
    }
}

/// What happens to the rows of a table whose columns change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rows {
    Kept,
    Reloaded,
    /// Reloaded from another source table, whose column IDs are unrelated.
    Replaced,
}

/// The query for the columns of the table with this OID.
pub(super) fn columns_query(oid: &str, expression: &str) -> String {
    format!(
        "SELECT a.attname, concat(format_type(a.atttypid, a.atttypmod), ' COLLATE ' || NULLIF(a.attcollation, 0)::regcollation), \
         (SELECT CASE WHEN typoutput = 'regclassout'::regproc THEN 'bpchar::' || format_type(oid, -1) \
         WHEN typoutput = 'varcharout'::regproc THEN 'character varying' WHEN typoutput = 'bpcharout'::regproc THEN 'bpchar' \
         ELSE format_type(oid, -1) END FROM pg_type WHERE oid = a.atttypid), {expression}, a.attnotnull, \
         (SELECT concat('COLLATE ' || NULLIF(i.indcollation[k], 0)::regcollation, e.operator) \
         FROM pg_index i, generate_series(0, i.indnkeyatts - 1) k, LATERAL (SELECT \
         (SELECT format(' OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) FROM pg_operator WHERE oid = \
         (SELECT amopopr FROM pg_amop WHERE (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (c.opcfamily, c.opcintype, c.opcintype, 3))) \
         FROM pg_opclass c WHERE c.oid = i.indclass[k] AND c.opcmethod = (SELECT oid FROM pg_am WHERE amname = 'btree') OFFSET 0) e(operator) \
         WHERE i.indrelid = a.attrelid AND i.indkey[k] = a.attnum AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL \
         AND (SELECT attgenerated = '' FROM pg_attribute WHERE attrelid = i.indrelid AND attnum = i.indkey[0]) \
         ORDER BY i.indisprimary DESC, i.indisunique DESC, k LIMIT 1) \
         FROM pg_attribute a WHERE a.attrelid = ({oid}) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    )
}

pub(super) fn find<'a>(columns: &'a [ActualColumn], name: &str) -> Option<&'a ActualColumn> {
    columns.iter().find(|column| column.name == name)
}

pub(super) fn changed(column: &str) -> TableError {
    TableError::diverged(format!("its column \"{column}\" was changed in the target"))
}

fn add_column_sql(table: &str, column: &Column, model: &ActualColumn) -> Result<String> {
    let name = quoted(&column.name);
    let add = format!("ALTER TABLE {table} ADD {name} {}", model.declared);
    if !model.expression.is_empty() {
        return Ok(format!(
            "{add} GENERATED ALWAYS AS ({}) STORED;",
            model.expression
        ));
    }
    let Some(fill) = &column.fill else {
        return Ok(add + ";");
    };
    let fill = str::from_utf8(fill).map_err(|_| malformed("a value that is not UTF-8"))?;
    let required = if model.is_required { "NOT NULL" } else { "" };
    // A temporary default fills the existing rows without a table rewrite.
    Ok(format!(
        "{add} {required} DEFAULT {}; ALTER TABLE {table} ALTER {name} DROP DEFAULT;",
        literal(fill)
    ))
}

/// Reads the table's columns. The result is empty if the table no longer exists.
pub(super) async fn actual_columns(db: &Database, place: &Place) -> Result<Vec<ActualColumn>, DbError> {
    read_columns(
        db,
        &columns_query(&db.own().registered_oid_query(place), EXPRESSION),
    )
    .await
}

/// Returns the columns that `create` would give the table.
pub(super) async fn probe_columns(
    db: &Database,
    table: &str,
    create: &str,
) -> Result<Vec<ActualColumn>, DbError> {
    let query = columns_query(&format!("{}::regclass", literal(table)), EXPRESSION);
    read_columns(db, &sql::probe(&format!("{create}; {query}"))).await
}

async fn read_columns(db: &Database, sql: &str) -> Result<Vec<ActualColumn>, DbError> {
    let rows = db.rows(sql).await?.into_iter();
    Ok(rows.map(ActualColumn::from_row).collect())
}

/// Alters a table from the definition `old` to the columns in `model`, and drops outdated indexes. Keeps user-added
/// columns.
pub(super) async fn reshape(
    db: &Database,
    place: &Place,
    old: &Table,
    model: &[ActualColumn],
    rows: Rows,
) -> Result<()> {
    let table = db.table(place);
    let dropped = rename_columns(db, place, old, rows).await?;
    let actual = actual_columns(db, place).await?;
    let is_retyped =
        |column: &ActualColumn| find(model, &column.name).is_some_and(|new| new.declared != column.declared);
    // A generated column must be recreated to change its expression, or the type of a column that it reads.
    let is_outdated = |column: &ActualColumn| {
        find(model, &column.name).is_some_and(|new| {
            let is_affected =
                |other: &ActualColumn| other.name == new.name || new.expression.contains(&other.name);
            let has_other_types =
                || rows != Rows::Kept && actual.iter().any(|other| is_affected(other) && is_retyped(other));
            !new.expression.is_empty() && (new.expression != column.expression || has_other_types())
        })
    };
    let (mut gone, kept): (Vec<_>, Vec<_>) = actual
        .iter()
        .cloned()
        .partition(|column| dropped.contains(&column.name) || is_outdated(column));
    gone.sort_by_key(|column| column.expression.is_empty());
    let ordinary = kept
        .iter()
        .filter(|column| find(model, &column.name).is_some_and(|new| new.expression != column.expression));
    let ordinary = ordinary.map(|column| {
        format!(
            "ALTER TABLE {table} ALTER {} DROP EXPRESSION;",
            quoted(&column.name)
        )
    });
    let drops = gone
        .iter()
        .map(|column| format!("ALTER TABLE {table} DROP {};", quoted(&column.name)));
    let drops = joined(ordinary.chain(drops), "");
    db.run(&drops).await?;
    indexes::drop_outdated_indexes(db, place, old, rows).await?;

    let mut statements = Vec::new();
    for column in &place.definition.columns {
        let new = find(model, &column.name).ok_or_else(|| changed(&column.name))?;
        let Some(actual) = find(&kept, &column.name) else {
            statements.push((new, add_column_sql(&table, column, new)?));
            continue;
        };
        if rows == Rows::Kept && old.column(column.id).is_none() {
            return Err(changed(&column.name));
        }
        if actual.declared != new.declared {
            retype(db, place, column, new, rows).await?;
        }
        if actual.is_required && !new.is_required && !place.definition.key.contains(&column.id) {
            statements.push((
                new,
                format!(
                    "ALTER TABLE {table} ALTER {} DROP NOT NULL;",
                    quoted(&column.name)
                ),
            ));
        }
    }
    // Add generated columns last, because they can depend on other new columns.
    statements.sort_by_key(|(column, _)| !column.expression.is_empty());
    let statements = joined(statements.into_iter().map(|(_, statement)| statement), "");
    db.run(&statements).await?;
    Ok(keep_identity(db, &table).await?)
}

/// Sets `REPLICA IDENTITY FULL` on a table that has lost its primary key.
async fn keep_identity(db: &Database, table: &str) -> Result<(), DbError> {
    let lacks_identity = format!(
        "SELECT 1 FROM pg_class c WHERE oid = {}::regclass AND relreplident = 'd' \
         AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)",
        literal(table)
    );
    if db.value(&lacks_identity).await?.is_some() {
        db.run(&format!("ALTER TABLE {table} {FULL_IDENTITY}")).await?;
    }
    Ok(())
}

/// Renames columns through temporary names, because two columns can swap names. Returns the columns to drop.
async fn rename_columns(db: &Database, place: &Place, old: &Table, rows: Rows) -> Result<Vec<String>> {
    let table = db.table(place);
    let new = &place.definition;
    let actual = actual_columns(db, place).await?;
    let rename =
        |from: &str, to: &str| format!("ALTER TABLE {table} RENAME {} TO {};", quoted(from), quoted(to));

    let mut first = String::new();
    let mut second = String::new();
    let mut dropped = Vec::new();
    for column in old
        .columns
        .iter()
        .filter(|column| find(&actual, &column.name).is_some())
    {
        let namesake = new.columns.iter().find(|other| other.name == column.name);
        let successor = if rows == Rows::Replaced {
            namesake
        } else {
            new.column(column.id)
        };
        let temporary = format!("{PREFIX}{}", column.id);
        match successor {
            Some(successor) if successor.name == column.name => {}
            Some(successor) => {
                first += &rename(&column.name, &temporary);
                second += &rename(&temporary, &successor.name);
            }
            None if rows != Rows::Replaced
                && namesake.is_some_and(|other| old.column(other.id).is_some()) =>
            {
                first += &rename(&column.name, &temporary);
                dropped.push(temporary);
            }
            None => dropped.push(column.name.clone()),
        }
    }

    db.run(&(first + &second)).await?;
    Ok(dropped)
}

/// Changes a column's type. If the values cannot be converted and a reload will replace them, they are set to null.
async fn retype(db: &Database, place: &Place, column: &Column, new: &ActualColumn, rows: Rows) -> Result<()> {
    let name = quoted(&column.name);
    let alter = format!("ALTER TABLE {} ALTER {name}", db.table(place));
    let retype = format!("{alter} TYPE {}", new.declared);
    match db.link().attempt_long(&retype).await? {
        Ok(_) => return Ok(()),
        Err(error) if sqlstate(&error) == Some(SqlState::FEATURE_NOT_SUPPORTED) || !is_permanent(&error) => {
            return Err(error.into());
        }
        Err(_) if rows == Rows::Kept => {
            let reason = format!("its column \"{}\" has a new type", column.name);
            return Err(TableError::Explained(
                FaultKind::Diverged,
                Problem::new(reason, ""),
            ));
        }
        Err(_) => {}
    }

    let kept = if place.definition.key.contains(&column.id) {
        Scope::None
    } else {
        Scope::Key
    };
    indexes::drop_indexes(db, place, kept).await?;

    if db
        .link()
        .attempt_long(&format!("{retype} USING {name}::text::{}", new.cast))
        .await?
        .is_err()
    {
        db.run(&format!("{alter} DROP NOT NULL; {retype} USING NULL"))
            .await?;
    }
    Ok(())
}

/// Sets `NOT NULL` where the source has it. Skips a column if it contains a null, or if the table is locked.
pub(super) async fn set_not_null(db: &Database, builds: &Builds, place: &Place) -> Result<(), DbError> {
    let table = db.table(place);
    let nullable = format!(
        "SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = {}::regclass AND NOT attnotnull AND attname = ANY({})",
        literal(&table),
        sql::text_array(required_columns(&place.definition))
    );

    for [name] in db.rows(&nullable).await? {
        let subject = (place.number, name.clone());
        if builds.recent_failure(&subject).is_some() {
            continue;
        }

        let start = Instant::now();
        // Scan for nulls first, because unlike a failing `ALTER TABLE`, the scan does not block readers.
        let nulls = format!("SELECT 1 FROM ONLY {table} WHERE num_nulls({name}) > 0 LIMIT 1");
        if db.value(&nulls).await?.is_some() {
            builds.record_failure(subject, start, "the column has a null");
        } else {
            db.link()
                .attempt_long(&format!("ALTER TABLE {table} ALTER {name} SET NOT NULL"))
                .await?
                .ok();
        }
    }
    Ok(())
}

/// Returns the columns that should be `NOT NULL`. Omits generated columns, because the sink cannot predict their nulls.
pub(super) fn required_columns(table: &Table) -> impl Iterator<Item = &str> {
    table
        .streamed_columns()
        .filter(|column| !column.is_nullable)
        .map(|column| column.name.as_str())
}

//! Reads the texts of index expressions and generated columns. The server locks a table to print them, so for a table
//! that is already locked, the texts from the previous reading are used.

use std::collections::HashMap;

use futures::try_join;
use towpath_connect::Result;
use towpath_postgres_wire::Connection;

use super::{field, grouped};
use crate::catalog::survey::oid_array;

/// An index or a generated column's expression.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Object {
    pub(super) table: u32,
    pub(super) oid: u32,
    /// The names of the columns that its texts contain.
    pub(super) names: Vec<String>,
}

/// The texts of each object. A generated column has one text. An index has its predicate, and then one text for each
/// part.
pub(super) type Expressions = HashMap<Object, Vec<String>>;

/// Reads the texts of the objects, and omits the objects whose texts are unavailable.
pub(super) async fn read(
    connection: &Connection,
    objects: Vec<Object>,
    previous: Option<&Expressions>,
) -> Result<Expressions> {
    if objects.is_empty() {
        return Ok(Expressions::new());
    }

    let tables = oid_array(objects.iter().map(|object| object.table));
    let sql = format!(
        "WITH free (oid) AS (SELECT unnest({tables}) EXCEPT SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' \
           AND database = (SELECT oid FROM pg_database WHERE datname = current_database())) \
         SELECT d.oid, 0, pg_get_expr(adbin, adrelid) FROM pg_attrdef d JOIN free ON free.oid = adrelid WHERE d.oid = ANY ({oids}) \
         UNION ALL SELECT indexrelid, k, CASE WHEN k = 0 AND indpred IS NOT NULL THEN pg_get_expr(indpred, indrelid) \
           WHEN indkey[k - 1] = 0 THEN pg_get_indexdef(indexrelid, k, false) ELSE '' END \
         FROM pg_index JOIN free ON free.oid = indrelid, generate_series(0, indnkeyatts) k \
         WHERE indexrelid = ANY ({oids}) ORDER BY 1, 2",
        oids = oid_array(objects.iter().map(|object| object.oid))
    );
    let texts = grouped(connection, &sql, |row| row.text(2).map(str::to_owned));

    // Find the tables with a column that was renamed after the transaction's snapshot, and discard their texts, because
    // the server prints the columns' latest names. This query must therefore be the later one.
    let sql = format!(
        "SELECT attrelid, attname FROM pg_attribute WHERE attrelid = ANY ({tables}) AND CASE WHEN attnum > 0 AND NOT attisdropped \
         THEN (pg_identify_object_as_address('pg_class'::regclass, attrelid, attnum)).object_names[3] \
         IS DISTINCT FROM attname::text END"
    );
    let renamed = grouped(connection, &sql, |row| field::<String>(row, 1));
    let (mut texts, renamed) = try_join!(texts, renamed)?;

    let entry = |object: Object| {
        let current = texts
            .remove(&object.oid)
            .filter(|_| !renamed.contains_key(&object.table));
        let current: Option<Vec<String>> = current.and_then(|texts| texts.into_iter().collect());
        let texts = current.or_else(|| previous?.get(&object).cloned())?;
        Some((object, texts))
    };
    Ok(objects.into_iter().filter_map(entry).collect())
}

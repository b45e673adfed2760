//! Publishes a reload while its table takes changes. A job finds the differing keys, and the first connection copies
//! their rows.

use towpath_copy::cells::{Cell, Cells};
use towpath_copy::sink::Place;
use towpath_sql_target::comparison::{Keys, decline, query_limit, require_few};
use towpath_sql_target::faults::Result;
use towpath_sql_target::names::joined;

use crate::catalog::Element;
use crate::changes::ALTERNATIVES;
use crate::link::Link;
use crate::publish::merge_statements;
use crate::registry::Registry;
use crate::state;
use crate::transaction::Transaction;
use crate::values::{Field, Sql, respell, same_key, same_values, selection};

/// Returns the keys of the differing rows. One statement reads both tables, so it sees them at the same commit, and it
/// locks no row.
pub(super) async fn find_differences(
    link: &mut Link,
    transaction: &Transaction,
    registry: &mut Registry,
    staging: &Place,
    visible: &Place,
) -> Result<Keys> {
    let old = registry.require_intact(link, transaction, visible).await?;
    let new = registry.require_intact(link, transaction, staging).await?;
    let table = &visible.definition;
    if essential(&old) != essential(&new) || table.columns.is_empty() {
        return Err(decline("its columns differ from the reload's"));
    }

    let from = link.names().table(staging);
    let to = link.names().table(visible);
    let fields = Field::all(table);
    let key = Field::with_ids(table, &table.key);
    let query = if key.is_empty() {
        keyless_query(&from, &to, &fields)
    } else {
        keyed_query(&from, &to, &fields, &key)
    };

    // A server's default of `READ UNCOMMITTED` would give the query no snapshot, and `SERIALIZABLE` would lock rows.
    link.run("COMMIT").await?;
    link.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        .await?;
    link.send(format!("{query} LIMIT {}", query_limit(table)).as_bytes())
        .await?;

    let forms: Vec<_> = key.iter().map(|field| field.form).collect();
    let mut keys = Keys::new();
    while let Some(mut row) = link.next_row().await? {
        respell(&mut row, &forms);
        let mut cells = Vec::new();
        for cell in &row {
            Cell::from(cell.as_deref()).write(&mut cells);
        }
        keys.push(cells);
    }

    link.run("COMMIT").await?;
    require_few(table, keys)
}

/// Gives the visible table the staging table's current rows for `keys`. An inspection drops the staging table later.
pub(super) async fn publish(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &Registry,
    staging: &Place,
    visible: &Place,
    keys: &Keys,
) -> Result<()> {
    transaction.note_write(visible.mark(), registry.has_rows(staging.mark()));

    let from = link.names().table(staging);
    let to = link.names().table(visible);
    for keys in keys.chunks(ALTERNATIVES) {
        for statement in copy_statements(&from, &to, visible, keys) {
            link.send(&statement.0).await?;
            while link.next_row().await?.is_some() {}
        }
    }
    Ok(state::forget(link, "seen", &[staging.mark()]).await?)
}

fn essential(elements: &[Element]) -> Vec<&Element> {
    elements.iter().filter(|element| element.is_essential()).collect()
}

fn keyed_query(from: &str, to: &str, fields: &[Field<'_>], key: &[Field<'_>]) -> String {
    let on = same_key(key);
    let old_key = qualified("t", key);
    // Test for null with `<=> NULL`, because `IS NULL` would also match a zero date.
    let is_new = joined(
        old_key.iter().map(|field| format!("{} <=> NULL", field.name)),
        " AND ",
    );
    format!(
        "SELECT {} FROM {to} t LEFT JOIN {from} s ON {on} WHERE NOT ({}) \
         UNION ALL SELECT {} FROM {from} s LEFT JOIN {to} t ON {on} WHERE {is_new}",
        selection(&old_key),
        same_values(fields),
        selection(&qualified("s", key))
    )
}

/// Returns a query that finds a row unless both tables have each row equally often.
fn keyless_query(from: &str, to: &str, fields: &[Field<'_>]) -> String {
    // Hash each value first, because `CONCAT` yields null beyond `max_allowed_packet`.
    let digests = fields.iter().map(|field| {
        let value = selection(std::slice::from_ref(field));
        format!("IFNULL(SHA2(CAST({value} AS BINARY), 256), '-')")
    });
    let digest = format!("UNHEX(SHA2(CONCAT({}), 256))", joined(digests, ", "));
    format!(
        "SELECT 1 FROM (SELECT {digest} AS digest, -1 AS weight FROM {to} UNION ALL SELECT {digest}, 1 FROM {from}) r \
         GROUP BY digest HAVING SUM(weight) <> 0"
    )
}

/// Returns the statements of a merge that is limited to `keys`.
fn copy_statements(from: &str, to: &str, visible: &Place, keys: &[Vec<u8>]) -> Vec<Sql> {
    let table = &visible.definition;
    let key = Field::with_ids(table, &table.key);
    let tuples: Vec<Vec<_>> = keys.iter().map(|key| Cells::new(key).collect()).collect();

    // The delete starts from the visible table `t`, and the update and the insert from the staging table `s`.
    let statements = merge_statements(from, to, table).into_iter().zip(["t", "s", "s"]);
    let limited = statements.map(|(statement, alias)| {
        let mut sql = Sql(statement.into());
        sql.push(" AND ").any_of(&qualified(alias, &key), &tuples);
        sql
    });
    limited.collect()
}

fn qualified<'a>(alias: &str, fields: &[Field<'a>]) -> Vec<Field<'a>> {
    let fields = fields.iter().map(|field| Field {
        name: format!("{alias}.{}", field.name),
        ..*field
    });
    fields.collect()
}

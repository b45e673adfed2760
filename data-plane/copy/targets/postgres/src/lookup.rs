//! Finds the rows that a cascade may reach, by one index lookup per value.

use std::pin::pin;

use futures::TryStreamExt;
use tokio_postgres::types::Type;
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::sink::{Found, Lookup};
use towpath_sql_target::faults::{ActionError, During, Result, Step, malformed};
use towpath_sql_target::names::joined;

use crate::cache::ColumnCache;
use crate::changes::value;
use crate::columns;
use crate::database::Database;
use crate::dialect::bucket_of;
use crate::pipeline::Text;
use crate::schema::OwnSchema;
use crate::sql::quoted;

pub(super) async fn find(
    db: &Database,
    cache: &mut ColumnCache,
    lookup: &Lookup,
    found: &mut Found,
) -> Result<(), ActionError> {
    cache.fill(db, vec![&lookup.place]).await?;
    read_matches(db, cache, lookup, found)
        .await
        .during(Step::Write, &lookup.place)
}

fn matches_query(own: &OwnSchema, cache: &ColumnCache, lookup: &Lookup) -> Result<String> {
    let table = &lookup.place.definition;
    let actual = cache.get(&lookup.place);
    let column = |id: &u32| {
        let column = table
            .column(*id)
            .and_then(|column| columns::find(actual, &column.name));
        column.ok_or_else(|| malformed("a foreign key on an unknown column"))
    };

    let mut parameters = Vec::new();
    let mut conditions = Vec::new();
    for (at, id) in lookup.reference.columns.iter().enumerate() {
        let column = column(id)?;
        let stored = bucket_of(table, &lookup.reference, at).unwrap_or_else(|| quoted(&column.name));
        parameters.push(format!("unnest(${}) AS c{at}", at + 1));
        conditions.push(format!("{stored} = {}", value(at, column)));
    }

    let selected = lookup.columns.iter().map(column).collect::<Result<Vec<_>>>()?;
    Ok(format!(
        "SELECT f.* FROM (SELECT {}) r, LATERAL (SELECT {} FROM ONLY {} k WHERE {} OFFSET 0) f",
        parameters.join(", "),
        joined(
            selected.iter().map(|column| quoted(&column.name) + "::text"),
            ", "
        ),
        own.table(&lookup.place),
        conditions.join(" AND ")
    ))
}

async fn read_matches(db: &Database, cache: &ColumnCache, lookup: &Lookup, found: &mut Found) -> Result<()> {
    let link = db.link();
    let sql = matches_query(db.own(), cache, lookup)?;
    let mut parameters = Vec::new();
    for at in 0..lookup.reference.columns.len() {
        let texts = lookup
            .buckets
            .iter()
            .map(|tuple| Cells::new(tuple).nth(at)?.value().map(Text));
        parameters.push((texts.collect::<Vec<_>>(), Type::TEXT_ARRAY));
    }

    let disabled = link.read("SET LOCAL enable_seqscan = off");
    let rows = link.send(link.client().query_typed_raw(&sql, parameters));
    let enabled = link.read("SET LOCAL enable_seqscan = on");
    disabled.await?;

    let mut rows = pin!(rows.await?);
    let mut cells = Vec::new();
    while let Some(row) = link.wait(rows.try_next()).await? {
        cells.clear();
        for at in 0..row.len() {
            let text: Option<&str> = row.try_get(at).map_err(|error| link.error(error))?;
            Cell::from(text.map(str::as_bytes)).write(&mut cells);
        }
        found.push(&cells);
    }
    enabled.await?;
    Ok(())
}

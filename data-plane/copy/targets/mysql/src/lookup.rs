//! Finds rows by non-key values, for foreign key cascades and for deletes from keyless tables.

use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Reference, Table};
use towpath_copy::sink::{BUCKET_CHARS, Found, Lookup, RowSet};
use towpath_sql_target::faults::{Result, check_count};
use towpath_sql_target::names::{joined, present};

use crate::changes::chunks;
use crate::link::{Link, number};
use crate::sql::{Form, ROW_ID};
use crate::values::{Field, Sql, respell, selection};

/// Longer values are omitted from the `WHERE` clause that narrows a search, to keep the statement small.
const MAX_SEARCHED_BYTES: usize = 4096;
const IDS_PER_STATEMENT: usize = 900;

/// Whether a foreign key's columns have the same collations as in the source.
pub(super) fn has_source_collations(table: &Table, reference: &Reference) -> bool {
    reference
        .columns
        .iter()
        .zip(&reference.foldings)
        .all(|(id, folding)| {
            folding.is_empty()
                || table
                    .column(*id)
                    .is_some_and(|column| present(&column.collation).name == *folding)
        })
}

fn references_query(table: &str, lookup: &Lookup, selected: &[Field<'_>]) -> Sql {
    let Lookup { place, reference, .. } = lookup;
    let mut fields = Field::with_ids(&place.definition, &reference.columns);
    let mut tuples = &lookup.values;
    if !has_source_collations(&place.definition, reference) {
        tuples = &lookup.buckets;
        for (_, field) in fields
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| reference.is_folded(*at))
        {
            let text = format!("CONVERT({} USING utf8mb4) COLLATE utf8mb4_bin", field.name);
            field.name =
                format!("IF({text} REGEXP '[^ -~]', '', LEFT(LOWER(RTRIM({text})), {BUCKET_CHARS}))");
            field.form = Form::Text;
        }
    }

    let mut sql = Sql(format!("SELECT {} FROM {table} WHERE ", selection(selected)).into());
    sql.any_of(
        &fields,
        &Vec::from_iter(tuples.iter().map(|tuple| Cells::new(tuple).collect())),
    );
    sql
}

/// Builds a query that returns each candidate's row ID and the position of the first identical row in `rows`. The `IN`
/// list for each column lets the server use any available index.
fn matches_query(table: &str, fields: &[Field<'_>], rows: &[(Vec<Cell<'_>>, u64)]) -> Sql {
    let mut sql = Sql(format!("SELECT {ROW_ID}, CASE").into());
    for (at, (row, _)) in rows.iter().enumerate() {
        sql.push(" WHEN ")
            .identical(fields, row)
            .push(&format!(" THEN {at}"));
    }
    sql.push(&format!(" END FROM {table} WHERE TRUE"));

    for (at, field) in fields.iter().enumerate() {
        let cells = || rows.iter().map(|(row, _)| row[at]);
        let is_long = cells()
            .filter_map(Cell::value)
            .any(|value| value.len() > MAX_SEARCHED_BYTES);
        if is_long || matches!(field.form, Form::Json | Form::Opaque | Form::Enum) {
            continue;
        }

        // Nulls are tested separately, because an `IN` list with a null fails to match times with fractional seconds.
        let values: Vec<_> = cells()
            .filter(|cell| *cell != Cell::Null)
            .map(|cell| vec![cell])
            .collect();
        sql.push(" AND (FALSE");
        if !values.is_empty() {
            sql.push(" OR ").any_of(std::slice::from_ref(field), &values);
        }
        if cells().any(|cell| cell == Cell::Null) {
            sql.push(" OR ").push(&field.name).push(" IS NULL");
        }
        sql.push(")");
    }
    sql
}

pub(super) async fn find(link: &mut Link, lookup: &Lookup, found: &mut Found) -> Result<()> {
    let selected = Field::with_ids(&lookup.place.definition, &lookup.columns);
    let forms: Vec<_> = selected.iter().map(|field| field.form).collect();
    let sql = references_query(&link.names().table(&lookup.place), lookup, &selected);
    link.send(&sql.0).await?;
    while let Some(mut row) = link.next_row().await? {
        respell(&mut row, &forms);
        found.push(&cells::encode(row.iter().map(|cell| cell.as_deref().into())));
    }
    Ok(())
}

pub(super) async fn delete_matches(link: &mut Link, set: &RowSet) -> Result<()> {
    let table = link.names().table(&set.place);
    let fields = Field::all(&set.place.definition);
    let mut rest = &set.deletes[..];
    while !rest.is_empty() {
        let chunk = chunks(rest.iter().map(|deletion| &*deletion.key))
            .next()
            .unwrap_or_default();
        let mut rows: Vec<_> = chunk
            .into_iter()
            .zip(rest.iter().map(|deletion| deletion.count))
            .collect();
        rest = &rest[rows.len()..];

        // If two entries of `rows` are equal to the server, a query matches only the first. Repeat until all match.
        while let Some(&(_, wanted)) = rows.first() {
            link.send(&matches_query(&table, &fields, &rows).0).await?;
            let mut ids = Vec::<u64>::new();
            while let Some(row) = link.next_row().await? {
                if let Some((_, count @ 1..)) = number(&row[1]).and_then(|at: usize| rows.get_mut(at)) {
                    *count -= 1;
                    ids.extend(number::<u64>(&row[0]));
                }
            }

            check_count(wanted, wanted - rows[0].1)?;
            rows.retain(|(_, count)| *count > 0);
            for ids in ids.chunks(IDS_PER_STATEMENT) {
                let list = joined(ids.iter().map(u64::to_string), ",");
                let sql = format!("DELETE FROM {table} WHERE {ROW_ID} IN ({list})");
                check_count(ids.len() as u64, link.run(&sql).await?)?;
            }
        }
    }
    Ok(())
}

//! Samples the digits of `numeric` columns without a scale, so that a target's checks can advise a type for them.

use std::collections::BTreeMap;

use towpath_connect::Result;
use towpath_copy::messages::{Column, SampledDigits, Table, Type, TypeKind};
use towpath_postgres_wire::Connection;

use crate::catalog::survey::oid_array;
use crate::ordered::Definitions;

/// Returns the tables with their [`SampledDigits`]. The values are from the planner's statistics, so no table is read
/// or locked.
pub(super) async fn sampled_tables(connection: &Connection, definitions: &Definitions) -> Result<Vec<Table>> {
    let tables = definitions.tables.iter();
    let mut tables: BTreeMap<_, _> = tables.map(|(oid, one)| (*oid, one.table.clone())).collect();
    let wanted = tables
        .iter()
        .filter(|(_, table)| table.columns.iter().any(is_unconstrained));
    let oids: Vec<_> = wanted.map(|(oid, _)| *oid).collect();
    if oids.is_empty() {
        return Ok(tables.into_values().collect());
    }

    let sql = format!(
        "SELECT c.oid, s.attname, max(length(split_part(ltrim(v, '-'), '.', 1))), \
             max(length(rtrim(split_part(v, '.', 2), '0'))) \
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         JOIN pg_attribute a ON a.attrelid = c.oid AND a.atttypid = 'numeric'::regtype AND a.atttypmod = -1 \
         JOIN pg_stats s ON (s.schemaname, s.tablename, s.attname) = (n.nspname, c.relname, a.attname), \
         unnest(s.most_common_vals::text::text[] || s.histogram_bounds::text::text[]) v \
         WHERE c.oid = ANY ({}) AND v ~ '^-?[0-9]' GROUP BY 1, 2",
        oid_array(oids.into_iter())
    );
    for row in &connection.pipelined(&sql).await? {
        let number = |index| row.text(index)?.parse::<u32>().ok();
        let table = number(0).and_then(|oid| tables.get_mut(&oid));
        let mut columns = table.into_iter().flat_map(|table| &mut table.columns);
        if let Some(column) = columns.find(|column| Some(column.name.as_str()) == row.text(1)) {
            let digits = number(2).zip(number(3));
            column.sampled_digits = digits.map(|(whole, scale)| SampledDigits { whole, scale });
        }
    }
    Ok(tables.into_values().collect())
}

fn is_unconstrained(column: &Column) -> bool {
    let lacks_scale = |own: &Type| own.kind() == TypeKind::Decimal && own.modifiers.is_empty();
    column.r#type.as_ref().is_some_and(lacks_scale)
}

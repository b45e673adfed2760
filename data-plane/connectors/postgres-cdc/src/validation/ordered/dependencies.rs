//! Lists what a PostgreSQL target needs: extensions and collations.

use std::collections::BTreeSet;

use towpath_connect::Result;
use towpath_copy::messages::user_type::Kind;
use towpath_copy::messages::{Column, Table, UserType};
use towpath_postgres_wire::Connection;

use crate::catalog::survey::oid_array;
use crate::ordered::Definitions;

pub(super) async fn read_index_extensions(
    connection: &Connection,
    definitions: &Definitions,
) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT DISTINCT x.extname FROM pg_index i \
         JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = i.indexrelid AND d.deptype = 'n' \
         JOIN pg_depend e ON (e.classid, e.objid) = (d.refclassid, d.refobjid) AND e.deptype = 'e' \
         JOIN pg_extension x ON x.oid = e.refobjid WHERE i.indisvalid AND i.indrelid = ANY ({}) ORDER BY 1",
        oid_array(definitions.tables.keys().copied())
    );
    let rows = connection.pipelined(&sql).await?;
    Ok(rows
        .iter()
        .filter_map(|row| row.text(0))
        .map(str::to_owned)
        .collect())
}

pub(super) fn type_extensions(definitions: &Definitions) -> Vec<String> {
    let tables = definitions.tables.values().map(|definition| &definition.table);
    let mut extensions: BTreeSet<_> = tables
        .flat_map(columns_and_fields)
        .filter_map(|column| Some(column.r#type.as_ref()?.extension.as_str()))
        .collect();
    extensions.remove("");
    extensions.into_iter().map(str::to_owned).collect()
}

/// Returns the collations that columns and indexes name, each as `schema.name`.
pub(super) fn collations(definitions: &Definitions) -> Vec<String> {
    let mut collations = BTreeSet::new();
    for table in definitions.tables.values().map(|definition| &definition.table) {
        let parts = table.indexes.iter().flat_map(|index| &index.parts);
        let names = columns_and_fields(table)
            .map(|column| &column.collation)
            .chain(parts.map(|part| &part.collation));
        collations.extend(
            names
                .flatten()
                .map(|name| format!("{}.{}", name.schema, name.name)),
        );
    }
    collations.into_iter().collect()
}

/// Returns a table's columns, and the fields of the user-defined types that it uses.
fn columns_and_fields(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().chain(table.types.iter().flat_map(fields))
}

fn fields(user_type: &UserType) -> &[Column] {
    match &user_type.kind {
        Some(Kind::Domain(base) | Kind::Range(base)) => std::slice::from_ref(base),
        Some(Kind::Composite(composite)) => &composite.fields,
        Some(Kind::Enumeration(_)) | None => &[],
    }
}

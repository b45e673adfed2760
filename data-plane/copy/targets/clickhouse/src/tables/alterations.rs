//! Changes the columns of a storage table in place. A column rename or drop changes only the view, at the commit.

use towpath_copy::messages::Column;
use towpath_copy::sink::{Alteration, TableFault};

use crate::errors::{ForTable, Result, diverged};
use crate::names::unused_name;
use crate::storage::{Field, Storage};
use crate::types::column_type;
use crate::values::Scalar;
use crate::writer::Writer;

pub(crate) async fn alter(writer: &mut Writer, alterations: &[Alteration]) -> Result<()> {
    // Plan all tables before marking any, because a fault after a table is marked forces that table to reload.
    let mut plans = Vec::new();
    for alteration in alterations {
        plans.push(plan(
            &*writer.state.require_storage(&alteration.place)?,
            alteration,
        )?);
    }
    for (Alteration { place, .. }, (storage, clauses)) in alterations.iter().zip(plans) {
        if !clauses.is_empty() {
            writer.mark([place]).await?;
            let statement = format!(
                "ALTER TABLE {} {}",
                writer.client.table(&storage.table),
                clauses.join(", ")
            );
            writer.client.execute(statement).await.for_table(place)?;
        }
        writer.state.set_storage(place.mark(), Some(storage));
    }
    Ok(())
}

/// Returns the new description, and the clauses of the `ALTER TABLE`.
fn plan(
    old: &Storage,
    Alteration { place, definition }: &Alteration,
) -> Result<(Storage, Vec<String>), TableFault> {
    let mut new = old.clone();
    new.fields.clear();
    let dropped = old
        .fields
        .iter()
        .filter(|field| definition.column(field.id).is_none());
    new.dropped.extend(dropped.map(|field| field.name.clone()));

    let mut clauses = Vec::new();
    for column in &definition.columns {
        let impossible = || {
            diverged(
                place,
                &format!("its column \"{}\" cannot be changed in place", column.name),
            )
        };

        if let Some(before) = old.field(column.id) {
            let field = changed_field(before, column).ok_or_else(impossible)?;
            if field.data_type != before.data_type {
                // ClickHouse cannot retype a column that the sorting key or an index uses.
                let mut references = place.definition.references.iter().chain(&definition.references);
                if old.key.is_empty()
                    || old.position().contains(&column.id)
                    || references.any(|reference| reference.columns.contains(&column.id))
                {
                    return Err(impossible());
                }
                clauses.push(format!("MODIFY COLUMN {}", field.declaration()));
            }
            new.fields.push(field);
            continue;
        }

        let fields = old.fields.iter().chain(&new.fields);
        let taken = fields.map(|field| &field.name).chain(&old.dropped);
        let field = Field::new(
            column,
            unused_name(&column.name, |name| taken.clone().any(|other| other == name)),
        );
        let default = match &column.fill {
            Some(fill) => format!(
                " DEFAULT {}",
                field.data_type.scalar.to_sql(fill).ok_or_else(impossible)?
            ),
            None => String::new(),
        };
        clauses.push(format!("ADD COLUMN {}{default}", field.declaration()));
        new.fields.push(field);
    }

    let mut obsolete = old.indexes(&place.definition);
    for (name, index) in new.indexes(definition) {
        if obsolete.remove(&name).is_none() {
            clauses.push(format!("ADD INDEX IF NOT EXISTS {name} {index}"));
        }
    }
    clauses.extend(obsolete.keys().map(|name| format!("DROP INDEX IF EXISTS {name}")));
    Ok((new, clauses))
}

/// Returns the field for the altered column, or `None` if the new type may not hold all stored values.
fn changed_field(before: &Field, column: &Column) -> Option<Field> {
    let old = before.data_type.scalar;
    let new = column_type(column).scalar;
    let is_wider = matches!(
        (old, new),
        (Scalar::UInt8, Scalar::Int16 | Scalar::UInt16)
            | (Scalar::UInt8 | Scalar::UInt16, Scalar::UInt32)
            | (Scalar::UInt8 | Scalar::UInt16 | Scalar::Int16, Scalar::Int32)
            | (
                Scalar::UInt8 | Scalar::UInt16 | Scalar::UInt32 | Scalar::Int16 | Scalar::Int32,
                Scalar::Int64
            )
    );
    let mut field = Field::new(column, before.name.clone());
    field.digits = before.digits;
    // Keep a nullable column nullable, because older row versions and tombstones still have NULLs.
    field.data_type.is_nullable |= before.data_type.is_nullable;
    (old == new || is_wider).then_some(field)
}

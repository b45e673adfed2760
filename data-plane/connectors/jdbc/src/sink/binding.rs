//! Binds the fields of a layout to the columns of an existing table, and chooses how each value is converted.

use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;

use super::capacity::Check;
use super::cell::Kind;
use super::layout::Field;
use super::reading::{FieldType, Reading};
use super::rounding;
use super::settings::SinkSettings;
use super::source_types::limits::Limit;
use super::source_types::{self, values};
use super::store::{Coupling, Fallback, TableColumn, TableFacts, Target, TargetColumn};
use super::tables::Wanted;

pub(crate) fn bind(settings: &SinkSettings, wanted: Wanted<'_>, number: usize, facts: &TableFacts) -> Target {
    let Wanted { table, layout, .. } = wanted;
    let found = layout.fields.iter().enumerate();
    let found = found.filter_map(|(index, field)| Some((index, layout.column(facts, &field.name)?)));
    let columns: Vec<(TargetColumn, bool)> = found
        .map(|(index, column)| {
            let field = &layout.fields[index];
            let mut target = TargetColumn {
                name: column.name.clone(),
                sql_type: column.sql_type.clone(),
                declared: column.declared.clone(),
                is_nullable: column.is_nullable,
                field_type: type_for(field, column),
                origin: field.origin,
                check: None,
                limit: None,
            };

            if layout.is_event {
                write_booleans_as_numbers(&mut target);
            }
            add_check(settings.database(), facts, &mut target, layout.is_key(index));
            if let Some(check) = &mut target.check {
                check.may_round = rounding::is_allowed(settings, check, layout.is_key(index));
            }
            if let Some(copied) = field.copied.as_ref().filter(|_| !facts.is_view()) {
                target.limit = Limit::new(column, copied, &target.field_type.kind).map(Box::new);
                // Drop the check if the table evolves, because the column has then already been altered to the source's
                // type.
                target.check.take_if(|_| settings.events.evolves);
            }

            let is_exact = is_exact(&target.field_type.kind, column);
            (target, is_exact)
        })
        .collect();

    let is_written = |column: &TableColumn| columns.iter().any(|(written, _)| written.name == column.name);
    let unwritten: Vec<&TableColumn> = facts
        .columns
        .iter()
        .filter(|column| !is_written(column))
        .collect();
    let coupling = if unwritten
        .iter()
        .any(|column| matches!(column.fallback, Fallback::Sequence | Fallback::Identity))
    {
        facts.coupling.max(Coupling::Ordered)
    } else {
        facts.coupling
    };
    let is_exact_key = |key: &usize| columns.get(*key).is_some_and(|(_, is_exact)| *is_exact);
    let unfilled = unwritten
        .iter()
        .filter(|column| !column.is_nullable && column.fallback == Fallback::Null);

    let target = Target {
        table: table.clone(),
        number,
        can_reorder: facts.coupling < Coupling::PerRecord
            && facts.has_single_key
            && layout.keys.iter().all(is_exact_key),
        coupling,
        unfilled: unfilled.map(|column| column.name.clone()).collect(),
        columns: columns.into_iter().map(|(column, _)| column).collect(),
        keys: layout.keys.clone(),
    };

    let is_generated = |index: &usize| {
        facts
            .column(&target.columns[*index].name)
            .is_some_and(|column| column.fallback == Fallback::Generated)
    };
    target.without(&target.others().filter(is_generated).collect::<Vec<_>>())
}

/// Fails if a plain number is bound to a column of times, because the database would read its digits as a time:
/// 120000 milliseconds would become noon.
pub(crate) fn check_types(database: Database, target: &Target) -> Result<(), DbError> {
    let is_number = |kind: &Kind| {
        matches!(
            kind,
            Kind::Int8
                | Kind::Int16
                | Kind::Int32
                | Kind::Int64
                | Kind::Float32
                | Kind::Float64
                | Kind::Decimal(_)
        )
    };
    let is_misread = |column: &&TargetColumn| {
        let has_numbers = match &column.field_type.kind {
            Kind::Array(element) => is_number(element),
            other => is_number(other),
        };
        has_numbers
            && ["time", "date", "interval"]
                .iter()
                .any(|name| column.sql_type.starts_with(name))
    };

    // SQLite stores times as numbers.
    match target
        .columns
        .iter()
        .find(is_misread)
        .filter(|_| database != Database::Sqlite)
    {
        Some(column) => Err(DbError::Setting(format!(
            "column \"{}\" of table \"{}\" is a {}, but its field is a number without a unit; convert the field with the \
             `TimestampConverter` transform, or give the column a numeric type",
            column.name, target.table, column.sql_type
        ))),
        None => Ok(()),
    }
}

/// MySQL's `BOOLEAN` arrives as a number in snapshots, but as a boolean once the column has been declared again.
fn write_booleans_as_numbers(column: &mut TargetColumn) {
    const NUMBERS: [&str; 10] = [
        "tinyint",
        "smallint",
        "mediumint",
        "int",
        "integer",
        "bigint",
        "numeric",
        "decimal",
        "real",
        "double precision",
    ];

    if column.field_type.kind == Kind::Boolean && NUMBERS.contains(&column.sql_type.as_str()) {
        column.field_type = FieldType::boolean_number();
    }
}

/// Sets the check that finds the values that the column would change.
fn add_check(database: Database, facts: &TableFacts, column: &mut TargetColumn, is_key: bool) {
    column.check = Check::new(database, &column.declared, &column.field_type.kind);

    // Do not widen a MySQL text or binary key column. MySQL limits the length of a key, so the sink's type for it may
    // be shorter than the column's current type.
    let has_key_length = database == Database::MySql
        && is_key
        && ["char", "text", "binary", "blob"]
            .iter()
            .any(|end| column.sql_type.ends_with(end));
    if let Some(check) = column
        .check
        .as_mut()
        .filter(|_| has_key_length || facts.is_view())
    {
        check.wider = None;
    }
}

/// Chooses a field's type for a column. For example, a Debezium time is written as a time only if the column has a time
/// type.
fn type_for(field: &Field, column: &TableColumn) -> FieldType {
    if let Some(copied) = field
        .copied
        .as_ref()
        .and_then(|copied| values::field_type(field, copied, column))
    {
        return copied;
    }

    let sql_type = column.sql_type.to_ascii_lowercase();
    let holds_times = ["timestamp", "date", "time"]
        .iter()
        .any(|name| sql_type.starts_with(name));
    // Parse UTC text for a timestamp column, because the database would read the text in the session's time zone.
    let holds_instants = sql_type.starts_with("timestamp") || sql_type == "datetime";
    if holds_instants && field.copied.is_none() && source_types::is_utc_text(field) {
        return FieldType::utc_text();
    }

    // MariaDB's JSON is a LONGTEXT.
    let holds_json = sql_type.starts_with("json") || sql_type == "longtext";
    // An extension's type may be qualified with its schema.
    match (
        &field.field_type.kind,
        field.field_type.reading,
        sql_type.rsplit('.').next(),
    ) {
        (Kind::Json, _, Some("hstore")) => return FieldType::hstore(),
        (_, Reading::Json, Some("sparsevec")) => return FieldType::sparse_vector(),
        // pgvector's notation is that of a JSON array.
        (Kind::Array(_), _, Some("json" | "jsonb" | "vector" | "halfvec")) => return FieldType::json(),
        _ => {}
    }

    if field
        .semantic
        .as_ref()
        .is_some_and(|semantic| semantic.reading == Reading::Bits)
        && let Some(width) = bit_width(column)
    {
        return FieldType::bit_string(width);
    }

    let counts = |semantic: &&FieldType| match semantic.reading {
        Reading::ScaledDecimal => !holds_json,
        Reading::Duration => sql_type == "interval",
        Reading::Bits => sql_type == "bit",
        Reading::Days | Reading::TimeOfDay(_) | Reading::WallEpoch(_) | Reading::Zoned => holds_times,
        _ => false,
    };
    field
        .semantic
        .as_ref()
        .filter(counts)
        .unwrap_or(&field.field_type)
        .clone()
}

/// The width of a PostgreSQL `bit(n)` column.
fn bit_width(column: &TableColumn) -> Option<usize> {
    // Require the quoted type name to exclude MySQL, whose `bit(n)` has the same declaration but an unquoted name.
    let width = column
        .declared
        .strip_prefix("bit(")
        .filter(|_| column.sql_type == "\"bit\"")?;
    width.strip_suffix(')')?.parse().ok()
}

/// Whether PostgreSQL considers two values of this column equal exactly when their cells are equal. Nullable columns do
/// not qualify, because nulls are never equal.
fn is_exact(kind: &Kind, column: &TableColumn) -> bool {
    let types: &[&str] = match kind {
        Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64 => &["smallint", "integer", "bigint"],
        Kind::Text if column.compares_bytes => &["text", "character varying"],
        Kind::Uuid | Kind::Boolean | Kind::Date => &["uuid", "boolean", "date"],
        _ => &[],
    };
    !column.is_nullable && types.contains(&column.sql_type.as_str())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use towpath_connect::{Map, NullDefaults, Schema, SchemaBuilder, Struct, Type, Value};
    use towpath_java_time::moment::Calendar;
    use towpath_java_time::zone::UTC;

    use super::*;
    use crate::sink::cell::Cell;
    use crate::sink::layout::Origin;
    use crate::sink::reading::Clocks;

    #[test]
    fn vectors_are_written_in_the_notation_of_their_pgvector_column() {
        let dense = SchemaBuilder::array(Schema::required(Type::Float64))
            .build()
            .unwrap();
        let elements = SchemaBuilder::map(Schema::required(Type::Int16), Schema::required(Type::Float64));
        let sparse = SchemaBuilder::new_struct()
            .field("dimensions", Schema::required(Type::Int16))
            .field("vector", elements.build().unwrap());
        let sparse = sparse.build().unwrap();
        let elements = Map::from_entries(vec![(Value::Int16(3), Value::Float64(0.5))]);
        let parts = Struct::of(Arc::clone(&sparse), vec![Value::Int16(5), Value::Map(elements)]).unwrap();
        let numbers = Value::Array([1.0, -2.5].map(Value::Float64).to_vec());

        let clocks = Clocks {
            zone: UTC,
            shifts_dates: false,
            calendar: Calendar::Legacy,
        };
        for (sql_type, schema, value, expected) in [
            ("extensions.vector", dense, numbers, "[1,-2.5]"),
            ("sparsevec", sparse, Value::Struct(parts), "{3:0.5}/5"),
        ] {
            let column = TableColumn {
                name: "v".to_owned(),
                sql_type: sql_type.to_owned(),
                declared: format!("{sql_type}(5)"),
                compares_bytes: false,
                is_nullable: true,
                fallback: Fallback::Null,
            };
            let field_type = type_for(&Field::new("v", Origin::Value, &schema), &column);
            assert_eq!(
                field_type.cell(&value, &clocks, NullDefaults::Required),
                Ok(Cell::Text(expected.into()))
            );
        }
    }
}

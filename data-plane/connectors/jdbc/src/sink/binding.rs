//! Binds the fields of a layout to the columns of an existing table, and chooses how each value is converted.

use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;

use super::capacity::Check;
use super::cell::Kind;
use super::layout::{Field, Layout};
use super::reading::{FieldType, Reading};
use super::settings::SinkSettings;
use super::source_types::limits::Limit;
use super::source_types::{self, values};
use super::store::{Coupling, Fallback, TableColumn, TableFacts, Target, TargetColumn};
use super::tables::Wanted;
use super::{conversion, rounding};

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
                field_type: type_for(settings.database(), field, column),
                origin: field.origin,
                check: None,
                limit: None,
            };

            write_booleans_as_numbers(&mut target);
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

            let evolves = layout.has_source_rows && settings.events.evolves;
            if !(evolves && (field.copied.is_some() || can_widen(&target))) {
                decode_hex_text(settings.database(), &mut target);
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

    let counters = unwritten.iter().filter(|column| {
        column.fallback == Fallback::Sequence && matches!(column.sql_type.as_str(), "smallint" | "integer")
    });

    let target = Target {
        table: table.clone(),
        number,
        can_reorder: facts.coupling < Coupling::PerRecord
            && facts.has_single_key
            && layout.keys.iter().all(is_exact_key),
        coupling,
        unfilled: unfilled.map(|column| column.name.clone()).collect(),
        counters: counters.map(|column| column.name.clone()).collect(),
        has_source_rows: layout.has_source_rows,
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

/// Fails if the database would misread the values of a field, unless the sink is going to alter their column.
pub(crate) fn check_types(settings: &SinkSettings, layout: &Layout, target: &Target) -> Result<(), DbError> {
    let evolves = target.has_source_rows && settings.events.evolves;
    if evolves && layout.fields.iter().any(|field| field.copied.is_some()) {
        return Ok(());
    }

    let is_misread = |column: &&TargetColumn| {
        let will_widen = evolves && can_widen(column);
        !will_widen && !conversion::may_parse(settings.database(), &column.field_type.kind, &column.declared)
    };
    match target.columns.iter().find(is_misread) {
        Some(column) => Err(DbError::Setting(format!(
            "column \"{}\" of table \"{}\" has the type {}, but {}",
            column.name,
            target.table,
            column.declared,
            conversion::advice(&column.field_type.kind, &column.declared)
        ))),
        None => Ok(()),
    }
}

fn can_widen(column: &TargetColumn) -> bool {
    column.check.as_ref().is_some_and(|check| check.wider.is_some())
}

/// Lets a string field write to a `bytea`. Only a value shows whether it is in the hex format, so each one is checked.
fn decode_hex_text(database: Database, column: &mut TargetColumn) {
    let expected = match column.field_type.kind {
        Kind::Array(_) => "bytea[]",
        _ => "bytea",
    };

    if database == Database::Postgres
        && column.declared == expected
        && let Some(decoded) = column.field_type.with_text_reading(Kind::Bytes, Reading::HexText)
    {
        column.field_type = decoded;
        column.check = None;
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

fn type_for(database: Database, field: &Field, column: &TableColumn) -> FieldType {
    if let Some(copied) = field
        .copied
        .as_ref()
        .and_then(|copied| values::field_type(field, copied, column))
    {
        return copied;
    }

    let sql_type = column.sql_type.to_ascii_lowercase();
    // Parse UTC text for a timestamp column, because the database would read the text in the session's time zone.
    let holds_instants = sql_type.starts_with("timestamp") || sql_type == "datetime";
    if holds_instants && field.copied.is_none() && source_types::is_utc_text(field) {
        return FieldType::utc_text();
    }

    // SQLite's catalog has only one spelling of a type.
    let declared = if database == Database::Sqlite {
        &sql_type
    } else {
        &column.declared
    };
    let field_type =
        conversion::for_column(database, &field.schema, declared).unwrap_or_else(|| field.field_type.clone());

    let reading = match database {
        // PostgreSQL would ignore the offset in a string.
        Database::Postgres if declared.starts_with("timestamp") && declared.contains("without time zone") => {
            Reading::LocalText
        }
        // MariaDB rejects any offset, and MySQL rejects `Z`.
        Database::MySql if holds_instants => Reading::ZonedText,
        _ => return field_type,
    };
    field_type
        .with_text_reading(Kind::Text, reading)
        .unwrap_or(field_type)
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

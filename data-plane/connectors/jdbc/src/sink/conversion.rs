//! Chooses how a field is written to a column, and lists the pairs that the database may parse. Both depend only on the
//! field's schema and the column's type, not on the connector's class or the record's form.

use towpath_connect::{Schema, Type};
use towpath_connector_kit::times::Temporal;
use towpath_sql_client::database::Database;

use super::cell::Kind;
use super::reading::{FieldType, Reading};
use super::source_types::values::Form;

/// The column types that accept the same kinds of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Text,
    Json,
    Number,
    Boolean,
    Bits,
    Bytes,
    /// With or without a time.
    Date,
    Time,
    Interval,
    /// MySQL's `ENUM` and `SET`.
    Labels,
    Other,
}

impl Family {
    /// `name` is a result of [`base_name`].
    fn from_name(name: &str) -> Self {
        match name {
            "text" | "tinytext" | "mediumtext" | "longtext" | "character" | "char" | "varchar" | "name"
            | "citext" | "bpchar" => Self::Text,
            "json" | "jsonb" => Self::Json,
            "tinyint" | "smallint" | "mediumint" | "int" | "integer" | "bigint" | "numeric" | "decimal"
            | "real" | "float" | "double" | "money" | "oid" => Self::Number,
            "boolean" => Self::Boolean,
            "bit" => Self::Bits,
            "bytea" | "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Self::Bytes,
            "date" | "datetime" | "timestamp" | "timestamptz" => Self::Date,
            "time" | "timetz" => Self::Time,
            "interval" => Self::Interval,
            "enum" | "set" => Self::Labels,
            _ => Self::Other,
        }
    }
}

/// Returns the first word of a type, without its schema and length.
fn base_name(declared: &str) -> &str {
    let name = declared.split('(').next().unwrap_or_default();
    let name = name.rsplit('.').next().unwrap_or_default();
    name.split(' ').next().unwrap_or_default().trim_matches('"')
}

/// Returns the conversion that a column of the type `declared` needs, or `None` if the field's own type suits it. For
/// example, a Debezium time is written as a time only if the column has a time type.
pub(crate) fn for_column(database: Database, schema: &Schema, declared: &str) -> Option<FieldType> {
    if let Some(element) = declared.strip_suffix("[]") {
        return for_array(database, schema, element);
    }

    let name = base_name(declared);
    for_structure(database, schema, name).or_else(|| for_logical_type(database, schema, declared))
}

fn for_array(database: Database, schema: &Schema, declared: &str) -> Option<FieldType> {
    let schema = schema.value_schema().filter(|_| schema.kind() == Type::Array)?;
    if schema.kind() == Type::Array {
        return None;
    }

    let element = for_column(database, schema, declared).unwrap_or_else(|| FieldType::from_schema(schema));
    Some(FieldType {
        kind: Kind::Array(Box::new(element.kind)),
        reading: element.reading,
    })
}

/// The conversions of maps, vectors and geometries, which other columns get as JSON.
fn for_structure(database: Database, schema: &Schema, name: &str) -> Option<FieldType> {
    let own = FieldType::from_debezium(schema).unwrap_or_else(|| FieldType::from_schema(schema));
    let is_array = schema.kind() == Type::Array;
    let has_field = |field| {
        let is_geometry = schema
            .name()
            .is_some_and(|name| name.starts_with("io.debezium.data.geometry."));
        is_geometry && schema.field(field).is_some()
    };

    Some(match (database, name) {
        (Database::Postgres, "hstore") if own.kind == Kind::Json => FieldType::hstore(),
        (Database::Postgres, "sparsevec") if own.reading == Reading::Json => FieldType::sparse_vector(),
        // pgvector's notation is that of a JSON array.
        (Database::Postgres, "json" | "jsonb" | "vector" | "halfvec") if is_array => FieldType::json(),
        (Database::Postgres, "point") if has_field("x") => in_form(Kind::Text, Form::Point),
        (Database::Postgres, "geometry") if has_field("wkb") => in_form(Kind::Text, Form::PostGis),
        (Database::Postgres, "geography") if has_field("wkb") => in_form(Kind::Text, Form::Geography),
        (Database::MySql, "vector") if is_array => in_form(Kind::Bytes, Form::Vector),
        (
            Database::MySql,
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection",
        ) if has_field("wkb") => in_form(Kind::Bytes, Form::Spatial),
        _ => return None,
    })
}

fn for_logical_type(database: Database, schema: &Schema, declared: &str) -> Option<FieldType> {
    let semantic = FieldType::from_debezium(schema)?;
    let name = base_name(declared);
    let family = Family::from_name(name);

    let suits = match (semantic.reading, family) {
        // SQLite has no types of its own for these, so its columns keep the values of the record.
        (reading, _)
            if database == Database::Sqlite && (reading.is_iso_text() || reading == Reading::Bits) =>
        {
            false
        }
        (Reading::Bits, Family::Bits) if database == Database::Postgres => {
            return Some(FieldType::bit_string(bit_width(schema, declared)));
        }
        (Reading::Bits, Family::Bits | Family::Number) => {
            return Some(in_form(Kind::Decimal(Some(0)), Form::BitNumber));
        }
        (Reading::Temporal(_), Family::Date | Family::Time)
        | (
            Reading::Temporal(Temporal::TimeOfDay(_) | Temporal::IsoTime) | Reading::Duration,
            Family::Interval,
        ) => true,
        // MariaDB's JSON is a LONGTEXT.
        (Reading::ScaledDecimal, _) => family != Family::Json && name != "longtext",
        _ => semantic.kind == Kind::Uuid && name == "uuid",
    };
    suits.then_some(semantic)
}

/// The number of digits to write: that of a `bit(n)` column, or else that of the source's column, if it has a limit.
fn bit_width(schema: &Schema, declared: &str) -> usize {
    let fixed = declared
        .strip_prefix("bit(")
        .and_then(|rest| rest.strip_suffix(')'));
    let width = fixed.or_else(|| schema.parameter("length"));
    let width = width.and_then(|width| width.parse::<i32>().ok());
    width
        .filter(|width| *width != i32::MAX)
        .and_then(|width| usize::try_from(width).ok())
        .unwrap_or_default()
}

fn in_form(kind: Kind, form: Form) -> FieldType {
    FieldType {
        kind,
        reading: Reading::Copied(form),
    }
}

/// Whether a column may parse the values of a field. The database would misread the values of other pairs, if it accepts
/// them: 120000 milliseconds would become noon.
pub(crate) fn may_parse(database: Database, kind: &Kind, declared: &str) -> bool {
    let is_text = matches!(kind, Kind::Text | Kind::Json | Kind::Uuid);
    match (declared.strip_suffix("[]"), kind) {
        (Some(element), Kind::Array(kind)) => return may_parse(database, kind, element),
        (Some(_), _) => return is_text,
        (None, _) => {}
    }

    let is_number = matches!(
        kind,
        Kind::Int8
            | Kind::Int16
            | Kind::Int32
            | Kind::Int64
            | Kind::Float32
            | Kind::Float64
            | Kind::Decimal(_)
    );
    let is_scalar = is_number || *kind == Kind::Boolean;
    let is_timestamp = matches!(kind, Kind::Timestamp { .. } | Kind::Instant);
    // MySQL's other types take numbers and bytes by their values, not by their digits.
    let is_mysql = database == Database::MySql;

    match Family::from_name(base_name(declared)) {
        // SQLite parses nothing.
        _ if database == Database::Sqlite => true,
        Family::Text => true,
        // Strings for a `bytea` are already decoded to bytes. MySQL's binary types are also used for text.
        Family::Bytes => *kind == Kind::Bytes || is_mysql,
        _ if is_text => true,
        Family::Number | Family::Boolean | Family::Json => is_scalar,
        Family::Date => is_timestamp || *kind == Kind::Date,
        Family::Time => is_timestamp || *kind == Kind::Time,
        Family::Interval => *kind == Kind::Time,
        Family::Bits => is_mysql || *kind == Kind::Boolean || (is_number && declared == "bit(1)"),
        // MySQL would read a number as the position of a label.
        Family::Labels => is_mysql && !is_scalar,
        Family::Other => is_mysql,
    }
}

/// What to do about a pair that [`may_parse`] does not list.
pub(crate) fn advice(kind: &Kind, declared: &str) -> &'static str {
    let family = Family::from_name(base_name(declared.trim_end_matches("[]")));
    match (kind, family) {
        (Kind::Array(element), _) if declared.ends_with("[]") => {
            advice(element, declared.trim_end_matches("[]"))
        }
        (Kind::Int64, Family::Date) => {
            "its field is a number without a unit; convert the field with the `TimestampConverter` transform, list it in \
             `timestamp.fields.list` (Confluent's class), or give the column a numeric type"
        }
        (
            Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64,
            Family::Date | Family::Time | Family::Interval,
        ) => {
            "its field is a number without a unit; convert the field with the `TimestampConverter` transform, or give the \
             column a numeric type"
        }
        (_, Family::Labels) => {
            "its field is not a string, and a number would select a label by its position; convert the field to its \
             label, for example with the `Cast` transform, or change the column's type"
        }
        _ => "its field has another type; change the column's type, or convert the field with a transform",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use towpath_connect::{Map, NullDefaults, SchemaBuilder, Struct, Value};
    use towpath_java_time::moment::Calendar;
    use towpath_java_time::zone::UTC;

    use super::*;
    use crate::sink::cell::Cell;
    use crate::sink::reading::Clocks;

    #[test]
    fn only_listed_pairs_may_be_parsed() {
        let array = |kind| Kind::Array(Box::new(kind));
        for (kind, declared, in_postgres, in_mysql) in [
            (Kind::Int32, "time", false, false),
            (Kind::Int64, "timestamp(3)", false, false),
            (Kind::Boolean, "date", false, false),
            (Kind::Time, "timestamp", false, false),
            (Kind::Date, "time", false, false),
            (Kind::Bytes, "bigint", false, false),
            (Kind::Int32, "bit(3)", false, true),
            (Kind::Int32, "enum('a.b')", false, false),
            (Kind::Boolean, "set('0','1')", false, false),
            (Kind::Text, "enum('a.b')", true, true),
            (Kind::Int32, "year", false, true),
            (Kind::Int32, "bit(1)", true, true),
            (Kind::Date, "timestamp(3)", true, true),
            (Kind::Text, "date", true, true),
            (Kind::Float64, "decimal(5,2)", true, true),
            (Kind::Instant, "varchar(30)", true, true),
        ] {
            assert_eq!(
                may_parse(Database::Postgres, &kind, declared),
                in_postgres,
                "{kind:?} {declared}"
            );
            assert_eq!(
                may_parse(Database::MySql, &kind, declared),
                in_mysql,
                "{kind:?} {declared}"
            );
        }

        for (kind, declared, expected) in [
            (Kind::Int32, "interval", false),
            (Kind::Text, "bytea", false),
            (Kind::Int32, "bytea", false),
            (array(Kind::Int64), "time without time zone[]", false),
            (array(Kind::Text), "bytea[]", false),
            (array(Kind::Int32), "int4range", false),
            (array(Kind::Time), "time(3) without time zone[]", true),
            (array(Kind::Int32), "text", true),
            (Kind::Text, "integer[]", true),
            (Kind::Int64, "extensions.citext", true),
        ] {
            assert_eq!(
                may_parse(Database::Postgres, &kind, declared),
                expected,
                "{kind:?} {declared}"
            );
        }
    }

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
        for (declared, schema, value, expected) in [
            ("extensions.vector(5)", dense, numbers, "[1,-2.5]"),
            ("sparsevec(5)", sparse, Value::Struct(parts), "{3:0.5}/5"),
        ] {
            let field_type = for_column(Database::Postgres, &schema, declared).unwrap();
            assert_eq!(
                field_type.cell(&value, &clocks, NullDefaults::Required),
                Ok(Cell::Text(expected.into()))
            );
        }
    }
}

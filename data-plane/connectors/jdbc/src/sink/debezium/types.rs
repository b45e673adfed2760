//! The column types that Debezium's sink creates. They depend on the name of a field's schema, and on the parameters
//! that a source adds for `column.propagate.source.type`.

use towpath_connect::data::logical;
use towpath_connect::{Schema, Type, Value};
use towpath_sql_client::database::Database;

use crate::sink::capacity::{MYSQL_PRECISION, MYSQL_SCALE};
use crate::sink::cell::Kind;
use crate::sink::ddl::{KEY_COLLATION, MAX_KEY_CHARS};
use crate::sink::layout::Field;

/// The precision of a decimal whose schema states none.
const DEFAULT_PRECISION: i32 = 38;
const POSTGRES_PRECISION: i32 = 1000;
/// The longest `varchar` of each database, for MySQL in `utf8mb4`.
const POSTGRES_VARCHAR: u32 = 10_485_760;
const MYSQL_VARCHAR: u32 = 16_383;
const MYSQL_CHAR: u32 = 255;
const MYSQL_VARBINARY: u32 = 0xffff;
const MYSQL_MEDIUM: u32 = 0xff_ffff;

/// The source types that Debezium's events have as plain strings, and that are kept in PostgreSQL.
const POSTGRES_STRINGS: [&str; 12] = [
    "cidr",
    "citext",
    "daterange",
    "inet",
    "int4range",
    "int8range",
    "macaddr",
    "money",
    "numrange",
    "tsrange",
    "tstzrange",
    "xml",
];

/// A field that needs a column.
#[derive(Clone, Copy, Debug)]
pub(super) struct Column<'s> {
    pub(super) schema: &'s Schema,
    pub(super) is_key: bool,
    /// Whether the user accepts Debezium's types even where they round.
    pub(super) may_round: bool,
    pub(super) postgis_schema: &'s str,
}

impl Column<'_> {
    /// Sets the field's column type. The sink's own type is kept if it equals Debezium's, or if Debezium has no type that
    /// stores the values exactly.
    pub(super) fn apply(&self, field: &mut Field, database: Database) {
        field.debezium_type = match database {
            Database::Postgres => self.postgres(),
            Database::MySql | Database::Sqlite => self.mysql(),
        };

        // The event does not name a serial column's sequence.
        let is_unknown = source_type(self.schema).ends_with("serial") || !has_literal(field, database);
        if is_unknown && field.default.take().is_some() {
            field.has_unknown_default = true;
        }
    }

    /// Returns the name of a Debezium logical type without its package. A Connect logical type gets the name that
    /// Debezium uses for it.
    fn logical_name(&self) -> &str {
        match self.schema.name().unwrap_or_default() {
            logical::DECIMAL => "Decimal",
            logical::DATE => "Date",
            logical::TIME => "Time",
            logical::TIMESTAMP => "Timestamp",
            name if name.starts_with("io.debezium.") => name.rsplit('.').next().unwrap_or_default(),
            _ => "",
        }
    }

    fn number<T: std::str::FromStr>(&self, parameter: &str) -> Option<T> {
        self.schema.parameter(parameter)?.parse().ok()
    }

    fn source_length(&self) -> Option<u32> {
        self.number("__debezium.source.column.length")
            .filter(|length| *length > 0)
    }

    /// The number of fractional digits of a second. MySQL sources state it as the column's length.
    fn fraction(&self) -> u32 {
        let digits = self.number("__debezium.source.column.scale");
        let digits = digits.or_else(|| self.source_length());
        digits.filter(|digits| (1..=6).contains(digits)).unwrap_or(6)
    }

    fn with_length(&self, name: &str) -> String {
        match self.source_length() {
            Some(length) if length != i32::MAX.unsigned_abs() => format!("{name}({length})"),
            _ => name.to_owned(),
        }
    }

    /// Returns the decimal type. Unlike Debezium, this keeps a precision above 38, and makes room for the zeros of a
    /// negative scale.
    fn decimal(&self, max_precision: i32, max_scale: i32) -> Option<String> {
        let scale = logical::decimal_scale(self.schema).ok()?;
        let precision = self.number::<i32>("connect.decimal.precision");
        let precision = precision.filter(|digits| *digits > 0);
        let precision = precision.map_or(DEFAULT_PRECISION, |digits| digits.saturating_sub(scale.min(0)));
        let precision = precision.max(scale);
        let scale = scale.max(0);
        (precision <= max_precision && scale <= max_scale).then(|| format!("decimal({precision},{scale})"))
    }

    /// Returns `char` or `varchar` with its length, if the source column is one of these.
    fn characters(&self) -> Option<(&'static str, u32)> {
        match source_type(self.schema).as_str() {
            "char" | "character" | "bpchar" | "nchar" => Some(("char", self.source_length().unwrap_or(1))),
            "varchar" | "varchar2" | "character varying" | "nvarchar" | "nvarchar2" => {
                Some(("varchar", self.source_length()?))
            }
            _ => None,
        }
    }

    fn postgres(&self) -> Option<String> {
        let source = source_type(self.schema);
        Some(match self.logical_name() {
            "Decimal" => self.decimal(POSTGRES_PRECISION, POSTGRES_PRECISION)?,
            "VariableScaleDecimal" if self.may_round => "double precision".to_owned(),
            "Date" => "date".to_owned(),
            "Time" | "MicroTime" | "NanoTime" => format!("time({})", self.fraction()),
            "Timestamp" | "MicroTimestamp" | "NanoTimestamp" => format!("timestamp({})", self.fraction()),
            "ZonedTime" => format!("time({}) with time zone", self.fraction()),
            "ZonedTimestamp" => format!("timestamp({}) with time zone", self.fraction()),
            "MicroDuration" => "interval".to_owned(),
            "Json" if ["hstore", "jsonb"].contains(&source.as_str()) => source,
            // Do not use `json` for a key, because it cannot be indexed.
            "Json" if self.is_key => return None,
            name @ ("Json" | "Uuid" | "Xml" | "Ltree" | "Point") => name.to_ascii_lowercase(),
            name @ ("Geometry" | "Geography") => {
                let schema = Database::Postgres.quoted(self.postgis_schema);
                format!("{schema}.{}", name.to_ascii_lowercase())
            }
            "Bits" => match self.number("length")? {
                i32::MAX => "bit varying".to_owned(),
                length if source == "varbit" => format!("bit varying({length})"),
                length => format!("bit({length})"),
            },
            "DoubleVector" => self.with_length("vector"),
            "FloatVector" => self.with_length("halfvec"),
            "SparseDoubleVector" => self.with_length("sparsevec"),
            _ => self.plain_postgres(source)?,
        })
    }

    fn plain_postgres(&self, source: String) -> Option<String> {
        match (self.schema.kind(), source.as_str()) {
            (Type::Boolean, "bit" | "varbit") => Some("bit(1)".to_owned()),
            (Type::Int64, "oid") => Some(source),
            (Type::String, name) if POSTGRES_STRINGS.contains(&name) => Some(source),
            (Type::String, _) => {
                let (name, length) = self.characters()?;
                (length <= POSTGRES_VARCHAR).then(|| format!("{name}({length})"))
            }
            (Type::Map, _) => Some("hstore".to_owned()),
            (Type::Array, _) => {
                let schema = self.schema.value_schema()?;
                let element = Column { schema, ..*self };
                if element.logical_name() == "VariableScaleDecimal" {
                    return Some("decimal[]".to_owned());
                }

                // A nested array, or one of structs or maps, is written as JSON. Bits stay bytes.
                let is_scalar = schema.kind().is_primitive() && element.logical_name() != "Bits";
                let name = element.postgres().filter(|_| is_scalar)?;
                Some(format!("{name}[]"))
            }
            _ => None,
        }
    }

    fn mysql(&self) -> Option<String> {
        Some(match self.logical_name() {
            "Decimal" => self.decimal(MYSQL_PRECISION, MYSQL_SCALE)?,
            "VariableScaleDecimal" if self.may_round => "double".to_owned(),
            "Time" | "MicroTime" | "NanoTime" => format!("time({})", self.fraction()),
            "Timestamp" | "MicroTimestamp" | "NanoTimestamp" => format!("datetime({})", self.fraction()),
            "ZonedTimestamp" => format!("timestamp({})", self.fraction()),
            "Year" => "year".to_owned(),
            "Bits" => format!(
                "bit({})",
                self.number::<u32>("length").filter(|bits| *bits <= 64)?
            ),
            "Enum" => format!("enum({})", labels(self.schema.parameter("allowed")?)?),
            "EnumSet" => format!("set({})", labels(self.schema.parameter("allowed")?)?),
            "Point" => "point".to_owned(),
            "Geometry" => "geometry".to_owned(),
            "FloatVector" => self.with_length("vector"),
            "Uuid" if !self.is_key => "longtext".to_owned(),
            "Json" => return None,
            _ => self.plain_mysql()?,
        })
    }

    fn plain_mysql(&self) -> Option<String> {
        let source = source_type(self.schema);
        match (self.schema.kind(), source.as_str()) {
            (Type::Boolean, _) | (Type::Int16, "boolean") => Some("tinyint(1)".to_owned()),
            (Type::Int8 | Type::Int16 | Type::Int32, "tinyint" | "mediumint" | "integer") => {
                Some(self.with_length(&source))
            }
            (Type::Bytes, "tinyblob" | "blob" | "mediumblob") => (!self.is_key).then_some(source),
            (Type::Bytes, _) => match self.source_length()? {
                length if self.is_key && length > MYSQL_CHAR => None,
                length @ ..=MYSQL_VARBINARY => Some(format!("varbinary({length})")),
                ..=MYSQL_MEDIUM => Some("mediumblob".to_owned()),
                _ => None,
            },
            (Type::String, _) => match self.characters()? {
                (_, length) if self.is_key && length > MYSQL_CHAR => None,
                // Use a binary collation, because with the default one, keys that differ only in case would share a
                // row.
                ("char", length) if self.is_key => Some(format!(
                    "char({length}) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
                )),
                (_, length) if self.is_key => {
                    Some(format!("varchar({length}) CHARACTER SET utf8mb4 {KEY_COLLATION}"))
                }
                (name, length @ ..=MYSQL_CHAR) => Some(format!("{name}({length})")),
                (_, length @ ..=MYSQL_VARCHAR) => Some(format!("varchar({length})")),
                (_, ..=MYSQL_MEDIUM) => Some("mediumtext".to_owned()),
                _ => None,
            },
            _ => None,
        }
    }
}

fn source_type(schema: &Schema) -> String {
    let name = schema.parameter("__debezium.source.column.type");
    name.unwrap_or_default().to_ascii_lowercase()
}

/// Whether the sink can write the field's default as a literal. MySQL would read that of a `TIMESTAMP` in the server's zone.
fn has_literal(field: &Field, database: Database) -> bool {
    let name = field.schema.name().unwrap_or_default();
    match database {
        Database::MySql => name != "io.debezium.time.ZonedTimestamp",
        Database::Postgres | Database::Sqlite => {
            !name.ends_with("Vector") && !matches!(field.debezium_type.as_deref(), Some("hstore" | "bit(1)"))
        }
    }
}

/// Returns the field as Debezium defines its column in a new table. There, a default that the event misstates, such as
/// 1970 for `now()`, is harmless, because every row gets its own value. An added column would give it to the existing rows.
pub(crate) fn for_new_table(field: &Field, database: Database) -> Field {
    let mut field = field.clone();
    let source_type = source_type(&field.schema);
    let is_serial = matches!(
        (field.schema.kind(), source_type.as_str()),
        (Type::Int16, "smallserial") | (Type::Int32, "serial") | (Type::Int64, "bigserial")
    );
    if is_serial && database == Database::Postgres && !field.is_optional {
        field.debezium_type = Some(source_type);
    }

    field.default = match field.schema.default_value() {
        _ if has_no_default_in_debezium(&field, database) => None,
        _ if !field.has_unknown_default || !has_literal(&field, database) => return field,
        // MySQL's events have the literal with its escapes, and `sql_mode` decides what a backslash means.
        Some(Value::String(text)) if text.contains('\\') => return field,
        Some(Value::String(text)) => Some(Value::string(text.replace("''", "'"))),
        stated => stated.cloned(),
    };
    field.has_unknown_default = false;
    field
}

/// Whether Debezium creates the field's column without a default, whatever the event states.
fn has_no_default_in_debezium(field: &Field, database: Database) -> bool {
    match (database, field.debezium_type.as_deref()) {
        (Database::Postgres, Some(name)) => {
            name.starts_with("bit") || name.ends_with("serial") || !has_literal(field, database)
        }
        (Database::MySql, Some(name)) => {
            name.ends_with("text") || name.ends_with("blob") || name.starts_with("varbinary")
        }
        (Database::MySql, None) => matches!(field.field_type.kind, Kind::Text | Kind::Json | Kind::Bytes),
        (Database::Postgres, None) | (Database::Sqlite, _) => false,
    }
}

/// Sets the length of MySQL's text and binary key columns that have none: 255 as in Debezium, or less if that does not
/// fit into the index.
pub(super) fn fit_mysql_key(key: &mut [Field]) {
    const CHAR_BYTES: usize = 4;
    let mut room = MAX_KEY_CHARS * CHAR_BYTES;
    let mut bytes_per_position = 0;
    let mut without_length = Vec::new();
    for field in key {
        let declared = field.debezium_type.as_deref();
        let length = declared.and_then(|name| name.split(['(', ')']).nth(1)?.parse::<usize>().ok());
        let bytes = match (&field.field_type.kind, length) {
            (kind @ (Kind::Text | Kind::Json | Kind::Uuid | Kind::Bytes), _) if declared.is_none() => {
                bytes_per_position += if *kind == Kind::Bytes { 1 } else { CHAR_BYTES };
                without_length.push(field);
                continue;
            }
            (Kind::Text | Kind::Uuid, Some(length)) => length * CHAR_BYTES,
            (Kind::Bytes, Some(length)) => length,
            (Kind::Boolean | Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Float32 | Kind::Date, _) => 4,
            (Kind::Decimal(_), _) => 30,
            _ => 8,
        };
        room = room.saturating_sub(bytes);
    }

    let length = (room / bytes_per_position.max(1)).clamp(1, 255);
    for field in without_length {
        field.debezium_type = Some(match field.field_type.kind {
            Kind::Bytes => format!("varbinary({length})"),
            _ => format!("varchar({length}) CHARACTER SET utf8mb4 {KEY_COLLATION}"),
        });
    }
}

/// Quotes the labels of an enum or set. Returns `None` if one has a backslash, which is Debezium's escape for a comma
/// and whose meaning in a literal depends on `sql_mode`.
fn labels(allowed: &str) -> Option<String> {
    let quoted = allowed
        .split(',')
        .map(|label| format!("'{}'", label.replace('\'', "''")));
    (!allowed.contains('\\')).then(|| quoted.collect::<Vec<_>>().join(","))
}

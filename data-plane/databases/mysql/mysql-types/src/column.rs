//! Describes a table: the schema and the converter of each column.

use towpath_cdc::modes::DecimalMode;
use towpath_cdc::schemas::{bits, data, decimal, float_vector, geometry, point, time};
use towpath_cdc::{Column, Table};
use towpath_connect::{ConnectorError, Result, SchemaBuilder, SchemaRef, Type};
use towpath_mysql_ddl::{ColumnDef, TableDef, jdbc};

use crate::mapping::{self, Kind, Target};
use crate::storage::Storage;
use crate::{Converter, TypeOptions, declared, defaults};

/// A table, and a converter for each of its columns.
#[derive(Clone, Debug)]
pub struct Described {
    pub table: Table,
    pub converters: Vec<Converter>,
}

/// Like [`describe`], for MariaDB. MariaDB's `JSON` is an alias for `LONGTEXT`, and the server's definition of a table
/// shows only `LONGTEXT`. With `lossy.type.handling.mode=string`, both names give the same schema.
///
/// # Errors
/// As for [`describe`].
pub fn describe_mariadb(table: &TableDef, options: &TypeOptions) -> Result<Described> {
    if !options.modes.keeps_lossy_as_text {
        return describe(table, options);
    }
    let mut table = table.clone();
    for column in table
        .columns
        .iter_mut()
        .filter(|column| column.type_name == "JSON")
    {
        column.type_name = "LONGTEXT".to_owned();
        column.jdbc_type = jdbc::VARCHAR;
        column.charset.get_or_insert_with(|| "utf8mb4".to_owned());
    }
    describe(&table, options)
}

/// # Errors
/// If the primary key names a column that the table does not have.
pub fn describe(table: &TableDef, options: &TypeOptions) -> Result<Described> {
    let mut columns = Vec::new();
    let mut converters = Vec::new();
    for column in &table.columns {
        let (kind, storage) = mapping::map(table, column, options);
        let schema = schema(&kind, storage, table, column, options)?;
        converters.push(Converter::new(kind, storage, schema.clone(), column, options));
        columns.push(Column {
            name: column.name.clone(),
            schema,
            type_name: column.type_name.clone(),
            length: column.length,
            scale: column.scale,
            comment: column.comment.clone(),
            is_character: mapping::is_character(column),
        });
    }

    let index_of = |name: &String| {
        let lower = name.to_lowercase();
        let index = columns
            .iter()
            .position(|column| column.name.to_lowercase() == lower);
        index.ok_or_else(|| {
            ConnectorError::data(format!(
                "the primary key of the table {} names the column `{name}`, which its definition does not have",
                table.id
            ))
        })
    };
    let key = table.primary_key.iter().map(index_of).collect::<Result<_>>()?;

    let id = table.id.clone();
    Ok(Described {
        table: Table { id, columns, key },
        converters,
    })
}

fn schema(
    kind: &Kind,
    storage: Storage,
    table: &TableDef,
    column: &ColumnDef,
    options: &TypeOptions,
) -> Result<Option<SchemaRef>> {
    let Some(mut field) = builder(kind, column, options)? else {
        return Ok(None);
    };

    if column.is_optional {
        field = field.optional();
    }
    if options.modes.keeps_lossy_as_text
        && let Some(spelling) = declared::spell(table, column, kind, storage)
    {
        field = field.parameter(declared::PARAMETER, spelling);
    }
    // Use the column's comment as the doc, except for a spatial schema, whose own doc cannot be replaced.
    if let Some(comment) = column
        .comment
        .as_ref()
        .filter(|_| !matches!(kind, Kind::Point | Kind::Geometry))
    {
        field = field.doc(comment.as_str());
    }
    if let Some(default) = defaults::parse(kind, column, options) {
        field = field.default_value(default);
    }
    field.build().map(Some)
}

fn builder(kind: &Kind, column: &ColumnDef, options: &TypeOptions) -> Result<Option<SchemaBuilder>> {
    let plain = SchemaBuilder::new;
    // Use a plain string for `ENUM BINARY` and `SET BINARY`, because Debezium does not recognize them.
    let labelled = |name| {
        if column.type_name.contains(' ') {
            return plain(Type::String);
        }
        data(plain(Type::String), name).parameter("allowed", allowed_parameter(column, options))
    };

    Ok(Some(match kind {
        Kind::Integer { target, .. } => match target {
            Target::Boolean | Target::ExactBoolean => plain(Type::Boolean),
            Target::Int8 => plain(Type::Int8),
            Target::Int16 => plain(Type::Int16),
            Target::Int32 => plain(Type::Int32),
            Target::Int64 | Target::ExactInt64 => plain(Type::Int64),
            Target::Decimal => decimal(20, 0),
        },
        Kind::Year { .. } => time(Type::Int32, "Year"),
        Kind::Float32 => plain(Type::Float32),
        Kind::Float64 => plain(Type::Float64),
        Kind::Decimal(format) => match format.mode {
            DecimalMode::Precise => decimal(column.length.unwrap_or(10), format.scale.into()),
            DecimalMode::Double => plain(Type::Float64),
            DecimalMode::String => plain(Type::String),
        },
        Kind::Bit => plain(Type::Boolean),
        Kind::Bits { length } => bits(i32::from(*length)),
        Kind::Text(_) | Kind::TimeText { .. } | Kind::DateText { .. } | Kind::Inet4 | Kind::Inet6 => {
            plain(Type::String)
        }
        Kind::Binary { mode, .. } => plain(mode.kind()),
        Kind::Json => data(plain(Type::String), "Json"),
        Kind::Enum(_) => labelled("Enum"),
        Kind::Set(_) => labelled("EnumSet"),
        Kind::Date(unit) => unit.date_schema(),
        Kind::Time(unit) => unit.time_schema(),
        Kind::DateTime(unit) => unit.timestamp_schema(),
        Kind::Timestamp { .. } => time(Type::String, "ZonedTimestamp"),
        Kind::Point => point(),
        Kind::Geometry => geometry(options.modes.release)?,
        Kind::Vector => float_vector(),
        Kind::Uuid => data(plain(Type::String), "Uuid"),
        Kind::Unmapped => return Ok(None),
    }))
}

/// Builds the schema parameter `allowed`, which lists the labels. As in Debezium, escaped quotes are the only escapes
/// that are resolved in the labels' SQL literals.
fn allowed_parameter(column: &ColumnDef, options: &TypeOptions) -> String {
    let escaped = |literal: &String| {
        let unquoted = ['\'', '"', '`']
            .into_iter()
            .find_map(|quote| literal.strip_prefix(quote)?.strip_suffix(quote));
        let mut label = unquoted.unwrap_or(literal).replace("\\'", "'").replace("''", "'");
        if options.is_since_3(7) {
            label = label.replace('\\', "\\\\");
        }
        label.replace(',', "\\,")
    };
    column
        .enum_values
        .iter()
        .map(escaped)
        .collect::<Vec<_>>()
        .join(",")
}

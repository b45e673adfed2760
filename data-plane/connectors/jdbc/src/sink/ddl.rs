//! Builds `CREATE TABLE` and `ALTER TABLE` statements from record schemas.

use towpath_connect::{NullDefaults, Value};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::capacity::MYSQL_SCALE;
use super::cell::{Cell, Kind};
use super::layout::{Field, Layout};
use super::reading::Clocks;
use super::settings::SinkSettings;
use super::sqlite_dates::DateClass;
use super::{conversion, debezium, text};

/// MySQL's limit on the total length of a key's columns, in characters.
pub(crate) const MAX_KEY_CHARS: usize = 768;
/// The collation for text keys, in version-specific SQL comments: for MariaDB, for MySQL 5.7 and later, and for MySQL 8.0.17
/// and later. It is binary because the default treats `a`, `A` and `á` as equal. The two named collations also keep trailing
/// spaces significant.
pub(crate) const KEY_COLLATION: &str =
    "/*M! COLLATE utf8mb4_nopad_bin */ /*!50700 BINARY */ /*!80017 COLLATE utf8mb4_0900_bin */";

/// Generates DDL for one database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ddl<'s> {
    database: Database,
    clocks: &'s Clocks,
    sqlite_dates: DateClass,
    /// Whether a column with a default also states its nullability, as in Debezium's class.
    states_nullability: bool,
    /// Whether a new table gets the defaults and nullability that Debezium's sink would give it.
    follows_debezium: bool,
}

impl<'s> Ddl<'s> {
    pub(crate) fn new(settings: &'s SinkSettings) -> Self {
        Self {
            database: settings.database(),
            clocks: &settings.clocks,
            states_nullability: settings.is_debezium(),
            follows_debezium: settings.is_debezium() && !settings.events.keeps_source_types,
            sqlite_dates: DateClass::from_properties(&settings.connection.properties),
        }
    }

    /// Builds the `CREATE TABLE` statement. `key_options` follow the primary key.
    ///
    /// # Errors
    /// Fails if the database has no column type for a field.
    pub(crate) fn create(
        &self,
        table: &TableId,
        layout: &Layout,
        key_options: &str,
    ) -> Result<String, DbError> {
        let mut parts = Vec::new();
        for (index, field) in layout.fields.iter().enumerate() {
            let keys = layout.is_key(index).then_some(layout.keys.len());
            parts.push(if self.follows_debezium {
                self.column(&debezium::types::for_new_table(field, self.database), keys)?
            } else {
                self.column(field, keys)?
            });
        }

        if !layout.keys.is_empty() {
            let names = layout
                .keys
                .iter()
                .map(|key| self.database.quoted(&layout.fields[*key].name));
            let names: Vec<String> = names.collect();
            parts.push(format!("PRIMARY KEY({}){key_options}", names.join(",")));
        }

        Ok(format!(
            "CREATE TABLE {} ({})",
            table.quoted(self.database),
            parts.join(", ")
        ))
    }

    /// Builds the statements that add columns: one in total, or one per column for SQLite.
    ///
    /// # Errors
    /// Fails if the database has no column type for a field.
    pub(crate) fn add(&self, table: &TableId, fields: &[Field]) -> Result<Vec<String>, DbError> {
        let has_default = |field: &Field| {
            field
                .default
                .iter()
                .any(|value| self.default(field, value).is_some())
        };
        if let Some(field) = fields
            .iter()
            .find(|field| !field.is_optional && !has_default(field))
        {
            return Err(DbError::Missing(format!(
                "{} cannot store the default of field \"{}\", so the existing rows of table \"{table}\" would have no value; \
                 add the column by hand",
                self.database, field.name
            )));
        }

        let table = table.quoted(self.database);
        let columns = fields
            .iter()
            .map(|field| Ok(format!("ADD {}", self.column(field, None)?)));
        let columns: Vec<String> = columns.collect::<Result<_, DbError>>()?;
        Ok(match self.database {
            Database::Sqlite => columns
                .iter()
                .map(|column| format!("ALTER TABLE {table} {column}"))
                .collect(),
            Database::MySql | Database::Postgres => {
                vec![format!("ALTER TABLE {table} {}", columns.join(", "))]
            }
        })
    }

    /// Builds a column definition. For a key column, `keys` is the number of columns in the key.
    fn column(&self, field: &Field, keys: Option<usize>) -> Result<String, DbError> {
        let sql_type = match (&field.copied, &field.debezium_type) {
            (Some(copied), _) => copied.definition(),
            (None, Some(sql_type)) => sql_type.clone(),
            (None, None) => self.sql_type(&field.name, &field.field_type.kind, keys)?,
        };
        let name = self.database.quoted(&field.name);
        let default = field
            .default
            .as_ref()
            .filter(|_| keys.is_none() || self.follows_debezium);
        let default = default.and_then(|value| self.default(field, value));
        let is_nullable = field.is_optional || field.has_unknown_default;
        let nullability = if is_nullable && keys.is_none() {
            "NULL"
        } else {
            "NOT NULL"
        };
        Ok(match default {
            Some(default) if self.states_nullability => {
                format!("{name} {sql_type} {nullability} DEFAULT {default}")
            }
            Some(default) => format!("{name} {sql_type} DEFAULT {default}"),
            None => format!("{name} {sql_type} {nullability}"),
        })
    }

    /// Returns the column type for a field. For a key column, `keys` is the number of columns in the key.
    ///
    /// # Errors
    /// Fails if the database has no such type.
    pub(crate) fn sql_type(&self, field: &str, kind: &Kind, keys: Option<usize>) -> Result<String, DbError> {
        let sql_type = match self.database {
            Database::Postgres => postgres_type(kind),
            Database::MySql => mysql_type(kind, keys),
            Database::Sqlite => Some(sqlite_type(kind).to_owned()),
        };
        sql_type.ok_or_else(|| {
            DbError::Missing(format!(
                "{} has no column type for field \"{field}\"; create the table with a column that fits",
                self.database
            ))
        })
    }

    /// Formats a default as a SQL literal. Returns `None` if the database has no literal for the value.
    fn default(&self, field: &Field, value: &Value) -> Option<String> {
        let declared = field.debezium_type.as_deref();
        let converted =
            declared.and_then(|declared| conversion::for_column(self.database, &field.schema, declared));
        let field_type = converted.as_ref().unwrap_or(&field.field_type);
        let cell = field_type.cell(value, self.clocks, NullDefaults::All).ok()?;

        let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let is_postgres = self.database == Database::Postgres;
        let is_short_text = declared.is_some_and(|declared| {
            ["char(", "varchar(", "enum(", "set("]
                .iter()
                .any(|name| declared.starts_with(name))
        });

        Some(match &cell {
            Cell::Null => return None,
            Cell::Bytes(bytes) => match self.database {
                Database::Postgres => format!(r"E'\\x{}'", hex::encode(bytes)),
                Database::MySql => format!("(x'{}')", hex::encode(bytes)),
                Database::Sqlite => format!("x'{}'", hex::encode(bytes)),
            },
            Cell::Array(_) => quoted(&text::format_cell(&cell)?),
            Cell::Boolean(value) if is_postgres => value.to_string().to_uppercase(),
            Cell::Boolean(value) => u8::from(*value).to_string(),
            Cell::Integer(number) => number.to_string(),
            Cell::Float32(number) if number.is_finite() => number.to_string(),
            Cell::Float64(number) if number.is_finite() => number.to_string(),
            Cell::Float32(_) | Cell::Float64(_) if is_postgres => quoted(&text::format_cell(&cell)?),
            Cell::Float32(_) | Cell::Float64(_) => return None,
            Cell::Decimal(number) => text::decimal(number),
            // MySQL accepts defaults for long text only in parentheses. Text with a backslash is written in hex,
            // because `sql_mode` decides whether a backslash is an escape.
            Cell::Text(text) if self.database == Database::MySql && text.contains('\\') => {
                format!(
                    "(CONVERT(UNHEX('{}') USING utf8mb4))",
                    hex::encode(text.as_bytes())
                )
            }
            Cell::Text(text) if self.database == Database::MySql && !is_short_text => {
                format!("({})", quoted(text))
            }
            Cell::Text(text) => quoted(text),
            Cell::Date(_) | Cell::Time(_) | Cell::Moment(..) if self.database == Database::Sqlite => {
                self.sqlite_dates.literal(&cell)?
            }
            Cell::Date(_) | Cell::Time(_) | Cell::Moment(..) => quoted(&text::format_time(&cell)?),
        })
    }
}

fn postgres_type(kind: &Kind) -> Option<String> {
    let name = match kind {
        Kind::Boolean => "BOOLEAN",
        Kind::Int8 | Kind::Int16 => "SMALLINT",
        Kind::Int32 => "INT",
        Kind::Int64 => "BIGINT",
        Kind::Float32 => "REAL",
        Kind::Float64 => "DOUBLE PRECISION",
        Kind::Decimal(_) => "DECIMAL",
        Kind::Text => "TEXT",
        Kind::Json => "JSONB",
        Kind::Uuid => "UUID",
        Kind::Bytes => "BYTEA",
        Kind::Date => "DATE",
        Kind::Time => "TIME",
        Kind::Timestamp { .. } => "TIMESTAMP",
        Kind::Instant => "TIMESTAMPTZ",
        Kind::Array(element) => return Some(format!("{}[]", postgres_type(element)?)),
    };
    Some(name.to_owned())
}

fn mysql_type(kind: &Kind, keys: Option<usize>) -> Option<String> {
    // Indexed columns need a maximum length.
    let in_key = keys.map(|count| (MAX_KEY_CHARS / count.max(1)).min(255));
    let name = match (kind, in_key) {
        (Kind::Boolean | Kind::Int8, _) => "TINYINT",
        (Kind::Int16, _) => "SMALLINT",
        (Kind::Int32, _) => "INT",
        (Kind::Int64, _) => "BIGINT",
        (Kind::Float32, _) => "FLOAT",
        (Kind::Float64, _) => "DOUBLE",
        (Kind::Decimal(scale), _) => {
            return Some(format!(
                "DECIMAL(65,{})",
                scale.unwrap_or(MYSQL_SCALE).clamp(0, MYSQL_SCALE)
            ));
        }
        (Kind::Text | Kind::Json | Kind::Uuid, Some(most)) => {
            return Some(format!("VARCHAR({most}) CHARACTER SET utf8mb4 {KEY_COLLATION}"));
        }
        (Kind::Bytes, Some(most)) => return Some(format!("VARBINARY({most})")),
        (Kind::Text, None) => "LONGTEXT",
        (Kind::Json, None) => "JSON",
        (Kind::Uuid, None) => "CHAR(36)",
        (Kind::Bytes, None) => "LONGBLOB",
        (Kind::Date, _) => "DATE",
        (Kind::Time, _) => "TIME(6)",
        (Kind::Timestamp { is_fine: false }, _) => "DATETIME(3)",
        (Kind::Timestamp { is_fine: true } | Kind::Instant, _) => "DATETIME(6)",
        (Kind::Array(_), _) => return None,
    };
    Some(name.to_owned())
}

fn sqlite_type(kind: &Kind) -> &'static str {
    match kind {
        Kind::Boolean | Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64 => "INTEGER",
        Kind::Float32 | Kind::Float64 => "REAL",
        Kind::Decimal(_) | Kind::Date | Kind::Time | Kind::Timestamp { .. } | Kind::Instant => "NUMERIC",
        Kind::Text | Kind::Json | Kind::Uuid | Kind::Array(_) => "TEXT",
        Kind::Bytes => "BLOB",
    }
}

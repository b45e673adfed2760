//! Reads a SQLite table for `kcctl verify`. A column's affinity decides what it stores. SQLite itself converts between
//! floats and text, because its results differ from Rust's in the last digit.

use async_trait::async_trait;
use bytestring::ByteString;
use num_traits::ToPrimitive;
use rusqlite::types::{Value as RawValue, ValueRef};
use rusqlite::{Connection as Db, OpenFlags};
use towpath_connect::Value;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::{SqliteStore, wired};
use crate::sink::cell::Cell;
use crate::sink::settings::SinkSettings;
use crate::sink::sqlite_dates::DateClass;
use crate::sink::store::{Part, Store, TargetColumn, UniqueKey};
use crate::sink::verify::session::{ColumnType, Page, Role, TargetSession};
use crate::sink::verify::values::{self, JsonNumbers, Rounding};

pub(crate) struct SqliteTarget(SqliteStore);

#[derive(Clone, Copy, Debug)]
pub(crate) struct SqliteType {
    affinity: Affinity,
    role: Role,
    dates: DateClass,
}

#[derive(Clone, Copy, Debug)]
enum Affinity {
    /// NUMERIC affinity. Also used for INTEGER affinity, which stores the same values.
    Numeric,
    Real,
    Text,
    Blob,
}

#[async_trait]
impl TargetSession for SqliteTarget {
    const DATABASE: Database = Database::Sqlite;

    type Type = SqliteType;

    /// Opens the file without creating it or changing its journal mode.
    async fn open(settings: &SinkSettings) -> Result<Self, DbError> {
        let pragmas = vec!["PRAGMA query_only = true".to_owned()];
        let store = SqliteStore::open_with(&settings.connection, OpenFlags::empty(), pragmas).await?;
        Ok(Self(store))
    }

    fn store(&mut self) -> &mut dyn Store {
        &mut self.0
    }

    /// Lists the table's unique keys. The primary key is queried separately, because a rowid alias is a primary key
    /// without an index.
    async fn unique_keys(&mut self, table: &TableId) -> Result<Vec<UniqueKey>, DbError> {
        let name = Database::Sqlite.literal(&table.name);
        let sql = format!(
            "SELECT '', name, pk FROM pragma_table_info({name}) WHERE pk > 0 UNION ALL \
             SELECT l.name, i.name, i.seqno FROM pragma_index_list({name}) l JOIN pragma_index_info(l.name) i \
             WHERE l.`unique` AND NOT l.partial ORDER BY 1, 3"
        );
        let rows = self.0.read(&sql).await?;
        Ok(UniqueKey::merge(rows.into_iter().filter_map(|row| {
            let [name, column, _] = <[String; 3]>::try_from(row).ok()?;
            Some(UniqueKey {
                is_primary: name.is_empty(),
                has_comment: false,
                name,
                columns: vec![column],
            })
        })))
    }

    fn column_type(&self, column: &TargetColumn, role: Role) -> Result<SqliteType, String> {
        let has = |words: &[&str]| words.iter().any(|word| column.sql_type.contains(word));
        let affinity = match column.sql_type.as_str() {
            "ANY" => return Err("what type ANY stores depends on whether the table is STRICT".to_owned()),
            "" => Affinity::Blob,
            _ if has(&["INT"]) => Affinity::Numeric,
            _ if has(&["CHAR", "CLOB", "TEXT"]) => Affinity::Text,
            _ if has(&["BLOB"]) => Affinity::Blob,
            _ if has(&["REAL", "FLOA", "DOUB"]) => Affinity::Real,
            _ => Affinity::Numeric,
        };
        Ok(SqliteType {
            affinity,
            role,
            dates: self.0.dates,
        })
    }

    async fn cast(
        &mut self,
        part: &Part,
        columns: &[(usize, SqliteType)],
        _rounding: Rounding,
    ) -> Result<Vec<Vec<Value>>, DbError> {
        let part = part.clone();
        let columns = columns.to_vec();
        self.0.query(move |db| cast_rows(db, &part, &columns)).await
    }

    async fn read(&mut self, sql: String, types: &[SqliteType], page: Page) -> Result<Page, DbError> {
        let types = types.to_vec();
        self.0.query(move |db| read_rows(db, &sql, &types, page)).await
    }

    async fn close(self) {
        Store::close(Box::new(self.0)).await;
    }
}

fn cast_rows(db: &Db, part: &Part, columns: &[(usize, SqliteType)]) -> rusqlite::Result<Vec<Vec<Value>>> {
    let mut rows = vec![Vec::new(); part.rows.len()];
    for (column, column_type) in columns {
        let mut statement = db.prepare_cached(match column_type.affinity {
            Affinity::Numeric => "SELECT CAST(?1 AS NUMERIC)",
            Affinity::Real => "SELECT CAST(?1 AS REAL)",
            Affinity::Text | Affinity::Blob => "SELECT CAST(?1 AS TEXT)",
        })?;
        for (index, row) in part.rows.clone().zip(&mut rows) {
            let value = wired(&part.step.row(index)[*column], column_type.dates);
            let value: RawValue = statement.query_row([value], |result| result.get(0))?;
            row.push(column_type.value(ValueRef::from(&value)).unwrap_or_default());
        }
    }
    Ok(rows)
}

fn read_rows(db: &Db, sql: &str, types: &[SqliteType], mut page: Page) -> rusqlite::Result<Page> {
    let mut statement = db.prepare(sql)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        page.push(types.iter().enumerate().map(|(index, column_type)| {
            let value = column_type.value(row.get_ref(index).ok()?)?;
            (column_type.role != Role::Key || column_type.has_literal(&value)).then_some(value)
        }));
    }
    Ok(page)
}

impl ColumnType for SqliteType {
    fn convert(&self, cell: &Cell, _rounding: Rounding) -> Option<Value> {
        let is_number = |text: &str| {
            text.trim_ascii().parse::<f64>().is_ok() && text.contains(|c: char| c.is_ascii_digit())
        };
        let stored = match (self.affinity, wired(cell, self.dates)) {
            (_, RawValue::Real(number)) if number.is_nan() => RawValue::Null,
            (Affinity::Text, RawValue::Real(_)) => return None,
            (Affinity::Numeric | Affinity::Real, RawValue::Text(text)) if is_number(&text) => return None,
            (Affinity::Text, RawValue::Integer(number)) => RawValue::Text(number.to_string()),
            (Affinity::Real, RawValue::Integer(number)) => RawValue::Real(number.to_f64()?),
            (_, other) => other,
        };
        self.value(ValueRef::from(&stored))
    }

    fn literal(&self, key: &str) -> Option<String> {
        match (self.affinity, key.parse::<i64>()) {
            (Affinity::Blob, _) => values::bytes_literal(key),
            (Affinity::Numeric | Affinity::Real, Ok(number)) => Some(number.to_string()),
            _ => (!key.contains('\0')).then(|| Database::Sqlite.literal(key)),
        }
    }
}

impl SqliteType {
    /// Returns the canonical form of a stored value.
    fn value(self, raw: ValueRef<'_>) -> Option<Value> {
        Some(match raw {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(number) => Value::Int64(number),
            ValueRef::Real(number) => {
                let whole = number.to_i64().filter(|_| number.fract() == 0.0);
                whole.map_or(Value::Float64(number), Value::Int64)
            }
            ValueRef::Text(text) if self.role == Role::Json => {
                values::json(&ByteString::try_from(text).ok()?, JsonNumbers::Exact)
            }
            ValueRef::Text(text) => Value::String(ByteString::try_from(text).ok()?),
            ValueRef::Blob(bytes) => Value::Bytes(bytes.to_vec().into()),
        })
    }

    /// Whether [`ColumnType::literal`] denotes exactly this value. Any column can store values of other types.
    fn has_literal(self, value: &Value) -> bool {
        match self.affinity {
            Affinity::Numeric | Affinity::Real => matches!(value, Value::Int64(_) | Value::String(_)),
            Affinity::Text => matches!(value, Value::String(_)),
            Affinity::Blob => matches!(value, Value::Bytes(_)),
        }
    }
}

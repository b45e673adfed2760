//! Reads a PostgreSQL table for `kcctl verify`. Common types are converted locally. The server casts all other values as
//! it does for a write, and they are compared as the text that it prints.

use async_trait::async_trait;
use bytes::Bytes;
use bytestring::ByteString;
use futures::StreamExt;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use towpath_connect::{Decimal, Value};
use towpath_java_time::moment::{Moment, Wall};
use towpath_java_time::zone::Zone;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, RowError};
use towpath_sql_client::postgres::PostgresClient;
use towpath_sql_client::silence::TARGET_LIMIT;

use super::arrays::{Column, Wire};
use super::{column, refused, relation};
use crate::decimal;
use crate::engines::postgres::{EPOCH_DAYS, EPOCH_SECONDS, Raw};
use crate::sink::capacity::Capacity;
use crate::sink::cell::Cell;
use crate::sink::settings::SinkSettings;
use crate::sink::store::{Part, Store, TargetColumn};
use crate::sink::text;
use crate::sink::verify::session::{ColumnType, Page, Role, TargetSession};
use crate::sink::verify::values::{self, JsonNumbers, Rounding};
use crate::sink::writer::{self, Pass};

const EPOCH_MICROS: i64 = EPOCH_SECONDS * 1_000_000;
/// The session settings for a verification. `extra_float_digits` keeps the text of floats in arrays and geometric types
/// exact. Sorting is disabled because a new copy has no statistics, so the planner would otherwise read and sort the
/// rest of the table for every page.
const PREPARE: &str =
    "SET TRANSACTION READ ONLY; SET LOCAL extra_float_digits = 3; SET LOCAL enable_sort = off";

pub(crate) struct PostgresTarget {
    session: PostgresClient,
    zone: Zone,
}

#[derive(Clone, Debug)]
pub(crate) struct PostgresType {
    /// `None` if the type has no local conversion, or is JSON.
    capacity: Option<Capacity>,
    role: Role,
    sql_type: String,
}

#[async_trait]
impl TargetSession for PostgresTarget {
    const DATABASE: Database = Database::Postgres;

    type Type = PostgresType;

    async fn open(settings: &SinkSettings) -> Result<Self, DbError> {
        Ok(Self {
            session: PostgresClient::open(&settings.connection).await?,
            zone: settings.clocks.zone,
        })
    }

    fn store(&mut self) -> &mut dyn Store {
        &mut self.session
    }

    fn column_type(&self, column: &TargetColumn, role: Role) -> Result<PostgresType, String> {
        let role = match (role, column.sql_type.as_str()) {
            (Role::Key, _) => Role::Key,
            (_, "json" | "jsonb") | (Role::Json, "text" | "character varying") => Role::Json,
            (Role::Json | Role::Plain, _) => Role::Plain,
        };
        let capacity = Capacity::parse(Database::Postgres, &column.declared);
        Ok(PostgresType {
            capacity: capacity
                .filter(|capacity| role != Role::Json && !matches!(capacity, Capacity::Array(_))),
            role,
            sql_type: column.sql_type.clone(),
        })
    }

    async fn cast(
        &mut self,
        part: &Part,
        columns: &[(usize, PostgresType)],
        rounding: Rounding,
    ) -> Result<Vec<Vec<Value>>, DbError> {
        self.begin().await?;
        let rows = self.cast_rows(part, columns, rounding).await;
        self.session.run("ROLLBACK").await?;
        let decode = |row: &Row| -> Option<Vec<Value>> {
            let columns = columns.iter().enumerate();
            columns
                .map(|(index, (_, column_type))| column_type.value(row, index))
                .collect()
        };
        let rows: Option<Vec<Vec<Value>>> = rows?.iter().map(decode).collect();
        rows.ok_or_else(|| DbError::Statement("the result of a cast is unreadable".into()))
    }

    async fn read(&mut self, sql: String, types: &[PostgresType], mut page: Page) -> Result<Page, DbError> {
        self.begin().await?;
        let read = self.read_rows(&sql, types, &mut page).await;
        let ended = self.session.run("ROLLBACK").await;
        read.and(ended).map(|()| page)
    }

    async fn close(self) {
        Store::close(Box::new(self.session)).await;
    }
}

impl PostgresTarget {
    /// Begins a transaction in the zone that the sink writes in.
    async fn begin(&mut self) -> Result<(), DbError> {
        writer::begin(&mut self.session, Database::Postgres, self.zone, Pass::Optimistic).await?;
        let timeouts = self.session.silence_timeouts();
        let limits = timeouts.limit_idle(TARGET_LIMIT) + &timeouts.limit_sends(TARGET_LIMIT);
        self.session.run(&format!("{limits}{PREPARE}")).await
    }

    async fn cast_rows(
        &self,
        part: &Part,
        columns: &[(usize, PostgresType)],
        rounding: Rounding,
    ) -> Result<Vec<Row>, DbError> {
        let mut arrays: Vec<Column<'_>> = Vec::new();
        let mut selected = Vec::new();
        for (index, column_type) in columns {
            let target = &part.step.target.columns[*index];
            let wire = Wire::for_column(target);
            let value = wire.expression(arrays.len(), &target.sql_type);
            selected
                .push(column_type.select(format!("{value}::{}", column_type.cast_type(target, rounding))));
            arrays.push(column(&part.step, *index, wire, part.rows.clone()));
        }

        let sql = format!("SELECT {} FROM {}", selected.join(","), relation(arrays.len()));
        let parameters: Vec<(&(dyn ToSql + Sync), Type)> = arrays
            .iter()
            .map(|array| (array as &(dyn ToSql + Sync), array.array_type()))
            .collect();

        let session = &self.session;
        let rows = session
            .with_socket_timeout(session.client().query_typed(&sql, &parameters))
            .await?;
        rows.map_err(|error| {
            // Extensions such as PostGIS report bad input as an internal error.
            if error.code() == Some(&SqlState::INTERNAL_ERROR) {
                return DbError::Row(RowError::new(None, "the column's type cannot read it"));
            }
            self.classify_error(error)
        })
    }

    async fn read_rows(&self, sql: &str, types: &[PostgresType], page: &mut Page) -> Result<(), DbError> {
        let session = &self.session;
        let binds: Vec<(i32, Type)> = Vec::new();
        let rows = session
            .with_socket_timeout(session.client().query_typed_raw(sql, binds))
            .await?;
        let mut rows = std::pin::pin!(rows.map_err(|error| self.classify_error(error))?);
        while let Some(row) = session.with_socket_timeout(rows.next()).await? {
            let row = row.map_err(|error| self.classify_error(error))?;
            page.push((0..types.len()).map(|index| types[index].value(&row, index)));
        }
        Ok(())
    }

    /// Classifies an error as for a write, which hides the keys and values that the server's message may quote.
    fn classify_error(&self, error: tokio_postgres::Error) -> DbError {
        refused::while_writing(error, None, &self.session.display_url)
    }
}

impl ColumnType for PostgresType {
    fn convert(&self, cell: &Cell, rounding: Rounding) -> Option<Value> {
        let Some(capacity) = &self.capacity else {
            return match cell {
                Cell::Text(text) if self.role == Role::Json => Some(values::json(text, JsonNumbers::Exact)),
                _ => None,
            };
        };

        let time = |micros, digits: &usize| self.temporal(values::round_to(micros, rounding.step(*digits)));
        match (capacity, cell) {
            (Capacity::Boolean, Cell::Boolean(value)) => Some(Value::Boolean(*value)),
            (Capacity::Integer(_), Cell::Integer(number)) => Some(Value::Int64(*number)),
            (Capacity::Decimal(digits), _) => {
                let number = match cell {
                    Cell::Decimal(number) => number.clone(),
                    Cell::Integer(number) => Decimal::new(*number, 0),
                    Cell::Text(text) => decimal::parse(text.as_bytes())?,
                    _ => return None,
                };
                rounding.decimal(number, digits.map_or(i32::MAX, |(_, scale)| scale))
            }
            (Capacity::Float32, Cell::Float32(number)) => Some(values::float32(*number)),
            (Capacity::Float32, Cell::Float64(number)) => Some(rounding.single(*number)),
            (Capacity::Float64, Cell::Float32(number)) => Some(values::float64(f64::from(*number))),
            (Capacity::Float64, Cell::Float64(number)) => Some(values::float64(*number)),
            (Capacity::Text(_), Cell::Text(text)) if text.contains('\0') => None,
            (Capacity::Text(length), _) => {
                let text = match cell {
                    Cell::Text(text) => text.clone(),
                    other => ByteString::from(text::format_cell(other)?),
                };
                Some(match self.sql_type.as_str() {
                    "bpchar" => values::unpadded(&text),
                    _ => values::within_length(text, *length),
                })
            }
            (Capacity::Bytes(_), Cell::Bytes(bytes)) => Some(Value::Bytes(bytes.clone())),
            (Capacity::Uuid, Cell::Text(text)) => values::uuid(text),
            (Capacity::Date, Cell::Date(days)) => self.temporal(days - EPOCH_DAYS),
            (Capacity::Time(digits), Cell::Time(nanos)) => time(nanos / 1000, digits),
            (Capacity::Timestamp(digits), Cell::Moment(_, Wall(moment)))
            | (Capacity::Instant(digits), Cell::Moment(moment, _)) => {
                time(moment.micros().saturating_sub(EPOCH_MICROS), digits)
            }
            _ => None,
        }
    }

    /// Returns the expression that selects a value. The cast to text also removes the padding of a `character`.
    fn select(&self, expression: String) -> String {
        match self.capacity {
            None | Some(Capacity::Decimal(_) | Capacity::Text(_) | Capacity::Uuid) => {
                format!("{expression}::text")
            }
            Some(_) => expression,
        }
    }

    fn literal(&self, key: &str) -> Option<String> {
        match self.capacity {
            // No cast: an out-of-range key must not cause an error.
            Some(Capacity::Integer(_)) => key.parse::<i64>().ok().map(|number| number.to_string()),
            _ => Some(format!("{}::{}", Database::Postgres.literal(key), self.sql_type)),
        }
    }
}

impl PostgresType {
    /// The type to which a cast converts a value as an assignment to the column would.
    fn cast_type<'c>(&self, column: &'c TargetColumn, rounding: Rounding) -> &'c str {
        // Omit the length for these types, because a cast would truncate strings that an assignment rejects.
        let cuts_off = ["bit(", "bit varying", "character varying"]
            .iter()
            .any(|name| column.declared.starts_with(name));
        if cuts_off || (rounding == Rounding::Exact && self.capacity.is_some()) {
            &column.sql_type
        } else {
            &column.declared
        }
    }

    /// Decodes a column that was selected with [`ColumnType::select`].
    fn value(&self, row: &Row, index: usize) -> Option<Value> {
        let Some(Raw(bytes)) = row.try_get::<_, Option<Raw<'_>>>(index).ok()? else {
            return Some(Value::Null);
        };

        let text = || ByteString::try_from(bytes).ok();
        match self.capacity {
            Some(Capacity::Boolean) => Some(Value::Boolean(bytes.first() == Some(&1))),
            Some(Capacity::Integer(_)) => integer(bytes).map(Value::Int64),
            Some(Capacity::Float32) => Some(values::float32(f32::from_be_bytes(bytes.try_into().ok()?))),
            Some(Capacity::Float64) => Some(values::float64(f64::from_be_bytes(bytes.try_into().ok()?))),
            Some(Capacity::Bytes(_)) => Some(Value::Bytes(Bytes::copy_from_slice(bytes))),
            // NaN and the infinities stay text.
            Some(Capacity::Decimal(_)) => match decimal::parse(bytes) {
                Some(number) => Some(Value::Decimal(number)),
                None => text().map(Value::String),
            },
            Some(Capacity::Date) => self.temporal(match i32::from_be_bytes(bytes.try_into().ok()?) {
                i32::MAX => i64::MAX,
                i32::MIN => i64::MIN,
                days => i64::from(days),
            }),
            Some(Capacity::Time(_) | Capacity::Timestamp(_) | Capacity::Instant(_)) => {
                self.temporal(integer(bytes)?)
            }
            None if self.role == Role::Json => Some(values::json(&text()?, JsonNumbers::Exact)),
            _ => text().map(Value::String),
        }
    }

    /// Converts a date or time, given as the server's internal count. Only a key is formatted, because formatting is
    /// slow.
    fn temporal(&self, count: i64) -> Option<Value> {
        let cell = match (count, &self.capacity) {
            _ if self.role != Role::Key => return Some(Value::Int64(count)),
            (i64::MAX, _) => return Some("infinity".into()),
            (i64::MIN, _) => return Some("-infinity".into()),
            (_, Some(Capacity::Date)) => Cell::Date(count + EPOCH_DAYS),
            (_, Some(Capacity::Time(_))) => Cell::Time(count * 1000),
            _ => {
                let moment = Moment::from_micros(count.checked_add(EPOCH_MICROS)?);
                Cell::Moment(moment, Wall(moment))
            }
        };
        let has_zone = matches!(self.capacity, Some(Capacity::Instant(_)));
        text::format_cell(&text::postgres_text(cell, has_zone)).map(Value::string)
    }
}

/// Decodes a big-endian integer of any width.
fn integer(bytes: &[u8]) -> Option<i64> {
    let (first, rest) = bytes.split_first()?;
    let append = |number: i64, byte: &u8| (number << 8) | i64::from(*byte);
    Some(rest.iter().fold(i64::from(first.cast_signed()), append))
}

//! Converts record values to cells, using Kafka Connect's logical types and, where requested, Debezium's.

use bytes::Bytes;
use num_bigint::BigUint;
use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{Decimal, NullDefaults, Schema, Type, Value};
use towpath_connector_kit::times::{Temporal, Time, Unit};
use towpath_java_time::moment::{Calendar, Moment, SECONDS_PER_DAY, Wall};
use towpath_java_time::zone::Zone;

use super::cell::{Cell, Kind};
use super::source_types::values::Form;
use super::{json, parsing, text};

const NANOS_PER_DAY: i64 = MILLIS_PER_DAY * 1_000_000;
/// Debezium's value for an infinite timestamp in milliseconds. Before 3.7, Debezium used it for microseconds too.
const INFINITY: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY: i64 = -9_223_372_036_832_400_000;

/// The time zone and calendar settings for writing dates and times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    pub(crate) zone: Zone,
    /// Whether a Date (midnight UTC) is converted to its local date in `zone`, as the Java connector does.
    pub(crate) shifts_dates: bool,
    pub(crate) calendar: Calendar,
}

/// How a Connect value is interpreted when it is converted to a [`Cell`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// No conversion.
    Plain,
    Json,
    /// A map or a JSON object, for a PostgreSQL `hstore` column.
    Hstore,
    /// Debezium's sparse vector, for pgvector's `sparsevec`.
    SparseVector,
    /// A boolean as 0 or 1.
    BooleanNumber,
    Date,
    Time,
    Timestamp,
    /// An instant counted from the Unix epoch, as a number or numeric text.
    Epoch(Unit),
    /// One of Debezium's dates and times.
    Temporal(Temporal),
    /// MySQL's text of a `TIMESTAMP`, such as `2024-02-29 23:59:58.5`, in UTC.
    UtcText,
    /// Text that may end with an offset, for PostgreSQL's `timestamp`.
    LocalText,
    /// Text that may end with an offset, for MySQL's `DATETIME` and `TIMESTAMP`.
    ZonedText,
    /// Text such as `\x6869`, for PostgreSQL's `bytea`.
    HexText,
    /// Debezium's variable-scale decimal: a struct of a scale and bytes.
    ScaledDecimal,
    /// Microseconds, for an interval column.
    Duration,
    /// Little-endian bytes, for MySQL's `BIT`.
    Bits,
    /// Little-endian bytes, for PostgreSQL's `bit(n)` of this width.
    BitString(usize),
    /// The notation of a column that has its source's type.
    Copied(Form),
}

/// A cell type and the conversion that produces it. The conversion of an array is that of its elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldType {
    pub(crate) kind: Kind,
    pub(crate) reading: Reading,
}

impl FieldType {
    fn new(kind: Kind, reading: Reading) -> Self {
        Self { kind, reading }
    }

    /// The type that writes any value as JSON text.
    pub(crate) fn json() -> Self {
        Self::new(Kind::Json, Reading::Json)
    }

    /// The type that writes a map as `hstore` text.
    pub(crate) fn hstore() -> Self {
        Self::new(Kind::Text, Reading::Hstore)
    }

    pub(crate) fn sparse_vector() -> Self {
        Self::new(Kind::Text, Reading::SparseVector)
    }

    pub(crate) fn utc_text() -> Self {
        Self::new(Kind::Instant, Reading::UtcText)
    }

    pub(crate) fn boolean_number() -> Self {
        Self::new(Kind::Int8, Reading::BooleanNumber)
    }

    /// Returns the type that converts plain strings, or an array of them, to cells of `kind`. Returns `None` if this is
    /// another type.
    pub(crate) fn with_text_reading(&self, kind: Kind, reading: Reading) -> Option<Self> {
        let kind = match (&self.kind, self.reading) {
            (Kind::Text, Reading::Plain) => kind,
            (Kind::Array(element), Reading::Plain) if **element == Kind::Text => Kind::Array(Box::new(kind)),
            _ => return None,
        };
        Some(Self::new(kind, reading))
    }

    /// The type that writes Debezium's bits as `width` binary digits.
    pub(crate) fn bit_string(width: usize) -> Self {
        Self::new(Kind::Text, Reading::BitString(width))
    }

    /// Maps a Connect type or logical type. Unknown logical types are treated as their underlying type.
    pub(crate) fn from_schema(schema: &Schema) -> Self {
        let plain = |kind| Self::new(kind, Reading::Plain);
        match schema.name() {
            Some(logical::DECIMAL) => {
                return plain(Kind::Decimal(logical::decimal_scale(schema).ok()));
            }
            Some(logical::DATE) => return Self::new(Kind::Date, Reading::Date),
            Some(logical::TIME) => return Self::new(Kind::Time, Reading::Time),
            Some(logical::TIMESTAMP) => {
                return Self::new(Kind::Timestamp { is_fine: false }, Reading::Timestamp);
            }
            _ => {}
        }

        match schema.kind() {
            Type::Int8 => plain(Kind::Int8),
            Type::Int16 => plain(Kind::Int16),
            Type::Int32 => plain(Kind::Int32),
            Type::Int64 => plain(Kind::Int64),
            Type::Float32 => plain(Kind::Float32),
            Type::Float64 => plain(Kind::Float64),
            Type::Boolean => plain(Kind::Boolean),
            Type::String => plain(Kind::Text),
            Type::Bytes => plain(Kind::Bytes),
            Type::Array => match schema.value_schema().map(|element| Self::from_schema(element)) {
                Some(element)
                    if element.reading == Reading::Plain && !matches!(element.kind, Kind::Array(_)) =>
                {
                    plain(Kind::Array(Box::new(element.kind)))
                }
                _ => Self::json(),
            },
            Type::Map | Type::Struct => Self::json(),
        }
    }

    /// Maps a Debezium semantic type by its schema name.
    pub(crate) fn from_debezium(schema: &Schema) -> Option<Self> {
        let (kind, reading) = match schema.name().filter(|name| name.starts_with("io.debezium."))? {
            "io.debezium.data.Json" => (Kind::Json, Reading::Plain),
            "io.debezium.data.Uuid" => (Kind::Uuid, Reading::Plain),
            "io.debezium.data.VariableScaleDecimal" => (Kind::Decimal(None), Reading::ScaledDecimal),
            "io.debezium.time.MicroDuration" => (Kind::Text, Reading::Duration),
            "io.debezium.data.Bits" => (Kind::Bytes, Reading::Bits),
            _ => return Temporal::from_schema(schema).and_then(Self::from_temporal),
        };
        Some(Self::new(kind, reading))
    }

    fn from_temporal(temporal: Temporal) -> Option<Self> {
        let kind = match temporal {
            Temporal::Date | Temporal::IsoDate => Kind::Date,
            Temporal::TimeOfDay(_) | Temporal::IsoTime => Kind::Time,
            Temporal::Local(_) | Temporal::IsoLocal => Kind::Timestamp { is_fine: true },
            Temporal::Instant(_) | Temporal::Zoned => Kind::Instant,
            Temporal::Other => return None,
        };
        Some(Self::new(kind, Reading::Temporal(temporal)))
    }

    /// Converts a value to a cell. `null_defaults` applies to the fields of nested structs.
    ///
    /// # Errors
    /// A description of the invalid value, phrased to follow the word "holds" in a message.
    pub(crate) fn cell(
        &self,
        value: &Value,
        clocks: &Clocks,
        null_defaults: NullDefaults,
    ) -> Result<Cell, &'static str> {
        if let (Kind::Array(kind), Value::Array(values)) = (&self.kind, value)
            && self.reading != Reading::Plain
        {
            let element = Self::new((**kind).clone(), self.reading);
            let cells = values
                .iter()
                .map(|value| element.cell(value, clocks, null_defaults));
            return cells.collect::<Result<_, _>>().map(Cell::Array);
        }
        if let Some(word) = self.reading.special_literal(value) {
            return Ok(Cell::Text(word.into()));
        }

        let cell = self.reading.cell(value, clocks, null_defaults)?;
        // Cells are encoded by `kind`, so reject a value that a transform left inconsistent with its schema.
        let fits = match (&cell, &self.kind) {
            (Cell::Boolean(_), kind) => *kind == Kind::Boolean,
            (Cell::Integer(_), kind) => matches!(kind, Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64),
            (Cell::Float32(_), kind) => *kind == Kind::Float32,
            (Cell::Float64(_), kind) => *kind == Kind::Float64,
            (Cell::Bytes(_), kind) => *kind == Kind::Bytes,
            (Cell::Text(_), kind) => matches!(kind, Kind::Text | Kind::Json | Kind::Uuid),
            _ => true,
        };

        if fits {
            Ok(cell)
        } else {
            Err("a value that does not match its schema")
        }
    }

    /// The type of a number or numeric string field that is listed in `timestamp.fields.list`.
    pub(crate) fn from_epoch_field(schema: &Schema, unit: Unit) -> Option<Self> {
        let is_number = matches!(schema.kind(), Type::Int64 | Type::String) && schema.name().is_none();
        is_number.then(|| Self::new(Kind::Timestamp { is_fine: true }, Reading::Epoch(unit)))
    }
}

impl Reading {
    /// Whether this reads the text of `time.precision.mode=isostring`.
    pub(crate) fn is_iso_text(self) -> bool {
        matches!(
            self,
            Self::Temporal(Temporal::IsoDate | Temporal::IsoTime | Temporal::IsoLocal)
        )
    }

    /// Returns the source's literal if the value is Debezium's encoding of an infinite date, timestamp or interval, or
    /// MySQL's zero timestamp.
    fn special_literal(self, value: &Value) -> Option<&'static str> {
        match (self, value) {
            // The second date is the encoding before Debezium 3.7.
            (Self::Temporal(Temporal::Date), Value::Int32(2_146_033_979 | -2_147_472_692))
            | (Self::Temporal(Temporal::Local(_)) | Self::Duration, Value::Int64(INFINITY | i64::MAX))
            | (Self::Timestamp, Value::Instant(INFINITY)) => Some("infinity"),
            (Self::Temporal(Temporal::Date), Value::Int32(-2_147_472_691))
            | (
                Self::Temporal(Temporal::Local(_)) | Self::Duration,
                Value::Int64(NEGATIVE_INFINITY | i64::MIN),
            )
            | (Self::Timestamp, Value::Instant(NEGATIVE_INFINITY)) => Some("-infinity"),
            // The years of infinity are negative, or have a plus sign.
            (Self::Temporal(iso @ (Temporal::IsoDate | Temporal::IsoLocal)), Value::String(text))
                if text.starts_with(['+', '-']) =>
            {
                iso.read(value).and_then(infinity)
            }
            (Self::Temporal(Temporal::Zoned), Value::String(text)) => {
                ["infinity", "-infinity"].into_iter().find(|word| text == word)
            }
            (Self::UtcText, Value::String(text)) if text.starts_with("0000") => Some("0000-00-00 00:00:00"),
            _ => None,
        }
    }

    fn cell(self, value: &Value, clocks: &Clocks, null_defaults: NullDefaults) -> Result<Cell, &'static str> {
        if value.is_null() {
            return Ok(Cell::Null);
        }

        match self {
            Self::Plain => plain(value),
            Self::Json => json::text(value, null_defaults).map(Cell::Text),
            Self::Hstore => hstore(value),
            Self::Copied(form) => form.cell(value, clocks),
            Self::SparseVector => sparse_vector(value).ok_or("a struct that is not a sparse vector"),
            Self::BooleanNumber => match value {
                Value::Boolean(value) => Ok(Cell::Integer(i64::from(*value))),
                other => plain(other),
            },
            Self::Date => instant(value).map(|millis| Cell::Date(clocks.date(millis))),
            Self::Time => instant(value).map(|millis| clocks.time(millis)),
            Self::Timestamp => instant(value).map(|millis| clocks.timestamp(Moment::from_millis(millis))),
            Self::Epoch(unit) => number(value).map(|number| clocks.timestamp(unit.moment(number))),
            Self::Temporal(temporal) => {
                let time = temporal
                    .read(value)
                    .ok_or("a value that is not a date or time of its type")?;
                clocks.cell(time)
            }
            Self::UtcText => utc_text(value, clocks),
            Self::LocalText => match value {
                Value::String(text) => parsing::local_timestamp(text, clocks.zone),
                other => plain(other),
            },
            Self::ZonedText => match value.as_str().and_then(parsing::instant) {
                Some(moment) => clocks.cell(Time::Instant(moment)),
                None => plain(value),
            },
            Self::HexText => value.as_str().map_or_else(|| plain(value), parsing::hex_bytes),
            Self::ScaledDecimal => scaled(value),
            Self::Duration => number(value).map(interval),
            Self::BitString(width) => match value {
                Value::Bytes(bytes) => Ok(bit_string(bytes, width)),
                other => plain(other),
            },
            Self::Bits => match value {
                Value::Bytes(bytes) => Ok(Cell::Bytes(bytes.iter().rev().copied().collect())),
                other => plain(other),
            },
        }
    }
}

/// Returns the literal for a time that Debezium's numeric types would encode as infinity.
fn infinity(time: Time) -> Option<&'static str> {
    let literal = |temporal, value| Reading::Temporal(temporal).special_literal(&value);
    match time {
        Time::Date(days) => literal(Temporal::Date, Value::Int32(days.try_into().ok()?)),
        Time::Local(Wall(moment)) => literal(Temporal::Local(Unit::Micros), Value::Int64(moment.micros())),
        Time::OfDay(_) | Time::Instant(_) => None,
    }
}

fn plain(value: &Value) -> Result<Cell, &'static str> {
    Ok(match value {
        Value::Null => Cell::Null,
        Value::Int8(number) => Cell::Integer(i64::from(*number)),
        Value::Int16(number) => Cell::Integer(i64::from(*number)),
        Value::Int32(number) => Cell::Integer(i64::from(*number)),
        Value::Int64(number) => Cell::Integer(*number),
        Value::Float32(number) => Cell::Float32(*number),
        Value::Float64(number) => Cell::Float64(*number),
        Value::Boolean(value) => Cell::Boolean(*value),
        Value::String(text) => Cell::Text(text.clone()),
        Value::Bytes(bytes) => Cell::Bytes(bytes.clone()),
        Value::Decimal(number) => Cell::Decimal(number.clone()),
        Value::Array(elements) => Cell::Array(elements.iter().map(plain).collect::<Result<_, _>>()?),
        Value::Instant(_) | Value::Map(_) | Value::Struct(_) => {
            return Err("a value that does not match its schema");
        }
    })
}

/// Pads the digits to `width`. A wider value keeps its digits, so that the database rejects it.
fn bit_string(bytes: &[u8], width: usize) -> Cell {
    let number = BigUint::from_bytes_le(bytes);
    let digits = number.to_str_radix(2);
    Cell::Text(("0".repeat(width.saturating_sub(digits.len())) + &digits).into())
}

fn hstore(value: &Value) -> Result<Cell, &'static str> {
    let parsed = match value {
        Value::String(json) => towpath_json::schemaless::read(&mut towpath_json::Cursor::new(json)).ok(),
        _ => None,
    };
    let Value::Map(map) = parsed.as_ref().unwrap_or(value) else {
        return Err("something other than a map, which its `hstore` column needs");
    };
    let item = |value: &Value| plain(value).map(|cell| text::element(&cell));
    let mut pairs = Vec::new();
    for (key, value) in map.iter() {
        pairs.push(format!("{}=>{}", item(key)?, item(value)?));
    }
    Ok(Cell::Text(pairs.join(",").into()))
}

/// Formats a sparse vector as `{1:0.5,3:2}/5`.
fn sparse_vector(value: &Value) -> Option<Cell> {
    let parts = value.as_struct()?;
    let dimensions = parts.get("dimensions").ok()?.as_integer()?;
    let elements = parts.get("vector").ok()?.as_map()?.iter().map(|(index, number)| {
        let number = text::format_cell(&plain(number).ok()?)?;
        Some(format!("{}:{number}", index.as_integer()?))
    });
    let elements: Vec<String> = elements.collect::<Option<_>>()?;
    Some(Cell::Text(
        format!("{{{}}}/{dimensions}", elements.join(",")).into(),
    ))
}

fn instant(value: &Value) -> Result<i64, &'static str> {
    match value {
        Value::Instant(millis) => Ok(*millis),
        _ => Err("a value that is not a date or time"),
    }
}

fn number(value: &Value) -> Result<i64, &'static str> {
    let number = value.as_integer().or_else(|| value.as_str()?.trim().parse().ok());
    number.ok_or("a value that is not a numeric time")
}

/// Formats a duration as hours, minutes and seconds, because PostgreSQL reads a bare number as seconds.
fn interval(micros: i64) -> Cell {
    let sign = if micros < 0 { "-" } else { "" };
    let length = micros.unsigned_abs();
    let seconds = length / 1_000_000;
    let fraction = length % 1_000_000;
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    Cell::Text(format!("{sign}{hours}:{minutes:02}:{:02}.{fraction:06}", seconds % 60).into())
}

fn utc_text(value: &Value, clocks: &Clocks) -> Result<Cell, &'static str> {
    let parsed = value
        .as_str()
        .and_then(|text| chrono::NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f").ok());
    let parsed = parsed.ok_or("text that is not a timestamp")?.and_utc();
    let moment = Moment::new(parsed.timestamp(), i64::from(parsed.timestamp_subsec_nanos()));
    clocks.cell(Time::Instant(moment))
}

fn scaled(value: &Value) -> Result<Cell, &'static str> {
    let parts = || {
        let parts = value.as_struct()?;
        let scale = parts.get("scale").ok()?.as_integer()?;
        let Value::Bytes(bytes) = parts.get("value").ok()? else {
            return None;
        };
        decimal(bytes, i32::try_from(scale).ok()?)
    };
    parts()
        .map(Cell::Decimal)
        .ok_or("a struct that is not a variable-scale decimal")
}

fn decimal(bytes: &Bytes, scale: i32) -> Option<Decimal> {
    logical::decimal_from_bytes(bytes, scale).ok()
}

impl Clocks {
    fn cell(&self, time: Time) -> Result<Cell, &'static str> {
        match time {
            Time::Date(days) => Ok(Cell::Date(days)),
            Time::OfDay(nanos @ 0..=NANOS_PER_DAY) => Ok(Cell::Time(nanos)),
            Time::OfDay(_) => Err("a time outside the range of a day"),
            Time::Local(wall) => Ok(Cell::Moment(self.zone.moment(wall), wall)),
            Time::Instant(moment) => Ok(Cell::Moment(moment, self.zone.wall(moment))),
        }
    }

    /// Converts a Connect date to days since 1970-01-01 in the proleptic Gregorian calendar that databases use.
    fn date(&self, millis: i64) -> i64 {
        let wall = if self.shifts_dates {
            self.zone.wall(Moment::from_millis(millis)).0.seconds()
        } else {
            millis.div_euclid(1000)
        };
        self.calendar.gregorian_days(wall.div_euclid(SECONDS_PER_DAY))
    }

    fn time(&self, millis: i64) -> Cell {
        let wall = self.zone.wall(Moment::from_millis(millis)).0;
        let nanos = wall.seconds().rem_euclid(SECONDS_PER_DAY) * 1_000_000_000 + i64::from(wall.nanos());
        Cell::Time(nanos)
    }

    fn timestamp(&self, moment: Moment) -> Cell {
        let wall = self.zone.wall(moment).0;
        let days = wall.seconds().div_euclid(SECONDS_PER_DAY);
        let of_day = wall.seconds().rem_euclid(SECONDS_PER_DAY);
        let seconds = self.calendar.gregorian_days(days) * SECONDS_PER_DAY + of_day;
        Cell::Moment(moment, Wall(Moment::new(seconds, i64::from(wall.nanos()))))
    }
}

//! Determines which values a column stores exactly, and which wider type would store the values that do not fit.
//! Databases silently round or cut off many such values, so the sink checks them itself.

use std::ops::RangeInclusive;

use towpath_connect::Decimal;
use towpath_sql_client::database::Database;

use super::cell::{Cell, Kind};
use super::text;

/// The maximum number of fractional digits of a second that the databases store.
const MICROS: usize = 6;
/// MySQL's limits for the precision and the scale of a `DECIMAL`.
pub(crate) const MYSQL_PRECISION: i32 = 65;
pub(crate) const MYSQL_SCALE: i32 = 30;
/// PostgreSQL's boolean literals. MySQL's `BOOLEAN` is an integer type.
const BOOLEANS: [&str; 12] = [
    "true", "false", "t", "f", "yes", "no", "y", "n", "on", "off", "1", "0",
];

/// The values that a column can store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    Boolean,
    Integer(RangeInclusive<i128>),
    /// The precision and scale, if they are limited.
    Decimal(Option<(i32, i32)>),
    Float32,
    Float64,
    /// MySQL's `FLOAT(m,d)` or `DOUBLE(m,d)`: a float that is rounded to this precision and scale.
    Rounded(Box<Capacity>, (i32, i32)),
    /// The maximum length, if there is one.
    Text(Option<usize>),
    Bytes(Option<usize>),
    Uuid,
    Date,
    /// The number of digits after the seconds.
    Time(usize),
    Timestamp(usize),
    Instant(usize),
    Array(Box<Capacity>),
}

/// The test for a column that cannot store every value of its field.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    capacity: Capacity,
    database: Database,
    /// The type that stores both the column's values and the field's, if there is one.
    pub(crate) wider: Option<Kind>,
    /// Whether the field's type differs from the column's in more than size. Such a column is altered even if the
    /// values fit, because a later conversion would change them: a `real` 0.1 becomes 0.10000000149011612.
    pub(crate) is_other_type: bool,
    /// Whether `change.events.rounding` lets this column round.
    pub(crate) may_round: bool,
}

impl Check {
    /// Returns the check for a column. Returns `None` if the column stores every value of the field, or if checking its
    /// type is left to the database, which parses the value or rejects it. `declared` is the column's type as the
    /// catalog spells it.
    pub(crate) fn new(database: Database, declared: &str, kind: &Kind) -> Option<Self> {
        let capacity = Capacity::parse(database, declared).filter(|capacity| capacity.needs_check(kind))?;
        Some(Self {
            wider: capacity.wider(kind, database),
            is_other_type: capacity.is_other_type(kind, database),
            may_round: false,
            capacity,
            database,
        })
    }

    pub(crate) fn accepts(&self, cell: &Cell) -> bool {
        self.capacity.holds(cell, self.database)
    }

    /// Whether a value that the column cannot store exactly is written anyway. The database rejects an overflow.
    pub(crate) fn rounds(&self, cell: &Cell) -> bool {
        self.may_round && self.could_round(cell)
    }

    /// Whether the database would round the value silently. That is the only check of a plain record, because its
    /// producer relies on the database to parse other values, or to reject them.
    pub(crate) fn would_round(&self, cell: &Cell) -> bool {
        !self.accepts(cell) && self.could_round(cell)
    }

    pub(crate) fn could_round(&self, cell: &Cell) -> bool {
        self.capacity.can_round(cell)
    }

    pub(crate) fn is_integer(&self) -> bool {
        matches!(self.scalar(), Capacity::Integer(_))
    }

    /// The capacity of the column, or of its elements if it is an array.
    fn scalar(&self) -> &Capacity {
        match &self.capacity {
            Capacity::Array(element) => element,
            other => other,
        }
    }

    /// Whether the column has a precision that `auto.create` never chooses for a Connect type.
    pub(crate) fn has_custom_precision(&self) -> bool {
        match (self.database, self.scalar()) {
            (Database::MySql, Capacity::Decimal(Some((MYSQL_PRECISION, _))) | Capacity::Timestamp(3)) => {
                false
            }
            (_, Capacity::Time(digits) | Capacity::Timestamp(digits) | Capacity::Instant(digits)) => {
                *digits < MICROS
            }
            (_, other) => matches!(other, Capacity::Decimal(Some(_)) | Capacity::Rounded(..)),
        }
    }
}

/// Splits a type such as `numeric(10,2)` or `time(3) with time zone` into its words and the numbers in parentheses.
fn split_type(declared: &str) -> (String, Vec<i32>) {
    let parts = declared.split_once('(');
    let parts = parts.and_then(|(name, rest)| Some((name, rest.split_once(')')?)));
    let Some((name, (sizes, suffix))) = parts else {
        return (declared.to_owned(), Vec::new());
    };
    let sizes = sizes.split(',').filter_map(|size| size.parse().ok());
    (format!("{name}{suffix}"), sizes.collect())
}

pub(crate) fn signed(bits: u32) -> RangeInclusive<i128> {
    -(1 << (bits - 1))..=(1 << (bits - 1)) - 1
}

fn integer_range(kind: &Kind) -> Option<RangeInclusive<i128>> {
    match kind {
        Kind::Int8 => Some(signed(8)),
        Kind::Int16 => Some(signed(16)),
        Kind::Int32 => Some(signed(32)),
        Kind::Int64 => Some(signed(64)),
        _ => None,
    }
}

pub(crate) fn covers(outer: &RangeInclusive<i128>, inner: &RangeInclusive<i128>) -> bool {
    outer.contains(inner.start()) && outer.contains(inner.end())
}

impl Capacity {
    /// Parses a declared column type. Returns `None` for types whose values are left to the database to check.
    pub(crate) fn parse(database: Database, declared: &str) -> Option<Self> {
        match database {
            Database::Postgres => Self::from_postgres(declared),
            Database::MySql => Self::from_mysql(declared),
            Database::Sqlite => None,
        }
    }

    fn from_postgres(declared: &str) -> Option<Self> {
        if let Some(element) = declared.strip_suffix("[]") {
            return Some(Self::Array(Box::new(Self::from_postgres(element)?)));
        }

        let (name, sizes) = split_type(declared);
        let size = sizes.first().and_then(|size| usize::try_from(*size).ok());
        Some(match name.as_str() {
            "boolean" => Self::Boolean,
            "smallint" => Self::Integer(signed(16)),
            "integer" => Self::Integer(signed(32)),
            "bigint" => Self::Integer(signed(64)),
            "numeric" => Self::Decimal(sizes.first().copied().zip(sizes.get(1).copied())),
            "real" => Self::Float32,
            "double precision" => Self::Float64,
            "text" | "character varying" | "character" => Self::Text(size),
            "bytea" => Self::Bytes(None),
            "uuid" => Self::Uuid,
            "date" => Self::Date,
            "time without time zone" => Self::Time(size.unwrap_or(MICROS)),
            "timestamp without time zone" => Self::Timestamp(size.unwrap_or(MICROS)),
            "timestamp with time zone" => Self::Instant(size.unwrap_or(MICROS)),
            _ => return None,
        })
    }

    fn from_mysql(declared: &str) -> Option<Self> {
        let (words, sizes) = split_type(declared);
        let size = sizes.first().and_then(|size| usize::try_from(*size).ok());
        let integer = |bits: u32| {
            if words.contains("unsigned") {
                Self::Integer(0..=(1 << bits) - 1)
            } else {
                Self::Integer(signed(bits))
            }
        };
        let digits = sizes.first().copied().zip(sizes.get(1).copied());
        let float = |float: Self| match digits {
            Some(digits) => Self::Rounded(Box::new(float), digits),
            None => float,
        };

        Some(match words.split(' ').next()? {
            "tinyint" => integer(8),
            "smallint" => integer(16),
            "mediumint" => integer(24),
            "int" => integer(32),
            "bigint" => integer(64),
            "decimal" => Self::Decimal(digits),
            "float" => float(Self::Float32),
            "double" => float(Self::Float64),
            "char" | "varchar" | "longtext" => Self::Text(size),
            // These limits count bytes, so the server may still reject a text that passes the check.
            "tinytext" => Self::Text(Some(0xff)),
            "text" => Self::Text(Some(0xffff)),
            "mediumtext" => Self::Text(Some(0xff_ffff)),
            "binary" | "varbinary" | "longblob" => Self::Bytes(size),
            "tinyblob" => Self::Bytes(Some(0xff)),
            "blob" => Self::Bytes(Some(0xffff)),
            "mediumblob" => Self::Bytes(Some(0xff_ffff)),
            "uuid" => Self::Uuid,
            "date" => Self::Date,
            "time" => Self::Time(size.unwrap_or(0)),
            "datetime" => Self::Timestamp(size.unwrap_or(0)),
            "timestamp" => Self::Instant(size.unwrap_or(0)),
            _ => return None,
        })
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Integer(_) | Self::Decimal(_) | Self::Float32 | Self::Float64
        )
    }

    fn needs_check(&self, kind: &Kind) -> bool {
        let integers = integer_range(kind);
        match (self, kind) {
            (Self::Array(element), Kind::Array(kind)) => {
                let has_times = matches!(**kind, Kind::Time | Kind::Timestamp { .. } | Kind::Instant);
                (has_times || element.is_number() || matches!(**element, Self::Text(_)))
                    && element.needs_check(kind)
            }
            (Self::Integer(range), _) => !integers.is_some_and(|integers| covers(range, &integers)),
            // At the maximum precision, check only the scale: no type has more digits, and the server rejects an
            // overflow.
            (Self::Decimal(Some((MYSQL_PRECISION, most))), Kind::Decimal(Some(scale))) => scale > most,
            (Self::Time(digits), Kind::Time)
            | (Self::Timestamp(digits) | Self::Instant(digits), Kind::Timestamp { .. } | Kind::Instant) => {
                *digits < MICROS
            }
            (Self::Array(_) | Self::Text(None), _)
            | (Self::Boolean, Kind::Boolean)
            | (Self::Decimal(None), Kind::Decimal(_))
            | (Self::Float32, Kind::Float32)
            | (Self::Float64, Kind::Float32 | Kind::Float64)
            | (Self::Bytes(None), Kind::Bytes)
            | (Self::Uuid, Kind::Uuid)
            | (Self::Date, Kind::Date) => false,
            _ => true,
        }
    }

    fn is_other_type(&self, kind: &Kind, database: Database) -> bool {
        match (self, kind) {
            (Self::Array(element), Kind::Array(kind)) => element.is_other_type(kind, database),
            // MySQL's binary columns stay binary when they are widened.
            (Self::Bytes(_), Kind::Text) => database == Database::Postgres,
            // An unsigned `BIGINT` can be a decimal in change events.
            (Self::Integer(_), Kind::Decimal(scale)) => *scale != Some(0),
            (Self::Integer(_), Kind::Float32 | Kind::Float64 | Kind::Text)
            | (Self::Float32, Kind::Float64)
            | (Self::Boolean | Self::Uuid, Kind::Text)
            | (Self::Date, Kind::Timestamp { .. } | Kind::Instant) => true,
            _ => false,
        }
    }

    fn wider(&self, kind: &Kind, database: Database) -> Option<Kind> {
        let is_float = matches!(kind, Kind::Float32 | Kind::Float64);
        let is_number = is_float || integer_range(kind).is_some() || matches!(kind, Kind::Decimal(_));
        let has_date = matches!(kind, Kind::Date | Kind::Timestamp { .. } | Kind::Instant);

        Some(match (self, kind) {
            (Self::Array(element), Kind::Array(kind)) => {
                Kind::Array(Box::new(element.wider(kind, database)?))
            }
            (Self::Rounded(float, _), _) => match (&**float, kind) {
                (Self::Float32, Kind::Float32) => Kind::Float32,
                (_, Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Float32 | Kind::Float64) => Kind::Float64,
                _ => float.wider(kind, database)?,
            },
            (Self::Boolean, _) if is_number => kind.clone(),
            (Self::Integer(range), _) if is_number => wider_than_integer(range, kind),
            (Self::Decimal(digits), _) if is_number => {
                let (precision, scale) = (*digits)?;
                let needed = match kind {
                    Kind::Decimal(needed) => needed.unwrap_or(MYSQL_SCALE),
                    _ if is_float => MYSQL_SCALE,
                    _ => 0,
                };
                let wider = needed.min(MYSQL_SCALE).max(scale);
                let is_widest = (precision, scale) == (MYSQL_PRECISION, wider) || scale > MYSQL_SCALE;
                if database == Database::MySql && is_widest {
                    return None;
                }
                Kind::Decimal(Some(wider))
            }
            (Self::Float32 | Self::Float64, Kind::Int64 | Kind::Decimal(_)) => Kind::Decimal(None),
            (Self::Float32, _) if is_number => Kind::Float64,
            (Self::Bytes(_), Kind::Bytes) => Kind::Bytes,
            (Self::Bytes(_), _) if database == Database::MySql => Kind::Bytes,
            (Self::Time(_), Kind::Time) => Kind::Time,
            (Self::Date, Kind::Instant) => Kind::Instant,
            (Self::Instant(_), _) if has_date => Kind::Instant,
            (Self::Date | Self::Timestamp(_), _) if has_date => Kind::Timestamp { is_fine: true },
            _ => Kind::Text,
        })
    }

    fn holds(&self, cell: &Cell, database: Database) -> bool {
        match (self, cell) {
            (_, Cell::Null) | (Self::Boolean, Cell::Boolean(_)) | (Self::Text(None), _) => true,
            (Self::Array(element), Cell::Array(cells)) => {
                cells.iter().all(|cell| element.holds(cell, database))
            }
            (Self::Rounded(float, digits), _) => {
                float.holds(cell, database)
                    && (Self::Decimal(Some(*digits)).holds(cell, database) || float.is_rounded(cell, *digits))
            }
            (Self::Boolean, Cell::Text(text)) => BOOLEANS.iter().any(|word| word.eq_ignore_ascii_case(text)),
            (Self::Boolean, _) => matches!(digits_of(cell).as_deref(), Some("0" | "1")),
            (Self::Integer(range), Cell::Integer(number)) => range.contains(&i128::from(*number)),
            (Self::Decimal(Some(digits)), Cell::Decimal(number)) if is_small_and_within(number, *digits) => {
                true
            }
            // The database stores NaN and infinity in these types, or rejects them.
            (Self::Decimal(_) | Self::Float32 | Self::Float64, _) if is_nan_or_infinite(cell) => true,
            (Self::Decimal(_), Cell::Text(text)) if text == "NaN" => database == Database::Postgres,
            (Self::Float32, Cell::Float64(number)) if is_single_precision(*number) => true,
            (Self::Integer(_) | Self::Decimal(_) | Self::Float32 | Self::Float64, _) => {
                digits_of(cell).is_some_and(|digits| self.holds_number(&digits))
            }
            (Self::Text(Some(most)) | Self::Bytes(Some(most)), Cell::Bytes(bytes)) => bytes.len() <= *most,
            (Self::Text(Some(most)), Cell::Text(text)) => {
                text.len() <= *most || text.chars().count() <= *most
            }
            (Self::Text(Some(most)), _) => text::format_cell(cell).is_some_and(|text| text.len() <= *most),
            // PostgreSQL would read a backslash as an escape.
            (Self::Bytes(_), Cell::Text(text)) if database == Database::Postgres => !text.contains('\\'),
            (Self::Bytes(Some(most)), Cell::Text(text)) => text.len() <= *most,
            (Self::Bytes(_), _) => true,
            (Self::Uuid, Cell::Text(text)) => {
                let digits = || text.bytes().filter(|byte| *byte != b'-');
                digits().count() == 32 && digits().all(|byte| byte.is_ascii_hexdigit())
            }
            (Self::Uuid | Self::Array(_), _) => false,
            (Self::Date | Self::Time(_) | Self::Timestamp(_) | Self::Instant(_), _) => self.holds_time(cell),
        }
    }

    /// Whether the value is a number for a numeric column, or a time for a temporal one.
    fn can_round(&self, cell: &Cell) -> bool {
        match (self, cell) {
            (Self::Array(element), Cell::Array(cells)) => {
                cells.iter().all(|cell| cell.is_null() || element.can_round(cell))
            }
            (Self::Time(_), Cell::Time(_))
            | (Self::Date | Self::Timestamp(_) | Self::Instant(_), Cell::Moment(..)) => true,
            (Self::Date | Self::Time(_) | Self::Timestamp(_) | Self::Instant(_), Cell::Text(text)) => text
                .trim_start_matches('-')
                .starts_with(|c: char| c.is_ascii_digit()),
            (Self::Integer(_), Cell::Integer(_)) => false,
            _ => (self.is_number() || matches!(self, Self::Rounded(..))) && digits_of(cell).is_some(),
        }
    }

    /// Whether MySQL's rounding leaves a float unchanged. A value from a source column of the same type can have more
    /// digits than its scale, such as 19.989999771118164 for a `FLOAT(7,2)`.
    #[expect(clippy::cast_possible_truncation, reason = "repeats the server's conversion")]
    fn is_rounded(&self, cell: &Cell, (precision, scale): (i32, i32)) -> bool {
        let number = match cell {
            Cell::Float32(number) => f64::from(*number),
            Cell::Float64(number) => *number,
            _ => return false,
        };
        let rounded = round_as_mysql(number, scale);
        let stored = match self {
            Self::Float32 => f64::from(rounded as f32),
            _ => rounded,
        };
        stored.to_bits() == number.to_bits() && number.abs() < 10_f64.powi(precision - scale)
    }

    /// Whether the column stores this number exactly. `digits` is a result of [`digits_of`].
    fn holds_number(&self, digits: &str) -> bool {
        match self {
            Self::Integer(range) => digits.parse::<i128>().is_ok_and(|number| range.contains(&number)),
            Self::Decimal(Some((precision, scale))) => {
                let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
                let whole = whole.trim_start_matches(['-', '0']);
                let length = |text: &str| i32::try_from(text.len()).unwrap_or(i32::MAX);
                // A negative scale rounds to tens, hundreds and so on.
                let last_place = match fraction {
                    "" => length(whole.trim_end_matches('0')) - length(whole),
                    _ => length(fraction),
                };
                digits == "0" || (last_place <= *scale && length(whole) <= (precision - scale).max(0))
            }
            Self::Float32 => digits
                .parse::<f32>()
                .is_ok_and(|float| float.to_string() == digits),
            Self::Float64 => digits
                .parse::<f64>()
                .is_ok_and(|float| float.to_string() == digits),
            _ => true,
        }
    }

    fn holds_time(&self, cell: &Cell) -> bool {
        let holds_nanos = |digits: usize, nanos: i64| {
            let step = (digits..MICROS).fold(1, |step, _| step * 10);
            nanos / 1000 % step == 0
        };

        match (self, cell) {
            (Self::Date | Self::Timestamp(_) | Self::Instant(_), Cell::Date(_)) => true,
            (Self::Date, Cell::Moment(_, wall)) => wall.0.total_nanos() % 86_400_000_000_000 == 0,
            (Self::Time(digits), Cell::Time(nanos)) => holds_nanos(*digits, *nanos),
            (Self::Timestamp(digits) | Self::Instant(digits), Cell::Moment(at, _)) => {
                holds_nanos(*digits, i64::from(at.nanos()))
            }
            (_, Cell::Text(text)) if text.ends_with("infinity") => true,
            // Reject text that does not start with a digit or a sign, because PostgreSQL would accept words such as
            // `today`.
            (_, Cell::Text(text)) if !text.starts_with(|c: char| c.is_ascii_digit() || "+-".contains(c)) => {
                false
            }
            (Self::Date, Cell::Text(text)) => !text.contains(':'),
            (Self::Time(digits) | Self::Timestamp(digits) | Self::Instant(digits), Cell::Text(text)) => {
                let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
                let fraction = fraction.bytes().take_while(u8::is_ascii_digit).take(MICROS);
                fraction.skip(*digits).all(|digit| digit == b'0')
            }
            _ => false,
        }
    }
}

/// Rounds a number as MySQL's `FLOAT(m,d)` and `DOUBLE(m,d)` do.
pub(crate) fn round_as_mysql(number: f64, scale: i32) -> f64 {
    let whole = number.floor();
    let factor = 10_f64.powi(scale);
    whole + ((number - whole) * factor).round_ties_even() / factor
}

fn wider_than_integer(range: &RangeInclusive<i128>, kind: &Kind) -> Kind {
    let Some(integers) = integer_range(kind) else {
        return match kind {
            Kind::Decimal(_) => kind.clone(),
            // A double has 53 significant bits.
            _ if covers(&signed(53), range) => Kind::Float64,
            _ => Kind::Decimal(None),
        };
    };
    let covers_both = |kind: &Kind| {
        integer_range(kind).is_some_and(|wider| covers(&wider, range) && covers(&wider, &integers))
    };
    let wider = [Kind::Int16, Kind::Int32, Kind::Int64]
        .into_iter()
        .find(covers_both);
    wider.unwrap_or(Kind::Decimal(Some(0)))
}

/// A fast check that avoids formatting the number. It accepts only the usual decimals: those with the column's scale
/// and at most 19 digits.
fn is_small_and_within(number: &Decimal, (precision, scale): (i32, i32)) -> bool {
    let Ok(magnitude) = u64::try_from(number.unscaled().magnitude()) else {
        return false;
    };
    let digits = magnitude.checked_ilog10().map_or(0, |log| log.cast_signed() + 1);
    number.scale() == scale && (0..=precision).contains(&scale) && digits <= precision
}

fn is_nan_or_infinite(cell: &Cell) -> bool {
    match cell {
        Cell::Float32(number) => !number.is_finite(),
        Cell::Float64(number) => !number.is_finite(),
        // `decimal.handling.mode=string` writes NaN as `NAN`.
        Cell::Text(text) => text == "NAN",
        _ => false,
    }
}

#[expect(clippy::cast_possible_truncation, reason = "tests whether the cast is exact")]
fn is_single_precision(number: f64) -> bool {
    f64::from(number as f32) == number
}

/// Formats a number without an exponent and without trailing zeros in its fraction. Returns `None` for other values,
/// including text that would not be read back unchanged, such as `007`.
fn digits_of(cell: &Cell) -> Option<String> {
    let digits = match cell {
        Cell::Boolean(value) => u8::from(*value).to_string(),
        Cell::Integer(_) | Cell::Float32(_) | Cell::Float64(_) | Cell::Decimal(_) => text::format_cell(cell)?,
        Cell::Text(digits) => {
            let number: Decimal = digits.parse().ok()?;
            Some(text::decimal(&number)).filter(|plain| **plain == **digits)?
        }
        _ => return None,
    };
    if digits.contains(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }
    if !digits.contains('.') {
        return Some(digits);
    }
    Some(digits.trim_end_matches('0').trim_end_matches('.').to_owned())
}

#[cfg(test)]
mod tests;

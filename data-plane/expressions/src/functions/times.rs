//! The functions for timestamps and durations.

mod pattern;

use std::fmt::Write as _;
use std::ops::Range;

use chrono::format::Parsed;
use chrono::{DateTime, FixedOffset, Utc};
use num_traits::ToPrimitive as _;
use towpath_connect::Decimal;
use towpath_java_time::moment::{Moment, Wall};
use towpath_java_time::zone::{UTC, Zone};

use super::{Call, Function};
use crate::context::Context;
use crate::decimals;
use crate::fault::Problem;
use crate::val::{NANOS_PER_MILLI, NANOS_PER_SECOND, Outcome, Val};

/// The years 1 to 9999.
const TIMESTAMPS: Range<i128> = -62_135_596_800 * NANOS_PER_SECOND..253_402_300_800 * NANOS_PER_SECOND;
/// Just over 10,000 years.
const DURATION_LIMIT: i128 = 315_576_000_001 * NANOS_PER_SECOND;

const BAD_ZONE: &str =
    "has an unknown time zone; write a name such as `Europe/Paris`, or an offset such as `+02:00`";

pub(crate) fn timestamp<'a>(nanos: i128) -> Outcome<'a> {
    TIMESTAMPS
        .contains(&nanos)
        .then_some(Val::Timestamp(nanos))
        .ok_or(Problem::OUT_OF_RANGE)
}

pub(crate) fn duration<'a>(nanos: i128) -> Outcome<'a> {
    (nanos.abs() < DURATION_LIMIT)
        .then_some(Val::Duration(nanos))
        .ok_or(Problem::OUT_OF_RANGE)
}

fn nanos_of(time: DateTime<Utc>) -> i128 {
    i128::from(time.timestamp()) * NANOS_PER_SECOND + i128::from(time.timestamp_subsec_nanos())
}

fn in_zone(nanos: i128, zone: Zone) -> Result<DateTime<FixedOffset>, Problem> {
    let local = || {
        let seconds = TIMESTAMPS
            .contains(&nanos)
            .then_some(nanos.div_euclid(NANOS_PER_SECOND))?
            .to_i64()?;
        let offset = zone.wall(Moment::new(seconds, 0)).0.seconds() - seconds;
        let time = DateTime::from_timestamp(seconds, nanos.rem_euclid(NANOS_PER_SECOND).to_u32()?)?;
        Some(time.with_timezone(&FixedOffset::east_opt(offset.to_i32()?)?))
    };
    local().ok_or(Problem::Invalid("got a time outside the years 1 to 9999"))
}

/// Returns the fraction of a second with its point, without trailing zeros.
fn fraction(nanos: u128) -> String {
    format!(".{nanos:09}")
        .trim_end_matches(['0'])
        .trim_end_matches('.')
        .to_owned()
}

pub(crate) fn timestamp_text(nanos: i128) -> Result<String, Problem> {
    let time = in_zone(nanos, UTC)?;
    Ok(format!(
        "{}{}Z",
        time.format("%Y-%m-%dT%H:%M:%S"),
        fraction(time.timestamp_subsec_nanos().into())
    ))
}

pub(super) fn duration_text(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let [seconds, rest] = [nanos / NANOS_PER_SECOND, nanos % NANOS_PER_SECOND].map(i128::unsigned_abs);
    format!("{sign}{seconds}{}s", fraction(rest))
}

fn parse_zone(name: &str) -> Option<Zone> {
    Zone::parse(name).or_else(|| Zone::parse(&format!("+{name}")))
}

/// The optional last argument of a function, which names a time zone.
#[derive(Clone, Copy)]
enum ZoneArgument {
    Constant(Zone),
    At(usize),
}

impl ZoneArgument {
    fn new(call: &Call<'_>, index: usize) -> Result<Self, String> {
        match call.constant_text(index) {
            Some(name) => parse_zone(name)
                .map(Self::Constant)
                .ok_or_else(|| format!("`{}` {BAD_ZONE}", call.name)),
            None if index < call.constants.len() => Ok(Self::At(index)),
            None => Ok(Self::Constant(UTC)),
        }
    }

    fn get(self, values: &[Val<'_>]) -> Result<Zone, Problem> {
        match self {
            Self::Constant(zone) => Ok(zone),
            Self::At(index) if let Val::String(name) = &values[index] => {
                parse_zone(name).ok_or(Problem::Invalid(BAD_ZONE))
            }
            Self::At(_) => Err(Problem::types(values)),
        }
    }
}

/// Builds a method such as `getHours`.
pub(super) fn getter(
    call: &Call<'_>,
    of_timestamp: fn(DateTime<FixedOffset>) -> i64,
    of_duration: Option<fn(i128) -> i128>,
) -> Result<Function, String> {
    let zone = ZoneArgument::new(call, 1)?;
    Ok(Function::new(move |values, _| match (values, of_duration) {
        ([Val::Timestamp(nanos), ..], _) => Ok(Val::Int(of_timestamp(in_zone(*nanos, zone.get(values)?)?))),
        ([Val::Duration(nanos)], Some(get)) => {
            get(*nanos).to_i64().map(Val::Int).ok_or(Problem::OUT_OF_RANGE)
        }
        _ => Err(Problem::types(values)),
    }))
}

/// Builds `timestamp(x)` or `timestamp(number, unit)`.
pub(super) fn converter(call: &Call<'_>) -> Result<Function, String> {
    let has_unit = call.constants.len() > 1;
    let unit = match if has_unit {
        call.literal(1, "unit")?
    } else {
        "seconds"
    } {
        "seconds" => NANOS_PER_SECOND,
        "millis" => NANOS_PER_MILLI,
        "micros" => 1_000,
        "nanos" => 1,
        _ => {
            return Err(
                "the unit of `timestamp` must be 'seconds', 'millis', 'micros' or 'nanos'".to_owned(),
            );
        }
    };
    Ok(Function::new(move |values, _| match &values[0] {
        // A number whose schema has a unit is already a timestamp.
        Val::Timestamp(nanos) => Ok(Val::Timestamp(*nanos)),
        Val::Int(count) => timestamp(i128::from(*count) * unit),
        Val::String(text) if !has_unit => {
            let bad_text =
                "got text that is not like `2026-01-31T23:59:00Z`; use `parseTime()` for other formats";
            timestamp(nanos_of(
                DateTime::parse_from_rfc3339(text)
                    .map_err(|_| Problem::Invalid(bad_text))?
                    .to_utc(),
            ))
        }
        _ => Err(Problem::types(values)),
    }))
}

pub(super) fn to_duration<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    let bad_text =
        Problem::Invalid("got text that is not like `1h30m`; the units are h, m, s, ms, us and ns");
    match values {
        [Val::Duration(nanos)] => Ok(Val::Duration(*nanos)),
        [Val::String(text)] => duration(parse_duration(text).ok_or(bad_text)?),
        _ => Err(Problem::types(values)),
    }
}

fn parse_duration(text: &str) -> Option<i128> {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    let mut total: i128 = 0;
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    while rest != "0" {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit = match unit {
            "h" => 3600 * NANOS_PER_SECOND,
            "m" => 60 * NANOS_PER_SECOND,
            "s" => NANOS_PER_SECOND,
            "ms" => NANOS_PER_MILLI,
            "us" | "µs" => 1_000,
            "ns" => 1,
            _ => return None,
        };
        let number = decimals::parse(number).ok()?;
        total = total.checked_add(
            Decimal::new(number.unscaled() * unit, number.scale())
                .truncated()
                .to_i128()?,
        )?;
        if tail.is_empty() {
            break;
        }
        rest = tail;
    }
    Some(if text.starts_with('-') { -total } else { total })
}

pub(super) fn formatter(call: &Call<'_>) -> Result<Function, String> {
    let items = pattern::for_formatting(call.literal(1, "pattern")?)?;
    let zone = ZoneArgument::new(call, 2)?;
    Ok(Function::new(move |values, context| {
        let Val::Timestamp(nanos) = &values[0] else {
            return Err(Problem::types(values));
        };
        let mut text = String::new();
        let written = write!(
            text,
            "{}",
            in_zone(*nanos, zone.get(values)?)?.format_with_items(items.iter())
        );
        written.map_err(|_| Problem::OUT_OF_RANGE)?;
        context.count_bytes(text.len()).map(|()| Val::string(text))
    }))
}

pub(super) fn parser(call: &Call<'_>) -> Result<Function, String> {
    let items = pattern::for_parsing(call.literal(1, "pattern")?)?;
    let zone = ZoneArgument::new(call, 2)?;
    Ok(Function::new(move |values, _| {
        let Val::String(text) = &values[0] else {
            return Err(Problem::types(values));
        };
        let mut parsed = Parsed::new();
        let is_read = chrono::format::parse(&mut parsed, text, items.iter()).is_ok();
        let zone = parsed.offset().map_or(zone.get(values)?, Zone::Fixed);
        let wall = (is_read && is_plausible(&parsed, text))
            .then(|| complete(parsed))
            .flatten();
        let wall = wall.ok_or(Problem::Invalid(
            "got text that does not match the pattern, or is no valid date",
        ))?;
        timestamp(zone.moment(wall).total_nanos())
    }))
}

/// `chrono` accepts a year of two digits for `yyyy`, and offsets of up to 99 hours.
fn is_plausible(parsed: &Parsed, text: &str) -> bool {
    let has_whole_year = parsed
        .year()
        .is_none_or(|year| year >= 1000 || text.contains(&format!("{year:04}")));
    has_whole_year && parsed.offset().is_none_or(|seconds| seconds.abs() <= 18 * 3600)
}

/// Gives the parts that a pattern omits their first values.
fn complete(mut parsed: Parsed) -> Option<Wall> {
    if parsed.day().is_none() && parsed.ordinal().is_none() {
        parsed.set_day(1).ok()?;
    }
    if parsed.hour_mod_12().is_none() {
        parsed.set_hour(0).ok()?;
    }
    if parsed.minute().is_none() {
        parsed.set_minute(0).ok()?;
    }
    let local = parsed
        .to_naive_date()
        .ok()?
        .and_time(parsed.to_naive_time().ok()?)
        .and_utc();
    Some(Wall(Moment::new(
        local.timestamp(),
        local.timestamp_subsec_nanos().into(),
    )))
}

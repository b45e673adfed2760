//! Compares a column's type with the one that its field asks for. Within a family, such as the numbers, a column only
//! grows, so the older events of a replay do not change it back.

use std::ops::RangeInclusive;

use towpath_sql_client::database::Database;

use super::names::{self, TypeName};
use super::{CopiedType, Engine};
use crate::sink::capacity::{Capacity, MYSQL_PRECISION, covers, signed};

/// The maximum number of members of a MySQL `SET`.
const MAX_MEMBERS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The column stores every value of the field.
    Holds,
    /// The column stores every value, but only as text or bytes.
    CatchAll,
    /// The column needs the first of these types that accepts its values. None of them rounds a value.
    Widen(Vec<String>),
    Unrelated,
}

impl Relation {
    pub(super) fn new(current: &str, copied: &CopiedType) -> Self {
        let database = copied.target;
        let [current, wanted] = [current, &copied.declared].map(|declared| match database {
            Database::MySql => names::normalize_mysql(declared).unwrap_or_else(|| declared.to_owned()),
            Database::Postgres | Database::Sqlite => declared.to_owned(),
        });
        let is_text_as_bytes = match database {
            Database::MySql => current == copied.mysql_bytes_type(),
            Database::Postgres | Database::Sqlite => {
                current == "bytea"
                    && copied.engine != Engine::Postgres
                    && matches!(Capacity::parse(database, &wanted), Some(Capacity::Text(_)))
            }
        };
        match wider(database, &current, &wanted) {
            Some(types) if types.is_empty() => Self::Holds,
            Some(types) => Self::Widen(types),
            None if current == copied.catch_all() || current == "character varying" || is_text_as_bytes => {
                Self::CatchAll
            }
            None => Self::Unrelated,
        }
    }
}

/// Returns the types to try, which are none if `current` suffices. Returns `None` for types of different families.
fn wider(database: Database, current: &str, wanted: &str) -> Option<Vec<String>> {
    use Capacity::{
        Bytes, Date, Decimal, Float32, Float64, Instant, Integer, Rounded, Text, Time, Timestamp,
    };

    if current == wanted {
        return Some(Vec::new());
    }
    if let (Some(current), Some(wanted)) = (current.strip_suffix("[]"), wanted.strip_suffix("[]")) {
        return Some(
            wider(database, current, wanted)?
                .into_iter()
                .map(|element| element + "[]")
                .collect(),
        );
    }

    let (Some(have), Some(need)) = (
        Capacity::parse(database, current),
        Capacity::parse(database, wanted),
    ) else {
        return wider_by_name(database, current, wanted);
    };

    let wanted_if = |is_wider: bool| Vec::from_iter(is_wider.then(|| wanted.to_owned()));
    let types = match (&have, &need) {
        (Integer(have), Integer(need)) => return Some(wider_integer(have, need, wanted)),
        (Integer(have), Decimal(Some((precision, 0)))) if holds_digits(have, *precision) => {
            return Some(Vec::new());
        }
        (Decimal(None), Integer(_) | Decimal(_)) | (Timestamp(_), Date) => Vec::new(),
        (Integer(_) | Decimal(_), Decimal(None)) | (Date, Timestamp(_)) | (Float32, Float64) => {
            wanted_if(true)
        }
        (Integer(_) | Decimal(_), Integer(_) | Decimal(_)) => wider_decimal(database, &have, &need, wanted)?,
        (Integer(range), Float64) if covers(&signed(53), range) => wanted_if(true),
        (Float64, Integer(range)) if covers(&signed(53), range) => Vec::new(),
        (Float64, Float32 | Float64 | Rounded(..)) | (Float32, Float32) => Vec::new(),
        (Float32, Rounded(float, _)) if **float == Float32 => Vec::new(),
        (Rounded(float, _), Float32) if **float == Float32 => vec!["float".to_owned()],
        (Rounded(float, have), Rounded(other, need)) if float == other => {
            let holds = |outer: &(i32, i32), inner: &(i32, i32)| {
                outer.1 >= inner.1 && outer.0 - outer.1 >= inner.0 - inner.1
            };
            if holds(have, need) || holds(need, have) {
                wanted_if(!holds(have, need))
            } else {
                vec![TypeName::new(current).base().to_owned()]
            }
        }
        (Float32 | Rounded(..), Float32 | Float64 | Rounded(..)) => vec!["double".to_owned()],
        (Text(have), Text(need)) | (Bytes(have), Bytes(need)) => {
            let [have, need] = [have, need].map(|length| length.unwrap_or(usize::MAX));
            // A type with a fixed length would pad or trim the values of any other.
            match TypeName::new(current).words.as_str() {
                _ if need > have => wanted_if(true),
                "character" => vec![format!("character varying({have})")],
                fixed @ ("char" | "binary") => vec![format!("var{fixed}({have})")],
                _ => Vec::new(),
            }
        }
        (Time(have), Time(need)) | (Timestamp(have), Timestamp(need)) | (Instant(have), Instant(need)) => {
            wanted_if(need > have)
        }
        _ => return None,
    };

    match current.strip_suffix(" unsigned") {
        Some(signed) if types.is_empty() && !wanted.ends_with(" unsigned") => Some(vec![signed.to_owned()]),
        _ => Some(types),
    }
}

/// Whether the range has every integer with this many digits.
fn holds_digits(range: &RangeInclusive<i128>, digits: i32) -> bool {
    let most = u32::try_from(digits)
        .ok()
        .and_then(|digits| 10_i128.checked_pow(digits));
    most.is_some_and(|most| covers(range, &(1 - most..=most - 1)))
}

fn wider_integer(have: &RangeInclusive<i128>, need: &RangeInclusive<i128>, wanted: &str) -> Vec<String> {
    if covers(have, need) {
        return Vec::new();
    }
    if covers(need, have) {
        return vec![wanted.to_owned()];
    }
    // Neither range contains the other, which happens only with MySQL's unsigned types. Find a signed type that covers
    // both.
    let mut both = [(16, "smallint"), (32, "int"), (64, "bigint")].into_iter();
    let both = both.find(|(bits, _)| covers(&signed(*bits), have) && covers(&signed(*bits), need));
    let preferred = (need.end() > have.end()).then_some(wanted);
    let types = preferred
        .into_iter()
        .chain([both.map_or("decimal(20,0)", |(_, name)| name)]);
    types.map(str::to_owned).collect()
}

fn wider_decimal(database: Database, have: &Capacity, need: &Capacity, wanted: &str) -> Option<Vec<String>> {
    let digits = |capacity: &Capacity| match capacity {
        Capacity::Integer(range) => Some((i32::try_from(range.end().ilog10() + 1).ok()?, 0)),
        Capacity::Decimal(Some((precision, scale))) => Some((precision - scale, *scale)),
        _ => None,
    };
    let is_decimal = |capacity: &Capacity| matches!(capacity, Capacity::Decimal(_));
    let (have_whole, have_scale) = digits(have)?;
    let (need_whole, need_scale) = digits(need)?;
    if is_decimal(have) && have_whole >= need_whole && have_scale >= need_scale {
        return Some(Vec::new());
    }

    let whole = have_whole.max(need_whole);
    let scale = have_scale.max(need_scale);
    let mut types = Vec::new();
    if need_scale > have_scale || (is_decimal(need) && (need_whole, need_scale) == (whole, scale)) {
        types.push(wanted.to_owned());
    }
    types.push(match database {
        Database::MySql if whole + scale > MYSQL_PRECISION => "longtext".to_owned(),
        Database::MySql => format!("decimal({},{scale})", whole + scale),
        Database::Postgres | Database::Sqlite => format!("numeric({},{scale})", whole + scale),
    });
    Some(types)
}

/// Compares types that differ only in their modifiers.
fn wider_by_name(database: Database, current: &str, wanted: &str) -> Option<Vec<String>> {
    let [have, need] = [current, wanted].map(TypeName::new);
    if have.words != need.words || have.is_array != need.is_array {
        return None;
    }
    if let (Some(have), Some(labels)) = (have.labels(), need.labels()) {
        return more_labels(&need.words, &have, labels);
    }

    let is_maximum = match database {
        Database::MySql => have.words == "bit",
        _ => {
            matches!(have.words.as_str(), "bit varying" | "time with time zone") || have.base() == "interval"
        }
    };
    let [have, need] = [have, need].map(|name| name.size().unwrap_or(usize::MAX));
    is_maximum.then(|| Vec::from_iter((need > have).then(|| wanted.to_owned())))
}

fn more_labels(base: &str, have: &[String], mut labels: Vec<String>) -> Option<Vec<String>> {
    // The catalog shows a character outside the Basic Multilingual Plane as `?`.
    let is_same = |listed: &String, label: &String| {
        listed == label || *listed == label.replace(|c| c > '\u{ffff}', "?")
    };
    let places = labels
        .iter()
        .map(|label| have.iter().position(|listed| is_same(listed, label)));
    let places: Option<Vec<usize>> = places.collect();
    // For a `SET`, the labels must also be in the same order, because a value lists its members in the column's order.
    if places.is_some_and(|places| base == "enum" || places.is_sorted()) {
        return Some(Vec::new());
    }
    let others = have
        .iter()
        .filter(|listed| !labels.iter().any(|label| is_same(listed, label)));
    let others: Vec<String> = others.cloned().collect();
    labels.extend(others);
    (base == "enum" || labels.len() <= MAX_MEMBERS).then(|| vec![names::with_labels(base, &labels)])
}

#[cfg(test)]
mod tests {
    use towpath_sql_client::database::Database::{MySql, Postgres};

    use super::*;

    #[test]
    fn widest_candidate_holds_both_types() {
        let mysql = "tinyint;int;int unsigned;bigint;bigint unsigned;decimal(5,0);decimal(10,2);decimal(6,4) unsigned;\
             float;float(7,2);float(7,4);double;double(9,1);char(3);char(9);varchar(5);tinytext;binary(2);blob;date;\
             datetime;datetime(6);bit(3);bit(9);enum('a','b');enum('c','a')";
        let postgres = "smallint;bigint;numeric;numeric(4,2);numeric(3,-2);real;double precision;character(3);\
             character varying(9);text;integer[];numeric(4,2)[];bit varying(3);bit varying;interval(2);interval";

        for (database, types) in [(MySql, mysql), (Postgres, postgres)] {
            for current in types.split(';') {
                for wanted in types.split(';') {
                    let Some(widest) = wider(database, current, wanted).and_then(|mut types| types.pop())
                    else {
                        continue;
                    };
                    assert_eq!(
                        wider(database, &widest, wanted),
                        Some(Vec::new()),
                        "{current} to {wanted}"
                    );
                    // A replay alters the column at most once more.
                    let again = wider(database, &widest, current)
                        .unwrap_or_default()
                        .pop()
                        .unwrap_or(widest);
                    assert_eq!(
                        wider(database, &again, wanted),
                        Some(Vec::new()),
                        "{current} to {wanted} and back"
                    );
                }
            }
        }
    }
}

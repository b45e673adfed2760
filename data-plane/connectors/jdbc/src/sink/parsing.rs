//! Reads the strings that a database would misread, or reject although they are unambiguous. All other strings are left to the server to parse.

use bytestring::ByteString;
use chrono::{NaiveDate, NaiveTime};
use towpath_java_time::moment::{Moment, Wall};
use towpath_java_time::zone::{UTC, Zone, parse_offset};

use super::cell::Cell;
use super::text::postgres_text;

/// Decodes the hex format of a `bytea`. The server would store the characters of other text, which is usually Base64.
pub(crate) fn hex_bytes(text: &str) -> Result<Cell, &'static str> {
    let digits = text.strip_prefix("\\x").ok_or(
        "text that does not start with `\\x`, for a `bytea` column; give the column the type `text`, or send bytes, as a \
         CDC source does with `binary.handling.mode=bytes`",
    )?;

    let mut bytes = Vec::with_capacity(digits.len() / 2);
    for pair in digits
        .split_ascii_whitespace()
        .flat_map(|word| word.as_bytes().chunks(2))
    {
        let digit = |index: usize| char::from(*pair.get(index)?).to_digit(16);
        let byte = || u8::try_from(digit(0)? * 16 + digit(1)?).ok();
        bytes.push(byte().ok_or("text that has something other than pairs of hex digits after `\\x`")?);
    }
    Ok(Cell::Bytes(bytes.into()))
}

/// Converts a timestamp that ends with an offset or a zone to local time in `zone`, because a `timestamp` column ignores
/// that suffix.
pub(crate) fn local_timestamp(text: &ByteString, zone: Zone) -> Result<Cell, &'static str> {
    let Some((local, own_zone)) = split_zone(text).filter(|(_, own_zone)| *own_zone != zone) else {
        return Ok(Cell::Text(text.clone()));
    };

    let wall = parse_local(local).ok_or(
        "a timestamp with an offset that cannot be converted to `db.timezone`; send it in the form \
         `2024-01-02T03:04:05+02:00`, or give the column the type `timestamptz`",
    )?;
    let moment = own_zone.moment(wall);
    Ok(postgres_text(Cell::Moment(moment, zone.wall(moment)), false))
}

/// Returns `None` unless the text is a timestamp that starts with `yyyy-MM-dd`, and ends with an offset or a zone.
pub(crate) fn instant(text: &str) -> Option<Moment> {
    let (local, zone) = split_zone(text)?;
    Some(zone.moment(parse_local(local)?))
}

/// Returns `None` unless the time of day is followed by a zone, and by nothing else.
fn split_zone(text: &str) -> Option<(&str, Zone)> {
    let colon = text.find(':')?;
    let is_time = |byte: u8| byte.is_ascii_digit() || matches!(byte, b':' | b'.');
    let length = text.as_bytes()[colon..].iter().position(|byte| !is_time(*byte))?;
    let (local, suffix) = text.split_at(colon + length);

    let zone = match suffix.trim() {
        "Z" | "z" | "UTC" | "GMT" => UTC,
        // Abbreviations such as `IST` are ambiguous, so only region names are read.
        name if name.contains('/') => Zone::parse(name)?,
        offset => Zone::Fixed(parse_offset(offset)?),
    };
    Some((local, zone))
}

fn parse_local(text: &str) -> Option<Wall> {
    let (date, time) = text.trim_start().split_once(['T', 't', ' '])?;
    let date: NaiveDate = date.parse().ok()?;
    let time: NaiveTime = time.parse().ok()?;

    let local = date.and_time(time).and_utc();
    Some(Wall(Moment::new(
        local.timestamp(),
        local.timestamp_subsec_nanos().into(),
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hex_text_is_decoded_as_bytes() {
        for (text, bytes) in [(r"\x6869", "hi"), (r"\x68 6A", "hj"), (r"\x", "")] {
            assert_eq!(hex_bytes(text), Ok(Cell::Bytes(bytes.into())), "{text}");
        }
        for text in ["aGk=", "6869", r"\x686", r"\x6g", r"\x6 8"] {
            assert!(hex_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamp_with_a_zone_is_converted_to_local_time() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for (text, zone, expected) in [
            ("2024-01-02T03:04:05+02:00", UTC, "2024-01-02 01:04:05"),
            ("2024-01-02 03:04:05.123456+02", UTC, "2024-01-02 01:04:05.123456"),
            ("2024-01-02 23:04 -0530", UTC, "2024-01-03 04:34:00"),
            ("2024-01-02 03:04:05 Asia/Tokyo", UTC, "2024-01-01 18:04:05"),
            ("0001-01-01T00:00:00+02:00", UTC, "0001-12-31 22:00:00 BC"),
            ("2024-07-02T03:04:05Z", berlin, "2024-07-02 05:04:05"),
        ] {
            assert_eq!(
                local_timestamp(&text.into(), zone),
                Ok(Cell::Text(expected.into())),
                "{text}"
            );
        }
        assert!(local_timestamp(&"01/02/2024 03:04:05+02".into(), UTC).is_err());
    }

    #[test]
    fn timestamp_without_another_zone_is_unchanged() {
        let utc = Zone::parse("UTC").unwrap();
        for text in [
            "2024-01-02",
            "2024-01-02T03:04:05.5",
            "01/02/2024 03:04 PM",
            "-infinity",
            "2024-01-02T03:04:05+00:00",
            "Tue, 02 Jan 2024 03:04:05 GMT",
        ] {
            assert_eq!(
                local_timestamp(&text.into(), utc),
                Ok(Cell::Text(text.into())),
                "{text}"
            );
        }
    }
}

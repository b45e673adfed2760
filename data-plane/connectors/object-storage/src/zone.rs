//! Time zones and the clock. Times are milliseconds since 1970.

use std::time::SystemTime;

use chrono::{DateTime, FixedOffset, NaiveDateTime, Offset, TimeZone, Utc};
use chrono_tz::Tz;

use crate::settings::{SettingError, Values};

#[derive(Clone, Copy)]
pub(crate) enum Zone {
    Named(Tz),
    Fixed(FixedOffset),
}

impl Zone {
    pub(crate) const UTC: Self = Self::Named(Tz::UTC);

    pub(crate) fn read(values: &Values<'_>, key: &str) -> Result<Self, SettingError> {
        Self::parse(values.text(key)).ok_or_else(|| {
            SettingError::new(
                key,
                "must be set to a zone such as `UTC`, `Europe/Paris` or `+02:00`",
            )
        })
    }

    fn parse(id: &str) -> Option<Self> {
        let offset = ["UTC", "GMT", "UT"]
            .iter()
            .find_map(|prefix| id.strip_prefix(prefix));
        let fixed = || parse_offset(offset.unwrap_or(id)).or_else(|| id.parse().ok());
        id.parse()
            .ok()
            .map(Self::Named)
            .or_else(|| fixed().map(Self::Fixed))
    }

    /// Attaches the zone's offset to a local time. An ambiguous local time resolves to the earlier instant.
    pub(crate) fn at_local(self, local: NaiveDateTime) -> Option<DateTime<FixedOffset>> {
        let offset = match self {
            Self::Named(zone) => {
                let offset = zone.offset_from_local_datetime(&local).earliest();
                offset
                    .unwrap_or_else(|| zone.offset_from_utc_datetime(&local))
                    .fix()
            }
            Self::Fixed(offset) => offset,
        };
        offset.from_local_datetime(&local).single()
    }

    /// Converts a UTC timestamp to local time in this zone.
    pub(crate) fn local(self, time: i64) -> i64 {
        let offset = match self {
            Self::Named(zone) => DateTime::from_timestamp_millis(time)
                .unwrap_or_default()
                .with_timezone(&zone)
                .offset()
                .fix(),
            Self::Fixed(offset) => offset,
        };
        time.saturating_add(i64::from(offset.local_minus_utc()) * 1000)
    }
}

/// Reads `Z`, `+2`, `+02`, `+0200` and `+02:00`.
pub(crate) fn parse_offset(text: &str) -> Option<FixedOffset> {
    let (sign, digits) = match text.split_at_checked(1)? {
        ("Z" | "z", "") => return FixedOffset::east_opt(0),
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = match digits.len() {
        1 | 2 => (digits, "0"),
        4 => digits.split_at_checked(2)?,
        _ => digits.split_once(':')?,
    };
    FixedOffset::east_opt(sign * (number_below(hours, 24)? * 3600 + number_below(minutes, 60)? * 60))
}

/// One or two digits, without a sign.
pub(crate) fn number_below(digits: &str, limit: i32) -> Option<i32> {
    let is_plain = digits.len() <= 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|number| is_plain && *number < limit)
}

#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub(crate) fn now() -> i64 {
    DateTime::<Utc>::from(SystemTime::now()).timestamp_millis()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::Zone;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_spelling_of_an_offset_is_the_same_zone(prefix in "(UTC|GMT|UT)?", hours in -18_i64..=18) {
            for offset in [format!("{hours:+}"), format!("{hours:+03}"), format!("{hours:+03}00"), format!("{hours:+03}:00")] {
                let zone = Zone::parse(&format!("{prefix}{offset}")).unwrap();
                prop_assert_eq!(zone.local(0), hours * 3_600_000);
            }
        }

        #[test]
        fn an_accepted_zone_is_less_than_a_day_from_utc(id in "(UTC)?[-+Zé][0-9:é+]{0,6}") {
            prop_assert!(Zone::parse(&id).is_none_or(|zone| zone.local(0).abs() < 86_400_000));
        }
    }
}

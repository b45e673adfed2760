//! Parses Java's zone IDs, and converts between local times and instants as Java's calendars do.

use std::str::FromStr;

use chrono::{DateTime, Datelike, FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, Offset, TimeZone};
use chrono_tz::Tz;

use crate::moment::{Moment, Wall};

/// A time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Zone {
    /// A fixed offset in seconds east of UTC.
    Fixed(i32),
    Named(Tz),
}

pub const UTC: Zone = Zone::Fixed(0);

/// Java's short zone IDs and their meanings.
const SHORT_IDS: [(&str, &str); 28] = [
    ("ACT", "Australia/Darwin"),
    ("AET", "Australia/Sydney"),
    ("AGT", "America/Argentina/Buenos_Aires"),
    ("ART", "Africa/Cairo"),
    ("AST", "America/Anchorage"),
    ("BET", "America/Sao_Paulo"),
    ("BST", "Asia/Dhaka"),
    ("CAT", "Africa/Harare"),
    ("CNT", "America/St_Johns"),
    ("CST", "America/Chicago"),
    ("CTT", "Asia/Shanghai"),
    ("EAT", "Africa/Addis_Ababa"),
    ("ECT", "Europe/Paris"),
    ("EST", "-05:00"),
    ("HST", "-10:00"),
    ("IET", "America/Indiana/Indianapolis"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("MIT", "Pacific/Apia"),
    ("MST", "-07:00"),
    ("NET", "Asia/Yerevan"),
    ("NST", "Pacific/Auckland"),
    ("PLT", "Asia/Karachi"),
    ("PNT", "America/Phoenix"),
    ("PRT", "America/Puerto_Rico"),
    ("PST", "America/Los_Angeles"),
    ("SST", "Pacific/Guadalcanal"),
    ("VST", "Asia/Ho_Chi_Minh"),
];

impl Zone {
    /// Parses a Java zone ID: a region, a short ID, or an offset such as `+02:00`, `UTC+2` or `GMT-03:30`.
    pub fn parse(id: &str) -> Option<Self> {
        let id = id.trim();
        let id = SHORT_IDS
            .iter()
            .find(|(short, _)| *short == id)
            .map_or(id, |(_, id)| id);
        if matches!(id, "UTC" | "GMT" | "UT" | "Z" | "z") {
            return Some(UTC);
        }
        let offset = ["UTC", "GMT", "UT"]
            .iter()
            .find_map(|prefix| id.strip_prefix(prefix))
            .unwrap_or(id);
        parse_offset(offset)
            .map(Self::Fixed)
            .or_else(|| Tz::from_str(id).ok().map(Self::Named))
    }

    /// Converts a local time to an instant. A time in a DST gap uses the offset before the gap; an ambiguous time
    /// resolves to the later instant.
    pub fn moment(self, wall: Wall) -> Moment {
        let offset = match self {
            Self::Fixed(offset) => offset,
            Self::Named(zone) => local_offset(zone, wall),
        };
        Moment::new(wall.0.seconds() - i64::from(offset), i64::from(wall.0.nanos()))
    }

    /// Returns the offset at a local time. Unlike [`Zone::moment`], an ambiguous time resolves to the earlier instant, as
    /// in Joda-Time.
    pub fn earlier_offset(self, local: NaiveDateTime) -> Option<FixedOffset> {
        match self {
            Self::Fixed(offset) => FixedOffset::east_opt(offset),
            Self::Named(zone) => {
                let local = within_zone_table(local)?;
                let offset = zone.offset_from_local_datetime(&local).earliest();
                Some(
                    offset
                        .unwrap_or_else(|| zone.offset_from_utc_datetime(&local))
                        .fix(),
                )
            }
        }
    }

    /// Like [`Zone::wall`], in milliseconds since 1970.
    pub fn local_millis(self, millis: i64) -> i64 {
        self.wall(Moment::from_millis(millis)).0.millis()
    }

    /// Converts the upper bound of a timestamp query to local time. Within the hour that repeats when DST ends, returns
    /// the start of that hour. Otherwise rows from the repeat would sort among rows already read and be missed.
    pub fn wall_end(self, end: Moment) -> Wall {
        const MINUTE: i64 = 60;
        let wall = self.wall(end);
        let Self::Named(zone) = self else {
            return wall;
        };
        if !is_repeated(zone, wall) {
            return wall;
        }
        // Clock changes happen on whole minutes.
        let mut begin = Wall(Moment::new(wall.0.seconds().div_euclid(MINUTE) * MINUTE, 0));
        loop {
            let before = Wall(Moment::new(begin.0.seconds() - MINUTE, 0));
            if !is_repeated(zone, before) {
                return begin;
            }
            begin = before;
        }
    }

    /// Converts an instant to local time in this zone.
    pub fn wall(self, moment: Moment) -> Wall {
        let offset = match self {
            Self::Fixed(offset) => offset,
            Self::Named(zone) => lookup_time(moment).map_or(0, |utc| {
                zone.offset_from_utc_datetime(&utc).fix().local_minus_utc()
            }),
        };
        Wall(Moment::new(
            moment.seconds() + i64::from(offset),
            i64::from(moment.nanos()),
        ))
    }
}

/// Returns the time at which to look up a zone's offset. Returns `None` outside chrono's range of about 260,000 years,
/// which exceeds what the databases store.
fn lookup_time(moment: Moment) -> Option<NaiveDateTime> {
    within_zone_table(DateTime::from_timestamp(moment.seconds(), 0)?.naive_utc())
}

/// Moves a time after 2099 to an earlier year in which March to December have the same weekdays, and therefore the same
/// DST transitions. chrono-tz has no transitions after 2099, while Java applies a zone's last rules forever.
fn within_zone_table(time: NaiveDateTime) -> Option<NaiveDateTime> {
    if time.year() < 2100 {
        return Some(time);
    }
    let march = |year| NaiveDate::from_ymd_opt(year, 3, 1);
    let own = march(time.year())?;
    // Use only years from 2089 on, because Morocco's rules differ from year to year until 2087.
    let mut candidates = (2089..2100).filter_map(march);
    let equivalent = candidates.find(|other| other.weekday() == own.weekday())?;
    Some(time - (own - equivalent))
}

/// Whether this local time is ambiguous.
fn is_repeated(zone: Tz, wall: Wall) -> bool {
    let found = lookup_time(wall.0).map(|local| zone.offset_from_local_datetime(&local));
    matches!(found, Some(MappedLocalTime::Ambiguous(..)))
}

fn local_offset(zone: Tz, wall: Wall) -> i32 {
    let Some(local) = lookup_time(wall.0) else {
        return 0;
    };
    let offset = match zone.offset_from_local_datetime(&local) {
        MappedLocalTime::Single(offset) | MappedLocalTime::Ambiguous(_, offset) => offset,
        MappedLocalTime::None => zone.offset_from_utc_datetime(&(local - chrono::TimeDelta::days(1))),
    };
    offset.fix().local_minus_utc()
}

/// Parses an offset in the form `+2`, `+02`, `+0200`, `+02:00` or `+02:00:00` into seconds east of UTC.
pub fn parse_offset(text: &str) -> Option<i32> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+')?),
    };
    if !rest.bytes().all(|b| b.is_ascii_digit() || b == b':') {
        return None;
    }
    let parts: Vec<&str> = match (rest.contains(':'), rest.len()) {
        (true, _) => rest.split(':').collect(),
        (false, 1 | 2) => vec![rest],
        (false, 4) => vec![rest.get(..2)?, rest.get(2..)?],
        (false, 6) => vec![rest.get(..2)?, rest.get(2..4)?, rest.get(4..)?],
        (false, _) => return None,
    };
    let mut seconds = 0;
    for (part, (unit, most)) in parts.iter().zip([(3600, 23), (60, 59), (1, 59)]) {
        seconds += part.parse::<i32>().ok().filter(|n| *n <= most)? * unit;
    }
    (parts.len() <= 3).then_some(sign * seconds)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::moment::Civil;

    fn wall(year: i64, month: u32, day: u32, hour: u32, minute: u32) -> Wall {
        Wall::from_civil(&Civil {
            year,
            month,
            day,
            hour,
            minute,
            second: 0,
            nanos: 0,
        })
    }

    fn hours_behind_utc(zone: &str, wall: Wall) -> i64 {
        (Zone::parse(zone).unwrap().moment(wall).seconds() - wall.0.seconds()) / 3600
    }

    #[test]
    fn java_zone_ids_are_parsed() {
        for (id, seconds) in [
            ("UTC", 0),
            ("Z", 0),
            ("GMT", 0),
            ("+02:00", 7200),
            ("-0330", -12_600),
            ("UTC+2", 7200),
            ("GMT-03:30", -12_600),
            ("EST", -18_000),
            ("+18", 64_800),
        ] {
            assert_eq!(Zone::parse(id), Some(Zone::Fixed(seconds)), "{id}");
        }
        assert_eq!(Zone::parse("PST"), Some(Zone::Named(Tz::America__Los_Angeles)));
        assert_eq!(
            Zone::parse(" Europe/Berlin "),
            Some(Zone::Named(Tz::Europe__Berlin))
        );
        for id in ["", "Mars/Olympus", "+25:00", "UTC+x", "+1:2:3:4", "+123"] {
            assert_eq!(Zone::parse(id), None, "{id}");
        }
    }

    #[test]
    fn every_short_zone_id_is_parsed() {
        for (short, _) in SHORT_IDS {
            assert!(Zone::parse(short).is_some(), "{short}");
        }
    }

    #[test]
    fn utc_offset_follows_daylight_saving_time() {
        assert_eq!(hours_behind_utc("Europe/Berlin", wall(2024, 1, 10, 12, 0)), -1);
        assert_eq!(hours_behind_utc("Europe/Berlin", wall(2024, 7, 10, 12, 0)), -2);
        assert_eq!(hours_behind_utc("PST", wall(2024, 1, 10, 12, 0)), 8);
    }

    #[test]
    fn summer_time_continues_after_2099() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for year in (2099..2130).chain([2400, 9999]) {
            let last = NaiveDate::from_ymd_opt(year, 3, 31).unwrap();
            let sunday = 31 - last.weekday().num_days_from_sunday();
            for (hour, east) in [(1, 1), (3, 2)] {
                let local = wall(year.into(), 3, sunday, hour, 0);
                assert_eq!(hours_behind_utc("Europe/Berlin", local), -east, "{year}");
                assert_eq!(berlin.wall(berlin.moment(local)), local, "{year}");
                let naive = last.with_day(sunday).unwrap().and_hms_opt(hour, 0, 0).unwrap();
                let seconds = berlin.earlier_offset(naive).unwrap().local_minus_utc();
                assert_eq!(i64::from(seconds), east * 3600, "{year}");
            }
            for (month, east) in [(1, 11), (7, 10), (12, 11)] {
                let local = wall(year.into(), month, 1, 0, 0);
                assert_eq!(hours_behind_utc("Australia/Sydney", local), -east, "{year}");
            }
        }
    }

    #[test]
    fn dst_overlap_and_gap_resolve_to_the_standard_offset() {
        assert_eq!(hours_behind_utc("Europe/Berlin", wall(2024, 10, 27, 2, 30)), -1);
        assert_eq!(hours_behind_utc("Europe/Berlin", wall(2024, 3, 31, 2, 30)), -1);
    }

    #[test]
    fn wall_clock_upper_bound_excludes_a_repeated_dst_hour_until_it_ends() {
        let zone = Zone::parse("Europe/Berlin").unwrap();
        // Summer time ends at 01:00 UTC.
        let begin = wall(2024, 10, 27, 2, 0);
        let end = |hour, minute| zone.wall_end(wall(2024, 10, 27, hour, minute).0);
        for (hour, minute) in [(0, 0), (0, 1), (0, 59), (1, 0), (1, 59)] {
            assert_eq!(end(hour, minute), begin, "{hour}:{minute} UTC");
        }
        assert_eq!(
            wall(2024, 10, 27, 1, 59),
            zone.wall_end(wall(2024, 10, 26, 23, 59).0)
        );
        assert_eq!(end(2, 0), wall(2024, 10, 27, 3, 0));
    }

    #[test]
    fn wall_clock_time_round_trips_through_an_instant() {
        let zone = Zone::parse("America/New_York").unwrap();
        for wall in [
            wall(2024, 7, 1, 0, 0),
            wall(2024, 11, 3, 1, 30),
            wall(1950, 2, 3, 4, 5),
        ] {
            assert_eq!(zone.wall(zone.moment(wall)), wall);
        }
    }

    proptest! {
        #[test]
        fn every_spelling_of_an_offset_is_the_same_zone(prefix in "(UTC|GMT|UT)?", hours in -18_i64..=18) {
            for offset in [format!("{hours:+}"), format!("{hours:+03}"), format!("{hours:+03}00"), format!("{hours:+03}:00")] {
                let zone = Zone::parse(&format!("{prefix}{offset}")).unwrap();
                prop_assert_eq!(zone.local_millis(0), hours * 3_600_000);
            }
        }

        #[test]
        fn an_accepted_zone_is_less_than_a_day_from_utc(id in "(UTC)?[-+Zé][0-9:é+]{0,6}") {
            prop_assert!(Zone::parse(&id).is_none_or(|zone| zone.local_millis(0).abs() < 86_400_000));
        }
    }
}

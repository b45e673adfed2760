//! Cron syntax, daylight saving time, and properties of the search for the next time.

use chrono::Timelike as _;
use proptest::prelude::*;

use super::*;

fn ms(time: &str) -> u64 {
    let time = DateTime::parse_from_rfc3339(time).unwrap();
    time.timestamp_millis().try_into().unwrap()
}

fn local(time_ms: u64, zone: Tz) -> DateTime<Tz> {
    let time = DateTime::from_timestamp_millis(time_ms.try_into().unwrap());
    time.unwrap().with_timezone(&zone)
}

/// Returns the next three times, like `03-29 03:00+02`.
fn next_three(expression: &str, zone: Tz, after: &str) -> String {
    let schedule = Schedule::parse(expression, zone).unwrap();
    let times = std::iter::successors(Some(ms(after)), |time| schedule.next_after(*time));
    let shown = times.skip(1).take(3).map(|time| {
        let time = local(time, zone);
        let offset = (time.naive_local() - time.naive_utc()).num_hours();
        format!(
            "{:02}-{:02} {:02}:{:02}{offset:+03}",
            time.month(),
            time.day(),
            time.hour(),
            time.minute()
        )
    });
    shown.collect::<Vec<_>>().join(", ")
}

#[test]
fn cron_fields_follow_crontab_semantics() {
    for (expression, expected) in [
        ("*/20 * * * *", "01-01 00:20+00, 01-01 00:40+00, 01-01 01:00+00"),
        (
            "0 9-17/8 * * MON-fri",
            "01-01 09:00+00, 01-01 17:00+00, 01-02 09:00+00",
        ),
        ("0 0 * * 7", "01-04 00:00+00, 01-11 00:00+00, 01-18 00:00+00"),
        ("0 0 13 * fri", "01-02 00:00+00, 01-09 00:00+00, 01-13 00:00+00"),
        ("0 0 31 * *", "01-31 00:00+00, 03-31 00:00+00, 05-31 00:00+00"),
        ("0 0 29 feb *", "02-29 00:00+00, 02-29 00:00+00, 02-29 00:00+00"),
        ("@monthly", "02-01 00:00+00, 03-01 00:00+00, 04-01 00:00+00"),
        (
            "15,45 1 * * * *",
            "01-01 00:01+00, 01-01 00:01+00, 01-01 01:01+00",
        ),
    ] {
        assert_eq!(
            next_three(expression, Tz::UTC, "2026-01-01T00:00:00Z"),
            expected,
            "{expression}"
        );
    }
}

#[test]
fn a_skipped_or_repeated_local_time_is_scheduled_once() {
    let spring = "2026-03-29T00:15:00Z";
    let autumn = "2026-10-24T23:45:00Z";
    for (expression, after, expected) in [
        (
            "30 2 * * *",
            spring,
            "03-29 03:00+02, 03-30 02:30+02, 03-31 02:30+02",
        ),
        (
            "0,30 2,3 * * *",
            spring,
            "03-29 03:00+02, 03-29 03:30+02, 03-30 02:00+02",
        ),
        (
            "30 2 * * *",
            autumn,
            "10-25 02:30+02, 10-26 02:30+01, 10-27 02:30+01",
        ),
        (
            "30 * * * *",
            spring,
            "03-29 01:30+01, 03-29 03:30+02, 03-29 04:30+02",
        ),
        (
            "30 * * * *",
            autumn,
            "10-25 02:30+02, 10-25 02:30+01, 10-25 03:30+01",
        ),
    ] {
        assert_eq!(
            next_three(expression, Tz::Europe__Berlin, after),
            expected,
            "{expression}"
        );
    }
}

#[test]
fn cron_parse_error_names_the_invalid_field() {
    for (expression, expected) in [
        ("* * * *", "five fields"),
        ("60 * * * *", "The minute is `60`"),
        ("0 5-3 * * *", "The hour is `5-3`"),
        ("*/0 * * * *", "The minute is `*/0`"),
        ("0 0 L * *", "The day of the month is `L`"),
        ("0 0 30 2 *", "matches no date"),
    ] {
        let error = Schedule::parse(expression, Tz::UTC).unwrap_err();
        assert!(error.contains(expected), "{expression}: {error}");
    }
}

/// Zones that change by an hour at night, at midnight, by half an hour and by two hours.
const ZONES: [Tz; 4] = [
    Tz::America__New_York,
    Tz::America__Santiago,
    Tz::Australia__Lord_Howe,
    Tz::Antarctica__Troll,
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_accepted_cron_expression_has_a_next_time(text in "([0-9*]{1,2}([-/,][0-9a-z]{1,2})? ){4,5}[0-7*]") {
        if let Ok(schedule) = Schedule::parse(&text, Tz::UTC) {
            prop_assert!(schedule.next_after(1_000).is_some_and(|next| next > 1_000));
        }
    }

    #[test]
    fn a_daily_time_occurs_on_every_day_exactly_once(zone in 0..ZONES.len(), hour in 0..4_u32, minute in 0..60_u32) {
        let zone = ZONES[zone];
        let schedule = Schedule::parse(&format!("{minute} {hour} * * *"), zone).unwrap();
        let first = schedule.next_after(ms("2026-01-01T00:00:00Z"));
        let times = std::iter::successors(first, |time| schedule.next_after(*time)).take(366);
        let dates: Vec<_> = times.map(|time| local(time, zone).date_naive()).collect();
        prop_assert_eq!(dates[0].iter_days().take(366).collect::<Vec<_>>(), dates);
    }

    #[test]
    fn frequent_schedule_keeps_its_interval_across_dst_changes(
        change in prop::sample::select(vec!["2026-03-08T05:00:00Z", "2026-11-01T04:00:00Z"]),
        later_ms in 0..14_400_000_u64,
    ) {
        let schedule = Schedule::parse("*/10 * * * *", Tz::America__New_York).unwrap();
        let after = ms(change) + later_ms;
        prop_assert_eq!(schedule.next_after(after), Some((after / 600_000 + 1) * 600_000));
    }
}

//! Parses ISO 8601 durations as Java does, from days down to seconds: `P7D`, `PT1H30M`, `PT0.5S`.

use std::time::Duration;

const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// Parses a duration. `text` must be in lower case. Signs are rejected, because a negative duration makes no sense
/// here.
pub(super) fn parse(text: &str) -> Option<Duration> {
    let (days, time) = match text.strip_prefix('p')?.split_once('t') {
        Some((_, "")) => return None,
        Some((days, time)) => (days, time),
        None => (text.strip_prefix('p')?, ""),
    };
    if days.is_empty() && time.is_empty() {
        return None;
    }
    sum(days, &UNITS[..1])?.checked_add(sum(time, &UNITS[1..])?)
}

/// Parses and sums numbers with these units. Each unit may occur at most once, in order.
fn sum(mut text: &str, units: &[(char, u64)]) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    for &(unit, seconds) in units {
        if let Some((number, rest)) = text.split_once(unit) {
            let (whole, fraction) = match number.split_once(['.', ',']) {
                Some((whole, fraction)) if unit == 's' => (whole, nanos(fraction)?),
                Some(_) => return None,
                None => (number, 0),
            };
            let seconds = digits(whole)?.checked_mul(seconds)?;
            sum = sum.checked_add(Duration::new(seconds, fraction))?;
            text = rest;
        }
    }
    text.is_empty().then_some(sum)
}

fn nanos(fraction: &str) -> Option<u32> {
    if fraction.is_empty() {
        return Some(0);
    }
    let nanos = digits(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
    u32::try_from(nanos).ok()
}

fn digits(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_8601_durations_are_parsed_as_in_java() {
        for (text, millis) in [
            ("p7d", 604_800_000),
            ("pt12h", 43_200_000),
            ("p1dt1h30m0.5s", 91_800_500),
            ("pt90m", 5_400_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "", "p", "pt", "7d", "pt7d", "p1h", "pt1s1m", "pt-5s", "pt1.5h", "ptxs", "pts",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}

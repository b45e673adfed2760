//! Parses a requested plugin version: an exact version, a range in Maven's notation (`[4,5)`, `(,5]`, `[1,2],[4,)`), or
//! `latest`.

use std::cmp::Ordering;
use std::fmt;

use crate::compare_versions;

/// Selects the newest version.
pub const LATEST_VERSION: &str = "latest";

/// One or several intervals, in ascending order.
#[derive(Clone, Debug)]
pub struct VersionRange(Vec<Interval>);

#[derive(Clone, Debug)]
struct Interval {
    low: Option<String>,
    high: Option<String>,
    includes_low: bool,
    includes_high: bool,
}

impl VersionRange {
    /// Parses a range, or returns `None` for `latest`. A bare version matches only itself.
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        let text = text.trim();
        if text == LATEST_VERSION {
            return Ok(None);
        }
        if text.starts_with(['[', '(']) {
            intervals(text).map(|found| Some(Self(found)))
        } else {
            interval(&format!("[{text}]")).map(|found| Some(Self(vec![found])))
        }
    }

    pub fn contains(&self, version: &str) -> bool {
        self.0.iter().any(|interval| interval.contains(version))
    }
}

impl Interval {
    fn contains(&self, version: &str) -> bool {
        let above = self
            .low
            .as_ref()
            .is_none_or(|low| match compare_versions(version, low) {
                Ordering::Greater => true,
                Ordering::Equal => self.includes_low,
                Ordering::Less => false,
            });
        let below = self
            .high
            .as_ref()
            .is_none_or(|high| match compare_versions(version, high) {
                Ordering::Less => true,
                Ordering::Equal => self.includes_high,
                Ordering::Greater => false,
            });
        above && below
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, interval) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            let open = if interval.includes_low { '[' } else { '(' };
            let close = if interval.includes_high { ']' } else { ')' };
            let low = interval.low.as_deref().unwrap_or_default();
            let high = interval.high.as_deref().unwrap_or_default();
            write!(f, "{comma}{open}{low},{high}{close}")?;
        }
        Ok(())
    }
}

fn intervals(text: &str) -> Result<Vec<Interval>, String> {
    let mut found: Vec<Interval> = Vec::new();
    let mut rest = text;
    while rest.starts_with(['[', '(']) {
        let Some(end) = rest.find([')', ']']) else {
            return Err(format!("Unbounded range: {text}"));
        };
        let (head, tail) = rest.split_at(end + 1);
        let next = interval(head)?;

        let overlaps = found
            .last()
            .and_then(|last| last.high.as_ref())
            .is_some_and(|high| {
                next.low
                    .as_ref()
                    .is_none_or(|low| compare_versions(low, high) == Ordering::Less)
            });
        if overlaps {
            return Err(format!("Ranges overlap: {text}"));
        }

        found.push(next);
        let tail = tail.trim();
        rest = tail.strip_prefix(',').map_or(tail, str::trim);
    }

    if rest.is_empty() {
        Ok(found)
    } else {
        Err(format!(
            "Only fully-qualified sets allowed in multiple set scenario: {text}"
        ))
    }
}

/// Parses one interval, including its brackets.
fn interval(text: &str) -> Result<Interval, String> {
    let includes_low = text.starts_with('[');
    let includes_high = text.ends_with(']');
    let inner = text
        .trim_start_matches(['[', '('])
        .trim_end_matches([']', ')'])
        .trim();

    let Some((low, high)) = inner.split_once(',') else {
        if !(includes_low && includes_high) {
            return Err(format!("Single version must be surrounded by []: {text}"));
        }
        return Ok(Interval {
            low: Some(inner.to_owned()),
            high: Some(inner.to_owned()),
            includes_low,
            includes_high,
        });
    };

    let bound = |version: &str| Some(version.trim().to_owned()).filter(|version| !version.is_empty());
    let low = bound(low);
    let high = bound(high);
    if let (Some(low), Some(high)) = (&low, &high) {
        let order = compare_versions(high, low);
        if order == Ordering::Less || (order == Ordering::Equal && !(includes_low && includes_high)) {
            return Err(format!("Range defies version ordering: {text}"));
        }
    }

    Ok(Interval {
        low,
        high,
        includes_low,
        includes_high,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn installed_4_3_1(asked: &str) -> Result<bool, String> {
        VersionRange::parse(asked).map(|range| range.is_none_or(|range| range.contains("4.3.1")))
    }

    #[test]
    fn version_ranges_match_as_in_kafka_connect() {
        for (asked, expected) in [
            ("4.3.1", Ok(true)),
            (" 4.3.1 ", Ok(true)),
            ("latest", Ok(true)),
            ("[4,5)", Ok(true)),
            ("(,5]", Ok(true)),
            (",5", Ok(true)),
            ("[1,2],[4,5]", Ok(true)),
            ("[4.3.1]", Ok(true)),
            ("4.3.1.0", Ok(true)),
            ("9", Ok(false)),
            ("", Ok(false)),
            ("4.3", Ok(false)),
            ("4.3.1-x", Ok(false)),
            ("LATEST", Ok(false)),
            ("a b", Ok(false)),
            ("1,2", Ok(false)),
            ("(4.3.1,)", Ok(false)),
            ("[4.3.0,4.3.1)", Ok(false)),
            ("[4.3.1-SNAPSHOT,4.3.1)", Ok(false)),
            ("[4,", Err("Unbounded range: [4,")),
            ("[4,5", Err("Unbounded range: [4,5")),
            ("(4)", Err("Single version must be surrounded by []: (4)")),
            ("[5,4]", Err("Range defies version ordering: [5,4]")),
            ("[1,3],[2,4]", Err("Ranges overlap: [1,3],[2,4]")),
            (
                "[1,2]x",
                Err("Only fully-qualified sets allowed in multiple set scenario: [1,2]x"),
            ),
        ] {
            assert_eq!(
                installed_4_3_1(asked),
                expected.map_err(str::to_owned),
                "{asked:?}"
            );
        }
    }

    #[test]
    fn version_range_is_displayed_in_interval_notation() {
        for (asked, printed) in [
            ("9", "[9,9]"),
            ("", "[,]"),
            ("[4,5)", "[4,5)"),
            ("(,5]", "(,5]"),
            ("[1,2],(4,)", "[1,2],(4,)"),
        ] {
            let range = VersionRange::parse(asked).unwrap().unwrap();
            assert_eq!(range.to_string(), printed);
        }
    }
}

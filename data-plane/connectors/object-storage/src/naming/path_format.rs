//! Joda-Time date patterns, as in `path.format`. Unlike in `SimpleDateFormat`, `Y` is the calendar year and weeks are
//! ISO weeks.

use chrono::{DateTime, Datelike, FixedOffset, Timelike};
use towpath_connect::{ConnectorError, Result};
use towpath_java_time::zone::Zone;

pub(super) struct PathFormat {
    parts: Vec<Part>,
    /// Whether the pattern produces locale-dependent text, such as month names.
    pub(super) has_words: bool,
}

enum Part {
    Strftime(String),
    /// A numeric field that strftime lacks, and its minimum width.
    Number(fn(&DateTime<FixedOffset>) -> u32, usize),
}

impl PathFormat {
    /// Parses a pattern. The error text is meant to follow the key's name in a message.
    pub(super) fn parse(pattern: &str) -> Result<Self, String> {
        let mut format = Self {
            parts: Vec::new(),
            has_words: false,
        };
        let mut is_quoted = false;
        let mut rest = pattern.chars().peekable();
        while let Some(c) = rest.next() {
            match c {
                '\'' if rest.next_if_eq(&c).is_none() => is_quoted = !is_quoted,
                '%' => format.push_strftime("%%"),
                _ if is_quoted || !c.is_ascii_alphabetic() => format.push_strftime(&c.to_string()),
                _ => {
                    let count = 1 + std::iter::from_fn(|| rest.next_if_eq(&c)).count();
                    format.push_field(c, count)?;
                }
            }
        }
        Ok(format)
    }

    fn push_field(&mut self, letter: char, count: usize) -> Result<(), String> {
        match letter {
            'D' => self.parts.push(Part::Number(Datelike::ordinal, count)),
            'k' => self
                .parts
                .push(Part::Number(|time| (time.hour() + 23) % 24 + 1, count)),
            'K' => self.parts.push(Part::Number(|time| time.hour() % 12, count)),
            _ => self.push_strftime(specifier(letter, count).ok_or_else(|| {
                format!(
                    "has `{}`, which is not supported; put plain text in single quotes, as in `'year'=YYYY`",
                    letter.to_string().repeat(count)
                )
            })?),
        }
        self.has_words |= matches!((letter, count), ('M', 3..) | ('E' | 'a', _));
        Ok(())
    }

    fn push_strftime(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Strftime(last)) => last.push_str(text),
            _ => self.parts.push(Part::Strftime(text.to_owned())),
        }
    }

    /// Formats `local`, a local time in `zone` given as milliseconds since 1970.
    pub(super) fn format(&self, local: i64, zone: Zone) -> Result<String> {
        let time = DateTime::from_timestamp_millis(local)
            .map(|time| time.naive_utc())
            .and_then(|time| time.and_local_timezone(zone.earlier_offset(time)?).single())
            .ok_or_else(|| {
                ConnectorError::data(
                    "the record's time is out of range; it must be in milliseconds since 1970",
                )
            })?;
        let text = |part: &Part| match part {
            Part::Strftime(pattern) => time.format(pattern).to_string(),
            Part::Number(number, digits) => format!("{:0digits$}", number(&time)),
        };
        Ok(self.parts.iter().map(text).collect())
    }
}

fn specifier(letter: char, count: usize) -> Option<&'static str> {
    let by_count: &[&str] = match letter {
        'Y' | 'y' => &["%Y", "%y", "%Y", "%Y"],
        'x' => &["%G", "%g", "%G", "%G"],
        'M' => &["%-m", "%m", "%b", "%B"],
        'w' => &["%-V", "%V"],
        'd' => &["%-d", "%d"],
        'e' => &["%u", "0%u"],
        'E' => &["%a", "%a", "%a", "%A"],
        'a' => &["%p"],
        'H' => &["%-H", "%H"],
        'h' => &["%-I", "%I"],
        'm' => &["%-M", "%M"],
        's' => &["%-S", "%S"],
        'S' if count == 3 => return Some("%3f"),
        'Z' => &["%z", "%:z"],
        _ => &[],
    };
    by_count.get(count - 1).copied()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use towpath_java_time::zone::UTC;

    use super::{PathFormat, Zone};

    #[test]
    fn pattern_fields_are_formatted_as_in_joda_time() {
        let format = PathFormat::parse("DD/DDD/kk/K/SSS/Z/ZZ").unwrap();
        let paris = Zone::parse("Europe/Paris").unwrap();
        // 2024-01-05T00:00:00.007 and 2024-07-01T13:00.
        assert_eq!(
            format.format(1_704_412_800_007, paris).unwrap(),
            "05/005/24/0/007/+0100/+01:00"
        );
        assert_eq!(
            format.format(1_719_838_800_000, paris).unwrap(),
            "183/183/13/1/000/+0200/+02:00"
        );
    }

    proptest! {
        #[test]
        fn quoted_text_in_path_format_is_literal(text in "[a-zA-Z%][a-zA-Z%'/é-]{0,12}") {
            let format = PathFormat::parse(&format!("'{}'YYYY", text.replace('\'', "''"))).unwrap();
            prop_assert_eq!(format.format(0, UTC).unwrap(), text + "1970");
        }

        #[test]
        fn an_accepted_pattern_formats_any_date(pattern in "[YxMwDdeEaHhkKmsSZ%'/]{0,8}", time in -(1_i64 << 50)..1 << 50) {
            if let Ok(format) = PathFormat::parse(&pattern) {
                prop_assert!(format.format(time, UTC).is_ok());
            }
        }
    }
}

//! Checks the delivery guarantees.
//!
//! - At-least-once: every number arrives, first arrivals are in order, and a redelivery starts from an earlier number.
//! - Exactly-once: each number arrives once, in order.
//!
//! With several partitions, a record without a key can go to any of them, including when it is resent. Order is
//! therefore checked only for single-partition topics, or when there are no duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::plan::Delivery;

/// One line that has arrived, in the order of its partition or file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub partition: u32,
    pub source: String,
    pub number: u64,
}

/// The range of each source's numbers that must arrive. Lower numbers may also arrive.
pub type Written = BTreeMap<String, Range<u64>>;

impl Line {
    /// Parses a line. A malformed line is attributed to an unknown source, which the checks report as a violation.
    pub fn read(text: &str) -> Self {
        Self::parse(text).unwrap_or_else(|| Self {
            partition: 0,
            source: text.to_owned(),
            number: 0,
        })
    }

    /// Parses `Partition:0\tsource:17`, or the same without the partition, as in a file.
    pub fn parse(text: &str) -> Option<Self> {
        let (partition, line) = match text.split_once('\t') {
            Some((partition, line)) => (partition.strip_prefix("Partition:")?.parse().ok()?, line),
            None => (0, text),
        };
        let (source, number) = line.split_once(':')?;
        Some(Self {
            partition,
            source: source.to_owned(),
            number: number.parse().ok()?,
        })
    }
}

/// Reports the numbers that were written but have not arrived.
pub fn missing(written: &Written, lines: &[Line]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (source, numbers) in written {
        let arrived = lines.iter().filter(|line| line.source == *source);
        let arrived: BTreeSet<u64> = arrived.map(|line| line.number).collect();
        let missing: Vec<u64> = numbers
            .clone()
            .filter(|number| !arrived.contains(number))
            .collect();
        if let (Some(first), Some(last)) = (missing.first(), missing.last()) {
            wrong.push(format!(
                "{} of the numbers {numbers:?} of \"{source}\" are missing, between {first} and {last}",
                missing.len()
            ));
        }
    }
    wrong
}

/// Returns all violations in the lines of a topic or file with `partitions` partitions.
pub fn check(delivery: Delivery, partitions: u32, written: &Written, lines: &[Line]) -> Vec<String> {
    let mut wrong = missing(written, lines);
    for line in lines {
        if written
            .get(&line.source)
            .is_none_or(|numbers| line.number >= numbers.end)
        {
            wrong.push(format!("{line:?} arrived but was never written"));
        }
    }
    for source in written.keys() {
        let own: Vec<&Line> = lines.iter().filter(|line| line.source == *source).collect();
        let found = match delivery {
            Delivery::AtLeastOnce if partitions == 1 => skipped(&own),
            Delivery::AtLeastOnce => None,
            Delivery::ExactlyOnce => repeated(&own).or_else(|| out_of_order(&own)),
        };
        wrong.extend(found);
    }
    wrong
}

/// Finds a number that first arrived before its predecessor.
fn skipped(lines: &[&Line]) -> Option<String> {
    let mut next = 0;
    for (index, line) in lines.iter().enumerate() {
        if line.number > next {
            return Some(format!(
                "\"{}\": {} arrived before {next}, after {:?}",
                line.source,
                line.number,
                last_numbers(&lines[..index])
            ));
        }
        next = next.max(line.number + 1);
    }
    None
}

fn repeated(lines: &[&Line]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let again: Vec<&&Line> = lines.iter().filter(|line| !seen.insert(line.number)).collect();
    let first = again.first()?;
    Some(format!(
        "\"{}\": {} numbers arrived more than once, the first is {}",
        first.source,
        again.len(),
        first.number
    ))
}

fn out_of_order(lines: &[&Line]) -> Option<String> {
    let mut last: BTreeMap<u32, u64> = BTreeMap::new();
    for line in lines {
        if let Some(before) = last.insert(line.partition, line.number)
            && before > line.number
        {
            return Some(format!(
                "\"{}\": {} arrived after {before} in partition {}",
                line.source, line.number, line.partition
            ));
        }
    }
    None
}

/// Finds an old record that ends up behind a newer one of its partition. If the two had the same key, a compacted topic
/// or an upsert would keep the old value. Resending a record is fine as long as all later records are resent after it.
pub fn stale(lines: &[Line]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut following = BTreeMap::new();
    let last_arrivals = lines
        .iter()
        .rev()
        .filter(|line| seen.insert((&line.source, line.number)));
    for line in last_arrivals {
        if let Some(older) = following.insert((&line.source, line.partition), line.number)
            && older < line.number
        {
            return Some(format!(
                "\"{}\": {older} was last written after {} in partition {}",
                line.source, line.number, line.partition
            ));
        }
    }
    None
}

/// Counts the duplicates, for the report.
pub fn repeats(lines: &[Line]) -> usize {
    let numbers: BTreeSet<(&str, u64)> = lines
        .iter()
        .map(|line| (line.source.as_str(), line.number))
        .collect();
    lines.len() - numbers.len()
}

fn last_numbers(lines: &[&Line]) -> Vec<u64> {
    let from = lines.len().saturating_sub(5);
    lines[from..].iter().map(|line| line.number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(numbers: &[u64]) -> Vec<Line> {
        let line = |number: &u64| Line {
            partition: 0,
            source: "s".to_owned(),
            number: *number,
        };
        numbers.iter().map(line).collect()
    }

    fn wrong(delivery: Delivery, count: u64, numbers: &[u64]) -> Vec<String> {
        let written = Written::from([("s".to_owned(), 0..count)]);
        check(delivery, 1, &written, &lines(numbers))
    }

    #[test]
    fn at_least_once_allows_duplicates_but_no_loss_or_reordering() {
        assert!(wrong(Delivery::AtLeastOnce, 4, &[0, 1, 2, 1, 2, 3]).is_empty());
        assert_eq!(wrong(Delivery::AtLeastOnce, 4, &[0, 1, 2]).len(), 1, "3 is lost");
        assert_eq!(
            wrong(Delivery::AtLeastOnce, 4, &[0, 2, 1, 3]),
            ["\"s\": 2 arrived before 1, after [0]"]
        );
    }

    #[test]
    fn exactly_once_allows_no_duplicates_loss_or_reordering() {
        assert!(wrong(Delivery::ExactlyOnce, 3, &[0, 1, 2]).is_empty());
        assert_eq!(wrong(Delivery::ExactlyOnce, 3, &[0, 1, 1, 2]).len(), 1);
        assert_eq!(wrong(Delivery::ExactlyOnce, 3, &[0, 2, 1]).len(), 1);
        assert_eq!(wrong(Delivery::ExactlyOnce, 3, &[0, 1]).len(), 1);
    }

    #[test]
    fn old_records_may_be_repeated_only_if_the_newer_ones_follow_again() {
        assert_eq!(stale(&lines(&[0, 1, 2, 3, 1, 2, 3, 4])), None);
        assert_eq!(
            stale(&lines(&[0, 1, 2, 3, 4, 5, 1, 2, 3])).unwrap(),
            "\"s\": 1 was last written after 5 in partition 0"
        );
    }

    #[test]
    fn delivered_record_that_was_never_written_is_a_violation() {
        assert_eq!(wrong(Delivery::AtLeastOnce, 1, &[0, 1]).len(), 1);
    }

    #[test]
    fn line_is_parsed_from_topic_and_file_formats() {
        let line = Line::parse("Partition:1\tnumbers-0:17").unwrap();
        assert_eq!(
            (line.partition, line.source.as_str(), line.number),
            (1, "numbers-0", 17)
        );
        assert_eq!(Line::parse("numbers-0:17").unwrap().partition, 0);
        assert_eq!(Line::parse("numbers-0:17numbers-0:18"), None);
    }
}

//! The IDs below the position that `incrementing` mode has not seen. The offset lists them as `3,7..9`.

use std::cmp::Reverse;
use std::sync::Arc;

/// How many ranges are kept. Most ranges are rollbacks and deleted rows, which are never filled.
const MAX_RANGES: usize = 200;

#[derive(Debug)]
pub(crate) struct MissingIds {
    /// Inclusive, disjoint and ascending.
    ranges: Vec<(i64, i64)>,
    /// The largest ID that has been sent.
    last: Option<i64>,
    /// The text of `ranges`, unless they have changed.
    text: Option<Arc<str>>,
}

impl MissingIds {
    pub(super) fn new(last: Option<i64>, stored: &str) -> Self {
        let mut ranges: Vec<(i64, i64)> = Vec::new();
        for (first, last) in stored.split(',').filter_map(parse_range) {
            if first <= last && ranges.last().is_none_or(|&(_, before)| before < first) {
                ranges.push((first, last));
            }
        }

        let mut ids = Self {
            ranges,
            last,
            text: None,
        };
        ids.rewind(last);
        ids
    }

    pub(crate) fn ranges(&mut self) -> &[(i64, i64)] {
        self.trim();
        &self.ranges
    }

    pub(crate) fn contains(&self, id: i64) -> bool {
        self.find(id).is_some()
    }

    /// Forgets everything above `last`, which the next read of new rows covers again.
    pub(crate) fn rewind(&mut self, last: Option<i64>) {
        self.last = last;
        self.ranges.retain(|&(first, _)| Some(first) <= last);
        if let Some(((_, end), last)) = self.ranges.last_mut().zip(last) {
            *end = last.min(*end);
        }
        self.text = None;
    }

    #[inline]
    pub(super) fn add(&mut self, id: i64) {
        if Some(id) <= self.last {
            return self.fill(id);
        }

        // Sequences start at 1.
        let expected = self.last.map_or(1, |last| last + 1);
        if expected < id {
            self.ranges.push((expected, id - 1));
            self.text = None;
        }
        self.last = Some(id);
    }

    fn fill(&mut self, id: i64) {
        let Some(index) = self.find(id) else {
            return;
        };
        let (first, last) = self.ranges[index];
        let below = (first < id).then(|| (first, id - 1));
        let above = (id < last).then(|| (id + 1, last));
        self.ranges.splice(index..=index, below.into_iter().chain(above));
        self.text = None;
    }

    fn find(&self, id: i64) -> Option<usize> {
        let index = self.ranges.partition_point(|&(_, last)| last < id);
        (self.ranges.get(index)?.0 <= id).then_some(index)
    }

    pub(super) fn text(&mut self) -> Option<Arc<str>> {
        if self.text.is_none() && !self.ranges.is_empty() {
            let ranges: Vec<String> = self.ranges().iter().map(format_range).collect();
            self.text = Some(ranges.join(",").into());
        }
        self.text.clone()
    }

    /// Keeps the newest ranges, which open transactions fill, and the widest, which are an idle application's blocks.
    fn trim(&mut self) {
        if self.ranges.len() <= MAX_RANGES {
            return;
        }

        let newest = self.ranges.split_off(self.ranges.len() - MAX_RANGES / 2);
        self.ranges
            .sort_unstable_by_key(|&(first, last)| Reverse((last.abs_diff(first), first)));
        self.ranges.truncate(MAX_RANGES / 2);
        self.ranges.sort_unstable();
        self.ranges.extend(newest);
    }
}

fn parse_range(text: &str) -> Option<(i64, i64)> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    Some((first.parse().ok()?, last.parse().ok()?))
}

fn format_range(&(first, last): &(i64, i64)) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first}..{last}")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn offset_in_the_middle_of_a_batch_ignores_the_later_ranges() {
        let mut ids = MissingIds::new(None, "");
        [2, 4, 8, 20].into_iter().for_each(|id| ids.add(id));
        let text = ids.text().unwrap();

        assert_eq!(&*text, "1,3,5..7,9..19");
        assert_eq!(MissingIds::new(Some(4), &text).ranges(), [(1, 1), (3, 3)]);
        assert_eq!(MissingIds::new(None, &text).ranges(), []);
    }

    #[test]
    fn idle_block_outlasts_many_rollbacks() {
        let mut ids = MissingIds::new(Some(10), "");
        (51..10_000).step_by(2).for_each(|id| ids.add(id));

        assert_eq!(ids.ranges().len(), MAX_RANGES);
        assert!(ids.contains(11) && ids.contains(9_998) && !ids.contains(52));
    }

    proptest! {
        #[test]
        fn ids_are_missing_until_they_are_added_across_restarts(added in prop::collection::vec(-20..150_i64, 1..80)) {
            let mut ids = MissingIds::new(Some(-21), "");
            for &id in &added {
                ids.add(id);
                ids = MissingIds::new(ids.last, &ids.text().unwrap_or_default());
            }

            let largest = *added.iter().max().unwrap();
            for id in -30..160 {
                prop_assert_eq!(ids.contains(id), (-20..largest).contains(&id) && !added.contains(&id));
            }
        }

        #[test]
        fn edited_offset_gives_ordered_ranges(text in "(-?[0-9]{1,19}|[.]{1,3}|,|x){0,20}", last: i64, id: i64) {
            let mut ids = MissingIds::new(Some(last), &text);
            ids.add(id);

            prop_assert!(ids.ranges().iter().all(|(first, last)| first <= last));
            prop_assert!(ids.ranges().is_sorted_by(|one, next| one.1 < next.0));
        }
    }
}

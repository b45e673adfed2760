//! Selects the dead letters for one request of a replay. A bulk replay starts with the oldest, so that an old value of a
//! key cannot overwrite a newer one. It ends where the DLQ ended at its start, so that it does not chase the records that
//! fail again.

use std::ops::ControlFlow;

use towpath_kafka_api::{ClientError, OffsetRanges, TopicReader};
use towpath_wire::v1;

use super::causes::cause_of;
use super::dead_letters::{MAX_DEAD_LETTERS, id_of};
use super::{RecordsError, Subject, checked_limit, cursor, refuse, window};

/// The size of the dead letters at which a selection ends. It leaves room for one more within a request's limit.
const MAX_BYTES: usize = window::MAX_BYTES / 4;
/// Separates the start offsets from the end offsets in a cursor. No topic name contains it.
const SEPARATOR: char = '~';

impl Subject<'_> {
    pub(super) fn select(&self, request: v1::ReplayRequest) -> Result<v1::LetterSelection, RecordsError> {
        self.check_replayable()?;
        let (reader, available) = self.open_dlq()?;

        let (letters, unread) = if request.is_bulk() {
            self.oldest_letters(&*reader, wanted_ranges(&request, &available)?, &request)?
        } else {
            (request.letters, OffsetRanges::new())
        };

        let first_offsets = available.iter().map(|(at, range)| (at.partition, range.start));
        Ok(v1::LetterSelection {
            topic: self.dlq_topic()?.to_owned(),
            topic_id: self.dlq_id(&*reader)?,
            first_offsets: first_offsets.collect(),
            letters,
            cursor: write_cursor(&unread),
            remaining: window::count(&unread),
        })
    }

    /// Returns the matching dead letters at the start of `ranges`, and the ranges that are left.
    fn oldest_letters(
        &self,
        reader: &dyn TopicReader,
        ranges: OffsetRanges,
        request: &v1::ReplayRequest,
    ) -> Result<(Vec<String>, OffsetRanges), RecordsError> {
        let limit = checked_limit(request.limit.unwrap_or(MAX_DEAD_LETTERS), MAX_DEAD_LETTERS)?;

        let mut letters = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut unread = reader.read(ranges.clone(), &mut |letter| {
            count += 1;
            bytes += window::size(&letter);
            if self.owns(&letter) && (request.all || cause_of(&letter).id == request.cause) {
                letters.push(id_of(&letter));
            }
            if count < limit && bytes < MAX_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        unread.retain(|_, range| !range.is_empty());

        if !unread.is_empty() && unread == ranges {
            let message = "no dead letter could be read in time: check the brokers, and try again";
            return Err(ClientError::Retriable(message.to_owned()).into());
        }
        Ok((letters, unread))
    }
}

/// Returns the part of the `available` offsets that the request's `cursor` and `before` leave.
fn wanted_ranges(
    request: &v1::ReplayRequest,
    available: &OffsetRanges,
) -> Result<OffsetRanges, RecordsError> {
    let wanted = match request.cursor.as_str() {
        "" => Some(available.clone()),
        text => parse_cursor(text).filter(|ranges| ranges.keys().all(|at| available.contains_key(at))),
    };
    let Some(mut wanted) = wanted else {
        return refuse(
            "`cursor` does not belong to this dead letter topic: pass the last response's, or omit it",
        );
    };

    for (at, range) in &mut wanted {
        range.start = range.start.max(available[at].start);
        range.end = range
            .end
            .min(available[at].end)
            .min(request.before.unwrap_or(i64::MAX));
    }
    wanted.retain(|_, range| !range.is_empty());
    Ok(wanted)
}

fn write_cursor(ranges: &OffsetRanges) -> String {
    if ranges.is_empty() {
        return String::new();
    }
    let starts = ranges.iter().map(|(at, range)| (at.clone(), range.start));
    let ends = ranges.iter().map(|(at, range)| (at.clone(), range.end));
    format!(
        "{}{SEPARATOR}{}",
        cursor::write(&starts.collect()),
        cursor::write(&ends.collect())
    )
}

fn parse_cursor(text: &str) -> Option<OffsetRanges> {
    let (starts, ends) = text.split_once(SEPARATOR)?;
    let ends = cursor::parse(ends)?;
    let ranges = cursor::parse(starts)?.into_iter().map(|(at, start)| {
        let end = *ends.get(&at)?;
        Some((at, start..end))
    });
    ranges.collect()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use towpath_connect::TopicPartition;

    use super::*;

    fn ranges<const N: usize>(topic: &str, ranges: [Range<i64>; N]) -> OffsetRanges {
        let at = |partition| TopicPartition {
            topic: topic.into(),
            partition,
        };
        (0..).map(at).zip(ranges).collect()
    }

    #[test]
    fn replay_cursor_excludes_newer_and_expired_dead_letters() {
        let mut request = v1::ReplayRequest {
            cursor: write_cursor(&ranges("dlq", [5..20, 0..3])),
            ..v1::ReplayRequest::default()
        };
        let available = ranges("dlq", [8..30, 0..9, 0..4]);
        assert_eq!(
            wanted_ranges(&request, &available).unwrap(),
            ranges("dlq", [8..20, 0..3])
        );

        request.before = Some(10);
        assert_eq!(
            wanted_ranges(&request, &available).unwrap(),
            ranges("dlq", [8..10, 0..3])
        );
        assert!(wanted_ranges(&request, &ranges("other", [0..30, 0..9])).is_err());
    }
}

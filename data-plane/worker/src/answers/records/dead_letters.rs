//! Finds a connector's dead letters.

use std::collections::BTreeSet;

use towpath_connect::ConverterRole;
use towpath_kafka_api::{ConsumedRecord, OffsetRanges, ReadAs, Subscription, TopicReader};
use towpath_wire::dead_letters::position;
use towpath_wire::v1;

use super::causes::by_cause;
use super::shown::{self, Decoder, brief};
use super::{RecordsError, Subject, checked_limit, refuse, window};

pub(super) const CONTEXT_PREFIX: &str = "__connect.errors.";
pub(super) const MAX_DEAD_LETTERS: u32 = 1_000;
/// The display limit for a key or value. It keeps a dead letter within the 4 MB message limit of gRPC clients.
const SHOWN_BYTES: usize = 512 << 10;

impl Subject<'_> {
    pub(super) fn dead_letters(
        &self,
        request: &v1::ListDeadLettersRequest,
    ) -> Result<v1::DeadLetters, RecordsError> {
        let limit = checked_limit(request.limit.unwrap_or(MAX_DEAD_LETTERS), MAX_DEAD_LETTERS)?;
        let (reader, mut ranges) = self.open_dlq()?;
        for range in ranges.values_mut() {
            range.end = request.before.unwrap_or(range.end).clamp(range.start, range.end);
        }

        let mut wanted = window::newest(&ranges, limit, limit);
        let shortened = wanted
            .iter()
            .filter(|(partition, range)| range.start > ranges[*partition].start);
        let before = shortened.map(|(_, range)| range.start).max();
        // End the page at the same offset in all partitions, so that no dead letter appears on two pages.
        for range in wanted.values_mut() {
            range.start = before.unwrap_or(range.start).clamp(range.start, range.end);
        }

        let (letters, unread) = window::read(&*reader, wanted, |letter| {
            self.owns(&letter).then_some(ConsumedRecord {
                key: None,
                value: None,
                ..letter
            })
        })?;

        Ok(v1::DeadLetters {
            topic: self.dlq_topic()?.to_owned(),
            topic_id: self.dlq_id(&*reader)?,
            causes: by_cause(letters),
            before,
            is_partial: !unread.is_empty(),
        })
    }

    pub(super) fn dead_letter(&self, id: String) -> Result<v1::DeadLetter, RecordsError> {
        let (reader, ranges) = self.open_dlq()?;
        let mut letter = self.find_dead_letters(&*reader, ranges, &[id])?.remove(0);
        let mut record = shown::raw(&letter, SHOWN_BYTES);
        let original_topic = context(&letter, "topic").map(brief);

        let mut decoded_value = None;
        if self.is_sink
            && let Some(topic) = &original_topic
        {
            letter.topic = topic.as_str().into();
            match Decoder::new(self)
                .and_then(|mut decoder| decoder.json(&letter, ConverterRole::Value, SHOWN_BYTES))
            {
                Ok(json) => decoded_value = Some(json),
                Err(error) => record
                    .problems
                    .push(shown::unreadable(ConverterRole::Value, &error)),
            }
        }

        Ok(v1::DeadLetter {
            record: Some(record),
            original_topic,
            decoded_value,
            topic_id: self.dlq_id(&*reader)?,
            is_replayed: false,
        })
    }

    /// Fetches the dead letters with these ids, without duplicates and in partition order. Fails if any is missing.
    pub(super) fn find_dead_letters(
        &self,
        reader: &dyn TopicReader,
        mut ranges: OffsetRanges,
        ids: &[String],
    ) -> Result<Vec<ConsumedRecord>, RecordsError> {
        if !(1..=MAX_DEAD_LETTERS as usize).contains(&ids.len()) {
            return refuse(format!(
                "`letters` must name from 1 to {MAX_DEAD_LETTERS} dead letters"
            ));
        }

        let mut places = ids
            .iter()
            .map(|id| place(id))
            .collect::<Result<BTreeSet<_>, _>>()?;
        for (at, range) in &mut ranges {
            let offsets = places.range((at.partition, range.start)..(at.partition, range.end));
            *range = offsets
                .clone()
                .min()
                .zip(offsets.max())
                .map_or(0..0, |(first, last)| first.1..last.1 + 1);
        }

        let (letters, unread) = window::read(reader, ranges, |letter| {
            (places.contains(&(letter.partition, letter.offset)) && self.owns(&letter)).then_some(letter)
        })?;
        if !unread.is_empty() {
            return refuse(
                "the dead letters could not be read within the limits of one request: name fewer, or lower the limit",
            );
        }

        for letter in &letters {
            places.remove(&(letter.partition, letter.offset));
        }
        match places.first() {
            None => Ok(letters),
            Some((partition, offset)) => Err(RecordsError::NotFound(format!(
                "connector \"{}\" has no dead letter {partition}:{offset}",
                self.name
            ))),
        }
    }

    /// Returns the ID of the DLQ topic, or an empty string if the brokers report none.
    pub(super) fn dlq_id(&self, reader: &dyn TopicReader) -> Result<String, RecordsError> {
        Ok(reader.topic_id(self.dlq_topic()?)?.unwrap_or_default())
    }

    pub(super) fn dlq_topic(&self) -> Result<&str, RecordsError> {
        const KEY: &str = "errors.deadletterqueue.topic.name";
        match self.config.get(KEY).map(str::trim) {
            None | Some("") => refuse(format!(
                "connector \"{}\" keeps no dead letters: set `{KEY}`",
                self.name
            )),
            Some(topic) => Ok(topic),
        }
    }

    pub(super) fn open_dlq(&self) -> Result<(Box<dyn TopicReader>, OffsetRanges), RecordsError> {
        let topic = Subscription::Topics(vec![self.dlq_topic()?.to_owned()]);
        let reader = self.reader(ReadAs::Producer)?;
        let ranges = window::available(&*reader, &reader.partitions(&topic)?)?;
        Ok((reader, ranges))
    }

    /// Whether the dead letter belongs to this connector. Connectors may share a DLQ topic, while the user's role may
    /// grant access to only one of them. A dead letter without context headers could be any connector's, so each lists it.
    pub(super) fn owns(&self, letter: &ConsumedRecord) -> bool {
        context(letter, "connector.name").is_none_or(|name| name == self.name)
    }
}

pub(super) fn id_of(letter: &ConsumedRecord) -> String {
    format!("{}:{}", letter.partition, letter.offset)
}

/// Returns the value of a `__connect.errors.*` header. If the name repeats, the last one is used, because earlier ones
/// came with the original record.
pub(super) fn context<'a>(letter: &'a ConsumedRecord, name: &str) -> Option<&'a str> {
    let (_, value) = letter
        .headers
        .iter()
        .rfind(|(key, _)| key.strip_prefix(CONTEXT_PREFIX) == Some(name))?;
    str::from_utf8(value.as_ref()?).ok()
}

fn place(id: &str) -> Result<(i32, i64), RecordsError> {
    match position(id) {
        Some(place) => Ok(place),
        None => refuse(format!(
            "`{}` does not name a dead letter: write PARTITION:OFFSET, for example `0:17`",
            brief(id)
        )),
    }
}

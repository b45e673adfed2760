//! Encodes the read position of a tap (live view of records) for the client to send back:
//! `orders:0=17,1=4/refunds:0=2`.

use towpath_connect::{TopicPartition, TopicPartitionOffsets};

pub(super) fn write(offsets: &TopicPartitionOffsets) -> String {
    let entries: Vec<_> = offsets.iter().collect();
    let topics = entries
        .chunk_by(|one, next| one.0.topic == next.0.topic)
        .map(|run| {
            let places: Vec<_> = run
                .iter()
                .map(|(at, offset)| format!("{}={offset}", at.partition))
                .collect();
            format!("{}:{}", run[0].0.topic, places.join(","))
        });
    topics.collect::<Vec<_>>().join("/")
}

pub(super) fn parse(text: &str) -> Option<TopicPartitionOffsets> {
    let mut offsets = TopicPartitionOffsets::new();
    for entry in text.split_terminator('/') {
        let (topic, places) = entry.split_once(':')?;
        for place in places.split(',') {
            let (partition, offset) = place.split_once('=')?;
            offsets.insert(
                TopicPartition {
                    topic: topic.into(),
                    partition: partition.parse().ok()?,
                },
                offset.parse().ok()?,
            );
        }
    }
    Some(offsets)
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn cursor_round_trips_and_is_rejected_if_malformed() {
        let mut random = StdRng::seed_from_u64(22);
        for size in 0..200 {
            let entry = |_| {
                let topic = format!("a.b-{}", random.random_range(0..9));
                (
                    TopicPartition {
                        topic: topic.into(),
                        partition: random.random_range(0..50),
                    },
                    random.random_range(0..i64::MAX),
                )
            };
            let offsets = (0..size).map(entry).collect();
            let text = write(&offsets);
            assert_eq!(parse(&text), Some(offsets));
            assert_eq!(parse(&format!("{text},")), None);
        }
    }
}

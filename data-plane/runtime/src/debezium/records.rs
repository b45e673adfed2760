//! Finds the Debezium release that wrote a connector's newest records.

use std::ops::ControlFlow;
use std::sync::Arc;

use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients, Mark, ReadAs, Subscription, TopicReader};

/// How many offsets are read from the end of each partition. One is not enough, because the last offsets may be
/// tombstones or transaction markers.
const OFFSETS_PER_PARTITION: i64 = 10;
/// The values of `source.connector`, the field that follows `source.version`.
const CONNECTORS: [&[u8]; 3] = [b"postgresql", b"mysql", b"mariadb"];
/// The bytes between the values of `source.version` and `source.connector` in JSON. In Avro the separator is only a
/// length, and in Protobuf a tag and a length.
const JSON_SEPARATOR: &[u8] = br#"","connector":""#;
const QUALIFIER: &[u8] = b".Final";

/// Returns `source.version` of the newest record that has it. Returns `None` if there is none, or if some partitions
/// were not read in time.
///
/// # Errors
/// When Kafka is unavailable, or the client may not read a topic.
pub async fn version_in_topics(
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    client: ReadAs,
    topics: Subscription,
) -> Result<Option<String>, ClientError> {
    let found = tokio::task::spawn_blocking(move || newest(&*clients.reader(&owner, client)?, &topics));
    found
        .await
        .map_err(|error| ClientError::Fatal(error.to_string()))?
}

fn newest(reader: &dyn TopicReader, topics: &Subscription) -> Result<Option<String>, ClientError> {
    let partitions = reader.partitions(topics)?;
    let starts = reader.offsets(&partitions, Mark::Start)?;
    let ends = reader.offsets(&partitions, Mark::End)?;
    let ranges = ends.into_iter().filter_map(|(partition, end)| {
        let start = (end - OFFSETS_PER_PARTITION).max(*starts.get(&partition)?);
        (start < end).then_some((partition, start..end))
    });
    let mut newest = None;
    let unread = reader.read(ranges.collect(), &mut |record| {
        let version = record.value.as_deref().and_then(version_in);
        newest = newest
            .take()
            .max(version.map(|version| (record.timestamp, version)));
        ControlFlow::Continue(())
    })?;
    Ok(newest.filter(|_| unread.is_empty()).map(|(_, version)| version))
}

/// Finds `source.version` without a converter: JSON, Avro and Protobuf all store it as plain text. The last match is
/// used, because the row's columns come earlier and could also match.
fn version_in(value: &[u8]) -> Option<String> {
    (0..value.len()).rev().find_map(|at| {
        let (before, rest) = value.split_at(at);
        let after = rest.strip_prefix(QUALIFIER)?;
        let next = [after.strip_prefix(JSON_SEPARATOR), after.get(1..), after.get(2..)];
        let is_connector = |next: &[u8]| CONNECTORS.iter().any(|name| next.starts_with(name));
        let number = before
            .rsplit(|byte| !byte.is_ascii_digit() && *byte != b'.')
            .next()?;
        let number = std::str::from_utf8(number).ok()?;
        let is_version = number.split('.').map(str::is_empty).eq([false; 3]);
        (is_version && next.into_iter().flatten().any(is_connector)).then(|| format!("{number}.Final"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn column_that_holds_a_version_is_not_taken_for_the_release() {
        assert_eq!(version_in(br#"{"version":"5.6.1.Final","name":"mysql"}"#), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(48), ..ProptestConfig::default() })]

        #[test]
        fn release_is_found_in_json_avro_and_protobuf(
            row: Vec<u8>,
            source in prop::sample::select(vec![
                r#""source":{"version":"2.7.3.Final","connector":"postgresql","name":"#,
                "\x162.7.3.Final\x0amysql\x08shop",
                "\x0a\x0b2.7.3.Final\x12\x07mariadb\x1a",
            ]),
        ) {
            prop_assert_eq!(version_in(&row), None);
            let found = version_in(&[row.as_slice(), source.as_bytes()].concat());
            prop_assert_eq!(found.as_deref(), Some("2.7.3.Final"));
        }
    }
}

//! Writes a sink's dead letters back to their original topics. All of them are validated before the first is sent.

use std::collections::HashSet;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use tokio::runtime::Handle;
use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConverterRole, TopicPartition};
use towpath_kafka_api::{ClientError, ConsumedRecord, Delivery, OutgoingRecord, ReadAs};
use towpath_wire::v1;

use super::dead_letters::{CONTEXT_PREFIX, context, id_of};
use super::shown::{Decoder, unreadable};
use super::{RecordsError, Subject, refuse};

/// The timeout for sending. It exceeds `delivery.timeout.ms`, so that the producer's own error is reported.
const SEND_TIME: Duration = Duration::from_secs(25);
/// Overrides for the replay producer. They keep it separate from the tasks' producers, and prevent deliveries long
/// after the request has failed.
const PRODUCER: [(&str, &str); 4] = [
    ("client.id", "connector-replay"),
    ("delivery.timeout.ms", "20000"),
    ("linger.ms", "0"),
    ("acks", "all"),
];

impl Subject<'_> {
    pub(super) fn replay(&self, request: &v1::ReplayRequest) -> Result<v1::Replayed, RecordsError> {
        self.check_replayable()?;
        let key = bytes_of("key", request.key.as_ref())?;
        let value = bytes_of("value", request.value.as_ref())?;
        if request.letters.len() > 1 && (key.is_some() || value.is_some()) {
            return refuse("a new key or value applies to one dead letter: replay them one at a time");
        }

        let mut letters = self.find_dead_letters(&request.letters)?;
        // Remove duplicates: a task that dies before it commits writes a second dead letter for the same record.
        let mut seen = HashSet::new();
        letters.retain(|letter| {
            let place = ["topic", "partition", "offset"].map(|name| context(letter, name).map(str::to_owned));
            seen.insert((place, letter.timestamp))
        });

        let allowed = self
            .reader(ReadAs::Consumer)?
            .partitions(&self.environment.subscription(self.config)?)?;
        let ids: Vec<_> = letters.iter().map(id_of).collect();
        let mut decoder = Decoder::new(self)?;
        let mut records = Vec::new();
        for (token, mut letter) in (0..).zip(letters) {
            let origin = origin(&letter, &allowed)?;
            self.environment.check_topic(&origin.topic, TopicAccess::Write)?;

            // Keep the original partition only if the key is unchanged.
            let partition = (key.is_none() || key == letter.key).then_some(origin.partition);
            letter.topic = origin.topic;
            letter.key = key.clone().or(letter.key);
            letter.value = value.clone().or(letter.value);

            // The DLQ headers start at the last `__connect.errors.topic`. Earlier ones came with the original record.
            let ours = letter
                .headers
                .iter()
                .rposition(|(name, _)| name.strip_prefix(CONTEXT_PREFIX) == Some("topic"));
            let original = letter
                .headers
                .iter()
                .take(ours.expect("the origin was read from this header"));
            letter.headers = original.cloned().collect();

            for role in [ConverterRole::Key, ConverterRole::Value] {
                if let Err(error) = decoder.read(&letter, role) {
                    return refuse(format!(
                        "nothing was sent, because dead letter {} would fail again: {}",
                        id_of(&letter),
                        unreadable(role, &error)
                    ));
                }
            }

            let ConsumedRecord {
                topic,
                key,
                value,
                timestamp,
                headers,
                ..
            } = letter;
            records.push(OutgoingRecord {
                topic,
                partition,
                key,
                owns_value: false,
                value,
                timestamp,
                headers,
                token,
            });
        }
        Ok(self.send(&ids, &records)?)
    }

    fn check_replayable(&self) -> Result<(), RecordsError> {
        if !self.is_sink {
            return refuse(
                "a source's dead letters cannot be sent again, because they would bypass its transforms and converters: \
                 fix the data in the source system, or rewind the offsets",
            );
        }
        let worker = &self.environment.plugins.worker;
        let brokers = |client: &str| {
            let own = self.config.get(&format!("{client}.override.bootstrap.servers"));
            own.or(worker.get(&format!("{client}.bootstrap.servers")))
                .or(worker.get("bootstrap.servers"))
        };
        if brokers("consumer") != brokers("producer") {
            return refuse(
                "the dead letters might go to the wrong cluster: the connector's consumer and producer need the same \
                 `bootstrap.servers`",
            );
        }
        Ok(())
    }

    /// Sends the records. Each record's token is its index in both `records` and `ids`.
    fn send(&self, ids: &[String], records: &[OutgoingRecord]) -> Result<v1::Replayed, ClientError> {
        let mut deliveries = Vec::new();
        let produced = tokio::time::timeout(SEND_TIME, self.produce(records, &mut deliveries));
        let mut failure = match Handle::current().block_on(produced) {
            Ok(produced) => produced.err(),
            Err(_) => Some(ClientError::Fatal("Kafka did not answer in time".to_owned())),
        };

        let mut sent = Vec::new();
        for Delivery { token, result } in deliveries {
            let index = usize::try_from(token).expect("a token is an index");
            match result {
                Ok(position) => sent.push(v1::SentLetter {
                    letter: ids[index].clone(),
                    topic: records[index].topic.to_string(),
                    partition: position.partition,
                    offset: position.offset,
                }),
                Err(error) => failure = Some(error),
            }
        }

        tracing::info!(
            connector = self.name,
            records = sent.len(),
            "dead letters sent again"
        );

        let Some(failure) = failure else {
            return Ok(v1::Replayed { sent });
        };
        let open: Vec<_> = ids
            .iter()
            .filter(|id| sent.iter().all(|sent| sent.letter != **id))
            .cloned()
            .collect();
        Err(ClientError::Fatal(format!(
            "{} of {} dead letters were sent: {failure}; check the topic before you replay these again: {}",
            sent.len(),
            ids.len(),
            open.join(" ")
        )))
    }

    async fn produce(
        &self,
        records: &[OutgoingRecord],
        deliveries: &mut Vec<Delivery>,
    ) -> Result<(), ClientError> {
        let mut owner = self.owner("producer.override.");
        for (key, value) in PRODUCER {
            owner.overrides.insert(key, value);
        }
        let mut producer = self.environment.clients.producer(&owner).await?;
        let mut taken = 0;
        while taken < records.len() {
            taken += producer.send(&records[taken..]).await?;
            while deliveries.len() < taken {
                producer.delivered().await;
                producer.drain_deliveries(deliveries);
            }
        }
        Ok(())
    }
}

/// Returns the partition that a dead letter came from. Anyone who can write to the DLQ topic can forge these headers,
/// so the partition must be one that the connector reads.
fn origin(letter: &ConsumedRecord, allowed: &[TopicPartition]) -> Result<TopicPartition, RecordsError> {
    let id = id_of(letter);
    let partition = context(letter, "partition").and_then(|text| text.parse().ok());
    let (Some(topic), Some(partition)) = (context(letter, "topic"), partition) else {
        return refuse(format!(
            "nothing was sent, because dead letter {id} does not say where it came from: set \
             `errors.deadletterqueue.context.headers.enable=true` for future dead letters"
        ));
    };

    let origin = TopicPartition {
        topic: topic.into(),
        partition,
    };
    if !allowed.contains(&origin) {
        return refuse(format!(
            "nothing was sent, because dead letter {id} came from partition {partition} of topic \"{topic}\", which the \
             connector does not read"
        ));
    }
    Ok(origin)
}

fn bytes_of(part: &str, replacement: Option<&v1::Replacement>) -> Result<Option<Bytes>, RecordsError> {
    let Some(v1::Replacement { format, text }) = replacement else {
        return Ok(None);
    };
    match format.as_str() {
        "text" => Ok(Some(text.clone().into())),
        "base64" => match BASE64_STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => refuse(format!("`{part}.text` must be base64, padded and on one line")),
        },
        _ => refuse(format!("`{part}.format` must be `text` or `base64`")),
    }
}

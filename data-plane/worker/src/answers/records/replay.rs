//! Writes a sink's dead letters back to their original topics. All of them are validated before the first is sent.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use tokio::runtime::Handle;
use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConverterRole, ErrorKind, TopicPartition};
use towpath_kafka_api::{ClientError, ConsumedRecord, Delivery, OutgoingRecord, ReadAs};
use towpath_wire::dead_letters::position;
use towpath_wire::v1::{self, SkippedLetter};

use super::dead_letters::{CONTEXT_PREFIX, context, id_of};
use super::shown::{Decoder, brief, unreadable};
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

/// The topic, partition, offset and timestamp of the record that failed. A task that dies before it commits writes a
/// second dead letter for the same record.
type RecordIdentity = ([Option<String>; 3], Option<i64>);

/// The replacements for a dead letter's key and value.
struct Edit {
    key: Option<Bytes>,
    value: Option<Bytes>,
}

/// What will happen to each dead letter of a batch.
#[derive(Default)]
struct Plan {
    /// Each record's token is its index here and in `letters`.
    records: Vec<OutgoingRecord>,
    /// The IDs of each record's dead letters. The record is sent from the first.
    letters: Vec<Vec<String>>,
    skipped: Vec<SkippedLetter>,
}

impl Subject<'_> {
    /// Serves a control plane that cannot mark dead letters, because its upgrade is incomplete.
    pub(super) fn replay_unmarked(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, RecordsError> {
        if request.is_edit() && request.letters.len() > 1 {
            return refuse("a new key or value applies to one dead letter: replay them one at a time");
        }
        let outcome = self.replay(v1::ReplayBatch {
            letters: request.letters.clone(),
            request: Some(request),
            replayed: Vec::new(),
        })?;
        match outcome.failure {
            Some(failure) => Err(ClientError::Fatal(failure).into()),
            None => Ok(outcome.replayed.unwrap_or_default()),
        }
    }

    pub(super) fn replay(&self, batch: v1::ReplayBatch) -> Result<v1::BatchReplayed, RecordsError> {
        self.check_replayable()?;
        let request = batch.request.unwrap_or_default();
        let edit = Edit {
            key: bytes_of("key", request.key.as_ref())?,
            value: bytes_of("value", request.value.as_ref())?,
        };

        let (reader, ranges) = self.open_dlq()?;
        let letters = self.find_dead_letters(&*reader, ranges, &batch.letters)?;
        let replayed = batch.replayed.iter().filter_map(|id| position(id)).collect();
        let plan = self.plan(letters, &replayed, &edit)?;

        let mut failed = plan
            .skipped
            .iter()
            .filter(|skipped| skipped.code == SkippedLetter::FAILED);
        if let Some(SkippedLetter { letter, reason, .. }) = failed.next().filter(|_| !request.is_bulk()) {
            return refuse(format!(
                "nothing was sent, because dead letter {letter} cannot be replayed: {reason}"
            ));
        }

        let (deliveries, failure) = self.send(&plan.records);
        let outcome = plan.outcome(deliveries, failure, &request);
        let records = outcome
            .replayed
            .as_ref()
            .map_or(0, |replayed| replayed.sent.len());
        tracing::info!(connector = self.name, records, "dead letters replayed");
        Ok(outcome)
    }

    fn plan(
        &self,
        letters: Vec<ConsumedRecord>,
        replayed: &BTreeSet<(i32, i64)>,
        edit: &Edit,
    ) -> Result<Plan, RecordsError> {
        let subscription = self.environment.subscription(self.config)?;
        let allowed = self.reader(ReadAs::Consumer)?.partitions(&subscription)?;
        let mut decoder = Decoder::new(self)?;

        let mut plan = Plan::default();
        let (replayed, letters): (Vec<_>, Vec<_>) = letters
            .into_iter()
            .partition(|letter| replayed.contains(&(letter.partition, letter.offset)));
        plan.skipped
            .extend(replayed.iter().map(id_of).map(SkippedLetter::already_replayed));
        let replayed: HashMap<_, _> = replayed
            .iter()
            .map(|letter| (identity(letter), id_of(letter)))
            .collect();

        let mut planned = HashMap::<RecordIdentity, usize>::new();
        for letter in letters {
            let id = id_of(&letter);
            let identity = identity(&letter);
            if let Some(other) = replayed.get(&identity) {
                plan.skipped.push(SkippedLetter::duplicate(id, other));
                continue;
            }
            if let Some(&index) = planned.get(&identity) {
                plan.letters[index].push(id);
                continue;
            }

            let record = match origin(&letter, &allowed) {
                Ok(origin) => {
                    self.environment.check_topic(&origin.topic, TopicAccess::Write)?;
                    restore(letter, origin, edit, &mut decoder)?
                }
                Err(reason) => Err(reason),
            };
            match record {
                Ok(record) => {
                    let index = plan.records.len();
                    planned.insert(identity, index);
                    plan.letters.push(vec![id]);
                    plan.records.push(OutgoingRecord {
                        token: index as u64,
                        ..record
                    });
                }
                Err(reason) => plan.skipped.push(SkippedLetter::failed(id, reason)),
            }
        }
        Ok(plan)
    }

    pub(super) fn check_replayable(&self) -> Result<(), RecordsError> {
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

    /// Returns the delivery reports, and the error because of which some are missing.
    fn send(&self, records: &[OutgoingRecord]) -> (Vec<Delivery>, Option<ClientError>) {
        let mut deliveries = Vec::new();
        if records.is_empty() {
            return (deliveries, None);
        }

        let produced = tokio::time::timeout(SEND_TIME, self.produce(records, &mut deliveries));
        let failure = match Handle::current().block_on(produced) {
            Ok(produced) => produced.err(),
            Err(_) => Some(ClientError::Fatal("Kafka did not answer in time".to_owned())),
        };
        (deliveries, failure)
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

impl Plan {
    /// Accounts for every dead letter. A bulk replay continues after a record that Kafka has rejected, but not after any
    /// other error, because the next records would overtake those that were not sent.
    fn outcome(
        self,
        mut deliveries: Vec<Delivery>,
        mut failure: Option<ClientError>,
        request: &v1::ReplayRequest,
    ) -> v1::BatchReplayed {
        let mut sent = Vec::new();
        let mut skipped = self.skipped;
        let mut unconfirmed: BTreeSet<usize> = (0..self.records.len()).collect();

        deliveries.sort_by_key(|delivery| delivery.token);
        for Delivery { token, result } in deliveries {
            let index = usize::try_from(token).expect("a token is an index");
            let ids = &self.letters[index];
            match result {
                Ok(position) => {
                    sent.push(v1::SentLetter {
                        letter: ids[0].clone(),
                        topic: self.records[index].topic.to_string(),
                        partition: position.partition,
                        offset: position.offset,
                    });
                    skipped.extend(
                        ids[1..]
                            .iter()
                            .map(|id| SkippedLetter::duplicate(id.clone(), &ids[0])),
                    );
                }
                Err(ClientError::Refused(reason)) if request.is_bulk() => {
                    skipped.extend(
                        ids.iter()
                            .map(|id| SkippedLetter::failed(id.clone(), brief(&reason))),
                    );
                }
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            }
            unconfirmed.remove(&index);
        }
        skipped.sort_by_cached_key(|skipped| position(&skipped.letter));

        let unconfirmed: Vec<_> = unconfirmed
            .into_iter()
            .map(|index| self.letters[index][0].as_str())
            .collect();
        let failure = failure.map(|failure| {
            format!(
                "{} of {} dead letters were sent: {failure}; check the topic before you replay these again: {}",
                sent.len(),
                self.records.len(),
                unconfirmed.join(" ")
            )
        });
        let replayed = v1::Replayed {
            sent,
            skipped,
            ..v1::Replayed::default()
        };
        v1::BatchReplayed {
            replayed: Some(replayed),
            failure,
        }
    }
}

fn identity(letter: &ConsumedRecord) -> RecordIdentity {
    let place = ["topic", "partition", "offset"].map(|name| context(letter, name).map(str::to_owned));
    (place, letter.timestamp)
}

/// Returns the partition that a dead letter came from, or why it cannot be replayed. Anyone who can write to the DLQ
/// topic can forge these headers, so the partition must be one that the connector reads.
fn origin(letter: &ConsumedRecord, allowed: &[TopicPartition]) -> Result<TopicPartition, String> {
    let partition = context(letter, "partition").and_then(|text| text.parse().ok());
    let (Some(topic), Some(partition)) = (context(letter, "topic"), partition) else {
        return Err("it does not say where it came from: set `errors.deadletterqueue.context.headers.enable=true` for \
                    future dead letters"
            .to_owned());
    };

    let origin = TopicPartition {
        topic: topic.into(),
        partition,
    };
    if !allowed.contains(&origin) {
        return Err(format!(
            "it came from partition {partition} of topic \"{}\", which the connector does not read",
            brief(topic)
        ));
    }
    Ok(origin)
}

/// Rebuilds the original record. The inner error says why the sink could not read it, and the outer one is a failure that
/// would affect every record, such as an unavailable schema registry.
fn restore(
    mut letter: ConsumedRecord,
    origin: TopicPartition,
    edit: &Edit,
    decoder: &mut Decoder,
) -> Result<Result<OutgoingRecord, String>, RecordsError> {
    // Keep the original partition only if the key is unchanged.
    let partition = (edit.key.is_none() || edit.key == letter.key).then_some(origin.partition);
    letter.topic = origin.topic;
    letter.key = edit.key.clone().or(letter.key);
    letter.value = edit.value.clone().or(letter.value);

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
        match decoder.read(&letter, role) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::Retriable => {
                return refuse(format!("nothing was sent, because {}", unreadable(role, &error)));
            }
            Err(error) => return Ok(Err(format!("it would fail again: {}", unreadable(role, &error)))),
        }
    }

    Ok(Ok(OutgoingRecord {
        topic: letter.topic,
        partition,
        key: letter.key,
        owns_value: false,
        value: letter.value,
        timestamp: letter.timestamp,
        headers: letter.headers,
        token: 0,
    }))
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

#[cfg(test)]
mod tests {
    use towpath_connect::source::Position;

    use super::*;

    /// Delivers two records that have two dead letters each. The first is acknowledged, and the second gets `error`.
    /// Returns the IDs of the sent letters, those of the skipped ones with their codes, and the failure.
    fn deliver(error: ClientError) -> (Vec<String>, Vec<String>, Option<String>) {
        let record = OutgoingRecord {
            topic: "orders".into(),
            partition: None,
            key: None,
            value: None,
            owns_value: false,
            timestamp: None,
            headers: Vec::new().into(),
            token: 0,
        };
        let plan = Plan {
            records: vec![record; 2],
            letters: [["0:0", "0:2"], ["0:1", "0:3"]]
                .map(|ids| ids.map(str::to_owned).to_vec())
                .to_vec(),
            skipped: Vec::new(),
        };
        let position = Position {
            partition: 0,
            offset: 7,
        };
        let results = (0..).zip([Ok(position), Err(error)]);
        let deliveries = results.map(|(token, result)| Delivery { token, result });
        let request = v1::ReplayRequest {
            all: true,
            ..v1::ReplayRequest::default()
        };

        let outcome = plan.outcome(deliveries.collect(), None, &request);
        let replayed = outcome.replayed.unwrap();
        let skipped = replayed
            .skipped
            .iter()
            .map(|skipped| format!("{} {}", skipped.letter, skipped.code));
        (
            replayed.sent.into_iter().map(|sent| sent.letter).collect(),
            skipped.collect(),
            outcome.failure,
        )
    }

    #[test]
    fn bulk_replay_continues_after_a_rejected_record() {
        let (sent, skipped, failure) = deliver(ClientError::Refused("too large".to_owned()));
        assert_eq!(sent, ["0:0"]);
        assert_eq!(skipped, ["0:1 failed", "0:2 duplicate", "0:3 failed"]);
        assert_eq!(failure, None);
    }

    #[test]
    fn failed_replay_reports_as_delivered_only_what_kafka_has_acknowledged() {
        let (sent, skipped, failure) = deliver(ClientError::Fatal("timed out".to_owned()));
        assert_eq!(sent, ["0:0"]);
        assert_eq!(skipped, ["0:2 duplicate"]);
        assert!(failure.unwrap().ends_with("replay these again: 0:1"));
    }
}

//! Checks the newest records of a connector's topics against its converters, for `kcctl migrate`. It is part of a
//! validation, because the connector is not stored yet and so cannot be tapped. No record is returned, nothing is written
//! and no schema is registered.

mod format;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_config::secrets::{SecretScope, masked};
use towpath_config::tenant::TopicAccess;
use towpath_config::validation::{Warning, WarningKind};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConverterRole, ErrorKind};
use towpath_kafka_api::{ConsumedRecord, ReadAs, Subscription};

use super::shown::{Decoder, brief, serialized};
use super::{Answering, RecordsError, Subject, window};

/// The key that requests a sample. Its value lists a source's topics; a sink's come from its configuration.
pub(in crate::answers) const SAMPLE_TOPICS: &str = "towpath.sample.topics";
/// The keys of the warnings that report the result. There is always at least one.
const MISMATCH: &str = "towpath.sample.mismatch";
const INCONCLUSIVE: &str = "towpath.sample.inconclusive";
const CHECKED: &str = "towpath.sample.checked";

const OFFSETS_PER_PARTITION: u32 = 20;
const MAX_OFFSETS: u32 = 2_000;
/// The maximum number of findings, and of topics named in one. A CDC source can have thousands of topics.
const MAX_LISTED: usize = 10;

pub(in crate::answers) struct SampleRequest {
    /// The connector configuration, which must have passed validation, including its tenant's allowlists.
    pub(in crate::answers) raw: ConfigMap,
    /// The value of [`SAMPLE_TOPICS`].
    pub(in crate::answers) topics: String,
    pub(in crate::answers) is_sink: bool,
}

/// The names of the topics to sample, and the records that were read from each.
type Sample = BTreeMap<String, Vec<ConsumedRecord>>;

impl Answering {
    pub(in crate::answers) async fn sample(&self, request: SampleRequest, timeout: Duration) -> Vec<Warning> {
        let environment = self.environment.clone();
        let check = move || {
            let resolved = environment.resolved_unchecked(&request.raw)?;
            let subject = Subject {
                environment: &environment,
                name: request.raw.get("name").unwrap_or_default(),
                config: &resolved.config,
                is_sink: request.is_sink,
            };
            subject.check_sample(&request.topics)
        };

        let scope = SecretScope::request().with_tenant(self.environment.tenant.as_ref());
        let checked = async {
            let slot = Arc::clone(&self.readers).acquire_owned().await.ok()?;
            let checked = tokio::task::spawn_blocking(move || {
                let _slot = slot;
                scope.enter(|| check().unwrap_or_else(|error| vec![not_checked(&describe(&error))]))
            });
            checked.await.ok()
        };

        match tokio::time::timeout(timeout, checked).await {
            Ok(Some(findings)) => findings,
            Ok(None) => vec![not_checked("see the worker's log")],
            Err(_) => vec![not_checked("the topics could not be read in time")],
        }
    }
}

impl Subject<'_> {
    fn check_sample(&self, topics: &str) -> Result<Vec<Warning>, RecordsError> {
        // Read first, because the decoder's time for schema lookups starts when it is created.
        let sample = self.read_sample(topics);
        let mut decoder = match Decoder::new(self) {
            Ok(decoder) => decoder,
            Err(error) => return Ok(vec![finding(MISMATCH, describe(&error))]),
        };
        let sample = sample?;
        if sample.is_empty() {
            return Ok(vec![not_checked("no topic of the connector is known")]);
        }

        let mut findings: Vec<Warning> = Vec::new();
        let mut empty = Vec::new();
        let mut matching = Vec::new();
        for (topic, records) in &sample {
            let found = [ConverterRole::Key, ConverterRole::Value]
                .map(|role| self.check_topic(&mut decoder, topic, records, role));
            match found {
                [None, None] if records.is_empty() => empty.push(topic.as_str()),
                [None, None] => matching.push(records.len()),
                found => findings.extend(found.into_iter().flatten()),
            }
        }

        findings.sort_by_key(|found| found.key != MISMATCH);
        if findings.len() > MAX_LISTED {
            let more = findings.split_off(MAX_LISTED).len();
            findings.push(finding(
                INCONCLUSIVE,
                format!("{more} more findings about formats are not shown"),
            ));
        }

        if !empty.is_empty() {
            findings.push(not_checked(&format!(
                "no records could be read from {}",
                listed(&empty)
            )));
        }
        if !matching.is_empty() {
            let records = matching.iter().sum::<usize>();
            let topics = matching.len();
            let message = format!("{records} sampled record(s) of {topics} topic(s) match the converters");
            findings.push(finding(CHECKED, message));
        }

        Ok(findings)
    }

    fn read_sample(&self, topics: &str) -> Result<Sample, RecordsError> {
        let (client, subscription) = if self.is_sink {
            (ReadAs::Consumer, self.environment.subscription(self.config)?)
        } else {
            let names = topics.split(',').map(str::trim).filter(|name| !name.is_empty());
            (
                ReadAs::Producer,
                Subscription::Topics(names.map(str::to_owned).collect()),
            )
        };
        let mut names: BTreeSet<String> = match &subscription {
            Subscription::Topics(names) if names.is_empty() => return Ok(Sample::new()),
            Subscription::Topics(names) => names.iter().cloned().collect(),
            Subscription::Pattern(_) => BTreeSet::new(),
        };

        let reader = self.reader(client)?;
        let mut partitions = reader.partitions(&subscription)?;
        partitions.retain(|partition| {
            self.environment
                .check_topic(&partition.topic, TopicAccess::Read)
                .is_ok()
        });
        names.extend(partitions.iter().map(|partition| partition.topic.to_string()));

        // Prefer a few partitions of every topic to all partitions of some.
        partitions.sort_by_key(|partition| partition.partition);
        partitions.truncate(window::MAX_PARTITIONS);
        let available = window::available(&*reader, &partitions)?;
        let wanted = window::newest(&available, OFFSETS_PER_PARTITION, MAX_OFFSETS);

        let mut sample: Sample = names.into_iter().map(|name| (name, Vec::new())).collect();
        for record in window::read(&*reader, wanted, Some)?.0 {
            sample.entry(record.topic.to_string()).or_default().push(record);
        }
        Ok(sample)
    }

    /// Checks the keys or the values of one topic. If only a minority does not match, those may be ordinary bad
    /// records.
    fn check_topic(
        &self,
        decoder: &mut Decoder,
        topic: &str,
        records: &[ConsumedRecord],
        role: ConverterRole,
    ) -> Option<Warning> {
        let side = role.name();
        let present = records.iter().filter(|record| serialized(record, role).is_some());
        let total = present.clone().count();
        let errors = present.filter_map(|record| format::check(self, decoder, record, role).err());
        let (different, failed): (Vec<_>, Vec<_>) = errors.partition(|error| error.kind() == ErrorKind::Data);

        let Some(example) = different.last() else {
            let cause = describe(failed.first()?);
            return Some(not_checked(&format!(
                "the {side}s of topic \"{topic}\" could not be decoded: {cause}"
            )));
        };

        let count = different.len();
        let message = format!(
            "{count} of {total} sampled {side}s of topic \"{topic}\" do not match `{side}.converter`: {}",
            describe(example)
        );
        Some(finding(
            if 2 * count > total { MISMATCH } else { INCONCLUSIVE },
            message,
        ))
    }
}

/// Builds a finding. Findings are advisory, because the caller decides whether a mismatch stops it.
fn finding(key: &str, message: String) -> Warning {
    Warning {
        key: key.to_owned(),
        message,
        kind: WarningKind::Advisory,
    }
}

fn not_checked(reason: &str) -> Warning {
    finding(
        INCONCLUSIVE,
        format!("the record format was not checked: {reason}"),
    )
}

fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    brief(&masked(&Chain(error).to_string()))
}

fn listed(topics: &[&str]) -> String {
    let (shown, more) = topics.split_at(topics.len().min(MAX_LISTED));
    let shown = format!("topic(s) \"{}\"", shown.join("\", \""));
    match more.len() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

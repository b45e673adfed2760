//! Tests of converters that make lookups in an external service. A record waits for the lookup, and is never lost,
//! duplicated or treated as a bad record because of it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use towpath_connect::*;
use towpath_kafka_api::{ClientOwner, ConsumedRecord, OutgoingRecord};
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;
use crate::plugins::{Script, script};

/// The scripted behaviour of the service, and the requests that it received.
#[derive(Debug, Default)]
pub(crate) struct Service {
    is_down: bool,
    /// The service's response time.
    takes: Duration,
    /// The characters looked up in each successful request.
    requests: Vec<String>,
    refused: u64,
}

/// A converter that must look up a text's first character before converting the text. It writes that character as a
/// header, and expects the header when reading.
#[derive(Debug)]
struct Asking {
    script: Arc<Script>,
    known: BTreeSet<char>,
    open: BTreeSet<char>,
}

pub(crate) fn plugin() -> Plugin {
    Plugin {
        class: "test.AskingConverter",
        aliases: &[],
        version: "1",
        config_def: || ConfigDef::new(),
        factory: PluginFactory::Converter(|config, _role| {
            Ok(Box::new(Asking {
                script: script(config.get("script").unwrap()),
                known: BTreeSet::new(),
                open: BTreeSet::new(),
            }))
        }),
    }
}

impl Asking {
    fn check(&mut self, text: &str) -> Result<char> {
        let first = text.chars().next().unwrap();
        if self.known.contains(&first) {
            return Ok(first);
        }
        self.open.insert(first);
        Err(ConnectorError::retriable(format!("'{first}' is not known yet")))
    }
}

impl Converter for Asking {
    fn from_connect(&mut self, _: &str, _: Option<&SchemaRef>, _: &Value) -> Result<Option<Bytes>> {
        Err(ConnectorError::bug("it has to see the headers"))
    }

    fn to_connect(&mut self, _: &str, _: Option<&Bytes>) -> Result<SchemaAndValue> {
        Err(ConnectorError::bug("it has to see the headers"))
    }

    fn from_connect_with_headers(
        &mut self,
        _topic: &str,
        headers: &mut Vec<RawHeader>,
        _schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let text = value.as_str().unwrap();
        let first = self.check(text)?;
        headers.push(("first".into(), Some(first.to_string().into())));
        Ok(Some(text.to_owned().into()))
    }

    fn to_connect_with_headers(
        &mut self,
        _topic: &str,
        headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        let text = std::str::from_utf8(bytes.unwrap()).unwrap();
        if text == "bad" {
            return Err(ConnectorError::data("nobody can read this"));
        }
        let first = self.check(text)?;
        assert_eq!(headers, [("first".into(), Some(first.to_string().into()))]);
        Ok(SchemaAndValue {
            schema: Some(Schema::required(Type::String)),
            value: Value::string(text),
        })
    }

    fn lookup(&mut self) -> Option<Lookup<'_>> {
        if self.open.is_empty() {
            return None;
        }
        Some(Box::pin(async {
            let takes = self.script.with(|s| s.service.takes);
            tokio::time::sleep(takes).await;
            let asked = String::from_iter(&self.open);
            self.script.with(|s| {
                if s.service.is_down {
                    s.service.refused += 1;
                    return Err(ConnectorError::retriable("connection refused"));
                }
                s.service.requests.push(asked);
                Ok(())
            })?;
            self.known.append(&mut self.open);
            Ok(())
        }))
    }
}

const FOR_EVER: (&str, &str) = ("errors.retry.timeout", "-1");
const TOLERANT: [(&str, &str); 2] = [
    ("errors.tolerance", "all"),
    ("errors.deadletterqueue.topic.name", "dead"),
];

/// Returns connector settings with the lookup converter and a transform that records what it sees.
fn keys(harness: &Harness, more: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
    let converter = [
        ("value.converter", "test.AskingConverter"),
        ("value.converter.script", harness.name()),
    ];
    [&harness.scripted_transform()[..], &converter, &TOLERANT, more].concat()
}

/// Appends records with the header that the converter expects.
async fn append(harness: &Harness, texts: &str) {
    let owner = ClientOwner {
        connector: "test".into(),
        task: 0,
        overrides: ConfigMap::new(),
    };
    let mut producer = harness.environment.clients.producer(&owner).await.unwrap();
    let record = |text: &str| OutgoingRecord {
        topic: "in".into(),
        partition: None,
        key: None,
        owns_value: false,
        value: Some(text.to_owned().into()),
        timestamp: None,
        headers: vec![(
            "first".into(),
            Some(Bytes::copy_from_slice(&text.as_bytes()[..1])),
        )]
        .into(),
        token: 0,
    };
    let records: Vec<OutgoingRecord> = texts.split(' ').map(record).collect();
    assert_eq!(producer.send(&records).await.unwrap(), records.len());
    // The in-memory Kafka stores the records only when their delivery reports are drained.
    producer.drain_deliveries(&mut Vec::new());
}

fn requests(harness: &Harness) -> Vec<String> {
    harness.script.with(|s| s.service.requests.clone())
}

fn refused(harness: &Harness) -> u64 {
    harness.script.with(|s| s.service.refused)
}

fn seen(harness: &Harness) -> String {
    harness.script.with(|s| s.transformed.join(" "))
}

/// Asserts that the status keeps showing the connection error, and never reverts to the less useful "trying again".
fn says_all_along_what_is_wrong(harness: &Harness) {
    let reports = harness.seen.reports.lock().unwrap();
    let traces = reports.iter().filter_map(|report| report.trace.as_deref());
    let since = traces.skip_while(|trace| !trace.contains("connection refused"));
    let others: Vec<&str> = since
        .filter(|trace| !trace.contains("connection refused"))
        .collect();
    assert!(others.is_empty(), "{others:?}");
}

#[tokio::test(start_paused = true)]
async fn sink_batch_makes_one_combined_lookup() {
    let mut harness = Harness::new("ask-once");
    append(&harness, "a1 b1 a2 bad c1 b2 a3").await;
    harness.start_sink_with(&keys(&harness, &[]));
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-ask-once", "in") == Some(7)
        })
        .await;
    assert_eq!(harness.taken(), "a1 b1 a2 c1 b2 a3");
    assert_eq!(seen(&harness), harness.taken(), "a transform sees a record once");
    assert_eq!(requests(&harness), ["abc"]);
    assert_eq!(
        harness.kafka.records("dead").len(),
        1,
        "one was bad, whatever the others wait for"
    );
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_waits_out_a_lookup_outage_without_skipping_records() {
    let mut harness = Harness::new("ask-away");
    harness.script.with(|s| {
        s.service.is_down = true;
        s.service.takes = Duration::from_secs(10);
    });
    append(&harness, "a1 b1 a2").await;
    harness.start_sink_with(&keys(&harness, &[FOR_EVER]));
    harness
        .until("the status says what it waits for", |h| {
            h.trace().contains("connection refused")
        })
        .await;
    let trace = harness.trace();
    assert!(
        trace.contains("the value of the record at offset 0 of topic \"in\", partition 0"),
        "{trace}"
    );
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(harness.last_state(), Some(UnitState::Running));
    assert!(refused(&harness) > 10);
    says_all_along_what_is_wrong(&harness);
    harness.script.with(|s| s.service.is_down = false);
    append(&harness, "c1").await;
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-ask-away", "in") == Some(4)
        })
        .await;
    assert_eq!(harness.taken(), "a1 b1 a2 c1");
    assert_eq!(seen(&harness), harness.taken());
    assert!(harness.kafka.records("dead").is_empty());
    harness
        .until("the status says no more", |h| {
            h.seen.reports.lock().unwrap().last().unwrap().trace.is_none()
        })
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_stays_in_its_consumer_group_during_a_slow_lookup() {
    let mut harness = Harness::new("ask-slow");
    harness
        .script
        .with(|s| s.service.takes = Duration::from_secs(100));
    append(&harness, "a1 b1").await;
    harness.start_sink_with(&keys(&harness, &[]));
    harness.until("it is opened", |h| h.events() == ["open 1"]).await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    harness.kafka.rebalance();
    harness
        .until("it follows the group", |h| {
            h.events() == ["open 1", "close 1", "open 1"]
        })
        .await;
    assert!(requests(&harness).is_empty(), "there is no answer yet");
    harness.units.set_target(&harness.unit(), TargetState::Paused);
    harness
        .until("it can be paused", |h| h.last_state() == Some(UnitState::Paused))
        .await;
    harness.units.set_target(&harness.unit(), TargetState::Running);
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-ask-slow", "in") == Some(2)
        })
        .await;
    assert_eq!(harness.taken(), "a1 b1");

    append(&harness, "c1").await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    let stopped = tokio::time::Instant::now();
    harness.stop().await;
    assert!(
        stopped.elapsed() < Duration::from_secs(2),
        "{:?}",
        stopped.elapsed()
    );
    assert_eq!(harness.kafka.committed("connect-ask-slow", "in"), Some(2));
}

#[tokio::test(start_paused = true)]
async fn sink_fails_on_a_long_lookup_outage_and_resumes_after_it() {
    let mut harness = Harness::new("ask-over");
    append(&harness, "a1").await;
    harness.start_sink_with(&keys(&harness, &[("errors.retry.timeout", "5000")]));
    harness.until("the first is taken", |h| h.taken() == "a1").await;
    harness.script.with(|s| s.service.is_down = true);
    append(&harness, "a2 b1 a3").await;
    harness
        .until("it has failed", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    let trace = harness.trace();
    assert!(
        trace.contains("offset 2 of topic \"in\"") && trace.contains("`errors.retry.timeout`"),
        "{trace}"
    );
    assert_eq!(harness.taken(), "a1 a2");
    assert_eq!(harness.kafka.committed("connect-ask-over", "in"), Some(2));
    harness.script.with(|s| s.service.is_down = false);
    harness
        .until("it has come back by itself", |h| h.taken() == "a1 a2 b1 a3")
        .await;
    assert!(harness.kafka.records("dead").is_empty());
    assert_eq!(harness.diagnostics().record_error_count, 0);
    harness.stop().await;
}

/// The `first` headers of the records that were produced.
fn firsts(records: &[ConsumedRecord]) -> String {
    let of = |record: &ConsumedRecord| {
        let headers = record.headers.iter().map(|(_, value)| value.clone().unwrap());
        String::from_utf8(headers.collect::<Vec<_>>().concat()).unwrap()
    };
    records.iter().map(of).collect()
}

async fn a_source_waits_and_leaves_nothing_out(mut harness: Harness) {
    harness.script.with(|s| {
        s.numbers = 30;
        s.service.is_down = true;
        s.service.takes = Duration::from_secs(10);
    });
    harness.start_source(&keys(&harness, &[FOR_EVER]));
    harness
        .until("the status says what it waits for", |h| {
            h.trace().contains("connection refused")
        })
        .await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert!(harness.produced().is_empty());
    says_all_along_what_is_wrong(&harness);
    harness.script.with(|s| s.service.is_down = false);
    harness.until("all are there", |h| h.produced().len() == 30).await;
    assert_eq!(harness.produced(), (0..30).collect::<Vec<_>>());
    let all: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    assert_eq!(seen(&harness), all.join(" "), "a transform sees a record once");
    assert_eq!(
        firsts(&harness.kafka.records("numbers")),
        "012345678911111111112222222222"
    );
    assert!(harness.kafka.records("dead").is_empty());
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_waits_out_a_lookup_outage() {
    a_source_waits_and_leaves_nothing_out(Harness::new("ask-source")).await;
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_waits_out_a_lookup_outage() {
    a_source_waits_and_leaves_nothing_out(Harness::exactly_once("ask-source-once")).await;
}

async fn a_source_fails_and_goes_on(mut harness: Harness) {
    harness.script.with(|s| s.numbers = 3);
    harness.start_source(&keys(&harness, &[]));
    harness
        .until("the first are there", |h| h.produced().len() == 3)
        .await;
    harness.script.with(|s| {
        s.service.is_down = true;
        s.numbers = 20;
    });
    harness
        .until("it has failed", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    assert!(harness.trace().contains(r#"{"n":3}"#), "{}", harness.trace());
    harness.script.with(|s| s.service.is_down = false);
    harness
        .until("it has come back by itself", |h| h.produced().len() == 20)
        .await;
    harness.stop().await;
    assert_eq!(harness.produced(), (0..20).collect::<Vec<_>>());
    assert!(harness.kafka.records("dead").is_empty());
}

#[tokio::test(start_paused = true)]
async fn source_fails_on_a_long_lookup_outage_and_resumes_after_it() {
    a_source_fails_and_goes_on(Harness::new("ask-source-over")).await;
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_fails_on_a_long_lookup_outage_and_resumes_after_it() {
    a_source_fails_and_goes_on(Harness::exactly_once("ask-source-once-over")).await;
}

#[tokio::test(start_paused = true)]
async fn source_can_be_stopped_during_a_lookup() {
    let mut harness = Harness::new("ask-source-stopped");
    harness.script.with(|s| {
        s.numbers = 5;
        s.service.takes = Duration::from_secs(1_000_000);
    });
    harness.start_source(&keys(&harness, &[]));
    harness
        .until("it is asked", |h| !h.script.with(|s| s.transformed.is_empty()))
        .await;
    let stopped = tokio::time::Instant::now();
    harness.stop().await;
    assert!(
        stopped.elapsed() < Duration::from_secs(2),
        "{:?}",
        stopped.elapsed()
    );
    assert_eq!(harness.stored(), None);
}

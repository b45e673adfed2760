//! Tests how each bulk response is handled. The responses are mocked, because a real server sends some of them only
//! when it is broken.

use std::sync::Arc;

use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectRecord, SinkRecord, TimestampType, TopicPartitionOffsets, Value};
use towpath_search_client::flavour::Flavour;
use towpath_testkit::http::{Mock, reply};

use super::*;
use crate::bulk::{Action, Entry, Operation};
use crate::stalls::Stalls;
use crate::tracker::Tracker;

struct Fixture {
    client: Client,
    policy: Policy,
    tracker: Tracker,
    stalls: Arc<Stalls>,
    context: SinkTaskContext,
}

impl Fixture {
    fn new(more: &[(&str, &str)]) -> Self {
        let mut config: ConfigMap = [("connection.url", "http://127.0.0.1:9")].into_iter().collect();
        for &(key, value) in more {
            config.insert(key, value);
        }
        let settings = Settings::read(Flavour::Confluent, &config).unwrap();
        let context = SinkTaskContext::new("c", 0);
        Self {
            client: Client::new(&settings.connection).unwrap(),
            policy: Policy::new(&settings, context.clone()),
            tracker: Tracker::default(),
            stalls: Arc::default(),
            context,
        }
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::new(&self.client, &self.policy, self.stalls.for_bulk())
    }

    /// Builds a bulk of updates at offsets 0, 1, 2 and so on.
    fn bulk(&mut self, count: i64) -> Bulk {
        self.bulk_of(count, Sharing::InTurn(1))
    }

    fn bulk_of(&mut self, count: i64, sharing: Sharing) -> Bulk {
        let mut bulk = Bulk::new();
        for offset in 0..count {
            let record = ConnectRecord::of_value("t".into(), None, Value::Null);
            let record = SinkRecord::new(record, 0, offset, TimestampType::CreateTime);
            let start = bulk.body.len();
            bulk.body.extend_from_slice(b"{}\n");
            let operation = Operation {
                entry: Entry {
                    action: Action::Update,
                    sharing,
                },
                partition: self.tracker.partition(&record),
                record: record.reference(),
                text: start..bulk.body.len(),
            };
            operation.mark_buffered();
            bulk.operations.push(operation);
        }
        bulk
    }

    /// Returns the committable offset: every entry before it is written or abandoned.
    fn decided(&self) -> i64 {
        let place = towpath_connect::TopicPartition {
            topic: "t".into(),
            partition: 0,
        };
        let delivered: TopicPartitionOffsets = [(place.clone(), 100)].into_iter().collect();
        self.tracker.committable(&delivered)[&place]
    }
}

fn answer(status: u16, body: &str) -> HttpResponse {
    HttpResponse {
        status,
        body: body.as_bytes().to_vec(),
        login_advice: "",
    }
}

/// Builds a bulk response with one item per status.
fn items(statuses: &[u16]) -> HttpResponse {
    let item =
        |status: &u16| format!(r#"{{"update":{{"status":{status},"error":{{"type":"some_exception"}}}}}}"#);
    let items: Vec<String> = statuses.iter().map(item).collect();
    answer(
        200,
        &format!(r#"{{"errors":true,"items":[{}]}}"#, items.join(",")),
    )
}

fn is_again(step: &Step, wanted: RetryCause) -> bool {
    matches!(step, Step::Again(retry_cause, _) if *retry_cause == wanted)
}

#[tokio::test]
async fn http_status_determines_whether_a_bulk_is_retried_split_or_fatal() {
    let mut fixture = Fixture::new(&[]);
    let mut bulk = fixture.bulk(2);
    let mut delivery = fixture.delivery();

    for (status, retry_cause) in [
        (429, RetryCause::Busy),
        (502, RetryCause::Busy),
        (503, RetryCause::Busy),
        (504, RetryCause::Busy),
        (500, RetryCause::ServerError),
        (599, RetryCause::ServerError),
    ] {
        let step = delivery
            .on_response(&mut bulk, &answer(status, "<html>"))
            .await
            .unwrap();
        assert!(is_again(&step, retry_cause), "{status}: {step:?}");
    }

    for (status, body) in [(400, r#"{"error":{"type":"parse_exception"}}"#), (413, "<html>")] {
        let step = delivery
            .on_response(&mut bulk, &answer(status, body))
            .await
            .unwrap();
        assert_eq!(step, Step::Split);
    }

    let body =
        r#"{"error":{"type":"security_exception","reason":"no permissions for [indices:data/write/bulk]"}}"#;
    for status in [401, 403, 404, 302] {
        let error = delivery
            .on_response(&mut bulk, &answer(status, body))
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains(&format!("status {status}")) && text.contains("no permissions"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn status_400_for_a_single_entry_bulk_marks_the_document_malformed() {
    let refusal = answer(
        400,
        r#"{"error":{"type":"parse_exception","reason":"unexpected 'a value'"},"status":400}"#,
    );
    let mut fixture = Fixture::new(&[]);
    let mut bulk = fixture.bulk(1);
    let error = fixture
        .delivery()
        .on_response(&mut bulk, &refusal)
        .await
        .unwrap_err();
    let text = Chain(&error).to_string();
    assert!(
        text.contains("offset 0 of topic \"t\"")
            && text.contains("parse_exception")
            && !text.contains("a value"),
        "{text}"
    );

    let mut fixture = Fixture::new(&[("behavior.on.malformed.documents", "warn")]);
    let mut bulk = fixture.bulk(1);
    let step = fixture.delivery().on_response(&mut bulk, &refusal).await.unwrap();
    assert_eq!((step, fixture.decided()), (Step::Done, 100));
    let reported = fixture.context.take_outgoing().reported;
    assert!(reported.len() == 1 && reported[0].left_out, "{reported:?}");
}

#[tokio::test]
async fn bulk_retry_resends_only_the_failed_entries() {
    let mut fixture = Fixture::new(&[]);
    let mut bulk = fixture.bulk(4);

    let step = fixture
        .delivery()
        .on_response(&mut bulk, &items(&[200, 500, 201, 503]))
        .await
        .unwrap();
    assert!(
        is_again(&step, RetryCause::Busy),
        "what is waited for comes first: {step:?}"
    );
    let left: Vec<i64> = bulk.operations.iter().map(Operation::offset).collect();
    assert_eq!((left, fixture.decided()), (vec![1, 3], 1));

    let mut delivery = fixture.delivery();
    let step = delivery
        .on_response(&mut bulk, &items(&[200, 429]))
        .await
        .unwrap();
    assert!(is_again(&step, RetryCause::Busy), "{step:?}");
    assert_eq!(
        delivery.on_response(&mut bulk, &items(&[200])).await.unwrap(),
        Step::Done
    );
    assert_eq!(fixture.decided(), 100);
}

#[tokio::test]
async fn entry_with_a_server_error_is_retried() {
    for status in [500, 501, 505, 599] {
        let mut fixture = Fixture::new(&[]);
        let mut bulk = fixture.bulk(3);
        let step = fixture
            .delivery()
            .on_response(&mut bulk, &items(&[200, status, 200]))
            .await
            .unwrap();
        assert!(is_again(&step, RetryCause::ServerError), "{status}");
        assert_eq!((bulk.operations.len(), fixture.decided()), (1, 1), "{status}");
    }
}

/// Builds a bulk response whose only item is a version conflict.
fn newer(current: i64, ours: i64) -> HttpResponse {
    let reason = format!(
        "[k]: version conflict, current version [{current}] is higher than the one provided [{ours}]"
    );
    answer(
        200,
        &format!(
            r#"{{"items":[{{"index":{{"status":409,"error":{{"type":"version_conflict_engine_exception","reason":"{reason}"}}}}}}]}}"#
        ),
    )
}

#[tokio::test]
async fn version_conflict_from_out_of_order_bulks_is_not_an_error() {
    let mut fixture = Fixture::new(&[("behavior.on.version.conflict", "fail")]);
    let mut earlier = fixture.bulk_of(2, Sharing::ByOffset(1));
    let mut later = earlier.split_last().unwrap();
    assert_eq!(
        fixture
            .delivery()
            .on_response(&mut later, &items(&[200]))
            .await
            .unwrap(),
        Step::Done
    );
    let step = fixture
        .delivery()
        .on_response(&mut earlier, &newer(1, 0))
        .await
        .unwrap();
    assert_eq!((step, fixture.decided()), (Step::Done, 100));
    assert!(fixture.context.take_outgoing().is_empty());
}

#[tokio::test]
async fn superseded_entry_is_not_resent() {
    let mut fixture = Fixture::new(&[]);
    let mut earlier = fixture.bulk_of(2, Sharing::ByOffset(1));
    let mut later = earlier.split_last().unwrap();
    fixture
        .delivery()
        .on_response(&mut later, &items(&[200]))
        .await
        .unwrap();
    // No server listens at the URL, so this would retry forever if it sent a request.
    fixture.delivery().run(earlier).await.unwrap();
    assert_eq!(fixture.decided(), 100);
}

#[tokio::test]
async fn entry_with_a_server_error_is_retried_up_to_max_retries() {
    for (last, succeeds) in [(200, true), (500, false)] {
        let server = Mock::start(move |request| reply(200, items(&[[500, 500, last][request.repeats]]).body));
        let mut fixture = Fixture::new(&[
            ("connection.url", &server.url),
            ("max.retries", "2"),
            ("retry.backoff.ms", "1"),
        ]);

        let bulk = fixture.bulk(1);
        let written = fixture.delivery().run(bulk).await;
        assert_eq!(server.requests().len(), 3);
        if succeeds {
            written.unwrap();
            assert_eq!(fixture.decided(), 100);
        } else {
            let text = towpath_connect::error::Chain(&written.unwrap_err()).to_string();
            assert!(
                text.contains("in 3 tries") && text.ends_with("some_exception"),
                "{text}"
            );
            assert_eq!(fixture.decided(), 0);
        }
    }
}

#[tokio::test]
async fn conflicting_update_is_retried_and_then_skipped() {
    let mut fixture = Fixture::new(&[]);
    let mut bulk = fixture.bulk(1);
    let mut delivery = fixture.delivery();
    let step = delivery.on_response(&mut bulk, &items(&[409])).await.unwrap();
    assert_eq!(step, Step::Contended);
    delivery.contended = CONTENDED_TRIES;
    assert_eq!(
        delivery.on_response(&mut bulk, &items(&[409])).await.unwrap(),
        Step::Done
    );
    assert_eq!(fixture.decided(), 100);
    assert_eq!(fixture.context.take_outgoing().reported.len(), 1);
}

#[tokio::test]
async fn forbidden_entry_fails_the_task_and_earlier_offsets_stay_committable() {
    let mut fixture = Fixture::new(&[("behavior.on.malformed.documents", "ignore")]);
    let mut bulk = fixture.bulk(3);
    let error = fixture
        .delivery()
        .on_response(&mut bulk, &items(&[200, 403, 200]))
        .await
        .unwrap_err();
    let text = Chain(&error).to_string();
    assert!(text.contains("offset 1 of topic \"t\""), "{text}");
    assert_eq!(fixture.decided(), 1);
    assert!(fixture.context.take_outgoing().reported.is_empty());
}

#[tokio::test]
async fn a_bulk_of_closed_partitions_is_not_sent() {
    let mut fixture = Fixture::new(&[]);
    let bulk = fixture.bulk(3);
    let place = towpath_connect::TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    fixture.tracker.close(&[place]);
    // No server listens at the URL, so this would retry forever if it sent a request.
    fixture.delivery().run(bulk).await.unwrap();
}

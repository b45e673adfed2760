//! Tests clients whose broker responds late. Requests and wakeups are counted; no test measures speed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::ClientConfig;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use towpath_librdkafka::{BatchProducer, ErrorCode, GroupEvent, Lane, MockBroker, Stop};
use towpath_testkit::wait_until;

use crate::support::{
    BUFFER, DEADLINE, Latest, Record, collect_deliveries, consumer, deliver, deliveries, event, join,
    numbered, numbers, partition, producer_config, read, unique,
};

struct Setup {
    lane: Lane,
    producer: BatchProducer,
    latest: Arc<Latest>,
    topic: Arc<str>,
    broker: MockBroker,
}

impl Setup {
    /// Starts a producer that has written the record 0 to partition 0, and then delays the broker's responses.
    async fn start(partitions: i32, delay: Duration, configure: impl FnOnce(&mut ClientConfig)) -> Self {
        let (topic, broker) = (unique("distant"), MockBroker::start().unwrap());
        broker.create_topic(&topic, partitions).unwrap();
        let mut config = producer_config(&broker.bootstrap_servers());
        configure(config.set("statistics.interval.ms", "20"));
        let latest = Arc::new(Latest::default());
        let producer = BatchProducer::new(&config, BUFFER).unwrap();
        let producer = producer.with_listener(Arc::clone(&latest) as _);
        let mut lane = producer.lane().unwrap();
        let mut first = numbered(&topic, 0..1);
        first[0].partition = Some(0);
        deliver(&mut lane, &first).await;
        broker.cluster().broker_round_trip_time(1, delay).unwrap();
        Self {
            lane,
            producer,
            latest,
            topic,
            broker,
        }
    }

    fn send(&mut self, records: &[Record]) {
        assert_eq!(
            self.lane.try_send(records, Record::view).unwrap().stop,
            Stop::Done
        );
    }

    async fn wait_for_requests_in_flight(&self, count: u64) {
        let are_sent = || async {
            self.producer.listen();
            self.latest.total("/waitresp_cnt") >= count
        };
        wait_until("requests in flight", DEADLINE, are_sent)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn partitions_send_concurrently_up_to_max_in_flight_requests() {
    for (limit, in_flight) in [("5", 24), ("2", 2)] {
        let mut setup = Setup::start(24, Duration::from_secs(600), |config| {
            config.set("max.in.flight.requests.per.connection", limit);
        })
        .await;
        let mut records = numbered(&setup.topic, 0..24);
        for (partition, record) in (0..).zip(&mut records) {
            record.partition = Some(partition);
        }
        setup.send(&records);
        setup.wait_for_requests_in_flight(in_flight).await;
        setup.latest.refresh(&setup.producer).await;
        assert_eq!(setup.latest.total("/waitresp_cnt"), in_flight);
    }
}

#[tokio::test]
async fn broker_thread_does_not_spin_while_waiting_for_a_response() {
    let mut setup = Setup::start(1, Duration::from_secs(3), |config| {
        config.set("linger.ms", "300").set("batch.num.messages", "100");
    })
    .await;
    // The first response shows the producer that the broker is distant.
    deliver(&mut setup.lane, &numbered(&setup.topic, 1..2)).await;
    let before = setup.latest.total("/wakeups");
    setup.send(&numbered(&setup.topic, 2..152));
    deliveries(&mut setup.lane, 150).await;
    setup.latest.refresh(&setup.producer).await;
    let wakeups = setup.latest.total("/wakeups") - before;
    assert!(
        wakeups < 1000,
        "a thread that polls wakes up a million times: {wakeups}"
    );
}

#[tokio::test]
async fn held_records_are_delivered_in_order_while_their_lane_is_not_polled() {
    let setup = Setup::start(1, Duration::from_millis(30), |config| {
        config.set("batch.num.messages", "700");
    });
    let mut setup = setup.await;
    let mut records = numbered(&setup.topic, 1..5000);
    for record in &mut records {
        match record.token % 6 {
            0 => record.key = Some(Vec::new()),
            1 => record.key = Some(record.token.to_string().into_bytes()),
            2 => record.value = None,
            3 => record.value = Some(Vec::new().into()),
            4 => record.timestamp = Some(1_700_000_000_000),
            _ => {
                record.headers =
                    Some([("a".into(), Some(Bytes::from_static(b"1"))), ("b".into(), None)].into());
            }
        }
    }
    records.chunks(300).for_each(|chunk| setup.send(chunk));

    let mut reader = consumer(&setup.broker.bootstrap_servers(), "held");
    join(&mut reader, &[&setup.topic]).await;
    for (record, message) in records.iter().zip(&read(&mut reader, 5000, 500).await[1..]) {
        assert_eq!(message.key.as_deref(), record.key.as_deref(), "{record:?}");
        assert_eq!(message.value.as_deref(), record.value.as_deref(), "{record:?}");
        assert_eq!(message.headers, record.headers, "{record:?}");
        let millis = message.timestamp.unwrap().millis;
        assert_eq!(record.timestamp.unwrap_or(millis), millis, "{record:?}");
    }
}

#[tokio::test]
async fn held_record_keeps_its_original_send_timestamp() {
    let setup = Setup::start(1, Duration::from_secs(3), |config| {
        config.set("batch.num.messages", "10");
    });
    let mut setup = setup.await;
    setup.send(&numbered(&setup.topic, 1..26));
    let sent_at = towpath_clock::now_ms();
    deliveries(&mut setup.lane, 10).await;
    setup
        .broker
        .cluster()
        .broker_round_trip_time(1, Duration::ZERO)
        .unwrap();

    let mut reader = consumer(&setup.broker.bootstrap_servers(), "stamped");
    join(&mut reader, &[&setup.topic]).await;
    let last = read(&mut reader, 26, 500).await.pop().unwrap();
    let late = last.timestamp.unwrap().millis - sent_at;
    assert!(
        late < 1500,
        "it was released 3 s after it was sent, and is stamped {late} ms after"
    );
}

#[tokio::test]
async fn held_records_time_out_together_with_the_preceding_batch() {
    let setup = Setup::start(1, Duration::ZERO, |config| {
        config
            .set("batch.num.messages", "10")
            .set("message.timeout.ms", "2000");
    });
    let mut setup = setup.await;
    setup.broker.cluster().broker_down(1).unwrap();
    setup.send(&numbered(&setup.topic, 1..101));
    let mut all = deliveries(&mut setup.lane, 1).await;
    // Records that got a timeout of their own after the first failure would now be written, leaving a gap.
    setup.broker.cluster().broker_up(1).unwrap();
    collect_deliveries(&mut setup.lane, 100, &mut all).await;
    let other = all
        .iter()
        .find(|delivery| delivery.result != Err(ErrorCode::MessageTimedOut));
    assert_eq!(other, None);
}

#[tokio::test]
async fn seek_is_not_overwritten_by_a_pending_start_offset_lookup() {
    // librdkafka repeats a lookup that a seek has overtaken after this time.
    const BACKOFF: Duration = Duration::from_millis(500);
    let seek_during_lookup = async |round_trip: Duration| {
        let mut setup = Setup::start(1, Duration::ZERO, |_| {}).await;
        deliver(&mut setup.lane, &numbered(&setup.topic, 1..10)).await;
        let mut reader = consumer(&setup.broker.bootstrap_servers(), &unique("overtaken"));
        reader.subscribe([&*setup.topic]).unwrap();
        assert!(matches!(event(&mut reader).await, GroupEvent::Assigned(_)));
        let offsets = [(partition(&setup.topic, 0), 7)];
        reader
            .offsets_since(&[offsets[0].0.clone()], 0, DEADLINE)
            .await
            .unwrap();
        setup
            .broker
            .cluster()
            .broker_round_trip_time(1, round_trip)
            .unwrap();
        reader.take_over(&[]).unwrap();
        tokio::time::sleep(round_trip / 3).await;

        reader.seek(&offsets).await.unwrap();

        tokio::time::sleep(BACKOFF + round_trip * 3).await;
        deliver(&mut setup.lane, &numbered(&setup.topic, 10..11)).await;
        assert_eq!(
            numbers(&read(&mut reader, 4, 100).await),
            [7, 8, 9, 10],
            "{round_trip:?}"
        );
    };
    tokio::join!(
        seek_during_lookup(BACKOFF / 2),
        seek_during_lookup(BACKOFF * 3 / 2)
    );
}

#[tokio::test]
async fn pause_before_the_first_record_does_not_undo_an_offset_reset() {
    let mut setup = Setup::start(1, Duration::ZERO, |_| {}).await;
    deliver(&mut setup.lane, &numbered(&setup.topic, 1..5)).await;
    let mut reader = consumer(&setup.broker.bootstrap_servers(), &unique("reset"));
    join(&mut reader, &[&setup.topic]).await;
    read(&mut reader, 5, 100).await;
    // As if the log had been truncated, and had grown back. librdkafka ignores an error in its first fetch at the end.
    let truncated = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE; 2];
    setup
        .broker
        .cluster()
        .request_errors(RDKafkaApiKey::Fetch, &truncated);
    while reader.take_resets().is_empty() {
        tokio::time::timeout(DEADLINE, reader.ready()).await.unwrap();
        assert_eq!(reader.poll_event(), None);
    }

    let partitions = [partition(&setup.topic, 0)];
    reader.pause(&partitions).unwrap();
    deliver(&mut setup.lane, &numbered(&setup.topic, 5..6)).await;
    reader.resume(&partitions).unwrap();

    assert_eq!(numbers(&read(&mut reader, 1, 1).await), [0]);
}

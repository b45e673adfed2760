//! Tests several lanes that share one producer.

use std::num::NonZeroUsize;
use std::sync::Arc;

use rdkafka::mocking::MockCluster;
use tokio::task::JoinSet;
use towpath_librdkafka::{BatchProducer, MockBroker, Stop};
use towpath_testkit::{wait_until, wait_until_eq};

use crate::support::{
    BUFFER, DEADLINE, Latest, Record, collect_deliveries, consumer, deliver, deliveries, describe, join,
    kafka, numbered, numbers, producer, producer_config, read, send_all, topic, unique,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_lanes_receive_only_their_own_delivery_reports() {
    let broker = MockBroker::start().unwrap();
    let producer = producer(&broker.bootstrap_servers());
    let mut lanes = JoinSet::new();
    for index in 0..50 {
        let topic = unique("lanes");
        broker.create_topic(&topic, 2).unwrap();
        let mut lane = producer.lane().unwrap();
        lanes.spawn(async move {
            // The same tokens in every lane; values of different sizes.
            let mut records = numbered(&topic, 0..4000);
            records
                .iter_mut()
                .for_each(|record| record.value = Some(vec![7; 10 * index].into()));
            for batch in records.chunks(500) {
                deliver(&mut lane, batch).await;
            }
        });
    }
    assert_eq!(producer.lane_count(), 50);
    while let Some(lane) = tokio::time::timeout(DEADLINE, lanes.join_next()).await.unwrap() {
        lane.unwrap();
    }
    assert_eq!(producer.lane_count(), 0);
}

#[tokio::test]
async fn delivery_reports_of_a_dropped_lane_are_discarded() {
    let topic = unique("dropped");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let producer = producer(&broker.bootstrap_servers());
    let mut warm = producer.lane().unwrap();
    deliver(&mut warm, &numbered(&topic, 0..1)).await;
    broker.cluster().broker_down(1).unwrap();

    let mut dropped = producer.lane().unwrap();
    dropped
        .try_send(&numbered(&topic, 100..600), Record::view)
        .unwrap();
    drop(dropped);
    let mut lanes: Vec<_> = (0..3).map(|_| producer.lane().unwrap()).collect();
    for lane in &mut lanes {
        lane.try_send(&numbered(&topic, 0..10), Record::view).unwrap();
    }
    broker.cluster().broker_up(1).unwrap();
    for lane in &mut lanes {
        let mut tokens: Vec<u64> = deliveries(lane, 10)
            .await
            .iter()
            .map(|delivery| delivery.token)
            .collect();
        tokens.sort_unstable();
        assert_eq!(tokens, (0..10).collect::<Vec<_>>());
        assert_eq!(lane.in_flight(), 0);
    }
}

#[tokio::test]
async fn dropped_lane_sends_nothing_more_and_other_lanes_keep_their_records() {
    let topic = unique("cancelled");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let kafka = broker.bootstrap_servers();
    let producer = producer(&kafka);
    let (mut kept, mut dropped) = (producer.lane().unwrap(), producer.lane().unwrap());
    let mut records = numbered(&topic, 0..301);
    for record in records.iter_mut().step_by(3) {
        record.key = Some(Vec::new());
        record.timestamp = Some(1_000);
        record.headers = Some([("a".into(), None), ("a".into(), Some("b".into()))].into());
    }
    // The tokens of a source with several partitions are in no order.
    records
        .iter_mut()
        .for_each(|record| record.token = 1000 - record.token);
    deliver(&mut kept, &records[..1]).await;
    broker.cluster().broker_down(1).unwrap();
    let is_down = || async { producer.connection_error().is_some() };
    wait_until("the outage", DEADLINE, is_down).await.unwrap();

    kept.try_send(&records[1..100], Record::view).unwrap();
    dropped
        .try_send(&numbered(&topic, 1000..1500), Record::view)
        .unwrap();
    kept.try_send(&records[100..200], Record::view).unwrap();
    drop(dropped);
    kept.try_send(&records[200..300], Record::view).unwrap();
    broker.cluster().broker_up(1).unwrap();
    assert!(
        deliveries(&mut kept, 299)
            .await
            .iter()
            .all(|delivery| delivery.result.is_ok())
    );
    deliver(&mut kept, &records[300..]).await;

    let mut reader = consumer(&kafka, "cancelled");
    join(&mut reader, &[&topic]).await;
    let messages = read(&mut reader, 301, 100).await;
    assert_eq!(numbers(&messages), Vec::from_iter(0..301));
    for (message, record) in messages.iter().zip(&records) {
        assert_eq!(
            (message.key.as_deref(), &message.headers),
            (record.key.as_deref(), &record.headers)
        );
        assert_eq!(
            message.timestamp.unwrap().millis == 1_000,
            record.timestamp.is_some()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_lane_repeats_and_reorders_nothing_while_other_lanes_are_dropped() {
    let kafka = kafka().await;
    let (busy, other) = (topic(&kafka, "busy", 1).await, topic(&kafka, "other", 1).await);
    let producer = producer(&kafka);
    let (mut lane, mut reports) = (producer.lane().unwrap(), Vec::new());
    describe(&lane, &other).await;
    for round in 0..20 {
        let mut dropped = producer.lane().unwrap();
        send_all(
            &mut lane,
            &numbered(&busy, round * 2000..(round + 1) * 2000),
            &mut reports,
        )
        .await;
        send_all(&mut dropped, &numbered(&other, 0..100), &mut Vec::new()).await;
        drop(dropped);
        collect_deliveries(
            &mut lane,
            usize::try_from(round).unwrap() * 2000 + 1,
            &mut reports,
        )
        .await;
    }
    collect_deliveries(&mut lane, 40_000, &mut reports).await;
    assert_eq!(reports.iter().find(|report| report.result.is_err()), None);
    let mut reader = consumer(&kafka, &busy);
    join(&mut reader, &[&busy]).await;
    assert!(
        numbers(&read(&mut reader, 40_000, 500).await)
            .into_iter()
            .eq(0..40_000)
    );
}

/// librdkafka's metadata requests would recreate the topic after its deletion.
#[tokio::test]
async fn producer_forgets_a_topic_that_no_lane_uses() {
    let broker = MockBroker::start().unwrap();
    let (kept, left) = (unique("kept"), unique("left"));
    let mut config = producer_config(&broker.bootstrap_servers());
    config.set("statistics.interval.ms", "100");
    let latest = Arc::new(Latest::default());
    let producer = BatchProducer::new(&config, BUFFER)
        .unwrap()
        .with_listener(latest.clone());
    let (mut staying, mut leaving) = (producer.lane().unwrap(), producer.lane().unwrap());
    for (lane, topic) in [(&mut staying, &kept), (&mut leaving, &left)] {
        broker.create_topic(topic, 1).unwrap();
        deliver(lane, &numbered(topic, 0..1)).await;
    }
    let known = || async {
        producer.listen();
        [&kept, &left].map(|topic| latest.knows_topic(topic))
    };
    wait_until_eq("the known topics", DEADLINE, [true, true], known)
        .await
        .unwrap();
    drop(leaving);
    wait_until_eq("the known topics", DEADLINE, [true, false], known)
        .await
        .unwrap();
    deliver(&mut staying, &numbered(&kept, 1..2)).await;
}

#[tokio::test]
async fn stalled_partition_does_not_block_other_lanes() {
    let (stuck, fine) = (unique("stuck"), unique("fine"));
    let cluster = MockCluster::new(2).unwrap();
    for (topic, leader) in [(&stuck, 2), (&fine, 1)] {
        cluster.create_topic(topic, 1, 1).unwrap();
        cluster.partition_leader(topic, 0, Some(leader)).unwrap();
    }
    let buffer = NonZeroUsize::new(1 << 20).unwrap();
    let producer = BatchProducer::new(&producer_config(&cluster.bootstrap_servers()), buffer).unwrap();
    let mut blocked = producer.lane().unwrap();
    deliver(&mut blocked, &numbered(&stuck, 0..1)).await;
    cluster.broker_down(2).unwrap();
    let records = numbered(&stuck, 0..10_000);
    let sent = blocked.try_send(&records, Record::view).unwrap();
    assert_eq!(sent.stop, Stop::Full);
    let mut lane = producer.lane().unwrap();
    for batch in numbered(&fine, 0..20_000).chunks(1000) {
        tokio::time::timeout(DEADLINE, deliver(&mut lane, batch))
            .await
            .unwrap();
    }
    assert_eq!(blocked.in_flight(), sent.count);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_lane_resumes_when_another_lane_frees_buffer_space() {
    let topic = unique("room");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let buffer = NonZeroUsize::new(32 << 10).unwrap();
    let producer = BatchProducer::new(&producer_config(&broker.bootstrap_servers()), buffer).unwrap();
    let mut lanes = JoinSet::new();
    for _ in 0..8 {
        let (topic, mut lane) = (topic.clone(), producer.lane().unwrap());
        lanes.spawn(async move { deliver(&mut lane, &numbered(&topic, 0..5000)).await.len() });
    }
    while let Some(lane) = tokio::time::timeout(DEADLINE, lanes.join_next()).await.unwrap() {
        assert_eq!(lane.unwrap(), 5000);
    }
}

#[tokio::test]
async fn waiting_for_deliveries_is_cancel_safe() {
    let topic = unique("cancelled");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let producer = producer(&broker.bootstrap_servers());
    let (mut one, mut two) = (producer.lane().unwrap(), producer.lane().unwrap());
    describe(&one, &topic).await;
    for round in 0..200u64 {
        let records = numbered(&topic, round..round + 1);
        assert_eq!(one.try_send(&records, Record::view).unwrap().stop, Stop::Done);
        assert_eq!(two.try_send(&records, Record::view).unwrap().stop, Stop::Done);
        // The lane that wakes first distributes both reports. The other lane's wait is cancelled.
        tokio::time::timeout(DEADLINE, async {
            tokio::select! {
                () = one.delivered() => {}
                () = two.delivered() => {}
            }
        })
        .await
        .unwrap();
        assert_eq!(deliveries(&mut one, 1).await[0].token, round);
        assert_eq!(deliveries(&mut two, 1).await[0].token, round);
    }
}

//! Tests the object storage sinks. Most tests write Parquet files, partitioned by hour, and kill the worker after it has
//! stored an object but before it has committed the offsets of that object's records.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reqwest::Method;
use reqwest::header::HeaderValue;
use serde_json::json;
use towpath_testkit::http::{Mock, Options, Request, Response};
use towpath_testkit::objects::{Directory, Store};
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::exactly_once::setting;
use crate::news_database::merge;

const TIMEOUT: Duration = Duration::from_secs(300);
const HOUR_MS: usize = 3_600_000;
/// The number of batches written to each of two topics. Batches do not end on the hour, so there are about 80 objects.
const BATCHES: usize = 20;
const HOURS: usize = 23;
const OBJECTS_BETWEEN_KILLS: usize = 13;

/// A proxy between the sink and the store. Once `limit` objects are stored, it withholds the store's responses.
struct Relay {
    store: Store,
    origin: String,
    stored: HashSet<String>,
    limit: usize,
}

async fn forward(relay: Arc<Mutex<Relay>>, mut request: Request) -> Response {
    let (origin, uri) = (relay.lock().unwrap().origin.clone(), request.uri.to_string());
    // fake-gcs-server supports XML API uploads only for signed URLs, and its responses have no ETag.
    if relay.lock().unwrap().store == Store::FakeGcs {
        request.uri = format!("{uri}?X-Goog-Algorithm=none").parse().unwrap();
    }
    let is_lookup = request.method == Method::HEAD;
    let mut response = request.forward(origin).await;
    response
        .headers
        .entry("etag")
        .or_insert(HeaderValue::from_static("none"));
    let mut relay = relay.lock().unwrap();
    if !is_lookup {
        relay.stored.insert(uri);
    }
    match relay.stored.len() {
        count if count >= relay.limit => Response::never(),
        // Makes the sink fall behind once, so that it pauses and resumes its partitions.
        1 => response.after(Duration::from_secs(1)),
        _ => response,
    }
}

/// Waits until the connector's committed offsets add up to `total`.
pub(crate) async fn wait_committed(cluster: &Cluster, name: &str, key: &str, total: usize) {
    let path = format!("/connectors/{name}/offsets");
    let committed = || async {
        let (_, answer) = cluster.rest.call(Method::GET, &path, None).await;
        let offsets = answer["offsets"].as_array().into_iter().flatten();
        offsets
            .filter_map(|entry| entry["offset"][key].as_u64())
            .sum::<u64>()
    };
    wait_until_eq(&path, TIMEOUT, total as u64, committed)
        .await
        .unwrap();
}

/// Fills a topic with records that each have a unique timestamp, and returns the timestamps.
async fn fill(cluster: &Cluster, topic: &str, start: usize, count: usize) -> Vec<usize> {
    let step = HOURS * HOUR_MS / count;
    let schema = json!({"type": "record", "name": "reading", "fields": [
        {"name": "at", "type": {"type": "long", "arg.properties": {"iteration": {"start": start, "step": step}}}},
        {"name": "sensor", "type": "string"}, {"name": "celsius", "type": "double"},
    ]});
    let source = json!({
        "connector.class": "Datagen", "kafka.topic": topic, "schema.string": schema.to_string(),
        "iterations": count.to_string(), "max.interval": "0",
        "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
    });
    cluster.rest.create(topic, source).await;
    wait_committed(cluster, topic, "current.iteration", count).await;
    cluster
        .rest
        .call(Method::DELETE, &format!("/connectors/{topic}"), None)
        .await;
    (start..).step_by(step).take(count).collect()
}

async fn copy_and_kill(store: Store, count: usize, schedule_ms: Option<u32>) {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let directory = Directory::new(store).await.unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let topics = ["a", "b"].map(|topic| format!("{}-{topic}", directory.name));
    let mut expected = fill(&cluster, &topics[0], 0, count / 2).await;
    expected.extend(fill(&cluster, &topics[1], 1, count / 2).await);

    let mut url = reqwest::Url::parse(&directory.url).unwrap();
    let origin = url.origin().ascii_serialization();
    let relay = Arc::new(Mutex::new(Relay {
        store,
        origin,
        stored: HashSet::new(),
        limit: OBJECTS_BETWEEN_KILLS,
    }));
    let shared = Arc::clone(&relay);
    let options = Options {
        discards_requests: true,
        ..Options::default()
    };
    let server = Mock::with_options(options, move |request| forward(Arc::clone(&shared), request));
    url.set_port(Some(server.address.port())).unwrap();

    let mut sink = directory.config();
    let more = json!({
        "topics": topics.join(","), "tasks.max": "2", "store.url": url.as_str(), "format.class": "ParquetFormat",
        "flush.size": (count / 2 / BATCHES).to_string(), "partitioner.class": "HourlyPartitioner", "timezone": "UTC",
        "timestamp.extractor": "RecordField", "timestamp.field": "at",
    });
    merge(&mut sink, more);
    if let Some(period) = schedule_ms {
        sink["rotate.schedule.interval.ms"] = json!(period.to_string());
    }
    cluster.rest.create(&directory.name, sink).await;
    let peak_mb = |cluster: &Cluster| cluster.workers[0].usage().unwrap().peak_resident_bytes / 1_000_000;
    let mut peaks = Vec::new();
    for kill in 1..=5 {
        let is_stuck = || async { relay.lock().unwrap().stored.len() >= kill * OBJECTS_BETWEEN_KILLS };
        wait_until("an unanswered upload", TIMEOUT, is_stuck)
            .await
            .unwrap();
        peaks.push(peak_mb(&cluster));
        relay.lock().unwrap().limit += if kill < 5 { OBJECTS_BETWEEN_KILLS } else { count };
        cluster.kill_worker(0).await;
    }
    wait_committed(&cluster, &directory.name, "kafka_offset", count).await;
    peaks.push(peak_mb(&cluster));

    expected.sort_unstable();
    let found = stored_times(&directory).await;
    println!(
        "{store:?}: {} records read back; the workers' peak memory in MB: {peaks:?}",
        found.len()
    );
    assert!(found == expected, "each record is there once");
    assert!(peaks.iter().all(|peak| *peak < 200));
}

async fn stored_times(directory: &Directory) -> Vec<usize> {
    let mut all = Vec::new();
    for (name, mut object) in directory.read(Some("at")).await.unwrap() {
        let times: Vec<usize> = serde_json::from_value(object["rows"].take()).unwrap();
        let hour = times[0] / HOUR_MS;
        assert!(
            name.contains(&format!("/year=1970/month=01/day=01/hour={hour:02}/")),
            "{name}"
        );
        assert!(times.iter().all(|time| time / HOUR_MS == hour), "{name}");
        all.extend(times);
    }
    all.sort_unstable();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_sink_writes_each_record_once_across_five_worker_kills() {
    copy_and_kill(Store::S3, setting("TOWPATH_STORE_RECORDS", 20_000), None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_rotation_writes_no_duplicates_after_five_kills() {
    copy_and_kill(Store::S3, 2000, Some(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_sink_writes_each_record_once_across_five_worker_kills() {
    let is_emulated = setting("TOWPATH_FAKE_GCS", 0) == 1;
    copy_and_kill(
        if is_emulated {
            Store::FakeGcs
        } else {
            Store::GcsOnMinio
        },
        2000,
        None,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_sink_writes_each_record_once_across_five_worker_kills() {
    copy_and_kill(Store::Azure, 2000, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_partition_is_uploaded_before_its_records_expire() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let directory = Directory::new(Store::S3).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let topics = services.topics();
    let topic = &directory.name;
    topics.create(topic, 1, "delete").await.unwrap();
    let mut sink = directory.config();
    let more = json!({
        "topics": topic, "format.class": "JsonFormat", "flush.size": "100",
        "key.converter": "StringConverter", "value.converter": "StringConverter",
    });
    merge(&mut sink, more);
    cluster.rest.create(topic, sink).await;
    cluster.rest.wait_running(topic, 1).await;

    topics.configure(topic, "retention.ms", "20000").await.unwrap();
    topics
        .write(topic, &[("key".to_owned(), Some("quiet".to_owned()))])
        .await
        .unwrap();
    wait_committed(&cluster, topic, "kafka_offset", 1).await;

    assert_eq!(
        topics.values(topic).await.unwrap(),
        ["quiet"],
        "Kafka still has the record"
    );
    assert_eq!(directory.read(None).await.unwrap().len(), 1);
}

//! Tests of tasks while the whole control plane or Kafka is down.

use std::time::Duration;

use reqwest::Method;
use towpath_testkit::link::Link;
use towpath_testkit::topics::Topics;
use towpath_testkit::{Service, Services, free_port, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::file_connectors::Standalone;
use crate::programs::SHORT_LEASE;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of records to wait for, which takes a second or two.
const MANY: usize = 1_000;
const SINKS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn control_plane_outage_keeps_sinks_running_and_sources_resume_afterwards() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = Cluster::start_with(services.kafka_bootstrap(), 1, SHORT_LEASE).await;
    // A standalone worker produces the records, so it does not depend on the control plane.
    let topic = unique_name("stable-numbers");
    let producer = Standalone::new(services.kafka_bootstrap(), &topic);
    let numbers = Numbers::write_to(&producer.file("in.txt"));
    let _producer = producer.start(&["source.properties"], "producer.log");
    let (input, output) = (cluster.file("lines.txt"), cluster.file("out.txt"));
    std::fs::write(&input, "0\n").unwrap();
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    let sink_name = unique_name("stable-sink");
    cluster.rest.create(&sink_name, sink).await;
    let source = connector("FileStreamSource", &input, ("topic", "stable-lines"));
    cluster.rest.create("stable-source", source).await;
    cluster.rest.wait_running(&sink_name, 1).await;
    cluster.rest.wait_running("stable-source", 1).await;
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(MANY).await;

    cluster.lose_control_plane();
    let source_ended = || async { times(&cluster, "unit ended", "stable-source-0") };
    wait_until_eq("the source task to stop with the lease", TIMEOUT, 1, source_ended)
        .await
        .unwrap();
    arrivals.wait_for_more(2 * MANY).await;

    cluster.start_control_plane().await;
    cluster.rest.wait_running("stable-source", 1).await;
    cluster.rest.wait_running(&sink_name, 1).await;
    arrivals.wait_for_more(MANY).await;
    arrivals.expect_exactly_once(numbers.stop().await).await;
    for unit in ["stable-sink", "stable-sink-0", "stable-source"] {
        assert_eq!(
            times(&cluster, "unit ended", unit),
            0,
            "{unit} had no reason to restart"
        );
    }
    assert_eq!(
        times(&cluster, "unit ended", "stable-source-0"),
        1,
        "it was started once, not first as it was before"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sinks_that_hang_on_stop_do_not_block_the_worker() {
    let services = Services::private(&[Service::Kafka]).await.unwrap();
    // Disable periodic commits, so that each sink's first commit is the blocking one on stop. After a periodic commit,
    // a sink might have nothing left to commit when Kafka goes down.
    let lines = "offset.flush.interval.ms=3600000\noffset.flush.timeout.ms=3600000\n";
    let cluster = Cluster::launch_in(
        Vec::new(),
        services.kafka_bootstrap(),
        1,
        SHORT_LEASE,
        lines.to_owned(),
    )
    .await;
    let input = cluster.file("in.txt");
    let numbers = Numbers::write_to(&input);
    let source = connector("FileStreamSource", &input, ("topic", "held-up"));
    cluster.rest.create("numbers", source).await;
    // Use more sinks than the worker's runtime has threads.
    let names: Vec<String> = (0..SINKS).map(|number| format!("held-up-{number}")).collect();
    for name in &names {
        let sink = connector("FileStreamSink", &cluster.file(name), ("topics", "held-up"));
        cluster.rest.create(name, sink).await;
    }
    for name in &names {
        Arrivals::at(&cluster.file(name)).wait_for_more(MANY).await;
    }

    services.kill(Service::Kafka).await.unwrap();
    let count = async |message: &str| {
        let units = names.iter().map(|name| format!("{name}-0"));
        units.filter(|unit| times(&cluster, message, unit) > 0).count()
    };
    for name in &names {
        let path = format!("/connectors/{name}/stop");
        assert_eq!(cluster.rest.call(Method::PUT, &path, None).await.0, 204);
    }
    let ended = || count("unit ended");
    wait_until_eq("the tasks to end", TIMEOUT, SINKS, ended)
        .await
        .unwrap();
    assert_eq!(count("did not stop in time").await, SINKS);
    for name in &names {
        let stopped = || async { cluster.rest.states(name).await == Some(("STOPPED".into(), Vec::new())) };
        wait_until("the control plane to know", TIMEOUT, stopped)
            .await
            .unwrap();
    }
    numbers.stop().await;
    let logs = cluster.logs();
    assert!(!logs.contains("has not renewed this worker's lease"), "{logs}");
    assert!(!logs.contains("lost the control plane"), "{logs}");
}

/// A file sink whose tasks make no periodic commit.
struct UncommittedSink {
    cluster: Cluster,
    topics: Topics,
    tasks: usize,
}

impl UncommittedSink {
    const RECORDS: usize = 20;

    /// Returns once the sink has written the first records of each task's partition.
    async fn start(kafka: &str, tasks: usize, session_ms: &str) -> Self {
        let lines = "offset.flush.interval.ms=3600000\n".to_owned();
        let sink = Self {
            cluster: Cluster::start_with_lines(kafka, lines).await,
            topics: Topics::new(kafka),
            tasks,
        };
        let partitions = i32::try_from(tasks).unwrap();
        sink.topics.create("numbers", partitions, "delete").await.unwrap();

        let mut config = connector(
            "FileStreamSink",
            &sink.cluster.file("out.txt"),
            ("topics", "numbers"),
        );
        config["tasks.max"] = tasks.to_string().into();
        config["consumer.override.session.timeout.ms"] = session_ms.into();
        sink.cluster.rest.create("sink", config).await;
        sink.await_in_each_task("partitions assigned partitions=1").await;

        sink.assert_delivered_once(0).await;
        sink
    }

    async fn await_in_each_task(&self, message: &str) {
        let has_logged = |task| times(&self.cluster, message, &format!("sink-{task}")) > 0;
        let logged = wait_until(message, 2 * TIMEOUT, || async { (0..self.tasks).all(has_logged) }).await;
        logged.unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.logs()));
    }

    /// Produces the records from `first` on, and checks that the file has each record so far exactly once.
    async fn assert_delivered_once(&self, first: usize) {
        let end = first + Self::RECORDS;
        let records =
            Vec::from_iter((first..end).map(|number| (number.to_string(), Some(number.to_string()))));
        self.topics.write("numbers", &records).await.unwrap();

        let written = || {
            let text = std::fs::read_to_string(self.cluster.file("out.txt")).unwrap_or_default();
            Vec::from_iter(text.lines().filter_map(|line| line.parse::<usize>().ok()))
        };
        let has_all = || async { (first..end).all(|number| written().contains(&number)) };
        wait_until("the records", TIMEOUT, has_all).await.unwrap();

        let mut numbers = written();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..end), "{}", self.cluster.logs());
    }
}

const SESSION_EXPIRED: &str = "partitions lost: the task could not reach its group's coordinator";
const RESUMED: &str = "continuing after the records that were written";

#[tokio::test(flavor = "multi_thread")]
async fn sink_repeats_no_record_after_a_silent_network_outage() {
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let advertised = format!("advertised.listeners=PLAINTEXT://{address}");
    let kafka = Services::private_kafka(&advertised).await.unwrap();
    let proxy = Services::require(&[Service::Toxiproxy]).await.unwrap();
    let link = Link::at(&address, kafka.kafka_bootstrap(), &proxy).await.unwrap();
    // The session must outlast the statistics interval, because only the statistics show a silent coordinator.
    let sink = UncommittedSink::start(&address, 1, "25000").await;

    link.freeze_client().await.unwrap();
    sink.await_in_each_task(SESSION_EXPIRED).await;
    link.thaw().await.unwrap();

    sink.await_in_each_task(RESUMED).await;
    sink.assert_delivered_once(UncommittedSink::RECORDS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_tasks_repeat_no_record_after_a_broker_outage() {
    let services = Services::private(&[Service::Kafka]).await.unwrap();
    // The restarted broker keeps each task's partition for one session, during which the task must reconnect.
    let sink = UncommittedSink::start(services.kafka_bootstrap(), 2, "20000").await;

    services.kill(Service::Kafka).await.unwrap();
    sink.await_in_each_task(SESSION_EXPIRED).await;
    services.start(Service::Kafka).await.unwrap();

    sink.await_in_each_task(RESUMED).await;
    sink.assert_delivered_once(UncommittedSink::RECORDS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_sink_rejoins_its_consumer_group() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (topic, name) = (unique_name("taken"), unique_name("taken-sink"));
    let (input, output) = (cluster.file("in.txt"), cluster.file("out.txt"));
    let numbers = Numbers::write_to(&input);
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    cluster.rest.create(&unique_name("taken-source"), source).await;
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&name, sink).await;
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(MANY).await;

    let group = format!("connect-{name}");
    let members = [
        "ConsumerGroupCommand",
        "--describe",
        "--members",
        "--group",
        &group,
    ];
    let members = services.tool(Service::Kafka, &members).await.unwrap();
    // A member ID is the `group.instance.id` plus a suffix, so the shortest match is the instance ID.
    let places = members
        .split_whitespace()
        .filter(|word| word.starts_with(&format!("{name}-0-")));
    let place = places
        .min_by_key(|word| word.len())
        .expect("the task has a place");
    let place = format!("group.instance.id={place}");
    let other = [
        "ConsoleConsumer",
        "--topic",
        &topic,
        "--group",
        &group,
        "--consumer-property",
        &place,
        "--timeout-ms",
        "30000",
    ];
    let unit = format!("{name}-0");
    let fenced = || async { times(&cluster, "needs a new Kafka client; restarting", &unit) > 0 };
    let (_driven_out, noticed) = tokio::join!(
        services.tool(Service::Kafka, &other),
        wait_until("the task to be fenced", TIMEOUT, fenced)
    );
    noticed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    arrivals.wait_for_more(MANY).await;
    arrivals.expect_at_least_once(numbers.stop().await).await;
    cluster.rest.wait_running(&name, 1).await;
}

/// Counts the log lines that contain `message` for `unit`.
fn times(cluster: &Cluster, message: &str, unit: &str) -> usize {
    let unit = format!("unit={unit}");
    let logs = cluster.logs();
    logs.lines()
        .filter(|line| line.contains(message) && line.split([' ', '{']).any(|word| word == unit))
        .count()
}

//! Plugins that hang, and JVMs that crash, freeze or run out of memory.

use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services};

use super::probe::{Probe, request, wait_offset, worker_command};
use super::{java_file, kill_java, signal_java, start_with, until, worker_lines};
use crate::cluster::{Cluster, exactly_once_lines};
use crate::programs::SHORT_LEASE;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

/// Tracks the longest time for which the file did not grow.
async fn measure_gaps(file: &Path, longest: &mut Duration) -> Infallible {
    let (mut size, mut since) = (0, Instant::now());
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    loop {
        pace.tick().await;
        *longest = since.elapsed().max(*longest);
        let now = std::fs::metadata(file).unwrap().len();
        if now > size {
            (size, since) = (now, Instant::now());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_jvm_kills_lose_no_records_and_do_not_affect_native_connectors() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let lines = exactly_once_lines("enabled", &unique_name("java-eos-offsets"));
    let cluster = start_with(&services, &["file", "picky"], &lines).await;
    let [from_java, native, to_java] = ["java-eos", "java-beside", "java-killed-sink"].map(unique_name);
    let input = cluster.file("in.txt");
    let numbers = Numbers::write_to(&input);
    // Java's file source holds back lines beyond a full batch until the file grows.
    let source = json!({ "file": input, "topic": from_java, "exactly.once.support": "required", "batch.size": "1000000" });
    cluster.rest.create("java-eos", java_file("Source", source)).await;
    cluster
        .rest
        .create(
            "java-beside",
            connector("FileStreamSource", &input, ("topic", &native)),
        )
        .await;
    for topic in [&from_java, &native] {
        let mut sink = connector("FileStreamSink", &cluster.file(topic), ("topics", topic));
        sink["consumer.override.isolation.level"] = json!("read_committed");
        cluster.rest.create(topic, sink).await;
    }
    // Unlike Kafka's file sink, this sink writes whole lines, so a kill cannot leave a partial one.
    let sink = connector(
        "towpath.tests.PickySink",
        &cluster.file(&to_java),
        ("topics", &native),
    );
    cluster.rest.create(&to_java, sink).await;
    let native_file = cluster.file(&native);
    let [from_java, native, to_java] =
        [from_java, native, to_java].map(|name| Arrivals::at(&cluster.file(&name)));
    tokio::join!(
        from_java.wait_for_more(200),
        native.wait_for_more(200),
        to_java.wait_for_more(200)
    );

    let kills = async {
        for kill in 1..=10 {
            kill_java(&cluster.workers[0]);
            let is_back = || async {
                cluster
                    .logs()
                    .matches("the plugin host process has started")
                    .count()
                    > kill
            };
            until(&cluster, "the next JVM", is_back).await;
            from_java.wait_for_more(200).await;
        }
    };
    let mut gap = Duration::ZERO;
    tokio::select! {
        () = kills => {}
        never = measure_gaps(&native_file, &mut gap) => match never {},
    }
    println!("longest gap of the native connectors: {gap:?}");
    let count = numbers.stop().await;
    from_java.expect_exactly_once(count).await;
    native.expect_exactly_once(count).await;
    to_java.expect_at_least_once(count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_that_hang_can_be_paused_stopped_drained_and_deleted() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let timeouts = "task.shutdown.graceful.timeout.ms=1000\njava.stuck.timeout.ms=20000\n";
    let lines = worker_lines(&services, &["picky"]).await + timeouts;
    // The tasks hang for longer than the lease, which the worker must keep renewing.
    let mut cluster = Cluster::launch_in(Vec::new(), services.kafka_bootstrap(), 1, SHORT_LEASE, lines).await;
    cluster.add_worker().await;
    worker_command(&cluster, "drain", "worker-1:8083").await;
    let [feed, source, sink] =
        ["java-feed", "java-hung-poll", "java-hung-put"].map(|name| Probe::new(&cluster, name));
    feed.set("limit", 1);
    feed.create_source(json!({})).await;
    feed.wait_for("committed {next=1}").await;
    source.set("hang", 1);
    source.create_source(json!({})).await;
    sink.set("hang", 1);
    let config = json!({
        "topics": feed.name,
        "consumer.override.max.poll.interval.ms": "6000", "consumer.override.heartbeat.interval.ms": "500",
    });
    sink.create_sink(config).await;
    for probe in [&source, &sink] {
        probe.wait_for("hangs").await;
        probe.command("pause", "PAUSED").await;
        probe.command("resume", "RUNNING").await;
    }

    sink.wait_for("has hung for 9 s").await;
    sink.set("hang", 0);
    wait_offset(&cluster, &sink.name, json!({ "kafka_offset": 1 })).await;
    assert_eq!(
        (sink.count("open"), sink.count("put 0")),
        (1, 1),
        "the group has kept its member"
    );

    sink.set("hang", 1);
    feed.set("limit", 2);
    sink.wait_times("hangs", 2).await;
    tokio::join!(source.command("stop", "STOPPED"), sink.command("stop", "STOPPED"));
    tokio::join!(
        source.command("resume", "RUNNING"),
        sink.command("resume", "RUNNING")
    );
    tokio::join!(source.wait_times("hangs", 2), sink.wait_times("hangs", 3));

    worker_command(&cluster, "undrain", "worker-1:8083").await;
    worker_command(&cluster, "drain", "worker-0:8083").await;
    tokio::join!(source.wait_times("hangs", 3), sink.wait_times("hangs", 4));

    for probe in [&source, &sink] {
        request(&cluster, Method::DELETE, &format!("/connectors/{}", probe.name)).await;
    }
    // No run of either task is left behind in a JVM.
    tokio::join!(
        source.wait_times("stopped", 3),
        source.wait_times("interrupted", 3),
        sink.wait_times("stopped", 3)
    );
}

/// Waits until `reason` appears in the connector's failure history. The status shows it only until the task restarts.
async fn wait_failure(cluster: &Cluster, name: &str, reason: &str) {
    let is_told = || async {
        cluster
            .kcctl(&["describe", "connector", name])
            .await
            .1
            .contains(reason)
    };
    until(cluster, reason, is_told).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_or_out_of_memory_jvm_is_restarted_with_the_cause_reported() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let lines = "java.stuck.timeout.ms=5000\ntask.shutdown.graceful.timeout.ms=1000\n";
    let cluster = start_with(&services, &["picky"], lines).await;
    let [steady, deaf, greedy] =
        ["java-steady", "java-deaf", "java-greedy"].map(|name| Probe::new(&cluster, name));
    steady.set("limit", 1);
    steady.create_source(json!({})).await;
    steady.wait_for("committed {next=1}").await;

    signal_java(&cluster.workers[0], "-STOP");
    wait_failure(&cluster, &steady.name, "did not respond for 5000 ms").await;
    steady.wait_for("revision 0 starts at 1").await;

    deaf.set("hang", 1);
    deaf.set("ignore-interrupts", 1);
    deaf.create_source(json!({})).await;
    deaf.wait_for("hangs").await;
    greedy.set("hoard", 1);
    greedy
        .create_source(json!({ "java.host": "own", "java.options": "-Xmx48m" }))
        .await;
    request(&cluster, Method::DELETE, &format!("/connectors/{}", deaf.name)).await;

    let says_so = || async {
        cluster.rest.states(&greedy.name).await.is_some()
            && cluster
                .rest
                .traces(&greedy.name)
                .await
                .contains("Java heap space). Raise its limit with `java.options`")
    };
    until(&cluster, "the memory limit in the status", says_so).await;
    greedy.set("hoard", 0);

    wait_failure(&cluster, &steady.name, "which did not stop within 5000 ms").await;
    for probe in [steady, greedy] {
        probe.set("limit", 2);
        probe.wait_for("committed {next=2}").await;
    }
}

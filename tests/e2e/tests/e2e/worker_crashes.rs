//! Tests a connector that kills every worker on which it runs.

use std::path::Path;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services, repository_root};

use crate::cluster::Cluster;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

/// The waits before the connector is FAILED, and the starts of a dozen workers on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Installs the example source, changed to kill its worker as the out-of-memory killer would, if its topic says so.
fn install_killer(folder: &Path) {
    let example = repository_root().join("data-plane/plugins/plugin-host/examples/python");
    let manifest = "towpath-plugin.json";
    std::fs::copy(example.join(manifest), folder.join(manifest)).unwrap();

    let code = std::fs::read_to_string(example.join("counter.py")).unwrap();
    let kill = r#"if config["topic"].endswith("poison"): os.kill(WORKER, 9)"#;
    let code = code.replace("number += 1", &format!("{kill}\n                number += 1"));
    let code = format!("import os\nWORKER = os.getppid()\n{code}");
    std::fs::write(folder.join("counter.py"), code).unwrap();
}

/// Restarts each worker that dies, until the killer's task is FAILED. Returns the number of deaths.
async fn supervise_until_failed(cluster: &mut Cluster) -> usize {
    let deadline = Instant::now() + TIMEOUT;
    let mut deaths = 0;
    loop {
        let states = cluster.rest.states("killer").await;
        for number in 0..cluster.workers.len() {
            if cluster.workers[number].ended().unwrap().is_some() {
                deaths += 1;
                cluster.start_worker(number).await;
            }
        }

        if states.as_ref().is_some_and(|(_, tasks)| tasks == &["FAILED"]) {
            return deaths;
        }
        assert!(Instant::now() < deadline, "{states:?} after {deaths} deaths");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_that_kills_its_workers_fails_while_the_others_keep_running() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let plugins = tempfile::tempdir().unwrap();
    install_killer(plugins.path());
    let lines = format!("plugin.path={}\n", plugins.path().display());
    let mut cluster = Cluster::launch_in(Vec::new(), services.kafka_bootstrap(), 2, &[], lines).await;

    let topic = unique_name("bystanders");
    let input = cluster.file("in.txt");
    let output = cluster.file("out.txt");
    let numbers = Numbers::write_to(&input);
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&format!("{topic}-source"), source).await;
    cluster.rest.create(&format!("{topic}-sink"), sink).await;
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(100).await;

    let killer = |topic: String| json!({ "connector.class": "example.Counter", "topic": topic });
    cluster
        .rest
        .create("killer", killer(format!("{topic}-poison")))
        .await;
    supervise_until_failed(&mut cluster).await;
    let trace = cluster.rest.traces("killer").await;
    assert!(trace.contains("most recently worker-"), "{trace}");
    let health = cluster.rest.get("/connectors/killer/health").await.to_string();
    assert!(health.contains("crashes its workers"), "{health}");
    arrivals.wait_for_more(300).await;

    // A restart tries again, and one more death is enough to fail.
    let restart = ["restart", "connector", "killer", "--tasks", "failed"];
    let (code, _, errors) = cluster.kcctl(&restart).await;
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(supervise_until_failed(&mut cluster).await, 1);

    let fixed = killer(format!("{topic}-fixed"));
    let put = cluster
        .rest
        .call(Method::PUT, "/connectors/killer/config", Some(&fixed));
    assert!(put.await.0.is_success());
    cluster.rest.wait_running("killer", 1).await;
    arrivals.wait_for_more(300).await;
    arrivals.expect_at_least_once(numbers.stop().await).await;
}

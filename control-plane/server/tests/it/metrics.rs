//! Tests of a node's Prometheus metrics.

use reqwest::Method;

use crate::cluster::{Cluster, DEADLINE};

async fn scrape(cluster: &Cluster) -> String {
    let answer = cluster.request(Method::GET, "/metrics").send().await.unwrap();
    assert_eq!(answer.status(), 200);
    assert_eq!(
        answer.headers()["content-type"],
        "text/plain; version=0.0.4; charset=utf-8"
    );
    answer.text().await.unwrap()
}

fn value(text: &str, series: &str) -> Option<f64> {
    let mut lines = text.lines();
    lines.find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Waits until every listed series has its expected value.
async fn wait_for(cluster: &Cluster, wanted: &[(&str, f64)]) {
    let begun = tokio::time::Instant::now();
    loop {
        let now = scrape(cluster).await;
        let differs = |(series, wanted): &&(&str, f64)| value(&now, series) != Some(*wanted);
        let Some((series, wanted)) = wanted.iter().find(differs) else {
            return;
        };
        assert!(begun.elapsed() < DEADLINE, "{series} is not {wanted}:\n{now}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn metrics_count_running_units_and_requests() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    worker.wait_until_running(|units| units.len() == 2).await;
    assert_eq!(
        cluster.send(Method::POST, "/connectors/c/restart").await.status,
        204
    );
    cluster.get("/connectors/none").await;
    cluster.get("/no/such/path").await;
    wait_for(
        &cluster,
        &[
            ("towpath_leads", 1.0),
            ("towpath_members", 1.0),
            (r#"towpath_connectors{state="running"}"#, 1.0),
            (r#"towpath_tasks{state="running"}"#, 1.0),
            (r#"towpath_tasks{state="failed"}"#, 0.0),
            (r#"towpath_workers{state="live"}"#, 1.0),
            ("towpath_restarts_total", 1.0),
            (
                r#"towpath_requests_total{api="rest",operation="POST /connectors",status="201"}"#,
                1.0,
            ),
            (
                r#"towpath_requests_total{api="rest",operation="GET /connectors/{connector}",status="404"}"#,
                1.0,
            ),
            (
                r#"towpath_request_duration_seconds_count{api="rest",operation="unknown"}"#,
                1.0,
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn metrics_count_lost_workers_and_failed_over_units() {
    let cluster = Cluster::with_short_lease().await;
    let worker = cluster.join("worker-1:8083").await;
    cluster.create("c").await;
    worker.wait_until_running(|units| units.len() == 2).await;
    worker.go_silent();
    wait_for(
        &cluster,
        &[
            ("towpath_lost_workers_total", 1.0),
            ("towpath_failed_over_units_total", 2.0),
            (r#"towpath_workers{state="live"}"#, 0.0),
        ],
    )
    .await;
}

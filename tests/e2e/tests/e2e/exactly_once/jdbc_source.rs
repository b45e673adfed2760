//! The JDBC source, with a task for each table.

use std::time::Instant;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_for_count};

use super::{STRING, TIMEOUT, committed, unique_name};
use crate::cluster::Cluster;
use crate::news_database::{News, merge};

const TABLES: [&str; 3] = ["articles", "authors", "comments"];
/// The number of rows added to each table, initially and in each step.
const ROWS: u32 = 1_000;
/// The rows per poll. A small value gives many transactions for a kill to interrupt.
const BATCH_ROWS: &str = "5";

/// Three tables whose ids are copied into topics.
struct Copy {
    services: Services,
    news: News,
    cluster: Cluster,
    name: String,
    rows: u32,
}

impl Copy {
    async fn begin(name: &str, tasks: u32) -> Self {
        let services = Services::require(&[Service::Kafka, Service::MariaDb])
            .await
            .unwrap();
        let database = name.replace('-', "_");
        let name = unique_name(name);
        let news = News::create(&services, &database, ROWS).await;
        for table in &TABLES[1..] {
            news.create_table(&services, table).await;
            news.insert(&services, table, 1, ROWS).await;
        }
        let cluster =
            Cluster::start_exactly_once(services.kafka_bootstrap(), &format!("{name}-offsets")).await;
        let copy = Self {
            services,
            news,
            cluster,
            name,
            rows: ROWS,
        };
        copy.cluster.rest.create(&copy.name, copy.config(tasks)).await;
        copy
    }

    fn config(&self, tasks: u32) -> Value {
        let mut config = self.news.source(&format!("{}-", self.name));
        let more = json!({
            "table.include.list": TABLES.join(","), "catalog.pattern": self.news.database, "tasks.max": tasks.to_string(), "batch.max.rows": BATCH_ROWS,
            "exactly.once.support": "required", "poll.interval.ms": "20",
            "transforms": "id", "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
            "transforms.id.field": "id", "value.converter": STRING, "key.converter": STRING,
        });
        merge(&mut config, more);
        config
    }

    async fn more_rows(&mut self) {
        for table in TABLES {
            self.news
                .insert(&self.services, table, self.rows + 1, self.rows + ROWS)
                .await;
        }
        self.rows += ROWS;
    }

    /// The sum of the last IDs of all tables, according to the offsets API.
    async fn progress(&self) -> u64 {
        let shown = self
            .cluster
            .rest
            .get(&format!("/connectors/{}/offsets", self.name))
            .await;
        let entries = shown["offsets"].as_array().cloned().unwrap_or_default();
        entries
            .iter()
            .filter_map(|entry| entry["offset"]["incrementing"].as_u64())
            .sum()
    }

    async fn wait_progress(&self, at_least: u64) {
        let waited = wait_for_count("the copied rows", TIMEOUT, at_least, || self.progress()).await;
        if let Err(error) = waited {
            panic!("{error}; {}", self.cluster.rest.traces(&self.name).await);
        }
    }

    /// Waits until all rows are copied, and checks that each arrived exactly once and in order.
    async fn finish(&self) {
        self.wait_progress(u64::from(self.rows) * TABLES.len() as u64)
            .await;
        for table in TABLES {
            let topic = format!("{}-{table}", self.name);
            let expected = 1..=self.rows as usize;
            let seen = committed(&self.services, &topic).await;
            assert!(
                seen.iter().copied().eq(expected),
                "{table}: {} rows: {seen:?}",
                seen.len()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_row_arrives_exactly_once_though_the_worker_is_killed_under_load() {
    let mut copy = Copy::begin("eos-rows", 3).await;
    let mut reached = 0;
    for _kill in 0..3 {
        copy.wait_progress(reached + 1).await;
        copy.cluster.kill_worker(0).await;
        reached = copy.progress().await;
        copy.more_rows().await;
    }
    copy.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_copied_exactly_once_across_task_count_changes() {
    let mut copy = Copy::begin("eos-tasks", 3).await;
    for tasks in [1, 3, 2, 3] {
        copy.wait_progress(1).await;
        let (name, config) = (copy.name.clone(), copy.config(tasks));
        let path = format!("/connectors/{name}/config");
        // Reconfigure while the copy is in progress.
        let (status, answer) = copy
            .cluster
            .rest
            .call(reqwest::Method::PUT, &path, Some(&config))
            .await;
        assert_eq!(status, 200, "{answer}");
        let count = usize::try_from(tasks).unwrap();
        copy.cluster.rest.wait_running(&name, count).await;
        copy.more_rows().await;
    }
    copy.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_api_never_goes_back_across_restarts_and_task_count_changes() {
    let mut copy = Copy::begin("eos-shown", 3).await;
    let name = copy.name.clone();
    let mut shown = 0;
    for (method, path, tasks) in [
        (reqwest::Method::POST, "tasks/0/restart", None),
        (reqwest::Method::PUT, "config", Some(2)),
        (reqwest::Method::POST, "tasks/1/restart", None),
    ] {
        copy.wait_progress(1).await;
        let body = tasks.map(|tasks| copy.config(tasks));
        let path = format!("/connectors/{name}/{path}");
        let (status, answer) = copy.cluster.rest.call(method, &path, body.as_ref()).await;
        assert!(status.is_success(), "{answer}");
        copy.more_rows().await;

        let deadline = Instant::now() + TIMEOUT;
        while shown < u64::from(copy.rows) * TABLES.len() as u64 {
            let latest = copy.progress().await;
            assert!(
                latest >= shown && Instant::now() < deadline,
                "{latest} after {shown}"
            );
            shown = latest;
        }
    }

    let stop = format!("/connectors/{name}/stop");
    copy.cluster.rest.call(reqwest::Method::PUT, &stop, None).await;
    assert_eq!(copy.progress().await, shown);
    copy.finish().await;
}

//! Follows the printed advice after Kafka has deleted a copy's unread changes, after its source is deleted, and after a
//! truncation that has no record.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::replicate::succeeds;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
const ROWS: &str = "SELECT * FROM t ORDER BY id";

/// A `kcctl replicate` pipeline from the database `NAME_from` to `NAME_to`.
struct Replica {
    cluster: Cluster,
    services: Services,
    name: String,
}

impl Replica {
    async fn start() -> Self {
        let services = Services::require(&[Service::Kafka, Service::Postgres])
            .await
            .unwrap();
        let lines = "offset.flush.interval.ms=500\n".to_owned();
        let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
        let name = unique_name("loss").replace('-', "_");
        let mut command = format!("replicate {name} --topic-per-table --wait");
        for side in ["from", "to"] {
            let create = format!("CREATE DATABASE {name}_{side}");
            services.tool(Service::Postgres, &["-c", &create]).await.unwrap();
            let server = services.postgres();
            let (user, password, host, port) = (server.user, server.password, server.host, server.port);
            command += &format!(" --{side} postgresql://{user}:{password}@{host}:{port}/{name}_{side}");
        }
        let replica = Self {
            cluster,
            services,
            name,
        };
        let table =
            "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 200), 0";
        replica.sql("from", table).await;
        replica.kcctl(&command).await;
        replica
    }

    async fn sql(&self, side: &str, sql: &str) -> String {
        let arguments = ["-d", &format!("{}_{side}", self.name), "-qAt", "-c", sql];
        self.services.tool(Service::Postgres, &arguments).await.unwrap()
    }

    /// Returns the standard error.
    async fn kcctl(&self, command: &str) -> String {
        succeeds(&self.cluster, &Vec::from_iter(command.split(' ')))
            .await
            .1
    }

    async fn sink_health(&self) -> Value {
        self.cluster
            .rest
            .get(&format!("/connectors/{}-sink/health", self.name))
            .await
    }

    /// Lets Kafka delete the changes, which have at least this many records, before the sink has read them.
    async fn lose(&self, changes: &str, records: i64) {
        let (topic, topics) = (format!("{}.public.t", self.name), self.services.topics());
        self.kcctl(&format!("stop connector {}-sink", self.name)).await;
        let end = topics.end_offset(&topic).await.unwrap() + records;
        self.sql("from", changes).await;
        let is_written = || async { topics.end_offset(&topic).await.unwrap() >= end };
        wait_until("the changes", TIMEOUT, is_written).await.unwrap();
        topics.delete_records(&topic, 0).await.unwrap();
        self.kcctl(&format!("resume connector {}-sink", self.name)).await;
        let is_reported = || async { self.sink_health().await.to_string().contains("records-lost") };
        wait_until("the loss", TIMEOUT, is_reported).await.unwrap();
        assert!(!self.is_equal().await);
    }

    async fn advised_commands(&self, code: &str) -> Vec<String> {
        let health = self.sink_health().await;
        let mut reasons = health["reasons"].as_array().unwrap().iter();
        let loss = reasons.find(|reason| reason["code"] == code).unwrap();
        let quoted = loss["fix"].as_str().unwrap().split('`');
        quoted
            .filter_map(|text| text.strip_prefix("kcctl "))
            .map(str::to_owned)
            .collect()
    }

    async fn is_equal(&self) -> bool {
        self.sql("from", ROWS).await == self.sql("to", ROWS).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_records_are_reported_until_the_advice_has_made_the_copy_equal() {
    let mut replica = Box::pin(Replica::start()).await;
    let (source, sink) = (
        format!("{}-source", replica.name),
        format!("{}-sink", replica.name),
    );
    let changes = "UPDATE t SET n = 1 WHERE id = 1; INSERT INTO t VALUES (0, 0); DELETE FROM t WHERE id > 50";
    replica.lose(changes, 152).await;
    replica.kcctl(&format!("stop connector {sink}")).await;
    replica
        .kcctl(&format!("patch connector {sink} --set batch.size=1000"))
        .await;
    replica.cluster.kill_control_plane().await;
    let commands = replica.advised_commands("records-lost").await;
    replica.kcctl(&format!("resume connector {sink}")).await;
    replica.cluster.rest.wait_running(&sink, 1).await;
    replica.kcctl(&commands[0]).await;
    assert!(replica.is_equal().await);
    assert_eq!(replica.sink_health().await["verdict"], "healthy");

    replica.lose("DELETE FROM t WHERE id > 40", 10).await;
    let commands = replica.advised_commands("records-lost").await;
    let [_repair, new_snapshot @ .., verify, _acknowledge] = commands.as_slice() else {
        panic!("{commands:?}")
    };
    for command in new_snapshot {
        replica.kcctl(command).await;
    }
    replica.sql("from", "UPDATE t SET n = 2 WHERE id = 2").await;
    wait_until("the snapshot", TIMEOUT, || replica.is_equal())
        .await
        .unwrap();
    replica.kcctl(verify).await;
    assert_eq!(replica.sink_health().await["verdict"], "healthy");

    let (path, body) = (
        format!("/connectors/{source}/backfill"),
        r#"{"tables":["public.t"],"condition":"typo = 1"}"#,
    );
    let (status, error) = replica.cluster.rest.post_text(&path, body).await;
    assert!(status == 400 && error.to_string().contains("typo"), "{error}");

    let warning = replica.kcctl(&format!("delete connector {source} {sink}")).await;
    let slots = "SELECT active FROM pg_replication_slots WHERE database = current_database()";
    let activity = || async { replica.sql("from", slots).await.trim().to_owned() };
    wait_until_eq("the slot", TIMEOUT, "f".to_owned(), activity)
        .await
        .unwrap();
    replica
        .sql("from", warning.split('`').nth(1).expect(&warning))
        .await;
    assert_eq!(activity().await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_table_is_held_until_the_user_applies_the_truncation_or_keeps_the_rows() {
    let replica = Box::pin(Replica::start()).await;
    let source = format!("{}-source", replica.name);
    let defaults = json!({"skipped.operations": null, "auto.backfill": null, "snapshot.truncate": null});
    let rest = &replica.cluster.rest;
    rest.call(
        Method::PATCH,
        &format!("/connectors/{source}/config"),
        Some(&defaults),
    )
    .await;
    let tasks = format!("/connectors/{source}/tasks");
    let has_defaults = || async { !rest.get(&tasks).await.to_string().contains("skipped.operations") };
    wait_until("the new task", TIMEOUT, has_defaults).await.unwrap();
    rest.wait_running(&source, 1).await;

    let ids = || async {
        replica
            .sql("to", "SELECT max(id), count(*) FROM t")
            .await
            .trim()
            .to_owned()
    };
    for (new_id, choice, before, after) in [(1000, 0, "200|200", "1000|1"), (2000, 1, "1000|1", "2000|2")] {
        let (topic, topics) = (format!("{}.public.t", replica.name), replica.services.topics());
        let end = topics.end_offset(&topic).await.unwrap();
        replica
            .sql("from", &format!("TRUNCATE t; INSERT INTO t VALUES ({new_id}, 0)"))
            .await;
        let is_written = || async { topics.end_offset(&topic).await.unwrap() > end };
        wait_until("the new row's record", TIMEOUT, is_written)
            .await
            .unwrap();

        let is_failing = || async { replica.sink_health().await["verdict"] == "failing" };
        wait_until("the hold", TIMEOUT, is_failing).await.unwrap();
        assert_eq!(ids().await, before);

        replica
            .kcctl(&replica.advised_commands("incomplete-copy").await[choice])
            .await;
        wait_until_eq("the rows", TIMEOUT, after.to_owned(), ids)
            .await
            .unwrap();
        assert_eq!(replica.sink_health().await["verdict"], "healthy");
    }
}

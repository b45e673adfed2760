//! `kcctl replicate --ordered`, with the source and the sink on different workers.

mod clickhouse;
mod command;
mod delete;
mod dev;
mod failover;
mod loads;
mod no_kafka;
mod own_target;
mod pooler;
mod recovery;
mod resources;
mod setup;
mod shaping;
mod switch;
mod targets;
mod verify;

use serde_json::Value;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use super::advice::{await_verdict, remove};
use super::{NO_COMMITS, Postgres, TIMEOUT, succeeds};
use crate::cluster::{Cluster, Environment};
use crate::sequence_load::unique_name;

/// A line for each table, with its columns and a digest of its rows.
const CONTENTS: &str = "SELECT relname, \
    (SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod), ', ' ORDER BY attname) FROM pg_attribute \
      WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped), \
    md5(query_to_xml(format('SELECT to_jsonb(t)::text FROM %s t ORDER BY 1', c.oid::regclass), true, true, '')::text) \
    FROM pg_class c WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition \
    ORDER BY 1";

struct Pipeline<'a> {
    cluster: Cluster,
    source: Postgres<'a>,
    copy: Postgres<'a>,
    name: String,
    source_name: String,
    sink_name: String,
    /// The URL of `--from`.
    from: String,
}

impl<'a> Pipeline<'a> {
    /// Creates the cluster and both databases, but no connectors.
    async fn prepare(services: &'a Services, environment: Environment, tables: &str) -> Self {
        let lines = format!("{NO_COMMITS}connector.client.config.override.policy=None\n");
        let cluster = Cluster::launch_in(environment, services.kafka_bootstrap(), 2, &[], lines).await;
        let label = format!("ordered{}", cluster.grpc_port);
        let source = Postgres::create(services, &label).await;
        let copy = Postgres::create(services, &format!("{label}_copy")).await;
        source.run(tables).await;
        let name = unique_name(&label);
        Self {
            cluster,
            from: source.url(),
            source,
            copy,
            source_name: format!("{name}-source"),
            sink_name: format!("{name}-sink"),
            name,
        }
    }

    /// Returns a pipeline that has copied the tables.
    async fn start(services: &'a Services, tables: &str, options: &[&str]) -> Self {
        let pipeline = Self::prepare(services, Vec::new(), tables).await;
        let (code, stdout, stderr) = pipeline.replicate(options).await;
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        pipeline
    }

    async fn replicate(&self, options: &[&str]) -> (Option<i32>, String, String) {
        let to = self.copy.url();
        let command = [
            "replicate",
            &self.name,
            "--from",
            &self.from,
            "--to",
            &to,
            "--ordered",
            "--wait",
        ];
        let apart = [
            "--source-config=worker.selector=number=0",
            "--sink-config=worker.selector=number=1",
        ];
        let arguments = [&command[..], &apart, options].concat();
        let result = tokio::time::timeout(TIMEOUT, self.cluster.kcctl(&arguments)).await;
        result.expect("kcctl ends in time")
    }

    /// Returns the standard output of a successful command.
    async fn kcctl(&self, arguments: &[&str]) -> String {
        succeeds(&self.cluster, arguments).await.0
    }

    async fn assert_equal(&self) {
        assert_eq!(self.copy.sql(CONTENTS).await, self.source.sql(CONTENTS).await);
    }

    async fn await_equal(&self) {
        self.await_rows(CONTENTS).await;
    }

    /// Waits until the query gives the source's result in the copy.
    async fn await_rows(&self, query: &str) {
        let expected = self.source.sql(query).await;
        wait_until_eq("the copy", TIMEOUT, expected, || self.copy.sql(query))
            .await
            .unwrap();
    }

    /// Returns the status of the table once it is parked.
    async fn await_parked(&self, name: &str) -> Value {
        let path = format!("/connectors/{}/copy", self.sink_name);
        let parked = || async {
            let status = self.cluster.rest.get(&path).await;
            let mut tables = status["tables"].as_array().into_iter().flatten();
            let table = tables.find(|table| table["name"] == name && table["state"] == "PARKED");
            table.cloned().ok_or_else(|| status.to_string())
        };
        wait_until("the table to be parked", TIMEOUT, parked)
            .await
            .unwrap()
    }

    /// Waits until both verdicts are healthy, and removes the pipeline and its slot.
    async fn finish(self) {
        for connector in [&self.source_name, &self.sink_name] {
            await_verdict(&self.cluster, connector, "healthy").await;
        }
        remove(&self.cluster, &self.name, &self.source).await;
    }
}

impl Postgres<'_> {
    /// Runs statements that must succeed.
    async fn run(&self, sql: &str) {
        self.run_as(&self.services.postgres().user, sql).await;
    }

    async fn run_as(&self, user: &str, sql: &str) {
        let arguments = ["-d", &self.name, "-U", user, "-c", sql];
        self.services.tool(Service::Postgres, &arguments).await.unwrap();
    }
}

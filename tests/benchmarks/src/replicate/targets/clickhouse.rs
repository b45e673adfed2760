//! The narrow table in ClickHouse, copied by Towpath and by the server's own PostgreSQL clients.

use std::time::{Duration, Instant};

use reqwest::StatusCode;
use towpath_testkit::{Service, Services};

use super::{Bench, Line, Replicator};
use crate::Outcome;
use crate::cdc::postgres::DATABASE;
use crate::copy::cases::Source;
use crate::replicate::cases::{Case, System};
use crate::replicate::server::Session;
use crate::replicate::workload::Workload;
use crate::replicate::{WARM_UP_SCALE, latency};
use crate::report::note;

const USER: &str = "app";
const PASSWORD: &str = "secret";
const TABLE: &str = "orders_0";
/// The interval between polls of the target. A measured latency includes up to one interval.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The interval between polls for the end of a copy or backlog. At [`POLL_INTERVAL`], the queries would take a third of
/// a core away from the copy.
const END_INTERVAL: Duration = Duration::from_millis(100);
/// How many times the aggregate runs, because it is too quick to time once.
const AGGREGATES: u32 = 20;
/// The backoff settings of MaterializedPostgreSQL. By default, it would sleep for up to ten seconds before it noticed
/// the backlog.
const BACKOFF: &str =
    "materialized_postgresql_backoff_min_ms = 20, materialized_postgresql_backoff_max_ms = 20";
/// The settings with which Towpath's tables sync their writes. By default, ClickHouse syncs nothing.
const DURABILITY: &str =
    "fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1";
/// A checksum query that gives the same text in PostgreSQL and ClickHouse.
const CHECKSUM: &str = "SELECT concat_ws(' ', count(*), sum(id * quantity), sum(CAST(price * 100 AS bigint)), \
    sum(id * ascii(note)), sum(length(customer) + length(city)))";

/// One system's turn, with a new source database. The copy is in the database `shop`.
struct Run<'r> {
    bench: &'r Bench<'r>,
    workload: &'r Workload,
    source: Session,
    client: reqwest::Client,
    url: &'r str,
}

pub(super) async fn run(bench: &Bench<'_>) -> Outcome<Vec<Line>> {
    let services = Services::private(&[Service::ClickHouse]).await?;
    let url = services.clickhouse_url();
    let role = format!("CREATE ROLE native SUPERUSER LOGIN PASSWORD '{PASSWORD}'");
    bench.source.admin.execute(&role).await?;
    note("warming up");
    let workload = Workload::create(Case::Narrow, bench.args.scale * WARM_UP_SCALE, &bench.source).await?;
    let replicator = Replicator::start(bench, System::Ordered).await?;
    let warm_up = Run::prepare(bench, &workload, url).await?;
    bench.limit("warm-up", warm_up.copy(&replicator)).await?;
    drop(replicator);
    let workload = Workload::create(Case::Narrow, bench.args.scale, &bench.source).await?;
    let mut lines = Vec::new();
    for system in bench.turns(&[System::Native, System::Ordered, System::Local]) {
        let run = Run::prepare(bench, &workload, url).await?;
        lines.extend(if system == System::Native {
            run.native().await?
        } else {
            run.towpath(&Replicator::start(bench, system).await?).await?
        });
    }
    Ok(lines)
}

impl<'r> Run<'r> {
    async fn prepare(bench: &'r Bench<'r>, workload: &'r Workload, url: &'r str) -> Outcome<Self> {
        let run = Self {
            bench,
            workload,
            source: workload.open_source(&bench.source, System::Ordered).await?,
            client: towpath_testkit::http::client(),
            url,
        };
        run.drop_databases().await?;
        Ok(run)
    }

    async fn drop_databases(&self) -> Outcome<()> {
        for name in self.query("SHOW DATABASES LIKE 'shop%'").await?.lines() {
            self.query(&format!("DROP DATABASE `{name}` SYNC")).await?;
        }
        Ok(())
    }

    async fn native(&self) -> Outcome<Vec<Line>> {
        let database = format!("'{}', '{DATABASE}'", self.bench.source.address(Source::Postgres));
        let login = format!("'native', '{PASSWORD}'");
        let select = format!("SELECT * FROM postgresql({database}, '{TABLE}', {login})");
        self.query("CREATE DATABASE shop").await?;
        let create = format!(
            "CREATE TABLE shop.{TABLE} ENGINE = MergeTree ORDER BY id SETTINGS {DURABILITY} EMPTY AS {select}"
        );
        self.query(&create).await?;
        let insert = async {
            self.query(&format!("INSERT INTO shop.{TABLE} {select}"))
                .await
                .map(drop)
        };
        let copy = self.bench.measure("copy", None, insert).await?;
        self.check_equal().await?;
        let aggregates = self.bench.measure("aggregates", None, self.aggregate()).await?;
        self.drop_databases().await?;

        let engine = format!("MaterializedPostgreSQL({database}, {login}) SETTINGS {BACKOFF}");
        self.query(&format!("CREATE DATABASE shop ENGINE = {engine}"))
            .await?;
        self.bench.limit("snapshot", self.await_row("id = 1")).await?;
        self.await_streaming().await?;
        // Pause the native copy by revoking its user's privilege to read the slot, because the database cannot be
        // detached.
        self.source.execute("ALTER ROLE native NOSUPERUSER").await?;
        let backlog = self
            .backlog(None, self.source.execute("ALTER ROLE native SUPERUSER"))
            .await?;
        self.drop_databases().await?;
        Ok(vec![copy, backlog, aggregates])
    }

    async fn towpath(&self, replicator: &Replicator<'_>) -> Outcome<Vec<Line>> {
        let bench = self.bench;
        let measured = Some(replicator);
        let copy = bench.measure("copy", measured, self.copy(replicator)).await?;
        self.check_equal().await?;
        self.await_streaming().await?;
        let rest = replicator.runtime().rest;
        let connector = format!("{}-source", replicator.name);
        rest.stop(&connector, bench.timeout()).await?;
        let backlog = self
            .backlog(measured, rest.set_state(&connector, "resume"))
            .await?;
        // Measure after the backlog, which has left overlapping parts, as in a copy that is in use.
        let aggregates = bench.measure("aggregates", measured, self.aggregate()).await?;
        let mut latencies = Vec::new();
        let stream = bench
            .measure("latency", measured, self.stream(&mut latencies))
            .await?;
        self.check_equal().await?;
        Ok(vec![copy, backlog, aggregates, stream.with_latencies(latencies)])
    }

    /// The view appears only when its table is complete.
    async fn copy(&self, replicator: &Replicator<'_>) -> Outcome<()> {
        let server = self
            .url
            .replace("http://", &format!("clickhouse://{USER}:{PASSWORD}@"));
        replicator.create(&format!("{server}/shop"), &[]).await?;
        self.await_row(&format!("id = {}", self.workload.tables.rows))
            .await
    }

    async fn backlog(
        &self,
        replicator: Option<&Replicator<'_>>,
        resume: impl Future<Output = Outcome<()>>,
    ) -> Outcome<Line> {
        let before = self.checksum().await?;
        self.workload
            .write_backlog(&self.bench.source, &self.source)
            .await?;
        let end = self.mark("end of backlog").await?;
        if self.checksum().await? != before {
            return Err("the copy has changed while its source was stopped".into());
        }
        let step = async {
            resume.await?;
            self.await_row(&end).await
        };
        let line = self.bench.measure("backlog", replicator, step).await?;
        self.check_equal().await?;
        Ok(line)
    }

    async fn aggregate(&self) -> Outcome<()> {
        let sql = format!("SELECT city, quantity, count(), sum(price) FROM shop.{TABLE} GROUP BY ALL");
        for _ in 0..AGGREGATES {
            self.query(&sql).await?;
        }
        Ok(())
    }

    async fn stream(&self, latencies: &mut Vec<f64>) -> Outcome<()> {
        let existing = self.workload.tables.rows;
        let count = existing.div_ceil(100);
        self.source.execute("SET TIME ZONE 'UTC'").await?;
        let inserts = latency::insert_statement(TABLE, existing, count);
        let observe = async {
            let mut last = existing;
            while last < existing + count {
                tokio::time::sleep(POLL_INTERVAL).await;
                let sql =
                    format!("SELECT dateDiff('ms', created, now64(6)) FROM shop.{TABLE} WHERE id > {last}");
                let began = Instant::now();
                for age in self.query(&sql).await?.lines() {
                    // Add the query's duration, because `now64` is the time at which the query started.
                    latencies.push(age.parse::<f64>()? + began.elapsed().as_secs_f64() * 1000.0);
                    last += 1;
                }
            }
            Ok(())
        };
        tokio::try_join!(self.source.execute(&inserts), observe).map(drop)
    }

    async fn await_streaming(&self) -> Outcome<()> {
        let condition = self.mark("streaming").await?;
        self.bench.limit("first change", self.await_row(&condition)).await
    }

    /// Writes a marker, and returns the condition that finds it.
    async fn mark(&self, marker: &str) -> Outcome<String> {
        let key = format!("id = {}", self.workload.tables.rows);
        self.source
            .execute(&format!("UPDATE {TABLE} SET city = '{marker}' WHERE {key}"))
            .await?;
        Ok(format!("{key} AND city = '{marker}'"))
    }

    /// Polls until a row matches the condition. The table need not exist yet. The caller sets the deadline.
    async fn await_row(&self, condition: &str) -> Outcome<()> {
        let sql = format!("SELECT 1 FROM shop.{TABLE} WHERE {condition}");
        loop {
            match self.send(&sql).await? {
                (StatusCode::OK, rows) if !rows.is_empty() => return Ok(()),
                (StatusCode::OK | StatusCode::NOT_FOUND, _) => tokio::time::sleep(END_INTERVAL).await,
                (_, text) => return Err(format!("ClickHouse rejected `{sql}`: {text}").into()),
            }
        }
    }

    async fn checksum(&self) -> Outcome<String> {
        self.query(&format!("{CHECKSUM} FROM shop.{TABLE}")).await
    }

    async fn check_equal(&self) -> Outcome<()> {
        let found = self.checksum().await?;
        let expected = self.source.text(&format!("{CHECKSUM} FROM {TABLE}")).await?;
        if found != expected {
            return Err(format!("the copy has the sums {found}, instead of {expected}").into());
        }
        Ok(())
    }

    async fn send(&self, sql: &str) -> Outcome<(StatusCode, String)> {
        let url = format!(
            "{}/?allow_experimental_database_materialized_postgresql=1",
            self.url
        );
        let request = self.client.post(url).basic_auth(USER, Some(PASSWORD));
        let response = request
            .timeout(self.bench.timeout())
            .body(sql.to_owned())
            .send()
            .await?;
        Ok((response.status(), response.text().await?))
    }

    async fn query(&self, sql: &str) -> Outcome<String> {
        match self.send(sql).await? {
            (StatusCode::OK, text) => Ok(text.trim_end().to_owned()),
            (_, text) => Err(format!("ClickHouse rejected `{sql}`: {text}").into()),
        }
    }
}

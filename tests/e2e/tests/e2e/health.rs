//! Breaks working pipelines in ordinary ways. The health verdict must name each cause, and clear after its fix.
//! Connectors that only look inactive run concurrently, and must be healthy throughout.
//!
//! The connectors and the worker keep their default intervals. Each test prints how long the verdicts took, which
//! `--success-output final` shows. `TOWPATH_HEALTH_ROWS` selects rows by comma-separated parts of their names.

mod databases;
mod files_and_http;
mod history;
mod interfaces;
mod known_loss;
mod pipeline;
mod rows;
mod steps;
mod stores_and_java;
mod systems;

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::{JoinSet, LocalSet};
use towpath_testkit::{Service, Services};

use self::history::History;
use self::pipeline::Environment;
use self::rows::{Breakage, Table};
use crate::java_plugins::worker_lines;

const TABLES: [&Table; 3] = [&databases::TABLE, &files_and_http::TABLE, &stores_and_java::TABLE];

#[tokio::test(flavor = "multi_thread")]
async fn verdicts_name_the_faults_of_cdc_and_jdbc_connectors() {
    let start = async {
        // Private servers, because the log that other tests write would count as retained for these connectors.
        let servers = [
            Service::Postgres,
            Service::MySql,
            Service::MariaDb,
            Service::Toxiproxy,
        ];
        Environment::start(Services::private(&servers).await.unwrap(), "").await
    };
    run(&databases::TABLE, Box::pin(start)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verdicts_name_the_faults_of_file_http_and_datagen_connectors() {
    let start = async { Environment::start(Services::require(&[Service::Kafka]).await.unwrap(), "").await };
    run(&files_and_http::TABLE, Box::pin(start)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verdicts_name_the_faults_of_search_storage_and_java_connectors() {
    let start = async {
        let servers = [Service::OpenSearch, Service::Minio, Service::Toxiproxy];
        let servers = Services::require(&servers).await.unwrap();
        let lines = worker_lines(&servers, &["picky"]).await;
        Environment::start(servers, &lines).await
    };
    run(&stores_and_java::TABLE, Box::pin(start)).await;
}

fn is_selected(row: &str) -> bool {
    let Some(parts) = std::env::var_os("TOWPATH_HEALTH_ROWS") else {
        return true;
    };
    let parts = parts.to_string_lossy();
    for part in parts.split(',') {
        let mut names = TABLES.iter().flat_map(|table| table.names());
        assert!(
            names.any(|name| name.contains(part)),
            "no row's name contains `{part}`"
        );
    }
    parts.split(',').any(|part| row.contains(part))
}

/// Runs the selected rows concurrently on one cluster, and reports all that fail.
async fn run(table: &'static Table, start: impl Future<Output = Environment>) {
    if !table.names().any(is_selected) {
        return;
    }
    let environment = Rc::new(start.await);
    environment.warm_up(table.warm_up).await;
    let history = Arc::new(History::default());
    // On another thread than the rows, whose Kafka clients block when they are dropped.
    let (mut sampler, samples, rest) = (
        JoinSet::new(),
        Arc::clone(&history),
        environment.cluster.rest.clone(),
    );
    sampler.spawn(async move { samples.record(&rest).await });
    let rows = LocalSet::new();
    let failures = tokio::select! {
        failures = rows.run_until(run_rows(table, &environment, &history)) => failures,
        ended = sampler.join_next() => panic!("the sampling ended: {ended:?}"),
    };
    assert!(failures.is_empty(), "failed rows:\n\n{}", failures.join("\n\n"));
}

async fn run_rows(
    table: &'static Table,
    environment: &Rc<Environment>,
    history: &Arc<History>,
) -> Vec<String> {
    let (mut running, mut names) = (JoinSet::new(), HashMap::new());
    for row in table.breakages.iter().filter(|row| is_selected(row.name)) {
        let (environment, history) = (Rc::clone(environment), Arc::clone(history));
        let task = running.spawn_local(async move {
            let (line, system) = row.run(&environment, &history).await;
            (Some(line), system)
        });
        names.insert(task.id(), row.name);
    }
    let healthy = || table.healthy.iter().filter(|row| is_selected(row.name));
    for row in healthy() {
        let (environment, history) = (Rc::clone(environment), Arc::clone(history));
        let task = running.spawn_local(async move { (None, row.run(&environment, &history).await) });
        names.insert(task.id(), row.name);
    }
    let (mut measurements, mut systems, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(outcome) = running.join_next().await {
        match outcome {
            Ok((line, system)) => {
                measurements.extend(line);
                systems.push(system);
            }
            Err(error) => {
                let name = names[&error.id()];
                failures.push(format!("{name}: {error}\n{}", history.describe(name)));
            }
        }
    }
    for row in healthy().filter(|row| !history.was_always_healthy(row.name)) {
        failures.push(format!(
            "{}: false alarm\n{}",
            row.name,
            history.describe(row.name)
        ));
    }
    measurements.sort();
    println!("{}\n{}", Breakage::HEADINGS, measurements.join("\n"));
    failures
}

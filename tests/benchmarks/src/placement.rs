//! `tests/bench placement`: runs thirty sources whose rates differ by a factor of 100 on three real workers, and
//! measures how well balancing by load evens them out, and whether anything moves afterwards.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use crate::Outcome;
use crate::group::Group;
use crate::report::{note, print_line};
use crate::rest::Rest;

const WORKERS: usize = 3;
const TASKS: i32 = 30;
/// The records per second of the lightest task.
const LOWEST_RATE: f64 = 50.0;
/// A tenth of the default, so that the loads are checked every 6 s and a cooldown takes 30 s.
const LOAD_INTERVAL: &str = "--load-interval-ms=1000";
/// How long the CPU time of the workers is measured.
const WATCH: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Seconds that the cluster gets to balance itself
    #[arg(long, default_value_t = 60)]
    settle: u64,
    /// Seconds for which later moves are counted
    #[arg(long, default_value_t = 120)]
    steady: u64,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let services = Services::private(&[Service::Kafka]).await?;
    let folder = tempfile::Builder::new().prefix("towpath-bench-").tempdir()?;
    let flags = ["--balance=load", LOAD_INTERVAL];
    let group = Group::start_with(services.kafka_bootstrap(), folder.path(), 1, WORKERS, &flags).await?;
    let rest = &group.nodes[0].rest;

    for task in 0..TASKS {
        // New tasks are dealt to the workers in turn, so this order gives one worker the ten heaviest.
        let rank = task % 3 * 10 + task / 3;
        let rate = LOWEST_RATE * 100_f64.powf(f64::from(rank) / f64::from(TASKS - 1));
        let config = json!({
            "connector.class": "io.confluent.kafka.connect.datagen.DatagenConnector",
            "kafka.topic": "placement", "quickstart": "pageviews", "max.interval": "0",
            "record.rate.limit": format!("{rate:.0}"),
        });
        rest.create(&format!("source-{task:02}"), &config).await?;
    }

    note("balancing");
    tokio::time::sleep(Duration::from_secs(args.settle)).await;
    let moves = planned_moves(&group).await?;
    print_line(&format!("moves in the first {} s: {moves}", args.settle));
    print_balance(&group, rest).await?;

    tokio::time::sleep(Duration::from_secs(args.steady)).await;
    let later = planned_moves(&group).await? - moves;
    print_line(&format!("moves in the next {} s: {later}", args.steady));
    print_balance(&group, rest).await
}

/// Prints the loads as the leader sees them, and independently as the operating system does.
async fn print_balance(group: &Group, rest: &Rest) -> Outcome<()> {
    let cpu_seconds = || -> Outcome<Vec<f64>> {
        let workers = group.workers.iter().flatten();
        workers
            .map(|worker| Ok(worker.usage()?.cpu.as_secs_f64()))
            .collect()
    };

    let began = Instant::now();
    let before = cpu_seconds()?;
    tokio::time::sleep(WATCH).await;
    let seconds = began.elapsed().as_secs_f64();
    let after = cpu_seconds()?;
    let cores = before
        .iter()
        .zip(after)
        .map(|(before, after)| (after - before) / seconds);

    let plan = rest.get("/rebalance").await.ok_or("the dry run failed")?;
    let workers = plan["workers"].as_array().ok_or("the dry run lists no workers")?;
    let column = |name: &str| -> Vec<f64> {
        workers
            .iter()
            .map(|worker| &worker[name])
            .filter_map(Value::as_f64)
            .collect()
    };

    for (name, values) in [
        ("tasks", column("tasks")),
        ("points", column("load")),
        ("cores", cores.collect()),
    ] {
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        let excess = (values.iter().copied().fold(0.0, f64::max) / mean - 1.0) * 100.0;
        print_line(&format!(
            "  {name:<8}{values:.2?}: the highest is {excess:.0}% above the mean"
        ));
    }
    Ok(())
}

async fn planned_moves(group: &Group) -> Outcome<u64> {
    let metrics = towpath_testkit::http::get(group.node_metrics_url(0))
        .await?
        .text()
        .await?;
    let mut values = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("towpath_planned_moves_total "));
    Ok(values
        .next()
        .ok_or("the node does not count its moves")?
        .trim()
        .parse()?)
}

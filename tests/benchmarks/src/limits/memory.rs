//! Runs many sink tasks with a backlog on one worker, first behind a slow endpoint and then behind a fast one. Measures
//! the worker's memory, and the latency of a quiet connector on the same worker.

use std::collections::HashSet;
use std::path::Path;
use std::time::{Duration, Instant};

use reqwest::Method;
use towpath_testkit::wait_until;

use super::endpoint::Endpoint;
use super::topics::Topics;
use super::{Args, TIMEOUT};
use crate::Outcome;
use crate::report::{note, print_line};
use crate::systems::Towpath;

const FLOOD: &str = "flood";
const QUIET: &str = "quiet";
/// The time that the slow endpoint takes for a request of a hundred records.
const SLOW_RESPONSE: Duration = Duration::from_millis(500);
/// The length of each phase except the fast one.
const PHASE: Duration = Duration::from_secs(30);
const QUIET_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn run(args: &Args, topics: &Topics, endpoint: &Endpoint, folder: &Path) -> Outcome<()> {
    note("writing the backlog");
    topics.create(QUIET, 1).await?;
    topics.create(FLOOD, args.tasks).await?;
    for partition in 0..args.tasks {
        let first = usize::from(partition) * args.backlog;
        topics.write(FLOOD, partition, first..first + args.backlog)?;
    }
    topics.write(QUIET, 0, 0..1)?;
    topics.flush()?;
    crate::quiet::wait().await?;
    let budget = format!("worker.memory.budget.bytes={}\n", args.budget_mb * 1_000_000);
    let towpath = Towpath::start(&topics.bootstrap, folder, &budget).await?;
    endpoint.with(FLOOD, |flood| flood.delay = SLOW_RESPONSE);
    towpath.rest.create(QUIET, &endpoint.sink(QUIET, 1)).await?;
    towpath
        .rest
        .create(FLOOD, &endpoint.sink(FLOOD, args.tasks))
        .await?;
    let is_flowing = || async { endpoint.count(QUIET) > 0 && endpoint.count(FLOOD) > 0 };
    wait_until("the first records", TIMEOUT, is_flowing).await?;

    let began = Instant::now();
    let p99 = quiet_p99(topics, endpoint, || began.elapsed() > PHASE).await?;
    print_phase(&towpath, "tasks starting", &format!("quiet p99 {p99:.1?}"))?;
    let p99 = quiet_p99(topics, endpoint, || began.elapsed() > 2 * PHASE).await?;
    let partitions: HashSet<usize> = endpoint.with(FLOOD, |flood| {
        flood
            .arrivals
            .keys()
            .map(|number| number / args.backlog)
            .collect()
    });
    let progress = format!("{} of {} partitions progressed", partitions.len(), args.tasks);
    print_phase(
        &towpath,
        "slow endpoint",
        &format!("quiet p99 {p99:.1?}, {progress}"),
    )?;

    towpath
        .rest
        .call(Method::PUT, &format!("/connectors/{FLOOD}/pause"), None)
        .await?;
    tokio::time::sleep(PHASE).await;
    print_phase(&towpath, "paused", "")?;

    endpoint.with(FLOOD, |flood| flood.delay = Duration::ZERO);
    towpath
        .rest
        .call(Method::PUT, &format!("/connectors/{FLOOD}/resume"), None)
        .await?;
    let began = Instant::now();
    let all = usize::from(args.tasks) * args.backlog;
    let is_over = || endpoint.count(FLOOD) == all || began.elapsed() > TIMEOUT;
    let p99 = quiet_p99(topics, endpoint, is_over).await?;
    let took = began.elapsed();
    let missing = all - endpoint.count(FLOOD);
    let result = format!("quiet p99 {p99:.1?}, {missing} of {all} records missing after {took:.0?}");
    print_phase(&towpath, "fast endpoint", &result)?;

    tokio::time::sleep(PHASE).await;
    print_phase(&towpath, "idle", "")?;
    towpath.stop().await
}

fn print_phase(towpath: &Towpath, phase: &str, result: &str) -> Outcome<()> {
    let usage = towpath.worker.usage()?;
    let now = usage.resident_bytes / 1_000_000;
    let peak = usage.peak_resident_bytes / 1_000_000;
    print_line(&format!(
        "{phase:<15}memory {now:>4} MB, peak {peak:>4} MB  {result}"
    ));
    Ok(())
}

/// Writes single records until `is_over`, and returns the 99th percentile of their time to the endpoint.
async fn quiet_p99(topics: &Topics, endpoint: &Endpoint, is_over: impl Fn() -> bool) -> Outcome<Duration> {
    let first = endpoint.count(QUIET);
    let mut written = Vec::new();
    while !is_over() {
        let number = first + written.len();
        written.push(Instant::now());
        topics.write(QUIET, 0, number..number + 1)?;
        tokio::time::sleep(QUIET_INTERVAL).await;
    }

    let all = first + written.len();
    wait_until("the quiet records", TIMEOUT, || async {
        endpoint.count(QUIET) == all
    })
    .await?;

    let mut latencies: Vec<Duration> = endpoint.with(QUIET, |quiet| {
        let numbered = (first..).zip(&written);
        numbered
            .map(|(number, at)| quiet.arrivals[&number] - *at)
            .collect()
    });
    latencies.sort_unstable();
    Ok(latencies
        .get(latencies.len() * 99 / 100)
        .copied()
        .unwrap_or_default())
}

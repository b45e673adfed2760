//! Measures the effect on a worker's tasks when the worker is killed or stopped.

use std::time::{Duration, Instant};

use super::figures::Figures;
use super::placement::{Placement, resumed, settled};
use crate::Outcome;
use crate::flow::{Flow, Kind, Stream};
use crate::rest::Rest;

/// How often the API is polled for the placement of a killed worker's tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Each trial delays its kill by this much more than the previous one, to vary the time since the last heartbeat.
const SHIFT: Duration = Duration::from_millis(370);

/// A cluster whose workers can be killed, stopped and restarted.
pub(super) trait Workers {
    fn system(&self) -> &'static str;
    /// The worker IDs, as they appear in statuses.
    fn ids(&self) -> Vec<String>;
    /// A REST endpoint that stays available while `worker` is down.
    fn rest_without(&self, worker: usize) -> Rest;
    /// The longest that a worker's tasks may be unavailable, plus a margin.
    fn max_wait(&self) -> Duration;
    /// Sends SIGKILL.
    fn kill(&mut self, worker: usize) -> Outcome<()>;
    /// Sends SIGTERM and waits for the worker to exit.
    async fn stop(&mut self, worker: usize) -> Outcome<()>;
    /// Restarts the worker.
    async fn start(&mut self, worker: usize) -> Outcome<()>;
}

/// Runs one trial of killing a worker.
pub(super) async fn kill(
    cluster: &mut impl Workers,
    flow: &Flow,
    trial: usize,
    figures: &mut Figures,
) -> Outcome<String> {
    let system = cluster.system();
    let max_wait = cluster.max_wait();
    let ids = cluster.ids();
    let placement = settled(&cluster.rest_without(0), flow, max_wait).await?;
    let victim = placement.victim(trial, &ids, flow)?;
    let rest = cluster.rest_without(victim);
    let streams = placement.streams_of(&ids[victim], flow);
    flow.catch_up(max_wait).await?;
    tokio::time::sleep(SHIFT * u32::try_from(trial % 3)?).await;

    let killed = Instant::now();
    cluster.kill(victim)?;
    let watched = shown_until(&rest, &ids[victim], killed);
    let (resumed, shown) = tokio::join!(resumed(&streams, killed, max_wait), async {
        tokio::time::timeout(max_wait, watched).await.unwrap_or(max_wait)
    });
    let (source, sink) = resumed?;
    for (case, time) in [
        ("worker-kill", source.max(sink)),
        ("worker-kill-sources", source),
        ("worker-kill-sinks", sink),
    ] {
        time.into_iter().for_each(|time| figures.add(case, system, time));
    }
    figures.add("worker-kill-shown-running", system, shown);

    cluster.start(victim).await?;
    settled(&rest, flow, max_wait).await?;
    let lost = flow.catch_up(max_wait).await?;
    figures.count("worker-kill", system, "lost", lost);
    Ok(format!(
        "{} of {} tasks, sources {source:.1?}, sinks {sink:.1?}, shown as running for {shown:.1?}, lost {lost}",
        streams.len(),
        flow.streams.len()
    ))
}

/// Returns how long after `killed` the API still shows a task as RUNNING on the worker.
async fn shown_until(rest: &Rest, worker: &str, killed: Instant) -> Duration {
    let mut last = Duration::ZERO;
    loop {
        match Placement::look(rest).await {
            Some(placement) if !placement.names(worker) => return last,
            Some(_still) => last = killed.elapsed(),
            None => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs one trial of stopping a worker.
pub(super) async fn stop(
    cluster: &mut impl Workers,
    flow: &Flow,
    trial: usize,
    figures: &mut Figures,
) -> Outcome<String> {
    let system = cluster.system();
    let max_wait = cluster.max_wait();
    let ids = cluster.ids();
    let placement = settled(&cluster.rest_without(0), flow, max_wait).await?;
    let victim = placement.victim(trial, &ids, flow)?;
    let streams = placement.streams_of(&ids[victim], flow);
    flow.catch_up(max_wait).await?;
    let repeated = || flow.streams.iter().map(Stream::repeated).sum::<usize>();
    let before = repeated();

    let stopped = Instant::now();
    cluster.stop(victim).await?;
    // The worker has exited, so any record that arrives from now on proves that its task has moved.
    resumed(&streams, Instant::now(), max_wait).await?;
    let gap = |kind| {
        let of_kind = streams.iter().filter(move |stream| stream.kind == kind);
        of_kind
            .map(|stream| stream.longest_gap(stopped))
            .max()
            .unwrap_or_default()
    };
    let source = gap(Kind::Source);
    let sink = gap(Kind::Sink);
    let lost = flow.catch_up(max_wait).await?;
    let twice = repeated() - before;
    figures.add("worker-stop", system, source.max(sink));
    figures.count("worker-stop", system, "repeated", twice);
    figures.count("worker-stop", system, "lost", lost);
    figures.add("worker-stop-sources", system, source);
    figures.add("worker-stop-sinks", system, sink);

    cluster.start(victim).await?;
    Ok(format!(
        "{} tasks, longest gap of sources {source:.1?}, of sinks {sink:.1?}, repeated {twice}, lost {lost}",
        streams.len()
    ))
}

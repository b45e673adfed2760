//! The conformance suite for the targets of ordered copies: see [`check`].
//!
//! A *history* is a seeded sequence of source transactions and faults. It runs the real stream writer and sink task between
//! a model database and a target, on a simulated clock. `TOWPATH_COPY_SEEDS=0..1000` selects other seeds. A single seed,
//! such as `7..8`, also prints its events and the target's actions.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test suite fails by panicking"
)]

#[doc(hidden)]
#[expect(
    missing_debug_implementations,
    reason = "public only for the tests of `towpath-copy`"
)]
pub mod model;
mod rows;
mod seeded;
mod values;

use std::any::Any;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use towpath_connect::ConfigMap;
use towpath_copy::keys::{ORDERED, SOURCE};
use towpath_copy::sink::TargetPlugin;

use self::model::Backend;
use self::model::real::{RealConnection, RealServer};
use self::model::target::{Connection, Server};
use self::seeded::{History, Scenario, scenarios};

const SINK: &str = "sink";
const SEEDS_VARIABLE: &str = "TOWPATH_COPY_SEEDS";

/// Checks a target on a real server, with edge values of every type and with the histories of `seeds`. The histories
/// include crashes, replays, stale writers, schema changes, locks, jobs, scans, reloads, keyless tables and cascades.
///
/// Each call of `empty_target` must return the sink's configuration for a target without tables or stored state. The
/// previous target is no longer in use by then. Tokio's clock must not be paused.
///
/// # Panics
/// At the first violation, with its seed. The target must:
/// - show the source's rows after each commit, or with `Atomicity::None`, once a replay has caught up;
/// - return the last committed state from `open`, and refuse the commit of a stale writer;
/// - cause no needless reload, which could hide wrong rows. So it must alter the suite's small tables in place, report no
///   divergence, and mark only what its `Atomicity` can neither undo nor repeat.
pub async fn check<T: TargetPlugin>(seeds: Range<u64>, mut empty_target: impl AsyncFnMut() -> ConfigMap) {
    let seeds = selected(seeds);
    let is_verbose = seeds.start + 1 == seeds.end;
    values::check::<T>(&sink_config(empty_target().await)).await;
    for scenario in scenarios::<RealConnection<T>>() {
        for seed in seeds.clone().step_by(scenario.stride) {
            let server = Server {
                real: Some(RealServer::open::<T>(sink_config(empty_target().await)).await),
                ..Server::default()
            };
            let scenario = Scenario { ..scenario };
            // The history blocks its thread, while this runtime performs the target's I/O.
            let history = tokio::task::spawn_blocking(move || run(&scenario, seed, server, is_verbose));
            if let Err(failure) = history.await.unwrap() {
                panic!("{failure}");
            }
        }
    }
}

/// Runs the histories against the model's own target, which tests the stream writer and the sink.
#[doc(hidden)]
pub fn check_in_memory(seeds: Range<u64>, past_failures: &[u64]) {
    let seeds = selected(seeds);
    let is_verbose = seeds.start + 1 == seeds.end;
    let mut failures = Vec::new();
    for scenario in scenarios::<Connection>() {
        for seed in seeds
            .clone()
            .chain(past_failures.iter().copied().filter(|_| !is_verbose))
        {
            failures.extend(run(&scenario, seed, Server::default(), is_verbose).err());
            if seed.is_multiple_of(4) {
                let server = Server {
                    commit_interval: Duration::from_secs(1),
                    ..Server::default()
                };
                failures.extend(run(&scenario, seed, server, is_verbose).err());
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn selected(default: Range<u64>) -> Range<u64> {
    std::env::var_os(SEEDS_VARIABLE).map_or(default, |seeds| {
        let (first, end) = seeds.to_str().unwrap().split_once("..").expect("FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    })
}

fn sink_config(mut config: ConfigMap) -> ConfigMap {
    config.insert("name", SINK);
    config.insert(ORDERED, "true");
    config.insert(SOURCE, "source");
    config
}

/// Runs one history on a paused clock, so that the server's speed affects no decision of the sink.
fn run<T: Backend>(
    scenario: &Scenario<T>,
    seed: u64,
    server: Server,
    is_verbose: bool,
) -> Result<(), String> {
    let clock = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let history = async { (scenario.run)(&mut History::new(seed, server, is_verbose)) };
    catch_unwind(AssertUnwindSafe(|| clock.block_on(history))).map_err(|panic| {
        format!(
            "seed {seed} of \"{}\" failed: {}\nhint: repeat it with {SEEDS_VARIABLE}={seed}..{}",
            scenario.name,
            message(&*panic),
            seed + 1
        )
    })
}

fn message(panic: &dyn Any) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted
        .or(panic.downcast_ref::<&str>().copied())
        .unwrap_or_default()
}

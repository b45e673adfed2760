//! The `calls` test area. The plugins in `scripted/` record their calls under Kafka Connect and under Towpath, and both
//! traces must obey the same rules. Timing is not compared. Kafka Connect's traces are checked too, which proves that
//! Kafka Connect itself obeys every rule.

mod rules;
mod run;
mod scenario;
mod trace;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::process::Command;

use self::run::Run;
use self::scenario::Scenario;
use crate::areas::Summary;
use crate::systems::{Environment, Jars, Scripted, Side, Systems};
use crate::{Outcome, say};

/// Seeds that have failed before, and so are part of every run.
pub(crate) const FAILED_BEFORE: [u64; 2] = [7103, 7206];
/// The scenarios that run at the same time in each system.
const BATCH: usize = 25;
/// When the broker freezes after a batch has begun, and for how many seconds.
const OUTAGE_AFTER: Duration = Duration::from_secs(9);
const OUTAGE_SECONDS: u32 = 3;

/// Runs the scenario of each seed. `java_host` replaces the Java host of this checkout.
pub(crate) async fn compare(
    common: &Environment,
    seeds: impl Iterator<Item = u64>,
    java_host: Option<String>,
) -> Outcome<Summary> {
    let seeds: BTreeSet<u64> = seeds.collect();
    let scenarios: Vec<Scenario> = seeds.into_iter().map(Scenario::from_seed).collect();
    let mut jars = Jars::fetch(&["file"]).await?;
    jars.host = java_host.unwrap_or(jars.host);

    let mut mismatches = 0;
    for is_exactly_once in [false, true] {
        let scenarios: Vec<&Scenario> = scenarios
            .iter()
            .filter(|scenario| scenario.is_exactly_once() == is_exactly_once)
            .collect();
        if scenarios.is_empty() {
            continue;
        }

        let number = 3 + u16::from(is_exactly_once);
        let systems = Systems::start(Environment {
            folder: common.folder.join(format!("calls-{number}")),
            run: common.run.wrapping_add(number),
            registry: None,
            jars: Some(jars.clone()),
            scripted: Some(Scripted { is_exactly_once }),
            ..common.clone()
        })
        .await?;
        for batch in scenarios.chunks(BATCH) {
            mismatches += run_batch(&systems, batch).await?;
        }
    }

    Ok(Summary {
        area: "calls",
        cases: scenarios.len(),
        mismatches,
    })
}

/// Returns the number of traces that break a rule.
async fn run_batch(systems: &Systems, scenarios: &[&Scenario]) -> Outcome<usize> {
    let runs = scenarios
        .iter()
        .flat_map(|scenario| Side::BOTH.map(|side| check(systems, scenario, side)));
    let (results, outage) = join(join_all(runs), freeze_broker(&systems.environment.services)).await;
    outage?;
    Ok(results.into_iter().filter(|is_correct| !is_correct).count())
}

async fn check(systems: &Systems, scenario: &Scenario, side: Side) -> bool {
    let mut run = Run::new(systems, scenario, side);
    let broken = match run.perform().await {
        Ok(result) => rules::broken(scenario, &run.trace, &result),
        Err(error) => vec![format!("the scenario did not end: {error}")],
    };

    for rule in &broken {
        say(&format!("seed {}, {}: {rule}", scenario.seed, side.name()));
    }
    if !broken.is_empty() {
        say(&format!(" {scenario:?}\n {}\n", run.trace.path().display()));
    }
    broken.is_empty()
}

/// Freezes the broker that `tests/services` has started in this folder.
async fn freeze_broker(services: &Path) -> Outcome<()> {
    tokio::time::sleep(OUTAGE_AFTER).await;
    let file = std::fs::read_to_string(services.join("kafka/pid"))?;
    let pid: u32 = file.split_whitespace().next().unwrap_or_default().parse()?;

    // The shell thaws the broker even if this program is killed meanwhile.
    let script = format!("kill -STOP {pid} && sleep {OUTAGE_SECONDS}; kill -CONT {pid}");
    let status = Command::new("sh").args(["-c", &script]).status().await?;
    if status.success() {
        Ok(())
    } else {
        Err("the broker could not be frozen".into())
    }
}

//! The long test: many verifications under a heavy load, and many seeded faults, in every kind of pipeline.
//!
//! `TOWPATH_VERIFY_RUNS=100 TOWPATH_VERIFY_FAULTS=1000 tests/run e2e verify::seeded --success-output final`
//!
//! Each seed from `TOWPATH_VERIFY_SEED` on is one pipeline, and any 12 consecutive seeds cover every combination of
//! source, target and format. A seed fixes the faults and the changes, but not their timing.

use std::sync::atomic::Ordering;
use std::time::Instant;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use towpath_testkit::Service;

use super::faults::{self, Fault, KINDS, STAGES};
use super::pipeline::{Format, Pipeline, Plan};
use super::start;
use crate::cluster::Cluster;
use crate::exactly_once::setting;

/// The most runs and faults for each pipeline, which keep its topic small and its extra keys below `--max-deletes`.
const RUNS_PER_SEED: usize = 5;
const FAULTS_PER_SEED: usize = 50;
/// One in this many runs may be inconclusive.
const RUNS_PER_INCONCLUSIVE: usize = 20;

fn plan(seed: usize) -> Plan {
    Plan {
        source: [Service::Postgres, Service::MySql, Service::MariaDb][seed % 3],
        target: [Service::Postgres, Service::OpenSearch][seed % 2],
        format: [Format::Json, Format::Avro][seed / 2 % 2],
        has_renames: [false, true][seed / 4 % 2],
        rows: 5000,
    }
}

fn choose_faults(plan: Plan, count: usize, random: &mut StdRng) -> Vec<Fault> {
    let mut ids: Vec<u32> = plan.idle_ids().collect();
    ids.shuffle(random);
    let fault = |id| Fault {
        id,
        kind: *KINDS.choose(random).unwrap(),
        stage: *STAGES.choose(random).unwrap(),
    };
    ids.into_iter().take(count).map(fault).collect()
}

/// Verifies an intact copy under load, and returns the number of inconclusive runs.
async fn verify_repeatedly(
    pipeline: &Pipeline<'_>,
    cluster: &Cluster,
    runs: usize,
    rate: u32,
    random: StdRng,
) -> usize {
    pipeline.changes.store(0, Ordering::Relaxed);
    let (load, began) = (pipeline.start_load(rate, random).await, Instant::now());
    let mut inconclusive = 0;
    for _ in 0..runs {
        let result = pipeline.verify(cluster, &[]).await;
        assert!(result.differences.is_empty(), "a false difference: {result:#?}");
        if result.state != "EQUAL" {
            assert_eq!(result.state, "INCONCLUSIVE", "{result:#?}");
            println!("  inconclusive: {:?}, {:?}", result.reason, result.tables);
            inconclusive += 1;
        }
    }
    let reached = f64::from(pipeline.changes.load(Ordering::Relaxed)) / began.elapsed().as_secs_f64();
    load.stop().await;
    println!(
        "  {runs} runs in {:.1?}, at {reached:.0} changes a second",
        began.elapsed()
    );
    assert!(
        reached > 0.9 * f64::from(rate),
        "this machine needs a lower TOWPATH_VERIFY_RATE than {rate}"
    );
    inconclusive
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_reports_every_seeded_fault_and_no_false_difference() {
    let (all_runs, all_faults) = (
        setting("TOWPATH_VERIFY_RUNS", 0),
        setting("TOWPATH_VERIFY_FAULTS", 0),
    );
    if all_runs + all_faults == 0 {
        println!("skipped: this long test needs TOWPATH_VERIFY_RUNS or TOWPATH_VERIFY_FAULTS");
        return;
    }
    let rate = u32::try_from(setting("TOWPATH_VERIFY_RATE", 1000)).unwrap();
    let (mut runs_left, mut faults_left, mut inconclusive) = (all_runs, all_faults, 0);
    let mut seed = setting("TOWPATH_VERIFY_SEED", 1);
    while runs_left + faults_left > 0 {
        let (runs, count) = (runs_left.min(RUNS_PER_SEED), faults_left.min(FAULTS_PER_SEED));
        let (plan, mut random) = (plan(seed), StdRng::seed_from_u64(seed.try_into().unwrap()));
        println!(
            "TOWPATH_VERIFY_SEED={seed} TOWPATH_VERIFY_RUNS={runs} TOWPATH_VERIFY_FAULTS={count}: {plan:?}"
        );
        let (services, cluster) = start(plan).await;
        let pipeline = Pipeline::create(&services, &cluster, &format!("verify_{seed}"), plan).await;
        // The faults come first, because planting them reads the whole topic.
        if count > 0 {
            let faults = choose_faults(plan, count, &mut random);
            faults::plant(&pipeline, &faults).await;
            let load = pipeline
                .start_load(rate, StdRng::seed_from_u64(random.random()))
                .await;
            faults::find_and_repair(&pipeline, &cluster, &faults, load).await;
        }
        if runs > 0 {
            inconclusive += verify_repeatedly(&pipeline, &cluster, runs, rate, random).await;
        }
        pipeline.remove(&cluster).await;
        (runs_left, faults_left, seed) = (runs_left - runs, faults_left - count, seed + 1);
    }
    println!("{all_faults} faults found and repaired; {inconclusive} of {all_runs} runs inconclusive");
    assert!(inconclusive <= all_runs.div_ceil(RUNS_PER_INCONCLUSIVE));
}

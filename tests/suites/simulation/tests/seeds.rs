//! Runs some seeds of the simulation, and checks that a seed always gives the same run.

use towpath_simulation::run;

/// The number of seeds that this test runs. The suite `control` runs 150, and `tests/run simulation` many more.
const SEEDS: u64 = 20;

#[test]
fn no_seed_breaks_an_invariant() {
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    std::thread::scope(|scope| {
        let run_some = |first| {
            move || {
                for seed in (first..=SEEDS).step_by(usize::try_from(threads).unwrap()) {
                    if let Err(violation) = run(seed) {
                        panic!("\n{violation}\n");
                    }
                }
            }
        };
        let workers: Vec<_> = (1..=threads).map(|first| scope.spawn(run_some(first))).collect();
        for worker in workers {
            worker.join().unwrap();
        }
    });
}

/// Seeds in which slow responses delay the leader's last check of the balance.
const LATE_REBALANCE: [u64; 3] = [7216, 8608, 9304];
/// Seeds whose histories have too many orders for a search without pruning.
const LARGE_HISTORY: [u64; 4] = [67, 693, 887, 7658];
/// Seeds in which worker crashes make a connector a suspect, which delays a pin, the balance, or its start.
const SUSPECT: [u64; 7] = [786, 2777, 3245, 5928, 6565, 8279, 8469];

#[test]
fn seeds_that_once_failed_pass() {
    for seed in LATE_REBALANCE.into_iter().chain(LARGE_HISTORY).chain(SUSPECT) {
        if let Err(violation) = run(seed) {
            panic!("\n{violation}\n");
        }
    }
}

#[test]
fn faults_include_lost_disks() {
    assert!((1..=SEEDS).any(|seed| run(seed).unwrap().replaced > 0));
}

#[test]
fn simulation_is_deterministic_for_a_seed() {
    for seed in 1..=8 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}

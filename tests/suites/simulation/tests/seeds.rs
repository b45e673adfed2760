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

#[test]
fn simulation_is_deterministic_for_a_seed() {
    for seed in 1..=8 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}

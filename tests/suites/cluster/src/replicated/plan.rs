//! The plan of a run on three brokers, derived from its seed.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt, SeedableRng as _};

use crate::plan::{Delivery, Fault, Machine, NODES, Plan, Timed, WORKERS};

pub(super) const SOURCES: usize = 3;
/// Faults of workers are planned for this long, so that they last as long as those of Kafka on a slow machine.
const LONGEST_KAFKA_FAULTS: Duration = Duration::from_secs(300);

/// A fault of Kafka. These faults run one after another, because a broker takes an unknown time to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KafkaFault {
    /// Stops these brokers together, and starts them after `lasts`. Stopping two leaves every topic short of replicas.
    Restart {
        brokers: Vec<usize>,
        is_killed: bool,
        lasts: Duration,
    },
    /// Deletes a source's topic and creates it again.
    Recreate(usize),
}

/// Returns the faults of the workers, and those of Kafka: a rolling restart, a shortfall and a recreated topic.
pub(super) fn new(seed: u64, faulty: Duration) -> (Plan, Vec<KafkaFault>) {
    let mut rng = StdRng::seed_from_u64(seed);
    let plan = Plan {
        seed,
        faulty,
        is_replicated: true,
        delivery: if rng.random_bool(0.35) {
            Delivery::ExactlyOnce
        } else {
            Delivery::AtLeastOnce
        },
        partitions: *[3, 12, 24].choose(&mut rng).expect("there are some"),
        rates: (0..SOURCES).map(|_| rng.random_range(20..=300)).collect(),
        faults: worker_faults(&mut rng, faulty.max(LONGEST_KAFKA_FAULTS)),
    };

    let mut order = [0, 1, 2];
    order.shuffle(&mut rng);
    let mut restart = |brokers: &[usize], longest_ms| KafkaFault::Restart {
        brokers: brokers.to_vec(),
        is_killed: rng.random_bool(0.2),
        lasts: Duration::from_millis(rng.random_range(0..=longest_ms)),
    };
    let mut faults = vec![restart(&order[..2], 6000)];
    faults.extend(order.chunks(1).map(|broker| restart(broker, 1000)));
    faults.rotate_left(rng.random_range(0..2));

    // The first topic is never recreated, so that all of its numbers are checked.
    let recreate = KafkaFault::Recreate(rng.random_range(1..SOURCES));
    faults.insert(rng.random_range(1..=faults.len()), recreate);
    (plan, faults)
}

/// Returns faults that move tasks, one at a time. No worker is frozen, because it would send its queued records when it
/// continues.
fn worker_faults(rng: &mut StdRng, faulty: Duration) -> Vec<Timed> {
    let mut faults = Vec::new();
    let mut at = Duration::from_millis(rng.random_range(1500..4000));
    while at < faulty {
        let worker = rng.random_range(0..WORKERS);
        let fault = match rng.random_range(0..10) {
            0..2 => Fault::Kill(Machine::Worker(worker)),
            2..5 => Fault::Stop(Machine::Worker(worker)),
            5..8 => Fault::Isolate(Machine::Worker(worker)),
            8 => Fault::Cut(Machine::Worker(worker), Machine::Broker),
            _ => Fault::Split {
                node: rng.random_range(0..NODES),
                worker,
            },
        };

        let lasts = Duration::from_millis(rng.random_range(500..9000));
        faults.push(Timed { at, lasts, fault });
        at += lasts + Duration::from_millis(rng.random_range(500..4000));
    }
    faults
}

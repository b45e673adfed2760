//! A deterministic simulation of the control plane under seeded faults. It has three nodes, several workers, users, and
//! a network that drops, delays and stalls messages, all on one thread with a clock that jumps from event to event.
//! Everything is determined by the seed, so a run that violates an invariant can be reproduced.
//!
//! The decision-making code is real: `ClusterState` and `plan`, and the server's lease directory, sessions and
//! reconcile loop, which are called through the gRPC service without a socket. The surroundings are simulated: the
//! replicated log (without openraft or files), the network, the workers (see [`worker`]) and the users.

mod agenda;
mod faults;
mod group;
mod invariants;
mod node;
mod panics;
mod placement;
mod users;
mod worker;
mod world;

use std::fmt;

use self::world::World;

/// Statistics of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The number of committed commands.
    pub written: usize,
    /// The number of source task runs that started.
    pub begun: u64,
    /// The number of sessions that were opened.
    pub sessions: u64,
    /// The number of nodes that lost their disks and were replaced.
    pub replaced: u64,
    /// A hash of all events in order. Two runs of the same seed have the same fingerprint.
    pub fingerprint: u64,
    /// How long the cluster took to converge after the last fault, in simulated milliseconds.
    pub converged_after_ms: u64,
}

/// An invariant that did not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub seed: u64,
    /// When the violation occurred, in simulated time.
    pub at_ms: u64,
    pub what: String,
    /// The most recent events before the violation.
    pub trail: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.trail {
            writeln!(f, "  {line}")?;
        }
        let Self {
            seed, at_ms, what, ..
        } = self;
        writeln!(f, "seed {seed}, after {at_ms} ms: {what}")?;
        write!(f, "to repeat it: tests/run simulation --seed {seed}")
    }
}

impl std::error::Error for Violation {}

/// Runs one seed to its end.
///
/// # Errors
/// When an invariant does not hold, or something panics.
pub fn run(seed: u64) -> Result<Summary, Violation> {
    panics::noticed(|| run_world(seed)).unwrap_or_else(|panic| {
        Err(Violation {
            seed,
            at_ms: 0,
            what: panic,
            trail: Vec::new(),
        })
    })
}

fn run_world(seed: u64) -> Result<Summary, Violation> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without sockets needs nothing");
    let outcome = runtime.block_on(async {
        let mut world = World::new(seed);
        let outcome = world.run().await;
        world.end().await;
        outcome
    });
    // Dropping the runtime also drops any remaining session tasks.
    drop(runtime);
    outcome
}

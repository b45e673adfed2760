//! The plan of a run, derived from its seed. Process scheduling is not deterministic, so a seed reproduces the faults
//! and the load, and usually but not always the outcome.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng as _};

pub const NODES: usize = 3;
pub const WORKERS: usize = 3;

/// The mean time between the starts of two faults.
const MEAN_PAUSE_MS: u64 = 2_200;
/// The delay before the first fault, so that everything is running by then.
const CALM_MS: u64 = 1_500;
/// The longest fault duration. Leases, election timeouts and consumer group sessions expire within it.
const LONGEST_MS: u64 = 9_000;
const SHORTEST_MS: u64 = 200;
/// The number of attempts to draw a fault that does not conflict with another one.
const DRAWS: usize = 8;
const KBITS: [u32; 3] = [128, 512, 2_000];
const PERCENTS: [u32; 3] = [5, 20, 50];
/// The shares of the time in which a starved node runs.
const CPU_PERCENTS: [u32; 3] = [1, 3, 10];
/// The longest delay exceeds the resolver's timeout of five seconds, so lookups fail.
const LOOKUP_DELAYS_MS: [u64; 3] = [200, 1_500, 12_000];
/// Clock jumps in both directions, ranging from an NTP correction to a dead clock battery.
const JUMPS_S: [i64; 6] = [-7_200, -30, -2, 2, 30, 864_000];

/// The delivery guarantee of the sources. It is a worker setting, so all sources in a run share it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    AtLeastOnce,
    ExactlyOnce,
}

/// A simulated machine: a process and its network namespace. Indexes start at 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Machine {
    Node(usize),
    Worker(usize),
    Broker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL; started again when the fault is over.
    Kill(Machine),
    /// SIGTERM; started again when the fault is over.
    Stop(Machine),
    /// SIGSTOP, and SIGCONT when it is over.
    Freeze(Machine),
    /// Drops all packets in one direction.
    CutOneWay {
        from: Machine,
        to: Machine,
    },
    Cut(Machine, Machine),
    /// Cuts the process off from all others, in both directions.
    Isolate(Machine),
    /// Partitions this node and this worker from all other nodes and workers, in both directions. Both sides can still
    /// reach the broker.
    Split {
        node: usize,
        worker: usize,
    },
    /// Limits the rate of outgoing traffic, dropping packets that overflow the queue.
    Slow {
        machine: Machine,
        kbit: u32,
    },
    /// Drops a percentage of incoming packets.
    Lossy {
        machine: Machine,
        percent: u32,
    },
    /// Fills the disk that holds this node's Raft log.
    FullDisk(usize),
    /// Shifts the wall clock of one process. The shift is not undone.
    Jump {
        machine: Machine,
        seconds: i64,
    },
    /// Drops all further packets of the open connections between this process and the nodes and workers, without a
    /// reset, as a firewall that has lost its state does. New connections work. The old ones are never repaired.
    Silence(Machine),
    /// This node's machine vanishes without closing its connections. The node returns with its name and its disk, at
    /// another address.
    Move(usize),
    /// The name server delays every response.
    SlowLookups {
        delay_ms: u64,
    },
    /// This node runs for only a percentage of the time.
    Starve {
        node: usize,
        percent: u32,
    },
    /// SIGKILL of this node, which is started again with an empty data directory.
    LoseDisk(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timed {
    pub at: Duration,
    pub lasts: Duration,
    pub fault: Fault,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    pub faulty: Duration,
    /// Whether Kafka has three brokers, which share [`Machine::Broker`], and records have keys.
    pub is_replicated: bool,
    pub delivery: Delivery,
    /// The number of partitions of each topic.
    pub partitions: u32,
    /// The lines per second that each source receives.
    pub rates: Vec<u32>,
    pub faults: Vec<Timed>,
}

/// A resource that a fault affects. Two faults on the same resource never overlap.
#[derive(Debug, PartialEq, Eq)]
enum Resource {
    Process(Machine),
    Outgoing(Machine),
    Incoming(Machine),
    Link(Machine, Machine),
    Clock(Machine),
    NameServer,
}

impl Plan {
    pub fn new(seed: u64, faulty: Duration) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let delivery = *[Delivery::AtLeastOnce, Delivery::ExactlyOnce]
            .choose(&mut rng)
            .expect("there are two");
        Self {
            seed,
            faulty,
            is_replicated: false,
            delivery,
            partitions: if rng.random_bool(0.7) { 1 } else { 2 },
            rates: (0..rng.random_range(2..=3))
                .map(|_| rng.random_range(20..=120))
                .collect(),
            faults: faults(&mut rng, u64::try_from(faulty.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    /// Whether any fault shifts the clock of this process. Only then does it run with an adjustable clock.
    pub(crate) fn sets_clock_of(&self, machine: Machine) -> bool {
        let sets = |timed: &Timed| matches!(timed.fault, Fault::Jump { machine: of, .. } if of == machine);
        self.faults.iter().any(sets)
    }

    /// Whether any fault fills the disk of this node. Only then does it get a dedicated disk.
    pub(crate) fn fills_disk_of(&self, node: usize) -> bool {
        self.faults
            .iter()
            .any(|timed| timed.fault == Fault::FullDisk(node))
    }
}

fn faults(rng: &mut StdRng, end: u64) -> Vec<Timed> {
    let mut faults: Vec<Timed> = Vec::new();
    let mut at = CALM_MS;
    while at < end {
        // Each power of two is equally likely, so short faults are as common as long ones.
        let lasts = LONGEST_MS >> rng.random_range(0..6);
        let lasts = rng.random_range(SHORTEST_MS.min(lasts)..=lasts).min(end - at);
        let drawn = (0..DRAWS).map(|_| Timed {
            at: Duration::from_millis(at),
            lasts: Duration::from_millis(lasts),
            fault: draw(rng),
        });
        let free = drawn
            .into_iter()
            .find(|timed| !faults.iter().any(|other| collide(timed, other)));
        faults.extend(free);
        at += rng.random_range(1..=2 * MEAN_PAUSE_MS);
    }
    faults
}

fn draw(rng: &mut StdRng) -> Fault {
    match rng.random_range(0..130) {
        0..25 => Fault::Kill(anybody(rng)),
        25..30 => Fault::Stop(anybody(rng)),
        30..45 => Fault::Freeze(anybody(rng)),
        45..53 => {
            let (from, to) = pair(rng);
            Fault::CutOneWay { from, to }
        }
        53..61 => {
            let (one, other) = pair(rng);
            Fault::Cut(one, other)
        }
        61..67 => Fault::Isolate(anybody(rng)),
        67..72 => Fault::Split {
            node: rng.random_range(0..NODES),
            worker: rng.random_range(0..WORKERS),
        },
        72..79 => Fault::Slow {
            machine: anybody(rng),
            kbit: *KBITS.choose(rng).expect("there are some"),
        },
        79..86 => Fault::Lossy {
            machine: anybody(rng),
            percent: *PERCENTS.choose(rng).expect("there are some"),
        },
        86..92 => Fault::FullDisk(rng.random_range(0..NODES)),
        92..100 => Fault::Jump {
            machine: one_of_ours(rng),
            seconds: *JUMPS_S.choose(rng).expect("there are some"),
        },
        100..106 => Fault::Silence(one_of_ours(rng)),
        106..112 => Fault::Move(rng.random_range(0..NODES)),
        112..119 => Fault::SlowLookups {
            delay_ms: *LOOKUP_DELAYS_MS.choose(rng).expect("there are some"),
        },
        119..125 => Fault::Starve {
            node: rng.random_range(0..NODES),
            percent: *CPU_PERCENTS.choose(rng).expect("there are some"),
        },
        _ => Fault::LoseDisk(rng.random_range(0..NODES)),
    }
}

fn one_of_ours(rng: &mut StdRng) -> Machine {
    if rng.random_bool(0.5) {
        Machine::Node(rng.random_range(0..NODES))
    } else {
        Machine::Worker(rng.random_range(0..WORKERS))
    }
}

fn anybody(rng: &mut StdRng) -> Machine {
    if rng.random_bool(0.12) {
        Machine::Broker
    } else {
        one_of_ours(rng)
    }
}

fn pair(rng: &mut StdRng) -> (Machine, Machine) {
    let one = anybody(rng);
    loop {
        let other = anybody(rng);
        if other != one {
            return (one, other);
        }
    }
}

/// Every process of a run.
pub fn machines() -> impl Iterator<Item = Machine> {
    let nodes = (0..NODES).map(Machine::Node);
    nodes
        .chain((0..WORKERS).map(Machine::Worker))
        .chain([Machine::Broker])
}

fn collide(one: &Timed, other: &Timed) -> bool {
    // Other faults can delay the replacement until they are all over, and a second loss would then cost the majority.
    if matches!((one.fault, other.fault), (Fault::LoseDisk(_), Fault::LoseDisk(_))) {
        return true;
    }

    let overlap = one.at <= other.at + other.lasts && other.at <= one.at + one.lasts;
    let others = other.fault.resources();
    overlap
        && one
            .fault
            .resources()
            .iter()
            .any(|resource| others.contains(resource))
}

impl Fault {
    fn resources(self) -> Vec<Resource> {
        match self {
            Self::Kill(machine) | Self::Stop(machine) | Self::Freeze(machine) => {
                vec![Resource::Process(machine)]
            }
            Self::FullDisk(node) | Self::Move(node) | Self::Starve { node, .. } | Self::LoseDisk(node) => {
                vec![Resource::Process(Machine::Node(node))]
            }
            Self::Silence(_) => Vec::new(),
            Self::SlowLookups { .. } => vec![Resource::NameServer],
            Self::Slow { machine, .. } => vec![Resource::Outgoing(machine)],
            Self::Lossy { machine, .. } => vec![Resource::Incoming(machine)],
            Self::Jump { machine, .. } => vec![Resource::Clock(machine)],
            Self::CutOneWay { .. } | Self::Cut(..) | Self::Isolate(_) | Self::Split { .. } => {
                let links = self.links().into_iter();
                links.map(|(from, to)| Resource::Link(from, to)).collect()
            }
        }
    }

    /// The links that this fault cuts, as (from, to) pairs.
    pub fn links(self) -> Vec<(Machine, Machine)> {
        match self {
            Self::CutOneWay { from, to } => vec![(from, to)],
            Self::Cut(one, other) => vec![(one, other), (other, one)],
            Self::Isolate(alone) => machines()
                .filter(|other| *other != alone)
                .flat_map(|other| [(alone, other), (other, alone)])
                .collect(),
            Self::Split { node, worker } => {
                let both = [Machine::Node(node), Machine::Worker(worker)];
                let others = machines().filter(|other| *other != Machine::Broker && !both.contains(other));
                others
                    .flat_map(|other| both.map(|one| [(one, other), (other, one)]))
                    .flatten()
                    .collect()
            }
            Self::Kill(_)
            | Self::Stop(_)
            | Self::Freeze(_)
            | Self::Slow { .. }
            | Self::Lossy { .. }
            | Self::FullDisk(_)
            | Self::Jump { .. }
            | Self::Silence(_)
            | Self::Move(_)
            | Self::SlowLookups { .. }
            | Self::Starve { .. }
            | Self::LoseDisk(_) => Vec::new(),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(index) => write!(f, "node-{}", index + 1),
            Self::Worker(index) => write!(f, "worker-{}", index + 1),
            Self::Broker => f.write_str("broker"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(machine) => write!(f, "SIGKILL of {machine}"),
            Self::Stop(machine) => write!(f, "SIGTERM of {machine}"),
            Self::Freeze(machine) => write!(f, "SIGSTOP of {machine}"),
            Self::CutOneWay { from, to } => write!(f, "cut from {from} to {to}"),
            Self::Cut(one, other) => write!(f, "cut between {one} and {other}"),
            Self::Isolate(machine) => write!(f, "cut around {machine}"),
            Self::Split { node, worker } => {
                let node = Machine::Node(*node);
                let worker = Machine::Worker(*worker);
                write!(f, "cut between {node} with {worker} and the others")
            }
            Self::Slow { machine, kbit } => write!(f, "{machine} sends at {kbit} kbit/s"),
            Self::Lossy { machine, percent } => {
                write!(f, "{machine} loses {percent} % of what is sent to it")
            }
            Self::FullDisk(node) => write!(f, "full disk of {}", Machine::Node(*node)),
            Self::Jump { machine, seconds } => write!(f, "the clock of {machine} jumps by {seconds} s"),
            Self::Silence(machine) => write!(f, "the connections of {machine} go silent"),
            Self::Move(node) => write!(f, "{} moves to another address", Machine::Node(*node)),
            Self::SlowLookups { delay_ms } => write!(f, "lookups take {delay_ms} ms"),
            Self::Starve { node, percent } => {
                write!(f, "{} runs {percent} % of the time", Machine::Node(*node))
            }
            Self::LoseDisk(node) => write!(f, "lost disk of {}", Machine::Node(*node)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::mem::discriminant;

    use super::*;

    const FAULTY: Duration = Duration::from_secs(45);

    fn plans() -> impl Iterator<Item = Plan> {
        (1..=100).map(|seed| Plan::new(seed, FAULTY))
    }

    #[test]
    fn fault_plan_is_determined_by_its_seed() {
        assert_eq!(Plan::new(7, FAULTY), Plan::new(7, FAULTY));
        assert_ne!(Plan::new(7, FAULTY), Plan::new(8, FAULTY));
    }

    #[test]
    fn hundred_seeds_cover_every_fault_kind_and_kill_every_process() {
        let faults: Vec<Fault> = plans()
            .flat_map(|plan| plan.faults)
            .map(|timed| timed.fault)
            .collect();
        let kinds: std::collections::HashSet<_> = faults.iter().map(discriminant).collect();
        assert_eq!(kinds.len(), 16);
        let killed = |fault: &Fault| match fault {
            Fault::Kill(machine) => Some(*machine),
            _ => None,
        };
        let hit: BTreeSet<Machine> = faults.iter().filter_map(killed).collect();
        assert_eq!(hit, machines().collect());
    }

    #[test]
    fn faults_are_spread_over_the_fault_period_and_end_within_it() {
        for plan in plans() {
            assert!(plan.faults.len() >= 8, "{plan:?}");
            let ends = plan.faults.iter().map(|timed| timed.at + timed.lasts);
            assert!(ends.max().unwrap() <= FAULTY);
            assert!(plan.faults.last().unwrap().at > FAULTY / 2);
        }
    }

    #[test]
    fn no_plan_loses_a_majority_of_the_disks() {
        for plan in plans() {
            let is_loss = |timed: &&Timed| matches!(timed.fault, Fault::LoseDisk(_));
            assert!(
                plan.faults.iter().filter(is_loss).count() <= NODES / 2,
                "{plan:?}"
            );
        }
    }

    #[test]
    fn planned_faults_do_not_conflict() {
        for plan in plans() {
            for (index, one) in plan.faults.iter().enumerate() {
                let mut before = plan.faults[..index].iter();
                assert!(!before.any(|other| collide(one, other)), "{plan:?}");
            }
        }
    }
}

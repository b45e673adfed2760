//! Fault injection tests. A cluster of real processes, each in its own network namespace, copies numbered records and
//! serves API clients while faults chosen by a seed are injected. Invariants are checked afterwards. Requires root.

pub mod broker;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod faults;
pub mod hanging;
pub mod journal;
pub mod names;
pub mod network;
pub mod numbers;
pub mod oracles;
pub mod outage;
pub mod plan;
pub mod program;
pub mod recovery;
pub mod replicated;
pub mod replication;
pub mod run;
pub mod settled;
pub mod shell;
pub mod silent_leader;
pub mod watch;
pub mod work;

pub use plan::Plan;
pub use run::{Report, RunError, run};

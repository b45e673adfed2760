//! A control plane node: the application layer with its REST and gRPC APIs, the worker sessions, the reconcile loop,
//! and the process around them. It links no connector. All its state is in the store, except which workers are
//! connected.

mod api;
mod app;
mod args;
mod authorize;
mod clock;
mod config;
mod conflicts;
mod control_plane;
mod copies;
mod embedding;
mod error;
mod forward;
mod grpc;
mod guard;
mod health;
mod hop;
mod leader;
mod losses;
mod metrics;
mod missing_class;
mod pipeline_status;
mod pipelines;
mod placement;
mod probes;
mod program;
mod reconcile;
mod rest;
mod router;
mod runs;
mod scheduler;
mod security;
mod sessions;
mod startup;
mod storage;
mod tenants;
mod traces;
mod transforms;
mod upgrade;
mod verifications;

pub use args::{NodeArgs, ResolvedSettings, SettingsError};
pub use config::{Backup, Config, ConfigError, Group, MemberError, MembersFileError, Storage};
pub use control_plane::{ControlPlane, RunError, Running};
pub use embedding::Embedding;
pub use guard::{check_access_file, hash_password, hash_token, new_token};
pub use metrics::MetricsWriter;
pub use placement::{Balance, PlacementSettings};
pub use probes::{Probes, serve_probes};
pub use program::{quiet_raft, run};
pub use scheduler::Scheduler;
pub use security::{OwnerToken, Security};
pub use sessions::{WorkerPort, WorkerPorts};
pub use startup::{RestoreError, StartError};
pub use towpath_types::Chain;

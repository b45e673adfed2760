//! The replicated state of the control plane, and the rules by which it changes. The crate is pure: no clock, no I/O, no
//! randomness, and only ordered maps, so that every node that applies the same log holds the same state.
//!
//! # Usage
//!
//! ```text
//! propose(Change) ──log──▶ ClusterState::apply ──▶ Outcome = Result<Applied, ApplyError>
//! plan(&state, &LiveWorkers) ──▶ Vec<Change>       the changes needed to run every unit where it should run
//! state.desired_units(worker), state.releases(worker)   the complete assignment that is sent to a worker
//! state.{connector_info, status, task_status, list, topics, offsets, task_configs, …}   API responses
//! ```
//!
//! # Units, epochs and ownership
//!
//! A unit is a connector instance or a task. At most one worker *holds* a unit ([`Holder`]). When a unit is revoked (by a
//! planned move, a stop, a deletion or a lower task count), it is marked as *leaving* and appears in the worker's
//! [`ClusterState::releases`]. No other worker gets the unit until that worker reports it `UNASSIGNED` or is removed.
//! The [`Epoch`](towpath_types::Epoch) of a unit is the revision of the change that requested its current run.
//! Assigning, restarting and editing raise it; pausing does not.
//!
//! # What a worker session must do
//!
//! 1. Send `RegisterWorker` with a new session and `held`: every unit that it still runs, with the epoch of that run. Those
//!    units keep running, and the others restart. `replaces` is the session that was current when the worker was last seen
//!    alive on this connection. A registration that is applied after a newer one is rejected, because its contents are
//!    stale. After registering, report the state of every running unit once.
//! 2. Run exactly `desired_units`. When the epoch changes, stop the old run (its last offset commit is still accepted) and
//!    then start the new one. Stop any unit that is not in the set.
//! 3. For each of `releases`, stop the unit if it is running, then report `UNASSIGNED` with the epoch of the release, even
//!    if nothing was running. Repeat until the release disappears from the set.
//! 4. To give a desired unit back, report `UNASSIGNED` at its current epoch. It can then be assigned to any worker.
//!
//! The `ConfigDef`s of plugins are not replicated: they arrive with every registration and are kept with the session.

#![deny(clippy::wildcard_enum_match_arm)]

mod apply;
mod autoscale;
mod backup;
mod change;
mod crashes;
mod events;
mod history;
mod identity;
mod index;
mod kafka_offsets;
mod loads;
mod log_item;
mod losses;
mod model;
mod notes;
mod offsets;
mod outcome;
mod parts;
mod persisted;
mod plan;
mod predecessors;
mod previous_release;
mod protocol_1;
mod query;
mod replays;
mod runs;
mod saved_offsets;
mod state;
mod verifications;

pub use apply::{cause_in, is_wrapper};
pub use autoscale::{Autoscaler, Autoscaling, LagSample, Scaling};
pub use backup::{BackupError, is_after_restore};
pub use change::{
    Assignment, Change, Expect, HeldUnit, OffsetChange, OffsetCommit, Registration, RemovalReason, Replaces,
    Reporter, RestartFilter, RestartScope, Revocation, TargetUpdate, TaskTopics, UnitReport,
};
pub use crashes::{CRASH_WINDOW, CrashTimers};
pub use events::{
    Caller, Difference, Event, EventKind, KeyChange, MAX_EVENT_BYTES, MAX_EVENTS_PER_CONNECTOR, Notice,
    Origin, Repeated,
};
pub use history::{ConfigRevision, Submission};
pub use identity::ClusterIdentity;
pub use kafka_offsets::KafkaOffsets;
pub use loads::{Loads, Pace, Usage};
pub use log_item::{ItemOutcome, LogItem};
pub use losses::{Gap, GapScope, Loss, LossChange, LossStep, LossText, Losses, MAX_GAPS};
pub use model::{
    Connector, Holder, Leaving, LoggerLevel, LoggerSetting, PendingBackfill, Pin, Plugin, Task, Unit,
    UnitStatus, Worker,
};
pub use notes::Notes;
pub use offsets::{JsonTextError, SourceOffset, SourceOffsets, SourcePartition};
pub use outcome::{Applied, ApplyError, Detail, Outcome, Stale};
pub use persisted::{DecodeError, FORMAT_VERSION};
pub use plan::{
    LiveWorkers, MAX_MOVES_IN_FLIGHT, PlacementError, Policy, Tolerance, WithoutKafka, plan, plan_with,
};
pub use query::{ConnectorInfo, ConnectorStatus, DesiredUnit, FenceOrder, Release};
pub use replays::{DeadLetterQueue, MarkReplayed, ReplayMarks};
pub use runs::{Run, RunChange, RunOutcome, RunResult, RunStep, Runs, ScheduleCursor};
pub use saved_offsets::{SaveOffsets, SavedOffsets, SavedTopic};
pub use state::ClusterState;
pub use verifications::{
    Verification, VerificationChange, VerificationCounts, VerificationOutcome, VerificationRequest,
    VerificationResult, VerificationStep, Verifications, VerifiedTables,
};

/// The maximum length of a unit's stored error trace. Longer traces are truncated.
pub const MAX_TRACE_BYTES: usize = 32 * 1024;

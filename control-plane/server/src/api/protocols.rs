//! gRPC services that are implemented elsewhere: health checks, reflection, worker sessions and Raft. They are declared
//! here for the guard.

use super::operation::{Executor, Operation};
use crate::guard::Role::Viewer;
use crate::guard::{Need, Probe};

pub(super) fn operations() -> Vec<Operation> {
    let local = |action, need| Operation::new(action, need).runs_on(Executor::Receiver);
    vec![
        local("health", Need::Probe(Probe::Health))
            .grpc("grpc.health.v1.Health/Check")
            .grpc("grpc.health.v1.Health/Watch"),
        local("reflection", Need::Anywhere(Viewer))
            .grpc("grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
            .grpc("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"),
        local("worker.register", Need::Worker).grpc("WorkerSessions/Open"),
        local("raft", Need::Node)
            .grpc("RaftPeers/AppendEntries")
            .grpc("RaftPeers/Vote")
            .grpc("RaftPeers/InstallSnapshot")
            .grpc("RaftPeers/HandOver")
            .grpc("RaftPeers/Canvass"),
    ]
}

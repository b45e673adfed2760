//! The authorization table: the permission that each REST and gRPC operation requires.

use http::Method;
use http::request::Parts;
use serde::Deserialize;

use super::roles::Role::{self, Admin, Editor, Operator, Viewer};
use super::{Permit, Port};
use crate::hop::REST_PREFIX;
use crate::rest;
use crate::rest::routes::{Operation, RecordsOperation};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Requires the role for at least one connector. Lists show only the caller's connectors.
    Anywhere(Role),
    /// Requires the role for the connector that the request names, or for the cluster if it names none.
    Connector(Role),
    /// Like `Connector`, but a request that names no connector gets a list restricted to the caller's connectors.
    ConnectorOrList(Role),
    /// Requires the role for the whole cluster, without a pattern.
    Cluster(Role),
    /// Requires the viewer role, unless the access file lists the probe under `open`.
    Probe(Probe),
    /// Requires an operator or the worker itself, which drains itself when it stops.
    OperatorOrItself,
    /// Requires an admin or a node, which adds itself when it joins.
    AdminOrNode,
    Worker,
    Node,
    /// Requires no login: the operation checks a token in its body, or reveals nothing about the cluster.
    NoLogin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Probe {
    Health,
    Metrics,
}

/// How a request identifies its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    None,
    Name,
    Number,
}

#[derive(Debug)]
pub(super) struct Rule {
    /// The action's name in the audit log and in errors.
    pub(super) action: &'static str,
    pub(super) need: Need,
    pub(super) target: Target,
    /// Whether allowed requests are audited. Denials always are.
    pub(super) is_audited: bool,
    rest: &'static [Operation],
    /// gRPC method names, without the `towpath.v1` package.
    grpc: &'static [&'static str],
}

const RULES: &[Rule] = &[
    rule("health", Need::Probe(Probe::Health))
        .rest(&[Operation::Health])
        .grpc(&["grpc.health.v1.Health/Check", "grpc.health.v1.Health/Watch"]),
    // The web UI's files are the same in every cluster, and include the login form.
    rule("page", Need::NoLogin).rest(&[Operation::GetPage]),
    rule("info", Need::Anywhere(Viewer))
        .rest(&[
            Operation::ServerInfo,
            Operation::ApiDescription,
            Operation::GetPermissions,
        ])
        .grpc(&["Cluster/GetInfo"]),
    rule("reflection", Need::Anywhere(Viewer)).grpc(&[
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    ]),
    rule("plugin.read", Need::Anywhere(Viewer))
        .rest(&[Operation::ListPlugins, Operation::GetPluginConfig])
        .grpc(&["Plugins/List", "Plugins/Describe"]),
    audited("plugin.validate", Need::Anywhere(Editor))
        .with_target(Target::Name)
        .rest(&[Operation::ValidateConfig])
        .grpc(&["Plugins/Validate"]),
    rule("connector.list", Need::Anywhere(Viewer))
        .rest(&[
            Operation::ListConnectors,
            Operation::GetOverview,
            Operation::GetLoad,
        ])
        .grpc(&["Connectors/List", "Connectors/Watch", "Monitoring/GetLoad"]),
    rule("connector.read", Need::Connector(Viewer))
        .rest(&[
            Operation::GetConnector,
            Operation::GetConfig,
            Operation::ListTasks,
        ])
        .grpc(&["Connectors/Get", "Connectors/ListTasks"]),
    rule("connector.status", Need::Connector(Viewer))
        .rest(&[
            Operation::GetStatus,
            Operation::GetTaskStatus,
            Operation::GetConnectorLoad,
            Operation::GetDiagnostics,
            Operation::GetWarnings,
        ])
        .grpc(&[
            "Connectors/GetStatus",
            "Connectors/GetDiagnostics",
            "Connectors/GetWarnings",
        ]),
    rule("connector.history", Need::Connector(Editor))
        .rest(&[Operation::GetHistory])
        .grpc(&["History/List"]),
    rule("connector.events", Need::ConnectorOrList(Viewer))
        .rest(&[Operation::ListEvents])
        .grpc(&["Events/List"]),
    rule("connector.logs", Need::Connector(Operator))
        .rest(&[Operation::ReadLogs])
        .grpc(&["Monitoring/ReadLogs"]),
    audited("connector.pause", Need::Connector(Operator))
        .rest(&[Operation::PauseConnector])
        .grpc(&["Connectors/Pause"]),
    audited("connector.resume", Need::Connector(Operator))
        .rest(&[Operation::ResumeConnector])
        .grpc(&["Connectors/Resume"]),
    audited("connector.stop", Need::Connector(Operator))
        .rest(&[Operation::StopConnector])
        .grpc(&["Connectors/Stop"]),
    audited("connector.restart", Need::Connector(Operator))
        .rest(&[Operation::RestartConnector, Operation::RestartTask])
        .grpc(&["Connectors/Restart", "Connectors/RestartTask"]),
    audited("connector.create", Need::Connector(Editor))
        .rest(&[Operation::CreateConnector])
        .grpc(&["Connectors/Create"]),
    audited("connector.configure", Need::Connector(Editor))
        .rest(&[Operation::PutConfig, Operation::PatchConfig])
        .grpc(&["Connectors/PutConfig", "Connectors/PatchConfig"]),
    audited("connector.delete", Need::Connector(Editor))
        .rest(&[Operation::DeleteConnector])
        .grpc(&["Connectors/Delete"]),
    rule("topics.read", Need::Connector(Viewer))
        .rest(&[Operation::GetTopics])
        .grpc(&["Connectors/GetTopics"]),
    audited("topics.reset", Need::Connector(Operator)).rest(&[Operation::ResetTopics]),
    rule("offsets.read", Need::Connector(Viewer))
        .rest(&[
            Operation::GetOffsets,
            Operation::Records(RecordsOperation::FindOffsets),
        ])
        .grpc(&["Connectors/GetOffsets", "Records/FindOffsets"]),
    audited("offsets.alter", Need::Connector(Editor))
        .rest(&[Operation::AlterOffsets])
        .grpc(&["Connectors/AlterOffsets"]),
    audited("offsets.reset", Need::Connector(Editor))
        .rest(&[Operation::ResetOffsets])
        .grpc(&["Connectors/ResetOffsets"]),
    // Listing dead letters needs the same role, because their error messages quote records.
    rule("records.read", Need::Connector(Operator))
        .rest(&[
            Operation::Records(RecordsOperation::Tap),
            Operation::Records(RecordsOperation::ListDeadLetters),
            Operation::Records(RecordsOperation::GetDeadLetter),
        ])
        .grpc(&["Records/Tap", "Records/ListDeadLetters", "Records/GetDeadLetter"]),
    audited("records.replay", Need::Connector(Editor))
        .rest(&[Operation::Records(RecordsOperation::Replay)])
        .grpc(&["Records/Replay"]),
    rule("cluster.read", Need::Cluster(Viewer)).grpc(&[
        "Workers/List",
        "Workers/Get",
        "Members/List",
        "Members/GetIdentity",
    ]),
    audited("cluster.backup", Need::Cluster(Admin)).grpc(&["Members/Backup"]),
    audited("cluster.identity", Need::Cluster(Admin)).grpc(&["Members/SetIdentity"]),
    rule("logger.read", Need::Cluster(Viewer))
        .rest(&[Operation::ListLoggers, Operation::GetLogger])
        .grpc(&["Workers/ListLoggers"]),
    audited("logger.set", Need::Cluster(Admin))
        .with_target(Target::Name)
        .rest(&[Operation::SetLogLevel])
        .grpc(&["Workers/SetLogLevel"]),
    rule("audit.read", Need::Cluster(Admin)).rest(&[Operation::ReadAudit]),
    audited("worker.drain", Need::OperatorOrItself)
        .with_target(Target::Name)
        .grpc(&["Workers/Drain"]),
    audited("worker.undrain", Need::Cluster(Operator))
        .with_target(Target::Name)
        .grpc(&["Workers/Undrain"]),
    rule("worker.register", Need::Worker).grpc(&["WorkerSessions/Open"]),
    audited("member.add", Need::AdminOrNode)
        .with_target(Target::Number)
        .grpc(&["Members/Add"]),
    audited("member.remove", Need::Cluster(Admin))
        .with_target(Target::Number)
        .grpc(&["Members/Remove"]),
    audited("certificate.issue", Need::NoLogin).rest(&[Operation::IssueCertificate]),
    rule("raft", Need::Node).grpc(&[
        "RaftPeers/AppendEntries",
        "RaftPeers/Vote",
        "RaftPeers/InstallSnapshot",
        "RaftPeers/HandOver",
        "RaftPeers/Canvass",
    ]),
];

const METRICS: Rule = rule("metrics", Need::Probe(Probe::Metrics));
/// The rule for `OPTIONS` and for requests that end in 404 or 405.
const NO_OPERATION: Rule = rule("unknown", Need::Anywhere(Viewer));
/// Fail closed: an operation that is missing from the table requires an admin.
const UNLISTED: Rule = rule("unknown", Need::Cluster(Admin));
const UNLISTED_OF_PEERS: Rule = rule("unknown", Need::Node);

const fn rule(action: &'static str, need: Need) -> Rule {
    let target = if matches!(need, Need::Connector(_) | Need::ConnectorOrList(_)) {
        Target::Name
    } else {
        Target::None
    };
    Rule {
        action,
        need,
        target,
        is_audited: false,
        rest: &[],
        grpc: &[],
    }
}

const fn audited(action: &'static str, need: Need) -> Rule {
    Rule {
        is_audited: true,
        ..rule(action, need)
    }
}

impl Rule {
    const fn with_target(self, target: Target) -> Self {
        Self { target, ..self }
    }

    const fn rest(self, rest: &'static [Operation]) -> Self {
        Self { rest, ..self }
    }

    const fn grpc(self, grpc: &'static [&'static str]) -> Self {
        Self { grpc, ..self }
    }
}

fn rule_of_rest(operation: Operation) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.rest.contains(&operation))
}

fn rule_of_grpc(path: &str) -> Option<&'static Rule> {
    let method = path.strip_prefix("/towpath.v1.").or(path.strip_prefix('/'))?;
    RULES.iter().find(|rule| rule.grpc.contains(&method))
}

impl Permit {
    /// Returns the actions that the caller's roles allow for this connector or, with `None`, for at least one
    /// connector.
    pub(crate) fn actions(&self, connector: Option<&str>) -> Vec<&'static str> {
        let user = self.user.as_ref();
        let has = |role, scope| user.is_none_or(|user| user.has(role, scope));
        let allowed = RULES.iter().filter(|rule| match rule.need {
            Need::Connector(role) | Need::ConnectorOrList(role) if connector.is_some() => {
                has(role, connector)
            }
            Need::Connector(role) | Need::ConnectorOrList(role) | Need::Anywhere(role) => {
                user.is_none_or(|user| user.has_anywhere(role))
            }
            Need::Cluster(role) => has(role, None),
            Need::OperatorOrItself => has(Operator, None),
            Need::AdminOrNode => has(Admin, None),
            Need::Probe(_) | Need::Worker | Need::Node | Need::NoLogin => false,
        });
        allowed.map(|rule| rule.action).collect()
    }
}

/// The operation that a request asks for, with its rule and target.
#[derive(Debug)]
pub(super) struct RequestedAction {
    pub(super) rule: &'static Rule,
    pub(super) is_grpc: bool,
    pub(super) operation: Option<Operation>,
    pub(super) target: Option<String>,
}

impl RequestedAction {
    pub(super) fn from_request(port: Port, head: &Parts) -> Self {
        let path = head.uri.path();
        let just = |rule| Self {
            rule,
            is_grpc: port != Port::Rest,
            operation: None,
            target: None,
        };
        match (port, path.strip_prefix(REST_PREFIX)) {
            (Port::Rest, _) if path == "/metrics" => just(&METRICS),
            (Port::Rest, _) => Self::from_rest(&head.method, path),
            (Port::Grpc, Some("")) => Self::from_rest(&head.method, "/"),
            (Port::Grpc, Some(path)) if path.starts_with('/') => Self::from_rest(&head.method, path),
            (Port::Grpc, _) => just(rule_of_grpc(path).unwrap_or(&UNLISTED)),
            (Port::Peer, _) => just(
                rule_of_grpc(path)
                    .filter(|rule| rule.need == Need::Node)
                    .unwrap_or(&UNLISTED_OF_PEERS),
            ),
        }
    }

    fn from_rest(method: &Method, path: &str) -> Self {
        let (operation, name) = rest::operation_of(method, path).unzip();
        Self {
            rule: operation.map_or(&NO_OPERATION, |operation| {
                rule_of_rest(operation).unwrap_or(&UNLISTED)
            }),
            is_grpc: false,
            operation,
            target: name.filter(|name| !name.is_empty()),
        }
    }

    pub(super) fn has_target_in_body(&self) -> bool {
        self.operation == Some(Operation::CreateConnector)
            || (self.is_grpc && self.rule.target != Target::None)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_rest_operation_has_an_entry() {
        for (_, operation) in rest::routes::ROUTES.iter().flat_map(|route| route.verbs) {
            assert!(rule_of_rest(*operation).is_some(), "{operation:?}");
        }
    }

    #[test]
    fn every_grpc_method_has_an_entry_and_its_target_in_field_1() {
        let schema = [
            towpath_wire::FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
        ]
        .concat();
        let files = FileDescriptorSet::decode(schema.as_slice()).unwrap().file;
        let first_field = |input: &str| {
            let mut messages = files.iter().flat_map(|file| &file.message_type);
            let message = messages
                .find(|message| input.rsplit('.').next() == Some(message.name()))
                .unwrap();
            message
                .field
                .iter()
                .find(|field| field.number() == 1)
                .unwrap()
                .name()
        };
        for file in &files {
            for (service, method) in file
                .service
                .iter()
                .flat_map(|service| service.method.iter().map(move |method| (service, method)))
            {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let rule = rule_of_grpc(&path).unwrap_or_else(|| panic!("{path} is not in the table"));
                let fields: &[&str] = match rule.target {
                    Target::None => continue,
                    Target::Name => &["name", "connector", "plugin", "logger"],
                    Target::Number => &["node"],
                };
                assert!(fields.contains(&first_field(method.input_type())), "{path}");
            }
        }
    }
}

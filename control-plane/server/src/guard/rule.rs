//! Access rules: what an operation requires of its caller. Each operation declares its rule in [`crate::api`].

use serde::Deserialize;

use super::roles::Role;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Rest,
    Grpc,
    Peer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Requires the role for at least one connector. Lists show only the caller's connectors.
    Anywhere(Role),
    /// Requires the role for the connector that the request names, or for the cluster if it names none.
    Connector(Role),
    /// Like `Connector`, but a request that names no connector gets a list restricted to the caller's connectors.
    ConnectorOrList(Role),
    /// Requires the role for each connector of the named pipeline. Only the operation knows those connectors, so it
    /// performs the check.
    Pipeline(Role),
    /// Requires the role for the whole cluster, without a pattern.
    Cluster(Role),
    /// Requires the viewer role, unless the access file lists the probe under `open`.
    Probe(Probe),
    /// Requires the operator role, or the target worker itself, because a stopping worker requests its own drain.
    OperatorOrItself,
    /// Requires the admin role, or a control plane node, because a joining node requests its own membership.
    AdminOrNode,
    Worker,
    Node,
    /// Requires no login: the operation checks a token in its body, or reveals nothing about the cluster.
    NoLogin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Probe {
    Health,
    Metrics,
}

/// How a request identifies its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    None,
    Name,
    Number,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rule {
    /// The action's name in the audit log and in errors.
    pub(crate) action: &'static str,
    pub(crate) need: Need,
    pub(crate) target: Target,
    /// Whether allowed requests are audited. Denials always are.
    pub(crate) is_audited: bool,
}

/// The operation that a request asks for, with its rule and target.
#[derive(Debug)]
pub(crate) struct RequestedAction {
    pub(crate) rule: Rule,
    pub(crate) is_grpc: bool,
    /// Whether the request is addressed to a REST port, directly or through a worker or node that relays it.
    pub(crate) is_for_rest_port: bool,
    /// The operation ID of the REST route.
    pub(crate) route: Option<&'static str>,
    pub(crate) target: Option<String>,
}

impl Rule {
    pub(crate) const fn new(action: &'static str, need: Need) -> Self {
        let target = if matches!(
            need,
            Need::Connector(_) | Need::ConnectorOrList(_) | Need::Pipeline(_)
        ) {
            Target::Name
        } else {
            Target::None
        };
        Self {
            action,
            need,
            target,
            is_audited: false,
        }
    }
}

//! The operations of the REST and gRPC APIs. Each resource has a module that declares and handles its operations. The
//! router, the guard, forwarding and the OpenAPI document all read these declarations.

mod backfill;
mod cluster;
mod connectors;
mod connectors_service;
mod copies;
mod diagnostics;
mod entities;
mod events;
mod history;
mod lifecycle;
mod load;
mod load_history;
mod logs;
mod members;
mod monitoring_service;
mod offsets;
mod openapi;
mod operation;
mod overview;
mod page;
mod pipelines;
mod placement;
mod plugins;
mod preview;
mod protocols;
mod records;
mod runs;
mod schemas;
mod security;
mod session;
mod shadows;
mod tenants;
#[cfg(test)]
mod tests;
mod typed_keys;
mod typed_offsets;
mod verdicts;
mod verifications;
mod warnings;
mod workers;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use http::Method;
use tonic::service::RoutesBuilder;
use towpath_wire::v1::cluster_server::ClusterServer;
use towpath_wire::v1::connectors_server::ConnectorsServer;
use towpath_wire::v1::copies_server::CopiesServer;
use towpath_wire::v1::events_server::EventsServer;
use towpath_wire::v1::history_server::HistoryServer;
use towpath_wire::v1::members_server::MembersServer;
use towpath_wire::v1::monitoring_server::MonitoringServer;
use towpath_wire::v1::pipelines_server::PipelinesServer;
use towpath_wire::v1::placement_server::PlacementServer;
use towpath_wire::v1::plugins_server::PluginsServer;
use towpath_wire::v1::records_server::RecordsServer;
use towpath_wire::v1::runs_server::RunsServer;
use towpath_wire::v1::shadows_server::ShadowsServer;
use towpath_wire::v1::tenants_server::TenantsServer;
use towpath_wire::v1::verdicts_server::VerdictsServer;
use towpath_wire::v1::verifications_server::VerificationsServer;
use towpath_wire::v1::workers_server::WorkersServer;

use crate::grpc::{GrpcApi, MAX_MESSAGE_BYTES};
use crate::guard::Need;
use crate::rest::path;
use crate::rest::reply::RestError;

pub(crate) use operation::{Call, Executor, NameInBody, Operation, Route};

const PACKAGE: &str = "towpath.v1.";

static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    let resources = [
        cluster::operations(),
        connectors::operations(),
        lifecycle::operations(),
        offsets::operations(),
        backfill::operations(),
        copies::operations(),
        pipelines::operations(),
        diagnostics::operations(),
        verdicts::operations(),
        warnings::operations(),
        history::operations(),
        runs::operations(),
        verifications::operations(),
        shadows::operations(),
        events::operations(),
        logs::operations(),
        load::operations(),
        load_history::operations(),
        records::operations(),
        plugins::operations(),
        preview::operations(),
        workers::operations(),
        placement::operations(),
        members::operations(),
        security::operations(),
        session::operations(),
        tenants::operations(),
        page::operations(),
        protocols::operations(),
    ];
    resources.into_iter().flatten().collect()
});

pub(crate) fn operations() -> &'static [Operation] {
    &OPERATIONS
}

/// Builds the gRPC services that clients call.
pub(crate) fn grpc_services(api: GrpcApi) -> RoutesBuilder {
    let mut services = RoutesBuilder::default();
    services
        .add_service(ConnectorsServer::new(api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(PluginsServer::new(api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(ClusterServer::new(api.clone()))
        .add_service(CopiesServer::new(api.clone()))
        .add_service(EventsServer::new(api.clone()))
        .add_service(HistoryServer::new(api.clone()))
        .add_service(MembersServer::new(api.clone()))
        .add_service(MonitoringServer::new(api.clone()))
        .add_service(PipelinesServer::new(api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(PlacementServer::new(api.clone()))
        .add_service(RecordsServer::new(api.clone()))
        .add_service(RunsServer::new(api.clone()))
        .add_service(ShadowsServer::new(api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(TenantsServer::new(api.clone()))
        .add_service(VerdictsServer::new(api.clone()))
        .add_service(VerificationsServer::new(api.clone()))
        .add_service(WorkersServer::new(api));
    services
}

/// The full names of Towpath's own services on the gRPC port.
pub(crate) fn grpc_service_names() -> BTreeSet<String> {
    let operations = OPERATIONS
        .iter()
        .filter(|operation| operation.rule.need != Need::Node);
    let services = operations
        .flat_map(|operation| &operation.grpc)
        .map(|method| service_of(method));
    let own = services.filter(|service| !service.contains('.'));
    own.map(|service| format!("{PACKAGE}{service}")).collect()
}

/// The full names of the services that reflection lists: all but those that only workers and nodes call.
pub(crate) fn public_grpc_service_names() -> BTreeSet<String> {
    OPERATIONS
        .iter()
        .filter(|operation| !matches!(operation.rule.need, Need::Node | Need::Worker))
        .flat_map(|operation| &operation.grpc)
        .map(|method| match service_of(method) {
            standard if standard.contains('.') => standard.to_owned(),
            own => format!("{PACKAGE}{own}"),
        })
        .collect()
}

/// Finds the operation for the path of a gRPC request.
pub(crate) fn find_grpc(path: &str) -> Option<&'static Operation> {
    let method = path.strip_prefix('/')?;
    let method = method.strip_prefix(PACKAGE).unwrap_or(method);
    OPERATIONS
        .iter()
        .find(|operation| operation.grpc.contains(&method))
}

/// Whether a request to the REST port is a gRPC call that this port serves too. Those gRPC services have no REST
/// routes, and serving them here lets `kcctl` use one address. A web page cannot send the gRPC content type to another
/// origin.
pub(crate) fn is_grpc_on_rest_port(path: &str, headers: &http::HeaderMap) -> bool {
    let method = path.strip_prefix('/').and_then(|path| path.strip_prefix(PACKAGE));
    let content_type = headers.get(http::header::CONTENT_TYPE);
    method.is_some_and(|method| matches!(service_of(method), "Workers" | "Members"))
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Whether a gRPC request must be forwarded to the leader. An unknown method is forwarded if its service's methods are,
/// because the leader may run a newer version that has it.
pub(crate) fn is_for_leader(path: &str) -> bool {
    let Some(method) = path.strip_prefix('/').and_then(|path| path.strip_prefix(PACKAGE)) else {
        return false;
    };
    let has_service = |operation: &&Operation| {
        operation
            .grpc
            .iter()
            .any(|known| service_of(known) == service_of(method))
    };
    let operation = find_grpc(path).or_else(|| OPERATIONS.iter().find(has_service));
    operation.is_some_and(|operation| operation.executor != Executor::Receiver)
}

fn service_of(method: &str) -> &str {
    method.split('/').next().unwrap_or_default()
}

/// A REST path that matches the pattern of at least one route.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Matched {
    pub(crate) pattern: &'static str,
    /// The value of `{name}`, or empty.
    pub(crate) name: String,
    /// The value of `{task}`. `None` if the segment is not a 32-bit integer, which results in 404.
    pub(crate) task: Option<i32>,
    /// The value of `{number}`. `None` if the segment is not an unsigned integer, which results in 404.
    pub(crate) number: Option<u64>,
}

/// Matches the raw path of a REST request against all routes.
pub(crate) fn find_rest(path: &str) -> Result<Matched, RestError> {
    let segments = path::segments(path)?;
    let matched = routes().find_map(|(_, route)| Matched::new(route.pattern, &segments));
    matched.ok_or(RestError::NoSuchPath)
}

/// Returns the pattern that matches a path, with Kafka Connect's placeholder names, for metrics and traces.
pub(crate) fn route_label(path: &str) -> Option<String> {
    let pattern = find_rest(path).ok()?.pattern;
    Some(pattern.replace("/connectors/{name}", "/connectors/{connector}"))
}

fn routes() -> impl Iterator<Item = (&'static Operation, &'static Route)> {
    operations()
        .iter()
        .filter_map(|operation| Some((operation, operation.route.as_ref()?)))
}

impl Matched {
    fn new(pattern: &'static str, segments: &[String]) -> Option<Self> {
        let parts = pattern.split('/').filter(|part| !part.is_empty());
        if parts.clone().count() != segments.len() {
            return None;
        }

        let mut name = String::new();
        let mut task = None;
        let mut number = None;
        for (part, segment) in parts.zip(segments) {
            match part {
                "{name}" if !segment.is_empty() => name.clone_from(segment),
                "{task}" if !segment.is_empty() => task = segment.parse().ok(),
                "{number}" if !segment.is_empty() => number = segment.parse().ok(),
                literal if literal == segment => {}
                _ => return None,
            }
        }

        Some(Self {
            pattern,
            name,
            task,
            number,
        })
    }

    /// Returns the operation for a method, or `None` for 405.
    pub(crate) fn operation(&self, method: &Method) -> Option<(&'static Operation, &'static Route)> {
        // HEAD is handled like GET. The body is dropped when the response is sent.
        let method = if *method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        routes().find(|(_, route)| route.pattern == self.pattern && route.method == *method)
    }

    /// The supported methods, for the `Allow` header.
    pub(crate) fn methods(&self) -> Vec<&'static str> {
        let own = routes().filter(|(_, route)| route.pattern == self.pattern);
        let head = self.operation(&Method::HEAD).map(|_| "HEAD");
        let methods = own.map(|(_, route)| route.method.as_str());
        head.into_iter().chain(methods).chain(["OPTIONS"]).collect()
    }
}

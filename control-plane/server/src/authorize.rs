//! The middleware that puts the guard in front of every port of a node. It finds the rule of each request in the
//! declarations of [`crate::api`]. A forwarded request is checked twice: by the receiving node and by the leader.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use http::Method;
use http::request::Parts;
use prost::Message as _;
use towpath_transport::{Protection, Server};
use towpath_wire::v1;

use crate::api::{self, NameInBody};
use crate::guard::Role::{Admin, Viewer};
use crate::guard::{AuditTrail, Guard, Need, Port, Probe, RequestedAction, Rule, Target, UNKNOWN_ACTION};
use crate::hop::REST_PREFIX;
use crate::rest::reply::RestError;
use crate::{grpc, rest};

const METRICS: Rule = Rule::new("metrics", Need::Probe(Probe::Metrics));
/// The rule for `OPTIONS` and for requests that end in 404 or 405.
const NO_OPERATION: Rule = Rule::new(UNKNOWN_ACTION, Need::Anywhere(Viewer));
/// The rule for a gRPC method that is not declared. It requires an admin, to fail closed.
const UNLISTED: Rule = Rule::new(UNKNOWN_ACTION, Need::Cluster(Admin));
const UNLISTED_OF_PEERS: Rule = Rule::new(UNKNOWN_ACTION, Need::Node);

/// Builds a server for these routes, with the guard in front of them.
pub(crate) fn server(guard: &Arc<Guard>, port: Port, routes: Router, protection: Protection) -> Server {
    let guarded = Router::new()
        .fallback_service(routes)
        .layer(from_fn_with_state((Arc::clone(guard), port), handle));
    let audit = guard.audit();
    let server = Server::new(guarded, protection)
        .with_logins(guard.has_logins())
        .on_refusal(move |from, reason| audit.refused_connection(from, reason));
    match port {
        Port::Rest => server,
        Port::Grpc | Port::Peer => server.for_grpc(),
    }
}

async fn handle(State((guard, port)): State<(Arc<Guard>, Port)>, request: Request, next: Next) -> Response {
    let (mut head, mut body) = request.into_parts();
    let (asked, name_in_body) = requested_action(port, &head);
    let mut permit = guard.permit(port, asked, &mut head);
    let _slot = match guard.admit(&mut permit, &head).await {
        Ok(slot) => slot,
        Err(denial) => {
            let refusal = permit.refuse(&denial);
            if !permit.asked.is_grpc {
                rest::discard(&head.headers, body).await;
            }
            return refusal;
        }
    };

    if guard.needs_targets() {
        let asked = &mut permit.asked;
        if let Some(find) = name_in_body {
            (asked.target, body) = match rest_target(find, &head, body).await {
                Ok(read) => read,
                Err(error) => return error.into_response(),
            };
        } else if asked.is_grpc && asked.rule.target != Target::None {
            (asked.target, body) = match grpc_target(asked.rule.target, body).await {
                Ok(read) => read,
                Err(status) => return status.into_http(),
            };
        }
    }
    if let Err(denial) = guard.admit_target(&permit) {
        return permit.refuse(&denial);
    }

    let permit = Arc::new(permit);
    head.extensions.insert(Arc::clone(&permit));
    let trail = AuditTrail::begin(permit);
    let response = next.run(Request::from_parts(head, body)).await;
    trail.end(&response);
    response
}

/// Finds the rule of a request. For a REST route whose target is in the body, also returns the function that finds it.
fn requested_action(port: Port, head: &Parts) -> (RequestedAction, Option<NameInBody>) {
    let path = head.uri.path();
    let rest_path = match (port, path.strip_prefix(REST_PREFIX)) {
        (Port::Rest, _) => Some(path),
        (Port::Grpc, Some("")) => Some("/"),
        (Port::Grpc, Some(path)) if path.starts_with('/') => Some(path),
        (Port::Grpc | Port::Peer, _) => None,
    };

    let is_grpc = rest_path.is_none_or(|path| api::is_grpc_on_rest_port(path, &head.headers));
    let grpc_rule = || api::find_grpc(rest_path.unwrap_or(path)).map(|operation| operation.rule);
    let rule = match (port, rest_path) {
        (Port::Peer, _) => grpc_rule()
            .filter(|rule| rule.need == Need::Node)
            .unwrap_or(UNLISTED_OF_PEERS),
        (Port::Rest, _) if path == "/metrics" => METRICS,
        (_, Some(path)) if !is_grpc => return requested_by_rest(&head.method, path),
        _ => grpc_rule().unwrap_or(UNLISTED),
    };

    let asked = RequestedAction {
        rule,
        is_grpc,
        is_for_rest_port: rest_path.is_some(),
        route: None,
        target: None,
    };
    (asked, None)
}

fn requested_by_rest(method: &Method, path: &str) -> (RequestedAction, Option<NameInBody>) {
    let matched = api::find_rest(path).ok();
    let (operation, route) = matched
        .as_ref()
        .and_then(|matched| matched.operation(method))
        .unzip();
    let name = matched.map(|matched| matched.name);
    let asked = RequestedAction {
        rule: operation.map_or(NO_OPERATION, |operation| operation.rule),
        is_grpc: false,
        is_for_rest_port: true,
        route: route.map(|route| route.id),
        target: name.filter(|name| route.is_some() && !name.is_empty()),
    };
    (asked, route.and_then(|route| route.name_in_body))
}

/// Extracts the target from a REST body exactly as the handler will, and returns the body for reuse.
async fn rest_target(
    find: NameInBody,
    head: &Parts,
    body: Body,
) -> Result<(Option<String>, Body), RestError> {
    let bytes = rest::read_body(&head.method, &head.headers, body, rest::MAX_BODY_BYTES).await?;
    rest::check_media(true, &bytes, &head.headers)?;
    Ok((Some(find(&bytes)?), bytes.into()))
}

/// Extracts the target from a gRPC request exactly as the handler will, and returns the body for reuse.
async fn grpc_target(target: Target, body: Body) -> Result<(Option<String>, Body), tonic::Status> {
    let bytes = grpc::read_body(body).await?;
    // Every such request has its target in field 1. A test in `api` checks this against the schema.
    let name = first_message(&bytes).and_then(|message| match target {
        Target::Number => Some(v1::RemoveMemberRequest::decode(message).ok()?.node.to_string()),
        Target::Name | Target::None => Some(v1::GetConnectorRequest::decode(message).ok()?.name),
    });
    Ok((name.filter(|name| !name.is_empty()), bytes.into()))
}

/// Returns the first gRPC message in the body, or `None` if it is compressed or truncated.
fn first_message(body: &[u8]) -> Option<&[u8]> {
    let (length, rest) = body.strip_prefix(&[0])?.split_first_chunk()?;
    rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

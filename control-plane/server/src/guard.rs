//! Middleware for authentication, authorization and rate limits. Every request to any port of a node passes through it.
//! A forwarded request is checked twice: by the receiving node and by the leader.

mod access_file;
mod audit;
mod denial;
mod jwt;
mod limits;
mod login;
mod oidc;
mod origin;
mod permit;
mod roles;
mod secrets;
mod table;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::request::Parts;
use prost::Message as _;
use towpath_transport::{Connection, Protection, Server, SettingError, Subject};
use towpath_wire::v1;

pub(crate) use audit::Audit;
pub(crate) use permit::Permit;
pub use secrets::{hash_password, new_token};

use self::denial::Denial;
use self::limits::{Limits, Slot};
use self::login::Logins;
use self::origin::Origin;
use self::permit::AuditTrail;
use self::table::{Need, RequestedAction, Target};
use crate::security::Security;
use crate::{grpc, rest};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Rest,
    Grpc,
    Peer,
}

#[derive(Debug)]
pub(crate) struct Guard {
    /// `None` without an access file.
    logins: Option<Logins>,
    limits: Limits,
    audit: Arc<Audit>,
}

impl Guard {
    pub(crate) fn new(security: &Security) -> Result<Arc<Self>, SettingError> {
        security.check()?;
        Ok(Arc::new(Self {
            logins: security.access_file.as_deref().map(Logins::open).transpose()?,
            limits: Limits::new(security),
            audit: Arc::new(Audit::open(security.audit_log.clone())?),
        }))
    }

    pub(crate) fn audit(&self) -> Arc<Audit> {
        Arc::clone(&self.audit)
    }

    /// Builds a server for these routes, with the guard in front of them.
    pub(crate) fn server(self: &Arc<Self>, port: Port, routes: Router, protection: Protection) -> Server {
        let guarded = Router::new()
            .fallback_service(routes)
            .layer(from_fn_with_state((Arc::clone(self), port), handle));
        let audit = self.audit();
        let server = Server::new(guarded, protection)
            .on_refusal(move |from, reason| audit.refused_connection(from, reason));
        match port {
            Port::Rest => server,
            Port::Grpc | Port::Peer => server.for_grpc(),
        }
    }

    /// Performs all checks that do not need the request body.
    async fn admit(&self, permit: &mut Permit, head: &Parts) -> Result<Option<Slot<'_>>, Denial> {
        let need = permit.asked.rule.need;
        let subject = permit.origin.subject.as_ref();
        match (need, subject) {
            (Need::Node | Need::AdminOrNode, Some(Subject::Node(_)))
            | (Need::Worker | Need::OperatorOrItself, Some(Subject::Worker(_))) => return Ok(None),
            // A plain-text request gets this far only if the port allows plain text.
            (Need::Node | Need::Worker, _) if !permit.origin.is_tls => return Ok(None),
            (Need::Node, _) => return Err(Denial::NotA("node")),
            (Need::Worker, _) => return Err(Denial::NotA("worker")),
            _ => {}
        }
        if let Some(logins) = self.logins.as_ref().filter(|logins| !logins.is_open(need)) {
            permit.user = Some(logins.identify(&head.headers, subject).await?);
            permit.check_role()?;
        }
        if permit.origin.is_forwarded {
            // The forwarding node has already applied the rate limits.
            return Ok(None);
        }
        self.limits.enter(|| permit.client())
    }
}

async fn handle(State((guard, port)): State<(Arc<Guard>, Port)>, request: Request, next: Next) -> Response {
    let (mut head, mut body) = request.into_parts();
    let asked = RequestedAction::from_request(port, &head);
    let connection = head
        .extensions
        .get::<Connection>()
        .expect("the server adds it to every request");
    let origin = Origin::establish((port, &asked), connection, &mut head.headers);
    let mut permit = Permit::new(asked, origin, guard.audit());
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
    if permit.asked.has_target_in_body() && (guard.logins.is_some() || guard.audit.is_on()) {
        (permit.asked.target, body) = match target_in_body(&permit.asked, &head, body).await {
            Ok(read) => read,
            Err(refusal) => return refusal,
        };
    }
    if guard.logins.is_some()
        && let Err(denial) = permit.check_target()
    {
        return permit.refuse(&denial);
    }
    let permit = Arc::new(permit);
    head.extensions.insert(Arc::clone(&permit));
    let trail = AuditTrail::begin(permit);
    let response = next.run(Request::from_parts(head, body)).await;
    trail.end(&response);
    response
}

/// Extracts the target name from the body exactly as the handler will, and returns the body for reuse.
async fn target_in_body(
    asked: &RequestedAction,
    head: &Parts,
    body: Body,
) -> Result<(Option<String>, Body), Response> {
    if !asked.is_grpc {
        let (name, bytes) = rest::name_to_create(head, body).await?;
        return Ok((name, bytes.into()));
    }
    let bytes = grpc::read_body(body).await.map_err(tonic::Status::into_http)?;
    // Every such request has its target in field 1. A test in `table` checks this against the schema.
    let name = first_message(&bytes).and_then(|message| match asked.rule.target {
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

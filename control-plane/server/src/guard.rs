//! Authentication, authorization, rate limits and the audit log. [`crate::authorize`] applies them to every request.

mod access_file;
mod audit;
mod browser;
mod cookie;
mod denial;
mod jwt;
mod limits;
mod login;
mod oidc;
mod origin;
mod permit;
mod roles;
mod rule;
mod secrets;
mod session_error;

use std::sync::Arc;

use http::request::Parts;
use towpath_raft::GroupLogins;
use towpath_transport::{Connection, Subject};
use towpath_types::SettingError;

use self::audit::Audit;
use self::denial::Denial;
use self::limits::{Limits, Slot};
use self::login::Logins;
use self::origin::Origin;
use crate::security::Security;
use crate::tenants::TenantSource;

pub use access_file::check_access_file;
pub(crate) use audit::Entry;
pub(crate) use browser::BrowserLogin;
pub(crate) use cookie::NewSession;
pub(crate) use denial::UNKNOWN_ACTION;
pub(crate) use oidc::{Authorization, Callback};
pub(crate) use permit::{AuditTrail, Permit};
pub(crate) use roles::Role;
pub(crate) use rule::{Need, Port, Probe, RequestedAction, Rule, Target};
pub use secrets::{hash_password, hash_token, new_token};
pub(crate) use session_error::SessionError;

#[derive(Debug)]
pub(crate) struct Guard {
    /// The authenticator for users. `None` without an access file.
    logins: Option<Arc<Logins>>,
    group_logins: Arc<GroupLogins>,
    /// Whether the node serves anyone although other nodes require logins, as it must while a cluster moves to TLS.
    is_moving_to_tls: bool,
    limits: Limits,
    audit: Arc<Audit>,
}

impl Guard {
    pub(crate) fn new(security: &Security) -> Result<Arc<Self>, SettingError> {
        security.check()?;
        let logins = match &security.owner_token {
            Some(token) => Some(Logins::of_owner(&token.file)?),
            None => security.access_file.as_deref().map(Logins::open).transpose()?,
        };
        let group_logins = match logins {
            Some(_) => GroupLogins::required_here(),
            None => GroupLogins::default(),
        };
        Ok(Arc::new(Self {
            group_logins: Arc::new(group_logins),
            is_moving_to_tls: security.allows_plain_text,
            logins: logins.map(Arc::new),
            limits: Limits::new(security),
            audit: Arc::new(Audit::open(security.audit_log.clone())?),
        }))
    }

    pub(crate) fn audit(&self) -> Arc<Audit> {
        Arc::clone(&self.audit)
    }

    pub(crate) fn has_logins(&self) -> bool {
        self.logins.is_some()
    }

    pub(crate) fn group_logins(&self) -> Arc<GroupLogins> {
        Arc::clone(&self.group_logins)
    }

    pub(crate) fn issue_own_token(&self) -> Option<String> {
        self.logins.as_ref()?.issue_own_token()
    }

    /// Returns the reader of the access file's tenants, or `None` without that file.
    pub(crate) fn tenant_source(&self) -> Option<Arc<dyn TenantSource>> {
        Some(self.logins.clone()? as _)
    }

    /// Creates the permit of a request, which has not been checked yet.
    pub(crate) fn permit(&self, port: Port, asked: RequestedAction, head: &mut Parts) -> Permit {
        let connection = head
            .extensions
            .get::<Connection>()
            .expect("the server adds it to every request");
        let origin = Origin::establish(port, &asked, connection, &mut head.headers);
        Permit::new(asked, origin, self.audit(), self.logins.clone())
    }

    /// Whether a request's target (such as its connector name) is needed, for role checks or for the audit log.
    pub(crate) fn needs_targets(&self) -> bool {
        self.logins.is_some() || self.audit.is_on()
    }

    /// Performs the checks that remain after [`Self::admit`], once the target is known.
    pub(crate) fn admit_target(&self, permit: &Permit) -> Result<(), Denial> {
        self.logins.as_ref().map_or(Ok(()), |_| permit.check_target())
    }

    /// Performs all checks that do not need the request body.
    pub(crate) async fn admit(&self, permit: &mut Permit, head: &Parts) -> Result<Option<Slot<'_>>, Denial> {
        let need = permit.asked.rule.need;
        let subject = permit.origin.subject.as_ref();
        match (need, subject) {
            (Need::Node | Need::AdminOrNode, Some(Subject::Node(_)))
            | (Need::Worker, Some(Subject::Worker(_))) => return Ok(None),
            // A worker requests its own drain over gRPC. The REST route is for users only.
            (Need::OperatorOrItself, Some(Subject::Worker(_))) if permit.asked.is_grpc => return Ok(None),
            // A plain-text request gets this far only if the port allows plain text.
            (Need::Node | Need::Worker, _) if !permit.origin.is_tls && self.logins.is_none() => {
                return Ok(None);
            }
            (Need::Node, _) => return Err(Denial::NotA("node")),
            (Need::Worker, _) => return Err(Denial::NotA("worker")),
            _ => {}
        }

        // Health probes stay open, so that a rollout can give each node its access file.
        let may_bypass_logins =
            self.logins.is_none() && !self.is_moving_to_tls && need != Need::Probe(Probe::Health);
        if may_bypass_logins && let Some(node) = self.group_logins.other_member().await {
            return Err(Denial::LacksAccessFile(node));
        }

        if let Some(logins) = self.logins.as_ref().filter(|logins| !logins.is_open(need)) {
            permit.user = Some(logins.identify(&head.headers, subject, permit.asked.rule).await?);
            permit.check_role()?;
        }

        if permit.origin.is_forwarded {
            // The forwarding node has already applied the rate limits.
            return Ok(None);
        }
        self.limits.enter(|| permit.client())
    }
}

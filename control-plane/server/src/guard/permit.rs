//! The authorization context of one request. It is attached to the request, so that operations can filter their results
//! and add to the audit entry.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::response::Response;
use tonic::{Code, Status};
use towpath_rest::COMMAND_LINE_USER;
use towpath_state::Difference;

use super::audit::{Audit, Entry, Outcome};
use super::denial::Denial;
use super::login::Logins;
use super::origin::Origin;
use super::roles::{Role, User};
use super::rule::{Need, Probe, RequestedAction, Rule};
use crate::error::ApiError;
use crate::hop::{ByLeader, NOT_LEADER_HEADER};

#[derive(Debug)]
pub(crate) struct Permit {
    pub(crate) asked: RequestedAction,
    pub(super) origin: Origin,
    /// The authenticated user. `None` if the request needs no authentication.
    pub(super) user: Option<User>,
    audit: Arc<Audit>,
    /// `None` without an access file.
    pub(super) logins: Option<Arc<Logins>>,
    /// A std mutex: never held across an await.
    notes: Mutex<Notes>,
}

/// Audit details that only the operation can supply.
#[derive(Debug, Default)]
struct Notes {
    target: Option<String>,
    refusal: Option<String>,
    /// Whether the operation found that the caller lacks a role.
    is_denied: bool,
    /// The user that a single sign-on request has authenticated.
    sso_user: Option<String>,
    difference: Difference,
    /// Whether the request changes several connectors, so that their configuration diffs are accumulated.
    is_compound: bool,
    effect: Effect,
}

/// What a request has done, in cases where its response status does not show that.
#[derive(Debug, Default, PartialEq, Eq)]
enum Effect {
    #[default]
    AsStatusSays,
    Failed,
    /// A dry run. Like a read, it is audited only if it is denied.
    DryRun,
}

impl Permit {
    pub(super) fn new(
        asked: RequestedAction,
        origin: Origin,
        audit: Arc<Audit>,
        logins: Option<Arc<Logins>>,
    ) -> Self {
        Self {
            asked,
            origin,
            user: None,
            audit,
            logins,
            notes: Mutex::default(),
        }
    }

    /// The permit with which a node continues a stored request, which the guard has already admitted and audited.
    pub(crate) fn for_node(audit: Arc<Audit>) -> Arc<Self> {
        let asked = RequestedAction {
            rule: Rule::new("node", Need::Node),
            is_grpc: false,
            is_for_rest_port: false,
            route: None,
            target: None,
        };
        let origin = Origin {
            address: Ipv4Addr::LOCALHOST.into(),
            subject: None,
            is_tls: false,
            is_forwarded: false,
        };
        Arc::new(Self::new(asked, origin, audit, None))
    }

    pub(crate) fn user_name(&self) -> Option<&str> {
        Some(&self.user.as_ref()?.name)
    }

    pub(crate) fn audit(&self) -> &Audit {
        &self.audit
    }

    /// Whether the caller's roles meet `need` for this connector or, with `None`, for at least one connector. False for
    /// needs that do not depend on roles.
    pub(crate) fn has_role_for(&self, need: Need, connector: Option<&str>) -> bool {
        match need {
            Need::Connector(role) | Need::ConnectorOrList(role) | Need::Pipeline(role)
                if connector.is_some() =>
            {
                self.has(role, connector)
            }
            Need::Connector(role)
            | Need::ConnectorOrList(role)
            | Need::Pipeline(role)
            | Need::Anywhere(role) => self.user.as_ref().is_none_or(|user| user.has_anywhere(role)),
            Need::Cluster(role) => self.has(role, None),
            Need::OperatorOrItself => self.has(Role::Operator, None),
            Need::AdminOrNode => self.has(Role::Admin, None),
            Need::Probe(_) | Need::Worker | Need::Node | Need::NoLogin => false,
        }
    }

    pub(crate) fn may_view_cluster(&self) -> bool {
        self.has(Role::Viewer, None)
    }

    pub(crate) fn may_view(&self, connector: &str) -> bool {
        self.has(Role::Viewer, Some(connector))
    }

    pub(crate) fn may_edit(&self, connector: &str) -> bool {
        self.has(Role::Editor, Some(connector))
    }

    /// Returns the file of the API's token, if that is the only login.
    pub(crate) fn token_file(&self) -> Option<&Path> {
        self.logins.as_ref()?.token_file()
    }

    /// Whether an editor sees secrets. `towpath replicate` shows them only to its own command line.
    pub(crate) fn may_read_secrets(&self) -> bool {
        self.token_file().is_none() || self.user_name() == Some(COMMAND_LINE_USER)
    }

    /// Checks a role that depends on more than the request's target, such as the role for a second connector.
    pub(crate) fn require_role(&self, role: Role, connector: &str) -> Result<(), ApiError> {
        if self.user.is_none() {
            return Ok(());
        }
        self.require_for(role, Some(connector)).map_err(|denial| {
            self.note_refusal(denial.to_string());
            self.notes().is_denied = true;
            ApiError::Refused {
                status: denial.codes().0,
                message: denial.to_string(),
            }
            .with_code(denial.error_code())
        })
    }

    /// Writes the audit entry of an operation that is audited only when its response contains keys.
    pub(crate) fn record_read(&self) {
        let status = self.status(http::StatusCode::OK, Code::Ok);
        self.audit.record(self.entry(Outcome::Done, Some(status)));
    }

    /// Returns the connector patterns for which the caller has the role.
    pub(crate) fn patterns(&self, role: Role) -> impl Iterator<Item = &str> {
        self.user.iter().flat_map(move |user| user.patterns(role))
    }

    /// Whether the caller has `role` for `connector`. Always true for a request that needs no authentication.
    fn has(&self, role: Role, connector: Option<&str>) -> bool {
        self.user.as_ref().is_none_or(|user| user.has(role, connector))
    }

    /// Checks a worker's ID against its certificate. The ID arrives in the first session message, after the guard has
    /// admitted the request.
    pub(crate) fn admit_worker(&self, id: &str) -> Result<(), Status> {
        self.note_target(id.to_owned());
        self.check_worker(id).map_err(|denial| {
            self.record_denial(&denial);
            denial.to_grpc()
        })
    }

    pub(crate) fn note_target(&self, target: String) {
        self.notes().target = Some(target);
    }

    pub(super) fn note_sso_user(&self, user: String) {
        self.notes().sso_user = Some(user);
    }

    pub(crate) fn note_refusal(&self, reason: String) {
        self.notes().refusal = Some(reason);
    }

    /// Adds a configuration diff to the audit entry. `difference` must mask secrets, and is called only if there is an
    /// audit log.
    pub(crate) fn note_difference(&self, difference: impl FnOnce() -> Difference) {
        if self.audit.is_on() {
            let difference = difference();
            let mut notes = self.notes();
            if notes.is_compound {
                notes.difference.changes.extend(difference.changes);
                notes.difference.more += difference.more;
            } else {
                notes.difference = difference;
            }
        }
    }

    /// Like [`Self::note_difference`]. In a request that changes several connectors, each key becomes `CONNECTOR/KEY`.
    pub(crate) fn note_difference_of(&self, connector: &str, difference: impl FnOnce() -> Difference) {
        let is_compound = self.notes().is_compound;
        self.note_difference(|| {
            let mut difference = difference();
            for change in difference.changes.iter_mut().filter(|_| is_compound) {
                change.key = format!("{connector}/{}", change.key);
            }
            difference
        });
    }

    pub(crate) fn collect_differences(&self) {
        self.notes().is_compound = true;
    }

    pub(crate) fn note_dry_run(&self) {
        self.notes().effect = Effect::DryRun;
    }

    /// Records that the request has failed, even if its response has the status of a success.
    pub(crate) fn note_failure(&self, reason: String) {
        let mut notes = self.notes();
        if notes.effect != Effect::DryRun {
            notes.effect = Effect::Failed;
            notes.refusal = Some(reason);
        }
    }

    /// Whether the request needs an audit entry when it ends. A denial always does.
    fn is_audited(&self) -> bool {
        let notes = self.notes();
        notes.is_denied || (self.asked.rule.is_audited && notes.effect != Effect::DryRun)
    }

    /// The key under which rate limits count this request.
    pub(super) fn client(&self) -> String {
        self.user_name()
            .map_or_else(|| self.origin.address.to_string(), |name| format!("user {name}"))
    }

    /// The part of authorization that does not depend on the target.
    pub(super) fn check_role(&self) -> Result<(), Denial> {
        let anywhere = |role| self.require(role, "", |user| user.has_anywhere(role));
        match self.asked.rule.need {
            Need::Anywhere(role)
            | Need::Connector(role)
            | Need::ConnectorOrList(role)
            | Need::Pipeline(role) => anywhere(role),
            Need::Probe(Probe::Health) => anywhere(Role::Viewer),
            Need::Cluster(role) => self.require_for(role, None),
            Need::Probe(Probe::Metrics) => self.require_for(Role::Viewer, None),
            Need::OperatorOrItself => self.require_for(Role::Operator, None),
            Need::AdminOrNode => self.require_for(Role::Admin, None),
            Need::Worker => Err(Denial::NotA("worker")),
            Need::Node => Err(Denial::NotA("node")),
            Need::NoLogin => Ok(()),
        }
    }

    pub(super) fn check_target(&self) -> Result<(), Denial> {
        let target = self.asked.target.as_deref();
        match (self.asked.rule.need, &self.user) {
            (Need::Connector(role), _) => self.require_for(role, target),
            (Need::ConnectorOrList(role), _) if target.is_some() => self.require_for(role, target),
            (Need::OperatorOrItself, None) => self.check_worker(target.unwrap_or_default()),
            _ => Ok(()),
        }
    }

    pub(crate) fn refuse(&self, denial: &Denial) -> Response {
        self.record_denial(denial);
        if self.asked.is_grpc {
            denial.to_grpc().into_http()
        } else {
            denial.to_rest()
        }
    }

    fn require_for(&self, role: Role, connector: Option<&str>) -> Result<(), Denial> {
        let scope = connector.map_or_else(
            || " for the whole cluster".to_owned(),
            |name| format!(" for connector \"{name}\""),
        );
        self.require(role, &scope, |user| user.has(role, connector))
    }

    fn require(&self, role: Role, scope: &str, is_met: impl Fn(&User) -> bool) -> Result<(), Denial> {
        let user = self.user.as_ref().ok_or(Denial::NoCredentials)?;
        if is_met(user) {
            return Ok(());
        }
        Err(Denial::Role {
            user: user.name.clone(),
            action: self.asked.rule.action,
            role,
            scope: scope.to_owned(),
        })
    }

    fn check_worker(&self, id: &str) -> Result<(), Denial> {
        match &self.origin.subject {
            Some(subject) if subject.is_worker(id) => Ok(()),
            Some(subject) => Err(Denial::OtherWorker {
                subject: subject.to_string(),
                worker: id.to_owned(),
            }),
            None if self.origin.is_tls => Err(Denial::NotA("worker")),
            None => Ok(()),
        }
    }

    fn record_denial(&self, denial: &Denial) {
        let (http, grpc) = denial.codes();
        self.note_refusal(denial.to_string());
        let mut entry = self.entry(Outcome::Refused, Some(self.status(http, grpc)));
        if let Denial::WrongPassword { user: Some(user) }
        | Denial::Expired { user }
        | Denial::GroupOverage { user } = denial
        {
            entry.user = Some(user.clone());
        }
        self.audit.record(entry);
    }

    fn status(&self, http: http::StatusCode, grpc: Code) -> String {
        if self.asked.is_grpc {
            format!("{grpc:?}")
        } else {
            http.as_str().to_owned()
        }
    }

    fn entry(&self, outcome: Outcome, status: Option<String>) -> Entry {
        let notes = std::mem::take(&mut *self.notes());
        let sso_login = notes.sso_user.is_some().then_some("oidc");
        Entry {
            user: self.user_name().map(str::to_owned).or(notes.sso_user),
            login: self.user.as_ref().map(|user| user.login).or(sso_login),
            certificate: self.origin.subject.as_ref().map(ToString::to_string),
            address: self.origin.address.to_string(),
            action: self.asked.rule.action,
            target: notes.target.or_else(|| self.asked.target.clone()),
            outcome,
            status,
            reason: notes.refusal,
            changes: notes.difference.changes,
            more_changes: notes.difference.more,
            ..Entry::default()
        }
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes the audit entry of an allowed request, even if the client disconnects first, because the change may still be
/// applied.
pub(crate) struct AuditTrail(Option<Arc<Permit>>);

impl AuditTrail {
    pub(crate) fn begin(permit: Arc<Permit>) -> Self {
        Self(Some(permit))
    }

    fn take(&mut self) -> Option<Arc<Permit>> {
        self.0.take().filter(|permit| permit.is_audited())
    }

    pub(crate) fn end(mut self, response: &Response) {
        let Some(permit) = self.take() else { return };
        // Only the node that executes a request writes its audit entry.
        if response.extensions().get::<ByLeader>().is_some()
            || response.headers().contains_key(NOT_LEADER_HEADER)
        {
            return;
        }

        let http = response.status();
        let grpc = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
        let has_failed = permit.notes().effect == Effect::Failed;
        let outcome = if http.is_success() && grpc == Code::Ok && !has_failed {
            Outcome::Done
        } else if permit.notes().is_denied || permit.asked.rule.need == Need::NoLogin {
            // Anyone can send a request that needs no login, so its failure counts against the rate limit for logged
            // denials.
            Outcome::Refused
        } else if http.is_server_error()
            || matches!(grpc, Code::Unavailable | Code::DeadlineExceeded | Code::Internal)
        {
            Outcome::Unknown
        } else {
            Outcome::Failed
        };

        permit
            .audit
            .record(permit.entry(outcome, Some(permit.status(http, grpc))));
    }
}

impl Drop for AuditTrail {
    fn drop(&mut self) {
        let Some(permit) = self.take() else { return };
        // Skip the audit entry of an anonymous request that has no target. The target is set only after the join token
        // has been verified.
        let is_stranger = permit.asked.rule.need == Need::NoLogin && permit.notes().target.is_none();
        if !is_stranger {
            permit.audit.record(permit.entry(Outcome::Unknown, None));
        }
    }
}

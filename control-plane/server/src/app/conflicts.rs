//! Rejects the writes and starts that would make two connectors use the same resource, and warns about the others.

use std::time::Duration;

use http::StatusCode;
use towpath_raft::Reads as _;
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, ErrorCode, TargetState};
use towpath_wire::v1::{ConfigWarning, ResourceClaim, ValidationAnswer};

use super::validation::{Validated, add_error};
use super::{App, REQUEST_DEADLINE};
use crate::conflicts::{
    Candidate, Conflict, ReservationId, Source, has_unknown_claims, is_active, load_missing_claims,
    may_have_claims, will_be_active,
};
use crate::error::ApiError;

/// How long a request waits for the claims of stored connectors. After that, the request is decided with provisional
/// claims, so that a hanging config provider blocks no other connector.
const LOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay before a busy or disconnected worker is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl App {
    /// Completes the cache before a decision about `claims`.
    pub(super) async fn load_claims_for(&self, claims: &[ResourceClaim]) -> Result<(), ApiError> {
        if claims.is_empty() {
            return Ok(());
        }
        self.load_claims().await
    }

    async fn load_claims(&self) -> Result<(), ApiError> {
        // Do a linearizable read first, because a new leader may not have applied its whole log yet.
        self.read(|_| ()).await?;
        let load = async {
            while !load_missing_claims(&*self.node.store, &self.node.directory).await {
                self.leader_only()?;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Ok(())
        };
        tokio::time::timeout(LOAD_TIMEOUT, load)
            .await
            .unwrap_or_else(|_| {
                if !has_unknown_claims(&*self.node.store, &self.node.directory) {
                    return Ok(());
                }
                let message = "Conflicts with other connectors cannot be checked, because the workers are \
                               busy; try again";
                Err(ApiError::Refused {
                    status: StatusCode::SERVICE_UNAVAILABLE,
                    message: message.to_owned(),
                })
            })
    }

    /// Adds the conflicts of a configuration to its validation result.
    pub(super) async fn validate_claims(
        &self,
        name: &str,
        config: &ConnectorConfig,
        answer: &mut ValidationAnswer,
    ) -> Result<(), ApiError> {
        let claims = answer.claims.clone().unwrap_or_default().claims;
        self.load_claims_for(&claims).await?;
        // Ignore the name of a connector that the caller may not view, because any editor may validate under any name,
        // and must not learn that connector's claims.
        let name = if self.permit.may_view(name) { name } else { "" };

        let conflicts = self.node.store.read_local(|state| {
            let candidate = Candidate {
                name,
                claims: &claims,
                is_active: will_be_active(state.connector(name), config, TargetState::Running),
            };
            self.node.directory.claims.check(state, candidate)
        });

        let may_view = |other: &str| self.permit.may_view(other);
        for conflict in conflicts {
            if conflict.is_forbidden() {
                add_error(
                    answer,
                    conflict.key(),
                    Some(ErrorCode::ResourceInUse),
                    &conflict.error(may_view),
                );
            } else {
                answer.warnings.push(conflict.warning(may_view));
            }
        }
        Ok(())
    }

    /// Reserves the claims of a configuration that is about to be stored. `requested` is the state of a new connector.
    pub(super) fn reserve_claims(
        &self,
        valid: &Validated,
        requested: TargetState,
    ) -> Result<Option<ReservationId>, ApiError> {
        let claims = valid.claims.as_deref().unwrap_or_default();
        if claims.is_empty() {
            return Ok(None);
        }
        let reserved = self.node.store.read_local(|state| {
            let cache = &self.node.directory.claims;
            will_be_active(state.connector(valid.name.as_str()), &valid.config, requested)
                .then(|| cache.reserve(state, &valid.name, claims, REQUEST_DEADLINE))
        });
        reserved.transpose().map_err(|conflicts| {
            let lines = self.refusals(&conflicts);
            ApiError::InvalidConfig {
                count: i32::try_from(lines.len()).unwrap_or(i32::MAX),
                lines,
            }
        })
    }

    /// Caches the claims of a configuration if it has been stored.
    pub(super) fn record_claims(&self, valid: &Validated) {
        if valid.claims.is_some() {
            let cache = &self.node.directory.claims;
            let claims = valid.claims.clone();
            let store = &self.node.store;
            store.read_local(|state| cache.record(state, &valid.name, &valid.config, claims, Source::System));
        }
    }

    pub(super) fn release_claims(&self, reservation: Option<ReservationId>) {
        if let Some(id) = reservation {
            self.node.directory.claims.release(id);
        }
    }

    /// Runs `start`, which resumes, pauses or runs a connector, unless the connector is stopped and another one has
    /// taken over one of its resources.
    pub(super) async fn start_unless_in_conflict<T>(
        &self,
        name: &str,
        start: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let stopped = self.read(|state| {
            let connector = state.connector(name).filter(|connector| !is_active(connector))?;
            let name = state.connector_info(name)?.name.clone();
            Some((name, connector.class().to_owned(), connector.kind))
        });
        let reservation = match stopped.await? {
            Some((name, class, kind)) => self.reserve_stored_claims(&name, &class, kind).await?,
            None => None,
        };

        let started = start.await;
        // After a server error, the change may still be applied.
        if !started
            .as_ref()
            .is_err_and(|error| error.status().is_server_error())
        {
            self.release_claims(reservation);
        }
        started
    }

    async fn reserve_stored_claims(
        &self,
        name: &ConnectorName,
        class: &str,
        kind: ConnectorKind,
    ) -> Result<Option<ReservationId>, ApiError> {
        let cache = &self.node.directory.claims;
        let store = &self.node.store;
        // Wait for a source's workers, because a new leader learns which classes have claims only when they reconnect.
        // No built-in sink has claims.
        if kind == ConnectorKind::Source {
            self.await_workers(|worker| worker.connector_plugin(class).is_some())
                .await?;
        }

        let sessions = self.node.directory.sessions();
        if !sessions.iter().any(|session| may_have_claims(session, class)) {
            return Ok(None);
        }

        self.load_claims().await?;
        let reserved = store.read_local(|state| {
            let claims = cache.cached(state, name.as_str());
            cache.reserve(state, name, &claims, REQUEST_DEADLINE)
        });
        reserved.map(Some).map_err(|conflicts| ApiError::Refused {
            status: StatusCode::BAD_REQUEST,
            message: format!(
                "Connector {name} must stay stopped:\n{}",
                self.refusals(&conflicts).join("\n")
            ),
        })
    }

    /// Returns a warning for each conflict of a stored connector.
    pub(super) fn conflict_warnings(&self, name: &str) -> Vec<ConfigWarning> {
        let cache = &self.node.directory.claims;
        let mut conflicts = self.node.store.read_local(|state| cache.conflicts(state));
        let own = conflicts.remove(name).unwrap_or_default();
        own.iter()
            .map(|conflict| conflict.warning(|other| self.permit.may_view(other)))
            .collect()
    }

    /// Returns the error messages, and notes them in the audit log.
    fn refusals(&self, conflicts: &[Conflict]) -> Vec<String> {
        let lines: Vec<String> = conflicts
            .iter()
            .map(|conflict| conflict.error(|other| self.permit.may_view(other)))
            .collect();
        self.permit.note_refusal(lines.join("; "));
        lines
    }
}

//! Starts, reads and cancels verifications. The guard checks the caller's role for the source, and this module checks
//! the roles that depend on the request: those for the sink, for a repair and for seeing keys.

use std::sync::Arc;

use http::StatusCode;
use towpath_raft::Reads as _;
use towpath_state::{
    Change, ClusterState, Difference, KeyChange, Verification, VerificationChange, VerificationOutcome,
    VerificationRequest, VerificationResult, VerificationStep, VerifiedTables,
};
use towpath_types::{ConnectorConfig, ConnectorName, ErrorCode};
use towpath_wire::v1;

use super::App;
use super::events::{signed, wire_caller};
use super::shown::HIDDEN;
use crate::clock::now_ms;
use crate::error::ApiError;
use crate::guard::{Need, Role};
use crate::runs::next_time_ms;
use crate::verifications::{
    RUNNING, able_workers, check_request, scheduled_request, settings_of, stored_request, wire_counts,
    wire_request,
};

/// The length limit for a value in the audit log.
const MAX_AUDITED_CHARS: usize = 1_000;

impl App {
    pub(crate) async fn start_verification(
        &self,
        mut request: v1::StartVerificationRequest,
    ) -> Result<v1::Verification, ApiError> {
        let name = request.connector.clone();
        request.tables = self
            .read(|state| self.qualify_tables(state, &name, &request.tables))
            .await?;
        let request = Arc::new(stored_request(request));
        self.permit.note_difference(|| audited_start(&request));
        self.require_sink_operator(&request)?;
        if request.repair {
            self.permit.require_role(Role::Editor, &name)?;
        }

        self.await_workers(|_| true).await?;
        let checked = self.read(|state| able_workers(state, &self.node.directory, &name, &request).map(drop));
        checked.await??;

        let id = uuid::Uuid::new_v4().simple().to_string();
        self.propose_verification_step(
            &name,
            VerificationStep::Start {
                id: id.clone(),
                request,
            },
        )
        .await?;
        self.node.verifications.started.notify_one();

        // Read locally, because a leadership error here would make the forwarding node repeat the request.
        let recent = self.node.store.read_local(|state| recent(state, &name))?;
        match recent.iter().find(|started| started.id == id) {
            Some(started) => Ok(self.verification_summary(&name, started)),
            None => {
                let number = recent.last().map_or(0, |last| last.number);
                Err(conflict(
                    &name,
                    &format!("verification {number} is in progress; wait for it, or cancel it"),
                ))
            }
        }
    }

    /// Returns a verification. The tables, the differences and a worker's error are included only for an operator of
    /// both connectors.
    pub(crate) async fn verification(&self, name: &str, number: u64) -> Result<v1::Verification, ApiError> {
        let stored = self.read(|state| numbered(state, name, number)).await??;
        let mut shown = self.verification_summary(name, &stored);

        if let Some(result) = &mut shown.result
            && let Some(details) = self.visible_details(name, &stored, &result.state).await
        {
            if !details.differences.is_empty() {
                self.permit
                    .note_difference(|| audited([("verification", Some(number.to_string()))]));
                self.permit.record_read();
            }
            if details.state == VerificationOutcome::Failed.as_str() {
                result.reason = details.reason;
            }
            result.has_details = true;
            result.tables = details.tables;
            result.differences = details.differences;
        }
        Ok(shown)
    }

    /// Adds the worker's error to the summary of a failed verification, if the caller may see it.
    pub(super) async fn add_worker_error(&self, name: &str, summary: &mut v1::Verification) {
        let number = summary.number;
        if let Some(result) = &mut summary.result
            && result.state == VerificationOutcome::Failed.as_str()
            && let Ok(stored) = self.node.store.read_local(|state| numbered(state, name, number))
            && let Some(details) = self.visible_details(name, &stored, &result.state).await
        {
            result.reason = details.reason;
        }
    }

    /// Returns the worker's result, if the caller is an operator of both connectors. `state` is the stored one.
    async fn visible_details(
        &self,
        name: &str,
        stored: &Verification,
        state: &str,
    ) -> Option<v1::VerificationResult> {
        let is_operator = |connector: &str| {
            self.permit
                .has_role_for(Need::Connector(Role::Operator), Some(connector))
        };
        if !is_operator(name) || !stored.request.sink.as_deref().is_none_or(is_operator) {
            return None;
        }

        // If the verification was interrupted, the worker's conclusions about its tables do not hold.
        let details = self.node.verifications.details(name, stored).await;
        details.filter(|details| details.state == state)
    }

    pub(crate) async fn verifications(&self, name: &str) -> Result<v1::ListVerificationsResponse, ApiError> {
        let found = self.read(|state| (recent(state, name), next_scheduled_ms(state, name)));
        let (recent, next_ms) = found.await?;
        Ok(v1::ListVerificationsResponse {
            verifications: recent?
                .iter()
                .map(|one| self.verification_summary(name, one))
                .collect(),
            next_ms: next_ms.map(signed),
        })
    }

    /// Cancels a verification by storing its end immediately. The background task that follows the verification then
    /// tells the worker to stop.
    pub(crate) async fn cancel_verification(
        &self,
        name: &str,
        number: u64,
    ) -> Result<v1::Verification, ApiError> {
        self.permit
            .note_difference(|| audited([("verification", Some(number.to_string()))]));
        let mut stored = self.read(|state| numbered(state, name, number)).await??;
        self.require_sink_operator(&stored.request)?;

        if stored.result.is_none() {
            let result = VerificationResult {
                outcome: VerificationOutcome::Cancelled,
                reason: None,
                counts: self.node.verifications.progress(&stored).counts,
                tables: VerifiedTables::default(),
            };
            let id = stored.id.clone();
            self.propose_verification_step(name, VerificationStep::End { id, result })
                .await?;
            stored = self
                .node
                .store
                .read_local(|state| numbered(state, name, number))?;
        }

        Ok(self.verification_summary(name, &stored))
    }

    /// Checks the `verify.*` keys of a configuration that is about to be stored. Scheduled verifications run on behalf
    /// of the configuration's author, so the author needs the same role for the sink as for requesting a verification.
    pub(super) fn check_verify_settings(&self, config: &ConnectorConfig) -> Result<(), ApiError> {
        let invalid = |line: String| ApiError::InvalidConfig {
            count: 1,
            lines: vec![line],
        };
        let request = scheduled_request(settings_of(config).map_err(|error| invalid(error.to_string()))?);
        let key = towpath_schedule::VERIFY_TABLES;
        check_request(&request)
            .map_err(|reason| invalid(format!("Invalid value for configuration {key}: {reason}")))?;
        self.require_sink_operator(&request)
    }

    fn require_sink_operator(&self, request: &VerificationRequest) -> Result<(), ApiError> {
        let sink = request.sink.as_deref();
        sink.map_or(Ok(()), |sink| self.permit.require_role(Role::Operator, sink))
    }

    async fn propose_verification_step(&self, name: &str, step: VerificationStep) -> Result<(), ApiError> {
        let connector = ConnectorName::new(name).map_err(|_| ApiError::ConnectorNotFound(name.to_owned()))?;
        let change = Change::Verifications {
            changes: vec![VerificationChange { connector, step }],
            losses: Vec::new(),
        };
        self.propose(change).await.map(drop)
    }

    /// Masks the sink's name, and the reason that may describe it, for a caller who may not view the sink.
    pub(super) fn verification_summary(&self, name: &str, stored: &Verification) -> v1::Verification {
        let (state, mut reason, counts) = match &stored.result {
            Some(result) => (result.outcome.as_str(), result.reason.clone(), result.counts),
            None => {
                let progress = self.node.verifications.progress(stored);
                (RUNNING, progress.phase, progress.counts)
            }
        };

        let mut request = wire_request(name, &stored.request);
        if stored.request.sink.is_some() && !self.permit.may_view(&request.sink) {
            request.sink = HIDDEN.to_owned();
            reason = reason.map(|_| HIDDEN.to_owned());
        }
        v1::Verification {
            number: stored.number,
            request: Some(request),
            trigger: if stored.by.is_some() {
                "REQUEST"
            } else {
                "SCHEDULE"
            }
            .to_owned(),
            by: stored.by.as_deref().map(wire_caller),
            started_ms: signed(stored.started_ms),
            ended_ms: stored.ended_ms.map(signed),
            result: Some(v1::VerificationResult {
                state: state.to_owned(),
                reason,
                counts: Some(wire_counts(counts)),
                ..v1::VerificationResult::default()
            }),
        }
    }
}

fn recent(state: &ClusterState, name: &str) -> Result<Vec<Verification>, ApiError> {
    if state.connector(name).is_none() {
        return Err(ApiError::ConnectorNotFound(name.to_owned()));
    }
    let recent = state.verifications(name).into_iter().flat_map(|own| &own.recent);
    Ok(recent.cloned().collect())
}

fn numbered(state: &ClusterState, name: &str, number: u64) -> Result<Verification, ApiError> {
    let found = recent(state, name)?.into_iter().find(|one| one.number == number);
    found.ok_or_else(|| ApiError::Refused {
        status: StatusCode::NOT_FOUND,
        message: format!(
            "Verification {number} of connector {name} not found: only the latest ones are kept"
        ),
    })
}

fn next_scheduled_ms(state: &ClusterState, name: &str) -> Option<u64> {
    let schedule = settings_of(&state.connector(name)?.config).ok()?.schedule?;
    let cursor = state.verifications(name).and_then(|own| own.cursor.as_ref());
    next_time_ms(cursor, &schedule, now_ms())
}

fn conflict(name: &str, reason: &str) -> ApiError {
    ApiError::Refused {
        status: StatusCode::CONFLICT,
        message: format!("Connector {name} cannot be verified: {reason}"),
    }
    .with_code(ErrorCode::VerificationRejected)
}

fn audited_start(request: &VerificationRequest) -> Difference {
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    audited([
        (
            "tables",
            Some(request.tables.join(",")).filter(|tables| !tables.is_empty()),
        ),
        ("sink", request.sink.clone()),
        ("repair", flag(request.repair)),
        ("delete_extra", flag(request.delete_extra)),
        ("max_deletes", request.max_deletes.map(|max| max.to_string())),
    ])
}

/// Describes a request for the audit log, by those of its fields that are set.
fn audited<const N: usize>(fields: [(&str, Option<String>); N]) -> Difference {
    let changes = fields.into_iter().filter_map(|(key, value)| {
        Some(KeyChange {
            key: key.to_owned(),
            before: None,
            after: Some(value?.chars().take(MAX_AUDITED_CHARS).collect()),
        })
    });
    Difference {
        changes: changes.collect(),
        ..Difference::default()
    }
}

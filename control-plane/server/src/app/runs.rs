//! Starts a run on request, and lists a connector's runs and its schedule.

use http::StatusCode;
use towpath_raft::Reads as _;
use towpath_state::{ApplyError, Change, ClusterState, Run, RunStep};
use towpath_types::{ConnectorConfig, ErrorCode, TargetState};
use towpath_wire::v1;

use super::events::{signed, wire_caller};
use super::{App, unexpected};
use crate::clock::now_ms;
use crate::error::ApiError;
use crate::runs::{Progress, TargetChange, next_run_ms, settings_of};

impl App {
    pub(crate) async fn start_run(&self, name: &str) -> Result<v1::Run, ApiError> {
        self.start_unless_in_conflict(name, self.propose_run(name)).await
    }

    async fn propose_run(&self, name: &str) -> Result<v1::Run, ApiError> {
        let not_found = || ApiError::ConnectorNotFound(name.to_owned());
        let _exclusive = self.node.runs.target_changes.write().await;
        let found = self.read(|state| {
            let connector = state.connector_info(name)?.name.clone();
            let change = TargetChange::by_run(state.connector(name)?, TargetState::Running);
            Some((connector, change, why_no_run(state, name)))
        });
        let (connector, change, refusal) = found.await?.ok_or_else(not_found)?;

        if let Some(reason) = refusal {
            return Err(ApiError::Refused {
                status: StatusCode::CONFLICT,
                message: format!("Connector {name} cannot start a run: {reason}"),
            }
            .with_code(ErrorCode::RunRejected));
        }

        let update = change.into_update(connector, vec![RunStep::Start { scheduled_ms: None }]);
        match self.propose(Change::SetTargetState(update)).await? {
            Ok(_) => {}
            Err(ApplyError::ConnectorNotFound { .. }) => return Err(not_found()),
            Err(other) => return Err(unexpected(other)),
        }

        // Read locally, because a leadership error here would make the forwarding node repeat the request.
        let listed = self.node.store.read_local(|state| self.listed_runs(state, name));
        listed
            .and_then(|mut listed| listed.runs.pop())
            .ok_or_else(not_found)
    }

    pub(crate) async fn runs(&self, name: &str) -> Result<v1::ListRunsResponse, ApiError> {
        let listed = self.read(|state| self.listed_runs(state, name)).await?;
        listed.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    pub(super) fn listed_runs(&self, state: &ClusterState, name: &str) -> Option<v1::ListRunsResponse> {
        let connector = state.connector(name)?;
        let progress = self
            .node
            .runs
            .progress(state.connector_info(name)?.name, connector);
        let schedule = settings_of(&connector.config).unwrap_or_default().schedule;
        let suspended = suspension(&connector.config, connector.target);
        let next = schedule.as_ref().filter(|_| suspended.is_none());
        let runs = connector.runs().into_iter().flat_map(|runs| &runs.recent);
        Some(v1::ListRunsResponse {
            runs: runs.map(|run| wire(run, &progress)).collect(),
            schedule: schedule.as_ref().map(|schedule| schedule.expression().to_owned()),
            time_zone: schedule.as_ref().map(|schedule| schedule.time_zone().to_owned()),
            next_run_ms: next
                .and_then(|schedule| next_run_ms(connector, schedule, now_ms()))
                .map(signed),
            suspended: suspended.filter(|_| connector.config.contains_key(towpath_schedule::SCHEDULE)),
            missed: connector.runs().map_or(0, |runs| runs.missed),
        })
    }
}

fn why_no_run(state: &ClusterState, name: &str) -> Option<String> {
    let connector = state.connector(name)?;
    if let Some(run) = connector.run_in_progress() {
        let number = run.number;
        return Some(format!(
            "run {number} is in progress; wait for it, or stop the connector"
        ));
    }
    suspension(&connector.config, connector.target)
}

/// Returns why no run can start, whether on request or by the schedule.
fn suspension(config: &ConnectorConfig, target: TargetState) -> Option<String> {
    if target == TargetState::Paused {
        return Some("the connector is paused; stop or resume it".to_owned());
    }
    settings_of(config).err().map(|error| error.to_string())
}

/// Validates the `run.*` keys, which the control plane acts on.
pub(super) fn check_settings(config: &ConnectorConfig) -> Result<(), ApiError> {
    settings_of(config)
        .map(drop)
        .map_err(|error| ApiError::InvalidConfig {
            count: 1,
            lines: vec![error.to_string()],
        })
}

fn wire(run: &Run, progress: &Progress) -> v1::Run {
    let (state, reason) = match (&run.result, run.ended_ms) {
        (Some(result), Some(_)) => (result.outcome.as_str(), result.reason.clone()),
        (Some(_), None) => ("RUNNING", Some("the tasks are stopping".to_owned())),
        (None, _) => ("RUNNING", progress.reason.clone()),
    };
    let (records_read, records_written) = match &run.result {
        Some(result) => (result.records_read, result.records_written),
        None => (progress.records_read, progress.records_written),
    };
    let records_skipped =
        (run.result.as_ref()).map_or(progress.records_skipped, |result| result.records_skipped);
    let trigger = match (run.scheduled_ms, &run.by) {
        (Some(_), _) => "SCHEDULE",
        (None, Some(_)) => "REQUEST",
        (None, None) => "RESUME",
    };

    v1::Run {
        number: run.number,
        state: state.to_owned(),
        trigger: trigger.to_owned(),
        scheduled_ms: run.scheduled_ms.map(signed),
        started_ms: signed(run.started_ms),
        ended_ms: run.ended_ms.map(signed),
        records_read,
        records_written,
        records_skipped,
        reason,
        by: run.by.as_deref().map(wire_caller),
    }
}

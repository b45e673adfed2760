//! What a verification requires of its request, its connectors and its worker.

mod aliases;
mod writers;

use std::sync::Arc;

use http::StatusCode;
use towpath_rest::shell_word;
use towpath_schedule::VERIFY_SINK;
use towpath_state::{ClusterState, Connector, VerificationRequest};
use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorKind, ErrorCode, TargetState};

pub(super) use self::aliases::check_aliases;
pub(super) use self::writers::check_sole_writer;
use crate::error::ApiError;
use crate::sessions::{Directory, LiveSession};
use crate::tenants::TenantSet;

/// Limits for the list of tables, which is stored with each verification.
const MAX_TABLES: usize = 1_000;
const MAX_TABLE_BYTES: usize = 32 * 1024;

/// Returns what is wrong with a request, and what to do.
pub(crate) fn check_request(request: &VerificationRequest) -> Result<(), String> {
    let bytes: usize = request.tables.iter().map(String::len).sum();
    if request.tables.len() > MAX_TABLES || bytes > MAX_TABLE_BYTES {
        return Err(format!(
            "the list of tables exceeds {MAX_TABLES} names or {MAX_TABLE_BYTES} bytes; shorten it, or omit it to \
             compare all captured tables"
        ));
    }
    let is_unusable = |table: &String| table.trim().is_empty() || table.contains(char::is_control);
    let problem = if request.tables.iter().any(is_unusable) {
        "a table name is empty or has control characters; use names such as `public.orders`"
    } else if request.delete_extra && !request.repair {
        "`delete_extra` is part of a repair; set `repair` too"
    } else if request.rate_limit == Some(0) {
        "`rate_limit` is `0`, but it must be at least 1"
    } else if request.lag_timeout_ms == Some(0) {
        "`lag_timeout_ms` is `0`, but it must be at least 1"
    } else {
        return Ok(());
    };
    Err(problem.to_owned())
}

/// Returns the connected workers that can run the verification, best first.
///
/// # Errors
/// Says why the connectors cannot be verified now. The status is 503 if only a worker is missing.
pub(crate) fn able_workers(
    state: &ClusterState,
    directory: &Directory,
    name: &str,
    request: &VerificationRequest,
) -> Result<Vec<Arc<LiveSession>>, ApiError> {
    let refuse = |status: StatusCode, reason: &str| ApiError::Refused {
        status,
        message: format!("Connector {name} cannot be verified: {reason}"),
    };
    check_request(request).map_err(|reason| refuse(StatusCode::BAD_REQUEST, &reason))?;

    let source = existing(state, name)?;
    if source.kind == ConnectorKind::Sink {
        let reason = "it is a sink; name the source first, as in `kcctl verify SOURCE --sink SINK`";
        return Err(refuse(StatusCode::BAD_REQUEST, reason));
    }
    if source.runs_in_java() || native_connector(source.class()).is_none() {
        let reason = "it is not a native CDC source; name a PostgreSQL, MySQL or MariaDB source that does not run in Java";
        return Err(refuse(StatusCode::BAD_REQUEST, reason));
    }

    let mut connectors = vec![(name, source)];
    if let Some(sink_name) = request.sink.as_deref() {
        let sink = existing(state, sink_name)?;
        if sink.kind != ConnectorKind::Sink {
            let reason = format!(
                "connector \"{sink_name}\" is not a sink; name the sink that reads the source's topics"
            );
            return Err(refuse(StatusCode::BAD_REQUEST, &reason));
        }
        connectors.push((sink_name, sink));
    }

    check_format(name, source, connectors.get(1).map(|(_, sink)| *sink))
        .map_err(|reason| refuse(StatusCode::BAD_REQUEST, reason))?;
    for (name, connector) in &connectors {
        check_running(name, connector).map_err(|reason| {
            refuse(StatusCode::CONFLICT, &reason).with_code(ErrorCode::VerificationRejected)
        })?;
    }

    let mut workers = directory.sessions();
    workers.retain(|session| {
        let worker = state.workers().get(&session.reporter.worker);
        worker.is_some_and(|worker| {
            connectors
                .iter()
                .all(|(_, one)| ClusterState::can_run(one, worker))
        })
    });
    if workers.is_empty() {
        let reason = "no connected worker has the plugins of the source and the sink, and meets the `worker.selector` of \
                      both; start one";
        return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
    }

    let own = source.tasks.first().and_then(|task| task.unit.holder.as_ref());
    workers.sort_by_key(|session| {
        let id = &session.reporter.worker;
        let is_draining = state.workers().get(id).is_some_and(|worker| worker.draining);
        (is_draining, own.is_none_or(|own| own.worker != *id))
    });
    Ok(workers)
}

/// Checks that the sink matches the source's format. The stream of an ordered copy does not retain whole tables, so an
/// ordered source can be compared only with its own sink's target.
fn check_format(name: &str, source: &Connector, sink: Option<&Connector>) -> Result<(), &'static str> {
    let ordered_sink = sink.filter(|sink| sink.config.is_ordered_copy());
    let followed = ordered_sink.and_then(|sink| sink.config.get(towpath_types::copy::SOURCE));
    match (source.config.is_ordered_copy(), followed) {
        (true, Some(followed)) if followed.trim() == name => Ok(()),
        (false, None) => Ok(()),
        (true, _) => Err(
            "an ordered copy is compared only with its target; name the sink whose `copy.source` is this connector \
             with `--sink`, or in `verify.sink` for a schedule",
        ),
        (false, Some(_)) => {
            Err("the sink belongs to an ordered copy; name the source in the sink's `copy.source`")
        }
    }
}

/// Returns why the connector cannot catch up, and what to do. The partitions of a failed sink task move to the other
/// tasks, so one failed task is not a reason.
fn check_running(name: &str, connector: &Connector) -> Result<(), String> {
    let target = connector.target;
    let word = shell_word(name);
    if target != TargetState::Running {
        return Err(format!(
            "connector \"{name}\" is {target}; run `kcctl resume connector {word}` first"
        ));
    }
    if !connector.tasks.is_empty() && connector.tasks.iter().all(|task| task.unit.is_failed()) {
        return Err(format!(
            "all tasks of connector \"{name}\" have failed; fix the cause that `kcctl describe connector {word}` \
             shows, and run `kcctl restart connector {word} --tasks failed`"
        ));
    }
    Ok(())
}

/// Checks that a tenant's source schedules verifications only with a sink of the same tenant. A schedule has no caller
/// whose roles could be checked, and the roles of its author may have changed since.
pub(super) fn check_scheduled_sink(
    tenants: &TenantSet,
    source: &str,
    request: &VerificationRequest,
) -> Result<(), ApiError> {
    match (tenants.owner_of(source), &request.sink) {
        (Some(tenant), Some(sink)) if !tenant.owns(sink) => Err(ApiError::Refused {
            status: StatusCode::FORBIDDEN,
            message: format!(
                "Connector {source} cannot be verified on a schedule: `{VERIFY_SINK}` does not name a connector of \
                 tenant \"{}\"; change it, or run `kcctl verify` as an operator of both connectors",
                tenant.name
            ),
        }),
        _ => Ok(()),
    }
}

fn existing<'s>(state: &'s ClusterState, name: &str) -> Result<&'s Connector, ApiError> {
    let found = state.connector(name);
    found.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
}

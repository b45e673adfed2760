//! Requests a backfill: stops a CDC connector, adds a signal to its offset and restores its target state. The steps run
//! in a task of the node, so a client that disconnects does not leave the connector stopped. The request is logged with
//! the stop, so a new leader finishes it. A resync takes the same steps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::StatusCode;
use serde_json::{Map, Value};
use tokio_util::task::TaskTracker;
use towpath_raft::Reads as _;
use towpath_rest::backfill::{
    BackfillRequest, NATIVE_KEY, SIGNALS, drops_slot_on_stop, reasons, retain_current,
};
use towpath_state::{Connector, Notice, PendingBackfill, RunStep, TargetUpdate};
use towpath_types::{Chain, ConnectorConfig, ConnectorName, TargetState};
use towpath_wire::v1;
use towpath_wire::v1::change_offsets::Change;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use tracing::Instrument as _;

use super::asking::error_from_answer;
use super::{App, Node, OffsetRequest};
use crate::clock::now_ms;
use crate::error::ApiError;
use crate::guard::Permit;
use crate::runs::TargetChange;

/// How often the leader looks for stored requests that no task is working on.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Signal {
    pub(super) request: BackfillRequest,
    /// Set if the request is a resync. It is the time of the request in milliseconds.
    pub(super) resync_id: Option<u64>,
}

impl Signal {
    fn rejection(&self, name: &str, reason: &str) -> ApiError {
        let action = self.resync_id.map_or("backfill", |_| "resync");
        ApiError::Refused {
            status: StatusCode::BAD_REQUEST,
            message: format!("connector {name} cannot {action}: {reason}"),
        }
    }
}

/// The backfill requests in progress, at most one for each connector.
#[derive(Debug, Default)]
pub(super) struct Backfills {
    tasks: TaskTracker,
    /// For each connector, whether a user has paused, resumed or stopped it since the request stopped it. A std mutex:
    /// never held across an await.
    connectors: Mutex<BTreeMap<String, bool>>,
}

impl Backfills {
    /// Records a user's pause, resume or stop, which a request in progress must not undo. The caller holds
    /// `target_changes`.
    pub(super) fn note_user_change(&self, name: &str) {
        if let Some(is_changed) = self.connectors().get_mut(name) {
            *is_changed = true;
        }
    }

    fn register(&self, name: &str) -> Result<(), ApiError> {
        let mut connectors = self.connectors();
        if self.tasks.is_closed() {
            return Err(ApiError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                message: "this node of the control plane is shutting down; try again".to_owned(),
            });
        }
        if connectors.contains_key(name) {
            // Reject a second request, because it would mistake the first request's stop for a user's, and could
            // overwrite its signal.
            return Err(ApiError::BackfillInProgress(name.to_owned()));
        }
        connectors.insert(name.to_owned(), false);
        Ok(())
    }

    fn connectors(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.connectors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Finishes the requests that were interrupted, usually by the previous leader's crash. Runs until it is dropped.
    pub(super) async fn resume_backfills(self: &Arc<Self>, permit: Arc<Permit>) {
        loop {
            tokio::time::sleep(RESUME_INTERVAL).await;
            if !self.store.metrics().borrow().is_leader() {
                continue;
            }
            let pending: Vec<_> = self.store.read_local(|state| {
                let pending = |name: &ConnectorName| {
                    let request = state.connector(name.as_str())?.backfill.clone()?;
                    Some((name.clone(), request))
                };
                state.list().filter_map(pending).collect()
            });

            for (name, request) in pending {
                if self.backfills.register(name.as_str()).is_err() {
                    continue;
                }
                let app = App {
                    node: Arc::clone(self),
                    caller: Arc::clone(&request.by),
                    permit: Arc::clone(&permit),
                };
                self.backfills.tasks.spawn(async move {
                    if let Err(error) = Box::pin(app.resume_backfill(name.as_str())).await {
                        tracing::debug!(connector = %name, error = %Chain(&error), "could not finish a backfill request; retrying");
                    }
                    app.node.backfills.connectors().remove(name.as_str());
                });
            }
        }
    }

    /// Rejects new backfill requests, and waits until those in progress have restored their connectors' target states.
    /// They need the leadership and the worker sessions for that.
    pub(crate) async fn finish_backfills(&self) {
        self.backfills.tasks.close();
        self.backfills.tasks.wait().await;
    }
}

impl App {
    /// Returns the connector's target state after the request.
    pub(crate) async fn backfill(
        &self,
        name: &str,
        request: BackfillRequest,
    ) -> Result<TargetState, ApiError> {
        validate(&request)?;
        self.signal(
            name,
            Signal {
                request,
                resync_id: None,
            },
        )
        .await
    }

    pub(super) async fn signal(&self, name: &str, signal: Signal) -> Result<TargetState, ApiError> {
        if signal.request.is_too_large() {
            return Err(signal.rejection(name, reasons::TOO_LARGE));
        }

        self.node.backfills.register(name)?;
        let app = self.clone();
        let name = name.to_owned();
        let steps = async move {
            let outcome = Box::pin(app.signal_while_stopped(&name, &signal)).await;
            app.node.backfills.connectors().remove(&name);
            outcome
        };
        let task = self.node.backfills.tasks.spawn(steps.in_current_span());
        task.await.map_err(|error| ApiError::Internal(Box::new(error)))?
    }

    async fn signal_while_stopped(&self, name: &str, signal: &Signal) -> Result<TargetState, ApiError> {
        // Finish any interrupted request first. Otherwise, this request would mistake that request's stop for a user's.
        Box::pin(self.resume_backfill(name)).await?;

        let (_, connector) = self.stored_connector(name).await?;
        if connector.runs_in_java() || !self.has_native_cdc_class(&connector.config).await? {
            return Err(signal.rejection(name, reasons::NOT_NATIVE));
        }
        if connector.config.is_ordered_copy() && signal.resync_id.is_none() {
            return Err(signal.rejection(name, reasons::ORDERED));
        }
        if drops_slot_on_stop(&connector.config) {
            return Err(signal.rejection(name, reasons::DROPS_SLOT));
        }
        if connector.target != TargetState::Stopped && !signal.request.cancel {
            self.check_signal(name, &connector, signal).await?;
        }

        let exclusive = self.node.runs.target_changes.write().await;
        let (known, connector) = self.stored_connector(name).await?;
        if connector.target == TargetState::Stopped {
            drop(exclusive);
            let stored = self.store_signal(name, &connector.config, signal).await;
            return stored.map(|()| TargetState::Stopped);
        }

        self.node.backfills.connectors().insert(name.to_owned(), false);
        let pending = self.pending_backfill(&connector, signal);
        // `by_run` keeps the user's state of a connector with a schedule.
        let stop = TargetUpdate {
            backfill: Some(Arc::clone(&pending)),
            ..TargetChange::by_run(&connector, TargetState::Stopped).into_update(known, Vec::new())
        };
        let stopped = self.propose_target(stop).await;
        drop(exclusive);

        let stored = match stopped {
            Ok(()) => self.store_signal(name, &connector.config, signal).await,
            Err(error) => Err(error),
        };
        let target = Box::pin(self.restart_after(name, &pending, None)).await.map_err(|error| {
            tracing::error!(connector = name, error = %Chain(&error), "could not restart the connector after a backfill request");
            let outcome = if stored.is_ok() {
                "was"
            } else {
                "may not have been"
            };
            ApiError::Refused {
                status: StatusCode::INTERNAL_SERVER_ERROR,
                message: format!(
                    "the request {outcome} stored, and connector {name} may still be stopped; if it stays so, resume or pause it: {error}"
                ),
            }
        })?;
        stored.map(|()| target)
    }

    fn pending_backfill(&self, connector: &Connector, signal: &Signal) -> Arc<PendingBackfill> {
        let run = connector.run_in_progress().filter(|run| run.result.is_none());
        Arc::new(PendingBackfill {
            tables: signal.request.tables.clone(),
            condition: signal.request.condition.clone(),
            cancel: signal.request.cancel,
            is_reload: signal.resync_id.is_some() && !connector.config.is_ordered_copy(),
            target: connector.target,
            run: run.map(|run| run.number),
            by: Arc::clone(&self.caller),
            requested_ms: signal.resync_id.unwrap_or_else(now_ms),
        })
    }

    /// Finishes the connector's stored request, if it has one. After an error, the request remains.
    async fn resume_backfill(&self, name: &str) -> Result<(), ApiError> {
        let (known, connector) = self.stored_connector(name).await?;
        let Some(pending) = &connector.backfill else {
            return Ok(());
        };

        let request = BackfillRequest {
            tables: pending.tables.clone(),
            condition: pending.condition.clone(),
            cancel: pending.cancel,
        };
        let is_resync = pending.is_reload || connector.config.is_ordered_copy();
        let resync_id = is_resync.then_some(pending.requested_ms);
        let signal = Signal { request, resync_id };

        let failure = match self.store_signal(name, &connector.config, &signal).await {
            Ok(()) => None,
            Err(ApiError::Refused { status, message }) if status != StatusCode::SERVICE_UNAVAILABLE => {
                tracing::warn!(
                    connector = name,
                    error = message,
                    "the connector rejected an interrupted backfill request"
                );
                // Use a fixed reason, because viewers can read events, and the error may quote the condition.
                let reason = "the connector rejected an interrupted request; repeat the request".to_owned();
                Some(Notice::for_connector("BACKFILL_FAILED", &known, reason))
            }
            Err(error) => return Err(error),
        };

        Box::pin(self.restart_after(name, pending, failure))
            .await
            .map(drop)
    }

    pub(super) async fn stored_connector(
        &self,
        name: &str,
    ) -> Result<(ConnectorName, Box<Connector>), ApiError> {
        let found = self.read(|state| {
            Some((
                state.connector_info(name)?.name.clone(),
                Box::new(state.connector(name)?.clone()),
            ))
        });
        found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    async fn has_native_cdc_class(&self, config: &ConnectorConfig) -> Result<bool, ApiError> {
        let class = config.get("connector.class").unwrap_or_default().trim();
        let keys = self.plugin_keys(class, None).await?;
        Ok(parse(keys.get())?
            .as_array()
            .is_some_and(|keys| keys.iter().any(|key| key["name"] == NATIVE_KEY)))
    }

    /// Asks the connector whether it accepts the request, without stopping the connector. If the connector has not
    /// committed an offset yet, the check is left to [`Self::store_signal`].
    async fn check_signal(&self, name: &str, connector: &Connector, signal: &Signal) -> Result<(), ApiError> {
        let workers = self.workers_with(connector.class()).await?;
        let current = self.current_offset(name, &connector.config).await?;
        let Some((partition, mut offset)) = current else {
            return Ok(());
        };
        // Remove the stored signals, because the task may have carried them out since its last commit.
        offset.remove(SIGNALS);
        let changes = vec![with_signal(name, (partition, offset), signal)?];
        let question = Request::ChangeOffsets(v1::ChangeOffsets {
            connector: name.to_owned(),
            config: Some((&*connector.config_for_workers()).into()),
            change: Some(Change::Check(v1::OffsetChanges { changes })),
            ..v1::ChangeOffsets::default()
        });
        let workers = self.chosen_first(workers, connector.selector());
        match self.ask_first(&workers, &question).await? {
            Answer::OffsetsChanged(_) => Ok(()),
            other => Err(error_from_answer(other)),
        }
    }

    /// Stores the signal, after the connector has checked the tables and the condition. Idempotent while the connector
    /// is stopped.
    async fn store_signal(
        &self,
        name: &str,
        config: &ConnectorConfig,
        signal: &Signal,
    ) -> Result<(), ApiError> {
        let current = self.current_offset(name, config).await?;
        let current = current.ok_or_else(|| signal.rejection(name, reasons::NO_OFFSET))?;
        let change = OffsetRequest::Alter(vec![with_signal(name, current, signal)?]);
        self.change_offsets(name, change).await.map(drop)
    }

    async fn current_offset(
        &self,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<Option<CurrentOffset>, ApiError> {
        let mut offsets = Vec::new();
        for stored in self.offsets(name).await? {
            offsets.push((parse(&stored.partition_json)?, stored));
        }
        retain_current(&mut offsets, config, |(partition, _)| {
            partition["server"].as_str()
        });
        let Some((_, stored)) = offsets.into_iter().next() else {
            return Ok(None);
        };
        Ok(match parse(stored.offset_json.as_deref().unwrap_or("null"))? {
            Value::Object(offset) => Some((stored.partition_json, offset)),
            _ => None,
        })
    }

    /// Ends the request, and returns the resulting target state.
    async fn restart_after(
        &self,
        name: &str,
        pending: &PendingBackfill,
        failure: Option<Notice>,
    ) -> Result<TargetState, ApiError> {
        let restore = self.restore_target(name, (pending.target, pending.run), failure);
        let restored = self.start_unless_in_conflict(name, restore).await;
        if let Err(error) = &restored
            && error.status() == StatusCode::BAD_REQUEST
        {
            // Another connector has taken over this connector's resources. Leave it stopped, so that a later attempt
            // does not start it either.
            self.restore_target(name, (TargetState::Stopped, None), None)
                .await?;
        }
        restored
    }

    /// Restores the target state, unless a user or a schedule has set it in the meantime.
    async fn restore_target(
        &self,
        name: &str,
        (target, cancelled_run): (TargetState, Option<u64>),
        notice: Option<Notice>,
    ) -> Result<TargetState, ApiError> {
        let _exclusive = self.node.runs.target_changes.write().await;

        let (known, connector) = match self.stored_connector(name).await {
            Err(ApiError::ConnectorNotFound(_)) => return Ok(TargetState::Stopped),
            found => found?,
        };
        let is_changed_by_user = self.node.backfills.connectors().get(name) == Some(&true);
        if is_changed_by_user || connector.target != TargetState::Stopped {
            return Ok(connector.target);
        }

        // A new run replaces the cancelled one. Otherwise, a connector without a schedule would never stop again.
        let new_run = |number| vec![RunStep::End { number }, RunStep::Start { scheduled_ms: None }];
        let steps = cancelled_run.map(new_run).unwrap_or_default();
        let restore = TargetUpdate {
            notices: Vec::from_iter(notice),
            ..TargetChange::by_run(&connector, target).into_update(known, steps)
        };
        self.propose_target(restore).await.map(|()| target)
    }
}

fn validate(request: &BackfillRequest) -> Result<(), ApiError> {
    let message = if request.cancel && request.condition.is_some() {
        "`condition` cannot be combined with `cancel`: remove one of them"
    } else if !request.cancel && request.tables.is_empty() {
        "`tables` is empty: name at least one captured table, such as `public.orders`"
    } else {
        return Ok(());
    };
    Err(ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message: message.to_owned(),
    })
}

/// The JSON text of a source partition, and its offset.
type CurrentOffset = (String, Map<String, Value>);

fn with_signal(
    name: &str,
    (partition_json, mut offset): CurrentOffset,
    signal: &Signal,
) -> Result<v1::Offset, ApiError> {
    let added = match signal.resync_id {
        Some(id) => signal.request.add_as_resync_to(&mut offset, id),
        None => signal.request.add_to(&mut offset),
    };
    added.map_err(|reason| signal.rejection(name, reason))?;
    Ok(v1::Offset {
        partition_json,
        offset_json: Some(Value::Object(offset).to_string()),
    })
}

fn parse(json: &str) -> Result<Value, ApiError> {
    serde_json::from_str(json).map_err(|error| ApiError::Internal(Box::new(error)))
}

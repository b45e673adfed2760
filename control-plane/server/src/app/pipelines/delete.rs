//! Deletes a pipeline. No progress is stored: every step is idempotent, and the source is deleted last, so that the
//! pipeline is still listed after a failure.

mod ownership;
mod resource;
#[cfg(test)]
mod tests;
mod untracked;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::StatusCode;
use tokio::time::{Instant, timeout};
use towpath_pipelines::DeclaredTarget;
use towpath_pipelines::members::Members;
use towpath_raft::Reads as _;
use towpath_state::{ClusterState, Connector};
use towpath_types::{ConnectorConfig, Epoch, Selector, TargetState};
use towpath_wire::v1;
use towpath_wire::v1::clean_up::Step;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use self::ownership::{Ownership, Usage};
use self::resource::{Kind, Resource, State, describe_failure};
use crate::app::asking::error_from_answer;
use crate::app::command_line::SettingsChange;
use crate::app::copy_leftovers::sink_removal;
use crate::app::slots::retained_slot;
use crate::app::{App, OffsetRequest, REQUEST_DEADLINE};
use crate::error::ApiError;
use crate::guard::Role;
use crate::runs::Repetition;
use crate::sessions::LiveSession;

/// The timeout for one step, so that an unreachable server leaves time for the other steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(12);
/// The limit for deleting one batch of topics.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(30);
/// The last part of the request's time, which is reserved for resetting offsets and deleting the connectors.
const RESERVED_TIME: Duration = Duration::from_secs(17);
/// The maximum number of topics in one delete request, because Kafka's controller limits the size of one operation.
const TOPICS_PER_REQUEST: usize = 500;

struct Deletion<'a> {
    app: &'a App,
    members: &'a Members,
    /// The source's configuration for workers.
    config: Arc<ConnectorConfig>,
    is_forced: bool,
    /// The deadline for the removal of the slot, the publication and the topics.
    deadline: Instant,
    is_on_built_in_broker: bool,
    resources: Vec<Resource>,
}

impl App {
    pub(crate) async fn delete_pipeline(
        &self,
        request: &v1::DeletePipelineRequest,
    ) -> Result<v1::DeletePipelineResponse, ApiError> {
        self.require_settings_owner(SettingsChange::DeletePipeline(&request.name))?;
        let deadline = Instant::now() + REQUEST_DEADLINE - RESERVED_TIME;
        let members = self.pipeline_members(&request.name, Role::Editor).await?;
        let config = self.read(|state| stored(state, &members.source).map(Connector::config_for_workers));
        let mut deletion = Deletion {
            app: self,
            members: &members,
            config: config.await??,
            is_forced: request.force,
            deadline,
            is_on_built_in_broker: false,
            resources: Vec::new(),
        };

        if request.dry_run {
            Box::pin(deletion.plan()).await?;
        } else {
            Box::pin(deletion.run()).await?;
        }
        Ok(v1::DeletePipelineResponse {
            resources: deletion.resources.iter().map(Resource::to_wire).collect(),
        })
    }
}

impl Deletion<'_> {
    async fn run(&mut self) -> Result<(), ApiError> {
        if !self.is_forced
            && let Err(cause) = self.workers().await
        {
            return Err(self.error(format!(
                "{cause}\nNothing was changed. Fix the cause and repeat the deletion, or add `--force` to delete only \
                 the connectors"
            )));
        }

        self.stop().await?;
        let task_set = self.stopped_task_set().await?;
        // Plan only after the source has stopped, because a running source could create more topics.
        self.plan().await?;

        self.drop_database_resources().await;
        self.check_failures()?;
        self.delete_topics().await;

        if task_set.is_none() || self.stopped_task_set().await? != task_set {
            for resource in self
                .resources
                .iter_mut()
                .filter(|resource| resource.state == State::Removed)
            {
                let cause = "the source did not stay stopped, perhaps because of a schedule or an operator, and may have recreated it";
                resource.state = State::Failed(cause.to_owned());
            }
        }
        self.check_failures()?;

        let kept = join_all(self.members.connectors().map(|name| self.reset_offsets(name))).await;
        self.resources.extend(kept.into_iter().flatten());
        self.check_failures()?;
        self.delete_connectors().await
    }

    async fn plan(&mut self) -> Result<(), ApiError> {
        let members = self.members;
        let listed = self
            .ask(Step::ListTopics(format!("{}.", members.name)), STEP_TIMEOUT)
            .await;
        let targets = self.app.connected_targets();
        let (ownership, copies) = self
            .app
            .read(|state| (self.ownership(state), copies(state, members, &targets)))
            .await?;
        let mut ownership = ownership?;

        self.resources = ownership.database_resources();
        match listed {
            Ok(listed) if listed.is_built_in_broker => {
                const REASON: &str = "the built-in broker keeps its topics until `towpath dev` exits; until then, a new \
                    pipeline needs another name";
                let kept = |topic: &Resource| Resource::kept(Kind::Topic, &topic.name, REASON.to_owned());
                self.resources.extend(ownership.topics(&[]).iter().map(kept));
                self.is_on_built_in_broker = true;
            }
            Ok(listed) => {
                let written = &mut ownership.source.active_topics;
                let recognized = self.recognize_topics(&listed.topics, written).await;
                written.extend(recognized);
                self.resources.extend(ownership.topics(&listed.topics));
            }
            Err(cause) => {
                let reason = format!("could not check for further topics: {cause}");
                self.resources.extend(ownership.topics(&[]));
                self.resources.push(Resource::kept(
                    Kind::Topic,
                    &format!("{}.*", members.name),
                    reason,
                ));
            }
        }

        let connectors = members.sinks.iter().chain([&members.source]);
        self.resources
            .extend(connectors.map(|name| Resource::new(Kind::Connector, name, "")));
        self.resources.extend(copies);
        Ok(())
    }

    fn ownership(&self, state: &ClusterState) -> Result<Ownership, ApiError> {
        let usage = |name: &str| {
            stored(state, name).map(|connector| Usage {
                name: self.app.permit.may_view(name).then(|| name.to_owned()),
                config: Arc::clone(&connector.config),
                active_topics: connector.topics.clone(),
                claims: self.app.node.directory.claims.cached(state, name),
            })
        };

        let members = self.members;
        let others = state
            .list()
            .filter(|name| members.connectors().all(|own| own != name.as_str()));
        let revisions = stored(state, &members.source)?.revisions();
        Ok(Ownership {
            pipeline: members.name.clone(),
            source: usage(&members.source)?,
            revisions: revisions
                .iter()
                .map(|revision| Arc::clone(&revision.config))
                .collect(),
            others: others.filter_map(|name| usage(name.as_str()).ok()).collect(),
        })
    }

    async fn stop(&self) -> Result<(), ApiError> {
        for name in self.members.connectors() {
            self.app
                .set_target(name, TargetState::Stopped, Repetition::Forced)
                .await?;
        }
        for stopped in join_all(self.members.connectors().map(|name| self.app.await_stopped(name))).await {
            let cause = match stopped {
                Ok(_) => continue,
                Err(ApiError::StillStopping { unit }) => format!("task {unit} has not stopped yet"),
                Err(ApiError::NotStopped(name)) => format!("connector \"{name}\" was resumed"),
                Err(error) => return Err(error),
            };
            if !self.is_forced {
                return Err(self.error(format!(
                    "{cause}\nIts connectors were told to stop, and nothing was removed. Repeat the deletion, or add `--force`"
                )));
            }
        }
        Ok(())
    }

    /// Returns the epoch of the source's last set of tasks, or `None` if a task may still be running.
    async fn stopped_task_set(&self) -> Result<Option<Epoch>, ApiError> {
        let source = self.members.source.as_str();
        let task_set = self.app.read(|state| {
            state
                .check_offsets_can_change(state.connector_info(source)?.name)
                .ok()?;
            Some(state.connector(source)?.task_set)
        });
        task_set.await
    }

    async fn drop_database_resources(&mut self) {
        let mut has_failed = false;
        for kind in [Kind::Slot, Kind::Publication] {
            let Some(index) = self
                .resources
                .iter()
                .position(|resource| resource.is_planned(kind))
            else {
                continue;
            };

            let step = Step::DropResource(v1::DropResource {
                kind: kind.as_str().to_owned(),
                name: self.resources[index].name.clone(),
            });
            let state = match (has_failed, self.is_forced) {
                (true, false) => return,
                // Keep the publication if the slot could not be dropped, because another reader of the slot still needs
                // the publication.
                (true, true) => State::Failed("the replication slot must be dropped first".to_owned()),
                (false, _) => match self.ask(step, STEP_TIMEOUT).await {
                    Ok(answer) => {
                        self.resources[index].absence = answer.failures.into_values().next();
                        State::Removed
                    }
                    Err(ApiError::Refused {
                        status: StatusCode::FORBIDDEN,
                        message,
                    }) if kind == Kind::Publication => State::Kept(message),
                    Err(cause) => State::Failed(cause.to_string()),
                },
            };

            has_failed = matches!(state, State::Failed(_));
            self.resources[index].state = state;
        }

        if !has_failed && self.resources.iter().any(|one| one.kind == Kind::Publication) {
            self.report_trigger().await;
        }
    }

    /// Reports an installed event trigger as kept. It asks a worker to drop the trigger; the worker refuses, with a
    /// message that says how to drop it.
    async fn report_trigger(&mut self) {
        const NAME: &str = "keep_replica_identity";
        let step = Step::DropResource(v1::DropResource {
            kind: Kind::Trigger.as_str().to_owned(),
            name: NAME.to_owned(),
        });
        if let Err(ApiError::Refused {
            status: StatusCode::FORBIDDEN,
            message,
        }) = self.ask(step, STEP_TIMEOUT).await
        {
            self.resources.push(Resource::kept(Kind::Trigger, NAME, message));
        }
    }

    async fn delete_topics(&mut self) {
        let mut resources = std::mem::take(&mut self.resources);
        let mut planned: Vec<_> = resources
            .iter_mut()
            .filter(|resource| resource.is_planned(Kind::Topic))
            .collect();

        let mut outcome = Ok(v1::CleanedUp::default());
        for batch in planned.chunks_mut(TOPICS_PER_REQUEST) {
            // Send no more requests after a failure, because the next one would only wait for the same error.
            if outcome.is_ok() {
                let topics = batch.iter().map(|topic| topic.name.clone()).collect();
                outcome = self
                    .ask(Step::DeleteTopics(v1::DeleteTopics { topics }), TOPICS_TIMEOUT)
                    .await;
            }
            for topic in batch {
                topic.state = match &outcome {
                    Ok(answer) => answer
                        .failures
                        .get(&topic.name)
                        .cloned()
                        .map_or(State::Removed, State::Failed),
                    Err(cause) => State::Failed(cause.to_string()),
                };
            }
        }

        self.resources = resources;
    }

    /// Resets a connector's offsets, and returns them as a kept resource if they remain. Creating a pipeline resets them
    /// too, so they are a failure only if the reset is the one proof that a copy was released.
    async fn reset_offsets(&self, name: &str) -> Option<Resource> {
        const GROUP: &str = "consumer.override.group.id";
        let store = &self.app.node.store;
        if store.read_local(|state| Some(state.connector(name)?.config.contains_key(GROUP)))? {
            let reason = format!("the group in `{GROUP}` may have other consumers");
            return Some(Resource::kept(Kind::Offsets, name, reason));
        }
        let reset = timeout(STEP_TIMEOUT, self.app.change_offsets(name, OffsetRequest::Reset)).await;
        let cause = reset.unwrap_or(Err(ApiError::TimedOut)).err()?;
        let reason = format!("{cause}; `kcctl replicate` resets them if the name is used again");
        // Report nothing for the built-in broker. It cannot delete groups, but they end when the broker does.
        if self.is_on_built_in_broker {
            return None;
        }

        let is_dropped_slot = |one: &Resource| one.kind == Kind::Slot && one.state == State::Removed;
        if self.members.is_ordered
            && name != self.members.source
            && !self.resources.iter().any(is_dropped_slot)
        {
            let removal = "remove the sink's state from the target, or repeating the `replicate` command would delete the \
                           rows that applications write to the copy";
            return Some(Resource {
                state: State::Failed(cause.to_string()),
                ..Resource::new(Kind::Offsets, name, removal)
            });
        }
        Some(Resource::kept(Kind::Offsets, name, reason))
    }

    async fn delete_connectors(&mut self) -> Result<(), ApiError> {
        let app = self.app;
        let has_slot = self
            .resources
            .iter()
            .any(|one| one.kind == Kind::Slot && one.state != State::Removed);
        for connector in &mut self.resources {
            if connector.kind != Kind::Connector {
                continue;
            }
            let name = connector.name.as_str();
            let slot = app.read(|state| retained_slot(state, name)).await?;
            match app
                .delete_with_notices(name, slot.filter(|_| has_slot), None)
                .await
            {
                Ok(()) | Err(ApiError::ConnectorNotFound(_)) => connector.state = State::Removed,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn check_failures(&self) -> Result<(), ApiError> {
        match describe_failure(&self.resources) {
            Some(failure) if !self.is_forced => Err(self.error(failure)),
            _ => Ok(()),
        }
    }

    /// Builds the error for a failed deletion. If this node has lost its leadership, returns that error instead, so
    /// that the new leader repeats the request.
    fn error(&self, reason: String) -> ApiError {
        let name = self.members.name.clone();
        self.app
            .leader_only()
            .err()
            .unwrap_or(ApiError::PipelineNotDeleted { name, reason })
    }

    async fn ask(&self, step: Step, limit: Duration) -> Result<v1::CleanedUp, ApiError> {
        let request = Request::CleanUp(v1::CleanUp {
            connector: self.members.source.clone(),
            config: Some((&*self.config).into()),
            step: Some(step),
        });
        let remaining = || limit.min(self.deadline.saturating_duration_since(Instant::now()));
        let workers = timeout(remaining(), self.workers())
            .await
            .map_err(|_| ApiError::WorkerGone)??;
        match self.app.ask_first_within(&workers, &request, remaining()).await? {
            Answer::CleanedUp(answer) => Ok(answer),
            other => Err(error_from_answer(other)),
        }
    }

    /// Returns the workers that may run the source. On any other worker, the source's host names and secrets could
    /// refer to a different server.
    async fn workers(&self) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        let value = |key: &str| self.config.get(key).unwrap_or_default().trim();
        let mut workers = self.app.workers_with(value("connector.class")).await?;
        if let Ok(selector) = value("worker.selector").parse::<Selector>() {
            self.app.node.store.read_local(|state| {
                workers.retain(|session| {
                    let worker = state.workers().get(&session.reporter.worker);
                    worker.is_some_and(|worker| selector.is_met_by(&worker.labels))
                });
            });
        }

        if workers.is_empty() {
            return Err(ApiError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                message: "no connected worker matches the source's `worker.selector`".to_owned(),
            });
        }
        Ok(workers)
    }
}

fn stored<'s>(state: &'s ClusterState, name: &str) -> Result<&'s Connector, ApiError> {
    state
        .connector(name)
        .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
}

fn copies(state: &ClusterState, members: &Members, targets: &[DeclaredTarget]) -> Vec<Resource> {
    let copy = |sink: &String| {
        let config = &state.connector(sink)?.config;
        let more = match config.get("offsets.table") {
            _ if config.is_ordered_copy() => {
                format!(", with the sink's state; {}", sink_removal(sink, config, targets))
            }
            Some(table) if !table.is_empty() => format!(", with the table \"{table}\", which sinks share"),
            _ => String::new(),
        };
        Some(Resource::kept(
            Kind::Copy,
            sink,
            format!("the copied data stays in the target{more}"),
        ))
    };
    members.sinks.iter().filter_map(copy).collect()
}

//! Handles the control plane's requests that need a worker, such as validating a configuration and reading or changing
//! offsets. Each runs in its own task under the request's deadline, so a hanging connector delays nothing else.

mod changes;
mod claims;
mod clean_up;
mod descriptions;
mod group_lag;
mod load;
mod log_lines;
mod loggers;
mod positions;
mod prepare;
mod preview;
mod records;
mod runs;
mod shadows;
mod slots;
mod usage;
mod validation;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_config::secrets::{SecretScope, masked};
use towpath_config::validation::WorkerDefaults;
use towpath_connect::{ConfigMap, TopicPartitionOffsets};
use towpath_kafka_api::ClientOwner;
use towpath_runtime::unit::Environment;
use towpath_types::ErrorCode;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request as Question;

use self::group_lag::GroupLags;
pub(crate) use self::load::memory_bytes;
use self::prepare::Prepared;
pub(crate) use self::records::MAX_READERS;
use self::shadows::Shadows;
use self::slots::Slots;
use self::usage::UsageMeter;
use crate::outbox::Outbox;
use crate::session::{self, config_map};
use crate::verifications::Verifications;

/// The part of a request's deadline that is reserved for sending the response.
const MARGIN: Duration = Duration::from_millis(200);

/// The state that request handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Answering {
    pub(crate) environment: Environment,
    pub(crate) defaults: Arc<WorkerDefaults>,
    pub(crate) outbox: Arc<Outbox>,
    /// When the worker was started.
    pub(crate) began: Instant,
    /// Limits the number of concurrent requests that read or preview records.
    pub(crate) readers: Arc<Semaphore>,
    pub(crate) group_lags: Arc<GroupLags>,
    pub(crate) usage: Arc<UsageMeter>,
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) verifications: Arc<Verifications>,
    pub(crate) shadows: Arc<Shadows>,
}

/// The requests in progress. Owned by the session's task.
#[derive(Debug)]
pub(crate) struct Answers {
    answering: Answering,
    in_progress: JoinSet<v1::WorkerAnswer>,
    slots: Slots,
    /// The runtime for request handlers. They call plugins, which may block a whole thread.
    runtime: Handle,
}

impl Answers {
    /// Creates an empty set, whose requests will be handled on the caller's Tokio runtime.
    pub(crate) fn new(answering: Answering) -> Self {
        Self {
            answering,
            in_progress: JoinSet::new(),
            slots: Slots::default(),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn verifications(&self) -> Arc<Verifications> {
        Arc::clone(&self.answering.verifications)
    }

    /// Starts handling a request in the background.
    pub(crate) fn start(&mut self, mut request: v1::WorkerRequest) {
        let tenant = request.tenant.take().map(session::tenant);
        let mut environment = self.answering.environment.for_tenant(tenant.as_ref());
        if let Some(config) = request.request.as_ref().and_then(client_config) {
            environment = environment.for_connector(&config_map(config.clone()));
        }
        let answering = Answering {
            environment,
            ..self.answering.clone()
        };

        let request_id = request.request_id;
        let slot = self.slots.take(request.request.as_ref());
        let answer = async move {
            let answer = if slot.is_err() {
                error(
                    503,
                    "The worker is answering too many requests; try again".to_owned(),
                )
            } else {
                let scope = secret_scope(request.request.as_ref()).with_tenant(tenant.as_ref());
                scope.around(answering.answer(request)).await
            };
            drop(slot);
            v1::WorkerAnswer {
                request_id,
                answer: Some(answer),
            }
        };
        self.in_progress.spawn_on(answer, &self.runtime);
    }

    /// Discards the responses of all requests in progress, which still run until their deadline. Each session numbers
    /// its requests from 1, so a late response would be matched to the wrong request.
    pub(crate) fn forget(&mut self) {
        self.in_progress.detach_all();
        self.slots = Slots::default();
    }

    /// Returns the next response. Stays pending while no request is in progress. Cancel safe.
    pub(crate) async fn next(&mut self) -> v1::WorkerAnswer {
        loop {
            match self.in_progress.join_next().await {
                Some(Ok(answer)) => return answer,
                // The handler panicked. The control plane's request will time out.
                Some(Err(panicked)) => {
                    tracing::error!(error = %panicked, "the handler of a control plane request panicked");
                }
                None => return std::future::pending().await,
            }
        }
    }
}

impl Answering {
    async fn answer(&self, request: v1::WorkerRequest) -> Answer {
        let deadline = Duration::from_millis(u64::from(request.deadline_ms)).saturating_sub(MARGIN);
        match request.request {
            Some(Question::Validate(question)) => self.validate(question, deadline).await,
            Some(Question::CheckSettings(question)) => self.check_settings(question),
            Some(Question::ReadClaims(question)) => self.read_claims(question).await,
            Some(Question::GroupOffsets(question)) => {
                let config = config_map(question.config.unwrap_or_default());
                let answer = self.group_offsets(&question.connector, &config);
                let late = || error(500, "Request timed out".to_owned());
                tokio::time::timeout(deadline, answer)
                    .await
                    .unwrap_or_else(|_| late())
            }
            Some(Question::ChangeOffsets(question)) => self.change_offsets(question, deadline).await,
            Some(Question::DescribeUnits(question)) => self.describe(&question.connector),
            Some(Question::ForgetTopics(question)) => {
                self.outbox.forget_topics(&question.connector);
                Answer::TopicsForgotten(v1::TopicsForgotten {})
            }
            Some(Question::ListLoggers(_)) => loggers::list(),
            Some(Question::SetLogLevel(change)) => loggers::set(&change),
            Some(Question::ReadLog(question)) => log_lines::read(question, deadline).await,
            Some(Question::MeasureUsage(_)) => {
                Answer::UsageMeasured(self.usage.measure(&self.environment.diagnostics.activities()))
            }
            Some(Question::ScaleTasks(question)) => self.scale_tasks(question),
            Some(Question::MeasureLoad(question)) => self.measure(question).await,
            Some(Question::Records(question)) => self.records(question).await,
            Some(Question::CheckPositions(question)) => self.positions(&question),
            Some(Question::CheckReadiness(question)) => self.check_readiness(question),
            Some(Question::CheckRun(question)) => self.check_run(&question),
            Some(Question::CheckBacklog(question)) => self.check_backlog(question, deadline).await,
            Some(Question::ReadSinkOffsets(question)) => self.read_sink_offsets(question, deadline).await,
            Some(Question::PreviewTransforms(question)) => self.preview(question).await,
            Some(Question::Verify(question)) => {
                self.verify(question, request.sink_tenant.map(session::tenant))
            }
            Some(Question::CleanUp(question)) => self.clean_up(question, deadline).await,
            Some(Question::RequestCommit(question)) => self.request_commit(question),
            Some(Question::Shadow(question)) => self.shadow(question).await,
            Some(Question::RepairRows(question)) => self.repair_rows(question, deadline).await,
            Some(Question::PreparePlugins(question)) => self.prepare_plugins(question).await,
            None => error(
                500,
                "the worker does not know this kind of request; is it older than the control plane?"
                    .to_owned(),
            ),
        }
    }

    fn scale_tasks(&self, question: v1::ScaleTasks) -> Answer {
        let epoch = towpath_types::Epoch(question.epoch);
        let requests = &self.environment.requests;
        match towpath_types::ConnectorName::new(question.connector) {
            Ok(name) if requests.request_tasks(&name, epoch, question.tasks) => {
                Answer::ScaleAccepted(v1::ScaleAccepted {})
            }
            _ => error(
                404,
                "the connector instance does not run on this worker".to_owned(),
            ),
        }
    }

    fn check_readiness(&self, question: v1::CheckReadiness) -> Answer {
        let name = towpath_types::ConnectorName::new(question.connector).ok();
        let tasks = name
            .iter()
            .flat_map(|name| self.environment.diagnostics.check_readiness(name))
            .map(|task| v1::TaskReadiness {
                task: task.task,
                epoch: task.epoch.get(),
                pending: task.pending.map(str::to_owned),
            });
        Answer::ReadinessChecked(v1::ReadinessChecked {
            tasks: tasks.collect(),
        })
    }

    async fn group_offsets(&self, connector: &str, raw: &ConfigMap) -> Answer {
        let failed = |cause: &(dyn std::error::Error + Send + Sync + 'static)| {
            tracing::warn!(connector, error = %towpath_connect::error::Chain(cause), "the offsets of a sink's consumer group could not be read");
            error(
                500,
                format!("Failed to retrieve consumer group offsets for connector {connector}"),
            )
        };

        let resolved = match self.environment.resolved(raw) {
            Ok(resolved) => resolved,
            Err(cause) => return failed(&cause),
        };
        let owner = ClientOwner {
            connector: connector.into(),
            task: 0,
            overrides: resolved.config.with_prefix("consumer.override."),
        };
        let subscription = match self.environment.subscription(&resolved.config) {
            Ok(subscription) => subscription,
            Err(cause) => return failed(&cause),
        };

        match self
            .environment
            .clients
            .group_offsets(&owner, &subscription)
            .await
        {
            Ok(offsets) => sink_offsets(&offsets),
            Err(cause) => failed(&cause),
        }
    }
}

/// Returns the configuration of the connector whose Kafka clients a request uses.
fn client_config(question: &Question) -> Option<&v1::Config> {
    match question {
        Question::Validate(question) => question.config.as_ref(),
        Question::CheckSettings(question) => question.config.as_ref(),
        Question::GroupOffsets(question) => question.config.as_ref(),
        Question::ChangeOffsets(question) => question.config.as_ref(),
        Question::Records(question) => question.config.as_ref(),
        Question::CheckBacklog(question) => question.config.as_ref(),
        Question::ReadSinkOffsets(question) => question.config.as_ref(),
        Question::CleanUp(question) => question.config.as_ref(),
        _ => None,
    }
}

fn secret_scope(question: Option<&Question>) -> SecretScope {
    match question {
        Some(Question::GroupOffsets(question)) => SecretScope::connector(&question.connector),
        Some(Question::ChangeOffsets(question)) => SecretScope::connector(&question.connector),
        Some(Question::Records(question)) => SecretScope::connector(&question.connector),
        // Use the secrets of the source, which comes first, because only the source reports text.
        Some(Question::CheckPositions(question)) => {
            SecretScope::connector(question.connectors.first().map_or("", String::as_str))
        }
        Some(Question::CheckBacklog(question)) => SecretScope::connector(&question.connector),
        Some(Question::ReadSinkOffsets(question)) => SecretScope::connector(&question.connector),
        Some(Question::RepairRows(question)) => SecretScope::connector(&question.connector),
        Some(Question::CleanUp(question)) => SecretScope::connector(&question.connector),
        _ => SecretScope::request(),
    }
}

fn sink_offsets(offsets: &TopicPartitionOffsets) -> Answer {
    let entry = |(partition, offset): (&towpath_connect::TopicPartition, &i64)| v1::Offset {
        partition_json: serde_json::json!({
            "kafka_partition": partition.partition,
            "kafka_topic": partition.topic.as_ref(),
        })
        .to_string(),
        offset_json: Some(serde_json::json!({ "kafka_offset": offset }).to_string()),
    };
    Answer::Offsets(v1::OffsetsAnswer {
        offsets: offsets.iter().map(entry).collect(),
    })
}

fn error(status: u32, message: String) -> Answer {
    let message = masked(&message).into_owned();
    Answer::Error(v1::AnswerError {
        status,
        message,
        code: String::new(),
        fix: String::new(),
    })
}

/// Builds the answer to a rejected request, with an error code that the control plane or its client acts on.
fn rejection(code: ErrorCode, message: &str, fix: Option<&str>) -> Answer {
    Answer::Error(v1::AnswerError {
        status: 400,
        message: masked(message).into_owned(),
        code: code.as_str().to_owned(),
        fix: masked(fix.unwrap_or_default()).into_owned(),
    })
}

//! Handles requests for the records in a connector's topics. Each request has its own thread, Kafka clients and
//! converters, so it never blocks a task.

mod causes;
mod cursor;
mod dead_letters;
mod ordered_copy;
mod replay;
pub(super) mod sample;
mod selection;
mod shown;
mod tap;
mod window;

use std::sync::Arc;
use std::time::Duration;

use towpath_config::secrets::SecretScope;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_kafka_api::{ClientError, ClientOwner, Mark, ReadAs, TopicReader};
use towpath_runtime::unit::Environment;
use towpath_wire::v1;
use towpath_wire::v1::records_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error, sink_offsets};
use crate::session::config_map;

/// The maximum number of record requests that a worker handles concurrently.
pub(crate) const MAX_READERS: usize = 4;
/// How long a request waits while `MAX_READERS` others are in progress.
const QUEUE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum RecordsError {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    NotFound(String),
    #[error(transparent)]
    Config(#[from] ConnectorError),
    #[error(transparent)]
    Kafka(#[from] ClientError),
}

struct Subject<'a> {
    environment: &'a Environment,
    name: &'a str,
    /// The connector configuration, with secrets resolved.
    config: &'a ConfigMap,
    is_sink: bool,
}

impl Answering {
    pub(super) async fn records(&self, question: v1::RecordsQuestion) -> Answer {
        let turn = tokio::time::timeout(QUEUE_TIME, Arc::clone(&self.readers).acquire_owned());
        let Ok(Ok(slot)) = turn.await else {
            return error(
                503,
                format!("the worker is already reading records for {MAX_READERS} requests: try again"),
            );
        };
        let environment = self.environment.clone();
        let answered = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            let scope = SecretScope::connector(&question.connector).with_tenant(environment.tenant.as_ref());
            scope.enter(|| answer(&environment, question))
        });
        answered.await.unwrap_or_else(|_| {
            error(
                500,
                "the records could not be read: see the worker's log".to_owned(),
            )
        })
    }
}

fn answer(environment: &Environment, question: v1::RecordsQuestion) -> Answer {
    let is_sink = question.kind() == v1::ConnectorKind::Sink;
    let resolved = match environment.resolved(&config_map(question.config.unwrap_or_default())) {
        Ok(resolved) => resolved,
        Err(cause) => return error(400, Chain(&cause).to_string()),
    };

    let subject = Subject {
        environment,
        name: &question.connector,
        config: &resolved.config,
        is_sink,
    };
    let answer = match question.wanted {
        Some(Wanted::Tap(request)) => subject.tap(&request, question.used_topics).map(Answer::Tapped),
        Some(Wanted::List(request)) => subject.dead_letters(&request).map(Answer::DeadLetters),
        Some(Wanted::Letter(request)) => subject.dead_letter(request.letter).map(Answer::DeadLetter),
        Some(Wanted::Select(request)) => subject.select(request).map(Answer::LettersSelected),
        Some(Wanted::Batch(batch)) => subject.replay(batch).map(Answer::BatchReplayed),
        Some(Wanted::Replay(request)) => subject.replay_unmarked(request).map(Answer::Replayed),
        Some(Wanted::Offsets(request)) => subject.offsets_at(request.time_ms),
        None => refuse("the worker does not know this request; is it older than the control plane?"),
    };

    answer.unwrap_or_else(|cause| {
        let status = match cause {
            RecordsError::Refused(_) | RecordsError::Config(_) => 400,
            RecordsError::NotFound(_) => 404,
            RecordsError::Kafka(ClientError::Retriable(_)) => 503,
            RecordsError::Kafka(_) => 500,
        };
        error(status, Chain(&cause).to_string())
    })
}

impl Subject<'_> {
    fn owner(&self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: self.name.into(),
            task: 0,
            overrides: self.config.with_prefix(prefix),
        }
    }

    fn reader(&self, client: ReadAs) -> Result<Box<dyn TopicReader>, ClientError> {
        let owner = self.owner(match client {
            ReadAs::Consumer => "consumer.override.",
            ReadAs::Producer | ReadAs::Verifier => "producer.override.",
        });
        self.environment.clients.reader(&owner, client)
    }

    fn offsets_at(&self, time_ms: i64) -> Result<Answer, RecordsError> {
        if !self.is_sink {
            return refuse(
                "only a sink's offsets can be found by time: give a source's partition and offset instead",
            );
        }
        if time_ms < 0 {
            return refuse("the time must not be before 1970");
        }
        let reader = self.reader(ReadAs::Consumer)?;
        let partitions = reader.partitions(&self.environment.subscription(self.config)?)?;
        if partitions.is_empty() {
            return refuse("none of the connector's topics exists: check `topics` or `topics.regex`");
        }
        // Read the end offsets first, so that a record written between the two calls is not skipped.
        let mut offsets = reader.offsets(&partitions, Mark::End)?;
        offsets.extend(reader.offsets(&partitions, Mark::Time(time_ms))?);
        Ok(sink_offsets(&offsets))
    }
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, RecordsError> {
    Err(RecordsError::Refused(reason.into()))
}

fn checked_limit(limit: u32, most: u32) -> Result<u32, RecordsError> {
    if !(1..=most).contains(&limit) {
        return refuse(format!("`limit` is `{limit}`, but it must be from 1 to {most}"));
    }
    Ok(limit)
}

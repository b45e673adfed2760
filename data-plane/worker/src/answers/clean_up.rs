//! Removes what the source of a deleted pipeline has created. The control plane decides what that is.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use towpath_config::tenant::TopicAccess;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients};
use towpath_runtime::resources::drop_named;
use towpath_wire::v1;
use towpath_wire::v1::clean_up::Step;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error};
use crate::session::config_map;

impl Answering {
    pub(super) async fn clean_up(&self, mut question: v1::CleanUp, deadline: Duration) -> Answer {
        let server = match question.step {
            Some(Step::DropResource(_)) => "the source database",
            _ => "Kafka",
        };
        // Keep `resolved` alive, because its secrets are masked only until it is dropped.
        let resolved = match self
            .environment
            .resolved(&config_map(question.config.take().unwrap_or_default()))
        {
            Ok(resolved) => resolved,
            Err(cause) => return error(400, Chain(&cause).to_string()),
        };
        match timeout(deadline, self.run_step(question, &resolved.config)).await {
            Ok(Ok(answer)) => Answer::CleanedUp(answer),
            Ok(Err(cause)) if is_not_owned(&cause) => error(403, cause.message().to_owned()),
            Ok(Err(cause)) => error(500, Chain(&cause).to_string()),
            Err(_elapsed) => error(500, format!("{server} did not respond in time")),
        }
    }

    async fn run_step(&self, question: v1::CleanUp, config: &ConfigMap) -> Result<v1::CleanedUp> {
        let environment = &self.environment;
        let mut answer = v1::CleanedUp::default();
        match question.step {
            Some(Step::DropResource(resource)) => {
                if !drop_named(environment, config, &resource.kind, &resource.name).await? {
                    let reason = "the source database no longer had it".to_owned();
                    answer.failures.insert(resource.name, reason);
                }
            }
            Some(Step::ListTopics(prefix)) => {
                let (clients, owner) = self.topic_admin(&question.connector, config);
                answer.is_built_in_broker = environment.writes_to_built_in_broker(config);
                answer.topics = clients.list_topics(&owner).await.map_err(kafka_error)?;
                answer.topics.retain(|topic| {
                    topic.starts_with(&prefix) && environment.check_topic(topic, TopicAccess::Write).is_ok()
                });
            }
            Some(Step::DeleteTopics(request)) => {
                let mut allowed = Vec::new();
                for topic in request.topics {
                    if let Err(denied) = environment.check_topic(&topic, TopicAccess::Write) {
                        answer.failures.insert(topic, denied.to_string());
                    } else {
                        allowed.push(topic);
                    }
                }
                if !allowed.is_empty() {
                    let (clients, owner) = self.topic_admin(&question.connector, config);
                    let remaining = clients.delete_topics(&owner, &allowed).await;
                    answer.failures.extend(remaining.map_err(kafka_error)?);
                }
            }
            None => {
                return Err(ConnectorError::config(
                    "the worker is too old for this step; upgrade it",
                ));
            }
        }
        Ok(answer)
    }

    /// Returns the admin client that creates the source's topics, or else one with its producer's brokers and login.
    fn topic_admin(&self, connector: &str, config: &ConfigMap) -> (Arc<dyn KafkaClients>, ClientOwner) {
        let environment = &self.environment;
        let (clients, prefix) = if environment.settings.topic_creation
            && admin_creates_topics(config, &environment.plugins.worker)
        {
            (None, "admin.override.")
        } else {
            (environment.clients.producer_admin_clients(), "producer.override.")
        };
        let owner = ClientOwner {
            connector: connector.into(),
            task: 0,
            overrides: config.with_prefix(prefix),
        };
        (clients.unwrap_or_else(|| Arc::clone(&environment.clients)), owner)
    }
}

/// Whether the connector's admin client creates its topics. If not, that client is unsafe to use: the override policy
/// has not checked it, or it may reach topics with the same names in another cluster.
fn admin_creates_topics(config: &ConfigMap, worker: &ConfigMap) -> bool {
    let brokers = |client: &str| {
        config
            .get(&format!("{client}.override.bootstrap.servers"))
            .or(worker.get(&format!("{client}.bootstrap.servers")))
            .or(worker.get("bootstrap.servers"))
    };
    let creates_topics = config.is_ordered_copy() || !config.with_prefix("topic.creation.").is_empty();
    creates_topics && brokers("admin") == brokers("producer")
}

/// Whether the error means that the connector has left a resource alone because someone else owns it. An error from the
/// operating system never means that.
fn is_not_owned(error: &ConnectorError) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| {
        cause.kind() == io::ErrorKind::PermissionDenied && cause.raw_os_error().is_none()
    })
}

fn kafka_error(error: ClientError) -> ConnectorError {
    ConnectorError::external(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_client_of_another_cluster_deletes_no_topics() {
        let worker = ConfigMap::from_iter([("bootstrap.servers", "main:9092")]);
        let mut config = ConfigMap::from_iter([("copy.ordered", "true")]);
        assert!(admin_creates_topics(&config, &worker));
        config.insert("producer.override.bootstrap.servers", "other:9092");
        assert!(!admin_creates_topics(&config, &worker));
        config.insert("admin.override.bootstrap.servers", "other:9092");
        assert!(admin_creates_topics(&config, &worker));
    }
}

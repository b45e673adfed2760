//! Checks and creates the topics that a source task writes to, and reports them for `GET /connectors/{c}/topics`.

use std::sync::Arc;

use foldhash::HashSet;
use towpath_backoff::Backoff;
use towpath_config::ordered_copy;
use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::{ErrorKind, Result, Topic};
use towpath_kafka_api::ClientOwner;
use tracing::warn;

use crate::topic_creation::TopicCreation;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

/// The initial and maximum delay before topic creation is retried.
const RETRY: (std::time::Duration, std::time::Duration) = (
    std::time::Duration::from_millis(250),
    std::time::Duration::from_secs(10),
);

/// The number of topics that are checked and created at a time.
const TOPICS_PER_REQUEST: usize = 250;

pub(super) struct TaskTopics {
    known: HashSet<Topic>,
    /// The known topic that was most recently passed to `note`.
    last: Option<Topic>,
    /// Topics that have not been reported yet.
    unreported: Vec<Topic>,
    /// Topics that have not been created yet.
    wanted: Vec<Topic>,
    /// Whether a failed creation has been reported as the reason why the task waits.
    is_blocked: bool,
    creation: Option<TopicCreation>,
    admin: ClientOwner,
    /// The value of `Reports::topic_resets` when `known` was filled.
    resets: u64,
    tenant: Option<Arc<Tenant>>,
    /// The first noted topic that the tenant may not write to.
    denied: Option<Topic>,
}

impl TaskTopics {
    /// Creates the topic state of a task. Fails with `Config` if a `topic.creation.*` setting is invalid.
    pub(super) fn new(context: &UnitContext, start: &TaskStart) -> Result<Self> {
        let creation = if context.environment.settings.topic_creation {
            TopicCreation::from_config(&start.config)?
        } else {
            None
        };
        Ok(Self {
            known: HashSet::default(),
            last: None,
            unreported: Vec::new(),
            wanted: Vec::new(),
            is_blocked: false,
            creation,
            admin: start.owner("admin.override."),
            resets: context.environment.reports.topic_resets(),
            tenant: context.environment.tenant.clone(),
            denied: None,
        })
    }

    /// Creates the topic of an ordered copy before the task starts, so that its sinks can join their groups meanwhile.
    /// Otherwise like [`Self::create`].
    pub(super) async fn create_copy_topic(&mut self, context: &UnitContext) -> Result<bool> {
        let config = &context.spec.connector_config;
        let Some(topic) = ordered_copy::source_topic(config) else {
            return Ok(true);
        };

        self.note(&topic.into());
        match Box::pin(self.create(context)).await {
            // Continue without creating the topic, because some brokers create topics only automatically.
            Err(error) if self.denied.is_none() && ordered_copy::has_implied_topic_creation(config) => {
                warn!(error = %towpath_connect::error::Chain(&error), "leaving the creation of the topic to the brokers");
                self.creation = None;
                Ok(true)
            }
            created => created,
        }
    }

    /// Forgets the known topics if the user has reset the active topics, so they are reported again. Call before each
    /// batch.
    pub(super) fn follow_resets(&mut self, context: &UnitContext) {
        let resets = context.environment.reports.topic_resets();
        if std::mem::replace(&mut self.resets, resets) != resets {
            self.known.clear();
            self.last = None;
        }
    }

    pub(super) fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    /// Reports the new topics, once at least one record has been acknowledged.
    pub(super) fn report(&mut self, context: &UnitContext, delivered: u64) {
        if self.unreported.is_empty() || delivered == 0 || !context.environment.settings.topic_tracking {
            return;
        }
        context
            .environment
            .reports
            .topics(&context.spec.unit, std::mem::take(&mut self.unreported));
    }

    /// Notes that a record is being sent to this topic.
    #[inline]
    pub(super) fn note(&mut self, topic: &Topic) {
        if self.last.as_ref().is_some_and(|last| Arc::ptr_eq(last, topic)) {
            return;
        }
        if self.known.contains(topic) {
            self.last = Some(Topic::clone(topic));
        } else {
            self.add(topic);
        }
    }

    #[cold]
    fn add(&mut self, topic: &Topic) {
        let tenant = self.tenant.as_ref();
        if tenant.is_some_and(|tenant| !tenant.allows_topic(topic, TopicAccess::Write)) {
            self.denied.get_or_insert_with(|| Topic::clone(topic));
            return;
        }
        self.known.insert(Topic::clone(topic));
        self.unreported.push(Topic::clone(topic));
        if self.creation.is_some() {
            self.wanted.push(Topic::clone(topic));
        }
    }

    /// Creates the missing topics among those passed to `note`, waiting while the brokers are unavailable. Returns
    /// `false` if the task is stopping.
    ///
    /// # Errors
    /// When a topic cannot be created, or the tenant may not write to one. No record of the batch may be sent then.
    pub(super) async fn create(&mut self, context: &UnitContext) -> Result<bool> {
        if let Some(topic) = &self.denied {
            context.environment.check_topic(topic, TopicAccess::Write)?;
        }

        let Some(creation) = &mut self.creation else {
            return Ok(true);
        };

        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        while let Some(topics) = self.wanted.rchunks(TOPICS_PER_REQUEST).next() {
            let ensured = tokio::select! {
                ensured = creation.ensure(topics, &*context.environment.clients, &self.admin) => ensured,
                () = context.stop.cancelled() => return Ok(false),
            };
            match ensured {
                Ok(()) => {
                    self.wanted.truncate(self.wanted.len() - topics.len());
                    // Clear the wait status only if this function set it. Every start of an ordered source reaches this
                    // point, and the status must keep showing the previous start's error.
                    if std::mem::take(&mut self.is_blocked) {
                        context.monitor.clear_wait();
                    }
                }
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    if backoff.attempts() == 0 {
                        warn!(error = %towpath_connect::error::Chain(&error), "trying again until the topic can be created");
                    }
                    self.is_blocked = true;
                    context.monitor.set_waiting(&error);
                    tokio::select! {
                        () = tokio::time::sleep(backoff.next_wait()) => {}
                        () = context.stop.cancelled() => return Ok(false),
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

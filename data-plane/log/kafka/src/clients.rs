//! Creates a worker's Kafka clients from its configuration: pooled producers and one consumer per sink task.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use async_trait::async_trait;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    Client, ClientError, ClientOwner, ClientSettings, ClientStatistics, CompactedTopic, ForeignMember,
    GroupConsumer, GroupReader, KafkaClients, KafkaConnectState, KeyPartitioner, NewTopic, ReadAs,
    RecordProducer, SinkGroup, Subscription, TopicReader, TransactionalProducer,
};

use crate::admin::{Admin, MemberListings, Probe, SharedAdmins};
use crate::batches::BatchSizes;
use crate::compacted;
use crate::config::{self, Layer, Translated, Warning};
use crate::consumer::TaskConsumer;
use crate::fetch_size::FetchSizes;
use crate::group_reader::CommittedOffsets;
use crate::groups::Group;
use crate::isolation::Isolation;
use crate::kafka_connect::{ClusterNames, KafkaConnect};
use crate::membership::{InstanceIds, default_client_id};
use crate::outage::Outages;
use crate::pool::ProducerPool;
use crate::producer::{OnFatalError, TaskProducer};
use crate::quota::{BusyTasks, QuotaWatch, SHARED_CLIENT_ID, task_client_id};
use crate::reader::{self, Reader};
use crate::statistics::Statistics;
use crate::transactions::TaskTransactions;

/// The default `bootstrap.servers`, as in Kafka Connect.
const BOOTSTRAP_SERVERS: &str = "localhost:9092";

/// Disables client telemetry (KIP-714) by default, because it takes more than half of a librdkafka client's memory.
/// Users can enable it in the client settings. Towpath's own metrics are served on the worker's admin port.
const NO_PUSH: (&str, &str) = ("enable.metrics.push", "false");

const ADMIN_CLIENT_ID: (&str, &str) = ("client.id", "connector-adminclient");

/// The worker setting that lets tasks share producers.
const SHARING: &str = "task.producer.sharing.enable";

/// Defaults for a source task's producer. For how record order is preserved, see [`config`].
const PRODUCER_DEFAULTS: &[(&str, &str)] = &[
    ("acks", "all"),
    ("delivery.timeout.ms", "2147483647"),
    ("max.block.ms", "9223372036854775807"),
    ("client.id", SHARED_CLIENT_ID),
];

/// How many sets of warnings are remembered, so that each is logged once and not at every start of a task.
const REMEMBERED_WARNINGS: usize = 10_000;

/// Creates Kafka clients from the worker configuration.
pub struct RdKafkaClients {
    worker: Arc<ConfigMap>,
    bootstrap_servers: String,
    producers: Arc<ProducerPool>,
    batch_sizes: Arc<BatchSizes>,
    fetch_sizes: Arc<FetchSizes>,
    shares_producers: bool,
    busy_tasks: Arc<BusyTasks>,
    probe: Probe,
    /// Whether this factory serves the worker itself, using its unprefixed settings, rather than tasks.
    is_workers_own: bool,
    /// Set if this factory inherits no settings from the worker.
    isolation: Option<Isolation>,
    instance_ids: Arc<InstanceIds>,
    member_listings: MemberListings,
    /// Created on first use. `None` if the worker configuration names no Kafka Connect cluster.
    kafka_connect: OnceLock<Option<KafkaConnect>>,
    outages: Arc<Outages>,
    statistics: Arc<Statistics>,
    /// The shared admin clients. Each [`Admin`] holds a reference, so the reference count gives the number of `Admin`s.
    admins: Arc<SharedAdmins>,
    warned: Mutex<HashMap<String, Vec<Warning>>>,
    /// Offsets topics that are known to exist. A std mutex: never held across an await.
    ensured: Mutex<HashSet<String>>,
    /// The factory for the worker's own clients, created on first use.
    worker_clients: OnceLock<Arc<Self>>,
}

impl RdKafkaClients {
    /// Takes the complete worker configuration, with secrets resolved. Clients connect lazily.
    pub fn new(worker: Arc<ConfigMap>) -> Self {
        let configured = worker
            .get("bootstrap.servers")
            .map(str::trim)
            .filter(|servers| !servers.is_empty());
        let bootstrap_servers = configured.unwrap_or(BOOTSTRAP_SERVERS).to_owned();
        let statistics = Arc::default();
        let sharing = worker.get(SHARING).unwrap_or_default();

        Self {
            shares_producers: !sharing.trim().eq_ignore_ascii_case("false"),
            busy_tasks: Arc::default(),
            probe: Probe::default(),
            is_workers_own: false,
            isolation: None,
            instance_ids: Arc::new(InstanceIds::from_worker_config(&worker)),
            member_listings: MemberListings::default(),
            kafka_connect: OnceLock::new(),
            outages: Arc::new(Outages::new(&bootstrap_servers)),
            worker,
            bootstrap_servers,
            producers: Arc::new(ProducerPool::new(Arc::clone(&statistics))),
            statistics,
            admins: Arc::default(),
            batch_sizes: Arc::default(),
            fetch_sizes: Arc::default(),
            warned: Mutex::default(),
            ensured: Mutex::default(),
            worker_clients: OnceLock::new(),
        }
    }

    /// Returns an admin client. `overrides` are a connector's `admin.override.*` settings.
    pub fn admin(&self, overrides: &ConfigMap) -> Result<Admin, ClientError> {
        // Admin clients inherit the worker's unprefixed settings, such as its credentials. `admin.*` takes precedence.
        let own = own_settings(&self.worker);
        let mut admin = self.worker.with_prefix("admin.");
        // `admin.listeners` configures the REST API, not the admin client.
        admin.remove("listeners");

        let layers = [
            Layer {
                prefix: "",
                settings: &own,
            },
            Layer {
                prefix: "admin.",
                settings: &admin,
            },
            Layer {
                prefix: "admin.override.",
                settings: overrides,
            },
        ];
        let translated = self.translate(Client::Admin, &[ADMIN_CLIENT_ID], &layers)?;

        // Skip the warnings that are reported elsewhere: validation reports those for a connector's overrides, and the
        // worker reports those for its unprefixed metrics keys.
        let mut warnings = translated.warnings.clone();
        warnings
            .retain(|Warning { key, .. }| !key.starts_with("admin.override.") && !key.starts_with("metric"));
        self.warn_once("", "admin.", &warnings);
        Ok(Admin::new(translated, Arc::clone(&self.admins)))
    }

    /// Returns a factory whose clients use the worker's unprefixed settings, such as its credentials, instead of
    /// `producer.*` and `consumer.*`.
    pub fn with_own_settings(&self) -> Self {
        let mut file = self.worker.as_ref().clone();
        let own = own_settings(&self.worker);
        for (prefix, client) in [("producer.", Client::Producer), ("consumer.", Client::Consumer)] {
            for (key, _) in self.worker.with_prefix(prefix).iter() {
                file.remove(&format!("{prefix}{key}"));
            }
            for (key, value) in own.iter().filter(|(key, _)| client.keys().key(key).is_some()) {
                file.insert(format!("{prefix}{key}"), value.unwrap_or_default());
            }
        }
        // If idempotence is disabled for tasks because the brokers reject it, it must be disabled for the worker too.
        const IDEMPOTENCE: &str = "producer.enable.idempotence";
        if let Some(value) = self.worker.get(IDEMPOTENCE) {
            file.insert(IDEMPOTENCE, value);
        }
        Self {
            shares_producers: true,
            is_workers_own: true,
            ..Self::new(Arc::new(file))
        }
    }

    /// Returns a client for the group `name`. `topic` is the topic that it observes, or subscribes to if it joins.
    pub fn group(&self, name: &str, client_id: &str, topic: &str) -> Result<Group, ClientError> {
        Group::new(&self.group_settings(name, client_id)?, topic)
    }

    /// Returns the number of pooled producers. Tasks with equal settings share one.
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    fn task_client(
        &self,
        client: Client,
        owner: &ClientOwner,
        defaults: &[(&str, &str)],
    ) -> Result<Translated, ClientError> {
        let (prefix, override_prefix) = match client {
            Client::Producer => ("producer.", "producer.override."),
            Client::Consumer => ("consumer.", "consumer.override."),
            Client::Admin => ("admin.", "admin.override."),
        };

        let worker = self.worker.with_prefix(prefix);
        let layers = [
            Layer {
                prefix: if self.is_workers_own { "" } else { prefix },
                settings: &worker,
            },
            Layer {
                prefix: override_prefix,
                settings: &owner.overrides,
            },
        ];

        let translated = self.translate(client, defaults, &layers)?;
        self.warn_once(&owner.connector, prefix, &translated.warnings);
        Ok(translated)
    }

    fn transactional_settings(&self, owner: &ClientOwner, id: &str) -> Result<Translated, ClientError> {
        let worker = self.worker.with_prefix("producer.");
        let layers = [
            Layer {
                prefix: "producer.",
                settings: &worker,
            },
            Layer {
                prefix: "producer.override.",
                settings: &owner.overrides,
            },
        ];
        let client_id = task_client_id(owner);
        let mut defaults = vec![("bootstrap.servers", self.bootstrap_servers.as_str()), NO_PUSH];
        defaults.extend(PRODUCER_DEFAULTS);
        // A transactional producer is never shared, so it gets the task's own client id.
        defaults.push(("client.id", &client_id));
        let translated = config::translate_transactional(id, &defaults, &layers)
            .map_err(|error| ClientError::Config(error.to_string()))?;
        self.warn_once(&owner.connector, "producer.", &translated.warnings);
        Ok(translated)
    }

    fn is_ensured(&self, topic: &str) -> bool {
        self.ensured().contains(topic)
    }

    fn ensured(&self) -> MutexGuard<'_, HashSet<String>> {
        self.ensured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn translate(
        &self,
        client: Client,
        defaults: &[(&str, &str)],
        layers: &[Layer<'_>],
    ) -> Result<Translated, ClientError> {
        if let Some(isolation) = &self.isolation {
            isolation.check(layers)?;
        }
        let mut all = vec![("bootstrap.servers", self.bootstrap_servers.as_str()), NO_PUSH];
        all.extend(defaults);
        config::translate(client, &all, layers).map_err(|error| ClientError::Config(error.to_string()))
    }

    fn warn_once(&self, connector: &str, prefix: &str, warnings: &[Warning]) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let cache_key = format!("{prefix}{connector}");
        if warnings.is_empty() || warned.get(&cache_key).is_some_and(|known| known == warnings) {
            return;
        }
        for Warning { key, what_happens } in warnings {
            tracing::warn!(connector, key, "this setting of a Kafka client {what_happens}");
        }
        if warned.len() >= REMEMBERED_WARNINGS {
            warned.clear();
        }
        warned.insert(cache_key, warnings.to_vec());
    }

    fn consumer_settings(&self, owner: &ClientOwner) -> Result<Translated, ClientError> {
        let group = format!("connect-{}", owner.connector);
        let client_id = default_client_id(owner);
        let defaults = [
            ("group.id", group.as_str()),
            ("client.id", &client_id),
            ("auto.offset.reset", "earliest"),
        ];
        self.task_client(Client::Consumer, owner, &defaults)
    }
}

impl RdKafkaClients {
    fn consumer_with_producers_login(&self, owner: &ClientOwner) -> Result<Translated, ClientError> {
        let worker = own_settings(&self.worker.with_prefix("producer."));
        let overrides = own_settings(&owner.overrides);
        let layers = [("producer.", &worker), ("producer.override.", &overrides)]
            .map(|(prefix, settings)| Layer { prefix, settings });
        let group = format!("connect-{}", owner.connector);
        let defaults = [
            ("group.id", group.as_str()),
            ("isolation.level", "read_committed"),
        ];
        self.translate(Client::Consumer, &defaults, &layers)
    }

    /// Returns an admin client with the brokers and credentials of a sink's consumer. The READ permission that the
    /// consumer needs on its group includes DESCRIBE.
    fn admin_with_consumers_login(&self, owner: &ClientOwner) -> Result<Admin, ClientError> {
        let worker = own_settings(&self.worker.with_prefix("consumer."));
        let overrides = own_settings(&owner.overrides);
        let layers = [("consumer.", &worker), ("consumer.override.", &overrides)]
            .map(|(prefix, settings)| Layer { prefix, settings });
        let translated = self.translate(Client::Admin, &[ADMIN_CLIENT_ID], &layers)?;
        Ok(Admin::new(translated, Arc::clone(&self.admins)))
    }

    fn group_settings(&self, name: &str, client_id: &str) -> Result<Translated, ClientError> {
        let owner = ClientOwner {
            connector: "".into(),
            task: 0,
            overrides: [("group.id", name), ("client.id", client_id)]
                .into_iter()
                .collect(),
        };
        self.consumer_settings(&owner)
    }

    fn kafka_connect(&self) -> Option<&KafkaConnect> {
        let create = || {
            let names = ClusterNames::from_worker_config(&self.worker)?;
            // Ignore invalid client settings, which the worker reports itself.
            let settings = self
                .with_own_settings()
                .group_settings(&names.group_id, "towpath-worker");
            Some(KafkaConnect::new(names, settings.ok()?))
        };
        self.kafka_connect.get_or_init(create).as_ref()
    }

    /// Returns the `group.id` that a sink connector's consumers use.
    fn group_name(&self, owner: &ClientOwner) -> Result<String, ClientError> {
        let settings = self.consumer_settings(owner)?;
        Ok(settings.librdkafka.get("group.id").unwrap_or_default().to_owned())
    }
}

/// Returns the unprefixed settings of the worker configuration that apply to every Kafka client.
pub(crate) fn own_settings(worker: &ConfigMap) -> ConfigMap {
    let keys = Client::Admin.keys();
    let mut own = ConfigMap::new();
    for (key, value) in worker.iter().filter(|(key, _)| keys.key(key).is_some()) {
        own.insert(key, value.unwrap_or_default());
    }
    // `config.providers` is also a Kafka client key, but here it configures the worker.
    own.remove("config.providers");
    own
}

impl fmt::Debug for RdKafkaClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RdKafkaClients")
            .field("bootstrap_servers", &self.bootstrap_servers)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl KafkaClients for RdKafkaClients {
    async fn producer(&self, owner: &ClientOwner) -> Result<Box<dyn RecordProducer>, ClientError> {
        let mut translated = self.task_client(Client::Producer, owner, PRODUCER_DEFAULTS)?;
        let mut quota = None;
        // Replace only the default `client.id`. One that the user set is kept, as in Kafka Connect.
        if !self.is_workers_own && translated.librdkafka.get("client.id") == Some(SHARED_CLIENT_ID) {
            let own_id = task_client_id(owner);
            if self.shares_producers && !self.busy_tasks.contains(&own_id) {
                quota = Some(QuotaWatch::new(own_id, Arc::clone(&self.busy_tasks)));
            } else {
                translated.librdkafka.set("client.id", own_id);
            }
        }
        let lane = self.producers.lane(translated)?;
        let batch_sizes = Arc::clone(&self.batch_sizes);
        let producer = TaskProducer::new(lane, OnFatalError::Replace, batch_sizes);
        Ok(Box::new(producer.with_quota_watch(quota)))
    }

    async fn transactional_producer(
        &self,
        owner: &ClientOwner,
        transactional_id: &str,
    ) -> Result<Box<dyn TransactionalProducer>, ClientError> {
        let translated = self.transactional_settings(owner, transactional_id)?;
        let lane = |translated| {
            let lane = ProducerPool::alone(translated, owner, Arc::clone(&self.statistics))?;
            // Always partition the offsets topics by key, because Kafka orders records only within a partition.
            lane.producer().partition_by_key(self.ensured().clone());
            Ok(lane)
        };
        let batch_sizes = Arc::clone(&self.batch_sizes);
        let producer = TaskTransactions::open(translated, transactional_id, batch_sizes, lane).await?;
        Ok(Box::new(producer))
    }

    fn creates_internal_topics(&self) -> bool {
        compacted::is_creation_enabled(&self.worker)
    }

    async fn ensure_topic(&self, owner: &ClientOwner, topic: &NewTopic) -> Result<(), ClientError> {
        if self.is_ensured(&topic.name) {
            return Ok(());
        }
        compacted::ensure(&self.admin(&owner.overrides)?, topic, &self.worker).await?;
        self.ensured().insert(topic.name.clone());
        Ok(())
    }

    async fn topic_exists(&self, owner: &ClientOwner, topic: &str) -> Result<bool, ClientError> {
        self.admin(&owner.overrides)?.topic_exists(topic).await
    }

    async fn create_topic(&self, owner: &ClientOwner, topic: &NewTopic) -> Result<bool, ClientError> {
        self.admin(&owner.overrides)?.create_topic(topic).await
    }

    async fn try_create_topics(&self, owner: &ClientOwner, topics: &[NewTopic]) -> HashMap<String, bool> {
        let created = async { self.admin(&owner.overrides)?.create_topics(topics).await };
        created.await.unwrap_or_default()
    }

    async fn validate_topics(
        &self,
        owner: &ClientOwner,
        topics: &[NewTopic],
    ) -> Result<Vec<(String, String)>, ClientError> {
        self.admin(&owner.overrides)?.validate_topics(topics).await
    }

    async fn topic_settings(&self, owner: &ClientOwner, topic: &str) -> Option<ConfigMap> {
        self.admin(&owner.overrides).ok()?.topic_settings(topic).await
    }

    async fn list_topics(&self, owner: &ClientOwner) -> Result<Vec<String>, ClientError> {
        let topics = self.admin(&owner.overrides)?.topics().await?;
        Ok(topics.into_keys().collect())
    }

    async fn delete_topics(
        &self,
        owner: &ClientOwner,
        topics: &[String],
    ) -> Result<Vec<(String, String)>, ClientError> {
        self.admin(&owner.overrides)?.delete_topics(topics).await
    }

    async fn read_compacted(
        &self,
        owner: &ClientOwner,
        topic: &str,
        keep: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic, ClientError> {
        let mut translated = self.consumer_settings(owner)?;
        // The reader joins no group, but librdkafka still looks up the group coordinator. Use the worker's `group.id`,
        // which Kafka Connect's ACLs already allow, so that brokers log no authorization failure.
        if let Some(group) = self
            .worker
            .get("group.id")
            .map(str::trim)
            .filter(|group| !group.is_empty())
        {
            translated.librdkafka.set("group.id", group);
        }
        compacted::read(translated, topic, keep).await
    }

    async fn consumer(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<Box<dyn GroupConsumer>, ClientError> {
        self.consumer_within(owner, subscription, usize::MAX).await
    }

    async fn consumer_within(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
        share_bytes: usize,
    ) -> Result<Box<dyn GroupConsumer>, ClientError> {
        let mut translated = self.consumer_settings(owner)?;
        self.fetch_sizes
            .apply(&mut translated, subscription, share_bytes)
            .await;
        if matches!(subscription, Subscription::Pattern(_)) {
            // Disable auto-creation, because Towpath resolves the pattern to topic names, and a metadata request for
            // one of them must not recreate a deleted topic.
            translated.librdkafka.set("allow.auto.create.topics", "false");
        }

        // Register first, so that the metrics have Kafka Connect's client ID, without a tag.
        let stats = self.statistics.register(&mut translated.librdkafka, Some(owner));
        let instance = self.instance_ids.name(&mut translated.librdkafka, owner);
        let outages = Arc::clone(&self.outages);
        Ok(Box::new(TaskConsumer::new(
            translated,
            subscription,
            instance,
            outages,
            stats,
        )?))
    }

    async fn foreign_member(&self, owner: &ClientOwner) -> Result<Option<ForeignMember>, ClientError> {
        let settings = self.consumer_settings(owner)?.librdkafka;
        let group = settings.get("group.id").unwrap_or_default();
        let admin = self.admin_with_consumers_login(owner)?;
        let members = self.member_listings.members(&admin, group).await?;

        // Choose the lowest ID, so that repeated calls name the same member.
        let foreign = members
            .into_iter()
            .filter(|member| self.instance_ids.is_foreign(member, &settings, owner))
            .map(|member| member.details)
            .min_by(|one, other| one.id.cmp(&other.id));
        Ok(foreign.map(|member| ForeignMember {
            group: group.to_owned(),
            member,
        }))
    }

    fn member_tag(&self) -> String {
        self.instance_ids.tag().to_owned()
    }

    fn add_member_tags(&self, tags: Vec<String>) {
        self.instance_ids.add_tags(tags);
    }

    async fn kafka_connect_state(
        &self,
        connector: &str,
        since: Instant,
    ) -> Result<KafkaConnectState, ClientError> {
        match self.kafka_connect() {
            Some(cluster) => cluster.state(connector, since).await,
            None => Ok(KafkaConnectState::Inactive),
        }
    }

    fn reader(&self, owner: &ClientOwner, client: ReadAs) -> Result<Box<dyn TopicReader>, ClientError> {
        let translated = match client {
            ReadAs::Consumer => self.consumer_settings(owner)?,
            ReadAs::Producer | ReadAs::Verifier => self.consumer_with_producers_login(owner)?,
        };
        Ok(Box::new(Reader::new(translated, &owner.connector, client)?))
    }

    fn key_partitioner(&self, owner: &ClientOwner) -> Option<KeyPartitioner> {
        let translated = self.task_client(Client::Producer, owner, &[]).ok()?;
        towpath_librdkafka::key_partitioner(translated.librdkafka.get("partitioner"))
    }

    async fn cluster_id(&self) -> Result<String, ClientError> {
        self.probe.cluster_id(&self.admin(&ConfigMap::new())?).await
    }

    async fn group_offsets(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let offsets = CommittedOffsets::new(&self.consumer_settings(owner)?, subscription)?;
        offsets.read_once().await
    }

    fn group_reader(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<Box<dyn GroupReader>, ClientError> {
        let mut translated = self.consumer_settings(owner)?;
        translated.local.api_timeout = reader::TIMEOUT;
        Ok(Box::new(CommittedOffsets::new(&translated, subscription)?))
    }

    async fn topic_ids(
        &self,
        owner: &ClientOwner,
        topics: &[String],
    ) -> Result<HashMap<String, String>, ClientError> {
        crate::topic_ids::read(self.consumer_settings(owner)?, topics).await
    }

    async fn alter_group_offsets(
        &self,
        group: &SinkGroup,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ClientError> {
        let name = self.group_name(&group.consumer)?;
        let admin = self.admin(&group.admin_overrides)?;
        admin.alter_group_offsets(&name, offsets).await
    }

    async fn delete_group(&self, group: &SinkGroup) -> Result<(), ClientError> {
        let name = self.group_name(&group.consumer)?;
        let admin = self.admin(&group.admin_overrides)?;
        admin.delete_group(&name).await.map(drop)
    }

    fn setting_warnings(&self, settings: ClientSettings<'_>) -> Vec<ConfigWarning> {
        crate::setting_warnings::find(&self.worker, settings)
    }

    fn worker_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        let own = self
            .worker_clients
            .get_or_init(|| Arc::new(self.with_own_settings()));
        Some(Arc::clone(own) as _)
    }

    fn producer_admin_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        let mut settings = own_settings(&self.worker.with_prefix("producer."));
        if settings.get("bootstrap.servers").is_none() {
            settings.insert("bootstrap.servers", self.bootstrap_servers.as_str());
        }
        Some(Arc::new(Self::new(Arc::new(settings))))
    }

    fn isolated_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        Some(Arc::new(Self {
            isolation: Some(Isolation::new(&self.bootstrap_servers)),
            shares_producers: false,
            ..Self::new(Arc::default())
        }))
    }

    fn statistics(&self) -> Vec<Arc<ClientStatistics>> {
        self.producers.listen();
        self.statistics.all()
    }

    fn admin_client_count(&self) -> usize {
        Arc::strong_count(&self.admins) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_clients_do_not_warn_about_unrelated_worker_keys() {
        let worker = [
            ("config.providers", "file"),
            ("default.api.timeout.ms", "1000"),
            ("retries", "3"),
        ];
        let own = RdKafkaClients::new(Arc::new(worker.into_iter().collect())).with_own_settings();
        let owner = ClientOwner {
            connector: "".into(),
            task: 0,
            overrides: ConfigMap::new(),
        };
        for client in [Client::Producer, Client::Consumer] {
            assert_eq!(own.task_client(client, &owner, &[]).unwrap().warnings, []);
        }
    }

    #[test]
    fn an_admin_client_warns_only_about_the_workers_admin_keys() {
        let worker = [("admin.retries", "3"), ("metrics.num.samples", "3")];
        let clients = RdKafkaClients::new(Arc::new(worker.into_iter().collect()));
        let overrides = [("metrics.recording.level", "DEBUG")].into_iter().collect();
        clients.admin(&overrides).unwrap();
        let warned = clients.warned.lock().unwrap();
        let keys: Vec<_> = warned.values().flatten().map(|warning| &warning.key).collect();
        assert_eq!(keys, ["admin.retries"]);
    }
}

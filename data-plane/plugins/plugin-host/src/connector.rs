//! A connector that runs in the plugin host process, source or sink.

use std::marker::PhantomData;
use std::sync::OnceLock;

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use towpath_connect::{
    ConfigMap, ConnectorContext, ConnectorError, ExactlyOnceSupport, OffsetMap, Result, SinkConnector,
    SinkTask, SourceConnector, SourceTask, TopicPartition,
};
use towpath_plugin_catalog::interned;

use crate::HostedPlugin;
use crate::failure;
use crate::link::{self, Frame, Link};
use crate::messages::{Config, FromHost, PluginSpec, Started, ToHost};
use crate::sink::{HostedSinkTask, Sink};
use crate::source::{HostedSourceTask, Source};

/// A request to a running connector.
enum Request {
    TaskConfigs(usize, oneshot::Sender<Result<TaskConfigs>>),
    /// Stops the connector. The response holds the connection if the instance can be resumed on it.
    Stop(oneshot::Sender<Option<Link>>),
}

struct TaskConfigs {
    task_class: String,
    configs: Vec<ConfigMap>,
}

/// A proxy for a connector in the plugin host process. `K` is [`Source`] or [`Sink`].
pub(crate) struct HostedConnector<K> {
    plugin: HostedPlugin,
    questions: Option<mpsc::Sender<Request>>,
    /// The background task that reads the connection, since the connector can send at any time. Aborted on drop.
    relay: JoinSet<()>,
    /// The connection to the stopped instance. As in Kafka Connect, a resumed connector starts that instance again.
    suspended: Option<Link>,
    task_class: OnceLock<&'static str>,
    kind: PhantomData<K>,
}

impl<K> HostedConnector<K> {
    pub(crate) fn new(plugin: HostedPlugin) -> Self {
        Self {
            plugin,
            questions: None,
            relay: JoinSet::new(),
            suspended: None,
            task_class: OnceLock::new(),
            kind: PhantomData,
        }
    }

    async fn begin(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        let (link, started) = match self.resume(&context).await {
            Some(resumed) => resumed?,
            None => {
                let name = context.name();
                self.plugin = self.plugin.for_connector(name, config);
                let wanted = PluginSpec::new(&self.plugin, name, config);
                let mut link = self.plugin.host.open(&ToHost::StartConnector(wanted)).await?;
                let started = until_started(&mut link, &context).await??;
                (link, started)
            }
        };

        let (sender, questions) = mpsc::channel(1);
        self.questions = Some(sender);
        self.relay
            .spawn(relay(link, questions, context, started.can_resume));
        Ok(())
    }

    /// Starts the suspended instance. Returns `None` if there is none, or its process has exited meanwhile.
    async fn resume(&mut self, context: &ConnectorContext) -> Option<Result<(Link, Started)>> {
        let mut link = self.suspended.take()?;
        link.send(&ToHost::Resume);
        let started = until_started(&mut link, context).await.ok()?;
        Some(started.map(|started| (link, started)))
    }

    async fn ask_task_configs(&self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        let (sender, answer) = oneshot::channel();
        let ended = || ConnectorError::retriable("the process that runs the connector has ended");
        let questions = self.questions.as_ref().ok_or_else(ended)?;
        let question = Request::TaskConfigs(max_tasks, sender);
        questions.send(question).await.map_err(|_| ended())?;
        let TaskConfigs { task_class, configs } = answer.await.map_err(|_| ended())??;
        self.task_class.get_or_init(|| interned(&task_class));
        Ok(configs)
    }

    async fn end(&mut self) {
        if let Some(questions) = self.questions.take() {
            let (sender, stopped) = oneshot::channel();
            if questions.send(Request::Stop(sender)).await.is_ok() {
                // An error means that the process has exited, so the connector has stopped too.
                self.suspended = stopped.await.ok().flatten();
            }
        }
        self.relay.shutdown().await;
    }

    async fn alter(&self, config: &ConfigMap, offsets: serde_json::Value) -> Result<bool> {
        let wanted = PluginSpec::new(&self.plugin, &self.plugin.class, config);
        match self.ask(&ToHost::AlterOffsets { wanted, offsets }).await? {
            FromHost::OffsetsAltered { done } => Ok(done),
            other => Err(failure::unexpected(&other)),
        }
    }

    /// Returns whether the connector supports exactly-once delivery, and whether its tasks can define transaction
    /// boundaries. The runtime calls this on a thread that may block.
    fn exactly_once(&self, config: &ConfigMap) -> Result<(Option<bool>, bool)> {
        let wanted = PluginSpec::new(&self.plugin, &self.plugin.class, config);
        let (mut stream, _exit) = self.plugin.host.open_blocking()?;
        match link::ask(&mut stream, &ToHost::ExactlyOnce(wanted)).map_err(failure::unreachable)? {
            Frame::Message(FromHost::ExactlyOnce {
                is_supported,
                defines_transactions,
            }) => Ok((is_supported, defines_transactions)),
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            other => Err(failure::unexpected(&other)),
        }
    }

    /// Sends one request on a new connection and returns the response.
    async fn ask(&self, question: &ToHost<'_>) -> Result<FromHost> {
        let mut link = self.plugin.host.open(question).await?;
        match next(&mut link).await? {
            FromHost::Error(thrown) => Err(failure::thrown(thrown)),
            answer => Ok(answer),
        }
    }

    fn class_of_tasks(&self) -> &'static str {
        self.task_class.get().copied().unwrap_or_default()
    }
}

/// Reads the next message from a connection that carries no records.
async fn next(link: &mut Link) -> Result<FromHost> {
    match link.next().await.map_err(failure::process_exited)? {
        Frame::Message(message) => Ok(message),
        Frame::Records(_) => Err(ConnectorError::bug("a connector has sent records")),
    }
}

/// Waits for the result of the connector's `start`. The outer error is a connection failure.
async fn until_started(link: &mut Link, context: &ConnectorContext) -> Result<Result<Started>> {
    loop {
        match next(link).await? {
            FromHost::Started(started) => return Ok(Ok(started)),
            FromHost::Error(thrown) => return Ok(Err(failure::thrown(thrown))),
            event => handle_event(event, context, link).await,
        }
    }
}

/// Relays messages between the runtime and a running connector, until either side ends.
async fn relay(
    mut link: Link,
    mut questions: mpsc::Receiver<Request>,
    context: ConnectorContext,
    can_resume: bool,
) {
    let mut asked = None;
    loop {
        tokio::select! {
            question = questions.recv(), if asked.is_none() => match question {
                Some(Request::TaskConfigs(max_tasks, answer)) => {
                    link.send(&ToHost::TaskConfigs { max_tasks });
                    asked = Some(answer);
                }
                Some(Request::Stop(stopped)) => {
                    link.send(if can_resume { &ToHost::Suspend } else { &ToHost::Stop });
                    until_stopped(&mut link, &context).await;
                    // Ignore a failed send, because the caller may have stopped waiting.
                    stopped.send(can_resume.then_some(link)).ok();
                    return;
                }
                None => return,
            },
            said = next(&mut link) => match said {
                Ok(FromHost::TaskConfigs { task_class, configs }) => {
                    let configs = configs.into_iter().map(config_map).collect();
                    answer(&mut asked, Ok(TaskConfigs { task_class, configs }));
                }
                Ok(FromHost::Error(thrown)) => answer(&mut asked, Err(failure::thrown(thrown))),
                Ok(event) => handle_event(event, &context, &mut link).await,
                Err(error) => return context.raise_error(error),
            },
        }
    }
}

fn answer(asked: &mut Option<oneshot::Sender<Result<TaskConfigs>>>, answer: Result<TaskConfigs>) {
    if let Some(asked) = asked.take() {
        // Ignore a failed send, because the caller may have stopped waiting.
        asked.send(answer).ok();
    }
}

async fn until_stopped(link: &mut Link, context: &ConnectorContext) {
    loop {
        match next(link).await {
            Ok(FromHost::Stopped) | Err(_) => return,
            Ok(question @ FromHost::ReadOffsets { .. }) => handle_event(question, context, link).await,
            Ok(_) => {}
        }
    }
}

async fn handle_event(event: FromHost, context: &ConnectorContext, link: &mut Link) {
    match event {
        FromHost::ReadOffsets { partitions } => {
            let found = match context.offset_reader() {
                Some(reader) => reader.offsets(&partitions).await,
                None => Err(ConnectorError::external("a sink has no source offsets")),
            };
            link.send(&found.map_or_else(ToHost::unanswered, |offsets| ToHost::Offsets { offsets }));
        }
        FromHost::Reconfigure => context.request_task_reconfiguration(),
        FromHost::RaiseError { error } => context.raise_error(failure::thrown(error)),
        other => context.raise_error(failure::unexpected(&other)),
    }
}

fn config_map(config: Config) -> ConfigMap {
    let mut map = ConfigMap::new();
    for (key, value) in config.0 {
        match value {
            Some(value) => map.insert(key, value),
            None => map.insert_null(key),
        }
    }
    map
}

#[async_trait]
impl SourceConnector for HostedConnector<Source> {
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        self.begin(context, config).await
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        self.ask_task_configs(max_tasks).await
    }

    fn exactly_once_support(&self, config: &ConfigMap) -> Result<Option<ExactlyOnceSupport>> {
        let (is_supported, _) = self.exactly_once(config)?;
        Ok(is_supported.map(|is_supported| {
            if is_supported {
                ExactlyOnceSupport::Supported
            } else {
                ExactlyOnceSupport::Unsupported
            }
        }))
    }

    fn can_define_transaction_boundaries(&self, config: &ConfigMap) -> Result<bool> {
        self.exactly_once(config)
            .map(|(_, defines_transactions)| defines_transactions)
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(Option<OffsetMap>, Option<OffsetMap>)],
    ) -> Result<bool> {
        self.alter(config, serde_json::json!(offsets)).await
    }

    async fn stop(&mut self) {
        self.end().await;
    }

    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(HostedSourceTask::new(self.plugin.clone(), None))
    }

    fn task_class(&self) -> &'static str {
        self.class_of_tasks()
    }
}

#[async_trait]
impl SinkConnector for HostedConnector<Sink> {
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        self.begin(context, config).await
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        self.ask_task_configs(max_tasks).await
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        let entry = |(partition, offset): &(TopicPartition, Option<i64>)| {
            serde_json::json!([&*partition.topic, partition.partition, offset])
        };
        self.alter(config, offsets.iter().map(entry).collect()).await
    }

    async fn stop(&mut self) {
        self.end().await;
    }

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(HostedSinkTask::new(self.plugin.clone(), None))
    }

    fn task_class(&self) -> &'static str {
        self.class_of_tasks()
    }
}

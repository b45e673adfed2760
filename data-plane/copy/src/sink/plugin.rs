//! Turns a [`Target`] into a sink connector that `kcctl replicate` and `kcctl verify` can use.

use std::marker::PhantomData;

use async_trait::async_trait;
use towpath_connect::config_def::KeyResult;
use towpath_connect::copy::{CopyExtension, CopyReader};
use towpath_connect::target::{TargetDeclaration, URL};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConfigWarning, ConnectorContext, ConnectorError, Plugin, PluginFactory,
    Result, SinkConnector, SinkTask, TopicPartition, hosts,
};

use super::{CopyTask, FormatTask, Settings, Target};
use crate::keys::ORDERED;
use crate::verify::{Reader, TargetReader};

/// What a target provides outside of its task. Each `config` is the sink's, with the sink's name in `name`.
#[async_trait]
pub trait TargetPlugin: Target + 'static {
    /// The URLs that select this target in `kcctl replicate --to`.
    fn declaration() -> TargetDeclaration;

    /// The target's keys besides `connection.url` and `copy.*`, for [`CopyConnector::plugin`].
    fn keys() -> Vec<ConfigKey> {
        Vec::new()
    }

    /// Checks that the target can take the copy, without changing it. Adds errors to `results`, and returns warnings.
    async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning>;

    /// Stores the result of [`Stored::reset_stream`](super::Stored::reset_stream), and fences any remaining task.
    async fn reset(config: &ConfigMap, offsets: &[(TopicPartition, Option<i64>)]) -> Result<()>;

    /// Connects a reader for `kcctl verify`.
    async fn reader(config: &ConfigMap) -> Result<Box<dyn TargetReader>>;
}

/// The sink connector of an ordered copy into `T`.
#[derive(Debug)]
pub struct CopyConnector<T> {
    config: ConfigMap,
    is_delegate: bool,
    target: PhantomData<fn() -> T>,
}

impl<T: TargetPlugin> CopyConnector<T> {
    /// Returns the plugin to register with a worker.
    pub fn plugin(class: &'static str, version: &'static str) -> Plugin {
        Plugin {
            class,
            aliases: &[],
            version,
            config_def: || {
                let url = ConfigKey::string(URL).doc("The target's URL.");
                let ordered = ConfigKey::boolean(ORDERED).doc("Must be `true`.");
                let keys = [vec![url, ordered], T::keys(), Settings::keys()].concat();
                keys.into_iter().fold(ConfigDef::new(), ConfigDef::define)
            },
            factory: PluginFactory::Sink(|| Self::boxed(false)),
        }
    }

    /// Returns a connector for use inside a sink that has its own URL syntax, and checks the allowed hosts itself.
    pub fn delegate() -> Box<dyn SinkConnector> {
        Self::boxed(true)
    }

    fn boxed(is_delegate: bool) -> Box<dyn SinkConnector> {
        Box::new(Self {
            config: ConfigMap::new(),
            is_delegate,
            target: PhantomData,
        })
    }

    fn check_url(&self, config: &ConfigMap) -> Result<()> {
        if self.is_delegate {
            return Ok(());
        }
        hosts::check_target(&T::declaration(), config)
    }
}

#[async_trait]
impl<T: TargetPlugin> SinkConnector for CopyConnector<T> {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        if !config.is_ordered_copy() {
            return Err(ConnectorError::config("this sink needs `copy.ordered=true`"));
        }
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone()])
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        let Err(error) = self.check_url(config) else {
            return T::validate(config, results).await;
        };
        if let Some(url) = results.iter_mut().find(|result| result.name == URL) {
            url.errors.push(error.to_string());
        }
        Vec::new()
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        self.check_url(config)?;
        T::reset(config, offsets).await.map(|()| true)
    }

    fn copy(&self) -> &dyn CopyExtension {
        self
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        let task = Box::<CopyTask<T>>::default();
        if self.is_delegate {
            return task;
        }
        // The task checks the URL itself, because each worker has its own list of allowed hosts.
        Box::new(FormatTask::new(task, |config| {
            hosts::check_target(&T::declaration(), config).map(|()| None)
        }))
    }

    fn task_class(&self) -> &'static str {
        "io.towpath.copy.CopyTask"
    }
}

#[async_trait]
impl<T: TargetPlugin> CopyExtension for CopyConnector<T> {
    fn target_declaration(&self) -> Option<TargetDeclaration> {
        Some(T::declaration())
    }

    async fn reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        self.check_url(config)?;
        Ok(Some(Box::new(Reader::Target(T::reader(config).await?))))
    }
}

//! Builds the pipelines of a task from the configurations of the connector and the worker.

use std::sync::Arc;

use towpath_connect::{ConfigMap, ConnectorError, Converter, ConverterRole, HeaderConverter, PluginKind};
use towpath_plugin_catalog::stages::{
    Direction, PipelineError, PipelineOwner, Placement, Stage, StageHost, StagePlan, StagePlugin, StageSpec,
};
use towpath_plugin_catalog::versions::{self, PLUGIN_VERSION};
use towpath_plugin_catalog::{
    Constructor, InstalledPlugin, InstalledPlugins, PluginCatalog, PluginProcess, debezium,
};

use super::chain::{Condition, Step};
use super::headers::HeaderStage;
use super::placement::{InJvm, place};
use super::staged::Staged;
use super::{ErrorPolicy, SinkPipeline, SourcePipeline, TransformChain};
use crate::dead_letters::DeadLetterTopic;
use crate::traces::HeaderReader;

/// The header converter that is used if the worker configuration sets none.
const DEFAULT_HEADER_CONVERTER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";

/// Class names of the three converters, for messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConverterClasses {
    pub(super) key: &'static str,
    pub(super) value: &'static str,
    pub(super) header: &'static str,
}

/// The plugins and the worker's own configuration, from which pipelines are built.
#[derive(Clone, Debug)]
pub struct Plugins {
    /// All installed plugins.
    pub set: PluginCatalog,
    /// The worker's configuration, whose converters are the defaults.
    pub worker: Arc<ConfigMap>,
}

impl Plugins {
    /// Builds the pipeline for a source task of this connector.
    ///
    /// # Errors
    /// When a converter, transform or predicate cannot be found or configured.
    pub fn source_pipeline(&self, config: &ConfigMap) -> Result<SourcePipeline, PipelineError> {
        self.source_pipeline_for(unnamed_owner(config))
    }

    pub(crate) fn source_pipeline_for(
        &self,
        owner: PipelineOwner<'_>,
    ) -> Result<SourcePipeline, PipelineError> {
        let parts = self.parts(owner, Direction::Source)?;
        Ok(SourcePipeline {
            transforms: parts.transforms,
            key: parts.key,
            value: parts.value,
            header: HeaderStage::new(parts.header),
            classes: parts.classes,
            client_stamps: false,
            writable: None,
            staged: parts.staged,
        })
    }

    /// Builds the pipeline for a sink task of this connector.
    ///
    /// # Errors
    /// When a converter, transform or predicate cannot be found or configured.
    pub fn sink_pipeline(&self, config: &ConfigMap) -> Result<SinkPipeline, PipelineError> {
        self.sink_pipeline_for(unnamed_owner(config))
    }

    pub(crate) fn sink_pipeline_for(&self, owner: PipelineOwner<'_>) -> Result<SinkPipeline, PipelineError> {
        let parts = self.parts(owner, Direction::Sink)?;
        Ok(SinkPipeline {
            transforms: parts.transforms,
            key: parts.key,
            value: parts.value,
            header: HeaderStage::new(Box::new(HeaderReader(parts.header))),
            classes: parts.classes,
            staged: parts.staged,
        })
    }

    /// Returns the processes that run a connector and its stages. Plugins that cannot be found are omitted.
    pub fn processes(&self, config: &ConfigMap) -> Vec<Arc<dyn PluginProcess>> {
        let connector = self.set.connector(config).ok();
        // Both directions have the same stages.
        let stages = self.stages(config, Direction::Source).unwrap_or_default();
        let named = stages
            .into_iter()
            .flat_map(|spec| std::iter::once(spec.plugin).chain(spec.predicate));

        let plugins = connector.into_iter().chain(named.map(|named| named.plugin));
        plugins.filter_map(|plugin| plugin.process).collect()
    }

    /// Builds one transform and its predicate outside a task, for a preview.
    ///
    /// # Errors
    /// When the transform or its predicate cannot be found or configured.
    pub fn single_transform(&self, config: &ConfigMap, alias: &str) -> Result<TransformChain, PipelineError> {
        let step = new_step(&self.transform(config, alias)?)?;
        Ok(TransformChain::new(vec![step]))
    }

    /// Returns the same plugins, except that hosted transforms, predicates and converters fail with `refusal` when they
    /// are created, even as delegates, and that no JVM is started. They stay listed, so that no native plugin is chosen
    /// in their place.
    #[must_use]
    pub fn native_only(&self, refusal: &'static str) -> Self {
        let refuse = move || ConnectorError::config(refusal);
        let disable = |plugin: &InstalledPlugin| {
            let mut plugin = plugin.clone();
            if plugin.is_hosted() {
                plugin.stage_host = None;
                plugin.constructor = match &plugin.constructor {
                    Constructor::Converter(_) => Constructor::Converter(Arc::new(move |_, _| Err(refuse()))),
                    Constructor::HeaderConverter(_) => {
                        Constructor::HeaderConverter(Arc::new(move |_| Err(refuse())))
                    }
                    Constructor::Transform(_) => Constructor::Transform(Arc::new(move |_| Err(refuse()))),
                    Constructor::Predicate(_) => Constructor::Predicate(Arc::new(move |_| Err(refuse()))),
                    connector @ (Constructor::Source(_) | Constructor::Sink(_)) => connector.clone(),
                };
            }
            plugin
        };

        let installed = self.set.current();
        Self {
            set: PluginCatalog::new(InstalledPlugins::of(installed.list(false).iter().map(disable))),
            worker: Arc::clone(&self.worker),
        }
    }

    fn parts(&self, owner: PipelineOwner<'_>, direction: Direction) -> Result<Parts, PipelineError> {
        let connector = self.set.connector(owner.config).ok();
        let task_host = connector.and_then(|plugin| plugin.stage_host);
        let mut stages = self.stages(owner.config, direction)?;
        place(&mut stages, direction, task_host.is_some());

        let (transforms, [key, value, header]) = match (direction, &stages[..]) {
            (Direction::Source, [transforms @ .., header, key, value])
            | (Direction::Sink, [key, value, header, transforms @ ..]) => (transforms, [key, value, header]),
            _ => unreachable!("every pipeline has three converters"),
        };

        let plan = StagePlan {
            owner,
            direction,
            has_java_task: task_host.is_some(),
            stages: &stages,
            retries: ErrorPolicy::from_config(owner.config).retries(),
            has_dead_letters: DeadLetterTopic::is_configured(owner.config),
        };

        Ok(Parts {
            transforms: TransformChain::new(transforms.iter().map(new_step).collect::<Result<_, _>>()?),
            key: self.worker_converter(key, ConverterRole::Key)?,
            value: self.worker_converter(value, ConverterRole::Value)?,
            header: new_header_converter(header)?,
            classes: ConverterClasses {
                key: key.plugin.plugin.class,
                value: value.plugin.plugin.class,
                header: header.plugin.plugin.class,
            },
            staged: start_in_jvm(&plan, task_host.as_ref())?,
        })
    }

    /// Returns the stages in execution order.
    fn stages(&self, config: &ConfigMap, direction: Direction) -> Result<Vec<StageSpec>, PipelineError> {
        let aliases = list(config, "transforms");
        let transforms = aliases.iter().map(|alias| self.transform(config, alias));
        let transforms = transforms.collect::<Result<Vec<_>, _>>()?;
        let key = spec(
            Stage::KeyConverter,
            self.find_converter(config, ConverterRole::Key)?,
        );
        let value = spec(
            Stage::ValueConverter,
            self.find_converter(config, ConverterRole::Value)?,
        );
        let header = spec(Stage::HeaderConverter, self.find_header_converter(config)?);
        Ok(match direction {
            Direction::Source => transforms.into_iter().chain([header, key, value]).collect(),
            Direction::Sink => [key, value, header].into_iter().chain(transforms).collect(),
        })
    }

    /// Returns the class name and a new instance of this connector's key or value converter.
    ///
    /// # Errors
    /// When the converter cannot be found or configured.
    pub fn converter(
        &self,
        config: &ConfigMap,
        role: ConverterRole,
    ) -> Result<Configured<dyn Converter>, PipelineError> {
        let named = self.find_converter(config, role)?;
        Ok((named.plugin.class, self.new_converter(&named, role)?))
    }

    fn new_converter(
        &self,
        named: &StagePlugin,
        role: ConverterRole,
    ) -> Result<Box<dyn Converter>, PipelineError> {
        let Constructor::Converter(make) = &named.plugin.constructor else {
            return configured(named, None);
        };
        let made = make(&named.config, role).and_then(|mut converter| {
            converter.create_delegates(&|class, own, role| self.new_delegate(class, own, role))?;
            Ok(converter)
        });
        configured(named, Some(made))
    }

    /// Creates a converter that another converter delegates to.
    fn new_delegate(
        &self,
        class: &str,
        own: &ConfigMap,
        role: ConverterRole,
    ) -> Result<Box<dyn Converter>, ConnectorError> {
        let key = format!("{}.converter", role.name());
        let named = self.find(PluginKind::Converter, &key, class, own.clone());
        // Return only the underlying cause of an error, because the caller knows which of its settings names the
        // delegate converter.
        let made = named.and_then(|named| self.new_converter(&named, role));
        made.map_err(|error| match error {
            PipelineError::Configure { source, .. } => source,
            PipelineError::Plugin { source, .. } => ConnectorError::config(source.to_string()),
            PipelineError::Version { source, .. } => ConnectorError::config(source.to_string()),
            PipelineError::Missing { .. } | PipelineError::UnknownPredicate { .. } => error.into(),
        })
    }

    fn worker_converter(
        &self,
        spec: &StageSpec,
        role: ConverterRole,
    ) -> Result<Box<dyn Converter>, PipelineError> {
        if spec.placement == Placement::Jvm {
            return Ok(Box::new(InJvm));
        }
        self.new_converter(&spec.plugin, role)
    }

    fn find_converter(&self, config: &ConfigMap, role: ConverterRole) -> Result<StagePlugin, PipelineError> {
        let key = format!("{}.converter", role.name());
        let found = self.find_scoped(PluginKind::Converter, config, &key);
        let named = found.unwrap_or(Err(PipelineError::Missing { key }))?;
        let plugins = self.set.current();
        let plugin = debezium::preferred_converter(&plugins, &named.plugin, config, &named.config).clone();
        Ok(StagePlugin { plugin, ..named })
    }

    fn find_header_converter(&self, config: &ConfigMap) -> Result<StagePlugin, PipelineError> {
        let kind = PluginKind::HeaderConverter;
        let key = "header.converter";
        self.find_scoped(kind, config, key)
            .unwrap_or_else(|| self.find(kind, key, DEFAULT_HEADER_CONVERTER, ConfigMap::new()))
    }

    /// Finds the plugin that `key` names, with its settings. Both come from the connector configuration if it sets
    /// `key`, and otherwise from the worker configuration. The two are never merged.
    fn find_scoped(
        &self,
        kind: PluginKind,
        config: &ConfigMap,
        key: &str,
    ) -> Option<Result<StagePlugin, PipelineError>> {
        let prefix = format!("{key}.");
        if let Some(name) = config.get(key) {
            return Some(self.find(kind, key, name, config.with_prefix(&prefix)));
        }
        let name = self.worker.get(key)?;
        let mut own = self.worker.with_prefix(&prefix);
        // Ignore a converter's `plugin.version` in the worker configuration and use the newest installed version, so
        // that a configuration written for an older release still works.
        own.remove(PLUGIN_VERSION);
        Some(self.find(kind, key, name, own).map(|named| StagePlugin {
            is_pinned: true,
            ..named
        }))
    }

    /// Finds the plugin that `key` names, in the version that its settings request.
    fn find(
        &self,
        kind: PluginKind,
        key: &str,
        name: &str,
        own: ConfigMap,
    ) -> Result<StagePlugin, PipelineError> {
        let key = || key.to_owned();
        let plugins = self.set.current();
        let newest = plugins
            .find(kind, name.trim())
            .map_err(|error| PipelineError::Plugin {
                key: key(),
                source: plugins.explain(&error).into(),
            })?;

        let version = own.get(PLUGIN_VERSION);
        let plugin = versions::select(&plugins, newest, version)
            .map_err(|source| PipelineError::Version { key: key(), source })?;
        Ok(StagePlugin {
            key: key(),
            plugin: plugin.clone(),
            is_pinned: version.is_some(),
            config: own,
        })
    }

    fn transform(&self, config: &ConfigMap, alias: &str) -> Result<StageSpec, PipelineError> {
        let key = format!("transforms.{alias}.type");
        let name = config
            .get(&key)
            .ok_or_else(|| PipelineError::Missing { key: key.clone() })?;
        let own = config.with_prefix(&format!("transforms.{alias}."));
        let mut named = self.find(PluginKind::Transformation, &key, name, own)?;
        if let Some(version) = self.imitated_jar(config, &named.plugin) {
            named.config.insert(debezium::DEBEZIUM_VERSION, version);
        }
        debezium::inherit_version(&named.plugin, config, &mut named.config);
        let setting = |key| named.config.get(key).map(str::trim);
        let predicate = setting("predicate").filter(|alias| !alias.is_empty());
        let predicate = predicate.map(|predicate| self.predicate(config, alias, predicate));
        let negate = setting("negate").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        Ok(StageSpec {
            predicate: predicate.transpose()?,
            negate,
            ..spec(Stage::Transformation, named)
        })
    }

    /// Returns the version of the Debezium JAR that a native transform imitates: the version of the connector's JAR, or
    /// else the newest installed version of the Java transform.
    fn imitated_jar(&self, config: &ConfigMap, transform: &InstalledPlugin) -> Option<&'static str> {
        if !debezium::follows_jar(transform) {
            return None;
        }
        let connector = self.set.connector(config).ok();
        connector.as_ref().and_then(debezium::jar_version).or_else(|| {
            let plugins = self.set.current();
            let mut listed = plugins.list(false).iter();
            let jar = listed.rfind(|plugin| plugin.class == transform.class && plugin.is_hosted());
            jar.map(|jar| jar.version)
        })
    }

    fn predicate(
        &self,
        config: &ConfigMap,
        transform: &str,
        alias: &str,
    ) -> Result<StagePlugin, PipelineError> {
        let key = format!("predicates.{alias}.type");
        let listed = list(config, "predicates").iter().any(|known| known == alias);
        let Some(name) = config.get(&key).filter(|_| listed) else {
            return Err(PipelineError::UnknownPredicate {
                transform: transform.to_owned(),
                predicate: alias.to_owned(),
            });
        };
        let own = config.with_prefix(&format!("predicates.{alias}."));
        self.find(PluginKind::Predicate, &key, name, own)
    }
}

/// Returns an owner without a connector name, for a pipeline that runs outside a task, as in `kcctl test`.
fn unnamed_owner(config: &ConfigMap) -> PipelineOwner<'_> {
    PipelineOwner {
        connector: "",
        task: 0,
        config,
    }
}

fn spec(stage: Stage, plugin: StagePlugin) -> StageSpec {
    StageSpec {
        stage,
        plugin,
        predicate: None,
        negate: false,
        placement: Placement::Worker,
    }
}

/// Starts the JVM stages, or returns `None` if no record will need the JVM. A Java source may need the JVM even if all
/// stages are native, because some of its records cannot leave the JVM.
fn start_in_jvm(
    plan: &StagePlan<'_>,
    task_host: Option<&Arc<dyn StageHost>>,
) -> Result<Option<Box<Staged>>, PipelineError> {
    let in_jvm = plan.stages.iter().filter(|spec| spec.placement == Placement::Jvm);
    let mut plugins = in_jvm.flat_map(|spec| std::iter::once(&spec.plugin).chain(&spec.predicate));
    let stage_host = plugins.find_map(|named| named.plugin.stage_host.as_ref());
    let is_needed = stage_host.is_some() || plan.direction == Direction::Source;
    let Some(host) = task_host.or(stage_host).filter(|_| is_needed) else {
        return Ok(None);
    };
    Ok(Some(Box::new(Staged::new(host.start(plan)?, plan))))
}

/// Converts the result of a plugin's constructor. `made` is `None` if the plugin has the wrong kind.
fn configured<T>(named: &StagePlugin, made: Option<Result<T, ConnectorError>>) -> Result<T, PipelineError> {
    let key = named.key.clone();
    match made {
        Some(made) => made.map_err(|source| PipelineError::Configure { key, source }),
        None => Err(PipelineError::Missing { key }),
    }
}

fn new_header_converter(spec: &StageSpec) -> Result<Box<dyn HeaderConverter>, PipelineError> {
    let made = match &spec.plugin.plugin.constructor {
        _ if spec.placement == Placement::Jvm => return Ok(Box::new(InJvm)),
        Constructor::HeaderConverter(make) => Some(make(&spec.plugin.config)),
        _ => None,
    };
    configured(&spec.plugin, made)
}

fn new_step(spec: &StageSpec) -> Result<Step, PipelineError> {
    let class = spec.plugin.plugin.class;
    if spec.placement == Placement::Jvm {
        return Ok(Step {
            class,
            transform: Box::new(InJvm),
            condition: None,
        });
    }

    let condition = spec
        .predicate
        .as_ref()
        .map(|named| new_condition(named, spec.negate));
    let condition = condition.transpose()?;

    let made = match &spec.plugin.plugin.constructor {
        Constructor::Transform(make) => Some(make(&spec.plugin.config)),
        _ => None,
    };
    Ok(Step {
        class,
        transform: configured(&spec.plugin, made)?,
        condition,
    })
}

fn new_condition(named: &StagePlugin, negate: bool) -> Result<Condition, PipelineError> {
    let made = match &named.plugin.constructor {
        Constructor::Predicate(make) => Some(make(&named.config)),
        _ => None,
    };
    configured(named, made).map(|predicate| Condition { predicate, negate })
}

type Configured<T> = (&'static str, Box<T>);

/// The parts common to source and sink pipelines.
struct Parts {
    transforms: TransformChain,
    key: Box<dyn Converter>,
    value: Box<dyn Converter>,
    header: Box<dyn HeaderConverter>,
    classes: ConverterClasses,
    staged: Option<Box<Staged>>,
}

fn list(config: &ConfigMap, key: &str) -> Vec<String> {
    let text = config.get(key).unwrap_or_default().trim();
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

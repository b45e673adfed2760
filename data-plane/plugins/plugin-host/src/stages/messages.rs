//! The types used in the `start_stages` message and its requests.

use serde::Serialize;
use towpath_plugin_catalog::stages::{Direction, Placement, Stage, StagePlan, StagePlugin, StageSpec};
use towpath_types::Implementation;

use crate::messages::Config;

const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Links a task's connection to that of its transforms and converters, so that records can stay in the JVM.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PipelineLink {
    id: String,
    holds_polled: bool,
    sends_polled_values: bool,
    holds_results: bool,
    prints_keys: bool,
    prints_values: bool,
}

impl PipelineLink {
    pub(super) fn new(plan: &StagePlan<'_>) -> Self {
        let is_source = plan.direction == Direction::Source;
        let prints = |stage| {
            let mut stages = plan.stages.iter();
            is_source
                && stages.any(|spec| spec.stage == stage && spec.plugin.plugin.class == STRING_CONVERTER)
        };
        Self {
            id: format!("{:016x}", rand::random::<u64>()),
            holds_polled: is_source
                && plan
                    .stages
                    .first()
                    .is_some_and(|spec| spec.placement == Placement::Jvm),
            sends_polled_values: plan.has_dead_letters,
            holds_results: !is_source && plan.has_java_task,
            prints_keys: prints(Stage::KeyConverter),
            prints_values: prints(Stage::ValueConverter),
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct DescribedStage<'a> {
    role: String,
    placement: &'static str,
    plugin: NamedPlugin<'a>,
    predicate: Option<NamedPlugin<'a>>,
    negate: bool,
}

#[derive(Debug, Serialize)]
struct NamedPlugin<'a> {
    key: &'a str,
    class: &'a str,
    /// The plugin version, or `None` for one of Kafka's built-in classes.
    version: Option<&'a str>,
    is_pinned: bool,
    config: Config,
}

impl<'a> DescribedStage<'a> {
    pub(super) fn new(spec: &'a StageSpec) -> Self {
        let describe = |named: &'a StagePlugin| NamedPlugin {
            key: &named.key,
            class: named.plugin.class,
            version: (named.plugin.implementation == Some(Implementation::Java))
                .then_some(named.plugin.version),
            is_pinned: named.is_pinned,
            // Omit the configuration of a plugin that never runs in the JVM, because it may hold secrets.
            config: match spec.placement {
                Placement::Jvm | Placement::Fallback => Config::from(&named.config),
                Placement::Worker => Config::default(),
            },
        };

        Self {
            role: spec.stage.name().to_ascii_lowercase(),
            placement: match spec.placement {
                Placement::Jvm => "jvm",
                Placement::Fallback => "fallback",
                Placement::Worker => "worker",
            },
            plugin: describe(&spec.plugin),
            predicate: spec.predicate.as_ref().map(describe),
            negate: spec.negate,
        }
    }
}

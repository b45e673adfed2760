//! Decides which stages of a pipeline run in the JVM.

use bytes::Bytes;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConnectRecord, ConnectorError, Converter, HeaderConverter, Result, SchemaAndValue, SchemaRef, Transform,
    Value,
};
use towpath_plugin_catalog::stages::{Direction, Placement, StagePlugin, StageSpec};

/// The package of Kafka's built-in plugins. Every JVM has their classes, as a fallback for the native versions.
const KAFKA_PACKAGE: &str = "org.apache.kafka.connect.";
/// Keys that the native `ReplaceField` honours but Kafka's class ignores. A stage with one of these keys never falls
/// back to Kafka's class, because that class would leak the fields that the keys remove.
const NATIVE_ONLY_KEYS: [&str; 2] = ["blacklist", "whitelist"];
/// Kafka's `Filter` transform, which does nothing but drop the records that its predicate selects.
const FILTER: &str = "org.apache.kafka.connect.transforms.Filter";
/// Cheap converters that run in the JVM when they sit between Java stages, to save a round trip to the worker.
const SIMPLE_CONVERTERS: [&str; 3] = [
    "org.apache.kafka.connect.converters.ByteArrayConverter",
    "org.apache.kafka.connect.storage.SimpleHeaderConverter",
    "org.apache.kafka.connect.storage.StringConverter",
];

/// Sets the placement of each stage.
pub(super) fn place(stages: &mut [StageSpec], direction: Direction, has_java_task: bool) {
    for spec in stages.iter_mut() {
        spec.placement = own_placement(spec);
    }
    let is_simple = |spec: &StageSpec| {
        spec.placement == Placement::Fallback && SIMPLE_CONVERTERS.contains(&spec.plugin.plugin.class)
    };
    for index in 0..stages.len() {
        // `neighbour` is the nearest stage on one side, ignoring `SIMPLE_CONVERTERS`. `None` is the pipeline's end.
        let is_java = |neighbour: Option<&StageSpec>, task_side: Direction| {
            neighbour.map_or(has_java_task && direction == task_side, |spec| {
                spec.placement == Placement::Jvm
            })
        };
        let before = stages[..index].iter().rfind(|spec| !is_simple(spec));
        let after = stages[index..].iter().find(|spec| !is_simple(spec));
        if is_simple(&stages[index]) && is_java(before, Direction::Source) && is_java(after, Direction::Sink)
        {
            stages[index].placement = Placement::Jvm;
        }
    }
}

fn own_placement(spec: &StageSpec) -> Placement {
    match (
        plugin_placement(&spec.plugin),
        spec.predicate.as_ref().map(plugin_placement),
    ) {
        (Placement::Worker, _) | (_, Some(Placement::Worker)) => Placement::Worker,
        (Placement::Fallback, Some(Placement::Jvm)) if spec.plugin.plugin.class == FILTER => Placement::Jvm,
        (placement, _) => placement,
    }
}

fn plugin_placement(named: &StagePlugin) -> Placement {
    let has_original = !named.plugin.is_hosted()
        && named.plugin.class.starts_with(KAFKA_PACKAGE)
        && NATIVE_ONLY_KEYS.iter().all(|key| named.config.get(key).is_none());
    if named.plugin.stage_host.is_some() {
        Placement::Jvm
    } else if has_original {
        Placement::Fallback
    } else {
        Placement::Worker
    }
}

/// A stand-in within the worker's pipeline for a stage that runs in the JVM.
#[derive(Debug)]
pub(super) struct InJvm;

fn misplaced<T>() -> Result<T> {
    Err(ConnectorError::bug("a stage of the JVM was called in the worker"))
}

impl Transform for InJvm {
    fn apply(&mut self, _: ConnectRecord, _: RecordOrigin) -> Result<Option<ConnectRecord>> {
        misplaced()
    }
}

impl Converter for InJvm {
    fn from_connect(&mut self, _: &str, _: Option<&SchemaRef>, _: &Value) -> Result<Option<Bytes>> {
        misplaced()
    }

    fn to_connect(&mut self, _: &str, _: Option<&Bytes>) -> Result<SchemaAndValue> {
        misplaced()
    }
}

impl HeaderConverter for InJvm {
    fn from_connect_header(
        &mut self,
        _: &str,
        _: &str,
        _: Option<&SchemaRef>,
        _: &Value,
    ) -> Result<Option<Bytes>> {
        misplaced()
    }

    fn to_connect_header(&mut self, _: &str, _: &str, _: Option<&Bytes>) -> Result<SchemaAndValue> {
        misplaced()
    }
}

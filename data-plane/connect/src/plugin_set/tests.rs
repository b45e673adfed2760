//! Tests for plugin name resolution and its error messages.

use super::*;
use crate::config::ConfigMap;
use crate::config_def::ConfigDef;
use crate::converter::{Converter, ConverterRole, HeaderConverter};
use crate::error::{ConnectorError, Result};
use crate::plugin::PluginFactory;
use crate::transform::{Predicate, Transform};

fn no_transform(_: &ConfigMap) -> Result<Box<dyn Transform>> {
    Err(ConnectorError::bug("only looked up"))
}

fn no_predicate(_: &ConfigMap) -> Result<Box<dyn Predicate>> {
    Err(ConnectorError::bug("only looked up"))
}

fn no_converter(_: &ConfigMap, _: ConverterRole) -> Result<Box<dyn Converter>> {
    Err(ConnectorError::bug("only looked up"))
}

fn no_header_converter(_: &ConfigMap) -> Result<Box<dyn HeaderConverter>> {
    Err(ConnectorError::bug("only looked up"))
}

fn plugin(class: &'static str, factory: PluginFactory) -> Plugin {
    Plugin {
        class,
        aliases: &[],
        version: "4.3.1",
        config_def: ConfigDef::new,
        factory,
    }
}

fn source(class: &'static str) -> Plugin {
    plugin(class, PluginFactory::Source(|| unreachable!("only looked up")))
}

fn sink(class: &'static str) -> Plugin {
    plugin(class, PluginFactory::Sink(|| unreachable!("only looked up")))
}

fn transform(class: &'static str) -> Plugin {
    plugin(class, PluginFactory::Transform(no_transform))
}

fn converter(class: &'static str) -> Plugin {
    plugin(class, PluginFactory::Converter(no_converter))
}

fn header_converter(class: &'static str) -> Plugin {
    plugin(class, PluginFactory::HeaderConverter(no_header_converter))
}

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const FILE_SINK: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const SIMPLE_HEADER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
const ROUTER: &str = "org.apache.kafka.connect.transforms.RegexRouter";
const REPLACE_KEY: &str = "org.apache.kafka.connect.transforms.ReplaceField$Key";
const REPLACE_VALUE: &str = "org.apache.kafka.connect.transforms.ReplaceField$Value";
const EXTRACT_VALUE: &str = "org.apache.kafka.connect.transforms.ExtractField$Value";
const TOPIC_MATCHES: &str = "org.apache.kafka.connect.transforms.predicates.TopicNameMatches";

fn set() -> PluginSet {
    PluginSet::new(vec![
        header_converter(SIMPLE_HEADER),
        converter(JSON),
        header_converter(JSON),
        transform(ROUTER),
        transform(REPLACE_VALUE),
        transform(REPLACE_KEY),
        transform(EXTRACT_VALUE),
        plugin(TOPIC_MATCHES, PluginFactory::Predicate(no_predicate)),
        source(FILE_SOURCE),
        sink(FILE_SINK),
    ])
}

fn class(found: Result<&Plugin, LookupError>) -> Result<&'static str, String> {
    found
        .map(|plugin| plugin.class)
        .map_err(|error| error.to_string())
}

#[test]
fn the_list_is_sorted_by_kind_and_then_by_class() {
    let set = set();
    let listed: Vec<_> = set
        .list(false)
        .iter()
        .map(|p| (p.kind().name(), p.class))
        .collect();
    let expected = [
        ("sink", FILE_SINK),
        ("source", FILE_SOURCE),
        ("transformation", EXTRACT_VALUE),
        ("transformation", ROUTER),
        ("transformation", REPLACE_KEY),
        ("transformation", REPLACE_VALUE),
        ("predicate", TOPIC_MATCHES),
        ("converter", JSON),
        ("header_converter", JSON),
        ("header_converter", SIMPLE_HEADER),
    ];
    assert_eq!(listed, expected);
    let connectors: Vec<_> = set.list(true).iter().map(|p| p.class).collect();
    assert_eq!(connectors, [FILE_SINK, FILE_SOURCE]);
}

#[test]
fn a_connector_is_found_by_class_simple_name_and_pruned_name() {
    let set = set();
    for name in [FILE_SOURCE, "FileStreamSourceConnector", "FileStreamSource"] {
        assert_eq!(class(set.find_connector(name)), Ok(FILE_SOURCE), "{name}");
        assert_eq!(
            class(set.find(PluginKind::Source, name)),
            Ok(FILE_SOURCE),
            "{name}"
        );
    }
}

#[test]
fn partial_name_matches_no_connector() {
    let set = set();
    for name in [
        "FileStream",
        "Source",
        "",
        " FileStreamSource",
        "filestreamsource",
    ] {
        assert!(
            matches!(set.find_connector(name), Err(LookupError::NotFound { .. })),
            "{name}"
        );
    }
}

#[test]
fn unknown_connector_error_lists_the_available_connectors() {
    let expected = "Failed to find any class that implements Connector and which name matches nope.Nope, available \
        connectors are: PluginDesc{klass=class org.apache.kafka.connect.file.FileStreamSinkConnector, \
        name='org.apache.kafka.connect.file.FileStreamSinkConnector', version='4.3.1', encodedVersion=4.3.1, \
        type=sink, typeName='sink', location='classpath'}, PluginDesc{klass=class \
        org.apache.kafka.connect.file.FileStreamSourceConnector, \
        name='org.apache.kafka.connect.file.FileStreamSourceConnector', version='4.3.1', encodedVersion=4.3.1, \
        type=source, typeName='source', location='classpath'}";
    assert_eq!(class(set().find_connector("nope.Nope")), Err(expected.to_owned()));
}

#[test]
fn connector_lookup_ignores_other_plugin_kinds() {
    let set = set();
    for name in [JSON, "JsonConverter", "RegexRouter"] {
        assert!(
            matches!(set.find_connector(name), Err(LookupError::NotFound { .. })),
            "{name}"
        );
    }
}

#[test]
fn ambiguous_simple_name_requires_the_full_class_name() {
    let set = PluginSet::new(vec![
        source("a.b.JdbcSourceConnector"),
        source("c.d.JdbcSourceConnector"),
    ]);
    assert_eq!(
        class(set.find_connector("c.d.JdbcSourceConnector")),
        Ok("c.d.JdbcSourceConnector")
    );
    let message = class(set.find_connector("JdbcSource")).unwrap_err();
    assert!(
        message.starts_with(
            "More than one connector matches alias JdbcSource. Please use full package and class name instead. \
             Classes found: PluginDesc{klass=class a.b.JdbcSourceConnector, "
        ),
        "{message}"
    );
    assert!(message.contains("c.d.JdbcSourceConnector"), "{message}");
}

#[test]
fn short_names_resolve_within_the_requested_plugin_kind() {
    let set = set();
    for (kind, name, expected) in [
        (PluginKind::Converter, "JsonConverter", JSON),
        (PluginKind::Converter, "Json", JSON),
        (PluginKind::HeaderConverter, "Json", JSON),
        (PluginKind::HeaderConverter, "Simple", SIMPLE_HEADER),
        (PluginKind::Transformation, "RegexRouter", ROUTER),
        (PluginKind::Predicate, "TopicNameMatches", TOPIC_MATCHES),
        (PluginKind::Transformation, REPLACE_VALUE, REPLACE_VALUE),
    ] {
        let found = set.find(kind, name).unwrap();
        assert_eq!((found.class, found.kind()), (expected, kind), "{name}");
    }
}

#[test]
fn key_and_value_short_names_resolve_only_if_unambiguous() {
    let set = set();
    assert_eq!(
        class(set.find(PluginKind::Transformation, "Value")),
        Err("Class Value could not be found.".to_owned())
    );
    // Only one class in this set has a `$Key` variant, so that name is unambiguous.
    assert_eq!(
        class(set.find(PluginKind::Transformation, "Key")),
        Ok(REPLACE_KEY)
    );
}

#[test]
fn short_name_shared_by_two_plugin_kinds_resolves_to_neither() {
    let set = PluginSet::new(vec![
        transform("a.Mask"),
        converter("b.MaskConverter"),
        source("c.Mask"),
    ]);
    assert!(set.find(PluginKind::Transformation, "Mask").is_err());
    assert!(set.find(PluginKind::Converter, "Mask").is_err());
    assert_eq!(
        class(set.find(PluginKind::Converter, "MaskConverter")),
        Ok("b.MaskConverter")
    );
    assert_eq!(
        class(set.find_connector("Mask")),
        Ok("c.Mask"),
        "connectors are also compared one by one"
    );
}

#[test]
fn pruned_name_cuts_at_the_last_occurrence_of_the_kind_suffix() {
    let set = PluginSet::new(vec![source("a.MyConnectorConnectorV2"), source("a.Connector")]);
    assert_eq!(
        class(set.find_connector("MyConnector")),
        Ok("a.MyConnectorConnectorV2")
    );
    assert_eq!(class(set.find_connector("Connector")), Ok("a.Connector"));
}

#[test]
fn wrong_plugin_kind_error_names_the_missing_interface() {
    assert_eq!(
        class(set().find(PluginKind::Converter, FILE_SOURCE)),
        Err(format!(
            "Class class {FILE_SOURCE} does not implement the Converter interface"
        ))
    );
    assert_eq!(
        class(set().find(PluginKind::Transformation, "JsonConverter")),
        Err(format!(
            "Class class {JSON} does not implement the Transformation interface"
        ))
    );
}

#[test]
fn abstract_transform_error_suggests_its_key_and_value_variants() {
    assert_eq!(
        class(set().find(
            PluginKind::Transformation,
            "org.apache.kafka.connect.transforms.ReplaceField"
        )),
        Err(format!(
            "This class is abstract and cannot be created. Did you mean {REPLACE_KEY}, {REPLACE_VALUE}?"
        ))
    );
}

#[test]
fn alias_resolves_unless_a_class_has_the_same_name() {
    let mut aliased = source("a.OneConnector");
    aliased.aliases = &["old.OneConnector", "b.TwoConnector", "Uno"];
    let set = PluginSet::new(vec![aliased, source("b.TwoConnector")]);
    assert_eq!(
        class(set.find_connector("old.OneConnector")),
        Ok("a.OneConnector")
    );
    assert_eq!(class(set.find_connector("Uno")), Ok("a.OneConnector"));
    assert_eq!(class(set.find_connector("b.TwoConnector")), Ok("b.TwoConnector"));
}

#[test]
fn alias_takes_precedence_over_an_ambiguous_short_name() {
    let mut first = source("a.OneConnector");
    first.aliases = &["OneConnector", "One"];
    let set = PluginSet::new(vec![first, source("b.OneConnector")]);
    for name in ["OneConnector", "One"] {
        assert_eq!(class(set.find_connector(name)), Ok("a.OneConnector"));
    }
    assert_eq!(class(set.find_connector("b.OneConnector")), Ok("b.OneConnector"));
}

#[test]
fn empty_plugin_set_finds_and_lists_no_plugins() {
    assert!(PluginSet::default().find_any("Json").is_none());
    assert!(PluginSet::new(Vec::new()).list(false).is_empty());
}

#[test]
fn find_any_resolves_plugins_of_every_kind() {
    let set = set();
    assert_eq!(
        set.find_any("Json").map(|p| (p.class, p.kind())),
        Some((JSON, PluginKind::Converter))
    );
    assert_eq!(set.find_any("FileStreamSink").map(|p| p.class), Some(FILE_SINK));
    assert!(set.find_any("nope").is_none());
}

//! Towpath's versions of the two test connectors in `java/`: a source that sends the records in a file, and a sink that
//! logs each record that it receives. The test transform `Funnel` is here too.

mod funnel;
mod journal;
mod sink;
mod source;

use towpath_connect::{ConfigDef, ConfigKey, Plugin, PluginFactory};

use self::sink::RecordSink;
use self::source::RecordSource;
use crate::keys::{FUNNEL, INPUT, JOURNAL, SINK, SOURCE, TOPIC_PREFIX};

/// The connectors as plugins of a worker.
pub(crate) fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: FUNNEL,
            aliases: &[],
            version: "1",
            config_def: funnel::config_def,
            factory: PluginFactory::Transform(funnel::create),
        },
        Plugin {
            class: SINK,
            aliases: &[],
            version: "1",
            config_def: sink_config,
            factory: PluginFactory::Sink(|| Box::new(RecordSink::default())),
        },
        Plugin {
            class: SOURCE,
            aliases: &[],
            version: "1",
            config_def: source_config,
            factory: PluginFactory::Source(|| Box::new(RecordSource::default())),
        },
    ]
}

fn sink_config() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::string(JOURNAL)
            .high()
            .doc("Where the records are written to"),
    )
}

fn source_config() -> ConfigDef {
    sink_config()
        .define(
            ConfigKey::string(INPUT)
                .high()
                .doc("The records, a JSON object a line"),
        )
        .define(
            ConfigKey::string(TOPIC_PREFIX)
                .default("")
                .high()
                .doc("Put before the topic of each record"),
        )
}

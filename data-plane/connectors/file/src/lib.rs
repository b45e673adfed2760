//! FileStreamSource copies the lines of one file (or standard input) to a topic. FileStreamSink writes records as lines
//! to one file (or standard output). Multiple files and multi-line records are not supported.

mod follower;
mod input;
mod lines;
mod output;
mod reader;
mod rotation;
mod sink;
mod source;
mod text_file;
mod validation;

pub use sink::{FileStreamSinkConnector, FileStreamSinkTask};
pub use source::{FileStreamSourceConnector, FileStreamSourceTask};

use towpath_connect::{KAFKA_CONNECT_VERSION, Plugin, PluginFactory};

const FILE: &str = "file";

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![
        Plugin {
            class: "org.apache.kafka.connect.file.FileStreamSinkConnector",
            aliases: &[],
            // These connectors ship with Kafka Connect, so clients expect its version.
            version: KAFKA_CONNECT_VERSION,
            config_def: sink::config_def,
            factory: PluginFactory::Sink(|| Box::new(FileStreamSinkConnector::default())),
        },
        Plugin {
            class: "org.apache.kafka.connect.file.FileStreamSourceConnector",
            aliases: &[],
            version: KAFKA_CONNECT_VERSION,
            config_def: source::config_def,
            factory: PluginFactory::Source(|| Box::new(FileStreamSourceConnector::default())),
        },
    ]
}

//! Sinks for S3, Google Cloud Storage and Azure Blob Storage. `naming` chooses a record's object and `format` encodes the
//! record as a row. Rows wait in a `batch` until `rotation` closes it, and then the batch is uploaded to the `bucket`.

mod batch;
mod bucket;
mod connector;
mod expiry;
mod format;
mod keys;
mod metadata;
mod naming;
mod overwrites;
mod projection;
mod rotation;
mod settings;
mod spool;
mod stamp;
mod task;
mod warnings;
mod zone;

use towpath_connect::{Plugin, PluginFactory};
use towpath_connector_kit::ConnectorClass;

use crate::connector::StorageSinkConnector;
use crate::keys::Flavour;

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    // This is a macro because `Plugin` holds function pointers, which cannot capture the `Flavour`.
    macro_rules! plugin {
        ($flavour:ident, $class:literal) => {
            Plugin {
                class: $class,
                aliases: &[],
                version: env!("CARGO_PKG_VERSION"),
                config_def: || Flavour::$flavour.keys(),
                factory: PluginFactory::Sink(|| Box::new(StorageSinkConnector::new(Flavour::$flavour))),
            }
        };
    }

    vec![
        plugin!(S3, "io.confluent.connect.s3.S3SinkConnector"),
        plugin!(Gcs, "io.confluent.connect.gcs.GcsSinkConnector"),
        plugin!(
            Azure,
            "io.confluent.connect.azure.blob.AzureBlobStorageSinkConnector"
        ),
        plugin!(
            Aiven,
            "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector"
        ),
    ]
}

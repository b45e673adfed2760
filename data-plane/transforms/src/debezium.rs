//! Debezium's transforms and converters for change data capture (CDC) events.

mod binary_data_converter;
mod by_logical_table_router;
mod choice;
mod cloud_events;
mod decode_message_content;
mod envelope;
mod event_router;
mod extract_changed_record_state;
mod extract_new_record_state;
mod header_to_value;
mod json_payload;
mod names;
mod partition_routing;
mod release;
mod timezone_converter;

use towpath_connect::Plugin;

use crate::plugin;
use by_logical_table_router::ByLogicalTableRouter;
use decode_message_content::DecodeMessageContent;
use event_router::EventRouter;
use extract_changed_record_state::ExtractChangedRecordState;
use extract_new_record_state::ExtractNewRecordState;
use header_to_value::HeaderToValue;
use partition_routing::PartitionRouting;
use timezone_converter::TimezoneConverter;

pub(crate) fn plugins() -> Vec<Plugin> {
    let extract = plugin(
        "io.debezium.transforms.ExtractNewRecordState",
        extract_new_record_state::config_def,
        |config| Ok(Box::new(ExtractNewRecordState::new(config)?)),
    );
    let [binary_data, binary_header] = binary_data_converter::plugins();

    vec![
        Plugin {
            aliases: &["io.debezium.transforms.UnwrapFromEnvelope"],
            ..extract
        },
        plugin(
            "io.debezium.transforms.ByLogicalTableRouter",
            by_logical_table_router::config_def,
            |config| Ok(Box::new(ByLogicalTableRouter::new(config)?)),
        ),
        plugin(
            "io.debezium.transforms.ToLogicalTopicRouter",
            by_logical_table_router::topic_router_config_def,
            |config| Ok(Box::new(ByLogicalTableRouter::topic_router(config)?)),
        ),
        plugin(
            "io.debezium.transforms.outbox.EventRouter",
            event_router::config_def,
            |config| Ok(Box::new(EventRouter::new(config)?)),
        ),
        plugin(
            "io.debezium.transforms.ExtractChangedRecordState",
            extract_changed_record_state::config_def,
            |config| Ok(Box::new(ExtractChangedRecordState::new(config)?)),
        ),
        plugin(
            "io.debezium.transforms.HeaderToValue",
            header_to_value::config_def,
            |config| Ok(Box::new(HeaderToValue::new(config)?)),
        ),
        plugin(
            "io.debezium.transforms.TimezoneConverter",
            timezone_converter::config_def,
            |config| Ok(Box::new(TimezoneConverter::new(config)?)),
        ),
        plugin(
            "io.debezium.transforms.partitions.PartitionRouting",
            partition_routing::config_def,
            |config| Ok(Box::new(PartitionRouting::new(config)?)),
        ),
        plugin(
            "io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent",
            decode_message_content::config_def,
            |config| Ok(Box::new(DecodeMessageContent::new(config)?)),
        ),
        binary_data,
        binary_header,
        cloud_events::plugin(),
    ]
}

#[cfg(test)]
mod tests;

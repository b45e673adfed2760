//! Debezium's transforms for change data capture (CDC) events.

mod by_logical_table_router;
mod choice;
mod envelope;
mod event_router;
mod extract_new_record_state;
mod release;

use towpath_connect::Plugin;

use crate::plugin;
use by_logical_table_router::ByLogicalTableRouter;
use event_router::EventRouter;
use extract_new_record_state::ExtractNewRecordState;

pub(crate) fn plugins() -> Vec<Plugin> {
    let extract = plugin(
        "io.debezium.transforms.ExtractNewRecordState",
        extract_new_record_state::config_def,
        |config| Ok(Box::new(ExtractNewRecordState::new(config)?)),
    );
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
    ]
}

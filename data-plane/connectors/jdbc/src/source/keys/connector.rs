//! Keys of the Connector group (polling, batch sizes, topics, time handling), and the internal keys for tasks.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};
use towpath_connector_kit::key::{flag, int, list, long, text};
use towpath_sql_client::keys::Titled;

use super::*;
use crate::keys::{TIMEZONE, in_group, timezone, words};

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let groups = [pace(flavour), limits(flavour), output(flavour)];
    let mut keys = in_group("Connector", groups.concat());
    keys.extend(task_keys());
    keys
}

fn pace(flavour: Flavour) -> Vec<ConfigKey> {
    let batch = match flavour {
        Flavour::Confluent => 1000,
        Flavour::Aiven => 100,
    };
    vec![
        list(TABLE_TYPES, "TABLE")
            .low()
            .titled(Width::Medium, "Table Types")
            .doc("The table types to copy, for example `TABLE`, `VIEW`, `MATERIALIZED VIEW`, `PARTITIONED TABLE`."),
        int(POLL_INTERVAL, 5000)
            .high()
            .titled(Width::Short, "Poll Interval (ms)")
            .doc("Milliseconds from the end of one read of a table to the beginning of the next."),
        int(BATCH_MAX_ROWS, batch)
            .valid(Validator::AtLeast(1))
            .low()
            .titled(Width::Short, "Max Rows Per Batch")
            .doc("The maximum number of rows per batch."),
        long(TABLE_POLL_INTERVAL, 60_000)
            .low()
            .titled(Width::Short, "Metadata Change Monitoring Interval (ms)")
            .doc("The interval between checks for added or removed tables, in milliseconds."),
    ]
}

fn limits(flavour: Flavour) -> Vec<ConfigKey> {
    if flavour == Flavour::Aiven {
        return Vec::new();
    }
    vec![
        int(MAX_BUFFER, 0)
            .low()
            .titled(Width::Short, "Max Buffer Size")
            .doc("The maximum number of rows to read ahead; 0 means four batches."),
        long(LINGER, 5000)
            .low()
            .titled(Width::Short, "Poll Linger (ms)")
            .doc("The maximum time to wait for rows before returning an empty batch, in milliseconds."),
        long(STARTUP_LIMIT, 10_000)
            .low()
            .doc("How long the start waits for the first list of tables, in milliseconds.")
            .internal(),
    ]
}

fn output(flavour: Flavour) -> Vec<ConfigKey> {
    let prefix = ConfigKey::string(TOPIC_PREFIX)
        .high()
        .valid(Validator::Custom(validators::topic_prefix));
    let prefix = match flavour {
        Flavour::Confluent => prefix.default(""),
        Flavour::Aiven => prefix,
    };

    let mut keys = vec![
        prefix
            .titled(Width::Medium, "Topic Prefix")
            .doc("The prefix added to a table name to form its topic name. With a query, it is the full topic name."),
        long(DELAY, 0)
            .high()
            .titled(Width::Medium, "Delay Interval (ms)")
            .doc(
                "How long to wait after a row's timestamp before reading it, in milliseconds, so that transactions \
                 that started earlier but commit later are not missed.",
            ),
        text(TIMEZONE, "UTC")
            .valid(Validator::Custom(timezone))
            .titled(Width::Medium, "DB time zone")
            .doc("The time zone of date-time values that the database stores without a zone."),
    ];

    if flavour == Flavour::Confluent {
        keys.push(
            text(GRANULARITY, "connect_logical")
                .valid(Validator::OneOf(choices::GRANULARITIES))
                .recommended(words(choices::GRANULARITIES))
                .low()
                .titled(Width::Medium, "Timestamp granularity for timestamp columns")
                .doc(
                    "How timestamps are represented: `connect_logical` is Connect's Timestamp, with millisecond \
                     precision; the others are numbers or strings with microsecond or nanosecond precision.",
                ),
        );
    }
    keys
}

fn task_keys() -> Vec<ConfigKey> {
    vec![
        text(TABLES, "").doc("The tables of this task.").internal(),
        flag(TABLES_FETCHED, false)
            .doc("Whether the tables are known yet.")
            .internal(),
        long(SHUTDOWN_TIMEOUT, 10_000)
            .low()
            .doc("How long a stopping task waits for its current read to end, in milliseconds.")
            .internal(),
    ]
}

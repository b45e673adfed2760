//! Keys of the Connector group (polling, batch sizes, topics, time handling), and the internal keys for tasks.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};

use super::*;

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let groups = [pace(flavour), limits(flavour), output(flavour)];
    let mut keys = in_group("Connector", groups.concat());
    keys.extend(task_keys());
    keys
}

fn pace(flavour: Flavour) -> Vec<ConfigKey> {
    let batch = match flavour {
        Flavour::Confluent => "1000",
        Flavour::Aiven => "100",
    };
    vec![
        titled(
            ConfigKey::list(TABLE_TYPES).default("TABLE").low(),
            Width::Medium,
            "Table Types",
            "The table types to copy, for example `TABLE`, `VIEW`, `MATERIALIZED VIEW`, `PARTITIONED TABLE`.",
        ),
        titled(
            ConfigKey::int(POLL_INTERVAL).default("5000").high(),
            Width::Short,
            "Poll Interval (ms)",
            "Milliseconds from the end of one read of a table to the beginning of the next.",
        ),
        titled(
            ConfigKey::int(BATCH_MAX_ROWS)
                .default(batch)
                .valid(Validator::AtLeast(1))
                .low(),
            Width::Short,
            "Max Rows Per Batch",
            "The maximum number of rows per batch.",
        ),
        titled(
            ConfigKey::long(TABLE_POLL_INTERVAL).default("60000").low(),
            Width::Short,
            "Metadata Change Monitoring Interval (ms)",
            "The interval between checks for added or removed tables, in milliseconds.",
        ),
    ]
}

fn limits(flavour: Flavour) -> Vec<ConfigKey> {
    if flavour == Flavour::Aiven {
        return Vec::new();
    }
    vec![
        titled(
            ConfigKey::int(MAX_BUFFER).default("0").low(),
            Width::Short,
            "Max Buffer Size",
            "The maximum number of rows to read ahead; 0 means four batches.",
        ),
        titled(
            ConfigKey::long(LINGER).default("5000").low(),
            Width::Short,
            "Poll Linger (ms)",
            "The maximum time to wait for rows before returning an empty batch, in milliseconds.",
        ),
        ConfigKey::long(STARTUP_LIMIT)
            .default("10000")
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
        titled(
            prefix,
            Width::Medium,
            "Topic Prefix",
            "The prefix added to a table name to form its topic name. With a query, it is the full topic name.",
        ),
        titled(
            ConfigKey::long(DELAY).default("0").high(),
            Width::Medium,
            "Delay Interval (ms)",
            "How long to wait after a row's timestamp before reading it, in milliseconds, so that transactions that \
             started earlier but commit later are not missed.",
        ),
        titled(
            ConfigKey::string(TIMEZONE)
                .default("UTC")
                .valid(Validator::Custom(validators::timezone)),
            Width::Medium,
            "DB time zone",
            "The time zone of date-time values that the database stores without a zone.",
        ),
    ];
    if flavour == Flavour::Confluent {
        keys.push(titled(
            ConfigKey::string(GRANULARITY)
                .default("connect_logical")
                .valid(Validator::OneOf(choices::GRANULARITIES))
                .recommended(choices::GRANULARITIES.iter().map(|&word| word.to_owned()).collect())
                .low(),
            Width::Medium,
            "Timestamp granularity for timestamp columns",
            "How timestamps are represented: `connect_logical` is Connect's Timestamp, with millisecond precision; \
             the others are numbers or strings with microsecond or nanosecond precision.",
        ));
    }
    keys
}

fn task_keys() -> Vec<ConfigKey> {
    vec![
        ConfigKey::string(TABLES)
            .default("")
            .doc("The tables of this task.")
            .internal(),
        ConfigKey::boolean(TABLES_FETCHED)
            .default("false")
            .doc("Whether the tables are known yet.")
            .internal(),
        ConfigKey::long(SHUTDOWN_TIMEOUT)
            .default("10000")
            .low()
            .doc("How long a stopping task waits for its current read to end, in milliseconds.")
            .internal(),
    ]
}

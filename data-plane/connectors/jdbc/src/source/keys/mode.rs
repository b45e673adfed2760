//! Keys of the Mode group: how new and changed rows are detected.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};
use towpath_connector_kit::key::{flag, int, list, long, text};
use towpath_sql_client::keys::{ISOLATION, Titled};

use super::*;
use crate::keys::{AIVEN_QUOTE, QUOTE, in_group, words};

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let groups = [mode(flavour), columns(flavour), initial(flavour), query(flavour)];
    in_group("Mode", groups.concat())
}

fn mode(flavour: Flavour) -> Vec<ConfigKey> {
    let mode = ConfigKey::string(MODE)
        .high()
        .valid(Validator::OneOf(choices::MODES));
    let mode = match flavour {
        Flavour::Confluent => mode.default(""),
        Flavour::Aiven => mode,
    };
    vec![
        mode.dependents(&[INCREMENTING, TIMESTAMP, VALIDATE_NON_NULL])
            .recommended(words(choices::MODES.get(1..).unwrap_or_default()))
            .titled(Width::Medium, "Table Loading Mode")
            .doc(
                "Which rows each poll reads. `bulk`: all rows. `incrementing`: rows with a larger value in a strictly \
                 increasing column. `timestamp`: rows with a later modification time. `timestamp+incrementing`: uses \
                 both columns, which is the most reliable way to detect changed rows.",
            ),
    ]
}

fn columns(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        text(INCREMENTING, "")
            .titled(Width::Medium, "Incrementing Column Name")
            .doc(
                "The strictly increasing column that identifies new rows. Empty means the table's auto-increment \
                 column. It must not be nullable.",
            ),
        list(TIMESTAMP, "")
            .titled(Width::Medium, "Timestamp Column Name")
            .doc(
                "The column with the time of the last change. If several are listed, the first non-null value is \
                 used. At least one must not be nullable.",
            ),
    ];

    if flavour == Flavour::Confluent {
        let mapping = |name: &str| {
            let check = Validator::Custom(validators::column_mapping);
            list(name, "").valid(check)
        };
        keys.push(
            mapping(TIMESTAMP_MAPPING)
                .titled(Width::Long, "Timestamp columns mapping")
                .doc(
                    "Timestamp columns by table: entries `REGEX:[COLUMN|COLUMN]`, of which exactly one must match the \
                     whole name of each table. Instead of `timestamp.column.name`.",
                ),
        );
        keys.push(
            mapping(INCREMENTING_MAPPING)
                .titled(Width::Long, "Incrementing column mapping")
                .doc(
                    "The incrementing column by table: entries `REGEX:COLUMN`, of which exactly one must match the \
                     whole name of each table. Instead of `incrementing.column.name`.",
                ),
        );
    }
    keys
}

fn initial(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = match flavour {
        Flavour::Confluent => vec![
            ConfigKey::long(TIMESTAMP_INITIAL)
                .default_null()
                .low()
                .titled(Width::Medium, "Unix time value of initial timestamp")
                .doc(
                    "The timestamp to start from if no offset is stored, in milliseconds since 1970; -1 means the \
                     current time. By default, all rows are read.",
                ),
        ],
        Flavour::Aiven => vec![
            long(AIVEN_TIMESTAMP_INITIAL, 0)
                .low()
                .titled(Width::Medium, "Unix time value of initial timestamp")
                .doc(
                    "The timestamp to start from if no offset is stored, in milliseconds since 1970. If it is not \
                     set, all rows are read.",
                ),
            long(AIVEN_INCREMENTING_INITIAL, -1)
                .low()
                .titled(Width::Medium, "Initial incrementing value")
                .doc(
                    "If no offset is stored, only rows with a larger incrementing value are read. If it is not set, \
                     all rows are read.",
                ),
        ],
    };

    keys.push(
        flag(VALIDATE_NON_NULL, true)
            .low()
            .titled(Width::Short, "Validate Non Null")
            .doc(
                "Whether the incrementing column, and at least one timestamp column, must be NOT NULL. A row with a \
                 null there is never read.",
            ),
    );
    keys.push(
        long(LOOK_BACK, 60_000)
            .valid(Validator::AtLeast(0))
            .low()
            .titled(Width::Short, "Look back for late rows (ms)")
            .doc(
                "How far, in milliseconds, a timestamp mode looks back for rows that have arrived out of order. In \
                 `incrementing` mode, any positive value makes the connector look for the IDs that it has not seen.",
            ));
    keys.push(long(OPEN_TRANSACTIONS_WAIT, 600_000)
            .valid(Validator::AtLeast(0))
            .low()
            .titled(Width::Short, "Wait for open transactions (ms)")
            .doc(
                "The maximum time, in milliseconds, to hold back new rows while an open transaction may still commit \
                 earlier rows; 0 disables the wait. Not used for SQLite, which has one writer at a \
                 time.",
            ),
    );
    keys
}

fn query(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        text(QUERY, "")
            .titled(Width::Long, "Query")
            .doc(
                "A SELECT statement whose rows are copied instead of tables. It may have its own conditions, joins \
                 and order in every mode; a trailing limit caps the number of new rows per read. The topic is \
                 `topic.prefix`.",
            ),
    ];

    if flavour == Flavour::Aiven {
        keys.push(
            flag(AIVEN_QUOTE, true)
                .titled(Width::Short, "Quote Identifiers")
                .doc("Whether names of tables and columns are quoted."),
        );
        keys.push(
            flag(AIVEN_QUALIFY, true)
                .low()
                .titled(Width::Short, "Table Names Qualify")
                .doc(
                    "Whether queries qualify table names with the schema or database. If `false`, the \
                     database session resolves the unqualified names.",
                ),
        );
        return keys;
    }

    keys.extend([
        ConfigKey::password(QUERY_MASKED)
            .default("")
            .titled(Width::Long, "Query (masked)")
            .doc("Like `query`, but hidden like a password. Cannot be set together with `query`."),
        text(QUOTE, "ALWAYS")
            .valid(Validator::OneOfIgnoreCase(&["always", "never"]))
            .titled(Width::Medium, "Quote Identifiers")
            .doc("Whether names of tables and columns are quoted: `always` or `never`."),
        text(QUERY_SUFFIX, "")
            .low()
            .titled(Width::Medium, "Query suffix")
            .doc("Text to put at the very end of each query, for example `LIMIT 1000`."),
        text(ISOLATION, "DEFAULT")
            .valid(Validator::OneOf(choices::ISOLATIONS))
            .low()
            .titled(Width::Medium, "Transaction Isolation Mode")
            .doc(
                "The isolation level of the connection's transactions; with `DEFAULT` a read sees what was committed \
                 when it began.",
            ),
        int(RETRY_ATTEMPTS, -1)
            .low()
            .titled(Width::Short, "Query Retry Attempts")
            .doc(
                "The maximum number of attempts for a query that fails with a transient error before the task fails; \
                 -1 means unlimited. Lost connections do not count.",
            ),
    ]);
    keys
}

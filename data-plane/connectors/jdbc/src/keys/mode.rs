//! Keys of the Mode group: how new and changed rows are detected.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};

use super::*;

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
    vec![titled(
        mode.dependents(&[INCREMENTING, TIMESTAMP, VALIDATE_NON_NULL])
            .recommended(choices::words(choices::MODES.get(1..).unwrap_or_default())),
        Width::Medium,
        "Table Loading Mode",
        "Which rows each poll reads. `bulk`: all rows. `incrementing`: rows with a larger value in a strictly \
         increasing column. `timestamp`: rows with a later modification time. `timestamp+incrementing`: uses both \
         columns, which is the most reliable way to detect changed rows.",
    )]
}

fn columns(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        titled(
            ConfigKey::string(INCREMENTING).default(""),
            Width::Medium,
            "Incrementing Column Name",
            "The strictly increasing column that identifies new rows. Empty means the table's auto-increment column. \
             It must not be nullable.",
        ),
        titled(
            ConfigKey::list(TIMESTAMP).default(""),
            Width::Medium,
            "Timestamp Column Name",
            "The column with the time of the last change. If several are listed, the first non-null value is used. At \
             least one must not be nullable.",
        ),
    ];
    if flavour == Flavour::Confluent {
        let mapping = |name: &str| {
            let check = Validator::Custom(validators::column_mapping);
            ConfigKey::list(name).default("").valid(check)
        };
        keys.push(titled(
            mapping(TIMESTAMP_MAPPING),
            Width::Long,
            "Timestamp columns mapping",
            "Timestamp columns by table: entries `REGEX:[COLUMN|COLUMN]`, of which exactly one must match the whole \
             name of each table. Instead of `timestamp.column.name`.",
        ));
        keys.push(titled(
            mapping(INCREMENTING_MAPPING),
            Width::Long,
            "Incrementing column mapping",
            "The incrementing column by table: entries `REGEX:COLUMN`, of which exactly one must match the whole name \
             of each table. Instead of `incrementing.column.name`.",
        ));
    }
    keys
}

fn initial(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = match flavour {
        Flavour::Confluent => vec![titled(
            ConfigKey::long(TIMESTAMP_INITIAL).default_null().low(),
            Width::Medium,
            "Unix time value of initial timestamp",
            "The timestamp to start from if no offset is stored, in milliseconds since 1970; -1 means the current \
             time. By default, all rows are read.",
        )],
        Flavour::Aiven => vec![
            titled(
                ConfigKey::long(AIVEN_TIMESTAMP_INITIAL).default("0").low(),
                Width::Medium,
                "Unix time value of initial timestamp",
                "The timestamp to start from if no offset is stored, in milliseconds since 1970. If it is not set, \
                 all rows are read.",
            ),
            titled(
                ConfigKey::long(AIVEN_INCREMENTING_INITIAL).default("-1").low(),
                Width::Medium,
                "Initial incrementing value",
                "If no offset is stored, only rows with a larger incrementing value are read. If it is not set, all \
                 rows are read.",
            ),
        ],
    };
    keys.push(titled(
        ConfigKey::boolean(VALIDATE_NON_NULL).default("true").low(),
        Width::Short,
        "Validate Non Null",
        "Whether the incrementing column, and at least one timestamp column, must be NOT NULL. A row with a null \
         there is never read.",
    ));
    keys.push(titled(
        ConfigKey::long(OPEN_TRANSACTIONS_WAIT)
            .default("600000")
            .valid(Validator::AtLeast(0))
            .low(),
        Width::Short,
        "Wait for open transactions (ms)",
        "The maximum time, in milliseconds, to hold back new rows while an open transaction may still commit earlier \
         rows to the same table; 0 disables the wait. Not used for SQLite, which has one writer at a time.",
    ));
    keys
}

fn query(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![titled(
        ConfigKey::string(QUERY).default(""),
        Width::Long,
        "Query",
        "A SELECT statement whose rows are copied instead of tables. It may have its own conditions, joins and order \
         in every mode; a trailing limit caps the number of new rows per read. The topic is `topic.prefix`.",
    )];
    if flavour == Flavour::Aiven {
        keys.push(titled(
            ConfigKey::boolean(AIVEN_QUOTE).default("true"),
            Width::Short,
            "Quote Identifiers",
            "Whether names of tables and columns are quoted.",
        ));
        keys.push(titled(
            ConfigKey::boolean(AIVEN_QUALIFY).default("true").low(),
            Width::Short,
            "Table Names Qualify",
            "Whether tables are read by their name with schema or database. `false` leaves it to the session which \
             table is meant.",
        ));
        return keys;
    }
    keys.extend([
        titled(
            ConfigKey::password(QUERY_MASKED).default(""),
            Width::Long,
            "Query (masked)",
            "Like `query`, but hidden like a password. Cannot be set together with `query`.",
        ),
        titled(
            ConfigKey::string(QUOTE).default("ALWAYS").valid(Validator::OneOfIgnoreCase(&["always", "never"])),
            Width::Medium,
            "Quote Identifiers",
            "Whether names of tables and columns are quoted: `always` or `never`.",
        ),
        titled(
            ConfigKey::string(QUERY_SUFFIX).default("").low(),
            Width::Medium,
            "Query suffix",
            "Text to put at the very end of each query, for example `LIMIT 1000`.",
        ),
        titled(
            ConfigKey::string(ISOLATION).default("DEFAULT").valid(Validator::OneOf(choices::ISOLATIONS)).low(),
            Width::Medium,
            "Transaction Isolation Mode",
            "The isolation level of the connection's transactions; with `DEFAULT` a read sees what was committed when it \
             began.",
        ),
        titled(
            ConfigKey::int(RETRY_ATTEMPTS).default("-1").low(),
            Width::Short,
            "Query Retry Attempts",
            "The maximum number of attempts for a query that fails with a transient error before the task fails; -1 \
             means unlimited. Lost connections do not count.",
        ),
    ]);
    keys
}

//! Keys of the Database group: the connection, table selection, and number and date mapping.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};

use super::*;

pub(super) const URL_DOC: &str = "Where the database is: `jdbc:mysql://HOST:PORT/DATABASE`, `jdbc:mariadb://…`, \
     `jdbc:postgresql://…` or `jdbc:sqlite:/PATH/FILE`. Several hosts, separated by commas, are tried in order. User, \
     password and driver properties may follow after a question mark.";

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let groups = [
        login(flavour),
        connection(flavour),
        filters(flavour),
        numbers(),
        dialect(flavour),
    ];
    in_group("Database", groups.concat())
}

fn login(flavour: Flavour) -> Vec<ConfigKey> {
    let url = ConfigKey::string(URL)
        .valid(Validator::Custom(validators::url))
        .high();
    let url = match flavour {
        Flavour::Confluent => url.default(""),
        Flavour::Aiven => url,
    };
    let mut keys = vec![titled(
        url.dependents(&[WHITELIST, BLACKLIST]),
        Width::Long,
        "JDBC URL",
        URL_DOC,
    )];
    keys.extend(user());
    keys
}

pub(super) fn user() -> Vec<ConfigKey> {
    vec![
        titled(
            ConfigKey::string(USER).default_null().high(),
            Width::Long,
            "JDBC User",
            "The name to log in with.",
        ),
        titled(
            ConfigKey::password(PASSWORD).default_null().high(),
            Width::Short,
            "JDBC Password",
            "The password to log in with.",
        ),
    ]
}

pub(super) fn connection(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        titled(
            ConfigKey::int(ATTEMPTS)
                .default("3")
                .valid(Validator::AtLeast(1))
                .low(),
            Width::Short,
            "JDBC connection attempts",
            "The number of connection attempts when the connector or a task starts. If the database is unavailable, \
             the status reports it and the start is retried indefinitely.",
        ),
        titled(
            ConfigKey::long(BACKOFF).default("10000").low(),
            Width::Short,
            "JDBC connection backoff (ms)",
            "The delay between connection attempts at startup, in milliseconds. After a lost connection, it is the \
             maximum backoff, capped at five seconds.",
        ),
    ];
    if flavour == Flavour::Confluent {
        keys.push(titled(
            ConfigKey::class(CREDENTIALS_PROVIDER)
                .default("io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider")
                .low(),
            Width::Long,
            "JDBC Credentials Provider Class",
            "A Java class that provides the user and password. Only the default, which reads `connection.user` and \
             `connection.password`, works here; use a config provider to fetch secrets from elsewhere.",
        ));
    }
    keys
}

fn filters(flavour: Flavour) -> Vec<ConfigKey> {
    let list = |name: &str| ConfigKey::list(name).default("");
    let names = "Each entry is a table name (optionally qualified or quoted), or a regular expression that matches the whole \
         name.";
    let mut keys = vec![
        titled(
            list(WHITELIST),
            Width::Long,
            "Table Whitelist",
            &format!(
                "The tables to copy; empty means all. {names} Cannot be set together with the other lists."
            ),
        ),
        titled(
            list(BLACKLIST),
            Width::Long,
            "Table Blacklist",
            &format!("The tables not to copy. {names} Cannot be set together with the other lists."),
        ),
    ];
    if flavour == Flavour::Confluent {
        keys.push(titled(
            list(INCLUDE).valid(Validator::Custom(validators::patterns)),
            Width::Long,
            "Table Include List",
            &format!("The tables to copy; empty means all. {names}"),
        ));
        keys.push(titled(
            list(EXCLUDE).valid(Validator::Custom(validators::patterns)),
            Width::Long,
            "Table Exclude List",
            &format!("The tables to exclude from `table.include.list`. {names}"),
        ));
    }
    keys.push(titled(
        ConfigKey::string(CATALOG_PATTERN).default_null(),
        Width::Short,
        "Catalog pattern",
        "The databases to search for tables, as a pattern with `%` and `_`. The default is the URL's database, or all \
         databases if the URL has none; a listed table that exists in exactly one other database is also found. Only \
         for MySQL and MariaDB.",
    ));
    keys.push(titled(
        ConfigKey::string(SCHEMA_PATTERN).default_null().high(),
        Width::Short,
        "Schema pattern",
        "The schemas to search for tables, as a pattern with `%` and `_`. Not set means all. Only for PostgreSQL.",
    ));
    keys
}

fn numbers() -> Vec<ConfigKey> {
    vec![
        titled(
            ConfigKey::boolean(NUMERIC_PRECISION_MAPPING)
                .default("false")
                .low(),
            Width::Short,
            "Map Numeric Values By Precision (deprecated)",
            "Use `numeric.mapping` instead; `true` is its `precision_only`.",
        ),
        titled(
            ConfigKey::string(NUMERIC_MAPPING)
                .default_null()
                .valid(Validator::Custom(validators::numeric_mapping))
                .recommended(choices::words(validators::NUMERIC_MAPPINGS))
                .low(),
            Width::Short,
            "Map Numeric Values, Integral or Decimal, By Precision and Scale",
            "How NUMERIC columns are mapped. `none`: Decimal. `precision_only`: an integer type if the scale is 0 and \
             the precision is at most 18. `best_fit`: also FLOAT64 if the scale is positive. `best_fit_eager_double`: \
             FLOAT64 even if that loses precision.",
        ),
        titled(
            ConfigKey::boolean(NUMERIC_MAPPING_DECIMAL).default("false").low(),
            Width::Short,
            "Map DECIMAL like NUMERIC",
            "Whether `numeric.mapping` also applies to DECIMAL columns, which are Decimal otherwise. All decimal \
             columns of MySQL and MariaDB are DECIMAL.",
        ),
    ]
}

fn dialect(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![titled(
        ConfigKey::string(DIALECT)
            .default("")
            .valid(Validator::Custom(validators::dialect))
            .low(),
        Width::Long,
        "Database Dialect",
        "The SQL dialect. It is detected from the URL, so there is no need to set it.",
    )];
    if flavour == Flavour::Confluent {
        keys.push(titled(
            ConfigKey::string(CALENDAR)
                .default("LEGACY")
                .valid(Validator::OneOfIgnoreCase(choices::CALENDARS))
                .low(),
            Width::Short,
            "Date Calendar System",
            "The calendar of dates before 1582-10-15: `LEGACY` is Julian, `PROLEPTIC_GREGORIAN` matches the \
             databases.",
        ));
    }
    keys
}

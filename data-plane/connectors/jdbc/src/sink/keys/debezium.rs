//! The configuration keys of Debezium's JDBC sink. `sink::debezium` maps them onto the sink's settings.

use towpath_connect::config_def::{ConfigKey, ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, UnsupportedKey, Width};
use towpath_connector_kit::change_events::SOURCE_PLACEHOLDERS;
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, long, optional, secret, text};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::{PASSWORD, Titled, URL, check_url};
use towpath_sql_client::url::JdbcUrl;

use super::{BATCH_SIZE, DELETE_ENABLED, TABLE_FORMAT, unsupported};
use crate::keys::{in_group, words};

pub(crate) const USERNAME: &str = "connection.username";
pub(crate) const TRUNCATE_ENABLED: &str = "truncate.enabled";
pub(crate) const COLLECTION_FORMAT: &str = "collection.name.format";
pub(crate) const KEY_MODE: &str = "primary.key.mode";
pub(crate) const KEY_FIELDS: &str = "primary.key.fields";
pub(crate) const INCLUDED_FIELDS: &str = "field.include.list";
pub(crate) const EXCLUDED_FIELDS: &str = "field.exclude.list";
pub(crate) const SCHEMA_EVOLUTION: &str = "schema.evolution";
pub(crate) const QUOTE_IDENTIFIERS: &str = "quote.identifiers";
pub(crate) const POSTGIS_SCHEMA: &str = "dialect.postgres.postgis.schema";
pub(crate) const FLUSH_RETRIES: &str = "flush.max.retries";
pub(crate) const FLUSH_DELAY: &str = "flush.retry.delay.ms";
pub(crate) const COLLECTION_NAMING: &str = "collection.naming.strategy";
/// The naming strategy that keeps a topic's dots.
pub(crate) const PASSTHROUGH_NAMING: &str = "io.debezium.sink.naming.PassthroughCollectionNamingStrategy";

pub(super) const NEEDS_JAVA: &str =
    "it needs the Java connector; put Debezium's JARs on `plugin.path` and set `java.host` to `shared`";

pub(crate) fn definition() -> ConfigDef {
    let groups = [
        in_group("Connection", connection()),
        in_group("Writes", writes()),
        in_group("Data Mapping", mapping()),
        in_group("Retries", retries()),
    ];
    let definition = ConfigDef::new()
        .define_all(groups.concat())
        .warn_with(unsupported::check_debezium_url);
    let unsupported = ignored().into_iter().chain(java_only());
    unsupported.fold(definition, ConfigDef::unsupported)
}

/// Towpath's keys that this class shares with Confluent's. `truncate.enabled` replaces `change.events.truncate`.
pub(crate) fn extensions() -> impl Iterator<Item = ConfigKey> {
    let keys = super::extensions().into_iter();
    keys.filter(|key| key.name != super::TRUNCATE_EVENTS)
}

fn one_of(name: &str, values: &'static [&'static str]) -> ConfigKey {
    choice(name, values).recommended(words(values))
}

fn connection() -> Vec<ConfigKey> {
    vec![
        ConfigKey::string(URL)
            .valid(Validator::Custom(url))
            .high()
            .titled(Width::Long, "JDBC URL")
            .doc(
                "Where the database is: `jdbc:postgresql://HOST:PORT/DATABASE`, `jdbc:mysql://…` or \
                 `jdbc:mariadb://…`. Driver properties may follow after a question mark.",
            ),
        optional(USERNAME)
            .high()
            .titled(Width::Long, "JDBC User")
            .doc("The database user."),
        secret(PASSWORD)
            .high()
            .titled(Width::Short, "JDBC Password")
            .doc("The database password."),
    ]
}

fn writes() -> Vec<ConfigKey> {
    let mut keys = vec![
        super::insert_mode(super::INSERT_MODES),
        int(BATCH_SIZE, 500)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Batch Size")
            .doc("The maximum number of rows per statement."),
        flag(DELETE_ENABLED, false)
            .titled(Width::Short, "Enable deletes")
            .doc(
                "Whether delete events and tombstones delete their row. Requires `primary.key.mode` `record_key`. \
                 `false` skips them. If unset, a sink that upserts or updates skips them too, and reports a known loss.",
            ),
        flag(TRUNCATE_ENABLED, false)
            .titled(Width::Short, "Apply Truncations")
            .doc("Whether a truncate event empties its table. `false` skips the event with a warning."),
        choice(SCHEMA_EVOLUTION, &["none", "basic", "validate-only"])
            .recommended(words(&["none", "basic"]))
            .titled(Width::Short, "Schema Evolution")
            .doc("`basic` creates missing tables and adds missing columns. Otherwise they fail the task."),
    ];
    keys.extend(extensions());
    keys
}

fn mapping() -> Vec<ConfigKey> {
    vec![
        text(COLLECTION_FORMAT, "${topic}")
            .valid(Validator::Custom(name_format))
            .titled(Width::Long, "Table Name Format")
            .doc(
                "The table name. `${topic}` is the topic name with underscores for its dots; `${source.db}`, \
                 `${source.schema}` and `${source.table}` come from a change event. A dot separates the schema from \
                 the table.",
            ),
        optional(TABLE_FORMAT)
            .valid(Validator::Custom(name_format))
            .low()
            .titled(Width::Long, "Table Name Format (deprecated)")
            .doc("The earlier name of `collection.name.format`, which takes precedence."),
        one_of(KEY_MODE, &["none", "kafka", "record_key", "record_value"])
            .high()
            .titled(Width::Medium, "Primary Key Mode")
            .doc("Where a row's key comes from. `kafka` is the topic, partition and offset."),
        list(KEY_FIELDS, "")
            .titled(Width::Long, "Primary Key Fields")
            .doc(
                "The fields that form the primary key, if a record has them; empty means all. If the record key is \
                 not a struct, give the name of its column.",
            ),
        list(INCLUDED_FIELDS, "")
            .titled(Width::Long, "Included Fields")
            .doc("The fields to write, including those of the key, as `FIELD` or `TOPIC:FIELD`; empty means all."),
        list(EXCLUDED_FIELDS, "")
            .titled(Width::Long, "Excluded Fields")
            .doc("The fields to omit, as `FIELD` or `TOPIC:FIELD`. Cannot be set together with `field.include.list`."),
        flag(QUOTE_IDENTIFIERS, false)
            .titled(Width::Short, "Quote Identifiers")
            .doc("Whether names keep their case. Otherwise columns, and tables in PostgreSQL, are in lower case."),
        text(POSTGIS_SCHEMA, "public")
            .low()
            .titled(Width::Medium, "PostGIS Schema")
            .doc("The schema of the types `geometry` and `geography` in PostgreSQL."),
    ]
}

fn retries() -> Vec<ConfigKey> {
    vec![
        int(FLUSH_RETRIES, 5)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Maximum Retries")
            .doc(super::MAX_RETRIES_DOC),
        long(FLUSH_DELAY, 1000)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Retry Backoff (millis)")
            .doc("The maximum delay between retries, in milliseconds."),
    ]
}

fn ignored() -> Vec<UnsupportedKey> {
    let pool = "each task has one connection";
    let zone = "as in Debezium 3.1, times without a zone are written unchanged, and instants in UTC";
    let reduction = "the sink omits a superseded upsert wherever that cannot change the result";
    vec![
        UnsupportedKey::ignored("connection.pool.*", pool),
        UnsupportedKey::ignored("hibernate.c3p0.*", pool),
        UnsupportedKey::ignored(
            "hibernate.dialect",
            "the dialect is detected from `connection.url`",
        ),
        UnsupportedKey::ignored("connection.restart.on.errors", "the sink always reconnects")
            .unless(&["true"]),
        UnsupportedKey::ignored("use.time.zone", zone).unless(&["UTC"]),
        UnsupportedKey::ignored("database.time_zone", zone).unless(&["UTC"]),
        UnsupportedKey::ignored("use.reduction.buffer", reduction).unless(&["false"]),
        UnsupportedKey::ignored(
            "dialect.sqlserver.identity.insert",
            "it applies only to SQL Server",
        )
        .unless(&["false"]),
    ]
}

/// The keys that name Java classes, unless those are the defaults, or that configure Hibernate.
fn java_only() -> Vec<UnsupportedKey> {
    const TABLE_NAMING: [&str; 2] = [
        "io.debezium.sink.naming.DefaultCollectionNamingStrategy",
        "io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy",
    ];
    const COLLECTION_NAMINGS: [&str; 3] = [TABLE_NAMING[0], TABLE_NAMING[1], PASSTHROUGH_NAMING];
    const COLUMN_NAMING: [&str; 2] = [
        "io.debezium.sink.naming.DefaultColumnNamingStrategy",
        "io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy",
    ];
    let key = |name| UnsupportedKey::blocking(name, NEEDS_JAVA);
    vec![
        key(COLLECTION_NAMING).unless(&COLLECTION_NAMINGS),
        key("table.naming.strategy").unless(&TABLE_NAMING),
        key("column.naming.strategy").unless(&COLUMN_NAMING),
        key("connection.provider").unless(&["org.hibernate.c3p0.internal.C3P0ConnectionProvider"]),
        key("hibernate.*"),
    ]
}

/// Validates a connection URL, and rejects SQLite. The error message omits the value, because a URL may contain a
/// password.
fn url(key: &str, value: &ConfigValue) -> Result<(), String> {
    let is_sqlite = |url: &str| JdbcUrl::parse(url).is_ok_and(|url| url.database == Database::Sqlite);
    match value {
        ConfigValue::String(url) if is_sqlite(url) => Err(format!(
            "`{key}` is for SQLite, which this class does not support; use `io.confluent.connect.jdbc.JdbcSinkConnector`"
        )),
        _ => check_url(key, value),
    }
}

fn name_format(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::String(format) = value else {
        return Ok(());
    };
    if format.is_empty() {
        return Err(invalid(key, value, "a table needs a name, such as `${topic}`"));
    }
    let known = SOURCE_PLACEHOLDERS
        .iter()
        .map(|name| format.matches(name).count());
    if known.sum::<usize>() == format.matches("${source.").count() {
        return Ok(());
    }
    let known = SOURCE_PLACEHOLDERS.join(", ");
    let problem = format!("with a source field other than {known}, {NEEDS_JAVA}");
    Err(invalid(key, value, &problem))
}

//! The configuration keys of the two connector classes.

pub(crate) mod claims;
pub(crate) mod ordered;

use towpath_cdc::debezium1;
use towpath_cdc::keys::{Defaults, NEEDS_JAVA, login};
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, UnsupportedKey};
use towpath_connector_kit::ConnectorClass;
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, long, optional, secret, text};
use towpath_mysql_wire::Flavor;

pub(crate) const DEFAULT_PORT: u16 = 3306;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    MySql,
    MariaDb,
}

impl Class {
    /// The server that the class is meant for, which also decides the form of its GTIDs.
    pub(crate) fn flavor(self) -> Flavor {
        match self {
            Self::MySql => Flavor::MySql,
            Self::MariaDb => Flavor::MariaDb,
        }
    }

    /// Debezium's name for the connector, in schemas, headers and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

impl ConnectorClass for Class {
    fn keys(self) -> ConfigDef {
        let login = login(
            DEFAULT_PORT.into(),
            "The user to log in as. It needs the replication privileges.",
        );
        let definition = towpath_cdc::keys::define(
            ConfigDef::new().define_all(login).define_all(connection(self)),
            Defaults::MYSQL,
        );
        let definition = towpath_mysql_history::define_keys(definition)
            .define_all(replication())
            .define_all(content())
            .define_all(ordered::keys())
            .warn_with(ordered::key_warnings)
            .pass_through("database.")
            .pass_through("driver.")
            .claim_with(claims::claims)
            .probe_claims_with(|config| Box::pin(claims::probe(config)))
            .warn_with(property_warnings)
            .warn_with(|config| debezium1::ignored_filters(config, "database"));

        unsupported(self)
            .into_iter()
            .chain(debezium1::filter_keys("database"))
            .chain(removed())
            .fold(definition, ConfigDef::unsupported)
    }
}

fn connection(class: Class) -> Vec<ConfigKey> {
    let tls_modes: &[&str] = match class {
        Class::MySql => &[
            "preferred",
            "disabled",
            "required",
            "verify_ca",
            "verify_identity",
        ],
        Class::MariaDb => &["disable", "trust", "verify-ca", "verify-full"],
    };

    vec![
        choice("database.ssl.mode", tls_modes)
            .doc("Whether TLS is used, and how the server's certificate is verified."),
        optional("database.ssl.truststore").doc("The file with the trusted certificate authorities."),
        secret("database.ssl.truststore.password").doc("The password of the truststore."),
        optional("database.ssl.keystore").doc("The file with the client's certificate and private key."),
        secret("database.ssl.keystore.password").doc("The password of the keystore."),
        int("connect.timeout.ms", 30_000)
            .valid(Validator::AtLeast(1))
            .low()
            .doc("The timeout for connecting and logging in."),
        long("connect.keep.alive.interval.ms", 60_000)
            .valid(Validator::AtLeast(1000))
            .doc("How long the replication connection may receive no data before the task reconnects."),
    ]
}

fn replication() -> Vec<ConfigKey> {
    const MODES: &[&str] = &["fail", "warn", "skip", "ignore"];
    vec![
        ConfigKey::long("database.server.id")
            .valid(Validator::Between(1, u32::MAX.into()))
            .high()
            .doc(
                "The server ID for reading the binlog. It must be unique among servers, replicas and \
                 connectors.",
            ),
        list("gtid.source.includes", "").low().doc("Regular expressions for the GTID sources to capture."),
        list("gtid.source.excludes", "").low().doc("Regular expressions for the GTID sources to exclude."),
        flag("gtid.source.filter.dml.events", true)
            .low()
            .doc("Whether row changes from excluded GTID sources are skipped."),
        flag("gtid.ignore.on.recovery", false)
            .low()
            .doc("Whether the task resumes at the offset's file and position even if the offset has GTIDs."),
        choice("inconsistent.schema.handling.mode", MODES)
            .doc("Whether a change to a table with an unknown definition fails the task, or is skipped with or without a warning."),
        text("snapshot.locking.mode", "minimal").doc(
            "How a snapshot blocks writes: `minimal` (while it reads the definitions), `extended` (until it ends), `none`, \
             `minimal_percona` or `minimal_percona_no_table_locks`.",
        ),
    ]
}

fn content() -> Vec<ConfigKey> {
    vec![
        list("database.include.list", "")
            .high()
            .doc("Regular expressions for the databases to capture."),
        list("database.exclude.list", "").doc("Regular expressions for the databases to exclude."),
        flag("include.query", false)
            .doc("Whether `source.query` has the statement that caused a change. The server must log it."),
        choice("bigint.unsigned.handling.mode", &["long", "precise"])
            .doc("How `BIGINT UNSIGNED` values are represented. If set to `long`, those from 2^63 are negative. If unset, they cannot be converted."),
        choice("boolean.handling.mode", &["boolean", "tinyint"]).doc(
            "How columns that streamed DDL declares as `BOOLEAN` are represented. With `boolean`, a value other than 0 and 1 \
             fails the task. With `tinyint`, they are integers, as in snapshots.",
        ),
        flag("enable.time.adjuster", false)
            .low()
            .doc("Whether the years 0 to 99 are mapped to 1970 to 2069."),
        flag("include.unknown.datatypes", false)
            .doc("Whether a column of an unsupported type is included as bytes instead of being omitted."),
        list("converters", "")
            .low()
            .doc("The name of a `TinyIntOneToBooleanConverter`. Its options are prefixed with `NAME.`."),
    ]
}

/// The keys of Debezium 1 that have no replacement.
fn removed() -> [UnsupportedKey; 3] {
    let removed =
        |name, advice: &str| UnsupportedKey::ignored(name, format!("it is from Debezium 1; {advice}"));
    [
        removed(
            "gtid.new.channel.position",
            "remove it, because a new GTID source is always read from its start",
        )
        .unless(&["earliest"]),
        removed(
            "snapshot.new.tables",
            "run `kcctl backfill` for a table that you add to the filters",
        )
        .unless(&["off"]),
        removed(
            "internal.implementation",
            "remove it, because there is only one implementation",
        ),
    ]
}

fn unsupported(class: Class) -> Vec<UnsupportedKey> {
    let java = |name| UnsupportedKey::blocking(name, NEEDS_JAVA);
    let ignored = UnsupportedKey::ignored;
    let silence = "a silent connection ends after `connect.keep.alive.interval.ms`";
    let client = "Towpath has its own client";

    let mut keys = vec![
        java("sourceinfo.struct.maker").unless(&[
            "io.debezium.connector.mysql.MySqlSourceInfoStructMaker",
            "io.debezium.connector.mariadb.MariaDbSourceInfoStructMaker",
        ]),
        java("binlog.buffer.size").unless(&["0"]),
        ignored(
            "event.deserialization.failure.handling.mode",
            "an event that cannot be decoded always fails the task",
        )
        .unless(&["fail"]),
        ignored("connect.keep.alive", silence).unless(&["true"]),
        ignored("binlog.net.read.timeout", silence).unless(&["0"]),
        ignored("binlog.net.write.timeout", silence).unless(&["0"]),
        ignored("use.nongraceful.disconnect", client).unless(&["false"]),
        ignored("database.jdbc.driver", client).unless(&["com.mysql.cj.jdbc.Driver"]),
        ignored("database.protocol", client).unless(&["jdbc:mysql"]),
        ignored(
            "ddl.parser.type",
            "the parser follows `debezium.version`, and imitates the legacy one before 3.6",
        )
        .unless(&["default"]),
        ignored(
            "database.server.id.offset",
            "only one connection reads the binlog",
        )
        .unless(&["10000"]),
        ignored(
            "min.row.count.to.stream.results",
            "rows are streamed, with bounded memory",
        )
        .unless(&["0", "1000"]),
        ignored(
            "resolve.create.table.like.schema",
            "a missing definition is always read from the server if it has not changed since",
        )
        .unless(&["true"]),
    ];

    if class == Class::MariaDb {
        keys.push(ignored(
            "include.schema.comments",
            "as in Debezium, this class includes comments if `include.schema.changes` is set",
        ));
    }
    keys
}

/// Warns about driver properties that have no effect. Needs no connection.
fn property_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let settings = towpath_mysql_wire::Settings::from_config(config);
    let ignored = settings.map(|settings| settings.ignored_properties());
    let message = "the native connector has no JDBC driver, and ignores this property; remove it";
    let warning = |key: String| {
        let reason = towpath_mysql_wire::iam::unused_reason(&key);
        ConfigWarning::new(&key, reason.unwrap_or_else(|| message.to_owned()))
    };
    ignored.unwrap_or_default().into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;

    use super::*;

    #[test]
    fn debezium1_keys_name_their_replacements() {
        for (old, new, is_error) in [
            (
                "database.history.kafka.topic",
                "schema.history.internal.kafka.topic",
                true,
            ),
            (
                "database.history.kafka.bootstrap.servers",
                "schema.history.internal.kafka.bootstrap.servers",
                true,
            ),
            ("database.whitelist", "database.include.list", true),
            (
                "database.history.file.filename",
                "schema.history.internal.file.filename",
                false,
            ),
            (
                "database.history.producer.acks",
                "schema.history.internal.producer.*",
                false,
            ),
        ] {
            let warnings = Class::MySql.keys().warnings(&ConfigMap::from_iter([(old, "x")]));
            assert!(
                !warnings.is_empty() && warnings.iter().all(|one| one.message.contains(new)),
                "{warnings:?}"
            );
            assert_eq!(warnings.iter().any(|one| one.is_blocking), is_error, "{old}");

            let warnings = Class::MySql
                .keys()
                .warnings(&ConfigMap::from_iter([(old, "x"), (new, "x")]));
            assert!(!warnings.iter().any(|one| one.is_blocking), "{old}");
        }
    }
}

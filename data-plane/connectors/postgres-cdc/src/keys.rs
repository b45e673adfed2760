//! The connector's configuration keys.

pub(crate) mod ordered;

use towpath_cdc::keys::{Defaults, NEEDS_JAVA, login};
use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigDef, ConfigKey, UnsupportedKey};
use towpath_connector_kit::ConnectorClass;
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, long, optional, secret, text};

pub(crate) const DEFAULT_PORT: u16 = 5432;
pub(crate) const DEFAULT_SLOT: &str = "debezium";
pub(crate) const DEFAULT_PUBLICATION: &str = "dbz_publication";

pub(crate) const RETENTION_KEY: &str = "slot.retention.warning.bytes";
pub(crate) const TRUNCATE_KEY: &str = "snapshot.truncate";
pub(crate) const TRIGGER_KEY: &str = "publication.identity.trigger";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Postgres;

impl ConnectorClass for Postgres {
    fn keys(self) -> ConfigDef {
        definition()
    }
}

pub(crate) fn definition() -> ConfigDef {
    let login = login(
        DEFAULT_PORT.into(),
        "The role to log in as. It needs the REPLICATION attribute.",
    );
    let definition = towpath_cdc::keys::define(
        ConfigDef::new().define_all(login).define_all(connection()),
        Defaults::POSTGRES,
    )
    .define_all(replication())
    .define_all(content())
    .define_all(ordered::keys())
    .warn_with(ordered::key_warnings)
    .pass_through("database.")
    .pass_through("driver.");
    unsupported().into_iter().fold(definition, ConfigDef::unsupported)
}

fn connection() -> Vec<ConfigKey> {
    vec![
        ConfigKey::string("database.dbname")
            .valid(Validator::NonEmptyString)
            .high()
            .doc("The database to capture."),
        choice(
            "database.sslmode",
            &[
                "prefer",
                "disable",
                "allow",
                "require",
                "verify-ca",
                "verify-full",
            ],
        )
        .doc("Whether TLS is used, and how the server's certificate is verified."),
        optional("database.sslrootcert").doc("The file with the trusted certificate authorities."),
        optional("database.sslcert").doc("The file with the client's certificate."),
        optional("database.sslkey").doc("The file with the client's private key."),
        secret("database.sslpassword").doc("The password of the private key."),
        optional("database.sslfactory")
            .low()
            .doc("The JDBC driver's TLS class. `NonValidatingFactory` disables verification."),
        flag("database.tcpKeepAlive", true)
            .low()
            .doc("Whether TCP keepalive is enabled."),
        long("replication.timeout.ms", 60_000)
            .valid(Validator::AtLeast(1000))
            .doc("How long the replication connection may receive no data before the task reconnects."),
    ]
}

fn replication() -> Vec<ConfigKey> {
    vec![
        text("plugin.name", "pgoutput").doc("The logical decoding plugin. Only `pgoutput` runs natively."),
        text("slot.name", DEFAULT_SLOT)
            .high()
            .doc("The replication slot. Each connector needs its own."),
        flag("slot.drop.on.stop", false).low().doc(
            "Whether the slot is dropped when the task stops. Changes are then lost; use it only for tests.",
        ),
        flag("slot.failover", false)
            .doc("Whether a new slot is synchronized to standby servers (PostgreSQL 17 and later)."),
        long(RETENTION_KEY, 1 << 30)
            .valid(Validator::AtLeast(0))
            .low()
            .doc(
                "The connector is degraded while its slot retains more WAL than this and does not catch up. If the \
                 server has `max_slot_wal_keep_size`, half of that applies instead. 0 turns the check off.",
            ),
        optional("slot.stream.params")
            .low()
            .doc("Additional `pgoutput` options, as `name=value;name=value`."),
        text("publication.name", DEFAULT_PUBLICATION)
            .valid(Validator::NonEmptyString)
            .doc("The publication whose tables the server sends."),
        choice(
            "publication.autocreate.mode",
            &["all_tables", "filtered", "no_tables", "disabled"],
        )
        .doc("How a missing publication is created. `filtered` also keeps it equal to the captured tables."),
        flag(TRIGGER_KEY, false).doc(
            "Whether validation requires the event trigger that keeps replica identities, and offers its SQL (PostgreSQL 13 and later).",
        ),
        flag("publish.via.partition.root", false)
            .doc("Whether a created publication reports the changes of partitions as the parent table's. If unset, the connector does that for the partitions of a captured table that the filters do not match."),
        optional("replica.identity.autoset.values")
            .doc("Replica identities to set, as `table:FULL,table2:INDEX name`."),
        int("status.update.interval.ms", 10_000)
            .valid(Validator::AtLeast(1))
            .low()
            .doc("The maximum interval between status updates to the server."),
        choice("lsn.flush.mode", &["connector", "connector_and_driver", "manual"])
            .low()
            .doc(
                "With `manual`, the connector never advances the slot. The other two values are equivalent.",
            ),
        flag("flush.lsn.source", true)
            .low()
            .doc("The older form of `lsn.flush.mode`. `false` means `manual`."),
        choice(
            "offset.mismatch.strategy",
            &["no_validation", "trust_offset", "trust_slot", "trust_greater_lsn"],
        )
        .low()
        .doc("What happens if the slot is ahead of the stored offset. `trust_offset` fails the task. If unset, the connector reports a known loss."),
        long("xmin.fetch.interval.ms", 0)
            .valid(Validator::AtLeast(0))
            .low()
            .doc("The interval at which `source.xmin` is read, or 0 for never."),
    ]
}

fn content() -> Vec<ConfigKey> {
    vec![
        list("schema.include.list", "").doc("Regular expressions for the schemas to capture."),
        list("schema.exclude.list", "").doc("Regular expressions for the schemas to exclude."),
        list("message.prefix.include.list", "")
            .low()
            .doc("Regular expressions for the prefixes of logical messages to capture."),
        list("message.prefix.exclude.list", "")
            .low()
            .doc("Regular expressions for the prefixes of logical messages to exclude."),
        choice("unreliable.key.handling.mode", &["fail", "skip_delete", "allow"]).doc(
            "What happens if a record's key may not identify its row. `skip_delete` omits such deletes, and `allow` \
             writes Debezium's keys.",
        ),
        choice("hstore.handling.mode", &["json", "map"])
            .low()
            .doc("How `hstore` values are represented."),
        choice("interval.handling.mode", &["numeric", "string"])
            .low()
            .doc("How `interval` values are represented."),
        flag("include.unknown.datatypes", false)
            .doc("Whether a column of an unsupported type is included as bytes instead of being omitted. If unset, PostgreSQL's text is sent."),
        ConfigKey::short("money.fraction.digits")
            .default("2")
            .low()
            .doc("The scale of `money` values."),
        text("snapshot.locking.mode", "none")
            .low()
            .doc("With `shared`, a snapshot locks its tables against schema changes."),
        ConfigKey::boolean(TRUNCATE_KEY).default_null().low().doc(
            "Whether an initial snapshot begins with a truncate event for each table, except a first one that creates \
             the publication. Needs uncompacted topics with one partition. By default, only when a source of \
             `kcctl replicate` starts over.",
        ),
    ]
}

fn unsupported() -> Vec<UnsupportedKey> {
    let java = |name| UnsupportedKey::blocking(name, NEEDS_JAVA);
    let ignored = UnsupportedKey::ignored;
    let retries = "a slot that is in use is retried with backoff until the task is stopped";
    let flush = "the position is reported in the background, and a silent connection ends after `replication.timeout.ms`";
    let history = "the PostgreSQL connector has no schema history";
    let one_database = "the connector captures only `database.dbname`";

    vec![
        java("converters"),
        java("sourceinfo.struct.maker")
            .unless(&["io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"]),
        ignored("slot.max.retries", retries).unless(&["6"]),
        ignored("slot.retry.delay.ms", retries).unless(&["10000"]),
        ignored("lsn.flush.timeout.ms", flush).unless(&["30000"]),
        ignored("lsn.flush.timeout.action", flush).unless(&["fail"]),
        ignored(
            "snapshot.isolation.mode",
            "a snapshot always reads one consistent state of the database",
        )
        .unless(&["serializable", "repeatable_read"]),
        ignored("schema.refresh.mode", "`pgoutput` announces every schema change").unless(&["columns_diff"]),
        ignored(
            "include.schema.comments",
            "the records' schemas have no comments, as in Debezium",
        )
        .unless(&["false"]),
        ignored("include.schema.changes", history).unless(&["false"]),
        ignored("schema.history.internal*", history),
        ignored("database.history*", history),
        ignored("database.whitelist", one_database),
        ignored("database.blacklist", one_database),
        ignored("database.include.list", one_database),
        ignored("database.exclude.list", one_database),
    ]
}

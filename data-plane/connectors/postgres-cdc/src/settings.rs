//! The connector's settings.

pub(crate) mod ordered;

use std::time::Duration;

use towpath_cdc::filter::{Patterns, Selection};
use towpath_cdc::{CommonSettings, Operation, QueryTimeout, SnapshotWhen, TableId};
use towpath_connect::{ConfigMap, Result};
use towpath_connector_kit::{SettingError, Values};
use towpath_copy::conditions::Conditions;
use towpath_postgres_types::{Catalog, KeyChoice, TypeOptions, UnknownTypes};

use self::ordered::{OrderedSettings, SINK_SCHEMA_PREFIX};
use crate::keys::{Postgres, RETENTION_KEY, TRIGGER_KEY, TRUNCATE_KEY};

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) common: CommonSettings,
    pub(crate) connection: towpath_postgres_wire::Settings,
    /// Set with `copy.ordered`.
    pub(crate) ordered: Option<OrderedSettings>,
    /// Empty unless the copy is ordered.
    pub(crate) conditions: Conditions,
    pub(crate) slot: SlotSettings,
    pub(crate) publication: PublicationSettings,
    pub(crate) types: TypeOptions,
    pub(crate) message_prefixes: Selection,
    pub(crate) on_unreliable_key: UnreliableKeyMode,
    pub(crate) locks_tables: bool,
    /// `snapshot.truncate`.
    pub(crate) truncates_copies: bool,
    /// Whether the user has set `snapshot.truncate`. Its default applies only to a snapshot that is known to follow
    /// earlier records.
    pub(crate) is_truncation_explicit: bool,
    pub(crate) status_interval: Duration,
    pub(crate) replication_timeout: Duration,
    /// Zero if `source.xmin` is not filled in.
    pub(crate) xmin_interval: Duration,
    pub(crate) query_timeout: QueryTimeout,
    ignores_builtin: bool,
    excluded_schemas: Patterns,
}

/// The value of `unreliable.key.handling.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnreliableKeyMode {
    Fail,
    SkipDelete,
    /// Write the keys that Debezium writes.
    Allow,
}

#[derive(Clone, Debug)]
pub(crate) struct SlotSettings {
    pub(crate) name: String,
    pub(crate) is_dropped_on_stop: bool,
    pub(crate) is_failover: bool,
    /// Whether the slot ends with the connection that creates it, as a shadow's does. No key sets this.
    pub(crate) is_temporary: bool,
    /// Whether the connector advances the slot.
    pub(crate) is_confirmed: bool,
    pub(crate) when_ahead: WhenAhead,
    /// The value of [`RETENTION_KEY`].
    pub(crate) retention_threshold: u64,
    /// Further options for the output plugin.
    pub(crate) options: Vec<(String, String)>,
}

/// What happens if the slot has advanced past the stored offset (`offset.mismatch.strategy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenAhead {
    /// Like `Warn`, but report a known loss if Towpath wrote the offset. This is the default.
    Report,
    /// Fail only if the slot no longer retains the offset's part of the log.
    Warn,
    Fail,
    TrustSlot,
}

#[derive(Clone, Debug)]
pub(crate) struct PublicationSettings {
    pub(crate) name: String,
    pub(crate) creation: Creation,
    pub(crate) is_via_root: bool,
    /// Whether the user has asked for the changes of partitions under their own names.
    keeps_partition_names: bool,
    pub(crate) requires_trigger: bool,
    replica_identities: Vec<(Patterns, ReplicaIdentity)>,
}

/// The value of `publication.autocreate.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    AllTables,
    Filtered,
    NoTables,
    Disabled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaIdentity {
    Default,
    Full,
    Nothing,
    Index(String),
}

impl Settings {
    pub(crate) fn parse(config: &ConfigMap) -> Result<Self> {
        Ok(Self::read(&Values::parse(Postgres, config)?)?)
    }

    pub(crate) fn read(values: &Values<'_, Postgres>) -> Result<Self, SettingError> {
        let conditions = Conditions::from_config(values.given)?;
        if values.given.is_ordered_copy() {
            return Ok(Self {
                conditions,
                ..ordered::read_settings(values)?
            });
        }
        if !values.is("plugin.name", "pgoutput") {
            return Err(SettingError::unknown_value("plugin.name", "`pgoutput`"));
        }
        if values.word("snapshot.mode").ends_with("recovery") {
            let advice =
                "restores a schema history, which the PostgreSQL connector does not have; use `no_data`";
            return Err(SettingError::new("snapshot.mode", advice));
        }

        let common = read_common(values)?;
        let connection = towpath_postgres_wire::Settings::from_config(values.given)?;
        Ok(Self {
            ordered: None,
            conditions,
            slot: SlotSettings::read(values)?,
            publication: PublicationSettings::read(values)?,
            types: TypeOptions {
                modes: common.modes.clone(),
                hstore_as_map: values.is("hstore.handling.mode", "map"),
                interval_as_string: values.is("interval.handling.mode", "string"),
                unknown_types: unknown_types(values),
                money_scale: i32::try_from(values.long("money.fraction.digits")).unwrap_or_default(),
            },
            message_prefixes: Selection::read(values, "message.prefix")?,
            on_unreliable_key: match values.word("unreliable.key.handling.mode").as_str() {
                "skip_delete" => UnreliableKeyMode::SkipDelete,
                "allow" => UnreliableKeyMode::Allow,
                _ => UnreliableKeyMode::Fail,
            },
            locks_tables: match values.word("snapshot.locking.mode").as_str() {
                "none" => false,
                "shared" => true,
                _ => {
                    return Err(SettingError::unknown_value(
                        "snapshot.locking.mode",
                        "`none` or `shared`",
                    ));
                }
            },
            truncates_copies: truncates_copies(values, &common)?,
            is_truncation_explicit: values.untrimmed(TRUNCATE_KEY).is_some(),
            status_interval: values.duration_ms("status.update.interval.ms"),
            replication_timeout: values.duration_ms("replication.timeout.ms"),
            xmin_interval: values.duration_ms("xmin.fetch.interval.ms"),
            query_timeout: QueryTimeout::read(values, &connection),
            ignores_builtin: values.flag("table.ignore.builtin"),
            excluded_schemas: Patterns::read(values, "schema.exclude.list")?,
            connection,
            common,
        })
    }

    pub(crate) fn captures(&self, id: &TableId) -> bool {
        if self.ordered.is_some() && id.namespace.starts_with(SINK_SCHEMA_PREFIX) {
            return false;
        }
        let is_builtin = ["pg_catalog", "information_schema"].contains(&id.namespace.as_str())
            || id.namespace.starts_with("pg_temp")
            || id.name == "spatial_ref_sys";
        (!(is_builtin && self.ignores_builtin) && self.common.filters.admits_table(id))
            || self.common.signals.is_table(id)
    }

    /// Whether an exclude list names the table or its schema, so that it is omitted on purpose.
    pub(crate) fn excludes(&self, id: &TableId) -> bool {
        self.excluded_schemas.matches(&id.namespace)
            || self.common.filters.tables.excluded.matches(&id.to_string())
    }

    /// Whether the changes of a partition that the filters do not match are sent as those of its captured parent.
    /// `auto.backfill` withholds such a table instead.
    pub(crate) fn renames_partitions(&self) -> bool {
        !self.publication.keeps_partition_names
            && self.common.auto_backfill.is_none()
            && self.ordered.is_none()
    }

    pub(crate) fn new_catalog(&self) -> Catalog {
        let catalog =
            Catalog::new(self.types.clone()).with_hidden_columns(self.common.filters.hidden.clone());
        catalog.with_key_choice(match self.common.auto_backfill {
            Some(_) => KeyChoice::Identity,
            None => KeyChoice::FirstIndex,
        })
    }

    /// The identity that `replica.identity.autoset.values` gives to a captured table.
    pub(crate) fn replica_identity(&self, id: &TableId) -> Option<&ReplicaIdentity> {
        let mut entries = self.publication.replica_identities.iter();
        let (_, identity) = entries.find(|(patterns, _)| patterns.matches(&id.to_string()))?;
        self.captures(id).then_some(identity)
    }
}

/// Reads the common settings. They reject `table.exclude.list` together with `table.include.list`, as Debezium does.
/// With `auto.backfill`, this function allows the pair, because only an exclude list stops an inheriting table from
/// being reported.
fn read_common(values: &Values<'_, Postgres>) -> Result<CommonSettings, SettingError> {
    const EXCLUDED: &str = "table.exclude.list";
    if !values.flag("auto.backfill") {
        return CommonSettings::read(values, "schema");
    }
    let mut config = values.given.clone();
    config.remove(EXCLUDED);
    let others =
        Values::parse(Postgres, &config).map_err(|error| SettingError::new(EXCLUDED, error.message()))?;
    let mut common = CommonSettings::read(&others, "schema")?;
    common.filters.tables.excluded = Patterns::read(values, EXCLUDED)?;
    Ok(common)
}

fn unknown_types(values: &Values<'_, Postgres>) -> UnknownTypes {
    const KEY: &str = "include.unknown.datatypes";
    if !values.given.contains_key(KEY) {
        UnknownTypes::Text
    } else if values.flag(KEY) {
        UnknownTypes::Binary
    } else {
        UnknownTypes::Omitted
    }
}

/// Reads `snapshot.truncate`. A truncation could empty a preloaded or shared target, so the default is true only with
/// the slot name and settings of `kcctl replicate`, which owns its target.
fn truncates_copies(values: &Values<'_, Postgres>, common: &CommonSettings) -> Result<bool, SettingError> {
    if values.untrimmed(TRUNCATE_KEY).is_some() {
        let truncates = values.flag(TRUNCATE_KEY);
        if truncates && common.skipped_operations.contains(&Operation::Truncate) {
            return Err(SettingError::new(
                TRUNCATE_KEY,
                "needs truncate events; set `skipped.operations=none`",
            ));
        }
        return Ok(truncates);
    }
    let pipeline = values.text("slot.name").strip_prefix("towpath_");
    let is_hash = |text: &str| text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(pipeline
        .and_then(|name| name.rsplit_once('_'))
        .is_some_and(|(_, hash)| is_hash(hash))
        && common.auto_backfill.is_some()
        && common.snapshot.mode.when == SnapshotWhen::Initially
        && values.is("publication.autocreate.mode", "filtered")
        && values.given.get("topic.creation.default.partitions") == Some("1"))
}

impl SlotSettings {
    fn read(values: &Values<'_, Postgres>) -> Result<Self, SettingError> {
        const OPTIONS: &str = "slot.stream.params";
        let name = values.text("slot.name");
        let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        if !(1..=63).contains(&name.len()) || !name.bytes().all(is_valid) {
            return Err(SettingError::new(
                "slot.name",
                "must have 1 to 63 lower-case letters, digits or underscores",
            ));
        }

        let option = |text: &str| match text.split_once('=') {
            Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
            None => Err(SettingError::new(
                OPTIONS,
                format!("has `{text}`; write each option as `name=value`"),
            )),
        };
        let options = values
            .text(OPTIONS)
            .split(';')
            .filter(|text| !text.trim().is_empty());

        Ok(Self {
            name: name.to_owned(),
            is_dropped_on_stop: values.flag("slot.drop.on.stop"),
            is_failover: values.flag("slot.failover"),
            is_temporary: false,
            is_confirmed: match values.untrimmed("lsn.flush.mode") {
                Some(_) => !values.is("lsn.flush.mode", "manual"),
                None => values.flag("flush.lsn.source"),
            },
            when_ahead: match values.word("offset.mismatch.strategy").as_str() {
                "trust_offset" => WhenAhead::Fail,
                "trust_slot" | "trust_greater_lsn" => WhenAhead::TrustSlot,
                _ if values.given.contains_key("offset.mismatch.strategy") => WhenAhead::Warn,
                _ => WhenAhead::Report,
            },
            retention_threshold: values.long(RETENTION_KEY).unsigned_abs(),
            options: options.map(option).collect::<Result<_, _>>()?,
        })
    }
}

impl PublicationSettings {
    fn read(values: &Values<'_, Postgres>) -> Result<Self, SettingError> {
        let entries = values
            .text(IDENTITIES)
            .split(',')
            .filter(|entry| !entry.trim().is_empty());
        Ok(Self {
            // Debezium passes the name without quotes, so the server folds it to lower case.
            name: values.text("publication.name").to_ascii_lowercase(),
            creation: match values.word("publication.autocreate.mode").as_str() {
                "filtered" => Creation::Filtered,
                "no_tables" => Creation::NoTables,
                "disabled" => Creation::Disabled,
                _ => Creation::AllTables,
            },
            is_via_root: values.flag(VIA_ROOT),
            keeps_partition_names: values.given.contains_key(VIA_ROOT) && !values.flag(VIA_ROOT),
            requires_trigger: values.flag(TRIGGER_KEY),
            replica_identities: entries.map(replica_identity).collect::<Result<_, _>>()?,
        })
    }
}

const IDENTITIES: &str = "replica.identity.autoset.values";
const VIA_ROOT: &str = "publish.via.partition.root";

fn replica_identity(entry: &str) -> Result<(Patterns, ReplicaIdentity), SettingError> {
    let (tables, identity) = entry.rsplit_once(':').unwrap_or_default();
    let (kind, index) = identity.trim().split_once(' ').unwrap_or((identity.trim(), ""));
    let identity = match (kind.to_ascii_lowercase().as_str(), index.trim()) {
        ("default", "") => ReplicaIdentity::Default,
        ("full", "") => ReplicaIdentity::Full,
        ("nothing", "") => ReplicaIdentity::Nothing,
        ("index", name) if !name.is_empty() => ReplicaIdentity::Index(name.to_ascii_lowercase()),
        _ => {
            let forms = "`table:DEFAULT`, `table:FULL`, `table:NOTHING` or `table:INDEX name`";
            return Err(SettingError::new(
                IDENTITIES,
                format!("has `{}`; write each entry as {forms}", entry.trim()),
            ));
        }
    };
    Ok((Patterns::parse(IDENTITIES, tables)?, identity))
}

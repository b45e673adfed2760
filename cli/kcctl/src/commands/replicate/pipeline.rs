//! Derives the configurations of a pipeline's connectors from the command line.

use std::collections::BTreeSet;

use towpath_types::debezium::topics;
use towpath_types::secrets::is_secret;
use towpath_types::{ConnectorConfig, copy};

use super::endpoint::{Endpoint, Engine};
use super::tables::{Selection, Table};
use super::{ReplicateArgs, parameters, references, targets};
use crate::failure::ReplicateError;
use crate::untrusted_text::sanitize_line;

pub(super) const TASKS: &str = "tasks.max";
const MAX_NAME_LENGTH: usize = 64;
/// How much of the name fits into a slot name, which PostgreSQL limits to 63 bytes.
const SLOT_NAME_PART: usize = 40;
/// Server IDs have this bit, to avoid the small numbers that people assign.
const SERVER_ID_BIT: u32 = 1 << 30;
/// Room for large rows. Some managed Kafka services allow no more.
const MAX_RECORD_BYTES: &str = "8388608";
const OFFSETS_TABLE: &str = "towpath_offsets";
/// Starts the names of an ordered sink's own tables in MySQL.
const SINK_TABLE_PREFIX: &str = "_towpath_";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

type Settings = &'static [(&'static str, &'static str)];

const BOTH: Settings = &[
    ("java.host", "none"),
    ("errors.tolerance", "none"),
    ("key.converter", JSON),
    ("key.converter.schemas.enable", "true"),
    ("key.converter.replace.null.with.default", "false"),
    ("value.converter", JSON),
    ("value.converter.schemas.enable", "true"),
    ("value.converter.replace.null.with.default", "false"),
];
const SOURCE: Settings = &[
    ("debezium.version", "3.7"),
    ("auto.backfill", "true"),
    ("skipped.operations", "none"),
    ("tombstones.on.delete", "false"),
    ("lossy.type.handling.mode", "string"),
    ("event.converting.failure.handling.mode", "fail"),
    ("binary.handling.mode", "bytes"),
    ("topic.creation.default.partitions", "1"),
    ("topic.creation.default.replication.factor", "-1"),
    ("topic.creation.default.cleanup.policy", "delete"),
    ("topic.creation.default.max.message.bytes", MAX_RECORD_BYTES),
];
const POSTGRES_SOURCE: Settings = &[
    ("publication.autocreate.mode", "filtered"),
    ("publish.via.partition.root", "true"),
    ("interval.handling.mode", "string"),
];
const MYSQL_SOURCE: Settings = &[
    ("include.schema.changes", "false"),
    ("bigint.unsigned.handling.mode", "precise"),
    ("boolean.handling.mode", "tinyint"),
    ("enable.time.adjuster", "false"),
];
const SINK: Settings = &[
    ("change.events.unwrap", "true"),
    ("change.events.truncate", "true"),
    ("change.events.single.source", "true"),
    ("change.events.reload", "true"),
];
const JDBC_SINK: Settings = &[
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("delete.enabled", "true"),
    ("auto.create", "true"),
    ("change.events.evolve", "true"),
    ("change.events.source.types", "true"),
    ("offsets.table", OFFSETS_TABLE),
];
/// The defaults of Confluent's search sink, so that the login does not change how a copy behaves.
const AIVEN_SINK: Settings = &[
    ("behavior.on.version.conflict", "warn"),
    ("flush.timeout.ms", "180000"),
];
const SOURCE_CLIENTS: &[ClientSetting] = &[
    ClientSetting {
        key: "producer.override.compression.type",
        value: "lz4",
        otherwise: "the topics can be much larger, because each record has its schema",
    },
    ClientSetting {
        key: "producer.override.max.request.size",
        value: MAX_RECORD_BYTES,
        otherwise: "a row of more than 1 MB can fail the source",
    },
];
const SINK_CLIENTS: &[ClientSetting] = &[
    ClientSetting {
        key: "consumer.override.auto.offset.reset",
        value: "earliest",
        otherwise: "rows are skipped if the workers have another value",
    },
    ClientSetting {
        key: "consumer.override.metadata.max.age.ms",
        value: "2000",
        otherwise: "a new table can take longer to appear",
    },
];

/// A setting of a Kafka client, which the workers' override policy may forbid.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientSetting {
    pub(super) key: &'static str,
    pub(super) value: &'static str,
    /// What can happen without the setting.
    pub(super) otherwise: &'static str,
}

pub(super) struct Pipeline {
    pub(super) name: String,
    pub(super) from: Engine,
    /// The first target.
    pub(super) to: Endpoint,
    pub(super) source: Connector,
    /// One for each `--to`. An existing pipeline can have more.
    pub(super) sinks: Vec<Connector>,
    /// One warning for each setting that the user has replaced although an exact copy needs it.
    pub(super) warnings: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) name: String,
    pub(super) config: ConnectorConfig,
    /// The client settings that the connector can do without.
    pub(super) optional: Vec<ClientSetting>,
    /// The keys of `--source-config` or `--sink-config`.
    pub(super) custom: BTreeSet<String>,
}

impl Pipeline {
    pub(super) fn from_args(args: &ReplicateArgs) -> Result<Self, ReplicateError> {
        let name = args.name.as_str();
        // Without dots in names, no pipeline's topic prefix is the start of another's.
        let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
        if !starts_well || name.len() > MAX_NAME_LENGTH || !name.chars().all(is_valid) {
            return Err(ReplicateError::Name(MAX_NAME_LENGTH));
        }
        let from = Endpoint::parse(&args.from).map_err(ReplicateError::From)?;
        let mut targets = targets::parse(args)?;
        if args.ordered && args.tasks > 1 {
            return Err(ReplicateError::OrderedTasks);
        }
        let source_custom = parse_settings(&args.source_config, "--source-config")?;
        let sink_custom = parse_settings(&args.sink_config, "--sink-config")?;
        check_topic_naming(&source_custom, from.engine)?;

        let mut selection = Selection::parse(&args.tables, &args.exclude_tables, from.default_schema())?;
        // The source may itself be the target of another pipeline.
        selection.exclude_name(OFFSETS_TABLE);
        if from.engine.is_mysql() && args.ordered {
            selection.exclude_prefix(SINK_TABLE_PREFIX);
        } else if from.engine.is_mysql() {
            // An ordered source recognizes them itself.
            selection.exclude_migration_tables();
        }
        let mut source = source(args, &from, &targets[0], &selection)?;
        let mut sinks = Vec::new();
        for to in &targets {
            sinks.push(sink(args, &from, to)?);
            let overlaps = match (from.engine, to.engine) {
                (Engine::Postgres, Engine::Postgres) => from.path == to.path,
                (from, _) => from.is_mysql() && to.engine.is_mysql() && selection.reaches(&to.path),
            };
            if overlaps && from.shares_server_with(to) {
                return Err(ReplicateError::OntoItself);
            }
        }
        // PostgreSQL's source reports an inheriting table unless this key names it. The key needs `auto.backfill`.
        let backfills = source_custom
            .get("auto.backfill")
            .is_none_or(|value| value.eq_ignore_ascii_case("true"));
        if !from.engine.is_mysql() && (backfills || args.ordered) && !args.exclude_tables.is_empty() {
            source.add([("table.exclude.list", selection.exclude_list())]);
        }
        let mut warnings = source.customize(source_custom);
        for sink in &mut sinks {
            warnings.extend(sink.customize(sink_custom.clone()));
        }
        Ok(Self {
            name: name.to_owned(),
            from: from.engine,
            to: targets.swap_remove(0),
            source,
            sinks,
            warnings,
        })
    }

    /// The first sink, which in the default format is the only one.
    pub(super) fn sink(&self) -> &Connector {
        &self.sinks[0]
    }

    pub(super) fn connectors(&self) -> impl Iterator<Item = &Connector> {
        std::iter::once(&self.source).chain(&self.sinks)
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.source.config.is_ordered_copy()
    }

    /// The topic to which the source writes the table, before any transform.
    pub(super) fn topic_of(&self, table: &Table) -> String {
        let value = |key| self.source.config.get(key).unwrap_or_default();
        if !value(topics::UNIQUE).trim().eq_ignore_ascii_case("true") {
            return topics::sanitize(&format!("{}.{table}", self.name));
        }
        let namespaces: Vec<_> = value(topics::NAMESPACES).split(',').map(str::trim).collect();
        topics::unique_name(&self.name, [&table.schema, &table.name], &namespaces)
    }

    /// Whether a sink with this configuration has the pipeline's target and name format.
    pub(super) fn shares_target_with(&self, sink: &ConnectorConfig) -> bool {
        let keys = ["connection.url", self.format_key()];
        keys.iter()
            .all(|key| sink.get(key) == self.sink().config.get(key))
    }

    /// The passwords that must never be printed.
    pub(super) fn secrets(&self) -> Vec<String> {
        let secrets = self.connectors().flat_map(Connector::secrets);
        secrets.map(|(_, value)| value.to_owned()).collect()
    }

    /// The sink's key for the names of its tables or indexes.
    pub(super) fn format_key(&self) -> &'static str {
        target_format(self.from, &self.to).0
    }

    /// The table's copy, as the sink's format would spell it. `None` if the user's format depends on more than the table.
    pub(super) fn target_of(&self, table: &Table) -> Option<String> {
        let format = self.sink().config.get(self.format_key())?;
        let (schema, database) = match self.source.config.get("database.dbname") {
            Some(database) => (Some(table.schema.as_str()), database),
            None => (None, table.schema.as_str()),
        };
        let topic = self.topic_of(table);
        let mut pieces = format.split("${");
        let mut target = pieces.next()?.to_owned();
        for piece in pieces {
            let (placeholder, after) = piece.split_once('}')?;
            let value = match placeholder {
                "source.table" => &table.name,
                "source.schema" => schema?,
                "source.db" => database,
                "topic" => &topic,
                _ => return None,
            };
            // A list setting would trim the name.
            let needs_quotes = value.contains('.') || value.trim() != value;
            let quote = match self.to.engine {
                Engine::Postgres if needs_quotes && !target.ends_with('"') => "\"",
                Engine::MySql | Engine::MariaDb if needs_quotes && !target.ends_with('`') => "`",
                Engine::Postgres | Engine::MySql | Engine::MariaDb | Engine::Search { .. } => "",
            };
            target += &format!("{quote}{value}{quote}{after}");
        }
        Some(if self.to.engine.is_search() {
            // The sink replaces these characters too.
            target.to_lowercase().replace([' ', ','], "_")
        } else {
            target
        })
    }
}

impl Connector {
    fn new(name: String, class: &str) -> Self {
        Self {
            name,
            config: ConnectorConfig::from_iter([("connector.class", class)]),
            optional: Vec::new(),
            custom: BTreeSet::new(),
        }
    }

    fn add<K: Into<String>, V: Into<String>>(&mut self, settings: impl IntoIterator<Item = (K, V)>) {
        self.config.extend(ConnectorConfig::from_iter(settings));
    }

    fn add_fixed(&mut self, groups: &[Settings], clients: &[ClientSetting]) {
        self.add(groups.iter().copied().flatten().copied());
        self.add(clients.iter().map(|client| (client.key, client.value)));
        self.optional = clients.to_vec();
    }

    /// Applies the user's settings, and returns a warning for each that replaces a needed one.
    fn customize(&mut self, custom: ConnectorConfig) -> Vec<String> {
        let needed = [BOTH, SOURCE, POSTGRES_SOURCE, MYSQL_SOURCE, SINK, JDBC_SINK].concat();
        let is_tuning = |key: &str| key.ends_with(".bytes") || key.ends_with(".factor");
        let replaced = needed.into_iter().filter(|(key, value)| {
            let differs = custom.get(key).is_some_and(|own| own != *value);
            differs && self.config.contains_key(key) && !is_tuning(key)
        });
        let warning =
            |(key, value)| format!("{}: the copy may not be exact without `{key}={value}`", self.name);
        let warnings = replaced.map(warning).collect();
        self.optional.retain(|client| !custom.contains_key(client.key));
        self.custom = custom.keys().map(str::to_owned).collect();
        self.config.extend(custom);
        warnings
    }

    /// The settings that have a password as text, not as a reference.
    pub(super) fn secrets(&self) -> impl Iterator<Item = (&str, &str)> {
        let settings = self.config.iter().filter_map(|(key, value)| Some((key, value?)));
        settings.filter(|(key, value)| {
            let is_custom_url = self.custom.contains(*key) && value.contains("://");
            let is_password = parameters::is_password(key) || (is_custom_url && is_secret("", value));
            is_password && !value.is_empty() && !references::is_reference(value)
        })
    }
}

fn parse_settings(pairs: &[String], option: &'static str) -> Result<ConnectorConfig, ReplicateError> {
    let mut settings = ConnectorConfig::new();
    for pair in pairs {
        let parts = pair.split_once('=').map(|(key, value)| (key.trim(), value));
        let (key, value) = parts
            .filter(|(key, _)| !key.is_empty())
            .ok_or(ReplicateError::Setting(option))?;
        if key == copy::ORDERED {
            return Err(ReplicateError::OrderedSetting);
        }
        // The checks and `--wait` rely on these.
        if [
            "name",
            "connector.class",
            "topic.prefix",
            "topic.delimiter",
            "topics",
            "topics.regex",
            copy::SOURCE,
        ]
        .contains(&key)
        {
            return Err(ReplicateError::Reserved(sanitize_line(key)));
        }
        if key.starts_with("topic.creation.") && key.ends_with(".partitions") && value.trim() != "1" {
            return Err(ReplicateError::Partitions(sanitize_line(key)));
        }
        settings.insert(key, value);
    }
    Ok(settings)
}

/// The sink's pattern, the checks and `--wait` rely on the default topic names.
fn check_topic_naming(settings: &ConnectorConfig, engine: Engine) -> Result<(), ReplicateError> {
    const KEY: &str = "topic.naming.strategy";
    let kind = if engine.is_mysql() { "Default" } else { "Schema" };
    let default = format!("io.debezium.schema.{kind}TopicNamingStrategy");
    match settings.get(KEY).map(str::trim) {
        Some(class) if !class.is_empty() && !class.eq_ignore_ascii_case(&default) => {
            Err(ReplicateError::Reserved(KEY.to_owned()))
        }
        _ => Ok(()),
    }
}

fn source(
    args: &ReplicateArgs,
    from: &Endpoint,
    to: &Endpoint,
    tables: &Selection,
) -> Result<Connector, ReplicateError> {
    let (name, class) = (args.name.as_str(), from.engine.source_class());
    let mut source = Connector::new(format!("{name}-source"), class);
    source.add(from.source_settings().map_err(ReplicateError::From)?);
    source.add([
        ("topic.prefix", name),
        ("table.include.list", &tables.include_list()),
    ]);
    // With the target in the hash, pipelines of one name in different clusters can read the same server.
    let identity = format!("{name}/{}/{}:{}/{}", from.path, to.host, to.port, to.path);
    let hash = crc32fast::hash(identity.as_bytes());
    if from.engine.is_mysql() {
        source.add([(
            "database.server.id",
            (hash % SERVER_ID_BIT + SERVER_ID_BIT).to_string(),
        )]);
        if !args.ordered {
            source.add([(
                "schema.history.internal.kafka.topic",
                format!("{name}.schema-history"),
            )]);
        }
    } else {
        let part: String = name.chars().take(SLOT_NAME_PART).collect();
        let slot = format!(
            "towpath_{}_{hash:08x}",
            part.to_ascii_lowercase().replace('-', "_")
        );
        source.add([("slot.name", &slot), ("publication.name", &slot)]);
    }
    if args.ordered {
        source.add([(copy::ORDERED, "true")]);
    } else {
        let own = if from.engine.is_mysql() {
            MYSQL_SOURCE
        } else {
            POSTGRES_SOURCE
        };
        source.add_fixed(&[own, SOURCE, BOTH], SOURCE_CLIENTS);
    }
    Ok(source)
}

fn sink(args: &ReplicateArgs, from: &Endpoint, to: &Endpoint) -> Result<Connector, ReplicateError> {
    let (class, settings): (_, Settings) = if to.property(parameters::SEARCH_REGION).is_some() {
        // Only this class signs requests.
        (
            "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
            AIVEN_SINK,
        )
    } else if to.engine.is_search() {
        (
            "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
            &[],
        )
    } else {
        ("io.confluent.connect.jdbc.JdbcSinkConnector", JDBC_SINK)
    };
    let mut sink = Connector::new(format!("{}-sink", args.name), class);
    sink.add(to.sink_settings().map_err(ReplicateError::To)?);
    if args.ordered {
        sink.add([
            (copy::ORDERED, "true".to_owned()),
            (copy::SOURCE, format!("{}-source", args.name)),
            ("topics", copy::topic(&args.name)),
        ]);
        sink.add(args.keep_dropped.then_some(("copy.keep.dropped", "true")));
        sink.add((!args.casts.is_empty()).then(|| (copy::CASTS, args.casts.join(","))));
        if [from.engine, to.engine] != [Engine::Postgres; 2] {
            sink.add([(copy::DEFAULT_SCHEMA, from.default_schema())]);
        }
        if to.engine.is_search() && !to.path.is_empty() {
            sink.add([(targets::INDEX_PREFIX, &to.path)]);
        }
        return Ok(sink);
    }
    sink.add([
        (TASKS, args.tasks.to_string()),
        // Only the topics of tables have two more parts.
        ("topics.regex", format!(r"{}\..+\..+", args.name)),
        target_format(from.engine, to),
    ]);
    sink.add_fixed(&[settings, SINK, BOTH], SINK_CLIENTS);
    Ok(sink)
}

/// The sink's key and format that give each table's copy the table's name.
fn target_format(from: Engine, to: &Endpoint) -> (&'static str, String) {
    match to.engine {
        Engine::Search { .. } => (
            "change.events.index.format",
            format!("{}${{source.table}}", to.path),
        ),
        Engine::Postgres if from == Engine::Postgres => {
            ("table.name.format", "${source.schema}.${source.table}".to_owned())
        }
        Engine::Postgres | Engine::MySql | Engine::MariaDb => {
            ("table.name.format", "${source.table}".to_owned())
        }
    }
}

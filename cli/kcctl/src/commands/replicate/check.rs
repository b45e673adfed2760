//! Checks both ends before anything is created. The workers connect to them, through the validation API, because only
//! they have the drivers and can resolve references.

mod ordered;

use std::collections::{BTreeMap, BTreeSet};

use towpath_types::debezium::topics::{self, CHECK, CHECK_OVERRIDES, CHECK_REFUSED, UNIQUE};
use towpath_types::{ConnectorConfig, copy};

use super::adapt::TLS_MODE;
use super::pipeline::{Connector, Pipeline};
use super::tables::Table;
use super::types;
use crate::api::{ApiError, ConfigInfos, StoredConnectors, WarningKind};
use crate::failure::{CheckCause, CommandError, ReplicateError, listed};
use crate::session::Session;
use crate::untrusted_text::{sanitize_line, sanitize_trace};

/// PostgreSQL's validation recommends this key's own value if that slot exists.
const SLOT: &str = "slot.name";

/// Part of MySQL's warning that the user cannot take a snapshot's locks.
const CANNOT_LOCK: &str = "`snapshot.locking.mode=none`";
/// Keeps the request small.
const MAX_CHECKED_TOPICS: usize = 1_000;

const BACKFILL: &str = "auto.backfill";

/// The key of a sink's warnings that a target has data, belongs to another connector, or could not be checked.
const RELOAD: &str = "change.events.reload";

/// Parts of the source's findings about filters that match nothing. They name keys that the user has not written.
const NO_TABLE: [&str; 2] = ["no table is captured", "the filters match no table"];

/// Parts of the source's errors about a table's record key, which an ordered copy does not need.
const NO_RECORD_KEY: [&str; 2] = ["in `message.key.columns`", "does not contain the record key"];

/// How to report an existing slot, or a target whose data the pipeline could delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Error,
    Warning,
    /// The pipeline exists, so the data is its own.
    Ignored,
}

struct Checker<'a> {
    session: &'a Session<'a>,
    errors: Vec<String>,
    /// Whether the source connector, or the ordered sink that is being checked, does not exist yet.
    is_new: bool,
    occupied: Severity,
    cause: Option<CheckCause>,
    /// The SQL that an ordered source needs.
    script: String,
}

/// Prints the warnings, and returns the tables that get a topic. Client settings that the workers forbid are removed.
///
/// # Errors
/// Lists every problem of both ends.
pub(super) async fn run(
    session: &Session<'_>,
    pipeline: &mut Pipeline,
    stored: &StoredConnectors,
    is_dry_run: bool,
) -> Result<Vec<Table>, CommandError> {
    session
        .printer
        .waiting_for("the checks of the source and the target");
    let sink = stored.get(&pipeline.sink().name);
    let keeps_target = sink.map(|sink| pipeline.shares_target_with(&sink.config));
    // An ordered sink requests the tables that its target lacks.
    if keeps_target == Some(false) && !pipeline.is_ordered() {
        session.printer.warning(&format!(
            "{0}: the target changes, and may lack the existing rows; after you apply this, copy them with \
             `kcctl backfill {1} TABLE...`, and when that is complete, run `kcctl verify {1} --sink {0}`",
            pipeline.sink().name,
            pipeline.source.name
        ));
    }
    let if_occupied = if is_dry_run {
        Severity::Warning
    } else {
        Severity::Error
    };
    let mut checker = Checker {
        session,
        errors: Vec::new(),
        cause: None,
        script: String::new(),
        is_new: !stored.contains_key(&pipeline.source.name),
        occupied: if keeps_target == Some(true) {
            Severity::Ignored
        } else {
            if_occupied
        },
    };
    let mut tables = Vec::new();
    if pipeline.is_ordered() {
        Box::pin(checker.check_ordered(pipeline, stored, if_occupied)).await?;
    } else {
        tables = checker.check_source(pipeline, stored).await?;
        checker.check_sink(pipeline, &tables).await?;
        checker.check_other_sinks(pipeline, &tables, stored).await;
    }
    checker.errors.extend(conflicts(pipeline, stored));
    if checker.errors.is_empty() {
        // The pipeline exists, and standard output is for its files.
        if !checker.script.is_empty() {
            session.printer.status(&sanitize_trace(&checker.script));
        }
        Ok(tables)
    } else {
        let lacks_key = |error: &String| NO_RECORD_KEY.iter().any(|text| error.contains(text));
        let needs_ordered = !pipeline.is_ordered() && checker.is_new && checker.errors.iter().any(lacks_key);
        Err(ReplicateError::Checks {
            script: checker.script,
            problems: checker.errors,
            cause: checker.cause.or(needs_ordered.then_some(CheckCause::NoRecordKey)),
        }
        .into())
    }
}

impl Checker<'_> {
    async fn check_source(
        &mut self,
        pipeline: &mut Pipeline,
        stored: &StoredConnectors,
    ) -> Result<Vec<Table>, CommandError> {
        let Some(mut infos) = self.detect_source(pipeline).await? else {
            return Ok(Vec::new());
        };
        let tables = infos.recommended("table.include.list").iter();
        let tables: Vec<_> = tables.map(|name| Table::parse(name)).collect();
        if self.is_new {
            pipeline.adapt(&infos, &tables);
        }
        // A worker without this key cannot check topics either.
        if infos.defaults().contains_key(UNIQUE) && !tables.is_empty() {
            let mut config = pipeline.source.config.clone();
            // A transform may rename the topics.
            let count = if config.contains_key("transforms") {
                0
            } else {
                MAX_CHECKED_TOPICS
            };
            let topics: Vec<_> = tables
                .iter()
                .take(count)
                .map(|table| pipeline.topic_of(table))
                .collect();
            config.insert(CHECK, topics.join(","));
            infos = self
                .validate(&mut pipeline.source, config, BACKFILL)
                .await?
                .unwrap_or(infos);
            self.keep_worker_settings(&mut pipeline.source, &mut infos, stored);
            // The broker can run only ordered copies. The output of a dry run may be for another cluster.
            for warning in infos
                .warnings
                .extract_if(.., |warning| warning.key == copy::ORDERED)
            {
                self.report_leftover(format!("{}: {}", pipeline.source.name, warning.message));
            }
        }
        self.report(&pipeline.source.name, &infos);
        self.check_slot(&pipeline.source.name, &infos);
        self.require_tables(&pipeline.source.name, &infos);
        let types = infos.recommended("datatype.propagate.source.type");
        if let Some(warning) = types::warning(pipeline.from, pipeline.to.engine, &tables, types) {
            self.session.printer.warning(&sanitize_line(&warning));
        }
        Ok(tables)
    }

    fn require_tables(&mut self, name: &str, infos: &ConfigInfos) {
        if infos.recommended("table.include.list").is_empty() && self.errors.is_empty() {
            self.errors.push(format!(
                "{name}: no table matches; check the database in `--from`, the user's privileges, and `--tables`, which \
                 has case-sensitive globs such as `orders_*`"
            ));
        }
    }

    /// Validates the source. A new one gets the class for its server, because `mysql://` is also used for MariaDB.
    async fn detect_source(&mut self, pipeline: &mut Pipeline) -> Result<Option<ConfigInfos>, CommandError> {
        let infos = self.validate_source(pipeline).await?;
        let engine = infos.as_ref().and_then(|infos| pipeline.detected_engine(infos));
        let Some(engine) = engine.filter(|_| self.is_new) else {
            return Ok(infos);
        };
        if pipeline.switch_engine(engine) {
            // Like `preferred`, use TLS if the server has it. Listed tables show that the connection works.
            pipeline.source.config.insert(TLS_MODE, "trust");
            let infos = self.validate_source(pipeline).await?;
            if infos
                .as_ref()
                .is_none_or(|infos| !infos.recommended("table.include.list").is_empty())
            {
                return Ok(infos);
            }
            pipeline.source.config.remove(TLS_MODE);
        }
        self.validate_source(pipeline).await
    }

    async fn validate_source(
        &mut self,
        pipeline: &mut Pipeline,
    ) -> Result<Option<ConfigInfos>, CommandError> {
        let mut config = pipeline.source.config.clone();
        let needed = if pipeline.is_ordered() {
            config.insert(CHECK, copy::topic(&pipeline.name));
            copy::ORDERED
        } else {
            BACKFILL
        };
        self.validate(&mut pipeline.source, config, needed).await
    }

    /// Removes the default overrides that would replace a setting of the workers, unless the stored source has them.
    fn keep_worker_settings(
        &self,
        source: &mut Connector,
        infos: &mut ConfigInfos,
        stored: &StoredConnectors,
    ) {
        for warning in infos
            .warnings
            .extract_if(.., |warning| warning.key == CHECK_OVERRIDES)
        {
            let key = warning.message.as_str();
            let is_stored = stored
                .get(&source.name)
                .is_some_and(|stored| stored.config.contains_key(key));
            if let Some(client) = source
                .optional
                .iter()
                .find(|client| client.key == key && !is_stored)
            {
                source.config.remove(key);
                self.session.printer.warning(&format!(
                    "{}: the workers' `{}` applies; depending on its value, {}",
                    source.name,
                    key.replace(".override", ""),
                    client.otherwise
                ));
            }
        }
    }

    /// A new source would replay the old changes in an existing slot, and take them from any pipeline that still needs them.
    fn check_slot(&mut self, name: &str, infos: &ConfigInfos) {
        let is_reported = infos.errors().any(|(key, _)| key == SLOT)
            || infos.warnings.iter().any(|warning| warning.key == SLOT);
        if self.is_new
            && !is_reported
            && let Some(slot) = infos.recommended(SLOT).first()
        {
            self.report_leftover(format!(
                "{name}: the replication slot `{slot}` already exists; if no other pipeline needs it, run \
                 `SELECT pg_drop_replication_slot('{slot}');` in the source, or else choose another NAME"
            ));
        }
    }

    /// The sink checks the targets of the topics in a list, so it gets the targets' names as its topics.
    async fn check_sink(&mut self, pipeline: &mut Pipeline, tables: &[Table]) -> Result<(), CommandError> {
        let (name, format_key) = (&pipeline.sink().name, pipeline.format_key());
        let mut sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut unchecked = Vec::new();
        for table in tables {
            let target = pipeline.target_of(table);
            if !target.as_deref().is_some_and(is_listable) {
                unchecked.push(table.to_string());
            }
            if let Some(target) = target {
                sources.entry(target).or_default().push(table.to_string());
            }
        }
        for (target, tables) in sources.iter().filter(|(_, tables)| tables.len() > 1) {
            self.errors.push(format!(
                "{name}: the tables {} would all be copied to \"{target}\"; keep one with `--exclude-tables`, or put \
                 the schema into the names with `--sink-config '{format_key}=${{source.{}}}_${{source.table}}'`",
                listed(tables),
                if pipeline.from.is_mysql() { "db" } else { "schema" },
            ));
        }
        for table in unchecked {
            self.report_occupied(format!(
                "{name}: the target of {table} cannot be checked for data, because of its name; omit it with \
                 `--exclude-tables`, or make sure that it is empty and pass the output of `--dry-run` to `kcctl apply`"
            ));
        }
        let targets: Vec<_> = sources.into_keys().filter(|target| is_listable(target)).collect();
        let mut config = pipeline.sink().config.clone();
        if !targets.is_empty() {
            config.remove("topics.regex");
            config.insert("topics", targets.join(","));
            config.insert(format_key, "${topic}");
        }
        if let Some(infos) = self.validate(&mut pipeline.sinks[0], config, RELOAD).await? {
            self.report(&pipeline.sink().name, &infos);
        }
        Ok(())
    }

    /// Finds the targets that another pipeline writes, which may be empty at the moment.
    async fn check_other_sinks(&mut self, pipeline: &Pipeline, tables: &[Table], stored: &StoredConnectors) {
        let sink = pipeline.sink();
        let format = sink.config.get(pipeline.format_key()).unwrap_or_default();
        // These placeholders have other values in another pipeline.
        if format.contains("${topic}") || format.contains("${source.db}") {
            return;
        }
        let own: BTreeSet<_> = tables
            .iter()
            .filter_map(|table| pipeline.target_of(table))
            .collect();
        for (other, connector) in stored {
            if *other == sink.name || !pipeline.shares_target_with(&connector.config) {
                continue;
            }
            // Topic tracking may be disabled. The sink's validation still finds a target that has data.
            let topics = self.session.cluster.topics(other).await.unwrap_or_default();
            let target = |topic: &String| {
                pipeline.target_of(&Table::parse(topics::without_hash(topic).split_once('.')?.1))
            };
            let shared = topics
                .iter()
                .filter_map(target)
                .filter(|target| own.contains(target));
            let shared: Vec<_> = shared.collect();
            if !shared.is_empty() {
                self.report_occupied(format!(
                    "{}: connector \"{other}\" also writes to {}",
                    sink.name,
                    listed(&shared)
                ));
            }
        }
    }

    fn report_occupied(&mut self, text: String) {
        self.cause = Some(CheckCause::OccupiedTarget);
        self.report_leftover(text);
    }

    /// A dry run only warns, because its output is how a deleted pipeline is continued.
    fn report_leftover(&mut self, text: String) {
        match self.occupied {
            Severity::Error => self.errors.push(text),
            Severity::Warning => self.session.printer.warning(&sanitize_line(&text)),
            Severity::Ignored => {}
        }
    }

    /// Validates `config` for the connector, whose class must define the key `needed`. Returns `None` if the cluster
    /// cannot run it.
    async fn validate(
        &mut self,
        connector: &mut Connector,
        mut config: ConnectorConfig,
        needed: &str,
    ) -> Result<Option<ConfigInfos>, CommandError> {
        let (session, name) = (self.session, connector.name.clone());
        config.insert("name", &name);
        let class = config.get("connector.class").unwrap_or_default().to_owned();
        let infos = loop {
            let validate = async || session.cluster.validate(&class, &config).await;
            let infos = match session.with_worker(validate).await {
                Ok(infos) if infos.defaults().contains_key(needed) => infos,
                Err(error) if !error.is_unknown_class() => return self.refusal(&name, error).map(|()| None),
                Ok(_) | Err(_) => {
                    self.errors.push(format!(
                        "{name}: the workers have no native `{class}` with `{needed}`; upgrade them to a Towpath \
                         release that has it"
                    ));
                    return Ok(None);
                }
            };
            let is_forbidden = |key: &str| infos.errors().any(|(invalid, _)| invalid == key);
            let forbidden = connector
                .optional
                .extract_if(.., |client| is_forbidden(client.key));
            let forbidden: Vec<_> = forbidden.collect();
            if forbidden.is_empty() {
                break infos;
            }
            for client in forbidden {
                config.remove(client.key);
                connector.config.remove(client.key);
                session.printer.warning(&format!(
                    "{name}: the workers do not allow `{}`, so {}; set `{}={}` in the worker configuration",
                    client.key,
                    client.otherwise,
                    client.key.replace(".override", ""),
                    client.value
                ));
            }
        };
        Ok(Some(infos))
    }

    /// Notes a rejected request as a problem of that end, so that the other end is still checked.
    fn refusal(&mut self, name: &str, error: ApiError) -> Result<(), CommandError> {
        match &error {
            ApiError::Refused { message, .. } if !error.lacks_worker() => {
                self.errors.push(format!("{name}: {message}"));
                Ok(())
            }
            _ => Err(error.into()),
        }
    }

    fn report(&mut self, name: &str, infos: &ConfigInfos) {
        let is_shown = |message: &str| !NO_TABLE.iter().any(|text| message.contains(text));
        for (key, messages) in infos.errors() {
            let errors = messages
                .iter()
                .filter(|message| is_shown(message))
                .map(|message| format!("{name}: `{key}`: {message}"));
            self.errors.extend(errors);
        }
        for warning in infos.warnings.iter().filter(|warning| is_shown(&warning.message)) {
            // A warning about the slot means that it is in use or invalidated.
            let is_fatal = warning.kind == WarningKind::Blocking
                || warning.key == SLOT
                || (warning.key == "database.user" && warning.message.contains(CANNOT_LOCK));
            if warning.key == CHECK_REFUSED && self.is_new {
                self.errors.push(format!("{name}: {}", warning.message));
            } else if is_fatal && self.is_new {
                self.errors.push(format!("{name}: {warning}"));
            } else if warning.key == RELOAD {
                self.report_occupied(format!("{name}: {}", warning.message));
            } else if warning.kind != WarningKind::Worker {
                self.session.print_warnings(name, std::slice::from_ref(warning));
            }
        }
    }
}

/// Whether a name stays the same as an entry of a list setting.
fn is_listable(name: &str) -> bool {
    !name.contains(',') && !name.contains("${") && name.trim() == name
}

/// Finds the connectors that already use the pipeline's topics. Validation reports the other conflicts.
fn conflicts(pipeline: &Pipeline, stored: &StoredConnectors) -> Vec<String> {
    let (source, mut errors) = (&pipeline.source, Vec::new());
    for (other, connector) in stored.iter().filter(|(name, _)| **name != source.name) {
        let value = |key| connector.config.get(key).map(str::trim);
        let root = value("topic.prefix").and_then(|prefix| prefix.split('.').next());
        if root == Some(pipeline.name.as_str()) {
            errors.push(format!(
                "connector \"{other}\" also writes to topics that start with \"{}.\"; choose another NAME",
                pipeline.name
            ));
        }
    }
    errors
}
